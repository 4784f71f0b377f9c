//! The demo's node processes: `quorate serve` children of this executable, each with its own ports and data directory.

use std::fs;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::time::{Duration, Instant};

use anyhow::Context;
use futures::future::try_join_all;
use quorate_core::cluster::ClusterVersion;
use quorate_server::config::SECRET_FILE;
use quorate_server::internal::status::StatusDocument;
use rustix::process::{Pid, Signal, kill_process};
use tokio::process::{Child, Command};

use super::certificates::Certificates;
use super::keyspaces::Keyspaces;
use super::log::{NodeLog, ReaderState};
use super::proxy::Links;
use super::regions::{Region, region_of};
use super::transport::Endpoint;
use crate::shared::current_exe;
use crate::store::access::Access;
use crate::store::config::new_secret;
use crate::store::http;
use crate::store::new_file::{self, PRIVATE};

/// The parameters of a demo cluster.
#[derive(Clone, Debug)]
pub(super) struct Layout {
    pub(super) nodes: usize,
    pub(super) regions: Vec<Region>,
    /// The round-trip time between nodes in different regions.
    pub(super) delay: Duration,
    pub(super) rf: usize,
    /// The number of replicas in each region. If it is empty, the cluster spreads the replicas itself.
    pub(super) replicas_per_region: Vec<(String, usize)>,
    /// The read quorum of the lww keyspace; `w` is its write quorum.
    pub(super) r: usize,
    pub(super) w: usize,
    pub(super) keyspaces: Keyspaces,
    /// The value of `redis.non_atomic_multi`.
    pub(super) non_atomic_multi: bool,
    /// The path of libfaketime, which is used to make the nodes' wall clocks jump.
    pub(super) clock: Option<PathBuf>,
    /// Whether all ports require TLS.
    pub(super) tls: bool,
}

/// The state of a node's process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ProcessState {
    Up,
    Paused,
    Down,
}

/// One node: its addresses, its directory and its process, if running.
#[derive(Debug)]
pub(super) struct Node {
    pub(super) name: String,
    pub(super) endpoint: Endpoint,
    pub(super) folder: PathBuf,
    pub(super) state: ProcessState,
    /// Whether a file size limit is simulating a full disk.
    is_full: bool,
    child: Option<Child>,
    log: Option<NodeLog>,
    clock: Option<PathBuf>,
}

/// All nodes, and the links between them.
#[derive(Debug)]
pub(super) struct Cluster {
    pub(super) nodes: Vec<Node>,
    pub(super) links: Links,
    pub(super) regions: Vec<Region>,
    /// The TLS files, if the cluster uses TLS.
    pub(super) certificates: Option<Certificates>,
}

/// The ports of one node.
struct Ports {
    client: u16,
    peer: u16,
    admin: u16,
    grpc: u16,
    cluster_client: u16,
}

impl Cluster {
    /// Allocates ports, writes the configuration files and starts the relays. Does not start any node.
    pub(super) async fn prepare(layout: &Layout, folder: &Path) -> anyhow::Result<Self> {
        let names: Vec<String> = (1..=layout.nodes).map(|number| format!("n{number}")).collect();
        let certificates = layout.tls.then(|| Certificates::create(folder, CLUSTER_NAME, &names)).transpose()?;
        let connector = certificates.as_ref().map_or_default(|certificates| certificates.connector.clone());
        let access = Access { connector, ..Access::default() };
        let (ports, reservations) = free_ports(layout.nodes)?;
        let peers: Vec<u16> = ports.iter().map(|ports| ports.peer).collect();
        let is_remote = |from, to| !region_of(&layout.regions, from).nodes.contains(&to);
        let one_way_delay = |from, to| if is_remote(from, to) { layout.delay / 2 } else { Duration::ZERO };
        let links = Links::start(&peers, one_way_delay).await.context("cannot start the relays between the nodes")?;
        // The ports were held until now so that nothing else, including the relays, could take them.
        drop(reservations);
        // The relays run under the nodes' account and forward any caller, so the nodes must not trust that account.
        let secret = folder.join(SECRET_FILE);
        new_file::write(&secret, new_secret()?, PRIVATE, false).map_err(|failure| failure.error)?;
        let mut nodes = Vec::new();
        for (me, name) in names.into_iter().enumerate() {
            let folder = folder.join(&name);
            fs::create_dir_all(&folder).with_context(|| folder.display().to_string())?;
            let mut text = configuration(layout, &ports, me, &links, &folder);
            text.extend(certificates.as_ref().map(|certificates| certificates.configuration(&name)));
            fs::write(folder.join("quorate.toml"), text)?;
            fs::write(folder.join(CLOCK_FILE), "+0")?;
            let [client, admin, grpc] =
                [ports[me].client, ports[me].admin, ports[me].grpc].map(|port| format!("127.0.0.1:{port}"));
            nodes.push(Node {
                name,
                endpoint: Endpoint { access: access.clone(), client, admin, grpc },
                folder,
                state: ProcessState::Down,
                is_full: false,
                child: None,
                log: None,
                clock: layout.clock.clone(),
            });
        }
        Ok(Cluster { nodes, links, regions: layout.regions.clone(), certificates })
    }

    pub(super) fn endpoints(&self) -> Vec<Endpoint> {
        self.nodes.iter().map(|node| node.endpoint.clone()).collect()
    }

    /// Resumes every paused node, starts every node that is down, and restores every link.
    pub(super) fn heal(&mut self) -> anyhow::Result<()> {
        self.links.heal();
        for node in &mut self.nodes {
            match node.state {
                ProcessState::Up => {}
                ProcessState::Paused => node.resume()?,
                ProcessState::Down => node.start()?,
            }
        }
        Ok(())
    }

    /// Returns whether some majority of the nodes is running, has disk space and is fully connected.
    pub(super) fn has_quorum(&self) -> bool {
        let (nodes, closed) = (self.nodes.len(), self.links.closed());
        let is_up = |node: usize| self.nodes[node].state == ProcessState::Up && !self.nodes[node].is_full;
        (0_u32..1 << nodes).filter(|set| set.count_ones() as usize > nodes / 2).any(|set| {
            let has = |node: usize| set & (1 << node) != 0;
            (0..nodes).filter(|node| has(*node)).all(is_up)
                && !closed.iter().any(|(from, to, _)| has(*from) && has(*to))
        })
    }

    /// Returns the number of running nodes with a two-way link to `node`, including itself.
    pub(super) fn reachable_count(&self, node: usize) -> usize {
        self.linked_nodes(node).into_iter().filter(|&other| self.nodes[other].state == ProcessState::Up).count()
    }

    /// Returns whether the nodes in this node's region are connected to each other and to no other node.
    pub(super) fn is_region_cut_off(&self, node: usize) -> bool {
        let region = &region_of(&self.regions, node).nodes;
        region.iter().all(|&inside| self.linked_nodes(inside) == *region)
    }

    /// Returns the nodes with a two-way link to `node`, including itself.
    fn linked_nodes(&self, node: usize) -> Vec<usize> {
        let closed = self.links.closed();
        let is_cut = |other: usize| {
            closed.iter().any(|&(from, to, _)| (from, to) == (node, other) || (from, to) == (other, node))
        };
        (0..self.nodes.len()).filter(|&other| !is_cut(other)).collect()
    }

    /// Returns whether every node currently reports that it is ready.
    pub(super) async fn is_ready(&self) -> bool {
        for node in &self.nodes {
            if !is_ready(&node.endpoint).await {
                return false;
            }
        }
        true
    }

    /// Waits until every node is ready. If a process keeps exiting on its own, returns an error with the end of its
    /// log.
    pub(super) async fn wait_until_ready(&mut self, timeout: Duration) -> anyhow::Result<()> {
        let deadline = Instant::now() + timeout;
        try_join_all(self.nodes.iter_mut().map(|node| node.wait_until_ready(deadline))).await?;
        Ok(())
    }

    /// Waits until every node of a new cluster is ready and has applied the latest cluster version, without which it
    /// refuses scans, transactions and TTLs on chains.
    pub(super) async fn wait_until_bootstrapped(&mut self, timeout: Duration) -> anyhow::Result<()> {
        self.wait_until_ready(timeout).await?;
        let (deadline, latest) = (Instant::now() + timeout, ClusterVersion::LATEST);
        for node in &self.nodes {
            while cluster_version(&node.endpoint).await != Some(latest) {
                let (name, in_time) = (&node.name, Instant::now() < deadline);
                anyhow::ensure!(in_time, "{name} did not reach cluster version {latest} in time:\n{}", node.log_tail());
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        }
        Ok(())
    }
}

impl Node {
    /// Starts the process, which recovers any existing data.
    pub(super) fn start(&mut self) -> anyhow::Result<()> {
        assert!(self.child.is_none(), "a node has at most one process");
        let executable = current_exe::command().context("cannot find the path of this executable")?;
        let (log, output) = NodeLog::start(&self.folder.join("log"))?;
        let mut command = Command::from(executable);
        command.args(["serve", "--config"]).arg(self.folder.join("quorate.toml"));
        // Keep Ctrl-C from reaching the node: the demo checks the history first and stops the nodes afterwards. However
        // the demo exits, the nodes exit with it.
        command.process_group(0).args(["--ends-with", &std::process::id().to_string()]);
        if let Some(library) = &self.clock {
            command.env("LD_PRELOAD", library).env("FAKETIME_TIMESTAMP_FILE", self.folder.join(CLOCK_FILE));
            // Reread the offset every second, and leave the monotonic clock, which leases use, unchanged.
            command.env("FAKETIME_CACHE_DURATION", "1").env("FAKETIME_DONT_FAKE_MONOTONIC", "1");
        }
        let child = command
            .stdin(Stdio::null())
            .stdout(output.try_clone()?)
            .stderr(output)
            .kill_on_drop(true)
            .spawn()
            .with_context(|| format!("starting {}", self.name))?;
        self.log = Some(log);
        self.child = Some(child);
        self.state = ProcessState::Up;
        self.is_full = false;
        Ok(())
    }

    /// Kills the process with SIGKILL. Its memory is lost, but unsynced writes remain in the page cache.
    pub(super) async fn kill(&mut self) -> anyhow::Result<()> {
        if let Some(mut child) = self.child.take() {
            child.kill().await.with_context(|| format!("killing {}", self.name))?;
        }
        self.state = ProcessState::Down;
        Ok(())
    }

    /// Sends SIGTERM and waits for a graceful shutdown, after which all data is durable and has a commit marker.
    pub(super) async fn shut_down(&mut self) -> anyhow::Result<()> {
        self.signal(Signal::TERM)?;
        if let Some(mut child) = self.child.take() {
            let exited = tokio::time::timeout(SHUTDOWN_TIMEOUT, child.wait()).await;
            exited.with_context(|| format!("{} did not exit in time", self.name))??;
        }
        self.state = ProcessState::Down;
        Ok(())
    }

    /// Returns the exit status and the end of the log if the process has exited unexpectedly.
    pub(super) async fn check_exited(&mut self) -> anyhow::Result<Option<(ExitStatus, String)>> {
        let Some(child) = &mut self.child else { return Ok(None) };
        let Some(status) = child.try_wait()? else { return Ok(None) };
        self.child = None;
        self.state = ProcessState::Down;
        Ok(Some((status, self.final_log_lines().await)))
    }

    /// Sets how the process's log output is consumed from now on.
    pub(super) fn set_log_reading(&self, reading: ReaderState) {
        if let Some(log) = &self.log {
            log.set(reading);
        }
    }

    /// Limits the size of the process's files to `bytes_max`, or removes the limit for `None`.
    #[cfg(target_os = "linux")]
    pub(super) fn limit_files(&mut self, bytes_max: Option<u64>) -> anyhow::Result<()> {
        use rustix::process::{Resource, Rlimit, getrlimit, prlimit};
        // The child inherited its original limit from this process.
        let Rlimit { current, maximum } = getrlimit(Resource::Fsize);
        let limit = Rlimit { current: bytes_max.or(current), maximum };
        prlimit(Some(self.pid()?), Resource::Fsize, limit)
            .with_context(|| format!("setting the file size limit of {}", self.name))?;
        self.is_full = bytes_max.is_some();
        Ok(())
    }

    #[cfg(not(target_os = "linux"))]
    pub(super) fn limit_files(&mut self, _: Option<u64>) -> anyhow::Result<()> {
        anyhow::bail!("changing the limits of a running process is supported only on Linux")
    }

    /// Offsets the node's wall clock by `seconds`.
    pub(super) fn set_clock_offset(&self, seconds: i32) -> anyhow::Result<()> {
        let file = self.folder.join(CLOCK_FILE);
        fs::write(&file, format!("{seconds:+}")).with_context(|| file.display().to_string())
    }

    /// Returns the resident memory of the process in bytes, if the system reports it.
    pub(super) fn memory(&self) -> Option<u64> {
        let status = fs::read_to_string(format!("/proc/{}/status", self.child.as_ref()?.id()?)).ok()?;
        let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"))?;
        Some(line.trim().strip_suffix(" kB")?.parse::<u64>().ok()? << 10)
    }

    /// Pauses the process with SIGSTOP.
    pub(super) fn pause(&mut self) -> anyhow::Result<()> {
        self.signal(Signal::STOP)?;
        self.state = ProcessState::Paused;
        Ok(())
    }

    /// Resumes the process with SIGCONT.
    pub(super) fn resume(&mut self) -> anyhow::Result<()> {
        self.signal(Signal::CONT)?;
        self.state = ProcessState::Up;
        Ok(())
    }

    fn pid(&self) -> anyhow::Result<Pid> {
        let number = self.child.as_ref().and_then(Child::id).and_then(|number| i32::try_from(number).ok());
        number.and_then(Pid::from_raw).with_context(|| format!("{} is not running", self.name))
    }

    fn signal(&self, signal: Signal) -> anyhow::Result<()> {
        kill_process(self.pid()?, signal).with_context(|| format!("signalling {}", self.name))
    }

    /// Waits until the node is ready. If the process exits, it is restarted a few times, because an outgoing connection
    /// may have briefly taken one of its ports.
    pub(super) async fn wait_until_ready(&mut self, deadline: Instant) -> anyhow::Result<()> {
        let mut restarts = 0;
        loop {
            if is_ready(&self.endpoint).await {
                return Ok(());
            }
            if let Some((status, final_log_lines)) = self.check_exited().await? {
                anyhow::ensure!(
                    restarts < RESTARTS_MAX,
                    "{} exited unexpectedly ({status}):\n{final_log_lines}",
                    self.name
                );
                restarts += 1;
                tokio::time::sleep(Duration::from_millis(100)).await;
                self.start()?;
            }
            if Instant::now() >= deadline {
                anyhow::bail!("{} did not become ready in time:\n{}", self.name, self.log_tail());
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// Returns whether the node is running and reports that it is fenced because its disk has lost data.
    pub(super) async fn is_fenced_for_data_loss(&self) -> bool {
        // This is polled continuously, so a short timeout is enough: a slow node is asked again.
        let timeout = Duration::from_millis(50);
        let reports_loss = |body: &[u8]| String::from_utf8_lossy(body).contains("is fenced: its disk has lost");
        let Endpoint { access, admin, .. } = &self.endpoint;
        self.state == ProcessState::Up
            && http::get(access, admin, "/readyz", None, timeout)
                .await
                .is_ok_and(|response| reports_loss(&response.body))
    }

    /// Returns the end of the log of a process that has exited.
    async fn final_log_lines(&mut self) -> String {
        if let Some(log) = &mut self.log {
            log.finish().await;
        }
        self.log_tail()
    }

    /// Returns the last lines of the log.
    fn log_tail(&self) -> String {
        let text = fs::read_to_string(self.folder.join("log")).unwrap_or_default();
        let lines: Vec<_> = text.lines().collect();
        lines[lines.len().saturating_sub(12)..].join("\n")
    }
}

const CLUSTER_NAME: &str = "demo";
const RESTARTS_MAX: u32 = 3;
/// Time limit for a graceful shutdown, in which a node answers pending requests and flushes its data.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(20);
/// The file that holds a node's wall-clock offset, in libfaketime's format.
const CLOCK_FILE: &str = "clock";

/// Queries `/readyz` once.
pub(super) async fn is_ready(Endpoint { access, admin, .. }: &Endpoint) -> bool {
    http::get(access, admin, "/readyz", None, Duration::from_secs(1)).await.is_ok_and(|response| response.code == 200)
}

/// Returns the cluster version that a node has applied, if it answers.
async fn cluster_version(Endpoint { access, admin, .. }: &Endpoint) -> Option<ClusterVersion> {
    let response = http::get(access, admin, "/v1/status", None, Duration::from_secs(5)).await.ok()?;
    Some(serde_json::from_slice::<StatusDocument>(&response.body).ok()?.cluster_version)
}

/// Finds unused ports by binding them all at once. Also returns the listeners, which reserve the ports until they are
/// dropped.
fn free_ports(nodes: usize) -> anyhow::Result<(Vec<Ports>, Vec<TcpListener>)> {
    // Below the ephemeral range, so that no outgoing connection takes the port of a node that is down.
    let candidates = 20_000..32_768_u16;
    let first = getrandom::u32()? as usize % candidates.len();
    let candidates = candidates.clone().cycle().skip(first).take(candidates.len());
    let listeners: Vec<TcpListener> =
        candidates.filter_map(|port| TcpListener::bind(("127.0.0.1", port)).ok()).take(5 * nodes).collect();
    anyhow::ensure!(
        listeners.len() == 5 * nodes,
        "cannot open {} ports on 127.0.0.1; check the open file limit",
        5 * nodes
    );
    let ports = listeners.iter().map(|listener| Ok(listener.local_addr()?.port()));
    let ports: Vec<u16> = ports.collect::<std::io::Result<_>>()?;
    let ports = ports.chunks(5).map(|ports| Ports {
        client: ports[0],
        peer: ports[1],
        admin: ports[2],
        grpc: ports[3],
        cluster_client: ports[4],
    });
    Ok((ports.collect(), listeners))
}

/// Generates one node's configuration file.
///
/// The peer addresses are those of the relays. The memtable is small, so that tables are written within minutes and are
/// exposed to disk faults. The timeouts are the server's defaults, and chains need two members, as after `config new`.
fn configuration(layout: &Layout, ports: &[Ports], me: usize, links: &Links, folder: &Path) -> String {
    use std::fmt::Write;
    let Ports { client, peer, admin, grpc, cluster_client } = ports[me];
    let Layout { rf, r, w, keyspaces, non_atomic_multi, .. } = *layout;
    let data = folder.join("data");
    let mut text = format!(
        "[node]\n\
         id = \"n{}\"\n\
         data_dir = {data:?}\n\n\
         [listen]\n\
         client = \"127.0.0.1:{client}\"\n\
         cluster_client = \"127.0.0.1:{cluster_client}\"\n\
         peer = \"127.0.0.1:{peer}\"\n\
         admin = \"127.0.0.1:{admin}\"\n\
         grpc = \"127.0.0.1:{grpc}\"\n\n\
         [cluster]\n\
         name = \"{CLUSTER_NAME}\"\n\
         secret_file = \"../{SECRET_FILE}\"\n\
         partitions = 64\n\
         rf = {rf}\n\
         chain_members_min = 2\n\
         bootstrap = true\n\n\
         [storage]\n\
         memtable = \"1MiB\"\n",
        me + 1,
    );
    text += &format!("\n[redis]\nnon_atomic_multi = {non_atomic_multi}\n");
    text += &keyspaces.configuration([rf, r, w], &layout.replicas_per_region);
    for (other, ports) in ports.iter().enumerate() {
        let peer = if other == me { peer } else { links.port(me, other) };
        write!(
            text,
            "\n\
             [[member]]\n\
             id = {id}\n\
             name = \"n{id}\"\n\
             peer = \"127.0.0.1:{peer}\"\n\
             client = \"127.0.0.1:{client}\"\n\
             admin = \"127.0.0.1:{admin}\"\n\
             region = \"{region}\"\n",
            id = other + 1,
            region = region_of(&layout.regions, other).name,
            client = ports.client,
            admin = ports.admin,
        )
        .expect("writing to a String cannot fail");
    }
    text
}

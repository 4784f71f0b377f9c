//! Support for multi-process tests: a cluster of child processes, a minimal RESP client, and invalid peer traffic.

use std::fs::{self, File};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_node::types::id::{ClusterId, NodeId};
use quorate_node::wire::Hello;
use quorate_server::config::{Config, EngineSettings, Settings};
use quorate_server::observe::metrics::Metrics;
use quorate_server::process::{ServeError, serve};

use crate::ports::free_port;

/// Timeout for anything that must eventually happen. It is long enough for a heavily loaded machine.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);

/// A cluster of child processes on loopback.
pub(crate) struct Cluster {
    folder: tempfile::TempDir,
    clients: Vec<u16>,
    peers: Vec<u16>,
    processes: Vec<Option<Child>>,
    pub(crate) engine: &'static str,
    /// Size of the memtable, as a configuration value.
    pub(crate) memtable: &'static str,
    /// Whether nodes are started with `cluster.bootstrap` set.
    pub(crate) bootstrap: bool,
    /// Path of libfaketime, if the processes run with fake wall clocks.
    faketime_library: Option<PathBuf>,
    /// Path of the preload library that injects disk errors, if it is used.
    disk_fault_library: Option<PathBuf>,
}

impl Cluster {
    /// Starts a cluster and waits until every node serves requests.
    pub(crate) fn start(nodes: usize) -> Self {
        Self::start_with(nodes, "lsm")
    }

    /// Starts a cluster with the in-memory engine, which has no WAL.
    pub(crate) fn start_in_memory(nodes: usize) -> Self {
        Self::start_with(nodes, "memory")
    }

    /// Starts a cluster whose wall clocks can be set with [`Self::set_clock_offset`]. Returns `None` if libfaketime
    /// (Debian package `faketime`) is not installed.
    pub(crate) fn start_with_fake_clocks(nodes: usize) -> Option<Self> {
        let folders = fs::read_dir("/usr/lib").ok()?.flatten().map(|entry| entry.path()).chain(["/usr/lib".into()]);
        let library = folders.map(|folder| folder.join("faketime/libfaketimeMT.so.1")).find(|path| path.exists())?;
        let mut cluster = Self::prepare(nodes, "lsm");
        cluster.faketime_library = Some(library);
        (0..nodes).for_each(|node| cluster.set_clock_offset(node, 0));
        cluster.start_all();
        Some(cluster)
    }

    /// Starts a cluster whose disks can be made to fail with [`Self::fail_disk`]. Returns `None` if there is no C
    /// compiler.
    pub(crate) fn start_with_failing_disks(nodes: usize) -> Option<Self> {
        let mut cluster = Self::prepare(nodes, "lsm");
        let library = cluster.folder.path().join("failing_disk.so");
        let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/cluster/failing_disk.c");
        let mut compiler = Command::new("cc");
        compiler.args(["-shared", "-fPIC", "-O1", "-o"]).arg(&library).args([source, "-ldl"]);
        let is_built = compiler.status().is_ok_and(|status| status.success());
        cluster.disk_fault_library = is_built.then_some(library);
        cluster.disk_fault_library.is_some().then(|| {
            cluster.start_all();
            cluster
        })
    }

    fn disk_error_file(&self, node: usize) -> PathBuf {
        self.folder.path().join(format!("disk{node}"))
    }

    /// Makes every later modification of the node's files fail with `errno`. With a `+` prefix, only file creation
    /// fails.
    pub(crate) fn fail_disk(&self, node: usize, errno: &str) {
        fs::write(self.disk_error_file(node), errno).unwrap();
    }

    /// Makes every later sync of the node's files take `millis`.
    pub(crate) fn slow_disk(&self, node: usize, millis: u32) {
        self.fail_disk(node, &format!("-{millis}"));
    }

    /// Stops injecting disk errors and delays on the node.
    pub(crate) fn restore_disk(&self, node: usize) {
        fs::remove_file(self.disk_error_file(node)).unwrap();
    }

    fn start_with(nodes: usize, engine: &'static str) -> Self {
        let mut cluster = Self::prepare(nodes, engine);
        cluster.start_all();
        cluster
    }

    /// Starts every node and waits until all of them serve requests.
    pub(crate) fn start_all(&mut self) {
        let nodes = self.processes.len();
        (0..nodes).for_each(|node| self.restart(node));
        for node in 0..nodes {
            self.wait_for(node, TIMEOUT, &["SET", "warm", "up"], &Reply::status("OK"));
        }
    }

    /// Creates a cluster without starting any node.
    pub(crate) fn prepare(nodes: usize, engine: &'static str) -> Self {
        let [clients, peers] = [(); 2].map(|()| (0..nodes).map(|_| free_port()).collect());
        let folder = tempfile::tempdir().unwrap();
        let processes = (0..nodes).map(|_| None).collect();
        Self {
            folder,
            clients,
            peers,
            processes,
            engine,
            memtable: "16MiB",
            bootstrap: true,
            faketime_library: None,
            disk_fault_library: None,
        }
    }

    /// Starts a stopped node and waits until it logs that it is serving.
    pub(crate) fn restart(&mut self, node: usize) {
        assert!(self.try_start(node), "node {node} failed to start:\n{}", self.log(node));
    }

    /// Like `restart`, but returns `false` if the process exits instead. The reason is in its log.
    pub(crate) fn try_start(&mut self, node: usize) -> bool {
        assert!(self.processes[node].is_none());
        let log = File::create(self.log_path(node)).unwrap();
        let mut process = self.command(node, node, log).spawn().unwrap();
        let deadline = Instant::now() + TIMEOUT;
        while !self.log(node).contains("serving after") {
            if process.try_wait().unwrap().is_some() {
                return false;
            }
            assert!(Instant::now() < deadline, "node {node} neither started nor exited:\n{}", self.log(node));
            std::thread::sleep(Duration::from_millis(5));
        }
        self.processes[node] = Some(process);
        true
    }

    /// Runs `node` on the data directory of `owner` until it exits with an error, and returns its output.
    pub(crate) fn run_on_directory_of(&self, node: usize, owner: usize) -> String {
        let path = self.folder.path().join("beside.log");
        let mut command = self.command(node, owner, File::create(&path).unwrap());
        self.use_fresh_ports(&mut command, node);
        assert!(!command.status().unwrap().success());
        fs::read_to_string(path).unwrap()
    }

    /// Makes `command`, which starts `node`, use newly allocated ports.
    fn use_fresh_ports(&self, command: &mut Command, node: usize) {
        let ports = |mut all: Vec<u16>| {
            all[node] = free_port();
            join(&all)
        };
        command.env("QUORATE_TEST_CLIENTS", ports(self.clients.clone()));
        command.env("QUORATE_TEST_PEERS", ports(self.peers.clone()));
    }

    /// Starts `node` as a member of a cluster with a different name, with its own ports and data directory.
    pub(crate) fn run_as_other_cluster(&self, node: usize) -> ForeignNode {
        let path = self.folder.path().join("foreign.log");
        let mut command = self.command(node, self.clients.len(), File::create(&path).unwrap());
        self.use_fresh_ports(&mut command, node);
        command.env("QUORATE_TEST_CLUSTER", "elsewhere");
        ForeignNode { process: command.spawn().unwrap(), path }
    }

    fn command(&self, node: usize, owner: usize, log: File) -> Command {
        let mut command = Command::new(std::env::current_exe().unwrap());
        command
            .args(["--ignored", "--exact", "cluster::one_node", "--nocapture"])
            .env("QUORATE_TEST_NODE", node.to_string())
            .env("QUORATE_TEST_CLIENTS", join(&self.clients))
            .env("QUORATE_TEST_PEERS", join(&self.peers))
            .env("QUORATE_TEST_DIR", self.directory(owner))
            .env("QUORATE_TEST_ENGINE", self.engine)
            .env("QUORATE_TEST_MEMTABLE", self.memtable)
            .env("QUORATE_TEST_BOOTSTRAP", if self.bootstrap { "1" } else { "" })
            .stdin(Stdio::null())
            .stdout(log.try_clone().unwrap())
            .stderr(log);
        if let Some(library) = &self.faketime_library {
            command
                .env("LD_PRELOAD", library)
                .env("FAKETIME_TIMESTAMP_FILE", self.faketime_file(node))
                .env("FAKETIME_NO_CACHE", "1")
                .env("FAKETIME_DONT_FAKE_MONOTONIC", "1");
        }
        if let Some(library) = &self.disk_fault_library {
            command.env("LD_PRELOAD", library).env("QUORATE_TEST_DISK_ERROR", self.disk_error_file(node));
        }
        command
    }

    fn faketime_file(&self, node: usize) -> PathBuf {
        self.folder.path().join(format!("calendar{node}"))
    }

    /// Sets the node's wall clock `ahead` seconds ahead of real time.
    pub(crate) fn set_clock_offset(&self, node: usize, ahead: i64) {
        // Replace the file atomically, so that no process reads it half written.
        let next = self.folder.path().join("calendar.next");
        fs::write(&next, format!("{ahead:+}\n")).unwrap();
        fs::rename(next, self.faketime_file(node)).unwrap();
    }

    /// Returns the node's log since its last start.
    pub(crate) fn log(&self, node: usize) -> String {
        fs::read_to_string(self.log_path(node)).unwrap()
    }

    /// Waits until the node's log contains `expected`. A connection may close shortly before the reason is logged.
    pub(crate) fn wait_for_log(&self, node: usize, expected: &str) {
        let deadline = Instant::now() + TIMEOUT;
        while !self.log(node).contains(expected) {
            assert!(Instant::now() < deadline, "the log must contain {expected:?}:\n{}", self.log(node));
            std::thread::sleep(Duration::from_millis(5));
        }
    }

    fn log_path(&self, node: usize) -> PathBuf {
        self.folder.path().join(format!("{node}.log"))
    }

    /// Returns the node's data directory.
    pub(crate) fn directory(&self, node: usize) -> PathBuf {
        self.folder.path().join(format!("data{node}"))
    }

    /// Returns the node's process ID.
    pub(crate) fn pid(&self, node: usize) -> u32 {
        self.processes[node].as_ref().expect("the node is running").id()
    }

    /// Returns the node's resident memory in bytes.
    #[cfg(target_os = "linux")]
    pub(crate) fn resident_bytes(&self, node: usize) -> u64 {
        let pid = self.pid(node);
        let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
        let resident =
            status.lines().find_map(|line| line.strip_prefix("VmRSS:")).expect("the process status has a VmRSS line");
        resident.trim().trim_end_matches(" kB").parse::<u64>().unwrap() << 10
    }

    /// Kills the node with SIGKILL and waits for it to exit.
    pub(crate) fn kill(&mut self, node: usize) {
        let mut child = self.processes[node].take().expect("the node is running");
        child.kill().unwrap();
        child.wait().unwrap();
    }

    /// Sends SIGTERM to the node.
    pub(crate) fn terminate(&self, node: usize) {
        self.signal(node, "-TERM");
    }

    /// Sends `signal`, given as a `kill` flag, to the node.
    pub(crate) fn signal(&self, node: usize, signal: &str) {
        assert!(Command::new("kill").args([signal, &self.pid(node).to_string()]).status().unwrap().success());
    }

    /// Repeats a command until its reply contains every string in `wanted`.
    pub(crate) fn wait_for_reply_containing(&self, node: usize, args: &[&str], wanted: &[&str]) {
        let deadline = Instant::now() + Duration::from_secs(60);
        loop {
            let answer = match self.client(node).request(args) {
                Reply::Status(text) | Reply::Error(text) | Reply::Bulk(text) => text,
                Reply::Array(_) | Reply::Missing => String::new(),
            };
            if wanted.iter().all(|text| answer.contains(text)) {
                return;
            }
            assert!(Instant::now() < deadline, "expected {wanted:?} in the reply to {args:?}: {answer}");
            std::thread::sleep(Duration::from_millis(20));
        }
    }

    /// Waits for the node to exit and returns its exit status.
    pub(crate) fn wait_exit(&mut self, node: usize) -> ExitStatus {
        self.processes[node].take().expect("the node is running").wait().unwrap()
    }

    /// Deletes the data directory of a stopped node.
    pub(crate) fn wipe(&self, node: usize) {
        fs::remove_dir_all(self.directory(node)).unwrap();
    }

    /// Connects to the node's client port.
    pub(crate) fn client(&self, node: usize) -> Client {
        let stream = TcpStream::connect(("127.0.0.1", self.clients[node])).unwrap();
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        stream.set_nodelay(true).unwrap();
        Client { stream: BufReader::new(stream) }
    }

    /// Repeats a command until its reply equals `wanted`.
    pub(crate) fn wait_for(&self, node: usize, timeout: Duration, args: &[&str], wanted: &Reply) {
        let deadline = Instant::now() + timeout;
        loop {
            let answer = self.client(node).request(args);
            if answer == *wanted {
                return;
            }
            assert!(
                Instant::now() < deadline,
                "timed out; node {node} replies to {args:?} with {answer:?}:\n{}",
                self.log(node)
            );
            std::thread::sleep(Duration::from_millis(10));
        }
    }

    /// Sends `bytes` to the node's peer port. Returns whether the node closes the connection before the read timeout.
    pub(crate) fn peer_port_closes_after(&self, node: usize, bytes: &[u8]) -> bool {
        let mut stream = TcpStream::connect(("127.0.0.1", self.peers[node])).unwrap();
        stream.set_read_timeout(Some(Duration::from_secs(7))).unwrap();
        // The node may close the connection before it has read everything.
        let _ = stream.write_all(bytes);
        let mut buffer = [0; 1_024];
        loop {
            match stream.read(&mut buffer) {
                Ok(0) => return true,
                Ok(_) => {}
                Err(error) => return error.kind() == std::io::ErrorKind::ConnectionReset,
            }
        }
    }
}

/// A server process that belongs to a different cluster.
pub(crate) struct ForeignNode {
    process: Child,
    path: PathBuf,
}

impl ForeignNode {
    pub(crate) fn log(&self) -> String {
        fs::read_to_string(&self.path).unwrap()
    }

    /// Waits until the process's log contains `expected`.
    pub(crate) fn wait_for_log(&self, expected: &str) {
        let deadline = Instant::now() + Duration::from_secs(60);
        while !self.log().contains(expected) {
            assert!(Instant::now() < deadline, "the log must contain {expected:?}:\n{}", self.log());
            std::thread::sleep(Duration::from_millis(5));
        }
    }
}

impl Drop for ForeignNode {
    fn drop(&mut self) {
        // The process may already have exited.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for child in self.processes.iter_mut().flatten() {
            // The process may already have exited.
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

fn join(ports: &[u16]) -> String {
    ports.iter().map(u16::to_string).collect::<Vec<_>>().join(",")
}

/// A RESP reply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Reply {
    Status(String),
    Error(String),
    Bulk(String),
    Array(Vec<Reply>),
    Missing,
}

impl Reply {
    pub(crate) fn status(text: &str) -> Self {
        Self::Status(text.to_owned())
    }
    pub(crate) fn bulk(text: &str) -> Self {
        Self::Bulk(text.to_owned())
    }
    pub(crate) fn is_error(&self) -> bool {
        matches!(self, Self::Error(_))
    }
}

/// A minimal blocking RESP client.
pub(crate) struct Client {
    stream: BufReader<TcpStream>,
}

impl Client {
    pub(crate) fn send(&mut self, args: &[&str]) {
        let mut bytes = format!("*{}\r\n", args.len()).into_bytes();
        for arg in args {
            bytes.extend(format!("${}\r\n{arg}\r\n", arg.len()).bytes());
        }
        self.stream.get_mut().write_all(&bytes).unwrap();
    }

    pub(crate) fn receive(&mut self) -> Reply {
        self.try_receive().expect("the server replies before closing the connection")
    }

    /// Reads one reply. Returns `None` if the connection is closed.
    pub(crate) fn try_receive(&mut self) -> Option<Reply> {
        let mut line = String::new();
        if self.stream.read_line(&mut line).ok()? == 0 {
            return None;
        }
        let (kind, rest) = line.trim_end().split_at(1);
        Some(match (kind, rest) {
            ("+" | ":", _) => Reply::status(rest),
            ("-", _) => Reply::Error(rest.to_owned()),
            ("$", "-1") | ("_", _) => Reply::Missing,
            ("$", _) => {
                let mut bytes = vec![0; rest.parse::<usize>().unwrap() + 2];
                self.stream.read_exact(&mut bytes).unwrap();
                bytes.truncate(bytes.len() - 2);
                Reply::Bulk(String::from_utf8(bytes).unwrap())
            }
            ("*", _) => Reply::Array((0..rest.parse().unwrap()).map(|_| self.receive()).collect()),
            _ => panic!("unexpected reply {line:?}"),
        })
    }

    pub(crate) fn request(&mut self, args: &[&str]) -> Reply {
        self.send(args);
        self.receive()
    }
}

/// The `[cluster]` section used by all tests.
const CLUSTER_SECTION: &str = "[cluster]\nname = \"test\"\npartitions = 64";
/// The line of `CLUSTER_SECTION` that is replaced when `QUORATE_TEST_CLUSTER` sets another cluster name.
const CLUSTER_NAME_LINE: &str = "name = \"test\"";

/// Returns the settings of node `index` in a cluster on the given ports.
fn settings(index: usize, clients: &[u16], peers: &[u16], rest: &str) -> Settings {
    use std::fmt::Write as _;
    let (client, peer) = (clients[index], peers[index]);
    let mut file = format!(
        "[listen]\n\
         client = \"127.0.0.1:{client}\"\n\
         peer = \"127.0.0.1:{peer}\"\n\
         [node]\n\
         id = \"n{}\"\n\
         {rest}\n\
         [[keyspace]]\n\
         prefix = \"\"\n\
         [[keyspace]]\n\
         prefix = \"lin:\"\n\
         mode = \"register\"\n\
         [[keyspace]]\n\
         prefix = \"sib:\"\n\
         mode = \"siblings\"\n\
         [[keyspace]]\n\
         prefix = \"cas:\"\n\
         mode = \"chain\"\n",
        index + 1
    );
    for (id, (client, peer)) in (1..).zip(clients.iter().zip(peers)) {
        let member = format!("id = {id}\npeer = \"127.0.0.1:{peer}\"\nclient = \"127.0.0.1:{client}\"");
        write!(file, "[[member]]\n{member}\nzone = \"z\"\n").unwrap();
    }
    Config::load(Some(("test.toml", &file)), [], &[]).and_then(|config| config.check()).unwrap()
}

/// Returns cases of invalid peer traffic: a name, the bytes to send, and the text expected in the node's log.
pub(crate) fn invalid_peer_traffic(cluster: &Cluster) -> Vec<(&'static str, Vec<u8>, &'static str)> {
    let bootstrap = settings(1, &cluster.clients, &cluster.peers, CLUSTER_SECTION).founding;
    let hello = Hello::new(&bootstrap, NodeId(1), NodeId(2));
    let encoded = |hello: Hello| hello.encode().to_vec();
    let mut damaged = encoded(hello);
    *damaged.last_mut().unwrap() ^= 1;
    // Field 5 of the offer announces cluster version 3. Two empty steps complete the handshake.
    let mut trailing_noise = hello.encode_with_extension(&Default::default(), vec![5 << 3, 3]).to_vec();
    trailing_noise.extend([0; 4]);
    trailing_noise.extend([0xff; 200]);
    let mut huge = encoded(hello)[..20].to_vec();
    huge.extend([0xff; 60]);
    vec![
        ("HTTP", b"GET / HTTP/1.1\r\nHost: x\r\n\r\n".to_vec(), "invalid hello"),
        ("RESP", b"*1\r\n$4\r\nPING\r\n".to_vec(), "invalid hello"),
        ("noise", (0..10_000u32).map(|at| (at * 7 % 251) as u8).collect(), "invalid hello"),
        ("corrupt hello", damaged, "invalid hello"),
        ("hello with an oversized length", huge, "invalid hello"),
        ("hello from another cluster", encoded(Hello { cluster: ClusterId(1), ..hello }), "belongs to"),
        (
            "hello with a different bootstrap configuration",
            encoded(Hello { founding: 1, ..hello }),
            "different bootstrap configuration",
        ),
        ("hello from a non-member", encoded(Hello { from: NodeId(9), ..hello }), "is not another member"),
        ("hello with the node's own ID", encoded(Hello { from: NodeId(2), ..hello }), "is not another member"),
        (
            "hello from a member that should not initiate the connection",
            encoded(Hello { from: NodeId(3), ..hello }),
            "must not dial this node",
        ),
        ("hello addressed to another node", encoded(Hello { to: NodeId(3), ..hello }), "the peer expected node"),
        ("noise after a valid hello", trailing_noise, "received invalid data"),
    ]
}

/// Runs a server configured by the `QUORATE_TEST_*` environment variables until it receives SIGTERM.
pub(crate) fn serve_from_env() {
    if std::env::var_os("QUORATE_TEST_NODE").is_none() {
        // Not a child process: the user ran all ignored tests.
        return;
    }
    let env_value = |name: &str| std::env::var(format!("QUORATE_TEST_{name}")).unwrap();
    let ports = |name| env_value(name).split(',').map(|port| port.parse().unwrap()).collect::<Vec<u16>>();
    let (clients, peers) = (ports("CLIENTS"), ports("PEERS"));
    let index: usize = env_value("NODE").parse().unwrap();
    tracing_subscriber::fmt().with_ansi(false).with_writer(std::io::stderr).init();
    let other = std::env::var("QUORATE_TEST_CLUSTER").ok().map(|name| format!("name = {name:?}"));
    let cluster = CLUSTER_SECTION.replace(CLUSTER_NAME_LINE, other.as_deref().unwrap_or(CLUSTER_NAME_LINE));
    let rest = format!(
        "data_dir = {:?}\n\
         {cluster}\n\
         bootstrap = {}\n\
         [storage]\n\
         engine = {:?}\n\
         memtable = {:?}\n\
         block_cache = \"16MiB\"\n\
         log_bytes_max = \"192MiB\"\n\
         [timeouts]\n\
         request = \"20s\"",
        env_value("DIR"),
        !env_value("BOOTSTRAP").is_empty(),
        env_value("ENGINE"),
        env_value("MEMTABLE"),
    );
    let mut settings = settings(index, &clients, &peers, &rest);
    if let EngineSettings::Lsm(options) = &mut settings.engine {
        // Use small segments: the tests start many nodes, and each preallocates two segments.
        options.log.segment_bytes = 16 << 20;
    }
    // Handle SIGXFSZ as the real server does, so that exceeding the file size limit is an error and not fatal.
    signal_hook::flag::register(signal_hook::consts::SIGXFSZ, Arc::default()).unwrap();
    let metrics = Arc::new(Metrics::new("test", "none", "0"));
    let stop = async {
        let mut term = tokio::signal::unix::signal(tokio::signal::unix::SignalKind::terminate()).unwrap();
        term.recv().await;
    };
    let started = |serving: &quorate_server::process::Serving| {
        println!("serving after {:?}, replayed {}", serving.took, serving.replayed);
    };
    if let Err(error) = serve(settings, metrics, started, stop) {
        let error: ServeError = error;
        println!("{error}");
        std::process::exit(error.exit_code().into());
    }
}

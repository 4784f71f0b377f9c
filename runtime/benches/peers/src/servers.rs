//! Starts clusters of Quorate, Redis, Kvrocks and etcd on free loopback ports.

use anyhow::{Context, Result, ensure};
use std::net::TcpListener;
use std::process::{Child, Command, Stdio};
use std::time::Duration;
use tempfile::TempDir;

/// Child processes that are killed on drop.
pub struct Processes(Vec<Child>);

impl Processes {
    /// Keeps every core busy at idle priority. Otherwise one connection's latency is mostly the time for a core to wake.
    pub fn spinners() -> Result<Self> {
        let mut spinners = Self(Vec::new());
        for _ in 0..std::thread::available_parallelism()?.get() {
            spinners.spawn(Command::new("chrt").args(["-i", "0", "sh", "-c", "while :; do :; done"]))?;
        }
        Ok(spinners)
    }

    /// Stops the last process for 20 ms at a time, and lets it run for about 2 ms in between.
    pub fn slow_down_last(&self) -> Result<Self> {
        let pid = self.0.last().context("there is no process")?.id();
        let script = format!("while kill -STOP {pid}; do sleep 0.02; kill -CONT {pid}; sleep 0.002; done");
        let mut throttle = Self(Vec::new());
        throttle.spawn(Command::new("sh").args(["-c", &script]))?;
        Ok(throttle)
    }

    fn spawn(&mut self, command: &mut Command) -> Result<()> {
        let child = command.stdout(Stdio::null()).stderr(Stdio::null()).spawn();
        self.0.push(child.with_context(|| format!("cannot start {}", command.get_program().display()))?);
        Ok(())
    }

    /// Returns a number in the `/proc` file of the first process, such as `VmHWM` in `status`.
    pub fn figure(&self, file: &str, name: &str) -> Result<u64> {
        let text = std::fs::read_to_string(format!("/proc/{}/{file}", self.0[0].id()))?;
        let value = text.lines().find_map(|line| line.strip_prefix(name)?.split_whitespace().nth(1));
        Ok(value.with_context(|| format!("no {name} in {file}"))?.parse()?)
    }

    /// Returns each process's CPU time in seconds, summed over its threads.
    pub fn cpu_seconds(&self) -> Result<Vec<f64>> {
        let of = |child: &Child| {
            let mut nanoseconds = 0.0;
            for thread in std::fs::read_dir(format!("/proc/{}/task", child.id()))? {
                // A thread may have ended meanwhile.
                let Ok(text) = std::fs::read_to_string(thread?.path().join("schedstat")) else { continue };
                nanoseconds += text.split(' ').next().unwrap_or_default().parse::<f64>()?;
            }
            Ok(nanoseconds / 1e9)
        };
        self.0.iter().map(of).collect()
    }

    /// Waits until the processes and their children use less than a fifth of a core, so that a compaction or a rewrite of the
    /// log does not slow down another cluster's round.
    pub async fn wait_until_idle(&self) -> Result<()> {
        let has_children = |child: &Child| {
            std::fs::read(format!("/proc/{0}/task/{0}/children", child.id())).is_ok_and(|list| !list.is_empty())
        };
        loop {
            let before: f64 = self.cpu_seconds()?.iter().sum();
            tokio::time::sleep(Duration::from_secs(1)).await;
            if self.cpu_seconds()?.iter().sum::<f64>() < before + 0.2 && !self.0.iter().any(has_children) {
                return Ok(());
            }
        }
    }
}

impl Drop for Processes {
    fn drop(&mut self) {
        for child in &mut self.0 {
            // The process may have exited already.
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

/// A cluster that may still be starting.
pub struct Cluster {
    pub name: String,
    pub processes: Processes,
    /// The client, peer and admin port of each node.
    ports: [[u16; 3]; 3],
    folder: TempDir,
    /// The command that starts a single node.
    command: Option<Command>,
}

impl Cluster {
    fn reserve(name: &str) -> Result<Self> {
        let (mut ports, mut listeners) = ([[0; 3]; 3], Vec::new());
        for port in ports.as_flattened_mut() {
            let listener = TcpListener::bind("127.0.0.1:0")?;
            *port = listener.local_addr()?.port();
            listeners.push(listener);
        }
        Ok(Self {
            name: name.to_owned(),
            processes: Processes(Vec::new()),
            ports,
            folder: tempfile::tempdir()?,
            command: None,
        })
    }

    pub fn client_port(&self, node: usize) -> u16 {
        self.ports[node][0]
    }

    /// Keys that start with `cas:` use chains, those with `one:` quorums with R = 1, and the others R = W = 2.
    pub fn quorate(binary: &str, engine: &str, nodes: usize) -> Result<Self> {
        let mut cluster = Self::reserve(&format!("{binary} ({engine})"))?;
        let addresses =
            |[client, peer, _]: [u16; 3]| format!("client = '127.0.0.1:{client}'\npeer = '127.0.0.1:{peer}'\n");
        let mut shared = format!("[cluster]\nbootstrap = true\nrf = {nodes}\n[storage]\nengine = '{engine}'\n");
        shared += "[redis]\nordered_pipelines = false\n";
        shared += "[[keyspace]]\nprefix = ''\nmode = 'lww'\n[[keyspace]]\nprefix = 'cas:'\nmode = 'chain'\n";
        shared += "[[keyspace]]\nprefix = 'one:'\nmode = 'lww'\nr = 1\n";
        for (id, ports) in (1..=nodes).zip(cluster.ports) {
            shared += &format!("[[member]]\nid = {id}\nname = 'n{id}'\n{}", addresses(ports));
        }
        for (id, ports @ [.., admin]) in (1..=nodes).zip(cluster.ports) {
            let data = cluster.folder.path().join(format!("n{id}"));
            let listen = format!("[listen]\n{}admin = '127.0.0.1:{admin}'\n", addresses(ports));
            let file = data.with_extension("toml");
            std::fs::write(&file, format!("[node]\nid = 'n{id}'\ndata_dir = {data:?}\n{listen}{shared}"))?;
            let command = cluster.command.insert(Command::new(binary));
            cluster.processes.spawn(command.args(["serve", "--config"]).arg(file))?;
        }
        Ok(cluster)
    }

    /// The first node is the primary. A single node does not sync its log.
    pub fn kvrocks(nodes: usize) -> Result<Self> {
        let mut cluster = Self::reserve("Kvrocks")?;
        let primary = cluster.client_port(0).to_string();
        for port in cluster.ports.map(|[client, ..]| client.to_string()).into_iter().take(nodes) {
            let command = cluster.command.insert(Command::new("kvrocks"));
            if nodes == 1 {
                // By default it keeps 16 GB of old WAL files for replicas, and this node has none.
                command.args(["--rocksdb.wal_ttl_seconds", "0", "--rocksdb.wal_size_limit_mb", "0"]);
            } else {
                command.args(["--rocksdb.write_options.sync", "yes", "--replication-group-sync", "yes"]);
            }
            if port != primary {
                command.args(["--replicaof", &format!("127.0.0.1 {primary}")]);
            }
            command.args(["--bind", "127.0.0.1", "--port", &port, "--dir"]).arg(cluster.folder.path().join(&port));
            cluster.processes.spawn(command)?;
        }
        Ok(cluster)
    }

    /// Restarts a single node with more arguments, and with none of its files in the page cache.
    pub fn restart_cold(&mut self, arguments: &[&str]) -> Result<()> {
        self.processes = Processes(Vec::new());
        let evict = [
            "-type",
            "f",
            "-exec",
            "dd",
            "of={}",
            "oflag=nocache",
            "conv=notrunc,fdatasync",
            "count=0",
            "status=none",
            ";",
        ];
        ensure!(Command::new("find").arg(self.folder.path()).args(evict).status()?.success(), "cannot evict the files");
        self.processes.spawn(self.command.as_mut().context("only a single node can be restarted")?.args(arguments))
    }

    /// Returns the size of the nodes' directories.
    pub fn disk_bytes(&self) -> Result<u64> {
        let output = Command::new("du").args(["-s", "--block-size=1"]).arg(self.folder.path()).output()?;
        Ok(String::from_utf8(output.stdout)?.split_whitespace().next().unwrap_or_default().parse()?)
    }

    /// The first node is the primary.
    pub fn redis(is_durable: bool) -> Result<Self> {
        let mut cluster = Self::reserve("Redis")?;
        let primary = cluster.client_port(0).to_string();
        for port in cluster.ports.map(|[client, ..]| client.to_string()) {
            let data = cluster.folder.path().join(&port);
            std::fs::create_dir(&data)?;
            let mut command = Command::new("redis-server");
            command.args(["--bind", "127.0.0.1", "--port", &port, "--save", "", "--repl-diskless-sync-delay", "0"]);
            if is_durable {
                command.args(["--appendonly", "yes", "--appendfsync", "always"]);
            }
            if port != primary {
                command.args(["--replicaof", "127.0.0.1", &primary]);
            }
            cluster.processes.spawn(command.arg("--dir").arg(data))?;
        }
        Ok(cluster)
    }

    pub fn etcd(binary: &str) -> Result<Self> {
        let mut cluster = Self::reserve("etcd")?;
        let urls = cluster.ports.map(|ports| ports.map(|port| format!("http://127.0.0.1:{port}")));
        let all = [0, 1, 2].map(|node| format!("n{node}={}", urls[node][1])).join(",");
        for (node, [client, peer, _]) in urls.iter().enumerate() {
            let mut command = Command::new(binary);
            command.args(["--name", &format!("n{node}"), "--initial-cluster", &all, "--initial-cluster-state", "new"]);
            command.arg("--data-dir").arg(cluster.folder.path().join(node.to_string()));
            command.args(["--listen-client-urls", client, "--advertise-client-urls", client]);
            command.args(["--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer]);
            cluster.processes.spawn(&mut command)?;
        }
        Ok(cluster)
    }
}

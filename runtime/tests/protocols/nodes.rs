//! Runs `quorate serve` processes on loopback ports in a temporary directory.

use std::fs::{self, File};
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use socket2::{Domain, Socket, Type};

use super::request::{Op, Outcome, Protocol, Request};
use super::{eventually, wait_until, wire};

/// The content of the file that [`write_secret`] creates.
pub(crate) const SECRET: &str = "correct-horse-battery";

const SETTINGS: &str = r#"
cluster = { partitions = 16, bootstrap = true }
timeouts = { request = "40s", drain = "60s" }
keyspace = [
    { prefix = "" },
    { prefix = "lin:", mode = "register" },
    { prefix = "sib:", mode = "siblings" },
    { prefix = "cas:", mode = "chain" },
]
"#;

#[derive(Clone, Copy)]
pub(crate) struct Setup {
    pub(crate) nodes: usize,
    pub(crate) engine: &'static str,
    /// Arguments for `--set`. The file `secret` holds [`SECRET`].
    pub(crate) settings: &'static [&'static str],
    /// The hard limit on open files.
    pub(crate) open_files: Option<u32>,
    pub(crate) has_grpc: bool,
    /// The host that members advertise to clients.
    pub(crate) host: &'static str,
}

impl Setup {
    pub(crate) const ONE: Self =
        Self { nodes: 1, engine: "memory", settings: &[], open_files: None, has_grpc: true, host: "127.0.0.1" };
    pub(crate) const THREE: Self = Self { nodes: 3, ..Self::ONE };

    /// Starts the nodes and waits until they serve requests.
    pub(crate) fn start(self) -> Cluster {
        let mut cluster = self.prepare();
        (0..self.nodes).for_each(|node| cluster.spawn(node));
        cluster.wait_until_serving();
        cluster
    }

    /// Reserves the ports and creates the directory. Starts no node.
    pub(crate) fn prepare(self) -> Cluster {
        let folder = tempfile::tempdir().unwrap();
        write_secret(folder.path());
        let ports = (0..self.nodes).map(|_| Ports::reserve()).collect();
        Cluster { setup: self, processes: (0..self.nodes).map(|_| None).collect(), ports, folder }
    }
}

/// The ports of one node.
pub(crate) struct Ports {
    pub(crate) client: u16,
    pub(crate) admin: u16,
    pub(crate) grpc: u16,
    pub(crate) peer: u16,
    /// Sockets that are bound but do not listen. Linux gives their ports to no other socket that asks for a free one,
    /// yet `SO_REUSEADDR` lets the node listen on them.
    _reservations: [Socket; 4],
}

impl Ports {
    pub(crate) fn reserve() -> Self {
        let sockets = [(); 4].map(|()| {
            let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
            socket.set_reuse_address(true).unwrap();
            socket.bind(&SocketAddr::from(([127, 0, 0, 1], 0)).into()).unwrap();
            socket
        });
        let [client, admin, grpc, peer] =
            sockets.each_ref().map(|socket| socket.local_addr().unwrap().as_socket().unwrap().port());
        Self { client, admin, grpc, peer, _reservations: sockets }
    }

    pub(crate) fn of(&self, protocol: Protocol) -> u16 {
        match protocol {
            Protocol::Resp => self.client,
            Protocol::Http => self.admin,
            Protocol::Grpc => self.grpc,
        }
    }
}

pub(crate) struct Cluster {
    setup: Setup,
    processes: Vec<Option<Child>>,
    pub(crate) ports: Vec<Ports>,
    folder: tempfile::TempDir,
}

impl Cluster {
    /// Returns the ports of node 0, which gets the requests of most tests.
    pub(crate) fn first(&self) -> &Ports {
        &self.ports[0]
    }

    pub(crate) fn folder(&self) -> &Path {
        self.folder.path()
    }

    pub(crate) fn spawn(&mut self, node: usize) {
        let file = format!("{node}.toml");
        fs::write(self.folder().join(&file), self.configuration(node)).unwrap();
        let limit = self.setup.open_files.map(|limit| format!("ulimit -n {limit} && ")).unwrap_or_default();
        let mut command = Command::new("sh");
        command.args(["-c", &format!("{limit}exec \"$@\""), "sh", env!("CARGO_BIN_EXE_quorate")]);
        command.args(["serve", "--config", &file]);
        command.args(self.setup.settings.iter().flat_map(|setting| ["--set", setting]));
        let log = File::create(self.log_path(node)).unwrap();
        command.current_dir(self.folder()).stdin(Stdio::null()).stdout(Stdio::null()).stderr(log);
        assert!(self.processes[node].replace(command.spawn().unwrap()).is_none());
    }

    fn configuration(&self, node: usize) -> String {
        let (Ports { client, admin, grpc, peer, .. }, Setup { engine, host, has_grpc, .. }) =
            (&self.ports[node], self.setup);
        let grpc = if has_grpc { format!(", grpc = '127.0.0.1:{grpc}'") } else { String::new() };
        let members = (1..).zip(&self.ports).map(|(id, Ports { client, peer, .. })| {
            format!("[[member]]\nid = {id}\npeer = '127.0.0.1:{peer}'\nclient = '{host}:{client}'\n")
        });
        format!(
            "node = {{ id = 'n{}', data_dir = 'nodes/{node}/data' }}\n\
             listen = {{ client = '127.0.0.1:{client}', admin = '127.0.0.1:{admin}', \
             peer = '127.0.0.1:{peer}'{grpc} }}\n\
             storage = {{ engine = '{engine}' }}{SETTINGS}{}",
            node + 1,
            members.collect::<String>(),
        )
    }

    /// Waits until every node is ready, and node 0 can write to all replicas.
    pub(crate) fn wait_until_serving(&mut self) {
        for node in 0..self.setup.nodes {
            wait_until("the node is ready", || {
                assert_eq!(self.process(node).try_wait().unwrap(), None, "node {node} has exited");
                wire::try_http(self.ports[node].admin, "GET /readyz", &[], b"").is_ok_and(|reply| reply.status == 200)
            });
        }
        let write = Request::new("warm", Op::put("up")).level("all");
        wait_until("all replicas answer", || write.send(Protocol::Resp, self.first()).outcome == Outcome::Done);
    }

    fn process(&mut self, node: usize) -> &mut Child {
        self.processes[node].as_mut().expect("the node was started")
    }

    pub(crate) fn pid(&self, node: usize) -> u32 {
        self.processes[node].as_ref().expect("the node was started").id()
    }

    pub(crate) fn signal(&self, node: usize, signal: &str) {
        let arguments = [format!("-{signal}"), self.pid(node).to_string()];
        assert!(Command::new("kill").args(arguments).status().unwrap().success());
    }

    /// Stops all nodes except node 0 with SIGSTOP.
    pub(crate) fn pause_others(&self) {
        (1..self.setup.nodes).for_each(|node| self.pause(node));
    }

    pub(crate) fn pause(&self, node: usize) {
        self.signal(node, "STOP");
        // The signal takes effect asynchronously, thread by thread.
        wait_until("the node has stopped", || {
            fs::read_dir(format!("/proc/{}/task", self.pid(node))).unwrap().all(|thread| {
                fs::read_to_string(thread.unwrap().path().join("stat")).is_ok_and(|stat| stat.contains(") T "))
            })
        });
    }

    pub(crate) fn resume_others(&self) {
        (1..self.setup.nodes).for_each(|node| self.signal(node, "CONT"));
    }

    /// Waits for the node to exit, and returns its exit code unless a signal killed it.
    pub(crate) fn wait_for_exit(&mut self, node: usize) -> Option<i32> {
        let status = eventually("the node exits", || self.process(node).try_wait().unwrap());
        self.processes[node] = None;
        status.code()
    }

    pub(crate) fn log(&self, node: usize) -> String {
        fs::read_to_string(self.log_path(node)).unwrap_or_default()
    }

    fn log_path(&self, node: usize) -> PathBuf {
        self.folder().join(format!("{node}.log"))
    }

    /// Returns the sum of node 0's samples of a metric that have all of `labels`.
    pub(crate) fn metric(&self, name: &str, labels: &[&str]) -> f64 {
        let text = wire::http(self.first().admin, "GET /metrics", &[], b"").text();
        let is_selected = |line: &&str| {
            line.split(['{', ' ']).next() == Some(name) && labels.iter().all(|label| line.contains(label))
        };
        text.lines().filter(is_selected).map(|line| line.rsplit(' ').next().unwrap().parse::<f64>().unwrap()).sum()
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for process in self.processes.iter_mut().flatten() {
            // Both fail only if the process has already exited.
            let _ = process.kill();
            let _ = process.wait();
        }
        if std::thread::panicking() {
            (0..self.setup.nodes).for_each(|node| eprintln!("log of node {node}:\n{}", self.log(node)));
        }
    }
}

/// Creates the private file `secret` in `folder`, and returns its path.
pub(crate) fn write_secret(folder: &Path) -> PathBuf {
    let path = folder.join("secret");
    fs::write(&path, SECRET).unwrap();
    fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).unwrap();
    path
}

/// A row of `/proc/net/tcp`.
pub(crate) struct TcpSocket {
    pub(crate) local_port: u16,
    pub(crate) remote_port: u16,
    pub(crate) is_listening: bool,
    pub(crate) has_keepalive_timer: bool,
}

/// Returns the IPv4 TCP sockets of a process.
pub(crate) fn sockets_of(pid: u32) -> Vec<TcpSocket> {
    let descriptors = fs::read_dir(format!("/proc/{pid}/fd")).unwrap();
    // A descriptor may be closed while it is listed.
    let targets: Vec<PathBuf> = descriptors.filter_map(|entry| fs::read_link(entry.ok()?.path()).ok()).collect();
    let port = |address: &str| u16::from_str_radix(address.rsplit(':').next().unwrap(), 16).unwrap();
    let socket = |line: &str| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        targets.contains(&format!("socket:[{}]", fields[9]).into()).then(|| TcpSocket {
            local_port: port(fields[1]),
            remote_port: port(fields[2]),
            is_listening: fields[3] == "0A",
            has_keepalive_timer: fields[5].starts_with("02:"),
        })
    };
    fs::read_to_string("/proc/net/tcp").unwrap().lines().skip(1).filter_map(socket).collect()
}

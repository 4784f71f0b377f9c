//! Processes, a small RESP client, and what a stranger might say on a peer port.

use std::fs::{self, File};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_core::io::wire::Hello;
use quorate_core::types::id::{ClusterId, NodeId};
use quorate_server::config::{Config, EngineSettings, Settings};
use quorate_server::observe::metrics::Metrics;
use quorate_server::process::{ServeError, serve};

/// How long a test waits for what must come: long enough for a machine that has much else to do.
pub(crate) const PATIENCE: Duration = Duration::from_secs(60);

/// A cluster of child processes on loopback.
pub(crate) struct Cluster {
    folder: tempfile::TempDir,
    clients: Vec<u16>,
    peers: Vec<u16>,
    processes: Vec<Option<Child>>,
    pub(crate) engine: &'static str,
    /// What gathers in memory before it is written to the tree.
    pub(crate) memtable: &'static str,
    /// Whether (re)started nodes may found themselves.
    pub(crate) bootstrap: bool,
    /// The library that shows processes another calendar, if they are to see one.
    clocks: Option<PathBuf>,
    /// The library that makes their disks fail, if they are to.
    disks: Option<PathBuf>,
}

impl Cluster {
    /// Starts it and waits until every node counts.
    pub(crate) fn start(nodes: usize) -> Self {
        Self::start_with(nodes, "lsm")
    }

    /// Without logs.
    pub(crate) fn start_in_memory(nodes: usize) -> Self {
        Self::start_with(nodes, "memory")
    }

    /// One whose calendars [`Self::set_calendar`] sets; `None` where libfaketime is missing (Debian's package `faketime`).
    pub(crate) fn start_with_calendars(nodes: usize) -> Option<Self> {
        let folders = fs::read_dir("/usr/lib").ok()?.flatten().map(|entry| entry.path()).chain(["/usr/lib".into()]);
        let clocks = folders.map(|folder| folder.join("faketime/libfaketimeMT.so.1")).find(|path| path.exists())?;
        let mut cluster = Self::prepare(nodes, "lsm");
        cluster.clocks = Some(clocks);
        (0..nodes).for_each(|node| cluster.set_calendar(node, 0));
        cluster.begin();
        Some(cluster)
    }

    /// One whose disks [`Self::fail_disk`] makes fail; `None` where there is no C compiler.
    pub(crate) fn start_with_failing_disks(nodes: usize) -> Option<Self> {
        let mut cluster = Self::prepare(nodes, "lsm");
        let library = cluster.folder.path().join("failing_disk.so");
        let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/disks/failing_disk.c");
        let mut compiler = Command::new("cc");
        compiler.args(["-shared", "-fPIC", "-O1", "-o"]).arg(&library).args([source, "-ldl"]);
        let is_built = compiler.status().is_ok_and(|status| status.success());
        cluster.disks = is_built.then_some(library);
        cluster.disks.is_some().then(|| {
            cluster.begin();
            cluster
        })
    }

    fn disk_error(&self, node: usize) -> PathBuf {
        self.folder.path().join(format!("disk{node}"))
    }

    /// From now on whatever changes a node's files ends with this error; with a `+` before it, only what makes files.
    pub(crate) fn fail_disk(&self, node: usize, errno: &str) {
        fs::write(self.disk_error(node), errno).unwrap();
    }

    /// The disk works again.
    pub(crate) fn mend_disk(&self, node: usize) {
        fs::remove_file(self.disk_error(node)).unwrap();
    }

    fn start_with(nodes: usize, engine: &'static str) -> Self {
        let mut cluster = Self::prepare(nodes, engine);
        cluster.begin();
        cluster
    }

    /// Starts every node, and waits until all of them count.
    pub(crate) fn begin(&mut self) {
        let nodes = self.processes.len();
        (0..nodes).for_each(|node| self.restart(node));
        for node in 0..nodes {
            self.wait_for(node, PATIENCE, &["SET", "warm", "up"], &Reply::status("OK"));
        }
    }

    /// One whose nodes have never run.
    pub(crate) fn prepare(nodes: usize, engine: &'static str) -> Self {
        let ports = free_ports(2 * nodes);
        let (clients, peers) = (ports[..nodes].to_vec(), ports[nodes..].to_vec());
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
            clocks: None,
            disks: None,
        }
    }

    /// Starts a node that does not run, and waits until it says that it serves.
    pub(crate) fn restart(&mut self, node: usize) {
        assert!(self.try_start(node), "node {node} does not start:\n{}", self.log(node));
    }

    /// The same; false where it gives up instead. Why stands in its log.
    pub(crate) fn try_start(&mut self, node: usize) -> bool {
        assert!(self.processes[node].is_none());
        let log = File::create(self.log_path(node)).unwrap();
        let mut process = self.command(node, node, log).spawn().unwrap();
        let until = Instant::now() + PATIENCE;
        while !self.log(node).contains("serving after") {
            if process.try_wait().unwrap().is_some() {
                return false;
            }
            assert!(Instant::now() < until, "node {node} neither starts nor gives up:\n{}", self.log(node));
            std::thread::sleep(Duration::from_millis(5));
        }
        self.processes[node] = Some(process);
        true
    }

    /// Runs `node` on the directory of `owner` until it gives up; returns what it said.
    pub(crate) fn run_beside(&self, node: usize, owner: usize) -> String {
        let path = self.folder.path().join("beside.log");
        let mut command = self.command(node, owner, File::create(&path).unwrap());
        self.listen_elsewhere(&mut command, node);
        assert!(!command.status().unwrap().success());
        fs::read_to_string(path).unwrap()
    }

    /// The process that `command` starts as `node` listens on ports of its own.
    fn listen_elsewhere(&self, command: &mut Command, node: usize) {
        let free = free_ports(2);
        let ports = |mut all: Vec<u16>, port| {
            all[node] = port;
            join(&all)
        };
        command.env("QUORATE_TEST_CLIENTS", ports(self.clients.clone(), free[0]));
        command.env("QUORATE_TEST_PEERS", ports(self.peers.clone(), free[1]));
    }

    /// Runs a process that takes itself for `node` of a cluster of another name, on ports and a disk of its own.
    pub(crate) fn run_as_other_cluster(&self, node: usize) -> Stranger {
        let path = self.folder.path().join("stranger.log");
        let mut command = self.command(node, self.clients.len(), File::create(&path).unwrap());
        self.listen_elsewhere(&mut command, node);
        command.env("QUORATE_TEST_CLUSTER", "elsewhere");
        Stranger { process: command.spawn().unwrap(), path }
    }

    fn command(&self, node: usize, owner: usize, log: File) -> Command {
        let mut command = Command::new(std::env::current_exe().unwrap());
        command
            .args(["--ignored", "--exact", "one_node", "--nocapture"])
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
        if let Some(library) = &self.clocks {
            command
                .env("LD_PRELOAD", library)
                .env("FAKETIME_TIMESTAMP_FILE", self.calendar(node))
                .env("FAKETIME_NO_CACHE", "1")
                .env("FAKETIME_DONT_FAKE_MONOTONIC", "1");
        }
        if let Some(library) = &self.disks {
            command.env("LD_PRELOAD", library).env("QUORATE_TEST_DISK_ERROR", self.disk_error(node));
        }
        command
    }

    fn calendar(&self, node: usize) -> PathBuf {
        self.folder.path().join(format!("calendar{node}"))
    }

    /// From now on a node's calendar is so many seconds ahead.
    pub(crate) fn set_calendar(&self, node: usize, ahead: i64) {
        // In one step: nobody may read half of it.
        let next = self.folder.path().join("calendar.next");
        fs::write(&next, format!("{ahead:+}\n")).unwrap();
        fs::rename(next, self.calendar(node)).unwrap();
    }

    /// What a node has written to its log since its last start.
    pub(crate) fn log(&self, node: usize) -> String {
        fs::read_to_string(self.log_path(node)).unwrap()
    }

    /// Waits until the log says something: a connection may close a moment before its reason is written.
    pub(crate) fn wait_for_log(&self, node: usize, what: &str) {
        let until = Instant::now() + PATIENCE;
        while !self.log(node).contains(what) {
            assert!(Instant::now() < until, "the log must say {what:?}:\n{}", self.log(node));
            std::thread::sleep(Duration::from_millis(5));
        }
    }

    fn log_path(&self, node: usize) -> PathBuf {
        self.folder.path().join(format!("{node}.log"))
    }

    /// Where a node keeps its data.
    pub(crate) fn directory(&self, node: usize) -> PathBuf {
        self.folder.path().join(format!("data{node}"))
    }

    /// The number of a node's process.
    pub(crate) fn pid(&self, node: usize) -> u32 {
        self.processes[node].as_ref().expect("it runs").id()
    }

    /// What a node keeps in memory, in bytes.
    pub(crate) fn memory(&self, node: usize) -> u64 {
        let pid = self.pid(node);
        let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
        let resident = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).expect("the kernel tells it");
        resident.trim().trim_end_matches(" kB").parse::<u64>().unwrap() << 10
    }

    /// `kill -9`.
    pub(crate) fn kill(&mut self, node: usize) {
        let mut child = self.processes[node].take().expect("it runs");
        child.kill().unwrap();
        child.wait().unwrap();
    }

    /// `kill -TERM`.
    pub(crate) fn terminate(&self, node: usize) {
        self.signal(node, "-TERM");
    }

    /// `kill` with the signal of that name.
    pub(crate) fn signal(&self, node: usize, signal: &str) {
        assert!(Command::new("kill").args([signal, &self.pid(node).to_string()]).status().unwrap().success());
    }

    /// Asks until the answer holds all of these.
    pub(crate) fn wait_until_it_says(&self, node: usize, ask: &[&str], wanted: &[&str]) {
        let until = Instant::now() + Duration::from_secs(60);
        loop {
            let answer = match self.client(node).ask(ask) {
                Reply::Status(text) | Reply::Error(text) | Reply::Bulk(text) => text,
                Reply::Array(_) | Reply::Missing => String::new(),
            };
            if wanted.iter().all(|words| answer.contains(words)) {
                return;
            }
            assert!(Instant::now() < until, "{wanted:?} must stand in the answer to {ask:?}: {answer}");
            std::thread::sleep(Duration::from_millis(20));
        }
    }

    /// How it ended by itself.
    pub(crate) fn wait_exit(&mut self, node: usize) -> ExitStatus {
        self.processes[node].take().expect("it runs").wait().unwrap()
    }

    /// Takes a stopped node's disk away.
    pub(crate) fn wipe(&self, node: usize) {
        fs::remove_dir_all(self.directory(node)).unwrap();
    }

    /// A connection to a node's client port.
    pub(crate) fn client(&self, node: usize) -> Client {
        let stream = TcpStream::connect(("127.0.0.1", self.clients[node])).unwrap();
        stream.set_read_timeout(Some(PATIENCE)).unwrap();
        stream.set_nodelay(true).unwrap();
        Client { stream: BufReader::new(stream) }
    }

    /// Asks until the answer is the one that is waited for.
    pub(crate) fn wait_for(&self, node: usize, patience: Duration, ask: &[&str], wanted: &Reply) {
        let until = Instant::now() + patience;
        loop {
            let answer = self.client(node).ask(ask);
            if answer == *wanted {
                return;
            }
            assert!(Instant::now() < until, "node {node} answers {ask:?} with {answer:?}:\n{}", self.log(node));
            std::thread::sleep(Duration::from_millis(10));
        }
    }

    /// Says `bytes` on a node's peer port; whether the node closes the connection within a while.
    pub(crate) fn peer_hangs_up(&self, node: usize, bytes: &[u8]) -> bool {
        let mut stream = TcpStream::connect(("127.0.0.1", self.peers[node])).unwrap();
        stream.set_read_timeout(Some(Duration::from_secs(7))).unwrap();
        // The node may hang up before it has read all.
        let _ = stream.write_all(bytes);
        let mut heard = [0; 1_024];
        loop {
            match stream.read(&mut heard) {
                Ok(0) => return true,
                Ok(_) => {}
                Err(error) => return error.kind() == std::io::ErrorKind::ConnectionReset,
            }
        }
    }
}

/// A process that does not belong to the cluster.
pub(crate) struct Stranger {
    process: Child,
    path: PathBuf,
}

impl Stranger {
    pub(crate) fn log(&self) -> String {
        fs::read_to_string(&self.path).unwrap()
    }

    /// Waits until its log says something.
    pub(crate) fn wait_for_log(&self, what: &str) {
        let until = Instant::now() + Duration::from_secs(60);
        while !self.log().contains(what) {
            assert!(Instant::now() < until, "the log must say {what:?}:\n{}", self.log());
            std::thread::sleep(Duration::from_millis(5));
        }
    }
}

impl Drop for Stranger {
    fn drop(&mut self) {
        // It may have ended by itself.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for child in self.processes.iter_mut().flatten() {
            // It may have ended by itself.
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

fn join(ports: &[u16]) -> String {
    ports.iter().map(u16::to_string).collect::<Vec<_>>().join(",")
}

fn free_ports(count: usize) -> Vec<u16> {
    let listeners: Vec<_> = (0..count).map(|_| TcpListener::bind("127.0.0.1:0").unwrap()).collect();
    listeners.iter().map(|listener| listener.local_addr().unwrap().port()).collect()
}

/// What a server says.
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

/// Just enough of RESP.
pub(crate) struct Client {
    stream: BufReader<TcpStream>,
}

impl Client {
    pub(crate) fn say(&mut self, words: &[&str]) {
        let mut bytes = format!("*{}\r\n", words.len()).into_bytes();
        for word in words {
            bytes.extend(format!("${}\r\n{word}\r\n", word.len()).bytes());
        }
        self.stream.get_mut().write_all(&bytes).unwrap();
    }

    pub(crate) fn hear(&mut self) -> Reply {
        self.try_hear().expect("an answer")
    }

    /// None once the connection is closed.
    pub(crate) fn try_hear(&mut self) -> Option<Reply> {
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
            ("*", _) => Reply::Array((0..rest.parse().unwrap()).map(|_| self.hear()).collect()),
            _ => panic!("unexpected reply {line:?}"),
        })
    }

    pub(crate) fn ask(&mut self, words: &[&str]) -> Reply {
        self.say(words);
        self.hear()
    }
}

/// The cluster of all these tests.
const CLUSTER: &str = "[cluster]\nname = \"test\"\npartitions = 64";
/// A cluster of another name is told so by the environment.
const NAME: &str = "name = \"test\"";

/// What node number `index` of a cluster on these ports runs on.
fn settings(index: usize, clients: &[u16], peers: &[u16], rest: &str) -> Settings {
    use std::fmt::Write as _;
    let (client, peer) = (clients[index], peers[index]);
    let mut file = format!(
        "[listen]\nclient = \"127.0.0.1:{client}\"\npeer = \"127.0.0.1:{peer}\"\n[node]\nid = \"n{}\"\n{rest}\n\
         [[keyspace]]\nprefix = \"\"\n[[keyspace]]\nprefix = \"lin:\"\nmode = \"register\"\n\
         [[keyspace]]\nprefix = \"sib:\"\nmode = \"siblings\"\n\
         [[keyspace]]\nprefix = \"cas:\"\nmode = \"chain\"\n",
        index + 1
    );
    for (id, (client, peer)) in (1..).zip(clients.iter().zip(peers)) {
        let member = format!("id = {id}\npeer = \"127.0.0.1:{peer}\"\nclient = \"127.0.0.1:{client}\"");
        write!(file, "[[member]]\n{member}\nzone = \"z\"\n").unwrap();
    }
    Config::load(Some(("test.toml", &file)), [], &[]).and_then(|config| config.check()).unwrap()
}

/// Things that no peer says: a name, the bytes, and what the node's log must say about them.
pub(crate) fn peer_talk(cluster: &Cluster) -> Vec<(&'static str, Vec<u8>, &'static str)> {
    let founding = settings(1, &cluster.clients, &cluster.peers, CLUSTER).founding;
    let hello = Hello::new(&founding, NodeId(1), NodeId(2));
    let encoded = |hello: Hello| hello.encode().to_vec();
    let mut damaged = encoded(hello);
    *damaged.last_mut().unwrap() ^= 1;
    let mut behind = encoded(hello);
    behind.extend([0xff; 200]);
    let mut huge = encoded(hello)[..20].to_vec();
    huge.extend([0xff; 60]);
    vec![
        ("HTTP", b"GET / HTTP/1.1\r\nHost: x\r\n\r\n".to_vec(), "is no hello"),
        ("RESP", b"*1\r\n$4\r\nPING\r\n".to_vec(), "is no hello"),
        ("noise", (0..10_000u32).map(|at| (at * 7 % 251) as u8).collect(), "is no hello"),
        ("a damaged hello", damaged, "is no hello"),
        ("a hello that declares too much", huge, "is no hello"),
        ("a hello of another cluster", encoded(Hello { cluster: ClusterId(1), ..hello }), "belongs to"),
        ("a hello of another founding record", encoded(Hello { founding: 1, ..hello }), "founded otherwise"),
        ("a hello of no member", encoded(Hello { from: NodeId(9), ..hello }), "which no other member is"),
        ("a hello of the node itself", encoded(Hello { from: NodeId(2), ..hello }), "which no other member is"),
        ("a hello of a member that never calls", encoded(Hello { from: NodeId(3), ..hello }), "never calls it"),
        ("a hello for another node", encoded(Hello { to: NodeId(3), ..hello }), "takes this node for"),
        ("noise behind a good hello", behind, "what no node sends"),
    ]
}

/// Serves as the environment says, until terminated.
pub(crate) fn serve_as_told() {
    if std::env::var_os("QUORATE_TEST_NODE").is_none() {
        // Somebody asked for all ignored tests.
        return;
    }
    let told = |name: &str| std::env::var(format!("QUORATE_TEST_{name}")).unwrap();
    let ports = |name| told(name).split(',').map(|port| port.parse().unwrap()).collect::<Vec<u16>>();
    let (clients, peers) = (ports("CLIENTS"), ports("PEERS"));
    let index: usize = told("NODE").parse().unwrap();
    tracing_subscriber::fmt().with_ansi(false).with_writer(std::io::stderr).init();
    let other = std::env::var("QUORATE_TEST_CLUSTER").ok().map(|name| format!("name = {name:?}"));
    let cluster = CLUSTER.replace(NAME, other.as_deref().unwrap_or(NAME));
    let rest = format!(
        "data_dir = {:?}\n{cluster}\nbootstrap = {}\n\
         [storage]\nengine = {:?}\nmemtable = {:?}\nblock_cache = \"16MiB\"\nlog_bytes_max = \"192MiB\"\n\
         [timeouts]\nrequest = \"20s\"",
        told("DIR"),
        !told("BOOTSTRAP").is_empty(),
        told("ENGINE"),
        told("MEMTABLE"),
    );
    let mut settings = settings(index, &clients, &peers, &rest);
    if let EngineSettings::Lsm(options) = &mut settings.engine {
        // Small files: many nodes are started, each with two of them filled ahead.
        options.log.segment_bytes = 16 << 20;
    }
    // As the process of a real node does: a file that may not grow is an error and no death.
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

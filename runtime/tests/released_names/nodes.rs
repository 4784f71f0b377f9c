//! Runs `quorate serve` processes on loopback ports in a temporary directory.

use std::collections::BTreeMap;
use std::fs::{self, File, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use super::TIMEOUT;
use super::list::fixtures;
use crate::ports::free_address;

const MEMBERS: [&str; 3] = ["n1", "n2", "n3"];

/// The settings of every node. Few partitions and short intervals let the cluster pass through its stages quickly.
const SETTINGS: &str = r#"
cluster = { name = "released", partitions = 16 }
timeouts = { probe = "200ms", repair = "1s" }
log = { format = "json" }
keyspace = [
    { prefix = "" },
    { prefix = "lin:", mode = "register" },
    { prefix = "sib:", mode = "siblings" },
    { prefix = "cas:", mode = "chain" },
]
"#;

pub(crate) struct Addresses {
    pub(crate) client: String,
    pub(crate) admin: String,
    peer: String,
}

pub(crate) struct Nodes {
    folder: tempfile::TempDir,
    members: BTreeMap<&'static str, Addresses>,
    processes: BTreeMap<&'static str, Child>,
    /// Number of processes started so far, used to number their logs.
    started: usize,
}

impl Nodes {
    /// Creates the directory with a copy of `fixtures/inputs`. Starts no node.
    pub(crate) fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        for input in fs::read_dir(fixtures().join("inputs")).unwrap().map(Result::unwrap) {
            fs::copy(input.path(), folder.path().join(input.file_name())).unwrap();
        }
        let members = MEMBERS.into_iter().map(|name| (name, Addresses::free())).collect();
        Self { folder, members, processes: BTreeMap::new(), started: 0 }
    }

    pub(crate) fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// Returns the addresses of `n1`, which answers all probes.
    pub(crate) fn first(&self) -> &Addresses {
        &self.members["n1"]
    }

    /// Returns a command for the binary under test. It runs in the temporary directory and inherits only `PATH`.
    pub(crate) fn quorate(&self) -> Command {
        let binary = std::env::var_os("QUORATE_TEST_BINARY").unwrap_or_else(|| env!("CARGO_BIN_EXE_quorate").into());
        let mut command = Command::new(binary);
        command.env_clear().envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
        command.current_dir(self.folder()).stdin(Stdio::null());
        command
    }

    /// Starts `n1` as a single-node cluster and waits until it handles signals.
    pub(crate) fn start_single(&mut self) {
        let password = self.folder().join("password");
        fs::write(&password, "released-password").unwrap();
        fs::set_permissions(password, Permissions::from_mode(0o600)).unwrap();
        let own = "auth.password_file = 'password'\nrecord.node = 'n1.node.jsonl'\n";
        let settings = format!("{}{own}{}", self.first().listen(), self.member_tables(&["n1"]));
        self.start("n1", "n1", &settings, &["--set", "cluster.bootstrap=true"]);
        let deadline = Instant::now() + TIMEOUT;
        while !self.log(self.started).contains("node.ready") {
            assert!(Instant::now() < deadline, "the node did not start:\n{}", self.log(self.started));
            std::thread::sleep(Duration::from_millis(20));
        }
    }

    /// Starts or restarts one of the three initial members.
    pub(crate) fn start_member(&mut self, name: &'static str) {
        let settings = self.members[name].listen() + &self.member_tables(&MEMBERS);
        self.start(name, name, &settings, &["--set", "cluster.bootstrap=true"]);
    }

    /// Starts a node with new addresses and an empty data directory that asks `n1` to admit it.
    pub(crate) fn start_empty(&mut self, name: &'static str) {
        let (data_dir, seed) = (format!("{name}-{}", self.started), self.first().peer.clone());
        self.start(name, &data_dir, &Addresses::free().listen(), &["--join", &seed]);
    }

    pub(crate) fn kill(&mut self, name: &str) {
        let mut process = self.processes.remove(name).expect("the node was started");
        process.kill().unwrap();
        process.wait().unwrap();
    }

    pub(crate) fn signal(&self, name: &str, signal: &str) {
        let arguments = [format!("-{signal}"), self.processes[name].id().to_string()];
        assert!(Command::new("kill").args(arguments).status().unwrap().success());
    }

    /// Returns the exit status of `n1`, or `None` while it is running.
    pub(crate) fn first_exit(&mut self) -> Option<ExitStatus> {
        self.processes.get_mut("n1").expect("the node was started").try_wait().unwrap()
    }

    /// Returns the logs of all processes started so far.
    pub(crate) fn logs(&self) -> String {
        (1..=self.started).map(|number| self.log(number) + "\n").collect()
    }

    fn log(&self, number: usize) -> String {
        String::from_utf8_lossy(&fs::read(self.folder().join(format!("{number}.log"))).unwrap()).into_owned()
    }

    fn member_tables(&self, names: &[&str]) -> String {
        let table = |(id, name): (u8, &&str)| {
            let Addresses { client, admin, peer } = &self.members[name];
            format!("[[member]]\nid = {id}\nname = '{name}'\npeer = '{peer}'\nclient = '{client}'\nadmin = '{admin}'\n")
        };
        (1..).zip(names).map(table).collect()
    }

    fn start(&mut self, name: &'static str, data_dir: &str, settings: &str, arguments: &[&str]) {
        self.started += 1;
        let file = format!("{name}.toml");
        let text = format!("node = {{ id = '{name}', data_dir = '{data_dir}' }}{SETTINGS}{settings}");
        fs::write(self.folder().join(&file), text).unwrap();
        let log = File::create(self.folder().join(format!("{}.log", self.started))).unwrap();
        let mut command = self.quorate();
        command.args(["serve", "--config", &file]).args(arguments).stdout(Stdio::null()).stderr(log);
        self.processes.insert(name, command.spawn().unwrap());
    }
}

impl Drop for Nodes {
    fn drop(&mut self) {
        for process in self.processes.values_mut() {
            // Both fail only if the process has already exited.
            let _ = process.kill();
            let _ = process.wait();
        }
    }
}

impl Addresses {
    fn free() -> Self {
        Self { client: free_address(), admin: free_address(), peer: free_address() }
    }

    fn listen(&self) -> String {
        let Self { client, admin, peer } = self;
        format!("listen = {{ client = '{client}', admin = '{admin}', peer = '{peer}' }}\n")
    }
}

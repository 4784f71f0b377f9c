//! Node processes on loopback, each with its own directory, configuration file and log.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::fs::{self, File, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::LazyLock;
use std::time::{Duration, Instant};

use quorate_server::security::hash_password;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use super::client::Client;
use crate::ports::free_address;

pub(crate) const CLUSTER: &str = "shop";
/// Timeout for anything that must eventually happen.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);
/// The prefix and mode of each keyspace.
pub(crate) const KEYSPACES: [(&str, &str); 4] =
    [("", "lww"), ("lin:", "register"), ("sib:", "siblings"), ("cas:", "chain")];
/// The password of every user that [`password_user`] defines.
pub(crate) const PASSWORD: &str = "canary-user-password";
pub(crate) static PASSWORD_HASH: LazyLock<String> = LazyLock::new(|| hash_password(PASSWORD.as_bytes()).unwrap());
/// The rights to read and write every key, in the syntax of the users file.
pub(crate) const ALL_KEYS: &str = "read = ['']\nwrite = ['']";

#[derive(Clone, Debug)]
pub(crate) struct Addresses {
    pub(crate) client: String,
    pub(crate) peer: String,
    pub(crate) admin: String,
    pub(crate) grpc: String,
}

pub(crate) struct Node {
    pub(crate) name: String,
    pub(crate) addresses: Addresses,
    /// The client with which metrics and status are read.
    pub(crate) monitor: Client,
    directory: tempfile::TempDir,
    /// Values in TOML syntax, by key.
    settings: BTreeMap<&'static str, String>,
    /// The `[[member]]` and `[[keyspace]]` entries.
    tables: String,
    arguments: Vec<String>,
    process: Option<Child>,
}

/// Configures the members `n1`, `n2`, ... of a new cluster, without starting them.
pub(crate) fn members<const N: usize>() -> [Node; N] {
    let mut nodes: [Node; N] = std::array::from_fn(|at| Node::new(&format!("n{}", at + 1), Addresses::unused()));
    let members = (1..).zip(&nodes).map(|(id, node)| {
        let (name, Addresses { client, peer, admin, .. }) = (&node.name, &node.addresses);
        format!("[[member]]\nid = {id}\nname = '{name}'\npeer = '{peer}'\nclient = '{client}'\nadmin = '{admin}'\n")
    });
    let keyspaces = KEYSPACES.map(|(prefix, mode)| format!("[[keyspace]]\nprefix = '{prefix}'\nmode = '{mode}'\n"));
    let tables: String = members.chain(keyspaces).collect();
    for node in &mut nodes {
        node.tables.clone_from(&tables);
        node.set("cluster.partitions", 16);
        node.set("cluster.bootstrap", true);
    }
    nodes
}

/// Starts the nodes and waits until each serves requests and sees all the others.
pub(crate) fn start_all(nodes: &mut [Node]) {
    nodes.iter_mut().for_each(Node::spawn);
    nodes.iter().for_each(Node::wait_until_healthy);
}

impl Addresses {
    fn unused() -> Self {
        Self { client: free_address(), peer: free_address(), admin: free_address(), grpc: free_address() }
    }
}

impl Node {
    fn new(name: &str, addresses: Addresses) -> Self {
        let Addresses { client, peer, admin, grpc } = &addresses;
        let settings = [
            ("node.id", name),
            ("node.data_dir", "data"),
            ("cluster.name", CLUSTER),
            ("listen.client", client),
            ("listen.peer", peer),
            ("listen.admin", admin),
            ("listen.grpc", grpc),
            ("timeouts.request", "30s"),
        ];
        Self {
            name: name.to_owned(),
            settings: settings.into_iter().map(|(key, value)| (key, format!("{value:?}"))).collect(),
            addresses,
            monitor: Client::default(),
            directory: tempfile::tempdir().unwrap(),
            tables: String::new(),
            arguments: Vec::new(),
            process: None,
        }
    }

    /// Configures a node that knows only `seed`.
    pub(crate) fn joining(name: &str, seed: &Self) -> Self {
        let mut node = Self::new(name, Addresses::unused());
        node.arguments = vec!["--join".to_owned(), seed.addresses.peer.clone()];
        node
    }

    /// Configures a node with this one's name, addresses and member list, but with none of its files or other settings.
    pub(crate) fn substitute(&self) -> Self {
        let mut node = Self::new(&self.name, self.addresses.clone());
        node.tables.clone_from(&self.tables);
        node.set("cluster.partitions", 16);
        node
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// Sets a key for the next start or reload.
    pub(crate) fn set(&mut self, key: &'static str, value: impl Debug) {
        self.settings.insert(key, format!("{value:?}"));
    }

    /// Removes a key for the next start or reload.
    pub(crate) fn unset(&mut self, key: &str) {
        self.settings.remove(key);
    }

    /// Points `key` to a private file, and replaces that file's contents atomically.
    pub(crate) fn set_file(&mut self, key: &'static str, contents: &str) {
        let temporary = self.path("temporary");
        fs::write(&temporary, contents).unwrap();
        fs::set_permissions(&temporary, Permissions::from_mode(0o600)).unwrap();
        fs::rename(temporary, self.path(key)).unwrap();
        self.set(key, key);
    }

    fn write_configuration(&self) {
        let settings: String = self.settings.iter().map(|(key, value)| format!("{key} = {value}\n")).collect();
        fs::write(self.path("node.toml"), settings + &self.tables).unwrap();
    }

    /// Writes the configuration file and returns the command that serves it.
    pub(crate) fn command(&self) -> Command {
        self.write_configuration();
        let mut command = Command::new(env!("CARGO_BIN_EXE_quorate"));
        command.args(["serve", "--config", "node.toml"]).args(&self.arguments);
        command.current_dir(self.directory.path()).stdin(Stdio::null());
        command
    }

    /// Starts the process with an empty log.
    pub(crate) fn spawn(&mut self) {
        assert!(self.process.is_none(), "{} is already running", self.name);
        let log = File::create(self.path("output.log")).unwrap();
        self.process = Some(self.command().stdout(log.try_clone().unwrap()).stderr(log).spawn().unwrap());
    }

    pub(crate) fn start(&mut self) {
        self.spawn();
        self.wait_until_healthy();
    }

    /// Waits for the process to exit, and returns its exit code.
    pub(crate) fn wait_for_exit(&mut self) -> Option<i32> {
        let process = self.process.as_mut().expect("the node was started");
        wait_until("the node has exited", || process.try_wait().unwrap().is_some());
        self.process.take().unwrap().wait().unwrap().code()
    }

    /// Shuts the node down with SIGTERM.
    pub(crate) fn stop(&mut self) {
        self.signal(Signal::TERM);
        assert_eq!(self.wait_for_exit(), Some(143));
    }

    /// Writes the configuration file and sends SIGHUP.
    pub(crate) fn reload(&self) {
        self.write_configuration();
        self.signal(Signal::HUP);
    }

    fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(self.process.as_ref().expect("the node is running")), signal).unwrap();
    }

    pub(crate) fn log(&self) -> String {
        String::from_utf8_lossy(&fs::read(self.path("output.log")).unwrap_or_default()).into_owned()
    }

    #[track_caller]
    pub(crate) fn wait_for_log(&self, text: &str) {
        wait_until(&format!("{} logs {text:?}", self.name), || self.log().contains(text));
    }

    /// Replaces the users file, and waits until the node has loaded it.
    #[track_caller]
    pub(crate) fn change_users(&mut self, users: &str) {
        let reloads = |node: &Self| node.log().matches("loaded the users").count();
        let before = reloads(self);
        self.set_file("auth.users_file", users);
        wait_until("the users are reloaded", || reloads(self) > before);
    }

    /// Returns the body of an admin page, if the node answers with 200.
    pub(crate) fn page(&self, path: &str) -> Option<String> {
        self.monitor.http(&self.addresses, "GET", path, &[], "").ok()
    }

    /// Returns the sum of all series whose names and labels start with `prefix`.
    #[track_caller]
    pub(crate) fn metric(&self, prefix: &str) -> f64 {
        let page = self.page("/metrics").expect("the node serves metrics");
        let series = page.lines().filter(|line| line.starts_with(prefix));
        let values = series.map(|line| line.rsplit_once(' ').unwrap().1.parse::<f64>().unwrap());
        values.reduce(|sum, value| sum + value).unwrap_or_else(|| panic!("{prefix} is not exported"))
    }

    #[track_caller]
    pub(crate) fn wait_for_status(&self, text: &str) {
        let has_text = || self.page("/v1/status").is_some_and(|status| status.contains(text));
        wait_until(&format!("the status of {} has {text:?}", self.name), has_text);
    }

    /// Returns whether this node reports the member `name` as up.
    pub(crate) fn sees(&self, name: &str) -> bool {
        let report: Value = serde_json::from_str(&self.page("/v1/members").unwrap()).unwrap();
        report["members"].as_array().unwrap().iter().any(|member| member["name"] == name && member["state"] == "up")
    }

    pub(crate) fn wait_until_healthy(&self) {
        let is_healthy = || self.page("/readyz").is_some_and(|text| text.lines().last() == Some("ok"));
        wait_until(&format!("{} is healthy", self.name), is_healthy);
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        if let Some(process) = &mut self.process {
            // The process may already have exited.
            let _ = process.kill();
            let _ = process.wait();
        }
        if std::thread::panicking() {
            let log = self.log();
            let lines: Vec<_> = log.lines().collect();
            eprintln!("--- end of the log of {}\n{}", self.name, lines[lines.len().saturating_sub(20)..].join("\n"));
        }
    }
}

/// Returns an entry of the users file for a user who logs in with [`PASSWORD`].
pub(crate) fn password_user(name: &str, rights: &str) -> String {
    format!("[[user]]\nname = '{name}'\npassword_hash = '{}'\n{rights}\n", *PASSWORD_HASH)
}

/// Returns an entry of the users file for a user who logs in with a certificate.
pub(crate) fn certificate_user(name: &str, rights: &str) -> String {
    format!("[[user]]\nname = '{name}'\ncertificate = true\n{rights}\n")
}

/// Polls until `condition` holds. Panics on timeout.
#[track_caller]
pub(crate) fn wait_until(description: &str, mut condition: impl FnMut() -> bool) {
    let deadline = Instant::now() + TIMEOUT;
    while !condition() {
        assert!(Instant::now() < deadline, "timed out waiting until {description}");
        std::thread::sleep(Duration::from_millis(50));
    }
}

/// Asserts that `result` is an error whose text contains `cause`.
#[track_caller]
pub(crate) fn assert_refused(result: Result<impl Debug, String>, cause: &str) {
    assert!(result.as_ref().is_err_and(|error| error.contains(cause)), "expected {cause:?}, got {result:?}");
}

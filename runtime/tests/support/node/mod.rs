//! A node's directory and configuration. `process` starts and stops it, and `requests` talks to it.

mod process;
mod requests;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fmt::Debug;
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex};

use tempfile::TempDir;

use super::client::Client;
use super::ports::Addresses;
use super::{binary, files};

pub(crate) const CLUSTER_NAME: &str = "shop";

/// A change to a field or a setting takes effect at the next start. The data directory is `path("data")`.
pub(crate) struct Node {
    pub(crate) name: String,
    pub(crate) addresses: Addresses,
    pub(crate) has_grpc: bool,
    /// The client with which the node's own methods connect.
    pub(crate) monitor: Client,
    /// The `[[member]]` and `[[keyspace]]` entries.
    pub(crate) tables: String,
    /// The argument of `--join`.
    pub(crate) seed: Option<SocketAddr>,
    /// The command line up to `serve`.
    pub(crate) program: Vec<OsString>,
    pub(crate) environment: Vec<(&'static str, OsString)>,
    /// Values in TOML syntax, by key.
    settings: BTreeMap<&'static str, String>,
    /// The latest process, which may have exited.
    process: Mutex<Option<Child>>,
    folder: Arc<TempDir>,
}

impl Node {
    /// Configures a node with a new directory and no member list.
    pub(crate) fn new(name: &str, addresses: Addresses) -> Self {
        let mut node = Self::in_folder(name, addresses, Arc::new(TempDir::new().unwrap()));
        node.set("node.id", name);
        node.set("node.data_dir", "data");
        node.set("cluster.name", CLUSTER_NAME);
        // On a busy machine, requests can take longer than the default.
        node.set("timeouts.request", "30s");
        node
    }

    /// Returns a node whose files the test provides. Start it with [`Self::spawn_command`].
    pub(crate) fn in_folder(name: &str, addresses: Addresses, folder: Arc<TempDir>) -> Self {
        Self {
            name: name.to_owned(),
            addresses,
            has_grpc: true,
            monitor: Client::default(),
            tables: String::new(),
            seed: None,
            program: vec![binary::path().into()],
            environment: Vec::new(),
            settings: BTreeMap::new(),
            process: Mutex::new(None),
            folder,
        }
    }

    /// Configures a node that bootstraps a cluster of its own, without a member list or an ID.
    pub(crate) fn standalone() -> Self {
        let mut node = Self::new("n1", Addresses::unused());
        node.unset("node.id");
        node.set("cluster.partitions", 16);
        node.set("cluster.bootstrap", true);
        node
    }

    /// Configures a node that knows only `seed`.
    pub(crate) fn joining(name: &str, seed: &Self) -> Self {
        let mut node = Self::new(name, Addresses::unused());
        node.seed = Some(seed.addresses.peer);
        node.copy_settings(seed, &["cluster.name", "timeouts.request"]);
        node
    }

    /// Configures a node with this one's name, addresses and member list, but with none of its files or secrets.
    pub(crate) fn substitute(&self) -> Self {
        let mut node = Self::new(&self.name, self.addresses);
        node.tables.clone_from(&self.tables);
        node.copy_settings(self, &["cluster.name", "cluster.partitions", "timeouts.request"]);
        node
    }

    pub(crate) fn folder(&self) -> &Path {
        self.folder.path()
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.folder().join(name)
    }

    pub(crate) fn set(&mut self, key: &'static str, value: impl Debug) {
        self.settings.insert(key, format!("{value:?}"));
    }

    pub(crate) fn unset(&mut self, key: &str) {
        self.settings.remove(key);
    }

    /// Points `key` to a private file of the same name, and replaces that file's contents atomically.
    pub(crate) fn set_file(&mut self, key: &'static str, contents: &str) {
        files::write_private(&self.path(key), contents);
        self.set(key, key);
    }

    /// Makes the node start through a shell script, in which `"$@"` is its command line.
    pub(crate) fn use_script(&mut self, script: &str) {
        self.program.splice(..0, ["sh", "-c", script, "sh"].map(OsString::from));
    }

    /// Writes the configuration file and returns the command that serves it.
    pub(crate) fn command(&self) -> Command {
        self.write_configuration();
        let mut command = binary::command_for(&self.program[0]);
        command.args(&self.program[1..]).args(["serve", "--config", "node.toml"]);
        command.args(self.seed.map(|seed| format!("--join={seed}")));
        command.envs(self.environment.iter().cloned()).current_dir(self.folder()).stdin(Stdio::null());
        command
    }

    fn write_configuration(&self) {
        let Addresses { client, peer, admin, grpc } = self.addresses;
        let listen = [("listen.client", client), ("listen.peer", peer), ("listen.admin", admin), ("listen.grpc", grpc)];
        let mut settings = BTreeMap::from(listen.map(|(key, address)| (key, format!("'{address}'"))));
        settings.retain(|key, _| self.has_grpc || *key != "listen.grpc");
        settings.extend(self.settings.clone());
        let lines: String = settings.iter().map(|(key, value)| format!("{key} = {value}\n")).collect();
        fs::write(self.path("node.toml"), lines + &self.tables).unwrap();
    }

    fn copy_settings(&mut self, other: &Self, keys: &[&'static str]) {
        for key in keys {
            match other.settings.get(key) {
                Some(value) => self.settings.insert(key, value.clone()),
                None => self.settings.remove(key),
            };
        }
    }
}

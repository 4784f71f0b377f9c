//! The nodes and the directory on which probes run.

use std::fs;
use std::process::{Command, Stdio};

use super::list::fixtures;
use crate::support::files::write_private;
use crate::support::{Cluster, Node, binary};

pub(crate) struct Nodes {
    /// `n1` answers all probes, and commands run in its directory.
    pub(crate) cluster: Cluster,
    /// The logs of the processes that a restart has replaced.
    earlier_logs: String,
}

impl Nodes {
    /// Configures a cluster, and copies `fixtures/inputs` to the directory of `n1`. Starts no node.
    pub(crate) fn new(size: usize) -> Self {
        let cluster = Cluster::new(size).each(configure);
        for input in fs::read_dir(fixtures().join("inputs")).unwrap().map(Result::unwrap) {
            fs::copy(input.path(), cluster[0].folder().join(input.file_name())).unwrap();
        }
        Self { cluster, earlier_logs: String::new() }
    }

    /// Returns a command for the binary under test. It inherits only `PATH`.
    pub(crate) fn quorate(&self) -> Command {
        let mut command = binary::command();
        command.env_clear().envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
        command.current_dir(self.cluster[0].folder()).stdin(Stdio::null());
        command
    }

    /// Starts `n1` with a password and a recording, and waits until it handles signals.
    pub(crate) fn start_single(&mut self) {
        let node = &mut self.cluster[0];
        write_private(&node.path("password"), "released-password");
        node.set("auth.password_file", "password");
        node.set("record.node", "n1.node.jsonl");
        self.start_member(0);
        self.cluster[0].wait_for_log("node.ready");
    }

    /// Starts or restarts one of the initial members.
    pub(crate) fn start_member(&mut self, at: usize) {
        self.earlier_logs += &(self.cluster[at].log() + "\n");
        self.cluster[at].bootstrap();
    }

    /// Starts a node with new addresses and an empty data directory that asks `n1` to admit it.
    pub(crate) fn start_empty(&mut self, name: &str) {
        let mut node = Node::joining(name, &self.cluster[0]);
        configure(&mut node);
        self.cluster.spawn(node);
    }

    /// Returns the logs of all processes started so far.
    pub(crate) fn logs(&self) -> String {
        self.cluster.iter().fold(self.earlier_logs.clone(), |logs, node| logs + &node.log() + "\n")
    }
}

/// Short intervals let the cluster pass through its stages quickly.
fn configure(node: &mut Node) {
    node.set("cluster.name", "released");
    node.set("timeouts.probe", "200ms");
    node.set("timeouts.repair", "1s");
    node.unset("timeouts.request");
    node.set("log.format", "json");
}

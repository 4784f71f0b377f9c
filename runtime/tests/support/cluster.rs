//! The nodes of one cluster.

use std::fmt::Debug;
use std::ops::{Deref, DerefMut};

use super::node::Node;
use super::ports::Addresses;
use super::wait::poll;

/// The prefix and mode of each keyspace. They are those that `quorate config new` writes.
pub(crate) const KEYSPACES: [(&str, &str); 4] =
    [("", "lww"), ("lin:", "register"), ("sib:", "siblings"), ("cas:", "chain")];

/// The initial members, followed by the nodes that were added. It can be used as a slice: `cluster[0]` is `n1`.
pub(crate) struct Cluster(pub(crate) Vec<Node>);

impl Cluster {
    /// Configures the members `n1`, `n2`, ... of a new cluster with 16 partitions, without starting them.
    pub(crate) fn new(size: usize) -> Self {
        let nodes: Vec<_> = (1..=size).map(|id| Node::new(&format!("n{id}"), Addresses::unused())).collect();
        let members = (1..).zip(&nodes).map(|(id, node)| {
            let (name, Addresses { client, peer, admin, .. }) = (&node.name, node.addresses);
            format!("[[member]]\nid = {id}\nname = '{name}'\npeer = '{peer}'\nclient = '{client}'\nadmin = '{admin}'\n")
        });
        let keyspaces = KEYSPACES.map(|(prefix, mode)| format!("[[keyspace]]\nprefix = '{prefix}'\nmode = '{mode}'\n"));
        let tables: String = members.chain(keyspaces).collect();
        Self(nodes).edit_tables(|_| tables.clone()).set("cluster.partitions", 16)
    }

    pub(crate) fn each(mut self, change: impl FnMut(&mut Node)) -> Self {
        self.iter_mut().for_each(change);
        self
    }

    /// Sets a key on every node.
    pub(crate) fn set(self, key: &'static str, value: impl Debug) -> Self {
        self.each(|node| node.set(key, &value))
    }

    /// Changes the `[[member]]` and `[[keyspace]]` entries of every node.
    pub(crate) fn edit_tables(self, edit: impl Fn(&str) -> String) -> Self {
        self.each(|node| node.tables = edit(&node.tables))
    }

    /// Bootstraps the cluster, and waits until each node serves requests and sees all the others.
    #[track_caller]
    pub(crate) fn start(mut self) -> Self {
        self.iter_mut().for_each(Node::bootstrap);
        self.iter().for_each(Node::wait_until_healthy);
        self
    }

    /// Like [`Self::start`], followed by [`Self::warm_up`].
    #[track_caller]
    pub(crate) fn start_warm(self) -> Self {
        let cluster = self.start();
        cluster.warm_up();
        cluster
    }

    /// Waits until each node has written the key `warm` to all of its replicas.
    #[track_caller]
    pub(crate) fn warm_up(&self) {
        for node in self.iter() {
            node.call_until_ok(&[b"Q.PUT", b"warm", b"up", b"LEVEL", b"all"]);
        }
    }

    /// Starts `node`, and returns its index.
    pub(crate) fn spawn(&mut self, mut node: Node) -> usize {
        node.spawn();
        self.0.push(node);
        self.len() - 1
    }

    /// Starts a node that asks to join through the node at index `seed`, and returns its index.
    pub(crate) fn join(&mut self, name: &str, seed: usize) -> usize {
        self.spawn(Node::joining(name, &self[seed]))
    }

    /// Runs `quorate cluster status` against the first node. Returns the exit code and output.
    pub(crate) fn status(&self) -> (i32, String) {
        self[0].cluster_command("status")
    }

    /// Polls [`Self::status`] until `condition` holds for its exit code and output, and returns that output.
    #[track_caller]
    pub(crate) fn wait_for_status(&self, description: &str, condition: impl Fn(i32, &str) -> bool) -> String {
        poll(|| {
            let (code, output) = self.status();
            if condition(code, &output) { Ok(output) } else { Err(format!("waiting until {description}\n{output}")) }
        })
    }
}

impl Deref for Cluster {
    type Target = [Node];

    fn deref(&self) -> &[Node] {
        &self.0
    }
}

impl DerefMut for Cluster {
    fn deref_mut(&mut self) -> &mut [Node] {
        &mut self.0
    }
}

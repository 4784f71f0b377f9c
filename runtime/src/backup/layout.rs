//! A node's description of its cluster, from `Q.CLUSTER`.

use quorate_node::cluster::ClusterVersion;
use quorate_node::types::keyspace::Mode;
use quorate_server::client::{Reply, reply_text};
use quorate_server::internal::ClusterIdentity;

use super::manifest::{ClusterSummary, KeyspaceSummary};

#[derive(Clone, Debug)]
pub(super) struct Layout {
    pub(super) summary: ClusterSummary,
    /// `None` from release 0.2.0, which also lacks the options `CLUSTER`, `COMPLETE` and `RESTORE`.
    pub(super) identity: Option<ClusterIdentity>,
    /// The name of the node that answered.
    pub(super) node: String,
    /// That node's incarnation. Empty if it has none yet.
    pub(super) incarnation: String,
    pub(super) members: Vec<Member>,
    pub(super) keyspaces: Vec<Keyspace>,
    pub(super) value_bytes_max: usize,
    /// Whether the user may read every key.
    pub(super) reads_all_keys: bool,
    pub(super) writes_all_keys: bool,
    /// Whether the node's disk is ready for cluster version 2. If the cluster is not there yet, it soon will be.
    pub(super) is_upgraded: bool,
}

#[derive(Clone, Debug)]
pub(super) struct Member {
    pub(super) name: String,
    /// The advertised client address.
    pub(super) address: String,
    pub(super) is_up: bool,
}

#[derive(Clone, Debug)]
pub(super) struct Keyspace {
    pub(super) prefix: Vec<u8>,
    pub(super) mode: Mode,
    pub(super) replicas: u8,
    pub(super) is_sloppy: bool,
}

impl Layout {
    /// Returns `None` if a field is missing or malformed.
    pub(super) fn parse(reply: &Reply) -> Option<Self> {
        let member = |member: &Reply| {
            let is_up = text(member, "state")? == "up";
            Some(Member { name: text(member, "name")?, address: text(member, "address")?, is_up })
        };
        let keyspace = |keyspace: &Reply| {
            let Reply::BulkString(prefix) = field(keyspace, "prefix")? else { return None };
            Some(Keyspace {
                prefix: prefix.clone(),
                mode: Mode::from_name(&text(keyspace, "mode")?)?,
                replicas: number(keyspace, "n").filter(|replicas| *replicas > 0)?,
                is_sloppy: number::<u8>(keyspace, "sloppy")? == 1,
            })
        };
        Some(Self {
            summary: ClusterSummary {
                name: text(reply, "cluster")?,
                id: text(reply, "id")?,
                fingerprint: text(reply, "fingerprint")?,
                partitions: number(reply, "partition_count").filter(|partitions| *partitions > 0)?,
            },
            identity: match text(reply, "identity") {
                Some(identity) => Some(ClusterIdentity::parse(&identity)?),
                None => None,
            },
            node: text(reply, "seen_by")?,
            incarnation: text(reply, "incarnation")?,
            members: list(reply, "members", member)?,
            keyspaces: list(reply, "keyspaces", keyspace)?,
            value_bytes_max: number(reply, "max_value")?,
            reads_all_keys: number::<u8>(reply, "reads_all_keys")? == 1,
            writes_all_keys: number::<u8>(reply, "writes_all_keys")? == 1,
            is_upgraded: number::<u32>(reply, "disk_version")? > ClusterVersion::INITIAL.0,
        })
    }

    /// Returns the incarnations that the node knows to belong to its cluster, including its own.
    pub(super) fn incarnations(&self) -> impl Iterator<Item = String> {
        let listed = self.identity.iter().flat_map(ClusterIdentity::incarnations).map(|it| it.to_string());
        listed.chain([self.incarnation.clone()]).filter(|incarnation| !incarnation.is_empty())
    }

    /// Returns the keyspace with the longest prefix that matches `key`.
    pub(super) fn keyspace(&self, key: &[u8]) -> Option<&Keyspace> {
        let matching = self.keyspaces.iter().filter(|keyspace| key.starts_with(&keyspace.prefix));
        matching.max_by_key(|keyspace| keyspace.prefix.len())
    }

    pub(super) fn has_siblings(&self, key: &[u8]) -> bool {
        self.keyspace(key).is_some_and(|keyspace| keyspace.mode == Mode::Siblings)
    }
}

impl Keyspace {
    pub(super) fn summary(&self) -> KeyspaceSummary {
        KeyspaceSummary {
            prefix: self.prefix.escape_ascii().to_string(),
            mode: self.mode.rules().name.to_owned(),
            replicas: self.replicas,
            sloppy: self.is_sloppy,
        }
    }
}

/// Returns a field of a RESP2 map, which is an array of alternating names and values.
pub(super) fn field<'a>(map: &'a Reply, name: &str) -> Option<&'a Reply> {
    let Reply::Array(items) = map else { return None };
    items.chunks_exact(2).find(|pair| reply_text(&pair[0]).is_some_and(|found| found == name)).map(|pair| &pair[1])
}

fn text(map: &Reply, name: &str) -> Option<String> {
    field(map, name).and_then(reply_text)
}

fn number<T: TryFrom<i64>>(map: &Reply, name: &str) -> Option<T> {
    let Reply::Integer(number) = field(map, name)? else { return None };
    T::try_from(*number).ok()
}

/// Parses a field that is an array with at least one item.
fn list<T>(map: &Reply, name: &str, parse: impl Fn(&Reply) -> Option<T>) -> Option<Vec<T>> {
    let Reply::Array(items) = field(map, name)? else { return None };
    items.iter().map(parse).collect::<Option<Vec<T>>>().filter(|items| !items.is_empty())
}

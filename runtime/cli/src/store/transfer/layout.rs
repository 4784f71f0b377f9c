//! A node's description of its cluster, from `Q.CLUSTER`.

use quorate_core::types::keyspace::Mode;
use quorate_server::client::{Reply, reply_text};
use quorate_server::internal::ClusterIdentity;

use super::identity::ClusterSummary;

#[derive(Clone, Debug)]
pub(crate) struct Layout {
    pub(crate) summary: ClusterSummary,
    pub(crate) identity: ClusterIdentity,
    /// The name of the node that answered.
    pub(crate) node: String,
    /// That node's incarnation. Empty if it has none yet.
    pub(crate) incarnation: String,
    pub(crate) members: Vec<Member>,
    pub(crate) keyspaces: Vec<Keyspace>,
    pub(crate) value_bytes_max: usize,
    /// Whether the user may read every key.
    pub(crate) reads_all_keys: bool,
    pub(crate) writes_all_keys: bool,
}

#[derive(Clone, Debug)]
pub(crate) struct Member {
    pub(crate) name: String,
    /// The advertised client address.
    pub(crate) address: String,
    pub(crate) is_up: bool,
}

#[derive(Clone, Debug)]
pub(crate) struct Keyspace {
    pub(crate) prefix: Vec<u8>,
    pub(crate) mode: Mode,
    pub(crate) replicas: u8,
    pub(crate) is_sloppy: bool,
}

impl Layout {
    /// Returns `None` if a field is missing or malformed.
    pub(crate) fn parse(reply: &Reply) -> Option<Self> {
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
            identity: ClusterIdentity::parse(&text(reply, "identity")?)?,
            node: text(reply, "seen_by")?,
            incarnation: text(reply, "incarnation")?,
            members: list(reply, "members", member)?,
            keyspaces: list(reply, "keyspaces", keyspace)?,
            value_bytes_max: number(reply, "max_value")?,
            reads_all_keys: number::<u8>(reply, "reads_all_keys")? == 1,
            writes_all_keys: number::<u8>(reply, "writes_all_keys")? == 1,
        })
    }

    /// Returns the incarnations that the node knows to belong to its cluster, including its own.
    pub(crate) fn incarnations(&self) -> impl Iterator<Item = String> {
        let listed = self.identity.incarnations().map(|it| it.to_string());
        listed.chain([self.incarnation.clone()]).filter(|incarnation| !incarnation.is_empty())
    }

    /// Returns the keyspace with the longest prefix that matches `key`.
    pub(crate) fn keyspace(&self, key: &[u8]) -> Option<&Keyspace> {
        let matching = self.keyspaces.iter().filter(|keyspace| key.starts_with(&keyspace.prefix));
        matching.max_by_key(|keyspace| keyspace.prefix.len())
    }

    /// Returns the key under which a command keeps its own state, in a keyspace that exists.
    pub(crate) fn temporary_key(&self, name: &str) -> Vec<u8> {
        let prefix = self.keyspaces.iter().map(|keyspace| &keyspace.prefix[..]).min().unwrap_or_default();
        [prefix, name.as_bytes()].concat()
    }

    pub(crate) fn has_siblings(&self, key: &[u8]) -> bool {
        self.keyspace(key).is_some_and(|keyspace| keyspace.mode == Mode::Siblings)
    }
}

/// Returns a field of a RESP2 map, which is an array of alternating names and values.
pub(crate) fn field<'a>(map: &'a Reply, name: &str) -> Option<&'a Reply> {
    let Reply::Array(items) = map else { return None };
    items
        .as_chunks()
        .0
        .iter()
        .find(|[key, _]| reply_text(key).is_some_and(|found| found == name))
        .map(|[_, value]| value)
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

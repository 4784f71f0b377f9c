//! The members and keyspaces of a cluster, as one node reports them with `Q.CLUSTER`.

use crate::internal::connection::Reply;
use crate::reply::{bytes, field, items, number_field, text_field};

/// The number of hash slots, as in Redis Cluster. A partition is a range of them.
const SLOTS: u64 = 16_384;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Topology {
    pub(crate) epoch: u64,
    pub(crate) members: Vec<Member>,
    /// The region of the reporting node.
    pub(crate) region: String,
    /// Whether that node may run the requests of a connection one at a time, even after `Q.OVERLAP`.
    pub(crate) orders_pipelines: bool,
    /// A hash of the bootstrap configuration, which two clusters can share.
    fingerprint: String,
    /// Admissions in the form `epoch.node.incarnation`. Incarnations are random, so no two clusters share one.
    identity: Vec<String>,
    partitions: u64,
    keyspaces: Vec<(Vec<u8>, Mode)>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Member {
    pub(crate) name: String,
    pub(crate) address: String,
    pub(crate) region: String,
    /// Whether the reporting node can reach it, and it is not leaving.
    pub(crate) is_available: bool,
    /// Whether the reporting node has stopped hearing from it.
    pub(crate) is_down: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mode {
    Lww,
    Siblings,
    Register,
    Chain,
}

/// The keys that have the same replicas: a keyspace's index and a partition.
pub(crate) type Range = (usize, u64);

impl Topology {
    pub(crate) fn parse(reply: &Reply) -> Option<Self> {
        let member = |member: &Reply| {
            let state = text_field(member, "state")?;
            Some(Member {
                name: text_field(member, "name")?,
                address: text_field(member, "address")?,
                region: text_field(member, "region")?,
                is_available: state == "up" && number_field(member, "leaving")? == 0,
                is_down: state == "down" || state == "silent",
            })
        };
        let keyspace = |keyspace: &Reply| {
            let mode = match &text_field(keyspace, "mode")?[..] {
                "siblings" => Mode::Siblings,
                "register" => Mode::Register,
                "chain" => Mode::Chain,
                // This mode permits the fewest retries, so it also stands for those of later releases.
                _ => Mode::Lww,
            };
            Some((bytes(field(keyspace, "prefix")?)?.to_vec(), mode))
        };
        let members: Vec<Member> = items(field(reply, "members")?)?.iter().map(member).collect::<Option<_>>()?;
        let (reporter, identity) = (text_field(reply, "seen_by")?, text_field(reply, "identity").unwrap_or_default());
        Some(Self {
            epoch: number_field(reply, "epoch")?,
            region: members.iter().find(|member| member.name == reporter)?.region.clone(),
            members,
            // Release 0.3.0 has the setting, but does not report it.
            orders_pipelines: number_field(reply, "ordered_pipelines") != Some(0),
            fingerprint: text_field(reply, "fingerprint")?,
            identity: identity.split_terminator(',').map(str::to_owned).collect(),
            partitions: number_field(reply, "partition_count")?,
            keyspaces: items(field(reply, "keyspaces")?)?.iter().map(keyspace).collect::<Option<_>>()?,
        })
    }

    /// Returns whether `other` certainly describes another cluster: it shares no admission, and contradicts one.
    pub(crate) fn is_other_cluster(&self, other: &Self) -> bool {
        let place = |admission: &'_ String| admission.rsplit_once('.').map(|(place, _)| place.to_owned());
        let is_rival = |ours: &String| other.identity.iter().any(|theirs| place(theirs) == place(ours));
        let shares_one = self.identity.iter().any(|ours| other.identity.contains(ours));
        self.fingerprint != other.fingerprint || !shares_one && self.identity.iter().any(is_rival)
    }

    pub(crate) fn mode(&self, key: &[u8]) -> Option<Mode> {
        self.keyspace(key).map(|index| self.keyspaces[index].1)
    }

    pub(crate) fn range(&self, key: &[u8]) -> Option<Range> {
        Some((self.keyspace(key)?, self.partition(key)))
    }

    pub(crate) fn partition(&self, key: &[u8]) -> u64 {
        u64::from(redis_protocol::redis_keyslot(key)) * self.partitions / SLOTS
    }

    fn keyspace(&self, key: &[u8]) -> Option<usize> {
        let matching = self.keyspaces.iter().enumerate().filter(|(_, (prefix, _))| key.starts_with(prefix));
        matching.max_by_key(|(_, (prefix, _))| prefix.len()).map(|(index, _)| index)
    }
}

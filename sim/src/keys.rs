//! The key table of a run: numbers each key of the plan and holds its placement and consistency rules.

use bytes::Bytes;
use quorate_core::cluster::{ClusterState, KeyLocation};
use quorate_core::types::config::BootstrapConfig;
use quorate_core::types::id::{Key, PartitionRef};
use quorate_core::types::keyspace::{Keyspace, Levels, Versions};
use quorate_core::types::row::Row;
use quorate_core::types::shared::Shared;
use quorate_core::types::version::{Summary, Version};
use quorate_traces::names::Blob;
use quorate_traces::{KeyspacePlan, Op, OpKind, Plan};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::ops::Index;

/// Information about a key that is computed before the run starts.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct KeyInfo {
    /// The key.
    pub(crate) key: Key,
    /// The key's group and partition.
    pub(crate) partition: PartitionRef,
    /// The key in printable form.
    pub(crate) name: String,
    /// The key's replicas in preference order, as zero-based node indexes.
    pub(crate) replicas: Vec<u32>,
    /// The nodes that may act as fallback replicas.
    pub(crate) fallbacks: Vec<u32>,
    /// Whether the keyspace's mode makes the key linearizable.
    pub(crate) is_register: bool,
    /// How versions are assigned to writes of the key.
    pub(crate) versions: Versions,
    /// Whether the history checker must find the key's history linearizable. A chain key with TTLs or transactions is
    /// checked against the chain's log instead.
    pub(crate) linearizable: bool,
    /// The key's keyspace, which defines how many replicas each consistency level requires.
    pub(crate) keyspace: Keyspace,
}

impl KeyInfo {
    /// Returns the information about a key whose history is not checked, if it belongs to a keyspace.
    fn of(key: &Key, cluster: &ClusterState) -> Option<Self> {
        let KeyLocation { keyspace, group, partition } = cluster.locate(key)?;
        Some(Self {
            key: key.clone(),
            partition: PartitionRef::new(group, partition),
            name: format!("{key:?}"),
            replicas: cluster.replicas(group, partition).replicas().map(|replica| replica.node.0 - 1).collect(),
            fallbacks: cluster.fallbacks(group, partition).into_iter().map(|node| node.0 - 1).collect(),
            is_register: keyspace.rules().levels == Levels::Majority,
            versions: keyspace.rules().versions,
            linearizable: false,
            keyspace: keyspace.clone(),
        })
    }

    /// Returns the row under which a replica stores the key.
    pub(crate) fn row(&self) -> Row {
        let PartitionRef { group, id: partition } = self.partition;
        Row::data(group, partition, self.key.clone())
    }
    /// Returns the causal summary that covers the single write `version`.
    pub(crate) fn summary_of(&self, version: Version) -> Summary {
        match self.versions {
            Versions::Clock | Versions::Quorum | Versions::Head => Summary::of(version),
            Versions::Replica => Summary::of_event(version),
        }
    }
    /// Returns whether the key uses chain replication.
    pub(crate) fn is_chained(&self) -> bool {
        self.versions == Versions::Head
    }
    /// Returns the replication factor.
    pub(crate) fn replication_factor(&self) -> u8 {
        self.replicas.len() as u8
    }
    /// Returns the size of a majority of the replicas.
    pub(crate) fn majority(&self) -> u8 {
        self.replication_factor() / 2 + 1
    }
}

/// All keys of a run, indexed by key number.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Keys {
    entries: Shared<Vec<KeyInfo>>,
    index: Shared<KeyIndex>,
    /// The partitions that contain the keys, sorted and deduplicated.
    partitions: Shared<Vec<PartitionRef>>,
}

impl Keys {
    /// Collects the keys that the operations of `plan` use.
    pub(crate) fn from_plan(plan: &Plan, bootstrap: &BootstrapConfig) -> Result<Self, String> {
        collect_key_info(plan, &ClusterState::bootstrapped(bootstrap.clone())).map(Self::from)
    }

    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &KeyInfo> {
        self.entries.iter()
    }

    /// Yields each partition that contains a key once, starting at index `from` and wrapping around.
    pub(crate) fn partitions(&self, from: usize) -> impl Iterator<Item = PartitionRef> {
        let (first, rest) = self.partitions.split_at(from % self.partitions.len().max(1));
        rest.iter().chain(first).copied()
    }

    /// Changes the information about each key, after a change of its keyspace.
    pub(crate) fn update(&mut self, change: impl FnMut(&mut KeyInfo)) {
        let mut entries = self.entries.to_vec();
        entries.iter_mut().for_each(change);
        *self = Self::from(entries);
    }

    /// Adds a key, and returns whether it is new and belongs to a keyspace.
    pub(crate) fn add(&mut self, key: &Key, cluster: &ClusterState) -> bool {
        let is_new = self.index.find(&self.entries, key.bytes()).is_none();
        let Some(info) = is_new.then(|| KeyInfo::of(key, cluster)).flatten() else { return false };
        *self = Self::from(self.entries.iter().cloned().chain([info]).collect::<Vec<_>>());
        true
    }

    /// Returns the number of `key`.
    pub(crate) fn index_of(&self, key: &[u8]) -> usize {
        self.index.find(&self.entries, key).expect("key does not occur in the run's plan")
    }
}

impl From<Vec<KeyInfo>> for Keys {
    fn from(info: Vec<KeyInfo>) -> Self {
        let partitions: BTreeSet<_> = info.iter().map(|info| info.partition).collect();
        let partitions = Shared::new(partitions.into_iter().collect());
        Self { index: Shared::new(KeyIndex::new(&info)), partitions, entries: Shared::new(info) }
    }
}

impl Index<usize> for Keys {
    type Output = KeyInfo;
    fn index(&self, key: usize) -> &KeyInfo {
        &self.entries[key]
    }
}

/// Returns the keyspace with the longest prefix of `key`.
pub(crate) fn keyspace_of<'a>(keyspaces: &'a [KeyspacePlan], key: &Blob) -> Option<&'a KeyspacePlan> {
    let matching = keyspaces.iter().filter(|keyspace| key.0.starts_with(keyspace.prefix.as_bytes()));
    matching.max_by_key(|keyspace| keyspace.prefix.len())
}

/// Returns the operations whose effect is not that of a read, a write or a compare-and-set.
pub(crate) fn ttl_and_transaction_ops(plan: &Plan) -> Vec<&Op> {
    let transactions: BTreeSet<u32> = plan.transactions.iter().map(|transaction| transaction.of).collect();
    let is_special = |op: &&Op| op.lasts.is_some() || op.what == OpKind::Expire || transactions.contains(&op.op);
    plan.ops.iter().filter(is_special).collect()
}

/// Computes the information for each key of the plan, in key order.
fn collect_key_info(plan: &Plan, cluster: &ClusterState) -> Result<Vec<KeyInfo>, String> {
    let mut keys: Vec<&Bytes> = plan.ops.iter().map(|op| &op.key.0).collect();
    keys.sort_unstable();
    keys.dedup();
    let special = ttl_and_transaction_ops(plan);
    let info = keys.into_iter().map(|bytes| {
        let key = Key::new(bytes.clone()).map_err(|error| format!("invalid key in an operation: {error}"))?;
        let info = KeyInfo::of(&key, cluster).ok_or_else(|| format!("key {key} does not belong to any keyspace"))?;
        let keyspace = &info.keyspace;
        let matches = |known: &KeyspacePlan| known.prefix.as_bytes() == &keyspace.prefix[..];
        let number = plan
            .shape
            .cluster
            .keyspaces
            .iter()
            .position(matches)
            .expect("the cluster's keyspaces were built from the plan");
        let needs_log = keyspace.rules().versions == Versions::Head && special.iter().any(|op| op.key.0 == *bytes);
        let linearizable = !needs_log && (info.is_register || plan.shape.cluster.keyspaces[number].linearizable);
        if let Some(op) = special.iter().find(|op| linearizable && op.key.0 == *bytes && op.lasts.is_some()) {
            // No ordering of the writes could explain why an expired value disappeared.
            return Err(format!("op {}: a value with a TTL cannot be checked for linearizability", op.op));
        }
        Ok(KeyInfo { linearizable, ..info })
    });
    info.collect()
}

/// An open-addressing hash table from key to key number. Every message needs a lookup, and keys can be numerous and
/// long.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct KeyIndex {
    /// Key numbers, placed by linear probing. At least half of the slots are empty.
    slots: Vec<u32>,
}

const EMPTY_SLOT: u32 = u32::MAX;

impl KeyIndex {
    /// Builds the index. The keys must be distinct.
    fn new(keys: &[KeyInfo]) -> Self {
        let mut slots = vec![EMPTY_SLOT; (keys.len() * 2).next_power_of_two()];
        let mask = slots.len() - 1;
        for (number, info) in keys.iter().enumerate() {
            let mut at = hash(info.key.bytes()) & mask;
            while slots[at] != EMPTY_SLOT {
                at = (at + 1) & mask;
            }
            slots[at] = number as u32;
        }
        Self { slots }
    }

    /// Returns the number of `key`.
    fn find(&self, keys: &[KeyInfo], key: &[u8]) -> Option<usize> {
        let mask = self.slots.len() - 1;
        let mut at = hash(key) & mask;
        loop {
            let number = self.slots[at];
            if number == EMPTY_SLOT {
                return None;
            }
            if keys[number as usize].key.bytes()[..] == *key {
                return Some(number as usize);
            }
            at = (at + 1) & mask;
        }
    }
}

fn hash(key: &[u8]) -> usize {
    xxhash_rust::xxh3::xxh3_64(key) as usize
}

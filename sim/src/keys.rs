//! The key table of a run: numbers each key of the plan and holds its placement and consistency rules.

use bytes::Bytes;
use quorate_core::cluster::ClusterState;
use quorate_core::types::config::Founding;
use quorate_core::types::id::{GroupId, Key, PartitionId};
use quorate_core::types::keyspace::{Keyspace, Levels, Versions};
use quorate_core::types::row::Row;
use quorate_core::types::shared::Shared;
use quorate_core::types::version::{Summary, Version};
use quorate_traces::Plan;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::ops::Index;

/// Information about a key that is computed before the run starts.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct KeyFacts {
    /// The key.
    pub(crate) key: Key,
    /// The key's group and partition.
    pub(crate) place: (GroupId, PartitionId),
    /// The key in printable form.
    pub(crate) name: String,
    /// The key's replicas in preference order, as zero-based node indexes.
    pub(crate) homes: Vec<u32>,
    /// The nodes that may act as fallback replicas.
    pub(crate) stand_ins: Vec<u32>,
    /// Whether the keyspace's mode makes the key linearizable.
    pub(crate) register: bool,
    /// How versions are assigned to writes of the key.
    pub(crate) versions: Versions,
    /// Whether the key's history must be linearizable.
    pub(crate) linearizable: bool,
    /// The key's keyspace, which defines how many replicas each consistency level requires.
    pub(crate) space: Keyspace,
}

impl KeyFacts {
    /// Returns the row under which a replica stores the key.
    pub(crate) fn row(&self) -> Row {
        let (group, partition) = self.place;
        Row::data(group, partition, self.key.clone())
    }
    /// Returns the causal summary that covers the single write `version`.
    pub(crate) fn summary_of(&self, version: Version) -> Summary {
        match self.versions {
            Versions::Clock | Versions::Quorum | Versions::Head => Summary::of(version),
            Versions::Home => Summary::of_event(version),
        }
    }
    /// Returns whether the key uses chain replication.
    pub(crate) fn is_chained(&self) -> bool {
        self.versions == Versions::Head
    }
    /// Returns the replication factor.
    pub(crate) fn n(&self) -> u8 {
        self.homes.len() as u8
    }
    /// Returns the size of a majority of the replicas.
    pub(crate) fn majority(&self) -> u8 {
        self.n() / 2 + 1
    }
}

/// All keys of a run, indexed by key number.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Keys {
    facts: Shared<Vec<KeyFacts>>,
    index: Shared<KeyIndex>,
    /// The partitions that contain the keys, sorted and deduplicated.
    places: Shared<Vec<(GroupId, PartitionId)>>,
}

impl Keys {
    /// Collects the keys that the operations of `plan` use.
    pub(crate) fn of(plan: &Plan, founding: &Founding) -> Result<Self, String> {
        key_facts(plan, &ClusterState::founded(founding.clone())).map(Self::from)
    }

    pub(crate) fn len(&self) -> usize {
        self.facts.len()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &KeyFacts> {
        self.facts.iter()
    }

    /// Yields each partition that contains a key once, starting at index `from` and wrapping around.
    pub(crate) fn places(&self, from: usize) -> impl Iterator<Item = (GroupId, PartitionId)> {
        let (first, rest) = self.places.split_at(from % self.places.len().max(1));
        rest.iter().chain(first).copied()
    }

    /// Returns the number of `key`.
    pub(crate) fn number(&self, key: &[u8]) -> usize {
        self.index.find(&self.facts, key)
    }
}

impl From<Vec<KeyFacts>> for Keys {
    fn from(facts: Vec<KeyFacts>) -> Self {
        let places: BTreeSet<_> = facts.iter().map(|facts| facts.place).collect();
        let places = Shared::new(places.into_iter().collect());
        Self { index: Shared::new(KeyIndex::of(&facts)), places, facts: Shared::new(facts) }
    }
}

impl Index<usize> for Keys {
    type Output = KeyFacts;
    fn index(&self, key: usize) -> &KeyFacts {
        &self.facts[key]
    }
}

/// Computes the information for each key of the plan, in key order.
fn key_facts(plan: &Plan, cluster: &ClusterState) -> Result<Vec<KeyFacts>, String> {
    let mut keys: Vec<&Bytes> = plan.ops.iter().map(|op| &op.key.0).collect();
    keys.sort_unstable();
    keys.dedup();
    let facts = keys.into_iter().map(|bytes| {
        let key = Key::new(bytes.clone()).map_err(|error| format!("invalid key in an operation: {error}"))?;
        let place = cluster.place(&key).ok_or_else(|| format!("key {key} does not belong to any keyspace"))?;
        let keyspace = place.keyspace;
        let homes = cluster.replicas(place.group, place.partition).homes().map(|home| home.node.0 - 1).collect();
        let matches = |known: &quorate_traces::KeyspacePlan| known.prefix.as_bytes() == &keyspace.prefix[..];
        let number = plan
            .shape
            .cluster
            .keyspaces
            .iter()
            .position(matches)
            .expect("the cluster's keyspaces were built from the plan");
        let register = keyspace.rules().levels == Levels::Majority;
        let linearizable = register || plan.shape.cluster.keyspaces[number].linearizable;
        if let Some(op) = plan.ops.iter().find(|op| linearizable && op.key.0 == *bytes && op.lasts.is_some()) {
            // No ordering of the writes could explain why an expired value disappeared.
            return Err(format!("op {}: a value with a TTL cannot be checked for linearizability", op.op));
        }
        Ok(KeyFacts {
            place: (place.group, place.partition),
            name: format!("{key:?}"),
            homes,
            stand_ins: cluster.fallbacks(place.group, place.partition).into_iter().map(|node| node.0 - 1).collect(),
            register,
            versions: keyspace.rules().versions,
            linearizable,
            space: keyspace.clone(),
            key: key.clone(),
        })
    });
    facts.collect()
}

/// An open-addressing hash table from key to key number. Every message needs a lookup, and keys can be numerous and
/// long.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct KeyIndex {
    /// Key numbers, placed by linear probing. At least half of the slots are empty.
    slots: Vec<u32>,
}

const FREE: u32 = u32::MAX;

impl KeyIndex {
    /// Builds the index. The keys must be distinct.
    fn of(keys: &[KeyFacts]) -> Self {
        let mut slots = vec![FREE; (keys.len() * 2).next_power_of_two()];
        let mask = slots.len() - 1;
        for (number, facts) in keys.iter().enumerate() {
            let mut at = hash(facts.key.bytes()) & mask;
            while slots[at] != FREE {
                at = (at + 1) & mask;
            }
            slots[at] = number as u32;
        }
        Self { slots }
    }

    /// Returns the number of `key`.
    fn find(&self, keys: &[KeyFacts], key: &[u8]) -> usize {
        let mask = self.slots.len() - 1;
        let mut at = hash(key) & mask;
        loop {
            let number = self.slots[at];
            assert!(number != FREE, "key does not occur in the run's plan");
            if keys[number as usize].key.bytes()[..] == *key {
                return number as usize;
            }
            at = (at + 1) & mask;
        }
    }
}

fn hash(key: &[u8]) -> usize {
    xxhash_rust::xxh3::xxh3_64(key) as usize
}

//! The keys of a run: what is known of each beforehand, and its number.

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

/// What is known of a key before the run.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct KeyFacts {
    /// The key.
    pub(crate) key: Key,
    /// In which partition of which group it lies.
    pub(crate) place: (GroupId, PartitionId),
    /// As people read it.
    pub(crate) name: String,
    /// Its homes in order, counted from 0.
    pub(crate) homes: Vec<u32>,
    /// Who else may stand in for them.
    pub(crate) stand_ins: Vec<u32>,
    /// Whether it is linearizable by mode.
    pub(crate) register: bool,
    /// Where the versions of its writes come from.
    pub(crate) versions: Versions,
    /// Whether its history must be linearizable.
    pub(crate) linearizable: bool,
    /// The keyspace itself, which says how many homes a level needs.
    pub(crate) space: Keyspace,
}

impl KeyFacts {
    /// Its row on a home's disk.
    pub(crate) fn row(&self) -> Row {
        let (group, partition) = self.place;
        Row::data(group, partition, self.key.clone())
    }
    /// What one write of it says that it has seen.
    pub(crate) fn summary_of(&self, version: Version) -> Summary {
        match self.versions {
            Versions::Clock | Versions::Quorum | Versions::Head => Summary::of(version),
            Versions::Home => Summary::of_event(version),
        }
    }
    /// Whether a chain keeps it.
    pub(crate) fn is_chained(&self) -> bool {
        self.versions == Versions::Head
    }
    /// Copies.
    pub(crate) fn n(&self) -> u8 {
        self.homes.len() as u8
    }
    /// How many of them make a majority.
    pub(crate) fn majority(&self) -> u8 {
        self.n() / 2 + 1
    }
}

/// All keys of a run, by number.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Keys {
    facts: Shared<Vec<KeyFacts>>,
    index: Shared<KeyIndex>,
    /// Where they lie, in order, each place once.
    places: Shared<Vec<(GroupId, PartitionId)>>,
}

impl Keys {
    /// The keys of a plan's operations.
    pub(crate) fn of(plan: &Plan, founding: &Founding) -> Result<Self, String> {
        key_facts(plan, &ClusterState::founded(founding.clone())).map(Self::from)
    }

    pub(crate) fn len(&self) -> usize {
        self.facts.len()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &KeyFacts> {
        self.facts.iter()
    }

    /// The partitions in which they lie, each once, in a circle that is entered at the place of this number.
    pub(crate) fn places(&self, from: usize) -> impl Iterator<Item = (GroupId, PartitionId)> {
        let (first, rest) = self.places.split_at(from % self.places.len().max(1));
        rest.iter().chain(first).copied()
    }

    /// The number of a key.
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

/// What is known of the keys of a plan's operations, in order.
fn key_facts(plan: &Plan, cluster: &ClusterState) -> Result<Vec<KeyFacts>, String> {
    let mut keys: Vec<&Bytes> = plan.ops.iter().map(|op| &op.key.0).collect();
    keys.sort_unstable();
    keys.dedup();
    let facts = keys.into_iter().map(|bytes| {
        let key = Key::new(bytes.clone()).map_err(|error| format!("an operation's key: {error}"))?;
        let place = cluster.place(&key).ok_or_else(|| format!("key {key} lies in no keyspace"))?;
        let keyspace = place.keyspace;
        let homes = cluster.replicas(place.group, place.partition).homes().map(|home| home.node.0 - 1).collect();
        let matches = |known: &quorate_traces::KeyspacePlan| known.prefix.as_bytes() == &keyspace.prefix[..];
        let number = plan.shape.cluster.keyspaces.iter().position(matches).expect("it was built from these");
        let register = keyspace.rules().levels == Levels::Majority;
        let linearizable = register || plan.shape.cluster.keyspaces[number].linearizable;
        if let Some(op) = plan.ops.iter().find(|op| linearizable && op.key.0 == *bytes && op.lasts.is_some()) {
            // No order of writes explains why it is gone.
            return Err(format!("op {}: a value that ends cannot be judged as linearizable", op.op));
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

/// From keys to their numbers: a table of hashes, since every message asks, and keys can be many and long.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct KeyIndex {
    /// Key numbers, each at its hash or behind it; at least half of the places are free.
    slots: Vec<u32>,
}

const FREE: u32 = u32::MAX;

impl KeyIndex {
    /// The index of these keys, which differ.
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

    /// The number of a key.
    fn find(&self, keys: &[KeyFacts], key: &[u8]) -> usize {
        let mask = self.slots.len() - 1;
        let mut at = hash(key) & mask;
        loop {
            let number = self.slots[at];
            assert!(number != FREE, "every key of a run is in its plan");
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

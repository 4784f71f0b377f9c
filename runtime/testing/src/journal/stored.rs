//! The states that the replicas have stored for each key, and which of them a node has acknowledged.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::types::id::Key;
use quorate_core::types::version::{Hlc, Record, Version};
use quorate_traces::ApplicationEvent;

use super::text;

#[derive(Debug, Default)]
pub(crate) struct StoredStates {
    /// The join of all that any replica has stored.
    records: BTreeMap<Key, Record>,
    changes: Vec<Change>,
    acknowledged: BTreeSet<Version>,
}

#[derive(Debug)]
struct Change {
    at: u64,
    key: Key,
    values: String,
    /// The write that has caused it.
    version: Version,
}

impl StoredStates {
    pub(crate) fn on_stored(&mut self, at: u64, key: Key, record: Record) {
        let before = self.records.remove(&key);
        let known: Vec<Version> = before.iter().flat_map(versions).collect();
        let after = Record::joined(before, record);

        if let Some(version) = versions(&after).find(|version| !known.contains(version)) {
            let values = after.values(Hlc::ZERO);
            let values = text::siblings(values.iter().flat_map(|values| values.iter()).map(|value| text::word(value)));
            self.changes.push(Change { at, key: key.clone(), values, version });
        }
        self.records.insert(key, after);
    }

    pub(crate) fn on_acknowledged(&mut self, version: Version) {
        self.acknowledged.insert(version);
    }

    pub(super) fn events(&self) -> impl Iterator<Item = ApplicationEvent> + '_ {
        self.changes.iter().map(|Change { at, key, values, version }| ApplicationEvent::Change {
            at: *at,
            key: text::key(key.bytes()),
            values: values.clone(),
            is_acknowledged: self.acknowledged.contains(version),
        })
    }
}

/// Returns the versions of a record's values, and that of its deletion.
fn versions(record: &Record) -> impl Iterator<Item = Version> + '_ {
    record.value_versions().chain(record.is_deleted().then(|| record.summary().newest()))
}

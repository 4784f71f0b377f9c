//! Merging the rows of several replicas into one page.

use crate::io::message::scan::Rows;
use crate::io::scan::{ScanEntry, ScanQuery, ScanValue};
use crate::types::id::Key;
use crate::types::limits::{Limit, Limits};
use crate::types::version::{Content, Hlc, Record};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The joined rows of the replicas that have replied.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Merged {
    /// Tombstones and expired values stay until the end, because they supersede the older values of other replicas.
    records: BTreeMap<Key, Record>,
    /// The smallest last key of the unfinished replies. Beyond it, some replica's rows are unknown.
    last: Option<Key>,
}

impl Merged {
    /// Adds one replica's rows. Returns false, and adds nothing, if they are malformed.
    pub(super) fn add(&mut self, Rows { rows, last }: Rows) -> bool {
        let decode = |(key, record)| Some((Key::new(key).ok()?, Record::decode(record)?));
        let Some(rows) = rows.into_iter().map(decode).collect::<Option<Vec<_>>>() else { return false };
        for (key, record) in rows {
            let joined = Record::joined(self.records.remove(&key), record);
            self.records.insert(key, joined);
        }
        self.last = self.last.take().into_iter().chain(last).min();
        true
    }

    /// Returns the listed keys that have a value at time `at`, and the key to resume after unless the partition ends.
    pub(super) fn into_page(
        self,
        query: &ScanQuery,
        at: Hlc,
        limits: &Limits,
        is_listed: impl Fn(&Key) -> bool,
    ) -> (Vec<ScanEntry>, Option<Key>) {
        let Self { records, last } = self;
        let (mut entries, mut bytes) = (Vec::<ScanEntry>::new(), 0);
        for (key, record) in records.into_iter().take_while(|(key, _)| last.as_ref().is_none_or(|last| key <= last)) {
            let values = live_values(&record, at);
            if values.is_empty() || !is_listed(&key) {
                continue;
            }
            bytes += key.bytes().len() + record.value_bytes();
            if let Some(previous) = entries.last()
                && (entries.len() >= query.limit as usize || limits.is_exceeded(Limit::ScanPageBytes, bytes))
            {
                let resume = previous.key.clone();
                return (entries, Some(resume));
            }
            entries.push(ScanEntry { key, version: record.summary().newest(), values });
        }
        (entries, last)
    }
}

/// Returns the values that have not expired at time `at`, newest first.
fn live_values(record: &Record, at: Hlc) -> Vec<ScanValue> {
    let live = |value: &Bytes, expires_at: Option<Hlc>| {
        expires_at.is_none_or(|expires_at| expires_at > at).then(|| ScanValue { value: value.clone(), expires_at })
    };
    match record {
        Record::Siblings(siblings) => {
            siblings.values().iter().rev().filter_map(|sibling| live(&sibling.value, sibling.ends)).collect()
        }
        Record::Stamped(versioned) => match &versioned.content {
            Content::Value(value) => live(value, record.earliest_expiry()).into_iter().collect(),
            Content::Tombstone => Vec::new(),
        },
    }
}

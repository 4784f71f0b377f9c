//! Stream oracle: compares each batch with the rows of its source, and with what its target stores.
//!
//! The rebuild after a stream sends whatever the stream has skipped, so the outcome of a run hides these bugs.

use super::topics::{HINTS, STREAM, Topics};
use super::{Check, Subscriber};
use crate::oracle::property::Property::StreamContents;
use bytes::Bytes;
use quorate_core::io::message::stream::{Batch, Pull};
use quorate_core::io::message::{Body, HintMessage, StreamMessage};
use quorate_core::io::storage_op::{Step, StoreOp};
use quorate_core::types::id::{Epoch, Key, NodeId, Owner, PartitionRef};
use quorate_core::types::row::RowValue;
use quorate_core::types::version::{Record, Summary};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct StreamOracle {
    /// The streams that have begun, by target, partition and generation of the replica.
    targets: BTreeMap<(NodeId, PartitionRef, Epoch), Progress>,
    /// The values that each source had when it was first asked for a partition in an epoch.
    sources: BTreeMap<(NodeId, PartitionRef, Epoch), Vec<(usize, Summary)>>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Progress {
    has_pulled: bool,
    /// The last key of any batch that was stored.
    last_key: Option<Key>,
}

impl Subscriber for StreamOracle {
    const TOPICS: Topics = HINTS | STREAM;
}

impl StreamOracle {
    pub(super) fn on_step(&mut self, check: &Check<'_>) {
        if let Some((_, Body::Stream(StreamMessage::Pull(pull)))) = check.received() {
            let values =
                || check.keys_in(pull.partition).filter_map(|key| Some((key, live_record(check, key)?.summary())));
            self.sources.entry((check.id, pull.partition, pull.epoch)).or_insert_with(|| values().collect());
        }
        for (_, op) in check.storage_ops().filter(|(owner, _)| *owner == Owner::Stream) {
            match (op, check.received()) {
                // The stream begins by reading its cursor.
                (StoreOp::Read { row }, _) => {
                    self.progress(check, PartitionRef::new(row.range.group, row.range.partition));
                }
                (StoreOp::Apply { steps }, Some((_, Body::Stream(StreamMessage::Batch(pull, Some(batch)))))) => {
                    self.on_batch_stored(check, pull, batch, steps.iter());
                }
                _ => {}
            }
        }
        check.sent().for_each(|(_, body)| self.on_sent(check, body));
    }

    fn progress(&mut self, check: &Check<'_>, partition: PartitionRef) -> Option<&mut Progress> {
        let own = check.cluster.replicas(partition.group, partition.id).replica_on(check.id)?;
        Some(self.targets.entry((check.id, partition, own.generation)).or_default())
    }

    fn on_batch_stored<'a>(
        &mut self,
        check: &Check<'_>,
        pull: &Pull,
        batch: &Batch,
        steps: impl Iterator<Item = &'a Step>,
    ) {
        let rows = batch.decode().unwrap_or_default();
        let merged: Vec<(&Bytes, &Record)> = steps
            .filter_map(|step| if let Step::Merge { row, record } = step { Some((&row.key, record)) } else { None })
            .collect();
        let is_whole = rows.iter().map(|(key, record)| (key.bytes(), record)).eq(merged.iter().copied());
        check.require(StreamContents, None, is_whole, || {
            format!("stores {} rows of a batch of {}", merged.len(), rows.len())
        });
        if let Some(progress) = self.progress(check, pull.partition) {
            progress.last_key = progress.last_key.take().max(rows.last().map(|(key, _)| key.clone()));
        }
    }

    fn on_sent(&mut self, check: &Check<'_>, body: &Body) {
        match body {
            Body::Stream(StreamMessage::Pull(pull)) => {
                let Some(progress) = self.progress(check, pull.partition) else { return };
                progress.has_pulled = true;
                check.require(StreamContents, None, pull.after <= progress.last_key, || {
                    format!("streams the rows after {:?}, but this replica has not received those before", pull.after)
                });
            }
            Body::Stream(StreamMessage::Batch(pull, Some(batch))) => self.check_batch(check, pull, batch),
            // A stream does not wait for another region.
            &Body::Hint(HintMessage::Fill { group, partition, generation }) if !check.cluster.has_regions() => {
                if let Some(progress) = self.targets.get(&(check.id, PartitionRef::new(group, partition), generation)) {
                    check.require(StreamContents, None, progress.has_pulled, || {
                        format!("ends the stream of partition {partition} without having asked for a row")
                    });
                }
            }
            _ => {}
        }
    }

    /// Checks that a batch has each value of its range, unless the source has deleted it since.
    fn check_batch(&self, check: &Check<'_>, pull: &Pull, batch: &Batch) {
        let rows = batch.decode().unwrap_or_default();
        for (key, held) in self.sources.get(&(check.id, pull.partition, pull.epoch)).into_iter().flatten() {
            let name = &check.keys[*key].key;
            let is_in_range = Some(name) > pull.after.as_ref()
                && (batch.is_last || rows.last().is_some_and(|(last, _)| name <= last));
            if is_in_range && live_record(check, *key).is_some() {
                let is_sent = rows.iter().any(|(sent, record)| sent == name && record.summary().covers(held));
                check.require(StreamContents, *key, is_sent, || format!("streams a batch without version {held}"));
            }
        }
    }
}

fn live_record<'a>(check: &Check<'a>, key: usize) -> Option<&'a Record> {
    check.view.tree.value(&check.keys[key].row()).and_then(RowValue::record).filter(|record| !record.is_deleted())
}

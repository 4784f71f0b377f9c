//! The responder's side of a Merkle diff: compares a peer's key list with the local keys, and hints those that differ.

use super::leaf_scan::{LeafScan, ScanStatus, first_leaf};
use super::{ReadPurpose, Repair, may_use_index, scan_partition};
use crate::io::effect::RepairNotice;
use crate::io::message::{Body, HintMessage, PartitionAtEpoch, RepairMessage};
use crate::io::storage_op::StoreOutcome;
use crate::state::context::Context;
use crate::state::merkle::contains_leaf;
use crate::types::coverage::sometimes;
use crate::types::id::{Key, NodeId, PartitionRef};
use crate::types::row::RowValue;
use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The further pages of data that a node without an index reads for a list of whole leaves, or of one leaf. Each such
/// list could cost a scan of the partition. The node finds the remaining differences in the rounds that it initiates.
const UNINDEXED_PAGES_MAX: u32 = 16;

/// A peer's key list, held while this node scans the same key range to compare it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct KeyListComparison {
    from: NodeId,
    partition_id: PartitionAtEpoch,
    leaves: [u64; 4],
    until: Option<Key>,
    remote_hashes: BTreeMap<Key, u64>,
    /// Keys that are missing or different on the peer.
    missing_remotely: Vec<Key>,
    /// Keys that are missing or different on this node.
    missing_locally: Vec<Key>,
}

impl KeyListComparison {
    pub(super) fn new(
        from: NodeId,
        of: PartitionAtEpoch,
        leaves: [u64; 4],
        until: Option<Key>,
        keys: Vec<(Key, u64)>,
    ) -> Self {
        let remote_hashes = keys.into_iter().collect();
        Self {
            from,
            partition_id: of,
            leaves,
            until,
            remote_hashes,
            missing_remotely: Vec::new(),
            missing_locally: Vec::new(),
        }
    }

    pub(super) fn partition(&self) -> PartitionRef {
        PartitionRef::new(self.partition_id.group, self.partition_id.partition)
    }

    /// Compares a local record's entry hash with the peer's.
    fn compare(&mut self, key: Key, local_hash: u64) {
        match self.remote_hashes.remove(&key) {
            Some(remote_hash) if remote_hash == local_hash => {}
            Some(_) => {
                self.missing_locally.push(key.clone());
                self.missing_remotely.push(key);
            }
            None => self.missing_remotely.push(key),
        }
    }
}

impl Repair {
    /// Starts to read the local keys that a peer's key list covers.
    pub(super) fn on_key_list(&mut self, cx: &mut Context<'_>, comparison: KeyListComparison, after: Option<Bytes>) {
        let (partition, leaves, until) = (comparison.partition(), comparison.leaves, comparison.until.clone());
        // A key range of several leaves is scattered in the index, but contiguous in the data.
        let is_scattered = (after.is_some() || until.is_some()) && leaves != first_leaf(&leaves);
        if is_scattered || !may_use_index(cx, partition) {
            return self.scan_for_comparison(cx, comparison, after, None);
        }
        let (scan, op) = LeafScan::start(partition, leaves, after, until);
        self.read(cx, op, ReadPurpose::CompareIndexedKeys(Box::new((comparison, scan))));
    }

    pub(super) fn compare_indexed_keys(
        &mut self,
        cx: &mut Context<'_>,
        (mut comparison, mut scan): (KeyListComparison, LeafScan),
        outcome: &StoreOutcome,
    ) {
        match scan.on_stored(cx.shared, outcome) {
            ScanStatus::NoIndex => self.scan_for_comparison(cx, comparison, scan.after, Some(UNINDEXED_PAGES_MAX)),
            ScanStatus::Continues(op) => {
                self.read(cx, op, ReadPurpose::CompareIndexedKeys(Box::new((comparison, scan))))
            }
            ScanStatus::Done => {
                scan.into_keys().for_each(|(key, hash)| comparison.compare(key, hash));
                hint_differing_keys(cx, comparison);
            }
        }
    }

    /// Scans the next page of local records to compare with a peer's key list.
    fn scan_for_comparison(
        &mut self,
        cx: &mut Context<'_>,
        comparison: KeyListComparison,
        after: Option<Bytes>,
        pages_left: Option<u32>,
    ) {
        let token = scan_partition(cx, comparison.partition_id, after);
        let purpose = match pages_left {
            Some(pages_left) => ReadPurpose::CompareFirstKeys(Box::new(comparison), pages_left),
            None => ReadPurpose::CompareKeys(Box::new(comparison)),
        };
        self.pending_reads.insert(token, purpose);
    }

    pub(super) fn compare_scanned_keys(
        &mut self,
        cx: &mut Context<'_>,
        mut comparison: KeyListComparison,
        rows: Vec<(Bytes, RowValue)>,
        resume: Option<Bytes>,
        pages_left: Option<u32>,
    ) {
        let until = comparison.until.clone();
        let is_listed = |key: &Bytes| until.as_ref().is_none_or(|until| key <= until.bytes());
        for (name, value) in rows.into_iter().take_while(|(key, _)| is_listed(key)) {
            let (leaf, key_hash) = cx.shared.merkle.leaf_and_entry_hash(&name, &value);
            if !contains_leaf(&comparison.leaves, leaf) {
                continue;
            }
            comparison.compare(Key::new(name).expect("a data row has a valid key"), key_hash);
        }
        match resume.filter(is_listed) {
            Some(last) if pages_left == Some(0) => {
                comparison.remote_hashes.retain(|key, _| *key.bytes() <= last);
                hint_differing_keys(cx, comparison);
            }
            Some(after) => self.scan_for_comparison(cx, comparison, Some(after), pages_left.map(|pages| pages - 1)),
            None => hint_differing_keys(cx, comparison),
        }
    }
}

/// Creates a hint for each key that differs, so that hinted handoff repairs it, and acknowledges the key list.
fn hint_differing_keys(cx: &mut Context<'_>, comparison: KeyListComparison) {
    let KeyListComparison { from, partition_id: of, remote_hashes, missing_remotely, mut missing_locally, .. } =
        comparison;
    missing_locally.extend(remote_hashes.into_keys());
    sometimes!(cx, !missing_locally.is_empty(), "merkle diff: the local replica is missing a write");
    sometimes!(cx, !missing_remotely.is_empty(), "merkle diff: the remote replica is missing a write");
    cx.notice(RepairNotice::Differed { with: from, keys: (missing_locally.len() + missing_remotely.len()) as u64 });
    let me = cx.shared.me;
    for (holder, target, keys) in [(from, me, missing_locally), (me, from, missing_remotely)] {
        for key in keys {
            cx.send(holder, Body::Hint(HintMessage::Keep { key, replicas: Vec::from([target]) }));
        }
    }
    cx.send(from, Body::Repair(RepairMessage::Listed { of }));
}

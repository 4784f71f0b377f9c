//! The replica's side of a scan: reads one chunk of its rows, in the coordinator's epoch.
//!
//! A chain member's rows lack the updates that are still in its log, some of which may have been acknowledged without
//! its knowledge. It waits until every update that it held on arrival is committed, and lays the committed updates over
//! the rows. Like any chain read, the reply leaves only once the member is sure that it still is one.

use super::{chunk_bytes, has_capacity};
use crate::io::message::scan::{Rows, RowsReply, RowsRequest, ScanMessage, Selection};
use crate::io::message::{Body, ChainId, ConfigurationMessage};
use crate::io::storage_op::{StoreError, StoreOp, StoreOutcome};
use crate::protocol::chain::Chain;
use crate::protocol::value_repair::ValueRepair;
use crate::state::context::Context;
use crate::types::config::Config;
use crate::types::id::{Key, NodeId, Owner, PartitionRef, RequestId, StoreToken};
use crate::types::limits::{Limit, Limits};
use crate::types::row::{RowRange, RowValue, key_before};
use crate::types::time::Instant;
use crate::types::version::Record;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct ScanReplica {
    reads: Vec<Read>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Read {
    from: NodeId,
    request: RowsRequest,
    deadline: Instant,
    stage: Stage,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
enum Stage {
    /// Waiting for the chain update with this sequence number to commit.
    AwaitCommit(u64),
    /// Waiting for storage. `unapplied` holds the committed chain updates that the rows may lack.
    Reading { token: StoreToken, unapplied: BTreeMap<Bytes, Record> },
}

impl ScanReplica {
    pub(crate) fn on_request(&mut self, cx: &mut Context<'_>, chain: &Chain, from: NodeId, request: RowsRequest) {
        let is_duplicate = |read: &Read| (read.request.id, read.request.of) == (request.id, request.of);
        // The coordinator resends a request that is dropped.
        if !admits(cx, from, &request)
            || !cx.is_screened(partition_of(&request))
            || self.reads.iter().any(is_duplicate)
            || !has_capacity(&cx.shared.config.limits, self.reads.iter().map(|read| read.request.selection.limit))
        {
            return;
        }
        let stage = match (cx.shared.cluster.is_chain(request.of.group), chain.progress(cx, partition_of(&request))) {
            (false, _) => read_rows(cx, &request, BTreeMap::new()),
            (true, Some((committed, last))) if committed < last => Stage::AwaitCommit(last),
            (true, Some(_)) => read_chain_rows(cx, chain, &request),
            (true, None) => return send_reply(cx, from, request.id, RowsReply::Elsewhere),
        };
        let deadline = cx.instant() + request.within.min(Config::REQUEST_TIMEOUT_LIMIT);
        self.reads.push(Read { from, request, deadline, stage });
    }

    /// Continues the reads whose chain updates have committed, and drops those that can no longer be answered.
    pub(crate) fn resume(&mut self, cx: &mut Context<'_>, chain: &Chain) {
        self.reads.retain_mut(|Read { from, request, deadline, stage }| {
            let Stage::AwaitCommit(awaited) = *stage else { return true };
            if cx.instant() > *deadline || !admits(cx, *from, request) {
                return false;
            }
            let Some((committed, _)) = chain.progress(cx, partition_of(request)) else {
                send_reply(cx, *from, request.id, RowsReply::Elsewhere);
                return false;
            };
            if committed >= awaited {
                *stage = read_chain_rows(cx, chain, request);
            }
            true
        });
    }

    pub(crate) fn check_invariants(&self, limits: &Limits) {
        assert!(self.reads.len() <= limits.get(Limit::Scans), "admission bounds the reads in flight");
        let distinct: BTreeSet<_> = self.reads.iter().map(|read| (read.request.id, read.request.of)).collect();
        assert_eq!(distinct.len(), self.reads.len(), "a resent request is not read twice at once");
    }

    pub(crate) fn awaits(&self, token: StoreToken) -> bool {
        self.reads.iter().any(|read| read.has_token(token))
    }

    pub(crate) fn on_stored(
        &mut self,
        cx: &mut Context<'_>,
        chain: &mut Chain,
        token: StoreToken,
        outcome: StoreOutcome,
    ) {
        let at = self.reads.iter().position(|read| read.has_token(token)).expect("every read in storage has an entry");
        let Read { from, request, deadline, stage: Stage::Reading { unapplied, .. } } = self.reads.remove(at) else {
            unreachable!("only a read that waits for storage has a token")
        };
        // Checked again: once a replica has applied a newer epoch, it never contributes to a quorum of an older one.
        if cx.instant() > deadline || !admits(cx, from, &request) {
            return;
        }
        let (rows, resume) = match outcome {
            StoreOutcome::Scanned { rows, resume, .. } => (rows, resume),
            StoreOutcome::Found { value } => {
                (Vec::from_iter(value.map(|it| (request.selection.prefix.clone(), it))), None)
            }
            // The repair learns that this replica has no copy.
            StoreOutcome::Failed { error: StoreError::Corrupt } if ValueRepair::is_own_request(request.id) => {
                (Vec::new(), None)
            }
            StoreOutcome::Failed { .. } => {
                return send_reply(cx, from, request.id, RowsReply::Refused(request.of.epoch));
            }
            StoreOutcome::Applied { .. } => unreachable!("a read returns rows or fails"),
        };
        let reply = match select(&request.selection, (rows, resume), unapplied, &cx.shared.config.limits) {
            Some(rows) => RowsReply::Rows(request.of.epoch, rows),
            None => RowsReply::Refused(request.of.epoch),
        };
        match cx.shared.cluster.is_chain(request.of.group) {
            true => chain.answer_scan(cx, partition_of(&request), from, request.id, reply),
            false => send_reply(cx, from, request.id, reply),
        }
    }
}

impl Read {
    fn has_token(&self, wanted: StoreToken) -> bool {
        matches!(self.stage, Stage::Reading { token, .. } if token == wanted)
    }
}

fn send_reply(cx: &mut Context<'_>, to: NodeId, id: RequestId, reply: RowsReply) {
    cx.send(to, Body::Scan(ScanMessage::Reply(id, reply)));
}

/// Returns the storage operation that reads the rows.
fn store_op(request: &RowsRequest, limits: &Limits) -> StoreOp {
    let Selection { after, prefix, limit, has_values } = &request.selection;
    let after = after.clone().map(Key::into_bytes).max(key_before(prefix));
    let range = RowRange::data(request.of.group, request.of.partition);
    let bytes_max = chunk_bytes(limits, *limit).max(1) as u32;
    if ValueRepair::is_own_request(request.id) {
        // A scan would fail on a damaged neighbour.
        StoreOp::Read { row: range.row(prefix.clone()) }
    } else if *has_values {
        StoreOp::Scan { range, after, bytes_max }
    } else {
        StoreOp::ScanMetadata { range, after, bytes_max }
    }
}

fn partition_of(request: &RowsRequest) -> PartitionRef {
    PartitionRef::new(request.of.group, request.of.partition)
}

/// Returns whether this node has a readable replica in the request's epoch. If not, it tells the coordinator why.
fn admits(cx: &mut Context<'_>, from: NodeId, request: &RowsRequest) -> bool {
    let (ChainId { group, partition, epoch }, cluster) = (request.of, &cx.shared.cluster);
    let refusal = if !cluster.has_partition(group, partition) || epoch > cluster.partition_epoch(group, partition) {
        Body::Scan(ScanMessage::Reply(request.id, RowsReply::Behind))
    } else if epoch < cluster.partition_epoch(group, partition) {
        Body::Configuration(ConfigurationMessage::Newer { config: cluster.config_of(group, partition) })
    } else if cluster.replicas(group, partition).replica_on(cx.shared.me).is_none()
        || cx.shared.must_rebuild(PartitionRef::new(group, partition))
        || cx.shared.clearing == Some(PartitionRef::new(group, partition))
    {
        Body::Scan(ScanMessage::Reply(request.id, RowsReply::Refused(epoch)))
    } else {
        return true;
    };
    cx.send(from, refusal);
    false
}

/// An update leaves the log only after the write that applies it has completed, so the log and a storage scan that is
/// issued in the same step miss none between them.
fn read_chain_rows(cx: &mut Context<'_>, chain: &Chain, request: &RowsRequest) -> Stage {
    let unapplied = chain.committed_records(partition_of(request), |key| request.selection.contains(key));
    read_rows(cx, request, unapplied)
}

fn read_rows(cx: &mut Context<'_>, request: &RowsRequest, unapplied: BTreeMap<Bytes, Record>) -> Stage {
    Stage::Reading { token: cx.store(Owner::Scan, store_op(request, &cx.shared.config.limits)), unapplied }
}

/// Builds a reply from a chunk of stored rows and the unapplied updates. Returns `None` if a row is malformed.
fn select(
    selection: &Selection,
    (stored, resume): (Vec<(Bytes, RowValue)>, Option<Bytes>),
    mut records: BTreeMap<Bytes, Record>,
    limits: &Limits,
) -> Option<Rows> {
    let mut last = resume.filter(|last| *last < selection.prefix || last.starts_with(&selection.prefix));
    records.retain(|key, _| last.as_ref().is_none_or(|last| key <= last));
    for (key, value) in stored.into_iter().filter(|(key, _)| selection.contains(key)) {
        let record = Record::joined(records.remove(&key), value.into_record()?);
        records.insert(key, record);
    }
    let (mut rows, mut live, mut bytes) = (Vec::<(Bytes, Bytes)>::new(), 0, 0);
    for (key, record) in records {
        let record = if selection.has_values { record } else { record.with_empty_values() };
        bytes += key.len() + record.encoded_bytes();
        if let Some((previous, _)) = rows.last()
            && (live >= selection.limit || limits.is_exceeded(Limit::ScanPageBytes, bytes))
        {
            last = Some(previous.clone());
            break;
        }
        live += u32::from(!record.is_deleted());
        rows.push((key, record.encode()));
    }
    Some(Rows { rows, last: last.map(Key::new).transpose().ok()? })
}

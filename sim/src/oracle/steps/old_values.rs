//! GC floor oracle: the rules that keep a value at or below the floor, an *old value*, from returning after a purge.
//!
//! `core/src/protocol/gc/mod.rs` states them.

use super::topics::{CONFIGURATION, COORDINATOR, HINTS, REPLICA, Topics, WRITE};
use super::{Check, Subscriber};
use crate::oracle::property::Property::{GcFloor, OldValues, Screening};
use quorate_core::cluster::PartitionConfig;
use quorate_core::io::effect::{CoordinatorNotice, Notice};
use quorate_core::io::message::{
    Body, ConfigurationMessage, HintMessage, RegionalReply, ReplicaRefusal, ReplicaReply, ReplicaRequest, Round, Route,
};
use quorate_core::io::storage_op::{Step, StoreOp};
use quorate_core::types::id::{Epoch, Owner, PartitionRef, RequestId};
use quorate_core::types::row::{Row, RowKind, RowRange, RowValue};
use quorate_core::types::version::{Hlc, Record, Summary, Version};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The key of the row that holds the generation of a replica that was last screened.
const SCREENED_KEY: &[u8] = b"screened";

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct OldValueOracle {
    /// The epoch of each request's latest query or new version, and the versions that replicas have returned in it.
    reads: BTreeMap<RequestId, (Epoch, Summary)>,
    /// The epoch in which hint replay last read each key.
    replay_reads: BTreeMap<usize, Epoch>,
    /// The epoch in which the node's own replica last read each key.
    #[serde(default)]
    own_reads: BTreeMap<Row, Epoch>,
}

impl Subscriber for OldValueOracle {
    const TOPICS: Topics = CONFIGURATION | COORDINATOR | HINTS | REPLICA | WRITE;
}

impl OldValueOracle {
    pub(super) fn on_step(&mut self, check: &Check<'_>) {
        if let Some((
            _,
            Body::ReplicaReply(ReplicaReply::Found { round, found })
            | Body::Region(RegionalReply::Found { round, found }),
        )) = check.received()
            && let Some((_, seen)) = self.reads.get_mut(&round.request).filter(|(epoch, _)| *epoch == round.epoch)
        {
            seen.join(&found.summary());
        }
        for notice in check.notices() {
            if let Notice::Coordinator(CoordinatorNotice::Chosen { request, key, version }) = notice {
                self.on_version_chosen(check, *request, check.keys.index_of(key.bytes()), *version);
            }
        }
        for (owner, op) in check.storage_ops() {
            match op {
                StoreOp::Read { row: Row { range, .. } } | StoreOp::Scan { range, .. }
                    if owner == Owner::Hints && range.kind != RowKind::Missed =>
                {
                    let epoch = check.cluster.partition_epoch(range.group, range.partition);
                    let is_read =
                        |key: &usize| !matches!(op, StoreOp::Read { row } if row.key != check.keys[*key].key.bytes());
                    let keys = check.keys_in(PartitionRef::new(range.group, range.partition)).filter(is_read);
                    self.replay_reads.extend(keys.map(|key| (key, epoch)));
                }
                StoreOp::Read { row } if owner == Owner::Replica && row.range.kind == RowKind::Data => {
                    let epoch = check.cluster.partition_epoch(row.range.group, row.range.partition);
                    self.own_reads.insert(row.clone(), epoch);
                }
                StoreOp::Apply { steps } => steps.iter().for_each(|step| check_screening(check, step)),
                StoreOp::Read { .. }
                | StoreOp::Scan { .. }
                | StoreOp::ReadMetadata { .. }
                | StoreOp::ScanMetadata { .. }
                | StoreOp::ScanSpan { .. } => {}
            }
        }
        check.sent().for_each(|(_, body)| self.on_sent(check, body));
    }

    fn on_version_chosen(&mut self, check: &Check<'_>, request: RequestId, key: usize, version: Version) {
        let (Some(replicas), floor) = (check.replicas(key), floor_of(check, key)) else { return };
        if floor > Hlc::ZERO {
            self.on_read(request, replicas.epoch);
            check
                .require(GcFloor, key, version.hlc > floor, || format!("chooses {version}, below the floor {floor:?}"));
        }
    }

    fn on_read(&mut self, request: RequestId, epoch: Epoch) {
        if self.reads.get(&request).is_none_or(|(earlier, _)| *earlier < epoch) {
            self.reads.insert(request, (epoch, Summary::ABSENT));
        }
    }

    fn on_sent(&mut self, check: &Check<'_>, body: &Body) {
        match body {
            Body::Replica(ReplicaRequest::Query { round, .. }) => self.on_read(round.request, round.epoch),
            Body::Replica(ReplicaRequest::Store {
                round,
                key,
                record,
                route: Route::Direct | Route::HandOn(_),
                ..
            }) => {
                self.check_store(check, *round, check.keys.index_of(key.bytes()), record);
            }
            Body::Hint(HintMessage::Bring { key, record, route: Route::Direct | Route::HandOn(_), epoch, .. }) => {
                self.check_replay(check, *epoch, check.keys.index_of(key.bytes()), record);
            }
            Body::Configuration(ConfigurationMessage::Newer { config })
            | Body::Hint(HintMessage::Moved { config })
            | Body::ReplicaReply(ReplicaReply::Refused { refusal: ReplicaRefusal::StaleEpoch { config }, .. }) => {
                let &PartitionConfig { group, partition, epoch, gc_floor, .. } = config;
                if epoch == check.cluster.partition_epoch(group, partition) {
                    check.require(GcFloor, None, gc_floor == check.cluster.gc_floor(group, partition), || {
                        format!("sends epoch {epoch} of a partition without its floor")
                    });
                }
            }
            _ => {}
        }
    }

    fn check_store(&self, check: &Check<'_>, round: Round, key: usize, record: &Record) {
        let Some(old) = old_value(check, key, round.epoch, record) else { return };
        let read = self.reads.get(&round.request).filter(|(epoch, _)| *epoch == round.epoch);
        // The node's own reply is no message.
        let is_read = read.is_some_and(|(_, seen)| {
            let is_replica = check.replicas(key).is_some_and(|all| all.replica_on(check.id).is_some());
            is_replica || seen.newest() >= old
        });
        // Nor is the query of the only replica.
        let is_read_alone = check.replicas(key).is_some_and(|all| all.replicas().all(|it| it.node == check.id))
            && self.own_reads.get(&check.keys[key].row()) == Some(&round.epoch);
        check.require(OldValues, key, is_read || is_read_alone, || {
            format!("stores the old value {old} in epoch {}, in which it has not read it", round.epoch)
        });
    }

    fn check_replay(&self, check: &Check<'_>, epoch: Epoch, key: usize, record: &Record) {
        if floor_of(check, key) > Hlc::ZERO {
            check.require(OldValues, key, self.replay_reads.get(&key) == Some(&epoch), || {
                format!("replays a record in epoch {epoch}, but has read it before")
            });
        }
        let Some(old) = old_value(check, key, epoch, record) else { return };
        let info = &check.keys[key];
        let is_complete =
            check.replicas(key).is_some_and(|all| all.replica_on(check.id).is_some() && !all.needs_rebuild(check.id));
        let fallback_row = RowRange { kind: RowKind::Hint, ..info.row().range }.row(info.key.bytes().clone());
        check.require(OldValues, key, is_complete || check.view.tree.value(&fallback_row).is_some(), || {
            format!("replays the old value {old}, but is neither a complete replica nor a fallback")
        });
    }
}

fn floor_of(check: &Check<'_>, key: usize) -> Hlc {
    let PartitionRef { group, id } = check.keys[key].partition;
    check.cluster.gc_floor(group, id)
}

/// Returns the oldest value of a record that is sent in the current epoch, if it is at or below the floor.
fn old_value(check: &Check<'_>, key: usize, epoch: Epoch, record: &Record) -> Option<Version> {
    let floor = Some(floor_of(check, key)).filter(|floor| *floor > Hlc::ZERO)?;
    let is_current = check.replicas(key)?.epoch == epoch;
    record.value_versions().min().filter(|version| is_current && version.hlc <= floor)
}

/// Checks that a new generation of a replica deletes its old values, and changes no record before that.
fn check_screening(check: &Check<'_>, step: &Step) {
    let RowRange { kind, group, partition } = step.range();
    let (cluster, tree) = (check.cluster, check.view.tree);
    if !matches!(kind, RowKind::Data | RowKind::Expiry | RowKind::Progress) {
        return;
    }
    let floor = cluster.gc_floor(group, partition);
    if floor == Hlc::ZERO || cluster.is_chain(group) || !cluster.replicas(group, partition).needs_rebuild(check.id) {
        return;
    }
    let marker = RowRange { kind: RowKind::Progress, group, partition }.row(SCREENED_KEY.into());
    match step {
        Step::Put { row, .. } if *row == marker => {
            for key in check.keys_in(PartitionRef::new(group, partition)) {
                let record = tree.value(&check.keys[key].row()).and_then(RowValue::record);
                let old = record.and_then(|record| record.value_versions().find(|version| version.hlc <= floor));
                check.require(Screening, key, old.is_none(), || format!("ends its screening, but keeps {old:?}"));
            }
        }
        Step::Merge { .. } | Step::AssignDot { .. } | Step::Expire { .. } => {
            let generation = cluster.replicas(group, partition).replica_on(check.id).map(|slot| slot.generation);
            let screened = match tree.value(&marker) {
                Some(RowValue::Bytes(bytes)) => postcard::from_bytes::<Epoch>(bytes).ok(),
                Some(RowValue::Record(_)) | None => None,
            };
            check.require(Screening, None, screened == generation, || {
                format!("changes records of partition {partition} before it has screened them")
            });
        }
        _ => {}
    }
}

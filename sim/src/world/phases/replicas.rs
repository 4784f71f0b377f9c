//! Inspects and checks what the replicas hold after the faults have healed.

use crate::oracle::{NodeEvent, Observation, node_id_at};
use crate::world::context::Context;
use crate::world::machine::clock::WALL_CLOCK_START;
use crate::world::machine::hosts::Hosts;
use crate::world::probes::chain_log;
use crate::world::service::ConfigService;
use quorate_core::types::id::NodeId;
use quorate_core::types::keyspace::Versions;
use quorate_core::types::row::{RowKind, RowRange};
use quorate_core::types::time::{Duration, WallTime};
use quorate_core::types::version::{Hlc, Record};
use quorate_traces::LastReads;

/// The largest record with siblings that surely has room for a few more.
pub(super) const SMALL_RECORD_BYTES: usize = 512;

/// Returns whether anti-entropy is enabled and required to converge.
pub(super) fn requires_anti_entropy(cx: &Context) -> bool {
    cx.plan.shape.timeouts.repair > 0 && cx.plan.shape.phases.live_within.is_some()
}

/// Returns whether anti-entropy has made the replicas equal, or `true` if it is disabled. A replica that has
/// permanently lost part of a partition cannot take part.
pub(super) fn is_repaired(cx: &Context, hosts: &Hosts, service: &ConfigService) -> bool {
    if !requires_anti_entropy(cx) {
        return true;
    }
    let has_converged = |key: usize| {
        let mut held = final_records(cx, hosts, service, key);
        held.retain(|(replica, _)| !hosts.is_partition_incomplete(*replica, cx.keys[key].row().range));
        service.is_moving(&cx.keys[key].key) || cx.oracles.replicas_agree(key, &held)
    };
    (0..cx.keys.len()).all(has_converged)
}

/// Returns whether a replica of `key` has permanently lost part of its partition, and so accepts no repairs.
pub(super) fn has_damaged_replica(cx: &Context, hosts: &Hosts, service: &ConfigService, key: usize) -> bool {
    let info = &cx.keys[key];
    let range = RowRange::data(info.partition.group, info.partition.id);
    service.in_sync_replicas(&info.key).into_iter().any(|replica| hosts.is_partition_incomplete(replica, range))
}

/// Checks hinted handoff once all hints are replayed. The run does not wait for the hints of or for a damaged member.
pub(super) fn check_hinted_handoff(cx: &mut Context, hosts: &Hosts) {
    let intact = || (0..hosts.len()).filter(|&node| hosts.is_intact_member(node));
    let targets: Vec<NodeId> = intact().map(node_id_at).collect();
    intact().for_each(|node| hosts.report_node_event(cx, node, NodeEvent::HintsDrained { targets: &targets }));
}

/// Returns whether `key` is ordered by timestamps and some replica holds a version too far ahead of real time.
pub(super) fn has_future_version(cx: &mut Context, hosts: &Hosts, service: &ConfigService, key: usize) -> bool {
    let timeout = &cx.plan.shape.timeouts;
    let wall_clock = WallTime::from_micros(WALL_CLOCK_START + cx.now);
    let bound = Hlc::of_wall_clock(wall_clock).later_by(Duration::from_micros(timeout.drift_max));
    let held = final_records(cx, hosts, service, key);
    let is_far = |record: &Record| record.summary().newest().hlc > bound;
    let is_future =
        cx.keys[key].versions == Versions::Clock && held.iter().filter_map(|(_, record)| *record).any(is_far);
    if is_future {
        cx.count_event("final writes: a key with a far-future version was written");
    }
    is_future
}

/// Checks the final records of all replicas.
pub(super) fn check_final_records(cx: &mut Context, hosts: &Hosts, service: &ConfigService) {
    let must_be_equal = cx.plan.shape.phases.live_within.is_some();
    let unread = cx.plan.shape.phases.last_reads == LastReads::Nobody && !requires_anti_entropy(cx);
    for key in 0..cx.keys.len() {
        let held = final_records(cx, hosts, service, key);
        let must_be_equal = must_be_equal
            && !(service.is_moving(&cx.keys[key].key) && cx.plan.shape.phases.last_reads == LastReads::Nobody);
        let must_be_equal = must_be_equal
            && !may_propagate_late(cx, hosts, service, key)
            && !chain_log::may_be_expiring(cx, hosts, key);
        cx.observe(if unread {
            Observation::FinalUnread { key, held: &held }
        } else {
            Observation::Final { key, held: &held, must_be_equal }
        });
    }
}

/// Returns the record of `key` on each in-sync replica. Without final reads, a replica with any damaged rows in the
/// partition is left out, because it receives no repairs even for other keys.
pub(super) fn final_records<'a>(
    cx: &Context,
    hosts: &'a Hosts,
    service: &ConfigService,
    key: usize,
) -> Vec<(usize, Option<&'a Record>)> {
    let info = &cx.keys[key];
    let has_final_reads = cx.plan.shape.phases.last_reads != LastReads::Nobody;
    let is_intact = |replica: &usize| match has_final_reads {
        true => hosts.can_serve_row(*replica, &info.row()),
        false => !hosts.is_partition_incomplete(*replica, info.row().range),
    };
    let in_sync = service.in_sync_replicas(&info.key).into_iter().filter(is_intact);
    let held = in_sync.filter_map(|replica| {
        let running = hosts.all[replica].running()?;
        Some((replica, running.store.tree().record(&info.row())))
    });
    held.collect()
}

/// Returns whether a damaged replica that the run did not wait for holds a readable version that an intact replica
/// lacks. Depending on which rows are damaged, it may propagate that version at any time, or never.
pub(super) fn may_propagate_late(cx: &Context, hosts: &Hosts, service: &ConfigService, key: usize) -> bool {
    let (row, intact) = (cx.keys[key].row(), final_records(cx, hosts, service, key));
    let is_damaged =
        |replica: &usize| hosts.can_serve_row(*replica, &row) && intact.iter().all(|(other, _)| other != replica);
    let is_missing_elsewhere = |record: &Record| {
        intact.iter().any(|(_, held)| held.is_none_or(|held| !held.summary().covers(&record.summary())))
    };
    let damaged = service.in_sync_replicas(&cx.keys[key].key).into_iter().filter(is_damaged);
    damaged.filter_map(|replica| hosts.all[replica].tree().record(&row)).any(is_missing_elsewhere)
}

/// Returns whether the replicas of a purged key differ. A read that overlaps the purge can write the tombstone back.
pub(super) fn is_partly_purged(cx: &Context, hosts: &Hosts, service: &ConfigService, key: usize) -> bool {
    let row = cx.keys[key].row();
    let summary = |replica: usize| hosts.all[replica].tree().record(&row).map(Record::summary);
    let summaries: Vec<_> = service.in_sync_replicas(&cx.keys[key].key).into_iter().map(summary).collect();
    summaries.array_windows().any(|[a, b]| a != b)
}

/// Returns whether a key can take one more write that has not seen its siblings.
pub(super) fn has_room_for_sibling(cx: &Context, hosts: &Hosts, service: &ConfigService, key: usize) -> bool {
    let has_room = |record: &Record| match record {
        Record::Stamped(_) => true,
        Record::Siblings(all) => {
            all.values().len() < usize::from(cx.plan.shape.timeouts.siblings_max)
                && record.encoded_bytes() <= SMALL_RECORD_BYTES
        }
    };
    let row = cx.keys[key].row();
    let hint = RowRange { kind: RowKind::Hint, ..row.range }.row(row.key);
    let on_fallbacks = hosts.all.iter().filter_map(|host| host.tree().record(&hint));
    final_records(cx, hosts, service, key).iter().filter_map(|(_, record)| *record).chain(on_fallbacks).all(has_room)
}

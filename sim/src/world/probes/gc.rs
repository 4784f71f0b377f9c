//! Tombstone GC probes: report purges, the records that could undo them, and the tombstones that must still go.

use crate::oracle::{KeyWrite, Leftover, Observation, Property};
use crate::world::context::Context;
use crate::world::machine::clock::correct_time;
use crate::world::machine::hosts::Hosts;
use quorate_core::io::storage_op::Step;
use quorate_core::types::id::PartitionRef;
use quorate_core::types::row::{RowKind, RowRange};
use quorate_core::types::time::Duration;
use quorate_core::types::version::Record;

impl Hosts {
    /// Lets the nodes start GC rounds, or keeps them from it. The final checks need a cluster at rest.
    pub(in crate::world) fn enable_gc(&mut self, cx: &mut Context, is_enabled: bool) {
        let delay = Duration::from_micros(self.gc_delay.filter(|_| is_enabled).unwrap_or(0));
        for node in 0..self.len() {
            if self.all[node].gc_delay != delay {
                self.all[node].gc_delay = delay;
                self.all[node].running_mut().into_iter().for_each(|running| running.node.set_gc_delay(delay));
                // The delay is not an input, so a replay would miss its change.
                self.restart_recording(node);
                self.schedule_wake(cx, node);
            }
        }
    }

    /// Reports a storage step that purges a row or stores a record. Returns the key if the node gives up a value of it.
    pub(in crate::world) fn report_gc_step(
        &self,
        cx: &mut Context,
        node: usize,
        step: &Step,
    ) -> Option<(u32, KeyWrite)> {
        let cluster = self.all[node].cluster().filter(|_| self.gc_delay.is_some())?;
        if let Step::Merge { row, record } = step {
            self.report_record(cx, node, cx.keys.index_of(&row.key), record);
        }
        let Step::Purge { row, expected: record } = step else { return None };
        let key = cx.keys.index_of(&row.key);
        let RowRange { group, partition, .. } = row.range;
        let (replicas, floor) = (cluster.replicas(group, partition), cluster.gc_floor(group, partition));
        let is_allowed = match record.value_versions().min() {
            Some(oldest) => oldest.hlc <= floor && replicas.needs_rebuild(self.all[node].id),
            None => record.summary().newest().hlc <= floor,
        };
        if !is_allowed {
            let reason =
                format!("{} purges {record:?} of {} at the GC floor {floor:?}", self.all[node].id, cx.keys[key].name);
            cx.observe(Observation::OperationFailed { property: Property::SafePurge, reason });
        }
        if !record.is_deleted() {
            return Some((key as u32, KeyWrite::ReplicaDropped));
        }
        let epoch = replicas.epoch;
        cx.observe(Observation::Purging { key, epoch, tombstone: record });
        let fallback_row = RowRange { kind: RowKind::Hint, ..row.range }.row(row.key.clone());
        // A chain member may not have applied the deletion to its rows yet.
        for other in (0..self.len()).filter(|other| self.is_member(*other) && !cluster.is_chain(group)) {
            let host = &self.all[other];
            let rows = [replicas.replica_on(host.id).map(|_| row), cluster.is_member(host.id).then_some(&fallback_row)];
            for record in
                rows.into_iter().flatten().filter_map(|row| host.tree().record(row)).filter(|_| !host.is_disk_damaged)
            {
                cx.observe(Observation::RecordHeld { node: other, key, epoch, record });
            }
        }
        None
    }

    /// Reports a record of `node` under the node's own epoch of the partition.
    fn report_record(&self, cx: &mut Context, node: usize, key: usize, record: &Record) {
        let PartitionRef { group, id: partition } = cx.keys[key].partition;
        if let Some(cluster) = self.all[node].cluster().filter(|cluster| !cluster.is_chain(group)) {
            cx.observe(Observation::RecordHeld { node, key, epoch: cluster.partition_epoch(group, partition), record });
        }
    }

    /// Reports the stored record of a key that `node` serves. It cannot read a damaged row, whatever that holds.
    pub(in crate::world) fn report_served_key(&self, cx: &mut Context, node: usize, key: usize) {
        if self.gc_delay.is_some()
            && !self.all[node].tree().is_damaged(&cx.keys[key].row())
            && let Some(record) = self.all[node].tree().record(&cx.keys[key].row())
        {
            self.report_record(cx, node, key, record);
        }
    }

    /// Reports the purged keys of the complete replicas of a member that has applied a change.
    pub(in crate::world) fn report_purged_keys(&self, cx: &mut Context, node: usize) {
        let (id, Some(cluster)) = (self.all[node].id, self.all[node].cluster().filter(|_| self.is_member(node))) else {
            return;
        };
        for key in cx.oracles.purges.keys() {
            let replicas = cluster.replicas(cx.keys[key].partition.group, cx.keys[key].partition.id);
            if replicas.replica_on(id).is_some() && !replicas.needs_rebuild(id) {
                self.report_served_key(cx, node, key);
            }
        }
    }

    /// Returns a tombstone from before `since` that a healed cluster must purge.
    pub(in crate::world) fn first_tombstone(&self, cx: &Context, since: u64) -> Option<Leftover> {
        self.gc_delay?;
        let leftover = |node: usize, key: usize| {
            let (host, info) = (&self.all[node], &cx.keys[key]);
            let cluster = host.cluster()?;
            let replicas = cluster.replicas(info.partition.group, info.partition.id);
            let position = replicas.replicas().position(|slot| slot.node == host.id)?;
            // Only anti-entropy is sure to bring a tombstone to the first replica.
            let is_found = position == 0 || info.is_chained() || cx.plan.shape.timeouts.repair > 0;
            // A first replica whose clock was wrong may be late to expire the value; see `garbage::first_leftover`.
            let first = &self.all[replicas.replicas().next()?.node.0 as usize - 1];
            let is_found = is_found && first.tree().record(&info.row()).and_then(Record::earliest_expiry).is_none();

            let tombstone = host.tree().record(&info.row()).filter(|record| record.is_deleted())?;
            let is_due = tombstone.summary().newest().hlc < correct_time(since);
            (is_found && is_due && replicas.is_collectable()).then_some(Leftover::Tombstone { node, key })
        };
        (0..self.len()).find_map(|node| (0..cx.keys.len()).find_map(|key| leftover(node, key)))
    }
}

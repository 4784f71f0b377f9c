//! Damaged values: the fault, the host's reports of it, and the repairs that a healed run waits for.

use super::context::Context;
use super::machine::hosts::Hosts;
use super::service::ConfigService;
use crate::exemption::Exemption;
use crate::keys::KeyInfo;
use crate::oracle::{DamageExtent, Observation, Property};
use quorate_core::Input;
use quorate_core::types::id::{Key, PartitionRef};
use quorate_core::types::row::Row;
use quorate_core::types::version::Record;

impl Hosts {
    /// Damages one of a node's values, with the probability that the plan gives.
    pub(super) fn maybe_damage_value(&mut self, cx: &mut Context, node: usize) {
        if self.value_damage == 0 || self.all[node].rng.below(1_000_000) >= u64::from(self.value_damage) {
            return;
        }

        let tree = self.all[node].tree();
        let has_siblings = |info: &KeyInfo| matches!(tree.record(&info.row()), Some(Record::Siblings(_)));
        let may_lose_rows = self.may_lose_rows(cx, node);
        let candidates = cx.keys.iter().filter(|info| {
            tree.has_intact_blob(&info.row())
                && (!has_siblings(info) || may_lose_rows && info.replication_factor() >= 3)
        });
        let mut candidates: Vec<(Row, bool)> = candidates.map(|info| (info.row(), has_siblings(info))).collect();
        if candidates.is_empty() {
            return;
        }

        let host = &mut self.all[node];
        let (row, has_siblings) = candidates.swap_remove(host.rng.below(candidates.len() as u64) as usize);
        cx.hit_coverage_point("host: a stored value is damaged");
        cx.mark_checked(Property::ValueRepair);
        if has_siblings {
            // A logged write that keeps the damaged sibling fails, and a replay then reports the row as lost.
            cx.observe(Observation::DiskDamaged { node, extent: DamageExtent::Tree });
            host.mark_disk_damaged();
        }
        host.tree_mut().damage_value(row);
        if host.rng.one_in(3) {
            self.scrub(node);
        }
    }

    /// Returns whether the fault budget has room for lost rows on this node.
    fn may_lose_rows(&self, cx: &Context, node: usize) -> bool {
        let is_only_one = (0..self.len()).all(|other| other == node || !self.all[other].is_disk_damaged);
        let has_planned_loss = cx.plan.faults.iter().any(|record| record.fault.kind().can_lose_durable_data());
        is_only_one && !has_planned_loss && !self.has_operator && self.is_bootstrapped()
    }

    /// Finds all damaged values of a node, which hears of them before its next input.
    pub(super) fn scrub(&mut self, node: usize) {
        if let Some(running) = self.all[node].running_mut() {
            running.find_damaged_values();
        }
    }

    pub(super) fn next_damage_report(&mut self, node: usize) -> Option<Input> {
        // Mutable access costs more, and this is called after every input.
        self.all[node].running()?.unreported_values.last()?;
        let Row { range, key } = self.all[node].running_mut()?.unreported_values.pop()?;
        let key = Key::new(key).expect("a data row has a valid key");
        Some(Input::ValueDamaged { partition: PartitionRef::new(range.group, range.partition), key })
    }

    /// Returns a node and a key whose repair the run waits for. A value without an intact copy becomes readable again,
    /// so that the run's other checks still apply.
    pub(super) fn awaited_repair(&mut self, cx: &mut Context, service: &ConfigService) -> Option<(usize, usize)> {
        let mut awaited = None;
        for node in 0..self.len() {
            for row in self.all[node].tree().damaged_values().cloned().collect::<Vec<_>>() {
                let key = cx.keys.index_of(&row.key);
                let in_sync = service.in_sync_replicas(&cx.keys[key].key);
                let has_copy = in_sync.iter().any(|source| self.can_repair(*source, node, &row));
                if !has_copy && cx.is_exempt(Exemption::NoIntactCopy) {
                    self.all[node].tree_mut().restore_value(&row);
                } else if in_sync.contains(&node) && !self.is_partition_incomplete(node, row.range) {
                    awaited = Some((node, key));
                }
            }
        }
        awaited
    }

    /// Returns whether `source` can read a record that holds or replaces each value of a row of `node`.
    fn can_repair(&self, source: usize, node: usize, row: &Row) -> bool {
        let tree = self.all[source].tree();
        let (Some(copy), Some(own)) = (tree.record(row), self.all[node].tree().record(row)) else { return false };
        let merged = own.clone().join(copy.clone());
        !tree.is_value_damaged(row)
            && !self.is_partition_incomplete(source, row.range)
            && merged.value_versions().all(|version| copy.value_versions().any(|held| held == version))
    }
}

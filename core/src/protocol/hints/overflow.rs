//! Hint overflow: anti-entropy finds what a replica lacks when it was down too long or missed more than its hint quota.
//!
//! The recorded hints are replayed first. The two nodes then compare their copies until they are equal. Each difference
//! found is recorded as a key-only hint, like a newly missed write.

use super::{Hints, KeyHint, RecordLocation, StorePurpose};
use crate::io::effect::HintNotice;
use crate::io::storage_op::{Fact, HintBacklog, HintTarget, Step, WrittenOff};
use crate::state::context::Context;
use crate::types::coverage::sometimes;
use crate::types::id::{GroupId, NodeId, Owner, PartitionId};
use crate::types::row::{RowKind, RowRange};
use crate::types::time::{Duration, Instant};
use crate::types::version::Hlc;
use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// The repair progress of an overflowed target that is reachable again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Comparison {
    /// Its recorded hints must be replayed first.
    ReplayPending,
    /// All its hints have been replayed since this time; it awaits a comparison.
    Awaited(Instant),
    /// The differences found exceeded the hint quota too, so it gets the whole partition.
    FullTransfer,
}

impl Hints {
    /// Gives up the hints of partitions whose rows are written off, and returns the steps to apply with the write-off.
    ///
    /// Some hints may be lost, so the backlogs overflow. Others may return although they were delivered long ago. No
    /// backlog counts those, so nothing else would delete them.
    pub(crate) fn on_write_off(&mut self, cx: &Context<'_>, written_off: &WrittenOff) -> Vec<Step> {
        // The hints of a repaired replica name restored records, and stay unless they are damaged themselves.
        let is_affected = |partition: &(GroupId, PartitionId)| {
            let has_lost = |kind| cx.shared.losses.has_lost(kind, (*partition).into());
            cx.shared.must_rebuild((*partition).into()) || has_lost(RowKind::Hint) || has_lost(RowKind::Missed)
        };
        let partitions: Vec<_> = written_off.partitions.iter().copied().filter(is_affected).collect();

        let mut steps = Vec::new();
        let mut standing_in = BTreeSet::new();
        for (&target, backlog) in &mut self.backlogs {
            let partition = (target.group, target.partition);
            if partitions.contains(&partition) {
                backlog.everything = true;
                standing_in.extend(backlog.stands_in.then_some(partition));
                steps.push(Step::Fact(Box::new(Fact::Hints { of: target, kept: *backlog })));
                self.handoffs.get_mut(&target.replica).into_iter().for_each(|handoff| handoff.on_hint_dropped(target));
            }
        }

        for (group, partition) in partitions {
            let delete_all = |kind| Step::DeleteRange {
                range: RowRange { kind, group, partition },
                after: None,
                bytes_max: u32::MAX,
            };
            steps.push(delete_all(RowKind::Missed));
            // A fallback record that returns could also revive a key whose tombstone is purged.
            if !standing_in.contains(&(group, partition)) || cx.shared.cluster.gc_floor(group, partition) > Hlc::ZERO {
                steps.push(delete_all(RowKind::Hint));
            }
        }
        steps
    }

    /// Returns whether anti-entropy is to find what a target lacks. If so, its missed writes are recorded by key again.
    pub(super) fn defer_to_anti_entropy(&mut self, cx: &Context<'_>, target: HintTarget, backlog: HintBacklog) -> bool {
        // A former fallback that has become a replica replays its records to itself, and cannot compare with itself.
        let can_compare = target.replica != cx.shared.me
            && cx.shared.config.repair_interval > Duration::ZERO
            && cx
                .shared
                .cluster
                .replicas(target.group, target.partition)
                .is_anti_entropy_pair(cx.shared.me, target.replica);
        let is_compared = backlog.everything
            && !backlog.stands_in
            && can_compare
            && self.comparisons.get(&target) != Some(&Comparison::FullTransfer);
        if is_compared {
            self.comparisons.insert(target, Comparison::ReplayPending);
        }
        is_compared
    }

    /// Records that a returned target missed another write, so that it needs a later comparison. Returns false if it is
    /// not being compared.
    pub(super) fn compare_again(&mut self, target: HintTarget) -> bool {
        let comparison =
            self.comparisons.get_mut(&target).filter(|comparison| **comparison != Comparison::FullTransfer);
        comparison.map(|comparison| *comparison = Comparison::ReplayPending).is_some()
    }

    /// Marks a backlog as overflowed after a hint was refused for lack of space or because the target has been down too
    /// long.
    pub(super) fn mark_overflow(&mut self, cx: &mut Context<'_>, target: HintTarget, is_too_old: bool) {
        let backlog = self.backlogs.entry(target).or_default();
        if !core::mem::replace(&mut backlog.everything, true) {
            cx.notice(HintNotice::Everything { replica: target.replica, is_late: is_too_old });
        }
        if let Some(handoff) = self.handoffs.get_mut(&target.replica) {
            handoff.on_hint_dropped(target);
        }
        if let Some(comparison) = self.comparisons.get_mut(&target) {
            *comparison = Comparison::FullTransfer;
        }
        sometimes!(cx, is_too_old, "hints: a replica has been down longer than the hint age limit");
        sometimes!(cx, !is_too_old, "hints: a backlog overflows for lack of space");
    }

    /// Marks a backlog as overflowed after a hint write failed. That fact is one of the node's own rows, for which a
    /// full disk reserves space.
    pub(super) fn on_hint_write_failed(&mut self, cx: &mut Context<'_>, target: HintTarget) {
        sometimes!(cx, "hints: writing a hint fails");
        self.mark_overflow(cx, target, false);
        let token = cx.persist(Owner::Hints, Fact::Hints { of: target, kept: self.backlogs[&target] });
        self.in_flight.insert(token, StorePurpose::Delete(target));
        self.schedule_check(cx);
    }

    /// Returns whether a target has been down too long for a new hint. Fallback records are exempt from the age limit.
    pub(super) fn is_too_old(&self, cx: &Context<'_>, target: HintTarget, hint: &KeyHint) -> bool {
        hint.location == RecordLocation::DataRows
            && self.quota.is_too_old(&cx.shared.config, target.replica, cx.now.wall)
    }

    /// Returns whether all of a target's hints have been replayed, so that only a comparison can find the rest.
    pub(super) fn waits_for_comparison(&self, target: &HintTarget) -> bool {
        matches!(self.comparisons.get(target), Some(Comparison::Awaited(_)))
    }

    /// Takes the overflowed replicas whose hints have been fully replayed since the last call. One that then compares
    /// unequal waits for its regular anti-entropy round: it may have lost a copy, and immediate comparisons would never
    /// end.
    pub(crate) fn take_replicas_to_compare(&mut self) -> BTreeSet<NodeId> {
        core::mem::take(&mut self.to_compare)
    }

    /// Clears the backlogs of replicas that anti-entropy found equal after their hints had been replayed. `equal` gives
    /// the time of each comparison.
    pub(crate) fn on_peers_equal(&mut self, cx: &mut Context<'_>, equal: &BTreeMap<NodeId, Instant>) {
        let is_repaired = |(target, comparison): &(&HintTarget, &Comparison)| match comparison {
            Comparison::Awaited(since) => equal.get(&target.replica).is_some_and(|at| at > since),
            Comparison::ReplayPending | Comparison::FullTransfer => false,
        };
        let done: Vec<HintTarget> = self.comparisons.iter().filter(is_repaired).map(|(target, _)| *target).collect();
        for target in done {
            sometimes!(cx, "hints: an overflowed replica is found equal");
            self.remove_partition_backlog(cx, target);
            if !self.has_backlog_for(target.replica) {
                cx.notice(HintNotice::Drained { replica: target.replica });
            }
        }
    }
}

//! Hint overflow: anti-entropy finds what a replica lacks when it was down too long or missed more than its hint quota.
//!
//! The recorded hints are replayed first. The two nodes then compare their copies until they are equal. Each difference
//! found is recorded as a key-only hint, like a newly missed write.

use super::{Hints, Note, Purpose, Stands};
use crate::io::effect::HintNotice;
use crate::io::storage_op::{Fact, Kept, Lacking};
use crate::state::context::Context;
use crate::types::coverage::{marks, sometimes};
use crate::types::id::{NodeId, Owner};
use crate::types::time::{Duration, Instant};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// The repair progress of an overflowed target that is reachable again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Comparison {
    /// Its recorded hints must be replayed first.
    Later,
    /// All its hints have been replayed since this time; it awaits a comparison.
    Waits(Instant),
    /// The differences found exceeded the hint quota too, so it gets the whole partition.
    InVain,
}

impl Hints {
    /// Returns whether anti-entropy is to find what a target lacks. If so, its missed writes are recorded by key again.
    pub(super) fn leaves_to_comparing(&mut self, cx: &Context<'_>, of: Lacking, kept: Kept) -> bool {
        // A former fallback that has become a replica replays its records to itself, and cannot compare with itself.
        let compares = of.home != cx.shared.me
            && cx.shared.config.repair_interval > Duration::ZERO
            && cx.shared.cluster.replicas(of.group, of.partition).are_compared(cx.shared.me, of.home);
        let is_compared =
            kept.everything && !kept.stands_in && compares && self.compared.get(&of) != Some(&Comparison::InVain);
        if is_compared {
            self.compared.insert(of, Comparison::Later);
        }
        is_compared
    }

    /// Records that a returned target missed another write, so that it needs a later comparison. Returns false if it is
    /// not being compared.
    pub(super) fn compare_again(&mut self, of: Lacking) -> bool {
        let comparison = self.compared.get_mut(&of).filter(|comparison| **comparison != Comparison::InVain);
        comparison.map(|comparison| *comparison = Comparison::Later).is_some()
    }

    /// Marks a backlog as overflowed after a hint was refused for lack of space or because the target has been down too
    /// long.
    pub(super) fn pass_over(&mut self, cx: &mut Context<'_>, of: Lacking, is_late: bool) {
        let kept = self.kept.entry(of).or_default();
        if !core::mem::replace(&mut kept.everything, true) {
            cx.notice(HintNotice::Everything { home: of.home, is_late });
        }
        if let Some(handoff) = self.handoffs.get_mut(&of.home) {
            handoff.passes_over(of);
        }
        if let Some(comparison) = self.compared.get_mut(&of) {
            *comparison = Comparison::InVain;
        }
        sometimes!(cx, is_late, "hints: a replica has been down longer than the hint age limit");
        sometimes!(cx, !is_late, "hints: a backlog overflows for lack of space");
    }

    /// Marks a backlog as overflowed after a hint write failed. That fact is one of the node's own rows, for which a
    /// full disk reserves space.
    pub(super) fn not_noted(&mut self, cx: &mut Context<'_>, of: Lacking) {
        sometimes!(cx, "hints: writing a hint fails");
        self.pass_over(cx, of, false);
        let token = cx.persist(Owner::Hints, Fact::Hints { of, kept: self.kept[&of] });
        self.at_disk.insert(token, Purpose::Tidy(of));
        self.look_later(cx);
    }

    /// Returns whether a target has been down too long for a new hint. Fallback records are exempt from the age limit.
    pub(super) fn is_late(&self, cx: &Context<'_>, of: Lacking, note: &Note) -> bool {
        note.stands == Stands::AmongData && self.room.is_late(&cx.shared.config, of.home, cx.now.wall)
    }

    /// Returns whether all of a target's hints have been replayed, so that only a comparison can find the rest.
    pub(super) fn waits_for_comparison(&self, of: &Lacking) -> bool {
        matches!(self.compared.get(of), Some(Comparison::Waits(_)))
    }

    /// Takes the overflowed replicas whose hints have been fully replayed since the last call. One that then compares
    /// unequal waits for its regular anti-entropy round: it may have lost a copy, and immediate comparisons would never
    /// end.
    pub(crate) fn take_those_to_compare(&mut self) -> BTreeSet<NodeId> {
        core::mem::take(&mut self.to_compare)
    }

    /// Clears the backlogs of replicas that anti-entropy found equal after their hints had been replayed. `equal` gives
    /// the time of each comparison.
    pub(crate) fn on_equal(&mut self, cx: &mut Context<'_>, equal: &BTreeMap<NodeId, Instant>) {
        let has_all = |(of, comparison): &(&Lacking, &Comparison)| match comparison {
            Comparison::Waits(since) => equal.get(&of.home).is_some_and(|at| at > since),
            Comparison::Later | Comparison::InVain => false,
        };
        let done: Vec<Lacking> = self.compared.iter().filter(has_all).map(|(of, _)| *of).collect();
        for of in done {
            sometimes!(cx, "hints: an overflowed replica is found equal");
            self.lacks_nothing(cx, of);
            if !self.is_kept_for(of.home) {
                cx.notice(HintNotice::Drained { home: of.home });
            }
        }
    }
}

marks! {
    "hints: a replica has been down longer than the hint age limit",
    "hints: an overflowed replica is found equal",
    "hints: writing a hint fails",
    "hints: a backlog overflows for lack of space",
}

//! Homes that were away for too long, or have missed more than there was room for: comparing finds what they lack.
//!
//! They are brought what was noted for them first. Then both compare their copies ([`crate::repair`]) until these are the same; what
//! differs is noted by key meanwhile, as if it had just been missed.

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

/// How a home that may lack anything of a partition comes by it, now that it is there again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Comparison {
    /// It is brought what was noted first.
    Later,
    /// It has all that was noted, since then.
    Waits(Instant),
    /// There was no room for what comparing has found: it is brought everything.
    InVain,
}

impl Hints {
    /// Whether comparing has to find what a home lacks of a partition. If so, what it misses is noted by key again.
    pub(super) fn leaves_to_comparing(&mut self, cx: &Context<'_>, of: Lacking, kept: Kept) -> bool {
        // Who has stood in for homes and is one himself now brings himself what he kept; with himself nobody compares anything.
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

    /// Something is missed by a home that is back: it has to be compared once more, after this. False where it is not compared.
    pub(super) fn compare_again(&mut self, of: Lacking) -> bool {
        let comparison = self.compared.get_mut(&of).filter(|comparison| **comparison != Comparison::InVain);
        comparison.map(|comparison| *comparison = Comparison::Later).is_some()
    }

    /// A home has missed something that is not noted: there was no room, or it has been away for too long.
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
        sometimes!(cx, is_late, "hints: a home is away for too long");
        sometimes!(cx, !is_late, "hints: too many to be noted");
    }

    /// The disk has refused a note. That the home may lack anything is a row of the node's own, for which a full disk keeps room.
    pub(super) fn not_noted(&mut self, cx: &mut Context<'_>, of: Lacking) {
        sometimes!(cx, "hints: a note could not be made durable");
        self.pass_over(cx, of, false);
        let token = cx.persist(Owner::Hints, Fact::Hints { of, kept: self.kept[&of] });
        self.at_disk.insert(token, Purpose::Tidy(of));
        self.look_later(cx);
    }

    /// Whether a home has been away for too long for a note; whoever is there, or only here, is brought it in any case.
    pub(super) fn is_late(&self, cx: &Context<'_>, of: Lacking, note: &Note) -> bool {
        note.stands == Stands::AmongData && self.room.is_late(&cx.shared.config, of.home, cx.now.wall)
    }

    /// Whether all that was noted of a partition was brought, and only comparing can find the rest.
    pub(super) fn waits_for_comparison(&self, of: &Lacking) -> bool {
        matches!(self.compared.get(of), Some(Comparison::Waits(_)))
    }

    /// Homes that may lack anything, and have got all that was noted for them since this was asked last. One that is not found
    /// equal has its turn again like all others: it may have lost a copy, and then comparing at once would never end.
    pub(crate) fn take_those_to_compare(&mut self) -> BTreeSet<NodeId> {
        core::mem::take(&mut self.to_compare)
    }

    /// Homes that hold the same as this node, and when that was looked at: who had all that was noted by then lacks nothing.
    pub(crate) fn on_equal(&mut self, cx: &mut Context<'_>, equal: &BTreeMap<NodeId, Instant>) {
        let has_all = |(of, comparison): &(&Lacking, &Comparison)| match comparison {
            Comparison::Waits(since) => equal.get(&of.home).is_some_and(|at| at > since),
            Comparison::Later | Comparison::InVain => false,
        };
        let done: Vec<Lacking> = self.compared.iter().filter(has_all).map(|(of, _)| *of).collect();
        for of in done {
            sometimes!(cx, "hints: a home that may have lacked anything holds the same");
            self.lacks_nothing(cx, of);
            if !self.is_kept_for(of.home) {
                cx.notice(HintNotice::Drained { home: of.home });
            }
        }
    }
}

marks! {
    "hints: a home is away for too long",
    "hints: a home that may have lacked anything holds the same",
    "hints: a note could not be made durable",
    "hints: too many to be noted",
}

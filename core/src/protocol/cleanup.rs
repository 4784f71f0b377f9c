//! Cleanup: deletes this node's copy of a partition after the partition has moved away.
//!
//! The new replicas have all the data by then, or the move would not have completed. Pending hints for the partition
//! are replayed first, because key-only hints refer to this copy.
//!
//! A leaving member proposes its own removal once it has nothing left. Only it knows which writes it holds as a
//! fallback for unreachable replicas, and it may have the only copy of them. A member that will not come back is not
//! waited for.
//!
//! State: the partitions still to be deleted, and the deletion in flight. After a restart, every changed partition that
//! this node does not replicate is cleared again; clearing an empty one costs almost nothing.

use crate::cluster::Change;
use crate::io::storage_op::{Done, SCAN_BYTES_MAX, Step, StoreError, StoreOp, StoreOutcome};
use crate::io::timers::VacateTimer;
use crate::state::context::{Context, NodeState};
use crate::state::merkle::Place;
use crate::types::chain_update::updates;
use crate::types::coverage::{marks, sometimes};
use crate::types::id::{Owner, StoreToken};
use crate::types::non_empty::Several;
use crate::types::row::RowRange;
use alloc::collections::BTreeSet;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The progress of cleanup on this node.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Vacate {
    left: BTreeSet<Place>,
    busy: Option<(StoreToken, Place)>,
}

impl Vacate {
    pub(crate) fn recover(shared: &NodeState) -> Self {
        let is_others = |place: &Place| shared.cluster.replicas(place.0, place.1).home(shared.me).is_none();
        // Include partitions learned from peers: applying their log entries later does not report them as changed
        // again.
        let left = shared.cluster.changed_places().chain(shared.cluster.learned_places()).filter(is_others).collect();
        Self { left, busy: None }
    }

    pub(crate) fn has_work(&self, shared: &NodeState) -> bool {
        !self.left.is_empty() || shared.cluster.is_leaving(shared.me)
    }

    pub(crate) fn on_reconfigured(&mut self, cx: &mut Context<'_>, partitions: &BTreeSet<Place>) {
        for &place in partitions {
            match cx.shared.cluster.replicas(place.0, place.1).home(cx.shared.me) {
                None => drop(self.left.insert(place)),
                Some(_) => {
                    if self.left.remove(&place) {
                        // Part of the data may already be deleted.
                        cx.shared.hashes.read_anew(place);
                    }
                }
            }
        }
        self.look_later(cx);
    }

    fn look_later(&self, cx: &mut Context<'_>) {
        if self.has_work(cx.shared) && self.busy.is_none() && !cx.shared.timers.is_set(VacateTimer::Look) {
            let at = cx.instant() + cx.shared.config.request_timeout;
            cx.shared.timers.set(VacateTimer::Look, at);
        }
    }

    /// Starts deleting the next partition. `is_needed` returns whether a partition still has hints to replay.
    pub(crate) fn on_timeout(
        &mut self,
        cx: &mut Context<'_>,
        VacateTimer::Look: VacateTimer,
        is_needed: impl Fn(Place) -> bool,
    ) {
        if self.busy.is_none()
            && let Some(&place) = self.left.iter().find(|place| !is_needed(**place))
        {
            self.clear(cx, place, None);
        }
        self.look_later(cx);
    }

    /// Returns the change that removes this node, once it is leaving and has nothing left. `holds_fallback_writes` is
    /// whether it still holds writes as a fallback; a leaving node accepts no new ones.
    pub(crate) fn goes(cx: &mut Context<'_>, stands_in: bool) -> Option<Change> {
        let node = cx.shared.me;
        let has_handed_over = cx.shared.cluster.has_handed_over(node);
        sometimes!(cx, has_handed_over && stands_in, "cleanup: a leaving node still holds fallback writes");
        (has_handed_over && !stands_in).then_some(Change::Remove { node })
    }

    fn clear(&mut self, cx: &mut Context<'_>, place: Place, after: Option<Bytes>) {
        // Range deletions do not update the Merkle hashes, so the partition must be scanned again.
        cx.shared.hashes.read_anew(place);
        let is_first = after.is_none();
        let clear = |range, after| Step::DeleteRange { range, after, bytes_max: SCAN_BYTES_MAX };
        let mut steps = Several::one(clear(RowRange::data(place.0, place.1), after));
        if is_first && cx.shared.cluster.is_chain(place.0) {
            // The update log describes the data rows, so it is deleted with them.
            steps.more.push(clear(updates(place.0, place.1), None));
        }
        let token = cx.store(Owner::Vacate, StoreOp::Apply { steps });
        self.busy = Some((token, place));
        cx.shared.clearing = Some(place);
    }

    pub(crate) fn on_stored(&mut self, cx: &mut Context<'_>, token: StoreToken, outcome: StoreOutcome) {
        let (asked, place) = self.busy.take().expect("each storage operation completes exactly once");
        assert!(asked == token, "only one partition is cleared at a time");
        cx.shared.clearing = None;
        match outcome {
            // The partition has moved back and must not be cleared further. Rows scanned in the meantime may have been
            // deleted.
            _ if !self.left.contains(&place) => {
                sometimes!(cx, "cleanup: a partition moves back while it is being cleared");
                cx.shared.hashes.read_anew(place);
            }
            StoreOutcome::Applied { done: Several { first: Done::Cleared { resume: Some(after) }, .. }, .. } => {
                return self.clear(cx, place, Some(after));
            }
            StoreOutcome::Applied { .. } => {
                sometimes!(cx, "cleanup: a partition that moved away is cleared");
                self.left.remove(&place);
                cx.shared.hashes.read_anew(place);
            }
            // Unreadable rows cannot be deleted; they stay until the disk is replaced.
            StoreOutcome::Failed { error: StoreError::Corrupt } => drop(self.left.remove(&place)),
            // The log was full; the deletion is retried.
            StoreOutcome::Failed { .. } => {}
            StoreOutcome::Found { .. } | StoreOutcome::Scanned { .. } => {
                unreachable!("a range deletion cannot return a read or scan outcome")
            }
        }
        self.look_later(cx);
    }

    pub(crate) fn invariants(&self, shared: &NodeState) {
        let is_woken = || self.busy.is_some() || shared.timers.is_set(VacateTimer::Look);
        assert!(!self.has_work(shared) || is_woken(), "pending cleanup needs a deletion in flight or a timer");
    }
}

marks! {
    "cleanup: a partition moves back while it is being cleared",
    "cleanup: a partition that moved away is cleared",
    "cleanup: a leaving node still holds fallback writes",
}

//! Moving out: what this node kept of a partition goes once others keep it.
//!
//! A tenant who hands back the keys and then clears the flat. The new homes have everything by then, or the move would not be
//! complete ([`crate::refill`]). What was noted here for homes that had missed something is brought to them first: this copy may
//! be the one that the note is about.
//!
//! A member that leaves says itself when nothing is left with it: nobody else knows what it keeps in the place of homes that are
//! away, and perhaps it alone has that. One that will not come back is not waited for.
//!
//! State: partitions that are still to be cleared, and the one that storage is busy with. After a restart every partition is
//! looked at that changes have taken from somebody: to clear what is empty costs next to nothing.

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

/// See the module's page.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Vacate {
    left: BTreeSet<Place>,
    busy: Option<(StoreToken, Place)>,
}

impl Vacate {
    pub(crate) fn recover(shared: &NodeState) -> Self {
        let is_others = |place: &Place| shared.cluster.replicas(place.0, place.1).home(shared.me).is_none();
        // What a peer has told is no news when its change is read later.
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
                        // Some of it may be gone.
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

    /// `is_needed`: something that was noted for a home of the partition is still to be brought.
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

    /// What the cluster is to decide once this node leaves and nothing is left with it. `stands_in`: it keeps writes in the place of
    /// homes; it takes no more of them since it knows that it leaves.
    pub(crate) fn goes(cx: &mut Context<'_>, stands_in: bool) -> Option<Change> {
        let node = cx.shared.me;
        let has_handed_over = cx.shared.cluster.has_handed_over(node);
        sometimes!(cx, has_handed_over && stands_in, "vacate: who leaves keeps something for others yet");
        (has_handed_over && !stands_in).then_some(Change::Remove { node })
    }

    fn clear(&mut self, cx: &mut Context<'_>, place: Place, after: Option<Bytes>) {
        // Deletions are not counted one by one: until it is read again, nothing is known of what is held.
        cx.shared.hashes.read_anew(place);
        let is_first = after.is_none();
        let clear = |range, after| Step::DeleteRange { range, after, bytes_max: SCAN_BYTES_MAX };
        let mut steps = Several::one(clear(RowRange::data(place.0, place.1), after));
        if is_first && cx.shared.cluster.is_chain(place.0) {
            // It says what is among the data.
            steps.more.push(clear(updates(place.0, place.1), None));
        }
        let token = cx.store(Owner::Vacate, StoreOp::Apply { steps });
        self.busy = Some((token, place));
        cx.shared.clearing = Some(place);
    }

    pub(crate) fn on_stored(&mut self, cx: &mut Context<'_>, token: StoreToken, outcome: StoreOutcome) {
        let (asked, place) = self.busy.take().expect("storage ends what was asked for, once");
        assert!(asked == token, "one partition is cleared at a time");
        cx.shared.clearing = None;
        match outcome {
            // It has come back meanwhile, and is not this node's to clear; but what was read of it since may have gone.
            _ if !self.left.contains(&place) => {
                sometimes!(cx, "vacate: a partition comes back while it is cleared");
                cx.shared.hashes.read_anew(place);
            }
            StoreOutcome::Applied { done: Several { first: Done::Cleared { resume: Some(after) }, .. }, .. } => {
                return self.clear(cx, place, Some(after));
            }
            StoreOutcome::Applied { .. } => {
                sometimes!(cx, "vacate: a partition that moved away is cleared");
                self.left.remove(&place);
                cx.shared.hashes.read_anew(place);
            }
            // What cannot be read cannot be counted away: it stays until this disk is replaced.
            StoreOutcome::Failed { error: StoreError::Corrupt } => drop(self.left.remove(&place)),
            // The log had no room just now: it is tried again.
            StoreOutcome::Failed { .. } => {}
            StoreOutcome::Found { .. } | StoreOutcome::Scanned { .. } => unreachable!("a partition was to be cleared"),
        }
        self.look_later(cx);
    }

    pub(crate) fn invariants(&self, shared: &NodeState) {
        let is_woken = || self.busy.is_some() || shared.timers.is_set(VacateTimer::Look);
        assert!(!self.has_work(shared) || is_woken(), "what was left behind is cleared, and who leaves goes");
    }
}

marks! {
    "vacate: a partition comes back while it is cleared",
    "vacate: a partition that moved away is cleared",
    "vacate: who leaves keeps something for others yet",
}

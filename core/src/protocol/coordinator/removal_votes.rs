//! The votes that one removal has collected, and what follows from them. `removal.rs` describes the protocol.

use crate::cluster::quorum::Tally;
use crate::io::effect::Outcome;
use crate::io::message::Replaced;
use crate::types::id::NodeId;
use crate::types::version::{Hlc, Summary};
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// The state of a removal.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Removal {
    /// Whether the replicas vote.
    pub(super) is_exact: bool,
    /// What the last query has found, if that includes a live value.
    pub(super) found: Option<Summary>,
    /// What the deletion has replaced on each replica that has reported it.
    pub(super) replaced: Vec<(NodeId, Replaced)>,
    /// Whether a deletion of this request may have replaced a value, without a majority.
    pub(super) may_have_removed: bool,
}

impl Removal {
    pub(super) fn new(is_exact: bool) -> Self {
        Self { is_exact, ..Self::default() }
    }

    /// Records an acknowledgement. It has no report if the replica does not remember the deletion's first arrival.
    pub(super) fn on_stored(&mut self, from: NodeId, replaced: Option<&Replaced>, is_newest: bool) {
        self.replaced.retain(|(replica, _)| *replica != from);
        self.replaced.extend(replaced.map(|replaced| (from, replaced.clone())));
        self.may_have_removed |= match (&self.found, replaced) {
            (Some(found), Some(replaced)) => replaced.is_value || found.covers(&replaced.summary),
            (Some(_), None) => is_newest,
            (None, _) => false,
        };
    }

    /// Returns the outcome if a delegate has answered `Stored`. Without votes, it was sent a plain delete.
    pub(super) fn outcome_of_stored_forward(&self) -> Outcome {
        if self.is_exact || self.found.is_some() { Outcome::Stored } else { Outcome::Missing }
    }

    /// Returns the values that the deletion may have removed: those that the query has found, and any written since.
    pub(super) fn candidates(&self, now: Hlc) -> impl Iterator<Item = &Summary> {
        let is_live = move |replaced: &&Replaced| {
            replaced.is_value && replaced.summary.expiry().and_then(|expiry| expiry.ends).is_none_or(|ends| ends > now)
        };
        let reported = self.replaced.iter().map(|(_, replaced)| replaced).filter(is_live);
        self.found.iter().chain(reported.map(|replaced| &replaced.summary))
    }

    pub(super) fn has_won(&self, tally: &Tally, now: Hlc) -> bool {
        self.candidates(now).any(|value| {
            let voters = self.replaced.iter().filter(|(_, replaced)| value.covers(&replaced.summary));
            // After a change of the replicas, only a report that was repeated in the new epoch counts.
            tally.is_met_by(voters.map(|(replica, _)| *replica).filter(|voter| tally.acked().any(|it| it == *voter)))
        })
    }
}

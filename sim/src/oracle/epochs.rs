//! No client sees a stale epoch: when homes change, the nodes settle that among themselves, within the request.
//!
//! A home that is asked under another epoch than its own says so. That is a word about the configuration, not about the
//! request: whoever is behind learns, and the phase begins anew. So such a word never ends a request; if an answer
//! leaves the coordinator in the very turn in which it comes, a client is told of a move that is none of its business.
//! What homes say is seen where it arrives, and not believed of the coordinator.
//!
//! State: none.

use super::property::{Judgement, Property, broken, node_name};
use quorate_core::Input;
use quorate_core::io::effect::Outcome;
use quorate_core::io::message::{Body, ReplicaRefusal, ReplicaReply};

/// Whether an input says that a home acts under another epoch than the phase that asked it.
pub(crate) fn tells_of_epochs(input: &Input) -> bool {
    let Input::Message { message, .. } = input else { return false };
    let Body::ReplicaReply(ReplicaReply::Refused { refusal, .. }) = &message.body else { return false };
    matches!(refusal, ReplicaRefusal::StaleEpoch { .. } | ReplicaRefusal::Behind { .. })
}

/// A node answers a call upon such a word.
pub(super) fn answered_for_them(node: usize, outcome: &Outcome) -> Judgement {
    let name = node_name(node);
    broken(Property::NoStaleEpoch, format!("{name} answered {outcome:?} because a home acts under another epoch"))
}

//! Checks that no client sees a stale epoch: when a replica set changes, the nodes resolve the mismatch within the
//! request.
//!
//! A replica that receives a request from another epoch replies with an epoch mismatch. That reply concerns the
//! configuration, not the request: the node that is behind catches up, and the phase restarts. A mismatch must
//! therefore never end a request. If the coordinator answers its client while handling one, it exposes a partition move
//! to the client. The oracle observes the replicas' replies as they arrive, and does not rely on the coordinator's
//! account.
//!
//! This oracle keeps no state.

use crate::oracle::property::{CheckResult, Property, fail_check, node_id_at};
use quorate_core::Input;
use quorate_core::io::effect::Outcome;
use quorate_core::io::message::{Body, ReplicaRefusal, ReplicaReply};

/// Returns whether `input` is a replica's reply that its epoch differs from the request's.
pub(crate) fn is_epoch_mismatch(input: &Input) -> bool {
    let Input::Message { message, .. } = input else { return false };
    let Body::ReplicaReply(ReplicaReply::Refused { refusal, .. }) = &message.body else { return false };
    matches!(refusal, ReplicaRefusal::StaleEpoch { .. } | ReplicaRefusal::Behind { .. })
}

/// Reports that a node answered a client while handling an epoch mismatch.
pub(in crate::oracle) fn report_reply_on_mismatch(node: usize, outcome: &Outcome) -> CheckResult {
    let name = node_id_at(node);
    fail_check(
        Property::NoStaleEpoch,
        format!("{name} answered {outcome:?} to a client because a replica is in another epoch"),
    )
}

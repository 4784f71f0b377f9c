//! The details of inputs and effects that format 1 did not record.

use bytes::Bytes;
use quorate_core::io::effect::{ClientResponse, Outcome, RequestRefusal};
use quorate_core::io::message::{Body, ChainAnswer, ChainMessage, QueryDetail, ReplicaRequest};
use quorate_core::io::storage_op::{Step, StoreOp};
use quorate_core::node::saved;
use quorate_core::types::id::Owner;
use quorate_core::types::non_empty::NonEmpty;
use quorate_core::{Effect, Input, Node};
use serde::Serialize;

/// Gives the completion of a storage operation the owner that awaits it.
pub(in crate::recording) fn restore_owner(input: &mut Input, node: &Node) {
    if let Input::Stored { token, .. } = input {
        *token = saved::awaited_token(node, token.number).unwrap_or(*token);
    }
}

/// Returns as much of an effect as format 1 recorded.
pub(in crate::recording) fn without_details(mut effect: Effect) -> Effect {
    match &mut effect {
        Effect::Send { message, .. } => strip_message(&mut message.body),
        Effect::Reply { response, .. } => strip_response(response),
        Effect::Store { token, op } => {
            token.owner = recorded_owner(token.owner);
            strip_operation(op);
        }
        Effect::Notice(_) => {}
    }
    effect
}

fn strip_message(body: &mut Body) {
    match body {
        Body::Replica(ReplicaRequest::Query { wanted: wanted @ QueryDetail::Metadata, .. }) => {
            *wanted = QueryDetail::Record;
        }
        Body::Chain(ChainMessage::Read { is_for_metadata, .. }) => *is_for_metadata = false,
        Body::Chain(ChainMessage::Answer {
            answer: answer @ (ChainAnswer::ClientEvicted | ChainAnswer::ResultForgotten),
            ..
        }) => *answer = ChainAnswer::Unknown,
        _ => {}
    }
}

fn strip_response(response: &mut ClientResponse) {
    response.ttl_max = None;
    response.outcome = match &response.outcome {
        Outcome::Page(page) => Outcome::Values(NonEmpty::one(encode(page))),
        Outcome::Evaluated { is_applied: true, observation } => Outcome::Changed { before: Some(encode(observation)) },
        Outcome::Evaluated { is_applied: false, observation } => Outcome::Unmet { held: Some(encode(observation)) },
        Outcome::Refused(RequestRefusal::ClientEvicted) => Outcome::Unknown,
        Outcome::Refused(RequestRefusal::InvalidCursor) => Outcome::Refused(RequestRefusal::NoKeyspace),
        _ => return,
    };
}

fn strip_operation(op: &mut StoreOp) {
    match op {
        StoreOp::ReadMetadata { row } => *op = StoreOp::Read { row: row.clone() },
        StoreOp::ScanMetadata { range, after, bytes_max } => {
            *op = StoreOp::Scan { range: *range, after: after.take(), bytes_max: *bytes_max };
        }
        StoreOp::Apply { steps: NonEmpty { first, more } } => {
            for step in [first].into_iter().chain(more) {
                if let Step::Purge { expected, .. } = step {
                    *expected = expected.clone().with_empty_values();
                }
            }
        }
        _ => {}
    }
}

fn recorded_owner(owner: Owner) -> Owner {
    match owner {
        Owner::ChainGc | Owner::ChainValueRepair => Owner::Chain,
        Owner::Scan => Owner::Replica,
        Owner::Backfill | Owner::ValueRepair => Owner::Repair,
        Owner::Gc | Owner::Stream | Owner::PrefixCheck => Owner::Cleanup,
        other => other,
    }
}

fn encode(value: &impl Serialize) -> Bytes {
    postcard::to_vec(value).expect("pages and observations always serialize").into()
}

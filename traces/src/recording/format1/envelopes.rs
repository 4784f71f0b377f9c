//! Opens the values in which format 1 held what cluster version 1 did not have.
//!
//! Those of version 2 are the envelopes that [`quorate_core::stored`] describes. A later value is in a *carrier*: its
//! postcard encoding, in a value that had no other use.
//!
//! | value | carrier |
//! |---|---|
//! | message | a chain `Answer` with a reserved slot |
//! | change | a move of partition 65,535 |
//! | storage step | a put on a reserved fact row |
//! | input | a proposal |

use bytes::Bytes;
use quorate_core::cluster::{Change, ClusterVersion};
use quorate_core::io::input::{Command, KeyRequest, Request};
use quorate_core::io::message::{Body, ChainAnswer, ChainMessage, Message};
use quorate_core::io::storage_op::{Step, StoreOp};
use quorate_core::types::non_empty::NonEmpty;
use quorate_core::types::row::RowKind;
use quorate_core::types::transaction::ChainWrite;
use quorate_core::{Effect, Input, stored};
use serde::Deserialize;
use serde::de::DeserializeOwned;

/// Starts the bytes of every carrier, and is the key of the reserved row.
const MAGIC: &[u8] = b"\x7fQv3";
const CARRIER_SLOT: u32 = u32::MAX - 3;

/// The content of an enveloped proposal. The variants without fields that are not reports stand for real changes.
#[derive(Deserialize)]
enum Proposal {
    Amend,
    Confirm,
    DiskRaised(ClusterVersion),
    Fence,
    DiskFull(bool),
    DiskFailed,
    Carrier(Bytes),
}

pub(super) fn open_input(input: Input) -> Input {
    match input {
        Input::Message { from, message } => Input::Message { from, message: open_message(message) },
        Input::Client { call, request: Request::Key(request) } => {
            Input::Client { call, request: open_request(request) }
        }
        Input::Propose { change } => open_proposal(&change).unwrap_or(Input::Propose { change }),
        other => other,
    }
}

pub(super) fn open_effect(effect: Effect) -> Effect {
    match effect {
        Effect::Send { to, message } => Effect::Send { to, message: open_message(message) },
        Effect::Store { token, op: StoreOp::Apply { steps: NonEmpty { first, more } } } => {
            let steps = NonEmpty { first: open_step(first), more: more.into_iter().map(open_step).collect() };
            Effect::Store { token, op: StoreOp::Apply { steps } }
        }
        other => other,
    }
}

pub(super) fn open_change(change: Change) -> Change {
    enveloped_bytes(&change).and_then(|bytes| open_carrier(&bytes)).unwrap_or(change)
}

fn open_proposal(change: &Change) -> Option<Input> {
    match postcard::from_bytes(&enveloped_bytes(change)?).ok()? {
        Proposal::DiskRaised(version) => Some(Input::DiskVersionRaised(version)),
        Proposal::DiskFull(is_full) => Some(Input::DiskFull(is_full)),
        Proposal::DiskFailed => Some(Input::DiskFailed),
        Proposal::Carrier(bytes) => open_carrier(&bytes),
        Proposal::Amend | Proposal::Confirm | Proposal::Fence => None,
    }
}

fn enveloped_bytes(change: &Change) -> Option<Vec<u8>> {
    let Change::Partitions(steps) = change else { return None };
    stored::enveloped_bytes(steps)
}

fn open_request(request: KeyRequest) -> Request {
    let Command::Attempt(attempt) = &request.command else { return request.into() };
    match stored::open_scan_query(attempt) {
        Some(query) => Request::scan(query, request.consistency, request.timeout),
        None => KeyRequest { command: ChainWrite::from(attempt.clone()).into(), ..request }.into(),
    }
}

fn open_message(message: Message) -> Message {
    let Body::Chain(chain) = message.body else { return message };
    let carried = match &chain {
        ChainMessage::Answer { request, answer: ChainAnswer::Found { value: Some(bytes), .. } }
            if request.slot == CARRIER_SLOT =>
        {
            open_carrier(bytes)
        }
        _ => None,
    };
    Message { body: carried.unwrap_or_else(|| stored::open_chain_message(chain)), ..message }
}

fn open_step(step: Step) -> Step {
    let carried = match &step {
        Step::Put { row, value } if row.range.kind == RowKind::Fact && row.key == MAGIC => open_carrier(value),
        _ => None,
    };
    carried.unwrap_or_else(|| stored::open_step(step))
}

fn open_carrier<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    postcard::from_bytes(bytes.strip_prefix(MAGIC)?).ok()
}

//! Topics: classifies a step once, so that only the oracles that it concerns are called.
//!
//! Most steps handle one message or one timer, and concern two or three of the thirty step oracles. A topic of a protocol
//! covers its messages in both directions, its notices and its storage operations.

use quorate_core::io::effect::Notice;
use quorate_core::io::message::{Body, ConfigLogMessage};
use quorate_core::io::storage_op::{Step, StoreOp};
use quorate_core::types::id::Owner;
use quorate_core::{Effect, Input};

/// A set of the flags below.
pub(super) type Topics = u32;

pub(super) const CHAIN: Topics = 1;
pub(super) const CONFIGURATION: Topics = 1 << 1;
pub(super) const COORDINATOR: Topics = 1 << 2;
pub(super) const DISK: Topics = 1 << 3;
pub(super) const GC: Topics = 1 << 4;
pub(super) const HINTS: Topics = 1 << 5;
pub(super) const IDENTITY: Topics = 1 << 6;
pub(super) const RAFT: Topics = 1 << 7;
pub(super) const REPAIR: Topics = 1 << 8;
pub(super) const REPLICA: Topics = 1 << 9;
pub(super) const SCAN: Topics = 1 << 10;
pub(super) const STREAM: Topics = 1 << 11;
pub(super) const SWIM: Topics = 1 << 12;

/// A client's request, its cancellation or its reply.
pub(super) const CLIENT: Topics = 1 << 13;
/// A notice about the local clock.
pub(super) const CLOCK: Topics = 1 << 14;
/// A connection to a peer is lost, or is back.
pub(super) const CONNECTION: Topics = 1 << 15;
/// The node writes a fact about itself, such as a Raft entry.
pub(super) const FACT: Topics = 1 << 16;
/// SWIM changes the state of a member.
pub(super) const MEMBER_STATE: Topics = 1 << 17;
/// A proposed change, from the host or in a message.
pub(super) const PROPOSAL: Topics = 1 << 18;
/// Any message arrives.
pub(super) const RECEIVED: Topics = 1 << 19;
/// The transport has measured a peer's round trip.
pub(super) const ROUND_TRIP: Topics = 1 << 20;
pub(super) const STORAGE_ERROR: Topics = 1 << 21;
pub(super) const TICK: Topics = 1 << 22;
/// Any write to storage.
pub(super) const WRITE: Topics = 1 << 23;

/// Returns the topics of a step. `input` is `None` for a successful storage result.
pub(super) fn of_step(input: Option<&Input>, effects: &[Effect]) -> Topics {
    effects.iter().fold(input.map_or(0, of_input), |topics, effect| topics | of_effect(effect))
}

fn of_input(input: &Input) -> Topics {
    match input {
        Input::Message { message, .. } => RECEIVED | of_message(&message.body),
        Input::Client { .. } | Input::ClientGone { .. } => CLIENT,
        Input::Committed { .. } => CONFIGURATION,
        Input::Propose { .. } => PROPOSAL | RAFT,
        Input::Stored { .. } => STORAGE_ERROR,
        Input::PeerLost { .. } | Input::PeerBack { .. } | Input::PeerQueue { .. } => CONNECTION,
        Input::Tick => TICK,
        Input::PeerWallClock { .. } => ROUND_TRIP,
        Input::HandOver => RAFT,
        Input::Compare => REPAIR,
        Input::DiskVersionRaised(_)
        | Input::DiskFull(_)
        | Input::DiskFailed
        | Input::ValueDamaged { .. }
        | Input::RowsLost(_)
        | Input::GiveUpLostKeys
        | Input::Stopping => DISK,
    }
}

fn of_effect(effect: &Effect) -> Topics {
    match effect {
        Effect::Send { message, .. } => of_message(&message.body),
        Effect::Reply { .. } => CLIENT,
        Effect::Store { token, op: StoreOp::Apply { steps } } => {
            let has_fact = steps.iter().any(|step| matches!(step, Step::Fact(_)));
            of_owner(token.owner) | WRITE | if has_fact { FACT } else { 0 }
        }
        Effect::Store { token, .. } => of_owner(token.owner),
        Effect::Notice(notice) => of_notice(notice),
    }
}

fn of_message(body: &Body) -> Topics {
    match body {
        Body::Identity(_) => IDENTITY,
        Body::Configuration(_) => CONFIGURATION,
        Body::Replica(_) | Body::ReplicaReply(_) | Body::Region(_) => REPLICA,
        Body::Forward(_) => COORDINATOR,
        Body::Hint(_) => HINTS,
        Body::Repair(_) => REPAIR,
        Body::ConfigLog(ConfigLogMessage::Propose { .. }) => PROPOSAL | RAFT,
        Body::ConfigLog(_) => RAFT,
        Body::Membership(_) => SWIM,
        Body::Chain(_) | Body::Overlap(_) => CHAIN,
        Body::Scan(_) => SCAN,
        Body::Gc(_) => GC,
        Body::Stream(_) => STREAM,
        Body::Disk(_) | Body::RangeRepair(_) => DISK,
        Body::Link(_) => CONNECTION,
    }
}

fn of_notice(notice: &Notice) -> Topics {
    match notice {
        Notice::CoveragePoint(_) => 0,
        Notice::Identity(_) => IDENTITY,
        Notice::Coordinator(_) => COORDINATOR,
        Notice::Configuration(_) => CONFIGURATION,
        Notice::ConfigLog(_) => RAFT,
        Notice::Clock(_) | Notice::ClockRefused { .. } => CLOCK,
        Notice::Hints(_) => HINTS,
        Notice::Membership(_) => MEMBER_STATE | SWIM,
        Notice::Chain(_) => CHAIN,
        Notice::Repair(_) => REPAIR,
    }
}

fn of_owner(owner: Owner) -> Topics {
    match owner {
        Owner::Chain => CHAIN,
        Owner::Configuration => CONFIGURATION,
        Owner::Coordinator => COORDINATOR,
        Owner::Gc | Owner::ChainGc => GC,
        Owner::Hints => HINTS,
        Owner::Identity => IDENTITY,
        Owner::ConfigLog => RAFT,
        Owner::Repair => REPAIR,
        Owner::Replica => REPLICA,
        Owner::Scan => SCAN,
        Owner::Stream => STREAM,
        Owner::Backfill
        | Owner::Expiry
        | Owner::ValueRepair
        | Owner::ChainValueRepair
        | Owner::PrefixCheck
        | Owner::Cleanup
        | Owner::DataLoss
        | Owner::RangeRepair
        | Owner::Host
        | Owner::Timestamps => 0,
    }
}

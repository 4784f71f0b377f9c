//! Refusal oracle: a coordinator turns a request away at once only for a reason that is true.
//!
//! `availability.rs` requires requests to succeed, which it can do only in runs with a single fault. A wrong refusal
//! would look like the effect of a fault in all others.

use super::topics::{CLIENT, CONNECTION, MEMBER_STATE, Topics};
use super::{Check, Subscriber};
use crate::oracle::property::Property::JustifiedRefusal;
use quorate_core::io::effect::{MembershipNotice, Notice, Outcome, Unavailable};
use quorate_core::io::input::{Command, Request};
use quorate_core::io::message::{Body, IdentityMessage};
use quorate_core::types::id::NodeId;
use quorate_core::{Effect, Input};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct RefusalOracle {
    /// The peers that the transport has lost or SWIM has declared dead, and that have been silent since. A rumour that
    /// one is alive says nothing about the link to it.
    unreachable: BTreeSet<NodeId>,
}

impl Subscriber for RefusalOracle {
    const TOPICS: Topics = CLIENT | CONNECTION | MEMBER_STATE;

    fn needs_step(&self, _: &Check<'_>) -> bool {
        !self.unreachable.is_empty()
    }
}

impl RefusalOracle {
    pub(super) fn on_step(&mut self, check: &Check<'_>) {
        match check.input {
            Some(Input::PeerLost { peer }) => drop(self.unreachable.insert(*peer)),
            // A node that asks to join serves no request.
            Some(Input::Message { message, .. })
                if matches!(message.body, Body::Identity(IdentityMessage::AskIn { .. })) => {}
            Some(Input::PeerBack { peer } | Input::Message { from: peer, .. }) => drop(self.unreachable.remove(peer)),
            _ => {}
        }
        for effect in check.effects {
            match effect {
                Effect::Notice(Notice::Membership(MembershipNotice::Down { node })) => {
                    self.unreachable.insert(*node);
                }
                Effect::Reply { response, .. } => self.check_outcome(check, &response.outcome),
                _ => {}
            }
        }
    }

    fn check_outcome(&self, check: &Check<'_>, outcome: &Outcome) {
        let (Some(Input::Client { request: Request::Key(request), .. }), Outcome::Unavailable(reason)) =
            (check.input, outcome)
        else {
            return;
        };
        // A retry may be given the outcome of its first attempt.
        let key = check.keys.iter().position(|info| info.key == request.key).filter(|_| request.id.is_none());
        let Some(replicas) = key.and_then(|key| check.replicas(key)) else { return };
        let is_true = match *reason {
            // After a restart, writes wait until the clock has passed all earlier timestamps.
            Unavailable::Starting if !matches!(request.command, Command::Get { .. }) => return,
            Unavailable::Starting | Unavailable::Blank => !check.is_serving(),
            Unavailable::Silent { have, need } => {
                let is_lost = |node: NodeId| self.unreachable.contains(&node);
                let unusable = replicas.replicas().filter(|slot| is_lost(slot.node) || !slot.counted).count();
                unusable >= usize::from(need.saturating_sub(have)).max(1)
            }
            _ => return,
        };
        check.require(JustifiedRefusal, key, is_true, || {
            format!("refuses a request as {reason:?}, which is not the case")
        });
    }
}

//! Request oracle: how a node treats slow peers, resent writes, late replies to a scan, and future timestamps.

use super::topics::{
    CLIENT, CLOCK, CONFIGURATION, CONNECTION, COORDINATOR, MEMBER_STATE, RECEIVED, REPLICA, ROUND_TRIP, SCAN, Topics,
};
use super::{Check, Subscriber};
use crate::oracle::property::Property::{BoundedLoad, DelegateChoice, JustifiedFallback, JustifiedRefusal, ScanFresh};
use quorate_core::io::effect::{ClockNotice, MembershipNotice, Notice};

use quorate_core::io::message::scan::RowsReply;
use quorate_core::io::message::{
    Body, ForwardMessage, HintTargets, ReplicaRefusal, ReplicaReply, ReplicaRequest, Round, Route, ScanMessage,
};
use quorate_core::types::id::{Epoch, NodeId, Owner, RequestId};

use quorate_core::{Effect, Input};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct RequestOracle {
    /// The writes that have been queued for the disk since its last result.
    queued: Vec<(NodeId, Round)>,
    /// The epoch of each scan's latest request.
    scans: BTreeMap<RequestId, Epoch>,
    /// The node that each forwarded write was last sent to.
    delegates: BTreeMap<RequestId, NodeId>,
    /// The peers that have let a forwarded write be resent, and have sent nothing since.
    slow: BTreeSet<NodeId>,
    /// The peers that have sent a message, and have been neither asked for anything nor doubted since.
    prompt: BTreeSet<NodeId>,
    /// Those peers before the last client's request.
    prompt_at_arrival: BTreeSet<NodeId>,
    /// The peers of which a round trip has taken over a quarter of the request timeout.
    distant: BTreeSet<NodeId>,
    is_clock_untrusted: bool,
}

impl Subscriber for RequestOracle {
    const TOPICS: Topics = CLIENT
        | CLOCK
        | CONFIGURATION
        | CONNECTION
        | COORDINATOR
        | MEMBER_STATE
        | RECEIVED
        | REPLICA
        | ROUND_TRIP
        | SCAN;

    fn needs_step(&self, _: &Check<'_>) -> bool {
        !self.queued.is_empty()
    }
}

impl RequestOracle {
    pub(super) fn on_step(&mut self, check: &Check<'_>) {
        match check.input {
            None | Some(Input::Stored { .. }) => self.queued.clear(),
            Some(Input::Message { from, message }) => self.on_message(check, *from, &message.body),
            Some(Input::Client { .. }) => self.prompt_at_arrival.clone_from(&self.prompt),
            Some(Input::PeerLost { peer }) => drop(self.prompt.remove(peer)),
            Some(Input::PeerBack { peer }) => drop(self.slow.remove(peer)),
            Some(Input::PeerWallClock { peer, within, .. })
                if 4 * within.as_micros() > check.view.config.request_timeout.as_micros() =>
            {
                self.distant.insert(*peer);
            }
            Some(_) => {}
        }
        for effect in check.effects {
            match effect {
                Effect::Notice(notice) => self.on_notice(notice),
                Effect::Send { to, message } => self.on_sent(check, *to, &message.body),
                Effect::Reply { .. } | Effect::Store { .. } => {}
            }
        }
    }

    fn on_message(&mut self, check: &Check<'_>, from: NodeId, body: &Body) {
        self.slow.remove(&from);
        // Only an accepted peer can be chosen, and these messages need no acceptance.
        match body {
            Body::Identity(_) => drop(self.prompt.remove(&from)),
            Body::Membership(_) | Body::ConfigLog(_) => {}
            _ => self.prompt.extend((check.is_admitted_message() && !check.has_forced_recovery).then_some(from)),
        }
        match body {
            // A fallback's copy may name other replicas, and repairs share the phase 0.
            Body::Replica(ReplicaRequest::Store { round, keep_for, route: Route::Direct, .. })
                if keep_for.is_empty()
                    && round.phase > 0
                    && check.storage_ops().any(|(owner, _)| owner == Owner::Replica) =>
            {
                check.require(BoundedLoad, None, !self.queued.contains(&(from, *round)), || {
                    format!("queues a write of {from} again that still waits for its disk")
                });
                self.queued.push((from, *round));
            }
            Body::Scan(ScanMessage::Reply(id, RowsReply::Rows(epoch, _))) if self.scans.get(id) > Some(epoch) => {
                let is_answered = check.effects.iter().any(|effect| matches!(effect, Effect::Reply { .. }));
                check.require(ScanFresh, None, !is_answered, || {
                    format!("ends a page with rows of the old epoch {epoch}")
                });
            }
            _ => {}
        }
    }

    fn on_notice(&mut self, notice: &Notice) {
        match notice {
            Notice::Configuration(_) => self.prompt.clear(),
            Notice::Clock(ClockNotice::Trust { is_trusted, .. }) => self.is_clock_untrusted = !is_trusted,
            Notice::Membership(MembershipNotice::Suspected { node } | MembershipNotice::Down { node }) => {
                self.prompt.remove(node);
            }
            _ => {}
        }
    }

    fn on_sent(&mut self, check: &Check<'_>, to: NodeId, body: &Body) {
        match body {
            Body::Scan(ScanMessage::Request(request)) => drop(self.scans.insert(request.id, request.of.epoch)),
            Body::Replica(request) => {
                if let ReplicaRequest::Store { keep_for, .. } = request {
                    self.check_fallback(check, to, keep_for);
                }
                self.prompt.remove(&to);
            }
            Body::ReplicaReply(ReplicaReply::Refused { refusal: ReplicaRefusal::ClockAhead { .. }, .. }) => {
                check.require(JustifiedRefusal, None, !self.is_clock_untrusted, || {
                    format!("refuses a timestamp of {to} as too high, but does not trust its own clock")
                });
            }
            Body::Forward(ForwardMessage::Write { request, request_id, key, .. }) => {
                match self.delegates.insert(*request, to) {
                    // A retry goes to the node that had the first attempt.
                    None if request == request_id => self.check_delegate(check, to, check.keys.index_of(key.bytes())),
                    Some(earlier) if earlier == to && check.has_run_timers() => drop(self.slow.insert(to)),
                    Some(_) | None => {}
                }
                self.prompt.remove(&to);
            }
            _ => {}
        }
    }

    /// Checks that a write which has just arrived goes to a fallback only if it cannot count on all its replicas.
    fn check_fallback(&self, check: &Check<'_>, fallback: NodeId, keep_for: &HintTargets) {
        if keep_for.is_empty() || !matches!(check.input, Some(Input::Client { .. })) {
            return;
        }
        let is_in_doubt = |node: &NodeId| {
            !self.prompt_at_arrival.contains(node) || check.avoids(*node) || self.distant.contains(node)
        };
        check.require(JustifiedFallback, None, keep_for.iter().any(is_in_doubt), || {
            format!("sends a write to the fallback {fallback}, although {keep_for:?} answer promptly")
        });
    }

    /// Checks the first choice of a replica for a forwarded write. With regions, the distance counts too.
    fn check_delegate(&self, check: &Check<'_>, chosen: NodeId, key: usize) {
        if !self.slow.contains(&chosen) || check.cluster.has_regions() {
            return;
        }
        let mut replicas = check.replicas(key).into_iter().flat_map(|all| all.old_replicas());
        let is_fast = |node: NodeId| !check.avoids(node) && !self.distant.contains(&node);
        let prompt = replicas.find(|slot| slot.counted && self.prompt.contains(&slot.node) && is_fast(slot.node));
        check.require(DelegateChoice, key, prompt.is_none(), || {
            format!("forwards a write to {chosen}, which has not answered the last, instead of {prompt:?}")
        });
    }
}

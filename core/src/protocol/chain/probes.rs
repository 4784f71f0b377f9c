//! Probes of single links: which peers answer this node's chain messages.
//!
//! The transport and SWIM cannot tell. SWIM takes a peer for alive if any node reaches it, and the transport hears from
//! a peer that receives nothing. A peer is *silent* from an unanswered message until its next answer. A silent member
//! of a local chain is probed at every check, until it answers or is excluded.

use super::Chain;
use super::timing::{reply_timeout, transit};
use crate::io::message::{Body, ChainId, ChainMessage};
use crate::state::context::Context;
use crate::types::coverage::sometimes;
use crate::types::id::{NodeId, PartitionRef};
use crate::types::time::{Duration, Instant};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// The confirmation round used for liveness probes. Read rounds start at 1.
pub(super) const PROBE_ROUND: u64 = 0;

/// What this node knows of its link to a peer.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(super) struct Contact {
    /// The time of the last message that showed that the peer receives.
    answered_at: Option<Instant>,
    /// The times of the first and the last unanswered message of the current series.
    silence: Option<(Instant, Instant)>,
    /// Whether a series of messages has gone unanswered, and nothing has been answered since.
    is_suspected: bool,
    probed_at: Option<Instant>,
    /// How long the bytes queued for the peer may delay a probe, at most during the current series.
    transit: Duration,
}

impl Chain {
    pub(super) fn on_peer_answered(&mut self, cx: &Context<'_>, peer: NodeId) {
        let contact = self.contacts.entry(peer).or_default();
        (contact.answered_at, contact.silence, contact.is_suspected) = (Some(cx.instant()), None, false);
    }

    /// Records that a peer has not responded.
    pub(super) fn record_silence(&mut self, cx: &Context<'_>, peer: NodeId) {
        let now = cx.instant();
        self.contacts.entry(peer).or_default().silence.get_or_insert((now, now)).1 = now;
    }

    /// Asks a peer for an answer, unless that was done at this instant or within `interval`.
    pub(super) fn probe(&mut self, cx: &mut Context<'_>, peer: NodeId, chain: ChainId, interval: Duration) {
        let now = cx.instant();
        let contact = self.contacts.entry(peer).or_default();
        if contact.probed_at.is_none_or(|last| now > last && now >= last + interval) {
            contact.probed_at = Some(now);
            cx.send(peer, Body::Chain(ChainMessage::Confirm { of: chain, round: PROBE_ROUND }));
        }
    }

    /// Probes the head when a non-member sends a confirmation request, which is how it reports that the head is silent.
    ///
    /// A replica that wants to rejoin sends one too, and waits until every member answers. A member that has lost its disk
    /// is reachable but never will, and in an idle chain nothing else would notice.
    pub(super) fn on_head_suspected(&mut self, cx: &mut Context<'_>, partition: PartitionRef, from: NodeId) {
        let Some(link) = self.links.get(&partition) else { return };
        if link.members.all().any(|member| member == from) {
            return;
        }

        let chain = link.chain;
        let is_suspect =
            |member: &NodeId| link.members.head() == Some(*member) || !cx.shared.accepted_peers.contains_key(member);
        let suspects: Vec<NodeId> =
            link.members.all().filter(|member| *member != cx.shared.me).filter(is_suspect).collect();
        for suspect in suspects {
            sometimes!(cx, "chain: a non-member suspects the head");
            self.record_silence(cx, suspect);
            cx.send(suspect, Body::Chain(ChainMessage::Confirm { of: chain, round: PROBE_ROUND }));
        }
    }

    /// Probes the silent ones among the members of the local chains, and ends the series that nothing has continued.
    pub(super) fn refresh_contacts(&mut self, cx: &mut Context<'_>, members: &BTreeMap<NodeId, ChainId>, bytes: usize) {
        for (&member, &chain) in members {
            let is_silent = self.contacts.get(&member).is_some_and(|contact| contact.silence.is_some());
            if is_silent || !cx.shared.health.is_reachable(member) {
                self.record_silence(cx, member);
                self.probe(cx, member, chain, Duration::ZERO);
            }
        }
        let (now, resend) = (cx.instant(), cx.shared.config.resend_interval);
        self.contacts.retain(|peer, _| cx.shared.cluster.is_member(*peer));
        for (&peer, contact) in &mut self.contacts {
            let Some((first, last)) = contact.silence else {
                contact.transit = Duration::ZERO;
                continue;
            };
            contact.transit = contact.transit.max(transit(cx, peer, bytes));
            contact.is_suspected |= now >= first + reply_timeout(cx, peer) + contact.transit;
            if now >= last + cx.shared.health.reply_timeout(peer, resend) + resend {
                contact.silence = None;
            }
        }
    }

    /// Forgets all silence, because this node cannot tell how long the others took while it was paused.
    pub(super) fn reset_silence(&mut self) {
        self.contacts.values_mut().for_each(|contact| contact.silence = None);
    }

    pub(super) fn has_silent_peers(&self) -> bool {
        self.contacts.values().any(|contact| contact.silence.is_some())
    }

    /// Returns whether a peer has been silent for `extra` beyond the time after which it counts as failed.
    pub(super) fn has_stayed_silent(&self, cx: &Context<'_>, peer: NodeId, extra: Duration) -> bool {
        let Some(Contact { silence: Some((first, _)), transit, .. }) = self.contacts.get(&peer) else { return false };
        let timeout = cx.shared.config.election_timeout.max(reply_timeout(cx, peer));
        cx.instant() >= *first + timeout + *transit + extra
    }

    /// Returns whether requests should avoid the direct link to a peer.
    pub(super) fn is_suspected(&self, cx: &Context<'_>, peer: NodeId) -> bool {
        !cx.shared.health.is_reachable(peer)
            || peer != cx.shared.me && cx.shared.health.is_link_slow(peer)
            || self.contacts.get(&peer).is_some_and(|contact| contact.is_suspected)
    }

    /// Returns whether a peer has been probed within the last `period`.
    pub(super) fn was_probed(&self, cx: &Context<'_>, peer: NodeId, period: Duration) -> bool {
        self.contacts.get(&peer).and_then(|contact| contact.probed_at).is_some_and(|at| cx.instant() < at + period)
    }

    /// Returns whether a peer has answered within the last `period`.
    pub(super) fn has_answered(&self, cx: &Context<'_>, peer: NodeId, period: Duration) -> bool {
        let answered_at = self.contacts.get(&peer).and_then(|contact| contact.answered_at);
        answered_at.is_some_and(|at| cx.instant() < at + period)
    }
}

//! SWIM failure detection with the Lifeguard extensions. Its view only guides routing; it never affects quorums.
//!
//! In each protocol period a node probes one other member, visiting every member once per round. If the target does not
//! answer in time, it is probed indirectly through a few other members, because the direct path may be what is broken.
//! A target that stays silent becomes a *suspect*, and the suspicion is gossiped. A live suspect refutes it. One that
//! does not refute it before the suspicion timeout is declared *down* until it answers again; down members are probed
//! like all others.
//!
//! Rumours are piggybacked on pings and acks, so the load per node is the same in a cluster of a thousand as in one of
//! five. While there are new rumours, a node also pings a few extra members and a suspect, so that a refutation arrives
//! before the timeout. Pings also carry the sender's applied configuration epoch, so no node lags for long.
//!
//! The suspicion timeout is long while there is only one accuser, which may itself be slow or far away. Each node that
//! hears of a suspicion probes the suspect too, and every independent confirmation shortens the timeout.
//!
//! | file | contents |
//! |---|---|
//! | gossip | the rumour about each member, rumour precedence, and retransmit counts |
//! | mod | probes and suspicion timeouts |
//!
//! A slow node would suspect every other. When a node gets no replies at all, or has to refute a suspicion about
//! itself, it lengthens its own protocol period (Lifeguard's *local health* multiplier).
//!
//! State: the rumour about each member, the current probe, the probes relayed for other nodes, and the local health
//! score.
//!
//! See Das, Gupta and Motivala, *SWIM* (DSN 2002), and Dadgar, Phillips and Currey, *Lifeguard* (arXiv 1707.00788). In
//! memberlist#311, a node stayed dead after a full restart because its new rumour looked stale; here a new boot
//! outranks all earlier ones. As foca#15 shows, down members must be probed, or a partitioned cluster never rejoins.

mod gossip;

use crate::cluster::ClusterState;
use crate::io::effect::MembershipNotice;
use crate::io::message::{Body, MembershipMessage};
use crate::io::timers::MembershipTimer;
use crate::state::context::{Context, NodeState};
use crate::types::coverage::sometimes;
use crate::types::id::{Boot, NodeId};
use crate::types::limits::Limit;
use crate::types::member_state::{MemberState, Rank, Rumour};
use crate::types::time::{Duration, Instant};
use alloc::collections::VecDeque;
use alloc::vec;
use alloc::vec::Vec;
use gossip::{KnownRumour, Rumours, Suspicion};
use serde::{Deserialize, Serialize};

/// Number of members asked to probe an unresponsive target indirectly.
const INDIRECT_PROBES: usize = 3;
/// Number of extra members pinged while there are new rumours. This happens `GOSSIP_ROUNDS_PER_PERIOD` times per
/// period.
const GOSSIP_FANOUT: usize = 2;
const GOSSIP_ROUNDS_PER_PERIOD: u64 = 5;
/// Suspicion timeout in periods per power of ten of the cluster size. The next constants are its minimum, and the
/// factor applied while the suspicion is unconfirmed.
const SUSPICION_PERIODS: u64 = 3;
const SUSPICION_PERIODS_MIN: u64 = 4;
const SUSPICION_MAX_FACTOR: u64 = 6;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Membership {
    rumours: Rumours,
    /// Number of suspicions that this boot has refuted.
    refutations: u32,
    /// Local health score: the protocol period is multiplied by one plus this value. Zero is healthy.
    local_health: u8,
    /// Members still to be probed in this round, taken from the end.
    probe_order: Vec<NodeId>,
    /// Whether the last probe went to a suspect instead of the next member in the round.
    last_probe_was_suspect: bool,
    probe: Option<Probe>,
    /// Sequence number of the last ping sent.
    last_sequence: u64,
    relayed: VecDeque<RelayedProbe>,
}

/// The probe in progress.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Probe {
    target: NodeId,
    number: u64,
    started_at: Instant,
    /// Whether indirect probes were requested.
    is_indirect: bool,
    is_acked: bool,
    /// Whether a relay has confirmed the request for an indirect probe.
    has_relay_reply: bool,
}

/// A ping that this node sent on behalf of another node.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct RelayedProbe {
    number: u64,
    /// The requesting node and its own sequence number for the probe.
    origin: (NodeId, u64),
}

impl Membership {
    /// Returns this node's current rank, which orders the rumours about it.
    fn rank(&self, shared: &NodeState) -> Rank {
        let incarnation = shared
            .cluster
            .admitted_incarnation(shared.me)
            .map_or(ClusterState::BOOTSTRAP_EPOCH, |incarnation| incarnation.admitted);
        Rank { admitted: incarnation, boot: shared.sender.boot, denials: self.refutations }
    }

    fn period(&self, cx: &Context<'_>) -> Duration {
        Duration::from_micros(cx.shared.config.probe_interval.as_micros() * (1 + u64::from(self.local_health)))
    }

    /// Handles a timer. A node that is not serving yet (`is_serving` is false) sends no probes.
    pub(crate) fn on_timeout(&mut self, cx: &mut Context<'_>, timer: MembershipTimer, is_serving: bool) {
        match timer {
            MembershipTimer::Probe if !is_serving || cx.shared.config.probe_interval == Duration::ZERO => {
                let later = cx.instant() + cx.shared.config.probe_timer_interval();
                cx.shared.timers.set(MembershipTimer::Probe, later);
            }
            MembershipTimer::Probe => self.advance_probe(cx),
            MembershipTimer::Suspects => self.expire_suspects(cx),
            MembershipTimer::News if is_serving => self.gossip(cx),
            // A node that is not serving spreads rumours only in its acks.
            MembershipTimer::News => {}
        }
    }

    /// Advances the current probe, and starts the next one when it has finished.
    fn advance_probe(&mut self, cx: &mut Context<'_>) {
        let (now, period) = (cx.instant(), self.period(cx));
        if let Some(Probe { target, number, started_at: began, is_indirect, is_acked, has_relay_reply }) =
            self.probe.clone()
        {
            // The indirect probes get as long as the direct one had. An unanswered probe then ends at once, without
            // waiting for the rest of the period.
            let end = began + if is_acked { period } else { Duration::from_micros(period.as_micros() * 2 / 3) };
            if now < end {
                if !is_acked && !is_indirect {
                    self.request_indirect_probes(cx, target, number);
                }
                return cx.shared.timers.set(MembershipTimer::Probe, end);
            }
            if !is_acked {
                // If no relay replied either, this node may be the faulty one, so it slows down.
                self.update_local_health(cx, has_relay_reply);
                self.suspect(cx, target);
            }
        }
        self.probe = None;
        let Some(next) = self.next_target(cx) else {
            return cx.shared.timers.set(MembershipTimer::Probe, now + period);
        };
        self.last_sequence += 1;
        let number = self.last_sequence;
        let (is_indirect, is_acked, has_relay_reply) = (false, false, false);
        self.probe = Some(Probe { target: next, number, started_at: now, is_indirect, is_acked, has_relay_reply });
        self.send_ping(cx, next, number);
        let third = Duration::from_micros(self.period(cx).as_micros() / 3);
        cx.shared.timers.set(MembershipTimer::Probe, now + third);
    }

    /// Returns the next probe target. Suspects alternate with the regular round, so that many suspects do not delay the
    /// detection of other failures.
    fn next_target(&mut self, cx: &mut Context<'_>) -> Option<NodeId> {
        let suspect = if self.last_probe_was_suspect { None } else { self.rumours.next_suspect() };
        self.last_probe_was_suspect = suspect.is_some();
        suspect.or_else(|| self.next_in_round(cx))
    }

    /// Returns the next member of the round. Each round visits every member once, in random order, except that a member
    /// that the transport has lost goes first. It could otherwise wait for almost two rounds.
    fn next_in_round(&mut self, cx: &mut Context<'_>) -> Option<NodeId> {
        let me = cx.shared.me;
        loop {
            let is_lost = |node: &NodeId| {
                !cx.shared.health.is_reachable(*node) && self.rumours.get(*node).presence == MemberState::Alive
            };
            let lost = self.probe_order.iter().rposition(is_lost);

            match lost.map(|at| self.probe_order.remove(at)).or_else(|| self.probe_order.pop()) {
                Some(node) if cx.shared.cluster.is_member(node) => return Some(node),
                Some(_) => {}
                None => {
                    let others = cx.shared.cluster.members().map(|member| member.id).filter(|&node| node != me);
                    self.probe_order = others.collect();
                    for at in (1..self.probe_order.len()).rev() {
                        let other = cx.random_u64() % (at as u64 + 1);
                        self.probe_order.swap(at, other as usize);
                    }
                    if self.probe_order.is_empty() {
                        return None;
                    }
                }
            }
        }
    }

    /// Sends a ping. Any rumour that accuses the target is included first.
    fn send_ping(&mut self, cx: &mut Context<'_>, node: NodeId, number: u64) {
        let rumours = self.rumours.select_for(cx.shared, node);
        cx.send(node, Body::Membership(MembershipMessage::Ping { number, rumours }));
    }

    fn request_indirect_probes(&mut self, cx: &mut Context<'_>, target: NodeId, number: u64) {
        sometimes!(cx, "membership: a member is probed indirectly");
        self.probe.as_mut().expect("the caller checked that a probe is in progress").is_indirect = true;
        for relay in random_members(cx, INDIRECT_PROBES, Some(target)) {
            cx.send(relay, Body::Membership(MembershipMessage::PingFor { number, node: target }));
        }
    }

    /// Schedules a gossip round to spread new rumours soon.
    fn schedule_gossip(&self, cx: &mut Context<'_>) {
        let interval = cx.shared.config.probe_interval;
        if interval > Duration::ZERO && !cx.shared.timers.is_set(MembershipTimer::News) {
            let soon = Duration::from_micros(interval.as_micros() / GOSSIP_ROUNDS_PER_PERIOD);
            cx.shared.timers.set(MembershipTimer::News, cx.instant() + soon);
        }
    }

    /// Pings a few extra members, only to exchange new rumours. Their acks do not count as answers to a probe.
    fn gossip(&mut self, cx: &mut Context<'_>) {
        if !self.rumours.has_pending() {
            return;
        }
        for other in random_members(cx, GOSSIP_FANOUT, None) {
            self.last_sequence += 1;
            self.send_ping(cx, other, self.last_sequence);
        }
        // Messages can be lost, including the refutation. Ask a suspect directly, or this node would eventually declare
        // it down.
        if let Some(suspect) = self.rumours.next_suspect() {
            self.last_sequence += 1;
            let rumours = vec![self.rumours.rumour_about(cx.shared.me, suspect)];
            cx.send(suspect, Body::Membership(MembershipMessage::Ping { number: self.last_sequence, rumours }));
        }
        self.schedule_gossip(cx);
    }

    pub(crate) fn on_message(&mut self, cx: &mut Context<'_>, from: NodeId, message: MembershipMessage) {
        match message {
            MembershipMessage::Ping { number, rumours } => {
                self.on_rumours(cx, rumours);
                let rumours = self.rumours.select_for(cx.shared, from);
                cx.send(from, Body::Membership(MembershipMessage::Ack { number, rumours }));
            }
            MembershipMessage::PingFor { number, node } => {
                cx.send(from, Body::Membership(MembershipMessage::Asking { number }));
                self.last_sequence += 1;
                if cx.shared.config.limits.is_reached(Limit::RelayedProbes, self.relayed.len()) {
                    self.relayed.pop_front();
                }
                self.relayed.push_back(RelayedProbe { number: self.last_sequence, origin: (from, number) });
                self.send_ping(cx, node, self.last_sequence);
            }
            MembershipMessage::Asking { number } => {
                if let Some(probe) = self.probe.as_mut().filter(|probe| probe.number == number) {
                    probe.has_relay_reply = true;
                }
            }
            MembershipMessage::Ack { number, rumours } => {
                self.on_rumours(cx, rumours);
                if let Some(at) = self.relayed.iter().position(|relayed| relayed.number == number) {
                    let RelayedProbe { origin: (requester, number), .. } =
                        self.relayed.remove(at).expect("the index was just found");
                    let rumours = self.rumours.select_for(cx.shared, requester);
                    return cx.send(requester, Body::Membership(MembershipMessage::Ack { number, rumours }));
                }
                if let Some(probe) = self.probe.as_mut().filter(|probe| probe.number == number && !probe.is_acked) {
                    probe.is_acked = true;
                    sometimes!(cx, probe.is_indirect, "membership: a probe is answered late or indirectly");
                    self.update_local_health(cx, true);
                }
            }
        }
    }

    fn update_local_health(&mut self, cx: &mut Context<'_>, is_success: bool) {
        let before = self.local_health;
        self.local_health = match is_success {
            true => before.saturating_sub(1),
            false => (before + 1).min(cx.shared.config.local_health_max),
        };
        sometimes!(cx, self.local_health > before, "membership: a node's local health worsens");
    }

    fn on_rumours(&mut self, cx: &mut Context<'_>, rumours: Vec<Rumour>) {
        for rumour in rumours {
            if rumour.of == cx.shared.me {
                self.on_rumour_about_self(cx, rumour);
            } else if cx.shared.cluster.is_member(rumour.of) {
                self.apply_rumour(cx, rumour);
            }
        }
    }

    /// Handles a rumour about this node. If it is an accusation, refutes it with a higher rank.
    fn on_rumour_about_self(&mut self, cx: &mut Context<'_>, rumour: Rumour) {
        if rumour.presence == MemberState::Alive {
            return;
        }
        // An accusation of lower rank, such as one about an earlier boot, is already outranked and needs no new
        // refutation.
        if rumour.rank >= self.rank(cx.shared) {
            sometimes!(cx, "membership: a node refutes a suspicion about itself");
            self.refutations = rumour.rank.denials.max(self.refutations).saturating_add(1);
            self.update_local_health(cx, false);
        }
        let rank = self.rank(cx.shared);
        let me = cx.shared.me;
        self.rumours.publish(Rumour { of: me, rank, presence: MemberState::Alive, by: me });
        self.schedule_gossip(cx);
    }

    fn apply_rumour(&mut self, cx: &mut Context<'_>, rumour: Rumour) {
        let Rumour { of, presence, by, .. } = rumour;
        let before = self.rumours.get(of).presence;
        if self.rumours.confirm(rumour) {
            self.schedule_gossip(cx);
            return self.expire_suspects(cx);
        }
        if !self.rumours.learn(rumour) {
            return;
        }
        self.schedule_gossip(cx);
        match presence {
            MemberState::Alive if before == MemberState::Alive => {}
            MemberState::Alive => {
                cx.shared.health.on_declared_alive(of);
                cx.notice(MembershipNotice::Alive { node: of });
            }
            MemberState::Suspect => {
                self.rumours.suspects.insert(of, Suspicion::new(cx.instant(), by));
                cx.notice(MembershipNotice::Suspected { node: of });
                self.expire_suspects(cx);
            }
            MemberState::Down => {
                cx.shared.health.on_declared_down(of, cx.now.monotonic);
                cx.notice(MembershipNotice::Down { node: of });
            }
        }
    }

    /// Suspects `node` after both its direct and indirect probes went unanswered.
    fn suspect(&mut self, cx: &mut Context<'_>, node: NodeId) {
        let KnownRumour { rank, presence, .. } = self.rumours.get(node);
        if presence != MemberState::Down {
            let incarnation = cx
                .shared
                .cluster
                .admitted_incarnation(node)
                .map_or(ClusterState::BOOTSTRAP_EPOCH, |incarnation| incarnation.admitted);
            let boot = cx.shared.accepted_peers.get(&node).map_or(Boot(0), |&(_, boot)| boot);
            let rank = rank.max(Rank { admitted: incarnation, boot, denials: 0 });
            self.apply_rumour(cx, Rumour { of: node, rank, presence: MemberState::Suspect, by: cx.shared.me });
            self.rumours.repeat_suspicion(node);
        }
    }

    /// Declares down every suspect whose timeout has expired, and sets the timer for the next.
    fn expire_suspects(&mut self, cx: &mut Context<'_>) {
        let now = cx.instant();
        while let Some((node, until)) = self.earliest_suspicion_deadline(cx) {
            if now < until {
                return cx.shared.timers.set(MembershipTimer::Suspects, until);
            }
            let KnownRumour { rank, .. } = self.rumours.get(node);
            self.apply_rumour(cx, Rumour { of: node, rank, presence: MemberState::Down, by: cx.shared.me });
        }
    }

    /// Returns the suspect whose timeout expires first, with that deadline. Each confirmation shortens the timeout.
    fn earliest_suspicion_deadline(&self, cx: &Context<'_>) -> Option<(NodeId, Instant)> {
        let thousandths = SUSPICION_PERIODS * gossip::log10_thousandths(cx.shared.cluster.members_len());
        let shortest = self.period(cx).as_micros() * thousandths.max(SUSPICION_PERIODS_MIN * 1_000) / 1_000;
        // A very small cluster has too few members to confirm a suspicion, so use the shortest timeout.
        let is_small = cx.shared.cluster.members_len() <= 2 + gossip::CONFIRMATIONS;
        let until = |suspicion: &Suspicion| {
            let extra_fraction = if is_small { 0 } else { suspicion.extra_time_fraction() };
            suspicion.since
                + Duration::from_micros(shortest + shortest * (SUSPICION_MAX_FACTOR - 1) * extra_fraction / 1_000)
        };
        self.rumours.suspects.iter().map(|(&node, suspicion)| (node, until(suspicion))).min_by_key(|&(_, at)| at)
    }

    pub(crate) fn invariants(&self, shared: &NodeState) {
        let is_enabled = shared.config.probe_interval > Duration::ZERO;
        assert!(
            !is_enabled || shared.timers.is_set(MembershipTimer::Probe),
            "the probe timer must be set while failure detection is enabled"
        );
        let has_suspicion_timer = || shared.timers.is_set(MembershipTimer::Suspects);
        assert!(
            self.rumours.suspects.is_empty() || has_suspicion_timer(),
            "the suspicion timer must be set while there are suspects"
        );
    }
}

/// Returns up to `count` random reachable members, excluding this node and `except`.
fn random_members(cx: &mut Context<'_>, count: usize, except: Option<NodeId>) -> Vec<NodeId> {
    let me = cx.shared.me;
    let is_candidate = |node: &NodeId| *node != me && Some(*node) != except && cx.shared.health.is_reachable(*node);
    let mut others: Vec<NodeId> = cx.shared.cluster.members().map(|member| member.id).filter(is_candidate).collect();
    let mut chosen = Vec::new();
    while chosen.len() < count && !others.is_empty() {
        let at = cx.random_u64() % others.len() as u64;
        chosen.push(others.swap_remove(at as usize));
    }
    chosen
}

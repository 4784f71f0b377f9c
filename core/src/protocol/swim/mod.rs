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
//! | rumours | the rumour about each member, rumour precedence, and retransmit counts |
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
use crate::types::coverage::{Marks, marks, sometimes};
use crate::types::id::{Boot, NodeId};
use crate::types::member_state::{Presence, Rank, Rumour};
use crate::types::time::{Duration, Instant};
use alloc::collections::VecDeque;
use alloc::vec;
use alloc::vec::Vec;
use gossip::{Known, Rumours, Suspicion};
use serde::{Deserialize, Serialize};

/// Number of members asked to probe an unresponsive target indirectly.
const RELAYS: usize = 3;
/// Maximum number of relayed probes that are remembered.
const RELAYED_MAX: usize = 64;
/// Number of extra members pinged while there are new rumours. This happens `GOSSIP_ROUNDS_PER_PERIOD` times per
/// period.
const NEWS_TO: usize = 2;
const NEWS_TIMES: u64 = 5;
/// Suspicion timeout in periods per power of ten of the cluster size. The next constants are its minimum, and the
/// factor applied while the suspicion is unconfirmed.
const SUSPICION_PERIODS: u64 = 3;
const SUSPICION_PERIODS_MIN: u64 = 4;
const SUSPICION_LONGEST: u64 = 6;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Membership {
    rumours: Rumours,
    /// Number of suspicions that this boot has refuted.
    denials: u32,
    /// Local health score: the protocol period is multiplied by one plus this value. Zero is healthy.
    health: u8,
    /// Members still to be probed in this round, taken from the end.
    round: Vec<NodeId>,
    /// Whether the last probe went to a suspect instead of the next member in the round.
    was_suspect: bool,
    probe: Option<Probe>,
    /// Sequence number of the last ping sent.
    asked: u64,
    relayed: VecDeque<Relayed>,
}

/// The probe in progress.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Probe {
    of: NodeId,
    number: u64,
    began: Instant,
    /// Whether indirect probes were requested.
    is_relayed: bool,
    is_answered: bool,
    /// Whether a relay has confirmed the request for an indirect probe.
    is_heard: bool,
}

/// A ping that this node sent on behalf of another node.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Relayed {
    number: u64,
    /// The requesting node and its own sequence number for the probe.
    of: (NodeId, u64),
}

impl Membership {
    /// Returns this node's current rank, which orders the rumours about it.
    fn rank(&self, shared: &NodeState) -> Rank {
        let life = shared.cluster.life(shared.me).map_or(ClusterState::FOUNDED, |life| life.admitted);
        Rank { life, boot: shared.sender.boot, denials: self.denials }
    }

    fn period(&self, cx: &Context<'_>) -> Duration {
        Duration::from_micros(cx.shared.config.probe_interval.as_micros() * (1 + u64::from(self.health)))
    }

    /// Handles a timer. A node that is not serving yet (`is_serving` is false) sends no probes.
    pub(crate) fn on_timeout(&mut self, cx: &mut Context<'_>, timer: MembershipTimer, counts: bool) {
        match timer {
            MembershipTimer::Probe if !counts => {
                let later = cx.instant() + cx.shared.config.probe_interval;
                cx.shared.timers.set(MembershipTimer::Probe, later);
            }
            MembershipTimer::Probe => self.go_on(cx),
            MembershipTimer::Suspects => self.look_at_suspects(cx),
            MembershipTimer::News if counts => self.tell_news(cx),
            // A node that is not serving spreads rumours only in its acks.
            MembershipTimer::News => {}
        }
    }

    /// Advances the current probe, and starts the next one when it has finished.
    fn go_on(&mut self, cx: &mut Context<'_>) {
        let (now, period) = (cx.instant(), self.period(cx));
        if let Some(Probe { of, number, began, is_relayed, is_answered, is_heard }) = self.probe.clone() {
            // The indirect probes get as long as the direct one had. An unanswered probe then ends at once, without
            // waiting for the rest of the period.
            let end = began + if is_answered { period } else { Duration::from_micros(period.as_micros() * 2 / 3) };
            if now < end {
                if !is_answered && !is_relayed {
                    self.ask_others(cx, of, number);
                }
                return cx.shared.timers.set(MembershipTimer::Probe, end);
            }
            if !is_answered {
                // If no relay replied either, this node may be the faulty one, so it slows down.
                self.does_well(cx, is_heard);
                self.suspect(cx, of);
            }
        }
        self.probe = None;
        let Some(next) = self.next(cx) else {
            return cx.shared.timers.set(MembershipTimer::Probe, now + period);
        };
        self.asked += 1;
        let number = self.asked;
        let (is_relayed, is_answered, is_heard) = (false, false, false);
        self.probe = Some(Probe { of: next, number, began: now, is_relayed, is_answered, is_heard });
        self.ask(cx, next, number);
        let third = Duration::from_micros(self.period(cx).as_micros() / 3);
        cx.shared.timers.set(MembershipTimer::Probe, now + third);
    }

    /// Returns the next probe target. Suspects alternate with the regular round, so that many suspects do not delay the
    /// detection of other failures.
    fn next(&mut self, cx: &mut Context<'_>) -> Option<NodeId> {
        let suspect = if self.was_suspect { None } else { self.rumours.next_suspect() };
        self.was_suspect = suspect.is_some();
        suspect.or_else(|| self.next_in_round(cx))
    }

    /// Returns the next member of the round. Each round visits every member once, in random order.
    fn next_in_round(&mut self, cx: &mut Context<'_>) -> Option<NodeId> {
        let me = cx.shared.me;
        loop {
            match self.round.pop() {
                Some(node) if cx.shared.cluster.names(node) => return Some(node),
                Some(_) => {}
                None => {
                    let others = cx.shared.cluster.members().map(|member| member.id).filter(|&node| node != me);
                    self.round = others.collect();
                    for at in (1..self.round.len()).rev() {
                        let other = cx.draw() % (at as u64 + 1);
                        self.round.swap(at, other as usize);
                    }
                    if self.round.is_empty() {
                        return None;
                    }
                }
            }
        }
    }

    /// Sends a ping. Any rumour that accuses the target is included first.
    fn ask(&mut self, cx: &mut Context<'_>, node: NodeId, number: u64) {
        let rumours = self.rumours.pick(cx.shared.me, cx.shared.cluster.members_len(), node);
        cx.send(node, Body::Membership(MembershipMessage::Ping { number, rumours }));
    }

    fn ask_others(&mut self, cx: &mut Context<'_>, of: NodeId, number: u64) {
        sometimes!(cx, "membership: a member is probed indirectly");
        self.probe.as_mut().expect("the caller checked that a probe is in progress").is_relayed = true;
        for relay in some(cx, RELAYS, Some(of)) {
            cx.send(relay, Body::Membership(MembershipMessage::PingFor { number, node: of }));
        }
    }

    /// Schedules a gossip round to spread new rumours soon.
    fn spread_news(&self, cx: &mut Context<'_>) {
        let interval = cx.shared.config.probe_interval;
        if interval > Duration::ZERO && !cx.shared.timers.is_set(MembershipTimer::News) {
            let soon = Duration::from_micros(interval.as_micros() / NEWS_TIMES);
            cx.shared.timers.set(MembershipTimer::News, cx.instant() + soon);
        }
    }

    /// Pings a few extra members, only to exchange new rumours. Their acks do not count as answers to a probe.
    fn tell_news(&mut self, cx: &mut Context<'_>) {
        if !self.rumours.has_news() {
            return;
        }
        for other in some(cx, NEWS_TO, None) {
            self.asked += 1;
            self.ask(cx, other, self.asked);
        }
        // Messages can be lost, including the refutation. Ask a suspect directly, or this node would eventually declare
        // it down.
        if let Some(suspect) = self.rumours.next_suspect() {
            self.asked += 1;
            let rumours = vec![self.rumours.word(cx.shared.me, suspect)];
            cx.send(suspect, Body::Membership(MembershipMessage::Ping { number: self.asked, rumours }));
        }
        self.spread_news(cx);
    }

    pub(crate) fn on_message(&mut self, cx: &mut Context<'_>, from: NodeId, message: MembershipMessage) {
        match message {
            MembershipMessage::Ping { number, rumours } => {
                self.hear(cx, rumours);
                let rumours = self.rumours.pick(cx.shared.me, cx.shared.cluster.members_len(), from);
                cx.send(from, Body::Membership(MembershipMessage::Ack { number, rumours }));
            }
            MembershipMessage::PingFor { number, node } => {
                cx.send(from, Body::Membership(MembershipMessage::Asking { number }));
                self.asked += 1;
                if self.relayed.len() == RELAYED_MAX {
                    self.relayed.pop_front();
                }
                self.relayed.push_back(Relayed { number: self.asked, of: (from, number) });
                self.ask(cx, node, self.asked);
            }
            MembershipMessage::Asking { number } => {
                if let Some(probe) = self.probe.as_mut().filter(|probe| probe.number == number) {
                    probe.is_heard = true;
                }
            }
            MembershipMessage::Ack { number, rumours } => {
                self.hear(cx, rumours);
                if let Some(at) = self.relayed.iter().position(|relayed| relayed.number == number) {
                    let Relayed { of: (asker, number), .. } =
                        self.relayed.remove(at).expect("the index was just found");
                    let rumours = self.rumours.pick(cx.shared.me, cx.shared.cluster.members_len(), asker);
                    return cx.send(asker, Body::Membership(MembershipMessage::Ack { number, rumours }));
                }
                if let Some(probe) = self.probe.as_mut().filter(|probe| probe.number == number && !probe.is_answered) {
                    probe.is_answered = true;
                    sometimes!(cx, probe.is_relayed, "membership: a probe is answered late or indirectly");
                    self.does_well(cx, true);
                }
            }
        }
    }

    fn does_well(&mut self, cx: &mut Context<'_>, well: bool) {
        let before = self.health;
        self.health = match well {
            true => before.saturating_sub(1),
            false => (before + 1).min(cx.shared.config.local_health_max),
        };
        sometimes!(cx, self.health > before, "membership: a node's local health worsens");
    }

    fn hear(&mut self, cx: &mut Context<'_>, rumours: Vec<Rumour>) {
        for rumour in rumours {
            if rumour.of == cx.shared.me {
                self.hear_of_itself(cx, rumour);
            } else if cx.shared.cluster.names(rumour.of) {
                self.learn(cx, rumour);
            }
        }
    }

    /// Handles a rumour about this node. If it is an accusation, refutes it with a higher rank.
    fn hear_of_itself(&mut self, cx: &mut Context<'_>, said: Rumour) {
        if said.presence == Presence::Alive {
            return;
        }
        // An accusation of lower rank, such as one about an earlier boot, is already outranked and needs no new
        // refutation.
        if said.rank >= self.rank(cx.shared) {
            sometimes!(cx, "membership: a node refutes a suspicion about itself");
            self.denials = said.rank.denials.max(self.denials).saturating_add(1);
            self.does_well(cx, false);
        }
        let rank = self.rank(cx.shared);
        let me = cx.shared.me;
        self.rumours.say(Rumour { of: me, rank, presence: Presence::Alive, by: me });
        self.spread_news(cx);
    }

    fn learn(&mut self, cx: &mut Context<'_>, rumour: Rumour) {
        let Rumour { of, presence, by, .. } = rumour;
        let before = self.rumours.of(of).presence;
        if self.rumours.confirm(rumour) {
            self.spread_news(cx);
            return self.look_at_suspects(cx);
        }
        if !self.rumours.learn(rumour) {
            return;
        }
        self.spread_news(cx);
        match presence {
            Presence::Alive if before == Presence::Alive => {}
            Presence::Alive => {
                cx.shared.liveness.found(of, false);
                cx.notice(MembershipNotice::Alive { node: of });
            }
            Presence::Suspect => {
                self.rumours.suspects.insert(of, Suspicion::new(cx.instant(), by));
                cx.notice(MembershipNotice::Suspected { node: of });
                self.look_at_suspects(cx);
            }
            Presence::Down => {
                cx.shared.liveness.found(of, true);
                cx.notice(MembershipNotice::Down { node: of });
            }
        }
    }

    /// Suspects `node` after both its direct and indirect probes went unanswered.
    fn suspect(&mut self, cx: &mut Context<'_>, node: NodeId) {
        let Known { rank, presence, .. } = self.rumours.of(node);
        if presence != Presence::Down {
            let life = cx.shared.cluster.life(node).map_or(ClusterState::FOUNDED, |life| life.admitted);
            let boot = cx.shared.accepted.get(&node).map_or(Boot(0), |&(_, boot)| boot);
            let rank = rank.max(Rank { life, boot, denials: 0 });
            self.learn(cx, Rumour { of: node, rank, presence: Presence::Suspect, by: cx.shared.me });
            self.rumours.still_suspects(node);
        }
    }

    /// Declares down every suspect whose timeout has expired, and sets the timer for the next.
    fn look_at_suspects(&mut self, cx: &mut Context<'_>) {
        let now = cx.instant();
        while let Some((node, until)) = self.first_suspect(cx) {
            if now < until {
                return cx.shared.timers.set(MembershipTimer::Suspects, until);
            }
            let Known { rank, .. } = self.rumours.of(node);
            self.learn(cx, Rumour { of: node, rank, presence: Presence::Down, by: cx.shared.me });
        }
    }

    /// Returns the suspect whose timeout expires first, with that deadline. Each confirmation shortens the timeout.
    fn first_suspect(&self, cx: &Context<'_>) -> Option<(NodeId, Instant)> {
        let thousandths = SUSPICION_PERIODS * gossip::magnitude(cx.shared.cluster.members_len());
        let shortest = self.period(cx).as_micros() * thousandths.max(SUSPICION_PERIODS_MIN * 1_000) / 1_000;
        // A very small cluster has too few members to confirm a suspicion, so use the shortest timeout.
        let is_small = cx.shared.cluster.members_len() <= 2 + gossip::CONFIRMATIONS;
        let until = |suspicion: &Suspicion| {
            let share = if is_small { 0 } else { suspicion.share() };
            suspicion.since + Duration::from_micros(shortest + shortest * (SUSPICION_LONGEST - 1) * share / 1_000)
        };
        self.rumours.suspects.iter().map(|(&node, suspicion)| (node, until(suspicion))).min_by_key(|&(_, at)| at)
    }

    pub(crate) fn invariants(&self, shared: &NodeState) {
        let is_on = shared.config.probe_interval > Duration::ZERO;
        assert!(
            !is_on || shared.timers.is_set(MembershipTimer::Probe),
            "the probe timer must be set while failure detection is enabled"
        );
        let is_watched = || shared.timers.is_set(MembershipTimer::Suspects);
        assert!(
            self.rumours.suspects.is_empty() || is_watched(),
            "the suspicion timer must be set while there are suspects"
        );
    }
}

/// Returns up to `count` random reachable members, excluding this node and `except`.
fn some(cx: &mut Context<'_>, count: usize, but: Option<NodeId>) -> Vec<NodeId> {
    let me = cx.shared.me;
    let there = |node: &NodeId| *node != me && Some(*node) != but && cx.shared.liveness.reachable(*node);
    let mut others: Vec<NodeId> = cx.shared.cluster.members().map(|member| member.id).filter(there).collect();
    let mut chosen = Vec::new();
    while chosen.len() < count && !others.is_empty() {
        let at = cx.draw() % others.len() as u64;
        chosen.push(others.swap_remove(at as usize));
    }
    chosen
}

marks! {
    "membership: a node refutes a suspicion about itself",
    "membership: a node's local health worsens",
    "membership: a probe is answered late or indirectly",
    "membership: a member is probed indirectly",
}

/// The coverage tables of this module.
pub(crate) const TABLES: &[&Marks] = &[&MARKS];

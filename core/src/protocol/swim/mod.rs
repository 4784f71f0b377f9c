//! Who is there, found out by everybody together: a view that steers and never counts.
//!
//! Neighbours who look after each other. In each period a node asks one other whether it is there, everyone once in a round. Who
//! does not answer in time is asked through a few more, since the way to him may be what is broken; and whoever is silent then
//! is *suspected*, and everybody hears of it. A suspect who is there says so, and is believed; one who does not for long enough
//! is *down*, until he speaks again: those who are down are asked like all others.
//!
//! What was found travels on the questions and answers themselves, so a node has as much to do in a cluster of a thousand as in
//! one of five. While there is news it asks a few more, and whoever is suspected, so that a denial overtakes the verdict.
//! Questions tell how far their sender has read the changes of the cluster, too, so nobody stays behind for long.
//!
//! A suspect has long to speak up while one alone accuses him: that one may be slow, or far away. Whoever hears of it asks him
//! itself, and the more get no answer, the less time he has.
//!
//! | file | what it knows |
//! |---|---|
//! | rumours | what is said of whom, which word is newer, and how often it is passed on |
//! | mod | the questions, and for how long a suspect may speak up |
//!
//! A node that is slow itself would suspect everybody. It notices that it gets no answers at all, or has to deny that it is gone,
//! and gives the others more time (*local health*).
//!
//! State: what is known of whom; the question under way; questions asked for others; how well this node does itself.
//!
//! Sources: Das, Gupta, Motivala, *SWIM* (DSN 2002); Dadgar, Phillips, Currey, *Lifeguard* (arXiv 1707.00788). memberlist#311: after
//! all had restarted a node stayed dead, since its new word was taken for an old one: here a boot outranks all before it.
//! foca#15: who is down has to be asked, or a cluster that was cut in two stays so.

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

/// So many others are asked for somebody who does not answer.
const RELAYS: usize = 3;
/// So many questions for others are remembered.
const RELAYED_MAX: usize = 64;
/// While there is news, so many more are asked, so many times in a period.
const NEWS_TO: usize = 2;
const NEWS_TIMES: u64 = 5;
/// Periods that a suspect has for each power of ten of members, and at least; and how many times that if nobody else suspects him.
const SUSPICION_PERIODS: u64 = 3;
const SUSPICION_PERIODS_MIN: u64 = 4;
const SUSPICION_LONGEST: u64 = 6;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Membership {
    rumours: Rumours,
    /// How often this boot has denied that it is gone.
    denials: u32,
    /// How badly this node does itself: others get so many more periods.
    health: u8,
    /// Whom it asks next, the last first.
    round: Vec<NodeId>,
    /// The last question went to a suspect, and not to whose turn it was.
    was_suspect: bool,
    probe: Option<Probe>,
    /// Counts its questions.
    asked: u64,
    relayed: VecDeque<Relayed>,
}

/// The question under way.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Probe {
    of: NodeId,
    number: u64,
    began: Instant,
    /// Others were asked as well.
    is_relayed: bool,
    is_answered: bool,
    /// Some of those others have said that they would.
    is_heard: bool,
}

/// A question that this node asks for another one.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Relayed {
    number: u64,
    /// Whose question it is, and its number there.
    of: (NodeId, u64),
}

impl Membership {
    /// This node as others know it.
    fn rank(&self, shared: &NodeState) -> Rank {
        let life = shared.cluster.life(shared.me).map_or(ClusterState::FOUNDED, |life| life.admitted);
        Rank { life, boot: shared.sender.boot, denials: self.denials }
    }

    fn period(&self, cx: &Context<'_>) -> Duration {
        Duration::from_micros(cx.shared.config.probe_interval.as_micros() * (1 + u64::from(self.health)))
    }

    /// A node that does not count yet asks nobody.
    pub(crate) fn on_timeout(&mut self, cx: &mut Context<'_>, timer: MembershipTimer, counts: bool) {
        match timer {
            MembershipTimer::Probe if !counts => {
                let later = cx.instant() + cx.shared.config.probe_interval;
                cx.shared.timers.set(MembershipTimer::Probe, later);
            }
            MembershipTimer::Probe => self.go_on(cx),
            MembershipTimer::Suspects => self.look_at_suspects(cx),
            MembershipTimer::News if counts => self.tell_news(cx),
            // It tells whoever asks.
            MembershipTimer::News => {}
        }
    }

    /// The question under way was answered, or not; then the next one.
    fn go_on(&mut self, cx: &mut Context<'_>) {
        let (now, period) = (cx.instant(), self.period(cx));
        if let Some(Probe { of, number, began, is_relayed, is_answered, is_heard }) = self.probe.clone() {
            // Others have had as long as he had alone. Who gets no answer has no reason to wait for the next question.
            let end = began + if is_answered { period } else { Duration::from_micros(period.as_micros() * 2 / 3) };
            if now < end {
                if !is_answered && !is_relayed {
                    self.ask_others(cx, of, number);
                }
                return cx.shared.timers.set(MembershipTimer::Probe, end);
            }
            if !is_answered {
                // Who hears nobody at all should not accuse anybody in haste.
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

    /// A suspect, or whose turn it is: by turns, so that many suspects do not hide who else is gone.
    fn next(&mut self, cx: &mut Context<'_>) -> Option<NodeId> {
        let suspect = if self.was_suspect { None } else { self.rumours.next_suspect() };
        self.was_suspect = suspect.is_some();
        suspect.or_else(|| self.next_in_round(cx))
    }

    /// Everybody once in each round, in an order that nobody knows.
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

    /// Whoever is asked hears first what is said of him.
    fn ask(&mut self, cx: &mut Context<'_>, node: NodeId, number: u64) {
        let rumours = self.rumours.pick(cx.shared.me, cx.shared.cluster.members_len(), node);
        cx.send(node, Body::Membership(MembershipMessage::Ping { number, rumours }));
    }

    fn ask_others(&mut self, cx: &mut Context<'_>, of: NodeId, number: u64) {
        sometimes!(cx, "membership: somebody is asked through others");
        self.probe.as_mut().expect("the caller saw it").is_relayed = true;
        for relay in some(cx, RELAYS, Some(of)) {
            cx.send(relay, Body::Membership(MembershipMessage::PingFor { number, node: of }));
        }
    }

    /// There is news: others hear of it soon.
    fn spread_news(&self, cx: &mut Context<'_>) {
        let interval = cx.shared.config.probe_interval;
        if interval > Duration::ZERO && !cx.shared.timers.is_set(MembershipTimer::News) {
            let soon = Duration::from_micros(interval.as_micros() / NEWS_TIMES);
            cx.shared.timers.set(MembershipTimer::News, cx.instant() + soon);
        }
    }

    /// Asks a few more, only to tell them what is new. Their answers tell what is new to them, and are no answers to anything else.
    fn tell_news(&mut self, cx: &mut Context<'_>) {
        if !self.rumours.has_news() {
            return;
        }
        for other in some(cx, NEWS_TO, None) {
            self.asked += 1;
            self.ask(cx, other, self.asked);
        }
        // Words get lost, his denial among them: whoever has not heard it would call him down in the end.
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
                    let Relayed { of: (asker, number), .. } = self.relayed.remove(at).expect("found just now");
                    let rumours = self.rumours.pick(cx.shared.me, cx.shared.cluster.members_len(), asker);
                    return cx.send(asker, Body::Membership(MembershipMessage::Ack { number, rumours }));
                }
                if let Some(probe) = self.probe.as_mut().filter(|probe| probe.number == number && !probe.is_answered) {
                    probe.is_answered = true;
                    sometimes!(cx, probe.is_relayed, "membership: somebody answers late, or through others");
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
        sometimes!(cx, self.health > before, "membership: a node does badly itself");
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

    /// Somebody says that this node is gone: it denies that, above whatever was said.
    fn hear_of_itself(&mut self, cx: &mut Context<'_>, said: Rumour) {
        if said.presence == Presence::Alive {
            return;
        }
        // Of an earlier boot it may be true: then whoever says so has not heard of this one.
        if said.rank >= self.rank(cx.shared) {
            sometimes!(cx, "membership: a node denies that it is gone");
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

    /// This node has heard nothing of somebody, whoever asked.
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

    /// Whoever was suspected for long enough is down.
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

    /// Whose time is over first: the more suspect him, the sooner.
    fn first_suspect(&self, cx: &Context<'_>) -> Option<(NodeId, Instant)> {
        let thousandths = SUSPICION_PERIODS * gossip::magnitude(cx.shared.cluster.members_len());
        let shortest = self.period(cx).as_micros() * thousandths.max(SUSPICION_PERIODS_MIN * 1_000) / 1_000;
        // Nobody can confirm it where there are hardly any others.
        let is_small = cx.shared.cluster.members_len() <= 2 + gossip::CONFIRMATIONS;
        let until = |suspicion: &Suspicion| {
            let share = if is_small { 0 } else { suspicion.share() };
            suspicion.since + Duration::from_micros(shortest + shortest * (SUSPICION_LONGEST - 1) * share / 1_000)
        };
        self.rumours.suspects.iter().map(|(&node, suspicion)| (node, until(suspicion))).min_by_key(|&(_, at)| at)
    }

    pub(crate) fn invariants(&self, shared: &NodeState) {
        let is_on = shared.config.probe_interval > Duration::ZERO;
        assert!(!is_on || shared.timers.is_set(MembershipTimer::Probe), "the next question will come");
        let is_watched = || shared.timers.is_set(MembershipTimer::Suspects);
        assert!(self.rumours.suspects.is_empty() || is_watched(), "no suspect is forgotten");
    }
}

/// So many others that are there, drawn by chance, and not this one.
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
    "membership: a node denies that it is gone",
    "membership: a node does badly itself",
    "membership: somebody answers late, or through others",
    "membership: somebody is asked through others",
}

/// The tables of marks of this folder.
pub(crate) const TABLES: &[&Marks] = &[&MARKS];

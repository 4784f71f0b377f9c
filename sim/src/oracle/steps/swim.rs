//! SWIM oracle: each change in a node's view of a member has its cause, and follows that cause in time.
//!
//! `detection.rs` bounds the time until all members know of a crash, which is possible only on a fast network. These
//! rules need only the messages that one node has sent and received. Times are in microseconds, on its own clock.

use super::recovery::may_be_foreign;
use super::topics::{CONFIGURATION, SWIM, TICK, Topics};
use super::{Check, Subscriber};
use crate::oracle::property::Property::{DetectionBound, NoFlapping};
use quorate_core::Effect;
use quorate_core::io::effect::{MembershipNotice, Notice};
use quorate_core::io::message::{Body, MembershipMessage};
use quorate_core::types::coverage::CoveragePoint;
use quorate_core::types::id::NodeId;
use quorate_core::types::member_state::{MemberState, Rank, Rumour};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The coverage point that announces a longer probe period.
const HEALTH_WORSENS: CoveragePoint = CoveragePoint::named("membership: a node's local health worsens");
/// The shortest suspicion, in probe periods. Above `SMALL_CLUSTER_MAX` members, an unconfirmed one lasts longer.
const SUSPICION_PERIODS: u64 = 4;
const SMALL_CLUSTER_MAX: usize = 5;
const UNCONFIRMED_FACTOR: u64 = 6;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct SwimOracle {
    /// The state of each member that has ever been suspected, and the time since which it has had it.
    states: BTreeMap<NodeId, (MemberState, u64)>,
    /// The newest rumour that the node has accepted about each member.
    rumours: BTreeMap<NodeId, (Rank, MemberState)>,
    /// The target and the time of each recent ping without an ack, by sequence number.
    unanswered: BTreeMap<u64, (NodeId, u64)>,
    /// The sequence number, target and time of an indirect probe that must end in an ack or a suspicion.
    indirect: Option<(u64, NodeId, u64)>,
    /// The last ping, if it was certainly a probe: its sequence number, and the end of its period.
    probe: Option<(u64, u64)>,
    /// An upper bound on the current local health score.
    health: u8,
    /// The highest that the score and the cluster size have been. Running timeouts may still use them.
    health_max: u8,
    members_max: usize,
}

impl Subscriber for SwimOracle {
    const TOPICS: Topics = CONFIGURATION | SWIM | TICK;

    fn needs_step(&self, check: &Check<'_>) -> bool {
        !check.is_serving()
    }
}

impl SwimOracle {
    pub(super) fn on_step(&mut self, check: &Check<'_>) {
        if let Some((from, Body::Membership(body))) = check.received() {
            if let MembershipMessage::Ack { number, .. } = body {
                self.indirect.take_if(|(probe, ..)| probe == number);
            }
            if check.is_from_current_member() && !check.input.is_some_and(|input| may_be_foreign(input, check.cluster))
            {
                self.on_accepted(check, from, body);
            }
        }
        for effect in check.effects {
            match effect {
                Effect::Notice(Notice::Membership(notice)) => self.on_notice(check, notice),
                Effect::Notice(notice) if notice.is_coverage_point(HEALTH_WORSENS) => {
                    self.health = check.view.config.local_health_max.min(self.health + 1);
                    self.health_max = self.health_max.max(self.health);
                    self.probe.iter_mut().for_each(|(_, until)| *until += check.view.config.probe_interval.as_micros());
                }
                Effect::Notice(Notice::Configuration(_)) => self.note_cluster_size(check),
                Effect::Send { to, message } => self.on_sent(check, *to, &message.body),
                _ => {}
            }
        }
        if !check.is_serving() || check.cluster.members_len() < 2 {
            self.probe = None;
        }
        if check.has_run_timers() {
            self.check_probe_period(check);
            self.check_timeouts(check);
        }
    }

    fn on_accepted(&mut self, check: &Check<'_>, from: NodeId, message: &MembershipMessage) {
        let sent_to = |node: NodeId| {
            check.sent().find_map(|(to, body)| match body {
                Body::Membership(message) if to == node => Some(message),
                _ => None,
            })
        };
        match message {
            MembershipMessage::Ack { number, .. } => {
                if self.unanswered.remove(number).is_some() && self.probe.is_some_and(|(probe, _)| probe == *number) {
                    self.health = self.health.saturating_sub(1);
                }
            }
            MembershipMessage::Ping { number, rumours } => {
                let is_about_self = |rumour: &&Rumour| rumour.of == check.id;
                let accusation = rumours.iter().filter(is_about_self).find(|it| it.presence != MemberState::Alive);
                // A node on a stale disk may be accused under a later boot, which it cannot outrank.
                let accusation = accusation.filter(|_| !check.view.is_disk_damaged);
                let is_answered = matches!(sent_to(from), Some(MembershipMessage::Ack { number: answered, rumours })
                    if answered == number
                        && accusation.is_none_or(|old| rumours.iter().filter(is_about_self).any(|new| new.rank > old.rank)));
                check.require(NoFlapping, None, is_answered, || format!("does not answer or refute a ping of {from}"));
            }
            MembershipMessage::PingFor { node, .. } => {
                check.require(NoFlapping, None, sent_to(*node).is_some(), || {
                    format!("does not probe {node} for {from}")
                });
            }
            MembershipMessage::Asking { .. } => {}
        }
        for rumour in rumours_in(message).iter().filter(|it| it.of != check.id && check.cluster.is_member(it.of)) {
            let newest = self.rumours.entry(rumour.of).or_default();
            *newest = (*newest).max((rumour.rank, rumour.presence));
        }
    }

    fn on_sent(&mut self, check: &Check<'_>, to: NodeId, body: &Body) {
        let Body::Membership(message) = body else { return };
        match *message {
            MembershipMessage::Ping { number, .. } => drop(self.unanswered.insert(number, (to, check.now()))),
            MembershipMessage::PingFor { number, node } => {
                self.check_indirect_probe(check, |probe, _| probe != number);
                self.indirect = (self.state(node).0 == MemberState::Alive).then_some((number, node, check.now()));
            }
            MembershipMessage::Ack { .. } | MembershipMessage::Asking { .. } => {}
        }
        for rumour in rumours_in(message) {
            let newest = self.rumours.get(&rumour.of).copied().unwrap_or_default();
            check.require(NoFlapping, None, (rumour.rank, rumour.presence) >= newest, || {
                format!("gossips {rumour:?} after receiving {newest:?}")
            });
        }
    }

    fn on_notice(&mut self, check: &Check<'_>, notice: &MembershipNotice) {
        let (now, period) = (check.now(), check.view.config.probe_interval.as_micros());
        let (member, state, has_evidence) = match *notice {
            MembershipNotice::Alive { node } => (node, MemberState::Alive, false),
            MembershipNotice::Suspected { node } => {
                let has_timed_out = |&(target, at): &(NodeId, u64)| target == node && now - at >= period * 2 / 3;
                (node, MemberState::Suspect, self.unanswered.values().any(has_timed_out))
            }
            MembershipNotice::Down { node } => {
                let (state, since) = self.state(node);
                (node, MemberState::Down, state == MemberState::Suspect && now - since >= SUSPICION_PERIODS * period)
            }
        };
        let is_told = matches!(check.received(), Some((_, Body::Membership(message)))
            if rumours_in(message).iter().any(|rumour| (rumour.of, rumour.presence) == (member, state)));
        check.require(NoFlapping, None, has_evidence || is_told, || {
            format!("considers {member} {state:?}, without a rumour or a timeout that says so")
        });
        self.states.insert(member, (state, now));
        self.indirect.take_if(|(_, target, _)| *target == member);
        self.note_cluster_size(check);
    }

    /// Checks that a probe follows the last one within a period, which each answered probe shortens.
    fn check_probe_period(&mut self, check: &Check<'_>) {
        let mut pings = check.sent().filter_map(|(_, body)| match body {
            Body::Membership(MembershipMessage::Ping { number, rumours }) => Some((*number, rumours)),
            _ => None,
        });
        if let Some((number, rumours)) = pings.next() {
            // Other pings only spread rumours, and are not sent once a ping has found none to carry.
            let period = check.view.config.probe_interval.as_micros() * (1 + u64::from(self.health));
            let is_probe = rumours.is_empty() && pings.next().is_none();
            self.probe = is_probe.then_some((number, check.now() + period));
        } else if let Some((_, until)) = self.probe {
            check.require(DetectionBound, None, check.now() <= until, || {
                format!("is {} µs late with its next probe", check.now() - until)
            });
        }
    }

    fn check_timeouts(&mut self, check: &Check<'_>) {
        let (now, period) =
            (check.now(), check.view.config.probe_interval.as_micros() * (1 + u64::from(self.health_max)));
        self.check_indirect_probe(check, |_, at| now - at > period);
        self.unanswered.retain(|_, (_, at)| now - *at <= period);
        // The timeout grows by just under one period each time that a large cluster doubles.
        let shortest = period * SUSPICION_PERIODS.max(self.members_max.max(1).ilog2().into());
        let longest = shortest * if self.members_max > SMALL_CLUSTER_MAX { UNCONFIRMED_FACTOR } else { 1 };
        for (member, (_, since)) in self.states.iter().filter(|(_, (state, _))| *state == MemberState::Suspect) {
            check.require(DetectionBound, None, now - since <= longest, || {
                format!("has suspected {member} for {} µs without declaring it dead", now - since)
            });
        }
    }

    fn check_indirect_probe(&self, check: &Check<'_>, is_over: impl Fn(u64, u64) -> bool) {
        if let Some((number, target, at)) = self.indirect {
            check.require(DetectionBound, None, !is_over(number, at), || {
                format!("does not suspect {target}, which has answered neither a direct nor an indirect probe")
            });
        }
    }

    fn note_cluster_size(&mut self, check: &Check<'_>) {
        self.members_max = self.members_max.max(check.cluster.members_len());
    }

    fn state(&self, member: NodeId) -> (MemberState, u64) {
        self.states.get(&member).copied().unwrap_or_default()
    }
}

fn rumours_in(message: &MembershipMessage) -> &[Rumour] {
    match message {
        MembershipMessage::Ping { rumours, .. } | MembershipMessage::Ack { rumours, .. } => rumours,
        MembershipMessage::PingFor { .. } | MembershipMessage::Asking { .. } => &[],
    }
}

//! The simulated network: decides the delivery of each message.
//!
//! A message is identified by its link, its kind and its number among the messages of that kind on that link, so a
//! directive for it stays valid when the rest of the run changes. One random word from the link's stream determines its
//! latency and whether it is lost, duplicated, replayed much later or corrupted.
//!
//! *Impairments* are the currently active network faults: rates, partitions and slow links. Partitions are checked both
//! when a message is sent and when it arrives. FIFO links preserve order, like TCP; on other links each message is
//! independent.
//!
//! Per-link state is allocated on first use, so large clusters pay only for the links they use.

mod fate;
mod impairments;

pub(crate) use fate::{Fate, KINDS, Name, kind_of};
pub(crate) use impairments::Impairments;

use crate::rng::{Dice, Purpose, Stream};
use quorate_traces::{Act, Directive, FaultKind, MessageName, NetworkPlan, Scheduler};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Maximum queueing delay in microseconds. A message that would wait longer is dropped, as by a full buffer.
const QUEUE_MAX: u64 = 1_000_000;

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Link {
    stream: Stream,
    counts: Box<[u32]>,
    last_arrival: u64,
    busy_until: u64,
    /// The value of `counts` at the last connection reset.
    broken_at: Box<[u32]>,
}

/// All links between the nodes.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Network {
    nodes: u32,
    seed: u64,
    #[serde(with = "crate::as_json")]
    plan: Arc<NetworkPlan>,
    racks: u32,
    regions: u32,
    held_back: Option<(u32, u64)>,
    links: Vec<Option<Box<Link>>>,
    decided: BTreeMap<Name, (Act, u64)>,
    /// The number of directives that have matched a message.
    pub(crate) matched: u64,
    /// The random drops and duplications of individual messages, if recording is enabled.
    pub(crate) noted: Option<Vec<(Name, Act, u64)>>,
    /// The active network faults.
    pub(crate) impairments: Impairments,
}

impl Network {
    /// Creates the network of a cluster with `nodes` nodes.
    pub(crate) fn new(
        seed: u64,
        nodes: u32,
        (racks, regions): (u32, u32),
        plan: &NetworkPlan,
        scheduler: &Scheduler,
        directives: &[Directive],
    ) -> Self {
        let held_back = match *scheduler {
            Scheduler::DelayBounded { per_million, by } => Some((per_million, by)),
            Scheduler::Latency | Scheduler::Uniform { .. } | Scheduler::Pct { .. } => None,
        };
        let mut network = Self {
            nodes,
            seed,
            plan: Arc::new(plan.clone()),
            racks: racks.max(1),
            regions: regions.max(1),
            held_back,
            links: vec![None; (nodes * nodes) as usize],
            decided: BTreeMap::new(),
            matched: 0,
            noted: None,
            impairments: Impairments::new(nodes),
        };
        directives.iter().for_each(|directive| network.direct(directive));
        network
    }

    /// Adds a directive for a message that has not been sent yet. A kind unknown to this build matches nothing.
    pub(crate) fn direct(&mut self, directive: &Directive) {
        let message = &directive.message;
        let kind = KINDS.iter().position(|&kind| kind == message.kind);
        let ends = message.from.0.checked_sub(1).zip(message.to.0.checked_sub(1));
        if let (Some(kind), Some((from, to))) = (kind, ends) {
            let name = Name { from, to, kind: kind as u8, count: message.count };
            self.decided.insert(name, (directive.act, directive.by.unwrap_or(0)));
        }
    }

    /// Returns whether the message has been sent, even if it was lost.
    pub(crate) fn has_sent(&self, message: &MessageName) -> bool {
        let kind = KINDS.iter().position(|&kind| kind == message.kind);
        let ends = message.from.0.checked_sub(1).zip(message.to.0.checked_sub(1));
        let (Some(kind), Some((from, to))) = (kind, ends) else { return false };
        let link = self.links.get(self.link(from, to) as usize).and_then(Option::as_ref);
        link.is_some_and(|link| link.counts[kind] >= message.count)
    }

    /// Ends all network faults and the scheduler's extra delays. On FIFO links, repeated delays would otherwise prevent
    /// all progress.
    pub(crate) fn heal(&mut self) {
        self.impairments.clear();
        self.held_back = None;
    }

    /// Reseeds the random streams of all links.
    pub(crate) fn reseed(&mut self, seed: u64) {
        self.seed = seed;
        for (index, link) in self.links.iter_mut().enumerate() {
            let (from, to) = (index as u64 / u64::from(self.nodes), index as u64 % u64::from(self.nodes));
            if let Some(link) = link {
                link.stream = Stream::new(seed, Purpose::Link, from << 32 | to);
            }
        }
    }

    /// Sends a message of `bytes` bytes at time `now`, and returns its name and delivery.
    pub(crate) fn send(&mut self, now: u64, from: u32, to: u32, kind: u8, bytes: usize) -> (Name, Fate) {
        let index = from * self.nodes + to;
        let seed = self.seed;
        let link = self.links[index as usize].get_or_insert_with(|| {
            let stream = Stream::new(seed, Purpose::Link, u64::from(from) << 32 | u64::from(to));
            Box::new(Link {
                stream,
                counts: [0; KINDS.len()].into(),
                last_arrival: 0,
                busy_until: 0,
                broken_at: [0; KINDS.len()].into(),
            })
        });
        link.counts[usize::from(kind)] += 1;
        let name = Name { from, to, kind, count: link.counts[usize::from(kind)] };
        // Consume exactly one word per message, regardless of the active faults.
        let mut dice = Dice(link.stream.word());
        let mut at = now + dice.latency(&self.plan.latency).max(1);
        let rack = |node: u32| node % self.racks;
        if rack(from) != rack(to) {
            at += self.plan.rack_penalty;
        }
        if from % self.regions != to % self.regions {
            at += self.plan.region_penalty;
        }
        let impairments = &self.impairments;
        at += impairments.slowed(index);
        if let Some((per_million, by)) = self.held_back
            && dice.chance(per_million)
        {
            at += by;
        }
        let throttle = impairments.throttles.iter().copied().min();
        // A bandwidth of 0 means unlimited.
        let limit = throttle.into_iter().chain(Some(self.plan.bandwidth).filter(|&limit| limit > 0)).min();
        let mut is_full = false;
        if let Some(limit) = limit {
            let sending = bytes as u64 * 1_000_000 / limit.max(1);
            let sent = link.busy_until.max(now) + sending;
            is_full = sent - now > QUEUE_MAX;
            if !is_full {
                link.busy_until = sent;
                at += sent - now;
            }
        }
        let mut fate = Fate { first: Some(at), ..Fate::default() };
        if throttle.is_some() {
            fate.because = Some(FaultKind::Throttle);
        }
        if impairments.slowed(index) > 0 {
            fate.because = Some(FaultKind::SlowLink);
        }
        if is_full {
            fate = Fate { because: fate.because, ..Fate::default() };
        } else {
            impairments.touch(&mut fate, (kind, bytes), &mut dice, now);
        }
        if let Some(noted) = &mut self.noted
            && let Some((act, by)) = decided_by_rates(&fate, at)
        {
            noted.push((name, act, by));
        }
        if let Some(&(act, by)) = self.decided.get(&name) {
            self.matched += 1;
            direct(&mut fate, act, by, at);
        }
        if let Some(kind) = impairments.cut(index) {
            fate = Fate { because: Some(kind), ..Fate::default() };
        }
        if self.plan.fifo
            && let Some(first) = &mut fate.first
        {
            *first = (*first).max(link.last_arrival + 1);
            link.last_arrival = *first;
        }
        (name, fate)
    }

    /// Resets the connection between two nodes. Messages in flight are lost, but replayed duplicates may still arrive.
    pub(crate) fn break_connection(&mut self, a: u32, b: u32) {
        for index in [self.link(a, b), self.link(b, a)] {
            if let Some(link) = &mut self.links[index as usize] {
                link.broken_at.copy_from_slice(&link.counts);
            }
        }
    }

    /// Returns whether the message was sent before the last reset of its connection.
    pub(crate) fn was_broken(&self, name: &Name) -> bool {
        let link = &self.links[self.link(name.from, name.to) as usize];
        link.as_ref().is_some_and(|link| name.count <= link.broken_at[usize::from(name.kind)])
    }

    /// Returns the fault that blocks the message's link at its arrival, if any.
    pub(crate) fn cut_at_arrival(&self, name: &Name) -> Option<FaultKind> {
        self.impairments.cut(name.from * self.nodes + name.to)
    }

    /// Returns whether two nodes are partitioned in either direction.
    pub(crate) fn is_cut(&self, a: u32, b: u32) -> bool {
        [self.link(a, b), self.link(b, a)].into_iter().any(|link| self.impairments.cut(link).is_some())
    }

    /// Returns the index of a link in the per-link tables.
    pub(crate) fn link(&self, from: u32, to: u32) -> u32 {
        from * self.nodes + to
    }
}

/// Converts a random drop or duplication to the equivalent directive.
fn decided_by_rates(fate: &Fate, at: u64) -> Option<(Act, u64)> {
    match (fate.because?, fate.second) {
        (FaultKind::Loss | FaultKind::Filter | FaultKind::Corrupt | FaultKind::LargeLost, _) => Some((Act::Drop, 0)),
        (FaultKind::Duplicate | FaultKind::Replay, Some(second)) => Some((Act::Repeat, second - at)),
        _ => None,
    }
}

fn direct(fate: &mut Fate, act: Act, by: u64, at: u64) {
    match act {
        Act::Drop => *fate = Fate::default(),
        Act::Delay => *fate = Fate { first: Some(at.saturating_add(by)), ..Fate::default() },
        Act::Repeat => *fate = Fate { first: Some(at), second: Some(at.saturating_add(by.max(1))), ..Fate::default() },
        Act::Deliver => *fate = Fate { first: Some(at), ..Fate::default() },
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_traces::Latency;

    fn network(fifo: bool) -> Network {
        let plan = NetworkPlan {
            latency: Latency::Uniform { min: 10, max: 1_000 },
            rack_penalty: 0,
            region_penalty: 0,
            client_latency: Latency::Uniform { min: 1, max: 1 },
            fifo,
            bandwidth: 0,
        };
        let name = "n1>n2/Query#3".parse().unwrap();
        let drop = Directive { message: name, act: Act::Drop, by: None };
        Network::new(7, 3, (1, 1), &plan, &Scheduler::Latency, &[drop])
    }

    #[test]
    fn a_stream_keeps_its_order_and_datagrams_do_not() {
        for fifo in [true, false] {
            let mut network = network(fifo);
            let arrivals: Vec<u64> = (0..50).filter_map(|at| network.send(at, 0, 1, 5, 100).1.first).collect();
            assert_eq!(arrivals.windows(2).all(|pair| pair[0] < pair[1]), fifo);
        }
    }

    #[test]
    fn a_directive_meets_its_message_and_no_other() {
        let mut network = network(false);
        let query = KINDS.iter().position(|kind| *kind == "Query").unwrap() as u8;
        let fates: Vec<bool> = (0..5).map(|at| network.send(at, 0, 1, query, 9).1.first.is_some()).collect();
        assert_eq!(fates, [true, true, false, true, true]);
        assert_eq!(network.matched, 1);
    }

    #[test]
    fn what_is_switched_on_changes_no_other_draw() {
        let (mut calm, mut stormy) = (network(false), network(false));
        stormy.impairments.loss = 500_000;
        let mut lost = 0;
        for at in 0..200 {
            let (quiet, wet) = (calm.send(at, 0, 2, 5, 10).1, stormy.send(at, 0, 2, 5, 10).1);
            match wet.first {
                Some(first) => assert_eq!(quiet.first, Some(first)),
                None => lost += 1,
            }
        }
        assert!((60..140).contains(&lost), "{lost}");
    }
}

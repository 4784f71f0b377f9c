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

mod connections;
mod fate;
mod impairments;

pub(crate) use connections::Outgoing;
pub(crate) use fate::{DeliveryOutcome, KINDS, MessageId, kind_of};
pub(crate) use impairments::Impairments;

use crate::layout::Layout;
use crate::rng::{Purpose, SplitMix, Stream};
use connections::{Connection, Wire};
use quorate_core::io::input::SendQueue;
use quorate_core::io::message::{Body, ChainMessage, OverlapMessage, ReplicaReply, ReplicaRequest};
use quorate_core::wire::Priority;
use quorate_traces::{Act, Directive, FaultKind, MessageDelays, MessageName, NetworkPlan, Plan, Scheduler};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Maximum queueing delay in microseconds. A message that would wait longer is dropped, as by a full buffer.
const QUEUE_DELAY_MAX_MICROS: u64 = 1_000_000;

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Link {
    stream: Stream,
    counts: Box<[u32]>,
    last_arrival: u64,
    busy_until: u64,
    wire: Wire,
    connection: Connection,
    /// The value of `counts` at the last connection reset.
    counts_at_reset: Box<[u32]>,
}

/// All links between the nodes.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Network {
    nodes: u32,
    seed: u64,
    #[serde(with = "crate::as_json")]
    plan: Arc<NetworkPlan>,
    pub(crate) layout: Layout,
    #[serde(with = "crate::as_json")]
    delays: Arc<Option<MessageDelays>>,
    /// The bandwidth between regions, if the links are modelled as the server's connections.
    region_bandwidth: Option<u64>,
    send_queue_bytes: Option<u64>,
    /// If the connections of a machine share one wire: its bandwidth, and the wire of each machine.
    uplinks: Option<(u64, Vec<Wire>)>,
    /// The links whose send queue has a backlog.
    backlogged: BTreeSet<u32>,
    /// Whether a reset or the end of a process is noticed at once.
    pub(crate) has_closing_sockets: bool,
    scheduler_delay: Option<(u32, u64)>,
    links: Vec<Option<Box<Link>>>,
    directives_by_message: BTreeMap<MessageId, (Act, u64)>,
    /// The number of directives that have matched a message.
    pub(crate) matched: u64,
    /// The random drops and duplications of individual messages, if recording is enabled.
    pub(crate) recorded_decisions: Option<Vec<(MessageId, Act, u64)>>,
    /// The active network faults.
    pub(crate) impairments: Impairments,
}

impl Network {
    /// Creates the network of a cluster with `nodes` nodes.
    pub(crate) fn new(
        seed: u64,
        nodes: u32,
        layout: Layout,
        plan: &NetworkPlan,
        scheduler: &Scheduler,
        directives: &[Directive],
    ) -> Self {
        let scheduler_delay = match *scheduler {
            Scheduler::DelayBounded { per_million, by } => Some((per_million, by)),
            Scheduler::Latency | Scheduler::Uniform { .. } | Scheduler::Pct { .. } => None,
        };
        let mut network = Self {
            nodes,
            seed,
            plan: Arc::new(plan.clone()),
            layout,
            delays: Arc::default(),
            region_bandwidth: None,
            send_queue_bytes: None,
            uplinks: None,
            backlogged: BTreeSet::new(),
            has_closing_sockets: false,
            scheduler_delay,
            links: vec![None; (nodes * nodes) as usize],
            directives_by_message: BTreeMap::new(),
            matched: 0,
            recorded_decisions: None,
            impairments: Impairments::new(nodes),
        };
        directives.iter().for_each(|directive| network.add_directive(directive));
        network
    }

    /// Models the links as the server's connections, as far as the plan asks for it.
    pub(crate) fn with_connections(self, plan: &Plan) -> Self {
        Self {
            region_bandwidth: plan.realistic.map(|it| it.region_bandwidth),
            send_queue_bytes: plan.send_queue_bytes,
            uplinks: plan.uplink_bandwidth.map(|bandwidth| (bandwidth, vec![Wire::default(); self.nodes as usize])),
            has_closing_sockets: plan.has_closing_sockets,
            ..self
        }
    }

    pub(crate) fn with_delays(self, delays: Option<MessageDelays>) -> Self {
        Self { delays: Arc::new(delays), ..self }
    }

    /// Returns the extra delay that an experiment gives a message. It holds up no other message.
    pub(crate) fn class_delay(&self, name: &MessageId, body: &Body) -> u64 {
        let Some(delays) = &*self.delays else { return 0 };
        let quantiles = match body {
            Body::Replica(ReplicaRequest::Store { .. })
            | Body::Chain(ChainMessage::Append { .. })
            | Body::Overlap(OverlapMessage::Prepare { .. }) => &delays.write,
            Body::ReplicaReply(ReplicaReply::Stored { .. } | ReplicaReply::Deleted { .. })
            | Body::Chain(ChainMessage::Committed { .. }) => &delays.ack,
            Body::Replica(ReplicaRequest::Query { .. }) | Body::Chain(ChainMessage::Read { .. }) => &delays.read,
            Body::ReplicaReply(ReplicaReply::Found { .. }) | Body::Chain(ChainMessage::Answer { .. }) => {
                &delays.response
            }
            _ => return 0,
        };
        let message =
            u64::from(self.link(name.from, name.to)) << 40 | u64::from(name.kind) << 32 | u64::from(name.count);
        quantiles.at(SplitMix(SplitMix(self.seed).next_u64() ^ SplitMix(message).next_u64()).below(1_000_000) as u32)
    }

    pub(crate) fn has_connections(&self) -> bool {
        self.region_bandwidth.is_some()
    }

    /// Returns the round trip of a heartbeat between two nodes. It overtakes all but one frame on each uplink.
    pub(crate) fn round_trip(&self, now: u64, a: u32, b: u32) -> u64 {
        let mut rng = SplitMix(SplitMix(self.seed ^ u64::from(self.link(a, b))).next_u64() ^ now);
        let latencies = rng.latency(&self.plan.latency) + rng.latency(&self.plan.latency);
        let wait = |(bandwidth, wires): &(u64, Vec<Wire>)| {
            [a, b].map(|node| wires[node as usize].next_start(now, Priority::Control, *bandwidth) - now).iter().sum()
        };
        latencies + 2 * self.penalty(a, b) + self.extra_round_trip(a, b) + self.uplinks.as_ref().map_or(0, wait)
    }

    /// Returns the next report that is due of one of a node's send queues, with the peer.
    pub(crate) fn next_queue_report(&mut self, now: u64, node: u32) -> Option<(u32, SendQueue)> {
        let own = self.link(node, 0)..self.link(node + 1, 0);
        let mut report = None;
        self.backlogged.retain(|index| {
            let connection = &mut self.links[*index as usize].as_mut().expect("the link has been used").connection;
            if report.is_none() && own.contains(index) {
                report = connection.report(now).map(|queue| (index - own.start, queue));
            }
            connection.has_backlog()
        });
        report
    }

    /// Forgets the send queues of a node's last process.
    pub(crate) fn on_process_started(&mut self, node: u32) {
        let own = self.link(node, 0) as usize..self.link(node + 1, 0) as usize;
        self.links[own].iter_mut().flatten().for_each(|link| link.connection.clear_backlog());
    }

    /// Returns what faults add to the round trip between two nodes.
    pub(crate) fn extra_round_trip(&self, a: u32, b: u32) -> u64 {
        self.impairments.extra_latency(self.link(a, b)) + self.impairments.extra_latency(self.link(b, a))
    }

    /// Returns the extra latency between the racks and regions of two nodes.
    fn penalty(&self, from: u32, to: u32) -> u64 {
        let is_other_rack = self.plan.rack_penalty > 0 && self.layout.rack(from) != self.layout.rack(to);
        let between_racks = if is_other_rack { self.plan.rack_penalty } else { 0 };
        between_racks + self.layout.region_penalty(from, to, self.plan.region_penalty)
    }

    /// Adds a directive for a message that has not been sent yet. A kind unknown to this build matches nothing.
    pub(crate) fn add_directive(&mut self, directive: &Directive) {
        let message = &directive.message;
        let kind = KINDS.iter().position(|&kind| kind == message.kind);
        let endpoints = message.from.0.checked_sub(1).zip(message.to.0.checked_sub(1));
        if let (Some(kind), Some((from, to))) = (kind, endpoints) {
            let name = MessageId { from, to, kind: kind as u8, count: message.count };
            self.directives_by_message.insert(name, (directive.act, directive.by.unwrap_or(0)));
        }
    }

    /// Returns whether the message has been sent, even if it was lost.
    pub(crate) fn has_sent(&self, message: &MessageName) -> bool {
        let kind = KINDS.iter().position(|&kind| kind == message.kind);
        let endpoints = message.from.0.checked_sub(1).zip(message.to.0.checked_sub(1));
        let (Some(kind), Some((from, to))) = (kind, endpoints) else { return false };
        let link = self.links.get(self.link(from, to) as usize).and_then(Option::as_ref);
        link.is_some_and(|link| link.counts[kind] >= message.count)
    }

    /// Ends all network faults and the scheduler's extra delays. On FIFO links, repeated delays would otherwise prevent
    /// all progress.
    pub(crate) fn heal(&mut self) {
        self.impairments.clear();
        (self.send_queue_bytes, self.uplinks) = (None, None);
        (self.scheduler_delay, self.delays) = (None, Arc::default());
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

    /// Sends a message at time `now`, and returns its name and delivery.
    pub(crate) fn send(
        &mut self,
        now: u64,
        from: u32,
        to: u32,
        kind: u8,
        message @ Outgoing { bytes, .. }: Outgoing,
    ) -> (MessageId, DeliveryOutcome) {
        let index = from * self.nodes + to;
        let (seed, penalty) = (self.seed, self.penalty(from, to));
        let link = self.links[index as usize].get_or_insert_with(|| {
            let stream = Stream::new(seed, Purpose::Link, u64::from(from) << 32 | u64::from(to));
            Box::new(Link {
                stream,
                counts: [0; KINDS.len()].into(),
                last_arrival: 0,
                busy_until: 0,
                wire: Wire::default(),
                connection: Connection::default(),
                counts_at_reset: [0; KINDS.len()].into(),
            })
        });
        link.counts[usize::from(kind)] += 1;
        let name = MessageId { from, to, kind, count: link.counts[usize::from(kind)] };
        // Consume exactly one word per message, regardless of the active faults.
        let mut rng = SplitMix(link.stream.next_u64());
        let mut at = now + rng.latency(&self.plan.latency).max(1);
        at += penalty;
        let impairments = &self.impairments;
        at += impairments.extra_latency(index);
        if let Some((per_million, by)) = self.scheduler_delay
            && rng.with_probability_ppm(per_million)
        {
            at += by;
        }
        let throttle = impairments.throttles.iter().copied().min();
        // A bandwidth of 0 means unlimited.
        let limit = throttle.into_iter().chain(Some(self.plan.bandwidth).filter(|&limit| limit > 0)).min();
        let mut is_full = false;
        if let Some(between_regions) = self.region_bandwidth {
            let is_remote = self.layout.region(from) != self.layout.region(to);
            let limit = limit.into_iter().chain(Some(between_regions).filter(|&limit| is_remote && limit > 0)).min();
            let (wire, limit) = match &mut self.uplinks {
                Some((bandwidth, wires)) => (&mut wires[from as usize], limit.unwrap_or(u64::MAX).min(*bandwidth)),
                None => (&mut link.wire, limit.unwrap_or(0)),
            };
            is_full = self.send_queue_bytes.is_some_and(|max| wire.queued_bytes(now, limit) > max);
            if !is_full && impairments.blocking_fault(index).is_none() {
                match wire.push(now, message, limit) {
                    Some(span) => at = link.connection.push(now, message, span, at - now),
                    None => is_full = true,
                }
            }
            self.backlogged.extend(link.connection.has_backlog().then_some(index));
        } else if let Some(limit) = limit {
            let sending = bytes as u64 * 1_000_000 / limit.max(1);
            let sent = link.busy_until.max(now) + sending;
            is_full = sent - now > QUEUE_DELAY_MAX_MICROS;
            if !is_full {
                link.busy_until = sent;
                at += sent - now;
            }
        }
        let mut delivery = DeliveryOutcome { first: Some(at), ..DeliveryOutcome::default() };
        if throttle.is_some() {
            delivery.cause = Some(FaultKind::Throttle);
        }
        if impairments.extra_latency(index) > 0 {
            delivery.cause = Some(FaultKind::SlowLink);
        }
        if is_full {
            delivery = DeliveryOutcome {
                cause: delivery.cause.or(self.send_queue_bytes.and(Some(FaultKind::Throttle))),
                ..DeliveryOutcome::default()
            };
        } else {
            impairments.apply(&mut delivery, (kind, bytes), &mut rng, now);
        }
        if let Some(recorded_decisions) = &mut self.recorded_decisions
            && let Some((act, by)) = equivalent_directive(&delivery, at)
        {
            recorded_decisions.push((name, act, by));
        }
        if let Some(&(act, by)) = self.directives_by_message.get(&name) {
            self.matched += 1;
            apply_directive(&mut delivery, act, by, at);
        }
        if let Some(kind) = impairments.blocking_fault(index) {
            delivery = DeliveryOutcome { cause: Some(kind), ..DeliveryOutcome::default() };
        }
        if self.plan.fifo
            && self.region_bandwidth.is_none()
            && let Some(first) = &mut delivery.first
        {
            *first = (*first).max(link.last_arrival + 1);
            link.last_arrival = *first;
        }
        (name, delivery)
    }

    /// Resets the connection between two nodes. Messages in flight are lost, but replayed duplicates may still arrive.
    pub(crate) fn reset_connection(&mut self, a: u32, b: u32) {
        for index in [self.link(a, b), self.link(b, a)] {
            if let Some(link) = &mut self.links[index as usize] {
                link.counts_at_reset.copy_from_slice(&link.counts);
            }
        }
    }

    /// Returns the time at which `to` reads the end of a connection that `from` closes now. It follows the data on an
    /// ordered link.
    pub(crate) fn close_arrival(&self, now: u64, from: u32, to: u32) -> u64 {
        let link = self.links[self.link(from, to) as usize].as_ref();
        let drained_at = link.map_or(0, |link| link.last_arrival.max(link.connection.drained_at()));
        drained_at.max(now + self.penalty(from, to)) + 1
    }

    /// Returns whether the message was sent before the last reset of its connection.
    pub(crate) fn was_sent_before_reset(&self, name: &MessageId) -> bool {
        let link = &self.links[self.link(name.from, name.to) as usize];
        link.as_ref().is_some_and(|link| name.count <= link.counts_at_reset[usize::from(name.kind)])
    }

    /// Returns the fault that blocks the message's link at its arrival, if any.
    pub(crate) fn partition_at_arrival(&self, name: &MessageId) -> Option<FaultKind> {
        self.impairments.blocking_fault(name.from * self.nodes + name.to)
    }

    /// Returns whether two nodes are partitioned in either direction.
    pub(crate) fn is_partitioned(&self, a: u32, b: u32) -> bool {
        [self.link(a, b), self.link(b, a)].into_iter().any(|link| self.impairments.blocking_fault(link).is_some())
    }

    /// Returns the index of a link in the per-link tables.
    pub(crate) fn link(&self, from: u32, to: u32) -> u32 {
        from * self.nodes + to
    }
}

/// Converts a random drop or duplication to the equivalent directive.
fn equivalent_directive(delivery: &DeliveryOutcome, at: u64) -> Option<(Act, u64)> {
    match (delivery.cause?, delivery.second) {
        (FaultKind::Loss | FaultKind::Filter | FaultKind::Corrupt | FaultKind::LargeLost, _) => Some((Act::Drop, 0)),
        (FaultKind::Duplicate | FaultKind::Replay, Some(second)) => Some((Act::Repeat, second - at)),
        _ => None,
    }
}

fn apply_directive(delivery: &mut DeliveryOutcome, act: Act, by: u64, at: u64) {
    match act {
        Act::Drop => *delivery = DeliveryOutcome::default(),
        Act::Delay => *delivery = DeliveryOutcome { first: Some(at.saturating_add(by)), ..DeliveryOutcome::default() },
        Act::Repeat => {
            *delivery = DeliveryOutcome {
                first: Some(at),
                second: Some(at.saturating_add(by.max(1))),
                ..DeliveryOutcome::default()
            }
        }
        Act::Deliver => *delivery = DeliveryOutcome { first: Some(at), ..DeliveryOutcome::default() },
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_traces::Latency;

    fn small(bytes: usize) -> Outgoing {
        Outgoing { bytes, priority: Priority::Small, lifetime: None }
    }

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
        Network::new(7, 3, Layout::in_turn(1, 1), &plan, &Scheduler::Latency, &[drop])
    }

    #[test]
    fn only_fifo_links_preserve_order() {
        for fifo in [true, false] {
            let mut network = network(fifo);
            let arrivals: Vec<u64> = (0..50).filter_map(|at| network.send(at, 0, 1, 5, small(100)).1.first).collect();
            assert_eq!(arrivals.array_windows().all(|[a, b]| a < b), fifo);
        }
    }

    #[test]
    fn directive_affects_only_its_message() {
        let mut network = network(false);
        let query = KINDS.iter().position(|kind| *kind == "Query").unwrap() as u8;
        let delivered: Vec<bool> = (0..5).map(|at| network.send(at, 0, 1, query, small(9)).1.first.is_some()).collect();
        assert_eq!(delivered, [true, true, false, true, true]);
        assert_eq!(network.matched, 1);
    }

    #[test]
    fn enabling_loss_does_not_change_latencies() {
        let (mut healthy, mut lossy) = (network(false), network(false));
        lossy.impairments.loss = 500_000;
        let mut lost = 0;
        for at in 0..200 {
            let (without_loss, with_loss) =
                (healthy.send(at, 0, 2, 5, small(10)).1, lossy.send(at, 0, 2, 5, small(10)).1);
            match with_loss.first {
                Some(first) => assert_eq!(without_loss.first, Some(first)),
                None => lost += 1,
            }
        }
        assert!((60..140).contains(&lost), "{lost}");
    }
}

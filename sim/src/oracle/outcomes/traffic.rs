//! Traffic oracle: after all faults have healed, replicas converge without a message storm, and an idle cluster sends
//! no more messages than necessary.
//!
//! The budgets are derived from the configured intervals. Each periodic protocol has its own budget; with a shared one,
//! a frequent protocol could hide another that sends ten times too much.

use crate::exemption::Exemption;
use crate::oracle::property::{CheckResult, Excusable, Property, fail_check};
use quorate_core::io::message::{ChainKind, ConfigLogKind, DiskKind, Kind, StreamKind};
use quorate_core::types::keyspace::Versions;
use quorate_traces::{Latency, Shape, Timeouts};
use serde::{Deserialize, Serialize};

/// The number of heartbeats per election timeout, and of renewals per lease.
const HEARTBEATS_PER_TIMEOUT: u64 = 3;
/// The maximum number of Raft voters.
const VOTERS_MAX: u64 = 7;
/// The messages that one late reply may cause: indirect probes through three other members, with their replies.
const MESSAGES_PER_LATE_REPLY: u64 = 15;
/// A message is late if it takes longer than the interval divided by this: a reply is due after a third of the
/// interval, and the request took as long.
const LATE_DIVISOR: u64 = 6;
/// The messages per node that a new leader causes: its first entry and the entries queued behind it, each with a reply.
const MESSAGES_PER_NEW_LEADER: u64 = 12;
/// The messages per voter that a candidate causes: a pre-vote and a vote request, each with a reply.
const MESSAGES_PER_CANDIDACY: u64 = 4;
/// The extra messages for contacting a node that does not know the sender yet: its refusal, the introduction and the
/// confirmation.
const MESSAGES_PER_INTRODUCTION: u64 = 3;
/// The factor by which periodic traffic may grow during healing, due to indirect probes and pending gossip.
const HEALING_FACTOR: u64 = 5;
/// The number of probe periods after healing in which old suspicions and their refutations may still be gossiped. A
/// member with pending gossip contacts three others five times per period and gets replies
/// (`MESSAGES_PER_GOSSIP_PERIOD`).
const GOSSIP_PERIODS: u64 = 3;
const MESSAGES_PER_GOSSIP_PERIOD: u64 = 30;
/// The election timeouts for which a member that has stalled is still accused, and the reports per request timeout.
const ACCUSATION_TIMEOUTS: u64 = 100;
const REPORTS_PER_TIMEOUT: u64 = 4;
/// The number of client requests that may stay open long after healing.
const OPEN_REQUESTS_MAX: u64 = 3;
/// The average size allowed for a message that carries no values, in bytes.
const AVERAGE_MESSAGE_BYTES: u64 = 200;

/// The periodic protocols, in the order of their counters in [`MessageCounts`].
const PERIODIC_PROTOCOLS: [&str; 6] =
    ["membership", "repair", "the config log", "leases", "elections", "health reports"];

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct TrafficOracle {
    nodes: u64,
    keys: u64,
    /// The intervals of the periodic protocols, in microseconds; 0 if a protocol is disabled.
    probe: u64,
    repair: u64,
    election: u64,
    lease: u64,
    resend: u64,
    request: u64,
    /// Whether the network's own round trips can exceed a quarter of the request timeout, so that a link counts as slow.
    has_slow_links: bool,
    /// The number of partitions for which a node may be retrying requests at once.
    partitions: u64,
    /// The budget of control messages after a lost disk has been rebuilt. For each partition of each of two groups,
    /// each node may request a final comparison, receive the reply, and report completion.
    rebuild_messages: u64,
}

/// Counts of the messages sent in some period.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MessageCounts {
    /// The messages of each periodic protocol.
    periodic: [u64; PERIODIC_PROTOCOLS.len()],
    /// The number and total bytes of the messages that transfer data between members. The bytes include streams' batches.
    transfers: (u64, u64),
    /// All other messages: those that a request waits for, or that change a node's data.
    others: u64,
    /// Those of `others` that belong to streams.
    streams: u64,
    /// Messages that were slow enough to trigger indirect probes.
    late: u64,
    /// The bytes of all messages except data transfers.
    bytes: u64,
}

impl MessageCounts {
    /// Counts a message of `bytes` bytes that takes `latency` to arrive, if it arrives.
    pub(crate) fn add(&mut self, kind: Kind, bytes: usize, latency: u64, timeout: &Timeouts) {
        let shortest_interval = [timeout.probe, timeout.election].into_iter().filter(|&interval| interval > 0).min();
        self.late += u64::from(shortest_interval.is_some_and(|interval| latency > interval / LATE_DIVISOR));
        if matches!(kind, Kind::Hint(_) | Kind::Chain(ChainKind::Fetch | ChainKind::Rows)) {
            self.transfers = (self.transfers.0 + 1, self.transfers.1 + bytes as u64);
            return;
        }
        self.streams += u64::from(matches!(kind, Kind::Stream(_)));
        let protocol = match kind {
            Kind::Membership(_) => Some(0),
            Kind::Repair(_) if kind.is_background() => Some(1),
            Kind::ConfigLog(ConfigLogKind::Heartbeat | ConfigLogKind::Heard) => Some(2),
            Kind::ConfigLog(ConfigLogKind::AskLease | ConfigLogKind::Lease) => Some(3),
            Kind::ConfigLog(ConfigLogKind::RequestVote | ConfigLogKind::Vote) => Some(4),
            Kind::Disk(DiskKind::Space) => Some(5),
            _ => None,
        };
        *protocol.map_or(&mut self.others, |at: usize| &mut self.periodic[at]) += 1;
        let has_values = kind == Kind::Stream(StreamKind::Batch);
        *(if has_values { &mut self.transfers.1 } else { &mut self.bytes }) += bytes as u64;
    }

    /// Returns the traffic since the counts `before`.
    pub(crate) fn since(self, before: Self) -> Self {
        let Self { periodic, transfers, others, streams, late, bytes } = before;
        Self {
            periodic: std::array::from_fn(|at| self.periodic[at] - periodic[at]),
            transfers: (self.transfers.0 - transfers.0, self.transfers.1 - transfers.1),
            others: self.others - others,
            streams: self.streams - streams,
            late: self.late - late,
            bytes: self.bytes - bytes,
        }
    }

    fn messages(self) -> u64 {
        self.others + self.transfers.0 + self.periodic.iter().sum::<u64>()
    }
}

impl TrafficOracle {
    pub(crate) fn new(nodes: usize, keys: usize, Shape { cluster, timeouts: timeout, net, .. }: &Shape) -> Self {
        // A returning node rejoins the chain of each partition separately.
        let has_chains = cluster.keyspaces.iter().any(|space| space.mode.rules().versions == Versions::Head);
        let partitions = if has_chains { cluster.partitions.into() } else { 1 };
        let &Timeouts { probe, repair, election, resend, request, .. } = timeout;
        let lease = crate::node_settings::shortest_lease(timeout);
        let (nodes, keys, rebuild_messages) =
            (nodes as u64, keys as u64, 6 * nodes as u64 * u64::from(cluster.partitions));
        let latency = match net.latency {
            Latency::Uniform { max, .. } => max,
            Latency::Exponential { min, mean: added } | Latency::HeavyTail { min, unit: added, .. } => min + added,
        };
        let has_slow_links = 2 * (latency + net.rack_penalty) > request / 4;
        Self {
            nodes,
            keys,
            probe,
            repair,
            election,
            lease,
            resend,
            request,
            has_slow_links,
            partitions,
            rebuild_messages,
        }
    }

    /// Returns each periodic protocol's budget for `span` microseconds: twice its expected requests and replies.
    fn periodic_budgets(&self, span: u64) -> [u64; PERIODIC_PROTOCOLS.len()] {
        let each = |interval: u64, times: u64| span.checked_div(interval).map_or(0, |rounds| 4 * times * (rounds + 1));
        let heartbeats = HEARTBEATS_PER_TIMEOUT * (self.nodes.min(VOTERS_MAX) - 1);
        let (probes, compares) = (each(self.probe, self.nodes), each(self.repair, self.nodes));
        // If messages are slow, several voters may be candidates at once and repeatedly, each at most twice per
        // election timeout.
        let voters = self.nodes.min(VOTERS_MAX);
        let candidacies = (2 * span)
            .checked_div(self.election)
            .map_or(0, |times| MESSAGES_PER_CANDIDACY * voters * (voters - 1) * (times + 1));
        [
            probes,
            compares,
            each(self.election, heartbeats),
            each(self.lease, HEARTBEATS_PER_TIMEOUT * self.nodes),
            candidacies,
            each(self.request / REPORTS_PER_TIMEOUT, self.nodes * (self.nodes - 1) / 2),
        ]
    }

    /// Checks the traffic of an idle period of `span` microseconds that began `healed` microseconds after healing.
    /// `comparisons` is the number of those that the simulator had requested and that were unfinished at its start.
    pub(crate) fn check_idle(
        &self,
        span: u64,
        healed: u64,
        sent: MessageCounts,
        was_rebuilt: bool,
        comparisons: u64,
    ) -> CheckResult {
        let check = |may_report| self.check_budgets(span, healed, sent, was_rebuilt, comparisons, may_report);
        // One that is excused must not hide another.
        check(true)?;

        let may_be_accused = healed <= ACCUSATION_TIMEOUTS * self.election + self.request;
        check(may_be_accused).excused_by(Exemption::SlowNetwork, self.has_slow_links)
    }

    /// Compares an idle period's traffic with the budgets, which include health reports only if nodes `may_report`.
    fn check_budgets(
        &self,
        span: u64,
        healed: u64,
        sent: MessageCounts,
        was_rebuilt: bool,
        comparisons: u64,
        may_report: bool,
    ) -> CheckResult {
        // A node that started late is still being introduced to its peers, and an election may happen just then.
        let elected = if self.election > 0 { MESSAGES_PER_NEW_LEADER * self.nodes } else { 0 };
        let slack = self.nodes * (self.nodes + 2) + elected + MESSAGES_PER_LATE_REPLY * sent.late;
        let mut allowed = self.periodic_budgets(span);
        let gossip_time = (GOSSIP_PERIODS * self.probe).saturating_sub(healed).min(span);
        allowed[0] += (MESSAGES_PER_GOSSIP_PERIOD * self.nodes * gossip_time).checked_div(self.probe).unwrap_or(0);
        if !may_report {
            allowed[5] = 0;
        }
        // Equal replicas exchange one request and one reply.
        allowed[1] += 2 * comparisons;
        // A newly admitted node requests all its partitions at once, possibly from a peer that does not know it yet.
        let introductions =
            if was_rebuilt { MESSAGES_PER_INTRODUCTION * sent.transfers.0.min(self.rebuild_messages) } else { 0 };
        let streamed = if was_rebuilt { sent.streams.min(self.rebuild_messages) } else { 0 };
        let limit = slack + introductions + streamed + allowed.iter().sum::<u64>();
        let periodic = PERIODIC_PROTOCOLS.into_iter().zip(sent.periodic.into_iter().zip(allowed));
        // Only a new or rebuilt replica may still receive the end of its data, whose size depends on the values.
        let (messages, bytes) = sent.transfers;
        let transfers = if was_rebuilt { (messages, self.rebuild_messages) } else { (messages, 0) };
        let bytes = if was_rebuilt { sent.bytes } else { sent.bytes + bytes };
        let others = [
            ("other messages", (sent.others, introductions + streamed)),
            ("data transfers", transfers),
            ("bytes", (bytes, limit * AVERAGE_MESSAGE_BYTES)),
        ];
        let actual = periodic.chain(others);
        for (category, (actual, allowed)) in actual {
            if actual > allowed + slack {
                let message = format!(
                    "the cluster is idle, but in {span} µs the count for {category} reached {actual}; the limit is {}",
                    allowed + slack
                );
                return fail_check(Property::TrafficAtRest, message);
            }
        }
        Ok(())
    }

    /// Checks the traffic during the `span` microseconds from healing to quiescence.
    pub(crate) fn check_convergence(&self, span: u64, ops: u64, sent: MessageCounts) -> CheckResult {
        let repair_budget = self.nodes * self.nodes * (40 + 20 * self.keys + 10 * ops);
        // Besides the nodes' own retries, client requests are retried until they end.
        let retries = self.nodes * self.nodes * self.partitions + 2 * self.nodes * ops.min(OPEN_REQUESTS_MAX);
        let periodic = HEALING_FACTOR * self.periodic_budgets(span).iter().sum::<u64>();
        let (messages, limit) = (sent.messages(), repair_budget + periodic + retries * span / self.resend.max(1));
        if messages <= limit {
            return Ok(());
        }
        let message = format!("{messages} messages were sent between healing and convergence; the limit is {limit}");
        fail_check(Property::NoStorm, message)
    }
}

//! Traffic oracle: after all faults have healed, replicas converge without a message storm, and an idle cluster sends
//! no more messages than necessary.
//!
//! The budgets are derived from the configured intervals. Each periodic protocol has its own budget; with a shared one,
//! a frequent protocol could hide another that sends ten times too much.

use super::property::{Judgement, Property, broken};
use quorate_core::io::message::{ChainKind, ConfigLogKind, Kind};
use quorate_core::types::keyspace::Versions;
use quorate_traces::{Cluster, Patience};
use serde::{Deserialize, Serialize};

/// The number of heartbeats per election timeout, and of renewals per lease.
const BEATS: u64 = 3;
/// The maximum number of Raft voters.
const VOTERS_MAX: u64 = 7;
/// The messages that one late reply may cause: indirect probes through three other members, with their replies.
const OF_LATE: u64 = 15;
/// A message is late if it takes longer than the interval divided by this: a reply is due after a third of the
/// interval, and the request took as long.
const LATE: u64 = 6;
/// The messages per node that a new leader causes: its first entry and the entries queued behind it, each with a reply.
const ELECTED: u64 = 12;
/// The messages per voter that a candidate causes: a pre-vote and a vote request, each with a reply.
const STANDS: u64 = 4;
/// The extra messages for contacting a node that does not know the sender yet: its refusal, the introduction and the
/// confirmation.
const OF_STRANGER: u64 = 3;
/// The factor by which periodic traffic may grow during healing, due to indirect probes and pending gossip.
const HEALING: u64 = 5;
/// The number of probe periods after healing in which old suspicions and their refutations may still be gossiped. A
/// member with pending gossip contacts three others five times per period and gets replies
/// (`MESSAGES_PER_GOSSIP_PERIOD`).
const NEWS_PERIODS: u64 = 3;
const OF_NEWS: u64 = 30;
/// The number of client requests that may stay open long after healing.
const OPEN: u64 = 3;
/// The average size allowed for a message that carries no values, in bytes.
const BYTES: u64 = 200;

/// The periodic protocols, in the order of their counters in [`Sent`].
const TALKERS: [&str; 5] = ["membership", "repair", "the config log", "leases", "elections"];

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Traffic {
    nodes: u64,
    keys: u64,
    /// The intervals of the periodic protocols, in microseconds; 0 if a protocol is disabled.
    probe: u64,
    repair: u64,
    election: u64,
    lease: u64,
    resend: u64,
    /// The number of partitions for which a node may be retrying requests at once.
    partitions: u64,
    /// The budget of control messages after a lost disk has been rebuilt. For each partition of each of two groups,
    /// each node may request a final comparison, receive the reply, and report completion.
    notes: u64,
}

/// Counts of the messages sent in some period.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Sent {
    /// The messages of each periodic protocol.
    talk: [u64; TALKERS.len()],
    /// The number and total bytes of the messages that transfer data between members.
    brought: (u64, u64),
    /// All other messages: those that a request waits for, or that change a node's data.
    others: u64,
    /// Messages that were slow enough to trigger indirect probes.
    late: u64,
    /// The bytes of all messages except data transfers.
    bytes: u64,
}

impl Sent {
    /// Counts a message of `bytes` bytes that takes `latency` to arrive, if it arrives.
    pub(crate) fn add(&mut self, kind: Kind, bytes: usize, takes: u64, patience: &Patience) {
        let hasty = [patience.probe, patience.election].into_iter().filter(|&asks| asks > 0).min();
        self.late += u64::from(hasty.is_some_and(|asks| takes > asks / LATE));
        if matches!(kind, Kind::Hint(_) | Kind::Chain(ChainKind::Fetch | ChainKind::Rows)) {
            self.brought = (self.brought.0 + 1, self.brought.1 + bytes as u64);
            return;
        }
        let talker = match kind {
            Kind::Membership(_) => Some(0),
            Kind::Repair(_) if kind.is_background() => Some(1),
            Kind::ConfigLog(ConfigLogKind::Heartbeat | ConfigLogKind::Heard) => Some(2),
            Kind::ConfigLog(ConfigLogKind::AskLease | ConfigLogKind::Lease) => Some(3),
            Kind::ConfigLog(ConfigLogKind::RequestVote | ConfigLogKind::Vote) => Some(4),
            _ => None,
        };
        *talker.map_or(&mut self.others, |at: usize| &mut self.talk[at]) += 1;
        self.bytes += bytes as u64;
    }

    /// Returns the traffic since the counts `before`.
    pub(crate) fn since(self, before: Self) -> Self {
        let Self { talk, brought, others, late, bytes } = before;
        Self {
            talk: std::array::from_fn(|at| self.talk[at] - talk[at]),
            brought: (self.brought.0 - brought.0, self.brought.1 - brought.1),
            others: self.others - others,
            late: self.late - late,
            bytes: self.bytes - bytes,
        }
    }

    fn messages(self) -> u64 {
        self.others + self.brought.0 + self.talk.iter().sum::<u64>()
    }
}

impl Traffic {
    pub(crate) fn new(nodes: usize, keys: usize, cluster: &Cluster, patience: &Patience) -> Self {
        // A returning node rejoins the chain of each partition separately.
        let has_chains = cluster.keyspaces.iter().any(|space| space.mode.rules().versions == Versions::Head);
        let partitions = if has_chains { cluster.partitions.into() } else { 1 };
        let &Patience { probe, repair, election, resend, .. } = patience;
        let lease = crate::node_settings::shortest_lease(patience);
        let (nodes, keys, notes) = (nodes as u64, keys as u64, 6 * nodes as u64 * u64::from(cluster.partitions));
        Self { nodes, keys, probe, repair, election, lease, resend, partitions, notes }
    }

    /// Returns each periodic protocol's budget for `span` microseconds: twice its expected requests and replies.
    fn periodic(&self, span: u64) -> [u64; TALKERS.len()] {
        let each = |interval: u64, times: u64| span.checked_div(interval).map_or(0, |asked| 4 * times * (asked + 1));
        let beats = BEATS * (self.nodes.min(VOTERS_MAX) - 1);
        let (probes, compares) = (each(self.probe, self.nodes), each(self.repair, self.nodes));
        // If messages are slow, several voters may be candidates at once and repeatedly, each at most twice per
        // election timeout.
        let voters = self.nodes.min(VOTERS_MAX);
        let stands =
            (2 * span).checked_div(self.election).map_or(0, |times| STANDS * voters * (voters - 1) * (times + 1));
        [probes, compares, each(self.election, beats), each(self.lease, BEATS * self.nodes), stands]
    }

    /// Checks the traffic of an idle period of `span` microseconds that began `healed` microseconds after healing.
    pub(crate) fn rested(&self, span: u64, healed: u64, sent: Sent, refilled: bool) -> Judgement {
        // A node that started late is still being introduced to its peers, and an election may happen just then.
        let elected = if self.election > 0 { ELECTED * self.nodes } else { 0 };
        let more = self.nodes * (self.nodes + 2) + elected + OF_LATE * sent.late;
        let mut allowed = self.periodic(span);
        let with_news = (NEWS_PERIODS * self.probe).saturating_sub(healed).min(span);
        allowed[0] += (OF_NEWS * self.nodes * with_news).checked_div(self.probe).unwrap_or(0);
        // A newly admitted node requests all its partitions at once, possibly from a peer that does not know it yet.
        let introductions = if refilled { OF_STRANGER * sent.brought.0.min(self.notes) } else { 0 };
        let most = more + introductions + allowed.iter().sum::<u64>();
        let talk = TALKERS.into_iter().zip(sent.talk.into_iter().zip(allowed));
        // Only a new or rebuilt replica may still receive the end of its data, whose size depends on the values.
        let (messages, bytes) = sent.brought;
        let copies = if refilled { (messages, self.notes) } else { (messages, 0) };
        let bytes = if refilled { sent.bytes } else { sent.bytes + bytes };
        let others = [
            ("other messages", (sent.others, introductions)),
            ("data transfers", copies),
            ("bytes", (bytes, most * BYTES)),
        ];
        let said = talk.chain(others);
        for (who, (said, allowed)) in said {
            if said > allowed + more {
                let words = format!(
                    "the cluster is idle, but in {span} µs the count for {who} reached {said}; the limit is {}",
                    allowed + more
                );
                return broken(Property::TrafficAtRest, words);
            }
        }
        Ok(())
    }

    /// Checks the traffic during the `span` microseconds from healing to quiescence.
    pub(crate) fn calmed(&self, span: u64, ops: u64, sent: Sent) -> Judgement {
        let of_keys = self.nodes * self.nodes * (40 + 20 * self.keys + 10 * ops);
        // Besides the nodes' own retries, client requests are retried until they end.
        let again = self.nodes * self.nodes * self.partitions + 2 * self.nodes * ops.min(OPEN);
        let periodic = HEALING * self.periodic(span).iter().sum::<u64>();
        let (messages, most) = (sent.messages(), of_keys + periodic + again * span / self.resend.max(1));
        if messages <= most {
            return Ok(());
        }
        let words = format!("{messages} messages were sent between healing and convergence; the limit is {most}");
        broken(Property::NoStorm, words)
    }
}

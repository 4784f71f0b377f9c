//! F4: once everything is healed, homes come to hold the same without a storm of messages; and a cluster that has nothing to do
//! sends no more than it must, for ever.
//!
//! How much that is follows from how often nodes ask each other. Each protocol that talks for ever is judged by itself: next to one
//! that asks often, another could say ten times what it should, and nobody would hear it.

use super::property::{Judgement, Property, broken};
use quorate_core::io::message::{ChainKind, ConfigLogKind, Kind};
use quorate_core::types::keyspace::Versions;
use quorate_traces::{Cluster, Patience};
use serde::{Deserialize, Serialize};

/// So often in an election's time a leader says that it is there, and whoever reads from its members has a lease renewed.
const BEATS: u64 = 3;
/// So many voters there are at most.
const VOTERS_MAX: u64 = 7;
/// An answer that is late costs so many messages: three others are asked to look, with what each says and hears.
const OF_LATE: u64 = 15;
/// An answer is late after a third of the time between two questions, and took as long as its question.
const LATE: u64 = 6;
/// A new leader, for each node: its first entry and what waited for that, each with its answer.
const ELECTED: u64 = 12;
/// Whoever stands for election asks twice, first for a trial, and hears as many answers.
const STANDS: u64 = 4;
/// A word to somebody who does not know its sender yet: he says so, is told who that is, and confirms it.
const OF_STRANGER: u64 = 3;
/// While everything heals, nodes that are not there yet are asked through others, and there is news.
const HEALING: u64 = 5;
/// For so many periods after healing, suspicions of before and their denials may still be news; a member with news asks three others
/// five times in a period, and is answered.
const NEWS_PERIODS: u64 = 3;
const OF_NEWS: u64 = 30;
/// So many requests of clients are open for long after everything was healed.
const OPEN: u64 = 3;
/// Bytes of a message that tells nothing of values, on average.
const BYTES: u64 = 200;

/// Who talks for ever, a place for each in [`Sent`].
const TALKERS: [&str; 5] = ["membership", "repair", "the config log", "leases", "elections"];

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Traffic {
    nodes: u64,
    keys: u64,
    /// Between what a node asks by itself, in microseconds; 0 where it does not.
    probe: u64,
    repair: u64,
    election: u64,
    lease: u64,
    resend: u64,
    /// For how many partitions a node may ask again at a time.
    partitions: u64,
    /// Notes about the copies that a lost disk has been given back: of each partition of each of two groups each node may weigh at last
    /// what is lacking, hear that, and say that all was brought.
    notes: u64,
}

/// What was sent in some time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Sent {
    /// Messages of those who talk for ever.
    talk: [u64; TALKERS.len()],
    /// Those with which members bring each other copies, and what these come to in bytes.
    brought: (u64, u64),
    /// All others: somebody waits for them, or they change what a node holds.
    others: u64,
    /// Messages that take so long that others are asked to look as well.
    late: u64,
    /// Of all of them, but for copies.
    bytes: u64,
}

impl Sent {
    /// A message is sent that takes so long, as far as it arrives.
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

    /// What was sent since.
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
        // Whoever comes back joins the chain of each partition by itself.
        let has_chains = cluster.keyspaces.iter().any(|space| space.mode.rules().versions == Versions::Head);
        let partitions = if has_chains { cluster.partitions.into() } else { 1 };
        let &Patience { probe, repair, election, resend, .. } = patience;
        let lease = crate::node_settings::shortest_lease(patience);
        let (nodes, keys, notes) = (nodes as u64, keys as u64, 6 * nodes as u64 * u64::from(cluster.partitions));
        Self { nodes, keys, probe, repair, election, lease, resend, partitions, notes }
    }

    /// What each of those who talk for ever may send in so many microseconds: questions and answers, and once as much again.
    fn periodic(&self, span: u64) -> [u64; TALKERS.len()] {
        let each = |interval: u64, times: u64| span.checked_div(interval).map_or(0, |asked| 4 * times * (asked + 1));
        let beats = BEATS * (self.nodes.min(VOTERS_MAX) - 1);
        let (probes, compares) = (each(self.probe, self.nodes), each(self.repair, self.nodes));
        // Where messages take long several may stand at once, again and again: each twice in an election's time at most.
        let voters = self.nodes.min(VOTERS_MAX);
        let stands =
            (2 * span).checked_div(self.election).map_or(0, |times| STANDS * voters * (voters - 1) * (times + 1));
        [probes, compares, each(self.election, beats), each(self.lease, BEATS * self.nodes), stands]
    }

    /// Nothing was left to do for so long, from `healed` microseconds after everything was healed on.
    pub(crate) fn rested(&self, span: u64, healed: u64, sent: Sent, refilled: bool) -> Judgement {
        // Who has started late is introduced to the others, and a leader may be missed just then.
        let elected = if self.election > 0 { ELECTED * self.nodes } else { 0 };
        let more = self.nodes * (self.nodes + 2) + elected + OF_LATE * sent.late;
        let mut allowed = self.periodic(span);
        let with_news = (NEWS_PERIODS * self.probe).saturating_sub(healed).min(span);
        allowed[0] += (OF_NEWS * self.nodes * with_news).checked_div(self.probe).unwrap_or(0);
        // Who has just been let in asks for all its partitions at once, perhaps of somebody who has not met it yet.
        let introductions = if refilled { OF_STRANGER * sent.brought.0.min(self.notes) } else { 0 };
        let most = more + introductions + allowed.iter().sum::<u64>();
        let talk = TALKERS.into_iter().zip(sent.talk.into_iter().zip(allowed));
        // Who has just come to keep something may be brought the last of it, as large as its values are. Nobody else is.
        let (messages, bytes) = sent.brought;
        let copies = if refilled { (messages, self.notes) } else { (messages, 0) };
        let bytes = if refilled { sent.bytes } else { sent.bytes + bytes };
        let others =
            [("all others", (sent.others, introductions)), ("copies", copies), ("bytes", (bytes, most * BYTES))];
        let said = talk.chain(others);
        for (who, (said, allowed)) in said {
            if said > allowed + more {
                let words =
                    format!("nobody has anything to do, and in {span} µs {who}: {said}; {} are enough", allowed + more);
                return broken(Property::TrafficAtRest, words);
            }
        }
        Ok(())
    }

    /// So long after everything was healed nothing is left to do.
    pub(crate) fn calmed(&self, span: u64, ops: u64, sent: Sent) -> Judgement {
        let of_keys = self.nodes * self.nodes * (40 + 20 * self.keys + 10 * ops);
        // Beside what nodes ask each other again there are requests of clients, which are asked again until they end.
        let again = self.nodes * self.nodes * self.partitions + 2 * self.nodes * ops.min(OPEN);
        let periodic = HEALING * self.periodic(span).iter().sum::<u64>();
        let (messages, most) = (sent.messages(), of_keys + periodic + again * span / self.resend.max(1));
        if messages <= most {
            return Ok(());
        }
        let words = format!("{messages} messages were sent until all was as it should be; {most} are enough for that");
        broken(Property::NoStorm, words)
    }
}

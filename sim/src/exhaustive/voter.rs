//! One voter beside its disk, for whom every input comes late.
//!
//! Whoever hears something has waited long before: it has lost sight of its leader, and gives its vote to whoever deserves
//! it. A voter that refuses because it hears a leader is one whom the question has not reached.

use super::fingerprint::look;
use quorate_core::cluster::ClusterRow;
use quorate_core::io::effect::{ConfigLogNotice, Notice};
use quorate_core::io::message::{Body, ConfigLogMessage, Message, Sender};
use quorate_core::io::storage_op::{Fact, Step, StoreOp};
use quorate_core::storage::store::{self, MapTree};
use quorate_core::types::config::{Config, Founding};
use quorate_core::types::id::{Boot, EntryId, Epoch, LogPosition, NodeId, Owner, StoreToken, Term};
use quorate_core::types::time::{Duration, Instant, Now, WallTime};
use quorate_core::types::version::Hlc;
use quorate_core::{Effect, Effects, Input, Node, Standing};
use std::collections::{BTreeMap, VecDeque};

/// Longer than anybody waits for anything.
const LATE: Duration = Duration::from_secs(100_000);
/// How much of a log is durable is for those to know who look for lost disks.
const SYNCED: LogPosition = LogPosition(1_000);

#[derive(Clone)]
pub(super) struct Voter {
    id: NodeId,
    /// Absent while it is down.
    node: Option<Node>,
    disk: MapTree,
    /// What the configuration log has asked of the disk, in order.
    stores: VecDeque<(StoreToken, StoreOp)>,
    now: Instant,
    /// Up to here its disk has what changes have made of the cluster.
    read: Epoch,
    /// The changes that stand there by themselves.
    entries: BTreeMap<Epoch, Term>,
}

/// What can happen to a voter.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Happening {
    /// It hears something: which of all that was ever said.
    Hears(u32),
    /// Its oldest storage operation ends.
    Writes,
    /// It loses its patience with whoever leads, or with those who have not chosen it; a leader with those who are silent.
    Waits,
    /// Its process ends, and with it what is not on its disk.
    Stops,
    /// It starts again.
    Starts,
}

/// What a voter does that others, or a judge, may hear of.
#[derive(Clone, Debug, PartialEq)]
#[expect(clippy::large_enum_variant, reason = "each is kept once")]
pub(super) enum Said {
    Word {
        from: NodeId,
        to: NodeId,
        message: Message,
    },
    /// It was elected.
    Leads {
        node: NodeId,
        boot: Boot,
        term: Term,
        last: EntryId,
    },
    /// It has heard in a term that a change is decided.
    Decided {
        change: EntryId,
        by: Term,
    },
}

impl Said {
    /// How it looks to whoever hears it.
    pub(super) fn look(&self) -> u64 {
        match self {
            Self::Word { from, to, message } => look(&(from, to, message)),
            Self::Leads { node, boot, term, last } => look(&("leads", node, boot, term, last)),
            Self::Decided { change, by } => look(&("decided", change, by)),
        }
    }
}

fn config() -> Config {
    // Who is alive, and who holds which keys, is not looked at.
    Config { probe_interval: Duration::ZERO, repair_interval: Duration::ZERO, ..Config::default() }
}

impl Voter {
    pub(super) fn found(id: NodeId, founding: Founding) -> Self {
        let node = Some(Node::found(id, founding, config(), u64::from(id.0)));
        let (disk, stores, entries) = (MapTree::default(), VecDeque::new(), BTreeMap::new());
        Self { id, node, disk, stores, now: Instant::ZERO, read: Epoch(0), entries }
    }

    pub(super) fn sender(&self) -> Sender {
        self.running().sender().expect("it was founded")
    }

    fn running(&self) -> &Node {
        self.node.as_ref().expect("it runs")
    }

    #[cfg(test)]
    pub(super) fn id(&self) -> NodeId {
        self.id
    }

    pub(super) fn is_up(&self) -> bool {
        self.node.is_some()
    }

    /// Everything that its future depends on.
    pub(super) fn look(&self) -> u64 {
        let durable = store::facts(&self.disk).expect("a sound disk");
        look(&(self.id, &self.node, durable, &self.stores))
    }

    /// Whether its disk keeps a change, or what that has made of the cluster.
    pub(super) fn keeps(&self, change: EntryId) -> bool {
        self.read >= change.epoch || self.entries.get(&change.epoch) == Some(&change.term)
    }

    /// What can happen to it without a word from others, in so many terms.
    pub(super) fn prospects(&self, terms: u64, may_stop: bool) -> Vec<Happening> {
        let Some(node) = &self.node else { return vec![Happening::Starts] };
        let (term, leader) = node.leader();
        let may_wait = term.0 < terms || leader == Some(self.id) || node.standing() != Standing::Member;
        let all =
            [(Happening::Writes, !self.stores.is_empty()), (Happening::Waits, may_wait), (Happening::Stops, may_stop)];
        all.into_iter().filter(|(_, can_be)| *can_be).map(|(happening, _)| happening).collect()
    }

    pub(super) fn hear(&mut self, from: NodeId, message: Message) -> Vec<Said> {
        self.take(Input::Message { from, message })
    }

    pub(super) fn write(&mut self) -> Vec<Said> {
        let (token, op) = self.stores.pop_front().expect("something is on its way to the disk");
        let outcome = self.disk.carry_out(op);
        let durable = store::facts(&self.disk).expect("a sound disk");
        self.entries = durable.entries.iter().map(|(epoch, entry)| (*epoch, entry.term)).collect();
        if let Some(ClusterRow::Read(read)) = durable.cluster.all().last() {
            self.read = read.epoch;
        }
        self.take(Input::Stored { token, outcome, synced: SYNCED })
    }

    pub(super) fn wait(&mut self) -> Vec<Said> {
        self.take(Input::Tick)
    }

    /// Others say that it would have their votes.
    pub(super) fn be_encouraged(&mut self, others: &[(NodeId, Sender)]) -> Vec<Said> {
        let (me, mut said) = (self.id, Vec::new());
        for &(from, sender) in others.iter().filter(|(node, _)| *node != me) {
            let (term, _) = self.running().leader();
            let vote = ConfigLogMessage::Vote { term, asked: Term(term.0 + 1), is_trial: true, is_given: true };
            let message = Message { sender, clock: Hlc::ZERO, epoch: Epoch(1), body: Body::ConfigLog(vote) };
            said.extend(self.hear(from, message));
        }
        said
    }

    pub(super) fn stop(&mut self) -> Vec<Said> {
        self.node = None;
        self.stores.clear();
        Vec::new()
    }

    pub(super) fn start(&mut self) -> Vec<Said> {
        let durable = store::facts(&self.disk).expect("a sound disk");
        self.node = Some(Node::recover(config(), u64::from(self.id.0), &durable, SYNCED));
        self.take(Input::Tick)
    }

    fn take(&mut self, input: Input) -> Vec<Said> {
        let (mut inputs, mut said) = (VecDeque::from([input]), Vec::new());
        let mut effects = Effects::default();
        while let Some(input) = inputs.pop_front() {
            // Whoever is down hears nothing.
            let Some(node) = &mut self.node else { return said };
            self.now = self.now + LATE;
            let now = Now { monotonic: self.now, wall: WallTime::from_micros(1_700_000_000_000_000) };
            node.handle(now, input, &mut effects);
            let by = node.leader().0;
            for effect in effects.drain() {
                match effect {
                    Effect::Send { to, message } => said.push(Said::Word { from: self.id, to, message }),
                    Effect::Store { token, op } if matches!(token.owner, Owner::ConfigLog | Owner::Configuration) => {
                        said.extend(decided(&op).map(|change| Said::Decided { change, by }));
                        self.stores.push_back((token, op));
                    }
                    // What others ask of the disk is no part of an election.
                    Effect::Store { token, op } => {
                        let outcome = self.disk.carry_out(op);
                        inputs.push_back(Input::Stored { token, outcome, synced: SYNCED });
                    }
                    Effect::Notice(Notice::ConfigLog(ConfigLogNotice::Leads { term, last })) => {
                        let boot = node.sender().expect("it was founded").boot;
                        said.push(Said::Leads { node: self.id, boot, term, last });
                    }
                    Effect::Notice(_) | Effect::Reply { .. } => {}
                }
            }
        }
        said
    }
}

/// The change that a node is about to act by.
fn decided(op: &StoreOp) -> Option<EntryId> {
    let StoreOp::Apply { steps } = op else { return None };
    steps.iter().find_map(|step| match step {
        Step::Fact(fact) => match &**fact {
            Fact::Cluster(ClusterRow::Read(change)) => Some(*change),
            _ => None,
        },
        _ => None,
    })
}

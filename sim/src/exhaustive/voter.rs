//! One Raft voter and its disk, for the election model. Every input arrives after all of the voter's timers have
//! expired.
//!
//! A voter that receives a message has therefore already timed out on its leader, and grants its vote to any eligible
//! candidate. A voter that would refuse because it still hears from a leader is modelled as one that never receives the
//! request.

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

/// The time that passes before each input. Longer than any timeout.
const LATE: Duration = Duration::from_secs(100_000);
/// A fixed durable log position. It is used only to detect lost disks, which this model does not cover.
const SYNCED: LogPosition = LogPosition(1_000);

#[derive(Clone)]
pub(super) struct Voter {
    id: NodeId,
    /// The node, or `None` while it is down.
    node: Option<Node>,
    disk: MapTree,
    /// The pending storage operations of the configuration log, in order.
    stores: VecDeque<(StoreToken, StoreOp)>,
    now: Instant,
    /// The last epoch whose applied cluster state is on disk.
    read: Epoch,
    /// The log entries on disk, with their terms.
    entries: BTreeMap<Epoch, Term>,
}

/// An event that can happen to a voter.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Happening {
    /// A message is delivered. The number is its index among all outputs.
    Hears(u32),
    /// The voter's oldest storage operation completes.
    Writes,
    /// A timeout fires: a follower gives up on its leader, a candidate on its election, or a leader on unresponsive
    /// followers.
    Waits,
    /// The process crashes and loses everything that is not on disk.
    Stops,
    /// The process restarts.
    Starts,
}

/// An output of a voter: a message to another voter, or an observation for the checker.
#[derive(Clone, Debug, PartialEq)]
#[expect(clippy::large_enum_variant, reason = "each output is stored only once")]
pub(super) enum Said {
    Word {
        from: NodeId,
        to: NodeId,
        message: Message,
    },
    /// The node was elected leader.
    Leads {
        node: NodeId,
        boot: Boot,
        term: Term,
        last: EntryId,
    },
    /// The node learned, in term `by`, that an entry is committed.
    Decided {
        change: EntryId,
        by: Term,
    },
}

impl Said {
    /// Returns the fingerprint of this output.
    pub(super) fn look(&self) -> u64 {
        match self {
            Self::Word { from, to, message } => look(&(from, to, message)),
            Self::Leads { node, boot, term, last } => look(&("leads", node, boot, term, last)),
            Self::Decided { change, by } => look(&("decided", change, by)),
        }
    }
}

fn config() -> Config {
    // Disable failure detection and anti-entropy, which are outside the model.
    Config { probe_interval: Duration::ZERO, repair_interval: Duration::ZERO, ..Config::default() }
}

impl Voter {
    pub(super) fn found(id: NodeId, founding: Founding) -> Self {
        let node = Some(Node::found(id, founding, config(), u64::from(id.0)));
        let (disk, stores, entries) = (MapTree::default(), VecDeque::new(), BTreeMap::new());
        Self { id, node, disk, stores, now: Instant::ZERO, read: Epoch(0), entries }
    }

    pub(super) fn sender(&self) -> Sender {
        self.running().sender().expect("the node has been bootstrapped")
    }

    fn running(&self) -> &Node {
        self.node.as_ref().expect("the node is running")
    }

    #[cfg(test)]
    pub(super) fn id(&self) -> NodeId {
        self.id
    }

    pub(super) fn is_up(&self) -> bool {
        self.node.is_some()
    }

    /// Hashes everything that the voter's future behaviour depends on.
    pub(super) fn look(&self) -> u64 {
        let durable = store::facts(&self.disk).expect("the model's disk is never corrupt");
        look(&(self.id, &self.node, durable, &self.stores))
    }

    /// Returns whether the disk holds `change`, either as a log entry or applied to the cluster state.
    pub(super) fn keeps(&self, change: EntryId) -> bool {
        self.read >= change.epoch || self.entries.get(&change.epoch) == Some(&change.term)
    }

    /// Returns the events that can happen without a message from another node, when terms are limited to `terms`.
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
        let (token, op) = self.stores.pop_front().expect("a storage operation is pending");
        let outcome = self.disk.carry_out(op);
        let durable = store::facts(&self.disk).expect("the model's disk is never corrupt");
        self.entries = durable.entries.iter().map(|(epoch, entry)| (*epoch, entry.term)).collect();
        if let Some(ClusterRow::Read(read)) = durable.cluster.all().last() {
            self.read = read.epoch;
        }
        self.take(Input::Stored { token, outcome, synced: SYNCED })
    }

    pub(super) fn wait(&mut self) -> Vec<Said> {
        self.take(Input::Tick)
    }

    /// Delivers a granted pre-vote from each of the other voters.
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
        let durable = store::facts(&self.disk).expect("the model's disk is never corrupt");
        self.node = Some(Node::recover(config(), u64::from(self.id.0), &durable, SYNCED));
        self.take(Input::Tick)
    }

    fn take(&mut self, input: Input) -> Vec<Said> {
        let (mut inputs, mut said) = (VecDeque::from([input]), Vec::new());
        let mut effects = Effects::default();
        while let Some(input) = inputs.pop_front() {
            // A node that is down ignores all input.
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
                    // Other storage operations do not affect elections, so they complete immediately.
                    Effect::Store { token, op } => {
                        let outcome = self.disk.carry_out(op);
                        inputs.push_back(Input::Stored { token, outcome, synced: SYNCED });
                    }
                    Effect::Notice(Notice::ConfigLog(ConfigLogNotice::Leads { term, last })) => {
                        let boot = node.sender().expect("the node has been bootstrapped").boot;
                        said.push(Said::Leads { node: self.id, boot, term, last });
                    }
                    Effect::Notice(_) | Effect::Reply { .. } => {}
                }
            }
        }
        said
    }
}

/// Returns the committed entry that this storage operation applies, if any.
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

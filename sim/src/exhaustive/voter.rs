//! One Raft voter and its disk, for the election model. Every input arrives after all of the voter's timers have
//! expired.
//!
//! A voter that receives a message has therefore already timed out on its leader, and grants its vote to any eligible
//! candidate. A voter that would refuse because it still hears from a leader is modelled as one that never receives the
//! request.

use super::fingerprint::fingerprint;
use quorate_core::cluster::{ClusterRow, ClusterVersion};
use quorate_core::io::effect::{ConfigLogNotice, Notice};
use quorate_core::io::message::{Body, ConfigLogMessage, Message, Sender};
use quorate_core::io::storage_op::{Fact, Step, StoreOp};
use quorate_core::storage::store::{self, MapTree};
use quorate_core::types::config::{BootstrapConfig, Config};
use quorate_core::types::id::{Boot, EntryId, Epoch, LogPosition, NodeId, Owner, StoreToken, Term};
use quorate_core::types::time::{Duration, Instant, Now, WallTime};
use quorate_core::types::version::Hlc;
use quorate_core::{Effect, Effects, IdentityStatus, Input, Node};
use std::collections::{BTreeMap, VecDeque};

/// The time that passes before each input. Longer than any timeout.
const TIME_STEP: Duration = Duration::from_secs(100_000);
/// A fixed durable log position. It is used only to detect lost disks, which this model does not cover.
const SYNCED: LogPosition = LogPosition(1_000);

#[derive(Clone)]
pub(super) struct Voter {
    id: NodeId,
    /// The node, or `None` while it is down.
    node: Option<Node>,
    disk: MapTree,
    /// The pending storage operations of the configuration log, in order.
    pending_stores: VecDeque<(StoreToken, StoreOp)>,
    now: Instant,
    /// The last epoch whose applied cluster state is on disk.
    applied_epoch: Epoch,
    /// The log entries on disk, with their terms.
    entries: BTreeMap<Epoch, Term>,
}

/// An event that can happen to a voter.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum VoterEvent {
    /// A message is delivered. The number is its index among all outputs.
    Deliver(u32),
    /// The voter's oldest storage operation completes.
    CompleteStore,
    /// A timeout fires: a follower gives up on its leader, a candidate on its election, or a leader on unresponsive
    /// followers.
    Timeout,
    /// The process crashes and loses everything that is not on disk.
    Crash,
    /// The process restarts.
    Restart,
}

/// An output of a voter: a message to another voter, or an observation for the checker.
#[derive(Clone, Debug, PartialEq)]
#[expect(clippy::large_enum_variant, reason = "each output is stored only once")]
pub(super) enum VoterOutput {
    Message {
        from: NodeId,
        to: NodeId,
        message: Message,
    },
    /// The node was elected leader.
    Elected {
        node: NodeId,
        boot: Boot,
        term: Term,
        last: EntryId,
    },
    /// The node learned, in term `by`, that an entry is committed.
    Committed {
        change: EntryId,
        by: Term,
    },
}

impl VoterOutput {
    /// Returns the fingerprint of this output.
    pub(super) fn fingerprint(&self) -> u64 {
        match self {
            Self::Message { from, to, message } => fingerprint(&(from, to, message)),
            Self::Elected { node, boot, term, last } => fingerprint(&("leads", node, boot, term, last)),
            Self::Committed { change, by } => fingerprint(&("decided", change, by)),
        }
    }
}

fn config() -> Config {
    // Disable failure detection and anti-entropy, which are outside the model.
    Config { probe_interval: Duration::ZERO, repair_interval: Duration::ZERO, ..Config::default() }
}

impl Voter {
    pub(super) fn bootstrap(id: NodeId, bootstrap: BootstrapConfig) -> Self {
        let node = Node::bootstrap(id, bootstrap, config(), u64::from(id.0));
        let node = Some(node.with_bootstrap_version(ClusterVersion::LATEST));
        let (disk, stores, entries) = (MapTree::default(), VecDeque::new(), BTreeMap::new());
        Self { id, node, disk, pending_stores: stores, now: Instant::ZERO, applied_epoch: Epoch(0), entries }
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
    pub(super) fn fingerprint(&self) -> u64 {
        let durable = store::facts(&self.disk).expect("the model's disk is never corrupt");
        fingerprint(&(self.id, &self.node, durable, &self.pending_stores))
    }

    /// Returns whether the disk holds `change`, either as a log entry or applied to the cluster state.
    pub(super) fn has_stored(&self, change: EntryId) -> bool {
        self.applied_epoch >= change.epoch || self.entries.get(&change.epoch) == Some(&change.term)
    }

    /// Returns the events that can happen without a message from another node, when terms are limited to `terms`.
    pub(super) fn local_events(&self, terms: u64, may_crash: bool) -> Vec<VoterEvent> {
        let Some(node) = &self.node else { return vec![VoterEvent::Restart] };
        let (term, leader) = node.leader();
        let may_time_out = term.0 < terms || leader == Some(self.id) || node.standing() != IdentityStatus::Member;
        let all = [
            (VoterEvent::CompleteStore, !self.pending_stores.is_empty()),
            (VoterEvent::Timeout, may_time_out),
            (VoterEvent::Crash, may_crash),
        ];
        all.into_iter().filter(|(_, is_enabled)| *is_enabled).map(|(event, _)| event).collect()
    }

    pub(super) fn deliver(&mut self, from: NodeId, message: Message) -> Vec<VoterOutput> {
        self.handle_input(Input::Message { from, message })
    }

    pub(super) fn complete_store(&mut self) -> Vec<VoterOutput> {
        let (token, op) = self.pending_stores.pop_front().expect("a storage operation is pending");
        let outcome = self.disk.execute(op);
        let durable = store::facts(&self.disk).expect("the model's disk is never corrupt");
        self.entries = durable.entries.iter().map(|(epoch, entry)| (*epoch, entry.term)).collect();
        if let Some(ClusterRow::Applied(applied)) = durable.cluster.snapshot().last() {
            self.applied_epoch = applied.epoch;
        }
        self.handle_input(Input::Stored { token, outcome, synced: SYNCED })
    }

    pub(super) fn time_out(&mut self) -> Vec<VoterOutput> {
        self.handle_input(Input::Tick)
    }

    /// Delivers a granted pre-vote from each of the other voters.
    pub(super) fn grant_pre_votes(&mut self, others: &[(NodeId, Sender)]) -> Vec<VoterOutput> {
        let (me, mut outputs) = (self.id, Vec::new());
        for &(from, sender) in others.iter().filter(|(node, _)| *node != me) {
            let (term, _) = self.running().leader();
            let vote = ConfigLogMessage::Vote { term, asked: Term(term.0 + 1), pre_vote: true, is_given: true };
            let message = Message { sender, clock: Hlc::ZERO, epoch: Epoch(1), body: Body::ConfigLog(vote) };
            outputs.extend(self.deliver(from, message));
        }
        outputs
    }

    pub(super) fn crash(&mut self) -> Vec<VoterOutput> {
        self.node = None;
        self.pending_stores.clear();
        Vec::new()
    }

    pub(super) fn restart(&mut self) -> Vec<VoterOutput> {
        let durable = store::facts(&self.disk).expect("the model's disk is never corrupt");
        let node = Node::recover(config(), u64::from(self.id.0), &durable, SYNCED);
        self.node = Some(node.with_bootstrap_version(ClusterVersion::LATEST));
        self.handle_input(Input::Tick)
    }

    fn handle_input(&mut self, input: Input) -> Vec<VoterOutput> {
        let (mut inputs, mut outputs) = (VecDeque::from([input]), Vec::new());
        let mut effects = Effects::default();
        while let Some(input) = inputs.pop_front() {
            // A node that is down ignores all input.
            let Some(node) = &mut self.node else { return outputs };
            self.now = self.now + TIME_STEP;
            let now = Now { monotonic: self.now, wall: WallTime::from_micros(1_700_000_000_000_000) };
            node.handle(now, input, &mut effects);
            let by = node.leader().0;
            for effect in effects.drain() {
                match effect {
                    // Reports of write times are lost: voters would compare durations that fingerprints ignore.
                    Effect::Send { message: Message { body: Body::Disk(_), .. }, .. } => {}
                    Effect::Send { to, message } => outputs.push(VoterOutput::Message { from: self.id, to, message }),
                    Effect::Store { token, op } if matches!(token.owner, Owner::ConfigLog | Owner::Configuration) => {
                        outputs.extend(applied_entry(&op).map(|change| VoterOutput::Committed { change, by }));
                        self.pending_stores.push_back((token, op));
                    }
                    // Other storage operations do not affect elections, so they complete immediately.
                    Effect::Store { token, op } => {
                        let outcome = self.disk.execute(op);
                        inputs.push_back(Input::Stored { token, outcome, synced: SYNCED });
                    }
                    Effect::Notice(Notice::ConfigLog(ConfigLogNotice::Leads { term, last })) => {
                        let boot = node.sender().expect("the node has been bootstrapped").boot;
                        outputs.push(VoterOutput::Elected { node: self.id, boot, term, last });
                    }
                    Effect::Notice(_) | Effect::Reply { .. } => {}
                }
            }
        }
        outputs
    }
}

/// Returns the committed entry that this storage operation applies, if any.
fn applied_entry(op: &StoreOp) -> Option<EntryId> {
    let StoreOp::Apply { steps } = op else { return None };
    steps.iter().find_map(|step| match step {
        Step::Fact(fact) => match &**fact {
            Fact::Cluster(ClusterRow::Applied(change)) => Some(*change),
            _ => None,
        },
        _ => None,
    })
}

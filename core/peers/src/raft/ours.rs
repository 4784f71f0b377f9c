//! A voter running Quorate's Raft.
//!
//! Each proposal admits a new incarnation of a member that never joins. Such changes are distinguishable and do not
//! affect the voter set.

use super::{CommittedEntry, RaftVoter};
use quorate_core::cluster::{Change, ClusterRow, ClusterVersion, Entry};
use quorate_core::io::message::Message;
use quorate_core::io::storage_op::{Fact, Step, StoreOp};
use quorate_core::storage::store::{self, MapTree};
use quorate_core::types::config::{BootstrapConfig, Config, Member};
use quorate_core::types::id::{ClusterId, Epoch, Incarnation, LogPosition, NodeId, StoreToken, Term};
use quorate_core::types::keyspace::{Keyspace, Mode};
use quorate_core::types::time::{Duration, Instant, Now, WallTime};
use quorate_core::{Effect, Effects, IdentityStatus, Input, Node};
use std::collections::{BTreeMap, VecDeque};

const TICK: Duration = Duration::from_millis(10);
/// Finalized since bootstrap, so that the log has no entry for it.
const VERSION: ClusterVersion = ClusterVersion::LATEST;
/// The member that never joins.
const ABSENT_MEMBER: NodeId = NodeId(100);

#[derive(Clone)]
pub(super) struct QuorateVoter {
    pub(super) id: NodeId,
    /// `None` while the voter is down.
    pub(super) node: Option<Node>,
    pub(super) disk: MapTree,
    stores: VecDeque<(StoreToken, StoreOp)>,
    now: Instant,
    outbox: Vec<(u32, Message)>,
    committed: Vec<CommittedEntry>,
    /// The values of the entries it has written, by index and term. A commit record contains only the entry's ID.
    written: BTreeMap<(Epoch, Term), Option<u64>>,
    starts: u64,
}

fn config() -> Config {
    // Disable failure detection and anti-entropy, which are not being compared.
    Config { probe_interval: Duration::ZERO, repair_interval: Duration::ZERO, ..Config::default() }
}

impl QuorateVoter {
    /// Creates a bootstrapped cluster that has not started an election yet.
    fn bootstrapped(voters: u32) -> Vec<Self> {
        let members = (1..=voters).map(|id| Member::new(NodeId(id), "z", "r")).collect();
        let keyspace = Keyspace::new(bytes::Bytes::new(), Mode::Lww, [1, 1, 1]);
        let bootstrap = BootstrapConfig::checked(ClusterId(1), members, 16, 1, vec![keyspace])
            .expect("the bootstrap configuration is valid");
        let new_voter = |id: u32| Self {
            id: NodeId(id),
            node: Some(
                Node::bootstrap(NodeId(id), bootstrap.clone(), config(), u64::from(id)).with_bootstrap_version(VERSION),
            ),
            disk: MapTree::default(),
            stores: VecDeque::new(),
            now: Instant::ZERO,
            outbox: Vec::new(),
            committed: Vec::new(),
            written: BTreeMap::new(),
            starts: 0,
        };
        let mut all: Vec<Self> = (1..=voters).map(new_voter).collect();
        all.iter_mut().for_each(|peer| peer.handle(Input::Tick));
        Self::settle(&mut all);
        assert!(all.iter().all(|peer| peer.status() == Some(IdentityStatus::Member)));
        all
    }

    /// Completes all writes and delivers all messages without advancing time.
    pub(super) fn settle(all: &mut [Self]) {
        while all.iter().any(|peer| !peer.stores.is_empty() || !peer.outbox.is_empty()) {
            all.iter_mut().for_each(Self::complete_writes);
            let outbox: Vec<_> = all.iter_mut().map(|peer| (peer.id.0, peer.take_messages())).collect();
            for (from, (to, message)) in
                outbox.into_iter().flat_map(|(from, outbox)| outbox.into_iter().map(move |message| (from, message)))
            {
                all[to as usize - 1].receive(from, message);
            }
        }
    }

    pub(super) fn status(&self) -> Option<IdentityStatus> {
        self.node.as_ref().map(Node::standing)
    }

    pub(super) fn advance_time(&mut self, time: Duration) {
        self.now = self.now + time;
    }

    /// Completes all pending storage operations.
    pub(super) fn complete_writes(&mut self) {
        for (token, op) in std::mem::take(&mut self.stores) {
            let outcome = self.disk.execute(op);
            let synced = LogPosition(self.disk.applied().0);
            self.handle(Input::Stored { token, outcome, synced });
        }
    }

    fn handle(&mut self, input: Input) {
        let mut effects = Effects::default();
        let mut inputs = VecDeque::from([input]);
        while let Some(input) = inputs.pop_front() {
            let Some(node) = &mut self.node else { return };
            let wall_clock = WallTime::from_micros(1_700_000_000_000_000 + self.now.as_micros());
            node.handle(Now { monotonic: self.now, wall: wall_clock }, input, &mut effects);
            for effect in effects.drain() {
                match effect {
                    // That member does not exist, so drop the message.
                    Effect::Send { to, .. } if to == ABSENT_MEMBER => {}
                    Effect::Send { to, message } => self.outbox.push((to.0, message)),
                    Effect::Store {
                        token,
                        op:
                            op @ (StoreOp::Read { .. }
                            | StoreOp::Scan { .. }
                            | StoreOp::ReadMetadata { .. }
                            | StoreOp::ScanMetadata { .. }
                            | StoreOp::ScanSpan { .. }),
                    } => {
                        let outcome = self.disk.execute(op);
                        let synced = LogPosition(self.disk.applied().0);
                        inputs.push_back(Input::Stored { token, outcome, synced });
                    }
                    Effect::Store { token, op } => {
                        self.observe_write(&op);
                        self.stores.push_back((token, op));
                    }
                    Effect::Notice(_) | Effect::Reply { .. } => {}
                }
            }
        }
    }

    /// Infers the committed entries and their values from the node's writes.
    fn observe_write(&mut self, op: &StoreOp) {
        let StoreOp::Apply { steps } = op else { return };
        for step in steps.iter() {
            let Step::Fact(fact) = step else { continue };
            match &**fact {
                Fact::Entry { epoch, entry: Entry { term, change, .. } } => {
                    let value = match change {
                        Change::Admit { incarnation, .. } => Some(incarnation.0),
                        _ => None,
                    };
                    self.written.insert((*epoch, *term), value);
                }
                Fact::Cluster(ClusterRow::Applied(id)) => {
                    // A node that installed a snapshot has not written the individual entries.
                    if let Some(&value) = self.written.get(&(id.epoch, id.term)) {
                        self.committed.push(CommittedEntry { index: id.epoch.0, term: id.term.0, value });
                    }
                }
                _ => {}
            }
        }
    }
}

impl RaftVoter for QuorateVoter {
    type Message = Message;

    fn bootstrap_cluster(voters: u32) -> Vec<Self> {
        Self::bootstrapped(voters)
    }

    fn tick(&mut self) {
        self.complete_writes();
        self.advance_time(TICK);
        self.handle(Input::Tick);
    }

    fn receive(&mut self, from: u32, message: Message) {
        self.handle(Input::Message { from: NodeId(from), message });
    }

    fn propose(&mut self, value: u64) {
        let change = Change::Admit {
            member: Member::new(ABSENT_MEMBER, "z", "r"),
            address: String::new(),
            incarnation: Incarnation(value),
        };
        self.handle(Input::Propose { change });
    }

    fn crash(&mut self) {
        self.node = None;
        self.stores.clear();
        self.outbox.clear();
        self.committed.clear();
    }

    fn start(&mut self) {
        let durable = store::facts(&self.disk).expect("the disk is intact");
        self.starts += 1;
        let seed = u64::from(self.id.0) + 100 * self.starts;
        let node = Node::recover(config(), seed, &durable, LogPosition(self.disk.applied().0));
        self.node = Some(node.with_bootstrap_version(VERSION));
        self.handle(Input::Tick);
    }

    fn take_messages(&mut self) -> Vec<(u32, Message)> {
        std::mem::take(&mut self.outbox)
    }

    fn take_committed(&mut self) -> Vec<CommittedEntry> {
        std::mem::take(&mut self.committed)
    }

    fn leader(&self) -> (u64, Option<u32>) {
        let Some(node) = &self.node else { return (0, None) };
        let (term, leader) = node.leader();
        (term.0, leader.map(|leader| leader.0))
    }
}

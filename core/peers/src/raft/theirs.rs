//! A voter running TiKV's Raft.

use super::schedule::hash;
use super::{CommittedEntry, RaftVoter};
use raft::eraftpb::{ConfState, Message};
use raft::storage::MemStorage;
use raft::{Config, RawNode, StateRole};

/// 300 ms, the same as Quorate's election timeout.
const ELECTION_TICKS: u64 = 30;

pub(super) struct TikvVoter {
    id: u64,
    /// `None` while the voter is down.
    node: Option<RawNode<MemStorage>>,
    disk: MemStorage,
    outbox: Vec<Message>,
    committed: Vec<CommittedEntry>,
    /// The number of elections it has started.
    campaigns: u64,
}

/// Starts a node whose election timeout never fires, because the `raft` crate randomizes it from system entropy. `tick`
/// starts elections deterministically instead.
pub(super) fn start(id: u64, disk: MemStorage) -> RawNode<MemStorage> {
    let config = Config {
        id,
        election_tick: ELECTION_TICKS as usize,
        heartbeat_tick: 10,
        min_election_tick: usize::MAX - 1,
        max_election_tick: usize::MAX,
        max_size_per_msg: 1 << 20,
        check_quorum: true,
        pre_vote: true,
        ..Config::default()
    };
    let silent = slog::Logger::root(slog::Discard, slog::o!());
    RawNode::new(&config, disk, &silent).expect("the configuration is valid")
}

pub(super) fn disk(voters: u32) -> MemStorage {
    MemStorage::new_with_conf_state(ConfState::from(((1..=u64::from(voters)).collect::<Vec<_>>(), vec![])))
}

impl TikvVoter {
    /// Persists the changes from the last tick, then sends the messages that depend on them.
    fn write(&mut self) {
        let Some(node) = self.node.as_mut().filter(|node| node.has_ready()) else { return };
        let mut ready = node.ready();
        self.outbox.extend(ready.take_messages());
        if !ready.snapshot().is_empty() {
            self.disk.wl().apply_snapshot(ready.snapshot().clone()).expect("the snapshot is valid");
        }
        self.disk.wl().append(ready.entries()).expect("the entries continue the log");
        if let Some(state) = ready.hs() {
            self.disk.wl().set_hardstate(state.clone());
        }
        self.outbox.extend(ready.take_persisted_messages());
        let mut committed = ready.take_committed_entries();
        let mut light = node.advance(ready);
        if let Some(commit) = light.commit_index() {
            self.disk.wl().mut_hard_state().set_commit(commit);
        }
        self.outbox.extend(light.take_messages());
        committed.extend(light.take_committed_entries());
        node.advance_apply();
        self.committed.extend(committed.iter().map(|entry| {
            let value = entry.data.first_chunk().map(|bytes| u64::from_le_bytes(*bytes));
            CommittedEntry { index: entry.index, term: entry.term, value }
        }));
    }
}

impl RaftVoter for TikvVoter {
    type Message = Message;

    fn bootstrap_cluster(voters: u32) -> Vec<Self> {
        let voter = |id| {
            let disk = disk(voters);
            let node = Some(start(id, disk.clone()));
            Self { id, node, disk, outbox: Vec::new(), committed: Vec::new(), campaigns: 0 }
        };
        (1..=u64::from(voters)).map(voter).collect()
    }

    fn tick(&mut self) {
        self.write();
        let Some(node) = &mut self.node else { return };
        node.tick();
        let timeout = ELECTION_TICKS + hash(&[self.id, self.campaigns]) % ELECTION_TICKS;
        if node.raft.state != StateRole::Leader && node.raft.election_elapsed as u64 >= timeout {
            node.raft.election_elapsed = 0;
            self.campaigns += 1;
            node.campaign().expect("a voter can campaign");
        }
    }

    fn receive(&mut self, _: u32, message: Message) {
        if let Some(node) = &mut self.node {
            // The `raft` crate reports a stale response as an error. It is safe to ignore.
            let _ = node.step(message);
        }
    }

    fn propose(&mut self, value: u64) {
        if let Some(node) = &mut self.node {
            // Without a leader the proposal is dropped, and the client retries.
            let _ = node.propose(Vec::new(), value.to_le_bytes().to_vec());
        }
    }

    fn crash(&mut self) {
        self.node = None;
        self.outbox.clear();
    }

    fn start(&mut self) {
        self.node = Some(start(self.id, self.disk.clone()));
    }

    fn take_messages(&mut self) -> Vec<(u32, Message)> {
        std::mem::take(&mut self.outbox).into_iter().map(|message| (message.to as u32, message)).collect()
    }

    fn take_committed(&mut self) -> Vec<CommittedEntry> {
        std::mem::take(&mut self.committed)
    }

    fn leader(&self) -> (u64, Option<u32>) {
        let Some(node) = &self.node else { return (0, None) };
        (node.raft.term, Some(node.raft.leader_id as u32).filter(|leader| *leader != 0))
    }
}

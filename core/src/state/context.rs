//! What a protocol may see and touch beyond its own state.

use crate::cluster::ClusterState;
use crate::io::effect::{ClientResponse, Effect, Effects, Notice};
use crate::io::message::{Body, Message, Sender};
use crate::io::storage_op::{Fact, Step, StoreOp, StoreOutcome};
use crate::io::timers::Timers;
use crate::state::clock_skew::Walls;
use crate::state::lease_guard::LeaseGuard;
use crate::state::merkle::{Hashes, Place};
use crate::state::next_expiry::FirstEnds;
use crate::state::reachability::Liveness;
use crate::state::read_lease::Lease;
use crate::state::timestamps::Stamps;
use crate::types::config::Config;
use crate::types::coverage::Mark;
use crate::types::id::{
    Boot, CallId, Epoch, GroupId, Incarnation, Key, LogPosition, NodeId, Owner, PartitionId, RequestId, StoreToken,
};
use crate::types::non_empty::Several;
use crate::types::time::{Instant, Now};
use crate::types::version::{Actor, Version};
use alloc::borrow::Cow;
use alloc::boxed::Box;
use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;
use rand_chacha::ChaCha8Rng;
use rand_core::Rng;
use serde::{Deserialize, Serialize};

/// State that outlives one input; borrowed by every protocol through [`Context`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct NodeState {
    pub(crate) me: NodeId,
    pub(crate) sender: Sender,
    pub(crate) config: Config,
    /// What this node acts under: members, homes, epochs.
    pub(crate) cluster: ClusterState,
    /// The founding record's, which every introduction carries: reckoned once, since it reads all members.
    pub(crate) fingerprint: u64,
    /// Boots of peers that we accept messages from: identity decides, whoever must name one looks.
    pub(crate) accepted: BTreeMap<NodeId, (Incarnation, Boot)>,
    pub(crate) stamps: Stamps,
    pub(crate) walls: Walls,
    /// Whether the host was told that the wall is trusted, or not.
    pub(crate) trust_told: Option<bool>,
    /// Who is there, as far as is known.
    pub(crate) liveness: Liveness,
    /// Under which this node answers for chains.
    pub(crate) lease: Lease,
    pub(crate) timers: Timers,
    pub(crate) rng: ChaCha8Rng,
    pub(crate) stores_issued: u64,
    /// Bytes of writes that storage has not ended. The replica counts, the coordinator's admission looks.
    pub(crate) store_bytes_waiting: usize,
    /// What this node holds, in sums.
    pub(crate) hashes: Hashes,
    /// The partition whose old copy storage is clearing: nobody may read what is still there of it.
    pub(crate) clearing: Option<Place>,
    /// Partitions of which this disk has lost something, and the life of the copy that did: see [`crate::losses`].
    pub(crate) lost: BTreeMap<Place, Epoch>,
    /// When the first value of each partition ends.
    pub(crate) first_ends: FirstEnds,
    /// What this node says to itself: heard before the input ends, never on any network.
    pub(crate) to_self: VecDeque<ToSelf>,
}

/// What a node says to itself.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum ToSelf {
    /// What it would send to others as well.
    Message(Body),
    /// A put is minted here in the place of all its homes, which has to be noted in the same step.
    Mint { request: RequestId, version: Version, held: Held },
}

/// A record that is to be kept in the place of homes that lack it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Held {
    pub(crate) place: (GroupId, PartitionId),
    pub(crate) key: Key,
    /// Of its values.
    pub(crate) bytes: usize,
    pub(crate) homes: Vec<NodeId>,
}

/// One input's view of the node: the time, the shared state, and the buffer of effects.
pub(crate) struct Context<'a> {
    pub(crate) now: Now,
    pub(crate) shared: &'a mut NodeState,
    pub(crate) lease_guard: &'a mut LeaseGuard,
    pub(crate) effects: &'a mut Effects,
}

impl Context<'_> {
    /// The monotonic clock.
    pub(crate) fn instant(&self) -> Instant {
        self.now.monotonic
    }

    /// Whoever creates write events here.
    pub(crate) fn actor(&self) -> Actor {
        Actor { node: self.shared.me, incarnation: self.shared.sender.incarnation }
    }

    /// Sends to a peer, or hands to ourselves before the input ends.
    pub(crate) fn send(&mut self, to: NodeId, body: Body) {
        if to == self.shared.me {
            self.shared.to_self.push_back(ToSelf::Message(body));
            return;
        }
        let NodeState { sender, cluster, stamps, .. } = &*self.shared;
        let (clock, epoch) = (stamps.reading(self.now.monotonic), cluster.epoch());
        let message = Message { sender: *sender, clock, epoch, body };
        self.effects.push(Effect::Send { to, message });
    }

    /// Asks storage for something; the token comes back with the outcome.
    pub(crate) fn store(&mut self, owner: Owner, op: StoreOp) -> StoreToken {
        self.shared.stores_issued += 1;
        let token = StoreToken { owner, number: self.shared.stores_issued };
        // The copies of a chain are compared by the places of its updates.
        if owner != Owner::Chain {
            self.shared.hashes.issued(token, &op);
        }
        if self.shared.first_ends.issued(&op) {
            let NodeState { first_ends, config, timers, .. } = &mut *self.shared;
            first_ends.arm(self.now, config, timers);
        }
        self.effects.push(Effect::Store { token, op });
        token
    }

    /// Makes a fact durable.
    pub(crate) fn persist(&mut self, owner: Owner, fact: Fact) -> StoreToken {
        self.store(owner, StoreOp::step(Step::Fact(Box::new(fact))))
    }

    /// Makes facts durable, all of them or none.
    pub(crate) fn persist_all(&mut self, owner: Owner, facts: impl Iterator<Item = Fact>) -> StoreToken {
        let steps = Several::of(facts.map(|fact| Step::Fact(Box::new(fact))).collect())
            .expect("there is something to make durable");
        self.store(owner, StoreOp::Apply { steps })
    }

    /// Answers a call.
    pub(crate) fn reply(&mut self, call: CallId, response: ClientResponse) {
        self.effects.push(Effect::Reply { call, response });
    }

    /// Tells whoever watches.
    pub(crate) fn notice(&mut self, notice: impl Into<Notice>) {
        self.effects.push(Effect::Notice(notice.into()));
    }

    /// Tells whoever follows each request, if anybody does.
    pub(crate) fn account<N: Into<Notice>>(&mut self, notice: impl FnOnce() -> N) {
        if self.effects.follow_requests() {
            self.notice(notice());
        }
    }

    /// A rare branch was taken: see [`crate::reach`].
    pub(crate) fn sometimes(&mut self, mark: Mark) {
        if self.effects.follow_requests() {
            self.notice(Notice::Mark(Cow::Borrowed(mark.words)));
        }
    }

    /// A number from the node's own stream.
    pub(crate) fn draw(&mut self) -> u64 {
        self.shared.rng.next_u64()
    }

    /// How much of our log is durable, as peers are told.
    pub(crate) fn synced(&mut self, position: LogPosition) {
        let before = self.shared.sender.position;
        assert!(position >= before, "a synced position never goes back");
        self.shared.sender.position = position;
    }
}

/// Whether a fact that was to be made durable is.
pub(crate) fn is_durable(outcome: &StoreOutcome) -> bool {
    match outcome {
        StoreOutcome::Applied { .. } => true,
        StoreOutcome::Failed { .. } => false,
        StoreOutcome::Found { .. } | StoreOutcome::Scanned { .. } => unreachable!("a fact was to be made durable"),
    }
}

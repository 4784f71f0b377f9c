//! The driver: the one place where a real node is fed, and where its effects are carried out.
//!
//! A switchboard with one operator. Calls come in on many lines; the operator takes from each lit line once, says
//! everything to the node in one go, then plugs all answers: peers first, because they start to work (and to sync) the
//! sooner, then clients, then the disk. That round is a *turn*.
//!
//! ```text
//! tasks of connections:   read once -> decode -> Node::handle -> effects: outboxes, sessions, log
//! the turn's end:         ends of storage -> timers -> one write per dirty peer -> one write per dirty client
//!                         -> one group commit (inline when few records wait, else on the sync thread) -> again
//! ```
//!
//! Everything runs on one thread, in local tasks over one [`Host`]: nothing is locked, and per message there is no task,
//! no channel and no allocation beyond the message itself. Tasks woken by one look at the sockets run before the turn's
//! end does, since that one is woken by the first of them and queues behind the rest.
//!
//! What storage ends at once (a read) comes back to the node through a queue, never by recursion. The clock is read for
//! each input, after the input is there ([`clock`]). After a failure of the disk nothing is fed, sent or answered any more: the process ends, and the node
//! recovers from what its disk remembers.

mod accept;
mod admission;
mod callers;
mod clients;
mod clock;
mod epoch_changes;
mod host;
mod housekeeping;
mod leadership;
mod members;
mod notices;
mod replica_requests;
mod scans;
mod stalls;
mod traffic;
mod turn;

pub use accept::{accept_clients, accept_inside};
pub use host::Host;

use std::collections::VecDeque;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use quorate_core::io::effect::Effects;
use quorate_core::io::storage_op::StoreOutcome;
use quorate_core::types::id::{CallId, NodeId, StoreToken};
use quorate_core::types::time::{Duration, Instant, Now};
use quorate_core::{Node, Standing};
use quorate_storage::disk::FileDisk;
use quorate_storage::{Engine, StorageFigures};

use crate::peer::{PeerCounters, Peers};
use crate::recorder::Recorder;
use crate::resp::{CallRequest, SessionCall};
use crate::view::Cluster;
use admission::Pace;
use clients::Clients;
use clock::Clock;
use epoch_changes::Changes;
use leadership::Leadership;
use notices::Told;
use replica_requests::Questions;
use scans::Listings;
use stalls::Stalls;

/// What the driver lets other threads see.
#[derive(Debug, Default)]
pub struct Pulse {
    /// Turns that have ended: whoever sees it stand still for long knows that the driver hangs.
    turns: AtomicU64,
}

impl Pulse {
    /// Turns that have ended so far. At least one a second while the driver lives.
    pub fn turns(&self) -> u64 {
        self.turns.load(Ordering::Relaxed)
    }
}

/// A node's figures at one moment.
#[derive(Clone, Debug)]
pub struct NodeFigures {
    /// What the node may do.
    pub standing: Standing,
    /// Traffic with peers.
    pub peers: PeerCounters,
    /// The log and the tree.
    pub storage: StorageFigures,
    /// Client connections.
    pub clients: usize,
    /// Client requests at work.
    pub in_flight: usize,
    /// Turns so far.
    pub turns: u64,
    /// Inputs so far.
    pub inputs: u64,
}

/// The node and all that serves it. See the module's page.
struct Driver {
    clock: Clock,
    /// The newest reading.
    now: Now,
    /// A turn has begun, and its end is on the way.
    in_turn: bool,
    turn_began: Instant,
    pace: Pace,
    node: Node,
    engine: Engine<FileDisk>,
    peers: Peers,
    questions: Questions,
    listings: Listings,
    clients: Clients,
    cluster: Rc<Cluster>,
    effects: Effects,
    recorder: Option<Recorder>,
    /// Storage operations that have ended and the node does not know yet.
    ended: Vec<(StoreToken, StoreOutcome)>,
    ended_at_once: VecDeque<(StoreToken, StoreOutcome)>,
    /// Calls that a session made while the node was answering another.
    further: VecDeque<(CallId, CallRequest)>,
    scratch: Vec<SessionCall>,
    last_commit: Instant,
    next_housekeeping: Instant,
    log_bytes_seen: u64,
    inputs: u64,
    failed: bool,
    /// It is about to stop, and leads.
    hands_over: bool,
    /// After how long a member that has lost its disk gets its place back by itself; never, if zero.
    replace_after: Duration,
    /// The members that were last logged as having other lease settings.
    lease_mismatches: Vec<NodeId>,
    told: Told,
    changes: Changes,
    leadership: Leadership,
    stalls: Stalls,
    pulse: Arc<Pulse>,
}

#[cfg(test)]
mod tests;

//! The event loop of a real node: delivers inputs to the `Node` state machine and executes its effects.
//!
//! In one iteration, each readable connection is read once and its messages are passed to the node. The output is then
//! flushed in batches: first to peers, so that they can start working and syncing as early as possible, then to
//! clients, then to the disk.
//!
//! ```text
//! connection tasks:   read once -> decode -> Node::accept -> effects: outboxes, sessions, WAL
//! end of iteration:   storage completions -> timers -> one write per dirty peer -> one write per dirty client
//!                     -> one group commit (inline if it is small and syncs are fast, else on the sync thread) -> repeat
//! ```
//!
//! The repetition ends after a time limit. The remaining work then waits until the sockets and timers have had a turn.
//!
//! Everything runs on one thread, in local tasks that share one [`Host`]. There are no locks, and a message needs no
//! task, no channel and no allocation beyond the message itself. All tasks woken by one poll of the sockets run before
//! the iteration ends, because the first of them wakes the task that ends it, which then queues behind the rest.
//!
//! Storage operations that complete immediately (reads) return to the node through a queue, never by recursion. The
//! clock is read once for the inputs that have arrived together (see `clock`). After a failed write the node runs on,
//! and stores nothing more. If it loses its data directory, nothing more is delivered, sent or answered, and the process exits.

mod accept;
mod admission;
mod amendments;
mod clock;
mod cluster_identity;
mod epoch_changes;
mod host;
mod housekeeping;
mod inputs;
mod leadership;
mod members;
mod notices;
mod own_address;
mod rebuild_progress;
mod recorded_settings;
mod replica_requests;
mod script_threads;
mod service_calls;
mod stalls;
mod traffic;
mod turn;
mod upgrade;

pub use crate::observe::progress::LoopProgress;
pub use accept::accept_clients;
pub(crate) use accept::accept_cluster_clients;
pub use host::Host;
pub(crate) use own_address::OwnAddress;

use std::rc::Rc;
use std::sync::Arc;

use quorate_core::io::effect::Effects;
use quorate_core::io::storage_op::StoreOutcome;
use quorate_core::types::id::{NodeId, StoreToken};
use quorate_core::types::time::{Duration, Instant, Now};
use quorate_core::{IdentityStatus, Node};
use quorate_storage::disk::FileDisk;
use quorate_storage::{Engine, StorageStats};

use crate::frontend::{Action, Frontend};
use crate::peer::{PeerCounters, Peers};
use crate::recorder::Recorder;
use crate::service::ClientSlots;
use crate::stream::Stream;
use crate::view::Cluster;
use admission::AdmissionControl;
use clock::Clock;
use cluster_identity::KnownAdmissions;
use epoch_changes::ChangeReporter;
use leadership::LeaderTracker;
use notices::NoticeLogger;
use replica_requests::ReplicaRequestTracker;
use service_calls::ServiceCalls;
use stalls::StallMonitor;
use upgrade::Upgrade;
pub(crate) use upgrade::log_raised_disk_version;

/// A snapshot of a node's statistics.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct NodeFigures {
    /// The node's membership status.
    pub standing: IdentityStatus,
    /// Peer traffic counters.
    pub peers: PeerCounters,
    /// WAL and LSM tree statistics.
    pub storage: StorageStats,
    /// Number of client connections.
    pub clients: usize,
    /// Number of client requests in flight.
    pub in_flight: usize,
    /// Number of event loop iterations so far.
    pub turns: u64,
    /// Number of inputs delivered so far.
    pub inputs: u64,
}

/// The node together with its storage, connections and event loop state. See the module documentation.
struct Driver {
    clock: Clock,
    /// The latest clock reading.
    now: Now,
    /// Whether an iteration has begun and its end is scheduled.
    in_iteration: bool,
    iteration_started_at: Instant,
    admission: AdmissionControl,
    node: Node,
    engine: Engine<FileDisk>,
    peers: Peers,
    replica_requests: ReplicaRequestTracker,
    frontend: Frontend<Stream>,
    client_slots: Arc<ClientSlots>,
    service_calls: ServiceCalls,
    cluster: Rc<Cluster>,
    effects: Effects,
    recorder: Option<Recorder>,
    /// Completed storage operations that have not been delivered to the node yet.
    completions: Vec<(StoreToken, StoreOutcome)>,
    immediate_completions: Vec<(StoreToken, StoreOutcome)>,
    /// A reusable buffer for the front end's actions.
    actions: Vec<Action>,
    last_commit: Instant,
    /// When the writes that storage is holding back may be committed.
    delayed_commit: Option<Instant>,
    next_housekeeping: Instant,
    log_bytes_seen: u64,
    /// The bytes that streams had sent and received at the last update of the metrics.
    streamed_bytes_seen: (u64, u64),
    rebuild_progress: rebuild_progress::RebuildProgress,
    inputs: u64,
    failed: bool,
    is_disk_failure_reported: bool,
    /// Whether to start a leadership transfer, because this node is the leader and is shutting down.
    should_transfer_leadership: bool,
    /// Delay after which a member that lost its disk is readmitted automatically. Zero disables this.
    replace_after: Duration,
    /// The members that were last logged as having different lease settings.
    lease_mismatches: Vec<NodeId>,
    upgrade: Upgrade,
    /// The prefixes of the keyspaces for which the configuration names no replica count.
    default_count_prefixes: Vec<bytes::Bytes>,
    known_admissions: KnownAdmissions,
    /// `None` for a node that does not announce address changes, such as one that keeps no data across restarts.
    own_address: Option<OwnAddress>,
    notice_logger: NoticeLogger,
    changes: ChangeReporter,
    leadership: LeaderTracker,
    stalls: StallMonitor,
    loop_progress: Arc<LoopProgress>,
}

#[cfg(test)]
mod tests;

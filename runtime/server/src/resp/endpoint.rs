//! What the RESP sessions of one node share: the cluster, the limits of a connection, the password.

use super::token::Tokens;
use crate::secret::Secret;
use crate::view::Cluster;
use quorate_core::cluster::Change;
use quorate_core::types::id::ClientId;
use quorate_core::types::time::Duration;
use std::cell::{Cell, RefCell};
use std::rc::Rc;

/// How much one connection may ask of its node. Defaults are those of the threat model.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SessionLimits {
    /// Longest request, in bytes: a value of 1 MiB with its command.
    pub frame_bytes_max: usize,
    /// Most arguments of one request.
    pub args_max: usize,
    /// Most keys of one command.
    pub batch_max: usize,
    /// Requests at the node at once; above it input waits.
    pub in_flight_max: usize,
    /// Bytes of requests at the node, and of answers expected, at once; above it input waits.
    pub in_flight_bytes_max: usize,
    /// Answers waiting to be written; above it the connection is closed.
    pub output_bytes_max: usize,
    /// The same of all connections together, with the requests that are at the node. Above it a connection that has not taken its
    /// answers gets no further ones.
    pub all_bytes_max: usize,
    /// How long a client may take to authenticate, or to finish a small request it has begun.
    pub patience: Duration,
    /// How long a connection may be silent; zero means for ever.
    pub idle: Duration,
}

impl SessionLimits {
    /// Longest request of a client that has not authenticated yet.
    pub const FRAME_BYTES_MAX_STRANGER: usize = 16 << 10;
    /// A request that declares no more than this is passed over when it is too long; beyond it the connection ends.
    pub const SKIP_BYTES_MAX: usize = 64 << 20;
    /// Most arguments of a client that has not authenticated yet.
    pub const ARGS_MAX_STRANGER: usize = 8;
}

impl Default for SessionLimits {
    fn default() -> Self {
        Self {
            frame_bytes_max: (1 << 20) + (64 << 10),
            args_max: 2_048,
            batch_max: 1_000,
            in_flight_max: 1_024,
            in_flight_bytes_max: 8 << 20,
            output_bytes_max: 8 << 20,
            all_bytes_max: 512 << 20,
            patience: Duration::from_secs(10),
            idle: Duration::ZERO,
        }
    }
}

/// See the module's page.
#[derive(Debug)]
pub struct Endpoint {
    /// The cluster as clients see it.
    pub cluster: Rc<Cluster>,
    /// Limits of each session; may change while it lasts.
    pub limits: Cell<SessionLimits>,
    /// Bytes that all connections occupy: requests at the node, and answers that were not taken.
    pub occupied: Cell<usize>,
    /// `GET` of a key with several values is an error, and does not return the newest (`redis.siblings`).
    pub refuses_siblings: bool,
    /// Who has read the newest of several values counts as having read all of them (`redis.siblings`).
    pub buries_siblings: bool,
    /// How many more requests the node has room for. Without any, each connection may ask for one thing at a time.
    pub room: Cell<usize>,
    /// Somebody wants this node's copies compared with those of others now; whoever tells the node so takes it back.
    pub wants_comparison: Cell<bool>,
    /// Somebody wants the cluster to decide this; whoever tells the node so takes it back.
    pub proposes: RefCell<Option<Change>>,
    /// The last name that was given to a client; absent while this node has none itself.
    pub last_client: Cell<Option<ClientId>>,
    /// What clients must know before they may ask anything; `None` lets everybody in.
    pub password: Option<Secret>,
    /// Makes and reads what clients pass back as `CTX`.
    pub tokens: Tokens,
    /// Whether cluster-aware clients are told of the other members (`redis.announce`).
    pub announce_cluster: bool,
}

impl Endpoint {
    /// `cluster` or `standalone`, as announced.
    pub(super) fn mode(&self) -> &'static str {
        if self.announce_cluster { "cluster" } else { "standalone" }
    }
}

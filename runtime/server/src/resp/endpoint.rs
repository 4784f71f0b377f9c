//! State shared by all RESP sessions of one node: the cluster view, the connection limits and the password.

use super::decode::ARG_BYTES_MAX;
use crate::secret::Secret;
use crate::service::token::Tokens;
use crate::view::Cluster;
use quorate_core::cluster::Change;
use quorate_core::types::id::ClientId;
use quorate_core::types::time::Duration;
use std::cell::{Cell, RefCell};
use std::rc::Rc;

/// Resource limits for one connection. The defaults follow the threat model.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SessionLimits {
    /// Maximum request size in bytes. Only commands on several keys may be much larger than one value.
    pub frame_bytes_max: usize,
    /// Maximum number of arguments per request.
    pub args_max: usize,
    /// Maximum number of keys per command.
    pub batch_max: usize,
    /// Maximum number of in-flight requests. Above it, the session stops reading.
    pub in_flight_max: usize,
    /// Maximum bytes of in-flight requests and their expected replies. Above it, the session stops reading.
    pub in_flight_bytes_max: usize,
    /// Maximum bytes of unwritten replies. Above half of it, the session stops reading.
    pub output_bytes_max: usize,
    /// Maximum bytes of requests, reads in flight and unwritten replies across all connections. Above it, large
    /// requests wait.
    pub all_bytes_max: usize,
    /// Timeout for a client to authenticate, or to finish a small request that it has started.
    pub stall_timeout: Duration,
    /// Idle timeout of a connection. Zero means no limit.
    pub idle: Duration,
}

impl SessionLimits {
    /// Maximum request size for an unauthenticated client.
    pub const FRAME_BYTES_MAX_UNAUTHENTICATED: usize = 16 << 10;
    /// An oversized request that declares at most this size is skipped. A larger one closes the connection.
    pub const SKIP_BYTES_MAX: usize = 512 << 20;
    /// Maximum number of arguments for an unauthenticated client.
    pub const ARGS_MAX_UNAUTHENTICATED: usize = 8;
    /// The limits of a command that does not run through a window of keys: enough for a 1 MiB value and its options.
    pub(super) const PLAIN_BYTES_MAX: usize = ARG_BYTES_MAX;
    pub(super) const PLAIN_ARGS_MAX: usize = 4_096;

    /// Returns the limits that follow from the memory budget and the maximum number of keys per command.
    pub(crate) fn within(all_bytes_max: usize, batch_max: usize) -> Self {
        let defaults = Self::default();
        Self {
            frame_bytes_max: defaults.frame_bytes_max.min(all_bytes_max / 4),
            args_max: (2 * batch_max + 1).max(Self::PLAIN_ARGS_MAX),
            batch_max,
            // Many libraries send a whole pipeline before they read its first reply.
            output_bytes_max: defaults.output_bytes_max.max(all_bytes_max / 2),
            all_bytes_max,
            ..defaults
        }
    }
}

impl Default for SessionLimits {
    fn default() -> Self {
        Self {
            frame_bytes_max: 64 << 20,
            args_max: 200_001,
            batch_max: 100_000,
            in_flight_max: 1_024,
            in_flight_bytes_max: 8 << 20,
            output_bytes_max: 8 << 20,
            all_bytes_max: 512 << 20,
            stall_timeout: Duration::from_secs(10),
            idle: Duration::ZERO,
        }
    }
}

/// The state shared by all RESP sessions of one node.
#[derive(Debug)]
pub struct Endpoint {
    /// The clients' view of the cluster.
    pub cluster: Rc<Cluster>,
    /// The limits of each session. They can change while a session is open.
    pub limits: Cell<SessionLimits>,
    /// Bytes used by all connections for in-flight requests and unread replies.
    pub occupied: Cell<usize>,
    /// Whether a read of one value fails on a key with siblings, instead of using the newest (`redis.siblings = "error"`).
    pub refuses_siblings: bool,
    /// Whether reading the newest sibling counts as reading all of them, so that the next write replaces them all
    /// (`redis.siblings = "lww"`).
    pub buries_siblings: bool,
    /// How many more requests the node can accept. At zero, each connection is limited to one request at a time.
    pub room: Cell<usize>,
    /// Set when a client requests an immediate anti-entropy round. The driver clears it when it passes the request to
    /// the node.
    pub wants_comparison: Cell<bool>,
    /// A configuration change proposed by a client. The driver takes it and passes it to the node.
    pub proposes: RefCell<Option<Change>>,
    /// The serial of the last id assigned to a client. `None` while this node has no identity.
    pub last_client: Cell<Option<ClientId>>,
    /// The password of the user `default`. `None` disables authentication, unless the node has a users file.
    pub password: Option<Secret>,
    /// Encodes and verifies the `CTX` tokens that clients pass back.
    pub tokens: Tokens,
    /// Whether the other members are advertised to cluster-aware clients (`redis.announce`).
    pub announce_cluster: bool,
}

impl Endpoint {
    /// Takes the next client id, which is not signed yet. There is none while the node has no identity.
    pub(crate) fn next_client_id(&self) -> Option<ClientId> {
        self.last_client.set(self.last_client.get().map(|last| ClientId { number: last.number + 1, ..last }));
        self.last_client.get()
    }

    /// Returns the advertised mode: `cluster` or `standalone`.
    pub(super) fn mode(&self) -> &'static str {
        if self.announce_cluster { "cluster" } else { "standalone" }
    }
}

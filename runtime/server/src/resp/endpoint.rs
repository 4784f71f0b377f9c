//! State shared by all RESP sessions of one node: the cluster view, the settings, the memory budget and the statistics.

use super::bookmarks::Bookmarks;
use super::decode::ARG_BYTES_MAX;
use super::registry::Registry;
use super::restored_puts::RestoredPuts;
use super::script::ScriptCache;
use super::slowlog::Slowlog;
use super::stats::Stats;
use crate::frontend_limits::FrontendLimits;
use crate::observe::process::ProcessUsage;
use crate::security::Security;
use crate::service::memory::MemoryBudget;
use crate::service::token::Tokens;
use crate::view::Cluster;
use quorate_core::Input;
use quorate_core::types::config::Config;
use quorate_core::types::id::ClientId;
use quorate_core::types::time::{ClockStatus, Duration};
use quorate_storage::ExpiringKeys;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;

/// Resource limits for one connection. The defaults follow the threat model.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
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
    pub(crate) const FRAME_BYTES_MAX_UNAUTHENTICATED: usize = 16 << 10;
    /// An oversized request that declares at most this size is skipped. A larger one closes the connection.
    pub(crate) const SKIP_BYTES_MAX: usize = 512 << 20;
    /// Maximum number of arguments for an unauthenticated client.
    pub(crate) const ARGS_MAX_UNAUTHENTICATED: usize = 8;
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

/// The state shared by all RESP sessions of one node. `Settings::endpoint` builds it.
#[derive(Debug)]
pub struct Endpoint {
    /// The clients' view of the cluster.
    pub(crate) cluster: Rc<Cluster>,
    /// The limits of each session. They can change while a session is open.
    pub(crate) limits: Cell<SessionLimits>,
    /// Bytes used by all connections for in-flight requests and unread replies.
    pub(crate) occupied: Cell<usize>,
    /// Whether a read of one value fails on a key with siblings, instead of using the newest (`redis.siblings = "error"`).
    pub(crate) refuses_siblings: bool,
    /// Whether reading the newest sibling counts as reading all of them, so that the next write replaces them all
    /// (`redis.siblings = "lww"`).
    pub(crate) buries_siblings: bool,
    /// How many more requests the node can accept. At zero, each connection is limited to one request at a time.
    pub(crate) room: Cell<usize>,
    /// What operators' commands ask of the node. The driver takes these inputs and passes them on.
    pub(crate) inputs: RefCell<Vec<Input>>,
    /// The serial of the last id assigned to a client. `None` while this node has no identity.
    pub(crate) last_client: Cell<Option<ClientId>>,
    /// The users, certificates and secrets, which all ports of the node share.
    pub(crate) security: Arc<Security>,
    /// Encodes and verifies the `CTX` tokens that clients pass back.
    pub(crate) tokens: Tokens,
    /// Whether the other members are advertised to cluster-aware clients (`redis.announce`).
    pub(crate) announce_cluster: bool,
    /// The setting `redis.non_atomic_multi`.
    pub(crate) allows_non_atomic_multi: bool,
    /// The setting `redis.non_atomic_expire`.
    pub(crate) allows_non_atomic_expire: bool,
    /// The setting `redis.ordered_pipelines`.
    pub(crate) orders_pipelines: bool,
    pub(crate) frontend_limits: FrontendLimits,
    pub(crate) facts: Cell<HostFacts>,
    pub(crate) clock: Cell<ClockStatus>,
    pub(crate) stats: Stats,
    pub(crate) slowlog: Slowlog,
    pub(crate) registry: Registry,
    pub(crate) restored_puts: RestoredPuts,
    pub(crate) bookmarks: RefCell<Bookmarks>,
    pub(crate) scripts: RefCell<ScriptCache>,
    /// The node's memory budget, which the sessions share with the gRPC and HTTP calls.
    pub(crate) memory: Arc<MemoryBudget>,
    /// The connection that may exceed the budget to finish its large request, so that those which hold all of it do not
    /// wait for each other.
    pub(crate) overdraft: Cell<Option<u64>>,
}

/// The facts that only the host knows and that clients can query. The host keeps them up to date.
#[derive(Clone, Copy, Debug)]
pub(crate) struct HostFacts {
    /// The limit on clients that is in effect, if there is one.
    pub(crate) clients_max: Option<usize>,
    pub(crate) value_bytes_max: usize,
    pub(crate) request_timeout: Duration,
    /// Whether writes go to a write-ahead log.
    pub(crate) is_durable: bool,
    pub(crate) expiring_keys: ExpiringKeys,
    /// `None` where the operating system does not report it.
    pub(crate) process: Option<ProcessUsage>,
    pub(crate) process_id: u32,
}

impl Default for HostFacts {
    fn default() -> Self {
        Self {
            clients_max: None,
            value_bytes_max: Config::VALUE_BYTES_LIMIT,
            request_timeout: Duration::from_secs(2),
            is_durable: true,
            expiring_keys: ExpiringKeys::default(),
            process: None,
            process_id: std::process::id(),
        }
    }
}

impl Endpoint {
    /// Creates an endpoint without connections. `seed` keys the hash of the script cache.
    pub(crate) fn new(
        cluster: Rc<Cluster>,
        security: Arc<Security>,
        tokens: Tokens,
        limits: SessionLimits,
        seed: u64,
    ) -> Self {
        Self {
            cluster,
            limits: Cell::new(limits),
            occupied: Cell::new(0),
            refuses_siblings: false,
            buries_siblings: false,
            room: Cell::new(0),
            inputs: RefCell::default(),
            last_client: Cell::new(None),
            security,
            tokens,
            announce_cluster: false,
            allows_non_atomic_multi: false,
            allows_non_atomic_expire: false,
            orders_pipelines: true,
            frontend_limits: FrontendLimits::default(),
            facts: Cell::default(),
            clock: Cell::default(),
            stats: Stats::default(),
            slowlog: Slowlog::default(),
            registry: Registry::default(),
            restored_puts: RestoredPuts::default(),
            bookmarks: RefCell::default(),
            scripts: RefCell::new(ScriptCache::new(seed)),
            memory: Arc::new(MemoryBudget::with_limit(limits.all_bytes_max)),
            overdraft: Cell::new(None),
        }
    }

    pub(crate) fn update_facts(&self, change: impl FnOnce(&mut HostFacts)) {
        let mut facts = self.facts.get();
        change(&mut facts);
        self.facts.set(facts);
    }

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

//! The state that the sessions of one node share besides the `Endpoint`, which is a released type and cannot grow.

use super::bookmarks::Bookmarks;
use super::registry::Registry;
use super::restored_puts::RestoredPuts;
use super::script::ScriptCache;
use super::slowlog::Slowlog;
use super::stats::Stats;
use crate::frontend_limits::FrontendLimits;
use crate::observe::process::ProcessUsage;
use crate::service::memory::MemoryBudget;
use quorate_core::types::config::Config;
use quorate_core::types::id::Incarnation;
use quorate_core::types::time::{ClockStatus, Duration};
use quorate_storage::ExpiringKeys;
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::sync::Arc;

#[derive(Debug, Default)]
pub(crate) struct SharedState {
    pub(crate) facts: Cell<HostFacts>,
    pub(crate) clock: Cell<ClockStatus>,
    pub(crate) limits: FrontendLimits,
    pub(crate) stats: Stats,
    pub(crate) slowlog: Slowlog,
    pub(crate) registry: Registry,
    pub(crate) restored_puts: RestoredPuts,
    /// The incarnations that the host knows to have been members. Empty until this node is one.
    pub(crate) incarnations: RefCell<BTreeSet<Incarnation>>,
    pub(super) bookmarks: RefCell<Bookmarks>,
    /// `None` under a host that runs no scripts.
    pub(super) scripts: Option<RefCell<ScriptCache>>,
    /// `None` under a host that does not retry sessions which wait for memory. They then never wait.
    pub(super) memory: Option<Arc<MemoryBudget>>,
    /// The connection that may exceed the budget to finish its large request, so that those which hold all of it do not
    /// wait for each other.
    pub(super) overdraft: Cell<Option<u64>>,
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

impl SharedState {
    pub(crate) fn within(memory: Arc<MemoryBudget>, limits: FrontendLimits, seed: u64) -> Self {
        Self { limits, memory: Some(memory), scripts: Some(RefCell::new(ScriptCache::new(seed))), ..Self::default() }
    }

    pub(crate) fn update_facts(&self, change: impl FnOnce(&mut HostFacts)) {
        let mut facts = self.facts.get();
        change(&mut facts);
        self.facts.set(facts);
    }
}

//! Plans: all inputs of a simulated cluster run, as data.
//!
//! A plan describes the cluster and its environment, and lists every client operation and fault with an explicit time.
//! Any one of them can therefore be removed without affecting the rest. Random decisions, such as latencies and which
//! messages are lost, come from streams derived from the plan's seed, one per purpose and link.
//!
//! All times are whole microseconds of virtual time. A plan contains no floating-point numbers.

mod steps;

pub use steps::PlanStep;
pub(crate) use steps::StepLine;

use crate::application::{ApplicationEvent, TaskFault};
use crate::directive::Directive;
use crate::environment::{ExperimentPlan, LayoutPlan};
use crate::fault::FaultRecord;
use crate::frontend::{ConnectionFault, FrontendInput, FrontendPlan};
use crate::op::Op;
use crate::operator::OperatorStep;
use crate::shape::{Latency, Shape};
use crate::trigger::TriggerPlan;
use crate::workload::{OutagePlan, RealisticPlan, ScanPlan, TransactionPlan};
use quorate_core::types::id::NodeId;
use quorate_core::types::limits::{Limit, Limits};
use quorate_core::types::scaling::FixedLimit;
use serde::{Deserialize, Serialize};
use steps::StoredPlan;

/// All inputs of a run.
///
/// The fields after `faults` are its *steps*. [`Self::steps`] lists them one by one, as the lines of a trace do.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "StoredPlan", into = "StoredPlan")]
pub struct Plan {
    /// The name of the scenario it was generated for.
    pub scenario: String,
    /// The static configuration: cluster, timeouts, network, disks, clocks, scheduler and phases.
    pub shape: Shape,
    /// The client operations, sorted by time.
    pub ops: Vec<Op>,
    /// The faults, sorted by time.
    pub faults: Vec<FaultRecord>,
    /// Decisions about individual messages, which override the random streams.
    pub directives: Vec<Directive>,
    /// The operator's steps, sorted by time. They need a service with `proposes`.
    pub operator: Vec<OperatorStep>,
    /// The clients that list keys, page by page.
    pub scans: Vec<ScanPlan>,
    /// The `swap` operations that send a transaction instead of a compare-and-set.
    pub transactions: Vec<TransactionPlan>,
    /// Operations and faults that start at a transition of the cluster.
    pub triggers: Vec<TriggerPlan>,
    /// Members that fail for good at the end of the run. The others must serve as the status and `can-stop` claim.
    pub outages: Vec<OutagePlan>,
    /// If set, the metadata begins at this cluster version, 1 or 2, and the cluster serves only once its leader has
    /// finalized version 3. A new cluster begins at 1. It needs a Raft log.
    pub first_version: Option<u32>,
    /// No node builds an index before this time, so its disk then holds data without one, like a disk of version 1.
    pub unindexed_until: Option<u64>,
    /// If set, the machines support cluster version 4. A cluster without an operator finalizes it from this time on, until
    /// the faults heal. At time 0 and without `first_version`, the metadata begins at 4. Otherwise a run is at version 3.
    pub version4_at: Option<u64>,
    /// If set, the machines are connected like real ones, and must be as available as the manual says.
    pub realistic: Option<RealisticPlan>,
    /// The failure domains of the machines.
    pub layout: Option<LayoutPlan>,
    /// If set, the run is measured. Its linearizable keys are checked once at the end, because they have many operations.
    pub experiment: Option<ExperimentPlan>,
    /// Whether a reset, and the end of a process, close connections, which the peers notice at once. Otherwise both are
    /// silent, like a lost machine.
    pub has_closing_sockets: bool,
    /// Until the faults heal, a realistic connection drops a message that finds this many bytes in its send queue.
    pub send_queue_bytes: Option<u64>,
    /// Until the faults heal, all realistic connections of a machine share one queue, and this many bytes per second.
    pub uplink_bandwidth: Option<u64>,
    /// If set, the data exceeds the nodes' caches: scans and most point reads take this long, and complete in any order.
    /// Otherwise they complete at once.
    pub slow_reads: Option<Latency>,
    /// The share of reads and scans that fail with a transient error until the faults heal, as when file descriptors run out.
    pub read_errors_per_million: Option<u32>,
    /// The share of a node's syncs after which one of its values becomes unreadable, until the faults heal. The metadata of
    /// the record stays intact.
    pub value_damage_per_million: Option<u32>,
    /// A disk that a fault slows down by this many microseconds or more completes nothing until that fault ends.
    pub disks_hang_from: Option<u64>,
    /// If set, the nodes collect tombstones of this age.
    pub gc_delay: Option<u64>,
    /// The nodes' `cluster.down_after`. It takes the place of that in [`Self::realistic`].
    pub down_after: Option<u64>,
    /// The nodes' `cluster.chain_members_min`, or `None` for 1.
    pub chain_members_min: Option<u8>,
    /// The nodes that have another `cluster.chain_members_min` than the rest.
    pub own_chain_minimums: Vec<(NodeId, u8)>,
    /// Whether the files of the initial members name no replica count, so that the cluster raises it as it grows. Needs an
    /// operator.
    pub has_default_counts: bool,
    /// If set, a chain partition tracks only this many clients, and each operation has a client id of its own.
    pub chain_clients_max: Option<u16>,
    /// The nodes' fixed limits on a size or a count that are lower than in a server, by name.
    pub limits: Vec<(String, u32)>,
    /// A write with an ID whose number is a multiple of this sends the request ID of a different write, or a client ID that
    /// no node has issued.
    pub wrong_ids_every: Option<u32>,
    /// A read of a sibling key whose number is a multiple of this sees only the newest value, as a Redis `GET` does, and
    /// gets a context for that value.
    pub newest_reads_every: Option<u32>,
    /// The names of the exemptions that the simulator does without.
    pub strict: Vec<String>,
    /// If set, the requests come from the server's front end, and its clients check the run in place of the oracles.
    pub frontend: Option<FrontendPlan>,
    /// Whether, in such a run, the oracles that need no operations check the nodes.
    pub has_node_oracles: bool,
    /// The nodes of such a run that have another `storage.max_value`, as during a rolling change.
    pub value_limits: Vec<(NodeId, u32)>,
    /// The faults that only the clients of such a run meet.
    pub connection_faults: Vec<ConnectionFault>,
    /// The faults that only the tasks of an application test meet.
    pub task_faults: Vec<TaskFault>,
    /// The inputs that the front ends gave to their nodes.
    pub frontend_inputs: Vec<FrontendInput>,
    /// The records of the application's side of a test.
    pub application: Vec<ApplicationEvent>,
}

impl Plan {
    /// Creates a plan without operations, faults or steps.
    pub fn new(scenario: impl Into<String>, shape: Shape) -> Self {
        Self {
            scenario: scenario.into(),
            shape,
            ops: Vec::new(),
            faults: Vec::new(),
            directives: Vec::new(),
            operator: Vec::new(),
            scans: Vec::new(),
            transactions: Vec::new(),
            triggers: Vec::new(),
            outages: Vec::new(),
            first_version: None,
            unindexed_until: None,
            version4_at: None,
            realistic: None,
            layout: None,
            experiment: None,
            has_closing_sockets: false,
            send_queue_bytes: None,
            uplink_bandwidth: None,
            slow_reads: None,
            read_errors_per_million: None,
            value_damage_per_million: None,
            disks_hang_from: None,
            gc_delay: None,
            down_after: None,
            chain_members_min: None,
            own_chain_minimums: Vec::new(),
            has_default_counts: false,
            chain_clients_max: None,
            limits: Vec::new(),
            wrong_ids_every: None,
            newest_reads_every: None,
            strict: Vec::new(),
            frontend: None,
            has_node_oracles: false,
            value_limits: Vec::new(),
            connection_faults: Vec::new(),
            task_faults: Vec::new(),
            frontend_inputs: Vec::new(),
            application: Vec::new(),
        }
    }

    /// Returns the `cluster.down_after` that applies, in microseconds, or 0 if it is off.
    pub fn effective_down_after(&self) -> u64 {
        self.down_after.or(self.realistic.map(|settings| settings.down_after)).unwrap_or(0)
    }

    /// Returns the nodes' fixed limits.
    ///
    /// # Errors
    /// Describes a limit that does not exist, or whose value is out of range.
    pub fn fixed_limits(&self) -> Result<Limits, String> {
        let clients = self.chain_clients_max.map(|clients| (Limit::ChainClients.name(), clients.into()));
        Limits::parse(self.limits.iter().map(|(name, value)| (name.as_str(), *value as usize)).chain(clients))
    }

    /// Returns a node's `cluster.chain_members_min`.
    pub fn chain_minimum(&self, node: NodeId) -> u8 {
        let own = self.own_chain_minimums.iter().find(|(n, _)| *n == node).map(|(_, members)| *members);
        own.or(self.chain_members_min).unwrap_or(1)
    }

    /// Returns a node's own `storage.max_value`, if it has one.
    pub fn value_limit(&self, node: NodeId) -> Option<usize> {
        self.value_limits.iter().find(|(n, _)| *n == node).map(|(_, bytes)| *bytes as usize)
    }

    /// Returns whether there are neither operator steps nor directives for messages.
    pub fn is_workload_only(&self) -> bool {
        self.operator.is_empty() && self.directives.is_empty()
    }
}

//! Prometheus metrics of a node.
//!
//! There is one registry per process. Client sessions and the host update it through an `Arc`, and the admin endpoint
//! reads it. No decision depends on a metric, and no label contains a key, a value or a client identity.
//!
//! | file | contents |
//! |---|---|
//! | `labels` | label names and values |
//! | `requests` | completed client requests |
//! | `request_histogram` | the histogram of their latencies |
//! | `refusals` | commands that were refused as unsupported |
//! | `members` | peer state and cluster health |
//! | `replicas` | requests sent to other replicas on behalf of clients |
//! | `background` | gossip, hinted handoff, anti-entropy and rebalancing |

mod background;
mod labels;
mod maintenance;
mod members;
mod refusals;
mod replicas;
mod request_histogram;
mod requests;
mod restart;

pub(crate) use maintenance::{MaintenanceStatus, RebuildStatus};

pub(crate) use restart::UnconfirmedRestart;

pub(crate) use labels::Api;
pub use labels::{
    Direction, DropReason, Level, MerkleResult, NodeState, Op, PeerChange, ReplicaOp, ReplicaResult, RequestResult,
    StallCause,
};
use members::NotServing;
pub(crate) use replicas::ReplicaStats;

use crate::observe::epoch_history::EpochHistory;
use crate::observe::health::{Health, ReplicationStatus};
use crate::observe::impairments::Impairments;
use crate::observe::load::Load;
use crate::security::SecurityMetrics;
use labels::{
    ApiLabel, CauseLabel, CommandLabel, DirectionLabel, DurationLabels, GossipLabels, HealthLabel, KindLabel, OpLabel,
    PeerLabel, PeerStateLabels, ReasonLabel, ReplicaLabels, RequestLabels, ResultLabel, StateLabel, ToLabel,
};
use prometheus_client::encoding::{prometheus_text, text};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::metrics::info::Info;
use prometheus_client::registry::Registry;
use quorate_console::failure_counts::FailureCounts;
use quorate_core::cluster::ClusterVersion;
use quorate_core::cluster::availability::KeyspaceHealth;
use quorate_core::io::effect::Outcome;
use quorate_core::types::id::{Incarnation, NodeId};
use quorate_storage::Space;
use quorate_storage::alarms::{AlarmKind, Alarms};
use request_histogram::RequestHistogram;
use requests::RequestSeries;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};
use std::sync::{Mutex, OnceLock, PoisonError};

/// Buckets for replica requests, from 0.2 ms (a replica on the same machine) to 1 s (the request timeout).
const REPLICA_SECONDS: [f64; 11] = [0.0002, 0.0005, 0.001, 0.002, 0.005, 0.01, 0.02, 0.05, 0.1, 0.25, 1.0];
/// Buckets for log syncs, from 50 us (a preallocated file on a fast disk) to 1 s (a failing disk).
const SYNC_SECONDS: [f64; 12] = [0.00005, 0.0001, 0.0002, 0.0005, 0.001, 0.002, 0.005, 0.01, 0.05, 0.1, 0.5, 1.0];

const SIBLINGS: [f64; 7] = [1.0, 2.0, 4.0, 8.0, 16.0, 32.0, 64.0];

fn histogram_with_bounds(bounds: &'static [f64]) -> Histogram {
    Histogram::new(bounds.iter().copied())
}
fn replica_histogram() -> Histogram {
    histogram_with_bounds(&REPLICA_SECONDS)
}

macro_rules! metrics {
    (@made) => { Default::default() };
    (@made $made:expr) => { $made };
    ($($visible:vis $field:ident: $kind:ty $(= $made:expr)?, $name:literal, $help:literal;)+) => {
        /// All metrics of one process.
        pub struct Metrics {
            registry: Registry,
            cells: RequestSeries,
            state_now: AtomicU8,
            not_serving: Mutex<Option<NotServing>>,
            /// What an empty replica of `cluster.dns_name` waits for. It replaces the general advice to a joining node.
            replica_wait: Mutex<Option<String>>,
            unconfirmed_restart: Mutex<Option<UnconfirmedRestart>>,
            /// The value of `cluster.version_max`. It is unset in a host that a program has assembled.
            pub(crate) version_max: OnceLock<ClusterVersion>,
            /// The settings that should be equal on all members, for `/v1/status`. They change only with a restart.
            pub(crate) shared_settings: OnceLock<BTreeMap<String, String>>,
            /// The ways in which the configuration differs from the values that this node was admitted with.
            pub(crate) admission_notes: OnceLock<Vec<String>>,
            /// Describes a change of this node's address that is not in effect.
            address_note: Mutex<Option<String>>,
            pending_voters: Mutex<Vec<u32>>,
            serving_peers: Mutex<Vec<(NodeId, Incarnation)>>,
            maintenance: Mutex<MaintenanceStatus>,
            pub(crate) security: SecurityMetrics,
            /// The problems with the authentication and the versions of the members, and the notes about them.
            peer_auth: Mutex<(Vec<String>, Vec<String>)>,
            /// The active storage alarms.
            pub troubles: Alarms,
            /// The request load of the last minute.
            pub load: Load,
            /// Counts of problematic requests that have not been logged yet.
            pub bad_ends: FailureCounts,
            /// The most recent configuration changes.
            pub epochs: EpochHistory,
            health: Mutex<Health>,
            keyspace_health: Mutex<Vec<KeyspaceHealth>>,
            impairments: Mutex<Impairments>,
            copies: Mutex<ReplicationStatus>,
            clock_doubt: Mutex<Option<String>>,
            refusal_counts: Mutex<BTreeMap<&'static str, u64>>,
            $(#[doc = concat!("`", $name, "`: ", $help, ".")] $visible $field: $kind,)+
        }

        impl Metrics {
            /// Creates and registers every metric in the table.
            fn with(mut registry: Registry) -> Self {
                $(
                    let $field: $kind = metrics!(@made $($made)?);
                    registry.register($name, $help, $field.clone());
                )+
                Self {
                    security: SecurityMetrics::register(&mut registry),
                    peer_auth: Mutex::default(),
                    registry,
                    cells: RequestSeries::default(),
                    state_now: AtomicU8::new(NodeState::Starting as u8),
                    not_serving: Mutex::new(None),
                    replica_wait: Mutex::new(None),
                    unconfirmed_restart: Mutex::new(None),
                    version_max: OnceLock::new(),
                    shared_settings: OnceLock::new(),
                    admission_notes: OnceLock::new(),
                    address_note: Mutex::new(None),
                    pending_voters: Mutex::default(),
                    serving_peers: Mutex::default(),
                    maintenance: Mutex::default(),
                    troubles: Alarms::default(),
                    load: Load::default(),
                    bad_ends: FailureCounts::default(),
                    epochs: EpochHistory::default(),
                    health: Mutex::default(),
                    keyspace_health: Mutex::default(),
                    impairments: Mutex::default(),
                    copies: Mutex::default(),
                    clock_doubt: Mutex::new(None),
                    refusal_counts: Mutex::default(),
                    $($field),+
                }
            }
        }
    };
}

// Each row has the field, its type (with an optional constructor), the metric name (without the `_total` suffix of
// counters) and the help text. To add a metric, add a row here and update it where the event occurs.
metrics! {
    requests: Family<RequestLabels, Counter>, "quorate_requests", "Completed client requests";
    durations: Family<DurationLabels, RequestHistogram>, "quorate_request_duration_seconds", "Client request latency";
    pub in_flight: Gauge, "quorate_inflight_requests", "Client requests in progress";
    clients: Family<ApiLabel, Gauge>, "quorate_clients_connected", "Open client connections";
    pub connections_refused: Counter, "quorate_client_connections_refused", "Client connections rejected at the connection limit";
    refused_commands: Family<CommandLabel, Counter>, "quorate_refused_commands",
        "Redis commands that were refused because they, or their keys or options, are not supported";
    shortfalls: Family<OpLabel, Counter>, "quorate_quorum_shortfall", "Requests that did not reach a quorum of replicas";
    replica_requests: Family<ReplicaLabels, Counter>, "quorate_replica_requests",
        "Requests sent to other replicas on behalf of this node's clients, by result";
    replica_seconds: Family<PeerLabel, Histogram, fn() -> Histogram> = Family::new_with_constructor(replica_histogram),
        "quorate_replica_duration_seconds", "Latency of requests sent to other replicas";
    pub read_repairs: Counter, "quorate_read_repairs",
        "Read repairs, performed before the reply or in the background";
    merkle_exchanges: Family<ResultLabel, Counter>, "quorate_merkle_exchanges",
        "Merkle exchanges with a member that found all replicas equal, or found differing keys in a partition";
    pub repair_completed: Gauge, "quorate_repair_last_completed_timestamp_seconds",
        "Time at which anti-entropy last found all replicas equal; 0 if it has not since startup";
    repair_oldest_seconds: Gauge, "quorate_repair_oldest_seconds",
        "Longest time since anti-entropy last found a member equal to this node, over all members";
    repair_bytes: Counter, "quorate_repair_bytes", "Bytes sent to other members for anti-entropy";
    pub repair_keys: Counter, "quorate_merkle_keys_repaired",
        "Keys that anti-entropy found missing or outdated on one of two replicas, and repairs";
    sloppy_writes: Counter, "quorate_sloppy_writes", "Writes acknowledged by a sloppy quorum that included fallback replicas";
    sloppy_reads: Counter, "quorate_sloppy_reads", "Reads answered by a sloppy quorum that included fallback replicas";
    pub hints_stored: Counter, "quorate_hints_stored", "Hints stored for writes that another member missed";
    pub hints_replayed: Counter, "quorate_hints_replayed", "Keys replayed to a member by hinted handoff";
    hints_dropped: Family<ReasonLabel, Counter>, "quorate_hints_dropped",
        "Partitions for which a member missed more writes than are tracked by per-key hints";
    pub hints_bytes: Gauge, "quorate_hints_bytes", "Bytes of hints stored for unreachable members since this node started";
    pub hints_oldest_seconds: Gauge, "quorate_hints_oldest_seconds", "Longest time that any member has been waiting for its hints";
    pub replayed_bytes: Counter, "quorate_hints_replayed_bytes", "Bytes sent to other members by hinted handoff";
    hints_pending: Family<PeerLabel, Gauge>, "quorate_hints_pending",
        "Partitions for which this node holds hints for a member";
    pub siblings: Histogram = histogram_with_bounds(&SIBLINGS), "quorate_siblings_per_read",
        "Siblings found per read in keyspaces that keep siblings; high values mean that clients do not merge them";
    node_state: Family<StateLabel, Gauge>, "quorate_node_state", "1 for this node's current state, otherwise 0";
    pub epoch: Gauge, "quorate_cluster_epoch", "Epoch of the cluster configuration";
    cluster_version: Gauge, "quorate_cluster_version", "Cluster version that this node has applied";
    disk_version: Gauge, "quorate_disk_version", "Cluster version that a release must support to use this node's data";
    pub config_term: Gauge, "quorate_config_term", "Raft term of the configuration log; each new leader starts a new term";
    pub leader_changes: Counter, "quorate_config_leader_changes", "Leader changes of the configuration log seen by this node";
    pub commit_lag: Gauge, "quorate_config_commit_lag_entries",
        "Configuration log entries that this node has received but not yet applied";
    rebalance_bytes: Family<DirectionLabel, Counter>, "quorate_rebalance_bytes",
        "Bytes of keys and values streamed to replicas that are not in sync yet, for partition moves and for \
         rebuilds after disk loss";
    pub moves_pending: Gauge, "quorate_rebalance_moves_pending", "Partitions that are moving to other members";
    gc_tombstones: Gauge, "quorate_gc_tombstones", "Tombstones in this node's replicas, including those younger than gc.delay";
    gc_purged: Counter, "quorate_gc_purged", "Tombstones that this node has purged";
    compaction_failing: Gauge, "quorate_lsm_compaction_failing", "1 while the last attempt at some compaction has failed";
    gc_lag_seconds: Gauge, "quorate_gc_lag_seconds", "How far tombstone GC is behind its schedule, in the partitions that this node collects";
    expiry_lag_seconds: Gauge, "quorate_expiry_lag_seconds", "How long the oldest expired value has been waiting for its removal";
    gc_blocked: Family<PeerLabel, Gauge>, "quorate_gc_blocked", "1 for each member that tombstone GC on this node waits for";
    gossip_messages: Family<GossipLabels, Counter>, "quorate_gossip_messages", "Gossip messages for failure detection";
    peer_suspicion: Family<PeerLabel, Gauge>, "quorate_peer_suspicion",
        "State of a member according to gossip: 0 alive, 1 suspect, 2 down";
    peer_changes: Family<ToLabel, Counter>, "quorate_peer_state_changes",
        "Member state changes detected by gossip: to suspect, down, up or left";
    members: Family<StateLabel, Gauge>, "quorate_cluster_members", "Members by reachability";
    partitions: Family<HealthLabel, Gauge>, "quorate_cluster_partitions", "Partitions by health, as seen by this node";
    failures_tolerated: Gauge, "quorate_cluster_failures_tolerated",
        "Number of additional node failures that every partition can tolerate without losing its majority";
    unavailable_keyspaces: Gauge, "quorate_cluster_unavailable_keyspaces",
        "Keyspaces in which some reads or writes fail at the default levels, as seen by this node";
    peer_states: Family<PeerStateLabels, Gauge>, "quorate_peer_state", "1 for a member's current state as seen by this node, otherwise 0";
    peer_round_trips: Family<PeerLabel, Gauge<f64, AtomicU64>>, "quorate_peer_round_trip_seconds",
        "Round-trip time to a member, measured by the latest heartbeat";
    peer_queues: Family<PeerLabel, Gauge>, "quorate_peer_queue_bytes", "Bytes queued for sending to a member";
    peer_drops: Family<PeerLabel, Counter>, "quorate_peer_dropped_messages",
        "Messages to a member that were dropped because its queue was full";
    disk_alarms: Family<KindLabel, Gauge>, "quorate_disk_trouble", "1 while a disk alarm of this kind is active on this node";
    disk_bytes: Family<KindLabel, Gauge>, "quorate_disk_bytes", "Free and total bytes of the file system that holds the data";
    pub keys: Gauge, "quorate_keys", "Keys with a value on this node";
    pub flushes: Gauge, "quorate_lsm_flushes", "LSM tree flushes since startup";
    pub compactions: Gauge, "quorate_lsm_compactions", "LSM tree compaction steps since startup";
    pub overlapping_tables: Gauge, "quorate_lsm_overlapping_tables",
        "Tables in the top level of the LSM tree that await compaction; a growing number means that compaction is \
         falling behind";
    pub tree_bytes: Gauge, "quorate_lsm_bytes", "Total size of the LSM tree's tables and blob files";
    pub stalls: Gauge, "quorate_lsm_stalls", "Write stalls since startup: times that writes waited for a flush";
    pub(crate) pool_reads: Gauge, "quorate_lsm_pool_reads", "Rows and pages that the read pool has read since startup";
    pub(crate) blocking_reads: Gauge, "quorate_lsm_blocking_reads",
        "Rows and pages that the event loop itself has read from the LSM tree's tables since startup";
    pub wal_kept_bytes: Gauge, "quorate_wal_kept_bytes", "Bytes of write-ahead log that a restart would read";
    clock_offsets: Family<PeerLabel, Gauge<f64, AtomicU64>>, "quorate_clock_offset_seconds",
        "Offset of a member's clock from this node's clock; positive if the member is ahead";
    clock_trusted: Gauge, "quorate_clock_trusted", "1 while this node's clock is trusted to timestamp new writes";
    pub superseded_writes: Counter, "quorate_superseded_writes",
        "Writes that may be hidden: retries that met a newer version, and writes that met one far ahead of this node's clock";
    pub wal_sync_seconds: Histogram = histogram_with_bounds(&SYNC_SECONDS),
        "quorate_wal_fsync_duration_seconds", "Duration of write-ahead log syncs";
    pub wal_bytes: Counter, "quorate_wal_bytes", "Bytes appended to the write-ahead log";
    pub loop_lag_seconds: Gauge<f64, AtomicU64>, "quorate_eventloop_lag_seconds",
        "Maximum event loop wake-up delay in the last second";
    stall_counts: Family<CauseLabel, Counter>, "quorate_stalls", "Stalls in which the node made no progress for at least 250 ms";
    stall_seconds: Family<CauseLabel, Counter<f64, AtomicU64>>, "quorate_stall_seconds", "Total duration of stalls";
    pub log_lines_lost: Counter, "quorate_log_lines_lost", "Log lines dropped because the reader of the log was too slow or unavailable";
    pub process_memory_bytes: Gauge, "process_resident_memory_bytes", "Resident memory";
    pub process_open_fds: Gauge, "process_open_fds", "Open file descriptors";
    pub process_cpu_seconds: Gauge<f64, AtomicU64>, "process_cpu_seconds",
        "User and system CPU time, as reported by the operating system";
}

impl fmt::Debug for Metrics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Metrics")
    }
}

impl Metrics {
    /// Creates the metrics for a build with the given version, commit and peer message schema.
    pub fn new(version: &str, commit: &str, schema: &str) -> Self {
        let mut registry = Registry::default();
        let labels =
            vec![("version", version.to_owned()), ("commit", commit.to_owned()), ("schema", schema.to_owned())];
        registry.register("quorate_build", "Version information of the running build", Info::new(labels));
        let metrics = Self::with(registry);
        // Create each series with the value 0, because Prometheus cannot see an increase from a series that did not
        // exist.
        StallCause::ALL.iter().for_each(|&cause| metrics.add_stalls(cause, 0, 0));
        metrics.init_background_series();
        metrics
    }

    /// Records a stall.
    pub(crate) fn record_stall(&self, cause: StallCause, micros: u64) {
        self.add_stalls(cause, 1, micros);
    }

    fn add_stalls(&self, cause: StallCause, times: u64, micros: u64) {
        let labels = CauseLabel { cause: cause.label() };
        self.stall_counts.get_or_create(&labels).inc_by(times);
        self.stall_seconds.get_or_create(&labels).inc_by(micros as f64 / 1e6);
    }

    /// Counts a request that used a sloppy quorum, if it succeeded.
    pub(crate) fn count_sloppy(&self, outcome: &Outcome) {
        match outcome {
            Outcome::Stored | Outcome::Changed { .. } | Outcome::Evaluated { is_applied: true, .. } => {
                self.sloppy_writes.inc();
            }
            Outcome::Values(_)
            | Outcome::Missing
            | Outcome::Unmet { .. }
            | Outcome::Page(_)
            | Outcome::Evaluated { .. } => drop(self.sloppy_reads.inc()),
            Outcome::Unavailable(_) | Outcome::Overloaded { .. } | Outcome::Refused(_) | Outcome::Unknown => {}
        }
    }

    /// Returns the number of open connections of one protocol.
    pub(crate) fn connections(&self, api: Api) -> Gauge {
        self.clients.get_or_create(&ApiLabel { api: api.label() }).clone()
    }

    /// Records that a RESP client connected.
    pub(crate) fn on_client_connected(&self) {
        self.connections(Api::Resp).inc();
    }

    /// Records that a RESP client disconnected.
    pub(crate) fn on_client_disconnected(&self) {
        self.connections(Api::Resp).dec();
    }

    pub(crate) fn set_versions(&self, cluster: ClusterVersion, disk: ClusterVersion) {
        self.cluster_version.set(cluster.0.into());
        self.disk_version.set(disk.0.into());
    }

    /// Returns this node's durable disk version, or the oldest served one until its storage is open.
    pub fn disk_version(&self) -> ClusterVersion {
        ClusterVersion(self.disk_version.get() as u32).max(ClusterVersion::OLDEST_SERVED)
    }

    /// Returns the highest cluster version that this node supports.
    pub(crate) fn supported_version(&self) -> ClusterVersion {
        self.version_max.get().copied().unwrap_or(ClusterVersion::LATEST).max(self.disk_version())
    }

    /// Sets the free and total disk space.
    pub(crate) fn set_space(&self, space: Space) {
        for (kind, bytes) in [("free", space.free_bytes), ("total", space.total_bytes)] {
            self.disk_bytes.get_or_create(&KindLabel { kind }).set(bytes as i64);
        }
    }

    /// Returns the disk space as last measured.
    pub(crate) fn space(&self) -> Space {
        let [free_bytes, total_bytes] =
            ["free", "total"].map(|kind| self.disk_bytes.get_or_create(&KindLabel { kind }).get().unsigned_abs());
        Space { free_bytes, total_bytes }
    }

    /// Returns the number of connected RESP clients.
    pub(crate) fn clients_connected(&self) -> i64 {
        self.connections(Api::Resp).get()
    }

    /// Sets the node's membership state.
    pub(crate) fn set_node_state(&self, current: NodeState) {
        self.state_now.store(current as u8, Ordering::Relaxed);
        for &state in NodeState::ALL {
            self.node_state.get_or_create(&StateLabel { state: state.label() }).set(i64::from(state == current));
        }
    }

    /// Returns the node's membership state.
    pub fn node_state(&self) -> NodeState {
        NodeState::ALL[usize::from(self.state_now.load(Ordering::Relaxed))]
    }

    /// Sets the reason why the node is fenced.
    pub(crate) fn set_fence_reason(&self, reason: String) {
        *self.not_serving.lock().unwrap_or_else(PoisonError::into_inner) = Some(NotServing::Fenced(reason));
    }

    /// Sets the reason why the node awaits admission.
    pub(crate) fn set_joining_reason(&self, reason: String) {
        *self.not_serving.lock().unwrap_or_else(PoisonError::into_inner) = Some(NotServing::Joining(reason));
    }

    pub(crate) fn set_replica_wait(&self, reason: Option<String>) {
        *self.replica_wait.lock().unwrap_or_else(PoisonError::into_inner) = reason;
    }

    pub(crate) fn waits_for_replicas(&self) -> bool {
        self.replica_wait.lock().unwrap_or_else(PoisonError::into_inner).is_some()
    }

    /// Returns why the node is fenced or awaits admission, while it is in that state.
    pub(crate) fn not_serving(&self) -> Option<NotServing> {
        let last = self.not_serving.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let wait = self.replica_wait.lock().unwrap_or_else(PoisonError::into_inner).clone();
        wait.map(NotServing::Joining).or(last).filter(|_| self.node_state() == NodeState::Blank)
    }

    /// Sets the total number of bytes sent for anti-entropy.
    pub(crate) fn set_repair_bytes(&self, bytes: u64) {
        self.repair_bytes.inc_by(bytes.saturating_sub(self.repair_bytes.get()));
    }

    /// Returns the total number of bytes sent for anti-entropy.
    pub fn repair_bytes(&self) -> u64 {
        self.repair_bytes.get()
    }

    /// Sets the reason why this node's clock is not trusted to timestamp new writes, or `None` if it is trusted.
    pub(crate) fn set_clock_problem(&self, reason: Option<String>) {
        *self.clock_doubt.lock().unwrap_or_else(PoisonError::into_inner) = reason;
    }

    /// Returns the reason why this node's clock is not trusted, if any.
    fn clock_problem(&self) -> Option<String> {
        self.clock_doubt.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Returns whether the note has changed.
    pub(crate) fn set_address_note(&self, note: Option<String>) -> bool {
        let mut current = self.address_note.lock().unwrap_or_else(PoisonError::into_inner);
        std::mem::replace(&mut *current, note) != *current
    }

    /// Describes the ways in which the configuration differs from what the cluster knows about this node.
    pub(crate) fn admission_notes(&self) -> Vec<String> {
        let address = self.address_note.lock().unwrap_or_else(PoisonError::into_inner).clone();
        address.into_iter().chain(self.admission_notes.get().into_iter().flatten().cloned()).collect()
    }

    pub(crate) fn set_pending_voters(&self, ids: Vec<u32>) {
        *self.pending_voters.lock().unwrap_or_else(PoisonError::into_inner) = ids;
    }

    pub(crate) fn pending_voters(&self) -> Vec<u32> {
        self.pending_voters.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(crate) fn set_serving_peers(&self, peers: Vec<(NodeId, Incarnation)>) {
        *self.serving_peers.lock().unwrap_or_else(PoisonError::into_inner) = peers;
    }

    pub(crate) fn serving_peers(&self) -> Vec<(NodeId, Incarnation)> {
        self.serving_peers.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(crate) fn set_peer_auth(&self, problems: Vec<String>, notes: Vec<String>) {
        *self.peer_auth.lock().unwrap_or_else(PoisonError::into_inner) = (problems, notes);
    }

    /// Returns the problems with the authentication and the versions of the members, and the notes about them.
    pub(crate) fn peer_auth(&self) -> (Vec<String>, Vec<String>) {
        self.peer_auth.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Encodes all metrics in the Prometheus text format, version 0.0.4.
    pub(crate) fn encode_as_prometheus_text(&self) -> String {
        self.encode_with(prometheus_text::encode)
    }

    /// Encodes all metrics as OpenMetrics text.
    pub fn encode(&self) -> String {
        self.encode_with(text::encode)
    }

    fn encode_with(&self, encode: fn(&mut String, &Registry) -> fmt::Result) -> String {
        for kind in AlarmKind::ALL {
            let labels = KindLabel { kind: kind.label() };
            self.disk_alarms.get_or_create(&labels).set(i64::from(self.troubles.has(kind)));
        }
        self.clock_trusted.set(i64::from(self.clock_problem().is_none()));
        let mut text = String::new();
        encode(&mut text, &self.registry).expect("writing to a String cannot fail");
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::observe::health::MemberHealth;

    #[test]
    fn series_count_is_bounded() {
        let metrics = Metrics::new("0.1.0", "abc", "1");
        metrics.set_node_state(NodeState::Ready);
        metrics.set_members(3, 0);
        let member = |name: &str| MemberHealth { name: name.to_owned(), ..MemberHealth::default() };
        metrics.set_health(Health { members: vec![member("n2"), member("n3")], ..Health::default() });
        let series = |text: String| text.lines().filter(|line| !line.starts_with('#')).count();
        assert!(series(metrics.encode()) < 135, "too many series on an idle node");
        for &op in Op::ALL {
            for &level in Level::ALL {
                for &result in RequestResult::ALL {
                    metrics.record_request((Api::Resp, op), None, level, result, 1);
                }
            }
        }
        let all = series(metrics.encode());
        assert!(all < 885, "{all} series with every label in use");
    }

    #[test]
    fn member_series_are_bounded_and_removed_with_the_member() {
        let metrics = Metrics::new("0.1.0", "abc", "1");
        let health = |names: &[&str]| {
            let member = |name: &&str| MemberHealth { name: name.to_string(), ..MemberHealth::default() };
            Health { members: names.iter().map(member).collect(), ..Health::default() }
        };
        metrics.set_health(health(&["n2", "n3"]));
        metrics.set_clock_offset("n2".to_owned(), 1);
        metrics.replica_stats("n2");
        let member_series = metrics.encode().lines().filter(|line| line.contains("peer=\"n2\"")).count();
        assert!((20..40).contains(&member_series), "{member_series}");
        metrics.set_health(health(&["n3"]));
        assert!(!metrics.encode().contains("n2"));
    }

    #[test]
    fn exactly_one_state_is_set() {
        let metrics = Metrics::new("0.1.0", "abc", "1");
        metrics.set_node_state(NodeState::Starting);
        metrics.set_node_state(NodeState::Ready);
        let text = metrics.encode();
        assert!(text.contains(r#"quorate_node_state{state="ready"} 1"#));
        assert!(text.contains(r#"quorate_node_state{state="starting"} 0"#));
    }
}

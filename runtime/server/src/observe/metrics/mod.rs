//! What a node counts, in the words of Prometheus.
//!
//! One registry per process. Sessions and the host hold an `Arc` and add to it; the admin port reads it. Nothing here
//! decides anything, and no label carries a key, a value or a client.
//!
//! | file       | what it counts                                    |
//! |------------|---------------------------------------------------|
//! | `labels`   | the words of labels                               |
//! | `requests` | client requests that have ended                   |
//! | `members`  | the other members, and how the cluster fares      |
//! | `homes`    | what other homes were asked for clients           |
//! | `upkeep`   | gossip, hints, comparisons and moves              |

mod background;
mod labels;
mod members;
mod replicas;
mod requests;

pub use labels::{
    Direction, DropReason, HomeOp, HomeResult, Level, MerkleResult, NodeState, Op, PeerChange, RequestResult,
    StallCause,
};
pub use replicas::HomeFigures;

use crate::observe::epoch_history::Epochs;
use crate::observe::health::{Copies, Health};
use crate::observe::load::Load;
use labels::{
    ApiLabel, CauseLabel, DirectionLabel, DurationLabels, GossipLabels, HealthLabel, HomeLabels, KindLabel, OpLabel,
    PeerLabel, PeerStateLabels, ReasonLabel, RequestLabels, ResultLabel, StateLabel, ToLabel,
};
use prometheus_client::encoding::text;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::metrics::info::Info;
use prometheus_client::registry::Registry;
use quorate_console::failure_counts::BadEnds;
use quorate_core::io::effect::Outcome;
use quorate_storage::Space;
use quorate_storage::alarms::{TroubleKind, Troubles};
use requests::Cells;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};
use std::sync::{Mutex, OnceLock, PoisonError};

const API: &str = "resp";

/// 0.1 ms to 10 s: from a hit in memory to the longest sensible wait.
const REQUEST_SECONDS: [f64; 16] =
    [0.0001, 0.0002, 0.0005, 0.001, 0.002, 0.005, 0.01, 0.02, 0.05, 0.1, 0.2, 0.5, 1.0, 2.0, 5.0, 10.0];
/// 0.2 ms to 1 s: from a home on the same machine to the time in which a request gives up.
const HOME_SECONDS: [f64; 11] = [0.0002, 0.0005, 0.001, 0.002, 0.005, 0.01, 0.02, 0.05, 0.1, 0.25, 1.0];
/// 50 us to 1 s: from a preallocated file on a fast disk to a disk in trouble.
const SYNC_SECONDS: [f64; 12] = [0.00005, 0.0001, 0.0002, 0.0005, 0.001, 0.002, 0.005, 0.01, 0.05, 0.1, 0.5, 1.0];

const SIBLINGS: [f64; 7] = [1.0, 2.0, 4.0, 8.0, 16.0, 32.0, 64.0];

fn histogram_of(bounds: &'static [f64]) -> Histogram {
    Histogram::new(bounds.iter().copied())
}
fn request_histogram() -> Histogram {
    histogram_of(&REQUEST_SECONDS)
}
fn home_histogram() -> Histogram {
    histogram_of(&HOME_SECONDS)
}

macro_rules! metrics {
    (@made) => { Default::default() };
    (@made $made:expr) => { $made };
    ($($visible:vis $field:ident: $kind:ty $(= $made:expr)?, $name:literal, $help:literal;)+) => {
        /// All metrics of one process.
        pub struct Metrics {
            registry: Registry,
            cells: Cells,
            state_now: AtomicU8,
            why_blank: Mutex<Option<String>>,
            /// The settings that should be equal on all members, for `/v1/status`. They change only with a restart.
            pub(crate) shared_settings: OnceLock<BTreeMap<String, String>>,
            /// What is wrong with the storage.
            pub troubles: Troubles,
            /// How busy the node was of late.
            pub load: Load,
            /// Requests that ended badly and that the log has not told of.
            pub bad_ends: BadEnds,
            /// What the newest changes of the cluster did.
            pub epochs: Epochs,
            health: Mutex<Health>,
            copies: Mutex<Copies>,
            clock_doubt: Mutex<Option<String>>,
            $(#[doc = concat!("`", $name, "`: ", $help, ".")] $visible $field: $kind,)+
        }

        impl Metrics {
            /// Every metric of the table, registered.
            fn with(mut registry: Registry) -> Self {
                $(
                    let $field: $kind = metrics!(@made $($made)?);
                    registry.register($name, $help, $field.clone());
                )+
                Self {
                    registry,
                    cells: Cells::default(),
                    state_now: AtomicU8::new(NodeState::Starting as u8),
                    why_blank: Mutex::new(None),
                    shared_settings: OnceLock::new(),
                    troubles: Troubles::default(),
                    load: Load::default(),
                    bad_ends: BadEnds::default(),
                    epochs: Epochs::default(),
                    health: Mutex::default(),
                    copies: Mutex::default(),
                    clock_doubt: Mutex::new(None),
                    $($field),+
                }
            }
        }
    };
}

// Every metric: field, kind (and how it is made), name without the `_total` that counters get, meaning. A new one is a
// row here, and whoever counts it.
metrics! {
    requests: Family<RequestLabels, Counter>, "quorate_requests", "Client requests that have ended";
    durations: Family<DurationLabels, Histogram, fn() -> Histogram> = Family::new_with_constructor(request_histogram),
        "quorate_request_duration_seconds", "Time from request to answer";
    pub in_flight: Gauge, "quorate_inflight_requests", "Client requests at work";
    clients: Family<ApiLabel, Gauge>, "quorate_clients_connected", "Client connections";
    pub connections_refused: Counter, "quorate_client_connections_refused", "Connections turned away at the limit";
    shortfalls: Family<OpLabel, Counter>, "quorate_quorum_shortfall", "Requests that found too few homes";
    home_requests: Family<HomeLabels, Counter>, "quorate_replica_requests",
        "Questions to other homes for clients of this node, by how they ended";
    home_seconds: Family<PeerLabel, Histogram, fn() -> Histogram> = Family::new_with_constructor(home_histogram),
        "quorate_replica_duration_seconds", "Time from such a question to its answer";
    pub read_repairs: Counter, "quorate_read_repairs",
        "Times that a read wrote back what homes lacked, before its answer or in the background";
    merkle_exchanges: Family<ResultLabel, Counter>, "quorate_merkle_exchanges",
        "Comparisons with a member that found all copies equal, or keys of a partition that differ";
    pub repair_completed: Gauge, "quorate_repair_last_completed_timestamp_seconds",
        "When a comparison last found all copies equal; 0 while none has since the start";
    repair_oldest_seconds: Gauge, "quorate_repair_oldest_seconds",
        "How long ago that member was found equal that was so longest ago";
    repair_bytes: Counter, "quorate_repair_bytes", "Bytes sent to other members to compare copies";
    pub repair_keys: Counter, "quorate_merkle_keys_repaired",
        "Keys that one of two copies lacked when they were compared, and is brought";
    sloppy_writes: Counter, "quorate_sloppy_writes", "Writes that were acknowledged with others standing in for homes";
    sloppy_reads: Counter, "quorate_sloppy_reads", "Reads that were answered with others standing in for homes";
    pub hints_stored: Counter, "quorate_hints_stored", "Writes that a member has missed and this node keeps for it";
    pub hints_replayed: Counter, "quorate_hints_replayed", "Keys that a member was brought after it had missed them";
    hints_dropped: Family<ReasonLabel, Counter>, "quorate_hints_dropped",
        "Partitions of which a member has missed more than is noted key by key";
    pub hints_bytes: Gauge, "quorate_hints_bytes", "Bytes kept for members that were away, since this node started";
    pub hints_oldest_seconds: Gauge, "quorate_hints_oldest_seconds", "For how long the member has waited that has waited longest";
    pub replayed_bytes: Counter, "quorate_hints_replayed_bytes", "Bytes sent to bring members what they lack";
    hints_pending: Family<PeerLabel, Gauge>, "quorate_hints_pending",
        "Partitions of which a member lacks something that this node keeps for it";
    pub siblings: Histogram = histogram_of(&SIBLINGS), "quorate_siblings_per_read",
        "Values that a read found of a key that keeps siblings: many mean that nobody merges them";
    node_state: Family<StateLabel, Gauge>, "quorate_node_state", "1 for the state this node is in";
    pub epoch: Gauge, "quorate_cluster_epoch", "Epoch of the cluster's configuration";
    pub config_term: Gauge, "quorate_config_term", "Term of the configuration log: each new leader begins one";
    pub leader_changes: Counter, "quorate_config_leader_changes", "New leaders of the configuration log that this node has seen";
    pub commit_lag: Gauge, "quorate_config_commit_lag_entries",
        "Entries of the configuration log that this node has, and does not act by yet";
    rebalance_bytes: Family<DirectionLabel, Counter>, "quorate_rebalance_bytes",
        "Bytes of keys and values for copies that are not whole yet: of partitions that move, and of lost disks";
    pub moves_pending: Gauge, "quorate_rebalance_moves_pending", "Partitions that are on their way to other members";
    gossip_messages: Family<GossipLabels, Counter>, "quorate_gossip_messages", "Messages that find out who is there";
    peer_suspicion: Family<PeerLabel, Gauge>, "quorate_peer_suspicion",
        "What gossip says of a member: 0 it is there, 1 it is suspected, 2 it is down";
    peer_changes: Family<ToLabel, Counter>, "quorate_peer_state_changes",
        "Times that gossip found a member suspect, down or up again, or that one left";
    members: Family<StateLabel, Gauge>, "quorate_cluster_members", "Members by whether they can be reached";
    partitions: Family<HealthLabel, Gauge>, "quorate_cluster_partitions", "Partitions by health, as seen from here";
    failures_tolerated: Gauge, "quorate_cluster_failures_tolerated",
        "How many more nodes may fail before a partition loses its majority";
    peer_states: Family<PeerStateLabels, Gauge>, "quorate_peer_state", "1 for the state that a member is in, seen from here";
    peer_round_trips: Family<PeerLabel, Gauge<f64, AtomicU64>>, "quorate_peer_round_trip_seconds",
        "There and back to a member, by the newest heartbeat";
    peer_queues: Family<PeerLabel, Gauge>, "quorate_peer_queue_bytes", "Bytes that wait to be written to a member";
    peer_drops: Family<PeerLabel, Counter>, "quorate_peer_dropped_messages",
        "Messages to a member that found its queue full";
    disk_troubles: Family<KindLabel, Gauge>, "quorate_disk_trouble", "1 while this is wrong with the node's own disk";
    disk_bytes: Family<KindLabel, Gauge>, "quorate_disk_bytes", "Bytes of the file system that holds the data";
    pub keys: Gauge, "quorate_keys", "Keys with a value that this node holds";
    pub flushes: Gauge, "quorate_lsm_flushes", "Flushes of the tree since the start";
    pub compactions: Gauge, "quorate_lsm_compactions", "Steps of compaction since the start";
    pub overlapping_tables: Gauge, "quorate_lsm_overlapping_tables",
        "Tables at the top of the tree that wait to be merged: more of them mean that compaction lags";
    pub tree_bytes: Gauge, "quorate_lsm_bytes", "Bytes of the tree's tables";
    pub stalls: Gauge, "quorate_lsm_stalls", "How often writes waited for a flush since the start";
    pub wal_kept_bytes: Gauge, "quorate_wal_kept_bytes", "Bytes of log that a restart would read";
    clock_offsets: Family<PeerLabel, Gauge<f64, AtomicU64>>, "quorate_clock_offset_seconds",
        "How far the clock of a member is ahead of this node's";
    clock_trusted: Gauge, "quorate_clock_trusted", "1 while this node's clock may stamp new writes";
    pub superseded_writes: Counter, "quorate_superseded_writes",
        "Writes that a home did not acknowledge, since it holds a version from far ahead of this node's clock";
    pub wal_sync_seconds: Histogram = histogram_of(&SYNC_SECONDS),
        "quorate_wal_fsync_duration_seconds", "Time of one log sync";
    pub wal_bytes: Counter, "quorate_wal_bytes", "Bytes appended to the log";
    pub loop_lag_seconds: Gauge<f64, AtomicU64>, "quorate_eventloop_lag_seconds",
        "How late the loop woke at worst within the last second";
    stall_counts: Family<CauseLabel, Counter>, "quorate_stalls", "Times that nothing moved for a quarter of a second";
    stall_seconds: Family<CauseLabel, Counter<f64, AtomicU64>>, "quorate_stall_seconds", "How long these took together";
    pub log_lines_lost: Counter, "quorate_log_lines_lost", "Lines of the log that nobody took in time";
    pub process_memory_bytes: Gauge, "process_resident_memory_bytes", "Resident memory";
    pub process_open_fds: Gauge, "process_open_fds", "Open file descriptors";
    pub process_cpu_seconds: Gauge<f64, AtomicU64>, "process_cpu_seconds",
        "User and system time so far, as the system counts it";
}

impl fmt::Debug for Metrics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Metrics")
    }
}

impl Metrics {
    /// Metrics of a build: its version, commit and schema of peer messages.
    pub fn new(version: &str, commit: &str, schema: &str) -> Self {
        let mut registry = Registry::default();
        let labels =
            vec![("version", version.to_owned()), ("commit", commit.to_owned()), ("schema", schema.to_owned())];
        registry.register("quorate_build", "The build that runs", Info::new(labels));
        let metrics = Self::with(registry);
        // The first of anything must show as a rise, and nothing can rise that was not there.
        StallCause::ALL.iter().for_each(|&cause| metrics.stalled_for(cause, 0, 0));
        metrics.zero_upkeep();
        metrics
    }

    /// Counts a time in which nothing moved.
    pub fn stalled(&self, cause: StallCause, micros: u64) {
        self.stalled_for(cause, 1, micros);
    }

    fn stalled_for(&self, cause: StallCause, times: u64, micros: u64) {
        let labels = CauseLabel { cause: cause.label() };
        self.stall_counts.get_or_create(&labels).inc_by(times);
        self.stall_seconds.get_or_create(&labels).inc_by(micros as f64 / 1e6);
    }

    /// Counts a request for which others stood in for homes, if it was served.
    pub fn answered_sloppily(&self, outcome: &Outcome) {
        match outcome {
            Outcome::Stored | Outcome::Changed { .. } => drop(self.sloppy_writes.inc()),
            Outcome::Values(_) | Outcome::Missing | Outcome::Unmet { .. } => drop(self.sloppy_reads.inc()),
            Outcome::Unavailable(_) | Outcome::Overloaded { .. } | Outcome::Refused(_) | Outcome::Unknown => {}
        }
    }

    /// A client connected.
    pub fn client_came(&self) {
        self.clients.get_or_create(&ApiLabel { api: API }).inc();
    }

    /// A client left.
    pub fn client_went(&self) {
        self.clients.get_or_create(&ApiLabel { api: API }).dec();
    }

    /// Notes how much room there is for data.
    pub fn set_space(&self, space: Space) {
        for (kind, bytes) in [("free", space.free_bytes), ("total", space.total_bytes)] {
            self.disk_bytes.get_or_create(&KindLabel { kind }).set(bytes as i64);
        }
    }

    /// How much room there was when last looked.
    pub fn space(&self) -> Space {
        let [free_bytes, total_bytes] =
            ["free", "total"].map(|kind| self.disk_bytes.get_or_create(&KindLabel { kind }).get().unsigned_abs());
        Space { free_bytes, total_bytes }
    }

    /// How many clients are connected.
    pub fn clients_connected(&self) -> i64 {
        self.clients.get_or_create(&ApiLabel { api: API }).get()
    }

    /// Notes what the node is to its cluster.
    pub fn set_node_state(&self, now: NodeState) {
        self.state_now.store(now as u8, Ordering::Relaxed);
        for &state in NodeState::ALL {
            self.node_state.get_or_create(&StateLabel { state: state.label() }).set(i64::from(state == now));
        }
    }

    /// What the node is to its cluster, as last noted.
    pub fn node_state(&self) -> NodeState {
        NodeState::ALL[usize::from(self.state_now.load(Ordering::Relaxed))]
    }

    /// Notes why the node stays out of its cluster.
    pub fn set_why_blank(&self, why: String) {
        *self.why_blank.lock().unwrap_or_else(PoisonError::into_inner) = Some(why);
    }

    /// Why the node stays out of its cluster, if it does.
    pub fn why_blank(&self) -> Option<String> {
        self.why_blank.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Notes how many bytes were sent so far to compare copies.
    pub fn set_repair_bytes(&self, bytes: u64) {
        self.repair_bytes.inc_by(bytes.saturating_sub(self.repair_bytes.get()));
    }

    /// How many bytes were sent to compare copies, as last noted.
    pub fn repair_bytes(&self) -> u64 {
        self.repair_bytes.get()
    }

    /// Notes why this node's clock may not stamp new writes; nothing when it may.
    pub fn set_clock_doubt(&self, why: Option<String>) {
        *self.clock_doubt.lock().unwrap_or_else(PoisonError::into_inner) = why;
    }

    /// Why this node's clock may not stamp new writes, if it may not.
    fn clock_doubt(&self) -> Option<String> {
        self.clock_doubt.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Everything, as OpenMetrics text.
    pub fn encode(&self) -> String {
        for kind in TroubleKind::ALL {
            let labels = KindLabel { kind: kind.label() };
            self.disk_troubles.get_or_create(&labels).set(i64::from(self.troubles.has(kind)));
        }
        self.clock_trusted.set(i64::from(self.clock_doubt().is_none()));
        let mut text = String::new();
        text::encode(&mut text, &self.registry).expect("a String takes all that is written to it");
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::observe::health::MemberHealth;

    #[test]
    fn series_stay_few() {
        let metrics = Metrics::new("0.1.0", "abc", "1");
        metrics.set_node_state(NodeState::Ready);
        metrics.set_members(3, 0);
        let member = |name: &str| MemberHealth { name: name.to_owned(), ..MemberHealth::default() };
        metrics.set_health(Health { members: vec![member("n2"), member("n3")], ..Health::default() });
        let series = |text: String| text.lines().filter(|line| !line.starts_with('#')).count();
        assert!(series(metrics.encode()) < 130, "at rest");
        for &op in Op::ALL {
            for &level in Level::ALL {
                for &result in RequestResult::ALL {
                    metrics.request_ended(op, None, level, result, 1);
                }
            }
        }
        let all = series(metrics.encode());
        assert!(all < 880, "{all} with every label in use");
    }

    #[test]
    fn a_member_has_few_series_and_none_once_it_has_gone() {
        let metrics = Metrics::new("0.1.0", "abc", "1");
        let health = |names: &[&str]| {
            let member = |name: &&str| MemberHealth { name: name.to_string(), ..MemberHealth::default() };
            Health { members: names.iter().map(member).collect(), ..Health::default() }
        };
        metrics.set_health(health(&["n2", "n3"]));
        metrics.set_clock_offset("n2".to_owned(), 1);
        metrics.home("n2");
        let of_member = metrics.encode().lines().filter(|line| line.contains("peer=\"n2\"")).count();
        assert!((20..40).contains(&of_member), "{of_member}");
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

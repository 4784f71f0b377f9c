//! Validated configuration of the cluster and of each node.
//!
//! [`BootstrapConfig`] describes the cluster as it was created. It is written once, stored in every node's log and
//! identical on all members (peers compare its hash). [`Config`] holds one node's timeouts and limits, and may differ
//! between nodes.

use crate::types::id::{ClusterId, NodeId};
use crate::types::keyspace::{Keyspace, Levels};
use crate::types::limits::Limits;
use crate::types::shared::Shared;
use crate::types::time::Duration;
use alloc::collections::BTreeSet;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;
use serde::{Deserialize, Serialize};

/// Timeouts and limits of one node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Config {
    /// Coordinator timeout for a request that does not set its own. 1 ms to 60 s; default 1 s, about ten round trips
    /// across a continent, so that a lost message can be resent in time.
    pub request_timeout: Duration,
    /// How long a coordinator waits for a replica before resending. 1 ms to 60 s; default 250 ms.
    pub resend_interval: Duration,
    /// Interval at which a node repeats its introduction to peers that have not accepted it yet. 1 ms to 60 s; default
    /// 250 ms.
    pub introduce_interval: Duration,
    /// How far a peer's timestamp may be ahead of the local wall clock. Default 500 ms, the usual bound for a cluster
    /// that runs NTP.
    pub clock_drift_max: Duration,
    /// Number of dots reserved by one durable lease. 1 to 2^32; default 65,536. Each lease costs one extra log record.
    pub sequence_lease: u64,
    /// Maximum size of a value in bytes. At most 1 MiB, which is the default.
    pub value_bytes_max: usize,
    /// Maximum number of concurrent requests per coordinator; further requests get `Overloaded`. Default 16,384.
    pub in_flight_max: usize,
    /// Maximum bytes of writes waiting on this node for replicas or for its disk; further writes get `Overloaded`
    /// before anything is sent. 1 byte to 1 TiB; default 256 MiB. Writes already admitted by a peer may use twice this
    /// limit ([`Self::REPLICA_SHARE`]); beyond that they get no reply and the peer resends them.
    pub waiting_bytes_max: usize,
    /// Number of operation ids for which a coordinator remembers the assigned version. Default 65,536.
    pub remembered_operations_max: usize,
    /// Maximum number of siblings per key in a `siblings` keyspace. A key at the limit accepts no further sibling until
    /// a client merges them. 1 to 1,024; default 64.
    pub siblings_max: u16,
    /// Largest record that the host's log accepts, in bytes. It bounds the total size of a key's siblings, and is
    /// divided among all replicas that could accept writes without seeing each other's. At most 15 MiB, which is the
    /// default.
    pub record_bytes_max: u32,
    /// Maximum bytes of hints: key-only hints, plus the records that this node holds as a fallback replica. One target
    /// may use at most half. Beyond the limit the target is compared with this node when it returns, and this node
    /// stops acting as a fallback. At most 64 GiB; default 1 GiB.
    pub hint_bytes_max: usize,
    /// How long key-only hints are recorded for an unreachable replica. After that, the replica is compared with this
    /// node when it returns. At most 30 days; default 3 hours.
    pub hint_age_max: Duration,
    /// Maximum bytes of records that one peer may have in flight to this node, when it replays missed writes or streams
    /// to a joining chain member. A single record is always allowed. 1 byte to 16 MiB; default 256 KiB. Replays and
    /// rebuilds over a round trip of 6 ms or more scale it with their rate, to at most 64 times this and 16 MiB.
    pub hint_window_bytes: u32,
    /// Maximum percentage of its time that this node spends receiving data that it missed or lost; the rest is left for
    /// clients. Cleanup and tombstone GC use the same share. 1 to 100; default 25.
    pub refill_share: u8,
    /// Interval between anti-entropy rounds, each with the next peer in turn, jittered by ±50%. 0 disables them. At
    /// most 1 hour; default 10 s.
    pub repair_interval: Duration,
    /// Raft election timeout. A voter waits one to two times this long for its leader before starting an election, and
    /// the leader sends three heartbeats per timeout. It should be at least ten times the latency of a message plus a
    /// disk write. 0 if the host delivers committed changes itself. At most 60 s; default 300 ms.
    pub election_timeout: Duration,
    /// Duration of a read lease: how long a chain member may serve reads locally after requesting a lease from the Raft
    /// leader. A failed member blocks the rest of its chain for the same time. With 0, the default, every read is confirmed
    /// with all other members, and needs no clock. At most 60 s. A lease assumes that the monotonic clocks of two nodes
    /// drift apart by at most 1%, and that none stops while its machine is paused.
    ///
    /// Leases are used only among nodes with equal `lease` and `election_timeout`. Before a host restarts a node with
    /// other values for these, it must wait for [`Self::lease_horizon`] of the old ones.
    pub lease: Duration,
    /// Number of Raft voters, if the cluster has that many members. An odd number from 1 to 9; default 5.
    pub voters_max: u8,
    /// Maximum number of concurrent moves that a member takes part in.
    /// 0 disables moves. At most 256;
    /// default 32.
    pub moves_max: u16,
    /// Interval between failure-detector probes. 0 disables them. At most 60 s; default 1 s.
    pub probe_interval: Duration,
    /// Upper bound of the local health multiplier, which lengthens probe timeouts while this node is itself unhealthy.
    /// 0 to 64; default 8.
    pub local_health_max: u8,
    /// Initial value of a new incarnation's counters: boots, dots, requests and storage operations. Default 0; tests
    /// set it to reach, in a short run, values whose encoding needs another byte. At most 2^63. A node keeps the value
    /// that it was created with.
    pub counters_from: u64,
    /// Initial value of epochs and terms, for the same purpose: bootstrap members start as if this many leaders had
    /// each committed one no-op entry. Must be equal on all of them.
    pub epochs_from: u64,
    /// The age from which this node collects tombstones. At zero it only takes part in the rounds of other nodes. GC needs
    /// the Raft log.
    pub gc_delay: Duration,
    /// How long a member may be down, or its disk broken, before its replicas are restored on other members: the Raft
    /// leader then starts the moves, and their targets do without that member. Zero leaves that to an operator.
    pub down_after: Duration,
    /// The time from which a write counts as slow. It is at most a quarter of the request timeout, also for `None`.
    pub slow_write: Option<Duration>,
    /// The fewest members with which a chain acknowledges a write, unless it has fewer replicas. From cluster version 4
    /// on, the highest setting of any member applies.
    pub chain_members_min: u8,
    /// The bytes per second that this node pulls for rebuilds and moves, or zero for no limit.
    pub rebuild_rate: u64,
    /// Whether most reads ask only as many replicas as they need. If not, every read asks all.
    pub has_partial_reads: bool,
    /// The fixed limits. The simulator lowers them, so that a short run crosses them.
    pub limits: Limits,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            request_timeout: Duration::from_secs(1),
            resend_interval: Duration::from_millis(250),
            introduce_interval: Duration::from_millis(250),
            clock_drift_max: Duration::from_millis(500),
            sequence_lease: 65_536,
            value_bytes_max: Self::VALUE_BYTES_LIMIT,
            in_flight_max: 16_384,
            waiting_bytes_max: 256 << 20,
            remembered_operations_max: 65_536,
            siblings_max: 64,
            record_bytes_max: 15 << 20,
            hint_bytes_max: 1 << 30,
            hint_age_max: Duration::from_secs(3 * 3_600),
            hint_window_bytes: 256 << 10,
            refill_share: 25,
            repair_interval: Duration::from_secs(10),
            election_timeout: Duration::from_millis(300),
            lease: Duration::ZERO,
            voters_max: 5,
            moves_max: 32,
            probe_interval: Duration::from_secs(1),
            local_health_max: 8,
            counters_from: 0,
            epochs_from: 0,
            gc_delay: Duration::ZERO,
            down_after: Duration::ZERO,
            slow_write: None,
            chain_members_min: CHAIN_MEMBERS_MIN_DEFAULT,
            rebuild_rate: 0,
            has_partial_reads: true,
            limits: Limits::default(),
        }
    }
}

impl Config {
    /// Hard limit on the size of a value, regardless of configuration: 1 MiB.
    pub const VALUE_BYTES_LIMIT: usize = 1 << 20;
    /// Hard limit on the size of a record: 16 MiB, enough for one maximum-size value from each of fifteen mutually
    /// isolated replicas, plus their metadata.
    pub(crate) const RECORD_BYTES_LIMIT: usize = 16 << 20;
    /// Factor by which writes admitted by peers may exceed `waiting_bytes_max`, so that a node saturated by its own
    /// clients does not fail its peers' writes.
    pub const REPLICA_SHARE: usize = 2;
    /// Hard limit on any request timeout: 60 s.
    pub const REQUEST_TIMEOUT_LIMIT: Duration = Duration::from_secs(60);

    /// Returns the interval of the probe timer. It also repeats and expires the reports of full disks, and saves the
    /// peers' log positions, so it runs even if probes are disabled.
    pub(crate) fn probe_timer_interval(&self) -> Duration {
        match self.probe_interval {
            Duration::ZERO => Duration::from_micros(self.request_timeout.as_micros().div_ceil(2)),
            interval => interval,
        }
    }

    /// How long after a node stops a read lease that depends on it may still be valid. Zero if leases are off.
    pub fn lease_horizon(&self) -> Duration {
        match self.lease {
            Duration::ZERO => Duration::ZERO,
            lease => self.election_timeout + lease + lease.clock_drift(),
        }
    }

    /// Returns the pause after `busy` of background work that limits it to [`Self::refill_share`] of the time.
    pub(crate) fn background_pause(&self, busy: Duration) -> Duration {
        let share = u64::from(self.refill_share);
        Duration::from_micros(busy.as_micros() * (100 - share) / share)
    }

    /// Validates the configuration and returns it.
    ///
    /// # Errors
    /// [`ConfigError`] names the first field that is out of range.
    pub fn checked(self) -> Result<Self, ConfigError> {
        let allowed = Duration::from_millis(1)..=Self::REQUEST_TIMEOUT_LIMIT;
        for (field, value) in [
            ("request_timeout", self.request_timeout),
            ("resend_interval", self.resend_interval),
            ("introduce_interval", self.introduce_interval),
            ("clock_drift_max", self.clock_drift_max),
        ] {
            if !allowed.contains(&value) {
                return Err(ConfigError::OutOfRange { field, range: "1 ms to 60 s" });
            }
        }
        let counts = [
            ("sequence_lease", self.sequence_lease, 1 << 32),
            ("in_flight_max", self.in_flight_max as u64, 1 << 20),
            ("remembered_operations_max", self.remembered_operations_max as u64, 1 << 24),
        ];
        for (field, value, max) in counts {
            if value == 0 || value > max {
                return Err(ConfigError::OutOfRange { field, range: "1 to its documented maximum" });
            }
        }
        if !(1..=1_024).contains(&self.siblings_max) {
            return Err(ConfigError::OutOfRange { field: "siblings_max", range: "1 to 1,024" });
        }
        if self.record_bytes_max > 15 << 20 {
            return Err(ConfigError::OutOfRange { field: "record_bytes_max", range: "0 to 15 MiB" });
        }
        if self.repair_interval > Duration::from_secs(3_600) {
            return Err(ConfigError::OutOfRange { field: "repair_interval", range: "0 to 1 hour" });
        }
        if self.probe_interval > Self::REQUEST_TIMEOUT_LIMIT {
            return Err(ConfigError::OutOfRange { field: "probe_interval", range: "0 to 60 s" });
        }
        if self.local_health_max > 64 {
            return Err(ConfigError::OutOfRange { field: "local_health_max", range: "0 to 64" });
        }
        if self.election_timeout > Self::REQUEST_TIMEOUT_LIMIT {
            return Err(ConfigError::OutOfRange { field: "election_timeout", range: "0 to 60 s" });
        }
        if self.lease > Self::REQUEST_TIMEOUT_LIMIT {
            return Err(ConfigError::OutOfRange { field: "lease", range: "0 to 60 s" });
        }
        if !(1..=9).contains(&self.voters_max) || self.voters_max.is_multiple_of(2) {
            return Err(ConfigError::OutOfRange { field: "voters_max", range: "1, 3, 5, 7 or 9" });
        }
        if self.moves_max > 256 {
            return Err(ConfigError::OutOfRange { field: "moves_max", range: "0 to 256" });
        }
        if self.counters_from > 1 << 63 {
            return Err(ConfigError::OutOfRange { field: "counters_from", range: "0 to 2^63" });
        }
        if self.epochs_from > 1 << 63 {
            return Err(ConfigError::OutOfRange { field: "epochs_from", range: "0 to 2^63" });
        }
        if self.hint_bytes_max > 64 << 30 {
            return Err(ConfigError::OutOfRange { field: "hint_bytes_max", range: "0 to 64 GiB" });
        }
        if self.hint_age_max > Duration::from_secs(30 * 24 * 3_600) {
            return Err(ConfigError::OutOfRange { field: "hint_age_max", range: "0 to 30 days" });
        }
        if !(1..=16 << 20).contains(&self.hint_window_bytes) {
            return Err(ConfigError::OutOfRange { field: "hint_window_bytes", range: "1 byte to 16 MiB" });
        }
        if !(1..=100).contains(&self.refill_share) {
            return Err(ConfigError::OutOfRange { field: "refill_share", range: "1 to 100 percent" });
        }
        if !(1..=1 << 40).contains(&self.waiting_bytes_max) {
            return Err(ConfigError::OutOfRange { field: "waiting_bytes_max", range: "1 byte to 1 TiB" });
        }
        if self.value_bytes_max > Self::VALUE_BYTES_LIMIT {
            return Err(ConfigError::OutOfRange { field: "value_bytes_max", range: "0 to 1 MiB" });
        }
        Ok(self)
    }
}

/// Returns the settings of a server whose configuration names none. A cluster that is bootstrapped in several regions
/// gets an election timeout that covers round trips of 300 ms.
pub fn server_defaults(has_regions: bool) -> Config {
    let config = Config { request_timeout: Duration::from_secs(2), ..Config::default() };
    match has_regions {
        true => Config { election_timeout: Duration::from_millis(1_500), ..config },
        false => config,
    }
}

/// The default of [`Config::chain_members_min`]. With two members, no acknowledged write is on one disk alone.
pub const CHAIN_MEMBERS_MIN_DEFAULT: u8 = 2;

/// The server's default for [`Config::slow_write`].
pub const SLOW_WRITE_DEFAULT: Duration = Duration::from_millis(100);

/// A member as listed in the bootstrap configuration.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// The node id.
    pub id: NodeId,
    /// The region; messages within a region are fast and cheap. Two replicas share a region only if there are too few
    /// regions or the keyspace requires it.
    pub region: String,
    /// Failure domain within a region. Two replicas share a zone only if there are too few zones.
    pub zone: String,
    /// Failure domain within a zone. Two replicas share a rack only if there are too few racks.
    pub rack: String,
}

impl Member {
    /// The default region, for members that do not specify one.
    pub const REGION: &'static str = "default";

    /// Creates a member in the default region.
    pub fn new(id: NodeId, zone: impl Into<String>, rack: impl Into<String>) -> Self {
        Self { id, region: Self::REGION.into(), zone: zone.into(), rack: rack.into() }
    }
}

/// The configuration that a cluster was created with. Build it with [`BootstrapConfig::checked`]. It is immutable and
/// can list thousands of members, so clones share one allocation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct BootstrapConfig(Shared<BootstrapRecord>);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct BootstrapRecord {
    cluster: ClusterId,
    members: Vec<Member>,
    partitions: u16,
    rf: u8,
    keyspaces: Vec<Keyspace>,
}

impl BootstrapConfig {
    /// Maximum replication factor.
    pub const RF_LIMIT: u8 = 15;
    /// Maximum number of members.
    pub(crate) const MEMBERS_LIMIT: usize = 4_096;
    /// Maximum number of placement groups (sets of keyspaces that share their replicas).
    pub(crate) const GROUPS_LIMIT: usize = 255;
    /// Maximum number of keyspaces.
    pub(crate) const KEYSPACES_LIMIT: usize = 1_024;

    /// Validates the arguments and builds a bootstrap configuration.
    ///
    /// # Errors
    /// [`ConfigError`] names the problem: no members, duplicate members or a member with id 0; a partition count that
    /// is not a power of two from 4 to 16,384; `rf` outside `1..=members`; no keyspaces or duplicate prefixes; a
    /// violation of `1 <= R, W <= N <= rf`; or more replicas in a region than it has members.
    pub fn checked(
        cluster: ClusterId,
        mut members: Vec<Member>,
        partitions: u16,
        rf: u8,
        mut keyspaces: Vec<Keyspace>,
    ) -> Result<Self, ConfigError> {
        members.sort_by_key(|member| member.id);
        if members.is_empty() || members.len() > Self::MEMBERS_LIMIT {
            return Err(ConfigError::OutOfRange { field: "members", range: "1 to 4,096" });
        }
        if members.array_windows().any(|[a, b]| a.id == b.id) {
            return Err(ConfigError::Repeated { field: "member id" });
        }
        if members[0].id == NodeId(0) {
            return Err(ConfigError::OutOfRange { field: "member id", range: "1 or more" });
        }
        if !partitions.is_power_of_two() || !(4..=16_384).contains(&partitions) {
            return Err(ConfigError::OutOfRange { field: "partitions", range: "a power of two from 4 to 16,384" });
        }
        if rf == 0 || rf > Self::RF_LIMIT || usize::from(rf) > members.len() {
            return Err(ConfigError::OutOfRange { field: "rf", range: "1 to the number of members, at most 15" });
        }
        // Longest prefix first, so that the first match is the right one; equal lengths in byte order.
        keyspaces.sort_by(|a, b| b.prefix.len().cmp(&a.prefix.len()).then_with(|| a.prefix.cmp(&b.prefix)));
        if keyspaces.is_empty() || keyspaces.len() > Self::KEYSPACES_LIMIT {
            return Err(ConfigError::OutOfRange { field: "keyspaces", range: "1 to 1,024" });
        }
        if keyspaces.array_windows().any(|[a, b]| a.prefix == b.prefix) {
            return Err(ConfigError::Repeated { field: "keyspace prefix" });
        }
        let groups: BTreeSet<_> = keyspaces.iter().map(|keyspace| (keyspace.n, &keyspace.regions)).collect();
        if groups.len() > Self::GROUPS_LIMIT {
            let range = "at most 255 distinct combinations across all keyspaces";
            return Err(ConfigError::OutOfRange { field: "keyspace n and regions", range });
        }
        for keyspace in &keyspaces {
            let &Keyspace { n, r, w, sloppy, level, ref regions, .. } = keyspace;
            if n == 0 || n > rf || r == 0 || r > n || w == 0 || w > n {
                return Err(ConfigError::OutOfRange { field: "keyspace n, r, w", range: "1 <= r, w <= n <= rf" });
            }
            if (sloppy || level.is_some()) && keyspace.rules().levels == Levels::Majority {
                let range = "allowed only in keyspaces with per-request consistency levels; a register always uses a \
                     majority of its replicas";
                return Err(ConfigError::OutOfRange { field: "keyspace sloppy, level", range });
            }
            let members_in = |region: &str| members.iter().filter(|member| member.region == region).count();
            let fits_region = |(region, &replica_count): (&String, &u8)| {
                (1..=members_in(region)).contains(&usize::from(replica_count))
            };
            let replica_count = regions.values().fold(0u8, |sum, replica_count| sum.saturating_add(*replica_count));
            if !regions.is_empty() && (replica_count != n || !regions.iter().all(fits_region)) {
                let range = "1 to the number of members in each region, adding up to n";
                return Err(ConfigError::OutOfRange { field: "keyspace regions", range });
            }
        }
        Ok(Self(Shared::new(BootstrapRecord { cluster, members, partitions, rf, keyspaces })))
    }

    /// Returns whether a decoded configuration is one that [`Self::checked`] builds.
    pub(crate) fn is_well_formed(&self) -> bool {
        let BootstrapRecord { cluster, members, partitions, rf, keyspaces } = (*self.0).clone();
        Self::checked(cluster, members, partitions, rf, keyspaces).is_ok_and(|checked| checked == *self)
    }

    /// Returns the cluster id.
    pub fn cluster(&self) -> ClusterId {
        self.0.cluster
    }
    /// Returns all members, sorted by id.
    pub fn members(&self) -> &[Member] {
        &self.0.members
    }
    /// Returns whether `node` is one of the bootstrap members.
    pub fn has_member(&self, node: NodeId) -> bool {
        self.0.members.binary_search_by_key(&node, |member| member.id).is_ok()
    }
    /// Returns Q, the number of partitions that the slot space is divided into.
    pub fn partitions(&self) -> u16 {
        self.0.partitions
    }
    /// Returns the replication factor: replicas per partition.
    pub fn rf(&self) -> u8 {
        self.0.rf
    }
    /// Returns the keyspaces, longest prefix first.
    pub fn keyspaces(&self) -> &[Keyspace] {
        &self.0.keyspaces
    }
    /// Returns the keyspace of a key, or `None` if no prefix matches.
    pub fn keyspace(&self, key: &[u8]) -> Option<&Keyspace> {
        self.0.keyspaces.iter().find(|keyspace| keyspace.matches_key(key))
    }
    /// Returns the index of a key's keyspace in [`Self::keyspaces`].
    pub fn keyspace_number(&self, key: &[u8]) -> Option<usize> {
        self.0.keyspaces.iter().position(|keyspace| keyspace.matches_key(key))
    }
    /// Returns a hash of the whole configuration. Peers compare it to verify that they were bootstrapped identically.
    pub fn fingerprint(&self) -> u64 {
        let bytes = postcard::to_vec(self).expect("a bootstrap configuration always serializes");
        xxhash_rust::xxh3::xxh3_64(&bytes)
    }
}

/// An invalid configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ConfigError {
    /// A field is out of range.
    OutOfRange {
        /// The name of the field.
        field: &'static str,
        /// The allowed range.
        range: &'static str,
    },
    /// A value that must be unique appears more than once.
    Repeated {
        /// The name of the field.
        field: &'static str,
    },
}

impl fmt::Display for ConfigError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::OutOfRange { field, range } => write!(f, "{field} is out of range: {range}"),
            Self::Repeated { field } => write!(f, "{field} occurs twice"),
        }
    }
}
impl core::error::Error for ConfigError {}

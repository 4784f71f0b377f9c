//! Checked configuration: what a cluster is, and how patient its nodes are. Nothing unchecked exists.
//!
//! [`Founding`] is the cluster's birth certificate: written once, stored in every node's log, equal on all members
//! (peers compare a hash of it). [`Config`] is one node's patience and limits; nodes may differ in it.

use crate::types::id::{ClusterId, NodeId};
use crate::types::keyspace::{Keyspace, Levels};
use crate::types::shared::Shared;
use crate::types::time::Duration;
use alloc::collections::BTreeSet;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;
use serde::{Deserialize, Serialize};

/// Patience and limits of one node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Config {
    /// How long a coordinator works on a request that names no time of its own. 1 ms to 60 s; default 1 s, about ten
    /// round trips across a continent, so that one lost message can be resent in time.
    pub request_timeout: Duration,
    /// How long a coordinator waits for a home before it asks again. 1 ms to 60 s; default 250 ms.
    pub resend_interval: Duration,
    /// How often a node that some peer has not accepted yet introduces itself again. 1 ms to 60 s; default 250 ms.
    pub introduce_interval: Duration,
    /// How far a peer's stamp may run ahead of our wall. Default 500 ms, the usual bound of a cluster with NTP.
    pub clock_drift_max: Duration,
    /// How many dots one durable lease covers; 1 to 2^32. Default 65,536: one extra log record per that many writes.
    pub sequence_lease: u64,
    /// The largest value, in bytes; at most 1 MiB, the default.
    pub value_bytes_max: usize,
    /// Requests that one coordinator works on at once; above it a new one is answered `Overloaded`. Default 16,384.
    pub in_flight_max: usize,
    /// Bytes of writes that may wait on this node, for their homes or for its disk; above it a new write is answered
    /// `Overloaded` before anything is sent. 1 byte to 1 TiB; default 256 MiB. What peers have admitted may take twice
    /// the room ([`Self::REPLICA_SHARE`]); beyond that they get no answer and ask again.
    pub waiting_bytes_max: usize,
    /// Operation ids whose chosen version a coordinator remembers. Default 65,536.
    pub remembered_operations_max: usize,
    /// Values that a key of a `siblings` keyspace keeps beside each other before it takes no other until somebody has
    /// merged them; 1 to 1,024, default 64.
    pub siblings_max: u16,
    /// The longest record that the host's log takes, in bytes: what the values of such a key may come to, shared by all
    /// homes that might mint some without hearing of each other. At most 15 MiB, the default.
    pub record_bytes_max: u32,
    /// Bytes that are kept for homes that were away: of keys that they have missed, and of records where this node stands in for
    /// them; half of it at most for one of them. Beyond it a home is compared with this node once it is back, and this node stands
    /// in for nobody. At most 64 GiB, default 1 GiB.
    pub hint_bytes_max: usize,
    /// For how long it is noted by key what a home misses that is away; then it is compared with this node once it is back. At
    /// most 30 days, default 3 hours.
    pub hint_age_max: Duration,
    /// Bytes of records that one node may have on its way to this one when it brings what was missed, or what
    /// somebody lacks who joins a chain; a single record always may. 1 to 16 MiB, default 256 KiB.
    pub hint_window_bytes: u32,
    /// How much of its time this node gives at most to what others bring it that it has missed or lost, in percent: clients
    /// have the rest. 1 to 100, default 25.
    pub refill_share: u8,
    /// How often this node compares what it holds with the next of its peers, give or take half of it. 0 is never; at most an
    /// hour, default 10 s.
    pub repair_interval: Duration,
    /// How long a voter of the configuration log waits at least for its leader before it stands for election, twice as long at
    /// most; a leader shows itself three times as often. At least ten times what a message and a write to the disk take. 0 where
    /// the host brings committed changes itself; at most 60 s, default 300 ms.
    pub election_timeout: Duration,
    /// For how long a member of a chain answers reads alone after it has asked whoever leads the configuration log; so long a member
    /// that is gone keeps the others from going on without it. 0 where it asks all other members for each read; at most 60 s, default
    /// 250 ms. The clocks of two nodes may differ by 1 % over that time.
    ///
    /// Leases are used only among nodes with equal `lease` and `election_timeout`. Before a host restarts a node with
    /// other values for these, it must wait for [`Self::lease_horizon`] of the old ones.
    pub lease: Duration,
    /// How many members vote on changes of the cluster, if there are as many: an odd number, 1 to 9, default 5.
    pub voters_max: u8,
    /// So many partitions move to other members at a time, where members came or are to leave. 0 is none; at most 256, default 32.
    pub moves_max: u16,
    /// How often this node asks another one whether it is there. 0 is never; at most 60 s, default 1 s.
    pub probe_interval: Duration,
    /// How many times longer others may take for their answers, at most, where this node does badly itself. 0 to 64, default 8.
    pub local_health_max: u8,
    /// From where a new life counts: boots, dots, requests and storage operations. 0, the default, unless a test wants to see
    /// in a short run what comes when a number needs another byte; at most 2^63. It stays what it was when the node began.
    pub counters_from: u64,
    /// The same for epochs and terms: founders begin as if so many leaders had each committed an entry that changed nothing.
    /// Equal on all of them.
    pub epochs_from: u64,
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
            lease: Duration::from_millis(250),
            voters_max: 5,
            moves_max: 32,
            probe_interval: Duration::from_secs(1),
            local_health_max: 8,
            counters_from: 0,
            epochs_from: 0,
        }
    }
}

impl Config {
    /// No value is ever longer than this, whatever a configuration says: 1 MiB.
    pub const VALUE_BYTES_LIMIT: usize = 1 << 20;
    /// No record has more bytes: 16 MiB, a long value from each of fifteen homes that could not hear of each other, and room
    /// for their names.
    pub const RECORD_BYTES_LIMIT: usize = 16 << 20;
    /// Copies of what others have admitted go on when this node admits nothing more: they may take this many times as
    /// much room, so that a node under its clients' load does not fail its peers' writes.
    pub const REPLICA_SHARE: usize = 2;
    /// No request takes longer than this: 60 s.
    pub const REQUEST_TIMEOUT_LIMIT: Duration = Duration::from_secs(60);

    /// How long after a node stops a read lease that depends on it may still be valid. Zero if leases are off.
    pub fn lease_horizon(&self) -> Duration {
        match self.lease {
            Duration::ZERO => Duration::ZERO,
            lease => self.election_timeout + lease + lease.clock_drift(),
        }
    }

    /// The configuration, if every field lies in its range.
    ///
    /// # Errors
    /// [`ConfigError`] names the first field that does not.
    pub fn checked(self) -> Result<Self, ConfigError> {
        let span = Duration::from_millis(1)..=Self::REQUEST_TIMEOUT_LIMIT;
        for (field, value) in [
            ("request_timeout", self.request_timeout),
            ("resend_interval", self.resend_interval),
            ("introduce_interval", self.introduce_interval),
            ("clock_drift_max", self.clock_drift_max),
        ] {
            if !span.contains(&value) {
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
            return Err(ConfigError::OutOfRange { field: "repair_interval", range: "0 to an hour" });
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

/// One member as the founding record names it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// Its number.
    pub id: NodeId,
    /// Where it is in the world: within a region messages are fast and cheap. Two copies share one only when there are too few
    /// regions, or the keyspace says so.
    pub region: String,
    /// Failure domain within a region; two copies share a zone only when there are too few zones.
    pub zone: String,
    /// Failure domain within a zone: two copies share a rack only when there are too few racks.
    pub rack: String,
}

impl Member {
    /// The region of members that name none.
    pub const REGION: &'static str = "default";

    /// A member of a cluster with one region.
    pub fn new(id: NodeId, zone: impl Into<String>, rack: impl Into<String>) -> Self {
        Self { id, region: Self::REGION.into(), zone: zone.into(), rack: rack.into() }
    }
}

/// A cluster's founding record. Build it with [`Founding::checked`]. It never changes and can name thousands, so clones
/// share it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Founding(Shared<FoundingRecord>);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct FoundingRecord {
    cluster: ClusterId,
    members: Vec<Member>,
    partitions: u16,
    rf: u8,
    keyspaces: Vec<Keyspace>,
}

impl Founding {
    /// The most copies of a partition.
    pub const RF_LIMIT: u8 = 15;
    /// The most members.
    pub const MEMBERS_LIMIT: usize = 4_096;
    /// The most groups of keyspaces that share their homes.
    pub const GROUPS_LIMIT: usize = 255;
    /// The most keyspaces.
    pub const KEYSPACES_LIMIT: usize = 1_024;

    /// A founding record whose parts fit one another.
    ///
    /// # Errors
    /// [`ConfigError`] names what does not: no or repeated members, a partition count that is no power of two from 16
    /// to 16,384, `rf` outside 1..=members, no or repeated keyspace prefixes, N, R, W outside 1..=N..=rf, or more copies in a
    /// region than it has members.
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
        if members.windows(2).any(|pair| pair[0].id == pair[1].id) {
            return Err(ConfigError::Repeated { field: "member id" });
        }
        if !partitions.is_power_of_two() || !(16..=16_384).contains(&partitions) {
            return Err(ConfigError::OutOfRange { field: "partitions", range: "a power of two from 16 to 16,384" });
        }
        if rf == 0 || rf > Self::RF_LIMIT || usize::from(rf) > members.len() {
            return Err(ConfigError::OutOfRange { field: "rf", range: "1 to the number of members, at most 15" });
        }
        // Longest prefix first, so that the first match is the right one; equal lengths in byte order.
        keyspaces.sort_by(|a, b| b.prefix.len().cmp(&a.prefix.len()).then_with(|| a.prefix.cmp(&b.prefix)));
        if keyspaces.is_empty() || keyspaces.len() > Self::KEYSPACES_LIMIT {
            return Err(ConfigError::OutOfRange { field: "keyspaces", range: "1 to 1,024" });
        }
        if keyspaces.windows(2).any(|pair| pair[0].prefix == pair[1].prefix) {
            return Err(ConfigError::Repeated { field: "keyspace prefix" });
        }
        let groups: BTreeSet<_> = keyspaces.iter().map(|keyspace| (keyspace.n, &keyspace.regions)).collect();
        if groups.len() > Self::GROUPS_LIMIT {
            let range = "at most 255 different ones among all keyspaces";
            return Err(ConfigError::OutOfRange { field: "keyspace n and regions", range });
        }
        for keyspace in &keyspaces {
            let &Keyspace { n, r, w, sloppy, level, ref regions, .. } = keyspace;
            if n == 0 || n > rf || r == 0 || r > n || w == 0 || w > n {
                return Err(ConfigError::OutOfRange { field: "keyspace n, r, w", range: "1 <= r, w <= n <= rf" });
            }
            if (sloppy || level.is_some()) && keyspace.rules().levels == Levels::Majority {
                let range = "only where each request has its level: a register always asks a majority of its homes";
                return Err(ConfigError::OutOfRange { field: "keyspace sloppy, level", range });
            }
            let there = |region: &str| members.iter().filter(|member| member.region == region).count();
            let has_room = |(region, &copies): (&String, &u8)| (1..=there(region)).contains(&usize::from(copies));
            let copies = regions.values().fold(0u8, |sum, copies| sum.saturating_add(*copies));
            if !regions.is_empty() && (copies != n || !regions.iter().all(has_room)) {
                let range = "1 to the members of each region, and n in all";
                return Err(ConfigError::OutOfRange { field: "keyspace regions", range });
            }
        }
        Ok(Self(Shared::new(FoundingRecord { cluster, members, partitions, rf, keyspaces })))
    }

    /// The cluster's number.
    pub fn cluster(&self) -> ClusterId {
        self.0.cluster
    }
    /// All members, in order of their numbers.
    pub fn members(&self) -> &[Member] {
        &self.0.members
    }
    /// Whether a node is a member.
    pub fn names(&self, node: NodeId) -> bool {
        self.0.members.binary_search_by_key(&node, |member| member.id).is_ok()
    }
    /// Q: how many partitions the slot space is cut into.
    pub fn partitions(&self) -> u16 {
        self.0.partitions
    }
    /// Homes per partition.
    pub fn rf(&self) -> u8 {
        self.0.rf
    }
    /// The keyspaces, longest prefix first.
    pub fn keyspaces(&self) -> &[Keyspace] {
        &self.0.keyspaces
    }
    /// The keyspace of a key, or `None` when no prefix matches.
    pub fn keyspace(&self, key: &[u8]) -> Option<&Keyspace> {
        self.0.keyspaces.iter().find(|keyspace| keyspace.takes(key))
    }
    /// Its place in [`Self::keyspaces`].
    pub fn keyspace_number(&self, key: &[u8]) -> Option<usize> {
        self.0.keyspaces.iter().position(|keyspace| keyspace.takes(key))
    }
    /// A hash of the whole record, by which peers see at once that they were founded alike.
    pub fn fingerprint(&self) -> u64 {
        let bytes = postcard::to_allocvec(self).expect("a founding record is plain data");
        xxhash_rust::xxh3::xxh3_64(&bytes)
    }
}

/// A configuration that cannot be. Nothing was built from it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ConfigError {
    /// A field lies outside its range.
    OutOfRange {
        /// Which.
        field: &'static str,
        /// What would fit.
        range: &'static str,
    },
    /// Something that must be unique occurs twice.
    Repeated {
        /// What.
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

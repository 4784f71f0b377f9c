//! Keyspaces: sets of keys that share a prefix, a consistency mode and a replication factor.
//!
//! All differences between the modes are in one table, [`Mode::rules`]. Code matches on a column of that table, never
//! on the mode. A new mode is therefore one more row, and if it needs a new behaviour, the compiler finds every place
//! that must handle it.

use alloc::collections::BTreeMap;
use alloc::string::String;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

macro_rules! modes {
    ($($(#[$doc:meta])* $mode:ident,)*) => {
        /// The conflict resolution and consistency guarantees of a key. Each key has exactly one mode.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        #[serde(rename_all = "kebab-case")]
        pub enum Mode {
            $($(#[$doc])* $mode,)*
        }

        impl Mode {
            /// All variants.
            pub const ALL: &'static [Self] = &[$(Self::$mode,)*];
        }
    };
}

modes! {
    /// Last writer wins, by HLC timestamp. Supports consistency levels ONE to ALL.
    Lww,
    /// A linearizable register: get, put, delete.
    Register,
    /// Concurrent writes are kept as siblings until a client merges them. Supports consistency levels ONE to ALL.
    Siblings,
    /// Chain replication: linearizable get, put, delete and compare-and-set.
    Chain,
}

/// The behaviour of a mode.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rules {
    /// The mode's name in configuration files and simulation plans.
    pub name: &'static str,
    /// The source of a write's version.
    pub versions: Versions,
    /// The consistency levels that a request may use.
    pub levels: Levels,
    /// The condition under which a read blocks on read repair.
    pub repair: Repair,
    /// Whether each reader checks TTLs against its own clock. Linearizable results must not depend on a clock, so
    /// registers have no TTLs, and in a chain the head deletes expired values.
    pub expires: bool,
}

/// The source of a write's version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Versions {
    /// The coordinator's clock, without a read phase. Replicas reject a timestamp that is too far ahead of their wall
    /// clocks.
    Clock,
    /// The successor of the highest version that a quorum reports. It may be ahead of every wall clock.
    Quorum,
    /// A replica of the key, which writes to its own storage first because it knows its earlier writes to the key.
    /// Other nodes forward the write to a replica.
    Replica,
    /// The head of the partition's chain, which totally orders the partition's writes.
    Head,
}

/// The consistency levels that a request may use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Levels {
    /// The level given by the request, or else the keyspace's default.
    PerRequest,
    /// One fixed level, because the keyspace is linearizable: a majority for a register, all members for a chain.
    Majority,
}

/// The condition under which a read blocks until enough replicas hold its result. Other reads repair in the background.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Repair {
    /// If it reads from at least a majority, so that a later majority read never returns an older result.
    FromMajority,
    /// Always.
    Always,
}

impl Mode {
    /// Returns the mode's row of the rules table.
    pub const fn rules(self) -> Rules {
        match self {
            Self::Lww => Rules {
                name: "lww",
                versions: Versions::Clock,
                levels: Levels::PerRequest,
                repair: Repair::FromMajority,
                expires: true,
            },
            Self::Register => Rules {
                name: "register",
                versions: Versions::Quorum,
                levels: Levels::Majority,
                repair: Repair::Always,
                expires: false,
            },
            Self::Siblings => Rules {
                name: "siblings",
                versions: Versions::Replica,
                levels: Levels::PerRequest,
                repair: Repair::FromMajority,
                expires: true,
            },
            Self::Chain => Rules {
                name: "chain",
                versions: Versions::Head,
                levels: Levels::Majority,
                repair: Repair::Always,
                expires: false,
            },
        }
    }

    /// Returns the mode with this name.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|mode| mode.rules().name == name)
    }
}

/// The keys with one prefix, and their replication settings. A key belongs to the keyspace with the longest matching
/// prefix.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Keyspace {
    /// The key prefix. The empty prefix matches all remaining keys.
    pub prefix: Bytes,
    /// Conflict resolution and consistency guarantees.
    pub mode: Mode,
    /// N: the number of replicas, which are the first `n` of the partition's replica set. 1 to the cluster's `rf`.
    pub n: u8,
    /// R: the number of replicas that a read waits for, unless the request overrides it. Ignored under
    /// [`Levels::Majority`].
    pub r: u8,
    /// W: the number of replicas that a write waits for, with the same exceptions as `r`.
    pub w: u8,
    /// Enables sloppy quorums. While too few replicas are reachable, other members act as fallbacks: they hold a write
    /// until its replicas have it, and reads find it there. Allowed only with per-request levels. [`Consistency::All`]
    /// and [`Consistency::Replicas`] still count only true replicas.
    pub sloppy: bool,
    /// The number of replicas in each region; unlisted regions have none. If the map is empty, replicas are spread over
    /// all regions.
    pub regions: BTreeMap<String, u8>,
    /// The default level for requests that specify none. Replaces R and W.
    pub level: Option<Regional>,
}

/// A region-aware consistency level.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Regional {
    /// One replica in the coordinator's region.
    LocalOne,
    /// A majority of the replicas in the coordinator's region.
    LocalQuorum,
    /// A majority of the replicas in each region that has any.
    EachQuorum,
}

impl Regional {
    /// All variants.
    pub const ALL: [Self; 3] = [Self::LocalOne, Self::LocalQuorum, Self::EachQuorum];

    /// Returns the level's name as written in requests.
    pub const fn name(self) -> &'static str {
        match self {
            Self::LocalOne => "local_one",
            Self::LocalQuorum => "local_quorum",
            Self::EachQuorum => "each_quorum",
        }
    }

    /// Returns whether only replicas in the coordinator's region count.
    pub const fn is_local(self) -> bool {
        matches!(self, Self::LocalOne | Self::LocalQuorum)
    }
}

/// The responses that a request waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Need {
    /// This many replicas, in any region.
    #[serde(rename = "Homes")]
    Replicas(u8),
    /// Replicas counted per region.
    Regional(Regional),
}

impl Default for Need {
    /// Returns the weakest requirement: one replica.
    fn default() -> Self {
        Self::Replicas(1)
    }
}

impl Need {
    /// Returns whether only replicas in the coordinator's region count.
    pub const fn is_local(self) -> bool {
        matches!(self, Self::Regional(regional) if regional.is_local())
    }

    /// Returns a lower bound on the number of responses needed.
    pub const fn at_least(self) -> u8 {
        match self {
            Self::Replicas(replicas) => replicas,
            Self::Regional(_) => 1,
        }
    }

    /// Returns the stronger of two requirements of one request.
    #[must_use]
    pub fn max(self, other: Self) -> Self {
        match (self, other) {
            (Self::Replicas(left), Self::Replicas(right)) => Self::Replicas(left.max(right)),
            // A request has a single level, and regional levels are the same for reads and writes.
            (Self::Regional(_), _) => self,
            (_, Self::Regional(_)) => other,
        }
    }
}

/// A consistency level: the number of replicas that a request waits for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Consistency {
    /// The keyspace's default.
    #[default]
    Keyspace,
    /// One replica.
    One,
    /// Two replicas.
    Two,
    /// A majority of the replicas.
    Quorum,
    /// All replicas.
    All,
    /// This many replicas, not counting fallbacks: R for a read, W for a write.
    #[serde(rename = "Homes")]
    Replicas(u8),
    /// This many nodes: replicas or, in a sloppy keyspace, fallbacks.
    Nodes(u8),
    /// Replicas counted per region.
    Regional(Regional),
    /// Asserts that the keyspace is linearizable; the request is rejected otherwise.
    Linearizable,
    /// Reads only the coordinator's own copy, bypassing the keyspace's guarantees. Meant for inspecting replicas, not
    /// for applications.
    Own,
}

/// The error for a consistency level that the keyspace does not support.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NoSuchLevel {
    /// The number of replicas requested is zero or greater than N.
    ReplicasOutOfRange {
        /// The number requested.
        asked: u8,
        /// The keyspace's N.
        n: u8,
    },
    /// The keyspace is not linearizable.
    NotLinearizable,
    /// The keyspace has one fixed level, and the request specified another.
    LevelFixed,
}

impl Keyspace {
    /// Returns whether a key starts with this keyspace's prefix. If several keyspaces match, the longest prefix wins.
    #[inline]
    pub fn matches_key(&self, key: &[u8]) -> bool {
        // With AVX-512, `memcmp` takes 100 ns on the dangling pointer of an empty slice.
        self.prefix.is_empty() || key.first() == self.prefix.first() && key.starts_with(&self.prefix)
    }

    /// Returns the rules of the keyspace's mode.
    pub const fn rules(&self) -> Rules {
        self.mode.rules()
    }

    /// Returns the size of a majority of N.
    pub const fn majority(&self) -> u8 {
        self.n / 2 + 1
    }

    /// Creates a keyspace with the given N, R and W, strict quorums, and replicas spread over all regions.
    pub fn new(prefix: Bytes, mode: Mode, [n, r, w]: [u8; 3]) -> Self {
        Self { prefix, mode, n, r, w, sloppy: false, regions: BTreeMap::new(), level: None }
    }

    /// Returns the responses that a request must wait for.
    ///
    /// # Errors
    /// [`NoSuchLevel`] if the keyspace does not support the requested level.
    pub fn need(&self, consistency: Consistency, is_read: bool) -> Result<Need, NoSuchLevel> {
        match (self.rules().levels, consistency, self.level) {
            // A chain member never serves its local copy unchecked.
            (_, Consistency::Own, _) if is_read && self.rules().versions != Versions::Head => Ok(Need::Replicas(1)),
            (Levels::Majority, Consistency::Regional(_), _) => Err(NoSuchLevel::LevelFixed),
            (Levels::PerRequest, Consistency::Regional(level), _)
            | (Levels::PerRequest, Consistency::Keyspace, Some(level)) => Ok(Need::Regional(level)),
            _ => self.required_replicas(consistency, is_read).map(Need::Replicas),
        }
    }

    fn required_replicas(&self, consistency: Consistency, is_read: bool) -> Result<u8, NoSuchLevel> {
        let n = self.n;
        let replicas = match (self.rules().levels, consistency) {
            // `Quorum` is another name for the fixed level.
            (Levels::Majority, Consistency::Keyspace | Consistency::Linearizable | Consistency::Quorum) => {
                self.majority()
            }
            (Levels::Majority, Consistency::Replicas(replicas) | Consistency::Nodes(replicas))
                if replicas == self.majority() =>
            {
                replicas
            }
            (Levels::Majority, _) | (_, Consistency::Regional(_) | Consistency::Own) => {
                return Err(NoSuchLevel::LevelFixed);
            }
            (Levels::PerRequest, Consistency::Linearizable) => return Err(NoSuchLevel::NotLinearizable),
            (Levels::PerRequest, Consistency::Keyspace) if is_read => self.r,
            (Levels::PerRequest, Consistency::Keyspace) => self.w,
            (Levels::PerRequest, Consistency::One) => 1,
            (Levels::PerRequest, Consistency::Two) => 2,
            (Levels::PerRequest, Consistency::Quorum) => self.majority(),
            (Levels::PerRequest, Consistency::All) => n,
            (Levels::PerRequest, Consistency::Replicas(replicas) | Consistency::Nodes(replicas)) => replicas,
        };
        if replicas == 0 || replicas > n {
            return Err(NoSuchLevel::ReplicasOutOfRange { asked: replicas, n });
        }
        Ok(replicas)
    }

    /// Returns whether a request at this level may use fallback replicas.
    pub fn is_sloppy(&self, consistency: Consistency) -> bool {
        use Consistency as C;
        let level = match (consistency, self.level) {
            (C::Keyspace, Some(level)) => C::Regional(level),
            _ => consistency,
        };
        let allows_fallbacks = matches!(level, C::Keyspace | C::One | C::Two | C::Quorum | C::Nodes(_));
        self.sloppy && (allows_fallbacks || matches!(level, C::Regional(regional) if regional.is_local()))
    }

    /// Returns whether a read with this requirement blocks until as many replicas hold its result.
    pub(crate) fn read_blocks_on_repair(&self, need: Need) -> bool {
        match (self.rules().repair, need) {
            (Repair::Always, _) => true,
            (Repair::FromMajority, Need::Replicas(replicas)) => replicas >= self.majority(),
            (Repair::FromMajority, Need::Regional(regional)) => regional != Regional::LocalOne,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keyspace(mode: Mode, n: u8, r: u8, w: u8) -> Keyspace {
        Keyspace::new(Bytes::new(), mode, [n, r, w])
    }

    #[test]
    fn each_level_requires_the_expected_replica_count() {
        let lww = |n, r, w| keyspace(Mode::Lww, n, r, w);
        let register = |n| keyspace(Mode::Register, n, 1, 1);
        for (keyspace, consistency, is_read, expected) in [
            (lww(3, 1, 2), Consistency::Keyspace, true, Ok(1)),
            (lww(3, 1, 2), Consistency::Keyspace, false, Ok(2)),
            (lww(3, 1, 2), Consistency::Quorum, true, Ok(2)),
            (lww(5, 1, 2), Consistency::Quorum, false, Ok(3)),
            (lww(4, 1, 2), Consistency::Quorum, false, Ok(3)),
            (lww(3, 1, 2), Consistency::All, true, Ok(3)),
            (lww(1, 1, 1), Consistency::Two, true, Err(NoSuchLevel::ReplicasOutOfRange { asked: 2, n: 1 })),
            (lww(3, 1, 2), Consistency::Replicas(0), true, Err(NoSuchLevel::ReplicasOutOfRange { asked: 0, n: 3 })),
            (lww(3, 1, 2), Consistency::Replicas(4), true, Err(NoSuchLevel::ReplicasOutOfRange { asked: 4, n: 3 })),
            (lww(3, 1, 2), Consistency::Linearizable, true, Err(NoSuchLevel::NotLinearizable)),
            // A register's quorum sizes follow from N; r and w are ignored.
            (register(3), Consistency::Keyspace, true, Ok(2)),
            (register(5), Consistency::Linearizable, false, Ok(3)),
            (register(3), Consistency::Replicas(2), false, Ok(2)),
            (register(3), Consistency::One, true, Err(NoSuchLevel::LevelFixed)),
            (register(3), Consistency::All, false, Err(NoSuchLevel::LevelFixed)),
        ] {
            assert_eq!(
                keyspace.need(consistency, is_read),
                expected.map(Need::Replicas),
                "{keyspace:?} {consistency:?} {is_read}"
            );
        }
    }

    #[test]
    fn majority_reads_block_on_read_repair() {
        for (n, needed, lww_blocks) in
            [(1, 1, true), (3, 1, false), (3, 2, true), (4, 2, false), (4, 3, true), (5, 5, true)]
        {
            let needed = Need::Replicas(needed);
            assert_eq!(keyspace(Mode::Lww, n, 1, 1).read_blocks_on_repair(needed), lww_blocks, "{needed:?} of {n}");
            assert!(keyspace(Mode::Register, n, 1, 1).read_blocks_on_repair(needed));
        }
    }

    #[test]
    fn regional_level_comes_from_request_or_keyspace_default() {
        let mut lww = keyspace(Mode::Lww, 3, 1, 2);
        for level in Regional::ALL {
            assert_eq!(lww.need(Consistency::Regional(level), true), Ok(Need::Regional(level)));
            let register = keyspace(Mode::Register, 3, 1, 1).need(Consistency::Regional(level), true);
            assert_eq!(register, Err(NoSuchLevel::LevelFixed));
        }
        lww.level = Some(Regional::LocalQuorum);
        assert_eq!(lww.need(Consistency::Keyspace, false), Ok(Need::Regional(Regional::LocalQuorum)));
        assert_eq!(lww.need(Consistency::One, false), Ok(Need::Replicas(1)));
        lww.sloppy = true;
        assert!(lww.is_sloppy(Consistency::Keyspace) && !lww.is_sloppy(Consistency::Regional(Regional::EachQuorum)));
    }

    #[test]
    fn mode_names_round_trip() {
        for &mode in Mode::ALL {
            assert_eq!(Mode::from_name(mode.rules().name), Some(mode));
        }
        assert_eq!(Mode::from_name("Lww"), None);
    }
}

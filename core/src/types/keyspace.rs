//! Keyspaces: which keys belong together, what is promised of them, and how many homes that takes.
//!
//! All that sets the modes apart is one table, [`Mode::rules`]. Whoever acts differently for one of them matches a
//! column of it, never the mode: a further mode is one more row, and if it does what no mode did before, the compiler
//! points at each place that has to know.

use alloc::collections::BTreeMap;
use alloc::string::String;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

macro_rules! modes {
    ($($(#[$doc:meta])* $mode:ident,)*) => {
        /// How conflicts of a key are resolved, and what its operations promise. A key belongs to exactly one mode.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        #[serde(rename_all = "kebab-case")]
        pub enum Mode {
            $($(#[$doc])* $mode,)*
        }

        impl Mode {
            /// All of them.
            pub const ALL: &'static [Self] = &[$(Self::$mode,)*];
        }
    };
}

modes! {
    /// Last writer wins by hybrid time; levels from ONE to ALL.
    Lww,
    /// A linearizable register: get, put, delete.
    Register,
    /// Writes that did not know of each other stand side by side until somebody merges them; levels from ONE to ALL.
    Siblings,
    /// A chain: linearizable get, put, delete, and compare-and-set.
    Chain,
}

/// What a mode means, a column a question.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rules {
    /// As configurations and plans write it.
    pub name: &'static str,
    /// Where a write's version comes from.
    pub versions: Versions,
    /// What a request may ask for.
    pub levels: Levels,
    /// When a read waits until enough homes hold what it found.
    pub repair: Repair,
    /// Whether values may end by themselves. Where one order has to explain all answers no clock may end anything.
    pub expires: bool,
}

/// Where a write's version comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Versions {
    /// The coordinator's clock. Nobody is asked first; homes refuse a stamp too far ahead of their walls.
    Clock,
    /// The successor of the highest that a quorum reports. It may run ahead of every wall.
    Quorum,
    /// A home of the key, alone and in its own storage first: it knows which of its writes to the key came before. Others
    /// let one coordinate the write.
    Home,
    /// The head of the partition's chain, which puts all writes of the partition in one order.
    Head,
}

/// What a request may ask for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Levels {
    /// So many homes as each request says, or the keyspace for it.
    PerRequest,
    /// Always the same: the keyspace is linearizable. A register needs a majority, a chain all its members.
    Majority,
}

/// When a read waits until enough homes hold what it found. Others repair in the background.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Repair {
    /// When it asks a majority: what one such read has shown, the next one then finds.
    FromMajority,
    /// Always.
    Always,
}

impl Mode {
    /// The table.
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
                versions: Versions::Home,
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

    /// The mode of that name.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|mode| mode.rules().name == name)
    }
}

/// All keys with one prefix, and how they are kept. The longest matching prefix decides.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Keyspace {
    /// Keys that begin with this belong here; the empty prefix takes the rest.
    pub prefix: Bytes,
    /// Conflict policy and promises.
    pub mode: Mode,
    /// N: copies kept; the first `n` homes of the partition. 1 to the cluster's `rf`.
    pub n: u8,
    /// R: homes that a read waits for, unless the request says otherwise. Means nothing where [`Levels::Majority`] rules.
    pub r: u8,
    /// W: homes that a write waits for. Likewise.
    pub w: u8,
    /// While too few homes can be reached, other members stand in for them: a write is kept there until its homes have it, and a
    /// read finds it there. Only where each request has its level; one for all homes, or for so many of them, means homes.
    pub sloppy: bool,
    /// So many of the copies in each region; all others have none. Where no region is named the copies are spread over all.
    pub regions: BTreeMap<String, u8>,
    /// What requests ask for that say nothing, in place of R and W.
    pub level: Option<Regional>,
}

/// A level that counts by regions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Regional {
    /// One home in the coordinator's region.
    LocalOne,
    /// A majority of the homes in the coordinator's region.
    LocalQuorum,
    /// A majority of the homes in each region that has any.
    EachQuorum,
}

impl Regional {
    /// All of them.
    pub const ALL: [Self; 3] = [Self::LocalOne, Self::LocalQuorum, Self::EachQuorum];

    /// As requests write it.
    pub const fn name(self) -> &'static str {
        match self {
            Self::LocalOne => "local_one",
            Self::LocalQuorum => "local_quorum",
            Self::EachQuorum => "each_quorum",
        }
    }

    /// Whether only homes in the coordinator's region count.
    pub const fn is_local(self) -> bool {
        matches!(self, Self::LocalOne | Self::LocalQuorum)
    }
}

/// Whose answers a request waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Need {
    /// So many homes, wherever they are.
    Homes(u8),
    /// Homes counted by regions.
    Regional(Regional),
}

impl Default for Need {
    /// The least there is: one home.
    fn default() -> Self {
        Self::Homes(1)
    }
}

impl Need {
    /// Whether only homes in the coordinator's region count.
    pub const fn is_local(self) -> bool {
        matches!(self, Self::Regional(regional) if regional.is_local())
    }

    /// No fewer answers than this are ever enough.
    pub const fn at_least(self) -> u8 {
        match self {
            Self::Homes(homes) => homes,
            Self::Regional(_) => 1,
        }
    }

    /// The larger of two needs of one request.
    #[must_use]
    pub fn max(self, other: Self) -> Self {
        match (self, other) {
            (Self::Homes(some), Self::Homes(others)) => Self::Homes(some.max(others)),
            // One request has one level, and these count alike for reads and writes.
            (Self::Regional(_), _) => self,
            (_, Self::Regional(_)) => other,
        }
    }
}

/// How many homes a request waits for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Consistency {
    /// What the keyspace says.
    #[default]
    Keyspace,
    /// One home.
    One,
    /// Two homes.
    Two,
    /// A majority of the homes.
    Quorum,
    /// Every home.
    All,
    /// So many homes: R of a read, W of a write.
    Homes(u8),
    /// So many homes, or others in their place where the keyspace is sloppy.
    Nodes(u8),
    /// Homes counted by regions.
    Regional(Regional),
    /// An assertion: refused unless the keyspace is linearizable.
    Linearizable,
    /// Of a read: the coordinator's own copy and no other, whatever the keyspace promises. For who looks after copies, not for
    /// who wants to know what a key holds.
    Own,
}

/// A keyspace does not have the level that was asked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NoSuchLevel {
    /// More homes than it keeps copies, or none.
    HomesOutOfRange {
        /// How many were asked for.
        asked: u8,
        /// How many copies it keeps.
        n: u8,
    },
    /// It is not linearizable.
    NotLinearizable,
    /// It has one level, and another was asked for.
    LevelFixed,
}

impl Keyspace {
    /// Whether a key begins as it must. Of several the one with the longest prefix keeps the key.
    pub fn takes(&self, key: &[u8]) -> bool {
        key.starts_with(&self.prefix)
    }

    /// What its mode means.
    pub const fn rules(&self) -> Rules {
        self.mode.rules()
    }

    /// How many of N make a majority.
    pub const fn majority(&self) -> u8 {
        self.n / 2 + 1
    }

    /// A keyspace with N, R and W, whose copies are spread over all regions and which nobody but its homes keeps.
    pub fn new(prefix: Bytes, mode: Mode, [n, r, w]: [u8; 3]) -> Self {
        Self { prefix, mode, n, r, w, sloppy: false, regions: BTreeMap::new(), level: None }
    }

    /// Which answers a request needs.
    ///
    /// # Errors
    /// [`NoSuchLevel`]: the request cannot be done as asked.
    pub fn need(&self, consistency: Consistency, is_read: bool) -> Result<Need, NoSuchLevel> {
        match (self.rules().levels, consistency, self.level) {
            // Of a chain no member tells what it alone holds.
            (_, Consistency::Own, _) if is_read && self.rules().versions != Versions::Head => Ok(Need::Homes(1)),
            (Levels::Majority, Consistency::Regional(_), _) => Err(NoSuchLevel::LevelFixed),
            (Levels::PerRequest, Consistency::Regional(level), _)
            | (Levels::PerRequest, Consistency::Keyspace, Some(level)) => Ok(Need::Regional(level)),
            _ => self.homes(consistency, is_read).map(Need::Homes),
        }
    }

    fn homes(&self, consistency: Consistency, is_read: bool) -> Result<u8, NoSuchLevel> {
        let n = self.n;
        let homes = match (self.rules().levels, consistency) {
            // Asking for a majority by name is the same thing said otherwise.
            (Levels::Majority, Consistency::Keyspace | Consistency::Linearizable | Consistency::Quorum) => {
                self.majority()
            }
            (Levels::Majority, Consistency::Homes(homes) | Consistency::Nodes(homes)) if homes == self.majority() => {
                homes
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
            (Levels::PerRequest, Consistency::Homes(homes) | Consistency::Nodes(homes)) => homes,
        };
        if homes == 0 || homes > n {
            return Err(NoSuchLevel::HomesOutOfRange { asked: homes, n });
        }
        Ok(homes)
    }

    /// Whether others may stand in for the homes of a request.
    pub fn is_sloppy(&self, consistency: Consistency) -> bool {
        use Consistency as C;
        let level = match (consistency, self.level) {
            (C::Keyspace, Some(level)) => C::Regional(level),
            _ => consistency,
        };
        let is_loose = matches!(level, C::Keyspace | C::One | C::Two | C::Quorum | C::Nodes(_));
        self.sloppy && (is_loose || matches!(level, C::Regional(regional) if regional.is_local()))
    }

    /// Whether a read that needs these answers waits until as many homes hold what it found.
    pub fn read_blocks_on_repair(&self, need: Need) -> bool {
        match (self.rules().repair, need) {
            (Repair::Always, _) => true,
            (Repair::FromMajority, Need::Homes(homes)) => homes >= self.majority(),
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
    fn each_level_needs_its_number_of_homes() {
        let lww = |n, r, w| keyspace(Mode::Lww, n, r, w);
        let register = |n| keyspace(Mode::Register, n, 1, 1);
        for (keyspace, consistency, is_read, expected) in [
            (lww(3, 1, 2), Consistency::Keyspace, true, Ok(1)),
            (lww(3, 1, 2), Consistency::Keyspace, false, Ok(2)),
            (lww(3, 1, 2), Consistency::Quorum, true, Ok(2)),
            (lww(5, 1, 2), Consistency::Quorum, false, Ok(3)),
            (lww(4, 1, 2), Consistency::Quorum, false, Ok(3)),
            (lww(3, 1, 2), Consistency::All, true, Ok(3)),
            (lww(1, 1, 1), Consistency::Two, true, Err(NoSuchLevel::HomesOutOfRange { asked: 2, n: 1 })),
            (lww(3, 1, 2), Consistency::Homes(0), true, Err(NoSuchLevel::HomesOutOfRange { asked: 0, n: 3 })),
            (lww(3, 1, 2), Consistency::Homes(4), true, Err(NoSuchLevel::HomesOutOfRange { asked: 4, n: 3 })),
            (lww(3, 1, 2), Consistency::Linearizable, true, Err(NoSuchLevel::NotLinearizable)),
            // A register's numbers come from its copies, whatever r and w say.
            (register(3), Consistency::Keyspace, true, Ok(2)),
            (register(5), Consistency::Linearizable, false, Ok(3)),
            (register(3), Consistency::Homes(2), false, Ok(2)),
            (register(3), Consistency::One, true, Err(NoSuchLevel::LevelFixed)),
            (register(3), Consistency::All, false, Err(NoSuchLevel::LevelFixed)),
        ] {
            assert_eq!(
                keyspace.need(consistency, is_read),
                expected.map(Need::Homes),
                "{keyspace:?} {consistency:?} {is_read}"
            );
        }
    }

    #[test]
    fn reads_of_a_majority_repair_before_they_answer() {
        for (n, needed, lww_blocks) in
            [(1, 1, true), (3, 1, false), (3, 2, true), (4, 2, false), (4, 3, true), (5, 5, true)]
        {
            let needed = Need::Homes(needed);
            assert_eq!(keyspace(Mode::Lww, n, 1, 1).read_blocks_on_repair(needed), lww_blocks, "{needed:?} of {n}");
            assert!(keyspace(Mode::Register, n, 1, 1).read_blocks_on_repair(needed));
        }
    }

    #[test]
    fn regions_are_counted_where_the_request_or_the_keyspace_says_so() {
        let mut lww = keyspace(Mode::Lww, 3, 1, 2);
        for level in Regional::ALL {
            assert_eq!(lww.need(Consistency::Regional(level), true), Ok(Need::Regional(level)));
            let register = keyspace(Mode::Register, 3, 1, 1).need(Consistency::Regional(level), true);
            assert_eq!(register, Err(NoSuchLevel::LevelFixed));
        }
        lww.level = Some(Regional::LocalQuorum);
        assert_eq!(lww.need(Consistency::Keyspace, false), Ok(Need::Regional(Regional::LocalQuorum)));
        assert_eq!(lww.need(Consistency::One, false), Ok(Need::Homes(1)));
        lww.sloppy = true;
        assert!(lww.is_sloppy(Consistency::Keyspace) && !lww.is_sloppy(Consistency::Regional(Regional::EachQuorum)));
    }

    #[test]
    fn every_mode_is_found_by_its_name() {
        for &mode in Mode::ALL {
            assert_eq!(Mode::from_name(mode.rules().name), Some(mode));
        }
        assert_eq!(Mode::from_name("Lww"), None);
    }
}

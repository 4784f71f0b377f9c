//! Consistency levels for replica sets of any size.
//!
//! While a replica count changes, partitions have different sizes, and so do the two sides of a move. A coordinator
//! may also know a partition's replicas before it knows the new count. A request therefore keeps its level in symbolic
//! form, and resolves it against each replica set that it contacts.

use super::ClusterState;
use crate::types::keyspace::{Consistency, Keyspace, Levels, Need, Regional};
use serde::{Deserialize, Serialize};

/// The level of a forwarded write. It can be symbolic, so that the delegate resolves it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ForwardedLevel {
    /// A number of replicas, or a regional level.
    Fixed(Need),
    /// The keyspace's write quorum.
    Default,
    /// A majority of the replicas.
    Majority,
    /// All replicas.
    All,
}

impl ForwardedLevel {
    /// Returns the level at which the delegate coordinates the write.
    pub(crate) fn consistency(self, is_sloppy: bool) -> Consistency {
        match self {
            Self::Default => Consistency::Keyspace,
            Self::Majority => Consistency::Quorum,
            Self::All => Consistency::All,
            Self::Fixed(Need::Replicas(replicas)) if is_sloppy => Consistency::Nodes(replicas),
            Self::Fixed(Need::Replicas(replicas)) => Consistency::Replicas(replicas),
            Self::Fixed(Need::Regional(level)) => Consistency::Regional(level),
        }
    }
}

/// A keyspace's R and W, and the N that they were declared for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DeclaredQuorums {
    n: u8,
    r: u8,
    w: u8,
}

impl Keyspace {
    pub(super) fn quorums(&self) -> DeclaredQuorums {
        DeclaredQuorums { n: self.n, r: self.r, w: self.w }
    }
}

impl DeclaredQuorums {
    /// Returns R and W for a set of `size` replicas. Majorities stay majorities. Other quorums that intersect keep
    /// intersecting: the larger one grows.
    pub(super) fn at(self, size: u8) -> [u8; 2] {
        let (r, w) = (self.r.min(size), self.w.min(size));
        if [self.r, self.w] == [majority(self.n); 2] {
            [majority(size); 2]
        } else if self.r + self.w <= self.n {
            [r, w]
        } else if self.r > self.w {
            [r.max(size + 1 - w), w]
        } else {
            [r, w.max(size + 1 - r)]
        }
    }
}

/// How the number of responses that a request needs depends on the size of a replica set.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Scaling {
    /// The request has named a number, or a regional level.
    Fixed,
    Majority,
    All,
    DefaultRead(DeclaredQuorums),
    DefaultWrite(DeclaredQuorums),
}

impl Scaling {
    /// Returns the responses needed from `size` replicas, by a request that was admitted with a need of `count`.
    pub(crate) fn needed(self, count: u8, size: u8) -> u8 {
        match self {
            Self::Fixed => count,
            Self::Majority => majority(size),
            Self::All => size,
            Self::DefaultRead(quorums) => quorums.at(size)[0],
            Self::DefaultWrite(quorums) => quorums.at(size)[1],
        }
    }

    /// Returns the need in a set of `size` replicas.
    pub(crate) fn resolve(self, need: Need, size: u8) -> Need {
        match need {
            Need::Replicas(count) => Need::Replicas(self.needed(count, size)),
            Need::Regional(_) => need,
        }
    }

    /// Returns the need to send with a forwarded write.
    pub(crate) fn to_forwarded(self, need: Need) -> ForwardedLevel {
        match self {
            // A write uses the read quorum only if that is the larger one, and then the write quorum never grows.
            Self::Fixed | Self::DefaultRead(_) => ForwardedLevel::Fixed(need),
            Self::DefaultWrite(_) => ForwardedLevel::Default,
            Self::Majority => ForwardedLevel::Majority,
            Self::All => ForwardedLevel::All,
        }
    }
}

impl ClusterState {
    /// Returns the weakest level at which a scan finds every write that replicas acknowledged at its keyspace's default
    /// level. That is [`Consistency::Keyspace`] if all keyspaces have intersecting quorums.
    pub fn complete_scan_level(&self) -> Consistency {
        const EACH_QUORUM: Consistency = Consistency::Regional(Regional::EachQuorum);
        let intersects = |level, keyspace: &Keyspace| match (keyspace.rules().levels, keyspace.level, level) {
            (Levels::Majority, ..) => true,
            (_, None, Consistency::Keyspace) => keyspace.r + keyspace.w > keyspace.n,
            // The majorities of all regions add up to a majority.
            (_, None, _) => keyspace.majority() + keyspace.w > keyspace.n,
            (_, Some(Regional::EachQuorum), _) => level != Consistency::Quorum,
            (_, Some(Regional::LocalQuorum), _) => level == EACH_QUORUM,
            (_, Some(Regional::LocalOne), _) => false,
        };
        let is_complete = |level: &Consistency| self.keyspaces().iter().all(|keyspace| intersects(*level, keyspace));
        [Consistency::Keyspace, Consistency::Quorum, EACH_QUORUM]
            .into_iter()
            .find(is_complete)
            .unwrap_or(Consistency::All)
    }

    /// Returns the scaling of a level that the keyspace with this number supports. A request that both reads and writes
    /// uses the larger quorum.
    pub(crate) fn scaling_of(&self, at: usize, consistency: Consistency, (reads, writes): (bool, bool)) -> Scaling {
        let (declared, _) = &self.layout().keyspaces[at];
        match (declared.rules().levels, consistency, declared.level) {
            (_, Consistency::Own, _) => Scaling::Fixed,
            (Levels::Majority, ..) | (_, Consistency::Quorum, _) => Scaling::Majority,
            (_, Consistency::All, _) => Scaling::All,
            (_, Consistency::Keyspace, None) if reads && (!writes || declared.r > declared.w) => {
                Scaling::DefaultRead(declared.quorums())
            }
            (_, Consistency::Keyspace, None) => Scaling::DefaultWrite(declared.quorums()),
            (Levels::PerRequest, ..) => Scaling::Fixed,
        }
    }
}

fn majority(size: u8) -> u8 {
    size / 2 + 1
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quorums_keep_intersecting_and_grow_by_at_most_one_per_replica() {
        for (n, r, w) in (1..=15).flat_map(|n| (1..=n).flat_map(move |r| (1..=n).map(move |w| (n, r, w)))) {
            let declared = DeclaredQuorums { n, r, w };
            assert_eq!(declared.at(n), [r, w]);
            for size in 1..15 {
                let (now, next) = (declared.at(size), declared.at(size + 1));
                assert!(r + w <= n || now[0] + now[1] > size, "{declared:?} at {size}");
                assert!((0..2).all(|at| (1..=size).contains(&now[at]) && next[at] - now[at] <= 1));
            }
        }
    }
}

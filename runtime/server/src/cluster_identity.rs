//! Cluster identity: tells apart clusters that were bootstrapped from the same configuration.
//!
//! Such clusters have the same name, id and fingerprint. But every incarnation of a node is a random number, and belongs
//! to one cluster. A cluster is therefore identified by the earliest incarnations that it admitted. Members need no
//! agreement on them: each lists those that it knows, and two lists that share an incarnation describe the same cluster.
//!
//! Limit: clusters that were started from copies of the same data directories have the same identity.

use std::collections::BTreeSet;
use std::fmt;

use quorate_core::types::id::{Epoch, Incarnation, NodeId};

/// The number of earliest admissions in an identity. It must fit into a hello.
const EARLIEST_MAX: usize = 8;

/// An incarnation, with the node and the epoch for which it was admitted. Ordered by that epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Admission {
    /// The bootstrap epoch for the first incarnation of a bootstrap member.
    pub(crate) epoch: Epoch,
    pub(crate) node: NodeId,
    pub(crate) incarnation: Incarnation,
}

/// A node's description of its cluster. It is empty if the node has never been a member, or its release has none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterIdentity(Vec<Admission>);

impl ClusterIdentity {
    pub(crate) const UNKNOWN: Self = Self(Vec::new());

    /// Lists the earliest of the `known` admissions, and the node's own, by which its peers recognize the list.
    pub(crate) fn new(known: &BTreeSet<Admission>, own: Incarnation) -> Self {
        let listed = known.iter().enumerate().filter(|(at, known)| *at < EARLIEST_MAX || known.incarnation == own);
        Self(listed.map(|(_, admission)| *admission).collect())
    }

    /// Parses the text that `Display` writes. Returns `None` if it is malformed.
    pub fn parse(text: &str) -> Option<Self> {
        let admission = |text: &str| {
            let mut numbers = text.splitn(3, '.');
            Some(Admission {
                epoch: Epoch(numbers.next()?.parse().ok()?),
                node: NodeId(numbers.next()?.parse().ok()?),
                incarnation: Incarnation(u64::from_str_radix(numbers.next()?, 16).ok()?),
            })
        };
        let admissions: Vec<_> =
            text.split_terminator(',').take(EARLIEST_MAX + 2).map(admission).collect::<Option<_>>()?;
        (admissions.len() <= EARLIEST_MAX + 1).then_some(Self(admissions))
    }

    /// Returns whether the identity says nothing.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the listed incarnations, earliest first.
    pub fn incarnations(&self) -> impl Iterator<Item = Incarnation> + '_ {
        self.0.iter().map(|admission| admission.incarnation)
    }

    /// Returns the shortest identity that names the same cluster by an incarnation for which `is_trusted` holds.
    pub fn shortened(&self, is_trusted: impl Fn(Incarnation) -> bool) -> Option<Self> {
        self.0.iter().find(|admission| is_trusted(admission.incarnation)).map(|admission| Self(vec![*admission]))
    }

    /// Returns whether both certainly describe the same cluster.
    pub fn is_same_cluster(&self, other: &Self) -> bool {
        self.incarnations().any(|ours| other.incarnations().any(|theirs| ours == theirs))
    }

    /// Returns whether they certainly describe two clusters: they share no incarnation, and disagree about an admission.
    /// Sharing none is not enough, because a member that was down for long may know only nodes that have left since.
    pub fn is_other_cluster(&self, other: &Self) -> bool {
        let is_in_both = |ours: &Admission| other.0.iter().any(|it| (it.epoch, it.node) == (ours.epoch, ours.node));
        !self.is_same_cluster(other) && self.0.iter().any(is_in_both)
    }

    pub(crate) fn admissions(&self) -> &[Admission] {
        &self.0
    }
}

impl fmt::Display for ClusterIdentity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().enumerate().try_for_each(|(at, Admission { epoch, node, incarnation })| {
            write!(f, "{}{}.{}.{:016x}", if at > 0 { "," } else { "" }, epoch.0, node.0, incarnation.0)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn identities_differ_only_if_they_contradict_each_other() {
        for (ours, theirs, is_same, is_other) in [
            ("1.1.a,1.2.b", "1.2.b,7.3.c", true, false),
            ("1.1.a,1.2.b", "1.1.c,1.2.d", false, true),
            ("7.3.a", "1.1.b,7.3.c", false, true),
            // A member restarted on an empty disk during the bootstrap.
            ("1.1.a,1.2.b", "1.1.c,1.2.b", true, false),
            ("1.1.a,1.2.b", "7.1.c,9.4.d", false, false),
            ("1.1.a", "", false, false),
        ] {
            let [ours, theirs] = [ours, theirs].map(|text| ClusterIdentity::parse(text).unwrap());
            for (left, right) in [(&ours, &theirs), (&theirs, &ours)] {
                assert_eq!((left.is_same_cluster(right), left.is_other_cluster(right)), (is_same, is_other), "{left}");
            }
        }
    }

    #[test]
    fn identity_lists_the_earliest_admissions_and_the_own_one() {
        let admission = |at: u64| Admission { epoch: Epoch(at), node: NodeId(1), incarnation: Incarnation(100 - at) };
        let identity = ClusterIdentity::new(&(1..50).map(admission).collect(), Incarnation(70));
        assert_eq!(identity.admissions(), [1, 2, 3, 4, 5, 6, 7, 8, 30].map(admission));
        assert_eq!(ClusterIdentity::parse(&identity.to_string()).as_ref(), Some(&identity));
        for malformed in ["1.1", "1.1.x", "1.1.a.b", ",", &format!("{identity},60.1.a")] {
            assert_eq!(ClusterIdentity::parse(malformed), None, "{malformed}");
        }
    }
}

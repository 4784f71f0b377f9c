//! The identity of a cluster as an attempt records it, and the rule by which the next attempt may resume.
//!
//! An address does not identify a cluster, and neither does its configuration: a cluster that is wiped and bootstrapped
//! again has both. Incarnations are random, so two records that share one describe the same cluster.

use serde::{Deserialize, Serialize};

/// The properties of a cluster that never change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ClusterSummary {
    pub(crate) name: String,
    pub(crate) id: String,
    /// The hash of the bootstrap configuration.
    pub(crate) fingerprint: String,
    pub(crate) partitions: u16,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Identity {
    pub(crate) summary: ClusterSummary,
    /// Incarnations that have belonged to the cluster.
    pub(crate) incarnations: Vec<String>,
}

/// What becomes of the work of an earlier attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Resumption {
    Continue,
    /// It must be repeated, for this reason.
    StartOver(&'static str),
    /// It concerns another cluster, and counts for nothing in this one.
    OtherCluster,
}

impl Identity {
    /// Decides whether an attempt on this cluster resumes one that has `recorded` its own. `doubt` is the command's
    /// reason not to rely on the earlier work, if it has one.
    pub(crate) fn resumption(&self, recorded: Option<&Self>, doubt: Option<&'static str>) -> Resumption {
        match recorded {
            None => Resumption::StartOver("the last attempt did not record the identity of its cluster"),
            Some(recorded) if !self.is_same_cluster(recorded) => Resumption::OtherCluster,
            Some(_) => doubt.map_or(Resumption::Continue, Resumption::StartOver),
        }
    }

    fn is_same_cluster(&self, other: &Self) -> bool {
        self.summary == other.summary && self.incarnations.iter().any(|ours| other.incarnations.contains(ours))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::assert_matches;

    fn identity(name: &str, incarnations: &[&str]) -> Identity {
        let summary = ClusterSummary { name: name.into(), id: "1".into(), fingerprint: "2".into(), partitions: 16 };
        Identity { summary, incarnations: incarnations.iter().map(ToString::to_string).collect() }
    }

    #[test]
    fn attempt_resumes_after_some_members_were_replaced() {
        let earlier = identity("shop", &["a", "b"]);
        assert_eq!(identity("shop", &["b", "c"]).resumption(Some(&earlier), None), Resumption::Continue);
    }

    #[test]
    fn attempt_never_resumes_in_another_cluster() {
        let earlier = identity("shop", &["a", "b"]);
        for other in [identity("shop", &["c", "d"]), identity("shop", &[]), identity("spare", &["a", "b"])] {
            for doubt in [None, Some("doubt")] {
                assert_eq!(other.resumption(Some(&earlier), doubt), Resumption::OtherCluster, "{other:?}");
            }
        }
    }

    #[test]
    fn unproven_work_is_repeated() {
        let cluster = identity("shop", &["a"]);
        assert_matches!(cluster.resumption(None, None), Resumption::StartOver(_));
        assert_eq!(cluster.resumption(Some(&cluster), Some("doubt")), Resumption::StartOver("doubt"));
    }
}

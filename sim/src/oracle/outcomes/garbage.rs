//! Checks that a node stores only records of its own partitions, and eventually removes expired and moved data.

use super::detection::DetectionOracle;
use crate::oracle::property::{CheckResult, Property, fail_check, node_id_at};

/// State that should have been cleaned up.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Leftover {
    /// Member `by` considers the live member `node` dead.
    FalselyDead { by: usize, node: usize },
    /// An expired value.
    Expired { node: usize, key: usize },
    /// A record of a partition that has moved to other nodes.
    Moved { node: usize, key: usize },
    /// The update log of a chain that has moved to other nodes.
    MovedLog { node: usize, key: usize },
    /// A tombstone, in a run with GC.
    Tombstone { node: usize, key: usize },
    /// A key-only hint for this key's partition.
    Hint { node: usize, key: usize },
    /// The index of this key's partition is missing, unfinished or wrong.
    Unindexed { node: usize, key: usize },
}

/// Reports a leftover that remains after its deadline. Also returns the key involved.
pub(in crate::oracle) fn report_leftover(leftover: Leftover) -> (Option<usize>, CheckResult) {
    let (node, key, what) = match leftover {
        Leftover::FalselyDead { by, node } => return (None, DetectionOracle::report_false_positive(by, node)),
        Leftover::Expired { node, key } => (node, key, "an expired value"),
        Leftover::Moved { node, key } => (node, key, "a record of a partition that has moved away"),
        Leftover::MovedLog { node, key } => (node, key, "the update log of a chain that has moved away"),
        Leftover::Tombstone { node, key } => (node, key, "a tombstone"),
        Leftover::Hint { node, key } => (node, key, "a hint that is never replayed"),
        Leftover::Unindexed { node, key } => (node, key, "a partition without a complete, correct index"),
    };
    let message =
        format!("the cluster has been idle for a long time, but the disk of {} still holds {what}", node_id_at(node));
    let property = match leftover {
        Leftover::Tombstone { .. } => Property::GcCompletes,
        _ => Property::NoLeftovers,
    };
    (Some(key), fail_check(property, message))
}

/// Reports that a node stored a record of a partition that is not its own in its current configuration.
pub(in crate::oracle) fn report_stray_record(node: usize) -> CheckResult {
    fail_check(
        Property::NoLeftovers,
        format!("{} stored a record of a partition for which it is not a replica", node_id_at(node)),
    )
}

//! Checks that a node stores only records of its own partitions, and eventually removes expired and moved data.

use super::detection::Presence;
use super::property::{Judgement, Property, broken, node_name};

/// State that should have been cleaned up.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Leftover {
    /// Member `by` considers the live member `node` dead.
    Missed { by: usize, node: usize },
    /// An expired value.
    Ended { node: usize, key: usize },
    /// A record of a partition that has moved to other nodes.
    Moved { node: usize, key: usize },
    /// A key-only hint for this key's partition.
    Noted { node: usize, key: usize },
}

/// Reports a leftover that remains after its deadline. Also returns the key involved.
pub(super) fn stays(leftover: Leftover) -> (Option<usize>, Judgement) {
    let (node, key, what) = match leftover {
        Leftover::Missed { by, node } => return (None, Presence::wrongly_missed(by, node)),
        Leftover::Ended { node, key } => (node, key, "an expired value"),
        Leftover::Moved { node, key } => (node, key, "a record of a partition that has moved away"),
        Leftover::Noted { node, key } => (node, key, "a hint that is never replayed"),
    };
    let words =
        format!("the cluster has been idle for a long time, but the disk of {} still holds {what}", node_name(node));
    (Some(key), broken(Property::NoLeftovers, words))
}

/// Reports that a node stored a record of a partition that is not its own in its current configuration.
pub(super) fn strays(node: usize) -> Judgement {
    broken(
        Property::NoLeftovers,
        format!("{} stored a record of a partition for which it is not a replica", node_name(node)),
    )
}

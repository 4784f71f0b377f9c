//! E4, E5: a node takes in records of its own partitions alone, and in the end keeps nothing that has ended or moved away.

use super::detection::Presence;
use super::property::{Judgement, Property, broken, node_name};

/// What should be gone.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Leftover {
    /// A member takes another for gone that is there.
    Missed { by: usize, node: usize },
    /// A value that has ended.
    Ended { node: usize, key: usize },
    /// A record of a partition that others keep now.
    Moved { node: usize, key: usize },
    /// A note that a home has missed something of this key's partition.
    Noted { node: usize, key: usize },
}

/// It has had its time, and is still there. With the judgement comes the key that it is about.
pub(super) fn stays(leftover: Leftover) -> (Option<usize>, Judgement) {
    let (node, key, what) = match leftover {
        Leftover::Missed { by, node } => return (None, Presence::wrongly_missed(by, node)),
        Leftover::Ended { node, key } => (node, key, "a value that has ended"),
        Leftover::Moved { node, key } => (node, key, "a copy that has moved away"),
        Leftover::Noted { node, key } => (node, key, "a note of what a home has missed, which nobody brings"),
    };
    let words = format!("all has been at rest for long, and the disk of {} still holds {what}", node_name(node));
    (Some(key), broken(Property::NoLeftovers, words))
}

/// A node puts a record among its data that is none of its business, by the changes that it acts under.
pub(super) fn strays(node: usize) -> Judgement {
    broken(Property::NoLeftovers, format!("{} takes in a record of a partition that it does not keep", node_name(node)))
}

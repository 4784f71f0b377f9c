//! The numeric cursors of `SCAN`.
//!
//! Clients parse a cursor as a number, often a double, so it cannot hold a key. Its high half is the index of a
//! partition plus one. Its low half is 0 for the start of that partition, and otherwise a *bookmark*: a hash of the key
//! after which the scan continues. A bookmark thus means the same key on every node and after a restart. A node that
//! does not know the key starts the partition again, which repeats keys but omits none.
//!
//! A bookmark is known only to the user that got it. Otherwise a user could hash a name, and tell from the reply
//! whether another user's scan has stopped at that key.
//!
//! State: the keys of the most recent bookmarks.

use crate::frontend_limits::{FrontendLimit, FrontendLimits};
use crate::security::User;
use bytes::Bytes;
use std::collections::{BTreeMap, VecDeque};

#[derive(Debug, Default)]
pub(crate) struct Bookmarks {
    /// By user name and cursor.
    keys: BTreeMap<(String, u64), Bytes>,
    /// The entries of `keys`, oldest first.
    order: VecDeque<(String, u64)>,
}

/// The place at which a scan continues.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Position {
    /// Index among the partitions of all groups.
    pub(crate) partition_index: u32,
    pub(crate) after: Option<Bytes>,
}

impl Bookmarks {
    /// Returns the cursor for a position.
    pub(crate) fn save(&mut self, user: &User, position: &Position, limits: &FrontendLimits) -> u64 {
        let start = (u64::from(position.partition_index) + 1) << 32;
        let Some(key) = &position.after else { return start };
        let mut cursors = (0..).map(|seed| start | u64::from(xxhash_rust::xxh3::xxh3_64_with_seed(key, seed) as u32));
        let is_usable = |cursor: &u64| *cursor != start && self.key(user, *cursor).is_none_or(|known| known == key);
        let cursor = cursors.find(is_usable).expect("few cursors are in use");
        // Copy the key, which may be a slice of a whole page.
        if self.keys.insert((user.name.clone(), cursor), Bytes::copy_from_slice(key)).is_none() {
            self.order.push_back((user.name.clone(), cursor));
        }
        if limits.is_exceeded(FrontendLimit::Bookmarks, self.order.len())
            && let Some(oldest) = self.order.pop_front()
        {
            self.keys.remove(&oldest);
        }
        cursor
    }

    /// Returns the position of a cursor, or the start of its partition if the bookmark is unknown.
    pub(crate) fn position(&self, user: &User, cursor: u64) -> Position {
        Position { partition_index: ((cursor >> 32) as u32).saturating_sub(1), after: self.key(user, cursor).cloned() }
    }

    /// Returns whether a cursor has a bookmark that this node does not know.
    pub(super) fn is_unknown(&self, user: &User, cursor: u64) -> bool {
        cursor as u32 != 0 && self.key(user, cursor).is_none()
    }

    fn key(&self, user: &User, cursor: u64) -> Option<&Bytes> {
        self.keys.get(&(user.name.clone(), cursor))
    }
}

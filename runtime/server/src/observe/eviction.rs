//! What gives way in a short history that is full: the oldest entry of the kind that takes most room.
//!
//! Were it the oldest of all, one burst would push out the rare entries that somebody will come looking for.

use std::collections::{BTreeMap, VecDeque};

/// The place of the entry to drop; `entries` has the oldest first, and some at least.
pub(crate) fn most_dispensable<'e, E, K: Ord>(entries: &'e VecDeque<E>, kind: impl Fn(&'e E) -> K) -> usize {
    let mut counts: BTreeMap<K, usize> = BTreeMap::new();
    for entry in entries {
        *counts.entry(kind(entry)).or_default() += 1;
    }
    let most = counts.values().max();
    entries.iter().position(|entry| counts.get(&kind(entry)) == most).expect("there are entries")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_of_the_most_frequent_kind_goes() {
        for (kinds, expected) in [("a", 0), ("abc", 0), ("abb", 1), ("abcbc", 1), ("abcbcc", 2)] {
            assert_eq!(most_dispensable(&kinds.chars().collect(), |kind| *kind), expected, "{kinds}");
        }
    }
}

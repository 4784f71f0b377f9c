//! Eviction policy for bounded histories: evicts the oldest entry of the most frequent kind.
//!
//! Evicting the oldest entry overall would let a single burst push out the rare entries that an operator needs most.

use std::collections::{BTreeMap, VecDeque};

/// Returns the index of the entry to evict. `entries` must be non-empty and ordered oldest first.
pub(crate) fn eviction_index<'e, E, K: Ord>(entries: &'e VecDeque<E>, kind: impl Fn(&'e E) -> K) -> usize {
    let mut counts: BTreeMap<K, usize> = BTreeMap::new();
    for entry in entries {
        *counts.entry(kind(entry)).or_default() += 1;
    }
    let max_count = counts.values().max();
    entries.iter().position(|entry| counts.get(&kind(entry)) == max_count).expect("the history is not empty")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn oldest_entry_of_most_frequent_kind_is_evicted() {
        for (kinds, expected) in [("a", 0), ("abc", 0), ("abb", 1), ("abcbc", 1), ("abcbcc", 2)] {
            assert_eq!(eviction_index(&kinds.chars().collect(), |kind| *kind), expected, "{kinds}");
        }
    }
}

//! An ordered map that is fastest when keys arrive and leave in ascending order, as those of requests mostly do.
//!
//! Such keys stay in a sorted queue, where an operation takes constant time. The others go to a B-tree, so no order
//! costs more than logarithmic time per operation, amortized.

use alloc::collections::{BTreeMap, VecDeque};
use core::cmp::Ordering;

/// The most entries that an operation shifts in the queue.
const SHIFT_MAX: usize = 32;

/// See the module documentation. A key is in at most one of the two parts.
#[derive(Clone, Debug)]
pub(crate) struct FifoMap<K, V> {
    queue: VecDeque<(K, V)>,
    rest: BTreeMap<K, V>,
}

impl<K, V> Default for FifoMap<K, V> {
    fn default() -> Self {
        Self { queue: VecDeque::new(), rest: BTreeMap::new() }
    }
}

impl<K: Ord, V> FifoMap<K, V> {
    /// Sets a key's value, and returns the previous one.
    pub(crate) fn insert(&mut self, key: K, value: V) -> Option<V> {
        if self.rest.is_empty() && self.queue.back().is_none_or(|(last, _)| *last < key) {
            self.queue.push_back((key, value));
            return None;
        }

        match self.find(&key) {
            Ok(at) => Some(core::mem::replace(&mut self.queue[at].1, value)),
            Err(at) if self.is_near_an_end(at) => {
                let previous = self.rest.remove(&key);
                match at == self.queue.len() {
                    true => self.queue.push_back((key, value)),
                    false => self.queue.insert(at, (key, value)),
                }
                previous
            }
            Err(_) => self.rest.insert(key, value),
        }
    }

    pub(crate) fn remove(&mut self, key: &K) -> Option<V> {
        let removed = match self.find(key) {
            Err(_) => return self.rest.remove(key),
            Ok(0) => self.queue.pop_front(),
            Ok(at) if at + 1 == self.queue.len() => self.queue.pop_back(),
            Ok(at) if self.is_near_an_end(at) => self.queue.remove(at),
            Ok(at) => {
                self.rest.extend(self.queue.drain(..at));
                self.queue.pop_front()
            }
        };
        removed.map(|(_, value)| value)
    }

    pub(crate) fn contains(&self, key: &K) -> bool {
        self.find(key).is_ok() || self.rest.contains_key(key)
    }

    /// Searches the queue, starting with its ends.
    fn find(&self, key: &K) -> Result<usize, usize> {
        if self.queue.front().is_some_and(|(first, _)| first == key) {
            return Ok(0);
        }
        match self.queue.back().map(|(last, _)| last.cmp(key)) {
            None | Some(Ordering::Less) => Err(self.queue.len()),
            Some(Ordering::Equal) => Ok(self.queue.len() - 1),
            Some(Ordering::Greater) => self.queue.binary_search_by(|(queued, _)| queued.cmp(key)),
        }
    }

    fn is_near_an_end(&self, at: usize) -> bool {
        at.min(self.queue.len() - at) <= SHIFT_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::collection::vec;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn behaves_like_a_btree_map(queued in 0u8..128, operations in vec(any::<(u8, Option<u8>)>(), 0..300)) {
            let (mut map, mut model) = (FifoMap::default(), BTreeMap::new());
            for (key, value) in (0..queued).map(|key| (2 * key, Some(key))).chain(operations) {
                match value {
                    Some(value) => prop_assert_eq!(map.insert(key, value), model.insert(key, value)),
                    None => prop_assert_eq!(map.remove(&key), model.remove(&key)),
                }
            }
            prop_assert!((0..=u8::MAX).all(|key| map.remove(&key) == model.remove(&key)));
        }
    }
}

//! A map by partition, for the tables that every request reads. It iterates and serializes like a `BTreeMap`.
//!
//! A table often has all partitions of the first group, and a look-up then takes one comparison. Any other takes a binary
//! search. The values are boxed, so an insertion shifts only 16 bytes per entry.

use super::id::PartitionRef;
use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::fmt;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

#[derive(Clone, PartialEq, Eq)]
pub(crate) struct PartitionMap<V>(Vec<(PartitionRef, Box<V>)>);

impl<V> Default for PartitionMap<V> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<V> PartitionMap<V> {
    #[inline]
    pub(crate) fn get(&self, partition: &PartitionRef) -> Option<&V> {
        self.find(*partition).ok().map(|at| &*self.0[at].1)
    }

    #[inline]
    pub(crate) fn get_mut(&mut self, partition: &PartitionRef) -> Option<&mut V> {
        self.find(*partition).ok().map(|at| &mut *self.0[at].1)
    }

    pub(crate) fn get_or_default(&mut self, partition: PartitionRef) -> &mut V
    where
        V: Default,
    {
        let found = self.find(partition).inspect_err(|at| self.0.insert(*at, (partition, Box::default())));
        let (Ok(at) | Err(at)) = found;
        &mut self.0[at].1
    }

    pub(crate) fn insert(&mut self, partition: PartitionRef, value: V) {
        match self.find(partition) {
            Ok(at) => *self.0[at].1 = value,
            Err(at) => self.0.insert(at, (partition, Box::new(value))),
        }
    }

    pub(crate) fn remove(&mut self, partition: &PartitionRef) {
        if let Ok(at) = self.find(*partition) {
            self.0.remove(at);
        }
    }

    pub(crate) fn keys(&self) -> impl Iterator<Item = &PartitionRef> {
        self.0.iter().map(|(partition, _)| partition)
    }

    pub(crate) fn values(&self) -> impl Iterator<Item = &V> + Clone {
        self.0.iter().map(|(_, value)| &**value)
    }

    pub(crate) fn values_mut(&mut self) -> impl Iterator<Item = &mut V> {
        self.0.iter_mut().map(|(_, value)| &mut **value)
    }

    #[inline]
    fn find(&self, partition: PartitionRef) -> Result<usize, usize> {
        let packed = |PartitionRef { group, id }: PartitionRef| u32::from(group.0) << 16 | u32::from(id.0);
        let guess = usize::from(partition.id.0);
        if self.0.get(guess).is_some_and(|(found, _)| *found == partition) {
            return Ok(guess);
        }
        self.0.binary_search_by_key(&packed(partition), |(other, _)| packed(*other))
    }
}

impl<V: fmt::Debug> fmt::Debug for PartitionMap<V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.keys().zip(self.values())).finish()
    }
}

impl<V: Serialize> Serialize for PartitionMap<V> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_map(self.keys().zip(self.values()))
    }
}

impl<'de, V: Deserialize<'de>> Deserialize<'de> for PartitionMap<V> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        BTreeMap::deserialize(from).map(|map| Self(map.into_iter().collect()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::id::{GroupId, PartitionId};
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn behaves_and_serializes_like_a_btree_map(steps in prop::collection::vec((0..3_u8, 0..5_u16, 0..3_u8), 0..60)) {
            let mut map = PartitionMap::default();
            let mut model = BTreeMap::new();
            for (group, id, action) in steps {
                let partition = PartitionRef::new(GroupId(group), PartitionId(id));
                prop_assert_eq!(map.get(&partition), model.get(&partition));
                match action {
                    0 => {
                        map.remove(&partition);
                        model.remove(&partition);
                    }
                    1 => {
                        map.insert(partition, model.len());
                        model.insert(partition, model.len());
                    }
                    _ => prop_assert_eq!(map.get_or_default(partition), model.entry(partition).or_default()),
                }
            }
            prop_assert_eq!(postcard::to_vec(&map), postcard::to_vec(&model));
        }
    }
}

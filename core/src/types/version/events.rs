//! Compact sets of the write events of one key: version vectors with gaps.
//!
//! An actor numbers its events across all keys, so its events on one key are not consecutive. A run `first..=last`
//! stands for every event of that actor *on this key* in that interval. Most records have one run, starting at 1, for
//! each replica that has coordinated a write of the key.
//!
//! A run may span a gap only if the gap is known to contain no event of this key, and only the actor itself knows that:
//! see [`EventSet::add_successor`]. Other nodes list a new event separately until they merge a record that has the longer run.
//!
//! See Preguica et al., *Dotted Version Vectors* (2010). The runs are from Malkhi and Terry, *Concise Version Vectors
//! in WinFS* (DISC 2005).

use super::{Actor, Dot};
use crate::types::id::{Incarnation, NodeId};
use alloc::vec::Vec;
use bytes::{Buf, BufMut, Bytes};
use serde::{Deserialize, Serialize};

/// A set of events of one key, as runs sorted by actor and sequence number. Runs of one actor never overlap or touch.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct EventSet(Vec<Run>);

/// All events of one actor on the key from `first` to `last`, inclusive.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Run {
    actor: Actor,
    first: u64,
    last: u64,
}

impl core::fmt::Debug for Run {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        let Self { actor, first, last } = self;
        write!(f, "{}.{}.{first}", actor.node, actor.incarnation)?;
        if first == last { Ok(()) } else { write!(f, "-{last}") }
    }
}

/// Formats the set as in `n2.i9.1-4 n3.i7.2`.
impl core::fmt::Display for EventSet {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        for (at, run) in self.0.iter().enumerate() {
            write!(f, "{}{run:?}", if at == 0 { "" } else { " " })?;
        }
        Ok(())
    }
}

/// Encoded size of a run: node as `u32`, then incarnation, first and last as `u64`, all little-endian.
const RUN_BYTES: usize = 28;

impl EventSet {
    /// Returns a set with a single event.
    pub(crate) fn single(Dot { actor, sequence }: Dot) -> Self {
        Self(alloc::vec![Run { actor, first: sequence, last: sequence }])
    }

    /// Returns whether the set is empty.
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the number of runs.
    pub(crate) fn run_count(&self) -> usize {
        self.0.len()
    }

    /// Returns whether the set contains `dot`.
    pub(crate) fn contains(&self, dot: Dot) -> bool {
        self.contains_range(dot.actor, dot.sequence, dot.sequence)
    }

    /// Returns whether this set is a superset of `other`.
    pub(crate) fn covers(&self, other: &Self) -> bool {
        other.0.iter().all(|run| self.contains_range(run.actor, run.first, run.last))
    }

    fn contains_range(&self, actor: Actor, first: u64, last: u64) -> bool {
        // Find the last run that starts at or before `first`.
        let end = self.0.partition_point(|run| (run.actor, run.first) <= (actor, first));
        end.checked_sub(1).is_some_and(|at| self.0[at].actor == actor && last <= self.0[at].last)
    }

    /// Adds all events of `other`.
    pub(crate) fn join(&mut self, other: &Self) {
        if self.covers(other) {
            return;
        }
        self.0.extend_from_slice(&other.0);
        self.0.sort_unstable();
        self.coalesce();
    }

    /// Merges overlapping and adjacent runs.
    fn coalesce(&mut self) {
        self.0.dedup_by(|next, run| {
            let touches = next.actor == run.actor && next.first <= run.last.saturating_add(1);
            if touches {
                run.last = run.last.max(next.last);
            }
            touches
        });
    }

    /// Returns the highest sequence number of `actor`, or 0 if it has no events.
    pub(crate) fn latest(&self, actor: Actor) -> u64 {
        self.0.iter().rev().find(|run| run.actor == actor).map_or(0, |run| run.last)
    }

    /// Adds a new event, given the actor's `previous` event on this key (0 if none). If a run contains `previous`, it
    /// is extended to the new event.
    pub(crate) fn add_successor(&mut self, Dot { actor, sequence }: Dot, previous: u64) {
        assert!(previous < sequence, "an actor's sequence numbers increase");
        let first = match previous {
            0 => 1,
            _ if self.contains_range(actor, previous, previous) => previous,
            _ => sequence,
        };
        self.join(&Self(alloc::vec![Run { actor, first, last: sequence }]));
    }

    /// Returns this set without `events`.
    pub(crate) fn without(&self, events: impl IntoIterator<Item = Dot>) -> Self {
        let mut runs = self.0.clone();
        for Dot { actor, sequence } in events {
            let contains_event = |run: &Run| run.actor == actor && run.first <= sequence && sequence <= run.last;
            let Some(at) = runs.iter().position(contains_event) else { continue };
            let run = runs[at];
            // A dot from a peer or a disk may have any sequence number, so compute only the parts that exist.
            let before = (run.first < sequence).then(|| Run { last: sequence - 1, ..run });
            let after = (sequence < run.last).then(|| Run { first: sequence + 1, ..run });
            runs.splice(at..=at, before.into_iter().chain(after));
        }
        Self(runs)
    }

    /// Removes this event and all later ones of its actor, because no client can have seen them yet.
    pub(crate) fn truncate_from(&mut self, Dot { actor, sequence }: Dot) {
        self.0.retain_mut(|run| {
            if run.actor == actor {
                run.last = run.last.min(sequence - 1);
            }
            run.first <= run.last
        });
    }

    /// Returns the encoded size in bytes.
    pub(crate) fn encoded_bytes(&self) -> usize {
        2 + self.0.len() * RUN_BYTES
    }

    /// Appends the encoding: the number of runs as `u16`, then the runs.
    pub(crate) fn encode_into(&self, out: &mut impl BufMut) {
        out.put_u16_le(
            u16::try_from(self.0.len())
                .expect("a key has few actors and few siblings, so the number of runs fits in a u16"),
        );
        for Run { actor, first, last } in &self.0 {
            out.put_u32_le(actor.node.0);
            out.put_u64_le(actor.incarnation.0);
            out.put_u64_le(*first);
            out.put_u64_le(*last);
        }
    }

    /// Decodes a set from the front of `bytes`. Returns `None` for input that [`Self::encode_into`] could not have written.
    pub(crate) fn decode_from(bytes: &mut Bytes) -> Option<Self> {
        let count = bytes.try_get_u16_le().ok()?;
        let mut runs = Vec::with_capacity(usize::from(count).min(bytes.len() / RUN_BYTES));
        for _ in 0..count {
            let node = NodeId(bytes.try_get_u32_le().ok()?);
            let incarnation = Incarnation(bytes.try_get_u64_le().ok()?);
            let (first, last) = (bytes.try_get_u64_le().ok()?, bytes.try_get_u64_le().ok()?);
            runs.push(Run { actor: Actor { node, incarnation }, first, last });
        }
        let is_separated =
            |pair: &[Run]| pair[0].actor != pair[1].actor || pair[1].first > pair[0].last.saturating_add(1);
        let in_order = runs.is_sorted() && runs.windows(2).all(is_separated);
        (in_order && runs.iter().all(|run| 0 < run.first && run.first <= run.last)).then_some(Self(runs))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::collections::BTreeSet;
    use alloc::vec;
    use proptest::prelude::*;

    fn dot(node: u32, sequence: u64) -> Dot {
        Dot { actor: Actor { node: NodeId(node), incarnation: Incarnation(7) }, sequence }
    }
    fn events() -> impl Strategy<Value = BTreeSet<(u32, u64)>> {
        proptest::collection::btree_set((1u32..3, 1u64..12), 0..10)
    }
    fn set_of(events: &BTreeSet<(u32, u64)>) -> EventSet {
        let mut set = EventSet::default();
        events.iter().rev().for_each(|&(node, sequence)| set.join(&EventSet::single(dot(node, sequence))));
        set
    }
    fn all_dots() -> impl Iterator<Item = (u32, u64)> {
        (1..4).flat_map(|node| (1..14).map(move |sequence| (node, sequence)))
    }

    proptest! {
        #[test]
        fn event_set_matches_reference_set(a in events(), b in events()) {
            let (set, other) = (set_of(&a), set_of(&b));
            for (node, sequence) in all_dots() {
                prop_assert_eq!(set.contains(dot(node, sequence)), a.contains(&(node, sequence)));
            }
            let rest = a.difference(&b).copied().collect();
            prop_assert_eq!(set.without(b.iter().map(|&(node, sequence)| dot(node, sequence))), set_of(&rest));
            prop_assert_eq!(set.covers(&other), a.is_superset(&b));
            let mut joined = set.clone();
            joined.join(&other);
            let union = a.union(&b).copied().collect();
            prop_assert_eq!(&joined, &set_of(&union), "equal sets have the same representation");
            let mut bytes = Vec::new();
            joined.encode_into(&mut bytes);
            prop_assert_eq!(bytes.len(), joined.encoded_bytes());
            prop_assert_eq!(EventSet::decode_from(&mut bytes.into()), Some(joined));
        }
    }

    #[test]
    fn events_with_extreme_sequence_numbers_can_be_removed() {
        for event in [dot(1, 0), dot(1, u64::MAX)] {
            assert!(EventSet::single(event).without([event]).is_empty());
        }
    }

    #[test]
    fn run_is_extended_only_from_previous_event() {
        let mut set = EventSet::default();
        set.add_successor(dot(1, 4), 0);
        assert!(
            set.contains(dot(1, 1)) && set.contains(dot(1, 4)),
            "the first event on a key covers all earlier sequence numbers"
        );
        set.add_successor(dot(1, 9), 4);
        assert!(set.contains(dot(1, 7)) && set.0.len() == 1);
        set.add_successor(dot(1, 20), 15);
        assert!(
            !set.contains(dot(1, 15)) && set.contains(dot(1, 20)),
            "event 15 may be a value that this replica has not seen"
        );
        assert_eq!((set.latest(dot(1, 1).actor), set.latest(dot(2, 1).actor)), (20, 0));
        set.truncate_from(dot(1, 9));
        assert_eq!(set.latest(dot(1, 1).actor), 8);
    }

    #[test]
    fn malformed_encoding_is_rejected() {
        let run = |first: u64, last: u64| (dot(1, 1).actor, first, last);
        for runs in [vec![run(0, 3)], vec![run(5, 3)], vec![run(5, 6), run(1, 2)], vec![run(1, 2), run(3, 4)]] {
            let runs = runs.into_iter().map(|(actor, first, last)| Run { actor, first, last }).collect();
            let mut bytes = Vec::new();
            EventSet(runs).encode_into(&mut bytes);
            assert_eq!(EventSet::decode_from(&mut bytes.into()), None);
        }
        assert_eq!(EventSet::decode_from(&mut Bytes::from_static(&[1, 0, 3])), None);
    }
}

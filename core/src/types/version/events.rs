//! Sets of write events of one key, as short as they can be.
//!
//! A reader's notes on a numbered series: "all up to 40, and 44". The events of one actor on a key are numbered, with
//! gaps where it wrote other keys, so a run `first..=last` means every event of that actor *on this key* between the two.
//! Most records have one run for each home that ever coordinated a write of the key, and it begins at the beginning.
//!
//! A run may reach over a gap only where somebody knows that nothing of this key lies in it, and only the actor itself
//! does: see [`EventSet::follow`]. Everybody else lists a new event singly, until a record that has the longer run comes by.
//!
//! Source: Preguica et al., *Dotted Version Vectors* (2010); the runs are those of Malkhi and Terry, *Concise Version
//! Vectors in WinFS* (DISC 2005).

use super::{Actor, Dot};
use crate::types::id::{Incarnation, NodeId};
use alloc::vec::Vec;
use bytes::{Buf, BufMut, Bytes};
use serde::{Deserialize, Serialize};

/// Events of one key: runs in order of actor and number, with room between any two of one actor.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct EventSet(Vec<Run>);

/// Every event of this actor on the key from `first` to `last`.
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

/// `n2.i9.1-4 n3.i7.2`.
impl core::fmt::Display for EventSet {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        for (at, run) in self.0.iter().enumerate() {
            write!(f, "{}{run:?}", if at == 0 { "" } else { " " })?;
        }
        Ok(())
    }
}

/// A run as bytes: node `u32`, incarnation, first and last `u64`, little-endian.
const RUN_BYTES: usize = 28;

impl EventSet {
    /// One event alone.
    pub(crate) fn one(Dot { actor, sequence }: Dot) -> Self {
        Self(alloc::vec![Run { actor, first: sequence, last: sequence }])
    }

    /// Whether there is none.
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// How many runs stand for them.
    pub(crate) fn runs(&self) -> usize {
        self.0.len()
    }

    /// Whether this event is among them.
    pub(crate) fn has(&self, dot: Dot) -> bool {
        self.run_of(dot.actor, dot.sequence, dot.sequence)
    }

    /// Whether all of these are among them.
    pub(crate) fn covers(&self, other: &Self) -> bool {
        other.0.iter().all(|run| self.run_of(run.actor, run.first, run.last))
    }

    fn run_of(&self, actor: Actor, first: u64, last: u64) -> bool {
        // The last run that begins at or before `first`.
        let behind = self.0.partition_point(|run| (run.actor, run.first) <= (actor, first));
        behind.checked_sub(1).is_some_and(|at| self.0[at].actor == actor && last <= self.0[at].last)
    }

    /// Takes in all of these.
    pub(crate) fn join(&mut self, other: &Self) {
        if self.covers(other) {
            return;
        }
        self.0.extend_from_slice(&other.0);
        self.0.sort_unstable();
        self.close_up();
    }

    /// Runs that touch become one.
    fn close_up(&mut self) {
        self.0.dedup_by(|next, run| {
            let touches = next.actor == run.actor && next.first <= run.last.saturating_add(1);
            if touches {
                run.last = run.last.max(next.last);
            }
            touches
        });
    }

    /// The latest event of an actor; 0 where there is none.
    pub(crate) fn latest(&self, actor: Actor) -> u64 {
        self.0.iter().rev().find(|run| run.actor == actor).map_or(0, |run| run.last)
    }

    /// Takes in a new event whose actor says that `previous` was its last one of this key, 0 that there was none: a run
    /// that reaches so far goes on.
    pub(crate) fn follow(&mut self, Dot { actor, sequence }: Dot, previous: u64) {
        assert!(previous < sequence, "an actor's events are numbered in their order");
        let first = match previous {
            0 => 1,
            _ if self.run_of(actor, previous, previous) => previous,
            _ => sequence,
        };
        self.join(&Self(alloc::vec![Run { actor, first, last: sequence }]));
    }

    /// All but these.
    pub(crate) fn without(&self, events: impl IntoIterator<Item = Dot>) -> Self {
        let mut runs = self.0.clone();
        for Dot { actor, sequence } in events {
            let holds = |run: &Run| run.actor == actor && run.first <= sequence && sequence <= run.last;
            let Some(at) = runs.iter().position(holds) else { continue };
            let run = runs[at];
            let parts = [Run { last: sequence - 1, ..run }, Run { first: sequence + 1, ..run }];
            runs.splice(at..=at, parts.into_iter().filter(|part| part.first <= part.last));
        }
        Self(runs)
    }

    /// Leaves out all events of an actor from this one on: nobody can have seen them yet.
    pub(crate) fn forget_from(&mut self, Dot { actor, sequence }: Dot) {
        self.0.retain_mut(|run| {
            if run.actor == actor {
                run.last = run.last.min(sequence - 1);
            }
            run.first <= run.last
        });
    }

    /// How long its bytes are.
    pub(crate) fn encoded_bytes(&self) -> usize {
        2 + self.0.len() * RUN_BYTES
    }

    /// Appends its bytes: how many runs, `u16`, then the runs.
    pub(crate) fn put(&self, out: &mut impl BufMut) {
        out.put_u16_le(u16::try_from(self.0.len()).expect("a key has few actors, and few siblings that leave gaps"));
        for Run { actor, first, last } in &self.0 {
            out.put_u32_le(actor.node.0);
            out.put_u64_le(actor.incarnation.0);
            out.put_u64_le(*first);
            out.put_u64_le(*last);
        }
    }

    /// Takes a set from the front of `bytes`; `None` for what [`Self::put`] does not write.
    pub(crate) fn take(bytes: &mut Bytes) -> Option<Self> {
        let count = bytes.try_get_u16_le().ok()?;
        let mut runs = Vec::with_capacity(usize::from(count).min(bytes.len() / RUN_BYTES));
        for _ in 0..count {
            let node = NodeId(bytes.try_get_u32_le().ok()?);
            let incarnation = Incarnation(bytes.try_get_u64_le().ok()?);
            let (first, last) = (bytes.try_get_u64_le().ok()?, bytes.try_get_u64_le().ok()?);
            runs.push(Run { actor: Actor { node, incarnation }, first, last });
        }
        let is_apart = |pair: &[Run]| pair[0].actor != pair[1].actor || pair[1].first > pair[0].last.saturating_add(1);
        let in_order = runs.is_sorted() && runs.windows(2).all(is_apart);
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
        events.iter().rev().for_each(|&(node, sequence)| set.join(&EventSet::one(dot(node, sequence))));
        set
    }
    fn every() -> impl Iterator<Item = (u32, u64)> {
        (1..4).flat_map(|node| (1..14).map(move |sequence| (node, sequence)))
    }

    proptest! {
        #[test]
        fn it_is_the_set_that_it_stands_for(a in events(), b in events()) {
            let (set, other) = (set_of(&a), set_of(&b));
            for (node, sequence) in every() {
                prop_assert_eq!(set.has(dot(node, sequence)), a.contains(&(node, sequence)));
            }
            let rest = a.difference(&b).copied().collect();
            prop_assert_eq!(set.without(b.iter().map(|&(node, sequence)| dot(node, sequence))), set_of(&rest));
            prop_assert_eq!(set.covers(&other), a.is_superset(&b));
            let mut joined = set.clone();
            joined.join(&other);
            let union = a.union(&b).copied().collect();
            prop_assert_eq!(&joined, &set_of(&union), "one set has one form");
            let mut bytes = Vec::new();
            joined.put(&mut bytes);
            prop_assert_eq!(bytes.len(), joined.encoded_bytes());
            prop_assert_eq!(EventSet::take(&mut bytes.into()), Some(joined));
        }
    }

    #[test]
    fn a_run_goes_on_only_from_where_its_actor_was() {
        let mut set = EventSet::default();
        set.follow(dot(1, 4), 0);
        assert!(set.has(dot(1, 1)) && set.has(dot(1, 4)), "nothing of the key came before");
        set.follow(dot(1, 9), 4);
        assert!(set.has(dot(1, 7)) && set.0.len() == 1);
        set.follow(dot(1, 20), 15);
        assert!(!set.has(dot(1, 15)) && set.has(dot(1, 20)), "15 may be a value that nobody here has seen");
        assert_eq!((set.latest(dot(1, 1).actor), set.latest(dot(2, 1).actor)), (20, 0));
        set.forget_from(dot(1, 9));
        assert_eq!(set.latest(dot(1, 1).actor), 8);
    }

    #[test]
    fn bytes_that_no_set_has_are_refused() {
        let run = |first: u64, last: u64| (dot(1, 1).actor, first, last);
        for runs in [vec![run(0, 3)], vec![run(5, 3)], vec![run(5, 6), run(1, 2)], vec![run(1, 2), run(3, 4)]] {
            let runs = runs.into_iter().map(|(actor, first, last)| Run { actor, first, last }).collect();
            let mut bytes = Vec::new();
            EventSet(runs).put(&mut bytes);
            assert_eq!(EventSet::take(&mut bytes.into()), None);
        }
        assert_eq!(EventSet::take(&mut Bytes::from_static(&[1, 0, 3])), None);
    }
}

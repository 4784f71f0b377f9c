//! Search machinery shared by both engines: configurations, their successors, and the trail that records the witness.
//!
//! A configuration consists of the model state, the open calls that have taken effect, and the number of optional calls
//! used from each class. A successor linearizes one more call. Three rules prune the successors:
//! - A read-only call is linearized as soon as it is legal, which never loses a solution.
//! - A write that was open when another write overwrote the state may have taken effect, unobserved, just before that
//!   write. Such a *hidden* call is only marked, and is inserted at that point when it returns. The same applies to a
//!   call that would have been a no-op in the previous state.
//! - A write is therefore linearized before its return only if another call needs the state it produces.

use std::sync::atomic::{AtomicBool, Ordering};

use super::window::{Step, Window};
use super::{Answer, Clock};
use crate::history::Time;
use crate::history::value::FastMap;
use crate::model::{Call, Model};
use crate::report::Blocked;

pub(crate) const NO_TRAIL: u32 = u32::MAX;

/// A possible state of a key between two events.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Configuration<const N: usize> {
    pub(crate) state: u32,
    /// Id of the interned vector that counts the optional calls used per class.
    pub(crate) used: u32,
    /// Bit set of the open slots whose call has taken effect.
    pub(crate) taken: [u64; N],
    /// Bit set of the open slots whose call may have taken effect unobserved, before the state was last overwritten or
    /// changed.
    pub(crate) hidden: [u64; N],
    /// The last trail step of the order that led here. Not part of the configuration's identity.
    pub(crate) trail: u32,
}

/// The fields that identify a configuration, for deduplication.
pub(crate) type Identity<const N: usize> = (u32, u32, [u64; N], [u64; N]);

impl<const N: usize> Configuration<N> {
    pub(crate) fn identity(&self) -> Identity<N> {
        (self.state, self.used, self.taken, self.hidden)
    }

    pub(crate) fn is_taken(&self, slot: usize) -> bool {
        self.taken[slot / 64] >> (slot % 64) & 1 == 1
    }

    fn is_hidden(&self, slot: usize) -> bool {
        self.hidden[slot / 64] >> (slot % 64) & 1 == 1
    }

    pub(crate) fn set_taken(&mut self, slot: usize) {
        self.taken[slot / 64] |= 1 << (slot % 64);
        self.hidden[slot / 64] &= !(1 << (slot % 64));
    }

    /// Returns whether this configuration's hidden set includes all of `other`'s.
    pub(crate) fn hides_superset_of(&self, other: &Self) -> bool {
        self.hidden.iter().zip(&other.hidden).all(|(own, other)| other & !own == 0)
    }

    pub(crate) fn clear_taken(&mut self, slot: usize) {
        self.taken[slot / 64] &= !(1 << (slot % 64));
    }
}

/// The model's lost state, in which no result is legal until an overwrite. Records the last invocation that overwrites
/// it and the last one that is illegal in it.
#[derive(Clone, Copy, Debug)]
struct LostState {
    state: u32,
    last_overwrite: usize,
    last_illegal: usize,
}

/// Search state that is independent of the traversal order.
pub(crate) struct Explorer<'a, M, const N: usize> {
    pub(crate) calls: &'a [Call],
    pub(crate) model: M,
    pub(crate) window: Window,
    pub(crate) trail: Trail,
    pub(crate) states: u64,
    counts: Counts,
    clock: &'a Clock,
    stop: &'a AtomicBool,
    lost: Option<LostState>,
}

impl<'a, M: Model, const N: usize> Explorer<'a, M, N> {
    pub(crate) fn new(calls: &'a [Call], window: Window, model: M, clock: &'a Clock, stop: &'a AtomicBool) -> Self {
        assert!(window.width() <= 64 * N, "the caller must choose N large enough for the window");
        let counts = Counts::new(window.classes.len());
        Explorer { calls, model, window, trail: Trail::default(), states: 0, counts, clock, stop, lost: None }
    }

    pub(crate) fn initial(&mut self) -> Configuration<N> {
        Configuration { state: self.model.initial(), used: 0, taken: [0; N], hidden: [0; N], trail: NO_TRAIL }
    }

    /// Handles the invocation of a required call. A read-only call that is legal takes effect immediately.
    pub(crate) fn on_invoke(&mut self, configuration: &mut Configuration<N>, number: u32) {
        let call = self.calls[number as usize];
        if call.pure && self.model.step(configuration.state, call.op).is_some() {
            configuration.set_taken(self.window.slot(number));
            configuration.trail = self.push(configuration.trail, number);
        }
    }

    /// Calls `found` with each successor that linearizes one more call before the return of `wanted`. The order is:
    /// `wanted` as a hidden call, open calls by slot, then optional calls.
    pub(crate) fn for_each_next(
        &mut self,
        from: &Configuration<N>,
        wanted: u32,
        mut found: impl FnMut(Configuration<N>),
    ) {
        let wanted_slot = self.window.slot(wanted);
        if from.is_hidden(wanted_slot) {
            let mut next = Configuration { trail: self.push(from.trail, wanted | HIDDEN_FLAG), ..*from };
            next.set_taken(wanted_slot);
            found(next);
        }
        for slot in 0..self.window.open.len() {
            let Some(number) = self.window.open[slot] else { continue };
            let call = self.calls[number as usize];
            // A legal read-only call was already linearized when this state was reached.
            if from.is_taken(slot) || call.pure {
                continue;
            }
            let Some(state) = self.model.step(from.state, call.op) else { continue };
            if slot != wanted_slot && !call.observes && !self.is_worth_taking(from, slot, state, call.op) {
                continue;
            }
            let hidden = self.hidden_after(from, state, call.op);
            let mut next = Configuration { state, hidden, trail: self.push(from.trail, number), ..*from };
            next.set_taken(slot);
            if !self.is_dead_end(&next) {
                found(self.take_pure(next));
            }
        }
        for kind in 0..self.window.classes.len() {
            let used = self.counts.all[from.used as usize][kind] as usize;
            let class = &self.window.classes[kind];
            if used == class.offered {
                continue;
            }
            let (number, op) = (class.calls[used], class.op);
            let Some(state) = self.model.step(from.state, op) else { continue };
            let is_useful = match state == from.state {
                true => self.can_hide_open_call(from, usize::MAX, op),
                false => !self.model.always_overwrites() || self.is_awaited(from, state),
            };
            if !is_useful {
                continue;
            }
            let used = self.counts.plus_one(from.used, kind);
            let hidden = self.hidden_after(from, state, op);
            let next = Configuration { state, used, hidden, trail: self.push(from.trail, number), ..*from };
            if !self.is_dead_end(&next) {
                found(self.take_pure(next));
            }
        }
    }

    /// Returns whether a call that observes nothing must be linearized before its return, to reach `state`.
    ///
    /// A no-op need not be, because it can be hidden when the state changes, unless it lets other calls be hidden.
    /// Entering the lost state never helps: anything possible there is possible without it. In a model where every
    /// change is an overwrite, the call is needed only if another call is waiting for `state`.
    fn is_worth_taking(&mut self, from: &Configuration<N>, slot: usize, state: u32, op: u32) -> bool {
        if state == from.state {
            return self.can_hide_open_call(from, slot, op);
        }
        !self.model.always_overwrites() && !self.model.is_unobservable(state) || self.is_awaited(from, state)
    }

    /// Returns whether `op` could hide an open call that is not yet hidden. If every change is an overwrite, that call
    /// can equally be linearized after the calls that need this state, unless one of them is a swap, which changes the
    /// state.
    fn can_hide_open_call(&self, from: &Configuration<N>, own_slot: usize, op: u32) -> bool {
        let may_be_covered = |slot: usize| {
            let call = self.window.open[slot].map(|number| self.calls[number as usize]);
            slot != own_slot && !from.is_taken(slot) && !from.is_hidden(slot) && call.is_some_and(|call| !call.observes)
        };
        let changes_state = !self.model.always_overwrites() || self.model.has_swaps();
        self.model.overwrites(op) && changes_state && (0..self.window.open.len()).any(may_be_covered)
    }

    /// Returns the open calls that may have taken effect unobserved once `op` has been applied.
    fn hidden_after(&mut self, from: &Configuration<N>, state: u32, op: u32) -> [u64; N] {
        let mut hidden = from.hidden;
        let hides = self.model.overwrites(op);
        if state == from.state && !hides {
            return hidden;
        }
        for slot in 0..self.window.open.len() {
            let Some(number) = self.window.open[slot] else { continue };
            let call = self.calls[number as usize];
            if call.observes || from.is_taken(slot) {
                continue;
            }
            if hides || self.model.step(from.state, call.op) == Some(from.state) {
                hidden[slot / 64] |= 1 << (slot % 64);
            }
        }
        hidden
    }

    fn push(&mut self, parent: u32, call: u32) -> u32 {
        self.trail.push(TrailStep { parent, call, event: self.window.next as u32 })
    }

    /// Returns whether some call is illegal now but legal in `state`. If writes overwrite the whole state, an optional
    /// write is useful only when it is observed before the next write.
    fn is_awaited(&mut self, from: &Configuration<N>, state: u32) -> bool {
        let open = (0..self.window.open.len()).filter(|slot| !from.is_taken(*slot));
        let open = open.filter_map(|slot| self.window.open[slot]).map(|number| self.calls[number as usize].op);
        let mut ops = open.chain(self.window.classes.iter().map(|class| class.op));
        ops.any(|op| self.model.step(from.state, op).is_none() && self.model.step(state, op).is_some())
    }

    /// Returns whether the configuration is stuck in the lost state, with a call ahead that can never be legal.
    fn is_dead_end(&mut self, configuration: &Configuration<N>) -> bool {
        if !self.model.is_unobservable(configuration.state) {
            return false;
        }
        let lost = match self.lost {
            Some(lost) => lost,
            None => {
                let lost = self.find_lost(configuration.state);
                self.lost = Some(lost);
                lost
            }
        };
        let optional = self.window.classes.iter().any(|class| self.model.overwrites(class.op));
        if optional || self.window.next < lost.last_overwrite {
            return false;
        }
        let open = (0..self.window.open.len()).filter(|slot| !configuration.is_taken(*slot));
        let open = open.filter_map(|slot| self.window.open[slot]).map(|number| self.calls[number as usize].op);
        let (mut can_overwrite, mut illegal) = (false, self.window.next < lost.last_illegal);
        for op in open {
            can_overwrite |= self.model.overwrites(op);
            illegal |= self.model.step(configuration.state, op).is_none();
        }
        illegal && !can_overwrite
    }

    fn find_lost(&mut self, state: u32) -> LostState {
        let mut lost = LostState { state, last_overwrite: 0, last_illegal: 0 };
        for (number, event) in self.window.events.iter().enumerate().filter(|(_, event)| event.step == Step::Invoke) {
            let op = self.calls[event.call as usize].op;
            if self.model.overwrites(op) {
                lost.last_overwrite = number;
            }
            if self.model.step(state, op).is_none() {
                lost.last_illegal = number;
            }
        }
        lost
    }

    fn take_pure(&mut self, mut configuration: Configuration<N>) -> Configuration<N> {
        for slot in 0..self.window.open.len() {
            let Some(number) = self.window.open[slot] else { continue };
            let call = self.calls[number as usize];
            if call.pure && !configuration.is_taken(slot) && self.model.step(configuration.state, call.op).is_some() {
                configuration.set_taken(slot);
                configuration.trail = self.push(configuration.trail, number);
            }
        }
        configuration
    }

    /// Returns whether `one` uses at most as many optional calls as `other` in every class.
    pub(crate) fn used_at_most(&self, one: u32, other: u32) -> bool {
        self.counts.at_most(one, other)
    }

    /// Counts one explored state and checks the budget, given the number of configurations in memory.
    pub(crate) fn count_state(&mut self, configurations: usize) -> Result<(), &'static str> {
        // Small, because one state can be expensive: it may be a set of 100,000 elements.
        const STATES_PER_TIME_CHECK: u64 = 16;
        self.states += 1;
        let bytes = self.bytes(configurations);
        if !self.states.is_multiple_of(STATES_PER_TIME_CHECK) {
            return self.clock.exhausted_size_limit(self.states, bytes).map_or(Ok(()), Err);
        }
        self.check_budget(bytes)
    }

    /// Checks the other engine's stop flag and the full budget, including time, with `bytes` in use.
    pub(crate) fn check_budget(&self, bytes: usize) -> Result<(), &'static str> {
        if self.stop.load(Ordering::Relaxed) {
            return Err("another engine was faster");
        }
        self.clock.exhausted_limit(self.states, bytes).map_or(Ok(()), Err)
    }

    /// Estimates memory use for this number of configurations. Allows for spare capacity, for the second copy of a
    /// table while it grows, and for 50% extra while the trail is compacted.
    fn bytes(&self, configurations: usize) -> usize {
        configurations * 4 * std::mem::size_of::<Configuration<N>>()
            + self.trail.steps.len() * 3 * std::mem::size_of::<TrailStep>()
            + self.counts.bytes()
            + self.model.bytes()
    }

    /// Describes where the budget ran out, with the calls open before the return that could not be linearized.
    pub(crate) fn blocked(&self, budget: &'static str) -> Blocked {
        let window = self.window.open.iter().flatten().map(|number| self.calls[*number as usize].id).collect();
        Blocked { budget, proven_until: self.window.returned_before(), window }
    }

    /// Builds the counterexample: all operations invoked before `last` returned. If a lost state was pruned before a
    /// result exposed it, the range extends to the results that would have.
    pub(crate) fn violation(&mut self, last: u32) -> Answer {
        let last = &self.calls[last as usize];
        let mut until = last.end;
        if let Some(LostState { state, .. }) = self.lost {
            let Explorer { calls, window, model, .. } = self;
            let mut illegal = |call: &&Call| !call.optional && model.step(state, call.op).is_none();
            let open = window.open.iter().flatten().map(|number| &calls[*number as usize]);
            let open = open.filter(&mut illegal).map(|call| call.end).max();
            let future = calls.iter().filter(|call| call.start > last.end).filter(illegal).map(|call| call.end).min();
            until = until.max(open.unwrap_or(until)).max(future.unwrap_or(until));
        }
        // In a cumulative model, later results include the effect of a call, and a call that removes something also
        // observes it. Extend the range until such calls have returned.
        while !self.model.always_overwrites() {
            let begun = self.calls.iter().filter(|call| call.start <= until && call.observes && !call.pure);
            match begun.filter(|call| !call.optional).map(|call| call.end).max() {
                Some(end) if end > until => until = end,
                _ => break,
            }
        }
        let invoked = self.calls.iter().filter(|call| call.start <= until && call.id != last.id);
        let invoked = invoked.filter(|call| !call.pure || call.end <= until);
        Answer::Violation(invoked.map(|call| call.id).chain([last.id]).collect())
    }

    /// Returns the linearization that ends at `trail`, with each hidden call inserted where nothing could observe it.
    pub(crate) fn witness(&mut self, trail: u32) -> Vec<u32> {
        // The non-hidden calls, each with the time at which it was linearized and the preceding state.
        let mut seen: Vec<(u32, Time, u32)> = Vec::new();
        let mut unseen: Vec<(usize, u32)> = Vec::new();
        let mut state = self.model.initial();
        for TrailStep { call, event, .. } in self.trail.order(trail) {
            if call & HIDDEN_FLAG == 0 {
                let at = self.window.events[event as usize].at;
                seen.push((call, at, state));
                let op = self.calls[call as usize].op;
                state = self.model.step(state, op).expect("the call was legal when it was linearized");
                continue;
            }
            let call = call & !HIDDEN_FLAG;
            let Call { start, op, .. } = self.calls[call as usize];
            let before = (0..seen.len()).rev().find(|at| {
                let (other, taken_at, state) = seen[*at];
                let hides = self.model.overwrites(self.calls[other as usize].op);
                taken_at >= start && (hides || self.model.step(state, op) == Some(state))
            });
            unseen.push((before.expect("a hidden call has a position where it was marked hidden"), call));
        }
        unseen.sort_by_key(|(before, _)| *before);
        let mut unseen = unseen.into_iter().peekable();
        let mut order = Vec::with_capacity(seen.len());
        for (at, (call, ..)) in seen.into_iter().enumerate() {
            while let Some((_, hidden)) = unseen.next_if(|(before, _)| *before == at) {
                order.push(self.calls[hidden as usize].id);
            }
            order.push(self.calls[call as usize].id);
        }
        order
    }
}

/// Flags a trail step whose call took effect unobserved, some steps earlier.
const HIDDEN_FLAG: u32 = 1 << 31;

/// One step of a linearization: a call and the event at which it was linearized.
#[derive(Clone, Copy, Debug)]
struct TrailStep {
    parent: u32,
    call: u32,
    event: u32,
}

/// The steps of all live partial linearizations, stored as a tree with parent pointers.
#[derive(Default)]
pub(crate) struct Trail {
    steps: Vec<TrailStep>,
    len_after_compaction: usize,
}

impl Trail {
    fn push(&mut self, taken: TrailStep) -> u32 {
        self.steps.push(taken);
        (self.steps.len() - 1) as u32
    }

    fn order(&self, mut at: u32) -> Vec<TrailStep> {
        let mut order = Vec::new();
        while at != NO_TRAIL {
            let taken = self.steps[at as usize];
            order.push(taken);
            at = taken.parent;
        }
        order.reverse();
        order
    }

    /// Returns whether the trail has grown enough to justify compaction.
    pub(crate) fn needs_compaction(&self) -> bool {
        const MIN_COMPACTION_STEPS: usize = 1 << 16;
        self.steps.len() > 2 * self.len_after_compaction + MIN_COMPACTION_STEPS
    }

    /// Removes the steps that lead to none of `leaves`, and updates the leaves to their new indices.
    pub(crate) fn compact<'t>(&mut self, leaves: impl Iterator<Item = &'t mut u32>) {
        let leaves: Vec<&mut u32> = leaves.collect();
        let mut alive = vec![false; self.steps.len()];
        for leaf in &leaves {
            let mut at = **leaf;
            while at != NO_TRAIL && !std::mem::replace(&mut alive[at as usize], true) {
                at = self.steps[at as usize].parent;
            }
        }
        let mut moved = vec![NO_TRAIL; self.steps.len()];
        let mut kept = 0;
        for at in 0..self.steps.len() {
            if alive[at] {
                let taken = self.steps[at];
                let parent = if taken.parent == NO_TRAIL { NO_TRAIL } else { moved[taken.parent as usize] };
                self.steps[kept] = TrailStep { parent, ..taken };
                moved[at] = kept as u32;
                kept += 1;
            }
        }
        self.steps.truncate(kept);
        self.len_after_compaction = kept;
        for leaf in leaves.into_iter().filter(|leaf| **leaf != NO_TRAIL) {
            *leaf = moved[*leaf as usize];
        }
    }
}

/// Interned vectors of per-class counts. Id 0 is all zeros.
struct Counts {
    all: Vec<Box<[u32]>>,
    by_counts: FastMap<Box<[u32]>, u32>,
    classes: usize,
}

impl Counts {
    fn new(kinds: usize) -> Self {
        let mut counts = Counts { all: Vec::new(), by_counts: FastMap::default(), classes: kinds };
        counts.intern(vec![0; kinds].into());
        counts
    }

    fn intern(&mut self, counts: Box<[u32]>) -> u32 {
        if let Some(number) = self.by_counts.get(&counts) {
            return *number;
        }
        let number = self.all.len() as u32;
        self.all.push(counts.clone());
        self.by_counts.insert(counts, number);
        number
    }

    fn plus_one(&mut self, from: u32, kind: usize) -> u32 {
        let mut counts = self.all[from as usize].clone();
        counts[kind] += 1;
        self.intern(counts)
    }

    fn at_most(&self, a: u32, b: u32) -> bool {
        a == b || self.all[a as usize].iter().zip(&*self.all[b as usize]).all(|(a, b)| a <= b)
    }

    fn bytes(&self) -> usize {
        self.all.len() * (self.classes * 8 + 64)
    }
}

#[cfg(test)]
mod tests;

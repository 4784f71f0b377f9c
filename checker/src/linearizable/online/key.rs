//! Online linearizability check of one register key.
//!
//! This is an incremental form of the zones algorithm. For each block (a write, its observers, and the swaps chained
//! after it) it tracks the earliest end `f` and the latest start `s`. Block `A` must precede `B` as soon as
//! `f(A) < s(B)`. From then on no operation of `A` may start after `f(B)`, so `A` has a *limit*: the smallest such
//! `f(B)`. An operation of `A` that started after the limit creates a cycle. Once every open or future operation starts
//! after the limit, `A` can gain no more members and is forgotten. Memory use is proportional to the open operations
//! and blocks.
//!
//! Because old blocks are forgotten, a value can be written again later without making reads ambiguous. If two open
//! blocks hold the same value, the version in the result decides. If it does not, or if the version does not match the
//! only candidate write, the key becomes *undecided* and gets no verdict.

use std::collections::VecDeque;

use super::CallId;
use crate::Value;
use crate::history::value::{FastMap, FastSet};
use crate::history::{FailedSwap, Kind, NEVER, Operation, Outcome, Time};
use crate::model::ModelKind;
use crate::model::rules::FailedCas;
use crate::report::Anomaly;

const NONE: CallId = CallId::MAX;

/// The number of a read group, assigned in creation order.
pub(crate) type GroupNumber = u32;

/// The outcome of processing a legal return.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReturnOutcome {
    /// The return was checked, and belongs to this read group if it has one.
    Checked(Option<GroupNumber>),
    Unchecked,
}

/// A write that is known to have taken effect and, if it is a swap, the write that it replaced.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ConfirmedWrite {
    pub(crate) group: GroupNumber,
    pub(crate) writer: CallId,
    pub(crate) source: Option<GroupNumber>,
}

/// The reason a return is illegal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Contradiction {
    pub(crate) anomaly: Anomaly,
    pub(crate) others: Vec<CallId>,
}

/// One write, tracked from its invocation.
#[derive(Clone, Debug)]
struct OpenGroup {
    value: Value,
    version: Option<Value>,
    expected: Option<Value>,
    writer: CallId,
    start: Time,
    /// The block that it belongs to, once the write is known to have taken effect.
    block: Option<u32>,
    /// The previous read group in its block.
    previous: Option<GroupNumber>,
    /// The swap that replaced it.
    swapped_by: Option<CallId>,
    /// The earliest end among the operations that follow this group's observers in the block. No observer may start
    /// later. The write itself needs no such check, because it began before any of those operations ended.
    read_limit: Time,
}

#[derive(Clone, Debug)]
struct Block {
    number: u32,
    f: Time,
    s: Time,
    limit: Time,
    f_by: CallId,
    s_by: CallId,
    limit_by: [CallId; 2],
    groups: Vec<GroupNumber>,
}

/// An operation that has been invoked and has not returned.
#[derive(Clone, Copy, Debug)]
struct Pending {
    start: Time,
    group: Option<GroupNumber>,
}

/// The online checker of one key.
#[derive(Clone, Debug)]
pub(crate) struct OnlineKey {
    init: Value,
    /// Whether each write's version is announced before any result can carry it.
    has_announced_versions: bool,
    now: Time,
    pub(crate) undecided: bool,
    groups: FastMap<GroupNumber, OpenGroup>,
    next_group: GroupNumber,
    by_value: FastMap<Value, Vec<GroupNumber>>,
    /// The open blocks, sorted by `f`.
    blocks: VecDeque<Block>,
    next_block: u32,
    pending: FastMap<CallId, Pending>,
    /// Open operations that may still join an old block, in start order. Completed ones are removed at the next sweep.
    open_observers: VecDeque<(Time, CallId)>,
    /// Number of read groups and open operations that remained after the last sweep.
    size_after_sweep: usize,
    confirmed: Option<Vec<ConfirmedWrite>>,
}

impl OnlineKey {
    pub(crate) fn new(init: Value, init_version: Option<Value>) -> Self {
        let mut key = OnlineKey {
            init: init.clone(),
            has_announced_versions: init_version.is_some(),
            now: Time::MIN,
            undecided: false,
            groups: FastMap::default(),
            next_group: 0,
            by_value: FastMap::default(),
            blocks: VecDeque::new(),
            next_block: 0,
            pending: FastMap::default(),
            open_observers: VecDeque::new(),
            size_after_sweep: 0,
            confirmed: None,
        };
        let initial = key.open_group(init, None, NONE, Time::MIN);
        key.open_block(initial, Time::MIN, NONE);
        if let Some(group) = key.groups.get_mut(&initial) {
            group.version = init_version;
        }
        key
    }

    /// Returns the number of blocks, open operations and writes in memory.
    pub(super) fn items_in_memory(&self) -> usize {
        self.blocks.len() + self.pending.len() + self.groups.len()
    }

    pub(super) fn on_version(&mut self, id: CallId, version: Value) {
        let open = self.pending.get(&id).and_then(|pending| pending.group);
        // A write with an unknown outcome is no longer pending, but may still be observed.
        let unknown = || self.groups.iter().find(|(_, group)| group.writer == id).map(|(number, _)| *number);
        let Some(number) = open.or_else(unknown) else { return };
        let group = self.groups.get_mut(&number).expect("the read group is open");
        let known = group.version.get_or_insert_with(|| version.clone());
        if *known != version && !self.has_announced_versions {
            self.undecided = true;
            self.mark_undecided();
        }
    }

    /// Starts recording every confirmed write. Memory then grows with the length of the history.
    pub(crate) fn record_confirmed_writes(&mut self) {
        self.confirmed = Some(vec![ConfirmedWrite { group: 0, writer: NONE, source: None }]);
    }

    pub(crate) fn take_confirmed(&mut self) -> Vec<ConfirmedWrite> {
        self.confirmed.take().unwrap_or_default()
    }

    pub(crate) fn on_invoke(&mut self, id: CallId, call: &Operation) -> Option<GroupNumber> {
        self.advance_to(call.invoke);
        if !ModelKind::Register.supports(call.kind) {
            // Only registers are supported, and the state after any other operation is unknown.
            self.mark_undecided();
        }
        if self.undecided {
            return None;
        }
        let group = match call.kind {
            Kind::Write => Some(self.open_group(call.value.clone(), None, id, call.invoke)),
            Kind::Cas => Some(self.open_group(call.value.clone(), Some(call.expected().clone()), id, call.invoke)),
            _ => None,
        };
        if call.kind != Kind::Write {
            self.open_observers.push_back((call.invoke, id));
        }
        let before = self.pending.insert(id, Pending { start: call.invoke, group });
        assert!(before.is_none(), "operation {id} is already open");
        group
    }

    pub(crate) fn on_return(
        &mut self,
        id: CallId,
        call: &Operation,
        failed_cas: FailedCas,
    ) -> Result<ReturnOutcome, Contradiction> {
        if call.ret != NEVER {
            self.advance_to(call.ret);
        }
        if self.undecided {
            return Ok(ReturnOutcome::Unchecked);
        }
        let Pending { start, group } = *self.pending.get(&id).expect("an operation is invoked before it returns");
        let outcome = match (call.kind, call.outcome) {
            (Kind::Read, Outcome::Ok) if call.value == Value::Any || call.level.is_eventual() => {
                Ok(ReturnOutcome::Checked(None))
            }
            (Kind::Read, Outcome::Ok) => self.observe(id, start, &call.value, call.version()),
            (Kind::Write | Kind::Cas, Outcome::Ok) => {
                let group = group.expect("every write has a read group");
                self.on_write_ok(id, group, call.version())
            }
            (Kind::Write, Outcome::Fail) => self.on_write_failed(group),
            (Kind::Cas, Outcome::Fail) => {
                self.on_write_failed(group).and_then(|outcome| match call.failed_swap(failed_cas) {
                    FailedSwap::Nothing => Ok(outcome),
                    FailedSwap::Saw(seen) => self.observe(id, start, seen, call.version()),
                    FailedSwap::Differed => Ok(ReturnOutcome::Unchecked),
                })
            }
            _ => Ok(ReturnOutcome::Checked(None)),
        };
        self.pending.remove(&id);
        if self.undecided {
            self.mark_undecided();
        } else if self.groups.len() + self.open_observers.len() > 2 * self.size_after_sweep + 16 {
            self.sweep();
        }
        outcome
    }

    fn advance_to(&mut self, time: Time) {
        assert!(time >= self.now, "the events of a key must arrive in time order");
        self.now = time;
    }

    fn open_group(&mut self, value: Value, expected: Option<Value>, writer: CallId, start: Time) -> GroupNumber {
        let number = self.next_group;
        self.next_group += 1;
        self.by_value.entry(value.clone()).or_default().push(number);
        let group = OpenGroup {
            value,
            version: None,
            expected,
            writer,
            start,
            block: None,
            previous: None,
            swapped_by: None,
            read_limit: Time::MAX,
        };
        self.groups.insert(number, group);
        number
    }

    fn open_block(&mut self, root: GroupNumber, f: Time, f_by: CallId) {
        let number = self.next_block;
        self.next_block += 1;
        let group = self.groups.get_mut(&root).expect("the read group is open");
        group.block = Some(number);
        if let Some(confirmed) = &mut self.confirmed {
            confirmed.push(ConfirmedWrite { group: root, writer: group.writer, source: None });
        }
        assert!(
            self.blocks.back().is_none_or(|last| last.f <= f),
            "blocks must be created in order of their earliest end"
        );
        self.blocks.push_back(Block {
            number,
            f,
            s: group.start,
            limit: Time::MAX,
            f_by,
            s_by: group.writer,
            limit_by: [NONE; 2],
            groups: vec![root],
        });
    }

    fn observe(
        &mut self,
        id: CallId,
        start: Time,
        value: &Value,
        version: Option<&Value>,
    ) -> Result<ReturnOutcome, Contradiction> {
        let Some(number) = self.attribute(value, version)? else { return Ok(ReturnOutcome::Unchecked) };
        if !self.confirm(number, id)? {
            return Ok(ReturnOutcome::Unchecked);
        }
        let group = &self.groups[&number];
        if start > group.read_limit {
            return Err(self.torn_contradiction(number));
        }
        self.join(number, start, id)?;
        Ok(ReturnOutcome::Checked(Some(number)))
    }

    fn on_write_ok(
        &mut self,
        id: CallId,
        number: GroupNumber,
        version: Option<&Value>,
    ) -> Result<ReturnOutcome, Contradiction> {
        if !self.confirm(number, id)? {
            return Ok(ReturnOutcome::Unchecked);
        }
        let group = self.groups.get_mut(&number).expect("the read group is open");
        if let Some(version) = version
            && *group.version.get_or_insert_with(|| version.clone()) != *version
        {
            // A result was attributed to this write, but its version shows that it came from another.
            self.undecided = true;
            return Ok(ReturnOutcome::Unchecked);
        }
        let start = group.start;
        self.join(number, start, id)?;
        Ok(ReturnOutcome::Checked(Some(number)))
    }

    /// Returns the read group of an observer of `value`. If that is ambiguous, marks the key undecided and returns
    /// `None`.
    fn attribute(&mut self, value: &Value, version: Option<&Value>) -> Result<Option<GroupNumber>, Contradiction> {
        if self.by_value.get(value).is_some_and(|candidates| candidates.len() > 1) {
            // A sweep may forget all but one candidate.
            self.sweep();
        }
        let candidates = self.by_value.get(value).map_or_default(Vec::as_slice);
        let known = |number: &GroupNumber| self.groups[number].version.as_ref();
        match candidates {
            [] => return Err(Contradiction { anomaly: Anomaly::NeverWritten, others: Vec::new() }),
            [one] => {
                let one = *one;
                // The value matches only this write, but the version belongs to a forgotten write or to none. A miss is
                // exempt, because it may carry any floor version.
                let is_another =
                    |version: &Value| known(&one).map_or(self.has_announced_versions, |known| known != version);
                if (self.has_announced_versions || *value != self.init) && version.is_some_and(is_another) {
                    self.undecided = true;
                    return Ok(None);
                }
                self.learn_version(one, version);
                return Ok(Some(one));
            }
            _ => {}
        }
        if let Some(version) = version {
            let same: Vec<GroupNumber> = candidates.iter().copied().filter(|n| known(n) == Some(version)).collect();
            let may_be = |number: &GroupNumber| !self.has_announced_versions && known(number).is_none();
            let unversioned: Vec<GroupNumber> = candidates.iter().copied().filter(may_be).collect();
            match (same.as_slice(), unversioned.as_slice()) {
                ([one], _) => return Ok(Some(*one)),
                ([], [one]) => {
                    self.learn_version(*one, Some(version));
                    return Ok(Some(*one));
                }
                _ => {}
            }
        }
        self.undecided = true;
        Ok(None)
    }

    /// Records a version that an observer reported for a write whose own result has not given one. The initial value
    /// gets none, because it may be read with any floor version.
    fn learn_version(&mut self, number: GroupNumber, version: Option<&Value>) {
        let group = self.groups.get_mut(&number).expect("the read group is open");
        if group.version.is_none() && group.writer != NONE {
            group.version = version.cloned();
        }
    }

    /// Marks a write as having taken effect, and likewise the writes that it depends on through swaps. Returns `false`
    /// if the key becomes undecided.
    fn confirm(&mut self, number: GroupNumber, by: CallId) -> Result<bool, Contradiction> {
        let mut path = vec![number];
        loop {
            let last = *path.last().expect("the path is not empty");
            let group = &self.groups[&last];
            if group.block.is_some() {
                path.pop();
                break;
            }
            let Some(expected) = group.expected.clone() else {
                self.open_block(last, self.now, by);
                path.pop();
                break;
            };
            let Some(source) = self.attribute(&expected, None)? else { return Ok(false) };
            if path.contains(&source) {
                return Err(Contradiction { anomaly: Anomaly::SwapCycle, others: self.writers(&path) });
            }
            path.push(source);
        }
        // Starting from the root, each swap joins the block of its source.
        while let Some(number) = path.pop() {
            let expected = self.groups[&number].expected.clone().expect("only swaps remain on the path");
            let Some(source) = self.attribute(&expected, None)? else { return Ok(false) };
            let (writer, start) = (self.groups[&number].writer, self.groups[&number].start);
            let source_group = self.groups.get_mut(&source).expect("the read group is open");
            if let Some(other) = source_group.swapped_by.replace(writer) {
                return Err(Contradiction { anomaly: Anomaly::SwappedTwice, others: vec![other, writer] });
            }
            let block = source_group.block;
            let group = self.groups.get_mut(&number).expect("the read group is open");
            (group.block, group.previous) = (block, Some(source));
            if let Some(confirmed) = &mut self.confirmed {
                confirmed.push(ConfirmedWrite { group: number, writer, source: Some(source) });
            }
            self.block_mut(number).groups.push(number);
            self.set_read_limit(source);
            self.join(number, start, writer)?;
        }
        Ok(true)
    }

    /// Sets the read limit of this group and its predecessors to the current time, unless they already have one. Called
    /// when a later operation of the block first ends.
    fn set_read_limit(&mut self, mut number: GroupNumber) {
        loop {
            let now = self.now;
            let Some(group) = self.groups.get_mut(&number) else { return };
            if group.read_limit != Time::MAX {
                return;
            }
            group.read_limit = now;
            let Some(before) = group.previous else { return };
            number = before;
        }
    }

    /// Adds an operation that began at `start` to the group's block, and checks the limits if the block's latest start
    /// grows.
    fn join(&mut self, number: GroupNumber, start: Time, by: CallId) -> Result<(), Contradiction> {
        let block = self.block_mut(number);
        if start > block.s {
            (block.s, block.s_by) = (start, by);
        }
        let Block { number: own, f, s, limit, f_by, s_by, limit_by, .. } = *block;
        if s > limit {
            return Err(Contradiction {
                anomaly: Anomaly::Overlap,
                others: vec![f_by, s_by, limit_by[0], limit_by[1]],
            });
        }
        for other in self.blocks.iter_mut().take_while(|other| other.f < s).filter(|other| other.number != own) {
            if f < other.limit {
                (other.limit, other.limit_by) = (f, [f_by, s_by]);
                if other.s > f {
                    return Err(Contradiction {
                        anomaly: Anomaly::Overlap,
                        others: vec![other.f_by, other.s_by, f_by, s_by],
                    });
                }
            }
        }
        Ok(())
    }

    fn block_mut(&mut self, of: GroupNumber) -> &mut Block {
        let number = self.groups[&of].block.expect("a confirmed read group has a block");
        let at = self.blocks.partition_point(|block| block.number < number);
        &mut self.blocks[at]
    }

    /// Removes a write that definitely failed. It is a violation if the write was already observed.
    fn on_write_failed(&mut self, group: Option<GroupNumber>) -> Result<ReturnOutcome, Contradiction> {
        let number = group.expect("every write has a read group");
        let group = &self.groups[&number];
        if group.block.is_some() {
            return Err(Contradiction { anomaly: Anomaly::AbortedRead, others: vec![group.writer] });
        }
        self.forget_group(number);
        Ok(ReturnOutcome::Checked(None))
    }

    fn torn_contradiction(&self, number: GroupNumber) -> Contradiction {
        let group = &self.groups[&number];
        Contradiction { anomaly: Anomaly::Torn, others: [group.writer].into_iter().chain(group.swapped_by).collect() }
    }

    fn writers(&self, groups: &[GroupNumber]) -> Vec<CallId> {
        groups.iter().map(|number| self.groups[number].writer).collect()
    }

    /// Forgets the blocks, and the read groups within chains, that can gain no more members.
    fn sweep(&mut self) {
        self.open_observers.retain(|(_, id)| self.pending.contains_key(id));
        let horizon = self.open_observers.front().map_or(self.now, |(start, _)| self.now.min(*start));
        let mut forgotten = Vec::new();
        // Keep a block while one of its writes is open, because that write's return still has to be matched to it.
        let open: FastSet<GroupNumber> = self.pending.values().filter_map(|pending| pending.group).collect();
        self.blocks.retain_mut(|block| {
            let closed = block.limit < horizon;
            let groups = &self.groups;
            block.groups.retain(|number| {
                let stays = open.contains(number) || !closed && groups[number].read_limit >= horizon;
                if !stays {
                    forgotten.push(*number);
                }
                stays
            });
            !(closed && block.groups.is_empty())
        });
        for number in forgotten {
            self.forget_group(number);
        }
        self.size_after_sweep = self.groups.len() + self.open_observers.len();
    }

    fn forget_group(&mut self, number: GroupNumber) {
        let Some(group) = self.groups.remove(&number) else { return };
        if let Some(others) = self.by_value.get_mut(&group.value) {
            others.retain(|other| *other != number);
            if others.is_empty() {
                self.by_value.remove(&group.value);
            }
        }
    }

    fn mark_undecided(&mut self) {
        let init = std::mem::replace(&mut self.init, Value::Absent);
        *self = OnlineKey { now: self.now, undecided: true, ..OnlineKey::new(init, None) };
        self.groups.clear();
        self.blocks.clear();
    }
}

#[cfg(test)]
mod tests;

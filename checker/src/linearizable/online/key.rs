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
use crate::history::{Kind, NEVER, Operation, Outcome, Time};
use crate::model::ModelKind;
use crate::model::rules::FailedCas;
use crate::report::Anomaly;

const NONE: CallId = CallId::MAX;

/// The number of a read group, assigned in creation order.
pub(crate) type ClusterNumber = u32;

/// The outcome of processing a legal return.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Answer {
    /// The return was checked, and belongs to this read group if it has one.
    Judged(Option<ClusterNumber>),
    NotJudged,
}

/// A write that is known to have taken effect and, if it is a swap, the write that it replaced.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Confirmed {
    pub(crate) cluster: ClusterNumber,
    pub(crate) writer: CallId,
    pub(crate) source: Option<ClusterNumber>,
}

/// The reason a return is illegal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Stop {
    pub(crate) anomaly: Anomaly,
    pub(crate) others: Vec<CallId>,
}

/// One write, tracked from its invocation.
#[derive(Clone, Debug)]
struct Cluster {
    value: Value,
    version: Option<Value>,
    expected: Option<Value>,
    writer: CallId,
    start: Time,
    /// The block that it belongs to, once the write is known to have taken effect.
    block: Option<u32>,
    /// The previous read group in its block.
    before: Option<ClusterNumber>,
    /// The swap that replaced it.
    swapped_by: Option<CallId>,
    /// The earliest end among the operations that follow this group's observers in the block. No observer may start
    /// later. The write itself needs no such check, because it began before any of those operations ended.
    limit_reads: Time,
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
    clusters: Vec<ClusterNumber>,
}

/// An operation that has been invoked and has not returned.
#[derive(Clone, Copy, Debug)]
struct Pending {
    start: Time,
    cluster: Option<ClusterNumber>,
}

/// The online checker of one key.
#[derive(Clone, Debug)]
pub(crate) struct OnlineKey {
    init: Value,
    /// Whether each write's version is announced before any result can carry it.
    told: bool,
    now: Time,
    pub(crate) undecided: bool,
    clusters: FastMap<ClusterNumber, Cluster>,
    next_cluster: ClusterNumber,
    by_value: FastMap<Value, Vec<ClusterNumber>>,
    /// The open blocks, sorted by `f`.
    blocks: VecDeque<Block>,
    next_block: u32,
    pending: FastMap<CallId, Pending>,
    /// Open operations that may still join an old block, in start order. Completed ones are removed at the next sweep.
    holding: VecDeque<(Time, CallId)>,
    /// Number of read groups and open operations that remained after the last sweep.
    swept_at: usize,
    confirmed: Option<Vec<Confirmed>>,
}

impl OnlineKey {
    pub(crate) fn new(init: Value, init_version: Option<Value>) -> Self {
        let mut key = OnlineKey {
            init: init.clone(),
            told: init_version.is_some(),
            now: Time::MIN,
            undecided: false,
            clusters: FastMap::default(),
            next_cluster: 0,
            by_value: FastMap::default(),
            blocks: VecDeque::new(),
            next_block: 0,
            pending: FastMap::default(),
            holding: VecDeque::new(),
            swept_at: 0,
            confirmed: None,
        };
        let initial = key.open_cluster(init, None, NONE, Time::MIN);
        key.open_block(initial, Time::MIN, NONE);
        if let Some(cluster) = key.clusters.get_mut(&initial) {
            cluster.version = init_version;
        }
        key
    }

    /// Returns the number of blocks, open operations and writes in memory.
    pub(super) fn held(&self) -> usize {
        self.blocks.len() + self.pending.len() + self.clusters.len()
    }

    pub(super) fn on_version(&mut self, id: CallId, version: Value) {
        let open = self.pending.get(&id).and_then(|pending| pending.cluster);
        // A write with an unknown outcome is no longer pending, but may still be observed.
        let unknown = || self.clusters.iter().find(|(_, cluster)| cluster.writer == id).map(|(number, _)| *number);
        let Some(number) = open.or_else(unknown) else { return };
        let cluster = self.clusters.get_mut(&number).expect("the read group is open");
        let known = cluster.version.get_or_insert_with(|| version.clone());
        if *known != version && !self.told {
            self.undecided = true;
            self.forget_everything();
        }
    }

    /// Starts recording every confirmed write. Memory then grows with the length of the history.
    pub(crate) fn keep_confirmed(&mut self) {
        self.confirmed = Some(vec![Confirmed { cluster: 0, writer: NONE, source: None }]);
    }

    pub(crate) fn take_confirmed(&mut self) -> Vec<Confirmed> {
        self.confirmed.take().unwrap_or_default()
    }

    pub(crate) fn on_invoke(&mut self, id: CallId, call: &Operation) -> Option<ClusterNumber> {
        self.pass_to(call.invoke);
        if !ModelKind::Register.knows(call.kind) {
            // Only registers are supported, and the state after any other operation is unknown.
            self.forget_everything();
        }
        if self.undecided {
            return None;
        }
        let cluster = match call.kind {
            Kind::Write => Some(self.open_cluster(call.value.clone(), None, id, call.invoke)),
            Kind::Cas => Some(self.open_cluster(call.value.clone(), Some(call.expected().clone()), id, call.invoke)),
            _ => None,
        };
        if call.kind != Kind::Write {
            self.holding.push_back((call.invoke, id));
        }
        let before = self.pending.insert(id, Pending { start: call.invoke, cluster });
        assert!(before.is_none(), "operation {id} is already open");
        cluster
    }

    pub(crate) fn on_return(&mut self, id: CallId, call: &Operation, failed_cas: FailedCas) -> Result<Answer, Stop> {
        if call.ret != NEVER {
            self.pass_to(call.ret);
        }
        if self.undecided {
            return Ok(Answer::NotJudged);
        }
        let Pending { start, cluster } = *self.pending.get(&id).expect("an operation is invoked before it returns");
        let answer = match (call.kind, call.outcome) {
            (Kind::Read, Outcome::Ok) if call.value == Value::Any || call.level.is_eventual() => {
                Ok(Answer::Judged(None))
            }
            (Kind::Read, Outcome::Ok) => self.observe(id, start, &call.value, call.version()),
            (Kind::Write | Kind::Cas, Outcome::Ok) => {
                let cluster = cluster.expect("every write has a read group");
                self.written(id, cluster, call.version())
            }
            (Kind::Write, Outcome::Fail) => self.take_back(cluster),
            (Kind::Cas, Outcome::Fail) => self.take_back(cluster).and_then(|answer| match call.seen() {
                _ if failed_cas == FailedCas::Never || !call.tells_mismatch() => Ok(answer),
                Some(seen) if seen != call.expected() => self.observe(id, start, seen, call.version()),
                _ => Ok(Answer::NotJudged),
            }),
            _ => Ok(Answer::Judged(None)),
        };
        self.pending.remove(&id);
        if self.undecided {
            self.forget_everything();
        } else if self.clusters.len() + self.holding.len() > 2 * self.swept_at + 16 {
            self.sweep();
        }
        answer
    }

    fn pass_to(&mut self, time: Time) {
        assert!(time >= self.now, "the events of a key must arrive in time order");
        self.now = time;
    }

    fn open_cluster(&mut self, value: Value, expected: Option<Value>, writer: CallId, start: Time) -> ClusterNumber {
        let number = self.next_cluster;
        self.next_cluster += 1;
        self.by_value.entry(value.clone()).or_default().push(number);
        let cluster = Cluster {
            value,
            version: None,
            expected,
            writer,
            start,
            block: None,
            before: None,
            swapped_by: None,
            limit_reads: Time::MAX,
        };
        self.clusters.insert(number, cluster);
        number
    }

    fn open_block(&mut self, root: ClusterNumber, f: Time, f_by: CallId) {
        let number = self.next_block;
        self.next_block += 1;
        let cluster = self.clusters.get_mut(&root).expect("the read group is open");
        cluster.block = Some(number);
        if let Some(confirmed) = &mut self.confirmed {
            confirmed.push(Confirmed { cluster: root, writer: cluster.writer, source: None });
        }
        assert!(
            self.blocks.back().is_none_or(|last| last.f <= f),
            "blocks must be created in order of their earliest end"
        );
        self.blocks.push_back(Block {
            number,
            f,
            s: cluster.start,
            limit: Time::MAX,
            f_by,
            s_by: cluster.writer,
            limit_by: [NONE; 2],
            clusters: vec![root],
        });
    }

    fn observe(&mut self, id: CallId, start: Time, value: &Value, version: Option<&Value>) -> Result<Answer, Stop> {
        let Some(number) = self.attribute(value, version)? else { return Ok(Answer::NotJudged) };
        if !self.confirm(number, id)? {
            return Ok(Answer::NotJudged);
        }
        let cluster = &self.clusters[&number];
        if start > cluster.limit_reads {
            return Err(self.torn(number));
        }
        self.join(number, start, id)?;
        Ok(Answer::Judged(Some(number)))
    }

    fn written(&mut self, id: CallId, number: ClusterNumber, version: Option<&Value>) -> Result<Answer, Stop> {
        if !self.confirm(number, id)? {
            return Ok(Answer::NotJudged);
        }
        let cluster = self.clusters.get_mut(&number).expect("the read group is open");
        if let Some(version) = version
            && *cluster.version.get_or_insert_with(|| version.clone()) != *version
        {
            // A result was attributed to this write, but its version shows that it came from another.
            self.undecided = true;
            return Ok(Answer::NotJudged);
        }
        let start = cluster.start;
        self.join(number, start, id)?;
        Ok(Answer::Judged(Some(number)))
    }

    /// Returns the read group of an observer of `value`. If that is ambiguous, marks the key undecided and returns
    /// `None`.
    fn attribute(&mut self, value: &Value, version: Option<&Value>) -> Result<Option<ClusterNumber>, Stop> {
        if self.by_value.get(value).is_some_and(|candidates| candidates.len() > 1) {
            // A sweep may forget all but one candidate.
            self.sweep();
        }
        let candidates = self.by_value.get(value).map(Vec::as_slice).unwrap_or_default();
        let known = |number: &ClusterNumber| self.clusters[number].version.as_ref();
        match candidates {
            [] => return Err(Stop { anomaly: Anomaly::NeverWritten, others: Vec::new() }),
            [one] => {
                let one = *one;
                // The value matches only this write, but the version belongs to a forgotten write or to none. A miss is
                // exempt, because it may carry any floor version.
                let is_another = |version: &Value| known(&one).map_or(self.told, |known| known != version);
                if (self.told || *value != self.init) && version.is_some_and(is_another) {
                    self.undecided = true;
                    return Ok(None);
                }
                self.name_version(one, version);
                return Ok(Some(one));
            }
            _ => {}
        }
        if let Some(version) = version {
            let same: Vec<ClusterNumber> = candidates.iter().copied().filter(|n| known(n) == Some(version)).collect();
            let may_be = |number: &ClusterNumber| !self.told && known(number).is_none();
            let unversioned: Vec<ClusterNumber> = candidates.iter().copied().filter(may_be).collect();
            match (same.as_slice(), unversioned.as_slice()) {
                ([one], _) => return Ok(Some(*one)),
                ([], [one]) => {
                    self.name_version(*one, Some(version));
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
    fn name_version(&mut self, number: ClusterNumber, version: Option<&Value>) {
        let cluster = self.clusters.get_mut(&number).expect("the read group is open");
        if cluster.version.is_none() && cluster.writer != NONE {
            cluster.version = version.cloned();
        }
    }

    /// Marks a write as having taken effect, and likewise the writes that it depends on through swaps. Returns `false`
    /// if the key becomes undecided.
    fn confirm(&mut self, number: ClusterNumber, by: CallId) -> Result<bool, Stop> {
        let mut path = vec![number];
        loop {
            let last = *path.last().expect("the path is not empty");
            let cluster = &self.clusters[&last];
            if cluster.block.is_some() {
                path.pop();
                break;
            }
            let Some(expected) = cluster.expected.clone() else {
                self.open_block(last, self.now, by);
                path.pop();
                break;
            };
            let Some(source) = self.attribute(&expected, None)? else { return Ok(false) };
            if path.contains(&source) {
                return Err(Stop { anomaly: Anomaly::SwapCycle, others: self.writers(&path) });
            }
            path.push(source);
        }
        // Starting from the root, each swap joins the block of its source.
        while let Some(number) = path.pop() {
            let expected = self.clusters[&number].expected.clone().expect("only swaps remain on the path");
            let Some(source) = self.attribute(&expected, None)? else { return Ok(false) };
            let (writer, start) = (self.clusters[&number].writer, self.clusters[&number].start);
            let of_source = self.clusters.get_mut(&source).expect("the read group is open");
            if let Some(other) = of_source.swapped_by.replace(writer) {
                return Err(Stop { anomaly: Anomaly::SwappedTwice, others: vec![other, writer] });
            }
            let block = of_source.block;
            let cluster = self.clusters.get_mut(&number).expect("the read group is open");
            (cluster.block, cluster.before) = (block, Some(source));
            if let Some(confirmed) = &mut self.confirmed {
                confirmed.push(Confirmed { cluster: number, writer, source: Some(source) });
            }
            self.block_mut(number).clusters.push(number);
            self.set_limit_reads(source);
            self.join(number, start, writer)?;
        }
        Ok(true)
    }

    /// Sets the read limit of this group and its predecessors to the current time, unless they already have one. Called
    /// when a later operation of the block first ends.
    fn set_limit_reads(&mut self, mut number: ClusterNumber) {
        loop {
            let now = self.now;
            let Some(cluster) = self.clusters.get_mut(&number) else { return };
            if cluster.limit_reads != Time::MAX {
                return;
            }
            cluster.limit_reads = now;
            let Some(before) = cluster.before else { return };
            number = before;
        }
    }

    /// Adds an operation that began at `start` to the group's block, and checks the limits if the block's latest start
    /// grows.
    fn join(&mut self, number: ClusterNumber, start: Time, by: CallId) -> Result<(), Stop> {
        let block = self.block_mut(number);
        if start > block.s {
            (block.s, block.s_by) = (start, by);
        }
        let Block { number: own, f, s, limit, f_by, s_by, limit_by, .. } = *block;
        if s > limit {
            return Err(Stop { anomaly: Anomaly::Overlap, others: vec![f_by, s_by, limit_by[0], limit_by[1]] });
        }
        for other in self.blocks.iter_mut().take_while(|other| other.f < s).filter(|other| other.number != own) {
            if f < other.limit {
                (other.limit, other.limit_by) = (f, [f_by, s_by]);
                if other.s > f {
                    return Err(Stop { anomaly: Anomaly::Overlap, others: vec![other.f_by, other.s_by, f_by, s_by] });
                }
            }
        }
        Ok(())
    }

    fn block_mut(&mut self, of: ClusterNumber) -> &mut Block {
        let number = self.clusters[&of].block.expect("a confirmed read group has a block");
        let at = self.blocks.partition_point(|block| block.number < number);
        &mut self.blocks[at]
    }

    /// Removes a write that definitely failed. It is a violation if the write was already observed.
    fn take_back(&mut self, cluster: Option<ClusterNumber>) -> Result<Answer, Stop> {
        let number = cluster.expect("every write has a read group");
        let cluster = &self.clusters[&number];
        if cluster.block.is_some() {
            return Err(Stop { anomaly: Anomaly::AbortedRead, others: vec![cluster.writer] });
        }
        self.forget_cluster(number);
        Ok(Answer::Judged(None))
    }

    fn torn(&self, number: ClusterNumber) -> Stop {
        let cluster = &self.clusters[&number];
        Stop { anomaly: Anomaly::Torn, others: [cluster.writer].into_iter().chain(cluster.swapped_by).collect() }
    }

    fn writers(&self, clusters: &[ClusterNumber]) -> Vec<CallId> {
        clusters.iter().map(|number| self.clusters[number].writer).collect()
    }

    /// Forgets the blocks, and the read groups within chains, that can gain no more members.
    fn sweep(&mut self) {
        self.holding.retain(|(_, id)| self.pending.contains_key(id));
        let horizon = self.holding.front().map_or(self.now, |(start, _)| self.now.min(*start));
        let mut gone = Vec::new();
        // Keep a block while one of its writes is open, because that write's return still has to be matched to it.
        let open: FastSet<ClusterNumber> = self.pending.values().filter_map(|pending| pending.cluster).collect();
        self.blocks.retain_mut(|block| {
            let closed = block.limit < horizon;
            let clusters = &self.clusters;
            block.clusters.retain(|number| {
                let stays = open.contains(number) || !closed && clusters[number].limit_reads >= horizon;
                if !stays {
                    gone.push(*number);
                }
                stays
            });
            !(closed && block.clusters.is_empty())
        });
        for number in gone {
            self.forget_cluster(number);
        }
        self.swept_at = self.clusters.len() + self.holding.len();
    }

    fn forget_cluster(&mut self, number: ClusterNumber) {
        let Some(cluster) = self.clusters.remove(&number) else { return };
        if let Some(others) = self.by_value.get_mut(&cluster.value) {
            others.retain(|other| *other != number);
            if others.is_empty() {
                self.by_value.remove(&cluster.value);
            }
        }
    }

    fn forget_everything(&mut self) {
        let init = std::mem::replace(&mut self.init, Value::Absent);
        *self = OnlineKey { now: self.now, undecided: true, ..OnlineKey::new(init, None) };
        self.clusters.clear();
        self.blocks.clear();
    }
}

#[cfg(test)]
mod tests;

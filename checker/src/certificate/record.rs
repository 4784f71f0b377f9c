//! Verifies counterexamples to the levels below linearizability directly from their definitions.
//!
//! It shares nothing with the checking algorithms: no vector clocks, blocks or read groups. The causal past of an
//! operation is found by walking backwards from it. Texts are not decomposed into the writes that they contain.

use std::collections::{HashMap, HashSet};

use super::{Identity, Key, Refusal, TRIED_MAX};
use crate::Value;
use crate::history::{ByKey, History, KeyId, Kind, OperationId, Outcome};
use crate::model::ModelKind;
use crate::model::read_groups::NONE;
use crate::model::rules::{Role, Rules, role};

/// The writes to its key that a result must reflect, either directly or through a newer write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Due {
    /// Causal consistency: all writes in the operation's causal past.
    Past,
    /// Read your writes: the earlier writes of the same client.
    Own,
    /// Monotonic reads: the writes that the same client has read before.
    Read,
    /// Monotonic writes: the earlier writes of any client from which this client has read a later write.
    Earlier,
    /// Writes follow reads: the writes that another client had read before it made a write that this client has read.
    Followed,
}

/// A history, indexed for checking the definitions of the weaker levels.
pub(crate) struct Record<'a> {
    pub(super) history: &'a History,
    pub(super) rules: &'a Rules,
    pub(super) keys: Vec<Key<'a>>,
    /// The operations that may have written each value or added each element.
    writers: HashMap<(KeyId, &'a Value), Vec<OperationId>>,
    versions: HashMap<(KeyId, &'a Value), OperationId>,
    /// Each client's operations with a known outcome, in program order.
    sessions: Vec<Vec<OperationId>>,
    /// For each operation, the number of operations before it in its client's session.
    place: Vec<usize>,
    /// Whether each operation took effect: it has a known outcome, or such an operation observed it, directly or
    /// indirectly.
    happened: Vec<bool>,
    /// Whether each key has no removals. Only for a grow-only set does a read reveal which adds preceded it.
    grows: Vec<bool>,
}

impl<'a> Record<'a> {
    pub(crate) fn new(history: &'a History, by_key: &'a ByKey, model: ModelKind, rules: &'a Rules) -> Self {
        let keys = (0..by_key.keys() as u32).map(|key| {
            let ids = by_key.of(KeyId(key));
            let model = match model.resolved(history, ids) {
                ModelKind::SetFull | ModelKind::Broadcast => ModelKind::Set,
                model => model,
            };
            Key::new(history, ids, rules, model, Identity::Version)
        });
        let mut record = Record {
            history,
            rules,
            keys: keys.collect(),
            writers: HashMap::new(),
            versions: HashMap::new(),
            sessions: vec![Vec::new(); history.clients().len()],
            place: vec![0; history.len()],
            happened: vec![false; history.len()],
            grows: vec![true; by_key.keys()],
        };
        let mut ids: Vec<OperationId> = (0..history.len() as OperationId).collect();
        ids.sort_by_key(|id| {
            let call = history.operation(*id);
            (call.invoke, call.outcome != Outcome::Unknown, call.end(), *id)
        });
        for id in ids {
            let call = history.operation(id);
            let session = &mut record.sessions[call.client.0 as usize];
            record.place[id as usize] = session.len();
            if call.outcome != Outcome::Unknown {
                session.push(id);
            }
            record.grows[call.key.0 as usize] &= call.kind != Kind::Remove;
            if call.kind != Kind::Read && call.outcome != Outcome::Fail {
                record.writers.entry((call.key, &call.value)).or_default().push(id);
                if let Some(version) = call.version() {
                    record.versions.insert((call.key, version), id);
                }
            }
        }
        let mut seen: Vec<OperationId> = record.sessions.concat();
        while let Some(id) = seen.pop() {
            if !std::mem::replace(&mut record.happened[id as usize], true) {
                seen.extend(record.reads(id).into_iter().filter(|read| *read != NONE));
            }
        }
        record
    }

    /// Checks that each of `calls` is an operation of this history.
    pub(crate) fn are_known(&self, calls: &[OperationId]) -> Result<(), Refusal> {
        calls.iter().find(|id| **id as usize >= self.history.len()).map_or(Ok(()), |id| Err(Refusal::Foreign(*id)))
    }

    /// Returns whether any key is an appendable text. This verifier cannot tell which writes a text contains.
    pub(crate) fn has_texts(&self) -> bool {
        self.keys.iter().any(|key| key.model == ModelKind::Kv)
    }

    /// Returns the writes that operation `id` read from; [`NONE`] stands for the initial value. The result is empty if
    /// the operation observed nothing or its source is ambiguous.
    fn reads(&self, id: OperationId) -> Vec<OperationId> {
        let call = self.history.operation(id);
        let one =
            |value: &Value, at_first: bool| match (self.writers.get(&(call.key, value)).map(Vec::as_slice), at_first) {
                (None, true) => Some(NONE),
                // An operation cannot observe its own write.
                (Some([writer]), false) if *writer != id => Some(*writer),
                _ => None,
            };
        match self.keys[call.key.0 as usize].model {
            ModelKind::Register | ModelKind::Auto => {
                let (Role::Observe(value) | Role::Swap(value, _)) = role(self.history, id, self.rules) else {
                    return Vec::new();
                };
                let version = call.version().filter(|_| !matches!(role(self.history, id, self.rules), Role::Swap(..)));
                let by_version = version.and_then(|version| self.versions.get(&(call.key, version)).copied());
                by_version.or_else(|| one(value, *value == self.rules.init)).into_iter().collect()
            }
            ModelKind::Set if !self.grows[call.key.0 as usize] => Vec::new(),
            ModelKind::Set if call.kind == Kind::Read && call.outcome == Outcome::Ok && call.value != Value::Any => {
                let at_first = self.rules.init.items().unwrap_or_default();
                let items = call.value.items().unwrap_or_default().iter();
                let adds: Option<Vec<OperationId>> = items.map(|item| one(item, at_first.contains(item))).collect();
                adds.map_or_else(Vec::new, |adds| [vec![NONE], adds].concat())
            }
            _ => Vec::new(),
        }
    }

    /// Returns the causal past of an operation. It includes the operation itself only if there is a causal cycle.
    fn past(&self, id: OperationId) -> HashSet<OperationId> {
        let (mut past, mut stack) = (HashSet::new(), vec![id]);
        let mut walked = vec![0; self.sessions.len()];
        while let Some(at) = stack.pop() {
            let client = self.history.operation(at).client.0 as usize;
            let (from, until) = (walked[client], self.place[at as usize]);
            walked[client] = until.max(from);
            let session = self.sessions[client].get(from..until).unwrap_or_default().iter().copied();
            let read = self.reads(at).into_iter().filter(|read| *read != NONE);
            stack.extend(session.chain(read).filter(|before| past.insert(*before)));
        }
        past
    }

    pub(super) fn is_write(&self, id: OperationId) -> bool {
        let call = self.history.operation(id);
        call.kind != Kind::Read && call.outcome != Outcome::Fail
    }

    /// Returns the earlier operations in the session of operation `id`.
    fn before(&self, id: OperationId) -> impl Iterator<Item = OperationId> {
        let session = &self.sessions[self.history.operation(id).client.0 as usize];
        session[..self.place[id as usize]].iter().copied()
    }

    /// Returns whether `id` precedes `later` in the same client's session.
    pub(super) fn is_earlier(&self, id: OperationId, later: OperationId) -> bool {
        let client = |id: OperationId| self.history.operation(id).client;
        client(id) == client(later) && self.is_known(id) && self.place[id as usize] < self.place[later as usize]
    }

    fn is_known(&self, id: OperationId) -> bool {
        id != NONE && self.history.operation(id).outcome != Outcome::Unknown
    }

    /// Returns whether a result among `calls` misses a write among `calls` that it must reflect according to
    /// `required_writes`.
    pub(crate) fn misses(&self, calls: &[OperationId], due: Due) -> bool {
        calls.iter().filter(|id| self.happened[**id as usize]).any(|id| {
            let (reads, past) = (self.reads(*id), self.past(*id));
            let key = self.history.operation(*id).key;
            let is_missing = |write: &OperationId| {
                let of_key = self.is_write(*write) && self.history.operation(*write).key == key;
                of_key && write != id && past.contains(write) && !reads.contains(write)
            };
            let is_older = |write: OperationId| {
                let before = self.past(write);
                reads.iter().any(|read| *read == NONE || before.contains(read))
            };
            past.contains(id)
                || calls
                    .iter()
                    .filter(|write| is_missing(write))
                    .any(|write| self.is_due(*write, *id, due) && is_older(*write))
        })
    }

    fn is_due(&self, write: OperationId, id: OperationId, due: Due) -> bool {
        let read_before = |id: OperationId| self.before(id).flat_map(|before| self.reads(before));
        // Include the operation's own reads: a result with multiple writes may contain a later one and miss an earlier
        // one.
        let read_until = |id: OperationId| read_before(id).chain(self.reads(id));
        match due {
            Due::Past => true,
            Due::Own => self.is_earlier(write, id),
            Due::Read => read_before(id).any(|read| read == write),
            Due::Earlier => read_until(id).any(|read| self.is_known(read) && self.is_earlier(write, read)),
            Due::Followed => {
                read_until(id).any(|read| self.is_known(read) && read_before(read).any(|read| read == write))
            }
        }
    }

    /// Returns whether the required order among `calls` has a cycle. One operation must precede another if it does so
    /// causally, or if a result that causally follows the first write returned the second.
    pub(crate) fn disagrees(&self, calls: &[OperationId]) -> bool {
        if calls.len() > TRIED_MAX {
            return false;
        }
        let calls: Vec<OperationId> = calls.iter().copied().filter(|id| self.happened[*id as usize]).collect();
        let pasts: Vec<HashSet<OperationId>> = calls.iter().map(|id| self.past(*id)).collect();
        let reads: Vec<Vec<OperationId>> = calls.iter().map(|id| self.reads(*id)).collect();
        let is_register =
            |id: OperationId| matches!(self.keys[self.history.operation(id).key.0 as usize].model, ModelKind::Register);
        let must = |one: OperationId, at: usize| {
            let other = calls[at];
            let same = self.history.operation(one).key == self.history.operation(other).key;
            let replaced = one != other && same && self.is_write(one) && self.is_write(other) && is_register(one);
            pasts[at].contains(&one)
                || replaced
                    && reads.iter().zip(&pasts).any(|(reads, past)| reads.contains(&other) && past.contains(&one))
        };
        let count = calls.len();
        let mut before: Vec<Vec<bool>> =
            (0..count).map(|one| (0..count).map(|other| must(calls[one], other)).collect()).collect();
        for via in 0..count {
            for one in 0..count {
                for other in 0..count {
                    before[one][other] |= before[one][via] && before[via][other];
                }
            }
        }
        (0..count).any(|at| before[at][at])
    }
}

//! Verifies counterexamples to the levels below linearizability directly from their definitions.
//!
//! It shares nothing with the checking algorithms: no vector clocks, blocks or read groups. The causal past of an
//! operation is found by walking backwards from it. Texts are not decomposed into the writes that they contain.

use std::collections::{HashMap, HashSet};

use super::{CertificateError, EXHAUSTIVE_OPERATIONS_MAX, Identity, KeyVerifier};
use crate::Value;
use crate::history::{ByKey, History, KeyId, Kind, OperationId, Outcome};
use crate::model::ModelKind;
use crate::model::read_groups::NONE;
use crate::model::rules::{Role, Rules, role};

/// The writes to its key that a result must reflect, either directly or through a newer write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RequiredWrites {
    /// Causal consistency: all writes in the operation's causal past.
    CausalPast,
    /// Read your writes: the earlier writes of the same client.
    ReadYourWrites,
    /// Monotonic reads: the writes that the same client has read before.
    MonotonicReads,
    /// Monotonic writes: the earlier writes of any client from which this client has read a later write.
    MonotonicWrites,
    /// Writes follow reads: the writes that another client had read before it made a write that this client has read.
    WritesFollowReads,
}

/// A history, indexed for checking the definitions of the weaker levels.
pub(crate) struct HistoryVerifier<'a> {
    pub(super) history: &'a History,
    pub(super) rules: &'a Rules,
    pub(super) keys: Vec<KeyVerifier<'a>>,
    /// The operations that may have written each value or added each element.
    writers: HashMap<(KeyId, &'a Value), Vec<OperationId>>,
    versions: HashMap<(KeyId, &'a Value), OperationId>,
    /// Each client's operations with a known outcome, in program order.
    sessions: Vec<Vec<OperationId>>,
    /// For each operation, the number of operations before it in its client's session.
    session_index: Vec<usize>,
    /// Whether each operation took effect: it has a known outcome, or such an operation observed it, directly or
    /// indirectly.
    took_effect: Vec<bool>,
    /// Whether each key has no removals. Only for a grow-only set does a read reveal which adds preceded it.
    is_grow_only: Vec<bool>,
}

impl<'a> HistoryVerifier<'a> {
    pub(crate) fn new(history: &'a History, by_key: &'a ByKey, model: ModelKind, rules: &'a Rules) -> Self {
        let keys = (0..by_key.keys() as u32).map(|key| {
            let ids = by_key.of(KeyId(key));
            let model = model.resolved(history, ids).sequential();
            KeyVerifier::new(history, ids, rules, model, Identity::Version)
        });
        let mut record = HistoryVerifier {
            history,
            rules,
            keys: keys.collect(),
            writers: HashMap::new(),
            versions: HashMap::new(),
            sessions: vec![Vec::new(); history.clients().len()],
            session_index: vec![0; history.len()],
            took_effect: vec![false; history.len()],
            is_grow_only: vec![true; by_key.keys()],
        };
        let mut ids: Vec<OperationId> = (0..history.len() as OperationId).collect();
        ids.sort_by_key(|id| {
            let call = history.operation(*id);
            (call.invoke, call.outcome != Outcome::Unknown, call.end(), *id)
        });
        for id in ids {
            let call = history.operation(id);
            let session = &mut record.sessions[call.client.0 as usize];
            record.session_index[id as usize] = session.len();
            if call.outcome != Outcome::Unknown {
                session.push(id);
            }
            record.is_grow_only[call.key.0 as usize] &= call.kind != Kind::Remove;
            if call.kind != Kind::Read && call.outcome != Outcome::Fail {
                record.writers.entry((call.key, &call.value)).or_default().push(id);
                if let Some(version) = call.version() {
                    record.versions.insert((call.key, version), id);
                }
            }
        }
        let mut pending: Vec<OperationId> = record.sessions.concat();
        while let Some(id) = pending.pop() {
            if !std::mem::replace(&mut record.took_effect[id as usize], true) {
                pending.extend(record.reads_from(id).into_iter().filter(|read| *read != NONE));
            }
        }
        record
    }

    /// Checks that each of `calls` is an operation of this history.
    pub(crate) fn check_operations_exist(&self, calls: &[OperationId]) -> Result<(), CertificateError> {
        calls
            .iter()
            .find(|id| **id as usize >= self.history.len())
            .map_or(Ok(()), |id| Err(CertificateError::Foreign(*id)))
    }

    /// Returns whether any key is an appendable text. This verifier cannot tell which writes a text contains.
    pub(crate) fn has_texts(&self) -> bool {
        self.keys.iter().any(|key| key.model == ModelKind::Kv)
    }

    /// Returns the writes that operation `id` read from; [`NONE`] stands for the initial value. The result is empty if
    /// the operation observed nothing or its source is ambiguous.
    fn reads_from(&self, id: OperationId) -> Vec<OperationId> {
        let call = self.history.operation(id);
        let unique_writer =
            |value: &Value, initial: bool| match (self.writers.get(&(call.key, value)).map(Vec::as_slice), initial) {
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
                by_version.or_else(|| unique_writer(value, *value == self.rules.init)).into_iter().collect()
            }
            ModelKind::Set if !self.is_grow_only[call.key.0 as usize] => Vec::new(),
            ModelKind::Set if call.kind == Kind::Read && call.outcome == Outcome::Ok && call.value != Value::Any => {
                let initial = self.rules.init.items().unwrap_or_default();
                let items = call.value.items().unwrap_or_default().iter();
                let adds: Option<Vec<OperationId>> =
                    items.map(|item| unique_writer(item, initial.contains(item))).collect();
                adds.map_or_default(|adds| [vec![NONE], adds].concat())
            }
            _ => Vec::new(),
        }
    }

    /// Returns the causal past of an operation. It includes the operation itself only if there is a causal cycle.
    fn causal_past(&self, id: OperationId) -> HashSet<OperationId> {
        let (mut past, mut stack) = (HashSet::new(), vec![id]);
        let mut visited_prefix = vec![0; self.sessions.len()];
        while let Some(at) = stack.pop() {
            let client = self.history.operation(at).client.0 as usize;
            let (from, until) = (visited_prefix[client], self.session_index[at as usize]);
            visited_prefix[client] = until.max(from);
            let session = self.sessions[client].get(from..until).unwrap_or_default().iter().copied();
            let read = self.reads_from(at).into_iter().filter(|read| *read != NONE);
            stack.extend(session.chain(read).filter(|before| past.insert(*before)));
        }
        past
    }

    pub(super) fn is_write(&self, id: OperationId) -> bool {
        let call = self.history.operation(id);
        call.kind != Kind::Read && call.outcome != Outcome::Fail
    }

    /// Returns the earlier operations in the session of operation `id`.
    fn session_prefix(&self, id: OperationId) -> impl Iterator<Item = OperationId> {
        let session = &self.sessions[self.history.operation(id).client.0 as usize];
        session[..self.session_index[id as usize]].iter().copied()
    }

    /// Returns whether `id` precedes `later` in the same client's session.
    pub(super) fn precedes_in_session(&self, id: OperationId, later: OperationId) -> bool {
        let client = |id: OperationId| self.history.operation(id).client;
        client(id) == client(later)
            && self.has_known_outcome(id)
            && self.session_index[id as usize] < self.session_index[later as usize]
    }

    fn has_known_outcome(&self, id: OperationId) -> bool {
        id != NONE && self.history.operation(id).outcome != Outcome::Unknown
    }

    /// Returns whether a result among `calls` misses a write among `calls` that it must reflect according to
    /// `required_writes`.
    pub(crate) fn misses_required_write(&self, calls: &[OperationId], required_writes: RequiredWrites) -> bool {
        calls.iter().filter(|id| self.took_effect[**id as usize]).any(|id| {
            let (reads, past) = (self.reads_from(*id), self.causal_past(*id));
            let key = self.history.operation(*id).key;
            let is_missing = |write: &OperationId| {
                let of_key = self.is_write(*write) && self.history.operation(*write).key == key;
                of_key && write != id && past.contains(write) && !reads.contains(write)
            };
            let is_older = |write: OperationId| {
                let before = self.causal_past(write);
                reads.iter().any(|read| *read == NONE || before.contains(read))
            };
            past.contains(id)
                || calls
                    .iter()
                    .filter(|write| is_missing(write))
                    .any(|write| self.is_required_write(*write, *id, required_writes) && is_older(*write))
        })
    }

    fn is_required_write(&self, write: OperationId, id: OperationId, required_writes: RequiredWrites) -> bool {
        let read_before = |id: OperationId| self.session_prefix(id).flat_map(|before| self.reads_from(before));
        // Include the operation's own reads: a result with multiple writes may contain a later one and miss an earlier
        // one.
        let read_so_far = |id: OperationId| read_before(id).chain(self.reads_from(id));
        match required_writes {
            RequiredWrites::CausalPast => true,
            RequiredWrites::ReadYourWrites => self.precedes_in_session(write, id),
            RequiredWrites::MonotonicReads => read_before(id).any(|read| read == write),
            RequiredWrites::MonotonicWrites => {
                read_so_far(id).any(|read| self.has_known_outcome(read) && self.precedes_in_session(write, read))
            }
            RequiredWrites::WritesFollowReads => {
                read_so_far(id).any(|read| self.has_known_outcome(read) && read_before(read).any(|read| read == write))
            }
        }
    }

    /// Returns whether the required order among `calls` has a cycle. One operation must precede another if it does so
    /// causally, or if a result that causally follows the first write returned the second.
    pub(crate) fn has_order_cycle(&self, calls: &[OperationId]) -> bool {
        if calls.len() > EXHAUSTIVE_OPERATIONS_MAX {
            return false;
        }
        let calls: Vec<OperationId> = calls.iter().copied().filter(|id| self.took_effect[*id as usize]).collect();
        let pasts: Vec<HashSet<OperationId>> = calls.iter().map(|id| self.causal_past(*id)).collect();
        let reads: Vec<Vec<OperationId>> = calls.iter().map(|id| self.reads_from(*id)).collect();
        let is_register =
            |id: OperationId| matches!(self.keys[self.history.operation(id).key.0 as usize].model, ModelKind::Register);
        let must_precede = |one: OperationId, at: usize| {
            let other = calls[at];
            let same = self.history.operation(one).key == self.history.operation(other).key;
            let replaced = one != other && same && self.is_write(one) && self.is_write(other) && is_register(one);
            pasts[at].contains(&one)
                || replaced
                    && reads.iter().zip(&pasts).any(|(reads, past)| reads.contains(&other) && past.contains(&one))
        };
        let count = calls.len();
        let mut before: Vec<Vec<bool>> =
            (0..count).map(|one| (0..count).map(|other| must_precede(calls[one], other)).collect()).collect();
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

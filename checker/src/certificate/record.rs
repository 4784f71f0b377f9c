//! The levels below linearizable by the letter of their definitions: what a few calls are said to show is looked up once more.
//!
//! Nothing of the judges is used here: no vector clocks, no blocks, no clusters. What came causally before a call is found
//! by walking back from it. Which writes a text shows is not taken apart here.

use std::collections::{HashMap, HashSet};

use super::{Identity, Key, Refusal, TRIED_MAX};
use crate::Value;
use crate::history::{ByKey, History, KeyId, Kind, OperationId, Outcome};
use crate::model::ModelKind;
use crate::model::read_groups::NONE;
use crate::model::rules::{Role, Rules, role};

/// Which writes of its key an answer must show, or something newer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Due {
    /// All that came causally before it.
    Past,
    /// Those of its own client.
    Own,
    /// Those that its client had read.
    Read,
    /// Those of a client of whom its own had read a later one.
    Earlier,
    /// Those that a client had read before it wrote what this one read.
    Followed,
}

/// A history as the definitions of the levels see it.
pub(crate) struct Record<'a> {
    pub(super) history: &'a History,
    pub(super) rules: &'a Rules,
    pub(super) keys: Vec<Key<'a>>,
    /// Who may have written a value, or put in an element.
    writers: HashMap<(KeyId, &'a Value), Vec<OperationId>>,
    versions: HashMap<(KeyId, &'a Value), OperationId>,
    /// For each client its calls of known outcome, one after the other.
    sessions: Vec<Vec<OperationId>>,
    /// How many calls of its client came before each.
    place: Vec<usize>,
    /// Which took effect: those that were acknowledged, and those that these saw.
    happened: Vec<bool>,
    /// Sets that nothing is removed from: only there an answer tells which adds came before it.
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

    /// Is each of these a call of this history?
    pub(crate) fn are_known(&self, calls: &[OperationId]) -> Result<(), Refusal> {
        calls.iter().find(|id| **id as usize >= self.history.len()).map_or(Ok(()), |id| Err(Refusal::Foreign(*id)))
    }

    /// Are there texts? Which writes they show is not known here.
    pub(crate) fn has_texts(&self) -> bool {
        self.keys.iter().any(|key| key.model == ModelKind::Kv)
    }

    /// The one write that an answer came from, or each of several; [`NONE`] is what was there at first. Empty where it shows
    /// none, or where it could have come from others.
    fn reads(&self, id: OperationId) -> Vec<OperationId> {
        let call = self.history.operation(id);
        let one =
            |value: &Value, at_first: bool| match (self.writers.get(&(call.key, value)).map(Vec::as_slice), at_first) {
                (None, true) => Some(NONE),
                // Nobody sees what it wrote itself.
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

    /// All that came causally before a call; itself, if that goes in a circle.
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

    /// The calls that the client of this one had made before.
    fn before(&self, id: OperationId) -> impl Iterator<Item = OperationId> {
        let session = &self.sessions[self.history.operation(id).client.0 as usize];
        session[..self.place[id as usize]].iter().copied()
    }

    /// Was the one over, for its client, before it called the other?
    pub(super) fn is_earlier(&self, id: OperationId, later: OperationId) -> bool {
        let client = |id: OperationId| self.history.operation(id).client;
        client(id) == client(later) && self.is_known(id) && self.place[id as usize] < self.place[later as usize]
    }

    fn is_known(&self, id: OperationId) -> bool {
        id != NONE && self.history.operation(id).outcome != Outcome::Unknown
    }

    /// Does one of these answers lack one of these writes, though it must show that or a newer one?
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
        // One answer of several writes may show the later and lack the earlier.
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

    /// Must each of some of these come before the next, in a circle: causally, or because an answer that came after the one
    /// shows the other?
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

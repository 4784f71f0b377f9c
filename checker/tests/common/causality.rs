//! Brute-force oracle for the causal levels. It computes the full transitive closure, and then tries every order of
//! each read's causal past (causal), or every causally valid order of all writes (causal convergence). The session
//! guarantees are checked literally.

use std::collections::BTreeSet;

use quorate_checker::levels::{Level, Object};
use quorate_checker::{Kind, Operation, Outcome, Value};

use super::reference_models::{ModelState, apply, initial, is_program_order, items, text};

/// For each call, the indices of the calls it read from.
type ReadsFrom = Vec<Vec<usize>>;

pub(crate) enum ReadSources {
    ThinAir,
    Ambiguous,
    /// The reads-from relation. If a read observed a full overwrite, that write is listed first.
    Unique(ReadsFrom),
}

/// Returns every way to build a text from writes and appends.
fn text_decompositions(calls: &[Operation], key: u32, wanted: &Option<String>, by: usize) -> Vec<Vec<usize>> {
    let mut found = Vec::new();
    let of_key = |at: &usize| calls[*at].key.0 == key && *at != by;
    let mut begin: Vec<(Option<String>, Vec<usize>)> = vec![(None, Vec::new())];
    for at in (0..calls.len()).filter(of_key).filter(|at| matches!(calls[*at].kind, Kind::Write | Kind::Cas)) {
        begin.push((text(&calls[at].value), vec![at]));
    }
    let mut stack = begin;
    while let Some((state, path)) = stack.pop() {
        if state == *wanted {
            found.push(path.clone());
        }
        for at in (0..calls.len()).filter(of_key).filter(|at| calls[*at].kind == Kind::Append && !path.contains(at)) {
            let longer =
                state.clone().unwrap_or_default() + &text(&calls[at].value).expect("an append has a text value");
            stack.push((Some(longer), [path.as_slice(), &[at]].concat()));
        }
    }
    found
}

/// Returns the unknown-outcome swaps whose write was observed. They took effect, so they also observed their expected
/// value.
fn observed_swaps(calls: &[Operation], reads_from: &ReadsFrom) -> Vec<usize> {
    let is_unknown_swap = |at: &usize| calls[*at].kind == Kind::Cas && calls[*at].outcome == Outcome::Unknown;
    (0..calls.len()).filter(is_unknown_swap).filter(|at| reads_from.iter().any(|read| read.contains(at))).collect()
}

/// Returns every set of writes that could explain one read.
fn possible_sources(objects: &[Object], calls: &[Operation], at: usize) -> Vec<Vec<usize>> {
    let call = &calls[at];
    let observed = if call.kind == Kind::Cas { call.expected() } else { &call.value };
    let writers = |kinds: &[Kind], value: &Value| -> Vec<usize> {
        let writes = |other: &usize| {
            calls[*other].key == call.key && kinds.contains(&calls[*other].kind) && calls[*other].value == *value
        };
        (0..calls.len()).filter(writes).collect()
    };
    match objects[call.key.0 as usize] {
        Object::GrowOnlySet => items(observed).iter().fold(vec![Vec::new()], |partial, item| {
            let adds = writers(&[Kind::Add], item);
            partial.iter().flat_map(|way| adds.iter().map(move |add| [way.as_slice(), &[*add]].concat())).collect()
        }),
        Object::Text => text_decompositions(calls, call.key.0, &text(observed), at),
        _ => {
            let mut all: Vec<Vec<usize>> = if observed.is_absent() { vec![Vec::new()] } else { Vec::new() };
            all.extend(writers(&[Kind::Write, Kind::Cas], observed).into_iter().map(|write| vec![write]));
            all
        }
    }
}

/// Removes the unknown-outcome swaps that cannot have taken effect.
pub(crate) fn without_impossible_swaps(objects: &[Object], mut calls: Vec<Operation>) -> Vec<Operation> {
    loop {
        let is_unknown_swap = |call: &Operation| call.kind == Kind::Cas && call.outcome == Outcome::Unknown;
        let impossible = (0..calls.len())
            .find(|at| is_unknown_swap(&calls[*at]) && possible_sources(objects, &calls, *at).is_empty());
        match impossible {
            Some(at) => drop(calls.remove(at)),
            None => return calls,
        }
    }
}

/// Infers the reads-from relation for registers, texts and grow-only sets.
pub(crate) fn infer_reads_from(objects: &[Object], calls: &[Operation]) -> ReadSources {
    let mut reads_from: ReadsFrom = vec![Vec::new(); calls.len()];
    let mut is_ambiguous = false;
    let mut remaining: Vec<usize> = (0..calls.len()).filter(|at| is_observation(&calls[*at])).collect();
    let mut done = remaining.clone();
    while let Some(at) = remaining.pop() {
        match &mut possible_sources(objects, calls, at)[..] {
            [] => return ReadSources::ThinAir,
            [one] => reads_from[at] = std::mem::take(one),
            _ => is_ambiguous = true,
        }
        let more: Vec<usize> = observed_swaps(calls, &reads_from).into_iter().filter(|at| !done.contains(at)).collect();
        done.extend(&more);
        remaining.extend(more);
    }
    if has_cycle(&reads_from) || !is_producible(objects, calls) {
        ReadSources::ThinAir
    } else if is_ambiguous {
        ReadSources::Ambiguous
    } else {
        ReadSources::Unique(reads_from)
    }
}

/// Returns whether the reads-from relation has a cycle.
fn has_cycle(reads_from: &ReadsFrom) -> bool {
    (0..reads_from.len()).any(|start| {
        let (mut seen, mut stack) = (BTreeSet::new(), reads_from[start].clone());
        while let Some(at) = stack.pop() {
            if seen.insert(at) {
                stack.extend(&reads_from[at]);
            }
        }
        seen.contains(&start)
    })
}

/// Returns whether every observed register value can be produced by some sequence of writes and swaps.
fn is_producible(objects: &[Object], calls: &[Operation]) -> bool {
    (0..objects.len() as u32).filter(|key| objects[*key as usize] == Object::Register).all(|key| {
        let of_key = || calls.iter().filter(|call| call.key.0 == key);
        let mut producible = BTreeSet::from([Value::Absent]);
        for _ in 0..=calls.len() {
            for call in of_key() {
                if call.kind == Kind::Write || call.kind == Kind::Cas && producible.contains(call.expected()) {
                    producible.insert(call.value.clone());
                }
            }
        }
        of_key()
            .filter(|call| is_observation(call))
            .all(|call| producible.contains(if call.kind == Kind::Cas { call.expected() } else { &call.value }))
    })
}

/// Returns the transitive closure of session order and reads-from. An unknown-outcome operation does not precede its
/// client's later ones.
fn causal_order(calls: &[Operation], reads_from: &ReadsFrom) -> Vec<Vec<bool>> {
    let count = calls.len();
    let is_edge = |a: usize, b: usize| {
        is_program_order(calls, a, b) && calls[a].outcome == Outcome::Ok || reads_from[b].contains(&a)
    };
    let mut before: Vec<Vec<bool>> = (0..count).map(|a| (0..count).map(|b| is_edge(a, b)).collect()).collect();
    for via in 0..count {
        for a in 0..count {
            for b in 0..count {
                before[a][b] |= before[a][via] && before[via][b];
            }
        }
    }
    before
}

/// Calls `found` with every order of `remaining` that respects `before`, until it returns true.
fn any_extension(
    remaining: &[usize],
    before: &[Vec<bool>],
    order: &mut Vec<usize>,
    found: &mut dyn FnMut(&[usize]) -> bool,
) -> bool {
    if remaining.is_empty() {
        return found(order);
    }
    remaining.iter().any(|at| {
        if remaining.iter().any(|other| other != at && before[*other][*at]) {
            return false;
        }
        let rest: Vec<usize> = remaining.iter().copied().filter(|other| other != at).collect();
        order.push(*at);
        let accepted = any_extension(&rest, before, order, found);
        order.pop();
        accepted
    })
}

/// Returns a key's state after applying the writes in `order`, regardless of their outcomes.
fn state_after(object: Object, calls: &[Operation], order: &[usize]) -> ModelState {
    order.iter().fold(initial(object), |state, at| {
        let call = &calls[*at];
        match (call.kind, object) {
            (Kind::Cas | Kind::Write, Object::Register) => ModelState::Value(call.value.clone()),
            (Kind::Cas | Kind::Write, _) => ModelState::Text(text(&call.value)),
            _ => apply(object, &state, call).expect("writes are always legal"),
        }
    })
}

/// Returns whether a call's result matches `state`.
fn matches_state(call: &Operation, state: &ModelState) -> bool {
    let observed = if call.kind == Kind::Cas { call.expected() } else { &call.value };
    match state {
        ModelState::Value(value) => value == observed,
        ModelState::Text(state) => text(observed) == *state,
        ModelState::Set(state) => items(observed).into_iter().collect::<BTreeSet<_>>() == *state,
        _ => unreachable!("causal levels are not defined for this data type"),
    }
}

fn is_observation(call: &Operation) -> bool {
    call.kind == Kind::Read || call.kind == Kind::Cas && call.outcome == Outcome::Ok
}

fn is_write(call: &Operation) -> bool {
    call.kind != Kind::Read
}

/// Marks the calls that were acknowledged or observed. The rest may never have taken effect.
fn took_effect(calls: &[Operation], reads_from: &ReadsFrom) -> Vec<bool> {
    (0..calls.len())
        .map(|at| calls[at].outcome == Outcome::Ok || reads_from.iter().any(|read| read.contains(&at)))
        .collect()
}

/// The causal order of a history, computed once for all causal levels.
pub(crate) struct Causality<'a> {
    objects: &'a [Object],
    calls: &'a [Operation],
    reads_from: &'a ReadsFrom,
    before: Vec<Vec<bool>>,
    took_effect: Vec<bool>,
}

impl<'a> Causality<'a> {
    pub(crate) fn new(objects: &'a [Object], calls: &'a [Operation], reads_from: &'a ReadsFrom) -> Self {
        let (before, took_effect) = (causal_order(calls, reads_from), took_effect(calls, reads_from));
        Causality { objects, calls, reads_from, before, took_effect }
    }

    fn is_cyclic(&self) -> bool {
        (0..self.calls.len()).any(|at| self.before[at][at])
    }

    /// Returns the writes of a read's key that causally precede it.
    fn causal_past(&self, reader: usize) -> Vec<usize> {
        let of_key = |at: &usize| self.calls[*at].key == self.calls[reader].key && is_write(&self.calls[*at]);
        (0..self.calls.len()).filter(of_key).filter(|at| *at != reader && self.before[*at][reader]).collect()
    }

    /// Returns the calls that observed a value, including unknown-outcome swaps whose write was observed.
    fn readers(&self) -> impl Iterator<Item = usize> {
        let swapped = observed_swaps(self.calls, self.reads_from);
        (0..self.calls.len()).filter(move |at| is_observation(&self.calls[*at]) || swapped.contains(at))
    }

    /// Returns whether every read is explained by some order of its causal past.
    pub(crate) fn is_causal(&self) -> bool {
        !self.is_cyclic()
            && self.readers().all(|reader| {
                let object = self.objects[self.calls[reader].key.0 as usize];
                any_extension(&self.causal_past(reader), &self.before, &mut Vec::new(), &mut |order| {
                    matches_state(&self.calls[reader], &state_after(object, self.calls, order))
                })
            })
    }

    /// Returns whether a single order of all writes explains every read, restricted to that read's causal past.
    pub(crate) fn is_convergent(&self) -> bool {
        let writes: Vec<usize> =
            (0..self.calls.len()).filter(|at| is_write(&self.calls[*at]) && self.took_effect[*at]).collect();
        !self.is_cyclic()
            && any_extension(&writes, &self.before, &mut Vec::new(), &mut |order| {
                self.readers().all(|reader| {
                    let past = self.causal_past(reader);
                    let seen: Vec<usize> = order.iter().copied().filter(|at| past.contains(at)).collect();
                    let object = self.objects[self.calls[reader].key.0 as usize];
                    matches_state(&self.calls[reader], &state_after(object, self.calls, &seen))
                })
            })
    }

    /// Returns whether a read reflects the write `required`, or a write that may have replaced it.
    fn reflects(&self, reader: usize, required: usize) -> bool {
        let reads = &self.reads_from[reader];
        let from_the_beginning = match self.objects[self.calls[reader].key.0 as usize] {
            Object::GrowOnlySet => true,
            _ => reads.first().is_none_or(|first| self.calls[*first].kind == Kind::Append),
        };
        reads.contains(&required) || !from_the_beginning && !reads.iter().any(|read| self.before[*read][required])
    }

    /// Returns whether every read reflects every write for which `required(write, reader)` holds.
    fn all_reflect(&self, required: impl Fn(usize, usize) -> bool) -> bool {
        let same_key = |a: usize, b: usize| self.calls[a].key == self.calls[b].key;
        !self.is_cyclic()
            && self.readers().all(|reader| {
                let writes = (0..self.calls.len()).filter(|at| is_write(&self.calls[*at]) && self.took_effect[*at]);
                let mut candidates = writes.filter(|write| *write != reader && same_key(*write, reader));
                candidates.all(|write| !required(write, reader) || self.reflects(reader, write))
            })
    }

    fn in_session_order(&self, a: usize, b: usize) -> bool {
        is_program_order(self.calls, a, b)
            && self.calls[a].outcome == Outcome::Ok
            && self.calls[b].outcome == Outcome::Ok
    }

    /// Returns the writes that the reader's client had observed before it. For texts and sets, includes those that the
    /// read itself observed.
    fn had_read(&self, reader: usize) -> BTreeSet<usize> {
        let is_multi_write = self.objects[self.calls[reader].key.0 as usize] != Object::Register;
        let earlier =
            (0..self.calls.len()).filter(|at| self.in_session_order(*at, reader) || is_multi_write && *at == reader);
        earlier.flat_map(|at| self.reads_from[at].iter().copied()).collect()
    }

    pub(crate) fn session_guarantee_holds(&self, level: Level) -> bool {
        match level {
            Level::ReadYourWrites => self.all_reflect(|write, reader| self.in_session_order(write, reader)),
            Level::MonotonicReads => self.all_reflect(|write, reader| {
                (0..self.calls.len())
                    .any(|earlier| self.in_session_order(earlier, reader) && self.reads_from[earlier].contains(&write))
            }),
            Level::MonotonicWrites => self.all_reflect(|write, reader| {
                self.had_read(reader).iter().any(|later| self.in_session_order(write, *later))
            }),
            Level::WritesFollowReads => self.all_reflect(|write, reader| {
                self.had_read(reader).iter().any(|later| {
                    (0..self.calls.len())
                        .any(|read| self.in_session_order(read, *later) && self.reads_from[read].contains(&write))
                })
            }),
            _ => unreachable!("not a session guarantee"),
        }
    }
}

//! Brute-force oracle for the causal levels. It computes the full transitive closure, and then tries every order of
//! each read's causal past (causal), or every causally valid order of all writes (causal convergence). The session
//! guarantees are checked literally.

use std::collections::BTreeSet;

use quorate_checker::levels::{Level, Object};
use quorate_checker::{Kind, Operation, Outcome, Value};

use super::cells::{Plain, apply, initial, is_session, items, text};

/// For each call, the indices of the calls it read from.
type ReadsFrom = Vec<Vec<usize>>;

pub(crate) enum Origin {
    Nobody,
    Several,
    /// The reads-from relation. If a read observed a full overwrite, that write is listed first.
    One(ReadsFrom),
}

/// Returns every way to build a text from writes and appends.
fn ways(calls: &[Operation], key: u32, wanted: &Option<String>, by: usize) -> Vec<Vec<usize>> {
    let mut found = Vec::new();
    let of_key = |at: &usize| calls[*at].key.0 == key && *at != by;
    let mut begin: Vec<(Option<String>, Vec<usize>)> = vec![(None, Vec::new())];
    for at in (0..calls.len()).filter(of_key).filter(|at| matches!(calls[*at].kind, Kind::Write | Kind::Cas)) {
        begin.push((text(&calls[at].value), vec![at]));
    }
    let mut stack = begin;
    while let Some((held, path)) = stack.pop() {
        if held == *wanted {
            found.push(path.clone());
        }
        for at in (0..calls.len()).filter(of_key).filter(|at| calls[*at].kind == Kind::Append && !path.contains(at)) {
            let longer =
                held.clone().unwrap_or_default() + &text(&calls[at].value).expect("an append has a text value");
            stack.push((Some(longer), [path.as_slice(), &[at]].concat()));
        }
    }
    found
}

/// Returns the unknown-outcome swaps whose write was observed. They took effect, so they also observed their expected
/// value.
fn seen_swaps(calls: &[Operation], from: &ReadsFrom) -> Vec<usize> {
    let is_open = |at: &usize| calls[*at].kind == Kind::Cas && calls[*at].outcome == Outcome::Unknown;
    (0..calls.len()).filter(is_open).filter(|at| from.iter().any(|read| read.contains(at))).collect()
}

/// Returns every set of writes that could explain one read.
fn ways_of(objects: &[Object], calls: &[Operation], at: usize) -> Vec<Vec<usize>> {
    let call = &calls[at];
    let shown = if call.kind == Kind::Cas { call.expected() } else { &call.value };
    let writers = |kinds: &[Kind], value: &Value| -> Vec<usize> {
        let writes = |other: &usize| {
            calls[*other].key == call.key && kinds.contains(&calls[*other].kind) && calls[*other].value == *value
        };
        (0..calls.len()).filter(writes).collect()
    };
    match objects[call.key.0 as usize] {
        Object::GrowOnlySet => items(shown).iter().fold(vec![Vec::new()], |ways, item| {
            let adds = writers(&[Kind::Add], item);
            ways.iter().flat_map(|way| adds.iter().map(move |add| [way.as_slice(), &[*add]].concat())).collect()
        }),
        Object::Text => ways(calls, call.key.0, &text(shown), at),
        _ => {
            let mut all: Vec<Vec<usize>> = if shown.is_absent() { vec![Vec::new()] } else { Vec::new() };
            all.extend(writers(&[Kind::Write, Kind::Cas], shown).into_iter().map(|write| vec![write]));
            all
        }
    }
}

/// Removes the unknown-outcome swaps that cannot have taken effect.
pub(crate) fn possible(objects: &[Object], mut calls: Vec<Operation>) -> Vec<Operation> {
    loop {
        let is_open = |call: &Operation| call.kind == Kind::Cas && call.outcome == Outcome::Unknown;
        let never = (0..calls.len()).find(|at| is_open(&calls[*at]) && ways_of(objects, &calls, *at).is_empty());
        match never {
            Some(at) => drop(calls.remove(at)),
            None => return calls,
        }
    }
}

/// Infers the reads-from relation for registers, texts and grow-only sets.
pub(crate) fn origin(objects: &[Object], calls: &[Operation]) -> Origin {
    let mut from: ReadsFrom = vec![Vec::new(); calls.len()];
    let mut several = false;
    let mut left: Vec<usize> = (0..calls.len()).filter(|at| is_answer(&calls[*at])).collect();
    let mut done = left.clone();
    while let Some(at) = left.pop() {
        match &mut ways_of(objects, calls, at)[..] {
            [] => return Origin::Nobody,
            [one] => from[at] = std::mem::take(one),
            _ => several = true,
        }
        let more: Vec<usize> = seen_swaps(calls, &from).into_iter().filter(|at| !done.contains(at)).collect();
        done.extend(&more);
        left.extend(more);
    }
    if stands_on_itself(&from) || !is_producible(objects, calls) {
        Origin::Nobody
    } else if several {
        Origin::Several
    } else {
        Origin::One(from)
    }
}

/// Returns whether the reads-from relation has a cycle.
fn stands_on_itself(from: &ReadsFrom) -> bool {
    (0..from.len()).any(|start| {
        let (mut seen, mut stack) = (BTreeSet::new(), from[start].clone());
        while let Some(at) = stack.pop() {
            if seen.insert(at) {
                stack.extend(&from[at]);
            }
        }
        seen.contains(&start)
    })
}

/// Returns whether every observed register value can be produced by some sequence of writes and swaps.
fn is_producible(objects: &[Object], calls: &[Operation]) -> bool {
    (0..objects.len() as u32).filter(|key| objects[*key as usize] == Object::Register).all(|key| {
        let of_key = || calls.iter().filter(|call| call.key.0 == key);
        let mut there = BTreeSet::from([Value::Absent]);
        for _ in 0..=calls.len() {
            for call in of_key() {
                if call.kind == Kind::Write || call.kind == Kind::Cas && there.contains(call.expected()) {
                    there.insert(call.value.clone());
                }
            }
        }
        of_key()
            .filter(|call| is_answer(call))
            .all(|call| there.contains(if call.kind == Kind::Cas { call.expected() } else { &call.value }))
    })
}

/// Returns the transitive closure of session order and reads-from. An unknown-outcome operation does not precede its
/// client's later ones.
fn causal_order(calls: &[Operation], from: &ReadsFrom) -> Vec<Vec<bool>> {
    let count = calls.len();
    let is_edge =
        |a: usize, b: usize| is_session(calls, a, b) && calls[a].outcome == Outcome::Ok || from[b].contains(&a);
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
    left: &[usize],
    before: &[Vec<bool>],
    order: &mut Vec<usize>,
    found: &mut dyn FnMut(&[usize]) -> bool,
) -> bool {
    if left.is_empty() {
        return found(order);
    }
    left.iter().any(|at| {
        if left.iter().any(|other| other != at && before[*other][*at]) {
            return false;
        }
        let rest: Vec<usize> = left.iter().copied().filter(|other| other != at).collect();
        order.push(*at);
        let accepted = any_extension(&rest, before, order, found);
        order.pop();
        accepted
    })
}

/// Returns a key's state after applying the writes in `order`, regardless of their outcomes.
fn after(object: Object, calls: &[Operation], order: &[usize]) -> Plain {
    order.iter().fold(initial(object), |held, at| {
        let call = &calls[*at];
        match (call.kind, object) {
            (Kind::Cas | Kind::Write, Object::Register) => Plain::Value(call.value.clone()),
            (Kind::Cas | Kind::Write, _) => Plain::Text(text(&call.value)),
            _ => apply(object, &held, call).expect("writes are always legal"),
        }
    })
}

/// Returns whether a call's result matches `state`.
fn agrees(call: &Operation, held: &Plain) -> bool {
    let shown = if call.kind == Kind::Cas { call.expected() } else { &call.value };
    match held {
        Plain::Value(value) => value == shown,
        Plain::Text(held) => text(shown) == *held,
        Plain::Set(held) => items(shown).into_iter().collect::<BTreeSet<_>>() == *held,
        _ => unreachable!("causal levels are not defined for this data type"),
    }
}

fn is_answer(call: &Operation) -> bool {
    call.kind == Kind::Read || call.kind == Kind::Cas && call.outcome == Outcome::Ok
}

fn is_write(call: &Operation) -> bool {
    call.kind != Kind::Read
}

/// Marks the calls that were acknowledged or observed. The rest may never have taken effect.
fn happened(calls: &[Operation], from: &ReadsFrom) -> Vec<bool> {
    (0..calls.len()).map(|at| calls[at].outcome == Outcome::Ok || from.iter().any(|read| read.contains(&at))).collect()
}

/// The causal order of a history, computed once for all causal levels.
pub(crate) struct Causality<'a> {
    objects: &'a [Object],
    calls: &'a [Operation],
    from: &'a ReadsFrom,
    before: Vec<Vec<bool>>,
    happened: Vec<bool>,
}

impl<'a> Causality<'a> {
    pub(crate) fn new(objects: &'a [Object], calls: &'a [Operation], from: &'a ReadsFrom) -> Self {
        let (before, happened) = (causal_order(calls, from), happened(calls, from));
        Causality { objects, calls, from, before, happened }
    }

    fn is_cyclic(&self) -> bool {
        (0..self.calls.len()).any(|at| self.before[at][at])
    }

    /// Returns the writes of a read's key that causally precede it.
    fn past(&self, answer: usize) -> Vec<usize> {
        let of_key = |at: &usize| self.calls[*at].key == self.calls[answer].key && is_write(&self.calls[*at]);
        (0..self.calls.len()).filter(of_key).filter(|at| *at != answer && self.before[*at][answer]).collect()
    }

    /// Returns the calls that observed a value, including unknown-outcome swaps whose write was observed.
    fn answers(&self) -> impl Iterator<Item = usize> {
        let swapped = seen_swaps(self.calls, self.from);
        (0..self.calls.len()).filter(move |at| is_answer(&self.calls[*at]) || swapped.contains(at))
    }

    /// Returns whether every read is explained by some order of its causal past.
    pub(crate) fn is_causal(&self) -> bool {
        !self.is_cyclic()
            && self.answers().all(|answer| {
                let object = self.objects[self.calls[answer].key.0 as usize];
                any_extension(&self.past(answer), &self.before, &mut Vec::new(), &mut |order| {
                    agrees(&self.calls[answer], &after(object, self.calls, order))
                })
            })
    }

    /// Returns whether a single order of all writes explains every read, restricted to that read's causal past.
    pub(crate) fn is_convergent(&self) -> bool {
        let writes: Vec<usize> =
            (0..self.calls.len()).filter(|at| is_write(&self.calls[*at]) && self.happened[*at]).collect();
        !self.is_cyclic()
            && any_extension(&writes, &self.before, &mut Vec::new(), &mut |order| {
                self.answers().all(|answer| {
                    let past = self.past(answer);
                    let seen: Vec<usize> = order.iter().copied().filter(|at| past.contains(at)).collect();
                    let object = self.objects[self.calls[answer].key.0 as usize];
                    agrees(&self.calls[answer], &after(object, self.calls, &seen))
                })
            })
    }

    /// Returns whether a read reflects the write `required`, or a write that may have replaced it.
    fn shows(&self, answer: usize, due: usize) -> bool {
        let reads = &self.from[answer];
        let from_the_beginning = match self.objects[self.calls[answer].key.0 as usize] {
            Object::GrowOnlySet => true,
            _ => reads.first().is_none_or(|first| self.calls[*first].kind == Kind::Append),
        };
        reads.contains(&due) || !from_the_beginning && !reads.iter().any(|read| self.before[*read][due])
    }

    /// Returns whether every read reflects every write for which `required(write, reader)` holds.
    fn all_show(&self, due: impl Fn(usize, usize) -> bool) -> bool {
        let same_key = |a: usize, b: usize| self.calls[a].key == self.calls[b].key;
        !self.is_cyclic()
            && self.answers().all(|answer| {
                let writes = (0..self.calls.len()).filter(|at| is_write(&self.calls[*at]) && self.happened[*at]);
                let mut dues = writes.filter(|write| *write != answer && same_key(*write, answer));
                dues.all(|write| !due(write, answer) || self.shows(answer, write))
            })
    }

    fn session(&self, a: usize, b: usize) -> bool {
        is_session(self.calls, a, b) && self.calls[a].outcome == Outcome::Ok && self.calls[b].outcome == Outcome::Ok
    }

    /// Returns the writes that the reader's client had observed before it. For texts and sets, includes those that the
    /// read itself observed.
    fn had_read(&self, answer: usize) -> BTreeSet<usize> {
        let several = self.objects[self.calls[answer].key.0 as usize] != Object::Register;
        let earlier = (0..self.calls.len()).filter(|at| self.session(*at, answer) || several && *at == answer);
        earlier.flat_map(|at| self.from[at].iter().copied()).collect()
    }

    pub(crate) fn session_level(&self, level: Level) -> bool {
        match level {
            Level::ReadYourWrites => self.all_show(|write, answer| self.session(write, answer)),
            Level::MonotonicReads => self.all_show(|write, answer| {
                (0..self.calls.len())
                    .any(|earlier| self.session(earlier, answer) && self.from[earlier].contains(&write))
            }),
            Level::MonotonicWrites => {
                self.all_show(|write, answer| self.had_read(answer).iter().any(|later| self.session(write, *later)))
            }
            Level::WritesFollowReads => self.all_show(|write, answer| {
                self.had_read(answer).iter().any(|later| {
                    (0..self.calls.len()).any(|read| self.session(read, *later) && self.from[read].contains(&write))
                })
            }),
            _ => unreachable!("not a session guarantee"),
        }
    }
}

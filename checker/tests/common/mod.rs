//! Generators of small random histories, and a brute-force oracle that tries every order. The oracle is slow, simple,
//! and independent of the library.
#![allow(dead_code, reason = "the unit tests of the search include this module, and use only a part")]

pub(crate) mod causality;
pub(crate) mod convergence;
pub(crate) mod final_state;
pub(crate) mod generators;
pub(crate) mod isolation;
pub(crate) mod objects;
pub(crate) mod reference_models;
pub(crate) mod txns;

use quorate_checker::{FailedCas, History, Kind, NEVER, Operation, OperationId, Options, Outcome, Value};

/// Returns options under which a history without results passes, as it does by the definition of every model.
pub(crate) fn allowing_unchecked(states: u64) -> Options {
    Options { allow_unchecked: true, ..Options::deterministic(states) }
}

/// SplitMix64.
pub(crate) struct Random(pub(crate) u64);

impl Random {
    pub(crate) fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut word = self.0;
        word = (word ^ (word >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        word = (word ^ (word >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        word ^ (word >> 31)
    }

    pub(crate) fn below(&mut self, bound: u64) -> u64 {
        self.next() % bound
    }

    pub(crate) fn chance(&mut self, percent: u64) -> bool {
        self.below(100) < percent
    }
}

/// The parameters of a generated history.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Shape {
    pub(crate) operations: u64,
    pub(crate) clients: u64,
    /// The number of distinct values, or 0 if every written value is unique.
    pub(crate) values: u64,
    pub(crate) cas: bool,
    pub(crate) deletes: bool,
    pub(crate) versions: bool,
    /// Percentage of results that are random instead of correct.
    pub(crate) wrong_results: u64,
    pub(crate) unknowns: u64,
}

pub(crate) fn generate_shape(random: &mut Random) -> Shape {
    Shape {
        operations: 1 + random.below(8),
        clients: 1 + random.below(4),
        values: if random.chance(50) { 0 } else { 1 + random.below(3) },
        cas: random.chance(50),
        deletes: random.chance(30),
        versions: random.chance(20),
        wrong_results: [0, 10, 30][random.below(3) as usize],
        unknowns: [0, 15, 40][random.below(3) as usize],
    }
}

struct Planned {
    operation: Operation,
    point: i64,
    takes_effect: bool,
}

/// Generates a single-key history: a correct register execution with some results corrupted.
pub(crate) fn generate_history(random: &mut Random, shape: Shape) -> History {
    let mut history = History::new();
    let key = history.key("k");
    let clients: Vec<_> = (0..shape.clients).map(|client| history.client(&format!("c{client}"))).collect();
    let mut now = vec![0i64; shape.clients as usize];
    let mut planned: Vec<Planned> = Vec::new();
    let mut fresh = 100;
    for _ in 0..shape.operations {
        let client = random.below(shape.clients) as usize;
        let start = now[client] + random.below(3) as i64;
        let end = start + random.below(4) as i64;
        now[client] = end + random.below(2) as i64;
        let mut value = |random: &mut Random| {
            if shape.values == 0 {
                fresh += 1;
                Value::Int(fresh)
            } else {
                Value::Int(random.below(shape.values) as i64)
            }
        };
        let mut operation = match random.below(10) {
            0..=3 => Operation::new(clients[client], key, Kind::Read, Value::Absent, start, end),
            4..=6 => Operation::new(clients[client], key, Kind::Write, value(random), start, end),
            7 if shape.deletes => Operation::new(clients[client], key, Kind::Write, Value::Absent, start, end),
            _ if shape.cas => {
                let expected = value(random);
                Operation::cas(clients[client], key, expected, value(random), start, end)
            }
            _ => Operation::new(clients[client], key, Kind::Read, Value::Absent, start, end),
        };
        let mut takes_effect = true;
        if random.chance(shape.unknowns) {
            operation = operation.unknown();
            takes_effect = random.chance(50);
            // Delay the client's next operation until long after an unknown outcome.
            now[client] = end + 1000;
        } else if operation.kind == Kind::Write && random.chance(10) {
            operation = operation.failed();
            takes_effect = false;
        }
        let point = start + random.below((end - start + 1 + if takes_effect { 2 } else { 0 }).max(1) as u64) as i64;
        planned.push(Planned { operation, point: if takes_effect { point.min(end) } else { point }, takes_effect });
    }
    execute(random, shape, &mut planned);
    planned.sort_by_key(|planned| if planned.operation.ret == NEVER { planned.point } else { planned.operation.ret });
    for planned in planned {
        history.push(planned.operation);
    }
    history
}

fn execute(random: &mut Random, shape: Shape, planned: &mut [Planned]) {
    let mut order: Vec<usize> = (0..planned.len()).collect();
    order.sort_by_key(|at| (planned[*at].point, *at));
    let mut current = Value::Absent;
    let mut version = 0;
    for (step, at) in order.iter().enumerate() {
        // Usually expect the current value, so that compare-and-sets often succeed.
        if planned[*at].operation.kind == Kind::Cas && random.chance(70) {
            let Operation { client, key, value, invoke, ret, outcome, .. } = planned[*at].operation.clone();
            planned[*at].operation = Operation::cas(client, key, current.clone(), value, invoke, ret);
            if outcome == Outcome::Unknown {
                planned[*at].operation = planned[*at].operation.clone().unknown();
            }
        }
        let is_wrong = random.chance(shape.wrong_results);
        let known: Vec<Value> = order[..=step].iter().map(|at| planned[*at].operation.value.clone()).collect();
        let any = known[random.below(known.len() as u64) as usize].clone();
        let Planned { operation, takes_effect, .. } = &mut planned[*at];
        let unknown = operation.outcome == Outcome::Unknown;
        match operation.kind {
            Kind::Read if !unknown => {
                operation.value = if is_wrong { any } else { current.clone() };
                if shape.versions && !(is_wrong && random.chance(50)) {
                    *operation = operation.clone().with_version(Value::Int(version));
                }
            }
            Kind::Write if *takes_effect => {
                current = operation.value.clone();
                version = step as i64 + 1;
                if shape.versions && !unknown {
                    *operation = operation.clone().with_version(Value::Int(version));
                }
            }
            Kind::Cas if *takes_effect => {
                if (*operation.expected() == current) != is_wrong {
                    current = operation.value.clone();
                    version = step as i64 + 1;
                    if shape.versions && !unknown {
                        *operation = operation.clone().with_version(Value::Int(version));
                    }
                } else if !unknown {
                    *operation = operation.clone().failed();
                    if random.chance(50) {
                        *operation = operation.clone().having_seen(current.clone());
                    }
                }
            }
            _ => {}
        }
    }
}

/// Checks one key by trying every order. With `by_version`, a result that carries a write's version must come from that
/// write.
pub(crate) fn is_linearizable(history: &History, failed_cas: FailedCas, by_version: bool) -> bool {
    // Even where a failure implies nothing, a swap that reports a value has read it.
    let mut with_reads = history.subset(&[]);
    for mut operation in history.operations().iter().cloned() {
        let seen = operation.seen().filter(|seen| failed_cas == FailedCas::Never && !seen.is_absent());
        if let Some(seen) = seen.cloned() {
            (operation.kind, operation.outcome, operation.value) = (Kind::Read, Outcome::Ok, seen);
        }
        with_reads.push(operation);
    }
    let history = &with_reads;

    let ids: Vec<OperationId> = (0..history.len() as OperationId)
        .filter(|id| {
            let operation = history.operation(*id);
            match (operation.kind, operation.outcome) {
                (Kind::Read, outcome) => outcome == Outcome::Ok && operation.value != Value::Any,
                (Kind::Cas, Outcome::Fail) => failed_cas == FailedCas::Mismatch,
                (_, outcome) => outcome != Outcome::Fail,
            }
        })
        .collect();
    linearize(history, &ids, 0, &Value::Absent, None, by_version)
}

fn linearize(
    history: &History,
    ids: &[OperationId],
    done: u32,
    current: &Value,
    writer: Option<OperationId>,
    by_version: bool,
) -> bool {
    let remaining = || (0..ids.len()).filter(|at| done >> at & 1 == 0);
    let is_open = |at: usize| history.operation(ids[at]).outcome == Outcome::Unknown;
    if remaining().all(is_open) {
        return true;
    }
    for at in remaining() {
        let operation = history.operation(ids[at]);
        if remaining().any(|other| !is_open(other) && history.operation(ids[other]).ret < operation.invoke) {
            continue;
        }
        let from_right_write = !by_version
            || operation.version().is_none_or(|version| {
                let version_writer = ids.iter().find(|id| {
                    let other = history.operation(**id);
                    other.kind != Kind::Read && other.outcome != Outcome::Fail && other.version() == Some(version)
                });
                let unversioned = writer.is_none_or(|writer| history.operation(writer).version().is_none());
                version_writer.map_or(unversioned, |version_writer| writer == Some(*version_writer))
            });
        let next = match (operation.kind, operation.outcome) {
            (Kind::Read, _) if operation.value == *current && from_right_write => Some((current, writer)),
            (Kind::Read, _) => None,
            (Kind::Cas, Outcome::Fail) => {
                let agrees = match operation.seen() {
                    Some(seen) if seen != operation.expected() => seen == current && from_right_write,
                    _ => operation.expected() != current && from_right_write,
                };
                agrees.then_some((current, writer))
            }
            (Kind::Cas, _) => (operation.expected() == current).then_some((&operation.value, Some(ids[at]))),
            _ => Some((&operation.value, Some(ids[at]))),
        };
        if let Some((current, writer)) = next
            && linearize(history, ids, done | 1 << at, current, writer, by_version)
        {
            return true;
        }
    }
    false
}

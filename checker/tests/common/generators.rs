//! Generates small random histories of every data type: correct executions, with some results replaced by those of
//! other executions.

use quorate_checker::levels::Object;
use quorate_checker::{History, Kind, Level, Operation, Outcome, Value};

use super::Random;

/// A generated operation whose result is not filled in yet.
struct Planned {
    operation: Operation,
    point: i64,
    takes_effect: bool,
}

fn list(mut items: Vec<Value>, sorted: bool) -> Value {
    if sorted {
        items.sort();
        items.dedup();
    }
    Value::List(items.into())
}

fn random_kind(random: &mut Random, object: Object) -> Kind {
    let one = |random: &mut Random, kinds: &[Kind]| kinds[random.below(kinds.len() as u64) as usize];
    match object {
        Object::Register => one(random, &[Kind::Read, Kind::Read, Kind::Write, Kind::Write, Kind::Cas]),
        Object::Text => one(random, &[Kind::Read, Kind::Read, Kind::Append, Kind::Append, Kind::Write, Kind::Cas]),
        Object::GrowOnlySet | Object::Counter => one(random, &[Kind::Read, Kind::Read, Kind::Add, Kind::Add]),
        Object::Set => one(random, &[Kind::Read, Kind::Read, Kind::Add, Kind::Add, Kind::Remove]),
        Object::Queue | Object::UnorderedQueue | Object::TotalQueue => {
            one(random, &[Kind::Enqueue, Kind::Enqueue, Kind::Enqueue, Kind::Dequeue, Kind::Dequeue, Kind::Drain])
        }
        Object::Mutex | Object::FencedLock => one(random, &[Kind::Acquire, Kind::Release]),
        Object::Registers | Object::Named => unreachable!("this data type is not generated"),
    }
}

fn random_value(random: &mut Random, object: Object, kind: Kind, fresh: &mut i64) -> Value {
    *fresh += 1;
    let unique = random.chance(80);
    match (object, kind) {
        (_, Kind::Read | Kind::Dequeue | Kind::Drain | Kind::Acquire | Kind::Release) => Value::Absent,
        (Object::Text, _) if unique => Value::text(&format!("{}", (b'a' + (*fresh % 26) as u8) as char)),
        (Object::Text, _) => Value::text(["a", "b", "ab"][random.below(3) as usize]),
        (Object::Counter, _) => Value::Int([1, 1, 2, -1][random.below(4) as usize]),
        _ if unique => Value::Int(*fresh),
        _ => Value::Int(random.below(3) as i64),
    }
}

/// Returns what a read of one key would return after `writes`.
fn read_result(object: Object, writes: &[&Operation]) -> Value {
    let mut items: Vec<Value> = Vec::new();
    let mut text: Option<String> = None;
    let mut register = Value::Absent;
    for write in writes {
        let piece = write.value.as_bytes().map(|bytes| String::from_utf8_lossy(bytes).into_owned());
        match write.kind {
            Kind::Write | Kind::Cas => (register, text) = (write.value.clone(), piece),
            Kind::Append => text = Some(text.unwrap_or_default() + &piece.unwrap_or_default()),
            Kind::Add | Kind::Enqueue => items.push(write.value.clone()),
            Kind::Remove => items.retain(|item| *item != write.value),
            _ => {}
        }
    }
    match object {
        Object::Register => register,
        Object::Text => text.map_or(Value::Absent, |text| Value::text(&text)),
        Object::Counter => Value::Int(items.iter().map(|item| if let Value::Int(one) = item { *one } else { 0 }).sum()),
        _ => list(items, true),
    }
}

/// Generates a history with one key for each of `objects`.
pub(crate) fn generate_for_types(random: &mut Random, objects: &[Object], operations_max: u64) -> History {
    let mut history = History::new();
    for key in 0..objects.len() {
        history.key(&format!("k{key}"));
    }
    let clients_max = 1 + random.below(3) as usize;
    let (unknowns, wrong_percent) = ([0, 15, 30][random.below(3) as usize], [0, 15, 40][random.below(3) as usize]);
    let mut now = vec![0i64; clients_max];
    let mut names = vec![0; clients_max];
    let mut fresh = 10;
    let mut planned: Vec<Planned> = Vec::new();
    for _ in 0..1 + random.below(operations_max) {
        let (at, key) = (random.below(clients_max as u64) as usize, random.below(objects.len() as u64) as usize);
        let client = history.client(&format!("c{at}.{}", names[at]));
        let start = now[at] + random.below(3) as i64;
        let end = start + random.below(4) as i64;
        now[at] = end + random.below(2) as i64;
        let kind = random_kind(random, objects[key]);
        let value = random_value(random, objects[key], kind, &mut fresh);
        let mut operation = Operation::new(client, history.key(&format!("k{key}")), kind, value, start, end);
        let mut takes_effect = true;
        if random.chance(unknowns) && kind != Kind::Read {
            operation = operation.unknown();
            takes_effect = random.chance(50);
            names[at] += i32::from(random.chance(80));
        } else if random.chance(4) && !matches!(kind, Kind::Read | Kind::Cas) {
            operation = operation.failed();
            takes_effect = false;
        }
        let point = start + random.below((end - start + 1) as u64) as i64;
        planned.push(Planned { operation, point, takes_effect });
    }
    fill_results(random, objects, &mut planned, wrong_percent);
    let mut all: Vec<(i64, Operation)> = planned.into_iter().map(|one| (one.point, one.operation)).collect();
    all.sort_by_key(|(point, operation)| if operation.outcome == Outcome::Unknown { *point } else { operation.ret });
    let last = all.iter().map(|(_, operation)| operation.invoke).max().unwrap_or(0);
    let mark_final = random.chance(15);
    for (_, mut operation) in all {
        operation.is_final = mark_final && operation.kind == Kind::Read && operation.invoke + 2 >= last;
        history.push(operation);
    }
    history
}

/// Returns a copy in which the reads have different consistency levels, and some have timed out.
pub(crate) fn with_mixed_reads(history: &History, random: &mut Random) -> History {
    let mut mixed = history.subset(&[]);
    for operation in history.operations().iter().cloned() {
        mixed.push(match (operation.kind, random.below(8)) {
            (Kind::Read, 0) => operation.unknown(),
            (Kind::Read, 1 | 2) => operation.at_level(Level::One),
            (Kind::Read, 3) => operation.at_level(Level::LocalQuorum),
            (Kind::Read, 4) => operation.at_level(Level::Quorum),
            _ => operation,
        });
    }
    mixed
}

/// Fills in every result. About `wrong_percent` percent of them are corrupted.
fn fill_results(random: &mut Random, objects: &[Object], planned: &mut [Planned], wrong_percent: u64) {
    let mut order: Vec<usize> = (0..planned.len()).collect();
    order.sort_by_key(|at| (planned[*at].point, *at));
    let all = order.clone();
    let mut applied: Vec<usize> = Vec::new();
    let mut queues: Vec<Vec<Value>> = vec![Vec::new(); objects.len()];
    let mut locks: Vec<(Option<u32>, i64)> = vec![(None, 0); objects.len()];
    for at in order {
        let key = planned[at].operation.key.0 as usize;
        let is_wrong = random.chance(wrong_percent);
        // A corrupted read reflects a random subset of the writes, including future ones.
        let from: Vec<usize> =
            if is_wrong { all.iter().copied().filter(|_| random.chance(60)).collect() } else { applied.clone() };
        let writes: Vec<&Operation> =
            from.iter().map(|at| &planned[*at].operation).filter(|write| write.key.0 as usize == key).collect();
        let view = read_result(objects[key], &writes);
        let entropy = random.next();
        let ok = planned[at].operation.outcome == Outcome::Ok;
        let operation = &mut planned[at].operation;
        match operation.kind {
            Kind::Read => operation.value = view,
            Kind::Cas => {
                let Operation { client, key, value, invoke, ret, .. } = operation.clone();
                let swap = Operation::cas(client, key, view, value, invoke, ret);
                *operation = if ok { swap } else { swap.unknown() };
            }
            Kind::Enqueue if planned[at].takes_effect => queues[key].push(operation.value.clone()),
            Kind::Dequeue if planned[at].takes_effect => {
                let index = match objects[key] {
                    Object::Queue => 0,
                    _ => entropy as usize % queues[key].len().max(1),
                };
                let removed = if queues[key].is_empty() { Value::Absent } else { queues[key].remove(index) };
                let result = if is_wrong { Value::Int(11 + (entropy % 5) as i64) } else { removed };
                operation.value = if ok { result } else { Value::Absent };
            }
            Kind::Drain if planned[at].takes_effect => {
                let mut removed = std::mem::take(&mut queues[key]);
                if is_wrong && !removed.is_empty() {
                    removed.remove(entropy as usize % removed.len());
                }
                operation.value = if ok { list(removed, false) } else { Value::Absent };
            }
            Kind::Acquire | Kind::Release if planned[at].takes_effect => {
                apply_lock(operation, &mut locks[key], ok, is_wrong, entropy)
            }
            _ => {}
        }
        if planned[at].takes_effect && planned[at].operation.kind != Kind::Read {
            applied.push(at);
        }
    }
}

/// Applies an acquire or release, or marks it as failed.
fn apply_lock(
    operation: &mut Operation,
    (holder, token): &mut (Option<u32>, i64),
    ok: bool,
    is_wrong: bool,
    entropy: u64,
) {
    let is_possible = match operation.kind {
        Kind::Acquire => holder.is_none(),
        _ => *holder == Some(operation.client.0),
    };
    if !is_possible && !is_wrong {
        if ok {
            *operation = operation.clone().failed();
        }
        return;
    }
    if operation.kind == Kind::Acquire {
        *holder = Some(operation.client.0);
        *token += if is_wrong { (entropy % 2) as i64 } else { 1 };
        if ok {
            operation.value = Value::Int(*token);
        }
    } else {
        *holder = None;
    }
}

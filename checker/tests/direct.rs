//! Tests of the direct (search-free) checkers: agreement with a brute-force oracle, and the violations they report.

use std::sync::Arc;

use crate::common::Random;
use crate::common::allowing_unchecked;
use crate::common::objects::{Object, is_linearizable};
use crate::counts;
use quorate_checker::{
    Anomaly, History, Kind, Level, Method, ModelKind, NEVER, Operation, Options, Outcome, Report, Value, Verdict,
    check_history, verify, write_jsonl,
};

/// Returns the number of histories to generate per model.
fn history_count() -> u64 {
    counts::histories(1_500, 30_000)
}

fn options(model: ModelKind) -> Options {
    Options { model, certificates: true, ..allowing_unchecked(100_000) }
}

fn list(items: &[i64]) -> Value {
    Value::List(Arc::new(items.iter().map(|item| Value::Int(*item)).collect()))
}

/// The parameters of one generated history.
struct Shape {
    model: ModelKind,
    /// Percentage of elements that repeat. For a counter, the percentage of increments with a random amount.
    repeats: u64,
    wrong_results: u64,
    unknowns: u64,
    fails: u64,
    /// Bound on the duration of an operation. Small values produce many ties.
    max_duration: u64,
}

struct Call {
    point: i64,
    operation: Operation,
    number: i64,
}

fn generate_calls(random: &mut Random, shape: &Shape, history: &mut History) -> Vec<Call> {
    let key = history.key("k");
    let mut now = [0i64; 4];
    let mut fresh = 0;
    let mut calls = Vec::new();
    for _ in 0..2 + random.below(7) {
        let at = random.below(4) as usize;
        let client = history.client(&format!("c{at}"));
        let start = now[at] + random.below(3) as i64;
        let end = start + random.below(shape.max_duration) as i64;
        now[at] = end + random.below(2) as i64;
        fresh += 1;
        let number = match shape.model {
            ModelKind::Counter if random.chance(shape.repeats) => 1 + random.below(3) as i64,
            ModelKind::Counter => 2,
            _ if random.chance(shape.repeats) => 1 + random.below(fresh as u64) as i64,
            _ => fresh,
        };
        let kind = match (shape.model, random.below(10)) {
            (ModelKind::Queue, 0..=4) => Kind::Dequeue,
            (ModelKind::Queue, _) => Kind::Enqueue,
            (_, 0..=3) => Kind::Read,
            (ModelKind::Set, 4) if shape.repeats > 0 => Kind::Remove,
            _ => Kind::Add,
        };
        let value = if matches!(kind, Kind::Read | Kind::Dequeue) { Value::Absent } else { Value::Int(number) };
        let mut operation = Operation::new(client, key, kind, value, start, end);
        if random.chance(shape.unknowns) {
            operation = operation.unknown();
            now[at] += 1_000;
        } else if kind != Kind::Read && random.chance(shape.fails) {
            operation = operation.failed();
        }
        calls.push(Call { point: start + random.below((end - start + 1) as u64) as i64, operation, number });
    }
    calls.sort_by_key(|call| call.point);
    calls
}

fn read_result(model: ModelKind, items: &[i64]) -> Value {
    let mut items = items.to_vec();
    if model == ModelKind::Counter {
        return Value::Int(items.iter().sum());
    }
    items.sort();
    items.dedup();
    list(&items)
}

/// Fills in each result as a correct object would, and occasionally injects a wrong one.
fn fill_results(random: &mut Random, shape: &Shape, calls: &mut [Call]) {
    let mut items: Vec<i64> = Vec::new();
    for Call { operation, number, .. } in calls {
        let takes_effect =
            operation.outcome == Outcome::Ok || operation.outcome == Outcome::Unknown && random.chance(50);
        let is_wrong = random.chance(shape.wrong_results);
        match operation.kind {
            Kind::Read => {
                let mut seen = items.clone();
                if is_wrong && random.chance(60) && !seen.is_empty() {
                    seen.remove(random.below(seen.len() as u64) as usize);
                } else if is_wrong {
                    seen.push(1 + random.below(6) as i64);
                }
                operation.value = read_result(shape.model, &seen);
            }
            Kind::Dequeue if takes_effect => {
                let first = if items.is_empty() { None } else { Some(items.remove(0)) };
                let first = if is_wrong && random.chance(50) { None } else { first };
                let dequeued = if is_wrong && first.is_some() { Some(1 + random.below(6) as i64) } else { first };
                if operation.outcome == Outcome::Ok {
                    operation.value = dequeued.map_or(Value::Absent, Value::Int);
                }
            }
            Kind::Remove if takes_effect => items.retain(|item| item != number),
            _ if takes_effect => items.push(*number),
            _ => {}
        }
    }
}

fn generate(random: &mut Random, model: ModelKind) -> (History, Vec<(Operation, i64)>) {
    let shape = Shape {
        model,
        repeats: [0, 0, 0, 15][random.below(4) as usize],
        wrong_results: [0, 0, 20, 40][random.below(4) as usize],
        unknowns: [0, 15, 30][random.below(3) as usize],
        fails: [0, 15][random.below(2) as usize],
        max_duration: [2, 4, 8][random.below(3) as usize],
    };
    let mut history = History::new();
    let mut calls = generate_calls(random, &shape, &mut history);
    fill_results(random, &shape, &mut calls);
    calls.retain(|call| call.operation.kind != Kind::Read || call.operation.outcome == Outcome::Ok);
    calls.sort_by_key(|call| if call.operation.ret == NEVER { call.point } else { call.operation.ret });
    for call in &calls {
        history.push(call.operation.clone());
    }
    let took_effect = calls.into_iter().filter(|call| call.operation.outcome != Outcome::Fail);
    (history, took_effect.map(|call| (call.operation, call.number)).collect())
}

#[test]
fn each_method_agrees_with_brute_force_and_its_certificates_verify() {
    for model in [ModelKind::Set, ModelKind::Queue, ModelKind::Counter] {
        let (mut ok, mut violations, mut searched_count) = (0, 0, 0);
        for seed in 0..history_count() {
            let mut random = Random(seed ^ 0xd1ec);
            let (history, calls) = generate(&mut random, model);
            let expected = is_linearizable(model, &calls, 0, &Object::default());
            let report = check_history(&history, &options(model));
            let show = || {
                let mut text = Vec::new();
                write_jsonl(&history, &mut text).expect("writing to a Vec cannot fail");
                format!("{model:?} seed {seed} {:?}\n{}", report.keys.first(), String::from_utf8_lossy(&text))
            };
            assert_eq!(report.verdict, if expected { Verdict::Ok } else { Verdict::Violation }, "{}", show());
            let Some(key) = report.keys.first().filter(|key| key.operations > 0) else { continue };
            assert_eq!(verify(&history, key, &options(model)), Ok(true), "{}", show());
            assert_eq!(key.premise.is_some(), key.method == Method::Search, "{}", show());
            match (key.method, expected) {
                (Method::Direct, true) => ok += 1,
                (Method::Direct, false) => violations += 1,
                _ => searched_count += 1,
            }
        }
        let least = history_count() / 20;
        assert!(
            ok > least && violations > least && searched_count > 0,
            "{model:?}: {ok} ok, {violations} violations, {searched_count} left to search"
        );
    }
}

/// Parses one operation per line: `client call element from-until`. The suffix `?` marks an unknown outcome, `!` a
/// failure, and `~` an eventual level.
fn history(lines: &str) -> History {
    let mut history = History::new();
    let key = history.key("k");
    for line in lines.lines().map(str::trim).filter(|line| !line.is_empty()) {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let client = history.client(fields[0]);
        let value = match fields[2] {
            "nil" => Value::Absent,
            "any" => Value::Any,
            literal if literal.starts_with('{') => {
                let items = literal.trim_matches(['{', '}']).split(',').filter(|item| !item.is_empty());
                list(&items.map(|item| item.parse().expect("a number")).collect::<Vec<_>>())
            }
            number => Value::Int(number.parse().expect("a number")),
        };
        let kind = match fields[1] {
            "add" => Kind::Add,
            "remove" => Kind::Remove,
            "get" => Kind::Read,
            "enq" => Kind::Enqueue,
            "acquire" => Kind::Acquire,
            "release" => Kind::Release,
            _ => Kind::Dequeue,
        };
        let (start, until) = fields[3].split_once('-').expect("from-until");
        let (start, until) = (start.parse().expect("a time"), until.trim_end_matches(['?', '!', '~']));
        let operation = Operation::new(client, key, kind, value, start, until.parse().unwrap_or(start));
        history.push(match fields[3].chars().last() {
            Some('?') => operation.unknown(),
            Some('!') => operation.failed(),
            Some('~') => operation.at_level(Level::One),
            _ => operation,
        });
    }
    history
}

fn check_and_verify(model: ModelKind, lines: &str) -> (History, Report) {
    let history = history(lines);
    let report = check_history(&history, &options(model));
    assert_eq!(verify(&history, &report.keys[0], &options(model)), Ok(true), "{lines}");
    (history, report)
}

/// Expects a violation from a direct checker. Returns the anomaly, the operations (as 0-based line indices) and the
/// description.
fn expect_violation(model: ModelKind, lines: &str) -> (Anomaly, Vec<u32>, String) {
    let (_, report) = check_and_verify(model, lines);
    assert_eq!((report.verdict, report.keys[0].method), (Verdict::Violation, Method::Direct), "{lines}");
    let violation = report.keys[0].violation.clone().expect("the report has a violation");
    (violation.anomaly, violation.operations, violation.words)
}

fn expect_ok(model: ModelKind, lines: &str) {
    let (_, report) = check_and_verify(model, lines);
    assert_eq!((report.verdict, report.keys[0].method), (Verdict::Ok, Method::Direct), "{lines}");
}

#[test]
fn set_violation_reports_missing_element_its_add_and_the_read() {
    let set = ModelKind::Set;
    let (anomaly, operations, description) =
        expect_violation(set, "a add 1 0-1\n a add 2 2-3\n a add 3 4-5\n b get {1,3} 6-7\n b get {1,3} 8-9");
    assert_eq!((anomaly, operations), (Anomaly::Missing, vec![4, 1]));
    assert_eq!(
        description,
        "b read key k → [1 3] at 0.000009s (invoked at 0.000008s), without 2, which was added earlier (a added 2 to \
         key k at 0.000003s)"
    );
    assert_eq!(expect_violation(set, "a get {} 0-9\n b add 1 2-9\n c get {1} 3-4\n c get {} 5-6").1, vec![3, 2, 1]);
    assert_eq!(
        expect_violation(set, "a add 1 0-9\n b add 2 0-9\n c get {1} 3-4\n d get {2} 3-4").0,
        Anomaly::Incomparable
    );
    assert_eq!(expect_violation(set, "a get {1} 0-1\n b add 1 2-3").0, Anomaly::Torn);
    assert_eq!(expect_violation(set, "a get {1} 2-3\n b add 1 0-1!").0, Anomaly::AbortedRead);
    assert_eq!(expect_violation(set, "a get {1} 2-3").0, Anomaly::NeverWritten);
    // The second add began after the first completed, but a read contains only the second.
    assert_eq!(expect_violation(set, "a add 1 0-1\n b add 2 2-9\n c get {2} 0-9").1, vec![2, 0, 1]);
    expect_ok(set, "a add 1 0-1\n b add 2 1-9\n c get {2} 0-9");
    expect_ok(set, "a add 1 0-1\n b add 2 0-9?\n c get {1,2} 3-4\n d add 3 0-1?\n c add 4 1-9\n c get {1,2} 9-9");
    expect_ok(set, "a get nil 0-1\n a add 1 1-2\n b get {1,1} 2-2");
}

#[test]
fn violation_is_found_despite_other_removed_or_duplicate_elements() {
    let set = ModelKind::Set;
    assert_eq!(expect_violation(set, "a add 1 0-1\n a add 2 2-3\n a remove 2 4-5\n b get {} 6-7").1, vec![3, 0]);
    assert_eq!(
        expect_violation(
            ModelKind::Queue,
            "a enq 1 0-1\n a enq 2 2-3\n b deq 2 4-5\n b deq 1 6-7\n c enq 3 0-1\n c enq 3 2-3"
        )
        .0,
        Anomaly::OutOfOrder
    );
    let (_, report) = check_and_verify(set, "a add 2 0-1\n a remove 2 2-3\n b get {} 4-5");
    assert_eq!((report.verdict, report.keys[0].premise), (Verdict::Ok, Some("the history contains removals")));
}

#[test]
fn queue_violation_reports_overtaken_and_remaining_elements() {
    let queue = ModelKind::Queue;
    let (anomaly, operations, description) =
        expect_violation(queue, "a enq 1 0-1\n a enq 2 2-3\n b deq 2 4-5\n b deq 1 6-7");
    assert_eq!((anomaly, operations), (Anomaly::OutOfOrder, vec![2, 0, 1, 3]));
    assert_eq!(
        description,
        "b dequeued 2 from key k at 0.000005s, but 1 was enqueued before 2 (a enqueued 1 in key k at 0.000001s; the \
         enqueue of 2 began at 0.000002s) and was not dequeued before 0.000006s"
    );
    assert_eq!(expect_violation(queue, "a enq 1 0-1\n a enq 2 2-3\n b deq 2 4-5").1, vec![2, 0, 1]);
    expect_ok(queue, "a enq 1 0-1\n a enq 2 1-3\n b deq 2 4-5\n b deq 1 6-7");
    expect_ok(queue, "a enq 1 0-1\n a enq 2 2-3\n b deq 2 4-6\n c deq 1 6-7");
    assert_eq!(expect_violation(queue, "a enq 1 0-1\n b deq 1 2-3\n b deq 1 4-5").0, Anomaly::TakenTwice);
    assert_eq!(expect_violation(queue, "a deq 1 0-1\n b enq 1 2-3").0, Anomaly::Torn);
    assert_eq!(expect_violation(queue, "a deq 1 0-1").0, Anomaly::NeverWritten);
    assert_eq!(expect_violation(queue, "a enq 1 0-1!\n b deq 1 2-3").0, Anomaly::AbortedRead);
    assert_eq!(expect_violation(queue, "a enq 1 0-1\n b deq nil 2-3").1, vec![1, 0]);
    assert_eq!(
        expect_violation(queue, "a enq 1 0-1\n a enq 2 2-4\n b deq 1 5-6\n b deq 2 9-9\n c deq nil 3-8").1,
        vec![4, 0, 2, 1, 3]
    );
    expect_ok(queue, "a enq 1 0-1\n a enq 2 2-5\n b deq 1 5-6\n b deq 2 9-9\n c deq nil 3-8");
    expect_ok(
        queue,
        "a deq nil 0-9\n b enq 1 0-1\n b deq 1 2-3\n b enq 2 4-5\n b deq 2 6-7\n c deq nil 3-4\n d enq 3 1-9?",
    );
}

#[test]
fn empty_dequeue_is_refuted_by_long_chain_of_elements() {
    // A chain of hundreds of elements, each enqueued before the previous one is dequeued.
    let mut lines = String::from("z deq nil 5-9000\n");
    for at in 0..1_000 {
        lines.push_str(&format!(
            "a{at} enq {at} {}-{}\n b{at} deq {at} {}-{}\n",
            at * 10,
            at * 10 + 1,
            at * 10 + 12,
            at * 10 + 13
        ));
    }
    let (anomaly, operations, description) = expect_violation(ModelKind::Queue, &lines);
    assert_eq!(anomaly, Anomaly::NotEmpty);
    assert!(operations.len() > 1_000 && description.contains("and 892 more (first: "), "{description}");
    expect_ok(ModelKind::Queue, &lines.replace("b500 deq 500 5012-5013", "b500 deq 500 5011-5013"));
}

#[test]
fn unknown_dequeue_needs_search_only_if_an_element_remains() {
    let queue = ModelKind::Queue;
    expect_ok(queue, "a enq 1 0-1\n b deq 1 2-3\n c deq nil 0-4?\n d deq nil 5-6");
    let (_, report) = check_and_verify(queue, "a enq 1 0-1\n c deq nil 0-4?\n d deq nil 5-6");
    let premise = "a dequeue with an unknown outcome may have taken an element that no other dequeue returned";
    assert_eq!((report.verdict, report.keys[0].premise), (Verdict::Ok, Some(premise)));
}

#[test]
fn lock_violation_reports_the_holder() {
    let lock = ModelKind::Mutex;
    let (anomaly, operations, description) = expect_violation(lock, "a acquire nil 1-2\n b acquire nil 3-4");
    assert_eq!((anomaly, operations), (Anomaly::HeldTwice, vec![1, 0]));
    assert!(
        description.contains("but a held the lock") && description.ends_with("and never released it"),
        "{description}"
    );
    assert_eq!(expect_violation(lock, "a acquire nil 1-2\n b acquire nil 3-4\n a release nil 5-6").1, vec![1, 0, 2]);
    assert_eq!(
        expect_violation(lock, "a acquire nil 0-2\n a release nil 9-9\n b acquire nil 3-6\n b release nil 7-8").1,
        vec![2, 0, 1, 3]
    );
    assert_eq!(expect_violation(lock, "a acquire nil 1-2\n a acquire nil 3-4\n a release nil 5-6").1, vec![1, 0, 2]);
    assert_eq!(expect_violation(lock, "a release nil 3-4").0, Anomaly::NotHeld);
    expect_ok(lock, "a acquire nil 1-2\n a release nil 3-9?\n b acquire nil 3-4\n c acquire nil 0-9?");
    expect_ok(lock, "a acquire nil 0-2\n a release nil 3-9\n b acquire nil 1-4\n b release nil 5-6");
    // Released and acquired at the same instant.
    expect_ok(lock, "a acquire nil 0-2\n a release nil 5-6\n b acquire nil 1-5\n b release nil 7-8");
    // A release with an unknown outcome is harmless when the lock is not held.
    expect_ok(lock, "a acquire nil 1-2\n a release nil 3-4\n a release nil 5-6?");
    let fenced = ModelKind::FencedLock;
    let first = "a acquire 5 1-2\n a release nil 3-4\n";
    expect_ok(fenced, &format!("{first} b acquire 6 5-6"));
    assert_eq!(expect_violation(fenced, &format!("{first} b acquire 5 5-6")).0, Anomaly::TokenBack);
    let (anomaly, _, description) = expect_violation(fenced, &format!("{first} b acquire 4 5-6"));
    assert_eq!(anomaly, Anomaly::TokenBack);
    assert_eq!(description.matches("with token").count(), 2, "{description}");
    assert!(description.contains("b acquired key k with token 4 at"), "{description}");
    expect_ok(fenced, "a acquire 5 0-2\n a release nil 5-6\n b acquire 6 1-5\n b release nil 7-8");
    let later = "b acquire 6 9-10\n b release nil 11-12\n c acquire 7 5-6\n c release nil 7-8";
    assert_eq!(expect_violation(fenced, &format!("{first} {later}")).1, vec![4, 2, 3, 5]);
}

#[test]
fn unordered_queue_delivers_in_any_order_but_at_most_once() {
    let bag = ModelKind::UnorderedQueue;
    expect_ok(bag, "a enq 1 0-1\n a enq 2 2-3\n b deq 2 4-5\n b deq 1 6-7\n c deq nil 7-8");
    assert_eq!(expect_violation(bag, "a enq 1 0-1\n a enq 2 2-3\n b deq 2 4-5\n b deq nil 6-7").1, vec![3, 0]);
    assert_eq!(expect_violation(bag, "a enq 1 0-1\n b deq 1 2-3\n b deq 1 4-5").0, Anomaly::TakenTwice);
}

#[test]
fn counter_violation_reports_the_read_and_its_bounds() {
    let counter = ModelKind::Counter;
    let (anomaly, operations, description) = expect_violation(counter, "a add 5 0-1\n b add 5 2-3\n c get 5 4-5");
    assert_eq!((anomaly, operations), (Anomaly::Sum, vec![2]));
    assert_eq!(
        description,
        "c read key k → 5 at 0.000005s, but at least 10 was added to the initial value 0, so the value must be at \
         least 10"
    );
    assert_eq!(expect_violation(counter, "a add 5 0-1\n b add 3 2-3\n c get 9 4-5").1, vec![2]);
    assert!(expect_violation(counter, "a add 5 0-1\n c get 3 0-9").2.ends_with("is a multiple of 5, and 3 is not"));
    // Each read is possible on its own, but the counter never decreases.
    assert_eq!(expect_violation(counter, "a add 5 0-9\n b add 3 0-9\n c get 5 1-2\n c get 3 3-4").1, vec![2, 3]);
    // The second read must include the increment between the two reads, whatever the first included.
    assert_eq!(
        expect_violation(counter, "x add 1 0-9\n y add 1 0-9\n c get 1 1-2\n a add 1 3-4\n c get 1 5-6").1,
        vec![2, 4]
    );
    expect_ok(counter, "x add 1 0-9\n y add 1 0-9?\n c get 1 1-2\n a add 1 3-4\n c get 3 5-6");
    expect_ok(counter, "a add -2 0-9\n b get -2 1-2\n b get nil 0-0");
}

#[test]
fn counter_with_decrements_stays_within_bounds() {
    let counter = ModelKind::Counter;
    assert_eq!(expect_violation(counter, "a add 5 0-1\n b add -3 0-1\n c get 1 2-3").1, vec![2]);
    assert_eq!(expect_violation(counter, "a add 5 0-1\n b add -3 0-1\n c get 3 2-3").1, vec![2]);
    let (_, report) = check_and_verify(counter, "a add 5 0-1\n b add -3 0-1\n c get 2 2-3");
    assert_eq!((report.verdict, report.keys[0].method), (Verdict::Ok, Method::Search));
    // The lower bound is the largest of all completed reads, not the latest.
    let reads = "x add 5 0-99\n y add 2 0-99\n z add 3 0-99\n a get 10 0-2\n b get 5 0-3\n c get 7 5-6";
    assert_eq!(expect_violation(counter, reads).1, vec![3, 5]);
}

/// Checks a history with the initial value `init`. Returns the verdict, the method and the counterexample.
fn check_with_init(model: ModelKind, init: Value, lines: &str) -> (Verdict, Method, Vec<u32>) {
    let (history, options) = (history(lines), Options { init, ..options(model) });
    let report = check_history(&history, &options);
    assert_eq!(verify(&history, &report.keys[0], &options), Ok(true), "{lines}");
    let counterexample = report.keys[0].violation.as_ref().map_or_default(|found| found.operations.clone());
    (report.verdict, report.keys[0].method, counterexample)
}

#[test]
fn initial_value_is_respected() {
    let ten = || Value::Int(10);
    let counter = ModelKind::Counter;
    assert_eq!(check_with_init(counter, ten(), "a add 5 0-1\n b get 15 2-3"), (Verdict::Ok, Method::Direct, vec![]));
    assert_eq!(
        check_with_init(counter, ten(), "a add 5 0-1\n b get 5 2-3"),
        (Verdict::Violation, Method::Direct, vec![1])
    );
    let (set, one) = (ModelKind::Set, || list(&[1]));
    assert_eq!(check_with_init(set, one(), "a add 2 0-1\n b get {1,2} 2-3"), (Verdict::Ok, Method::Direct, vec![]));
    assert_eq!(
        check_with_init(set, one(), "a add 2 0-1\n b get {2} 2-3"),
        (Verdict::Violation, Method::Direct, vec![1])
    );
    assert_eq!(check_with_init(ModelKind::Queue, one(), "a deq 1 0-1"), (Verdict::Ok, Method::Search, vec![]));
}

#[test]
fn unsupported_operations_are_skipped_or_left_to_search() {
    let searched = |model, lines: &str| {
        let (_, report) = check_and_verify(model, lines);
        assert_eq!(report.keys[0].method, Method::Search, "{lines}");
        report.verdict
    };
    // A read with an unknown result.
    expect_ok(ModelKind::Counter, "a add 5 0-1\n b get any 2-3\n c get 5 4-5");
    expect_ok(ModelKind::Set, "a add 5 0-1\n b get any 2-3\n c get {5} 4-5");
    expect_ok(ModelKind::Queue, "a enq 1 0-1\n b get any 2-3\n c deq 1 4-5");
    // A read at an eventual level, which may be stale.
    expect_ok(ModelKind::Counter, "a add 5 0-1\n b get 0 2-3~\n c get 5 4-5");
    // A read of the whole queue.
    let two = "a enq 1 0-1\n a enq 2 2-3\n";
    assert_eq!(searched(ModelKind::Queue, &format!("{two} b get {{1,2}} 4-5")), Verdict::Ok);
    assert_eq!(searched(ModelKind::Queue, &format!("{two} b get {{2,1}} 4-5")), Verdict::Violation);
    expect_ok(ModelKind::Queue, &format!("{two} b get {{2,1}} 4-5?"));
    // One fencing token is unknown; the known ones must still increase.
    let unknown_token = "a acquire 7 1-2\n a release nil 3-4\n b acquire nil 5-6\n b release nil 7-8\n";
    assert_eq!(searched(ModelKind::FencedLock, &format!("{unknown_token} c acquire 8 9-10")), Verdict::Ok);
    assert_eq!(
        expect_violation(ModelKind::FencedLock, &format!("{unknown_token} c acquire 6 9-10")).0,
        Anomaly::TokenBack
    );
    // If a counter starts at a nonzero value, a nil read is a wrong value.
    let ten = Value::Int(10);
    assert_eq!(check_with_init(ModelKind::Counter, ten, "a add 5 0-1\n b get nil 2-3").0, Verdict::Violation);
}

#[test]
fn aborted_read_requires_failed_add_of_same_element() {
    assert_eq!(expect_violation(ModelKind::Set, "a remove 1 0-1!\n b get {1} 2-3").0, Anomaly::NeverWritten);
    assert_eq!(expect_violation(ModelKind::Set, "a add 2 0-1!\n b get {1} 2-3").0, Anomaly::NeverWritten);
}

#[test]
fn unread_counter_may_exceed_64_bits() {
    let most = i64::MAX;
    expect_ok(ModelKind::Counter, &format!("a add {most} 0-1\n b add {most} 2-3\n c get {most} 0-3"));
    let (_, report) = check_and_verify(ModelKind::Counter, &format!("a add {most} 0-1\n b add 1 2-3"));
    assert_eq!(report.verdict, Verdict::Ok);
}

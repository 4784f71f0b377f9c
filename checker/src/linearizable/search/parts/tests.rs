use super::*;
use crate::model::rules::Rules;
use crate::model::{self, AnyModel};
use crate::options::Budget;
use crate::{FailedCas, History, Kind, ModelKind, Operation, Options, Value};

/// Compiles a history from shorthand, one client per operation: `put 1 0-5`, `get 1 6-7`, `cas 1>2 8-9`, or `maybe 3 0`
/// for a write with an unknown outcome.
fn compile_script(script: &str) -> (Register, Vec<Call>) {
    let mut history = History::new();
    let key = history.key("k");
    for (number, script) in script.split(", ").enumerate() {
        let client = history.client(&format!("c{number}"));
        let [kind, value, times] = script.split(' ').collect::<Vec<&str>>()[..] else { panic!("{script}") };
        let int = |text: &str| Value::Int(text.parse().expect("a number"));
        let (start, end) = times.split_once('-').unwrap_or((times, times));
        let (start, end) = (start.parse().expect("a time"), end.parse().expect("a time"));
        history.push(match (kind, value.split_once('>')) {
            ("put", None) => Operation::new(client, key, Kind::Write, int(value), start, end),
            ("get", None) => Operation::new(client, key, Kind::Read, int(value), start, end),
            ("maybe", None) => Operation::new(client, key, Kind::Write, int(value), start, end).unknown(),
            ("cas", Some((from, to))) => Operation::cas(client, key, int(from), int(to), start, end),
            ("maybe", Some((from, to))) => Operation::cas(client, key, int(from), int(to), start, end).unknown(),
            ("not", None) => Operation::cas(client, key, int(value), int(value), start, end).failed(),
            _ => panic!("{script}"),
        });
    }
    let ids: Vec<u32> = (0..history.len() as u32).collect();
    let rules = Rules { init: Value::Absent, failed_cas: FailedCas::Mismatch, includes_eventual_reads: false };
    let (model, calls) =
        model::compile(&history, &ids, &rules, ModelKind::Register).expect("the history is a valid register history");
    let AnyModel::Register(register) = model else { unreachable!() };
    (register, calls)
}

/// Returns the operation ids of each part.
fn parts(script: &str, calls_min: usize) -> Vec<Vec<u32>> {
    let (register, calls) = compile_script(script);
    let parts = split(&calls, &register, calls_min).unwrap_or_default();
    parts.iter().map(|part| part.calls.iter().map(|call| call.id).collect()).collect()
}

#[test]
fn history_is_split_at_quiescent_points_with_known_value() {
    let none: [&[u32]; 0] = [];
    for (script, expected) in [
        // A sequential history can be split after every operation.
        ("put 1 0-1, get 1 2-3, put 2 4-5, get 2 6-7", &[&[0][..], &[1], &[2], &[3]][..]),
        // Intervals are closed: at 2 the write may still be open.
        ("put 1 0-2, get 1 2-3", &none),
        ("put 1 0-9, get 1 2-3, get 1 4-5", &none),
        // Either write may be the last, until a third begins after both.
        ("put 1 0-2, put 2 1-3, get 2 4-5, put 1 6-7, get 1 8-9", &[&[0, 1, 2, 3], &[4]]),
        ("put 1 0-2, put 2 2-3, get 2 4-5", &none),
        ("put 1 0-1, cas 1>2 2-3, get 2 4-5", &[&[0], &[1], &[2]]),
        // A write that begins first may end last.
        ("put 1 0-9, put 2 1-3, put 1 5-6, get 1 10-11", &none),
    ] {
        assert_eq!(parts(script, 1), expected, "{script}");
    }
    let four = "put 1 0-1, get 1 2-3, put 2 4-5, get 2 6-7";
    assert_eq!(parts(four, 2), [[0, 1], [2, 3]]);
    assert_eq!(parts(four, 3), [&[0, 1, 2][..], &[3]]);
    let (register, calls) = compile_script("put 1 0-1, get 1 2-3, put 2 4-5, get 2 6-7, put 1 8-9, get 1 10-11");
    let clock = Clock::start(Options::deterministic(1_000).budget);
    let is_split = |calls_min| check_in_parts(&calls, &register, &clock, calls_min).is_some();
    assert_eq!([1, 3, 4].map(is_split), [true, true, false], "there must be enough calls for two parts");
}

#[test]
fn unknown_write_merges_parts_that_could_observe_it() {
    let none: [&[u32]; 0] = [];
    for (script, expected) in [
        // No part observes the write, so it is omitted.
        ("put 1 0-1, maybe 9 2, get 1 3-4, put 2 5-6", &[&[0][..], &[2], &[3]][..]),
        // One part observes the write, and the next part has a write of its own.
        ("put 1 0-1, maybe 9 1, get 9 3-4, put 2 5-6, get 2 7-8", &[&[0], &[2, 3, 1], &[4]]),
        // The observed value may persist until a part has a write of its own.
        ("put 1 0-1, maybe 9 1, get 9 3-4, get 1 5-6, put 2 7-8, get 2 9-10", &[&[0], &[2, 3, 4, 1], &[5]]),
        ("put 1 0-1, maybe 9 1, get 9 3-4, get 1 5-6", &[&[0], &[2, 3, 1]]),
        // Two parts observe the write, but it can take effect only once.
        (
            "put 1 0-1, maybe 9 1, get 9 3-4, put 2 5-6, get 9 7-8, put 3 9-10, get 3 11-12",
            &[&[0], &[2, 3, 4, 5, 1], &[6]],
        ),
        // Reads before the write was invoked cannot have observed it.
        ("put 9 0-1, get 9 2-3, put 1 4-5, maybe 9 5, get 9 7-8, put 2 9-10", &[&[0], &[1], &[2], &[4, 5, 3]]),
        ("put 9 0-1, get 9 2-3, maybe 9 2, put 1 4-5, get 1 6-7", &[&[0], &[1, 3, 2], &[4]]),
        // Merged ranges may overlap.
        (
            "maybe 8 0, maybe 9 0, put 1 1-2, get 8 3-4, put 2 5-6, get 9 7-8, put 3 9-10, get 8 11-12, put 4 13-14, put 9 15-16",
            &[&[2], &[3, 4, 5, 6, 7, 8, 0, 1], &[9]],
        ),
        // A failed compare-and-set can observe any value, and a swap can pass a value on.
        ("put 1 0-1, maybe 9 1, not 5 3-4, put 2 5-6", &none),
        ("put 1 0-1, maybe 1>9 1, get 1 3-4, put 2 5-6", &none),
    ] {
        assert_eq!(parts(script, 1), expected, "{script}");
    }
}

/// Returns shorthand for `rounds` sequential write-read pairs.
fn alternating_script(rounds: usize) -> String {
    let round = |round: usize| {
        let (value, start) = (round % 2, 4 * round);
        format!("put {value} {start}-{}, get {value} {}-{}", start + 1, start + 2, start + 3)
    };
    (0..rounds).map(round).collect::<Vec<String>>().join(", ")
}

#[test]
#[ignore = "slow"]
fn parts_share_state_budget_and_concurrent_parts_share_memory() {
    // Six parts of fifty writes; each write is one state.
    let (register, calls) = compile_script(&alternating_script(300));
    let check_with_budget = |states, bytes, threads| {
        let pool = rayon::ThreadPoolBuilder::new().num_threads(threads).build().expect("the thread pool starts");
        let clock = Clock::start(Budget { states, bytes, time: None });
        let found = pool.install(|| check_in_parts(&calls, &register, &clock, 100)).expect("the history can be split");
        let blocked = match found.answer {
            Answer::Ok(order) => {
                assert_eq!(order, (0..600).collect::<Vec<u32>>());
                None
            }
            Answer::Violation(operations) => panic!("{operations:?}"),
            Answer::Unknown(blocked) => Some(blocked.budget),
        };
        (blocked, found.states)
    };
    assert_eq!(check_with_budget(300, 1 << 20, 1), (None, 300));
    assert_eq!(check_with_budget(299, 1 << 20, 1), (Some("states"), 300));
    assert_eq!(check_with_budget(u64::MAX, 1 << 20, 1), (None, 300));
    let needed = (0..)
        .step_by(4)
        .find(|bytes| check_with_budget(300, *bytes, 1).0.is_none())
        .expect("some memory budget is enough for a part");
    assert_eq!(check_with_budget(300, needed - 4, 1).0, Some("memory"));
    assert_eq!(
        (check_with_budget(300, 2 * needed, 2).0, check_with_budget(300, 2 * needed - 4, 2).0),
        (None, Some("memory"))
    );
}

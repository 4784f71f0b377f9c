use std::assert_matches;
use std::time::Duration;

use super::common::{Random, Shape, generate_history, generate_shape, is_linearizable, objects};
use super::scaled::scaled;
use super::*;
use crate::certificate::KeyVerifier;
use crate::{FailedCas, Identity, Kind, Operation, Options, Value};

fn run_engine<const N: usize>(calls: &[Call], model: &AnyModel, deep: bool) -> Answer {
    run_engine_with_budget::<N>(calls, model, deep, Options::deterministic(1_000_000).budget).answer
}

fn run_engine_with_budget<const N: usize>(
    calls: &[Call],
    model: &AnyModel,
    deep: bool,
    budget: Budget,
) -> SearchOutcome {
    let (clock, never) = (Clock::start(budget), AtomicBool::new(false));
    let mut explorer = Explorer::<_, N>::new(calls, Window::new(calls), model.clone(), &clock, &never);
    let answer = if deep { depth::search(&mut explorer) } else { frontier::search(&mut explorer) };
    SearchOutcome { answer, states: explorer.states }
}

fn rules() -> Rules {
    Rules { init: Value::Absent, failed_cas: FailedCas::Mismatch, includes_eventual_reads: false }
}

/// Compiles a single-register history into calls and a model.
fn register(history: &History) -> (Vec<Call>, AnyModel) {
    let ids: Vec<u32> = (0..history.len() as u32).collect();
    let (model, calls) =
        model::compile(history, &ids, &rules(), ModelKind::Register).expect("the history is a valid register history");
    (calls, model)
}

#[test]
fn budget_is_exhausted_one_unit_past_its_limit() {
    let clock = Clock::start(Budget { states: 5, bytes: 100, time: None });
    assert_eq!(
        [clock.exhausted_limit(5, 100), clock.exhausted_limit(6, 100), clock.exhausted_limit(5, 101)],
        [None, Some("states"), Some("memory")]
    );
    let other = clock.with_limits(7, 70);
    assert_eq!(
        [other.exhausted_limit(7, 70), other.exhausted_limit(8, 70), other.exhausted_limit(7, 71)],
        [None, Some("states"), Some("memory")]
    );
    let late = Clock::start(Budget { time: Some(std::time::Duration::ZERO), ..clock.budget });
    assert_eq!([late.exhausted_limit(0, 0), late.with_limits(7, 70).exhausted_limit(0, 0)], [Some("time"); 2]);
}

#[test]
fn only_conclusive_answer_stops_other_engine_and_longer_proven_prefix_wins() {
    let unknown = |proven_until| Answer::Unknown(Blocked { budget: "states", proven_until, window: Vec::new() });
    for (answer, parallel, stops) in [
        (unknown(0), true, false),
        (unknown(0), false, false),
        (Answer::Ok(Vec::new()), true, true),
        (Answer::Ok(Vec::new()), false, false),
        (Answer::Violation(Vec::new()), true, true),
    ] {
        let stop = AtomicBool::new(false);
        stop_if_conclusive(answer, &stop, parallel);
        assert_eq!(stop.into_inner(), stops);
    }
    for (broad, deep) in [(7, 3), (3, 7)] {
        let Answer::Unknown(blocked) = best_answer(unknown(broad), unknown(deep)) else {
            panic!("two unknown results combine to unknown")
        };
        assert_eq!(blocked.proven_until, 7);
    }
}

/// Builds a history with `calls` concurrent operations, followed by two reads that no order explains.
fn contended_history(calls: usize) -> History {
    let mut history = History::new();
    let key = history.key("k");
    for at in 0..calls {
        let client = history.client(&format!("c{at}"));
        let value = Value::Int(at as i64 % 3);
        history.push(match at % 2 {
            0 => Operation::new(client, key, Kind::Write, value, 0, 100),
            _ => Operation::cas(client, key, value, Value::Int((at as i64 + 1) % 3), 0, 100),
        });
    }
    let client = history.client("r");
    for (at, value) in [(200, 0), (202, 1)] {
        history.push(Operation::new(client, key, Kind::Read, Value::Int(value), at, at + 1));
    }
    history
}

/// Checks the history by search only, bypassing any specialized checker for the model.
fn search_only(history: &History, model: ModelKind, states: u64) -> Answer {
    let (ids, options): (Vec<u32>, _) = ((0..history.len() as u32).collect(), Options::deterministic(states));
    let clock = Clock::start(options.budget);
    check_key(history, &ids, &options.rules(), model, false, &clock).expect("the model supports every call").answer
}

#[test]
fn search_supports_at_most_1024_concurrent_calls() {
    let exhausted_limit = |calls| {
        let mut history = History::new();
        let key = history.key("set");
        for at in 0..calls {
            let client = history.client(&format!("c{at}"));
            history.push(Operation::new(client, key, Kind::Add, Value::Int(at), 0, 10));
        }
        let client = history.client("r");
        history.push(Operation::new(client, key, Kind::Read, Value::List(Default::default()), 0, 10));
        // Only test whether the search starts at all.
        match search_only(&history, ModelKind::Set, 10) {
            Answer::Unknown(blocked) => Some(blocked.budget),
            Answer::Ok(_) | Answer::Violation(_) => None,
        }
    };
    for calls in [63, 64, 255, 256] {
        assert_eq!(exhausted_limit(calls), Some("states"), "{calls}");
    }
    assert_eq!(exhausted_limit(1_024), Some("more than 1024 operations open at once"));
}

/// Returns the history restricted to `operations`.
fn sub_history(history: &History, operations: &[u32]) -> History {
    let mut part = History::new();
    part.key("k");
    for mut operation in operations.iter().map(|id| history.operation(*id).clone()) {
        operation.client = part.client(&format!("c{}", operation.client.0));
        part.push(operation);
    }
    part
}

#[test]
fn write_can_be_hidden_by_optional_write() {
    let mut history = History::new();
    let (key, clients) = (history.key("k"), ["u", "w", "r"].map(|name| history.client(name)));
    let mut push = |at: usize, kind, value, start, end| {
        history.push(Operation::new(clients[at], key, kind, Value::Int(value), start, end));
    };
    push(1, Kind::Write, 2, 0, 5);
    push(2, Kind::Read, 1, 2, 3);
    push(2, Kind::Read, 1, 6, 7);
    history.push(Operation::new(clients[0], key, Kind::Write, Value::Int(1), 0, 0).unknown());
    let rules = rules();
    let (model, calls) = model::compile(&history, &[0, 1, 2, 3], &rules, ModelKind::Register)
        .expect("the history is a valid register history");
    for deep in [false, true] {
        let Answer::Ok(order) = run_engine::<1>(&calls, &model, deep) else {
            panic!("expected a linearization: write 2, write 1, then both reads")
        };
        assert_eq!(order, [0, 3, 1, 2]);
    }
}

#[test]
fn write_can_be_hidden_by_write_of_value_that_swap_expects() {
    let mut history = History::new();
    let key = history.key("k");
    let clients = ["swap", "delete", "put", "read"].map(|name| history.client(name));
    history.push(Operation::cas(clients[0], key, Value::Absent, Value::Int(1), 10, 100));
    history.push(Operation::new(clients[1], key, Kind::Write, Value::Absent, 11, 101));
    history.push(Operation::new(clients[2], key, Kind::Write, Value::Int(2), 12, 102));
    history.push(Operation::new(clients[3], key, Kind::Read, Value::Int(1), 110, 120));
    let (calls, model) = register(&history);
    for deep in [false, true] {
        let Answer::Ok(order) = run_engine::<1>(&calls, &model, deep) else {
            panic!("expected a linearization: put, delete, swap, read")
        };
        assert_eq!(order, [2, 1, 0, 3]);
    }
}

#[test]
fn both_engines_and_the_parts_agree_with_brute_force() {
    let rules = rules();
    let (mut split_count, mut violations) = (0, 0);
    let seeds = scaled(600, 6_000);
    for seed in 0..seeds {
        let mut random = Random(seed);
        let mut shape = generate_shape(&mut random);
        if seed % 3 == 0 {
            // High concurrency, with swaps that depend on values written by other calls.
            shape = Shape { cas: true, deletes: true, versions: false, clients: 3 + seed % 4, ..shape };
        }
        let history = generate_history(&mut random, shape);
        let ids: Vec<u32> = (0..history.len() as u32).collect();
        let expected = is_linearizable(&history, FailedCas::Mismatch, false);
        violations += u64::from(!expected);
        let (model, calls) = model::compile(&history, &ids, &rules, ModelKind::Register)
            .expect("the history is a valid register history");
        let AnyModel::Register(register) = &model else { unreachable!() };
        let clock = Clock::start(Options::deterministic(1_000_000).budget);
        let parts = parts::check_in_parts(&calls, register, &clock, 1).map(|found| found.answer);
        split_count += u64::from(parts.is_some());
        let answers = [run_engine::<1>(&calls, &model, false), run_engine::<4>(&calls, &model, true)];
        for (engine, answer) in answers.into_iter().chain(parts).enumerate() {
            match answer {
                Answer::Ok(order) => {
                    assert!(expected, "seed {seed}");
                    let key = KeyVerifier::new(&history, &ids, &rules, ModelKind::Register, Identity::Value);
                    assert_eq!(key.verify_order(&order), Ok(()), "seed {seed}");
                }
                Answer::Violation(operations) => {
                    assert!(!expected, "seed {seed}");
                    let alone = is_linearizable(&sub_history(&history, &operations), FailedCas::Mismatch, false);
                    assert!(!alone, "seed {seed}, engine {engine}: {operations:?}");
                }
                Answer::Unknown(blocked) => panic!("seed {seed} {blocked:?}"),
            }
        }
    }
    assert!(split_count > seeds / 12 && violations > seeds / 20, "{split_count} {violations}");
}

/// Builds a history in which one client writes and reads back `rounds` times, starting at time 1.
fn alternating(rounds: usize) -> History {
    let mut history = History::new();
    let (key, client) = (history.key("k"), history.client("c"));
    for round in 0..rounds as i64 {
        for (kind, start) in [(Kind::Write, 4 * round + 1), (Kind::Read, 4 * round + 3)] {
            history.push(Operation::new(client, key, kind, Value::Int(round % 2), start, start + 1));
        }
    }
    history
}

#[test]
fn long_witness_survives_trail_compaction() {
    let history = alternating(50_000);
    let (calls, model) = register(&history);
    for deep in [false, true] {
        let Answer::Ok(order) = run_engine::<1>(&calls, &model, deep) else {
            panic!("a sequential history is linearizable")
        };
        assert_eq!(order, (0..100_000).collect::<Vec<u32>>());
    }
}

#[test]
fn optional_call_count_can_exceed_u16() {
    let mut history = History::new();
    let (key, client) = (history.key("k"), history.client("c"));
    for at in 0..70_000 {
        history.push(Operation::new(client, key, Kind::Add, Value::Int(1), at, at + 1).unknown());
    }
    for (start, total) in [(80_000, 66_000), (90_000, 70_001)] {
        history.push(Operation::new(client, key, Kind::Read, Value::Int(total), start, start + 1));
    }
    assert_matches!(search_only(&history, ModelKind::Counter, 1_000_000), Answer::Violation(_));
}

#[test]
fn both_engines_report_exhausted_limit_and_proven_prefix() {
    // Each round has one write to linearize. The 256th write ends at the same time as the one before it.
    let mut history = alternating(300);
    let other = history.client("d");
    let (ties, key) = (4 * 254 + 1, history.operation(0).key);
    history.push(Operation::new(other, key, Kind::Write, Value::Int(0), ties, ties + 1));
    let (calls, model) = register(&history);
    let budget = |states, bytes| Budget { states, bytes, time: None };
    for (deep, budget, limit) in [
        (false, budget(255, 100_000), "states"),
        (true, budget(255, 100_000), "states"),
        (false, budget(1_000, 18_500), "memory"),
        (true, budget(1_000, 51_100), "memory"),
    ] {
        let found = run_engine_with_budget::<1>(&calls, &model, deep, budget);
        let Answer::Unknown(blocked) = found.answer else { panic!("expected unknown: 300 writes exceed the budget") };
        assert_eq!(
            (blocked.budget, found.states, blocked.window, blocked.proven_until),
            (limit, 256, vec![600], 1_016)
        );
    }
}

#[test]
fn deadline_and_stop_flag_are_checked_periodically() {
    let (calls, model) = register(&alternating(300));
    let budget = Budget { states: 1_000, bytes: 1 << 20, time: None };
    for deep in [false, true] {
        for (time, stops, limit) in [(Some(Duration::ZERO), false, "time"), (None, true, "another engine was faster")] {
            let (clock, stop) = (Clock::start(Budget { time, ..budget }), AtomicBool::new(stops));
            let mut explorer = Explorer::<_, 1>::new(&calls, Window::new(&calls), model.clone(), &clock, &stop);
            let answer = if deep { depth::search(&mut explorer) } else { frontier::search(&mut explorer) };
            let Answer::Unknown(blocked) = answer else { panic!("expected unknown: 300 writes exceed the budget") };
            assert_eq!((blocked.budget, explorer.states), (limit, 16));
        }
    }
}

/// Returns the number of states an engine explores for these operations, and whether they are linearizable.
fn states(model: ModelKind, operations: &[(Kind, Value, i64, i64)], deep: bool) -> (u64, bool) {
    let mut history = History::new();
    let key = history.key("k");
    for (number, (kind, value, start, end)) in operations.iter().enumerate() {
        let client = history.client(&format!("c{number}"));
        let operation = Operation::new(client, key, *kind, value.clone(), *start, (*end).max(*start));
        history.push(if end < start { operation.unknown() } else { operation });
    }
    let ids: Vec<u32> = (0..history.len() as u32).collect();
    let (model, calls) = model::compile(&history, &ids, &rules(), model).expect("the model supports every call");
    let budget = Budget { states: 4_000, bytes: 1 << 30, time: None };
    let found = run_engine_with_budget::<1>(&calls, &model, deep, budget);
    (found.states, matches!(found.answer, Answer::Ok(_)))
}

#[test]
fn pruning_keeps_state_count_low() {
    let many = |kind, count, end| (0..count).map(move |at| (kind, Value::Int(at % 7), 0, end));
    let after = |kind, value, at| (kind, value, at, at + 1);
    let int = |value| Value::Int(value);
    let text = |text: &str| Value::text(text);
    let letters = |count: u8| (0..count).map(|at| (Kind::Append, text(&char::from(b'a' + at).to_string()), 0, 10));
    let adds = (0..40).map(|at| (Kind::Add, int(1 + at % 2), 0, -1));
    for (what, model, expected, states_max, operations) in [
        (
            "unobserved writes",
            ModelKind::Register,
            true,
            60,
            many(Kind::Write, 30, 10).chain([after(Kind::Read, int(3), 20)]).collect::<Vec<_>>(),
        ),
        (
            "unobserved writes and an impossible read",
            ModelKind::Register,
            false,
            60,
            many(Kind::Write, 30, 10).chain([after(Kind::Read, int(9), 20)]).collect(),
        ),
        (
            "writes with unknown outcome",
            ModelKind::Register,
            true,
            60,
            many(Kind::Write, 30, -1).chain([after(Kind::Read, int(3), 20), after(Kind::Read, int(4), 22)]).collect(),
        ),
        (
            "writes with unknown outcome and an impossible read",
            ModelKind::Register,
            false,
            60,
            many(Kind::Write, 30, -1).chain([after(Kind::Read, int(3), 20), after(Kind::Read, int(9), 22)]).collect(),
        ),
        (
            "repeated writes of the same string",
            ModelKind::Kv,
            false,
            60,
            (0..10).map(|_| (Kind::Write, text("a"), 0, 10)).chain([after(Kind::Read, text("b"), 20)]).collect(),
        ),
        (
            "repeated writes of the same value",
            ModelKind::Register,
            false,
            60,
            (0..10).map(|_| (Kind::Write, int(1), 0, 10)).chain([after(Kind::Read, int(2), 20)]).collect(),
        ),
        (
            "appends whose order a later read determines",
            ModelKind::Kv,
            true,
            60,
            letters(12).chain([after(Kind::Read, text("abcdefghijkl"), 20)]).collect(),
        ),
        (
            "appends and a read that no order produces",
            ModelKind::Kv,
            false,
            60,
            letters(12).chain([after(Kind::Read, text("lkjihgfedcb"), 20)]).collect(),
        ),
        (
            "counter increments with unknown outcome",
            ModelKind::Counter,
            true,
            3_100,
            adds.chain((1..=10).map(|at| after(Kind::Read, int(3 * at), 10 * at))).collect(),
        ),
    ] {
        for deep in [false, true] {
            let (states, is_ok) = states(model, &operations, deep);
            assert!(states <= states_max && is_ok == expected, "{what}, {deep}: {states} {is_ok}");
        }
    }
}

#[test]
#[ignore = "slow"]
fn engine_stops_at_memory_budget() {
    let (calls, model) = register(&contended_history(80));
    let states = |deep, bytes| {
        let found = run_engine_with_budget::<4>(&calls, &model, deep, Budget { states: 400_000, bytes, time: None });
        let Answer::Unknown(blocked) = found.answer else { panic!("expected unknown: the search exceeds its budget") };
        assert_eq!(blocked.budget, "memory");
        found.states
    };
    for deep in [false, true] {
        // Breadth-first holds several configurations per explored state; depth-first holds fewer.
        let (few, many) = if deep { (1_800, 3_000) } else { (600, 1_000) };
        for times in [4, 8, 16] {
            let states = states(deep, (times as usize) << 20);
            assert!((times * few..times * many).contains(&states), "{deep} {times} {states}");
        }
    }
}

#[test]
#[ignore = "slow"]
fn attempts_get_quarter_of_memory_and_engines_split_the_rest() {
    let (calls, model) = register(&contended_history(80));
    let (states, bytes) = (400_000, 48 << 20);
    let alone = |deep, states, bytes| {
        run_engine_with_budget::<4>(&calls, &model, deep, Budget { states, bytes, time: None }).states
    };
    let together = |states, bytes, parallel| {
        let clock = Clock::start(Budget { states, bytes, time: None });
        run(&calls, model.clone(), parallel, &clock).states
    };
    let try_states = attempt_states(calls.len());
    assert_eq!(try_states, 2_000 + 8 * 82);
    let (attempt_bytes, race_bytes) = (bytes / 4, bytes / 8 * 3);
    let tried = alone(false, try_states, attempt_bytes) + alone(true, try_states, attempt_bytes);
    let few = [500, try_states].map(|states| (states, alone(false, states, attempt_bytes)));
    // Two cases: memory runs out first, or states do.
    let memory_halves = alone(false, states, race_bytes) + alone(true, states, race_bytes);
    let half = (60_000 - tried) / 2;
    let state_halves = alone(false, half, race_bytes) + alone(true, half, race_bytes);
    for parallel in [false, true] {
        assert_eq!(together(states, bytes, parallel), tried + memory_halves);
        assert_eq!(together(60_000, bytes, parallel), tried + state_halves);
        // The depth-first attempt gets only the states that the breadth-first attempt leaves.
        let (budget, broad) = (try_states + 500, alone(false, try_states, attempt_bytes));
        assert_eq!(together(budget, bytes, parallel), broad + alone(true, budget - broad, attempt_bytes));
        // A budget no larger than the initial attempt is spent only once.
        assert_eq!(few.map(|(states, _)| (states, together(states, bytes, parallel))), few);
    }
}

#[test]
fn counterexample_excludes_calls_invoked_after_first_illegal_return() {
    let mut history = History::new();
    let key = history.key("k");
    let int = Value::Int;
    let list = |items: &[i64]| Value::List(items.iter().map(|item| int(*item)).collect::<Vec<Value>>().into());
    for (kind, value, start, end) in [
        (Kind::Add, int(1), 0, 1),
        (Kind::Read, list(&[2]), 2, 3),
        (Kind::Add, int(5), 0, 100),
        (Kind::Read, list(&[1]), 0, 100),
        (Kind::Add, int(7), 10, 11),
    ] {
        let client = history.client(&format!("c{start}{end}"));
        history.push(Operation::new(client, key, kind, value, start, end));
    }
    let ids: Vec<u32> = (0..history.len() as u32).collect();
    let (model, calls) =
        model::compile(&history, &ids, &rules(), ModelKind::Set).expect("the history is a valid set history");
    for deep in [false, true] {
        let Answer::Violation(operations) = run_engine::<1>(&calls, &model, deep) else { panic!("2 was never added") };
        assert_eq!(operations, [0, 2, 1]);
    }
}

#[test]
fn depth_first_runs_after_memory_exhaustion_but_not_after_deadline() {
    let (calls, model) = register(&sub_history(&contended_history(60), &(0..60).collect::<Vec<u32>>()));
    let budget = Budget { states: 10_000, bytes: 500_000, time: None };
    assert_matches!(run_engine_with_budget::<1>(&calls, &model, false, budget).answer, Answer::Unknown(_));
    for parallel in [false, true] {
        let search_with_time = |time| run(&calls, model.clone(), parallel, &Clock::start(Budget { time, ..budget }));
        assert_matches!(search_with_time(None).answer, Answer::Ok(_));
        let late = search_with_time(Some(Duration::ZERO));
        assert!(matches!(late.answer, Answer::Unknown(blocked) if blocked.budget == "time") && late.states == 16);
    }
}

#[test]
fn both_engines_agree_with_brute_force_on_every_model() {
    let rules = rules();
    for kind in [ModelKind::Kv, ModelKind::Set, ModelKind::Counter, ModelKind::Queue] {
        for seed in 0..scaled(200, 3_000) {
            let (history, operations) = objects::generate_for_model(&mut Random(seed), kind);
            let expected = objects::is_linearizable(kind, &operations, 0, &objects::Object::default());
            let ids: Vec<u32> = (0..history.len() as u32).collect();
            let (model, calls) = model::compile(&history, &ids, &rules, kind).expect("the model supports every call");
            for deep in [false, true] {
                match run_engine::<1>(&calls, &model, deep) {
                    Answer::Ok(order) => {
                        assert!(expected, "{kind:?} {seed} {deep}");
                        let key = KeyVerifier::new(&history, &ids, &rules, kind, Identity::Value);
                        assert_eq!(key.verify_order(&order), Ok(()), "{kind:?} {seed} {deep}");
                    }
                    Answer::Violation(_) => assert!(!expected, "{kind:?} {seed} {deep}"),
                    Answer::Unknown(blocked) => panic!("{kind:?} {seed} {deep} {blocked:?}"),
                }
            }
        }
    }
}

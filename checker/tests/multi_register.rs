//! Tests the multi-register model against a brute-force oracle.

use crate::common::Random;
use crate::common::allowing_unchecked;
use crate::counts;
use quorate_checker::{
    History, Kind, ModelKind, Operation, Options, Outcome, Value, Verdict, check_history, verify, write_jsonl,
};

fn history_count() -> u64 {
    counts::histories(500, 5_000)
}

/// A micro-operation: the register, the value, and whether it is a write.
type Step = (i64, Option<i64>, bool);

struct Call {
    steps: Vec<Step>,
    times: (i64, i64),
    outcome: Outcome,
}

/// Generates transactions of three clients on two registers with three values. Results are random, so about half of the
/// histories are linearizable.
fn generate(random: &mut Random) -> Vec<Call> {
    let mut idle_from = [0; 3];
    let count = 2 + random.below(4);
    let mut calls = Vec::new();
    for _ in 0..count {
        let client = random.below(3) as usize;
        let begin = idle_from[client] + random.below(4) as i64;
        let end = begin + random.below(5) as i64;
        let outcome = match random.below(10) {
            0 => Outcome::Fail,
            1 | 2 => Outcome::Unknown,
            _ => Outcome::Ok,
        };
        idle_from[client] = if outcome == Outcome::Unknown { 1_000 + end } else { end + 1 };
        let step = |random: &mut Random| {
            let value = random.below(3) as i64;
            (random.below(2) as i64, Some(value).filter(|value| *value > 0), random.chance(60))
        };
        let steps = (0..1 + random.below(3)).map(|_| step(random)).collect();
        calls.push(Call { steps, times: (begin, end), outcome });
    }
    calls
}

fn history(calls: &[Call]) -> History {
    let mut history = History::new();
    let key = history.key("");
    for (at, call) in calls.iter().enumerate() {
        // The client does not matter here: only the times constrain the order.
        let client = history.client(&format!("c{at}"));
        let step = |(register, value, writes): &Step| {
            let name = Value::text(if *writes { "w" } else { "r" });
            Value::list(vec![name, Value::Int(*register), value.map_or(Value::Absent, Value::Int)])
        };
        let value = Value::list(call.steps.iter().map(step).collect());
        let mut operation = Operation::new(client, key, Kind::Txn, value, call.times.0, call.times.1);
        match call.outcome {
            Outcome::Ok => {}
            Outcome::Fail => operation.outcome = Outcome::Fail,
            Outcome::Unknown => operation = operation.unknown(),
        }
        history.push(operation);
    }
    history
}

/// Returns whether the transactions not in `done` can be linearized from the state `registers`.
fn has_order(calls: &[Call], done: u32, registers: [Option<i64>; 2]) -> bool {
    let remaining = || (0..calls.len()).filter(|at| done & 1 << at == 0 && calls[*at].outcome != Outcome::Fail);
    if remaining().all(|at| calls[at].outcome == Outcome::Unknown) {
        return true;
    }
    remaining().any(|next| {
        let call = &calls[next];
        let has_predecessor =
            remaining().any(|other| calls[other].outcome == Outcome::Ok && calls[other].times.1 < call.times.0);
        let mut registers = registers;
        let is_legal = call.steps.iter().all(|(register, value, writes)| {
            let register = &mut registers[*register as usize];
            if *writes {
                *register = *value;
            }
            call.outcome == Outcome::Unknown || *register == *value
        });
        !has_predecessor && is_legal && has_order(calls, done | 1 << next, registers)
    })
}

#[test]
fn verdicts_match_brute_force_and_certificates_verify() {
    let options = Options { model: ModelKind::MultiRegister, certificates: true, ..allowing_unchecked(1_000_000) };
    let mut tally = [0u64; 2];
    for seed in 0..history_count() {
        let calls = generate(&mut Random(seed));
        let history = history(&calls);
        let show = || {
            let mut text = Vec::new();
            write_jsonl(&history, &mut text).expect("writing to a Vec cannot fail");
            format!("seed {seed}\n{}", String::from_utf8_lossy(&text))
        };
        let report = check_history(&history, &options);
        let expected = has_order(&calls, 0, [None; 2]);
        assert_eq!(report.verdict, if expected { Verdict::Ok } else { Verdict::Violation }, "{}", show());
        assert_eq!(verify(&history, &report.keys[0], &options), Ok(true), "{}", show());
        tally[usize::from(expected)] += 1;
    }
    assert!(tally.iter().all(|count| *count > history_count() / 10), "{tally:?}");
}

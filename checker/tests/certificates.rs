//! Tests that the verifier rejects tampered certificates.

use crate::common::{Random, allowing_unchecked, generate_history, generate_shape};
use crate::scaled::scaled;
use quorate_checker::{
    CertificateError, History, KeyReport, Kind, ModelKind, Operation, Options, Value, Verdict, check_history, verify,
};
use std::sync::Arc;

fn options() -> Options {
    Options { certificates: true, ..allowing_unchecked(1_000_000) }
}

fn check_first_key(history: &History) -> KeyReport {
    check_history(history, &options()).keys.remove(0)
}

/// Corrupts a witness and describes the change. Returns `None` if the result is not guaranteed to be invalid.
fn tamper(random: &mut Random, history: &History, witness: &mut Vec<u32>) -> Option<&'static str> {
    let at = random.below(witness.len() as u64) as usize;
    let operation = history.operation(witness[at]);
    match random.below(4) {
        0 => {
            // An operation with an unknown outcome may be omitted, unless it was observed.
            let must_be_there = operation.end() < i64::MAX;
            witness.remove(at);
            must_be_there.then_some("an omitted operation")
        }
        1 => {
            witness.insert(random.below(witness.len() as u64) as usize, witness[at]);
            Some("a duplicated operation")
        }
        2 => {
            witness[at] = history.len() as u32 + random.below(9) as u32;
            Some("a nonexistent operation")
        }
        _ => {
            // Swap two operations that are ordered in real time.
            let other = (0..at).find(|other| history.operation(witness[*other]).end() < operation.invoke)?;
            witness.swap(at, other);
            Some("a real-time order violation")
        }
    }
}

#[test]
fn tampered_witnesses_are_rejected() {
    let (mut rejected, mut seed) = (0, 0);
    while rejected < scaled(1_000, 10_000) {
        seed += 1;
        let mut random = Random(seed);
        let shape = generate_shape(&mut random);
        let history = generate_history(&mut random, shape);
        let mut report = check_first_key(&history);
        let Some(witness) = report.witness.as_mut().filter(|witness| !witness.is_empty()) else { continue };
        let Some(what) = tamper(&mut random, &history, witness) else { continue };
        assert!(verify(&history, &report, &options()).is_err(), "seed {seed}: {what} was accepted");
        rejected += 1;
    }
}

#[test]
fn witness_is_rejected_after_a_result_changes() {
    let (mut rejected, mut seed) = (0, 0);
    while rejected < scaled(300, 3_000) {
        seed += 1;
        let mut random = Random(seed);
        let mut shape = generate_shape(&mut random);
        shape.versions = false;
        let history = generate_history(&mut random, shape);
        let report = check_first_key(&history);
        let read = history
            .operations()
            .iter()
            .position(|operation| operation.kind == Kind::Read && operation.end() < i64::MAX);
        let (Some(_), Some(read)) = (&report.witness, read) else { continue };
        let mut changed = History::new();
        changed.key("k");
        for (at, operation) in history.operations().iter().enumerate() {
            let mut operation = operation.clone();
            operation.client = changed.client(&format!("c{}", operation.client.0));
            if at == read {
                operation.value = Value::text("never written");
            }
            changed.push(operation);
        }
        assert_eq!(verify(&changed, &report, &options()), Err(CertificateError::Illegal(read as u32)), "seed {seed}");
        rejected += 1;
    }
}

#[test]
fn incomplete_counterexample_is_rejected() {
    let (mut rejected, mut seed) = (0, 0);
    while rejected < scaled(200, 2_000) {
        seed += 1;
        let mut random = Random(seed);
        let mut shape = generate_shape(&mut random);
        // Use unique values: a swap to its own expected value is a separate violation if nothing else wrote that value.
        (shape.wrong_results, shape.values) = (30, 0);
        let history = generate_history(&mut random, shape);
        let mut report = check_first_key(&history);
        let Some(violation) = &mut report.violation else { continue };
        // Every required operation in a zone-check counterexample is necessary. Failed operations are included only for
        // context, and may be a violation on their own.
        let has_context_operations = violation.anomaly == quorate_checker::Anomaly::AbortedRead;
        if report.method != quorate_checker::Method::Zones || violation.operations.len() < 2 || has_context_operations {
            continue;
        }
        let needed = |id: &u32| history.operation(*id).outcome == quorate_checker::Outcome::Ok;
        let Some(at) = violation.operations.iter().position(needed) else { continue };
        let removed = violation.operations.remove(at);
        let result = verify(&history, &report, &options());
        assert!(
            result.is_err(),
            "seed {seed}: the counterexample still verifies without operation {removed}: {report:?}"
        );
        rejected += 1;
    }
}

/// Builds a sequential single-key history and checks it under `model`.
fn build_history(model: ModelKind, calls: &[(Kind, Value)]) -> (History, KeyReport, Options) {
    let mut history = History::new();
    let (client, key) = (history.client("c"), history.key("k"));
    for (at, (kind, value)) in calls.iter().enumerate() {
        history.push(Operation::new(client, key, *kind, value.clone(), 10 * at as i64, 10 * at as i64 + 5));
    }
    let options = Options { model, ..options() };
    let report = check_history(&history, &options).keys.remove(0);
    (history, report, options)
}

fn list(items: &[i64]) -> Value {
    Value::List(Arc::new(items.iter().map(|item| Value::Int(*item)).collect()))
}

#[test]
fn each_model_rejects_each_wrong_result() {
    use Kind::{Add, Append, Dequeue, Enqueue, Read, Remove, Write};
    let (absent, one, two) = (Value::Absent, Value::Int(1), Value::Int(2));
    let text = Value::text;
    // Each history is valid. Each wrong result replaces the value at the given index.
    let cases = [
        (
            ModelKind::Kv,
            vec![
                (Read, absent.clone()),
                (Append, text("a")),
                (Append, text("b")),
                (Read, text("ab")),
                (Write, text("c")),
                (Read, text("c")),
            ],
            vec![(0, text("a")), (3, text("a")), (3, absent.clone()), (3, text("ba")), (5, text("abc"))],
        ),
        (
            ModelKind::Set,
            vec![
                (Read, absent.clone()),
                (Add, one.clone()),
                (Read, list(&[1])),
                (Remove, one.clone()),
                (Read, list(&[])),
                (Add, two.clone()),
                (Read, list(&[2])),
            ],
            vec![(0, list(&[1])), (2, list(&[])), (2, absent.clone()), (4, list(&[1])), (6, list(&[1, 2]))],
        ),
        (
            ModelKind::Counter,
            vec![
                (Read, absent.clone()),
                (Add, two.clone()),
                (Read, two.clone()),
                (Add, one.clone()),
                (Read, Value::Int(3)),
            ],
            vec![(0, one.clone()), (2, absent.clone()), (2, one.clone()), (4, two.clone())],
        ),
        (
            ModelKind::Queue,
            vec![
                (Dequeue, absent.clone()),
                (Enqueue, one.clone()),
                (Enqueue, two.clone()),
                (Read, list(&[1, 2])),
                (Dequeue, one.clone()),
                (Dequeue, two.clone()),
                (Dequeue, absent.clone()),
            ],
            vec![(0, one.clone()), (3, list(&[2, 1])), (4, two.clone()), (5, absent.clone()), (6, two.clone())],
        ),
    ];
    for (model, calls, wrong_results) in cases {
        let (history, report, options) = build_history(model, &calls);
        assert_eq!((report.model, report.verdict), (model, Verdict::Ok));
        assert_eq!(verify(&history, &report, &options), Ok(true));
        for (at, wrong_result) in wrong_results {
            let mut wrong = calls.clone();
            wrong[at].1 = wrong_result.clone();
            let (wrong_history, wrong_report, _) = build_history(model, &wrong);
            assert_eq!(wrong_report.verdict, Verdict::Violation, "{model:?} {at} {wrong_result}");
            assert_eq!(verify(&wrong_history, &wrong_report, &options), Ok(true), "{model:?} {at} {wrong_result}");
            // The original witness must not explain the changed results.
            assert_eq!(
                verify(&wrong_history, &report, &options),
                Err(CertificateError::Illegal(at as u32)),
                "{model:?} {wrong_result}"
            );
        }
    }
}

#[test]
fn counterexample_with_foreign_or_duplicate_operation_is_rejected() {
    let mut history = History::new();
    let (a, b, key, other) = (history.client("a"), history.client("b"), history.key("k"), history.key("other"));
    history.push(Operation::new(a, key, Kind::Write, Value::Int(1), 0, 5));
    history.push(Operation::new(b, key, Kind::Read, Value::Absent, 10, 15));
    history.push(Operation::new(a, other, Kind::Read, Value::Int(9), 20, 25));
    let report = check_first_key(&history);
    assert_eq!(verify(&history, &report, &options()), Ok(true));
    for added in [0, 2, 7] {
        let mut wrong = report.clone();
        wrong.violation.as_mut().expect("the stale read is a violation").operations.push(added);
        assert_eq!(verify(&history, &wrong, &options()), Err(CertificateError::Foreign(added)));
    }
}

#[test]
fn queue_counterexample_may_omit_empty_dequeue_but_not_unknown_dequeue() {
    let options = Options { model: ModelKind::Queue, ..options() };
    let build_history = |emptied: Operation| {
        let mut history = History::new();
        let (client, key) = (history.client("c"), history.key("k"));
        history.push(Operation::new(client, key, Kind::Enqueue, Value::Int(1), 2, 3));
        history.push(emptied);
        history.push(Operation::new(client, key, Kind::Dequeue, Value::Absent, 10, 11));
        history
    };
    let mut names = History::new();
    let (client, key) = (names.client("c"), names.key("k"));
    let early = Operation::new(client, key, Kind::Dequeue, Value::Absent, 0, 1);
    // A lost element: enqueued but never dequeued. The early dequeue from the empty queue may be omitted.
    let lost = build_history(early.clone());
    let mut report = check_history(&lost, &options).keys.remove(0);
    report.violation.as_mut().expect("the lost element is a violation").operations = vec![0, 2];
    assert_eq!(verify(&lost, &report, &options), Ok(true));
    // A dequeue with an unknown outcome may have taken the element.
    let taken = build_history(early.unknown());
    assert_eq!(check_history(&taken, &options).verdict, Verdict::Ok);
    assert_eq!(verify(&taken, &report, &options), Err(CertificateError::WriterMissing(1)));
}

#[test]
fn text_cas_succeeds_only_on_expected_value() {
    let options = Options { model: ModelKind::Kv, ..options() };
    let build_history = |expected: &str, failed: bool, read_value: &str| {
        let mut history = History::new();
        let (client, key) = (history.client("c"), history.key("k"));
        history.push(Operation::new(client, key, Kind::Append, Value::text("ab"), 0, 5));
        let swap = Operation::cas(client, key, Value::text(expected), Value::text("x"), 10, 15);
        history.push(if failed { swap.failed() } else { swap });
        history.push(Operation::new(client, key, Kind::Read, Value::text(read_value), 20, 25));
        let report = check_history(&history, &options).keys.remove(0);
        (history, report)
    };
    let (right, wrong) = (build_history("ab", false, "x"), build_history("b", true, "ab"));
    for (history, report) in [&right, &wrong] {
        assert_eq!((report.verdict, verify(history, report, &options)), (Verdict::Ok, Ok(true)));
    }
    for (expected, failed, read_value, rejected) in
        [("a", false, "x", 1), ("ab", false, "ab", 2), ("ab", true, "ab", 1), ("b", true, "x", 2)]
    {
        let (history, report) = build_history(expected, failed, read_value);
        assert_eq!((report.verdict, verify(&history, &report, &options)), (Verdict::Violation, Ok(true)));
        // The witness of the valid history must not explain these results.
        let witness = if failed { &wrong.1 } else { &right.1 };
        assert_eq!(
            verify(&history, witness, &options),
            Err(CertificateError::Illegal(rejected)),
            "{expected} {failed} {read_value}"
        );
    }
}

#[test]
fn counterexample_includes_first_illegal_result_after_lost_state() {
    let options = Options { model: ModelKind::Kv, ..options() };
    let (client, key) = (quorate_checker::ClientId(0), quorate_checker::KeyId(0));
    let text = Value::text;
    let swap = |from| Operation::cas(client, key, text(from), text("x"), 10, 15);
    let read = |read_value, start| Operation::new(client, key, Kind::Read, text(read_value), start, start + 5);
    // No result starts with "ab", so the append leads to the lost state. The counterexample must extend past operations
    // that are legal in that state.
    for (after, needed) in [
        (vec![swap("a")], 2),
        (vec![swap("b").failed(), read("x", 20)], 3),
        (vec![swap("b").failed(), read("x", 12)], 3),
        (vec![swap("b").failed(), swap("a")], 3),
        (vec![swap("b").failed(), swap("c").failed(), read("x", 20), read("x", 30)], 4),
    ] {
        let mut history = History::new();
        let (_, _) = (history.client("c"), history.key("k"));
        history.push(Operation::new(client, key, Kind::Append, text("ab"), 0, 5));
        after.into_iter().for_each(|operation| _ = history.push(operation));
        let report = check_history(&history, &options).keys.remove(0);
        assert_eq!((report.verdict, verify(&history, &report, &options)), (Verdict::Violation, Ok(true)), "{report:?}");
        assert_eq!(report.violation.expect("a violation verdict has a counterexample").operations.len(), needed);
    }
}

#[test]
fn witness_must_not_contain_unsupported_or_failed_operations() {
    let build_history = |kind: Kind, failed: bool| {
        let mut history = History::new();
        let (client, key) = (history.client("c"), history.key("k"));
        history.push(Operation::new(client, key, Kind::Append, Value::text("a"), 0, 5));
        let last = Operation::new(client, key, kind, Value::text("b"), 10, 15);
        history.push(if failed { last.failed() } else { last });
        history
    };
    let options = Options { model: ModelKind::Kv, ..options() };
    let report = |history: &History| check_history(history, &options).keys.remove(0);
    let (both, one) = (report(&build_history(Kind::Append, false)), report(&build_history(Kind::Append, true)));
    assert_eq!((both.witness.as_deref(), one.witness.as_deref()), (Some(&[0, 1][..]), Some(&[0][..])));
    for (kind, failed, witness, result) in [
        (Kind::Append, false, &both, Ok(true)),
        (Kind::Append, false, &one, Err(CertificateError::Missing(1))),
        (Kind::Append, true, &one, Ok(true)),
        (Kind::Append, true, &both, Err(CertificateError::Illegal(1))),
        (Kind::Add, false, &both, Err(CertificateError::Illegal(1))),
    ] {
        assert_eq!(verify(&build_history(kind, failed), witness, &options), result, "{kind:?} {failed}");
    }
}

#[test]
fn counterexample_verification_is_limited_to_64_operations() {
    let mut history = History::new();
    let (client, key) = (history.client("c"), history.key("k"));
    for at in 0..64 {
        history.push(Operation::new(client, key, Kind::Write, Value::Int(at), 10 * at, 10 * at + 5));
    }
    history.push(Operation::new(client, key, Kind::Read, Value::Int(3), 1_000, 1_001));
    let mut report = check_first_key(&history);
    let verify_without = |left_out: &[u32], report: &mut KeyReport| {
        report.violation.as_mut().expect("the stale read is a violation").operations =
            (0..65).filter(|id| !left_out.contains(id)).collect();
        verify(&history, report, &options())
    };
    assert_eq!(verify_without(&[0], &mut report), Ok(true));
    assert_eq!(verify_without(&[], &mut report), Err(CertificateError::TooLarge(65)));
    assert_eq!(verify_without(&[0, 3], &mut report), Err(CertificateError::WriterMissing(3)));
}

#[test]
fn highly_concurrent_counterexample_verifies_without_enumerating_all_orders() {
    // Twenty concurrent read-only operations, whose relative order does not matter.
    let observers_history = |kind: Kind| {
        let mut history = History::new();
        let key = history.key("k");
        for number in 0..20 {
            let client = history.client(&format!("c{number}"));
            history.push(match kind {
                Kind::Cas => Operation::cas(client, key, 7.into(), 8.into(), 0, 100).failed(),
                _ => Operation::new(client, key, Kind::Read, Value::Absent, 0, 100),
            });
        }
        let client = history.client("late");
        history.push(Operation::new(client, key, Kind::Write, 1.into(), 200, 210));
        history.push(Operation::new(client, key, Kind::Read, Value::Absent, 300, 310));
        history
    };
    // Twelve concurrent appends, whose order a read determines.
    let mut texts = History::new();
    let key = texts.key("k");
    for letter in 'a'..='l' {
        let client = texts.client(&letter.to_string());
        texts.push(Operation::new(client, key, Kind::Append, Value::text(&letter.to_string()), 0, 100));
    }
    let client = texts.client("late");
    for (text, start) in [("lkjihgfedcba", 200), ("abcdefghijkl", 300)] {
        texts.push(Operation::new(client, key, Kind::Read, Value::text(text), start, start + 10));
    }
    for (history, model) in [
        (observers_history(Kind::Read), ModelKind::Register),
        (observers_history(Kind::Cas), ModelKind::Register),
        (texts, ModelKind::Kv),
    ] {
        let options = Options { model, ..options() };
        let mut report = check_history(&history, &options).keys.remove(0);
        let violation = report.violation.as_mut().expect("the last read is stale");
        violation.operations = (0..history.len() as u32).collect();
        assert_eq!(verify(&history, &report, &options), Ok(true), "{model:?}");
    }
}

#[test]
fn verification_of_large_texts_has_bounded_memory() {
    // Eight concurrent 64 KiB appends, and a write that may overwrite any of them: thousands of orders.
    let mut history = History::new();
    let key = history.key("k");
    for number in 0..8u8 {
        let client = history.client(&format!("c{number}"));
        let text = Value::bytes(&vec![b'a' + number; 64 << 10]);
        history.push(Operation::new(client, key, Kind::Append, text, 0, 100));
    }
    let client = history.client("late");
    history.push(Operation::new(client, key, Kind::Write, Value::text("w"), 0, 100));
    history.push(Operation::new(client, key, Kind::Read, Value::text("never written"), 200, 210));
    let options = Options { model: ModelKind::Kv, ..options() };
    let mut report = check_history(&history, &options).keys.remove(0);
    report.violation.as_mut().expect("the impossible read is a violation").operations = (0..10).collect();
    assert_eq!(verify(&history, &report, &options), Err(CertificateError::TooLarge(10)));
}

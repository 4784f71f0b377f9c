//! Tests of which operations a counterexample may omit.

use crate::common::{Random, Shape, allowing_unchecked, generate_history, generate_shape};
use crate::scaled::scaled;
use quorate_checker::{
    Anomaly, CertificateError, History, KeyReport, Kind, Operation, Options, Value, Verdict, Violation, check_history,
    minimize, verify,
};

fn options() -> Options {
    Options { certificates: true, ..allowing_unchecked(1_000_000) }
}

fn check_first_key(history: &History) -> KeyReport {
    check_history(history, &options()).keys.remove(0)
}

#[test]
fn no_subset_of_linearizable_history_verifies_as_counterexample() {
    let mut orderable = 0;
    let seeds = scaled(2_000, 40_000);
    for seed in 0..seeds {
        let mut random = Random(seed);
        let shape = Shape { wrong_results: 0, ..generate_shape(&mut random) };
        let history = generate_history(&mut random, shape);
        let report = check_first_key(&history);
        if report.verdict != Verdict::Ok {
            continue;
        }
        let subset: Vec<u32> = (0..history.len() as u32).filter(|_| random.chance(60)).collect();
        match verify_as_counterexample(&history, subset) {
            Err(CertificateError::Orderable) => orderable += 1,
            Err(CertificateError::WriterMissing(_)) => {}
            other => panic!("seed {seed}: {other:?} {report:?}\n{:?}", history.operations()),
        }
    }
    assert!(orderable > seeds / 20, "only {orderable} subsets contained all the writes they depend on");
}

#[test]
fn minimized_counterexample_omits_overwritten_writes() {
    let mut history = History::new();
    let (key, one, two) = (history.key("k"), history.client("one"), history.client("two"));
    let write = |value: i64, from: i64| Operation::new(one, key, Kind::Write, value.into(), from, from + 4);
    for round in 0..30 {
        history.push(write(1 + round % 2, 10 * round));
    }
    // A pending operation cannot explain a result that completed before it began.
    history.push(Operation::cas(two, key, 1.into(), 7.into(), 400, 401).unknown());
    history.push(Operation::new(two, key, Kind::Read, 1.into(), 410, 420));
    history.push(write(1, 430));
    let mut report = check_first_key(&history);
    assert_eq!(report.verdict, Verdict::Violation);
    assert_eq!(
        verify(&history, &report, &options()),
        Ok(true),
        "operations that began after the last result are not required"
    );
    minimize(&history, &mut report, &options());
    let operations = &report.violation.as_ref().expect("the report has a violation").operations;
    assert_eq!(
        *operations,
        vec![28, 29, 31],
        "expected the last write of the value, the write that replaced it, and the late read"
    );
    assert_eq!(verify(&history, &report, &options()), Ok(true));
    // The counterexample needs one write of the value, and the write that replaced it.
    for (left_out, refusal) in [(0, CertificateError::WriterMissing(0)), (1, CertificateError::Orderable)] {
        let mut reduced = report.clone();
        reduced.violation.as_mut().expect("the report has a violation").operations.remove(left_out);
        assert_eq!(verify(&history, &reduced, &options()), Err(refusal));
    }
    // A write that ends at the instant its replacement begins may be ordered after it.
    let with_return_time = |history: &History, at: usize, ret: i64| {
        let mut changed = History::new();
        let (key, client) = (changed.key("k"), changed.client("one"));
        for (number, operation) in history.operations().iter().enumerate() {
            let mut operation = operation.clone();
            (operation.client, operation.key) = (client, key);
            if number == at {
                operation.ret = ret;
            }
            changed.push(operation);
        }
        changed
    };
    assert_eq!(verify(&with_return_time(&history, 26, 289), &report, &options()), Ok(true));
    assert_eq!(
        verify(&with_return_time(&history, 26, 290), &report, &options()),
        Err(CertificateError::WriterMissing(26))
    );
    assert_eq!(verify(&with_return_time(&history, 29, 409), &report, &options()), Ok(true));
    assert!(verify(&with_return_time(&history, 29, 410), &report, &options()).is_err());
}

/// Each case has the operations of one key, the subset offered as a counterexample, and the verifier's expected result.
#[test]
fn real_time_order_decides_which_writes_may_be_omitted() {
    const V: i64 = 1;
    let call = |kind, value: i64, from, until| {
        let mut names = History::new();
        Operation::new(names.client("c"), names.key("k"), kind, value.into(), from, until)
    };
    let write = |value, from, until| call(Kind::Write, value, from, until);
    let read = |value, from, until| call(Kind::Read, value, from, until);
    let swap = |expected: i64, value: i64, from, until| {
        let Operation { client, key, .. } = call(Kind::Cas, value, from, until);
        Operation::cas(client, key, expected.into(), value.into(), from, until)
    };
    let table = [
        (
            "the write that completed last began first; a write that completed before the other began is still \
             overwritten",
            vec![write(V, 0, 10), write(V, 44, 46), write(8, 50, 52), write(9, 40, 60), read(V, 70, 80)],
            vec![0, 2, 3, 4],
            Ok(true),
        ),
        (
            "a read that began earlier and completed later can observe more writes",
            vec![write(V, 0, 10), write(V, 20, 22), write(8, 30, 32), read(V, 29, 90), read(V, 40, 50)],
            vec![0, 2, 3, 4],
            Err(CertificateError::WriterMissing(1)),
        ),
        (
            "the same, with the reads listed in reverse order",
            vec![write(V, 0, 10), write(V, 20, 22), write(8, 30, 32), read(V, 29, 90), read(V, 40, 50)],
            vec![0, 2, 4, 3],
            Err(CertificateError::WriterMissing(1)),
        ),
        (
            "a swap overwrites a value just as a write does",
            vec![write(V, 5, 6), write(V, 0, 21), write(7, 20, 22), swap(7, 8, 30, 32), read(V, 40, 50)],
            vec![0, 2, 3, 4],
            Ok(true),
        ),
        (
            "a failed swap cannot observe a value overwritten before it began",
            vec![write(8, 0, 10), write(V, 20, 22), swap(V, 9, 40, 50).failed()],
            vec![1, 2],
            Ok(true),
        ),
        (
            "a failed swap may observe a value that was not definitely overwritten",
            vec![write(8, 0, 20), write(V, 20, 22), swap(V, 9, 40, 50).failed()],
            vec![1, 2],
            Err(CertificateError::WriterMissing(0)),
        ),
    ];
    for (what, operations, subset, expected) in table {
        let mut history = History::new();
        let (client, key) = (history.client("c"), history.key("k"));
        for operation in operations {
            assert_eq!((operation.client, operation.key), (client, key));
            history.push(operation);
        }
        assert_eq!(verify_as_counterexample(&history, subset), expected, "{what}");
    }
}

#[test]
fn read_of_initial_value_needs_no_write_in_counterexample() {
    let mut history = History::new();
    let (client, key) = (history.client("c"), history.key("k"));
    history.push(Operation::new(client, key, Kind::Write, Value::Absent, 0, 1));
    history.push(Operation::new(client, key, Kind::Write, 8.into(), 10, 20));
    history.push(Operation::new(client, key, Kind::Read, Value::Absent, 30, 40));
    assert_eq!(verify_as_counterexample(&history, vec![1, 2]), Ok(true));
}

/// Returns the verifier's result for `operations` offered as a counterexample.
fn verify_as_counterexample(history: &History, operations: Vec<u32>) -> Result<bool, CertificateError> {
    let mut report = check_first_key(history);
    let (key, anomaly, description) = (report.key, Anomaly::NoOrder, String::new());
    (report.verdict, report.witness) = (Verdict::Violation, None);
    report.violation = Some(Violation { key, anomaly, operations, about: Vec::new(), words: description });
    verify(history, &report, &options())
}

#[test]
fn minimize_leaves_zone_check_counterexample_unchanged() {
    let mut history = History::new();
    let (client, key) = (history.client("c"), history.key("k"));
    history.push(Operation::new(client, key, Kind::Write, 3.into(), 0, 1).failed());
    history.push(Operation::new(client, key, Kind::Read, 3.into(), 2, 3));
    let mut report = check_first_key(&history);
    let before = report.violation.clone().expect("the aborted read is a violation");
    assert_eq!((before.anomaly, before.operations.len()), (Anomaly::AbortedRead, 2));
    minimize(&history, &mut report, &options());
    assert_eq!(report.violation, Some(before));
}

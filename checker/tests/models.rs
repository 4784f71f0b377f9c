//! Tests the text, set, counter and queue models against a brute-force oracle.

use crate::common::Random;
use crate::common::allowing_unchecked;
use crate::common::objects::{Object, generate_for_model, is_linearizable};
use crate::counts;
use quorate_checker::{
    Anomaly, CertificateError, History, Kind, ModelKind, Operation, Options, Value, Verdict, Violation, check_history,
    minimize, verify, write_jsonl,
};

/// Returns the number of histories to generate per model.
fn history_count() -> u64 {
    counts::histories(600, 30_000)
}

#[test]
fn write_that_restores_a_text_hides_earlier_appends() {
    let mut history = History::new();
    let key = history.key("k");
    let mut push = |name: &str, kind, text: &str, from, until| {
        let client = history.client(name);
        history.push(Operation::new(client, key, kind, Value::text(text), from, until));
    };
    push("a", Kind::Append, "1.", 1, 1);
    push("b", Kind::Append, "2.", 2, 3);
    // This append is never observed: it precedes the write that restores the earlier text.
    push("c", Kind::Append, "3.", 2, 4);
    push("a", Kind::Write, "1.", 2, 4);
    push("d", Kind::Read, "1.2.", 6, 8);
    let options = Options { certificates: true, ..allowing_unchecked(1_000) };
    for unknown in [false, true] {
        let mut changed = history.clone();
        if unknown {
            changed = History::new();
            for (at, operation) in history.operations().iter().enumerate() {
                changed.client(history.client_name(operation.client));
                changed.key("k");
                changed.push(if at == 3 { operation.clone().unknown() } else { operation.clone() });
            }
        }
        let report = check_history(&changed, &options);
        assert_eq!(report.verdict, Verdict::Ok, "the write's outcome is unknown: {unknown}");
        assert_eq!(verify(&changed, &report.keys[0], &options), Ok(true));
    }
}

#[test]
fn every_model_agrees_with_brute_force_and_only_valid_certificates_verify() {
    for model in [ModelKind::Kv, ModelKind::Set, ModelKind::Counter, ModelKind::Queue] {
        let (mut violations, mut orderable) = (0, 0);
        for seed in 0..history_count() {
            let mut random = Random(seed);
            let (history, calls) = generate_for_model(&mut random, model);
            let expected = is_linearizable(model, &calls, 0, &Object::default());
            let options = Options { model, certificates: true, ..allowing_unchecked(100_000) };
            let mut report = check_history(&history, &options);
            let show = || {
                let mut text = Vec::new();
                write_jsonl(&history, &mut text).expect("writing to a Vec cannot fail");
                format!("{model:?} seed {seed} {:?}\n{}", report.keys.first(), String::from_utf8_lossy(&text))
            };
            assert_eq!(report.verdict, if expected { Verdict::Ok } else { Verdict::Violation }, "{}", show());
            let Some(key) = report.keys.first() else { continue };
            assert_eq!(verify(&history, key, &options), Ok(true), "{}", show());
            if expected {
                let operations = (0..history.len() as u32).filter(|_| random.chance(70)).collect();
                let (key, anomaly, description) = (key.key, Anomaly::NoOrder, String::new());
                let mut forged = report.keys[0].clone();
                (forged.verdict, forged.witness) = (Verdict::Violation, None);
                forged.violation = Some(Violation { key, anomaly, operations, about: Vec::new(), words: description });
                let refusal = verify(&history, &forged, &options)
                    .expect_err("no subset of a linearizable history is a counterexample");
                orderable += usize::from(refusal == CertificateError::Orderable);
            } else {
                violations += 1;
                let before = key.violation.clone().expect("the report has a violation").operations.len();
                minimize(&history, &mut report.keys[0], &options);
                let after = report.keys[0].violation.clone().expect("the report has a violation").operations.len();
                assert!(after <= before);
                assert_eq!(
                    verify(&history, &report.keys[0], &options),
                    Ok(true),
                    "the minimized counterexample must verify"
                );
            }
        }
        let least = history_count() / 300;
        assert!(violations > least, "{model:?}: {violations} violations");
        assert!(
            orderable as u64 > least,
            "{model:?}: only {orderable} subsets contained all the writes they depend on"
        );
    }
}

#[test]
fn model_is_inferred_from_operations() {
    let (int, list) = (Value::Int(1), Value::List(vec![Value::Int(1)].into()));
    let table = [
        ("read and write", vec![(Kind::Write, int.clone()), (Kind::Read, int.clone())], ModelKind::Register),
        ("read and write of lists", vec![(Kind::Write, list.clone()), (Kind::Read, list.clone())], ModelKind::Register),
        ("append", vec![(Kind::Write, int.clone()), (Kind::Append, int.clone())], ModelKind::Kv),
        ("add, with numbers read", vec![(Kind::Add, int.clone()), (Kind::Read, int.clone())], ModelKind::Counter),
        ("add, without reads", vec![(Kind::Add, int.clone())], ModelKind::Counter),
        ("add, with lists read", vec![(Kind::Add, int.clone()), (Kind::Read, list.clone())], ModelKind::Set),
        ("add of a list", vec![(Kind::Add, list)], ModelKind::Set),
        ("only reads of lists", vec![(Kind::Read, Value::List(Vec::new().into()))], ModelKind::Set),
        ("remove", vec![(Kind::Remove, int.clone())], ModelKind::Set),
        ("enqueue", vec![(Kind::Enqueue, int.clone())], ModelKind::Queue),
        ("dequeue", vec![(Kind::Dequeue, int.clone())], ModelKind::Queue),
        ("drain", vec![(Kind::Enqueue, int.clone()), (Kind::Drain, Value::Absent)], ModelKind::TotalQueue),
        ("acquire and release", vec![(Kind::Acquire, Value::Absent), (Kind::Release, Value::Absent)], ModelKind::Mutex),
        ("acquire with a token", vec![(Kind::Acquire, int)], ModelKind::FencedLock),
    ];
    for (what, calls, model) in table {
        let mut history = History::new();
        let (client, key) = (history.client("c"), history.key("k"));
        for (at, (kind, value)) in calls.into_iter().enumerate() {
            history.push(Operation::new(client, key, kind, value, at as i64 * 2, at as i64 * 2 + 1));
        }
        let report = check_history(&history, &allowing_unchecked(1_000));
        assert_eq!(report.keys[0].model, model, "{what}");
    }
}

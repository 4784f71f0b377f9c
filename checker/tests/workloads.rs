//! Tests of the workload checkers, including a comparison of `set-full` with its element-by-element definition.

use std::sync::Arc;

use crate::common::Random;
use crate::common::allowing_unchecked;
use crate::counts;
use crate::inputs::expect;
use quorate_checker::{
    Anomaly, History, Kind, ModelKind, Operation, Options, Outcome, Report, Value, Verdict, check_history, read,
    read_edn_value, verify, write_jsonl,
};

fn history_count() -> u64 {
    counts::histories(3_000, 30_000)
}

fn options(model: ModelKind, strict: bool) -> Options {
    Options { model, strict, ..allowing_unchecked(1_000) }
}

fn ints(items: &[i64]) -> Value {
    Value::List(Arc::new(items.iter().map(|item| Value::Int(*item)).collect()))
}

/// Builds a single-key history with one client per operation.
fn history(calls: &[(Kind, Value, i64, i64, Outcome)]) -> History {
    let mut history = History::new();
    let key = history.key("k");
    for (at, (kind, value, from, until, outcome)) in calls.iter().enumerate() {
        let client = history.client(&format!("c{at}"));
        let operation = Operation::new(client, key, *kind, value.clone(), *from, *until);
        history.push(match outcome {
            Outcome::Ok => operation,
            Outcome::Fail => operation.failed(),
            Outcome::Unknown => operation.unknown(),
        });
    }
    history
}

fn add(value: i64, from: i64, until: i64) -> (Kind, Value, i64, i64, Outcome) {
    (Kind::Add, Value::Int(value), from, until, Outcome::Ok)
}

fn get(items: &[i64], from: i64, until: i64) -> (Kind, Value, i64, i64, Outcome) {
    (Kind::Read, ints(items), from, until, Outcome::Ok)
}

fn unknown(call: (Kind, Value, i64, i64, Outcome)) -> (Kind, Value, i64, i64, Outcome) {
    (call.0, call.1, call.2, call.3, Outcome::Unknown)
}

/// Checks the history and verifies any counterexample.
fn check_and_verify(history: &History, options: &Options) -> Report {
    let report = check_history(history, options);
    for key in &report.keys {
        let is_violation = key.verdict == Verdict::Violation;
        assert_eq!(verify(history, key, options), Ok(is_violation), "{key:?}");
    }
    report
}

fn set_full(calls: &[(Kind, Value, i64, i64, Outcome)], strict: bool) -> (Verdict, Option<(Anomaly, Vec<u32>)>) {
    let report = check_and_verify(&history(calls), &options(ModelKind::SetFull, strict));
    (report.verdict, report.violations().next().map(|found| (found.anomaly, found.operations.clone())))
}

#[test]
fn set_full_reports_lost_elements_and_stale_ones_only_if_strict() {
    let ok = (Verdict::Ok, None);
    let violation = |anomaly, operations: &[u32]| (Verdict::Violation, Some((anomaly, operations.to_vec())));
    assert_eq!(set_full(&[add(1, 0, 1), get(&[1], 2, 3)], true), ok);
    assert_eq!(set_full(&[add(1, 0, 1), add(2, 0, 1), get(&[2], 2, 3)], false), violation(Anomaly::Lost, &[2, 0]));
    // A read that began before the add completed need not contain the element.
    assert_eq!(set_full(&[add(1, 0, 2), add(2, 0, 1), get(&[2], 2, 3)], false), ok);
    let stale = [add(1, 0, 1), get(&[], 2, 3), get(&[1], 4, 5)];
    assert_eq!(set_full(&stale, false), ok);
    assert_eq!(set_full(&stale, true), violation(Anomaly::Stale, &[1, 0, 2]));
    // An unacknowledged add becomes known only when it is observed.
    assert_eq!(set_full(&[unknown(add(1, 0, 1)), add(2, 0, 1), get(&[2], 4, 5)], false), ok);
    let seen = [unknown(add(1, 0, 1)), add(2, 0, 1), get(&[1, 2], 2, 3), get(&[2], 4, 5)];
    assert_eq!(set_full(&seen, false), violation(Anomaly::Lost, &[3, 0, 2]));
    assert_eq!(set_full(&[add(1, 0, 1), get(&[1, 1], 2, 3)], false), violation(Anomaly::ShownTwice, &[1]));
    assert_eq!(set_full(&[add(1, 0, 1), get(&[1, 7], 2, 3)], false), violation(Anomaly::NeverWritten, &[1]));
    let mut failed = add(7, 0, 1);
    failed.4 = Outcome::Fail;
    let observed = [add(1, 0, 1), add(2, 0, 1), failed, get(&[1, 7], 2, 3)];
    assert_eq!(set_full(&observed, false), violation(Anomaly::AbortedRead, &[3, 2]));
    // No element is stable, so the verdict is unknown.
    assert_eq!(set_full(&[add(1, 0, 1)], false), (Verdict::Unknown, None));
    assert_eq!(set_full(&[get(&[], 0, 1)], false), (Verdict::Unknown, None));
}

#[test]
fn set_full_notes_longest_stale_element_and_reports_the_earliest() {
    let calls = [add(1, 0, 1), add(2, 4, 5), get(&[], 6, 7), get(&[2], 8, 9), get(&[1, 2], 10, 11)];
    let report = check_and_verify(&history(&calls), &options(ModelKind::SetFull, true));
    assert_eq!(report.keys[0].told[1], "longest stale time: 0.000007s, for element 1");
    assert_eq!(report.violations().next().map(|found| found.operations.clone()), Some(vec![3, 0, 4]));
    // An initial element has no add in the counterexample.
    let options = Options { init: ints(&[5]), ..options(ModelKind::SetFull, false) };
    let report = check_and_verify(&history(&[add(1, 0, 1), get(&[1], 2, 3)]), &options);
    assert_eq!(report.violations().next().map(|found| found.operations.clone()), Some(vec![1]));
}

/// Computes the `set-full` verdict directly from the definition, element by element.
fn by_definition(calls: &[(Kind, Value, i64, i64, Outcome)], strict: bool) -> Verdict {
    let reads: Vec<_> = {
        let mut reads: Vec<_> = calls.iter().filter(|call| call.0 == Kind::Read).collect();
        reads.sort_by_key(|call| call.2);
        reads
    };
    let occurrences = |read: &(Kind, Value, i64, i64, Outcome), item: &Value| {
        read.1.items().unwrap_or_default().iter().filter(|other| *other == item).count()
    };
    let adds = |item: &Value| {
        let item = item.clone();
        calls.iter().filter(move |call| call.0 == Kind::Add && call.1 == item)
    };
    let (mut stable, mut is_violated) = (0, false);
    for read in &reads {
        for item in read.1.items().unwrap_or_default() {
            is_violated |= occurrences(read, item) > 1 || !adds(item).any(|add| add.4 != Outcome::Fail);
        }
    }
    for item in (0..9).map(Value::Int) {
        let acknowledged = adds(&item).filter(|add| add.4 == Outcome::Ok).map(|add| add.3);
        let seen = reads.iter().filter(|read| occurrences(read, &item) > 0).map(|read| read.3);
        let known = acknowledged.chain(seen).min();
        let present = reads.iter().rposition(|read| occurrences(read, &item) > 0);
        let absent = reads.iter().rposition(|read| occurrences(read, &item) == 0);
        let missed = known.is_some_and(|known| absent.is_some_and(|at| reads[at].2 > known));
        stable += usize::from(present.is_some() && present > absent);
        is_violated |= missed && (present <= absent || strict);
    }
    match (is_violated, stable) {
        (true, _) => Verdict::Violation,
        (false, 0) => Verdict::Unknown,
        (false, _) => Verdict::Ok,
    }
}

#[test]
fn set_full_agrees_with_its_definition() {
    let mut count = [0u64; 3];
    for seed in 0..history_count() {
        let mut random = Random(seed ^ 0x5e7f);
        let mut calls = Vec::new();
        let corrupt_percent = [0, 3, 20][random.below(3) as usize];
        for at in 0..2 + random.below(8) as i64 {
            let (from, length) = (at * 2 + random.below(3) as i64, random.below(5) as i64);
            let value = if random.chance(10) { random.below(5) as i64 } else { at };
            let observed: Vec<i64> = (0..at)
                .filter(|item| {
                    random.chance(90)
                        && calls.iter().any(|call: &(Kind, Value, i64, i64, Outcome)| {
                            call.0 == Kind::Add && call.1 == Value::Int(*item)
                        })
                })
                .collect();
            let mut call =
                if random.chance(50) { add(value, from, from + length) } else { get(&observed, from, from + length) };
            if call.0 == Kind::Read && random.chance(corrupt_percent) {
                call.1 = ints(&[observed, vec![random.below(9) as i64]].concat());
            }
            call.4 = match random.below(10) {
                0 if call.0 == Kind::Add => Outcome::Fail,
                1 | 2 if call.0 == Kind::Add => Outcome::Unknown,
                _ => Outcome::Ok,
            };
            calls.push(call);
        }
        // The definition does not order reads that begin at the same time, so remove the ties.
        calls.sort_by_key(|call| call.2);
        calls.dedup_by_key(|call| call.2);
        for strict in [false, true] {
            let expected = by_definition(&calls, strict);
            assert_eq!(set_full(&calls, strict).0, expected, "seed {seed} strict {strict}\n{calls:#?}");
            count[expected as usize] += 1;
        }
    }
    assert!(count.iter().all(|count| *count > history_count() / 20), "{count:?}");
}

#[test]
fn duplicate_id_is_a_violation() {
    let id = |text: &str, at| (Kind::Generate, Value::text(text), at, at + 1, Outcome::Ok);
    let lost = (Kind::Generate, Value::Absent, 4, 5, Outcome::Unknown);
    let report = check_and_verify(&history(&[id("a", 0), id("b", 2), lost.clone(), lost]), &allowing_unchecked(10));
    assert_eq!((report.verdict, report.keys[0].model), (Verdict::Ok, ModelKind::UniqueIds));
    assert_eq!(report.keys[0].told, ["2 ids generated, all unique", "not checked: the order of the ids"]);
    let report = check_and_verify(&history(&[id("a", 0), id("b", 2), id("a", 2)]), &allowing_unchecked(10));
    let violation = report.violations().next().expect("the report has a violation");
    assert_eq!((violation.anomaly, &violation.operations[..]), (Anomaly::GivenTwice, &[0, 2][..]));
}

fn list(items: Vec<Value>) -> Value {
    Value::list(items)
}

/// Builds a send in Jepsen's format: `[[:send log [offset message]]]`.
fn send(message: &str, offset: Option<i64>, from: i64, until: i64) -> (Kind, Value, i64, i64, Outcome) {
    let message = Value::text(message);
    let placed = offset.map_or(message.clone(), |offset| list(vec![Value::Int(offset), message]));
    let value = list(vec![list(vec![Value::token(":send"), Value::text("log"), placed])]);
    (Kind::Send, value, from, until, if offset.is_some() { Outcome::Ok } else { Outcome::Unknown })
}

fn poll(messages: &[(i64, &str)], from: i64, until: i64) -> (Kind, Value, i64, i64, Outcome) {
    let messages = messages.iter().map(|(at, message)| list(vec![Value::Int(*at), Value::text(message)])).collect();
    let logs = Value::map(vec![(Value::text("log"), list(messages))]).expect("the map has a single key");
    (Kind::Poll, list(vec![list(vec![Value::token(":poll"), logs])]), from, until, Outcome::Ok)
}

#[test]
fn log_must_keep_every_message_once_and_in_order() {
    let found = |calls: &[(Kind, Value, i64, i64, Outcome)]| {
        let report = check_and_verify(&history(calls), &allowing_unchecked(10));
        assert_eq!(report.keys[0].model, ModelKind::Kafka);
        report.violations().next().map(|found| (found.anomaly, found.operations.clone()))
    };
    let (a, b, c) = (send("a", Some(0), 0, 1), send("b", Some(1), 2, 3), send("c", Some(5), 2, 3));
    assert_eq!(found(&[a.clone(), b.clone(), c.clone(), poll(&[(0, "a"), (1, "b"), (5, "c")], 4, 5)]), None);
    // The last message is unseen only if a poll began after its send.
    assert_eq!(found(&[a.clone(), b.clone(), poll(&[(0, "a")], 3, 5)]), None);
    assert_eq!(found(&[a.clone(), b.clone(), poll(&[(0, "a")], 4, 5)]), Some((Anomaly::Lost, vec![1, 2])));
    assert_eq!(found(&[a.clone(), b.clone(), poll(&[(1, "b")], 4, 5)]), Some((Anomaly::Lost, vec![0, 2])));
    let holes = [a.clone(), b.clone(), c.clone(), poll(&[(0, "a"), (5, "c")], 4, 5)];
    assert_eq!(found(&holes), Some((Anomaly::Missing, vec![3, 1])));
    assert_eq!(found(&[a.clone(), b.clone(), poll(&[(1, "b"), (0, "a")], 4, 5)]), Some((Anomaly::OutOfOrder, vec![2])));
    let later = send("d", Some(3), 4, 5);
    assert_eq!(found(&[c.clone(), later]), Some((Anomaly::OutOfOrder, vec![0, 1])));
    assert_eq!(found(&[a.clone(), send("b", Some(0), 2, 3)]), Some((Anomaly::OffsetTwice, vec![0, 1])));
    assert_eq!(found(&[a.clone(), poll(&[(0, "a"), (4, "a")], 2, 3)]), Some((Anomaly::Duplicate, vec![0, 1])));
    assert_eq!(found(&[a.clone(), poll(&[(0, "a"), (1, "z")], 2, 3)]), Some((Anomaly::NeverWritten, vec![1])));
    let mut failed = send("z", None, 0, 1);
    failed.4 = Outcome::Fail;
    assert_eq!(found(&[failed, poll(&[(1, "z")], 2, 3)]), Some((Anomaly::AbortedRead, vec![1, 0])));
    // A message sent twice may appear at two offsets.
    assert_eq!(found(&[a.clone(), send("a", None, 0, 1), poll(&[(0, "a"), (1, "a")], 2, 3)]), None);
    // But if no poll returns it, it is lost.
    let twice = [a.clone(), send("a", Some(1), 0, 1), c.clone(), poll(&[(5, "c")], 4, 5)];
    assert_eq!(found(&twice), Some((Anomaly::Lost, vec![0, 3])));
    // The poll that got furthest determines which unpolled messages are lost.
    let two_polls = [a.clone(), b.clone(), c.clone(), poll(&[(5, "c")], 4, 5), poll(&[(0, "a")], 4, 5)];
    assert_eq!(found(&two_polls), Some((Anomaly::Lost, vec![1, 3])));
    assert_eq!(found(&[a.clone(), poll(&[(0, "a"), (0, "a")], 2, 3)]), Some((Anomaly::OutOfOrder, vec![1])));
    // Among sends with higher offsets, the first to complete counts. It must be in the same log and complete strictly
    // earlier.
    let slow = send("s", Some(9), 0, 100);
    assert_eq!(found(&[slow, c.clone(), send("d", Some(3), 4, 5)]), Some((Anomaly::OutOfOrder, vec![1, 2])));
    let slow = send("s", Some(4), 0, 100);
    assert_eq!(found(&[slow, c.clone(), send("d", Some(3), 4, 5)]), Some((Anomaly::OutOfOrder, vec![1, 2])));
    assert_eq!(found(&[c.clone(), send("d", Some(3), 3, 5)]), None);
    let mut other_log = send("d", Some(3), 4, 5);
    other_log.1 = list(vec![list(vec![
        Value::token(":send"),
        Value::text("another"),
        list(vec![Value::Int(3), Value::text("d")]),
    ])]);
    assert_eq!(found(&[c.clone(), other_log]), None);
    // An equal message in another log does not stand for a lost or unsent one.
    let elsewhere = |kind, value| (kind, read_edn_value(value).expect("the value is valid EDN"), 0, 1, Outcome::Ok);
    let sent = elsewhere(Kind::Send, r#"[[:send "another" [0 "a"]]]"#);
    let polled = elsewhere(Kind::Poll, r#"[[:poll {"another" [[0 "a"]]}]]"#);
    assert_eq!(found(&[a, b, poll(&[(1, "b")], 4, 5), sent.clone(), polled]), Some((Anomaly::Lost, vec![0, 2])));
    assert_eq!(found(&[sent, poll(&[(0, "a")], 4, 5)]), Some((Anomaly::NeverWritten, vec![1])));
    // A polled send with an unknown outcome also took effect after it began.
    let late = [c, send("u", None, 4, 5), poll(&[(3, "u")], 6, 7)];
    assert_eq!(found(&late), Some((Anomaly::OutOfOrder, vec![0, 1, 2])));
    // A send with an unknown outcome gets its offset from the poll that returned it.
    assert_eq!(found(&[send("u", None, 0, 1), send("v", Some(1), 0, 1), poll(&[(0, "u"), (1, "v")], 2, 3)]), None);
}

/// A send or a poll of one log: its client, interval, outcome and messages with their offsets.
struct LogCall {
    kind: Kind,
    client: u64,
    span: (i64, i64),
    outcome: Outcome,
    messages: Vec<(i64, i64)>,
}

/// Decides the `kafka` check by comparing all pairs of operations. Every send has its own message.
fn log_verdict(calls: &[LogCall]) -> Verdict {
    let ok = |kind| calls.iter().filter(move |call: &&LogCall| call.kind == kind && call.outcome == Outcome::Ok);
    let known: Vec<(i64, i64)> = ok(Kind::Send).chain(ok(Kind::Poll)).flat_map(|call| call.messages.clone()).collect();
    let polled: Vec<(i64, i64)> = ok(Kind::Poll).flat_map(|poll| poll.messages.clone()).collect();
    let send_of = |message: i64| {
        calls
            .iter()
            .find(|send| send.kind == Kind::Send && send.outcome != Outcome::Fail && send.messages[0].1 == message)
    };
    let is_one_to_one = known.iter().all(|a| known.iter().all(|b| (a.0 == b.0) == (a.1 == b.1)));
    let was_sent = ok(Kind::Poll)
        .all(|poll| poll.messages.iter().all(|one| send_of(one.1).is_some_and(|send| send.span.0 <= poll.span.1)));
    let precedes = |a: i64, b: i64| {
        send_of(a).zip(send_of(b)).is_some_and(|(a, b)| {
            a.outcome == Outcome::Ok && (a.span.1 < b.span.0 || a.client == b.client && a.span.1 == b.span.0)
        })
    };
    let follows_real_time = known.iter().all(|a| known.iter().all(|b| !precedes(a.1, b.1) || a.0 < b.0));
    let is_complete = known.iter().all(|one| polled.contains(one) || polled.iter().all(|other| other.0 < one.0));
    let is_continuous = calls.iter().all(|of| {
        let polls: Vec<&LogCall> = calls
            .iter()
            .filter(|poll| poll.kind == Kind::Poll && poll.client == of.client && poll.outcome != Outcome::Fail)
            .collect();
        polls.split(|poll| poll.outcome != Outcome::Ok).all(|run| {
            let offsets: Vec<i64> = run.iter().flat_map(|poll| &poll.messages).map(|one| one.0).collect();
            offsets.array_windows().all(|&[a, b]| a < b && !known.iter().any(|one| a < one.0 && one.0 < b))
        })
    });
    let unseen = || ok(Kind::Send).filter(|send| !polled.contains(&send.messages[0]));
    let is_delivered = unseen().all(|send| ok(Kind::Poll).all(|poll| poll.span.0 <= send.span.1));
    match is_one_to_one && was_sent && follows_real_time && is_complete && is_continuous && is_delivered {
        false => Verdict::Violation,
        true if unseen().next().is_some() => Verdict::Unknown,
        true => Verdict::Ok,
    }
}

/// Generates a correct run of a log with sparse offsets, in which some polls begin too early or too late.
fn generate_log_calls(random: &mut Random) -> Vec<LogCall> {
    let (mut calls, mut now, mut positions) = (Vec::new(), [0i64; 2], [0usize; 2]);
    let mut sent = 0;
    for step in 0..2 + random.below(7) as i64 {
        let client = random.below(2);
        let start = now[client as usize].max(step);
        now[client as usize] = start + 1 + random.below(2) as i64;
        let outcome = match random.below(12) {
            0 => Outcome::Fail,
            1 => Outcome::Unknown,
            _ => Outcome::Ok,
        };
        let (kind, numbers) = if random.chance(50) {
            sent += 1;
            (Kind::Send, sent - 1..sent)
        } else {
            let position = &mut positions[client as usize];
            let first = if random.chance(20) { random.below(3) as usize } else { *position };
            *position = (first + 1 + random.below(2) as usize).min(sent + usize::from(random.chance(10)));
            (Kind::Poll, first..*position)
        };
        let mut offset = |number: usize| if random.chance(4) { random.below(6) as i64 } else { number as i64 * 2 };
        let messages = numbers.map(|number| (offset(number), number as i64)).collect();
        calls.push(LogCall { kind, client, span: (start, now[client as usize]), outcome, messages });
    }
    calls
}

#[test]
fn kafka_agrees_with_its_definition() {
    let mut count = [0u64; 3];
    for seed in 0..history_count() / 5 {
        let calls = generate_log_calls(&mut Random(seed));
        let mut history = History::new();
        for call in &calls {
            let (client, key) = (history.client(&call.client.to_string()), history.key("log"));
            let value = match call.kind {
                Kind::Send => Value::Int(call.messages[0].1),
                _ => list(call.messages.iter().map(|(offset, message)| ints(&[*offset, *message])).collect()),
            };
            let operation = Operation::new(client, key, call.kind, value, call.span.0, call.span.1);
            history.push(match (call.outcome, call.kind) {
                (Outcome::Ok, Kind::Send) => operation.with_version(Value::Int(call.messages[0].0)),
                (Outcome::Ok, _) => operation,
                (Outcome::Fail, _) => operation.failed(),
                (Outcome::Unknown, _) => operation.unknown(),
            });
        }
        let (report, expected) = (check_and_verify(&history, &options(ModelKind::Kafka, false)), log_verdict(&calls));
        assert_eq!(report.verdict, expected, "seed {seed}: {report:?}\n{:#?}", history.operations());
        count[expected as usize] += 1;
    }
    assert!(count.iter().all(|count| *count > history_count() / 50), "{count:?}");
}

/// Returns EDN in which client 0 sends offsets 0 to 2 to the logs a and b, client 2 polls them all, and client 1 polls
/// offset 0 of both, runs `between`, and polls `next`.
fn polls_around(between: &[(&str, &str)], next: &str) -> String {
    let operation = |process, outcome: &str, call: &str, reply: &str| {
        format!("{{:process {process} :type :invoke {call}}}\n{{:process {process} :type {outcome} {reply}}}\n")
    };
    let poll = |process, logs: &str| {
        operation(process, ":ok", ":f :poll :value [[:poll]]", &format!(":f :poll :value [[:poll {{{logs}}}]]"))
    };
    let mut text = String::new();
    for (log, at) in [":a", ":b"].into_iter().flat_map(|log| (0..3).map(move |at| (log, at))) {
        let send = |message: String| format!(":f :send :value [[:send {log} {message}]]");
        text += &operation(0, ":ok", &send(at.to_string()), &send(format!("[{at} {at}]")));
    }
    text += &(poll(2, ":a [[0 0] [1 1] [2 2]] :b [[0 0] [1 1] [2 2]]") + &poll(1, ":a [[0 0]] :b [[0 0]]"));
    text.extend(between.iter().map(|(outcome, call)| operation(1, outcome, call, call)));
    text + &poll(1, next)
}

#[test]
fn consumer_moves_only_in_the_logs_that_it_gives_up_or_rewinds() {
    let (only_a, both) = ((":ok", ":f :assign :value [:a]"), (":ok", ":f :assign :value [:a :b]"));
    for (between, next, exit) in [
        (&[both][..], ":a [[2 2]]", 1),
        (&[both], ":a [[0 0]]", 1),
        (&[only_a, both], ":a [[1 1]] :b [[2 2]]", 0),
        (&[only_a, both], ":a [[2 2]] :b [[2 2]]", 1),
        (&[(":fail", only_a.1)], ":b [[2 2]]", 1),
        (&[(":ok", ":f :assign :value [:a] :seek-to-beginning? true")], ":a [[0 0]]", 0),
        (&[(":info", ":f :crash")], ":a [[0 0]]", 0),
        (&[(":fail", ":f :poll :value [[:poll]]")], ":a [[2 2]]", 1),
        (&[(":info", ":f :poll :value [[:poll]]")], ":a [[2 2]]", 0),
    ] {
        let text = polls_around(between, next);
        expect(&text, "", exit, "not checked: transactions");
        let mut export = Vec::new();
        write_jsonl(&read(text.as_bytes(), None, None).unwrap().history, &mut export).unwrap();
        expect(export, "", exit, "the kafka check");
    }
}

#[test]
fn element_enqueued_after_the_last_drain_leaves_the_total_queue_unknown() {
    let (drain, enqueue) = ((Kind::Drain, ints(&[]), 0, 1, Outcome::Ok), (Kind::Enqueue, 1.into(), 2, 3, Outcome::Ok));
    let verdict = |calls: &[_]| check_history(&history(calls), &options(ModelKind::TotalQueue, false)).verdict;
    assert_eq!(verdict(&[drain.clone(), enqueue.clone()]), Verdict::Unknown);
    assert_eq!(verdict(&[drain, enqueue, (Kind::Dequeue, 1.into(), 4, 5, Outcome::Ok)]), Verdict::Ok);
}

#[test]
fn unique_ids_agrees_with_its_definition() {
    for seed in 0..history_count() / 30 {
        let mut random = Random(seed);
        let mut generate = |at| {
            let outcome = [Outcome::Ok, Outcome::Ok, Outcome::Unknown, Outcome::Fail][random.below(4) as usize];
            (Kind::Generate, Value::Int(random.below(6) as i64), at / 2, at, outcome)
        };
        let calls: Vec<_> = (0..5).map(&mut generate).collect();
        let ids: Vec<&Value> = calls.iter().filter(|call| call.4 == Outcome::Ok).map(|call| &call.1).collect();
        let has_duplicate = (0..ids.len()).any(|at| ids[..at].contains(&ids[at]));
        let report = check_and_verify(&history(&calls), &options(ModelKind::UniqueIds, false));
        assert_eq!(report.verdict == Verdict::Violation, has_duplicate, "seed {seed}");
    }
}

#[test]
fn decreasing_version_is_a_violation_if_versions_must_grow() {
    let write = |value: i64, from: i64, until: i64, version: i64| {
        let mut history = History::new();
        let (client, key) = (history.client("c"), history.key("k"));
        Operation::new(client, key, Kind::Write, Value::Int(value), from, until).with_version(Value::Int(version))
    };
    let first_violation = |calls: &[Operation]| {
        let mut history = History::new();
        let _ = (history.client("c"), history.key("k"));
        for call in calls {
            history.push(call.clone());
        }
        let options = Options { versions_grow: true, ..allowing_unchecked(1_000) };
        assert_eq!(check_history(&history, &Options { versions_grow: false, ..options.clone() }).verdict, Verdict::Ok);
        let report = check_and_verify(&history, &options);
        report.violations().next().map(|found| (found.anomaly, found.operations.clone()))
    };
    assert_eq!(first_violation(&[write(1, 0, 1, 5), write(2, 2, 3, 6)]), None);
    assert_eq!(first_violation(&[write(1, 0, 1, 5), write(2, 2, 3, 4)]), Some((Anomaly::VersionBack, vec![1, 0])));
    assert_eq!(first_violation(&[write(1, 0, 2, 5), write(2, 2, 3, 4)]), None, "the writes overlap");
    assert_eq!(
        first_violation(&[write(1, 0, 1, 5), write(2, 2, 3, 5)]),
        Some((Anomaly::VersionBack, vec![1, 0])),
        "a write must increase the version"
    );
    let read = |value, from, until, version| {
        let mut read = write(value, from, until, version);
        read.kind = Kind::Read;
        read
    };
    assert_eq!(first_violation(&[write(1, 0, 1, 5), read(1, 2, 3, 5)]), None);
    assert_eq!(first_violation(&[write(1, 0, 1, 5), read(1, 2, 3, 4)]), Some((Anomaly::VersionBack, vec![1, 0])));
    let known = write(1, 0, 1, 5);
    let unversioned = Operation::new(known.client, known.key, Kind::Read, Value::Int(1), 2, 3);
    assert_eq!(first_violation(&[known, unversioned, write(2, 4, 5, 6)]), None);
}

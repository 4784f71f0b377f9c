//! Changes generated histories and checks how their verdicts respond: a corrupted result must be noticed in every
//! format wherever brute force notices it, and an unrelated key must change nothing.

use std::fmt::Write;

use crate::common::Random;
use crate::common::allowing_unchecked;
use crate::common::generators::{generate_for_types, with_mixed_reads};
use crate::common::reference_models::{calls, is_linearizable};
use crate::levels::{expected, inferred_types, model};
use crate::scaled::scaled;
use quorate_checker::levels::{Level, Object, check_level, ladder};
use quorate_checker::{
    History, Kind, ModelKind, NilReads, Operation, Options, Outcome, ReadOptions, Value, Verdict, check_history,
    read_with,
};

#[derive(Clone, Copy, Debug)]
enum Format {
    JsonlOperations,
    JsonlEvents,
    Edn,
    Json,
    HistoryTxt,
    Log,
    CsvOperations,
    CsvEvents,
}

const FORMATS: [Format; 8] = [
    Format::JsonlOperations,
    Format::JsonlEvents,
    Format::Edn,
    Format::Json,
    Format::HistoryTxt,
    Format::Log,
    Format::CsvOperations,
    Format::CsvEvents,
];

fn options(model: ModelKind) -> Options {
    Options { model, ..allowing_unchecked(1_000_000) }
}

/// Returns a copy that every format can express: no two events have the same time, and no read is marked as final.
fn with_distinct_times(history: &History) -> History {
    let mut copy = history.subset(&[]);
    let mut order: Vec<&Operation> = history.operations().iter().collect();
    order.sort_by_key(|operation| (operation.invoke, operation.outcome != Outcome::Unknown, operation.end()));
    for (operation, rank) in order.into_iter().zip(0..) {
        let mut operation = operation.clone();
        (operation.invoke, operation.is_final) = (operation.invoke * 100 + 2 * rank, false);
        if operation.outcome != Outcome::Unknown {
            operation.ret = operation.ret * 100 + 2 * rank + 1;
        }
        copy.push(operation);
    }
    copy
}

/// Returns a copy in which one result differs, or `None` if no operation has a result.
fn corrupt(history: &History, object: Object, random: &mut Random) -> Option<History> {
    let mut operations = history.operations().to_vec();
    let written: Vec<Value> =
        operations.iter().filter(|other| !other.kind.needs_no_value()).map(|other| other.value.clone()).collect();
    let mut candidates: Vec<&mut Operation> = operations
        .iter_mut()
        .filter(|operation| match object {
            // The only result of a mutex is whether an operation succeeded.
            Object::Mutex => operation.outcome == Outcome::Fail,
            _ => operation.outcome == Outcome::Ok && operation.kind.value_comes_from_result(),
        })
        .collect();
    let at = random.below(candidates.len().max(1) as u64) as usize;
    let victim = candidates.get_mut(at)?;
    let invented = if object == Object::Text { Value::text("?") } else { Value::Int(random.below(4) as i64) };
    let other = written.get(random.below(written.len() as u64 + 1) as usize).cloned().unwrap_or(invented);
    match victim.value.items() {
        _ if object == Object::Mutex => victim.outcome = Outcome::Ok,
        Some(items) if items.contains(&other) => {
            victim.value = Value::list(items.iter().filter(|item| **item != other).cloned().collect());
        }
        Some(items) => victim.value = Value::list([items, &[other]].concat()),
        None if object == Object::FencedLock => victim.value = Value::Int([0, 9][random.below(2) as usize]),
        None => victim.value = other,
    }
    let mut corrupted = history.subset(&[]);
    operations.into_iter().for_each(|operation| _ = corrupted.push(operation));
    Some(corrupted)
}

/// Prints a value as JSON, which is also EDN if `nil` is spelled so.
fn literal(value: &Value, nil: &str) -> String {
    match (value.items(), value.as_bytes()) {
        (Some(items), _) => format!("[{}]", items.iter().map(|item| literal(item, nil)).collect::<Vec<_>>().join(",")),
        (_, Some(text)) => format!("\"{}\"", text.escape_ascii()),
        _ if value.is_absent() => nil.to_string(),
        _ => value.to_string(),
    }
}

/// Returns the line of one event, which is empty if the format has only one line per operation.
fn event_line(format: Format, operation: &Operation, is_end: bool) -> String {
    let (process, name, invoke) = (operation.client.0, operation.kind.name(), operation.invoke);
    let outcome = match operation.outcome {
        Outcome::Ok => "ok",
        Outcome::Fail => "fail",
        Outcome::Unknown => "info",
    };
    let phase = if is_end { outcome } else { "invoke" };
    let has_value = !operation.kind.needs_no_value() || is_end && operation.outcome == Outcome::Ok;
    let value = |nil| literal(if has_value { &operation.value } else { &Value::Absent }, nil);
    let from = |nil| literal(operation.expected(), nil);
    let both = |nil| if operation.kind == Kind::Cas { format!("[{},{}]", from(nil), value(nil)) } else { value(nil) };
    let ret =
        |never: &str| if operation.outcome == Outcome::Unknown { never.to_string() } else { operation.ret.to_string() };
    let native = format!(r#""p":{process},"f":"{name}","from":{},"v":{}"#, from("null"), value("null"));
    match (format, is_end) {
        (Format::JsonlOperations | Format::CsvOperations, false) => String::new(),
        (Format::JsonlOperations, true) => {
            format!(r#"{{{native},"inv":{invoke},"ret":{},"r":"{outcome}"}}"#, ret("null"))
        }
        (Format::JsonlEvents, false) => format!(r#"{{{native},"inv":{invoke}}}"#),
        (Format::JsonlEvents, true) => format!(r#"{{{native},"ret":{},"r":"{outcome}"}}"#, ret("null")),
        (Format::Edn, _) => format!("{{:process {process}, :type :{phase}, :f :{name}, :value {}}}", both("nil")),
        (Format::Json, _) => {
            format!(r#"{{"process":{process},"type":"{phase}","f":"{name}","value":{}}}"#, both("null"))
        }
        (Format::HistoryTxt, _) => format!("{process}\t:{phase}\t:{name}\t{}", both("nil")),
        (Format::Log, _) => format!("INFO  jepsen.util - {process}\t:{phase}\t:{name}\t{}", both("nil")),
        (Format::CsvOperations, true) => {
            format!("{process},{name},{},{},{invoke},{},{outcome}", from(""), value(""), ret(""))
        }
        (Format::CsvEvents, _) => format!("{process},{phase},{name},{},{}", from(""), value("")),
    }
}

/// Returns the history as a file, or `None` if the format cannot express it.
fn render(format: Format, history: &History) -> Option<String> {
    let has_list = history.operations().iter().any(|operation| operation.value.items().is_some());
    // In a table of events, a blank expected value is one that was not recorded.
    let swaps_absent = history.operations().iter().any(|swap| swap.kind == Kind::Cas && swap.expected().is_absent());
    let mut text = String::from(match format {
        Format::CsvOperations | Format::CsvEvents if has_list => return None,
        Format::CsvEvents if swaps_absent => return None,
        Format::CsvOperations => "process,f,from,value,invoke,return,result\n",
        Format::CsvEvents => "process,type,f,from,value\n",
        _ => "",
    });
    let mut events: Vec<(i64, bool, &Operation)> = Vec::new();
    for operation in history.operations() {
        let end = if operation.outcome == Outcome::Unknown { operation.invoke } else { operation.ret };
        events.extend([(operation.invoke, false, operation), (end, true, operation)]);
    }
    events.sort_by_key(|(time, is_end, _)| (*time, *is_end));
    let lines = events.into_iter().map(|(_, is_end, operation)| event_line(format, operation, is_end));
    lines.filter(|line| !line.is_empty()).try_for_each(|line| writeln!(text, "{line}")).ok()?;
    Some(text)
}

/// Asserts that each format has the brute-force verdict at every level. Returns whether some level is violated.
fn assert_formats_agree(history: &History, object: Object) -> bool {
    let wanted = expected(&inferred_types(history, &[object]), history);
    let (options, reading) =
        (options(model(object)), ReadOptions { nil: Some(NilReads::Absent), ..ReadOptions::default() });
    let mut is_violated = false;
    for format in FORMATS {
        let Some(text) = render(format, history) else { continue };
        let recorded = read_with(text.as_bytes(), &reading).unwrap_or_else(|error| panic!("{error}\n{text}"));
        let report = check_history(&recorded.history, &options);
        for found in ladder(&recorded.history, &report, &options).levels {
            let Some(holds) = wanted[&found.level] else { continue };
            let verdict = if holds { Verdict::Ok } else { Verdict::Violation };
            assert_eq!(found.verdict, verdict, "{object:?} {:?} {format:?}: {}\n{text}", found.level, found.words);
            is_violated |= !holds;
        }
    }
    is_violated
}

#[test]
fn corrupted_result_changes_the_verdict_in_every_format() {
    let seeds = scaled(30, 200);
    for object in Object::ALL {
        let mut noticed = 0;
        for seed in 0..seeds {
            let mut random = Random(seed);
            let valid = with_distinct_times(&generate_for_types(&mut random, &[object], 7));
            let Some(corrupted) = corrupt(&valid, object, &mut random) else { continue };
            if is_linearizable(&[object], &calls(&valid)) && !assert_formats_agree(&valid, object) {
                noticed += u64::from(assert_formats_agree(&corrupted, object));
            }
        }
        assert!(noticed >= seeds / 30, "{object:?}: {noticed}");
    }
}

#[test]
fn linearizability_check_leaves_out_exactly_the_weak_reads() {
    for object in Object::ALL.into_iter().filter(|object| *object != Object::TotalQueue) {
        for seed in 0..scaled(50, 300) {
            let mut random = Random(seed);
            let history = with_mixed_reads(&generate_for_types(&mut random, &[object], 7), &mut random);
            let mut strong = calls(&history);
            strong.retain(|call| !call.level.is_eventual());
            let verdict = if is_linearizable(&[object], &strong) { Verdict::Ok } else { Verdict::Violation };
            assert_eq!(check_history(&history, &options(model(object))).verdict, verdict, "{object:?} seed {seed}");
        }
    }
}

/// Returns `history` with the operations of `other` on a key and clients of their own.
fn with_unrelated_key(history: &History, other: &History) -> History {
    let mut both = history.clone();
    let key = both.key("unrelated");
    for mut operation in other.operations().iter().cloned() {
        (operation.key, operation.client) = (key, both.client(&format!("unrelated {}", operation.client.0)));
        both.push(operation);
    }
    both
}

#[test]
fn unrelated_key_does_not_change_a_verdict() {
    for object in Object::ALL {
        for seed in 0..scaled(15, 200) {
            let mut random = Random(seed);
            let mut generate =
                |object| with_mixed_reads(&generate_for_types(&mut random, &[object], 6), &mut Random(seed));
            let (one, other) = (generate(object), generate(object));
            let foreign = generate(Object::ALL[seed as usize % Object::ALL.len()]);
            // A key that is only read has no type of its own, and takes one from the other keys.
            if one.operations().iter().any(|operation| operation.kind != Kind::Read) {
                let verdict = |history: &History| check_history(history, &options(ModelKind::Auto)).keys[0].verdict;
                assert_eq!(verdict(&with_unrelated_key(&one, &foreign)), verdict(&one), "{object:?} seed {seed}");
            }
            let (options, both) = (options(model(object)), with_unrelated_key(&one, &other));
            let reports = [&one, &other, &both].map(|history| (history, check_history(history, &options)));
            assert_eq!(reports[2].1.keys[0].verdict, reports[0].1.keys[0].verdict, "{object:?} seed {seed}");
            for level in Level::ALL.into_iter().filter(|level| object.check_method(*level).is_some()) {
                let [first, second, joint] = reports
                    .each_ref()
                    .map(|(history, report)| check_level(history, report, &options, level).verdict(level));
                // Reads that do not identify their writes may leave a level unknown for the whole history.
                let is_undecided = joint == Verdict::Unknown && level != Level::NoThinAir;
                assert!(joint == first.max(second) || is_undecided, "{object:?} {level:?} seed {seed}: {joint:?}");
            }
        }
    }
}

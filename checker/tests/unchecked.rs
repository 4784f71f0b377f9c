//! A check that had nothing to work on, or skipped a value, must not pass.

use crate::inputs::{check, expect, with_file};
use crate::options::options;
use quorate_checker::levels::Level;
use quorate_checker::{
    History, ModelKind, Options, RunOptions, Source, Verdict, check_history, check_stream, read, run_with_prefixes,
    strongest,
};

const PUT: &str = "'f':'put','v':1";
const GET: &str = "'f':'get','v':1";
const ACQUIRE: &str = "'f':'acquire'";
const RELEASE: &str = "'f':'release'";
const APPEND: &str = "'f':'txn','v':[['append',1,1]]";

/// Returns the operations as a history of one client, in which they follow each other.
fn history(operations: &[&str]) -> String {
    let line = |(at, fields)| format!("{{'p':0,'inv':{at}1,'ret':{at}5,{fields}}}\n");
    (1..).zip(operations).map(line).collect::<String>().replace('\'', "\"")
}

/// Returns a history in which every operation has this outcome.
fn all_with(outcome: &str, operations: &[&str]) -> String {
    history(operations).replace("}\n", &format!(",\"r\":\"{outcome}\"}}\n"))
}

/// Returns the events of operations on registers, each given as its key, function and outcome.
fn events(operations: &[(&str, &str, &str)]) -> String {
    let lines = |(at, (key, function, outcome)): (usize, &(&str, &str, &str))| {
        let value = if *function == "put" { "1" } else { "null" };
        format!(
            "{{'p':{at},'k':'{key}','f':'{function}','v':{value},'inv':{at}1}}\n\
             {{'p':{at},'ret':{at}5,'r':'{outcome}','v':1}}\n"
        )
    };
    (1..).zip(operations).map(lines).collect::<String>().replace('\'', "\"")
}

#[track_caller]
fn expect_json(input: &str, options: &RunOptions, exit: u8, part: &str) {
    let json = check(input.as_bytes(), options).json();
    assert!(json.contains(&format!("\"exit\":{exit},")) && json.contains(part), "expected {exit}, {part}: {json}");
}

/// Returns valid operations of a model, what the report counts for them, and the next model to test. A new model does
/// not compile without a row.
fn row(model: ModelKind) -> (&'static [&'static str], &'static str, Option<ModelKind>) {
    const SET: &[&str] = &["'f':'add','v':1", "'f':'get','v':[1]"];
    const QUEUE: &[&str] = &["'f':'enqueue','v':1", "'f':'dequeue','v':1"];
    let (sets, queues) = (r#""sets_and_counters":2"#, r#""queues":2"#);
    let (operations, counts, next): (&[&str], _, _) = match model {
        ModelKind::Auto => (&[PUT, GET], r#""registers":2"#, ModelKind::Register),
        ModelKind::Register => (&[PUT, GET], r#""registers":2"#, ModelKind::Kv),
        ModelKind::Kv => (&["'f':'append','v':'a'", "'f':'get','v':'a'"], r#""registers":2"#, ModelKind::Set),
        ModelKind::Set => (SET, sets, ModelKind::SetFull),
        ModelKind::SetFull => (SET, sets, ModelKind::Broadcast),
        ModelKind::Broadcast => (SET, sets, ModelKind::Counter),
        ModelKind::Counter => (&["'f':'add','v':1", GET], sets, ModelKind::Queue),
        ModelKind::Queue => (QUEUE, queues, ModelKind::UnorderedQueue),
        ModelKind::UnorderedQueue => (QUEUE, queues, ModelKind::TotalQueue),
        ModelKind::TotalQueue => (QUEUE, queues, ModelKind::Mutex),
        ModelKind::Mutex => (&[ACQUIRE, RELEASE], r#""locks":2"#, ModelKind::FencedLock),
        ModelKind::FencedLock => {
            (&["'f':'acquire','v':1", RELEASE], r#""locks":2,"fencing_tokens":1"#, ModelKind::UniqueIds)
        }
        ModelKind::UniqueIds => (&["'f':'generate','v':1"], r#""ids":1"#, ModelKind::Kafka),
        ModelKind::Kafka => {
            (&["'f':'send','v':7,'ver':0", "'f':'poll','v':[[0,7]]"], r#""logs":2"#, ModelKind::MultiRegister)
        }
        ModelKind::MultiRegister => {
            return (&["'f':'txn','v':[['w',1,1]]", "'f':'txn','v':[['r',1,1]]"], r#""transactions":2"#, None);
        }
    };
    (operations, counts, Some(next))
}

#[test]
fn every_model_counts_what_it_checked_and_does_not_pass_without_results() {
    for model in std::iter::successors(Some(ModelKind::Auto), |model| row(*model).2) {
        let (operations, counts, _) = row(model);
        let flag = format!("--model {}", model.name());
        expect_json(&history(operations), &options(&flag), 0, &format!(r#""checked":{{{counts}}},"unchecked":[]"#));

        for outcome in ["info", "fail"] {
            let input = all_with(outcome, operations);
            for flags in [&flag, "", &format!("{flag} --level strongest")] {
                let text = expect(&input, flags, 3, "UNKNOWN");
                assert!(!text.lines().any(|line| line.ends_with(" ok")), "a level holds: {text}");
            }
            let recorded = read(input.as_bytes(), None, None).unwrap();
            let report = check_history(&recorded.history, &Options { model, ..recorded.options() });
            assert!(report.verdict == Verdict::Unknown && !report.unchecked.is_empty(), "{input}");
        }
    }
}

#[test]
fn no_level_holds_without_results() {
    let input = all_with("info", &[PUT, GET]);
    for level in Level::ALL {
        expect(&input, &format!("--level {}", level.name()), 3, "nothing was checked");
    }
    let recorded = read(input.as_bytes(), None, None).unwrap();
    assert_eq!(strongest(&recorded.history, &Options::default()).strongest(), None);
    assert_eq!(check_history(&History::new(), &Options::default()).verdict, Verdict::Unknown);
}

/// Histories without a violation in which a check has a gap: the operations, the flags, and the text of the gap.
const GAPS: &[(&[&str], &str, &str)] = &[
    (&["'f':'put','v':1,'r':'info'"], "", "no operation on a register succeeded"),
    (&["'f':'get','r':'info'"], "", "no operation that the check covers succeeded"),
    (&["'f':'get','v':null"], "--nil any", "no operation that the check covers succeeded"),
    (&[PUT, "'f':'get','r':'info'"], "", "no read returned a result"),
    (&["'f':'enqueue','v':1", "'f':'dequeue','r':'info'"], "", "no read returned a result"),
    (&["'k':'a','f':'put','v':1", "'k':'b','f':'acquire','r':'info'"], "", "no operation on a lock succeeded"),
    (&[ACQUIRE], "--model kv", "no operation on a register succeeded"),
    (&["'f':'acquire','token':1"], "--model fenced-lock", "the acquire has no value (first on line 1)"),
    (&["'f':'acquire','v':1", RELEASE, ACQUIRE], "", "1 fencing token could not be checked"),
    (&["'f':'enqueue','v':1,'r':'fail'", "'f':'drain','v':[]"], "", "no element was enqueued or dequeued"),
    (&["'f':'generate','v':1", "'f':'generate'"], "", "1 id could not be checked"),
    (&["'f':'send','v':7,'r':'info'", "'f':'poll','v':[]"], "", "no message was sent or polled"),
    (&["'f':'send','v':7,'ver':'a'", "'f':'poll','v':[[0,7]]"], "", "no integer offset (first on line 1)"),
    (&["'f':'send','v':7", "'f':'poll','v':[[null,7]]"], "", "no integer offset (first on line 2)"),
    (&["'f':'send','v':7", "'f':'poll','v':[[0,7]]"], "--level linearizable", "cannot show linearizability"),
    (&["'f':'txn','v':[]"], "", "no transaction that reads or writes succeeded"),
    (&[APPEND, "'f':'txn','v':[['r',1,null]],'r':'info'"], "", "no read returned a result"),
    (&[APPEND], "--model set", "no operation on a set or counter succeeded"),
    (&[PUT], "--versions-grow", "no operation that succeeded has a version"),
    (&["'f':'put','v':1,'ver':1", "'f':'put','v':2,'ver':'b'"], "--versions-grow", "integer (first on line 2)"),
    (&["'f':'put','v':1,'ver':1"], "--versions-grow --level causal", "part of the check for linearizability"),
    (&[APPEND], "--versions-grow", "part of the check for linearizability"),
    (&[PUT, GET], "--level eventual", "convergence needs a read marked final"),
    (&["'f':'get','v':null"], "--level eventual", "there is no final read"),
];

#[test]
fn gap_makes_the_verdict_unknown_unless_it_is_allowed() {
    for (operations, flags, gap) in GAPS {
        let input = history(operations);
        expect(&input, flags, 3, gap);
        expect(&input, &format!("{flags} --allow-unchecked"), 0, gap);
        let json = check(input.as_bytes(), &options(flags)).json();
        let unchecked = json.split_once(r#""unchecked":["#).and_then(|(_, rest)| rest.split_once(']'));
        assert!(unchecked.is_some_and(|(gaps, _)| gaps.contains(gap)), "{json}");
    }
}

#[test]
fn key_without_results_is_no_gap_if_others_of_its_type_have_some() {
    for operations in [
        ["'k':'a','f':'put','v':1", "'k':'a','f':'get','v':1", "'k':'b','f':'put','v':1,'r':'info'"],
        ["'k':'a','f':'add','v':1", "'k':'a','f':'get','v':1", "'k':'b','f':'get','r':'info'"],
        ["'k':'a','f':'acquire','v':1", "'k':'a','f':'release'", "'k':'b','f':'acquire','r':'fail'"],
        [PUT, "'f':'get','v':1,'level':'one'", "'f':'get','level':'one','r':'info'"],
    ] {
        expect(history(&operations), "", 0, "OK");
    }
}

#[test]
fn violation_stands_beside_a_gap() {
    let stale = history(&[PUT, "'f':'put','v':2", GET]);
    expect(&stale, "--versions-grow", 1, "FAIL");
    expect(&stale, "--versions-grow --allow-unchecked", 1, "FAIL");
    expect(history(&[ACQUIRE, ACQUIRE]), "--model fenced-lock", 1, "held-twice");
}

#[test]
fn quoted_tokens_and_versions_are_numbers() {
    let tokens = |second| history(&["'f':'acquire','v':'9'", RELEASE, &format!("'f':'acquire','v':'{second}'")]);
    expect(tokens(10), "", 0, "2 fencing tokens");
    expect(tokens(8), "", 1, "token-back");
    expect(tokens(10).replace("\"10\"", "\"ten\""), "", 3, "it is not an integer (first on line 3)");

    let versions = |second| history(&["'f':'put','v':1,'ver':'9'", &format!("'f':'put','v':2,'ver':'{second}'")]);
    expect(versions(10), "--versions-grow", 0, "2 versions");
    expect(versions(8), "--versions-grow", 1, "version-back");
}

#[test]
fn overlapping_writes_with_one_version_are_a_violation() {
    let overlapping = |second| history(&["'f':'put','v':1,'ver':5", second]).replace("\"ret\":15", "\"ret\":30");
    let text = expect(overlapping("'f':'put','v':2,'ver':5"), "--versions-grow", 1, "(version-twice)");
    assert!(text.contains("1 certificate verified"), "{text}");
    expect(overlapping("'f':'put','v':2,'ver':4"), "--versions-grow", 0, "OK");
    expect(overlapping("'f':'get','v':1,'ver':5"), "--versions-grow", 0, "OK");
}

#[test]
fn dequeue_that_failed_as_empty_has_seen_an_empty_queue() {
    let failed = |error| format!("'f':'dequeue','r':'fail','error':'{error}'");
    let after_enqueue = |error| history(&["'f':'enqueue','v':1", &failed(error), "'f':'dequeue','v':1"]);
    for error in ["empty", "Queue is empty", "ErrEmptyQueue"] {
        expect(after_enqueue(error), "", 1, "(first on line 2): checked as having seen an empty queue");
        assert!(!expect(history(&[&failed(error)]), "", 0, "OK").contains("warning"));
    }
    expect(after_enqueue("empty response"), "", 0, "does not use: \"error\" (dequeue)");

    let log = "0\t:invoke\t:enqueue\t1\n0\t:ok\t:enqueue\t1\n0\t:invoke\t:dequeue\tnil\n0\t:fail\t:dequeue\t:empty\n";
    expect(log, "", 1, "not-empty");
}

#[test]
fn stream_without_results_does_not_pass() {
    let input = events(&[("a", "put", "info"), ("a", "get", "info")]);
    expect(&input, "--stream", 3, "nothing was checked");
    expect(&input, "--stream --allow-unchecked", 0, "no operation on a register succeeded");
    assert_eq!(check_stream(input.as_bytes(), &Options::default()).unwrap().verdict, Verdict::Unknown);

    expect(events(&[("a", "put", "ok"), ("a", "get", "info")]), "--stream", 3, "no read returned a result");
    expect(events(&[("a", "put", "ok"), ("a", "get", "ok")]), "--stream", 0, "checked: 2 register operations");
}

#[test]
fn every_prefix_needs_a_result() {
    let input = events(&[("a", "put", "ok"), ("b", "put", "info")]);
    for flags in ["", "--stream"] {
        let report = with_file(input.as_bytes(), |path| {
            run_with_prefixes(&[Source::File(path)], &options(flags), &["a".into(), "b".into()], &|_| {})
        });
        assert!(report.exit_code() == 3 && report.text().contains("begin with \"b\""), "{}", report.text());
    }
}

#[test]
fn dump_must_have_something_to_compare() {
    let deleted = history(&[PUT, "'f':'del'"]);
    for (input, dump, exit, says) in [
        (&deleted, "", 3, "--dump checked nothing"),
        (&deleted, r#"{"n":"n1","k":"","size":0}"#, 0, r#""ignored_fields":["size"]"#),
        (&history(&["'f':'get','v':null"]), r#"{"n":"n1","k":""}"#, 3, "--dump checked nothing"),
        (&all_with("info", &[PUT]), r#"{"n":"n1","k":"","v":1}"#, 3, "no operation on a register"),
    ] {
        with_file(dump.as_bytes(), |path| {
            let options = RunOptions { dump: Some(path), ..options("--level eventual") };
            expect_json(input, &options, exit, says);
        });
    }
}

#[test]
fn interrupted_recording_does_not_pass() {
    let whole = include_bytes!("cases/test.jepsen");
    expect(&whole[..whole.len() - 1], "--level sequential", 3, "the recording was interrupted");
    expect(whole, "--level sequential", 0, "OK");
}

#[test]
fn report_names_the_ignored_fields() {
    let edn = "{:process 0 :type :invoke :f :write :value 1 :shard 2}\n{:process 0 :type :ok :f :write :value 1}";
    let table = "client,op,key,value,invoke,return,result,shard\n0,put,a,1,1,2,ok,2";
    let stream = events(&[("a", "put", "ok")]).replace("\"inv\"", "\"shard\":2,\"inv\"");
    for (input, flags, field) in [
        (history(&["'f':'put','v':1,'shard':2"]), "", "shard"),
        (history(&["'f':'txn','v':[['append',1,1]],'shard':2"]), "", "shard"),
        (edn.to_string(), "", "shard"),
        (table.to_string(), "", "shard"),
        (stream, "--stream", "shard"),
        (history(&["'f':'acquire','v':'owner'"]), "", "value"),
        (history(&["'f':'add','v':1,'ver':1"]), "", "version"),
        (history(&[PUT, "'f':'put','v':2,'r':'fail','error':'full'"]), "", "error"),
        (history(&[PUT, "'f':'get','v':1,'final':true"]), "", "final"),
    ] {
        expect(&input, flags, 0, &format!("\"{field}\""));
        expect_json(&input, &options(flags), 0, &format!(r#""ignored_fields":["{field}"]"#));
    }

    let used = history(&["'f':'put','v':1,'ver':1", "'f':'get','v':1,'ver':1,'final':true"]);
    expect_json(&used, &options("--level eventual"), 0, r#""ignored_fields":[]"#);
    expect(history(&[r"'f':'put','v':1,'a\u001b[2J':2"]), "", 0, r"a\u{1b}[2J");
}

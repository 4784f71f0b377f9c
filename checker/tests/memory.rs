//! Tests of the memory budget while reading a history, and of the report when it is exceeded.

use std::assert_matches;
use std::path::PathBuf;

use quorate_checker::{
    Budget, Clock, Options, ReadError, RunError, RunOptions, RunReport, Source, Verdict, check_history, check_stream,
    read_jsonl, run, write_jepsen_edn,
};

/// A temporary directory that is removed on drop.
struct TempDir(PathBuf);

impl TempDir {
    fn new(name: &str) -> Self {
        let dir = std::env::temp_dir().join(format!("quorate-checker-{name}-{}", std::process::id()));
        std::fs::create_dir_all(&dir).expect("the temporary directory should be created");
        TempDir(dir)
    }

    fn source(&self, name: &str, text: impl AsRef<[u8]>) -> Source {
        let path = self.0.join(name);
        std::fs::write(&path, text).expect("the source should be a writable file");
        Source::File(path)
    }
}

impl Drop for TempDir {
    fn drop(&mut self) {
        std::fs::remove_dir_all(&self.0).expect("the temporary directory should be removable");
    }
}

fn with_memory_budget(bytes: usize) -> RunOptions {
    let options = Options::default();
    RunOptions { options: Options { budget: Budget { bytes, ..options.budget }, ..options }, ..RunOptions::default() }
}

fn run_with_budget(source: &Source, bytes: usize) -> RunReport {
    run(std::slice::from_ref(source), &with_memory_budget(bytes), &|_| {})
}

fn is_out_of_memory(report: &RunReport) -> bool {
    matches!(report.files[0].outcome, Err(RunError::Read(ReadError::Memory { .. })))
}

/// Returns `count` sequential puts by one client, as JSON lines.
fn puts(count: usize, key: impl Fn(usize) -> String, value: impl Fn(usize) -> String) -> String {
    let line = |n| {
        let (key, value) = (key(n), value(n));
        format!(
            "{{\"p\":\"a\",\"f\":\"put\",\"k\":\"{key}\",\"v\":\"{value}\",\"inv\":{},\"ret\":{}}}\n",
            n * 2,
            n * 2 + 1
        )
    };
    (0..count).map(line).collect()
}

#[test]
fn every_format_is_unknown_over_budget_and_checked_within_it() {
    let dir = TempDir::new("forms");
    let lines = puts(2_000, |_| "k".into(), |n| format!("v{n}"));
    let mut history = read_jsonl(lines.as_bytes()).expect("the history is well-formed");
    history.set_clock(Clock::Ns);
    let mut edn = Vec::new();
    write_jepsen_edn(&history, &mut edn).expect("writing to a Vec cannot fail");
    let row = |n: usize| format!("a,put,{n},{},{}\n", n * 2, n * 2 + 1);
    let csv: String = std::iter::once("client,op,value,inv,ret\n".into()).chain((0..2_000).map(row)).collect();
    let event = |n: usize| format!("jepsen.util - 0 :invoke :write {n}\njepsen.util - 0 :ok :write {n}\n");
    let log: String = (0..2_000).map(event).collect();
    let cases = [
        dir.source("jsonl", lines),
        dir.source("edn", edn),
        dir.source("csv", csv),
        dir.source("log", log),
        // Few operations, but large values, many names or long lists: each must be counted.
        dir.source("values", puts(20, |_| "k".into(), |n| format!("{n:08192}"))),
        dir.source("names", puts(1_000, |n| format!("{n:0120}"), |_| "v".into())),
        dir.source(
            "lists",
            puts(20, |_| "k".into(), |_| "LIST".into())
                .replace("\"LIST\"", &format!("[{}]", vec!["1"; 8_192].join(","))),
        ),
    ];
    for source in &cases {
        // Every case needs between 160 kB and 8 MB.
        let report = run_with_budget(source, 160_000);
        assert!(is_out_of_memory(&report), "{source:?}: {:?}", report.files);
        assert_eq!((report.exit_code(), report.verdict()), (3, Some(Verdict::Unknown)));
        assert!(report.text().starts_with("UNKNOWN  ") && report.text().contains("160000 bytes"), "{}", report.text());
        assert!(report.json().contains("\"verdict\":\"unknown\",\"exit\":3,\"error\":\""), "{}", report.json());
        let report = run_with_budget(source, 8_000_000);
        assert_eq!(report.exit_code(), 0, "{source:?}: {}", report.text());
    }
}

#[test]
fn memory_error_reports_the_line() {
    let dir = TempDir::new("line");
    let source = dir.source("jsonl", puts(1_000, |_| "k".into(), |n| format!("v{n}")));
    let report = run_with_budget(&source, 60_000);
    let Err(RunError::Read(ReadError::Memory { line, bytes_max })) = &report.files[0].outcome else {
        panic!("{:?}", report.files)
    };
    // An operation takes about a hundred bytes.
    assert!((300..900).contains(line) && *bytes_max == 60_000, "{line}");
}

#[test]
#[ignore = "slow"]
fn reading_and_checking_share_the_memory_budget() {
    let dir = TempDir::new("judging");
    // Two concurrent writes of one value force a search. Its first states need a few hundred bytes.
    let mut lines = puts(200, |_| "k".into(), |_| "v".into());
    lines.push_str("{\"p\":\"b\",\"f\":\"put\",\"k\":\"k\",\"v\":\"v\",\"inv\":0,\"ret\":500}\n");
    lines.push_str("{\"p\":\"c\",\"f\":\"append\",\"k\":\"k\",\"v\":\"w\",\"inv\":0,\"ret\":500}\n");
    lines.push_str("{\"p\":\"d\",\"f\":\"get\",\"k\":\"k\",\"v\":\"vw\",\"inv\":0,\"ret\":500}\n");
    let source = dir.source("jsonl", lines);
    let min_budget = |wanted: &dyn Fn(usize) -> bool| {
        (0..1_000_000).step_by(1_000).find(|bytes| wanted(*bytes)).expect("a megabyte is enough for 200 lines")
    };
    let read_bytes = min_budget(&|bytes| !is_out_of_memory(&run_with_budget(&source, bytes)));
    let Source::File(path) = &source else { unreachable!("the source should be a writable file") };
    let history =
        read_jsonl(std::fs::File::open(path).expect("the file was just written")).expect("the history is well-formed");
    let check_bytes =
        min_budget(&|bytes| check_history(&history, &with_memory_budget(bytes).options).verdict == Verdict::Ok);
    assert!(check_bytes > 2_000, "{check_bytes}");
    let report = run_with_budget(&source, read_bytes + check_bytes - 2_000);
    let found = report.files[0].outcome.as_ref().expect("the budget is enough to read the file");
    assert_eq!(
        found.verdict,
        Verdict::Unknown,
        "{}; reading needs {read_bytes} bytes and checking needs {check_bytes}",
        found.text
    );
    assert!(found.text.contains("memory"), "{}", found.text);
    assert_eq!(run_with_budget(&source, read_bytes + check_bytes).exit_code(), 0);
}

#[test]
fn buffered_text_and_parsed_events_count_toward_budget() {
    let dir = TempDir::new("whole");
    let noise = "INFO  jepsen.core - a line that is not an event\n".repeat(10_000);
    let log = "jepsen.util - 0 :invoke :write 1\njepsen.util - 0 :ok :write 1\n".to_string() + &noise;
    let log = dir.source("log", log);
    assert!(is_out_of_memory(&run_with_budget(&log, 400_000)));
    assert_eq!(run_with_budget(&log, 600_000).exit_code(), 0);
    // Only 130 kB of text, but each line parses into an event with many parts.
    let form = |process: usize| format!("{{:process {process} :type :invoke :f :write :value [1 [2 [3 4]]]}}\n");
    let forms: String = (0..2_000).map(form).collect();
    for (name, text) in [("forms", forms.clone()), ("whole", format!("{{:history [{forms}]}}"))] {
        let source = dir.source(name, text);
        assert!(is_out_of_memory(&run_with_budget(&source, 500_000)), "{name}");
        assert!(run_with_budget(&source, 8_000_000).files[0].outcome.is_ok(), "{name}");
    }
}

#[test]
fn parallel_files_share_the_memory_budget() {
    let dir = TempDir::new("share");
    let lines = puts(2_000, |_| "k".into(), |n| format!("v{n}"));
    let (one, other) = (dir.source("one", &lines), dir.source("other", &lines));
    let enough_for_one = 300_000;
    assert_eq!(run_with_budget(&one, enough_for_one).exit_code(), 0);
    let mut options = with_memory_budget(enough_for_one);
    options.options.parallel = false;
    assert_eq!(
        run(&[one.clone(), other.clone()], &options, &|_| {}).exit_code(),
        0,
        "sequential runs each get the full budget"
    );
    if std::thread::available_parallelism().is_ok_and(|threads| threads.get() > 1) {
        assert_eq!(run(&[one, other], &with_memory_budget(enough_for_one), &|_| {}).exit_code(), 3);
    }
}

#[test]
fn dump_over_budget_gives_unknown() {
    let dir = TempDir::new("dump");
    let source = dir.source("jsonl", puts(10, |_| "k".into(), |n| format!("v{n}")));
    let Source::File(dump) = dir.source("dump", "{\"n\":\"n1\",\"k\":\"k\",\"v\":\"v9\"}\n".repeat(3_000)) else {
        unreachable!("the source should be a writable file")
    };
    let exit = |bytes| {
        let options = RunOptions { dump: Some(dump.clone()), ..with_memory_budget(bytes) };
        run(std::slice::from_ref(&source), &options, &|_| {}).exit_code()
    };
    assert_eq!((exit(1_000_000), exit(100_000)), (0, 3));
}

#[test]
fn stream_over_budget_is_unknown_unless_already_violated() {
    let open = |n: usize| format!("{{\"p\":\"c{n}\",\"f\":\"put\",\"k\":\"k\",\"v\":{n},\"inv\":{}}}\n", n + 10);
    let many: String = (0..5_000).map(open).collect();
    let violating =
        "{\"p\":\"a\",\"f\":\"get\",\"k\":\"k\",\"inv\":0}\n{\"p\":\"a\",\"ret\":1,\"r\":\"ok\",\"v\":\"never\"}\n";
    let check = |text: &str, bytes| {
        let options = Options::default();
        let options = Options { budget: Budget { bytes, ..options.budget }, allow_unchecked: true, ..options };
        check_stream(text.as_bytes(), &options).map(|report| report.verdict)
    };
    assert_matches!(check(&many, 100_000), Err(ReadError::Memory { .. }));
    assert_eq!(check(&many, 10_000_000).ok(), Some(Verdict::Ok));
    assert_eq!(check(&(violating.to_string() + &many), 100_000).ok(), Some(Verdict::Violation));
}

//! Cancellation tests: a deadline or a stop signal ends reading and every kind of check.

use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use quorate_checker::levels::{Level, ladder};
use quorate_checker::txn::{TxnOptions, check_transactions};
use quorate_checker::{
    Budget, History, Options, ReadError, RunError, RunOptions, RunReport, Source, Stop, Verdict, check_history,
    check_stream, read_jsonl, run,
};

/// A named pipe that is removed on drop.
struct Pipe(PathBuf);

impl Pipe {
    fn new(name: &str) -> Self {
        let path = std::env::temp_dir().join(format!("quorate-checker-{name}-{}", std::process::id()));
        let status = Command::new("mkfifo").arg(&path).status().expect("mkfifo should be available");
        assert!(status.success());
        Pipe(path)
    }
}

impl Drop for Pipe {
    fn drop(&mut self) {
        std::fs::remove_file(&self.0).expect("the test's pipe should be removable");
    }
}

fn raised_stop() -> Stop {
    Stop::when(Arc::new(AtomicBool::new(true)))
}

fn ended_by(report: &RunReport) -> Option<&'static str> {
    match &report.files[0].outcome {
        Err(RunError::Read(ReadError::Ended(by))) => Some(by),
        _ => None,
    }
}

/// Builds a sequential history from (client, function, value) triples.
fn history(calls: &[(&str, &str, &str)]) -> History {
    let line = |(at, (client, call, value)): (usize, &(&str, &str, &str))| {
        let (begin, end) = (at * 10, at * 10 + 5);
        format!("{{\"p\":\"{client}\",\"f\":\"{call}\",\"k\":\"k\",\"v\":{value},\"inv\":{begin},\"ret\":{end}}}\n")
    };
    let lines: String = calls.iter().enumerate().map(line).collect();
    read_jsonl(lines.as_bytes()).expect("the history is well-formed")
}

#[test]
fn stalled_pipe_is_ended_by_signal_or_deadline() {
    let pipe = Pipe::new("silent");
    let check = |stream: bool, time: Option<Duration>, flag: &Arc<AtomicBool>| {
        let options = Options { stop: Stop::when(Arc::clone(flag)), ..Options::default() };
        let options = Options { budget: Budget { time, ..options.budget }, ..options };
        run(&[Source::File(pipe.0.clone())], &RunOptions { options, stream, ..RunOptions::default() }, &|_| {})
    };
    for stream in [false, true] {
        let flag = Arc::new(AtomicBool::new(false));
        let report = std::thread::scope(|scope| {
            let waiting = scope.spawn(|| check(stream, None, &flag));
            flag.store(true, Ordering::Relaxed);
            waiting.join().expect("the checker thread should not panic")
        });
        // The stream had no operations yet, so nothing was checked.
        assert_eq!((ended_by(&report), report.exit_code()), if stream { (None, 4) } else { (Some("a signal"), 3) });
    }
    let late = check(false, Some(Duration::from_millis(1)), &Arc::default());
    assert_eq!((ended_by(&late), late.exit_code()), (Some("time"), 3));
}

#[test]
fn stopped_stream_reports_partial_result() {
    let line = |n: usize| format!("{{\"p\":\"c{n}\",\"f\":\"put\",\"k\":\"k\",\"v\":{n},\"inv\":{}}}\n", n + 9);
    let good: String = (0..2_000).map(line).collect();
    let violating =
        "{\"p\":\"a\",\"f\":\"get\",\"k\":\"k\",\"inv\":0}\n{\"p\":\"a\",\"ret\":1,\"r\":\"ok\",\"v\":\"never\"}\n";
    let check = |text: &str, stop: Stop| {
        let options = Options { stop, allow_unchecked: true, ..Options::default() };
        let report = check_stream(text.as_bytes(), &options).expect("the history is well-formed");
        (report.verdict, report.ended, report.operations > 0)
    };
    assert_eq!(check(&good, Stop::default()), (Verdict::Ok, None, true));
    assert_eq!(check(&good, raised_stop()), (Verdict::Unknown, Some("a signal"), true));
    assert_eq!(check(&(violating.to_string() + &good), raised_stop()), (Verdict::Violation, Some("a signal"), true));
}

#[test]
fn level_check_stopped_by_signal_is_unknown() {
    // Not sequentially consistent: each client reads the other's value twice. The values repeat, so only a search can
    // decide.
    let calls = [("a", "put", "1"), ("b", "put", "2"), ("a", "put", "1"), ("a", "get", "2"), ("b", "get", "1")];
    let history = history(&[&calls[..], &[("a", "get", "1"), ("b", "get", "2"), ("a", "get", "2")]].concat());
    let check = |stop: Stop| {
        let options = Options { stop, ..Options::default() };
        // Run the linearizability check without the signal, so that only the weaker levels are cancelled.
        let report = check_history(&history, &Options::default());
        ladder(&history, &report, &options).verdict(Level::Sequential)
    };
    assert_ne!(check(Stop::default()), Verdict::Unknown);
    assert_eq!(check(raised_stop()), Verdict::Unknown);
}

#[test]
fn signal_stops_transaction_check() {
    let history = history(&[("a", "txn", "[[\"append\",1,1]]"), ("b", "txn", "[[\"r\",1,[1]]]")]);
    let ended = |stop: Stop| {
        let options = TxnOptions { stop, ..TxnOptions::default() };
        check_transactions(&history, &options).expect("the history is well-formed").ended
    };
    assert_eq!((ended(Stop::default()), ended(raised_stop())), (None, Some("a signal")));
}

//! Differential tests against Elle on generated histories.
//!
//! `QUORATE_ELLE` must be a class path with Elle and its dependencies (for example the `elle-cli` jar), so these tests
//! are ignored by default. `QUORATE_CHECKER_HISTORIES` sets the number of histories of each kind (default 2,000).

use std::io::Write;
use std::process::{Command, Stdio};

use crate::common::Random;
use crate::common::txns::{ALL_MODES, Mop, Tx, Workload, generate_txns, history};
use quorate_checker::txn::{Isolation, Level, Order, Shape, TxnOptions, TxnReport, check_transactions, verify};
use quorate_checker::{NEVER, Outcome, Verdict};

/// Returns the levels that Elle also has. It has no strong variants of repeatable read.
fn levels() -> impl Iterator<Item = Level> {
    Level::all().filter(|level| level.isolation != Isolation::RepeatableRead || level.order == Order::Data)
}

fn elle_level_name(level: Level) -> String {
    level.name().replace("strict-", "strong-")
}

fn edn(mop: &Mop, has_result: bool) -> String {
    match mop {
        Mop::Append(key, value) => format!("[:append {key} {value}]"),
        Mop::Write(key, value) => format!("[:w {key} {value}]"),
        Mop::List(key, list) if has_result => format!("[:r {key} {list:?}]"),
        Mop::Get(key, value) if has_result && *value > 0 => format!("[:r {key} {value}]"),
        Mop::List(key, _) | Mop::Get(key, _) => format!("[:r {key} nil]"),
    }
}

/// Returns the events in order, each as a transaction index and whether it is the completion. Elle uses only that
/// order, so each event is given a distinct time.
fn order(txs: &mut [Tx]) -> Vec<(usize, bool)> {
    let mut events: Vec<(i64, u8, usize)> = Vec::new();
    for (at, tx) in txs.iter().enumerate() {
        // At equal times, completions of earlier transactions come before new invocations.
        events.extend([(tx.invoke, 1, at), (tx.end, if tx.end == tx.invoke { 2 } else { 0 }, at)]);
    }
    events.sort_unstable();
    let mut times = 0..;
    let assign_time = |(_, rank, at): (i64, u8, usize)| {
        let (tx, now, is_completion) = (&mut txs[at], times.next().expect("the range is unbounded"), rank != 1);
        match is_completion {
            true if tx.end != NEVER => tx.end = now,
            true => {}
            false => tx.invoke = now,
        }
        (at, is_completion)
    };
    events.into_iter().map(assign_time).collect()
}

fn events(txs: &[Tx], order: &[(usize, bool)]) -> String {
    let event = |&(at, is_completion): &(usize, bool)| {
        let tx = &txs[at];
        let kind = match tx.outcome {
            _ if !is_completion => "invoke",
            Outcome::Ok => "ok",
            Outcome::Fail => "fail",
            Outcome::Unknown => "info",
        };
        let mops: Vec<String> =
            tx.mops.iter().map(|mop| edn(mop, is_completion && tx.outcome == Outcome::Ok)).collect();
        format!("{{:process {}, :type :{kind}, :f :txn, :value [{}]}}", tx.client, mops.join(" "))
    };
    order.iter().map(event).collect::<Vec<_>>().join(" ")
}

/// Runs Elle, and returns for each history the levels it rules out and the anomalies it finds.
fn run_elle(class_path: &str, workload: &str, generated: &[(Vec<Tx>, String)]) -> Vec<(Vec<String>, String)> {
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/peers/elle.clj");
    let mut elle = Command::new("java")
        .args(["-XX:+UseSerialGC", "-cp", class_path, "clojure.main", script])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .expect("java should start");
    let names: Vec<String> = levels().map(|level| format!(":{}", elle_level_name(level))).collect();
    let requests: Vec<String> = generated
        .iter()
        .map(|(_, events)| format!("{{:workload {workload:?}, :levels [{}], :history [{events}]}}\n", names.join(" ")))
        .collect();
    let mut stdin = elle.stdin.take().expect("stdin is piped");
    let writer = std::thread::spawn(move || stdin.write_all(requests.concat().as_bytes()));
    let output = elle.wait_with_output().expect("Elle should exit");
    writer.join().expect("the writer thread should not panic").expect("Elle should read all its input");
    let output = String::from_utf8(output.stdout).expect("Elle's output should be UTF-8");
    let results = output.lines().map(|line| {
        let (violated, anomalies) = line.split_once(';').expect("each output line should be `levels ; anomalies`");
        (violated.split_whitespace().map(String::from).collect(), anomalies.trim().to_string())
    });
    results.collect()
}

/// Returns whether a disagreement is a known difference. `elle_rejects` is true if Elle reports a violation and we do
/// not.
fn is_known_difference(level: Level, elle_rejects: bool, report: &TxnReport) -> bool {
    let found = |shape: Shape| report.findings.iter().any(|finding| finding.anomaly.shape == shape);
    if elle_rejects {
        // With incompatible reads there is no write order to check against. And that a register write follows the
        // version its transaction read is certain only above read uncommitted.
        let has_no_order = found(Shape::IncompatibleOrder) || report.registers > 0;
        return has_no_order && level.isolation == Isolation::ReadUncommitted;
    }
    // We find more than Elle in these cases: a never-written value, two appends of one transaction in the wrong order,
    // write-write edges across a failed write, and register versions (ordered by every read, not only a transaction's
    // first). Elle may also report a real-time cycle where we report a process-order one.
    let is_process_order = level.order == Order::Process;
    found(Shape::NeverWritten)
        || found(Shape::Internal)
        || found(Shape::DirtyUpdate)
        || is_process_order
        || report.registers > 0
}

fn generate_history(seed: u64, lists: bool) -> (Vec<Tx>, String) {
    let mut random = Random(seed ^ 0xe11e);
    let longest = [4, 12, 40][random.below(3) as usize];
    let load = Workload {
        txns: 2 + random.below(longest) as usize,
        clients: 1 + random.below(5) as u8,
        keys: 1 + random.below(4) as u8,
        mops_max: 1 + random.below(4),
        lists,
        wrong_percent: [0, 0, 5, 30][random.below(4) as usize],
        unknowns: [0, 10, 40][random.below(3) as usize],
        failures: [0, 15][random.below(2) as usize],
    };
    let runs = ALL_MODES[random.below(5) as usize];
    let mut txs = generate_txns(&mut random, load, runs);
    let order = order(&mut txs);
    let events = events(&txs, &order);
    (txs, events)
}

fn compare(lists: bool) {
    let class_path = std::env::var("QUORATE_ELLE").expect("QUORATE_ELLE must be set to Elle's class path");
    let count = std::env::var("QUORATE_CHECKER_HISTORIES").ok().and_then(|count| count.parse().ok()).unwrap_or(2_000);
    let generated: Vec<(Vec<Tx>, String)> = (0..count).map(|seed| generate_history(seed, lists)).collect();
    let results = run_elle(&class_path, if lists { "list-append" } else { "rw-register" }, &generated);
    assert_eq!(results.len(), generated.len(), "Elle should return one result per history");
    let (mut equal, mut violated, mut known, mut gave_up, mut different) = (0, 0, 0, 0, Vec::new());
    for (seed, ((txs, events), (ruled_out, anomalies))) in generated.iter().zip(&results).enumerate() {
        if ruled_out.iter().any(|level| level == "gave-up") {
            gave_up += 1;
            continue;
        }
        let (history, options) = (history(txs), TxnOptions::default());
        let report = check_transactions(&history, &options).expect("the history is well-formed");
        assert!(verify(&history, &report, &options).is_ok(), "seed {seed}");
        let violations =
            |level: Level| (ruled_out.contains(&elle_level_name(level)), report.verdict(level) == Verdict::Violation);
        let differing: Vec<Level> = levels().filter(|level| violations(*level).0 != violations(*level).1).collect();
        if differing.is_empty() {
            equal += 1;
            violated += u64::from(!ruled_out.is_empty());
        } else if differing.iter().all(|level| is_known_difference(*level, violations(*level).0, &report)) {
            known += 1;
        } else {
            let found: Vec<String> = report.findings.iter().map(|finding| finding.anomaly.name()).collect();
            let levels: Vec<String> = differing.iter().map(|level| level.name()).collect();
            let events = events.replace("} {", "}\n{");
            different.push(format!(
                "seed {seed}: disagreement at {levels:?}; Elle found {anomalies}, we found {found:?}\n{events}"
            ));
        }
    }
    println!(
        "{equal} agree at every level ({violated} with violations), {known} have known differences, Elle gave up on \
         {gave_up}"
    );
    assert!(different.is_empty(), "{} histories disagree:\n{}", different.len(), different.join("\n"));
}

mod by_hand {
    use super::compare;

    #[test]
    #[ignore = "needs Elle; set QUORATE_ELLE to its class path"]
    fn list_verdicts_match_elle() {
        compare(true);
    }

    #[test]
    #[ignore = "needs Elle; set QUORATE_ELLE to its class path"]
    fn register_verdicts_match_elle() {
        compare(false);
    }
}

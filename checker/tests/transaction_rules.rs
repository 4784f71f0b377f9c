//! One test for each rule of transaction checking, and for each kind of rejected input.

use std::time::Duration;

use crate::common::Random;
use crate::common::txns::{ALL_MODES, Mop, Tx, Workload, generate_txns, history};
use crate::scaled::scaled;
use quorate_checker::txn::{
    Dependency, Evidence, FORBIDDEN, Finding, Level, Order, Shape, TxnOptions, TxnReport, check_transactions, verify,
};
use quorate_checker::{Budget, History, RequestedLevel, RunOptions, Source, Value, Verdict, read, run};

fn check(txs: &[Tx]) -> (History, TxnReport) {
    let history = history(txs);
    let report = check_transactions(&history, &TxnOptions::default()).expect("the history is well-formed");
    assert_eq!(verify(&history, &report, &TxnOptions::default()), Ok(report.findings.len()));
    (history, report)
}

fn names(report: &TxnReport) -> Vec<String> {
    report.findings.iter().map(|finding| finding.anomaly.name()).collect()
}

fn strongest(report: &TxnReport) -> Vec<String> {
    report.strongest().iter().map(|level| level.name()).collect()
}

#[test]
fn missed_acknowledged_append_violates_only_real_time_levels() {
    let (_, report) = check(&[Tx::ok(0, 10, 20, "ax1"), Tx::ok(1, 30, 40, "rx")]);
    assert_eq!(names(&report), ["G-single-realtime"]);
    assert_eq!(strongest(&report), ["strict-read-committed", "strong-session-serializable"]);
    // Intervals are closed, so transactions that touch at one instant may have overlapped.
    let (_, report) = check(&[Tx::ok(0, 10, 30, "ax1"), Tx::ok(1, 30, 40, "rx")]);
    assert_eq!(strongest(&report), ["strict-serializable"]);
    // On the same client, however, process order applies.
    let (_, report) = check(&[Tx::ok(0, 10, 30, "ax1"), Tx::ok(0, 30, 40, "rx")]);
    assert_eq!(names(&report), ["G-single-process"]);
}

#[test]
fn foreign_read_after_own_write_still_counts_for_lost_update() {
    // Both of the last writers read 7. The second did so after its own write, which that read contradicts.
    let others = [Tx::ok(0, 0, 50, "wx7"), Tx::ok(1, 0, 50, "rx7 wx12")];
    let (_, report) = check(&[&others[..], &[Tx::ok(2, 0, 50, "wx8 rx7 wx9")]].concat());
    assert!(names(&report).contains(&"lost-update".to_owned()), "{:?}", names(&report));
    // Reading its own write says nothing about other transactions.
    let (_, report) = check(&[&others[..], &[Tx::ok(2, 0, 50, "wx8 rx8 wx9")]].concat());
    assert_eq!(names(&report), Vec::<String>::new());
}

#[test]
fn unknown_transaction_counts_once_observed() {
    // It was never observed, so it may not have committed.
    let (_, report) = check(&[Tx::info(0, 0, "ax1 ay1"), Tx::ok(1, 10, 20, "rx ry")]);
    assert_eq!(strongest(&report), ["strict-serializable"]);
    // Observed on one key, it must have committed on the other too.
    let (_, report) = check(&[Tx::info(0, 0, "ax1 ay1"), Tx::ok(1, 10, 20, "rx1 ry")]);
    assert_eq!(names(&report), ["G-single"]);
    // It never completes, so nothing follows it in real time.
    let (_, report) = check(&[Tx::info(0, 0, "ax1"), Tx::ok(1, 10, 20, "rx"), Tx::ok(1, 30, 40, "rx1")]);
    assert_eq!(strongest(&report), ["strict-serializable"]);
    // Its reads are ignored.
    let (_, report) = check(&[Tx::ok(0, 0, 5, "ax1"), Tx::info(1, 10, "rx ay1"), Tx::ok(2, 20, 30, "ry1")]);
    assert_eq!(strongest(&report), ["strict-serializable"]);
}

#[test]
fn register_read_must_match_own_earlier_access() {
    for again in ["rx1 rx", "rx1 rx2", "wx3 rx1"] {
        let (_, report) = check(&[Tx::ok(0, 0, 5, "wx1"), Tx::ok(0, 6, 7, "wx2"), Tx::ok(1, 0, 20, again)]);
        assert!(names(&report).contains(&"internal".to_string()), "{again}: {report:?}");
    }
}

#[test]
fn appends_of_one_transaction_are_read_in_order_without_gaps() {
    for (appends, read) in [("ax1 ax2", "rx21"), ("ax1 ax2", "rx2"), ("ax1 ry ax2 ax3", "rx13")] {
        for writer in [Tx::ok(0, 0, 5, appends), Tx::info(0, 0, appends)] {
            let (_, report) = check(&[writer, Tx::ok(1, 10, 20, read)]);
            assert!(names(&report).contains(&"internal".to_string()), "{appends}, {read}: {report:?}");
            assert_eq!(report.verdict(Level::from_name("serializable").expect("one")), Verdict::Violation);
        }
    }
    let (_, report) = check(&[Tx::info(0, 0, "ax1 ax2"), Tx::ok(1, 10, 20, "rx21")]);
    let mut descriptions = report.findings.iter().map(|finding| finding.words.as_str());
    assert_eq!(
        descriptions.next_back(),
        Some("line 2 read 2 in key x without 1 before it, but line 1 appended 1 first")
    );
    let (_, report) = check(&[Tx::ok(0, 0, 5, "ax1 ax2"), Tx::ok(1, 10, 20, "rx12")]);
    assert_eq!(strongest(&report), ["strict-serializable"]);
}

#[test]
fn observing_a_failed_transaction_is_an_aborted_read() {
    let (_, report) = check(&[Tx::fail(0, 0, 5, "ax1"), Tx::ok(1, 10, 20, "rx")]);
    assert_eq!(strongest(&report), ["strict-serializable"]);
    let (_, report) = check(&[Tx::fail(0, 0, 5, "ax1"), Tx::ok(1, 10, 20, "rx1")]);
    assert_eq!(names(&report), ["G1a"]);
    assert_eq!(strongest(&report), ["strict-read-uncommitted"]);
    assert!(report.findings[0].words.contains("line 2 read 1 in key x, but line 1, which wrote it, failed"));
}

/// Uses enough transactions that auxiliary nodes replace the pairwise edges: readers of the initial x, writers of x,
/// and one transaction that does both.
#[test]
fn many_readers_precede_many_writers_without_self_edges() {
    const GROUP_SIZE: u8 = 15;
    let one = |client: u8, mops: Vec<Mop>| Tx { mops, ..Tx::ok(client, 0, 100, "") };
    let with_updater_at = |at: u8| {
        let readers = (0..GROUP_SIZE).map(|client| one(client, vec![Mop::Get(0, 0)]));
        let writers = (0..GROUP_SIZE).map(|client| one(GROUP_SIZE + client, vec![Mop::Write(0, client + 1)]));
        let mut all: Vec<Tx> = readers.chain(writers).collect();
        all.insert(usize::from(GROUP_SIZE + at), one(2 * GROUP_SIZE, vec![Mop::Get(0, 0), Mop::Write(0, 100)]));
        all
    };
    for at in 0..=GROUP_SIZE {
        let (_, report) = check(&with_updater_at(at));
        assert_eq!(strongest(&report), ["strict-serializable"], "{at}");
        for writer in (0..=GROUP_SIZE).filter(|writer| *writer != at) {
            // The transaction that does both observes this writer on another key, but not on x.
            let mut all = with_updater_at(at);
            all[usize::from(GROUP_SIZE + writer)].mops.push(Mop::Write(1, 1));
            all[usize::from(GROUP_SIZE + at)].mops.push(Mop::Get(1, 1));
            assert!(names(&check(&all).1).contains(&"G-single".to_string()), "{at} {writer}");
        }
    }
}

#[test]
fn unread_appends_follow_reads_that_miss_them() {
    let (_, report) = check(&[Tx::ok(0, 0, 9, "rx ay1"), Tx::ok(1, 0, 9, "ry ax1")]);
    assert_eq!(names(&report), ["G2-item"]);
    // So do multiple appends: whichever is first, the reader observed none of them.
    let (_, report) = check(&[Tx::ok(0, 0, 9, "rx ay1"), Tx::ok(1, 0, 9, "ry ax1"), Tx::ok(2, 0, 9, "ax2")]);
    assert_eq!(names(&report), ["G2-item"]);
}

#[test]
fn edge_description_has_lines_and_evidence() {
    let (_, report) = check(&[Tx::ok(0, 0, 9, "ax1 ay1"), Tx::ok(1, 0, 9, "ax2 ry"), Tx::ok(2, 0, 9, "rx12")]);
    let edges = &report.findings[0].edges;
    let descriptions: Vec<&str> = edges.iter().map(|edge| edge.words.as_str()).collect();
    assert_eq!(descriptions.len(), 2);
    assert!(descriptions.contains(&"line 2 read key y without 1, which line 1 appended"), "{descriptions:?}");
    let overwrite = "line 1 appended 1 to key x and line 2 appended 2 later, as the read on line 3 shows";
    assert!(descriptions.contains(&overwrite), "{descriptions:?}");
}

#[test]
fn a_shortest_cycle_is_shown() {
    // A ring of seven transactions, and then two more that create a shorter cycle.
    let mut txs: Vec<Tx> = Vec::new();
    for at in 0..7u8 {
        let (own, next) = (char::from(b'x' + at), char::from(b'x' + (at + 1) % 7));
        txs.push(Tx::ok(at, 0, 9, &format!("a{own}1 r{next}")));
    }
    let (_, report) = check(&txs);
    assert_eq!(report.findings[0].edges.len(), 7);
    assert!(report.findings[0].is_shortest);
    txs.push(Tx::ok(9, 0, 9, "rx1 ay2 r|"));
    txs.push(Tx::ok(10, 0, 9, "ry1 a|2"));
    let (_, report) = check(&txs);
    assert!(report.findings.iter().all(|finding| finding.edges.len() < 7), "{:#?}", report.findings);
}

#[test]
fn the_table_of_levels_is_monotone() {
    let shapes: std::collections::BTreeSet<Shape> = FORBIDDEN.iter().map(|row| row.shape).collect();
    assert_eq!(shapes.len(), FORBIDDEN.len());
    for row in &FORBIDDEN {
        assert!(!row.by.is_empty() && !row.source.is_empty(), "{}", row.name);
        for order in Order::ALL {
            let anomaly = quorate_checker::txn::Anomaly { order, shape: row.shape };
            assert!(Level::STRICT_SERIALIZABLE.forbids(anomaly), "{}", anomaly.name());
            for level in Level::all() {
                for weaker in Level::all().filter(|weaker| level.implies(*weaker)) {
                    assert!(!weaker.forbids(anomaly) || level.forbids(anomaly), "{} {}", level.name(), anomaly.name());
                }
            }
        }
    }
    for level in Level::all() {
        assert_eq!(Level::from_name(&level.name()), Some(level));
    }
    assert_eq!(Level::from_name("strong-snapshot-isolation"), Level::from_name("strict-snapshot-isolation"));
    assert_eq!(Level::from_name("linearizable"), None);
}

/// Returns copies of a finding, each corrupted in one place.
fn tampered(finding: &Finding, operations: u32) -> Vec<Finding> {
    let mut all = Vec::new();
    let mut add = |change: &dyn Fn(&mut Finding)| {
        let mut other = finding.clone();
        change(&mut other);
        all.push(other);
    };
    add(&|other| other.anomaly.order = if other.anomaly.order == Order::Data { Order::Process } else { Order::Data });
    add(&|other| other.operations[0] = operations);
    add(&|other| other.key = Some(Value::text("unknown-key")));
    for at in 0..finding.edges.len() {
        add(&|other| drop(other.edges.remove(at)));
        add(&|other| other.edges[at].to = other.edges[at].from);
        add(&|other| other.edges[at].dependency = Dependency::Realtime);
        add(&|other| other.edges[at].why = Evidence::SameClient);
        add(&|other| {
            let edge = &mut other.edges[at];
            std::mem::swap(&mut edge.from, &mut edge.to);
        });
        let bogus_value = || Value::Int(77);
        add(&|other| match &mut other.edges[at].why {
            Evidence::Appended { first, then, .. } => std::mem::swap(first, then),
            Evidence::Saw { value, .. } | Evidence::Missed { value, .. } | Evidence::SawReplaced { value, .. } => {
                *value = bogus_value()
            }
            Evidence::SawInitial { written, .. } => *written = bogus_value(),
            Evidence::Assumed { before, .. } => *before = bogus_value(),
            Evidence::SameClient | Evidence::RealTime => other.edges[at].dependency = Dependency::Ww,
        });
    }
    if finding.edges.is_empty() {
        add(&|other| other.values[0] = Value::Int(77));
        add(&|other| other.operations.clear());
    }
    all
}

#[test]
fn tampered_finding_is_rejected() {
    let (mut rejected, mut shapes) = (0, std::collections::BTreeSet::new());
    let seeds = scaled(450, 3_000);
    for seed in 0..seeds {
        let mut random = Random(seed);
        let load = Workload {
            txns: 6,
            clients: 3,
            keys: 2,
            mops_max: 4,
            lists: seed % 3 != 0,
            wrong_percent: 20,
            unknowns: 10,
            failures: 20,
        };
        let runs = ALL_MODES[random.below(5) as usize];
        let txs = generate_txns(&mut random, load, runs);
        let (history, report) = check(&txs);
        for finding in &report.findings {
            shapes.insert(finding.anomaly.shape);
            for other in tampered(finding, history.len() as u32) {
                // Skip changes that have no effect. A cycle has no key, so changing the key is one of them.
                let same = Finding { key: finding.key.clone(), ..other.clone() };
                if other == *finding || !finding.edges.is_empty() && same == *finding {
                    continue;
                }
                let wrong = TxnReport { findings: vec![other.clone()], ..report.clone() };
                let verdict = verify(&history, &wrong, &TxnOptions::default());
                assert!(verdict.is_err(), "{other:#?}");
                rejected += 1;
            }
        }
    }
    assert!(rejected > seeds * 20 / 3, "{rejected}");
    assert_eq!(
        shapes.len(),
        FORBIDDEN.len() - 1,
        "expected every anomaly except cyclic versions, which needs an option: {shapes:?}"
    );
}

#[test]
fn exhausted_budget_keeps_findings_and_leaves_the_rest_unknown() {
    let mut random = Random(1);
    let load = Workload {
        txns: 250,
        clients: 8,
        keys: 3,
        mops_max: 4,
        lists: true,
        wrong_percent: 3,
        unknowns: 0,
        failures: 0,
    };
    let history = history(&generate_txns(&mut random, load, ALL_MODES[0]));
    let check_with_budget = |budget: Budget| {
        let options = TxnOptions { budget, ..TxnOptions::default() };
        check_transactions(&history, &options).expect("the history is well-formed")
    };
    let whole = check_with_budget(Budget::default());
    assert_eq!((whole.ended, whole.verdict(Level::STRICT_SERIALIZABLE)), (None, Verdict::Violation));
    let none = check_with_budget(Budget { bytes: 1_000, ..Budget::default() });
    assert_eq!((none.ended, none.verdict(Level::STRICT_SERIALIZABLE)), (Some("memory"), Verdict::Unknown));
    let mut unknowns = 0;
    for kilobytes in (1..200).step_by(scaled(5, 1)) {
        let some = check_with_budget(Budget { bytes: kilobytes << 10, ..Budget::default() });
        for level in Level::all() {
            let verdict = some.verdict(level);
            assert!(verdict == Verdict::Unknown || verdict == whole.verdict(level), "{kilobytes} {}", level.name());
            unknowns += usize::from(
                verdict == Verdict::Unknown && some.verdict(Level::STRICT_SERIALIZABLE) == Verdict::Violation,
            );
        }
    }
    assert!(unknowns > 0, "some budget should give a partial result");
    let late = check_with_budget(Budget { time: Some(Duration::ZERO), ..Budget::default() });
    assert_eq!((late.ended, late.verdict(Level::STRICT_SERIALIZABLE)), (Some("time"), Verdict::Unknown));
}

fn error_message(mops: &str) -> String {
    let text = format!(
        "{{:process 0, :time 1, :type :invoke, :f :txn, :value [[:append :x 1] [:r :y nil]]}}\n\
         {{:process 0, :time 2, :type :ok, :f :txn, :value [[:append :x 1] [:r :y []]]}}\n\
         {{:process 0, :time 3, :type :invoke, :f :txn, :value {mops}}}\n\
         {{:process 0, :time 4, :type :ok, :f :txn, :value {mops}}}\n"
    );
    let recorded = read(text.as_bytes(), None, None);
    let result =
        recorded.and_then(|recorded| check_transactions(&recorded.history, &TxnOptions::default()).map(|_| ()));
    result.map_or_else(|error| error.to_string(), |()| "checked".to_string())
}

#[test]
fn invalid_transaction_is_rejected_with_its_line() {
    assert_eq!(error_message("[[:append :x 2]]"), "checked");
    for (mops, reason) in [
        ("[[:append :x 1]]", "line 3: 1 is written to key :x twice (first on line 1)"),
        ("[[:append :x 2] [:append :x 2]]", "line 3: 2 is written to key :x twice (first on line 3)"),
        ("[[:w :x 2]]", "line 3: key :x is both appended to and written"),
        ("[[:w :z nil]]", "line 3: absent is written to key :z, but it is also the initial value"),
        ("[[:inc :x 2]]", "line 3: "),
        ("[[:r :x 5]]", "line 3: a read of list key :x returned 5, which is not a list"),
        ("[[:r]]", "line 3: "),
    ] {
        assert!(error_message(mops).starts_with(reason), "{mops}: {}", error_message(mops));
    }
}

/// The same history in every format that supports transactions.
const FORMATS: [(&str, &str); 3] = [
    (
        "edn",
        "{:process 0, :time 10, :type :invoke, :f :txn, :value [[:append :a 1]], :index 0}\n\
         {:process 0, :time 20, :type :ok, :f :txn, :value [[:append :a 1]], :index 1}\n\
         {:process 1, :time 30, :type :invoke, :f :txn, :value [[:r :a nil]], :index 2}\n\
         {:process 1, :time 40, :type :ok, :f :txn, :value [[:r :a []]], :index 3}\n",
    ),
    (
        "json",
        r#"[{"process":0,"time":10,"type":"invoke","f":"txn","value":[["append","a",1]]},
 {"process":0,"time":20,"type":"ok","f":"txn","value":[["append","a",1]]},
 {"process":1,"time":30,"type":"invoke","f":"txn","value":[["r","a",null]]},
 {"process":1,"time":40,"type":"ok","f":"txn","value":[["r","a",[]]]}]
"#,
    ),
    (
        "jsonl",
        r#"{"quorate_history":1,"model":"kv","clock":"ns"}
{"p":"0","f":"txn","k":"","v":[["append","a",1]],"inv":10,"ret":20,"r":"ok"}
{"p":"1","f":"txn","k":"","v":[["r","a",[]]],"inv":30,"ret":40,"r":"ok"}
"#,
    ),
];

#[test]
fn run_checks_transactions_in_every_format_at_every_level() {
    for (format_name, text) in FORMATS {
        let path = std::env::temp_dir().join(format!("quorate-txn-{}-{format_name}", std::process::id()));
        std::fs::write(&path, text).expect("the file should be writable");
        let outcome = |level: &str| {
            let asked = RequestedLevel::from_name(level).expect("a level");
            let options = RunOptions { asked, verify: true, ..RunOptions::default() };
            run(&[Source::File(path.clone())], &options, &|_| {})
        };
        for (level, exit) in [
            ("linearizable", 1),
            ("strict-serializable", 1),
            ("strong-snapshot-isolation", 1),
            ("strong-session-serializable", 0),
            ("serializable", 0),
            ("read-uncommitted", 0),
            ("strongest", 1),
            ("sequential", 2),
            ("causal", 2),
        ] {
            let report = outcome(level);
            assert_eq!(report.exit_code(), exit, "{format_name} {level}: {}", report.text());
        }
        let text = outcome("strongest").text();
        for part in
            ["G-single-realtime", "predicate anomalies are not checked", "1 finding verified", "│  realtime  line"]
        {
            assert!(text.contains(part), "{format_name}: expected {part} in\n{text}");
        }
        let json = outcome("strict-serializable").json();
        for part in [r#""model":"transactions""#, r#""level":"strict-serializable""#, r#""type":"realtime""#] {
            assert!(json.contains(part), "{format_name}: expected {part} in\n{json}");
        }
        let rejected = outcome("causal").text();
        assert!(
            rejected.contains("causal is not defined for transactions; supported levels: strict-serializable"),
            "{rejected}"
        );
        std::fs::remove_file(&path).expect("the temporary file should be removable");
    }
}

#[test]
fn isolation_level_is_not_defined_for_registers() {
    let path = std::env::temp_dir().join(format!("quorate-txn-{}-register", std::process::id()));
    let text = "{\"quorate_history\":1,\"model\":\"kv\",\"clock\":\"ns\"}\n{\"p\":\"a\",\"f\":\"put\",\"k\":\"s\",\"v\":\"x\",\"inv\":1,\"ret\":2,\"r\":\"ok\"}\n";
    std::fs::write(&path, text).expect("the file should be writable");
    let options =
        RunOptions { asked: RequestedLevel::from_name("serializable").expect("a level"), ..RunOptions::default() };
    let report = run(&[Source::File(path.clone())], &options, &|_| {});
    std::fs::remove_file(&path).expect("the temporary file should be removable");
    assert_eq!(report.exit_code(), 2);
    assert!(report.text().contains("serializable is not defined for non-transactional operations"));
}

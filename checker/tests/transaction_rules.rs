//! One test for each rule of transaction checking, and for each kind of rejected input.

mod common;
#[allow(dead_code)]
#[path = "common/txns.rs"]
mod txns;

use std::time::Duration;

use common::Random;
use quorate_checker::txn::{
    Dependency, FORBIDDEN, Finding, Level, Order, Shape, TxnOptions, TxnReport, Why, check_transactions, verify,
};
use quorate_checker::{Asked, Budget, History, RunOptions, Source, Value, Verdict, read, run};
use txns::{ALL_RUNS, Load, Mop, Tx, draw, history};

fn judge(txs: &[Tx]) -> (History, TxnReport) {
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
fn an_acknowledged_append_that_a_later_read_misses_breaks_real_time_alone() {
    let (_, report) = judge(&[Tx::ok(0, 10, 20, "ax1"), Tx::ok(1, 30, 40, "rx")]);
    assert_eq!(names(&report), ["G-single-realtime"]);
    assert_eq!(strongest(&report), ["strict-read-committed", "strong-session-serializable"]);
    // Intervals are closed, so transactions that touch at one instant may have overlapped.
    let (_, report) = judge(&[Tx::ok(0, 10, 30, "ax1"), Tx::ok(1, 30, 40, "rx")]);
    assert_eq!(strongest(&report), ["strict-serializable"]);
    // On the same client, however, process order applies.
    let (_, report) = judge(&[Tx::ok(0, 10, 30, "ax1"), Tx::ok(0, 30, 40, "rx")]);
    assert_eq!(names(&report), ["G-single-process"]);
}

#[test]
fn a_register_read_that_shows_anothers_value_after_a_write_counts_as_before_it() {
    // Both of the last writers read 7. The second did so after its own write, which that read contradicts.
    let others = [Tx::ok(0, 0, 50, "wx7"), Tx::ok(1, 0, 50, "rx7 wx12")];
    let (_, report) = judge(&[&others[..], &[Tx::ok(2, 0, 50, "wx8 rx7 wx9")]].concat());
    assert!(names(&report).contains(&"lost-update".to_owned()), "{:?}", names(&report));
    // Reading its own write says nothing about other transactions.
    let (_, report) = judge(&[&others[..], &[Tx::ok(2, 0, 50, "wx8 rx8 wx9")]].concat());
    assert_eq!(names(&report), Vec::<String>::new());
}

#[test]
fn an_unknown_transaction_counts_once_somebody_sees_it() {
    // It was never observed, so it may not have committed.
    let (_, report) = judge(&[Tx::info(0, 0, "ax1 ay1"), Tx::ok(1, 10, 20, "rx ry")]);
    assert_eq!(strongest(&report), ["strict-serializable"]);
    // Observed on one key, it must have committed on the other too.
    let (_, report) = judge(&[Tx::info(0, 0, "ax1 ay1"), Tx::ok(1, 10, 20, "rx1 ry")]);
    assert_eq!(names(&report), ["G-single"]);
    // It never completes, so nothing follows it in real time.
    let (_, report) = judge(&[Tx::info(0, 0, "ax1"), Tx::ok(1, 10, 20, "rx"), Tx::ok(1, 30, 40, "rx1")]);
    assert_eq!(strongest(&report), ["strict-serializable"]);
    // Its reads are ignored.
    let (_, report) = judge(&[Tx::ok(0, 0, 5, "ax1"), Tx::info(1, 10, "rx ay1"), Tx::ok(2, 20, 30, "ry1")]);
    assert_eq!(strongest(&report), ["strict-serializable"]);
}

#[test]
fn what_a_transaction_has_read_of_a_register_it_reads_again() {
    for again in ["rx1 rx", "rx1 rx2", "wx3 rx1"] {
        let (_, report) = judge(&[Tx::ok(0, 0, 5, "wx1"), Tx::ok(0, 6, 7, "wx2"), Tx::ok(1, 0, 20, again)]);
        assert!(names(&report).contains(&"internal".to_string()), "{again}: {report:?}");
    }
}

#[test]
fn what_one_transaction_appends_is_read_in_its_order_and_with_no_gap() {
    for (appends, read) in [("ax1 ax2", "rx21"), ("ax1 ax2", "rx2"), ("ax1 ry ax2 ax3", "rx13")] {
        for writer in [Tx::ok(0, 0, 5, appends), Tx::info(0, 0, appends)] {
            let (_, report) = judge(&[writer, Tx::ok(1, 10, 20, read)]);
            assert!(names(&report).contains(&"internal".to_string()), "{appends}, {read}: {report:?}");
            assert_eq!(report.verdict(Level::from_name("serializable").expect("one")), Verdict::Violation);
        }
    }
    let (_, report) = judge(&[Tx::info(0, 0, "ax1 ax2"), Tx::ok(1, 10, 20, "rx21")]);
    let mut words = report.findings.iter().map(|finding| finding.words.as_str());
    assert_eq!(words.next_back(), Some("line 2 read 2 in x without 1 before it, but line 1 appended 1 first"));
    let (_, report) = judge(&[Tx::ok(0, 0, 5, "ax1 ax2"), Tx::ok(1, 10, 20, "rx12")]);
    assert_eq!(strongest(&report), ["strict-serializable"]);
}

#[test]
fn a_failed_transaction_never_happened_and_whoever_sees_it_has_an_aborted_read() {
    let (_, report) = judge(&[Tx::fail(0, 0, 5, "ax1"), Tx::ok(1, 10, 20, "rx")]);
    assert_eq!(strongest(&report), ["strict-serializable"]);
    let (_, report) = judge(&[Tx::fail(0, 0, 5, "ax1"), Tx::ok(1, 10, 20, "rx1")]);
    assert_eq!(names(&report), ["G1a"]);
    assert_eq!(strongest(&report), ["strict-read-uncommitted"]);
    assert!(report.findings[0].words.contains("line 2 read 1 in x, but line 1, which wrote it, failed"));
}

/// Uses enough transactions that auxiliary nodes replace the pairwise edges: readers of the initial x, writers of x,
/// and one transaction that does both.
#[test]
fn a_crowd_of_readers_comes_before_a_crowd_of_writers_but_nobody_before_itself() {
    const CROWD: u8 = 15;
    let one = |client: u8, mops: Vec<Mop>| Tx { mops, ..Tx::ok(client, 0, 100, "") };
    let crowd = |at: u8| {
        let readers = (0..CROWD).map(|client| one(client, vec![Mop::Get(0, 0)]));
        let writers = (0..CROWD).map(|client| one(CROWD + client, vec![Mop::Write(0, client + 1)]));
        let mut all: Vec<Tx> = readers.chain(writers).collect();
        all.insert(usize::from(CROWD + at), one(2 * CROWD, vec![Mop::Get(0, 0), Mop::Write(0, 100)]));
        all
    };
    for at in 0..=CROWD {
        let (_, report) = judge(&crowd(at));
        assert_eq!(strongest(&report), ["strict-serializable"], "{at}");
        for writer in (0..=CROWD).filter(|writer| *writer != at) {
            // The transaction that does both observes this writer on another key, but not on x.
            let mut all = crowd(at);
            all[usize::from(CROWD + writer)].mops.push(Mop::Write(1, 1));
            all[usize::from(CROWD + at)].mops.push(Mop::Get(1, 1));
            assert!(names(&judge(&all).1).contains(&"G-single".to_string()), "{at} {writer}");
        }
    }
}

#[test]
fn the_single_append_of_a_key_orders_it_unread() {
    let (_, report) = judge(&[Tx::ok(0, 0, 9, "rx ay1"), Tx::ok(1, 0, 9, "ry ax1")]);
    assert_eq!(names(&report), ["G2-item"]);
    // So do multiple appends: whichever is first, the reader observed none of them.
    let (_, report) = judge(&[Tx::ok(0, 0, 9, "rx ay1"), Tx::ok(1, 0, 9, "ry ax1"), Tx::ok(2, 0, 9, "ax2")]);
    assert_eq!(names(&report), ["G2-item"]);
}

#[test]
fn every_edge_tells_its_lines_and_what_they_show() {
    let (_, report) = judge(&[Tx::ok(0, 0, 9, "ax1 ay1"), Tx::ok(1, 0, 9, "ax2 ry"), Tx::ok(2, 0, 9, "rx12")]);
    let edges = &report.findings[0].edges;
    let words: Vec<&str> = edges.iter().map(|edge| edge.words.as_str()).collect();
    assert_eq!(words.len(), 2);
    assert!(words.contains(&"line 2 read y without 1, which line 1 appended"), "{words:?}");
    let overwrite = "line 1 appended 1 to x and line 2 appended 2 later, as the read on line 3 shows";
    assert!(words.contains(&overwrite), "{words:?}");
}

#[test]
fn a_shortest_cycle_is_shown() {
    // A ring of seven transactions, and then two more that create a shorter cycle.
    let mut txs: Vec<Tx> = Vec::new();
    for at in 0..7u8 {
        let (own, next) = (char::from(b'x' + at), char::from(b'x' + (at + 1) % 7));
        txs.push(Tx::ok(at, 0, 9, &format!("a{own}1 r{next}")));
    }
    let (_, report) = judge(&txs);
    assert_eq!(report.findings[0].edges.len(), 7);
    assert!(report.findings[0].is_shortest);
    txs.push(Tx::ok(9, 0, 9, "rx1 ay2 r|"));
    txs.push(Tx::ok(10, 0, 9, "ry1 a|2"));
    let (_, report) = judge(&txs);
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
        add(&|other| other.edges[at].why = Why::SameClient);
        add(&|other| {
            let edge = &mut other.edges[at];
            std::mem::swap(&mut edge.from, &mut edge.to);
        });
        let nowhere = || Value::Int(77);
        add(&|other| match &mut other.edges[at].why {
            Why::Appended { first, then, .. } => std::mem::swap(first, then),
            Why::Saw { value, .. } | Why::Missed { value, .. } | Why::SawReplaced { value, .. } => *value = nowhere(),
            Why::SawInitial { written, .. } => *written = nowhere(),
            Why::Assumed { before, .. } => *before = nowhere(),
            Why::SameClient | Why::RealTime => other.edges[at].dependency = Dependency::Ww,
        });
    }
    if finding.edges.is_empty() {
        add(&|other| other.values[0] = Value::Int(77));
        add(&|other| other.operations.truncate(0));
    }
    all
}

#[test]
fn a_finding_that_was_tampered_with_is_refused() {
    let (mut refused, mut shapes) = (0, std::collections::BTreeSet::new());
    for seed in 0..3_000 {
        let mut random = Random(seed);
        let load = Load {
            txns: 6,
            clients: 3,
            keys: 2,
            mops_max: 4,
            lists: seed % 3 != 0,
            lies: 20,
            unknowns: 10,
            failures: 20,
        };
        let runs = ALL_RUNS[random.below(5) as usize];
        let txs = draw(&mut random, load, runs);
        let (history, report) = judge(&txs);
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
                refused += 1;
            }
        }
    }
    assert!(refused > 20_000, "{refused}");
    assert_eq!(
        shapes.len(),
        FORBIDDEN.len() - 1,
        "expected every anomaly except cyclic versions, which needs an option: {shapes:?}"
    );
}

#[test]
fn a_budget_that_ends_leaves_what_was_found_and_nothing_else() {
    let mut random = Random(1);
    let load = Load { txns: 250, clients: 8, keys: 3, mops_max: 4, lists: true, lies: 3, unknowns: 0, failures: 0 };
    let history = history(&draw(&mut random, load, ALL_RUNS[0]));
    let within = |budget: Budget| {
        let options = TxnOptions { budget, ..TxnOptions::default() };
        check_transactions(&history, &options).expect("the history is well-formed")
    };
    let whole = within(Budget::default());
    assert_eq!((whole.ended, whole.verdict(Level::STRICT_SERIALIZABLE)), (None, Verdict::Violation));
    let none = within(Budget { bytes: 1_000, ..Budget::default() });
    assert_eq!((none.ended, none.verdict(Level::STRICT_SERIALIZABLE)), (Some("memory"), Verdict::Unknown));
    let mut unknowns = 0;
    for kilobytes in 1..200 {
        let some = within(Budget { bytes: kilobytes << 10, ..Budget::default() });
        for level in Level::all() {
            let verdict = some.verdict(level);
            assert!(verdict == Verdict::Unknown || verdict == whole.verdict(level), "{kilobytes} {}", level.name());
            unknowns += usize::from(
                verdict == Verdict::Unknown && some.verdict(Level::STRICT_SERIALIZABLE) == Verdict::Violation,
            );
        }
    }
    assert!(unknowns > 0, "some budget should give a partial result");
    let late = within(Budget { time: Some(Duration::ZERO), ..Budget::default() });
    assert_eq!((late.ended, late.verdict(Level::STRICT_SERIALIZABLE)), (Some("time"), Verdict::Unknown));
}

fn refusal(mops: &str) -> String {
    let text = format!(
        "{{:process 0, :time 1, :type :invoke, :f :txn, :value [[:append :x 1] [:r :y nil]]}}\n\
         {{:process 0, :time 2, :type :ok, :f :txn, :value [[:append :x 1] [:r :y []]]}}\n\
         {{:process 0, :time 3, :type :invoke, :f :txn, :value {mops}}}\n\
         {{:process 0, :time 4, :type :ok, :f :txn, :value {mops}}}\n"
    );
    let recorded = read(text.as_bytes(), None, None);
    let judged =
        recorded.and_then(|recorded| check_transactions(&recorded.history, &TxnOptions::default()).map(|_| ()));
    judged.map_or_else(|error| error.to_string(), |()| "checked".to_string())
}

#[test]
fn what_cannot_be_judged_is_refused_with_its_line() {
    assert_eq!(refusal("[[:append :x 2]]"), "checked");
    for (mops, reason) in [
        ("[[:append :x 1]]", "line 3: 1 is written to key :x twice (first on line 1)"),
        ("[[:append :x 2] [:append :x 2]]", "line 3: 2 is written to key :x twice (first on line 3)"),
        ("[[:w :x 2]]", "line 3: key :x is both appended to and written"),
        ("[[:w :z nil]]", "line 3: absent is written to key :z, but it is also the initial value"),
        ("[[:inc :x 2]]", "line 3: "),
        ("[[:r :x 5]]", "line 3: a read of list key :x returned 5, which is not a list"),
        ("[[:r]]", "line 3: "),
    ] {
        assert!(refusal(mops).starts_with(reason), "{mops}: {}", refusal(mops));
    }
}

/// The same history in every format that supports transactions.
const FORMS: [(&str, &str); 3] = [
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
fn a_run_judges_transactions_in_every_form_at_every_level() {
    for (form, text) in FORMS {
        let path = std::env::temp_dir().join(format!("quorate-txn-{}-{form}", std::process::id()));
        std::fs::write(&path, text).expect("the file should be writable");
        let outcome = |level: &str| {
            let asked = Asked::from_name(level).expect("a level");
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
            assert_eq!(report.exit_code(), exit, "{form} {level}: {}", report.text());
        }
        let text = outcome("strongest").text();
        for part in
            ["G-single-realtime", "predicate anomalies are not checked", "1 finding verified", "│  realtime  line"]
        {
            assert!(text.contains(part), "{form}: expected {part} in\n{text}");
        }
        let json = outcome("strict-serializable").json();
        for part in [r#""model":"transactions""#, r#""level":"strict-serializable""#, r#""type":"realtime""#] {
            assert!(json.contains(part), "{form}: expected {part} in\n{json}");
        }
        let refused = outcome("causal").text();
        assert!(
            refused.contains("causal is not defined for transactions; supported levels: strict-serializable"),
            "{refused}"
        );
        std::fs::remove_file(&path).expect("the temporary file should be removable");
    }
}

#[test]
fn a_level_of_transactions_is_not_defined_for_registers() {
    let path = std::env::temp_dir().join(format!("quorate-txn-{}-register", std::process::id()));
    let text = "{\"quorate_history\":1,\"model\":\"kv\",\"clock\":\"ns\"}\n{\"p\":\"a\",\"f\":\"put\",\"k\":\"s\",\"v\":\"x\",\"inv\":1,\"ret\":2,\"r\":\"ok\"}\n";
    std::fs::write(&path, text).expect("the file should be writable");
    let options = RunOptions { asked: Asked::from_name("serializable").expect("a level"), ..RunOptions::default() };
    let report = run(&[Source::File(path.clone())], &options, &|_| {});
    std::fs::remove_file(&path).expect("the temporary file should be removable");
    assert_eq!(report.exit_code(), 2);
    assert!(report.text().contains("serializable is not defined for non-transactional operations"));
}

//! Tests that a level has the same verdict however it is requested: by name, as the default, or in the table of
//! `--level strongest`.

use std::fmt::Write;

use crate::common::Random;
use crate::common::generators::generate_for_types;
use crate::common::isolation::holds;
use crate::common::txns::{ALL_MODES, Workload, generate_txns, history};
use crate::counts;
use crate::inputs::{check, expect};
use crate::levels::model;
use crate::options::options;
use crate::scaled::scaled;
use quorate_checker::levels::{self, Object};
use quorate_checker::{History, RunOptions, RunReport, Verdict, txn, write_jsonl};

fn file(history: &History) -> String {
    let mut bytes = Vec::new();
    write_jsonl(history, &mut bytes).expect("writing to a Vec cannot fail");
    String::from_utf8(bytes).expect("the format is UTF-8")
}

fn verdict(file: &str, flags: &str) -> Verdict {
    let report = check(file.as_bytes(), &options(flags));
    report.verdict().unwrap_or_else(|| panic!("{flags}: {}\n{file}", report.text()))
}

/// Returns the verdict on a level in the JSON of a report, if it lists the level.
fn listed(report: &RunReport, level: &str) -> Option<Verdict> {
    let (json, all) = (report.json(), [Verdict::Ok, Verdict::Unknown, Verdict::Violation]);
    let (_, levels) = json.split_once("\"levels\":[{").or(json.split_once("\"each\":[{"))?;
    all.into_iter().find(|verdict| levels.contains(&format!(r#""level":"{level}","verdict":"{}""#, verdict.name())))
}

#[test]
fn every_way_of_asking_agrees_on_register_transactions() {
    let (count, mut refuted_later) = (counts::histories(50, 3_000), 0);
    for seed in 0..count {
        let mut random = Random(seed);
        let load = Workload {
            txns: 3 + random.below(3) as usize,
            clients: 1 + random.below(3) as u8,
            keys: 1 + random.below(2) as u8,
            mops_max: 1 + random.below(3),
            lists: false,
            wrong_percent: [0, 15, 40][random.below(3) as usize],
            unknowns: [0, 20][random.below(2) as usize],
            failures: [0, 15][random.below(2) as usize],
        };
        let mode = ALL_MODES[random.below(5) as usize];
        let txs = generate_txns(&mut random, load, mode);
        let history = history(&txs);
        let file = file(&history);
        let strongest = check(file.as_bytes(), &options("--level strongest"));
        let default = verdict(&file, "");
        assert_eq!(strongest.verdict(), Some(default), "seed {seed}\n{file}");

        let graph = txn::check_transactions(&history, &txn::TxnOptions::default()).expect("it is well-formed");
        for level in txn::Level::all() {
            let case = || format!("seed {seed} {}\n{file}{}", level.name(), strongest.text());
            let found = listed(&strongest, &level.name()).unwrap_or_else(|| panic!("{}", case()));
            assert_eq!(verdict(&file, &format!("--level {}", level.name())), found, "{}", case());
            assert!(found != Verdict::Violation || !holds(&txs, level), "false alarm: {}", case());
            refuted_later += u64::from(found != graph.verdict(level));
        }
        // The search takes a client's transactions at equal times to be concurrent.
        let has_tie = txs.iter().any(|one| txs.iter().any(|next| one.client == next.client && one.end == next.invoke));
        let is_missed = default == Verdict::Ok && !holds(&txs, txn::Level::STRICT_SERIALIZABLE);
        assert!(has_tie || !is_missed, "seed {seed}\n{file}");
    }
    assert!(refuted_later > count / 50, "{refuted_later}");
}

#[test]
fn every_way_of_asking_agrees_on_every_data_type() {
    let sessions = ["read-your-writes", "monotonic-reads", "monotonic-writes", "writes-follow-reads"];
    for object in Object::ALL {
        for seed in 0..counts::histories(8, 500) {
            let file = file(&generate_for_types(&mut Random(seed), &[object], 7));
            let model = format!("--model {}", model(object).name());
            let strongest = check(file.as_bytes(), &options(&format!("{model} --level strongest")));
            if strongest.text().contains("nothing was checked") {
                continue;
            }
            for name in levels::Level::ALL.map(levels::Level::name) {
                // A request for one session guarantee checks all four.
                let together = if sessions.contains(&name) { &sessions[..] } else { &[name] };
                let Some(found) = together.iter().filter_map(|name| listed(&strongest, name)).max() else { continue };
                let alone = verdict(&file, &format!("{model} --level {name}"));
                assert_eq!(alone, found, "{object:?} seed {seed} {name}\n{file}");
            }
        }
    }
}

/// Returns transactions of one client that follow each other, each given as its micro-operations.
fn serial(transactions: impl IntoIterator<Item = String>) -> String {
    let mut file = String::new();
    for (steps, at) in transactions.into_iter().zip(1..) {
        writeln!(file, r#"{{"p":{},"f":"txn","v":[{steps}],"inv":{at}0,"ret":{at}5}}"#, at % 7).unwrap();
    }
    file
}

#[test]
fn stale_register_is_found_after_many_transactions() {
    let valid = (0..scaled(2_000, 21_000)).map(|at| format!(r#"["w",{},{at}]"#, at % 5));
    let stale = [r#"["w","a",1]"#, r#"["w","a",2]"#, r#"["r","a",1]"#].map(String::from);
    let report = check(serial(valid.chain(stale)).as_bytes(), &RunOptions { keep: true, ..options("") });
    let checked = report.files[0].outcome.as_ref().ok().and_then(|file| file.judged.as_ref()).expect("it is kept");
    assert_eq!(report.exit_code(), 1);
    assert!(checked.findings.iter().all(|finding| finding.operations.len() <= 3), "{}", report.text());
}

#[test]
fn strict_serializability_is_unknown_if_the_search_does_not_finish() {
    let wide = serial((0..1_000).map(|at| format!(r#"["w",{at},1]"#)));
    for flags in ["", "--level strict-serializable", "--level strongest"] {
        let mut small = options(flags);
        small.options.budget.bytes = 2_000_000;
        let report = check(wide.as_bytes(), &small);
        assert!(report.exit_code() == 3 && report.text().contains("it was skipped"), "{}", report.text());
        assert_eq!(listed(&report, "strict-snapshot-isolation"), Some(Verdict::Ok));
    }

    let mut few_states = options("");
    few_states.options.budget.states = 10;
    let report = check(wide.as_bytes(), &few_states);
    assert!(report.exit_code() == 3 && report.text().contains("state budget"), "{}", report.text());

    let mixed = serial([r#"["w",1,1],["append",2,1]"#.to_string()]);
    expect(&mixed, "", 3, "lists beside registers");
    expect(&mixed, "--level serializable", 0, "OK");
}

#[test]
fn level_whose_check_did_not_run_is_listed_as_unknown() {
    let report = check(serial([r#"["w",1,1]"#.to_string()]).as_bytes(), &options("--level read-committed"));
    assert_eq!(listed(&report, "serializable"), Some(Verdict::Ok));
    assert_eq!(listed(&report, "strict-serializable"), Some(Verdict::Unknown));
}

#[test]
fn history_that_only_the_search_refutes_fails_however_it_is_asked() {
    // Each register alone is linearizable, but the read has one write of each transaction.
    let torn = r#"{"p":1,"f":"txn","v":[["w","x",1],["w","y",1]],"inv":0,"ret":9}
{"p":2,"f":"txn","v":[["w","x",2],["w","y",2]],"inv":0,"ret":9}
{"p":3,"f":"txn","v":[["r","x",1],["r","y",2]],"inv":0,"ret":9}"#;
    for flags in ["", "--level strict-serializable", "--level strongest", "--minimize"] {
        expect(torn, flags, 1, "FAIL  no-order  (forbidden by strict-serializable)");
    }
    expect(torn.replace(r#""p":2,"#, r#""p":2,"k":"other","#), "", 1, "no-order");
}

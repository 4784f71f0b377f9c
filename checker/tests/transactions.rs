//! Tests the transaction checker against brute-force implementations of the isolation levels.

use crate::common::Random;
use crate::common::isolation::holds;
use crate::common::txns::{ALL_MODES, ExecutionMode, Mop, Tx, Workload, generate_txns, history};
use crate::counts;
use quorate_checker::txn::{Isolation, Level, TxnOptions, TxnReport, check_transactions, verify};
use quorate_checker::{Outcome, Verdict};

fn count() -> u64 {
    counts::histories(200, 2_000)
}

fn format_txs(txs: &[Tx]) -> String {
    txs.iter().enumerate().map(|(at, tx)| format!("  line {} {tx:?}\n", at + 1)).collect()
}

fn load(random: &mut Random, lists: bool) -> Workload {
    Workload {
        txns: 2 + random.below(4) as usize,
        clients: 1 + random.below(4) as u8,
        keys: 1 + random.below(3) as u8,
        mops_max: 1 + random.below(3),
        lists,
        wrong_percent: [0, 0, 15, 40][random.below(4) as usize],
        unknowns: [0, 20, 50][random.below(3) as usize],
        failures: [0, 15][random.below(2) as usize],
    }
}

/// Returns whether every write appears in some committed read of its key.
fn is_fully_read(txs: &[Tx]) -> bool {
    use quorate_checker::Outcome;
    let reads: Vec<&Mop> = txs.iter().filter(|tx| tx.outcome == Outcome::Ok).flat_map(|tx| &tx.mops).collect();
    let written = txs.iter().flat_map(|tx| tx.mops.iter().filter_map(Mop::written));
    written.into_iter().all(|(key, value)| {
        reads.iter().any(|mop| matches!(mop, Mop::List(of, list) if *of == key && list.contains(&value)))
    })
}

/// Returns the verdict on a history without anomalies. It is unknown if no transaction committed.
fn verdict_if_valid(txs: &[Tx]) -> Verdict {
    if txs.iter().any(|tx| tx.outcome == Outcome::Ok) { Verdict::Ok } else { Verdict::Unknown }
}

/// Checks the transactions and verifies every finding.
fn check_and_verify(txs: &[Tx], options: &TxnOptions) -> TxnReport {
    let history = history(txs);
    let report = check_transactions(&history, options).expect("the history is well-formed");
    if let Err(reason) = verify(&history, &report, options) {
        panic!("{reason}\n{}{:#?}", format_txs(txs), report.findings);
    }
    report
}

#[test]
fn list_verdicts_match_brute_force_at_every_level() {
    let mut violated = std::collections::BTreeMap::<String, u64>::new();
    for level in Level::all() {
        for seed in 0..count() {
            let mut random = Random(seed ^ 0x7e57 << 32 ^ (level.order as u64) << 50 ^ (level.isolation as u64) << 54);
            let load = load(&mut random, true);
            let runs = ALL_MODES[random.below(5) as usize];
            let txs = generate_txns(&mut random, load, runs);
            let expected = holds(&txs, level);
            let report = check_and_verify(&txs, &TxnOptions::default());
            let verdict = report.verdict(level);
            let case = || {
                format!("{} seed {seed} {runs:?} {load:?}\n{}{:#?}", level.name(), format_txs(&txs), report.findings)
            };
            if expected {
                assert_eq!(verdict, verdict_if_valid(&txs), "soundness: {}", case());
            } else {
                *violated.entry(level.name()).or_default() += 1;
                // With unread elements, the definition of snapshot isolation can be stricter than what the reads
                // reveal.
                if level.isolation != Isolation::SnapshotIsolation || is_fully_read(&txs) {
                    assert_eq!(verdict, Verdict::Violation, "completeness: {}", case());
                }
            }
        }
    }
    println!("{violated:?}");
    assert_eq!(violated.len(), 15, "every level should be violated by some history");
}

#[test]
fn register_verdicts_have_no_false_positives() {
    let mut violated = std::collections::BTreeMap::<String, (u64, u64)>::new();
    for level in Level::all() {
        for seed in 0..count() {
            let mut random = Random(seed ^ 0x4e65 << 32 ^ (level.order as u64) << 50 ^ (level.isolation as u64) << 54);
            let load = load(&mut random, false);
            let runs = ALL_MODES[random.below(5) as usize];
            let txs = generate_txns(&mut random, load, runs);
            let expected = holds(&txs, level);
            let report = check_and_verify(&txs, &TxnOptions::default());
            let verdict = report.verdict(level);
            let of_level = violated.entry(level.name()).or_default();
            of_level.0 += u64::from(!expected);
            of_level.1 += u64::from(verdict == Verdict::Violation);
            if expected {
                let case =
                    || format!("{} seed {seed} {runs:?}\n{}{:#?}", level.name(), format_txs(&txs), report.findings);
                assert_eq!(verdict, verdict_if_valid(&txs), "soundness: {}", case());
            }
        }
    }
    println!("{violated:?}");
}

#[test]
fn simulated_database_passes_its_own_and_all_weaker_levels() {
    let at = |runs: ExecutionMode| match runs {
        ExecutionMode::Serial => "strict-serializable",
        ExecutionMode::Snapshot => "strict-snapshot-isolation",
        ExecutionMode::StaleSnapshot => "snapshot-isolation",
        ExecutionMode::ReadCommitted => "read-committed",
        ExecutionMode::ReadUncommitted => "",
    };
    for runs in ALL_MODES {
        let Some(guaranteed) = Level::from_name(at(runs)) else { continue };
        for seed in 0..counts::histories(40, 2_000) {
            let mut random = Random(seed);
            let lists = random.chance(70);
            let load = Workload {
                txns: 60,
                clients: 6,
                keys: 3,
                mops_max: 4,
                lists,
                wrong_percent: 0,
                unknowns: 5,
                failures: 5,
            };
            let txs = generate_txns(&mut random, load, runs);
            let report = check_and_verify(&txs, &TxnOptions::default());
            for level in Level::all().filter(|level| guaranteed.implies(*level)) {
                assert_eq!(report.verdict(level), Verdict::Ok, "{} seed {seed} {:#?}", level.name(), report.findings);
            }
        }
    }
}

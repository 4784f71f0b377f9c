//! The examples from Elle's test suite, checked against their published verdicts.
//!
//! Each row has the transactions, the anomalies that Elle reports and we must find (we may find more), and the weakest
//! levels ruled out. An Elle model that has no level here maps to a level that implies it: consistent view, cursor
//! stability, update atomic and read atomic all map to snapshot isolation. A comment explains each deliberate
//! difference.

mod common;
#[allow(dead_code)]
#[path = "common/txns.rs"]
mod txns;

use quorate_checker::Verdict;
use quorate_checker::txn::{Level, Order, RegisterOrder, TxnOptions, check_transactions, verify};
use txns::{Tx, history};

/// The schedule of a row's transactions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum When {
    /// All concurrent, each on its own client.
    Together,
    /// Sequential, each on its own client.
    InTurn,
    /// Sequential, except that the last two are concurrent.
    LastTwoTogether,
    /// Sequential, on the given clients.
    By(&'static [u8]),
}

struct Row {
    name: &'static str,
    when: When,
    /// The transactions. The prefix `!` marks a failure and `?` an unknown outcome.
    txns: &'static [&'static str],
    order: Order,
    registers: RegisterOrder,
    anomalies: &'static [&'static str],
    broken: &'static [&'static str],
}

const fn row(
    name: &'static str,
    when: When,
    txns: &'static [&'static str],
    order: Order,
    anomalies: &'static [&'static str],
    broken: &'static [&'static str],
) -> Row {
    Row { name, when, txns, order, registers: RegisterOrder::Free, anomalies, broken }
}

use Order::{Data, Process, Realtime};
use When::{By, InTurn, LastTwoTogether, Together};

const SNAPSHOT_AND_REPEATABLE: &[&str] = &["snapshot-isolation", "repeatable-read"];

const LISTS: [Row; 28] = [
    row("G0", Together, &["ax1 ay1", "ax2 ay2", "rx12 ry21"], Realtime, &["G0"], &["read-uncommitted"]),
    row("G1a", Together, &["!ax1", "rx1"], Realtime, &["G1a"], &["read-committed"]),
    row("G1b", InTurn, &["ax1 ax2", "rx1"], Data, &["G-single", "G1b"], &["read-committed"]),
    row("G1c", Together, &["ax1 ry1", "ax2 ay1", "rx12 ry1"], Realtime, &["G1c"], &["read-committed"]),
    row("G-single", Together, &["ax1 ay1", "ax2 ry", "rx12"], Realtime, &["G-single"], SNAPSHOT_AND_REPEATABLE),
    row("G2", Together, &["ax1 ry", "ay1 rx"], Realtime, &["G2-item"], &["repeatable-read"]),
    row(
        "Strong SI violation",
        InTurn,
        &["ax1", "ax2", "rx1", "rx12"],
        Realtime,
        &["G-single-realtime"],
        // Elle has no strong variant of repeatable read.
        &["strict-snapshot-isolation", "strict-repeatable-read"],
    ),
    row(
        "Strong Session SI violation",
        By(&[0, 1, 1, 2]),
        &["ax1", "ax2", "rx1", "rx12"],
        Process,
        &["G-single-process"],
        &["strong-session-snapshot-isolation", "strong-session-repeatable-read"],
    ),
    row(
        "G-nonadjacent-process",
        By(&[0, 1, 1, 2]),
        &["rx rz1", "ax1", "rz", "az1"],
        Process,
        &["G-nonadjacent-process"],
        &["strong-session-snapshot-isolation", "strong-session-repeatable-read"],
    ),
    row(
        "contradictory read orders",
        Together,
        &["ax1 ry1", "ax2", "ax3 ay1", "rx13", "rx123"],
        Realtime,
        &["G1c", "incompatible-order"],
        &["read-committed"],
    ),
    row("dirty update: none", Together, &["!ax1"], Realtime, &[], &[]),
    row("dirty update: direct", Together, &["!ax1", "ax2", "rx12"], Realtime, &["dirty-update"], &["read-committed"]),
    row(
        "dirty update: indirect",
        Together,
        &["!ax1", "?ax2", "ax3", "rx123"],
        Realtime,
        &["dirty-update"],
        &["read-committed"],
    ),
    row(
        "duplicated elements",
        Together,
        &["ax1 ry1", "ax2 ay1", "rx121"],
        Realtime,
        &["G1c", "duplicate-elements"],
        &["read-uncommitted"],
    ),
    row(
        "internal consistency violation",
        Together,
        &["ax1 ax2 ax4", "ax3 rx1234"],
        Realtime,
        &["internal", "G0"],
        &["read-uncommitted"],
    ),
    row(
        "unobserved write",
        Together,
        &["ax1 ay1", "ax2 ay2", "ax3 ay3", "rx12", "ry2"],
        Realtime,
        &["G-single", "G0"],
        &["read-uncommitted"],
    ),
    row("repeatable read", Together, &["rx ay1", "ry ax1"], Realtime, &["G2-item"], &["repeatable-read"]),
    row(
        "G-nonadjacent",
        InTurn,
        &["ax1", "rx1 ry", "ay1", "ry1 rx"],
        Data,
        &["G-nonadjacent"],
        SNAPSHOT_AND_REPEATABLE,
    ),
    row(
        "two adjacent anti-dependencies are not G-nonadjacent",
        InTurn,
        &["rx5 ay1", "ry az2", "rz a{3", "r{3 a|4", "r| ax5"],
        Data,
        &[],
        &[],
    ),
    row(
        "lost update",
        Together,
        &["ax0", "rx0 ax1", "rx0 ax2"],
        Realtime,
        &["G2-item", "lost-update"],
        SNAPSHOT_AND_REPEATABLE,
    ),
    row("one txn, double write", Together, &["rx ax1 ax2", "rx12"], Realtime, &[], &[]),
    row(
        "wr and process",
        By(&[1, 2, 2]),
        &["rx1 ay1", "ry1", "ax1"],
        Process,
        &["G1c-process"],
        &["strong-session-read-committed"],
    ),
    row(
        "repeatable read and G-single",
        Together,
        &["ax1 ay1", "rx1 ry"],
        Realtime,
        &["G-single"],
        SNAPSHOT_AND_REPEATABLE,
    ),
    row(
        "repeatable read and G-nonadjacent",
        InTurn,
        &["ax1 a{1", "rx1 ry", "ay1 az2", "rz2 r{"],
        Data,
        &["G-nonadjacent"],
        SNAPSHOT_AND_REPEATABLE,
    ),
    row("future read", Together, &["rx1 ax1"], Realtime, &["future-read"], &["read-committed"]),
    row(
        "future read, external",
        Together,
        &["rx012 ax1", "ax0", "ax2"],
        Realtime,
        &["future-read"],
        &["read-committed"],
    ),
    row(
        "internal: nil, then something",
        Together,
        &["rx rx2", "ax2"],
        Realtime,
        &["internal"],
        SNAPSHOT_AND_REPEATABLE,
    ),
    row("internal: FaunaDB", Together, &["ax6 rx"], Realtime, &["internal"], &["snapshot-isolation"]),
];

const REGISTERS: [Row; 13] = [
    // Elle considers this history valid, and a comment in Elle calls that a bug.
    row("a value that was never written", InTurn, &["wx1", "gx2"], Realtime, &["never-written"], &["read-uncommitted"]),
    Row {
        registers: RegisterOrder::Linearizable,
        ..row(
            "a value reappears",
            InTurn,
            // The last transaction writes the 2.
            &["wx1", "gx2", "gx1", "wx2"],
            Data,
            &["cyclic-versions"],
            &["read-uncommitted"],
        )
    },
    row("G0, order unknown", Together, &["wx1 wy2", "wx2 wy1"], Realtime, &[], &[]),
    Row {
        registers: RegisterOrder::Sequential,
        ..row(
            "G0, sequential keys",
            By(&[0, 1, 0, 1]),
            &["wx1 wy2", "wx2 wy1", "gx2", "gy2"],
            Data,
            &["G0"],
            &["read-uncommitted"],
        )
    },
    row("G1a", Together, &["!wx1", "gx1"], Realtime, &["G1a"], &["read-committed"]),
    row("G1b", Together, &["wx1 wx2", "gx1"], Realtime, &["G1b"], &["read-committed"]),
    row("G1c", Together, &["wx1 gy1", "wy1 gx1"], Realtime, &["G1c"], &["read-committed"]),
    row("order of transactions unknown", Together, &["gx wy2", "wx3 wy4"], Realtime, &[], &[]),
    Row {
        registers: RegisterOrder::Linearizable,
        ..row(
            "G2-item, linearizable keys",
            LastTwoTogether,
            // The first transaction writes what Elle uses as the initial state.
            &["wx1 wy1", "gx1 gy1", "gx1 wy2", "gy1 wx2"],
            Data,
            &["G2-item"],
            &["repeatable-read"],
        )
    },
    row("initial state", Together, &["gx gy1", "wy1 wx2"], Realtime, &["G-single"], SNAPSHOT_AND_REPEATABLE),
    // Elle needs its `wfr-keys` option for this. Here the inference is always on, because it is sound.
    row(
        "writes follow reads",
        Together,
        &["wy1", "gy1 wx1 wy2", "gx1 gy1"],
        Realtime,
        &["G-single"],
        SNAPSHOT_AND_REPEATABLE,
    ),
    Row {
        registers: RegisterOrder::Sequential,
        ..row(
            "cyclic version order",
            By(&[0, 0, 0]),
            &["wx1", "wx2", "gx1"],
            Data,
            &["cyclic-versions"],
            &["read-uncommitted"],
        )
    },
    row("lost update", Together, &["wx5", "gx5 wx1", "gx5 wx2"], Realtime, &["lost-update"], SNAPSHOT_AND_REPEATABLE),
];

fn transactions(row: &Row) -> Vec<Tx> {
    let one = |(at, text): (usize, &&'static str)| {
        let (client, invoke, end) = match row.when {
            Together => (at as u8, 0, 100),
            InTurn => (at as u8, at as i64 * 10, at as i64 * 10 + 5),
            LastTwoTogether if at + 1 == row.txns.len() => (at as u8, at as i64 * 10 - 10, at as i64 * 10 + 5),
            LastTwoTogether => (at as u8, at as i64 * 10, at as i64 * 10 + 5),
            By(clients) => (clients[at], at as i64 * 10, at as i64 * 10 + 5),
        };
        match (text.strip_prefix('!'), text.strip_prefix('?')) {
            (Some(text), _) => Tx::fail(client, invoke, end, text),
            (_, Some(text)) => Tx::info(client, invoke, text),
            (None, None) => Tx::ok(client, invoke, end, text),
        }
    };
    row.txns.iter().enumerate().map(one).collect()
}

#[test]
fn every_published_example_has_the_published_verdict() {
    let mut wrong = Vec::new();
    for row in LISTS.iter().chain(&REGISTERS) {
        let history = history(&transactions(row));
        let options = TxnOptions { order: row.order, registers: row.registers, ..TxnOptions::default() };
        let report = check_transactions(&history, &options).expect("the history is well-formed");
        verify(&history, &report, &options).unwrap_or_else(|refused| panic!("{}: {refused}\n{report:#?}", row.name));
        let found: Vec<String> = report.findings.iter().map(|finding| finding.anomaly.name()).collect();
        let is_missing = |anomaly: &&&str| !found.iter().any(|name| name == **anomaly);
        wrong.extend(
            row.anomalies.iter().filter(is_missing).map(|anomaly| format!("{}: {anomaly} was not found", row.name)),
        );
        let broken: Vec<Level> = Level::all().filter(|level| report.verdict(*level) == Verdict::Violation).collect();
        let weakest =
            broken.iter().filter(|level| broken.iter().all(|other| level == &other || !level.implies(*other)));
        let mut weakest: Vec<String> = weakest.map(|level| level.name()).collect();
        let mut expected: Vec<String> = row.broken.iter().map(|name| (*name).to_string()).collect();
        weakest.sort();
        expected.sort();
        if weakest != expected {
            wrong.push(format!(
                "{}: weakest violated levels are {weakest:?}, expected {expected:?}; anomalies found: {found:?}",
                row.name
            ));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

//! The examples from Elle's test suite, checked against their published verdicts.
//!
//! Each row has the transactions, the anomalies that Elle reports and we must find (we may find more), and the weakest
//! levels ruled out. An Elle model that has no level here maps to a level that implies it: consistent view, cursor
//! stability, update atomic and read atomic all map to snapshot isolation. A comment explains each deliberate
//! difference.

use crate::common::txns::{Tx, history};
use quorate_checker::Verdict;
use quorate_checker::txn::{Level, Order, RegisterOrder, TxnOptions, check_transactions, verify};

/// The schedule of a row's transactions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Schedule {
    /// All concurrent, each on its own client.
    Concurrent,
    /// Sequential, each on its own client.
    Sequential,
    /// Sequential, except that the last two are concurrent.
    LastTwoConcurrent,
    /// Sequential, on the given clients.
    OnClients(&'static [u8]),
}

struct Row {
    name: &'static str,
    schedule: Schedule,
    /// The transactions. The prefix `!` marks a failure and `?` an unknown outcome.
    txns: &'static [&'static str],
    order: Order,
    registers: RegisterOrder,
    anomalies: &'static [&'static str],
    violated: &'static [&'static str],
}

const fn row(
    name: &'static str,
    schedule: Schedule,
    txns: &'static [&'static str],
    order: Order,
    anomalies: &'static [&'static str],
    violated: &'static [&'static str],
) -> Row {
    Row { name, schedule, txns, order, registers: RegisterOrder::Free, anomalies, violated }
}

use Order::{Data, Process, Realtime};
use Schedule::{Concurrent, LastTwoConcurrent, OnClients, Sequential};

const SNAPSHOT_AND_REPEATABLE: &[&str] = &["snapshot-isolation", "repeatable-read"];

const LISTS: [Row; 28] = [
    row("G0", Concurrent, &["ax1 ay1", "ax2 ay2", "rx12 ry21"], Realtime, &["G0"], &["read-uncommitted"]),
    row("G1a", Concurrent, &["!ax1", "rx1"], Realtime, &["G1a"], &["read-committed"]),
    row("G1b", Sequential, &["ax1 ax2", "rx1"], Data, &["G-single", "G1b"], &["read-committed"]),
    row("G1c", Concurrent, &["ax1 ry1", "ax2 ay1", "rx12 ry1"], Realtime, &["G1c"], &["read-committed"]),
    row("G-single", Concurrent, &["ax1 ay1", "ax2 ry", "rx12"], Realtime, &["G-single"], SNAPSHOT_AND_REPEATABLE),
    row("G2", Concurrent, &["ax1 ry", "ay1 rx"], Realtime, &["G2-item"], &["repeatable-read"]),
    row(
        "Strong SI violation",
        Sequential,
        &["ax1", "ax2", "rx1", "rx12"],
        Realtime,
        &["G-single-realtime"],
        // Elle has no strong variant of repeatable read.
        &["strict-snapshot-isolation", "strict-repeatable-read"],
    ),
    row(
        "Strong Session SI violation",
        OnClients(&[0, 1, 1, 2]),
        &["ax1", "ax2", "rx1", "rx12"],
        Process,
        &["G-single-process"],
        &["strong-session-snapshot-isolation", "strong-session-repeatable-read"],
    ),
    row(
        "G-nonadjacent-process",
        OnClients(&[0, 1, 1, 2]),
        &["rx rz1", "ax1", "rz", "az1"],
        Process,
        &["G-nonadjacent-process"],
        &["strong-session-snapshot-isolation", "strong-session-repeatable-read"],
    ),
    row(
        "contradictory read orders",
        Concurrent,
        &["ax1 ry1", "ax2", "ax3 ay1", "rx13", "rx123"],
        Realtime,
        &["G1c", "incompatible-order"],
        &["read-committed"],
    ),
    row("dirty update: none", Concurrent, &["!ax1"], Realtime, &[], &[]),
    row("dirty update: direct", Concurrent, &["!ax1", "ax2", "rx12"], Realtime, &["dirty-update"], &["read-committed"]),
    row(
        "dirty update: indirect",
        Concurrent,
        &["!ax1", "?ax2", "ax3", "rx123"],
        Realtime,
        &["dirty-update"],
        &["read-committed"],
    ),
    row(
        "duplicated elements",
        Concurrent,
        &["ax1 ry1", "ax2 ay1", "rx121"],
        Realtime,
        &["G1c", "duplicate-elements"],
        &["read-uncommitted"],
    ),
    row(
        "internal consistency violation",
        Concurrent,
        &["ax1 ax2 ax4", "ax3 rx1234"],
        Realtime,
        &["internal", "G0"],
        &["read-uncommitted"],
    ),
    row(
        "unobserved write",
        Concurrent,
        &["ax1 ay1", "ax2 ay2", "ax3 ay3", "rx12", "ry2"],
        Realtime,
        &["G-single", "G0"],
        &["read-uncommitted"],
    ),
    row("repeatable read", Concurrent, &["rx ay1", "ry ax1"], Realtime, &["G2-item"], &["repeatable-read"]),
    row(
        "G-nonadjacent",
        Sequential,
        &["ax1", "rx1 ry", "ay1", "ry1 rx"],
        Data,
        &["G-nonadjacent"],
        SNAPSHOT_AND_REPEATABLE,
    ),
    row(
        "two adjacent anti-dependencies are not G-nonadjacent",
        Sequential,
        &["rx5 ay1", "ry az2", "rz a{3", "r{3 a|4", "r| ax5"],
        Data,
        &[],
        &[],
    ),
    row(
        "lost update",
        Concurrent,
        &["ax0", "rx0 ax1", "rx0 ax2"],
        Realtime,
        &["G2-item", "lost-update"],
        SNAPSHOT_AND_REPEATABLE,
    ),
    row("one txn, double write", Concurrent, &["rx ax1 ax2", "rx12"], Realtime, &[], &[]),
    row(
        "wr and process",
        OnClients(&[1, 2, 2]),
        &["rx1 ay1", "ry1", "ax1"],
        Process,
        &["G1c-process"],
        &["strong-session-read-committed"],
    ),
    row(
        "repeatable read and G-single",
        Concurrent,
        &["ax1 ay1", "rx1 ry"],
        Realtime,
        &["G-single"],
        SNAPSHOT_AND_REPEATABLE,
    ),
    row(
        "repeatable read and G-nonadjacent",
        Sequential,
        &["ax1 a{1", "rx1 ry", "ay1 az2", "rz2 r{"],
        Data,
        &["G-nonadjacent"],
        SNAPSHOT_AND_REPEATABLE,
    ),
    row("future read", Concurrent, &["rx1 ax1"], Realtime, &["future-read"], &["read-committed"]),
    row(
        "future read, external",
        Concurrent,
        &["rx012 ax1", "ax0", "ax2"],
        Realtime,
        &["future-read"],
        &["read-committed"],
    ),
    row(
        "internal: nil, then something",
        Concurrent,
        &["rx rx2", "ax2"],
        Realtime,
        &["internal"],
        SNAPSHOT_AND_REPEATABLE,
    ),
    row("internal: FaunaDB", Concurrent, &["ax6 rx"], Realtime, &["internal"], &["snapshot-isolation"]),
];

const REGISTERS: [Row; 13] = [
    // Elle considers this history valid, and a comment in Elle calls that a bug.
    row(
        "a value that was never written",
        Sequential,
        &["wx1", "gx2"],
        Realtime,
        &["never-written"],
        &["read-uncommitted"],
    ),
    Row {
        registers: RegisterOrder::Linearizable,
        ..row(
            "a value reappears",
            Sequential,
            // The last transaction writes the 2.
            &["wx1", "gx2", "gx1", "wx2"],
            Data,
            &["cyclic-versions"],
            &["read-uncommitted"],
        )
    },
    row("G0, order unknown", Concurrent, &["wx1 wy2", "wx2 wy1"], Realtime, &[], &[]),
    Row {
        registers: RegisterOrder::Sequential,
        ..row(
            "G0, sequential keys",
            OnClients(&[0, 1, 0, 1]),
            &["wx1 wy2", "wx2 wy1", "gx2", "gy2"],
            Data,
            &["G0"],
            &["read-uncommitted"],
        )
    },
    row("G1a", Concurrent, &["!wx1", "gx1"], Realtime, &["G1a"], &["read-committed"]),
    row("G1b", Concurrent, &["wx1 wx2", "gx1"], Realtime, &["G1b"], &["read-committed"]),
    row("G1c", Concurrent, &["wx1 gy1", "wy1 gx1"], Realtime, &["G1c"], &["read-committed"]),
    row("order of transactions unknown", Concurrent, &["gx wy2", "wx3 wy4"], Realtime, &[], &[]),
    Row {
        registers: RegisterOrder::Linearizable,
        ..row(
            "G2-item, linearizable keys",
            LastTwoConcurrent,
            // The first transaction writes what Elle uses as the initial state.
            &["wx1 wy1", "gx1 gy1", "gx1 wy2", "gy1 wx2"],
            Data,
            &["G2-item"],
            &["repeatable-read"],
        )
    },
    row("initial state", Concurrent, &["gx gy1", "wy1 wx2"], Realtime, &["G-single"], SNAPSHOT_AND_REPEATABLE),
    // Elle needs its `wfr-keys` option for this. Here the inference is always on, because it is sound.
    row(
        "writes follow reads",
        Concurrent,
        &["wy1", "gy1 wx1 wy2", "gx1 gy1"],
        Realtime,
        &["G-single"],
        SNAPSHOT_AND_REPEATABLE,
    ),
    Row {
        registers: RegisterOrder::Sequential,
        ..row(
            "cyclic version order",
            OnClients(&[0, 0, 0]),
            &["wx1", "wx2", "gx1"],
            Data,
            &["cyclic-versions"],
            &["read-uncommitted"],
        )
    },
    row("lost update", Concurrent, &["wx5", "gx5 wx1", "gx5 wx2"], Realtime, &["lost-update"], SNAPSHOT_AND_REPEATABLE),
];

fn transactions(row: &Row) -> Vec<Tx> {
    let one = |(at, text): (usize, &&'static str)| {
        let (client, invoke, end) = match row.schedule {
            Concurrent => (at as u8, 0, 100),
            Sequential => (at as u8, at as i64 * 10, at as i64 * 10 + 5),
            LastTwoConcurrent if at + 1 == row.txns.len() => (at as u8, at as i64 * 10 - 10, at as i64 * 10 + 5),
            LastTwoConcurrent => (at as u8, at as i64 * 10, at as i64 * 10 + 5),
            OnClients(clients) => (clients[at], at as i64 * 10, at as i64 * 10 + 5),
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
    let mut failures = Vec::new();
    for row in LISTS.iter().chain(&REGISTERS) {
        let history = history(&transactions(row));
        let options = TxnOptions { order: row.order, registers: row.registers, ..TxnOptions::default() };
        let report = check_transactions(&history, &options).expect("the history is well-formed");
        verify(&history, &report, &options).unwrap_or_else(|reason| panic!("{}: {reason}\n{report:#?}", row.name));
        let found: Vec<String> = report.findings.iter().map(|finding| finding.anomaly.name()).collect();
        let is_missing = |anomaly: &&&str| !found.iter().any(|name| name == **anomaly);
        failures.extend(
            row.anomalies.iter().filter(is_missing).map(|anomaly| format!("{}: {anomaly} was not found", row.name)),
        );
        let violated: Vec<Level> = Level::all().filter(|level| report.verdict(*level) == Verdict::Violation).collect();
        let weakest =
            violated.iter().filter(|level| violated.iter().all(|other| level == &other || !level.implies(*other)));
        let mut weakest: Vec<String> = weakest.map(|level| level.name()).collect();
        let mut expected: Vec<String> = row.violated.iter().map(|name| (*name).to_string()).collect();
        weakest.sort();
        expected.sort();
        if weakest != expected {
            failures.push(format!(
                "{}: weakest violated levels are {weakest:?}, expected {expected:?}; anomalies found: {found:?}",
                row.name
            ));
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

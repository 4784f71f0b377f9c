//! Transactions: which isolation a history of them shows, by Elle's method.
//!
//! A transaction is a list of micro-operations on several keys, so nothing here is judged key by key. From what reads
//! show it is inferred which transaction overwrote, was read by, or was missed by which other ([`lists`], [`registers`]);
//! the order of each client and real time are added. A cycle in that graph is an anomaly, and its kind tells which levels
//! it breaks ([`level`] has the table). Anomalies without a cycle are found on the way.
//!
//! For lists the verdict is exact: what reads show fixes the order of every key as far as any answer depends on it. For
//! registers the order of versions is known in part, so `ok` means that no anomaly was found. Predicates are not
//! judged: no micro-operation here has one.
//!
//! What a transaction of unknown outcome read says nothing; what it wrote counts once somebody sees it. Failed ones never
//! happened; whoever sees their writes has G1a.
//!
//! Near-linear: one comparison of each read with the longest of its key, and one pass for the components of a graph with
//! a few edges for each micro-operation. Only what is in a component is looked at again. Time and bytes are those of
//! [`crate::Budget`]; what was found when they end is told, and the levels not decided by it are unknown.
//!
//! Source: Kingsbury and Alvaro, *Elle: Inferring Isolation Anomalies from Experimental Observations* (VLDB 2020).

mod budget;
mod components;
mod cycles;
mod direct_anomalies;
mod explain;
mod finding;
mod graph;
mod level;
mod lists;
mod registers;
mod render;
mod report;
mod single;
mod transactions;
mod verify;
mod versions;

use crate::format::read::ReadError;
use crate::history::{History, Kind};

pub use finding::{Dependency, Edge, Finding, Why};
pub use level::{Anomaly, FORBIDDEN, Isolation, Level, Order, Row, Shape};
pub(crate) use render::Shown;
pub use render::TxnAsked;
pub use report::{TxnOptions, TxnReport};
pub use transactions::RegisterOrder;
pub use verify::{FindingRefusal, verify};

use budget::{Ended, Meter};
use direct_anomalies::Troubles;
use explain::Explainer;
use graph::Edges;
use lists::Lists;
use transactions::{Holds, Transactions, Unread};
use versions::Versions;

/// Is this a history of transactions? Then it is judged as a whole.
pub fn is_transactional(history: &History) -> bool {
    history.operations().iter().any(|operation| operation.kind == Kind::Txn)
}

/// Judges a history of transactions.
///
/// # Errors
/// A call that is no transaction, a micro-operation that is none of append, w and r, or a value written twice to a key:
/// with its line.
pub fn check_transactions(history: &History, options: &TxnOptions) -> Result<TxnReport, ReadError> {
    let mut meter = Meter::start(options.budget, &options.stop);
    let mut report = TxnReport {
        findings: Vec::new(),
        ended: None,
        order: options.order,
        outcomes: [0; 3],
        lists: 0,
        registers: 0,
        answers: 0,
        circles: (0, 0),
    };
    let read = match Transactions::read(history, &options.init, &mut meter) {
        Ok(read) => read,
        Err(Unread::Malformed(error)) => return Err(error),
        Err(Unread::Ended(Ended(budget))) => {
            report.ended = Some(budget);
            return Ok(report);
        }
    };
    for txn in &read.txns {
        let outcome = if txn.is_ok() { 0 } else { 2 - usize::from(txn.is_failed()) };
        report.outcomes[outcome] += 1;
    }
    report.lists = read.holds.iter().filter(|holds| **holds == Holds::List).count();
    report.registers = read.keys.len() - report.lists;
    report.answers =
        read.mops.iter().filter(|mop| mop.write == transactions::NONE && read.txn(mop.txn).is_ok()).count();
    let mut troubles = Troubles::default();
    if let Err(Ended(budget)) = judge(&read, options, &mut troubles, &mut report, &mut meter) {
        report.ended = Some(budget);
    }
    report.findings.extend(troubles.list.iter().map(|found| explain::trouble(history, found)));
    report.findings.sort_by_key(|finding| finding.anomaly);
    Ok(report)
}

fn judge(
    read: &Transactions<'_>,
    options: &TxnOptions,
    troubles: &mut Troubles,
    report: &mut TxnReport,
    meter: &mut Meter,
) -> Result<(), Ended> {
    let mut edges = Edges::new(read.txns.len());
    let lists = Lists::infer(read, &mut edges, troubles, meter)?;
    registers::infer(read, &mut edges, troubles, meter)?;
    let versions = Versions::infer(read, options.registers, &mut edges, troubles, meter)?;
    single::judge(read, &lists, troubles, meter)?;
    if options.order >= Order::Process {
        edges.link_processes(read, meter)?;
    }
    if options.order == Order::Realtime {
        edges.link_times(read, meter)?;
    }
    let found = cycles::find(read, edges, options.order, meter);
    let explainer = Explainer { read, lists: &lists, versions: &versions };
    report.findings.extend(found.cycles.iter().map(|cycle| explainer.cycle(cycle)));
    report.circles = (found.components, found.members);
    found.ended.map_or(Ok(()), Err)
}

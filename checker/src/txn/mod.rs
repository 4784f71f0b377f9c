//! Transactional isolation checker, using Elle's method.
//!
//! A transaction is a list of micro-operations on multiple keys, so the history is checked as a whole. Write-write,
//! write-read and read-write dependencies are inferred from the reads (`lists`, `registers`), and process and real-time
//! edges are added. A cycle in this graph is an anomaly, and its kind determines which isolation levels it violates
//! (see [`FORBIDDEN`]). Non-cyclic anomalies are detected during inference.
//!
//! For lists the verdict is exact: the reads determine each key's version order as far as any result depends on it. For
//! registers the version order is only partly known, so `ok` means only that no anomaly was found. Predicate anomalies
//! are not checked, because no micro-operation has a predicate.
//!
//! The reads of a transaction with an unknown outcome are ignored; its writes count once they are observed. Failed
//! transactions have no effect, so reading one of their writes is an aborted read (G1a).
//!
//! The cost is near-linear: each read is compared once with the longest read of its key, and one pass finds the
//! strongly connected components of a graph with a few edges per micro-operation. Only those components are examined
//! further. Time and memory are bounded by `Budget`. If it runs out, the findings so far are reported and the levels
//! they do not decide are unknown.
//!
//! See Kingsbury and Alvaro, *Elle: Inferring Isolation Anomalies from Experimental Observations* (VLDB 2020).

mod assessment;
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

pub(crate) use assessment::{Assessment, RegisterCheck, SerialSearch};
pub use finding::{Dependency, Edge, Evidence, Finding};
pub use level::{Anomaly, FORBIDDEN, Isolation, Level, Order, Row, Shape};
pub use render::TxnQuery;
pub(crate) use render::TxnReportView;
pub use report::{TxnOptions, TxnReport};
pub use transactions::RegisterOrder;
pub use verify::{FindingRefusal, verify};

use budget::{BudgetExhausted, Meter};
use direct_anomalies::DirectAnomalies;
use explain::Explainer;
use graph::Edges;
use lists::Lists;
use transactions::{KeyType, LoadError, Transactions};
use versions::VersionOrder;

/// Returns whether the history contains transactions, and must therefore be checked as a whole.
pub fn is_transactional(history: &History) -> bool {
    history.operations().iter().any(|operation| operation.kind == Kind::Txn)
}

/// Checks a history of transactions.
///
/// # Errors
/// Returns an error with the line number if an operation is not a transaction, a micro-operation is not `append`, `w`
/// or `r`, or a value is written twice to the same key.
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
    let parsed = match Transactions::parse(history, &options.init, &mut meter) {
        Ok(parsed) => parsed,
        Err(LoadError::Malformed(error)) => return Err(error),
        Err(LoadError::Exhausted(BudgetExhausted(budget))) => {
            report.ended = Some(budget);
            return Ok(report);
        }
    };
    for txn in &parsed.txns {
        let outcome = if txn.is_ok() { 0 } else { 2 - usize::from(txn.is_failed()) };
        report.outcomes[outcome] += 1;
    }
    report.lists = parsed.key_types.iter().filter(|holds| **holds == KeyType::List).count();
    report.registers = parsed.keys.len() - report.lists;
    report.answers =
        parsed.mops.iter().filter(|mop| mop.write == transactions::NONE && parsed.txn(mop.txn).is_ok()).count();
    let mut anomalies = DirectAnomalies::default();
    if let Err(BudgetExhausted(budget)) = find_anomalies(&parsed, options, &mut anomalies, &mut report, &mut meter) {
        report.ended = Some(budget);
    }
    report.findings.extend(anomalies.list.iter().map(|found| explain::direct_finding(history, found)));
    report.findings.sort_by_key(|finding| finding.anomaly);
    Ok(report)
}

fn find_anomalies(
    parsed: &Transactions<'_>,
    options: &TxnOptions,
    anomalies: &mut DirectAnomalies,
    report: &mut TxnReport,
    meter: &mut Meter,
) -> Result<(), BudgetExhausted> {
    let mut edges = Edges::new(parsed.txns.len());
    let lists = Lists::infer(parsed, &mut edges, anomalies, meter)?;
    registers::infer(parsed, &mut edges, anomalies, meter)?;
    let versions = VersionOrder::infer(parsed, options.registers, &mut edges, anomalies, meter)?;
    single::check_internal_and_lost_updates(parsed, &lists, anomalies, meter)?;
    if options.order >= Order::Process {
        edges.link_processes(parsed, meter)?;
    }
    if options.order == Order::Realtime {
        edges.link_realtime(parsed, meter)?;
    }
    let found = cycles::find(parsed, edges, options.order, meter);
    let explainer = Explainer { parsed, lists: &lists, versions: &versions };
    report.findings.extend(found.cycles.iter().map(|cycle| explainer.cycle(cycle)));
    report.circles = (found.components, found.members);
    found.ended.map_or(Ok(()), Err)
}

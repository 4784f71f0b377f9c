//! Converts the client operations of a run into a history for the checker.

use crate::history::{Ending, OpRecord};
use crate::keys::{keyspace_of, ttl_and_transaction_ops};
use crate::oracle::history_of;
use crate::report::Report;
use quorate_checker::{Clock, History};
use quorate_core::types::id::Key;
use quorate_core::types::keyspace::Mode;
use quorate_traces::Plan;
use std::collections::{BTreeMap, BTreeSet};

/// Returns the history of a run, and the names of the keys that it leaves out. Those have siblings, TTLs or
/// transactions, which a history of registers cannot express.
pub fn export_history(plan: &Plan, report: &Report) -> (History, Vec<String>) {
    let special = ttl_and_transaction_ops(plan);
    let with_siblings = plan.ops.iter().filter(|op| {
        keyspace_of(&plan.shape.cluster.keyspaces, &op.key).is_some_and(|keyspace| keyspace.mode == Mode::Siblings)
    });
    let left_out = special.into_iter().chain(with_siblings).filter_map(|op| Key::new(op.key.0.clone()).ok());
    let left_out: BTreeSet<String> = left_out.map(|key| format!("{key:?}")).collect();
    // An operation with an unknown outcome stays open, so its client continues under a new number.
    let (mut renamed, mut last) = (BTreeMap::new(), report.history.iter().map(|it| it.client).max().unwrap_or(0));
    let mut records: Vec<OpRecord> = report.history.clone();
    records.sort_by_key(|record| record.invoke);
    for record in &mut records {
        let client = renamed.entry(record.client).or_insert(record.client);
        (record.client, record.version) = (*client, None);
        if record.ending == Ending::Unknown {
            last += 1;
            *client = last;
        }
    }
    let name = |key: u32| report.keys[key as usize].as_str();
    let (mut history, _) = history_of(&records, name, |key| !left_out.contains(name(key)));
    history.set_clock(Clock::Us);
    (history, left_out.into_iter().collect())
}

//! Explains a stale read: which replicas held the missed write when the read was answered, and what happened to the
//! messages that carried it to the others.

use crate::action::mentions_key;
use crate::debug::{Propagation, Session};
use crate::history::OpRecord;
use crate::report::Report;
use quorate_core::types::id::NodeId;
use quorate_core::types::version::Version;
use quorate_traces::{OpKind, Plan};
use std::collections::BTreeMap;

/// Explains the first violation of a run if it involves a read and a newer write; otherwise returns `None`. Replays the
/// run up to the read's response.
pub(super) fn explain_stale_read(plan: &Plan, report: &Report) -> Option<String> {
    let first = report.first()?;
    let involved = || report.history.iter().filter(|record| first.ops.contains(&record.op));
    let read =
        involved().filter(|record| record.what == OpKind::Get && record.ret.is_some()).max_by_key(|read| read.ret)?;
    let written = involved().filter(|record| record.what != OpKind::Get && record.version > read.version);
    let write = written.max_by_key(|write| write.version)?;
    let written = (first.key.as_deref()?, write.version?, write.invoke);
    let mut replicas = write_status_at_response(Session::new(plan).ok()?, written, read)?;
    replicas.sort_by_key(|(node, _)| *node);
    Some(describe(&replicas, read, write))
}

/// Returns the status of the write on each replica at the time the read was answered.
fn write_status_at_response(
    mut session: Session,
    (key, version, since): (&str, Version, u64),
    read: &OpRecord,
) -> Option<Vec<(NodeId, WriteStatus)>> {
    let (mut lost, mut replicas) = (BTreeMap::new(), None);
    let written = version.to_string();
    while session.next_at().is_some_and(|at| at < since) {
        session.step();
    }
    while let Some(step_report) = session.step_with_report() {
        for action in &step_report.deeds {
            if let (Some(message), Some((_, reason))) = (&action.message, action.words.rsplit_once("lost: "))
                && mentions_key(&action.words, &written)
            {
                lost.insert(message.to, reason.to_owned());
            }
            if action.node == Some(read.via) && action.words.starts_with("answers ") && session.now() >= read.invoke {
                let status = |(node, reach)| match (reach, lost.get(&node)) {
                    (Propagation::Held, _) => (node, WriteStatus::Held),
                    (Propagation::InFlight, _) => (node, WriteStatus::Missing(format!("in flight to {node}"))),
                    (Propagation::Nowhere, Some(reason)) => {
                        (node, WriteStatus::Missing(format!("lost in transit to {node} ({reason})")))
                    }
                    (Propagation::Nowhere, None) => (node, WriteStatus::Missing(format!("not on {node}"))),
                };
                replicas = Some(session.propagation_of(key, version).into_iter().map(status).collect());
            }
        }
        // The client receives the last response that was sent before this event.
        if step_report.moment.event == "answer" && step_report.moment.op == Some(read.op) {
            break;
        }
    }
    replicas
}

enum WriteStatus {
    Held,
    /// The replica lacks the write. The text says where the write was instead.
    Missing(String),
}

fn describe(replicas: &[(NodeId, WriteStatus)], read: &OpRecord, write: &OpRecord) -> String {
    let holders =
        replicas.iter().filter(|(_, status)| matches!(status, WriteStatus::Held)).map(|(node, _)| node.to_string());
    let others = replicas.iter().filter_map(|(_, status)| match status {
        WriteStatus::Held => None,
        WriteStatus::Missing(location) => Some(location.clone()),
    });
    let (holders, others): (Vec<_>, Vec<_>) = (holders.collect(), others.collect());
    let held = match &holders[..] {
        [] => "no replica held".to_owned(),
        [one] => format!("only {one} held"),
        many => format!("{} held", join_with_and(many)),
    };
    let rest = if others.is_empty() { String::new() } else { format!("; it was {}", join_with_and(&others)) };
    format!("when {} answered op {}, {held} the write of op {}{rest}", read.via, read.op, write.op)
}

/// Formats a list as `a`, `a and b` or `a, b and c`.
fn join_with_and(parts: &[String]) -> String {
    match parts {
        [] => String::new(),
        [one] => one.clone(),
        [most @ .., last] => format!("{} and {last}", most.join(", ")),
    }
}

//! Explains a stale read: which replicas held the missed write when the read was answered, and what happened to the
//! messages that carried it to the others.

use crate::action::names;
use crate::debug::{Reach, Session};
use crate::history::OpRecord;
use crate::report::Report;
use quorate_core::types::id::NodeId;
use quorate_core::types::version::Version;
use quorate_traces::{Do, Plan};
use std::collections::BTreeMap;

/// Explains the first violation of a run if it involves a read and a newer write; otherwise returns `None`. Replays the
/// run up to the read's response.
pub(super) fn missed_write(plan: &Plan, report: &Report) -> Option<String> {
    let first = report.first()?;
    let named = || report.history.iter().filter(|record| first.ops.contains(&record.op));
    let read = named().filter(|record| record.what == Do::Get && record.ret.is_some()).max_by_key(|read| read.ret)?;
    let written = named().filter(|record| record.what != Do::Get && record.version > read.version);
    let write = written.max_by_key(|write| write.version)?;
    let written = (first.key.as_deref()?, write.version?, write.invoke);
    let mut homes = at_answer(Session::new(plan).ok()?, written, read)?;
    homes.sort_by_key(|(node, _)| *node);
    Some(words(&homes, read, write))
}

/// Returns the status of the write on each replica at the time the read was answered.
fn at_answer(
    mut session: Session,
    (key, version, since): (&str, Version, u64),
    read: &OpRecord,
) -> Option<Vec<(NodeId, Way)>> {
    let (mut lost, mut homes) = (BTreeMap::new(), None);
    let written = version.to_string();
    while session.next_at().is_some_and(|at| at < since) {
        session.step();
    }
    while let Some(told) = session.tell_next() {
        for deed in &told.deeds {
            if let (Some(message), Some((_, why))) = (&deed.message, deed.words.rsplit_once("lost: "))
                && names(&deed.words, &written)
            {
                lost.insert(message.to, why.to_owned());
            }
            if deed.node == Some(read.via) && deed.words.starts_with("answers ") && session.now() >= read.invoke {
                let way = |(node, reach)| match (reach, lost.get(&node)) {
                    (Reach::Held, _) => (node, Way::Held),
                    (Reach::OnItsWay, _) => (node, Way::Not(format!("in flight to {node}"))),
                    (Reach::Nowhere, Some(why)) => (node, Way::Not(format!("lost in transit to {node} ({why})"))),
                    (Reach::Nowhere, None) => (node, Way::Not(format!("not on {node}"))),
                };
                homes = Some(session.spread(key, version).into_iter().map(way).collect());
            }
        }
        // The client receives the last response that was sent before this event.
        if told.moment.event == "answer" && told.moment.op == Some(read.op) {
            break;
        }
    }
    homes
}

enum Way {
    Held,
    /// The replica lacks the write. The text says where the write was instead.
    Not(String),
}

fn words(homes: &[(NodeId, Way)], read: &OpRecord, write: &OpRecord) -> String {
    let holders = homes.iter().filter(|(_, way)| matches!(way, Way::Held)).map(|(node, _)| node.to_string());
    let others = homes.iter().filter_map(|(_, way)| match way {
        Way::Held => None,
        Way::Not(instead) => Some(instead.clone()),
    });
    let (holders, others): (Vec<_>, Vec<_>) = (holders.collect(), others.collect());
    let held = match &holders[..] {
        [] => "no replica held".to_owned(),
        [one] => format!("only {one} held"),
        several => format!("{} held", listed(several)),
    };
    let rest = if others.is_empty() { String::new() } else { format!("; it was {}", listed(&others)) };
    format!("when {} answered op {}, {held} the write of op {}{rest}", read.via, read.op, write.op)
}

/// Formats a list as `a`, `a and b` or `a, b and c`.
fn listed(parts: &[String]) -> String {
    match parts {
        [] => String::new(),
        [one] => one.clone(),
        [most @ .., last] => format!("{} and {last}", most.join(", ")),
    }
}

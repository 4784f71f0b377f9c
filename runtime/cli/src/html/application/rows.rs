//! Turns the events of an application into the rows of its diagram.
//!
//! A routine call takes one row. Any other has rows for its start, for the steps of each attempt and for its result.

use std::collections::BTreeMap;

use quorate_sim::internal::FaultPeriod;
use quorate_traces::{ApplicationEvent, Attempt, Call};

/// The rows that are kept before the first fault, and at the end, if not all fit.
const ROWS_BEFORE_FAULT: usize = 20;
const LAST_ROWS: usize = 60;

#[derive(Clone, Copy, Debug)]
pub(super) enum Item<'a> {
    FaultStart(&'a FaultPeriod),
    FaultEnd(&'a FaultPeriod),
    /// The call, and the number of times that its client has made it in a row.
    Routine(&'a Call, usize),
    Start(&'a Call),
    Retry(&'a Call),
    /// The attempt has arrived, or is shown to be lost.
    Request(&'a Call, &'a Attempt),
    Reply(&'a Call, &'a Attempt),
    End(&'a Call),
    /// Any event but a call.
    Other(&'a ApplicationEvent),
    /// The number of rows that are left out.
    Omitted(usize),
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Row<'a> {
    pub(super) at: u64,
    pub(super) item: Item<'a>,
    /// A change of a key that shares the row.
    pub(super) change: Option<&'a ApplicationEvent>,
}

/// Returns about `rows_max` rows at most, by time. The run ends at `end`.
pub(super) fn rows<'a>(
    events: &'a [ApplicationEvent],
    faults: &'a [FaultPeriod],
    end: u64,
    rows_max: usize,
) -> Vec<Row<'a>> {
    let mut items = Vec::new();
    for fault in faults.iter().filter(|fault| fault.at <= end) {
        items.push((fault.at, Item::FaultStart(fault)));
        items.extend((fault.at < fault.until && fault.until <= end).then_some((fault.until, Item::FaultEnd(fault))));
    }
    // A result comes before what its task does next, at the same time.
    let (ends, starts): (Vec<_>, Vec<_>) = events
        .iter()
        .filter_map(ApplicationEvent::call)
        .flat_map(of_call)
        .partition(|(_, item)| matches!(item, Item::Routine(..) | Item::End(_) | Item::Reply(..)));
    let others = events.iter().filter(|event| event.call().is_none());
    items.extend(ends.into_iter().chain(others.map(|event| (event.at(), Item::Other(event)))).chain(starts));
    items.sort_by_key(|(at, _)| *at);

    shorten(merge(items), rows_max)
}

fn of_call(call: &Call) -> Vec<(u64, Item<'_>)> {
    if let Some(end) = call.end.as_ref().filter(|_| call.is_routine()) {
        return vec![(end.at, Item::Routine(call, 1))];
    }
    let mut items = vec![(call.at, Item::Start(call))];
    for (index, attempt) in call.attempts.iter().enumerate() {
        items.extend((index > 0).then_some((attempt.sent, Item::Retry(call))));
        items.push((attempt.arrived.unwrap_or(attempt.sent), Item::Request(call, attempt)));
        items.extend(attempt.reply.as_ref().map(|(at, _)| (*at, Item::Reply(call, attempt))));
    }
    items.extend(call.end.as_ref().map(|end| (end.at, Item::End(call))));
    items
}

/// Counts the calls of a client that polls, and puts a change beside the routine call that has caused it.
fn merge(items: Vec<(u64, Item<'_>)>) -> Vec<Row<'_>> {
    let mut rows: Vec<Row<'_>> = Vec::new();
    // The row of each client's last call, if nothing has happened to that client or to a key since.
    let mut polls: BTreeMap<&str, usize> = BTreeMap::new();
    for (at, item) in items {
        match item {
            Item::Routine(call, _) => {
                if let Some(Item::Routine(last, count)) = polls.get(&*call.client).map(|row| &mut rows[*row].item)
                    && is_same_poll(last, call)
                {
                    *count += 1;
                    continue;
                }
                let is_cause = |row: &Row<'_>| {
                    matches!(row.item, Item::Other(ApplicationEvent::Change { key, is_acknowledged: true, .. })
                        if Some(key) == call.key.as_ref() && row.at >= call.at)
                };
                let change = rows.pop_if(|row| is_cause(row)).and_then(|row| match row.item {
                    Item::Other(change) => Some(change),
                    _ => None,
                });
                if change.is_none() {
                    polls.insert(&call.client, rows.len());
                }
                rows.push(Row { at, item, change });
                continue;
            }
            Item::Start(call) | Item::End(call) => drop(polls.remove(&*call.client)),
            Item::Other(ApplicationEvent::Log { .. } | ApplicationEvent::Change { .. }) => polls.clear(),
            _ => {}
        }
        rows.push(Row { at, item, change: None });
    }
    rows
}

/// Two attempts to take a lock differ in the name of the holder.
fn is_same_poll(one: &Call, other: &Call) -> bool {
    let name = |call: &Call| call.command.split(' ').next().map(str::to_owned);
    (name(one), &one.key, one.result()) == (name(other), &other.key, other.result())
}

/// Keeps the rows that follow the first fault, and the last ones.
fn shorten(mut rows: Vec<Row<'_>>, rows_max: usize) -> Vec<Row<'_>> {
    if rows.len() <= rows_max {
        return rows;
    }
    let first_fault = rows.iter().position(|row| matches!(row.item, Item::FaultStart(_)));
    let tail = rows.len().saturating_sub(LAST_ROWS);
    let from = first_fault.unwrap_or(tail).saturating_sub(ROWS_BEFORE_FAULT).min(tail);
    for omitted in [from.saturating_add(rows_max).min(tail)..tail, 0..from] {
        if !omitted.is_empty() {
            let row = Row { at: rows[omitted.start].at, item: Item::Omitted(omitted.len()), change: None };
            rows.splice(omitted, [row]);
        }
    }
    rows
}

//! The operations of Jepsen's Kafka workload that carry no message.
//!
//! They are not part of the history. Those that can move a consumer mark its next poll, which may then begin at any
//! offset.

use super::ReadError;
use super::event::{ConsumerOperation, Event, Phase};
use crate::format::print::pluralize;
use crate::history::Kind;
use crate::history::value::FastSet;

/// Removes the consumer operations from the ordered events, and marks the polls that follow a seek. Returns a note that
/// counts them. Fails if the history is of another workload, in which their effect is not known.
pub(super) fn apply_consumer_operations(events: &mut Vec<Event<'_>>) -> Result<Option<String>, ReadError> {
    let operation_of = |event: &Event<'_>| event.extras.as_ref()?.consumer_operation;
    let Some((line, first)) = events.iter().find_map(|event| Some((event.line, operation_of(event)?))) else {
        return Ok(None);
    };
    if !events.iter().all(|event| matches!(event.kind, Kind::Send | Kind::Poll)) {
        let reason = format!("unknown operation {}: it is supported only beside send and poll", first.name());
        return Err(ReadError::at(line, reason));
    }
    let (mut moved, mut subscribed, mut count) = (FastSet::default(), FastSet::default(), 0);
    for event in events.iter_mut().filter(|event| event.phase == Phase::Invoke) {
        let operation = operation_of(event);
        count += usize::from(operation.is_some());
        match operation {
            Some(ConsumerOperation::Assign | ConsumerOperation::Crash) => drop(moved.insert(event.client.clone())),
            Some(ConsumerOperation::Subscribe) => drop(subscribed.insert(event.client.clone())),
            None if event.kind == Kind::Poll && (moved.remove(&event.client) || subscribed.contains(&event.client)) => {
                event.extras.get_or_insert_default().follows_seek = true;
            }
            Some(ConsumerOperation::Debug) | None => {}
        }
    }
    events.retain(|event| operation_of(event).is_none());
    Ok(Some(format!("left out: {} without a message, such as {}", pluralize(count, "operation"), first.name())))
}

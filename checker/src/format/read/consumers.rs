//! The operations of Jepsen's Kafka workload that carry no message.
//!
//! They are not part of the history. Those that can move a consumer mark its next poll with the logs that it may then
//! begin at any offset. An assign does not move the consumer in a log that it keeps, unless it rewinds.

use std::collections::BTreeSet;

use super::ReadError;
use super::event::{ConsumerOperation, Event, Phase};
use crate::Value;
use crate::format::print::pluralize;
use crate::history::log_messages::{Seek, reported_messages};
use crate::history::value::FastMap;
use crate::history::{Kind, Outcome};

/// What is known about the consumer of one client.
#[derive(Default)]
struct Consumer {
    /// The logs in which it has a position. `None` is a log that the key of the operation identifies.
    positioned: BTreeSet<Option<Value>>,
    /// The seek that its next poll gets.
    moved: Option<Seek>,
    is_subscribed: bool,
    /// The logs of its open assign, and whether that rewinds them.
    assigning: Option<(Value, bool)>,
}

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
    let count = events.iter().filter(|event| event.phase == Phase::Invoke && operation_of(event).is_some()).count();
    let mut consumers: FastMap<_, Consumer> = FastMap::default();
    for event in events.iter_mut().filter(|event| event.kind == Kind::Poll) {
        consumers.entry(event.client.clone()).or_default().on_event(operation_of(event), event);
    }
    events.retain(|event| operation_of(event).is_none());
    Ok(Some(format!("left out: {} without a message, such as {}", pluralize(count, "operation"), first.name())))
}

impl Consumer {
    fn on_event(&mut self, operation: Option<ConsumerOperation>, event: &mut Event<'_>) {
        match (operation, event.phase) {
            (None, Phase::Invoke) => {
                let moved = if self.is_subscribed { Some(Seek::AllLogs) } else { self.moved.take() };
                if let Some(moved) = moved {
                    event.extras.get_or_insert_default().seek.get_or_insert(moved);
                }
            }
            (None, Phase::Completed(_)) => {
                let messages = reported_messages(Kind::Poll, &event.value, None).unwrap_or_default();
                self.positioned.extend(messages.iter().map(|message| message.log.cloned()));
            }
            (Some(ConsumerOperation::Assign), Phase::Invoke) => {
                let rewinds = event.extras.as_ref().is_some_and(|extras| extras.seek.is_some());
                self.assigning = Some((event.value.clone(), rewinds));
            }
            (Some(ConsumerOperation::Assign), Phase::Completed(outcome)) => {
                if let Some((logs, rewinds)) = self.assigning.take().filter(|_| outcome != Outcome::Fail) {
                    self.keep_only(if rewinds { &[] } else { logs.items().unwrap_or_default() });
                }
            }
            (Some(ConsumerOperation::Crash), _) => self.keep_only(&[]),
            (Some(ConsumerOperation::Subscribe), _) => self.is_subscribed = true,
            (Some(ConsumerOperation::Debug), _) => {}
        }
    }

    /// Forgets the position in every log but `kept`.
    fn keep_only(&mut self, kept: &[Value]) {
        let is_kept = |log: &Option<Value>| log.as_ref().is_some_and(|log| kept.contains(log));
        let dropped: BTreeSet<_>;
        (self.positioned, dropped) = std::mem::take(&mut self.positioned).into_iter().partition(is_kept);
        for log in dropped {
            match (self.moved.get_or_insert(Seek::Logs(Vec::new())), log) {
                (Seek::Logs(logs), Some(log)) => logs.push(log),
                (moved, _) => *moved = Seek::AllLogs,
            }
        }
    }
}

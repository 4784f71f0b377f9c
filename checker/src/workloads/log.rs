//! Checker for Kafka-style logs, limited to the order of messages within each log.
//!
//! Sends and polls report which message is at which offset. The violations are:
//! - two messages at one offset, or one message at two offsets;
//! - a message that was never sent, or whose only send definitely failed;
//! - a poll whose offsets do not increase, or that skips a message known to lie between two that it returned;
//! - the same between two successive polls of one client, unless its consumer may have moved in between;
//! - a message that was polled before its send began;
//! - a message with a lower offset than one whose send completed before its own send began;
//! - the same between two sends of one operation, or two successive sends of one client;
//! - an acknowledged message that no poll returned, although a poll returned a later message of its log (*lost*), or
//!   began after the send (*unseen*). If no poll began after the send, the verdict is unknown.
//!
//! These cover the anomalies for which Jepsen's checker fails a run without transactions. [`NOT_CHECKED`] has the rest.

use std::collections::{BTreeMap, HashMap};

use super::{Key, WorkloadResult};
use crate::format::print::pluralize;
use crate::history::log_messages::{Log, LogMessage, reported_messages};
use crate::history::{ClientId, Kind, OperationId, Outcome, Time};
use crate::linearizable::direct::Counterexample;
use crate::report::Anomaly;
use crate::{Value, explain};

/// What Jepsen's checker examines, or a reader may expect, but this one does not.
const NOT_CHECKED: &str = "not checked: transactions, consumer groups, committed offsets, the order of a subscriber's \
                           polls, polls that did not succeed, and the order of messages sent more than once";

/// The known facts about a message.
struct Message<'a> {
    entry: LogMessage<'a>,
    /// The first operation that reported the message, or its offset once that is known.
    reported_by: OperationId,
    /// The send that began first.
    sent_by: Option<OperationId>,
    /// Whether it was sent more than once, in which case it may have more than one offset.
    is_resent: bool,
    polled_by: Option<OperationId>,
}

#[derive(Default)]
struct Logs<'a> {
    messages: HashMap<(Log<'a>, &'a Value), Message<'a>>,
    by_offset: BTreeMap<(Log<'a>, i128), (&'a Value, OperationId)>,
    failed: HashMap<(Log<'a>, &'a Value), OperationId>,
}

/// Checks one key.
pub(super) fn check_log(key: &Key<'_>) -> WorkloadResult {
    let mut logs = Logs::default();
    let mut result = WorkloadResult::default();
    match logs.check(key) {
        Err(CheckError::Violation(violation)) => result.violation = Some(*violation),
        Err(CheckError::Malformed) => result.unknown = Some("the value of a send or poll is not a list of messages"),
        Err(CheckError::NotPolled) => result.unknown = Some("no poll began after the send of an acknowledged message"),
        Ok(()) => {
            let count = |is: fn(&Message<'_>) -> bool| logs.messages.values().filter(|message| is(message)).count();
            let (polled, repeated) = (count(|one| one.polled_by.is_some()), count(|one| one.is_resent));
            let messages = pluralize(logs.messages.len(), "message");
            result.notes.push(format!("{messages}, {polled} polled, {repeated} sent more than once"));
        }
    }
    result.notes.push(NOT_CHECKED.to_string());
    result
}

enum CheckError {
    Violation(Box<Counterexample>),
    Malformed,
    /// An acknowledged message was not polled, but no poll followed its send.
    NotPolled,
}

fn violation<T>(
    key: &Key<'_>,
    anomaly: Anomaly,
    operations: Vec<OperationId>,
    about: Vec<Value>,
    detail: &str,
) -> Result<T, CheckError> {
    let description = explain::log_anomaly(key.history, &operations, detail);
    Err(CheckError::Violation(Box::new(Counterexample {
        anomaly,
        operations,
        elements: about,
        explanation: description,
    })))
}

impl<'a> Logs<'a> {
    fn check(&mut self, key: &Key<'a>) -> Result<(), CheckError> {
        let mut polls = Vec::new();
        for id in key.ids {
            let operation = key.history.operation(*id);
            if !matches!(operation.kind, Kind::Send | Kind::Poll) {
                continue;
            }
            let entries = key.messages(*id)?;
            match (operation.kind, operation.outcome) {
                (Kind::Send, Outcome::Fail) => {
                    self.failed.extend(entries.into_iter().map(|one| ((one.log, one.message), *id)));
                }
                (Kind::Send, _) => {
                    for one in entries {
                        self.record_send(key, one, *id)?;
                    }
                }
                (_, Outcome::Ok) => polls.push((*id, entries)),
                _ => {}
            }
        }
        for (id, entries) in &polls {
            for one in entries {
                self.record_poll(key, *one, *id)?;
            }
        }
        for (id, entries) in &polls {
            self.check_poll(key, *id, entries)?;
        }
        self.check_sends(key)?;
        self.check_successive_sends(key)?;
        self.check_lost(key)?;
        self.check_successive_polls(key)?;
        self.check_unseen(key, polls.iter().map(|(id, _)| *id).max_by_key(|id| key.start(*id)))
    }

    fn record_send(&mut self, key: &Key<'a>, one: LogMessage<'a>, id: OperationId) -> Result<(), CheckError> {
        let known = self.messages.entry((one.log, one.message)).or_insert(Message {
            entry: one,
            reported_by: id,
            sent_by: None,
            is_resent: false,
            polled_by: None,
        });
        known.is_resent |= known.sent_by.is_some();
        known.sent_by = known.sent_by.into_iter().chain([id]).min_by_key(|send| key.start(*send));
        self.record_offset(key, one, id)
    }

    /// Records a message's offset. Checks that the offset has no other message and the message no other offset.
    fn record_offset(&mut self, key: &Key<'a>, one: LogMessage<'a>, id: OperationId) -> Result<(), CheckError> {
        let Some(offset) = one.offset else { return Ok(()) };
        let (message, by) = *self.by_offset.entry((one.log, offset)).or_insert((one.message, id));
        if message != one.message {
            let about = vec![message.clone(), one.message.clone()];
            let detail = format!("offset {offset} holds both {message} and {}", one.message);
            return violation(key, Anomaly::OffsetTwice, distinct(&[by, id]), about, &detail);
        }
        let known =
            self.messages.get_mut(&(one.log, one.message)).expect("the message was registered before its offset");
        match known.entry.offset {
            None => (known.entry.offset, known.reported_by) = (Some(offset), id),
            Some(other) if other != offset && !known.is_resent => {
                let detail = format!("{} appears at both offset {other} and offset {offset}", one.message);
                return violation(
                    key,
                    Anomaly::Duplicate,
                    distinct(&[known.reported_by, id]),
                    vec![one.message.clone()],
                    &detail,
                );
            }
            Some(_) => {}
        }
        Ok(())
    }

    fn record_poll(&mut self, key: &Key<'a>, one: LogMessage<'a>, id: OperationId) -> Result<(), CheckError> {
        let Some(known) = self.messages.get_mut(&(one.log, one.message)) else {
            let failed = self.failed.get(&(one.log, one.message)).copied();
            let anomaly = if failed.is_some() { Anomaly::AbortedRead } else { Anomaly::NeverWritten };
            let description = explain::never_inserted(key.history, id, one.message, failed);
            let operations = [id].into_iter().chain(failed).collect();
            let about = vec![one.message.clone()];
            return Err(CheckError::Violation(Box::new(Counterexample {
                anomaly,
                operations,
                elements: about,
                explanation: description,
            })));
        };
        if let Some(send) = known.sent_by.filter(|send| key.end(id) < key.start(*send)) {
            let detail = format!("{} was polled before its send began", one.message);
            return violation(key, Anomaly::Torn, vec![id, send], vec![one.message.clone()], &detail);
        }
        known.polled_by = known.polled_by.or(Some(id));
        self.record_offset(key, one, id)
    }

    /// Checks that a poll returns messages in increasing offset order and skips none in between.
    fn check_poll(&self, key: &Key<'a>, id: OperationId, entries: &[LogMessage<'a>]) -> Result<(), CheckError> {
        let mut before: HashMap<Log<'_>, LogMessage<'_>> = HashMap::new();
        for one in entries {
            let (Some(earlier), Some(offset)) = (before.insert(one.log, *one), one.offset) else { continue };
            let Some(from) = earlier.offset else { continue };
            let about = vec![earlier.message.clone(), one.message.clone()];
            if offset <= from {
                let detail = format!("offset {offset} comes after offset {from} in one poll");
                return violation(key, Anomaly::OutOfOrder, vec![id], about, &detail);
            }
            if let Some((at, message, by)) = self.first_between(one.log, from, offset) {
                let detail = format!("the poll skips {message} at offset {at}, between offsets {from} and {offset}");
                return violation(key, Anomaly::Missing, vec![id, by], vec![message.clone()], &detail);
            }
        }
        Ok(())
    }

    /// Returns the first known message strictly between two offsets, with its offset and the operation that reported it.
    fn first_between(&self, log: Log<'a>, from: i128, to: i128) -> Option<(i128, &'a Value, OperationId)> {
        let ((_, offset), (message, by)) = self.by_offset.range((log, from + 1)..(log, to)).next()?;
        Some((*offset, message, *by))
    }

    /// Checks that each poll continues every log where its client's previous poll of that log ended.
    fn check_successive_polls(&self, key: &Key<'a>) -> Result<(), CheckError> {
        let mut polls: Vec<OperationId> =
            key.ids.iter().copied().filter(|id| key.history.operation(*id).kind == Kind::Poll).collect();
        polls.sort_by_key(|id| (key.start(*id), key.end(*id)));
        let mut positions: HashMap<ClientId, HashMap<Log<'a>, (i128, OperationId)>> = HashMap::new();
        for id in polls {
            let poll = key.history.operation(id);
            let positions = positions.entry(poll.client).or_default();
            if let Some(seek) = poll.seek() {
                positions.retain(|log, _| !seek.covers(*log));
            }
            // A poll with an unknown outcome may have advanced the consumer. One that failed has not.
            if poll.outcome == Outcome::Unknown {
                positions.clear();
            }
            if poll.outcome != Outcome::Ok {
                continue;
            }
            for one in key.messages(id)? {
                let Some(offset) = one.offset else {
                    positions.remove(&one.log);
                    continue;
                };
                let before = positions.insert(one.log, (offset, id));
                let Some((from, previous)) = before.filter(|(_, by)| *by != id && key.end(*by) <= poll.invoke) else {
                    continue;
                };
                if offset <= from {
                    let detail = format!("a client polled offset {offset} after offset {from} (nonmonotonic-poll)");
                    return violation(key, Anomaly::OutOfOrder, vec![id, previous], vec![one.message.clone()], &detail);
                }
                if let Some((at, message, by)) = self.first_between(one.log, from, offset) {
                    let detail = format!(
                        "a client polled offset {from} and then offset {offset}, without {message} at offset {at} \
                         (poll-skip)"
                    );
                    return violation(key, Anomaly::Missing, vec![id, previous, by], vec![message.clone()], &detail);
                }
            }
        }
        Ok(())
    }

    /// Checks that of two non-overlapping sends the later has the higher offset, whichever operation reported it.
    fn check_sends(&self, key: &Key<'a>) -> Result<(), CheckError> {
        let sent = self.messages.values().filter(|message| !message.is_resent);
        let mut sent: Vec<(Log<'_>, i128, OperationId, OperationId)> = sent
            .filter_map(|message| {
                Some((message.entry.log, message.entry.offset?, message.sent_by?, message.reported_by))
            })
            .collect();
        // Scan from the highest offset down: no send may have begun after a send with a higher offset completed.
        sent.sort_unstable_by(|one, other| other.cmp(one));
        let mut first_end: Option<(Log<'_>, Time, i128, [OperationId; 2])> = None;
        for (log, offset, id, by) in sent {
            if let Some((of, end, above, [other, other_by])) = first_end
                && of == log
                && end < key.start(id)
            {
                let detail = format!(
                    "the first send completed before the second began, but has offset {above} while the second has \
                     offset {offset}"
                );
                return violation(key, Anomaly::OutOfOrder, distinct(&[other, id, other_by, by]), Vec::new(), &detail);
            }
            let end = key.end(id);
            if first_end.is_none_or(|(of, known, ..)| of != log || end < known) {
                first_end = Some((log, end, offset, [id, by]));
            }
        }
        Ok(())
    }

    /// Checks that the messages of one client get increasing offsets, where real time does not order them: within one
    /// operation, and in successive operations that meet at one instant.
    fn check_successive_sends(&self, key: &Key<'a>) -> Result<(), CheckError> {
        let mut sends: Vec<OperationId> = key.ids.iter().copied().filter(|id| key.is_send(*id)).collect();
        sends.sort_by_key(|id| (key.start(*id), key.end(*id)));
        let mut latest: HashMap<(ClientId, Log<'a>), (i128, OperationId, OperationId)> = HashMap::new();
        for id in sends {
            for one in key.messages(id)? {
                let known = &self.messages[&(one.log, one.message)];
                let Some(offset) = known.entry.offset.filter(|_| !known.is_resent) else { continue };
                let client = key.history.operation(id).client;
                let before = latest.insert((client, one.log), (offset, id, known.reported_by));
                if let Some((from, previous, by)) = before
                    && offset < from
                    && (previous == id || key.end(previous) <= key.start(id))
                {
                    let detail = format!("a client's send got offset {offset} after offset {from} (nonmonotonic-send)");
                    let operations = distinct(&[previous, id, by, known.reported_by]);
                    return violation(key, Anomaly::OutOfOrder, operations, Vec::new(), &detail);
                }
            }
        }
        Ok(())
    }

    /// Checks that every acknowledged message was polled. `last_poll` is the successful poll that began last.
    fn check_unseen(&self, key: &Key<'a>, last_poll: Option<OperationId>) -> Result<(), CheckError> {
        let mut unseen = Vec::new();
        for id in key.ids.iter().filter(|id| key.is_send(**id) && key.history.operation(**id).outcome == Outcome::Ok) {
            let is_unseen = |one: &LogMessage<'a>| self.messages[&(one.log, one.message)].polled_by.is_none();
            unseen.extend(key.messages(*id)?.into_iter().filter(is_unseen).map(|one| (*id, one.message)));
        }
        let Some((send, message)) = unseen.iter().copied().min_by_key(|(send, _)| key.end(*send)) else {
            return Ok(());
        };
        let poll = last_poll.filter(|poll| key.end(send) < key.start(*poll)).ok_or(CheckError::NotPolled)?;
        let count = pluralize(unseen.len(), "acknowledged message");
        let detail = format!("{count} never polled, such as {message}, although polls followed (unseen)");
        violation(key, Anomaly::Lost, vec![send, poll], vec![message.clone()], &detail)
    }

    /// Checks for an acknowledged message that no poll returned, at a lower offset than one that a poll did return.
    fn check_lost(&self, key: &Key<'a>) -> Result<(), CheckError> {
        let mut last: HashMap<Log<'_>, (i128, OperationId)> = HashMap::new();
        for message in self.messages.values() {
            if let (Some(offset), Some(by)) = (message.entry.offset, message.polled_by) {
                let known = last.entry(message.entry.log).or_insert((offset, by));
                *known = (*known).max((offset, by));
            }
        }
        let is_acknowledged = |id: OperationId| key.history.operation(id).outcome == Outcome::Ok;
        let lost = self
            .messages
            .values()
            .filter(|message| message.polled_by.is_none() && is_acknowledged(message.reported_by));
        let lost = lost.filter_map(|message| {
            let (offset, polled) = (message.entry.offset?, last.get(&message.entry.log)?);
            (offset < polled.0).then_some((message.reported_by, offset, message.entry.message, *polled))
        });
        match lost.min_by_key(|(id, offset, ..)| (*id, *offset)) {
            Some((id, offset, message, (above, by))) => {
                let detail =
                    format!("no poll returned {message} at offset {offset}, although a poll returned offset {above}");
                violation(key, Anomaly::Lost, distinct(&[id, by]), vec![message.clone()], &detail)
            }
            None => Ok(()),
        }
    }
}

impl<'a> Key<'a> {
    /// Returns whether the operation is a send that may have taken effect.
    fn is_send(&self, id: OperationId) -> bool {
        let operation = self.history.operation(id);
        operation.kind == Kind::Send && operation.outcome != Outcome::Fail
    }

    fn messages(&self, id: OperationId) -> Result<Vec<LogMessage<'a>>, CheckError> {
        let operation = self.history.operation(id);
        reported_messages(operation.kind, &operation.value, operation.version()).ok_or(CheckError::Malformed)
    }
}

/// Removes duplicates, preserving order.
fn distinct(ids: &[OperationId]) -> Vec<OperationId> {
    let is_first = |(at, id): &(usize, &OperationId)| !ids[..*at].contains(id);
    ids.iter().enumerate().filter(is_first).map(|(_, id)| *id).collect()
}

//! Checker for Kafka-style logs, limited to the order of messages within each log.
//!
//! Sends and polls report which message is at which offset. The violations are:
//! - two messages at one offset, or one message at two offsets;
//! - a message that was never sent, or whose only send definitely failed;
//! - a poll whose offsets do not increase, or that skips a message known to lie between two that it returned;
//! - a message with a lower offset than one whose send completed before its own send began;
//! - an acknowledged message that no poll returned, although a poll returned a later message of its log (*lost*).
//!
//! Not checked: continuity between a client's successive polls (consumers can be reassigned), how consumer groups share
//! logs, and transactions across logs.

use std::collections::HashMap;

use super::{Key, Named};
use crate::format::print::counted;
use crate::history::log_messages::{Log, Told, told};
use crate::history::{Kind, OperationId, Outcome, Time};
use crate::linearizable::direct::Broken;
use crate::report::Anomaly;
use crate::{Value, explain};

/// The known facts about a message.
struct Message<'a> {
    told: Told<'a>,
    /// The first operation that reported the message, or its offset once that is known.
    by: OperationId,
    sent_by: Option<OperationId>,
    /// Whether it was sent more than once, in which case it may have more than one offset.
    is_repeated: bool,
    polled_by: Option<OperationId>,
}

#[derive(Default)]
struct Logs<'a> {
    messages: HashMap<(Log<'a>, &'a Value), Message<'a>>,
    at: HashMap<(Log<'a>, i128), (&'a Value, OperationId)>,
    failed: HashMap<(Log<'a>, &'a Value), OperationId>,
}

/// Checks one key.
pub(super) fn judge(key: &Key<'_>) -> Named {
    let mut logs = Logs::default();
    let mut named = Named::default();
    match logs.check(key) {
        Err(Trouble::Broken(broken)) => named.broken = Some(*broken),
        Err(Trouble::Unreadable) => named.unknown = Some("the value of a send or poll is not a list of messages"),
        Ok(()) => {
            let count = |is: fn(&Message<'_>) -> bool| logs.messages.values().filter(|message| is(message)).count();
            let (polled, repeated) = (count(|one| one.polled_by.is_some()), count(|one| one.is_repeated));
            let messages = counted(logs.messages.len(), "message");
            named.told.push(format!("{messages}, {polled} polled, {repeated} sent more than once"));
        }
    }
    named.told.push(
        "not checked: a client's successive polls, consumer groups, transactions, and the order of messages sent \
         more than once"
            .to_string(),
    );
    named
}

enum Trouble {
    Broken(Box<Broken>),
    Unreadable,
}

fn broken<T>(
    key: &Key<'_>,
    anomaly: Anomaly,
    operations: Vec<OperationId>,
    about: Vec<Value>,
    what: &str,
) -> Result<T, Trouble> {
    let words = explain::log(key.history, &operations, what);
    Err(Trouble::Broken(Box::new(Broken { anomaly, operations, about, words })))
}

impl<'a> Logs<'a> {
    fn check(&mut self, key: &Key<'a>) -> Result<(), Trouble> {
        let mut polls = Vec::new();
        for id in key.ids {
            let operation = key.history.operation(*id);
            if !matches!(operation.kind, Kind::Send | Kind::Poll) {
                continue;
            }
            let all = told(operation.kind, &operation.value, operation.version()).ok_or(Trouble::Unreadable)?;
            match (operation.kind, operation.outcome) {
                (Kind::Send, Outcome::Fail) => {
                    self.failed.extend(all.into_iter().map(|one| ((one.log, one.message), *id)));
                }
                (Kind::Send, _) => {
                    for one in all {
                        self.sent(key, one, *id)?;
                    }
                }
                (_, Outcome::Ok) => polls.push((*id, all)),
                _ => {}
            }
        }
        for (id, all) in &polls {
            for one in all {
                self.polled(key, *one, *id)?;
            }
        }
        for (id, all) in &polls {
            self.check_poll(key, *id, all)?;
        }
        self.check_sends(key)?;
        self.check_lost(key)
    }

    fn sent(&mut self, key: &Key<'a>, one: Told<'a>, id: OperationId) -> Result<(), Trouble> {
        let known = self.messages.entry((one.log, one.message)).or_insert(Message {
            told: one,
            by: id,
            sent_by: None,
            is_repeated: false,
            polled_by: None,
        });
        known.is_repeated |= known.sent_by.is_some();
        known.sent_by = known.sent_by.or(Some(id));
        self.place(key, one, id)
    }

    /// Records a message's offset. Checks that the offset has no other message and the message no other offset.
    fn place(&mut self, key: &Key<'a>, one: Told<'a>, id: OperationId) -> Result<(), Trouble> {
        let Some(offset) = one.offset else { return Ok(()) };
        let (message, by) = *self.at.entry((one.log, offset)).or_insert((one.message, id));
        if message != one.message {
            let about = vec![message.clone(), one.message.clone()];
            let what = format!("offset {offset} holds both {message} and {}", one.message);
            return broken(key, Anomaly::OffsetTwice, distinct(&[by, id]), about, &what);
        }
        let known =
            self.messages.get_mut(&(one.log, one.message)).expect("the message was registered before its offset");
        match known.told.offset {
            None => (known.told.offset, known.by) = (Some(offset), id),
            Some(other) if other != offset && !known.is_repeated => {
                let what = format!("{} appears at both offset {other} and offset {offset}", one.message);
                return broken(key, Anomaly::Duplicate, distinct(&[known.by, id]), vec![one.message.clone()], &what);
            }
            Some(_) => {}
        }
        Ok(())
    }

    fn polled(&mut self, key: &Key<'a>, one: Told<'a>, id: OperationId) -> Result<(), Trouble> {
        let Some(known) = self.messages.get_mut(&(one.log, one.message)) else {
            let failed = self.failed.get(&(one.log, one.message)).copied();
            let anomaly = if failed.is_some() { Anomaly::AbortedRead } else { Anomaly::NeverWritten };
            let words = explain::never_put(key.history, id, one.message, failed);
            let operations = [id].into_iter().chain(failed).collect();
            let about = vec![one.message.clone()];
            return Err(Trouble::Broken(Box::new(Broken { anomaly, operations, about, words })));
        };
        known.polled_by = known.polled_by.or(Some(id));
        self.place(key, one, id)
    }

    /// Checks that a poll returns messages in increasing offset order and skips none in between.
    fn check_poll(&self, key: &Key<'a>, id: OperationId, all: &[Told<'a>]) -> Result<(), Trouble> {
        let mut before: HashMap<Log<'_>, Told<'_>> = HashMap::new();
        for one in all {
            let (Some(earlier), Some(offset)) = (before.insert(one.log, *one), one.offset) else { continue };
            let Some(from) = earlier.offset else { continue };
            let about = vec![earlier.message.clone(), one.message.clone()];
            if offset <= from {
                let what = format!("offset {offset} comes after offset {from} in one poll");
                return broken(key, Anomaly::OutOfOrder, vec![id], about, &what);
            }
            const LOOKED_MAX: i128 = 1 << 16;
            let between =
                (from + 1..offset.min(from + LOOKED_MAX)).find_map(|at| Some((at, self.at.get(&(one.log, at))?)));
            if let Some((at, (message, by))) = between {
                let what = format!("the poll skips {message} at offset {at}, between offsets {from} and {offset}");
                return broken(key, Anomaly::Missing, vec![id, *by], vec![(*message).clone()], &what);
            }
        }
        Ok(())
    }

    /// Checks that of two non-overlapping sends the later has the higher offset, whichever operation reported it.
    fn check_sends(&self, key: &Key<'a>) -> Result<(), Trouble> {
        let sent = self.messages.values().filter(|message| !message.is_repeated);
        let mut sent: Vec<(Log<'_>, i128, OperationId, OperationId)> = sent
            .filter_map(|message| Some((message.told.log, message.told.offset?, message.sent_by?, message.by)))
            .collect();
        // Scan from the highest offset down: no send may have begun after a send with a higher offset completed.
        sent.sort_unstable_by(|one, other| other.cmp(one));
        let mut first_end: Option<(Log<'_>, Time, i128, [OperationId; 2])> = None;
        for (log, offset, id, by) in sent {
            if let Some((of, end, above, [other, other_by])) = first_end
                && of == log
                && end < key.start(id)
            {
                let what = format!(
                    "the first send completed before the second began, but has offset {above} while the second has \
                     offset {offset}"
                );
                return broken(key, Anomaly::OutOfOrder, distinct(&[other, id, other_by, by]), Vec::new(), &what);
            }
            let end = key.end(id);
            if first_end.is_none_or(|(of, known, ..)| of != log || end < known) {
                first_end = Some((log, end, offset, [id, by]));
            }
        }
        Ok(())
    }

    /// Checks for an acknowledged message that no poll returned, at a lower offset than one that a poll did return.
    fn check_lost(&self, key: &Key<'a>) -> Result<(), Trouble> {
        let mut last: HashMap<Log<'_>, (i128, OperationId)> = HashMap::new();
        for message in self.messages.values() {
            if let (Some(offset), Some(by)) = (message.told.offset, message.polled_by) {
                let known = last.entry(message.told.log).or_insert((offset, by));
                *known = (*known).max((offset, by));
            }
        }
        let is_sure = |id: OperationId| key.history.operation(id).outcome == Outcome::Ok;
        let lost = self.messages.values().filter(|message| message.polled_by.is_none() && is_sure(message.by));
        let lost = lost.filter_map(|message| {
            let (offset, polled) = (message.told.offset?, last.get(&message.told.log)?);
            (offset < polled.0).then_some((message.by, offset, message.told.message, *polled))
        });
        match lost.min_by_key(|(id, offset, ..)| (*id, *offset)) {
            Some((id, offset, message, (above, by))) => {
                let what =
                    format!("no poll returned {message} at offset {offset}, although a poll returned offset {above}");
                broken(key, Anomaly::Lost, distinct(&[id, by]), vec![message.clone()], &what)
            }
            None => Ok(()),
        }
    }
}

/// Removes duplicates, preserving order.
fn distinct(ids: &[OperationId]) -> Vec<OperationId> {
    let is_first = |(at, id): &(usize, &OperationId)| !ids[..*at].contains(id);
    ids.iter().enumerate().filter(is_first).map(|(_, id)| *id).collect()
}

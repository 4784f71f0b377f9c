//! Logs in the manner of Kafka, as far as the order of the messages of one log decides.
//!
//! Sends and polls tell which message stands at which offset. Wrong is
//! - two messages at one offset, or one message at two;
//! - a message that nobody sent, or only a send that definitely failed;
//! - a poll whose offsets do not grow, or that passes over a message that is known to stand between two of its own;
//! - a message whose offset is below that of one whose send had been answered before its own began;
//! - a message that was acknowledged, that no poll ever showed, although one showed a later message of its log (*lost*).
//!
//! Not judged: what a client polls after another poll (consumers are moved between logs), how groups share logs, and
//! transactions over several logs.

use std::collections::HashMap;

use super::{Key, Named};
use crate::format::print::counted;
use crate::history::log_messages::{Log, Told, told};
use crate::history::{Kind, OperationId, Outcome, Time};
use crate::linearizable::direct::Broken;
use crate::report::Anomaly;
use crate::{Value, explain};

/// What is known of a message.
struct Message<'a> {
    told: Told<'a>,
    /// Who told of it first.
    by: OperationId,
    sent_by: Option<OperationId>,
    /// Sent more than once, it may stand at more than one offset.
    is_repeated: bool,
    polled_by: Option<OperationId>,
}

#[derive(Default)]
struct Logs<'a> {
    messages: HashMap<(Log<'a>, &'a Value), Message<'a>>,
    at: HashMap<(Log<'a>, i128), (&'a Value, OperationId)>,
    failed: HashMap<(Log<'a>, &'a Value), OperationId>,
}

/// Judges one key.
pub(super) fn judge(key: &Key<'_>) -> Named {
    let mut logs = Logs::default();
    let mut named = Named::default();
    match logs.check(key) {
        Err(Trouble::Broken(broken)) => named.broken = Some(*broken),
        Err(Trouble::Unreadable) => named.unknown = Some("a send or poll whose value is no list of messages"),
        Ok(()) => {
            let count = |is: fn(&Message<'_>) -> bool| logs.messages.values().filter(|message| is(message)).count();
            let (polled, repeated) = (count(|one| one.polled_by.is_some()), count(|one| one.is_repeated));
            let messages = counted(logs.messages.len(), "message");
            named.told.push(format!("{messages}, {polled} of them polled, {repeated} sent more than once"));
        }
    }
    named.told.push(
        "not judged: polls of one client after another, consumer groups, transactions, the order of messages sent more than once"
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

    /// A message stands at an offset: the only one there, and at no other.
    fn place(&mut self, key: &Key<'a>, one: Told<'a>, id: OperationId) -> Result<(), Trouble> {
        let Some(offset) = one.offset else { return Ok(()) };
        let (message, by) = *self.at.entry((one.log, offset)).or_insert((one.message, id));
        if message != one.message {
            let about = vec![message.clone(), one.message.clone()];
            let what = format!("offset {offset} holds both {message} and {}", one.message);
            return broken(key, Anomaly::OffsetTwice, distinct(&[by, id]), about, &what);
        }
        let known = self.messages.get_mut(&(one.log, one.message)).expect("who places a message knows it");
        match known.told.offset {
            None => (known.told.offset, known.by) = (Some(offset), id),
            Some(other) if other != offset && !known.is_repeated => {
                let what = format!("{} stands at the offsets {other} and {offset}", one.message);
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

    /// The messages of one poll stand in the order of their offsets, and none between them is passed over.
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
                let what = format!("{message} at offset {at} is passed over between the offsets {from} and {offset}");
                return broken(key, Anomaly::Missing, vec![id, *by], vec![(*message).clone()], &what);
            }
        }
        Ok(())
    }

    /// Of two sends, one after the other, the later has the greater offset, whoever told it.
    fn check_sends(&self, key: &Key<'a>) -> Result<(), Trouble> {
        let sent = self.messages.values().filter(|message| !message.is_repeated);
        let mut sent: Vec<(Log<'_>, i128, OperationId, OperationId)> = sent
            .filter_map(|message| Some((message.told.log, message.told.offset?, message.sent_by?, message.by)))
            .collect();
        // From the greatest offset down: none below may have begun after one above was over.
        sent.sort_unstable_by(|one, other| other.cmp(one));
        let mut first_end: Option<(Log<'_>, Time, i128, [OperationId; 2])> = None;
        for (log, offset, id, by) in sent {
            if let Some((of, end, above, [other, other_by])) = first_end
                && of == log
                && end < key.start(id)
            {
                let what = format!("the first was sent before the second and has offset {above}, the second {offset}");
                return broken(key, Anomaly::OutOfOrder, distinct(&[other, id, other_by, by]), Vec::new(), &what);
            }
            let end = key.end(id);
            if first_end.is_none_or(|(of, known, ..)| of != log || end < known) {
                first_end = Some((log, end, offset, [id, by]));
            }
        }
        Ok(())
    }

    /// An acknowledged message that no poll showed, below one that a poll did show.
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
                    format!("no poll ever showed {message} at offset {offset}, though one showed offset {above}");
                broken(key, Anomaly::Lost, distinct(&[id, by]), vec![message.clone()], &what)
            }
            None => Ok(()),
        }
    }
}

/// Each once, in this order.
fn distinct(ids: &[OperationId]) -> Vec<OperationId> {
    let is_first = |(at, id): &(usize, &OperationId)| !ids[..*at].contains(id);
    ids.iter().enumerate().filter(is_first).map(|(_, id)| *id).collect()
}

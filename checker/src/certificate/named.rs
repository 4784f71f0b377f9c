//! Verifies the counterexamples of workload-specific anomalies by checking the claim directly against the recorded
//! history.

use super::KeyVerifier;
use crate::Value;
use crate::history::log_messages::{LogMessage, reported_messages};
use crate::history::{Kind, OperationId, Outcome, Time};
use crate::model::ModelKind;
use crate::model::rules::interval;
use crate::report::Anomaly;

impl KeyVerifier<'_> {
    /// Returns whether `calls` exhibit `anomaly` in the history, or `None` if the anomaly is not one that is verified
    /// this way.
    pub(super) fn exhibits_anomaly(&self, anomaly: Anomaly, calls: &[OperationId]) -> Option<bool> {
        let elements: Vec<&Value> = self.restricted_to.iter().copied().collect();
        let element = || elements.first().copied();
        let ok = |id: &OperationId| self.history.operation(*id).outcome == Outcome::Ok;
        Some(match anomaly {
            Anomaly::GivenTwice => match calls {
                [one, other] => {
                    let (one, other) = (self.history.operation(*one), self.history.operation(*other));
                    let of_kind = [Kind::Generate, Kind::Send].contains(&one.kind) && one.kind == other.kind;
                    of_kind && one.value == other.value && calls.iter().all(ok)
                }
                _ => false,
            },
            Anomaly::ShownTwice => {
                let items = self.history.operation(*calls.first()?).value.items().unwrap_or_default();
                items.iter().filter(|item| Some(*item) == element()).count() > 1 && ok(&calls[0])
            }
            Anomaly::Stale => self.read_misses_known_element(*calls.first()?, element()?),
            Anomaly::Lost if self.history.operation(*calls.first()?).kind == Kind::Read => {
                self.read_misses_known_element(calls[0], element()?)
                    && self.is_absent_from_later_reads(calls[0], element()?)
            }
            Anomaly::VersionBack => match calls {
                [later, earlier] => {
                    let version = |id: OperationId| self.history.operation(id).version().and_then(Value::as_ordinal);
                    let writes = self.history.operation(*later).kind != Kind::Read;
                    let goes_backwards =
                        version(*later) < version(*earlier) || writes && version(*later) == version(*earlier);
                    version(*later).is_some()
                        && goes_backwards
                        && calls.iter().all(ok)
                        && interval(self.history, *earlier).1 < interval(self.history, *later).0
                }
                _ => false,
            },
            Anomaly::VersionTwice => match calls {
                [one, other] => {
                    let version = |id: OperationId| self.history.operation(id).version().and_then(Value::as_ordinal);
                    let is_write = |id: &OperationId| ok(id) && self.history.operation(*id).kind != Kind::Read;
                    one != other
                        && version(*one).is_some()
                        && version(*one) == version(*other)
                        && calls.iter().all(is_write)
                }
                _ => false,
            },
            _ if self.model == ModelKind::Kafka => self.exhibits_log_anomaly(anomaly, calls)?,
            _ => return None,
        })
    }

    fn log_messages(&self, id: OperationId) -> Vec<LogMessage<'_>> {
        let operation = self.history.operation(id);
        reported_messages(operation.kind, &operation.value, operation.version()).unwrap_or_default()
    }

    /// Returns the messages of one client's polls from `earlier` to `later`, in order. Leaves out the logs in which its
    /// consumer may have moved in between.
    fn polled_since(&self, earlier: OperationId, later: OperationId) -> Vec<LogMessage<'_>> {
        let position = |id: OperationId| (interval(self.history, id), id);
        let is_between = |id: &OperationId| {
            let poll = self.history.operation(*id);
            poll.kind == Kind::Poll
                && poll.client == self.history.operation(later).client
                && (position(earlier)..=position(later)).contains(&position(*id))
        };
        let mut polls: Vec<OperationId> = self.ids.iter().copied().filter(is_between).collect();
        polls.sort_by_key(|id| position(*id));
        let is_continuous = |message: &LogMessage<'_>| {
            polls.iter().all(|id| {
                let poll = self.history.operation(*id);
                let has_moved = *id != earlier && poll.seek().is_some_and(|seek| seek.covers(message.log));
                poll.outcome != Outcome::Unknown && !has_moved
            })
        };
        let succeeded = polls.iter().filter(|id| self.history.operation(**id).outcome == Outcome::Ok);
        succeeded.flat_map(|id| self.log_messages(*id)).filter(is_continuous).collect()
    }

    /// Returns whether `calls` exhibit an anomaly of the Kafka workload, or `None` for any other anomaly.
    fn exhibits_log_anomaly(&self, anomaly: Anomaly, calls: &[OperationId]) -> Option<bool> {
        let first = *calls.first()?;
        let last = *calls.last()?;
        let all: Vec<LogMessage<'_>> = calls.iter().flat_map(|id| self.log_messages(*id)).collect();
        let pairs = || all.iter().flat_map(|one| all.iter().map(move |other| (one, other)));
        let is_same = |(one, other): &(&LogMessage<'_>, &LogMessage<'_>)| one.log == other.log;
        let is_relevant = |one: &LogMessage<'_>| self.restricted_to.contains(one.message);
        // Different logs may hold equal messages.
        let reports = |id: OperationId, kind: Kind, wanted: &LogMessage<'_>| {
            self.history.operation(id).kind == kind
                && self.log_messages(id).iter().any(|one| (one.log, one.message) == (wanted.log, wanted.message))
        };
        let has_outcome = |id: OperationId, outcome: Outcome| self.history.operation(id).outcome == outcome;
        Some(match anomaly {
            Anomaly::OffsetTwice => pairs()
                .filter(is_same)
                .any(|(one, other)| one.offset.is_some() && one.offset == other.offset && one.message != other.message),
            Anomaly::Duplicate => pairs().filter(is_same).any(|(one, other)| {
                one.message == other.message
                    && one.offset.is_some()
                    && other.offset.is_some()
                    && one.offset < other.offset
            }),
            Anomaly::NeverWritten | Anomaly::AbortedRead => all.iter().filter(|one| is_relevant(one)).any(|one| {
                let sends = |id: &OperationId| reports(*id, Kind::Send, one) && !has_outcome(*id, Outcome::Fail);
                has_outcome(first, Outcome::Ok) && reports(first, Kind::Poll, one) && !self.ids.iter().any(sends)
            }),
            Anomaly::Torn => self.log_messages(first).iter().filter(|one| is_relevant(one)).any(|one| {
                let may_be_source = |id: &OperationId| {
                    reports(*id, Kind::Send, one)
                        && !has_outcome(*id, Outcome::Fail)
                        && interval(self.history, *id).0 <= interval(self.history, first).1
                };
                reports(first, Kind::Poll, one) && !self.ids.iter().any(may_be_source)
            }),
            Anomaly::Missing => {
                let polled_messages = self.polled_since(calls[..calls.len() - 1].last().copied()?, first);
                self.log_messages(last).into_iter().filter(is_relevant).any(|hole| {
                    let of_log: Vec<i128> =
                        polled_messages.iter().filter(|one| one.log == hole.log).filter_map(|one| one.offset).collect();
                    of_log.array_windows().any(|&[a, b]| Some(a) < hole.offset && hole.offset < Some(b))
                })
            }
            Anomaly::OutOfOrder if self.history.operation(first).kind == Kind::Poll => {
                let polled_messages = self.polled_since(last, first);
                polled_messages.iter().enumerate().any(|(at, one)| {
                    let next = polled_messages[at + 1..].iter().find(|other| other.log == one.log);
                    next.is_some_and(|next| next.offset.is_some() && next.offset <= one.offset)
                })
            }
            Anomaly::OutOfOrder => {
                // A message's offset may be known only from a poll that returned it.
                let with_offsets = |id: OperationId| {
                    let is_placed = |one: &LogMessage<'_>, placed: &LogMessage<'_>| {
                        (one.log, one.message) == (placed.log, placed.message) && placed.offset.is_some()
                    };
                    let own = self.log_messages(id).into_iter();
                    own.filter_map(|one| all.iter().find(|placed| is_placed(&one, placed))).collect::<Vec<_>>()
                };
                let follows = |second: &OperationId| {
                    let (end, start) = (interval(self.history, first).1, interval(self.history, *second).0);
                    let (one, other) = (self.history.operation(first), self.history.operation(*second));
                    let is_next =
                        one.client == other.client && (one.invoke, end, first) < (start, other.end(), *second);
                    other.kind == Kind::Send && (end < start || end == start && is_next)
                };
                let earlier = with_offsets(first);
                let later = calls.get(1).copied().filter(follows).map_or_default(with_offsets);
                earlier.iter().enumerate().any(|(at, one)| {
                    earlier[at + 1..]
                        .iter()
                        .chain(&later)
                        .any(|other| one.log == other.log && one.offset > other.offset)
                })
            }
            Anomaly::Lost => self.log_messages(first).into_iter().filter(is_relevant).any(|lost| {
                let polled = |id: &OperationId| has_outcome(*id, Outcome::Ok) && reports(*id, Kind::Poll, &lost);
                let later =
                    |one: &LogMessage<'_>| one.log == lost.log && lost.offset.is_some() && one.offset > lost.offset;
                let follows = interval(self.history, first).1 < interval(self.history, last).0;
                has_outcome(first, Outcome::Ok)
                    && has_outcome(last, Outcome::Ok)
                    && self.history.operation(last).kind == Kind::Poll
                    && !self.ids.iter().any(polled)
                    && (follows || self.log_messages(last).iter().any(later))
            }),
            _ => return None,
        })
    }

    fn read_contains(&self, read: OperationId, element: &Value) -> bool {
        let operation = self.history.operation(read);
        let is_read = operation.kind == Kind::Read && operation.outcome == Outcome::Ok && operation.value != Value::Any;
        is_read && operation.value.items().is_some_and(|items| items.contains(element))
    }

    /// Returns whether `read` is missing an element that was known to be present before it began.
    fn read_misses_known_element(&self, read: OperationId, element: &Value) -> bool {
        let known = self.ids.iter().filter(|id| {
            let operation = self.history.operation(**id);
            operation.kind == Kind::Add && operation.value == *element && operation.outcome == Outcome::Ok
                || self.read_contains(**id, element)
        });
        let known = known.map(|id| interval(self.history, *id).1).min();
        let is_initial = self.rules.init.items().is_some_and(|items| items.contains(element));
        let known = if is_initial { Some(Time::MIN) } else { known };
        let operation = self.history.operation(read);
        operation.kind == Kind::Read
            && operation.outcome == Outcome::Ok
            && operation.value != Value::Any
            && !self.read_contains(read, element)
            && known.is_some_and(|known| known < interval(self.history, read).0)
    }

    /// Returns whether no read that contains the element began after `read`.
    fn is_absent_from_later_reads(&self, read: OperationId, element: &Value) -> bool {
        let position = |id: OperationId| (interval(self.history, id).0, id);
        !self.ids.iter().any(|id| position(*id) > position(read) && self.read_contains(*id, element))
    }
}

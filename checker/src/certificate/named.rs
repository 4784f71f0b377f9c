//! Verifies the counterexamples of workload-specific anomalies by checking the claim directly against the recorded
//! history.

use super::Key;
use crate::Value;
use crate::history::log_messages::{Told, told};
use crate::history::{Kind, OperationId, Outcome, Time};
use crate::model::ModelKind;
use crate::model::rules::interval;
use crate::report::Anomaly;

impl Key<'_> {
    /// Returns whether `calls` exhibit `anomaly` in the history, or `None` if the anomaly is not one that is verified
    /// this way.
    pub(super) fn is_recorded(&self, anomaly: Anomaly, calls: &[OperationId]) -> Option<bool> {
        let about: Vec<&Value> = self.about.iter().copied().collect();
        let element = || about.first().copied();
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
            Anomaly::Stale => self.lacks(*calls.first()?, element()?),
            Anomaly::Lost if self.history.operation(*calls.first()?).kind == Kind::Read => {
                self.lacks(calls[0], element()?) && self.is_last(calls[0], element()?)
            }
            Anomaly::VersionBack => match calls {
                [later, earlier] => {
                    let version = |id: OperationId| self.history.operation(id).version().and_then(Value::as_integer);
                    let writes = self.history.operation(*later).kind != Kind::Read;
                    let back = version(*later) < version(*earlier) || writes && version(*later) == version(*earlier);
                    version(*later).is_some()
                        && back
                        && calls.iter().all(ok)
                        && interval(self.history, *earlier).1 < interval(self.history, *later).0
                }
                _ => false,
            },
            _ if self.model == ModelKind::Kafka => self.is_in_log(anomaly, calls)?,
            _ => return None,
        })
    }

    fn messages(&self, id: OperationId) -> Vec<Told<'_>> {
        let operation = self.history.operation(id);
        told(operation.kind, &operation.value, operation.version()).unwrap_or_default()
    }

    /// Returns whether `calls` exhibit an anomaly of the Kafka workload, or `None` for any other anomaly.
    fn is_in_log(&self, anomaly: Anomaly, calls: &[OperationId]) -> Option<bool> {
        let first = *calls.first()?;
        let last = *calls.last()?;
        let all: Vec<Told<'_>> = calls.iter().flat_map(|id| self.messages(*id)).collect();
        let pairs = || all.iter().flat_map(|one| all.iter().map(move |other| (one, other)));
        let is_same = |(one, other): &(&Told<'_>, &Told<'_>)| one.log == other.log;
        let concerned = |one: &Told<'_>| self.about.contains(one.message);
        let shows = |id: OperationId, kind: Kind, message: &Value| {
            let operation = self.history.operation(id);
            operation.kind == kind && self.messages(id).iter().any(|one| one.message == message)
        };
        let of_outcome = |id: OperationId, outcome: Outcome| self.history.operation(id).outcome == outcome;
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
            Anomaly::NeverWritten | Anomaly::AbortedRead => all.iter().filter(|one| concerned(one)).any(|one| {
                let sends = |id: &OperationId| shows(*id, Kind::Send, one.message) && !of_outcome(*id, Outcome::Fail);
                of_outcome(first, Outcome::Ok) && shows(first, Kind::Poll, one.message) && !self.ids.iter().any(sends)
            }),
            Anomaly::Missing => {
                let shown = self.messages(first);
                let hole = self.messages(last).into_iter().find(concerned)?;
                let of_log: Vec<i128> =
                    shown.iter().filter(|one| one.log == hole.log).filter_map(|one| one.offset).collect();
                of_log.windows(2).any(|two| Some(two[0]) < hole.offset && hole.offset < Some(two[1]))
            }
            Anomaly::OutOfOrder if first == last => {
                let shown = self.messages(first);
                shown.iter().enumerate().any(|(at, one)| {
                    let next = shown[at + 1..].iter().find(|other| other.log == one.log);
                    next.is_some_and(|next| next.offset.is_some() && next.offset <= one.offset)
                })
            }
            Anomaly::OutOfOrder => {
                let second = *calls.get(1)?;
                let follows = interval(self.history, first).1 < interval(self.history, second).0;
                // A message's offset may be known only from a poll that returned it.
                let placed = |id: OperationId| {
                    let own = self.messages(id);
                    let is_own =
                        |told: &&Told<'_>| own.iter().any(|one| (one.log, one.message) == (told.log, told.message));
                    all.iter().filter(is_own).copied().collect::<Vec<_>>()
                };
                let (one, other) = (placed(first), placed(second));
                let back = |one: &Told<'_>, other: &Told<'_>| {
                    one.log == other.log && other.offset.is_some() && one.offset > other.offset
                };
                follows && one.iter().any(|one| other.iter().any(|other| back(one, other)))
            }
            Anomaly::Lost => {
                let lost = self.messages(first).into_iter().find(concerned)?;
                let polled = |id: &OperationId| of_outcome(*id, Outcome::Ok) && shows(*id, Kind::Poll, lost.message);
                let later = |one: &Told<'_>| one.log == lost.log && one.offset > lost.offset;
                of_outcome(first, Outcome::Ok)
                    && lost.offset.is_some()
                    && !self.ids.iter().any(polled)
                    && self.messages(last).iter().any(later)
            }
            _ => return None,
        })
    }

    fn shows(&self, read: OperationId, element: &Value) -> bool {
        let operation = self.history.operation(read);
        let is_read = operation.kind == Kind::Read && operation.outcome == Outcome::Ok && operation.value != Value::Any;
        is_read && operation.value.items().is_some_and(|items| items.contains(element))
    }

    /// Returns whether `read` is missing an element that was known to be present before it began.
    fn lacks(&self, read: OperationId, element: &Value) -> bool {
        let known = self.ids.iter().filter(|id| {
            let operation = self.history.operation(**id);
            operation.kind == Kind::Add && operation.value == *element && operation.outcome == Outcome::Ok
                || self.shows(**id, element)
        });
        let known = known.map(|id| interval(self.history, *id).1).min();
        let at_first = self.rules.init.items().is_some_and(|items| items.contains(element));
        let known = if at_first { Some(Time::MIN) } else { known };
        let operation = self.history.operation(read);
        operation.kind == Kind::Read
            && operation.outcome == Outcome::Ok
            && operation.value != Value::Any
            && !self.shows(read, element)
            && known.is_some_and(|known| known < interval(self.history, read).0)
    }

    /// Returns whether no read that contains the element began after `read`.
    fn is_last(&self, read: OperationId, element: &Value) -> bool {
        let place = |id: OperationId| (interval(self.history, id).0, id);
        !self.ids.iter().any(|id| place(*id) > place(read) && self.shows(*id, element))
    }
}

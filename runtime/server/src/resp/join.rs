//! The state of a multi-key request: the keys that have not been sent, the window of those in flight, and the results.
//!
//! Results are folded into counts and encoded values in the order of the keys, so the memory follows the window and not
//! the number of keys. The values of an `MGET` are held back until the last has been read, so that a failure is one
//! error reply. A reply that is too large for that is *streamed*, and has errors in place of the values that failed.

use super::output::Output;
use super::projection::write_value_or_null;
use super::reply::{Protocol, Writer};
use super::shared_version::SharedVersion;
use crate::frontend_limits::{FrontendLimit, FrontendLimits};
use bytes::Bytes;
use quorate_core::io::effect::{ClientResponse, Outcome};
use quorate_core::io::input::Command;
use quorate_core::types::id::Key;
use quorate_core::types::operation::TtlCondition;
use quorate_core::types::time::Duration;
use quorate_core::types::version::Values;
use std::collections::VecDeque;
use std::ops::Range;

/// The operation that a multi-key request performs on each key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum JoinKind {
    /// `MGET`: returns all values.
    Values,
    /// `EXISTS`: counts the keys that exist.
    Count,
    /// `DEL`: deletes each key, and counts the values that it has removed.
    Delete,
    /// `MSET`: stores all values.
    Store,
    /// `GETEX`, or with `redis.non_atomic_expire` a conditional `EXPIRE`, outside a chain: reads the one key, then changes its TTL.
    Expire(TtlChange),
}

/// A change of TTL that depends on a read. It is not atomic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct TtlChange {
    pub(super) when: TtlCondition,
    /// The new TTL: `None` removes the TTL, and zero deletes the value.
    pub(super) after: Option<Duration>,
    /// Whether the reply is the value, instead of 1 or 0.
    pub(super) returns_value: bool,
}

/// The state of one key in the window.
#[derive(Debug)]
enum Part {
    /// The call is in flight.
    InFlight(Key),
    /// The second step is in flight. The part gets this state if the step succeeds.
    SecondStep(Key, Box<Part>),
    /// The key does not exist.
    Missing,
    /// The key existed, or its value was stored.
    Done,
    /// The value that was read.
    Value(Bytes),
    /// The call failed.
    Failed,
}

/// A multi-key request in progress.
#[derive(Debug)]
pub(super) struct Join {
    pub(super) kind: JoinKind,
    protocol: Protocol,
    /// The request, and the places of the keys and their values in it.
    request: Bytes,
    places: Vec<[Range<u32>; 2]>,
    /// The parts that have not been sent. Part 0 is the key at position `first`, and the others follow in a circle.
    unsent: Range<usize>,
    first: usize,
    /// Set for an `MSET` whose keys get the same version.
    pub(super) shared_version: Option<SharedVersion>,
    /// The parts from the oldest unfinished one, whose index is `folded`, to the last one sent.
    window: VecDeque<Part>,
    folded: usize,
    pub(super) in_flight: usize,
    /// The bytes of the values in `window`.
    window_bytes: usize,
    /// The number of folded parts that found or stored a value, and of all parts that failed.
    found: usize,
    failures: usize,
    /// The first failure: the position of its key and its error message.
    failure: Option<(usize, String)>,
    /// Whether any part has failed in a way that leaves its outcome open.
    has_open_outcome: bool,
    /// The encoded values of the folded parts that have not been streamed.
    values: Output,
    pub(super) is_streamed: bool,
}

impl Join {
    /// Creates a join for the keys and values at these places in `request`. The keys must be valid.
    pub(super) fn new(kind: JoinKind, protocol: Protocol, request: Bytes, places: Vec<[Range<u32>; 2]>) -> Self {
        let (window, folded, in_flight, window_bytes, found, failures, failure, values, is_streamed) =
            Default::default();
        Self {
            kind,
            protocol,
            request,
            unsent: 0..places.len(),
            places,
            first: 0,
            shared_version: None,
            window,
            folded,
            in_flight,
            window_bytes,
            found,
            failures,
            failure,
            has_open_outcome: false,
            values,
            is_streamed,
        }
    }

    /// Returns whether a key is unsent, or may have to be sent again.
    pub(super) fn has_unsent(&self) -> bool {
        let may_repeat = self.shared_version.as_ref().is_some_and(|shared| !shared.is_second_pass());
        !self.unsent.is_empty() || may_repeat && !self.window.is_empty()
    }

    /// Returns whether the next key does not depend on a response.
    pub(super) fn can_send(&self) -> bool {
        let awaits_version = self.unsent.start > 0 && self.shared_version.as_ref().is_some_and(|it| !it.is_known());
        !self.unsent.is_empty() && !awaits_version
    }

    pub(super) fn is_finished(&self) -> bool {
        self.unsent.is_empty() && self.window.is_empty()
    }

    pub(super) fn window_len(&self) -> usize {
        self.window.len()
    }

    /// Returns the memory of the request itself.
    pub(super) fn request_bytes(&self) -> usize {
        self.request.len() + self.places.capacity() * size_of::<[Range<u32>; 2]>()
    }

    /// Returns the average bytes of the request per key.
    pub(super) fn bytes_per_key(&self) -> usize {
        self.request.len() / self.places.len()
    }

    /// Returns the bytes of the values that have been read and not passed on.
    pub(super) fn held_bytes(&self) -> usize {
        self.window_bytes + self.values.len()
    }

    /// Takes the next unsent key and its value. They are copies, because the node may keep them.
    pub(super) fn take_unsent(&mut self) -> Option<(Key, Bytes)> {
        let copy =
            |Range { start, end }: Range<u32>| Bytes::copy_from_slice(&self.request[start as usize..end as usize]);
        let position = (self.first + self.unsent.next()?) % self.places.len();
        let [key, value] = self.places[position].clone().map(copy);
        Some((Key::new(key).expect("the keys were checked before the first was sent"), value))
    }

    /// Adds a call to the window, and returns the index of its part.
    pub(super) fn on_sent(&mut self, key: Key, is_second_step: bool) -> usize {
        self.in_flight += 1;
        self.window.push_back(if is_second_step {
            Part::SecondStep(key, Box::new(Part::Done))
        } else {
            Part::InFlight(key)
        });
        self.folded + self.window.len() - 1
    }

    /// Returns the index of each part in flight, and whether it is in its second step.
    pub(super) fn waiting_parts(&self) -> impl Iterator<Item = (usize, bool)> {
        (self.folded..).zip(&self.window).filter_map(|(index, part)| match part {
            Part::InFlight(_) => Some((index, false)),
            Part::SecondStep(..) => Some((index, true)),
            Part::Missing | Part::Done | Part::Value(_) | Part::Failed => None,
        })
    }

    /// Returns the key of a part that is in flight.
    pub(super) fn key(&self, part: usize) -> Option<&Key> {
        match &self.window[part - self.folded] {
            Part::InFlight(key) | Part::SecondStep(key, _) => Some(key),
            Part::Missing | Part::Done | Part::Value(_) | Part::Failed => None,
        }
    }

    /// Records the response for one part; `failure` is its error message if it failed. Returns its second step if that
    /// must be sent now.
    pub(super) fn on_response(
        &mut self,
        part: usize,
        response: ClientResponse,
        failure: Option<String>,
        limits: &FrontendLimits,
    ) -> Option<(Key, Command)> {
        let before = std::mem::replace(&mut self.window[part - self.folded], Part::Failed);
        let position = (self.first + part) % self.places.len();
        let failure = failure.or_else(|| self.shared_version.as_mut()?.on_response(position, &response));
        if let Some(message) = failure {
            self.failure.get_or_insert((position, message));
            self.failures += 1;
            self.has_open_outcome |= response.outcome == Outcome::Unknown;
            if matches!(self.kind, JoinKind::Values | JoinKind::Count)
                || limits.is_reached(FrontendLimit::FailedKeys, self.failures)
                || self.shared_version.as_ref().is_some_and(|shared| !shared.is_known())
            {
                self.unsent.end = self.unsent.start;
            }
        } else {
            let (after, second_step) = next_state(self.kind, before, response);
            self.window_bytes += if let Part::Value(value) = &after { value.len() } else { 0 };
            self.window[part - self.folded] = after;
            if second_step.is_some() {
                return second_step;
            }
        }
        self.in_flight -= 1;
        self.fold();
        if self.is_finished() && self.failure.is_none() {
            self.repeat_if_hidden();
        }
        None
    }

    /// Begins the second pass of an `MSET`, if it needs one.
    fn repeat_if_hidden(&mut self) {
        let shared = self.shared_version.as_mut().filter(|shared| !shared.is_second_pass());
        let Some(first) = shared.and_then(SharedVersion::begin_second_pass) else { return };

        self.first = first;
        self.unsent = 0..self.places.len();
        self.folded = 0;
        // The first pass may show, whatever becomes of this one.
        self.has_open_outcome = true;
    }

    /// Moves the finished parts at the start of the window into the results.
    fn fold(&mut self) {
        let has_values =
            matches!(self.kind, JoinKind::Values | JoinKind::Expire(TtlChange { returns_value: true, .. }));
        while let Some(part) =
            self.window.pop_front_if(|part| !matches!(part, Part::InFlight(_) | Part::SecondStep(..)))
        {
            self.folded += 1;
            self.found += usize::from(matches!(part, Part::Done | Part::Value(_)));
            match (part, &self.failure) {
                _ if !has_values => {}
                (Part::Value(value), _) => {
                    self.window_bytes -= value.len();
                    write_value_or_null(Some(value), self.protocol, &mut self.values);
                }
                (Part::Failed, Some((_, message))) => Writer::new(self.values.tail(), self.protocol).error(message),
                _ => write_value_or_null(None, self.protocol, &mut self.values),
            }
        }
    }

    /// Moves the values of an `MGET` that have been read so far to `output`, unless its reply can still be one error.
    pub(super) fn stream(&mut self, output: &mut Output) {
        if !self.is_streamed && self.failure.is_none() {
            self.is_streamed = true;
            Writer::new(output.tail(), self.protocol).array(self.places.len());
        }
        if self.is_streamed {
            output.take_from(&mut self.values);
        }
    }

    /// Writes the reply of the finished request, or the rest of it.
    pub(super) fn write(mut self, output: &mut Output) {
        if self.kind == JoinKind::Values {
            self.stream(output);
        }
        let mut writer = Writer::new(output.tail(), self.protocol);
        let (keys, done) = (self.places.len(), self.folded - self.failures);
        match (self.failure, self.kind) {
            _ if self.is_streamed => {
                (self.folded..keys).for_each(|_| writer.error("ERR not read after an earlier error"))
            }
            (Some((position, text)), kind @ (JoinKind::Store | JoinKind::Delete)) => {
                let verb = if kind == JoinKind::Store { "stored" } else { "deleted" };
                let text = if done > 0 || self.has_open_outcome { as_partial_failure(text) } else { text };
                writer.error(format!("{text} (key {} of {keys}; {done} {verb})", position + 1))
            }
            (Some((_, text)), JoinKind::Values | JoinKind::Count | JoinKind::Expire(_)) => writer.error(text),
            (None, JoinKind::Store) => writer.ok(),
            (None, JoinKind::Values | JoinKind::Expire(TtlChange { returns_value: true, .. })) => {
                output.take_from(&mut self.values)
            }
            (None, JoinKind::Count | JoinKind::Delete | JoinKind::Expire(_)) => writer.integer(self.found as i64),
        }
    }
}

/// Turns the error of one key into that of a command whose other keys may have been written.
fn as_partial_failure(error: String) -> String {
    if error.contains("(indeterminate)") {
        return error;
    }
    let error = error
        .replace("nothing was written", "this key is unchanged")
        .replace("nothing was done", "this key is unchanged");
    format!("{error}; other keys may have changed (indeterminate)")
}

/// Returns the state of a part after a call has succeeded, and its second step if that must be sent now.
fn next_state(kind: JoinKind, before: Part, response: ClientResponse) -> (Part, Option<(Key, Command)>) {
    let ClientResponse { outcome, context, ttl, .. } = response;
    let is_found = matches!(outcome, Outcome::Values(_) | Outcome::Stored);
    let presence = if is_found { Part::Done } else { Part::Missing };
    let second_step = |key: Key, result: Part, command: Command| {
        (Part::SecondStep(key.clone(), Box::new(result)), Some((key, command)))
    };
    match (before, kind, outcome) {
        (
            Part::InFlight(key),
            JoinKind::Expire(TtlChange { when, after, returns_value }),
            Outcome::Values(Values { first, .. }),
        ) if when.holds(ttl, after) => {
            let delete = Command::Delete { context: Some(context), presented: None };
            let command = if after == Some(Duration::ZERO) { delete } else { Command::Expire { after } };
            second_step(key, if returns_value { Part::Value(first) } else { Part::Done }, command)
        }
        (Part::InFlight(_), JoinKind::Expire(_), _) => (Part::Missing, None),
        (Part::InFlight(_), JoinKind::Values, Outcome::Values(Values { first, .. })) => (Part::Value(first), None),
        (Part::InFlight(_), ..) => (presence, None),
        // A value that was read is returned even if it had no TTL to remove.
        (Part::SecondStep(_, result), ..) if is_found || matches!(*result, Part::Value(_)) => (*result, None),
        (Part::SecondStep(..), ..) => (Part::Missing, None),
        (Part::Missing | Part::Done | Part::Value(_) | Part::Failed, ..) => panic!("a call completes only once"),
    }
}

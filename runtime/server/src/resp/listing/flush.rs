//! `FLUSHDB`: lists the keys with a quorum scan and deletes them one by one. It is not atomic.

use super::full::Reader;
use super::round::{Answer, Job, Reply, Step, round_size};
use super::scope::Partitions;
use crate::resp::exchange::{Exchange, HostRequest};
use crate::security::{Right, User};
use crate::service::outcome::{self, RequestContext};
use bytes::Bytes;
use quorate_core::io::input::Request;
use quorate_core::io::input::{Command, KeyRequest};
use quorate_core::types::id::Key;
use quorate_core::types::keyspace::{Consistency, Levels};
use std::mem;

/// Maximum number of keys that are read or deleted at once.
const KEYS_MAX: usize = 128;
/// The bytes of values that those reads should return at most. A round's size follows from the largest value so far.
const READ_BYTES_MAX: usize = 8 << 20;

#[derive(Debug)]
pub(super) struct Flush {
    reader: Reader,
    /// The next request for each key that has been listed and not deleted.
    pending: Vec<(Key, Command)>,
    /// The key of each call in flight, and whether the call is a read. Empty while pages are read.
    in_flight: Vec<(Key, bool)>,
    largest_value_bytes: usize,
    deleted: usize,
}

impl Flush {
    pub(super) fn new(partitions: Partitions) -> Self {
        let reader = Reader::new(partitions, Bytes::new());
        Self { reader, pending: Vec::new(), in_flight: Vec::new(), largest_value_bytes: 1, deleted: 0 }
    }

    fn on_answers(&mut self, exchange: &Exchange, answers: Vec<Answer>) -> Result<(), String> {
        let view = exchange.endpoint.cluster.view();
        if self.in_flight.is_empty() {
            for key in self.reader.on_answers(exchange, answers)? {
                // A linearizable keyspace orders a delete after all earlier writes by itself. In the others, it needs
                // the context of a read to supersede siblings, and values from a clock that is ahead.
                let command = match view.keyspace(key.bytes()).map(|(_, keyspace)| keyspace.rules().levels) {
                    Some(Levels::Majority) => Command::Delete { context: None, presented: None },
                    Some(Levels::PerRequest) | None => Command::GetMetadata { context: None, newest_only: false },
                };
                self.pending.push((key, command));
            }
            return Ok(());
        }
        let mut failure = None;
        for ((key, is_read), answer) in mem::take(&mut self.in_flight).into_iter().zip(answers) {
            let context = RequestContext::new(view.keyspace(key.bytes()), Consistency::Keyspace, is_read);
            match answer.into_success(exchange, context) {
                Ok(response) if is_read => {
                    let bytes = outcome::value_bytes(&response.outcome);
                    self.largest_value_bytes = self.largest_value_bytes.max(bytes);
                    self.pending.push((key, Command::Delete { context: Some(response.context), presented: None }));
                }
                Ok(_) => self.deleted += 1,
                Err(error) => failure = failure.or(Some(error)),
            }
        }
        failure.map_or(Ok(()), Err)
    }

    fn next_round(&mut self, exchange: &Exchange) -> Vec<HostRequest> {
        if self.pending.is_empty() {
            return self.reader.next_round(exchange);
        }
        // Start small, because the size of the values is not known yet.
        let wanted = KEYS_MAX.min(8 + self.deleted).min(READ_BYTES_MAX / self.largest_value_bytes);
        let round = self.pending.split_off(self.pending.len().saturating_sub(round_size(exchange, wanted)));
        let request = |(key, command): (Key, Command)| {
            self.in_flight.push((key.clone(), command.is_read()));
            HostRequest::Node(Request::Key(KeyRequest {
                id: None,
                key,
                timeout: None,
                consistency: Consistency::Keyspace,
                command,
            }))
        };
        round.into_iter().map(request).collect()
    }
}

impl Job for Flush {
    fn step(&mut self, exchange: &Exchange, _: &User, answers: Vec<Answer>) -> Result<Step, String> {
        // The right may have been revoked since the last round.
        let result = self.on_answers(exchange, answers).and_then(|()| Ok(exchange.auth.authorize(Right::Admin)?));
        result.map_err(|error| {
            format!("{error}; the flush is incomplete: at least {} keys were deleted, run it again", self.deleted)
        })?;
        let requests = self.next_round(exchange);
        Ok(if requests.is_empty() { Step::Done(Reply::Ok) } else { Step::Calls { requests, held_bytes: 0 } })
    }
}

//! The interface between a listing and its job: the calls of a round, their answers, and the reply.

use crate::resp::exchange::{Exchange, HostRequest, ListingResult};
use crate::resp::reply::{Protocol, Writer};
use crate::security::User;
use crate::service::outcome::{self, RequestContext};
use bytes::{Bytes, BytesMut};
use quorate_core::io::effect::ClientResponse;
use quorate_core::io::scan::{ScanCursor, ScanEntry, ScanError, ScanPage};
use quorate_core::types::keyspace::Consistency;
use std::fmt::Debug;

/// The work of one command.
pub(super) trait Job: Debug {
    /// Takes the answers to the previous round in the order of its calls, or none at the start.
    fn step(&mut self, exchange: &Exchange, user: &User, answers: Vec<Answer>) -> Result<Step, String>;
}

#[derive(Debug)]
pub(super) enum Step {
    /// `held_bytes` is the size of the result so far.
    Calls {
        requests: Vec<HostRequest>,
        held_bytes: usize,
    },
    Done(Reply),
}

#[derive(Debug)]
pub(in crate::resp) enum Answer {
    Node(ClientResponse),
    Host(Result<ListingResult, String>),
}

#[derive(Debug)]
pub(super) enum Reply {
    Ok,
    Count(usize),
    Keys(Entries),
    /// Only the last page of a range has no cursor.
    Page {
        cursor: Option<Bytes>,
        entries: Entries,
    },
}

/// The elements of an array reply. They are encoded at once, so that they keep no page alive.
#[derive(Debug, Default)]
pub(super) struct Entries {
    pub(super) count: usize,
    pub(super) encoded: BytesMut,
}

impl Entries {
    /// Starts an element, which must have the same encoding in RESP2 and RESP3.
    pub(super) fn push(&mut self) -> Writer<'_> {
        self.count += 1;
        Writer::new(&mut self.encoded, Protocol::Resp2)
    }

    /// Adds a key, or an array of the key and its values with their expiry times.
    pub(super) fn push_entry(&mut self, ScanEntry { key, values, .. }: &ScanEntry, has_values: bool) {
        let mut writer = self.push();
        if !has_values {
            return writer.bulk(key.bytes());
        }
        writer.array(1 + values.len());
        writer.bulk(key.bytes());
        for value in values {
            writer.array(2);
            writer.bulk(&value.value);
            writer.integer(value.expires_at_millis().map_or(-1, |millis| i64::try_from(millis).unwrap_or(i64::MAX)));
        }
    }
}

impl Answer {
    /// Returns the node's response, or its error.
    pub(super) fn into_success(self, exchange: &Exchange, context: RequestContext) -> Result<ClientResponse, String> {
        let Self::Node(response) = self else { panic!("the node answers the calls that it was given") };
        match outcome::error(&response, &context, &exchange.endpoint.cluster.metrics) {
            Some(error) => Err(error.into()),
            None => Ok(response),
        }
    }

    /// Returns the page that was read at `cursor`. Its `next` is `None` at the end of that partition.
    pub(super) fn into_page(self, exchange: &Exchange, cursor: &ScanCursor) -> Result<ScanPage, String> {
        let mut page = self.into_whole_page(exchange)?;
        page.next.take_if(|next| (next.group(), next.partition()) != (cursor.group(), cursor.partition()));
        Ok(page)
    }

    /// Returns the page as the node gave it.
    pub(super) fn into_whole_page(self, exchange: &Exchange) -> Result<ScanPage, String> {
        let Self::Node(response) = &self else { panic!("the node answers the calls that it was given") };
        match response.outcome.page().cloned() {
            Ok(page) => Ok(page),
            Err(ScanError::Failed) => {
                self.into_success(exchange, RequestContext::new(None, Consistency::Keyspace, true))?;
                Err(format!("TRYAGAIN {}", ScanError::Failed))
            }
            Err(error) => Err(format!("ERR {error}")),
        }
    }
}

/// Returns how many of `wanted` calls to make at once. One is always allowed, so that no listing starves.
pub(super) fn round_size(exchange: &Exchange, wanted: usize) -> usize {
    wanted.min(exchange.endpoint.room.get()).min(exchange.limits().in_flight_max).max(1)
}

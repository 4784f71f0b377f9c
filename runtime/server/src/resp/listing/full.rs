//! A pass over every key of a set of partitions, for `KEYS` and `DBSIZE`. Several partitions are read at once.

use super::round::{Answer, Entries, Job, Reply, Step, round_size};
use super::scope::Partitions;
use crate::frontend_limits::FrontendLimit;
use crate::resp::bookmarks::Position;
use crate::resp::exchange::{Exchange, HostRequest};
use crate::resp::glob;
use crate::security::{Right, User};
use bytes::Bytes;
use quorate_core::cluster::placement;
use quorate_core::io::input::Request;
use quorate_core::io::scan::{ScanCursor, ScanQuery};
use quorate_core::types::id::Key;
use quorate_core::types::keyspace::Consistency;
use std::mem;

/// Maximum size of the reply to `KEYS`.
const KEYS_REPLY_BYTES_MAX: usize = 16 << 20;

/// Reads all pages of a set of partitions.
#[derive(Debug)]
pub(super) struct Reader {
    partitions: Partitions,
    prefix: Bytes,
    /// The first partition that has not been started.
    unstarted: Option<Position>,
    /// The next page of each partition that has been started and is not in flight.
    unfinished: Vec<ScanCursor>,
    in_flight: Vec<ScanCursor>,
}

/// The result of `KEYS`, `DBSIZE` or `CLUSTER COUNTKEYSINSLOT` so far.
#[derive(Debug)]
pub(super) enum Tally {
    Keys { pattern: Bytes, entries: Entries },
    Count { slot: Option<u16>, count: usize },
}

#[derive(Debug)]
pub(super) struct FullPass {
    reader: Reader,
    tally: Tally,
}

impl Reader {
    pub(super) fn new(partitions: Partitions, prefix: Bytes) -> Self {
        let unstarted = partitions.seek(Position::default());
        Self { partitions, prefix, unstarted, unfinished: Vec::new(), in_flight: Vec::new() }
    }

    /// Returns the next reads, or none once everything has been read.
    pub(super) fn next_round(&mut self, exchange: &Exchange) -> Vec<HostRequest> {
        let size = round_size(exchange, exchange.endpoint.frontend_limits.get(FrontendLimit::RoundPages));
        self.in_flight = self.unfinished.split_off(self.unfinished.len().saturating_sub(size));
        while let Some(position) = self.unstarted.take_if(|_| self.in_flight.len() < size) {
            self.in_flight.push(self.partitions.cursor_at(&position));
            self.unstarted = self.partitions.next(&position);
        }
        let query = |cursor: &ScanCursor| ScanQuery::new(cursor.clone()).with_prefix(self.prefix.clone());
        let request = |cursor| HostRequest::Node(Request::scan(query(cursor), Consistency::Keyspace, None));
        self.in_flight.iter().map(request).collect()
    }

    /// Returns the keys that a round has read.
    pub(super) fn on_answers(&mut self, exchange: &Exchange, answers: Vec<Answer>) -> Result<Vec<Key>, String> {
        let mut keys = Vec::new();
        for (cursor, answer) in mem::take(&mut self.in_flight).iter().zip(answers) {
            let page = answer.into_page(exchange, cursor)?;
            self.unfinished.extend(page.next);
            keys.extend(page.entries.into_iter().map(|entry| entry.key));
        }
        Ok(keys)
    }
}

impl Tally {
    pub(super) fn keys(pattern: Bytes) -> Self {
        Self::Keys { pattern, entries: Entries::default() }
    }

    pub(super) fn count(slot: Option<u16>) -> Self {
        Self::Count { slot, count: 0 }
    }

    pub(super) fn add(&mut self, user: &User, key: &[u8]) -> Result<(), String> {
        match self {
            _ if !user.has(Right::Read(key)) => {}
            Self::Count { slot, count } => *count += usize::from(slot.is_none_or(|slot| slot == placement::slot(key))),
            Self::Keys { pattern, entries } if glob::matches(pattern, key) => entries.push().bulk(key),
            Self::Keys { .. } => {}
        }
        if self.bytes() > KEYS_REPLY_BYTES_MAX {
            return Err(format!(
                "ERR the matching keys exceed the limit of {KEYS_REPLY_BYTES_MAX} bytes for KEYS; use SCAN to list \
                 them a page at a time"
            ));
        }
        Ok(())
    }

    fn bytes(&self) -> usize {
        match self {
            Self::Keys { entries, .. } => entries.encoded.len(),
            Self::Count { .. } => 0,
        }
    }

    /// Makes the next calls, or replies if there are none.
    pub(super) fn proceed(&mut self, exchange: &Exchange, requests: Vec<HostRequest>) -> Result<Step, String> {
        let held_bytes = self.bytes();
        match self {
            Self::Keys { entries, .. } if requests.is_empty() => Ok(Step::Done(Reply::Keys(mem::take(entries)))),
            Self::Count { count, .. } if requests.is_empty() => Ok(Step::Done(Reply::Count(*count))),
            _ if held_bytes > 0 && exchange.usage().is_exhausted() => {
                Err("TRYAGAIN this node's buffers for clients are full (limits.client_buffers); use SCAN".to_owned())
            }
            _ => Ok(Step::Calls { requests, held_bytes }),
        }
    }
}

impl FullPass {
    pub(super) fn new(partitions: Partitions, tally: Tally) -> Self {
        let reader = match &tally {
            Tally::Keys { pattern, .. } => Reader::new(partitions, glob::literal_prefix(pattern)),
            Tally::Count { slot, .. } => Reader::new(partitions.only_slot(*slot), Bytes::new()),
        };
        Self { reader, tally }
    }
}

impl Job for FullPass {
    fn step(&mut self, exchange: &Exchange, user: &User, answers: Vec<Answer>) -> Result<Step, String> {
        self.reader.on_answers(exchange, answers)?.iter().try_for_each(|key| self.tally.add(user, key.bytes()))?;
        self.tally.proceed(exchange, self.reader.next_round(exchange))
    }
}

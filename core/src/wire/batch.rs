//! Batch frames: many small replica requests and replies under one header and checksum.
//!
//! The payload is a sequence of entries. Each starts with its tag, and all numbers are little-endian:
//!
//! | tag | entry | fields |
//! |---|---|---|
//! | 1 | origin | sender's incarnation, boot and epoch; request's incarnation and boot (`u64` each) |
//! | 2, 3 | query for the record, or the summary | head, timeout `u64`, key |
//! | 4, 5 | store with a fresh, or an existing timestamp | head, timeout `u64`, key, record |
//! | 6 | found record | head, record |
//! | 7, 8 | found summary, stored | head, version |
//!
//! An origin applies to the entries after it. A head is the sender's log position and clock, the request's counter and
//! epoch (`u64` each), its slot and its phase (`u32` each). Keys and records have a `u16` length; records and versions
//! have their disk encoding. Every other message needs a frame of its own.

use super::error::{Fault, FrameError};
use super::fields::{decode_hlc, decode_key, malformed};
use super::format::HEADER_BYTES;
use super::frame::Header;
use crate::io::message::{
    Body, Class, Found, Message, QueryDetail, ReplicaReply, ReplicaRequest, Round, Route, Sender, TimestampRule,
};
use crate::types::id::{Boot, ClusterId, Epoch, Incarnation, Key, LogPosition, RequestId};
use crate::types::time::Duration;
use crate::types::version::{Record, Summary, Version, put_version, take_version};
use bytes::{Buf, BufMut, Bytes, BytesMut};
use core::iter::once_with;

const ORIGIN: u8 = 1;
const QUERY_RECORD: u8 = 2;
const QUERY_SUMMARY: u8 = 3;
const STORE_FRESH: u8 = 4;
const STORE_EXISTING: u8 = 5;
const FOUND_RECORD: u8 = 6;
const FOUND_SUMMARY: u8 = 7;
const STORED: u8 = 8;

const RECORD_BYTES_MAX: usize = 2 << 10;
/// An upper bound on an origin and the fixed fields of an entry.
const FIXED_BYTES_MAX: usize = 128;

/// The fields of an origin, or of a head.
type Words = [u64; 5];

/// Collects messages to one peer in a batch frame, which has [`super::Priority::Small`]. [`super::Decoder`]
/// returns them in order.
#[derive(Debug, Default)]
pub struct Batch {
    payload: BytesMut,
    origin: Option<Words>,
}

/// The parts of a message that fits in a batch.
struct Entry<'a> {
    tag: u8,
    round: &'a Round,
    request: Option<(Duration, &'a Key)>,
    record: Option<&'a Record>,
    version: Option<Version>,
}

impl Batch {
    /// The most that one message adds to [`Self::len`].
    pub const MESSAGE_BYTES_MAX: usize = HEADER_BYTES + FIXED_BYTES_MAX + Key::BYTES_MAX + RECORD_BYTES_MAX;

    /// Returns the size of the frame, or 0 if there are no messages.
    pub fn len(&self) -> usize {
        if self.is_empty() { 0 } else { HEADER_BYTES + self.payload.len() }
    }

    /// Returns whether there are no messages.
    pub fn is_empty(&self) -> bool {
        self.payload.is_empty()
    }

    /// Returns whether the batch accepts no more messages until it is finished.
    pub fn is_full(&self) -> bool {
        self.len() + Self::MESSAGE_BYTES_MAX > Class::SMALL_BYTES_MAX
    }

    /// Adds a message. Returns false if the batch is full, or the message needs a frame of its own.
    #[must_use]
    pub fn push(&mut self, Message { sender, clock, epoch, body }: &Message) -> bool {
        let Some(entry) = Entry::of(body).filter(|_| !self.is_full()) else { return false };
        let (out, Round { request, phase, .. }) = (&mut self.payload, entry.round);
        let origin = [sender.incarnation.0, sender.boot.0, epoch.0, request.incarnation.0, request.boot.0];
        // Comparing the arrays would call `memcmp`.
        if self.origin.as_ref().is_none_or(|last| last.iter().zip(&origin).any(|(old, new)| old != new)) {
            self.origin = Some(origin);
            put_words(out, ORIGIN, origin);
        }
        let slot_and_phase = u64::from(request.slot) | u64::from(*phase) << 32;
        put_words(
            out,
            entry.tag,
            [sender.position.0, clock.as_ticks(), request.counter, entry.round.epoch.0, slot_and_phase],
        );
        if let Some((within, key)) = entry.request {
            let timeout_and_length = u128::from(within.as_micros()) | (key.bytes().len() as u128) << 64;
            out.extend_from_slice(&timeout_and_length.to_le_bytes()[..10]);
            out.extend_from_slice(key.bytes());
        }
        if let Some(record) = entry.record {
            out.extend_from_slice(&(record.encoded_bytes() as u16).to_le_bytes());
            if let Some(value) = record.put_head(out) {
                out.extend_from_slice(value);
            }
        }
        if let Some(version) = entry.version {
            put_version(out, version);
        }
        true
    }

    /// Appends the frame to `out`, if there are any messages, and empties the batch. The frame uses stream 0.
    pub fn finish(&mut self, cluster: ClusterId, out: &mut BytesMut) {
        if self.origin.take().is_some() {
            out.put_slice(&Header::of_batch(cluster, &self.payload));
            out.put_slice(&self.payload);
            self.payload.clear();
        }
    }
}

impl<'a> Entry<'a> {
    fn of(body: &'a Body) -> Option<Self> {
        let bare = |tag, round| Self { tag, round, request: None, record: None, version: None };
        let with_summary = |tag, round, summary: &Summary| {
            (*summary == Summary::of(summary.newest()))
                .then(|| Self { version: Some(summary.newest()), ..bare(tag, round) })
        };
        let entry = match body {
            Body::Replica(ReplicaRequest::Query { round, within, key, wanted, of_hints: false }) => {
                let tag = match wanted {
                    QueryDetail::Record => QUERY_RECORD,
                    QueryDetail::Summary => QUERY_SUMMARY,
                    // Earlier releases would refuse a new tag.
                    QueryDetail::Metadata => return None,
                };
                Self { request: Some((*within, key)), ..bare(tag, round) }
            }
            Body::Replica(ReplicaRequest::Store {
                round,
                within,
                key,
                record,
                stamp,
                keep_for,
                route: Route::Direct,
            }) if keep_for.is_empty() => {
                let tag = if *stamp == TimestampRule::Fresh { STORE_FRESH } else { STORE_EXISTING };
                Self { request: Some((*within, key)), record: Some(record), ..bare(tag, round) }
            }
            Body::ReplicaReply(ReplicaReply::Found { round, found }) => match found {
                Found::Record(record) => Self { record: Some(record), ..bare(FOUND_RECORD, round) },
                Found::Summary(summary) => with_summary(FOUND_SUMMARY, round, summary)?,
            },
            Body::ReplicaReply(ReplicaReply::Stored { round, held }) => with_summary(STORED, round, held)?,
            _ => return None,
        };
        entry.record.is_none_or(|record| record.encoded_bytes() <= RECORD_BYTES_MAX).then_some(entry)
    }
}

#[inline]
fn put_words(out: &mut BytesMut, tag: u8, words: Words) {
    let mut bytes = [tag; 1 + size_of::<Words>()];
    bytes[1..].copy_from_slice(words.map(u64::to_le_bytes).as_flattened());
    out.extend_from_slice(&bytes);
}

/// The entries of a received batch that have not been decoded yet.
#[derive(Clone, Debug, Default)]
pub(super) struct BatchReader {
    rest: Bytes,
    origin: Option<Words>,
}

impl BatchReader {
    pub(super) fn new(payload: Bytes) -> Self {
        Self { rest: payload, origin: None }
    }

    /// Decodes the next message and passes it to `sink`, which saves a copy. Its key and value are slices of the frame.
    /// Returns false at the end of the batch.
    #[inline(always)]
    pub(super) fn next(&mut self, sink: &mut impl Extend<Message>) -> Result<bool, FrameError> {
        if self.rest.is_empty() {
            // Release the read buffer.
            self.rest = Bytes::new();
            return Ok(false);
        }

        let (mut tag, mut words) = self.take_words()?;
        if tag == ORIGIN {
            self.origin = Some(words);
            (tag, words) = self.take_words()?;
        }
        let [position, clock, counter, round_epoch, slot_and_phase] = words;
        let [incarnation, boot, epoch, request_incarnation, request_boot] =
            self.origin.ok_or(malformed("origin", Fault::Absent))?;
        let request = RequestId {
            incarnation: Incarnation(request_incarnation),
            boot: Boot(request_boot),
            counter,
            slot: slot_and_phase as u32,
        };
        let round = Round { request, phase: (slot_and_phase >> 32) as u32, epoch: Epoch(round_epoch) };
        let sender =
            Sender { incarnation: Incarnation(incarnation), boot: Boot(boot), position: LogPosition(position) };
        let clock = decode_hlc(clock, "head.clock")?;
        let message = |body: Body| Message { sender, clock, epoch: Epoch(epoch), body };
        let request = |request: ReplicaRequest| message(Body::Replica(request));
        let reply = |reply: ReplicaReply| message(Body::ReplicaReply(reply));

        match tag {
            QUERY_RECORD | QUERY_SUMMARY => {
                let (within, key) = self.take_request()?;
                let wanted = if tag == QUERY_RECORD { QueryDetail::Record } else { QueryDetail::Summary };
                sink.extend(once_with(|| {
                    request(ReplicaRequest::Query { round, within, key, wanted, of_hints: false })
                }));
            }
            STORE_FRESH | STORE_EXISTING => {
                let (within, key) = self.take_request()?;
                let record = self.take_record()?;
                let stamp = if tag == STORE_FRESH { TimestampRule::Fresh } else { TimestampRule::Existing };
                let (keep_for, route) = Default::default();
                sink.extend(once_with(|| {
                    request(ReplicaRequest::Store { round, within, key, record, stamp, keep_for, route })
                }));
            }
            FOUND_RECORD => {
                let record = self.take_record()?;
                sink.extend(once_with(|| reply(ReplicaReply::Found { round, found: Found::Record(record) })));
            }
            FOUND_SUMMARY => {
                let summary = self.take_summary()?;
                sink.extend(once_with(|| reply(ReplicaReply::Found { round, found: Found::Summary(summary) })));
            }
            STORED => {
                let held = self.take_summary()?;
                sink.extend(once_with(|| reply(ReplicaReply::Stored { round, held })));
            }
            _ => return Err(malformed("entry", Fault::UnknownNumber)),
        }
        Ok(true)
    }

    fn take<const N: usize>(&mut self) -> Result<[u8; N], FrameError> {
        let bytes = *self.rest.first_chunk().ok_or(malformed("entry", Fault::Length))?;
        self.rest.advance(N);
        Ok(bytes)
    }

    #[inline]
    fn take_words(&mut self) -> Result<(u8, Words), FrameError> {
        let [tag, bytes @ ..] = self.take::<{ 1 + size_of::<Words>() }>()?;
        Ok((tag, core::array::from_fn(|at| u64::from_le_bytes(bytes.as_chunks().0[at]))))
    }

    fn take_bytes(&mut self) -> Result<Bytes, FrameError> {
        let length = usize::from(u16::from_le_bytes(self.take()?));
        if length <= self.rest.len() { Ok(self.rest.split_to(length)) } else { Err(malformed("entry", Fault::Length)) }
    }

    #[inline]
    fn take_request(&mut self) -> Result<(Duration, Key), FrameError> {
        Ok((Duration::from_micros(u64::from_le_bytes(self.take()?)), decode_key(self.take_bytes()?)?))
    }

    #[inline]
    fn take_record(&mut self) -> Result<Record, FrameError> {
        Record::decode(self.take_bytes()?).ok_or(malformed("record", Fault::Unreadable))
    }

    #[inline]
    fn take_summary(&mut self) -> Result<Summary, FrameError> {
        take_version(&mut self.rest).map(Summary::of).ok_or(malformed("version", Fault::Unreadable))
    }
}

//! Framing: a 40-byte header followed by a payload, at most 64 KiB in total.
//!
//! All integers are little-endian:
//!
//! | offset | bytes | field | meaning |
//! |---|---|---|---|
//! | 0 | 4 | magic | `QRTm` |
//! | 4 | 1 | version | header version: 3 |
//! | 5 | 1 | kind | message kind, which selects the protobuf type of the meta |
//! | 6 | 1 | priority | 0 control, 1 small, 2 bulk |
//! | 7 | 1 | flags | bit 0: last frame of the message; all other bits are 0 |
//! | 8 | 8 | cluster | ID of the destination cluster |
//! | 16 | 4 | stream | identifies the message within the connection |
//! | 20 | 4 | message bytes | length of the whole message, meta and tail |
//! | 24 | 4 | meta bytes | length of the meta, which is the offset of the tail |
//! | 28 | 4 | offset | offset of this payload in the message |
//! | 32 | 4 | payload bytes | length of this payload |
//! | 36 | 4 | checksum | crc32c of the preceding 36 bytes and the payload |
//!
//! Every frame except the last is full, so the last-frame flag and the payload length follow from the other fields. An
//! inconsistent header is rejected before its payload arrives.

use super::error::{Fault, FrameError};
use super::format::{HEADER_BYTES, MAGIC, META_BYTES_MAX, PAYLOAD_BYTES_MAX, VERSION};
use crate::io::message::{Class, Kind};
use crate::types::config::Config;
use crate::types::id::ClusterId;
use alloc::vec;
use alloc::vec::Vec;
use bytes::Bytes;
use crc32c::{crc32c, crc32c_append};

const FLAG_LAST: u8 = 1;
const CHECKSUM_OFFSET: usize = 36;

/// The send priority of a frame. Queued frames that sort lower are sent first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Priority {
    /// Cluster control messages.
    Control,
    /// Data messages of up to [`Class::SMALL_BYTES_MAX`] bytes.
    Small,
    /// Larger data messages.
    Bulk,
}

impl Priority {
    fn of(class: Class, message_bytes: usize) -> Self {
        match class {
            Class::Control => Self::Control,
            Class::Data if message_bytes <= Class::SMALL_BYTES_MAX => Self::Small,
            Class::Data => Self::Bulk,
        }
    }
    fn number(self) -> u8 {
        match self {
            Self::Control => 0,
            Self::Small => 1,
            Self::Bulk => 2,
        }
    }
}

/// The kind of a frame: the initial hello, a heartbeat, a batch of messages, or part of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FrameKind {
    Hello,
    Heartbeat,
    Batch,
    Message(Kind),
}

const HELLO: u8 = 1;
const HEARTBEAT: u8 = 2;
const BATCH: u8 = 3;
const _: () = assert!(Kind::from_number(HELLO).is_none(), "no message kind may use the number of the hello");
const _: () = assert!(Kind::from_number(HEARTBEAT).is_none(), "no message kind may use the number of the heartbeat");
const _: () = assert!(Kind::from_number(BATCH).is_none(), "no message kind may use the number of the batch");

impl FrameKind {
    fn from_number(number: u8) -> Result<Self, FrameError> {
        match Kind::from_number(number) {
            Some(kind) => Ok(Self::Message(kind)),
            None if number == HELLO => Ok(Self::Hello),
            None if number == HEARTBEAT => Ok(Self::Heartbeat),
            None if number == BATCH => Ok(Self::Batch),
            None => Err(FrameError::UnexpectedKind { theirs: number }),
        }
    }
    pub(super) fn number(self) -> u8 {
        match self {
            Self::Hello => HELLO,
            Self::Heartbeat => HEARTBEAT,
            Self::Batch => BATCH,
            Self::Message(kind) => kind.number(),
        }
    }
    fn class(self) -> Class {
        match self {
            Self::Hello | Self::Heartbeat => Class::Control,
            Self::Batch => Class::Data,
            Self::Message(kind) => kind.class(),
        }
    }
}

/// A frame header, without its derived fields.
///
/// After [`Header::read`], the lengths are within bounds and consistent. The other fields are untrusted until
/// [`Header::verify`] has checked the whole frame.
#[derive(Clone, Copy, Debug)]
pub(super) struct Header {
    kind: u8,
    priority: u8,
    cluster: ClusterId,
    pub(super) stream: u32,
    pub(super) message_bytes: u32,
    pub(super) meta_bytes: u32,
    pub(super) offset: u32,
}

impl Header {
    /// Returns the length of this frame's payload: the rest of the message, up to the maximum.
    pub(super) fn payload_bytes(&self) -> usize {
        ((self.message_bytes - self.offset) as usize).min(PAYLOAD_BYTES_MAX)
    }
    pub(super) fn frame_bytes(&self) -> usize {
        HEADER_BYTES + self.payload_bytes()
    }
    pub(super) fn is_last(&self) -> bool {
        self.offset as usize + self.payload_bytes() == self.message_bytes as usize
    }
    /// Returns whether this frame contains the whole message.
    pub(super) fn is_single_frame(&self) -> bool {
        self.message_bytes as usize <= PAYLOAD_BYTES_MAX
    }

    /// Returns the encoded header of a batch frame.
    pub(super) fn of_batch(cluster: ClusterId, payload: &[u8]) -> [u8; HEADER_BYTES] {
        let (priority, message_bytes) = (Priority::Small.number(), payload.len() as u32);
        Self { kind: BATCH, priority, cluster, stream: 0, message_bytes, meta_bytes: 0, offset: 0 }.write(&[], payload)
    }

    fn write(&self, meta: &[u8], value: &[u8]) -> [u8; HEADER_BYTES] {
        assert_eq!(meta.len() + value.len(), self.payload_bytes());
        let mut bytes = [0; HEADER_BYTES];
        let flags = if self.is_last() { FLAG_LAST } else { 0 };
        bytes[0..4].copy_from_slice(&MAGIC);
        bytes[4..8].copy_from_slice(&[VERSION, self.kind, self.priority, flags]);
        bytes[8..16].copy_from_slice(&self.cluster.0.to_le_bytes());
        bytes[16..20].copy_from_slice(&self.stream.to_le_bytes());
        bytes[20..24].copy_from_slice(&self.message_bytes.to_le_bytes());
        bytes[24..28].copy_from_slice(&self.meta_bytes.to_le_bytes());
        bytes[28..32].copy_from_slice(&self.offset.to_le_bytes());
        bytes[32..36].copy_from_slice(&(self.payload_bytes() as u32).to_le_bytes());
        let checksum = crc32c_append(crc32c_append(crc32c(&bytes[..CHECKSUM_OFFSET]), meta), value);
        bytes[CHECKSUM_OFFSET..].copy_from_slice(&checksum.to_le_bytes());
        bytes
    }

    /// Parses the header at the front of `input`. Returns `None` if more bytes are needed. Another protocol is detected
    /// at its first wrong byte.
    ///
    /// # Errors
    /// Returns `BadMagic`, `Version`, `TooLong`, or `Malformed` if the lengths are inconsistent.
    pub(super) fn read(input: &[u8], message_bytes_max: usize) -> Result<Option<Self>, FrameError> {
        let front = &input[..input.len().min(MAGIC.len())];
        if front != &MAGIC[..front.len()] {
            let mut received = [0; 4];
            received[..front.len()].copy_from_slice(front);
            return Err(FrameError::BadMagic { theirs: received });
        }
        if let Some(&received) = input.get(4)
            && received != VERSION
        {
            return Err(FrameError::Version { theirs: received });
        }
        let Some(bytes) = input.first_chunk::<HEADER_BYTES>() else { return Ok(None) };
        let header = Self {
            kind: bytes[5],
            priority: bytes[6],
            cluster: ClusterId(u64::from(u32_at(bytes, 8)) | u64::from(u32_at(bytes, 12)) << 32),
            stream: u32_at(bytes, 16),
            message_bytes: u32_at(bytes, 20),
            meta_bytes: u32_at(bytes, 24),
            offset: u32_at(bytes, 28),
        };
        check_length(header.message_bytes, message_bytes_max)?;
        check_length(header.meta_bytes, META_BYTES_MAX)?;
        check_length(u32_at(bytes, 32), PAYLOAD_BYTES_MAX)?;
        let malformed = |field| Err(FrameError::Malformed { field, fault: Fault::Length });
        if header.meta_bytes > header.message_bytes {
            return malformed("meta bytes");
        }
        if header.offset >= header.message_bytes || !(header.offset as usize).is_multiple_of(PAYLOAD_BYTES_MAX) {
            return malformed("offset");
        }
        if u32_at(bytes, 32) as usize != header.payload_bytes() {
            return malformed("payload bytes");
        }
        if bytes[7] != if header.is_last() { FLAG_LAST } else { 0 } {
            return Err(FrameError::Malformed { field: "flags", fault: Fault::OutOfRange });
        }
        Ok(Some(header))
    }

    /// Verifies the frame that starts with this header, and returns its kind.
    ///
    /// # Errors
    /// Returns `Checksum` before any other error, so that a corrupt frame is not mistaken for one from another cluster.
    /// Otherwise returns `Malformed` for an unknown priority, or `UnexpectedKind`.
    pub(super) fn verify(&self, frame: &[u8]) -> Result<FrameKind, FrameError> {
        let payload = &frame[HEADER_BYTES..];
        assert_eq!(payload.len(), self.payload_bytes());
        if crc32c_append(crc32c(&frame[..CHECKSUM_OFFSET]), payload) != u32_at(frame, CHECKSUM_OFFSET) {
            return Err(FrameError::Checksum);
        }
        if self.priority > Priority::Bulk.number() {
            return Err(FrameError::Malformed { field: "priority", fault: Fault::UnknownNumber });
        }
        FrameKind::from_number(self.kind)
    }

    /// Returns the destination cluster.
    pub(super) fn cluster(&self) -> ClusterId {
        self.cluster
    }
    /// Checks that the frame is addressed to the given cluster.
    ///
    /// # Errors
    /// Returns `OtherCluster` if it is not.
    pub(super) fn check_cluster(&self, expected: ClusterId) -> Result<(), FrameError> {
        if self.cluster == expected { Ok(()) } else { Err(FrameError::OtherCluster { theirs: self.cluster }) }
    }
}

fn u32_at(bytes: &[u8], at: usize) -> u32 {
    u32::from_le_bytes([bytes[at], bytes[at + 1], bytes[at + 2], bytes[at + 3]])
}

fn check_length(declared: u32, max: usize) -> Result<(), FrameError> {
    if declared as usize <= max { Ok(()) } else { Err(FrameError::TooLong { declared, max: max as u32 }) }
}

/// One frame to write: `head`, immediately followed by `value`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Frame {
    /// The header and, in the first frame of a message, the meta.
    pub head: Bytes,
    /// This frame's part of the value, which may be empty.
    pub value: Bytes,
}

impl Frame {
    /// Returns the length in bytes.
    #[allow(clippy::len_without_is_empty, reason = "a frame is never empty")]
    pub fn len(&self) -> usize {
        self.head.len() + self.value.len()
    }
    /// Returns the buffers in order, for a vectored write.
    pub fn chunks(&self) -> impl Iterator<Item = &Bytes> {
        [&self.head, &self.value].into_iter().filter(|chunk| !chunk.is_empty())
    }
}

/// An encoded message. Its frames must be sent in order, but may be interleaved with frames of other messages.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Encoded {
    priority: Priority,
    first: Frame,
    rest: Vec<Frame>,
}

impl Encoded {
    /// Returns the send priority.
    pub fn priority(&self) -> Priority {
        self.priority
    }
    /// Returns the length in bytes, including headers.
    #[allow(clippy::len_without_is_empty, reason = "a message is never empty")]
    pub fn len(&self) -> usize {
        self.frames().map(Frame::len).sum()
    }
    /// Returns the frames in order. There is at least one.
    pub fn frames(&self) -> impl Iterator<Item = &Frame> {
        core::iter::once(&self.first).chain(&self.rest)
    }
    /// Converts the message into its frames, in order.
    pub fn into_frames(self) -> impl Iterator<Item = Frame> {
        core::iter::once(self.first).chain(self.rest)
    }
    /// Returns the buffers in order, for writing the message without interleaving.
    pub fn chunks(&self) -> impl Iterator<Item = &Bytes> {
        self.frames().flat_map(Frame::chunks)
    }
    /// Returns all frames in one buffer, as [`super::decode_whole`] expects. Copies unless there is only one chunk.
    pub fn into_bytes(self) -> Bytes {
        if self.rest.is_empty() && self.first.value.is_empty() {
            return self.first.head;
        }
        let mut bytes = Vec::with_capacity(self.len());
        for chunk in self.chunks() {
            bytes.extend_from_slice(chunk);
        }
        bytes.into()
    }
}

/// Splits a message into frames. A single-frame message needs one allocation, for header and meta together.
pub(super) fn split_into_frames(
    cluster: ClusterId,
    stream: u32,
    kind: FrameKind,
    meta: &impl prost::Message,
    tail: Bytes,
) -> Encoded {
    let meta_bytes = meta.encoded_len();
    let frames = (meta_bytes + tail.len()).div_ceil(PAYLOAD_BYTES_MAX);
    let mut heads = vec![0; frames * HEADER_BYTES + meta_bytes];
    // Encode into a slice: the length is known, and prost is faster without capacity checks.
    let mut meta_buffer = &mut heads[HEADER_BYTES..HEADER_BYTES + meta_bytes];
    // `encode` would compute the length again.
    meta.encode_raw(&mut meta_buffer);
    assert!(meta_buffer.is_empty(), "prost writes exactly encoded_len bytes");
    build_frames(cluster, stream, kind, heads, meta_bytes, tail)
}

/// Writes the frame headers and assembles the frames. `heads` has space for all headers, with the meta after the first.
fn build_frames(
    cluster: ClusterId,
    stream: u32,
    kind: FrameKind,
    mut heads: Vec<u8>,
    meta_bytes: usize,
    tail: Bytes,
) -> Encoded {
    let message_bytes = meta_bytes + tail.len();
    let priority = Priority::of(kind.class(), message_bytes);
    assert!(meta_bytes <= META_BYTES_MAX, "key lengths are checked when a key is created");
    assert!(tail.len() <= Config::RECORD_BYTES_LIMIT, "value lengths are checked by the coordinator");
    let (first_head, other_heads) = heads.split_at_mut(HEADER_BYTES + meta_bytes);
    let mut header = Header {
        kind: kind.number(),
        priority: priority.number(),
        cluster,
        stream,
        message_bytes: message_bytes as u32,
        meta_bytes: meta_bytes as u32,
        offset: 0,
    };
    let first_part = header.payload_bytes() - meta_bytes;
    let written = header.write(&first_head[HEADER_BYTES..], &tail[..first_part]);
    first_head[..HEADER_BYTES].copy_from_slice(&written);
    if header.is_last() {
        let first = Frame { head: heads.into(), value: tail };
        return Encoded { priority, first, rest: Vec::new() };
    }

    let mut parts = Vec::with_capacity(other_heads.len() / HEADER_BYTES);
    let mut from = first_part;
    for head in other_heads.as_chunks_mut::<HEADER_BYTES>().0 {
        header.offset += PAYLOAD_BYTES_MAX as u32;
        let part = from..from + header.payload_bytes();
        from = part.end;
        head.copy_from_slice(&header.write(&[], &tail[part.clone()]));
        parts.push(part);
    }
    assert_eq!(from, tail.len(), "the frames cover the whole tail");
    let mut heads = Bytes::from(heads);
    let first = Frame { head: heads.split_to(HEADER_BYTES + meta_bytes), value: tail.slice(..first_part) };
    let frame = |part| Frame { head: heads.split_to(HEADER_BYTES), value: tail.slice(part) };
    Encoded { priority, first, rest: parts.into_iter().map(frame).collect() }
}

//! Reassembles frames into messages.
//!
//! A single-frame message is not copied: its key and value are slices of the frame. The frames of a longer message are
//! collected in one buffer that grows as data arrives. At most [`Limits::streams_max`] such messages are open at once,
//! so one peer can never occupy more than [`Limits::bytes_max`] bytes.
//!
//! State: one [`PartialMessage`] per incomplete stream, and the first error. An error is permanent, because the start of the
//! next frame is unknown.

use super::batch::BatchReader;
use super::body::decode_message;
use super::error::FrameError;
use super::fields::Payload;
use super::format::{HEADER_BYTES, MESSAGE_BYTES_MAX, META_BYTES_MAX, PAYLOAD_BYTES_MAX};
use super::frame::{FrameKind, Header};
use super::heartbeat::Heartbeat;
use crate::io::message::Message;
use crate::types::config::Config;
use crate::types::id::ClusterId;
use alloc::vec::Vec;
use bytes::{Buf, Bytes, BytesMut};
use smallvec::SmallVec;

/// Limits on the memory that one peer can occupy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Maximum size of one message. Defaults to its upper bound, [`MESSAGE_BYTES_MAX`].
    pub message_bytes_max: usize,
    /// Maximum number of multi-frame messages in progress at once. Default 8, which lets eight large values share a
    /// connection fairly for 8.5 MiB of the receiver's memory. Records with several large values take more, in
    /// proportion to the data received.
    pub streams_max: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self { message_bytes_max: MESSAGE_BYTES_MAX, streams_max: 8 }
    }
}

impl Limits {
    /// Returns the maximum number of bytes that one peer's incomplete messages can occupy.
    pub fn bytes_max(&self) -> usize {
        self.message_bytes_max * self.streams_max
    }
}

/// Decodes one direction of a connection into messages.
#[derive(Clone, Debug)]
pub struct Decoder {
    cluster: ClusterId,
    limits: Limits,
    partial_messages: Vec<PartialMessage>,
    /// The newest heartbeat that has not been taken yet.
    heartbeat: Option<Heartbeat>,
    batch: BatchReader,
    error: Option<FrameError>,
}

impl Decoder {
    /// Creates a decoder for a new connection from a member of `cluster`.
    pub fn new(cluster: ClusterId, limits: Limits) -> Self {
        assert!(
            limits.message_bytes_max <= MESSAGE_BYTES_MAX,
            "the message size limit exceeds the maximum of the wire format"
        );
        Self {
            cluster,
            limits,
            partial_messages: Vec::new(),
            heartbeat: None,
            batch: BatchReader::default(),
            error: None,
        }
    }

    /// Consumes complete frames from the front of `input` and returns the next message, or `None` if more bytes are
    /// needed. Call it repeatedly until it returns `None`.
    ///
    /// # Errors
    /// Returns [`FrameError`] if the peer or the network is faulty. The connection must be closed. Buffered data is
    /// discarded, and every later call returns the same error.
    pub fn next(&mut self, input: &mut BytesMut) -> Result<Option<Message>, FrameError> {
        if let Some(error) = self.error {
            return Err(error);
        }
        self.advance(input).map_err(|error| self.fail(error))
    }

    /// Appends the messages of all complete frames, as if [`Self::next`] were called until it returns `None`.
    ///
    /// # Errors
    /// As for [`Self::next`]. The messages that were appended are valid.
    pub fn decode_all(&mut self, input: &mut BytesMut, messages: &mut Vec<Message>) -> Result<(), FrameError> {
        while let Some(message) = self.next(input)? {
            messages.push(message);
            while self.batch.next(messages).map_err(|error| self.fail(error))? {}
        }
        Ok(())
    }

    /// Takes the newest heartbeat received between messages, if any.
    pub fn take_heartbeat(&mut self) -> Option<Heartbeat> {
        self.heartbeat.take()
    }

    /// Returns the bytes that incomplete messages occupy, at most [`Limits::bytes_max`].
    pub fn held_bytes(&self) -> usize {
        self.partial_messages.iter().map(|partial| partial.buffer.capacity()).sum()
    }

    fn fail(&mut self, error: FrameError) -> FrameError {
        self.error = Some(error);
        self.partial_messages = Vec::new();
        self.batch = BatchReader::default();
        error
    }

    fn advance(&mut self, input: &mut BytesMut) -> Result<Option<Message>, FrameError> {
        loop {
            let mut next = SmallVec::<Message, 1>::new();
            if self.batch.next(&mut next)? {
                return Ok(next.pop());
            }
            let Some(header) = Header::read(input, self.limits.message_bytes_max)? else { return Ok(None) };
            let Some(frame) = input.get(..header.frame_bytes()) else { return Ok(None) };
            let kind = header.verify(frame)?;
            header.check_cluster(self.cluster)?;
            let slot = self.partial_messages.iter().position(|partial| partial.stream == header.stream);
            if header.is_single_frame() {
                if slot.is_some() {
                    return Err(FrameError::BrokenStream { stream: header.stream });
                }
                let mut payload = input.split_to(header.frame_bytes()).freeze();
                payload.advance(HEADER_BYTES);
                let payload = Payload { meta_bytes: header.meta_bytes, bytes: payload };
                if kind == FrameKind::Batch {
                    self.batch = BatchReader::new(payload.bytes);
                    continue;
                }
                if kind == FrameKind::Heartbeat {
                    self.heartbeat = Some(Heartbeat::decode(payload)?);
                    continue;
                }
                return decode_message(kind, payload).map(Some);
            }
            let slot = match slot {
                Some(slot) => slot,
                None if self.partial_messages.len() >= self.limits.streams_max => {
                    return Err(FrameError::TooManyStreams { max: self.limits.streams_max as u32 });
                }
                None => {
                    self.partial_messages.push(PartialMessage::begin(&header, kind)?);
                    self.partial_messages.len() - 1
                }
            };
            self.partial_messages[slot].append(&header, kind, &frame[HEADER_BYTES..])?;
            input.advance(header.frame_bytes());
            if header.is_last() {
                return self.partial_messages.swap_remove(slot).finish().map(Some);
            }
        }
    }
}

/// A partially received message.
#[derive(Clone, Debug)]
struct PartialMessage {
    stream: u32,
    kind: FrameKind,
    message_bytes: u32,
    meta_bytes: u32,
    buffer: BytesMut,
}

impl PartialMessage {
    /// Starts a message from its first frame.
    ///
    /// # Errors
    /// Returns `BrokenStream` if the frame is not the first of its message.
    fn begin(header: &Header, kind: FrameKind) -> Result<Self, FrameError> {
        let Header { stream, message_bytes, meta_bytes, offset, .. } = *header;
        if offset != 0 {
            return Err(FrameError::BrokenStream { stream });
        }
        // Trust the declared length only up to one maximum-size value. Beyond that, grow the buffer as data arrives.
        let capacity = (message_bytes as usize).min(Config::VALUE_BYTES_LIMIT + META_BYTES_MAX);
        Ok(Self { stream, kind, message_bytes, meta_bytes, buffer: BytesMut::with_capacity(capacity) })
    }

    /// Appends the payload of the next frame.
    ///
    /// # Errors
    /// Returns `BrokenStream` if the frame is not the next one of this message.
    fn append(&mut self, header: &Header, kind: FrameKind, payload: &[u8]) -> Result<(), FrameError> {
        let continues = self.kind == kind
            && self.stream == header.stream
            && self.message_bytes == header.message_bytes
            && self.meta_bytes == header.meta_bytes
            && self.buffer.len() == header.offset as usize;
        if !continues {
            return Err(FrameError::BrokenStream { stream: header.stream });
        }
        self.buffer.extend_from_slice(payload);
        Ok(())
    }

    fn finish(self) -> Result<Message, FrameError> {
        assert_eq!(self.buffer.len(), self.message_bytes as usize, "contiguous frames add up to the message length");
        decode_message(self.kind, Payload { meta_bytes: self.meta_bytes, bytes: self.buffer.freeze() })
    }
}

/// Decodes `bytes`, which must contain exactly the frames of one message. For hosts that deliver whole messages. A
/// single-frame message is not copied.
///
/// # Errors
/// Returns the errors of [`Decoder::next`], and `Truncated` or `Trailing` if the length is wrong.
pub fn decode_whole(cluster: ClusterId, mut bytes: Bytes) -> Result<Message, FrameError> {
    let mut partial: Option<PartialMessage> = None;
    loop {
        let Some(header) = Header::read(&bytes, MESSAGE_BYTES_MAX)? else {
            return Err(FrameError::Truncated { missing: HEADER_BYTES - bytes.len() });
        };
        let remaining = (header.message_bytes - header.offset) as usize;
        let expected = remaining + remaining.div_ceil(PAYLOAD_BYTES_MAX) * HEADER_BYTES;
        if bytes.len() < expected {
            return Err(FrameError::Truncated { missing: expected - bytes.len() });
        }
        if bytes.len() > expected {
            return Err(FrameError::Trailing { bytes: bytes.len() - expected });
        }
        let kind = header.verify(&bytes[..header.frame_bytes()])?;
        header.check_cluster(cluster)?;
        if header.is_single_frame() && partial.is_none() {
            bytes.advance(HEADER_BYTES);
            return decode_message(kind, Payload { meta_bytes: header.meta_bytes, bytes });
        }
        let current = match &mut partial {
            Some(current) => current,
            None => partial.insert(PartialMessage::begin(&header, kind)?),
        };
        current.append(&header, kind, &bytes[HEADER_BYTES..header.frame_bytes()])?;
        bytes.advance(header.frame_bytes());
        if header.is_last() {
            return partial.take().expect("a frame was just appended").finish();
        }
    }
}

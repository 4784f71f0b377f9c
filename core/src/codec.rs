//! The wire format for released messages.

use bytes::{Bytes, BytesMut};
use quorate_node::types::id::ClusterId;
use quorate_node::v2::message::Message;
use quorate_node::wire::{self, Encoded, FrameError, Heartbeat, Limits};

/// Encodes a message as frames, ready to be written.
///
/// `stream` identifies the message's frames on its connection. A single-frame message may use any number. A longer one
/// needs a number that no incomplete message on the connection is using. The value is not copied: the result shares its
/// reference-counted buffer.
///
/// # Panics
/// Panics if the message's record exceeds `Config::RECORD_BYTES_LIMIT`. No coordinator accepts such a record.
pub fn encode(cluster: ClusterId, stream: u32, message: &Message) -> Encoded {
    wire::encode(cluster, stream, &message.clone().into())
}

/// Decodes `bytes`, which must contain exactly the frames of one message. For hosts that deliver whole messages. A
/// single-frame message is not copied.
///
/// # Errors
/// Returns the errors of [`Decoder::next`], and `Truncated` or `Trailing` if the length is wrong.
pub fn decode_whole(cluster: ClusterId, bytes: Bytes) -> Result<Message, FrameError> {
    wire::decode_whole(cluster, bytes).map(Message::from)
}

/// Decodes one direction of a connection into messages.
#[derive(Clone, Debug)]
pub struct Decoder(wire::Decoder);

impl Decoder {
    /// Creates a decoder for a new connection from a member of `cluster`.
    pub fn new(cluster: ClusterId, limits: Limits) -> Self {
        Self(wire::Decoder::new(cluster, limits))
    }

    /// Consumes complete frames from the front of `input` and returns the next message, or `None` if more bytes are
    /// needed. Call it repeatedly until it returns `None`.
    ///
    /// # Errors
    /// Returns [`FrameError`] if the peer or the network is faulty. The connection must be closed. Buffered data is
    /// discarded, and every later call returns the same error.
    pub fn next(&mut self, input: &mut BytesMut) -> Result<Option<Message>, FrameError> {
        Ok(self.0.next(input)?.map(Message::from))
    }

    /// Takes the newest heartbeat received between messages, if any.
    pub fn take_heartbeat(&mut self) -> Option<Heartbeat> {
        self.0.take_heartbeat()
    }

    /// Returns the bytes that incomplete messages occupy, at most [`Limits::bytes_max`].
    pub fn held_bytes(&self) -> usize {
        self.0.held_bytes()
    }
}

/// Collects small messages to one peer in a batch frame. [`Decoder`] returns them in order.
#[derive(Debug, Default)]
pub struct Batch(wire::Batch);

impl Batch {
    /// The most that one message adds to [`Self::len`].
    pub const MESSAGE_BYTES_MAX: usize = wire::Batch::MESSAGE_BYTES_MAX;

    /// Adds a message. Returns false if the batch is full, or the message needs a frame of its own.
    #[must_use]
    pub fn push(&mut self, message: &Message) -> bool {
        self.0.push(&message.clone().into())
    }

    /// Returns the size of the frame, or 0 if there are no messages.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Returns whether there are no messages.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns whether the batch accepts no more messages until it is finished.
    pub fn is_full(&self) -> bool {
        self.0.is_full()
    }

    /// Appends the frame to `out`, if there are any messages, and empties the batch. The frame uses stream 0.
    pub fn finish(&mut self, cluster: ClusterId, out: &mut BytesMut) {
        self.0.finish(cluster, out)
    }
}

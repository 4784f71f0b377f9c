//! The wire format of messages between nodes.
//!
//! A message consists of a short protobuf part encoded by prost (the *meta*), followed by the raw value (the *tail*).
//! The value is not a protobuf field, so the N copies of a write share one buffer when they are sent, and the receiver
//! gets a slice of its read buffer.
//!
//! A short message is sent as one *frame*. A longer one is split into the frames of a *stream*, which may be
//! interleaved with other streams: a 1 MiB value delays a heartbeat by one frame, not sixteen. The simulator and the
//! TCP runtime carry the same bytes.
//!
//! | file | contents (each imports only from the files above it) |
//! |---|---|
//! | `format` | format constants |
//! | `error` | decoding errors |
//! | `frame` | the frame header, its checksum, and splitting a message into frames |
//! | `fields` | fields shared by all messages, and validation of untrusted fields |
//! | `identity`, `configuration`, `replica`, `forward`, `hint`, `repair`, `config_log`, `membership`, `chain`, `disk` | encoding and decoding of one protocol's messages |
//! | `body` | dispatch of a message to its protocol's codec |
//! | `batch` | one frame for many small replica requests and replies |
//! | `decoder` | reassembly of frames into messages, within [`Limits`] |
//! | `hello` | the first frame in each direction of a connection (TCP runtime only) |
//! | `heartbeat` | the frame that shows liveness and measures latency (TCP runtime only) |
//!
//! Mixed versions: unknown protobuf fields are skipped. An unknown message kind or enum value is an error, because the
//! sender expects an effect that would not happen. Frames with another header version are rejected.
//!
//! State: none, except that [`Decoder`] buffers incomplete streams. Every length is checked against its limit before
//! any allocation.
//!
//! ```
//! use quorate_core::io::message::{Body, IdentityMessage, Message, Sender};
//! use quorate_core::wire;
//! use quorate_core::types::id::{Boot, ClusterId, Epoch, Incarnation, LogPosition};
//! use quorate_core::types::version::Hlc;
//!
//! let cluster = ClusterId(7);
//! let sender = Sender { incarnation: Incarnation(9), boot: Boot(1), position: LogPosition(0) };
//! let body = Body::Identity(IdentityMessage::Stranger { boot: Boot(3) });
//! let message = Message { sender, clock: Hlc::ZERO, epoch: Epoch(0), body };
//!
//! let bytes = wire::encode(cluster, 0, &message).into_bytes();
//! assert_eq!(wire::decode_whole(cluster, bytes.clone()), Ok(message));
//! let error = wire::decode_whole(ClusterId(8), bytes).unwrap_err();
//! assert_eq!(error.to_string(), "the frame belongs to cluster-7, another cluster");
//! ```

mod batch;
mod body;
mod chain;
mod config_log;
mod configuration;
mod decoder;
mod disk;
mod error;
mod fields;
mod format;
mod forward;
mod frame;
mod heartbeat;
mod hello;
mod hint;
mod identity;
mod membership;
mod overlap;
mod repair;
mod replica;
mod serialized;
#[cfg(test)]
mod tests;

pub use batch::Batch;
pub use decoder::{Decoder, Limits, decode_whole};
pub use error::{Fault, FrameError};
pub use format::{FRAME_BYTES_MAX, MESSAGE_BYTES_MAX};
pub use frame::{Encoded, Frame, Priority};
pub use heartbeat::Heartbeat;
pub use hello::{Hello, HelloError, Names};

use crate::io::message::Message;
use crate::types::id::ClusterId;

/// Encodes a message as frames, ready to be written.
///
/// `stream` identifies the message's frames on its connection. A single-frame message may use any number. A longer one
/// needs a number that no incomplete message on the connection is using. The value is not copied: the result shares its
/// reference-counted buffer.
///
/// # Panics
/// Panics if the message's record exceeds `Config::RECORD_BYTES_LIMIT`. No coordinator accepts such a record.
pub fn encode(cluster: ClusterId, stream: u32, message: &Message) -> Encoded {
    body::encode_message(cluster, stream, message)
}

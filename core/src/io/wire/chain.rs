//! Wire codec for [`ChainMessage`]. The message follows the meta in its on-disk encoding.

use super::error::{Fault, FrameError};
use super::fields::{Outgoing, Payload, build_message, decode_tail, encode_tail, malformed};
use super::frame::Encoded;
use crate::io::message::{Body, ChainKind, ChainMessage, Message};
use crate::types::chain_update::Update;
use crate::types::config::Config;
use crate::types::version::{Hlc, VersionedValue};

pub(super) fn encode(outgoing: &Outgoing, message: &ChainMessage) -> Encoded {
    outgoing.to_frames(&meta::Chain { head: outgoing.head }, encode_tail(message))
}

pub(super) fn decode(kind: ChainKind, payload: Payload) -> Result<Message, FrameError> {
    let (meta::Chain { head }, tail) = payload.read()?;
    let message: ChainMessage = decode_tail(&tail, "chain")?;
    if message.kind() != kind {
        return Err(malformed("chain", Fault::Unexpected));
    }
    if let ChainMessage::Append { update, .. } = &message {
        validate_update(update)?;
    }
    build_message(head, Body::Chain(message))
}

/// Validates an update from a peer. An invalid one would otherwise be stored on every node of the chain.
fn validate_update(update: &Update) -> Result<(), FrameError> {
    if Hlc::from_ticks(update.sequence()).is_none() || update.sequence() == 0 {
        return Err(malformed("update.version", Fault::OutOfRange));
    }
    let is_valid = |written: VersionedValue| {
        written.version == update.version && written.content.len() <= Config::VALUE_BYTES_LIMIT
    };
    if update.content.is_some() && !update.written().is_some_and(is_valid) {
        return Err(malformed("update.content", Fault::OutOfRange));
    }
    Ok(())
}

/// Protobuf types. No validation happens here.
mod meta {
    use super::super::fields::Head;
    use prost::Message;

    #[derive(Clone, Copy, PartialEq, Message)]
    pub(super) struct Chain {
        #[prost(message, optional, tag = "1")]
        pub(super) head: Option<Head>,
    }
}

//! Wire codec for [`ChainMessage`]. The message follows the meta in its on-disk encoding.

use super::error::{Fault, FrameError};
use super::fields::{Outgoing, Payload, malformed, message_from, page, page_from};
use super::frame::Encoded;
use crate::io::message::{Body, ChainKind, ChainMessage, Message};
use crate::types::chain_update::Update;
use crate::types::config::Config;
use crate::types::version::{Content, Hlc};

pub(super) fn seal(outgoing: &Outgoing, message: &ChainMessage) -> Encoded {
    outgoing.cut(&meta::Chain { head: outgoing.head }, page(message))
}

pub(super) fn open(kind: ChainKind, payload: Payload) -> Result<Message, FrameError> {
    let (meta::Chain { head }, tail) = payload.read()?;
    let message: ChainMessage = page_from(&tail, "chain")?;
    if message.kind() != kind {
        return Err(malformed("chain", Fault::Unexpected));
    }
    if let ChainMessage::Append { update, .. } = &message {
        judge(update)?;
    }
    message_from(head, Body::Chain(message))
}

/// Validates an update from a peer. An invalid one would otherwise be stored on every node of the chain.
fn judge(update: &Update) -> Result<(), FrameError> {
    if Hlc::from_ticks(update.place()).is_none() || update.place() == 0 {
        return Err(malformed("update.version", Fault::OutOfRange));
    }
    if update.content.as_ref().map_or(0, Content::len) > Config::VALUE_BYTES_LIMIT {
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

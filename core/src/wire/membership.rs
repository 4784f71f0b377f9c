//! Wire codec for the SWIM messages in [`MembershipMessage`].
//!
//! Membership updates are in the tail. Their originators are in the meta, so that older builds, which do not know that
//! field, can still decode the tail.

use super::error::{Fault, FrameError};
use super::fields::{Outgoing, Payload, build_message, decode_tail, encode_tail, malformed};
use super::frame::Encoded;
use crate::io::message::{Body, MembershipKind, MembershipMessage, Message};
use crate::types::id::NodeId;
use crate::types::member_state::{MemberState, Rank, Rumour};
use alloc::vec::Vec;
use bytes::Bytes;

/// A membership update without its originator.
type WireUpdate = (NodeId, Rank, MemberState);

pub(super) fn encode(outgoing: &Outgoing, message: &MembershipMessage) -> Encoded {
    let head = outgoing.head;
    let (number, node, rumours) = match message {
        MembershipMessage::Ping { number, rumours } | MembershipMessage::Ack { number, rumours } => {
            (*number, 0, rumours.as_slice())
        }
        MembershipMessage::PingFor { number, node } => (*number, node.0, [].as_slice()),
        MembershipMessage::Asking { number } => (*number, 0, [].as_slice()),
    };
    let updates: Vec<WireUpdate> = rumours.iter().map(|rumour| (rumour.of, rumour.rank, rumour.presence)).collect();
    let originators = rumours.iter().map(|rumour| rumour.by.0).collect();
    let tail = if updates.is_empty() { Bytes::new() } else { encode_tail(&updates) };
    outgoing.to_frames(&meta::Membership { head, number, node, originators }, tail)
}

pub(super) fn decode(kind: MembershipKind, payload: Payload) -> Result<Message, FrameError> {
    let (meta::Membership { head, number, node, originators }, tail) = payload.read()?;
    let rumours = || -> Result<Vec<Rumour>, FrameError> {
        let updates: Vec<WireUpdate> = if tail.is_empty() { Vec::new() } else { decode_tail(&tail, "rumours")? };
        // Older builds send no originators, so all their updates count as coming from one node.
        let originators = originators.iter().copied().chain(core::iter::repeat(0)).map(NodeId);
        Ok(updates
            .into_iter()
            .zip(originators)
            .map(|((of, rank, presence), originators)| Rumour { of, rank, presence, by: originators })
            .collect())
    };
    let message = match kind {
        MembershipKind::Ping => MembershipMessage::Ping { number, rumours: rumours()? },
        MembershipKind::Ack => MembershipMessage::Ack { number, rumours: rumours()? },
        MembershipKind::PingFor | MembershipKind::Asking if !tail.is_empty() => {
            return Err(malformed("value", Fault::Unexpected));
        }
        MembershipKind::PingFor => MembershipMessage::PingFor { number, node: NodeId(node) },
        MembershipKind::Asking => MembershipMessage::Asking { number },
    };
    build_message(head, Body::Membership(message))
}

/// Protobuf types. No validation happens here.
mod meta {
    use super::super::fields::Head;
    use alloc::vec::Vec;
    use prost::Message;

    /// The fields of all SWIM messages. Each message uses a subset.
    #[derive(Clone, PartialEq, Message)]
    pub(super) struct Membership {
        #[prost(message, optional, tag = "1")]
        pub(super) head: Option<Head>,
        #[prost(uint64, tag = "2")]
        pub(super) number: u64,
        #[prost(uint32, tag = "3")]
        pub(super) node: u32,
        #[prost(uint32, repeated, tag = "4")]
        pub(super) originators: Vec<u32>,
    }
}

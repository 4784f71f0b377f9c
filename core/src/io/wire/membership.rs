//! Wire codec for the SWIM messages in [`MembershipMessage`].
//!
//! Membership updates are in the tail. Their originators are in the meta, so that older builds, which do not know that
//! field, can still decode the tail.

use super::error::{Fault, FrameError};
use super::fields::{Outgoing, Payload, malformed, message_from, page, page_from};
use super::frame::Encoded;
use crate::io::message::{Body, MembershipKind, MembershipMessage, Message};
use crate::types::id::NodeId;
use crate::types::member_state::{Presence, Rank, Rumour};
use alloc::vec::Vec;
use bytes::Bytes;

/// A membership update without its originator.
type Said = (NodeId, Rank, Presence);

pub(super) fn seal(outgoing: &Outgoing, message: &MembershipMessage) -> Encoded {
    let head = outgoing.head;
    let (number, node, rumours) = match message {
        MembershipMessage::Ping { number, rumours } | MembershipMessage::Ack { number, rumours } => {
            (*number, 0, rumours.as_slice())
        }
        MembershipMessage::PingFor { number, node } => (*number, node.0, [].as_slice()),
        MembershipMessage::Asking { number } => (*number, 0, [].as_slice()),
    };
    let said: Vec<Said> = rumours.iter().map(|rumour| (rumour.of, rumour.rank, rumour.presence)).collect();
    let by = rumours.iter().map(|rumour| rumour.by.0).collect();
    let tail = if said.is_empty() { Bytes::new() } else { page(&said) };
    outgoing.cut(&meta::Membership { head, number, node, by }, tail)
}

pub(super) fn open(kind: MembershipKind, payload: Payload) -> Result<Message, FrameError> {
    let (meta::Membership { head, number, node, by }, tail) = payload.read()?;
    let rumours = || -> Result<Vec<Rumour>, FrameError> {
        let said: Vec<Said> = if tail.is_empty() { Vec::new() } else { page_from(&tail, "rumours")? };
        // Older builds send no originators, so all their updates count as coming from one node.
        let by = by.iter().copied().chain(core::iter::repeat(0)).map(NodeId);
        Ok(said.into_iter().zip(by).map(|((of, rank, presence), by)| Rumour { of, rank, presence, by }).collect())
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
    message_from(head, Body::Membership(message))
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
        pub(super) by: Vec<u32>,
    }
}

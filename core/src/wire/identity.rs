//! Wire codec for [`IdentityMessage`].

use super::error::FrameError;
use super::fields::{Outgoing, Payload, build_message, conditional_field, decode_enum};
use super::frame::Encoded;
use crate::io::message::{Body, IdentityKind, IdentityMessage, IdentityRefusal, Message};
use crate::types::id::{Boot, Incarnation, LogPosition};
use bytes::Bytes;

pub(super) fn encode(outgoing: &Outgoing, message: &IdentityMessage) -> Encoded {
    let head = outgoing.head;
    match *message {
        IdentityMessage::Introduce { nonce, lineage, recovered, bootstrap } => outgoing
            .to_frames(&meta::Introduce { head, nonce, recovered: recovered.0, bootstrap, lineage }, Bytes::new()),
        IdentityMessage::Known { boot, nonce } => {
            outgoing.to_frames(&meta::Known { head, boot: boot.0, nonce }, Bytes::new())
        }
        IdentityMessage::Refused { boot, nonce, reason } => {
            let (reason, known, observed_position) = match reason {
                IdentityRefusal::OtherIncarnation { known } => (meta::Reason::OtherIncarnation, Some(known.0), None),
                IdentityRefusal::SeenTwice => (meta::Reason::SeenTwice, None, None),
                IdentityRefusal::StateLost { heard: observed_position } => {
                    (meta::Reason::StateLost, None, Some(observed_position.0))
                }
                IdentityRefusal::OtherBootstrap => (meta::Reason::OtherBootstrap, None, None),
            };
            let reason = Some(reason.into());
            outgoing
                .to_frames(&meta::Refused { head, boot: boot.0, nonce, reason, known, observed_position }, Bytes::new())
        }
        IdentityMessage::AskIn { bootstrap } => {
            outgoing.to_frames(&meta::RejoinRequest { head, bootstrap }, Bytes::new())
        }
        IdentityMessage::Stranger { boot } => {
            outgoing.to_frames(&meta::UnknownPeer { head, boot: boot.0 }, Bytes::new())
        }
    }
}

pub(super) fn decode(kind: IdentityKind, payload: Payload) -> Result<Message, FrameError> {
    // Decode each kind directly into a message. An intermediate enum would be moved three times.
    match kind {
        IdentityKind::Introduce => {
            let meta::Introduce { head, nonce, recovered, bootstrap, lineage } = payload.read_without_tail()?;
            let recovered = LogPosition(recovered);
            build_message(head, Body::Identity(IdentityMessage::Introduce { nonce, lineage, recovered, bootstrap }))
        }
        IdentityKind::Known => {
            let meta::Known { head, boot, nonce } = payload.read_without_tail()?;
            build_message(head, Body::Identity(IdentityMessage::Known { boot: Boot(boot), nonce }))
        }
        IdentityKind::Refused => {
            let refused: meta::Refused = payload.read_without_tail()?;
            let (boot, nonce, reason) = (Boot(refused.boot), refused.nonce, decode_refusal(&refused)?);
            build_message(refused.head, Body::Identity(IdentityMessage::Refused { boot, nonce, reason }))
        }
        IdentityKind::AskIn => {
            let meta::RejoinRequest { head, bootstrap } = payload.read_without_tail()?;
            build_message(head, Body::Identity(IdentityMessage::AskIn { bootstrap }))
        }
        IdentityKind::Stranger => {
            let meta::UnknownPeer { head, boot } = payload.read_without_tail()?;
            build_message(head, Body::Identity(IdentityMessage::Stranger { boot: Boot(boot) }))
        }
    }
}

fn decode_refusal(meta: &meta::Refused) -> Result<IdentityRefusal, FrameError> {
    let reason = decode_enum::<meta::Reason>(meta.reason, "reason")?;
    let known = Incarnation(conditional_field(meta.known, reason == meta::Reason::OtherIncarnation, "known")?);
    let observed_position =
        LogPosition(conditional_field(meta.observed_position, reason == meta::Reason::StateLost, "heard")?);
    Ok(match reason {
        meta::Reason::OtherIncarnation => IdentityRefusal::OtherIncarnation { known },
        meta::Reason::SeenTwice => IdentityRefusal::SeenTwice,
        meta::Reason::StateLost => IdentityRefusal::StateLost { heard: observed_position },
        meta::Reason::OtherBootstrap => IdentityRefusal::OtherBootstrap,
    })
}

/// Protobuf types. No validation happens here.
mod meta {
    use super::super::fields::Head;
    use prost::{Enumeration, Message};

    #[derive(Clone, Copy, PartialEq, Message)]
    pub(super) struct Introduce {
        #[prost(message, optional, tag = "1")]
        pub(super) head: Option<Head>,
        #[prost(fixed64, tag = "2")]
        pub(super) nonce: u64,
        #[prost(uint64, tag = "3")]
        pub(super) recovered: u64,
        #[prost(fixed64, tag = "4")]
        pub(super) bootstrap: u64,
        #[prost(fixed64, tag = "5")]
        pub(super) lineage: u64,
    }

    #[derive(Clone, Copy, PartialEq, Message)]
    pub(super) struct Known {
        #[prost(message, optional, tag = "1")]
        pub(super) head: Option<Head>,
        #[prost(uint64, tag = "2")]
        pub(super) boot: u64,
        #[prost(fixed64, tag = "3")]
        pub(super) nonce: u64,
    }

    #[derive(Clone, Copy, PartialEq, Message)]
    pub(super) struct Refused {
        #[prost(message, optional, tag = "1")]
        pub(super) head: Option<Head>,
        #[prost(uint64, tag = "2")]
        pub(super) boot: u64,
        #[prost(fixed64, tag = "3")]
        pub(super) nonce: u64,
        #[prost(enumeration = "Reason", optional, tag = "4")]
        pub(super) reason: Option<i32>,
        /// Present only for `OtherIncarnation`.
        #[prost(fixed64, optional, tag = "5")]
        pub(super) known: Option<u64>,
        /// Present only for `StateLost`.
        #[prost(uint64, optional, tag = "6")]
        pub(super) observed_position: Option<u64>,
    }

    #[derive(Clone, Copy, Debug, PartialEq, Eq, Enumeration)]
    #[repr(i32)]
    pub(super) enum Reason {
        OtherIncarnation = 1,
        SeenTwice = 2,
        StateLost = 3,
        OtherBootstrap = 4,
    }

    #[derive(Clone, Copy, PartialEq, Message)]
    pub(super) struct RejoinRequest {
        #[prost(message, optional, tag = "1")]
        pub(super) head: Option<Head>,
        #[prost(fixed64, tag = "2")]
        pub(super) bootstrap: u64,
    }

    #[derive(Clone, Copy, PartialEq, Message)]
    pub(super) struct UnknownPeer {
        #[prost(message, optional, tag = "1")]
        pub(super) head: Option<Head>,
        #[prost(uint64, tag = "2")]
        pub(super) boot: u64,
    }
}

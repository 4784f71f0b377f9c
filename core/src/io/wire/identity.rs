//! Wire codec for [`IdentityMessage`].

use super::error::FrameError;
use super::fields::{Outgoing, Payload, detail, message_from, number};
use super::frame::Encoded;
use crate::io::message::{Body, IdentityKind, IdentityMessage, IdentityRefusal, Message};
use crate::types::id::{Boot, Incarnation, LogPosition};
use bytes::Bytes;

pub(super) fn seal(outgoing: &Outgoing, message: &IdentityMessage) -> Encoded {
    let head = outgoing.head;
    match *message {
        IdentityMessage::Introduce { nonce, lineage, recovered, founding } => {
            outgoing.cut(&meta::Introduce { head, nonce, recovered: recovered.0, founding, lineage }, Bytes::new())
        }
        IdentityMessage::Known { boot, nonce } => {
            outgoing.cut(&meta::Known { head, boot: boot.0, nonce }, Bytes::new())
        }
        IdentityMessage::Refused { boot, nonce, reason } => {
            let (reason, known, heard) = match reason {
                IdentityRefusal::OtherIncarnation { known } => (meta::Reason::OtherIncarnation, Some(known.0), None),
                IdentityRefusal::SeenTwice => (meta::Reason::SeenTwice, None, None),
                IdentityRefusal::StateLost { heard } => (meta::Reason::StateLost, None, Some(heard.0)),
                IdentityRefusal::OtherFounding => (meta::Reason::OtherFounding, None, None),
            };
            let reason = Some(reason.into());
            outgoing.cut(&meta::Refused { head, boot: boot.0, nonce, reason, known, heard }, Bytes::new())
        }
        IdentityMessage::AskIn { founding } => outgoing.cut(&meta::AskIn { head, founding }, Bytes::new()),
        IdentityMessage::Stranger { boot } => outgoing.cut(&meta::Stranger { head, boot: boot.0 }, Bytes::new()),
    }
}

pub(super) fn open(kind: IdentityKind, payload: Payload) -> Result<Message, FrameError> {
    // Decode each kind directly into a message. An intermediate enum would be moved three times.
    match kind {
        IdentityKind::Introduce => {
            let meta::Introduce { head, nonce, recovered, founding, lineage } = payload.read_alone()?;
            let recovered = LogPosition(recovered);
            message_from(head, Body::Identity(IdentityMessage::Introduce { nonce, lineage, recovered, founding }))
        }
        IdentityKind::Known => {
            let meta::Known { head, boot, nonce } = payload.read_alone()?;
            message_from(head, Body::Identity(IdentityMessage::Known { boot: Boot(boot), nonce }))
        }
        IdentityKind::Refused => {
            let refused: meta::Refused = payload.read_alone()?;
            let (boot, nonce, reason) = (Boot(refused.boot), refused.nonce, refusal_from(&refused)?);
            message_from(refused.head, Body::Identity(IdentityMessage::Refused { boot, nonce, reason }))
        }
        IdentityKind::AskIn => {
            let meta::AskIn { head, founding } = payload.read_alone()?;
            message_from(head, Body::Identity(IdentityMessage::AskIn { founding }))
        }
        IdentityKind::Stranger => {
            let meta::Stranger { head, boot } = payload.read_alone()?;
            message_from(head, Body::Identity(IdentityMessage::Stranger { boot: Boot(boot) }))
        }
    }
}

fn refusal_from(meta: &meta::Refused) -> Result<IdentityRefusal, FrameError> {
    let reason = number::<meta::Reason>(meta.reason, "reason")?;
    let known = Incarnation(detail(meta.known, reason == meta::Reason::OtherIncarnation, "known")?);
    let heard = LogPosition(detail(meta.heard, reason == meta::Reason::StateLost, "heard")?);
    Ok(match reason {
        meta::Reason::OtherIncarnation => IdentityRefusal::OtherIncarnation { known },
        meta::Reason::SeenTwice => IdentityRefusal::SeenTwice,
        meta::Reason::StateLost => IdentityRefusal::StateLost { heard },
        meta::Reason::OtherFounding => IdentityRefusal::OtherFounding,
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
        pub(super) founding: u64,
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
        pub(super) heard: Option<u64>,
    }

    #[derive(Clone, Copy, Debug, PartialEq, Eq, Enumeration)]
    #[repr(i32)]
    pub(super) enum Reason {
        OtherIncarnation = 1,
        SeenTwice = 2,
        StateLost = 3,
        OtherFounding = 4,
    }

    #[derive(Clone, Copy, PartialEq, Message)]
    pub(super) struct AskIn {
        #[prost(message, optional, tag = "1")]
        pub(super) head: Option<Head>,
        #[prost(fixed64, tag = "2")]
        pub(super) founding: u64,
    }

    #[derive(Clone, Copy, PartialEq, Message)]
    pub(super) struct Stranger {
        #[prost(message, optional, tag = "1")]
        pub(super) head: Option<Head>,
        #[prost(uint64, tag = "2")]
        pub(super) boot: u64,
    }
}

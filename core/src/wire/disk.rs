//! Wire codec for [`DiskMessage`].

use super::error::{Fault, FrameError};
use super::fields::{Outgoing, Payload, build_message, decode_tail, encode_tail, malformed};
use super::frame::Encoded;
use crate::io::message::{Body, DiskHealth, DiskKind, DiskMessage, Message};
use crate::types::time::Duration;

pub(super) fn encode(outgoing: &Outgoing, message: &DiskMessage) -> Encoded {
    let DiskMessage::Space { is_full, health } = *message else {
        return outgoing.to_frames(&meta::Disk { head: outgoing.head, health: None }, encode_tail(message));
    };
    // The health is a protobuf field, so that release 0.3.0 skips it.
    let health = health.map(|health| match health {
        DiskHealth::Normal(time) => meta::Health::NormalMicros(time.as_micros()),
        DiskHealth::Slow(time) => meta::Health::SlowMicros(time.as_micros()),
        DiskHealth::Failed => meta::Health::Failed(()),
    });
    outgoing.to_frames(
        &meta::Disk { head: outgoing.head, health },
        encode_tail(&DiskMessage::Space { is_full, health: None }),
    )
}

pub(super) fn decode(kind: DiskKind, payload: Payload) -> Result<Message, FrameError> {
    let (meta::Disk { head, health: reported }, tail) = payload.read()?;
    let mut message: DiskMessage = decode_tail(&tail, "message")?;
    if let DiskMessage::Space { health, .. } = &mut message {
        *health = reported.map(|health| match health {
            meta::Health::NormalMicros(micros) => DiskHealth::Normal(Duration::from_micros(micros)),
            meta::Health::SlowMicros(micros) => DiskHealth::Slow(Duration::from_micros(micros)),
            meta::Health::Failed(()) => DiskHealth::Failed,
        });
    }
    if message.kind() != kind {
        return Err(malformed("message", Fault::Unexpected));
    }
    build_message(head, Body::Disk(message))
}

/// Protobuf types. No validation happens here.
mod meta {
    use super::super::fields::Head;
    use prost::Message;

    #[derive(Clone, PartialEq, Message)]
    pub(super) struct Disk {
        #[prost(message, optional, tag = "1")]
        pub(super) head: Option<Head>,
        #[prost(oneof = "Health", tags = "2, 3, 4")]
        pub(super) health: Option<Health>,
    }

    #[derive(Clone, PartialEq, prost::Oneof)]
    pub(super) enum Health {
        #[prost(uint64, tag = "2")]
        NormalMicros(u64),
        #[prost(uint64, tag = "3")]
        SlowMicros(u64),
        #[prost(message, tag = "4")]
        Failed(()),
    }
}

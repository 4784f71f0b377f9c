//! Wire codec for [`DiskMessage`].

use super::error::{Fault, FrameError};
use super::fields::{Outgoing, Payload, build_message, decode_tail, encode_tail, malformed};
use super::frame::Encoded;
use crate::io::message::{Body, DiskHealth, DiskKind, DiskMessage, Message, Slowness};
use crate::types::id::NodeId;
use crate::types::time::Duration;
use alloc::vec::Vec;

pub(super) fn encode(outgoing: &Outgoing, message: &DiskMessage) -> Encoded {
    let DiskMessage::Space { is_full, health, ref accusations } = *message else {
        return outgoing.to_frames(&meta::Disk { head: outgoing.head, ..Default::default() }, encode_tail(message));
    };
    // These are protobuf fields, so that earlier releases skip them.
    let health = health.map(|health| match health {
        DiskHealth::Normal(time) => meta::Health::NormalMicros(time.as_micros()),
        DiskHealth::Slow(time) => meta::Health::SlowMicros(time.as_micros()),
        DiskHealth::Failed => meta::Health::Failed(()),
    });
    let accusations = accusations.iter().map(|&(NodeId(member), slowness)| {
        let cause = match slowness {
            Slowness::Stalls(time) => meta::Cause::StallsMicros(time.as_micros()),
            Slowness::Link => meta::Cause::Link(()),
            Slowness::Disk => meta::Cause::Disk(()),
        };
        meta::Accusation { member, cause: Some(cause) }
    });
    outgoing.to_frames(
        &meta::Disk { head: outgoing.head, health, accusations: accusations.collect() },
        encode_tail(&DiskMessage::Space { is_full, health: None, accusations: Vec::new() }),
    )
}

pub(super) fn decode(kind: DiskKind, payload: Payload) -> Result<Message, FrameError> {
    let (meta::Disk { head, health: reported, accusations: accused }, tail) = payload.read()?;
    let mut message: DiskMessage = decode_tail(&tail, "message")?;
    if let DiskMessage::Space { health, accusations, .. } = &mut message {
        *health = reported.map(|health| match health {
            meta::Health::NormalMicros(micros) => DiskHealth::Normal(Duration::from_micros(micros)),
            meta::Health::SlowMicros(micros) => DiskHealth::Slow(Duration::from_micros(micros)),
            meta::Health::Failed(()) => DiskHealth::Failed,
        });
        // A later release may add a cause.
        let known = accused.into_iter().filter_map(|meta::Accusation { member, cause }| {
            let slowness = match cause? {
                meta::Cause::StallsMicros(micros) => Slowness::Stalls(Duration::from_micros(micros)),
                meta::Cause::Link(()) => Slowness::Link,
                meta::Cause::Disk(()) => Slowness::Disk,
            };
            Some((NodeId(member), slowness))
        });
        *accusations = known.collect();
    }
    if message.kind() != kind {
        return Err(malformed("message", Fault::Unexpected));
    }
    build_message(head, Body::Disk(message))
}

/// Protobuf types. No validation happens here.
mod meta {
    use super::super::fields::Head;
    use alloc::vec::Vec;
    use prost::Message;

    #[derive(Clone, PartialEq, Message)]
    pub(super) struct Disk {
        #[prost(message, optional, tag = "1")]
        pub(super) head: Option<Head>,
        #[prost(oneof = "Health", tags = "2, 3, 4")]
        pub(super) health: Option<Health>,
        #[prost(message, repeated, tag = "5")]
        pub(super) accusations: Vec<Accusation>,
    }

    #[derive(Clone, PartialEq, Message)]
    pub(super) struct Accusation {
        #[prost(uint32, tag = "1")]
        pub(super) member: u32,
        #[prost(oneof = "Cause", tags = "2, 3, 4")]
        pub(super) cause: Option<Cause>,
    }

    #[derive(Clone, PartialEq, prost::Oneof)]
    pub(super) enum Cause {
        #[prost(uint64, tag = "2")]
        StallsMicros(u64),
        #[prost(message, tag = "3")]
        Link(()),
        #[prost(message, tag = "4")]
        Disk(()),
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

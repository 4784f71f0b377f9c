//! Wire codec for [`ForwardMessage`].

use super::error::{Fault, FrameError};
use super::fields::{
    Head, Outgoing, Payload, content_from, content_meta, key_from, malformed, message_from, number, summary_from,
    version_from, version_meta,
};
use super::frame::Encoded;
use crate::io::message::{Body, ForwardKind, ForwardMessage, ForwardedEnd, Message};
use crate::types::id::{Boot, Incarnation, RequestId};
use crate::types::keyspace::{Need, Regional};
use crate::types::time::Duration;
use crate::types::version::Version;
use bytes::Bytes;

pub(super) fn seal(outgoing: &Outgoing, message: &ForwardMessage) -> Encoded {
    let head = outgoing.head;
    match message {
        ForwardMessage::Write {
            request,
            once,
            incarnation,
            boot,
            within,
            key,
            content,
            lasts,
            seen,
            need,
            is_sloppy,
        } => {
            let (value_bytes, tombstone, tail) = content_meta(Some(content));
            let meta = meta::Write {
                head,
                request: request_meta(head, *request),
                once: request_meta(head, *once),
                incarnation: incarnation.0,
                boot: boot.0,
                within: within.as_micros(),
                key: key.bytes().clone(),
                value_bytes,
                tombstone,
                seen: version_meta(head, seen.newest()),
                need: need_meta(*need),
                events: seen.more_to_bytes(),
                sloppy: *is_sloppy,
                lasts: lasts.map(Duration::as_micros),
            };
            outgoing.cut(&meta, tail)
        }
        ForwardMessage::Ended { request, end } => {
            let values = if let ForwardedEnd::TooManySiblings { values } = end { *values } else { 0 };
            let (end, version, [acks, hints], events) = match end {
                ForwardedEnd::Stored { held, acks, hints } => {
                    (meta::End::Stored, held.newest(), [*acks, *hints], held.more_to_bytes())
                }
                ForwardedEnd::Unknown { version } => (meta::End::Unknown, *version, [0; 2], Bytes::new()),
                ForwardedEnd::NotDone => (meta::End::NotDone, Version::ABSENT, [0; 2], Bytes::new()),
                ForwardedEnd::TooManySiblings { .. } => {
                    (meta::End::TooManySiblings, Version::ABSENT, [0; 2], Bytes::new())
                }
            };
            let (request, version) = (request_meta(head, *request), version_meta(head, version));
            let (acks, hints) = (acks.into(), hints.into());
            let meta = meta::Ended { head, request, end: Some(end.into()), version, acks, events, hints, values };
            outgoing.cut(&meta, Bytes::new())
        }
    }
}

pub(super) fn open(kind: ForwardKind, payload: Payload) -> Result<Message, FrameError> {
    match kind {
        ForwardKind::Write => {
            let (meta, tail) = payload.read::<meta::Write>()?;
            message_from(meta.head, Body::Forward(write_from(meta, tail)?))
        }
        ForwardKind::Ended => {
            let meta: meta::Ended = payload.read_alone()?;
            let request = request_from(meta.head, meta.request, "request")?;
            let version = version_from(meta.head, meta.version, "version", "version.hlc")?;
            let (acks, hints) = (small(meta.acks, "acks")?, small(meta.hints, "hints")?);
            let end = match number(meta.end, "end")? {
                meta::End::Stored => ForwardedEnd::Stored { held: summary_from(version, meta.events)?, acks, hints },
                meta::End::Unknown => ForwardedEnd::Unknown { version },
                meta::End::NotDone => ForwardedEnd::NotDone,
                meta::End::TooManySiblings => ForwardedEnd::TooManySiblings { values: meta.values },
            };
            message_from(meta.head, Body::Forward(ForwardMessage::Ended { request, end }))
        }
    }
}

fn write_from(meta: meta::Write, tail: Bytes) -> Result<ForwardMessage, FrameError> {
    let content = content_from(meta.value_bytes, meta.tombstone, tail)?;
    Ok(ForwardMessage::Write {
        request: request_from(meta.head, meta.request, "request")?,
        once: request_from(meta.head, meta.once, "once")?,
        incarnation: Incarnation(meta.incarnation),
        boot: Boot(meta.boot),
        within: Duration::from_micros(meta.within),
        key: key_from(meta.key)?,
        content: content.ok_or(malformed("content", Fault::Absent))?,
        lasts: meta.lasts.map(Duration::from_micros),
        seen: summary_from(version_from(meta.head, meta.seen, "seen", "seen.hlc")?, meta.events)?,
        need: need_from(meta.need)?,
        is_sloppy: meta.sloppy,
    })
}

/// Offset of the regional consistency levels in the encoding of `need`. A level is this plus its index in
/// [`Regional::ALL`].
const REGIONAL: u32 = 0x100;

fn need_meta(need: Need) -> u32 {
    match need {
        Need::Homes(homes) => homes.into(),
        Need::Regional(level) => {
            REGIONAL
                + Regional::ALL.iter().position(|one| *one == level).expect("Regional::ALL lists every level") as u32
        }
    }
}

fn need_from(number: u32) -> Result<Need, FrameError> {
    match number.checked_sub(REGIONAL) {
        None => Ok(Need::Homes(number as u8)),
        Some(place) => {
            let level = Regional::ALL.get(place as usize).ok_or(malformed("need", Fault::OutOfRange))?;
            Ok(Need::Regional(*level))
        }
    }
}

fn small(number: u32, field: &'static str) -> Result<u8, FrameError> {
    u8::try_from(number).map_err(|_| malformed(field, Fault::OutOfRange))
}

fn request_meta(head: Option<Head>, request: RequestId) -> Option<meta::Request> {
    let RequestId { incarnation, boot, counter, slot } = request;
    let own = head.unwrap_or_default();
    let (incarnation, boot) = (incarnation.0 ^ own.incarnation, boot.0 ^ own.boot);
    Some(meta::Request { incarnation, boot, counter, slot })
}

fn request_from(head: Option<Head>, meta: Option<meta::Request>, field: &'static str) -> Result<RequestId, FrameError> {
    let meta::Request { incarnation, boot, counter, slot } = meta.ok_or(malformed(field, Fault::Absent))?;
    let own = head.unwrap_or_default();
    let (incarnation, boot) = (incarnation ^ own.incarnation, boot ^ own.boot);
    Ok(RequestId { incarnation: Incarnation(incarnation), boot: Boot(boot), counter, slot })
}

/// Protobuf types. No validation happens here.
mod meta {
    use super::super::fields::{Head, Version};
    use bytes::Bytes;
    use prost::{Enumeration, Message};

    #[derive(Clone, Copy, PartialEq, Message)]
    pub(super) struct Request {
        #[prost(fixed64, tag = "1")]
        pub(super) incarnation: u64,
        #[prost(uint64, tag = "2")]
        pub(super) boot: u64,
        #[prost(uint64, tag = "3")]
        pub(super) counter: u64,
        #[prost(uint32, tag = "4")]
        pub(super) slot: u32,
    }

    /// The tail is the value.
    #[derive(Clone, PartialEq, Message)]
    pub(super) struct Write {
        #[prost(message, optional, tag = "1")]
        pub(super) head: Option<Head>,
        #[prost(message, optional, tag = "2")]
        pub(super) request: Option<Request>,
        #[prost(message, optional, tag = "3")]
        pub(super) once: Option<Request>,
        #[prost(fixed64, tag = "4")]
        pub(super) incarnation: u64,
        #[prost(uint64, tag = "5")]
        pub(super) boot: u64,
        /// In microseconds.
        #[prost(uint64, tag = "6")]
        pub(super) within: u64,
        #[prost(bytes = "bytes", tag = "7")]
        pub(super) key: Bytes,
        /// Length of the tail. Absent for a tombstone.
        #[prost(uint32, optional, tag = "8")]
        pub(super) value_bytes: Option<u32>,
        #[prost(bool, tag = "9")]
        pub(super) tombstone: bool,
        #[prost(message, optional, tag = "10")]
        pub(super) seen: Option<Version>,
        /// The number of replicas required or, from [`super::REGIONAL`] upward, a regional consistency level.
        #[prost(uint32, tag = "11")]
        pub(super) need: u32,
        /// The event set of the client's causal context, for a key with siblings.
        #[prost(bytes = "bytes", tag = "12")]
        pub(super) events: Bytes,
        #[prost(bool, tag = "13")]
        pub(super) sloppy: bool,
        /// In microseconds.
        #[prost(uint64, optional, tag = "14")]
        pub(super) lasts: Option<u64>,
    }

    #[derive(Clone, PartialEq, Message)]
    pub(super) struct Ended {
        #[prost(message, optional, tag = "1")]
        pub(super) head: Option<Head>,
        #[prost(message, optional, tag = "2")]
        pub(super) request: Option<Request>,
        #[prost(enumeration = "End", optional, tag = "3")]
        pub(super) end: Option<i32>,
        /// `Version::ABSENT` if the outcome has no version.
        #[prost(message, optional, tag = "4")]
        pub(super) version: Option<Version>,
        #[prost(uint32, tag = "5")]
        pub(super) acks: u32,
        /// The event set, as in `Write`.
        #[prost(bytes = "bytes", tag = "6")]
        pub(super) events: Bytes,
        #[prost(uint32, tag = "7")]
        pub(super) hints: u32,
        #[prost(uint32, tag = "8")]
        pub(super) values: u32,
    }

    #[derive(Clone, Copy, Debug, PartialEq, Eq, Enumeration)]
    #[repr(i32)]
    pub(super) enum End {
        Stored = 1,
        Unknown = 2,
        NotDone = 3,
        TooManySiblings = 4,
    }
}

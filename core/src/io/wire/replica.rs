//! Wire codec for requests from a coordinator to the replicas of a key, and their replies.

use super::configuration::{partition_from, partition_meta};
use super::error::{Fault, FrameError};
use super::fields::{
    Head, Outgoing, Payload, Travelling, detail, key_from, malformed, message_from, number, summary_from, version_from,
    version_meta,
};
use super::frame::Encoded;
use crate::io::message::{
    Body, Found, Message, ReplicaKind, ReplicaRefusal, ReplicaReply, ReplicaReplyKind, ReplicaRequest,
};
use crate::io::message::{Round, Route, StampRule, Wanted};
use crate::types::id::{Boot, Epoch, Incarnation, NodeId, RequestId};
use crate::types::time::Duration;
use alloc::vec::Vec;
use bytes::Bytes;

pub(super) fn seal_request(outgoing: &Outgoing, message: &ReplicaRequest) -> Encoded {
    let head = outgoing.head;
    match message {
        ReplicaRequest::Query { round, within, key, wanted, of_hints } => {
            let wanted = match wanted {
                Wanted::Record => meta::Wanted::Record,
                Wanted::Summary => meta::Wanted::Summary,
            };
            let (round, within) = (round_meta(head, *round), within.as_micros());
            let meta = meta::Query {
                head,
                round,
                key: key.bytes().clone(),
                wanted: Some(wanted.into()),
                within,
                of_hints: *of_hints,
            };
            outgoing.cut(&meta, Bytes::new())
        }
        ReplicaRequest::Store { round, within, key, record, stamp, keep_for, route } => {
            let Travelling { version, value_bytes, tombstone, whole, tail } = Travelling::of(record);
            let stamp = match stamp {
                StampRule::Fresh => meta::StampRule::Fresh,
                StampRule::Existing => meta::StampRule::Existing,
            };
            let (hand_on, coordinator) = route_meta(route);
            let meta = meta::Store {
                head,
                round: round_meta(head, *round),
                key: key.bytes().clone(),
                version: version_meta(head, version),
                stamp: Some(stamp.into()),
                value_bytes,
                tombstone,
                within: within.as_micros(),
                whole,
                keep_for: keep_for.iter().map(|home| home.0).collect(),
                hand_on,
                coordinator,
            };
            outgoing.cut(&meta, tail)
        }
    }
}

pub(super) fn seal_reply(outgoing: &Outgoing, message: &ReplicaReply) -> Encoded {
    let head = outgoing.head;
    match message {
        ReplicaReply::Found { round, found } => {
            let round = round_meta(head, *round);
            match found {
                Found::Summary(summary) => {
                    let version = version_meta(head, summary.newest());
                    let events = summary.more_to_bytes();
                    outgoing.cut(&meta::Found { head, round, version, events, ..meta::Found::default() }, Bytes::new())
                }
                Found::Record(record) => {
                    let Travelling { version, value_bytes, tombstone, whole, tail } = Travelling::of(record);
                    let (version, events) = (version_meta(head, version), Bytes::new());
                    outgoing.cut(&meta::Found { head, round, version, value_bytes, tombstone, whole, events }, tail)
                }
            }
        }
        ReplicaReply::Stored { round, held } => {
            let round = round_meta(head, *round);
            let events = held.more_to_bytes();
            outgoing.cut(&meta::Stored { head, round, held: version_meta(head, held.newest()), events }, Bytes::new())
        }
        ReplicaReply::Refused { round, refusal } => {
            let mut meta = meta::Refused { head, round: round_meta(head, *round), ..meta::Refused::default() };
            let reason = match refusal {
                ReplicaRefusal::ClockAhead { by_micros } => {
                    meta.by_micros = Some(*by_micros);
                    meta::Reason::ClockAhead
                }
                ReplicaRefusal::StaleEpoch { config } => {
                    meta.config = Some(partition_meta(config));
                    meta::Reason::StaleEpoch
                }
                ReplicaRefusal::Behind { current } => {
                    meta.current = Some(current.0);
                    meta::Reason::Behind
                }
                ReplicaRefusal::NotAHome => meta::Reason::NotAHome,
                ReplicaRefusal::DiskFull => meta::Reason::DiskFull,
                ReplicaRefusal::StorageFailed => meta::Reason::StorageFailed,
            };
            meta.reason = Some(reason.into());
            outgoing.cut(&meta, Bytes::new())
        }
    }
}

pub(super) fn open_request(kind: ReplicaKind, payload: Payload) -> Result<Message, FrameError> {
    match kind {
        ReplicaKind::Query => {
            let query: meta::Query = payload.read_alone()?;
            message_from(query.head, Body::Replica(query_from(query)?))
        }
        ReplicaKind::Store => {
            let (store, tail) = payload.read::<meta::Store>()?;
            message_from(store.head, Body::Replica(store_from(store, tail)?))
        }
    }
}

pub(super) fn open_reply(kind: ReplicaReplyKind, payload: Payload) -> Result<Message, FrameError> {
    match kind {
        ReplicaReplyKind::Found => {
            let (meta, tail) = payload.read::<meta::Found>()?;
            let round = round_from(meta.head, meta.round)?;
            let version = version_from(meta.head, meta.version, "version", "version.hlc")?;
            let meta::Found { head, value_bytes, tombstone, whole, events, .. } = meta;
            let found = match (Travelling { version, value_bytes, tombstone, whole, tail }).record()? {
                Some(_) if !events.is_empty() => return Err(malformed("events", Fault::Unexpected)),
                Some(record) => Found::Record(record),
                None => Found::Summary(summary_from(version, events)?),
            };
            message_from(head, Body::ReplicaReply(ReplicaReply::Found { round, found }))
        }
        ReplicaReplyKind::Stored => {
            let meta::Stored { head, round, held, events } = payload.read_alone()?;
            let round = round_from(head, round)?;
            let held = summary_from(version_from(head, held, "held", "held.hlc")?, events)?;
            message_from(head, Body::ReplicaReply(ReplicaReply::Stored { round, held }))
        }
        ReplicaReplyKind::Refused => {
            let meta: meta::Refused = payload.read_alone()?;
            let (head, round) = (meta.head, round_from(meta.head, meta.round)?);
            let refusal = refusal_from(meta)?;
            message_from(head, Body::ReplicaReply(ReplicaReply::Refused { round, refusal }))
        }
    }
}

fn query_from(meta: meta::Query) -> Result<ReplicaRequest, FrameError> {
    let (round, within) = (round_from(meta.head, meta.round)?, Duration::from_micros(meta.within));
    let wanted = match number(meta.wanted, "wanted")? {
        meta::Wanted::Record => Wanted::Record,
        meta::Wanted::Summary => Wanted::Summary,
    };
    Ok(ReplicaRequest::Query { round, within, key: key_from(meta.key)?, wanted, of_hints: meta.of_hints })
}

fn store_from(meta: meta::Store, tail: Bytes) -> Result<ReplicaRequest, FrameError> {
    let (round, within) = (round_from(meta.head, meta.round)?, Duration::from_micros(meta.within));
    let key = key_from(meta.key)?;
    let version = version_from(meta.head, meta.version, "version", "version.hlc")?;
    let stamp = match number(meta.stamp, "stamp")? {
        meta::StampRule::Fresh => StampRule::Fresh,
        meta::StampRule::Existing => StampRule::Existing,
    };
    let meta::Store { value_bytes, tombstone, whole, keep_for, hand_on, coordinator, .. } = meta;
    let keep_for = keep_for.into_iter().map(NodeId).collect();
    let route = route_from(hand_on, coordinator)?;
    let record = Travelling { version, value_bytes, tombstone, whole, tail }.record()?;
    let record = record.ok_or(malformed("content", Fault::Absent))?;
    Ok(ReplicaRequest::Store { round, within, key, record, stamp, keep_for, route })
}

/// Encodes a route as two fields: the replicas to forward the record to, and the original coordinator if it was
/// forwarded.
pub(super) fn route_meta(route: &Route) -> (Vec<u32>, Option<u32>) {
    match route {
        Route::Direct => (Vec::new(), None),
        Route::HandOn(homes) => (homes.iter().map(|home| home.0).collect(), None),
        Route::HandedOn { coordinator } => (Vec::new(), Some(coordinator.0)),
    }
}

pub(super) fn route_from(hand_on: Vec<u32>, coordinator: Option<u32>) -> Result<Route, FrameError> {
    match (hand_on.is_empty(), coordinator) {
        (true, None) => Ok(Route::Direct),
        (false, None) => Ok(Route::HandOn(hand_on.into_iter().map(NodeId).collect())),
        (true, Some(coordinator)) => Ok(Route::HandedOn { coordinator: NodeId(coordinator) }),
        // A record is forwarded at most once.
        (false, Some(_)) => Err(malformed("coordinator", Fault::Unexpected)),
    }
}

fn refusal_from(meta: meta::Refused) -> Result<ReplicaRefusal, FrameError> {
    let reason = number::<meta::Reason>(meta.reason, "reason")?;
    let by_micros = detail(meta.by_micros, reason == meta::Reason::ClockAhead, "by_micros")?;
    let current = Epoch(detail(meta.current, reason == meta::Reason::Behind, "current")?);
    match (reason, meta.config) {
        (meta::Reason::StaleEpoch, None) => Err(malformed("config", Fault::Absent)),
        (meta::Reason::StaleEpoch, Some(config)) => Ok(ReplicaRefusal::StaleEpoch { config: partition_from(config)? }),
        (_, Some(_)) => Err(malformed("config", Fault::Unexpected)),
        (meta::Reason::ClockAhead, None) => Ok(ReplicaRefusal::ClockAhead { by_micros }),
        (meta::Reason::Behind, None) => Ok(ReplicaRefusal::Behind { current }),
        (meta::Reason::NotAHome, None) => Ok(ReplicaRefusal::NotAHome),
        (meta::Reason::DiskFull, None) => Ok(ReplicaRefusal::DiskFull),
        (meta::Reason::StorageFailed, None) => Ok(ReplicaRefusal::StorageFailed),
    }
}

fn round_meta(head: Option<Head>, round: Round) -> Option<meta::Round> {
    let Round { request: RequestId { incarnation, boot, counter, slot }, phase, epoch } = round;
    let own = head.unwrap_or_default();
    let (incarnation, boot) = (incarnation.0 ^ own.incarnation, boot.0 ^ own.boot);
    Some(meta::Round { boot, counter, slot, phase, incarnation, epoch: epoch.0 ^ own.epoch })
}

fn round_from(head: Option<Head>, meta: Option<meta::Round>) -> Result<Round, FrameError> {
    let meta::Round { boot, counter, slot, phase, incarnation, epoch } =
        meta.ok_or(malformed("round", Fault::Absent))?;
    let own = head.unwrap_or_default();
    let (incarnation, boot) = (incarnation ^ own.incarnation, boot ^ own.boot);
    let request = RequestId { incarnation: Incarnation(incarnation), boot: Boot(boot), counter, slot };
    Ok(Round { request, phase, epoch: Epoch(epoch ^ own.epoch) })
}

/// Protobuf types. No validation happens here.
mod meta {
    use super::super::configuration::Partition;
    use super::super::fields::{Head, Version};
    use alloc::vec::Vec;
    use bytes::Bytes;
    use prost::{Enumeration, Message};

    /// Tag 2 of replica messages: the request ID, its phase and its epoch.
    #[derive(Clone, Copy, PartialEq, Message)]
    pub(super) struct Round {
        #[prost(uint64, tag = "1")]
        pub(super) boot: u64,
        #[prost(uint64, tag = "2")]
        pub(super) counter: u64,
        #[prost(uint32, tag = "3")]
        pub(super) slot: u32,
        #[prost(uint32, tag = "4")]
        pub(super) phase: u32,
        #[prost(fixed64, tag = "5")]
        pub(super) incarnation: u64,
        #[prost(uint64, tag = "6")]
        pub(super) epoch: u64,
    }

    #[derive(Clone, PartialEq, Message)]
    pub(super) struct Query {
        #[prost(message, optional, tag = "1")]
        pub(super) head: Option<Head>,
        #[prost(message, optional, tag = "2")]
        pub(super) round: Option<Round>,
        #[prost(bytes = "bytes", tag = "3")]
        pub(super) key: Bytes,
        #[prost(enumeration = "Wanted", optional, tag = "4")]
        pub(super) wanted: Option<i32>,
        /// In microseconds.
        #[prost(uint64, tag = "5")]
        pub(super) within: u64,
        #[prost(bool, tag = "6")]
        pub(super) of_hints: bool,
    }

    #[derive(Clone, Copy, Debug, PartialEq, Eq, Enumeration)]
    #[repr(i32)]
    pub(super) enum Wanted {
        Record = 1,
        Summary = 2,
    }

    /// The tail is the value.
    #[derive(Clone, PartialEq, Message)]
    pub(super) struct Store {
        #[prost(message, optional, tag = "1")]
        pub(super) head: Option<Head>,
        #[prost(message, optional, tag = "2")]
        pub(super) round: Option<Round>,
        #[prost(bytes = "bytes", tag = "3")]
        pub(super) key: Bytes,
        #[prost(message, optional, tag = "4")]
        pub(super) version: Option<Version>,
        #[prost(enumeration = "StampRule", optional, tag = "5")]
        pub(super) stamp: Option<i32>,
        /// Length of the tail. Absent for a tombstone.
        #[prost(uint32, optional, tag = "6")]
        pub(super) value_bytes: Option<u32>,
        #[prost(bool, tag = "7")]
        pub(super) tombstone: bool,
        /// In microseconds.
        #[prost(uint64, tag = "8")]
        pub(super) within: u64,
        /// The tail is the whole record in its on-disk encoding, not a value.
        #[prost(bool, tag = "9")]
        pub(super) whole: bool,
        #[prost(uint32, repeated, tag = "10")]
        pub(super) keep_for: Vec<u32>,
        /// The replicas that the receiver forwards the record to.
        #[prost(uint32, repeated, tag = "11")]
        pub(super) hand_on: Vec<u32>,
        /// The node to reply to, if it is not the sender.
        #[prost(uint32, optional, tag = "12")]
        pub(super) coordinator: Option<u32>,
    }

    #[derive(Clone, Copy, Debug, PartialEq, Eq, Enumeration)]
    #[repr(i32)]
    pub(super) enum StampRule {
        Fresh = 1,
        Existing = 2,
    }

    /// The tail is the value.
    #[derive(Clone, PartialEq, Message)]
    pub(super) struct Found {
        #[prost(message, optional, tag = "1")]
        pub(super) head: Option<Head>,
        #[prost(message, optional, tag = "2")]
        pub(super) round: Option<Round>,
        #[prost(message, optional, tag = "3")]
        pub(super) version: Option<Version>,
        /// Length of the tail. Absent if there is no content, or for a tombstone.
        #[prost(uint32, optional, tag = "4")]
        pub(super) value_bytes: Option<u32>,
        #[prost(bool, tag = "5")]
        pub(super) tombstone: bool,
        /// As in `Store`.
        #[prost(bool, tag = "6")]
        pub(super) whole: bool,
        /// The event set of a key with siblings, if only the summary is returned.
        #[prost(bytes = "bytes", tag = "7")]
        pub(super) events: Bytes,
    }

    #[derive(Clone, PartialEq, Message)]
    pub(super) struct Stored {
        #[prost(message, optional, tag = "1")]
        pub(super) head: Option<Head>,
        #[prost(message, optional, tag = "2")]
        pub(super) round: Option<Round>,
        #[prost(message, optional, tag = "3")]
        pub(super) held: Option<Version>,
        /// The event set, as in `Found`.
        #[prost(bytes = "bytes", tag = "4")]
        pub(super) events: Bytes,
    }

    #[derive(Clone, PartialEq, Message)]
    pub(super) struct Refused {
        #[prost(message, optional, tag = "1")]
        pub(super) head: Option<Head>,
        #[prost(message, optional, tag = "2")]
        pub(super) round: Option<Round>,
        #[prost(enumeration = "Reason", optional, tag = "3")]
        pub(super) reason: Option<i32>,
        /// Present only for `ClockAhead`.
        #[prost(uint64, optional, tag = "4")]
        pub(super) by_micros: Option<u64>,
        /// Present only for `Behind`.
        #[prost(uint64, optional, tag = "5")]
        pub(super) current: Option<u64>,
        /// Present only for `StaleEpoch`.
        #[prost(message, optional, tag = "6")]
        pub(super) config: Option<Partition>,
    }

    #[derive(Clone, Copy, Debug, PartialEq, Eq, Enumeration)]
    #[repr(i32)]
    pub(super) enum Reason {
        ClockAhead = 1,
        StaleEpoch = 2,
        NotAHome = 3,
        DiskFull = 4,
        StorageFailed = 5,
        Behind = 6,
    }
}

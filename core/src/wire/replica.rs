//! Wire codec for requests from a coordinator to the replicas of a key, and their replies.

use super::configuration::{decode_partition_config, encode_partition_config};
use super::error::{Fault, FrameError};
use super::fields::{
    Head, Outgoing, Payload, WireRecord, build_message, conditional_field, decode_enum, decode_key, decode_summary,
    decode_version, encode_version, malformed,
};
use super::frame::Encoded;
use crate::io::message::{
    Body, Found, Message, QueryDetail, RegionalReplyKind, Replaced, ReplicaKind, ReplicaRefusal, ReplicaReply,
    ReplicaReplyKind, ReplicaRequest, Round, Route, TimestampRule,
};
use crate::types::id::{Boot, Epoch, Incarnation, NodeId, RequestId};
use crate::types::time::Duration;
use alloc::boxed::Box;
use alloc::vec::Vec;
use bytes::Bytes;

pub(super) fn encode_request(outgoing: &Outgoing, message: &ReplicaRequest) -> Encoded {
    let head = outgoing.head;
    match message {
        ReplicaRequest::Query { round, within, key, wanted, of_hints } => {
            let is_for_metadata = *wanted == QueryDetail::Metadata;
            let wanted = match wanted {
                QueryDetail::Record | QueryDetail::Metadata => meta::Wanted::Record,
                QueryDetail::Summary => meta::Wanted::Summary,
            };
            let (round, within) = (encode_round(head, *round), within.as_micros());
            let meta = meta::Query {
                head,
                round,
                key: key.bytes().clone(),
                wanted: Some(wanted.into()),
                timeout_micros: within,
                of_hints: *of_hints,
                is_for_metadata,
            };
            outgoing.to_frames(&meta, Bytes::new())
        }
        ReplicaRequest::Store { round, within, key, record, stamp: timestamp, keep_for, route } => {
            let WireRecord { version, value_bytes, tombstone, whole, tail } = WireRecord::of(record);
            let timestamp = match timestamp {
                TimestampRule::Fresh => meta::TimestampRule::Fresh,
                TimestampRule::Existing => meta::TimestampRule::Existing,
            };
            let (forward_to, coordinator) = encode_route(route);
            let meta = meta::Store {
                head,
                round: encode_round(head, *round),
                key: key.bytes().clone(),
                version: encode_version(head, version),
                timestamp: Some(timestamp.into()),
                value_bytes,
                tombstone,
                timeout_micros: within.as_micros(),
                whole,
                hint_targets: keep_for.iter().map(|replica| replica.0).collect(),
                forward_to,
                coordinator,
            };
            outgoing.to_frames(&meta, tail)
        }
    }
}

pub(super) fn encode_reply(outgoing: &Outgoing, message: &ReplicaReply) -> Encoded {
    let head = outgoing.head;
    match message {
        ReplicaReply::Found { round, found } => {
            let round = encode_round(head, *round);
            match found {
                Found::Summary(summary) => {
                    let version = encode_version(head, summary.newest());
                    let events = summary.encode_detail();
                    outgoing.to_frames(
                        &meta::Found { head, round, version, events, ..meta::Found::default() },
                        Bytes::new(),
                    )
                }
                Found::Record(record) => {
                    let WireRecord { version, value_bytes, tombstone, whole, tail } = WireRecord::of(record);
                    let (version, events) = (encode_version(head, version), Bytes::new());
                    outgoing
                        .to_frames(&meta::Found { head, round, version, value_bytes, tombstone, whole, events }, tail)
                }
            }
        }
        ReplicaReply::Stored { round, held } => {
            let round = encode_round(head, *round);
            let events = held.encode_detail();
            outgoing.to_frames(
                &meta::Stored { head, round, held: encode_version(head, held.newest()), events },
                Bytes::new(),
            )
        }
        ReplicaReply::Deleted { round, held, replaced } => {
            let meta = meta::Deleted {
                head,
                round: encode_round(head, *round),
                held: encode_version(head, held.newest()),
                events: held.encode_detail(),
                replaced: encode_version(head, replaced.summary.newest()),
                replaced_events: replaced.summary.encode_detail(),
                is_value: replaced.is_value,
            };
            outgoing.to_frames(&meta, Bytes::new())
        }
        ReplicaReply::Refused { round, refusal } => {
            let mut meta = meta::Refused { head, round: encode_round(head, *round), ..meta::Refused::default() };
            let reason = match refusal {
                ReplicaRefusal::ClockAhead { by_micros } => {
                    meta.by_micros = Some(*by_micros);
                    meta::Reason::ClockAhead
                }
                ReplicaRefusal::StaleEpoch { config } => {
                    meta.config = Some(encode_partition_config(config));
                    meta::Reason::StaleEpoch
                }
                ReplicaRefusal::Behind { current } => {
                    meta.current = Some(current.0);
                    meta::Reason::Behind
                }
                ReplicaRefusal::NotAReplica => meta::Reason::NotAReplica,
                ReplicaRefusal::DiskFull => meta::Reason::DiskFull,
                ReplicaRefusal::StorageFailed => meta::Reason::StorageFailed,
            };
            meta.reason = Some(reason.into());
            outgoing.to_frames(&meta, Bytes::new())
        }
    }
}

pub(super) fn decode_request(kind: ReplicaKind, payload: Payload) -> Result<Message, FrameError> {
    match kind {
        ReplicaKind::Query => {
            let query: meta::Query = payload.read_without_tail()?;
            build_message(query.head, Body::Replica(decode_query(query)?))
        }
        ReplicaKind::Store => {
            let (store, tail) = payload.read::<meta::Store>()?;
            build_message(store.head, Body::Replica(decode_store(store, tail)?))
        }
    }
}

pub(super) fn decode_reply(kind: ReplicaReplyKind, payload: Payload) -> Result<Message, FrameError> {
    match kind {
        ReplicaReplyKind::Found => {
            let (meta, tail) = payload.read::<meta::Found>()?;
            let round = decode_round(meta.head, meta.round)?;
            let version = decode_version(meta.head, meta.version, "version", "version.hlc")?;
            let meta::Found { head, value_bytes, tombstone, whole, events, .. } = meta;
            let found = match (WireRecord { version, value_bytes, tombstone, whole, tail }).into_record()? {
                Some(_) if !events.is_empty() => return Err(malformed("events", Fault::Unexpected)),
                Some(record) => Found::Record(record),
                None => Found::Summary(decode_summary(version, events)?),
            };
            build_message(head, Body::ReplicaReply(ReplicaReply::Found { round, found }))
        }
        ReplicaReplyKind::Stored => {
            let meta::Stored { head, round, held, events } = payload.read_without_tail()?;
            let round = decode_round(head, round)?;
            let held = decode_summary(decode_version(head, held, "held", "held.hlc")?, events)?;
            build_message(head, Body::ReplicaReply(ReplicaReply::Stored { round, held }))
        }
        ReplicaReplyKind::Deleted => {
            let meta::Deleted { head, round, held, events, replaced, replaced_events, is_value } =
                payload.read_without_tail()?;
            let round = decode_round(head, round)?;
            let held = decode_summary(decode_version(head, held, "held", "held.hlc")?, events)?;
            let summary = decode_summary(decode_version(head, replaced, "replaced", "replaced.hlc")?, replaced_events)?;
            let replaced = Box::new(Replaced { summary, is_value });
            build_message(head, Body::ReplicaReply(ReplicaReply::Deleted { round, held, replaced }))
        }
        ReplicaReplyKind::Refused => {
            let meta: meta::Refused = payload.read_without_tail()?;
            let (head, round) = (meta.head, decode_round(meta.head, meta.round)?);
            let refusal = decode_refusal(meta)?;
            build_message(head, Body::ReplicaReply(ReplicaReply::Refused { round, refusal }))
        }
    }
}

/// A regional reply has the fields of the ordinary one, in a frame of its own kind.
pub(super) fn decode_regional_reply(kind: RegionalReplyKind, payload: Payload) -> Result<Message, FrameError> {
    let kind = match kind {
        RegionalReplyKind::Found => ReplicaReplyKind::Found,
        RegionalReplyKind::Stored => ReplicaReplyKind::Stored,
        RegionalReplyKind::Deleted => ReplicaReplyKind::Deleted,
    };
    let message = decode_reply(kind, payload)?;
    let Body::ReplicaReply(reply) = message.body else { unreachable!("a reply frame holds a reply") };
    Ok(Message { body: Body::regional(reply), ..message })
}

fn decode_query(meta: meta::Query) -> Result<ReplicaRequest, FrameError> {
    let (round, within) = (decode_round(meta.head, meta.round)?, Duration::from_micros(meta.timeout_micros));
    let wanted = match decode_enum(meta.wanted, "wanted")? {
        meta::Wanted::Record if meta.is_for_metadata => QueryDetail::Metadata,
        meta::Wanted::Record => QueryDetail::Record,
        meta::Wanted::Summary => QueryDetail::Summary,
    };
    Ok(ReplicaRequest::Query { round, within, key: decode_key(meta.key)?, wanted, of_hints: meta.of_hints })
}

fn decode_store(meta: meta::Store, tail: Bytes) -> Result<ReplicaRequest, FrameError> {
    let (round, within) = (decode_round(meta.head, meta.round)?, Duration::from_micros(meta.timeout_micros));
    let key = decode_key(meta.key)?;
    let version = decode_version(meta.head, meta.version, "version", "version.hlc")?;
    let timestamp = match decode_enum(meta.timestamp, "stamp")? {
        meta::TimestampRule::Fresh => TimestampRule::Fresh,
        meta::TimestampRule::Existing => TimestampRule::Existing,
    };
    let meta::Store { value_bytes, tombstone, whole, hint_targets: keep_for, forward_to, coordinator, .. } = meta;
    let keep_for = keep_for.into_iter().map(NodeId).collect();
    let route = decode_route(forward_to, coordinator)?;
    let record = WireRecord { version, value_bytes, tombstone, whole, tail }.into_record()?;
    let record = record.ok_or(malformed("content", Fault::Absent))?;
    Ok(ReplicaRequest::Store { round, within, key, record, stamp: timestamp, keep_for, route })
}

/// Encodes a route as two fields: the replicas to forward the record to, and the original coordinator if it was
/// forwarded.
pub(super) fn encode_route(route: &Route) -> (Vec<u32>, Option<u32>) {
    match route {
        Route::Direct => (Vec::new(), None),
        Route::HandOn(replicas) => (replicas.iter().map(|replica| replica.0).collect(), None),
        Route::HandedOn { coordinator } => (Vec::new(), Some(coordinator.0)),
    }
}

pub(super) fn decode_route(forward_to: Vec<u32>, coordinator: Option<u32>) -> Result<Route, FrameError> {
    match (forward_to.is_empty(), coordinator) {
        (true, None) => Ok(Route::Direct),
        (false, None) => Ok(Route::HandOn(forward_to.into_iter().map(NodeId).collect())),
        (true, Some(coordinator)) => Ok(Route::HandedOn { coordinator: NodeId(coordinator) }),
        // A record is forwarded at most once.
        (false, Some(_)) => Err(malformed("coordinator", Fault::Unexpected)),
    }
}

fn decode_refusal(meta: meta::Refused) -> Result<ReplicaRefusal, FrameError> {
    let reason = decode_enum::<meta::Reason>(meta.reason, "reason")?;
    let by_micros = conditional_field(meta.by_micros, reason == meta::Reason::ClockAhead, "by_micros")?;
    let current = Epoch(conditional_field(meta.current, reason == meta::Reason::Behind, "current")?);
    match (reason, meta.config) {
        (meta::Reason::StaleEpoch, None) => Err(malformed("config", Fault::Absent)),
        (meta::Reason::StaleEpoch, Some(config)) => {
            Ok(ReplicaRefusal::StaleEpoch { config: decode_partition_config(config)? })
        }
        (_, Some(_)) => Err(malformed("config", Fault::Unexpected)),
        (meta::Reason::ClockAhead, None) => Ok(ReplicaRefusal::ClockAhead { by_micros }),
        (meta::Reason::Behind, None) => Ok(ReplicaRefusal::Behind { current }),
        (meta::Reason::NotAReplica, None) => Ok(ReplicaRefusal::NotAReplica),
        (meta::Reason::DiskFull, None) => Ok(ReplicaRefusal::DiskFull),
        (meta::Reason::StorageFailed, None) => Ok(ReplicaRefusal::StorageFailed),
    }
}

fn encode_round(head: Option<Head>, round: Round) -> Option<meta::Round> {
    let Round { request: RequestId { incarnation, boot, counter, slot }, phase, epoch } = round;
    let base = head.unwrap_or_default();
    let (incarnation, boot) = (incarnation.0 ^ base.incarnation, boot.0 ^ base.boot);
    Some(meta::Round { boot, counter, slot, phase, incarnation, epoch: epoch.0 ^ base.epoch })
}

fn decode_round(head: Option<Head>, meta: Option<meta::Round>) -> Result<Round, FrameError> {
    let meta::Round { boot, counter, slot, phase, incarnation, epoch } =
        meta.ok_or(malformed("round", Fault::Absent))?;
    let base = head.unwrap_or_default();
    let (incarnation, boot) = (incarnation ^ base.incarnation, boot ^ base.boot);
    let request = RequestId { incarnation: Incarnation(incarnation), boot: Boot(boot), counter, slot };
    Ok(Round { request, phase, epoch: Epoch(epoch ^ base.epoch) })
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
        pub(super) timeout_micros: u64,
        #[prost(bool, tag = "6")]
        pub(super) of_hints: bool,
        /// Whether the values of the record may be empty. It is no `Wanted`, so that earlier releases skip it.
        #[prost(bool, tag = "7")]
        pub(super) is_for_metadata: bool,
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
        #[prost(enumeration = "TimestampRule", optional, tag = "5")]
        pub(super) timestamp: Option<i32>,
        /// Length of the tail. Absent for a tombstone.
        #[prost(uint32, optional, tag = "6")]
        pub(super) value_bytes: Option<u32>,
        #[prost(bool, tag = "7")]
        pub(super) tombstone: bool,
        /// In microseconds.
        #[prost(uint64, tag = "8")]
        pub(super) timeout_micros: u64,
        /// The tail is the whole record in its on-disk encoding, not a value.
        #[prost(bool, tag = "9")]
        pub(super) whole: bool,
        #[prost(uint32, repeated, tag = "10")]
        pub(super) hint_targets: Vec<u32>,
        /// The replicas that the receiver forwards the record to.
        #[prost(uint32, repeated, tag = "11")]
        pub(super) forward_to: Vec<u32>,
        /// The node to reply to, if it is not the sender.
        #[prost(uint32, optional, tag = "12")]
        pub(super) coordinator: Option<u32>,
    }

    #[derive(Clone, Copy, Debug, PartialEq, Eq, Enumeration)]
    #[repr(i32)]
    pub(super) enum TimestampRule {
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

    /// The fields of `Stored`, and the replaced record's summary in the same form.
    #[derive(Clone, PartialEq, Message)]
    pub(super) struct Deleted {
        #[prost(message, optional, tag = "1")]
        pub(super) head: Option<Head>,
        #[prost(message, optional, tag = "2")]
        pub(super) round: Option<Round>,
        #[prost(message, optional, tag = "3")]
        pub(super) held: Option<Version>,
        #[prost(bytes = "bytes", tag = "4")]
        pub(super) events: Bytes,
        #[prost(message, optional, tag = "5")]
        pub(super) replaced: Option<Version>,
        #[prost(bytes = "bytes", tag = "6")]
        pub(super) replaced_events: Bytes,
        #[prost(bool, tag = "7")]
        pub(super) is_value: bool,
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
        NotAReplica = 3,
        DiskFull = 4,
        StorageFailed = 5,
        Behind = 6,
    }
}

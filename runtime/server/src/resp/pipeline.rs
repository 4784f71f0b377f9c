//! Pipeline slots: the in-flight requests of one connection, in arrival order.
//!
//! A slot opens when a request is accepted and closes when its reply has been written. Slots close in order. One
//! request may make several calls to the node ([`Join`]), each with its own sequence number: `slot << 21 | part`.
//!
//! A client expects its pipelined requests to take effect in the order in which it sent them, so by default only one
//! slot is open. After `Q.OVERLAP`, or without `redis.ordered_pipelines`, only the requests on one key keep their order.
//! [`KeyMarks`] tracks the keys being read and written, and a request that could overtake an earlier one on the same key
//! waits. Two reads are both accepted, and `exchange/read_order.rs` orders their calls.

use super::join::{Join, JoinKind, TtlChange};
use super::projection::Projection;
use super::step::Plan;
use crate::frontend_limits::FrontendLimits;
use crate::observe::metrics::{Api, Op};
use crate::service::outcome::{self, RequestContext};
use crate::view::Cluster;
use bytes::Bytes;
use quorate_core::io::effect::ClientResponse;
use quorate_core::io::input::Command;
use quorate_core::types::id::Key;
use quorate_core::types::keyspace::Consistency;

use quorate_core::types::time::{Now, WallTime};

use std::collections::VecDeque;

/// Bits of a call's sequence number that identify the part of the request: two steps for each of 2^20 keys.
const PART_BITS: u32 = 21;
/// Offset added to the part index for the second step of a two-step part.
pub(super) const SECOND_STEP: usize = 1 << (PART_BITS - 1);

/// The number of marks for which a connection keeps space between requests.
pub(super) const MARKS_KEPT: usize = 2_048;

/// Returns the sequence number of a call.
pub(super) fn sequence(slot: u64, part: usize) -> u64 {
    assert!(part < 1 << PART_BITS);
    slot << PART_BITS | part as u64
}

/// Splits a call's sequence number into slot and part.
pub(super) fn slot_and_part(sequence: u64) -> (u64, usize) {
    (sequence >> PART_BITS, (sequence & ((1 << PART_BITS) - 1)) as usize)
}

/// One request whose reply has not been written yet.
#[derive(Debug)]
pub(super) struct Slot {
    pub(super) state: State,
    /// The operation of its calls, except for second steps.
    pub(super) op: Op,
    /// The form of its reply.
    pub(super) shape: ReplyShape,
    pub(super) request_context: RequestContext,
    /// The key of a single-key call that writes, or whose context is returned or remembered.
    pub(super) key: Option<Key>,
    /// The value that such a call writes; `None` for a delete.
    pub(super) value: Option<Bytes>,
    /// When the request was accepted, on the host's monotonic clock.
    pub(super) started_micros: u64,
    /// Estimated bytes for the request and its reply, counted against the connection's limit.
    pub(super) charge: usize,
    /// Number of its entries in `KeyMarks`.
    pub(super) marks: usize,
    /// Whether the client has suppressed the reply.
    pub(super) is_silent: bool,
}

/// The progress of a request.
#[derive(Debug)]
pub(super) enum State {
    /// Its single call is in flight.
    Waiting,
    /// The response has arrived, at this wall-clock time.
    Answered(ClientResponse, WallTime),
    /// The results of several calls are being combined into one reply.
    Joining(Box<Join>),
    /// The reply is already encoded and waits for the earlier ones.
    Encoded(Bytes),
}

/// The form of a reply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum ReplyShape {
    /// A projection of the newest value.
    Read(Projection),
    /// `OK`.
    Ok,
    /// `OK`, after the connection has recorded the version that was read.
    Watch,
    /// 1 if there was a value to change, otherwise 0.
    Found,
    /// All sibling values.
    Values,
    /// The version, or null if the key was never written.
    Version,
    /// The values with their metadata.
    ReadMeta,
    /// The causal context after a write.
    Context,
    /// The metadata of a write.
    WriteMeta,
    /// The results of a chain transaction.
    Transaction(Box<Plan>),
    /// A summary of this node's own replica, without the values.
    Held,
    /// Determined by the `JoinKind` of a multi-key request.
    Joined,
}

impl ReplyShape {
    /// Returns whether the client has seen the value after this reply, by reading or writing it.
    fn reveals_value(&self) -> bool {
        match self {
            Self::Read(projection) => *projection == Projection::Value,
            Self::Values | Self::ReadMeta | Self::Ok | Self::Context | Self::WriteMeta | Self::Joined => true,
            Self::Found | Self::Version | Self::Held | Self::Watch | Self::Transaction(_) => false,
        }
    }
}

impl Slot {
    /// Creates a slot for a reply that is already encoded.
    pub(super) fn encoded(reply: Bytes) -> Self {
        let (op, shape, request_context) =
            (Op::Get, ReplyShape::Joined, RequestContext::new(None, Consistency::Keyspace, true));
        let state = State::Encoded(reply);
        Self {
            state,
            op,
            shape,
            request_context,
            key: None,
            value: None,
            started_micros: 0,
            charge: 0,
            marks: 0,
            is_silent: false,
        }
    }

    /// Records the response to one call. Returns its second step if that must be sent now.
    pub(super) fn on_response(
        &mut self,
        now: Now,
        part: usize,
        response: ClientResponse,
        cluster: &Cluster,
        limits: &FrontendLimits,
    ) -> Option<(Key, Command)> {
        let op = if part < SECOND_STEP { self.op } else { Op::Put };
        let micros = now.monotonic.as_micros().saturating_sub(self.started_micros);
        self.request_context.record(&cluster.metrics, (Api::Resp, op), &response, micros);
        match &mut self.state {
            State::Waiting => {
                self.state = State::Answered(response, now.wall);
                None
            }
            State::Joining(join) => {
                let part = part % SECOND_STEP;
                let request_context = || {
                    let view = cluster.view();
                    let keyspace = join.key(part).and_then(|key| view.keyspace(key.bytes()));
                    RequestContext::new(keyspace, self.request_context.consistency, op == Op::Get)
                };
                let is_failure = outcome::is_failure(&response.outcome);
                let message = || outcome::error(&response, &request_context(), &cluster.metrics);
                let failure = is_failure.then(message).flatten().map(String::from);
                join.on_response(part, response, failure, limits)
            }
            State::Answered(..) | State::Encoded(_) => panic!("a call completes only once"),
        }
    }

    /// Returns the key of a call if the connection should remember its causal context.
    ///
    /// Contexts are remembered for keys in siblings keyspaces and, in a session, for all other keys too. For siblings,
    /// only replies that reveal the value count: a client that asked for the TTL has not read the value, so its next
    /// write must not supersede it. `Q.HELD` never counts, because one replica's contents say nothing about what the
    /// session has seen.
    pub(super) fn remembered_key(&self, part: usize, cluster: &Cluster, is_session: bool) -> Option<Key> {
        match &self.state {
            State::Waiting => {
                let key = self
                    .key
                    .as_ref()
                    .filter(
                        |_| if self.request_context.has_siblings() { self.shape.reveals_value() } else { is_session },
                    )
                    .filter(|_| self.shape != ReplyShape::Held);
                key.cloned()
            }
            State::Joining(join) => {
                let reveals_value = match join.kind {
                    JoinKind::Count => false,
                    JoinKind::Expire(change) => change.returns_value,
                    JoinKind::Values | JoinKind::Delete | JoinKind::Store => true,
                };
                join.key(part % SECOND_STEP)
                    .filter(|key| if cluster.has_siblings(key) { reveals_value } else { is_session })
                    .cloned()
            }
            State::Answered(..) | State::Encoded(_) => None,
        }
    }

    /// Returns whether the reply describes only one value per key, even if there are siblings.
    pub(super) fn shows_single_value(&self) -> bool {
        match &self.state {
            State::Joining(join) => {
                matches!(join.kind, JoinKind::Values | JoinKind::Expire(TtlChange { returns_value: true, .. }))
            }
            _ => matches!(self.shape, ReplyShape::Read(projection) if projection.depends_on_value()),
        }
    }

    /// Returns the bytes of values buffered in this slot.
    pub(super) fn held_bytes(&self) -> usize {
        match &self.state {
            State::Waiting => 0,
            State::Encoded(bytes) => bytes.len(),
            State::Answered(response, _) => outcome::value_bytes(&response.outcome),
            State::Joining(join) => join.held_bytes(),
        }
    }

    /// Returns whether the reply is ready to be written.
    pub(super) fn is_finished(&self) -> bool {
        match &self.state {
            State::Waiting => false,
            State::Answered(..) | State::Encoded(_) => true,
            State::Joining(join) => join.is_finished(),
        }
    }
}

/// The keys that in-flight requests read and write. Each mark is a 31-bit hash of the key, with the lowest bit set for
/// a write.
///
/// A hash collision only delays a request unnecessarily.
#[derive(Debug, Default)]
pub(super) struct KeyMarks(VecDeque<u32>);

impl KeyMarks {
    /// Returns the mark of a key.
    pub(super) fn mark(key: &[u8], is_write: bool) -> u32 {
        (xxhash_rust::xxh3::xxh3_64(key) as u32) << 1 | u32::from(is_write)
    }

    /// Returns whether a read of this key would conflict with an in-flight write, or a write with an in-flight read.
    pub(super) fn has_read_write_conflict(&self, mark: u32) -> bool {
        self.contains(mark ^ 1)
    }

    /// Returns whether a write of this key is in flight.
    pub(super) fn has_write(&self, mark: u32) -> bool {
        self.contains(mark | 1)
    }

    fn contains(&self, mark: u32) -> bool {
        let (front, back) = self.0.as_slices();
        front.contains(&mark) || back.contains(&mark)
    }

    /// Adds the marks of the newest request.
    pub(super) fn extend(&mut self, marks: impl IntoIterator<Item = u32>) {
        self.0.extend(marks);
    }

    /// Removes the marks of the oldest request.
    pub(super) fn remove_oldest(&mut self, count: usize) {
        self.0.drain(..count);
        if count > MARKS_KEPT {
            self.0.shrink_to(MARKS_KEPT);
        }
    }

    /// Returns the number of marks.
    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    /// Returns whether no key is marked.
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

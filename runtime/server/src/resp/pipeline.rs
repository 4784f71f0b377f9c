//! Pipeline slots: the in-flight requests of one connection, in arrival order.
//!
//! A slot opens when a request is accepted and closes when its reply has been written. Slots close in order. One
//! request may make several calls to the node ([`Join`]), each with its own sequence number: `slot << 12 | part`.
//!
//! A client expects its pipelined requests to take effect in the order in which it sent them, but the node executes
//! them concurrently. [`KeyMarks`] therefore tracks the keys being read and written, and a request that could overtake
//! an earlier one waits.

use super::projection::Projection;
use super::step::Plan;
use crate::observe::metrics::{Api, Op};
use crate::service::outcome::{self, RequestContext};
use crate::view::Cluster;
use bytes::Bytes;
use quorate_node::io::effect::{ClientResponse, Outcome};
use quorate_node::io::input::Command;
use quorate_node::types::id::Key;
use quorate_node::types::keyspace::Consistency;
use quorate_node::types::operation::TtlCondition;
use quorate_node::types::time::{Duration, Now, WallTime};
use quorate_node::types::version::Values;
use std::collections::VecDeque;

/// Bits of a call's sequence number that identify the part of the request.
const PART_BITS: u32 = 12;
/// Offset added to the part index for the second step of a two-step part.
pub(super) const SECOND_STEP: usize = 1 << (PART_BITS - 1);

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
    ) -> Option<(Key, Command)> {
        let op = match &self.state {
            _ if part < SECOND_STEP => self.op,
            State::Joining(join) if matches!(join.kind, JoinKind::Expire(_)) => Op::Put,
            _ => Op::Del,
        };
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
                join.on_response(part, response, failure)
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

    /// Returns whether the reply shows only one value per key, even if there are siblings.
    pub(super) fn shows_single_value(&self) -> bool {
        match &self.state {
            State::Joining(join) => {
                matches!(join.kind, JoinKind::Values | JoinKind::Expire(TtlChange { returns_value: true, .. }))
            }
            _ => matches!(self.shape, ReplyShape::Read(Projection::Value | Projection::Substring(_))),
        }
    }

    /// Returns the bytes of values buffered in this slot.
    pub(super) fn held_bytes(&self) -> usize {
        match &self.state {
            State::Waiting => 0,
            State::Encoded(bytes) => bytes.len(),
            State::Answered(response, _) => outcome::value_bytes(&response.outcome),
            State::Joining(join) => join.value_bytes,
        }
    }

    /// Returns whether the reply is ready to be written.
    pub(super) fn is_finished(&self) -> bool {
        match &self.state {
            State::Waiting => false,
            State::Answered(..) | State::Encoded(_) => true,
            State::Joining(join) => join.in_flight == 0,
        }
    }
}

/// The operation that a multi-key request performs on each key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum JoinKind {
    /// `MGET`: returns all values.
    Values,
    /// `EXISTS`: counts the keys that exist.
    Count,
    /// `DEL`: reads each key, deletes it regardless of the result, and counts those that existed. A chain key needs
    /// only the second step.
    Delete,
    /// `MSET`: stores all values.
    Store,
    /// `GETEX` or a conditional `EXPIRE` outside a chain: reads the one key, then changes its TTL.
    Expire(TtlChange),
}

/// A change of TTL that depends on a read. It is not atomic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct TtlChange {
    pub(super) when: TtlCondition,
    /// The new TTL: `None` removes the TTL, and zero deletes the value.
    pub(super) after: Option<Duration>,
    /// Whether the reply is the value, instead of 1 or 0.
    pub(super) returns_value: bool,
}

/// The state of one key of a multi-key request.
#[derive(Debug)]
pub(super) enum Part {
    /// The call is in flight.
    InFlight(Key),
    /// The second step is in flight. The part gets this state if the step succeeds.
    SecondStep(Key, Box<Part>),
    /// The key does not exist.
    Missing,
    /// The key existed, or its value was stored.
    Done,
    /// The value that was read.
    Value(Bytes),
    /// The call failed.
    Failed,
}

/// A multi-key request whose results are being collected.
#[derive(Debug)]
pub(super) struct Join {
    pub(super) kind: JoinKind,
    pub(super) parts: Vec<Part>,
    /// Number of parts in flight.
    pub(super) in_flight: usize,
    /// The first failure: the index of its part and its error message.
    pub(super) failure: Option<(usize, String)>,
    /// Total bytes of the values read.
    pub(super) value_bytes: usize,
}

impl Join {
    /// Creates a join that waits for all `parts`.
    pub(super) fn new(kind: JoinKind, parts: Vec<Part>) -> Self {
        let in_flight = parts.len();
        Self { kind, parts, in_flight, failure: None, value_bytes: 0 }
    }

    /// Records the response for one part; `failure` is its error message if it failed. Returns its second step if that
    /// must be sent now.
    fn on_response(
        &mut self,
        part: usize,
        response: ClientResponse,
        failure: Option<String>,
    ) -> Option<(Key, Command)> {
        let ClientResponse { outcome, context, ttl, .. } = response;
        let state = &mut self.parts[part];
        let before = std::mem::replace(state, Part::Failed);
        if let Some(message) = failure {
            self.in_flight -= 1;
            self.failure.get_or_insert((part, message));
            return None;
        }
        let found = matches!(outcome, Outcome::Values(_) | Outcome::Stored);
        match (before, self.kind) {
            (Part::InFlight(key), JoinKind::Delete) => {
                *state = Part::SecondStep(key.clone(), Box::new(if found { Part::Done } else { Part::Missing }));
                return Some((key, Command::Delete { context: None, presented: None }));
            }
            (Part::InFlight(key), JoinKind::Expire(TtlChange { when, after, returns_value })) => match outcome {
                Outcome::Values(Values { first: value, .. }) if when.holds(ttl, after) => {
                    self.value_bytes += value.len();
                    let result = if returns_value { Part::Value(value) } else { Part::Done };
                    *state = Part::SecondStep(key.clone(), Box::new(result));
                    let delete = Command::Delete { context: Some(context), presented: None };
                    return Some((key, if after == Some(Duration::ZERO) { delete } else { Command::Expire { after } }));
                }
                _ => *state = Part::Missing,
            },
            // A value that was read is returned even if it had no TTL to remove.
            (Part::SecondStep(_, result), _) => {
                *state = if found || matches!(*result, Part::Value(_)) { *result } else { Part::Missing }
            }
            (Part::InFlight(_), _) => {
                *state = match outcome {
                    Outcome::Values(Values { first: value, .. }) if self.kind == JoinKind::Values => {
                        self.value_bytes += value.len();
                        Part::Value(value)
                    }
                    _ if found => Part::Done,
                    _ => Part::Missing,
                }
            }
            (Part::Missing | Part::Done | Part::Value(_) | Part::Failed, _) => panic!("a call completes only once"),
        }
        self.in_flight -= 1;
        None
    }

    /// Returns the key of a part that is in flight.
    pub(super) fn key(&self, part: usize) -> Option<&Key> {
        match &self.parts[part] {
            Part::InFlight(key) | Part::SecondStep(key, _) => Some(key),
            Part::Missing | Part::Done | Part::Value(_) | Part::Failed => None,
        }
    }

    /// Returns the number of parts that found or stored a value.
    pub(super) fn success_count(&self) -> usize {
        self.parts.iter().filter(|part| matches!(part, Part::Done | Part::Value(_))).count()
    }

    /// Returns the error reply if any part failed: its message and, for writes, how many other keys succeeded.
    pub(super) fn failure_text(&self) -> Option<String> {
        let (part, message) = self.failure.as_ref()?;
        let keys = self.parts.len();
        Some(match self.kind {
            JoinKind::Store => format!("{message} (key {} of {keys}; {} stored)", part + 1, self.success_count()),
            JoinKind::Delete => {
                let deleted = self.parts.iter().filter(|part| matches!(part, Part::Done | Part::Missing)).count();
                format!("{message} (key {} of {keys}; {deleted} deleted)", part + 1)
            }
            JoinKind::Values | JoinKind::Count | JoinKind::Expire(_) => message.clone(),
        })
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
    }

    /// Returns whether no key is marked.
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

//! Encodes the node's responses as RESP replies, one for each finished pipeline slot.

use super::endpoint::Endpoint;
use super::output::Output;
use super::pipeline::{ReplyShape, Slot, State};
use super::projection::{Reading, ttl_millis, write_value_or_null};
use super::reply::{Protocol, Writer};
use crate::observe::metrics::Op;
use crate::service::outcome;
use bytes::Bytes;
use quorate_core::io::effect::{ClientResponse, Outcome};
use quorate_core::types::time::WallTime;
use quorate_core::types::version::{ClockAhead, Hlc, Values, Version};

/// Writes the reply of a finished slot.
pub(super) fn write(slot: Slot, protocol: Protocol, endpoint: &Endpoint, output: &mut Output) {
    let Slot { state, shape, request_context, key, value, op, .. } = slot;
    match state {
        State::Waiting => panic!("only finished slots are written"),
        State::Encoded(bytes) => output.append(bytes),
        State::Answered(response, _) if outcome::is_failure(&response.outcome) => {
            let mut error =
                outcome::error(&response, &request_context, &endpoint.cluster.metrics).expect("a failure has an error");
            if let (Some(key), Op::Put | Op::Del) = (&key, op) {
                error.retry_token = outcome::retry_token(&endpoint.tokens, &response, key.bytes(), value.as_deref());
            }
            let commands = if let ReplyShape::Transaction(plan) = &shape { plan.commands() } else { 1 };
            (0..commands).for_each(|_| Writer::new(output.tail(), protocol).error(&error));
        }
        State::Answered(response, now) => {
            let token = || {
                let key = key.as_ref().expect("a reply with a context token belongs to a single key");
                endpoint.tokens.encode(key.bytes(), &response.context)
            };
            let at = request_context.has_timestamps().then_some(now);
            match shape {
                ReplyShape::ReadMeta | ReplyShape::WriteMeta => {
                    let (context, is_read) = (token(), shape == ReplyShape::ReadMeta);
                    // Report the level that was achieved. If fallback replicas were used, that is not the requested
                    // one.
                    let level = if response.hints > 0 { "sloppy".to_owned() } else { request_context.level_text() };
                    MetaReply { response, at, context, level }.write(is_read, protocol, endpoint, output);
                }
                ReplyShape::Held => write_local_summary(&response, at, &mut Writer::new(output.tail(), protocol)),
                ReplyShape::Context => Writer::new(output.tail(), protocol).bulk(token().as_bytes()),
                ReplyShape::Transaction(plan) => {
                    plan.write(response.outcome, now, protocol, output, endpoint.limits.get().in_flight_bytes_max)
                }
                _ => write_outcome(response, shape, now, protocol, output),
            }
        }
        State::Joining(join) => join.write(output),
    }
}

fn write_outcome(response: ClientResponse, shape: ReplyShape, now: WallTime, protocol: Protocol, output: &mut Output) {
    let ClientResponse { outcome, version, ttl, .. } = response;
    let mut writer = Writer::new(output.tail(), protocol);
    match shape {
        ReplyShape::Read(projection) => {
            projection.write(Reading { value: newest_value(outcome), ttl, now }, protocol, output)
        }
        ReplyShape::Ok | ReplyShape::Watch => writer.ok(),
        ReplyShape::Values => values(values_of(outcome).as_ref(), protocol, output),
        ReplyShape::Version if version.is_absent() => writer.null(),
        ReplyShape::Version => writer.bulk(version.to_string().as_bytes()),
        ReplyShape::Found => writer.integer(i64::from(outcome == Outcome::Stored)),
        ReplyShape::Context
        | ReplyShape::WriteMeta
        | ReplyShape::ReadMeta
        | ReplyShape::Held
        | ReplyShape::Transaction(_) => {
            panic!("these reply shapes need more than the outcome and are written by the caller")
        }
        ReplyShape::Joined => panic!("a multi-key reply is written from its parts"),
    }
}

/// The contents of a reply with `META`.
struct MetaReply {
    response: ClientResponse,
    /// The time of the response, if the keyspace's versions are timestamps.
    at: Option<WallTime>,
    context: String,
    level: String,
}

impl MetaReply {
    fn write(self, is_read: bool, protocol: Protocol, endpoint: &Endpoint, output: &mut Output) {
        let Self { response, at, context, level } = self;
        let ClientResponse { outcome, version, context: _, acks, via, hints, superseded, ttl, ttl_max } = response;
        let age = if is_read { age_millis(version, at) } else { None };
        let optional_fields =
            [is_read, is_read, age.is_some(), hints > 0, superseded.is_some(), ttl.is_some(), ttl_max.is_some()];
        let mut writer = Writer::new(output.tail(), protocol);
        writer.map(4 + optional_fields.into_iter().filter(|is_present| *is_present).count());
        if is_read {
            writer.bulk(b"values");
            values(values_of(outcome).as_ref(), protocol, output);
            writer = Writer::new(output.tail(), protocol);
        }
        for (field, text) in [("version", version.to_string()), ("ctx", context), ("level", level)] {
            writer.bulk(field.as_bytes());
            writer.bulk(text.as_bytes());
        }
        writer.bulk(b"acks");
        writer.integer(i64::from(acks));
        if is_read {
            let view = endpoint.cluster.view();
            writer.bulk(b"via");
            writer.array(via.len());
            via.into_iter().for_each(|replica| writer.bulk(view.name_of(replica).as_bytes()));
        }
        let ahead = superseded.map(|ClockAhead { by_micros }| by_micros.div_ceil(1_000) as i64);
        let numbers = [
            ("age_ms", age),
            ("ttl", ttl.map(ttl_millis)),
            ("ttl_max", ttl_max.map(ttl_millis)),
            ("hints", (hints > 0).then_some(i64::from(hints))),
            ("superseded", ahead),
        ];
        for (field, number) in numbers.into_iter().filter_map(|(field, number)| Some((field, number?))) {
            writer.bulk(field.as_bytes());
            writer.integer(number);
        }
    }
}

/// Writes a summary of this node's own replica: version, number and size of the values, and age, but not the values.
fn write_local_summary(response: &ClientResponse, at: Option<WallTime>, writer: &mut Writer<'_>) {
    let ClientResponse { outcome, version, .. } = response;
    let count = if let Outcome::Values(values) = outcome { values.count() } else { 0 };
    let age = age_millis(*version, at);
    writer.map(3 + usize::from(age.is_some()));
    writer.bulk(b"version");
    writer.bulk(version.to_string().as_bytes());
    let numbers =
        [("values", Some(count as i64)), ("bytes", Some(outcome::value_bytes(outcome) as i64)), ("age_ms", age)];
    for (field, number) in numbers.into_iter().filter_map(|(field, number)| Some((field, number?))) {
        writer.bulk(field.as_bytes());
        writer.integer(number);
    }
}

/// Returns the age of a version, which is only as accurate as the clocks. Returns `None` if the key was never written.
fn age_millis(version: Version, at: Option<WallTime>) -> Option<i64> {
    let age = Hlc::of_wall_clock(at?).since(version.hlc).as_micros() / 1_000;
    (!version.is_absent()).then(|| i64::try_from(age).unwrap_or(i64::MAX))
}

/// Returns the value for a command without `META`. If the key has siblings, this is the newest one.
fn newest_value(outcome: Outcome) -> Option<Bytes> {
    values_of(outcome).map(|values| values.first)
}

fn values_of(outcome: Outcome) -> Option<Values> {
    match outcome {
        Outcome::Values(values) => Some(values),
        Outcome::Missing | Outcome::Stored | Outcome::Unknown => None,
        Outcome::Changed { .. } | Outcome::Unmet { .. } | Outcome::Evaluated { .. } | Outcome::Page(_) => None,
        Outcome::Unavailable(_) | Outcome::Overloaded { .. } | Outcome::Refused(_) => None,
    }
}

fn values(values: Option<&Values>, protocol: Protocol, output: &mut Output) {
    Writer::new(output.tail(), protocol).array(values.map_or(0, Values::count));
    for value in values.into_iter().flat_map(Values::iter) {
        write_value_or_null(Some(value.clone()), protocol, output);
    }
}

//! Atomic read-modify-write commands, which only chain keyspaces support: conditional `SET`, counters and
//! compare-and-set.

use super::single_key::{Single, key};
use crate::observe::metrics::Op;
use crate::resp::conditional::Told;
use crate::resp::decode::Request;
use crate::resp::exchange::{Exchange, Turn};
use crate::resp::options::{self, Options};
use crate::resp::pipeline::Shape;
use quorate_core::io::input::Command;
use quorate_core::types::chain_update::{Attempt, Condition, Edit, number_of};
use quorate_core::types::version::Version;

fn send(
    exchange: &mut Exchange,
    turn: &mut Turn<'_>,
    request: &Request<'_>,
    (when, then): (Condition, Edit),
    told: Told,
) -> Result<(), String> {
    send_as(exchange, turn, request, (when, then, told), Options::default())
}

fn send_as(
    exchange: &mut Exchange,
    turn: &mut Turn<'_>,
    request: &Request<'_>,
    (when, then, told): (Condition, Edit, Told),
    options: Options,
) -> Result<(), String> {
    let op = if then == Edit::Delete { Op::Del } else { Op::Put };
    let command = Command::Attempt(Attempt { when, then, tells: told.needs_value() });
    Single { op, shape: Shape::Attempt(told), key: key(request.own(1))?, command }
        .send(exchange, turn, request, options);
    Ok(())
}

/// Handles `SET` with a condition or with `GET`.
pub(super) fn set(
    exchange: &mut Exchange,
    turn: &mut Turn<'_>,
    request: &Request<'_>,
    when: Condition,
    tells: bool,
) -> Result<(), String> {
    let told = if tells { Told::Before } else { Told::Done };
    send(exchange, turn, request, (when, Edit::Put(request.own(2))), told)
}

/// Handles `SETNX`.
pub(super) fn setnx(exchange: &mut Exchange, turn: &mut Turn<'_>, request: &Request<'_>) -> Result<(), String> {
    send(exchange, turn, request, (Condition::Absent, Edit::Put(request.own(2))), Told::Flag)
}

/// Handles `GETSET`.
pub(super) fn getset(exchange: &mut Exchange, turn: &mut Turn<'_>, request: &Request<'_>) -> Result<(), String> {
    send(exchange, turn, request, (Condition::Always, Edit::Put(request.own(2))), Told::Before)
}

/// Handles `GETDEL`.
pub(super) fn getdel(exchange: &mut Exchange, turn: &mut Turn<'_>, request: &Request<'_>) -> Result<(), String> {
    send(exchange, turn, request, (Condition::Present, Edit::Delete), Told::Before)
}

/// Handles `APPEND`.
pub(super) fn append(exchange: &mut Exchange, turn: &mut Turn<'_>, request: &Request<'_>) -> Result<(), String> {
    let more = request.own(2);
    let told = Told::Length(more.len());
    send(exchange, turn, request, (Condition::Always, Edit::Append(more)), told)
}

/// Handles `INCR`.
pub(super) fn incr(exchange: &mut Exchange, turn: &mut Turn<'_>, request: &Request<'_>) -> Result<(), String> {
    add(exchange, turn, request, 1)
}

/// Handles `DECR`.
pub(super) fn decr(exchange: &mut Exchange, turn: &mut Turn<'_>, request: &Request<'_>) -> Result<(), String> {
    add(exchange, turn, request, -1)
}

/// Handles `INCRBY`.
pub(super) fn incrby(exchange: &mut Exchange, turn: &mut Turn<'_>, request: &Request<'_>) -> Result<(), String> {
    add(exchange, turn, request, by(request)?)
}

/// Handles `DECRBY`.
pub(super) fn decrby(exchange: &mut Exchange, turn: &mut Turn<'_>, request: &Request<'_>) -> Result<(), String> {
    let by = by(request)?.checked_neg().ok_or("ERR decrement would overflow")?;
    add(exchange, turn, request, by)
}

fn by(request: &Request<'_>) -> Result<i64, String> {
    number_of(request.arg(2)).ok_or_else(|| "ERR value is not an integer or out of range".to_owned())
}

fn add(exchange: &mut Exchange, turn: &mut Turn<'_>, request: &Request<'_>, by: i64) -> Result<(), String> {
    send(exchange, turn, request, (Condition::Always, Edit::Add(by)), Told::Sum(by))
}

/// Handles `DELEX`.
pub(super) fn delex(exchange: &mut Exchange, turn: &mut Turn<'_>, request: &Request<'_>) -> Result<(), String> {
    let when = match (request.arg_if(2).map(<[u8]>::to_ascii_lowercase).as_deref(), request.len()) {
        (None, _) => Condition::Present,
        (Some(b"ifeq"), 4) => Condition::Value(request.own(3)),
        (Some(b"version"), 4) => Condition::Version(version(request.arg(3))?),
        _ => return Err("ERR syntax error: DELEX key [IFEQ value | VERSION v]".to_owned()),
    };
    send(exchange, turn, request, (when, Edit::Delete), Told::Flag)
}

fn version(text: &[u8]) -> Result<Version, String> {
    let version = std::str::from_utf8(text).ok().and_then(|text| text.parse().ok());
    version.ok_or_else(|| "ERR invalid VERSION; pass a version returned by Q.VERSION".to_owned())
}

/// Handles `Q.CAS`, whose arguments are the key, the expected state and the new value.
pub(super) fn cas(exchange: &mut Exchange, turn: &mut Turn<'_>, request: &Request<'_>) -> Result<(), String> {
    let named = request.len().checked_sub(3).filter(|at| *at >= 4 && request.arg(*at).eq_ignore_ascii_case(b"id"));
    let id = named.map(|at| options::operation_id(request, at)).transpose()?;
    let end = named.unwrap_or(request.len());
    let when = match (request.arg(2).to_ascii_lowercase().as_slice(), end) {
        (b"nil", 4) => Condition::Absent,
        (_, 4) => Condition::Value(request.own(2)),
        (b"value", 5) => Condition::Value(request.own(3)),
        (b"version", 5) => Condition::Version(version(request.arg(3))?),
        _ => return Err("ERR syntax error: Q.CAS key NIL|value|VALUE v|VERSION v new [ID client seq]".to_owned()),
    };
    let attempt = (when, Edit::Put(request.own(end - 1)), Told::Flag);
    send_as(exchange, turn, request, attempt, Options { id, ..Options::default() })
}

//! Atomic read-modify-write commands, which only chain keyspaces support: conditional `SET`, counters and
//! compare-and-set.

use super::single_key::SingleKeyCommand;
use crate::observe::metrics::Op;
use crate::resp::conditional::ConditionalReply;
use crate::resp::decode::Request;
use crate::resp::exchange::{CallContext, Exchange};
use crate::resp::options::{self, Options};
use crate::resp::pipeline::ReplyShape;
use crate::security::Right;
use crate::service::checks::{key, version};
use quorate_core::io::input::Command;
use quorate_core::types::chain_update::{Attempt, Condition, Edit, parse_integer};

fn send(
    exchange: &mut Exchange,
    turn: &mut CallContext<'_>,
    request: &Request<'_>,
    (when, then): (Condition, Edit),
    reply_kind: ConditionalReply,
) -> Result<(), String> {
    send_with_options(exchange, turn, request, (when, then, reply_kind), Options::default())
}

fn send_with_options(
    exchange: &mut Exchange,
    turn: &mut CallContext<'_>,
    request: &Request<'_>,
    (when, then, reply_kind): (Condition, Edit, ConditionalReply),
    options: Options,
) -> Result<(), String> {
    // The result reveals the value, so the right to write, which the caller has checked, is not enough.
    exchange.auth.authorize(Right::Read(request.arg(1)))?;
    let op = if then == Edit::Delete { Op::Del } else { Op::Put };
    let command = Command::Attempt(Attempt { when, then, tells: reply_kind.needs_value() });
    SingleKeyCommand { op, shape: ReplyShape::Attempt(reply_kind), key: key(request.own(1))?, command }
        .send(exchange, turn, request, options);
    Ok(())
}

/// Handles `SET` with a condition or with `GET`.
pub(super) fn set(
    exchange: &mut Exchange,
    turn: &mut CallContext<'_>,
    request: &Request<'_>,
    when: Condition,
    returns_previous: bool,
) -> Result<(), String> {
    let reply_kind = if returns_previous { ConditionalReply::PreviousValue } else { ConditionalReply::OkOrNull };
    send(exchange, turn, request, (when, Edit::Put(request.own(2))), reply_kind)
}

/// Handles `SETNX`.
pub(super) fn setnx(exchange: &mut Exchange, turn: &mut CallContext<'_>, request: &Request<'_>) -> Result<(), String> {
    send(exchange, turn, request, (Condition::Absent, Edit::Put(request.own(2))), ConditionalReply::Flag)
}

/// Handles `GETSET`.
pub(super) fn getset(exchange: &mut Exchange, turn: &mut CallContext<'_>, request: &Request<'_>) -> Result<(), String> {
    send(exchange, turn, request, (Condition::Always, Edit::Put(request.own(2))), ConditionalReply::PreviousValue)
}

/// Handles `GETDEL`.
pub(super) fn getdel(exchange: &mut Exchange, turn: &mut CallContext<'_>, request: &Request<'_>) -> Result<(), String> {
    send(exchange, turn, request, (Condition::Present, Edit::Delete), ConditionalReply::PreviousValue)
}

/// Handles `APPEND`.
pub(super) fn append(exchange: &mut Exchange, turn: &mut CallContext<'_>, request: &Request<'_>) -> Result<(), String> {
    let suffix = request.own(2);
    let reply_kind = ConditionalReply::Length(suffix.len());
    send(exchange, turn, request, (Condition::Always, Edit::Append(suffix)), reply_kind)
}

/// Handles `INCR`.
pub(super) fn incr(exchange: &mut Exchange, turn: &mut CallContext<'_>, request: &Request<'_>) -> Result<(), String> {
    add(exchange, turn, request, 1)
}

/// Handles `DECR`.
pub(super) fn decr(exchange: &mut Exchange, turn: &mut CallContext<'_>, request: &Request<'_>) -> Result<(), String> {
    add(exchange, turn, request, -1)
}

/// Handles `INCRBY`.
pub(super) fn incrby(exchange: &mut Exchange, turn: &mut CallContext<'_>, request: &Request<'_>) -> Result<(), String> {
    add(exchange, turn, request, parse_increment(request)?)
}

/// Handles `DECRBY`.
pub(super) fn decrby(exchange: &mut Exchange, turn: &mut CallContext<'_>, request: &Request<'_>) -> Result<(), String> {
    let increment = parse_increment(request)?.checked_neg().ok_or("ERR decrement would overflow")?;
    add(exchange, turn, request, increment)
}

fn parse_increment(request: &Request<'_>) -> Result<i64, String> {
    parse_integer(request.arg(2)).ok_or_else(|| "ERR value is not an integer or out of range".to_owned())
}

fn add(
    exchange: &mut Exchange,
    turn: &mut CallContext<'_>,
    request: &Request<'_>,
    increment: i64,
) -> Result<(), String> {
    send(exchange, turn, request, (Condition::Always, Edit::Add(increment)), ConditionalReply::Sum(increment))
}

/// Handles `DELEX`.
pub(super) fn delex(exchange: &mut Exchange, turn: &mut CallContext<'_>, request: &Request<'_>) -> Result<(), String> {
    let when = match (request.arg_if(2).map(<[u8]>::to_ascii_lowercase).as_deref(), request.len()) {
        (None, _) => Condition::Present,
        (Some(b"ifeq"), 4) => Condition::Value(request.own(3)),
        (Some(b"version"), 4) => Condition::Version(version(request.arg(3))?),
        _ => return Err("ERR syntax error: DELEX key [IFEQ value | VERSION v]".to_owned()),
    };
    send(exchange, turn, request, (when, Edit::Delete), ConditionalReply::Flag)
}

/// Handles `Q.CAS`, whose arguments are the key, the expected state and the new value.
pub(super) fn cas(exchange: &mut Exchange, turn: &mut CallContext<'_>, request: &Request<'_>) -> Result<(), String> {
    let id_position =
        request.len().checked_sub(3).filter(|at| *at >= 4 && request.arg(*at).eq_ignore_ascii_case(b"id"));
    let id = id_position.map(|at| options::operation_id(request, at)).transpose()?;
    let end = id_position.unwrap_or(request.len());
    let when = match (request.arg(2).to_ascii_lowercase().as_slice(), end) {
        (b"nil", 4) => Condition::Absent,
        (_, 4) => Condition::Value(request.own(2)),
        (b"value", 5) => Condition::Value(request.own(3)),
        (b"version", 5) => Condition::Version(version(request.arg(3))?),
        _ => return Err("ERR syntax error: Q.CAS key NIL|value|VALUE v|VERSION v new [ID client seq]".to_owned()),
    };
    let attempt = (when, Edit::Put(request.own(end - 1)), ConditionalReply::Flag);
    send_with_options(exchange, turn, request, attempt, Options { id, ..Options::default() })
}

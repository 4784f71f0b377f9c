//! Parses string commands into steps. Arguments are checked in the order, and with the errors, of Redis.

use super::ttl;
use crate::resp::decode::Request;
use crate::resp::options::integer;
use crate::resp::projection::{Projection, Span};
use crate::resp::step::{Step, StepReply};
use crate::service::checks::version;
use quorate_core::types::chain_update::{Condition, Edit, parse_integer};
use quorate_core::types::operation::{Operation, Ttl};
use quorate_core::types::time::WallTime;

const SYNTAX_ERROR: &str = "ERR syntax error";

/// Returns the step of the command `name`, or `None` if it has none. A command with several keys gets the step for the
/// case that they are all the same.
pub(in crate::resp) fn parse(name: &str, request: &Request<'_>, now: WallTime) -> Result<Option<Step>, String> {
    let read = |projection| Step::replying(StepReply::Before(projection));
    let put = |when, at, reply| write(when, Edit::Put(request.own(at)), reply);
    let add = |by| write(Condition::Always, Edit::Add(by), StepReply::Sum);
    let read_ttl = |in_millis, is_absolute| read(Projection::Ttl { in_millis, is_absolute });
    let (last, previous) = (request.len() - 1, StepReply::Before(Projection::Value));
    Ok(Some(match name {
        "set" => ttl::set(request, request.own(2), now)?,
        "setex" | "psetex" => ttl::setex(name, request, now)?,
        "getex" => ttl::getex(request, now)?,
        "expire" | "pexpire" | "expireat" | "pexpireat" => ttl::expire(name, request, now)?,
        "persist" => ttl::persist(),
        "get" => read(Projection::Value),
        "mget" => read(Projection::Values(last)),
        "exists" | "touch" => read(Projection::Count(last)),
        "strlen" => read(Projection::Length),
        "type" => read(Projection::Type),
        "ttl" => read_ttl(false, false),
        "pttl" => read_ttl(true, false),
        "expiretime" => read_ttl(false, true),
        "pexpiretime" => read_ttl(true, true),
        "getrange" | "substr" => read(Projection::Substring(span(request, 2)?)),
        "getbit" => read(Projection::Bit(bit_offset(request)?)),
        "bitcount" if request.len() == 3 => return Err(SYNTAX_ERROR.to_owned()),
        "bitcount" => read(Projection::BitCount(span(request, 2)?)),
        "bitpos" => read(bit_position(request)?),
        "mset" | "msetnx" if !last.is_multiple_of(2) => {
            return Err(format!("ERR wrong number of arguments for '{name}' command"));
        }
        "mset" => put(Condition::Always, last, StepReply::OkOrNull),
        "setnx" | "msetnx" => put(Condition::Absent, last, StepReply::Flag),
        "getset" => put(Condition::Always, 2, previous),
        "getdel" => write(Condition::Present, Edit::Delete, previous),
        "del" | "unlink" => write(Condition::Present, Edit::Delete, StepReply::Flag),
        "delex" => write(delete_condition(request)?, Edit::Delete, StepReply::Flag),
        "append" => write(Condition::Always, Edit::Append(request.own(2)), StepReply::After(Projection::Length)),
        "incr" => add(1),
        "decr" => add(-1),
        "incrby" => add(integer(request.arg(2))?),
        "decrby" => add(integer(request.arg(2))?.checked_neg().ok_or("ERR decrement would overflow")?),
        "incrbyfloat" => {
            Step { operation: Operation::AddDecimal(request.own(2)), reply: StepReply::After(Projection::Value) }
        }
        "setrange" => {
            let offset = u64::try_from(integer(request.arg(2))?).map_err(|_| "ERR offset is out of range")?;
            let operation = Operation::SetRange { offset, bytes: request.own(3) };
            Step { operation, reply: StepReply::After(Projection::Length) }
        }
        "setbit" => {
            let offset = bit_offset(request)?;
            let is_set = bit(request.arg(3)).ok_or("ERR bit is not an integer or out of range")?;
            Step { operation: Operation::SetBit { offset, is_set }, reply: StepReply::Before(Projection::Bit(offset)) }
        }
        "ping" if last == 0 => Step::replying(StepReply::Status("PONG")),
        "ping" | "echo" if last == 1 => Step::replying(StepReply::Text(request.own(1))),
        "time" => Step::replying(StepReply::Time),
        "select" => select(request).map(|()| Step::replying(StepReply::Status("OK")))?,
        "memory" => read(memory_usage(request)?),
        "unwatch" => Step::replying(StepReply::Status("OK")),
        _ => return Ok(None),
    }))
}

/// Returns a write that keeps the TTL if it changes the value, and removes it if it replaces the value.
fn write(when: Condition, then: Edit, reply: StepReply) -> Step {
    let ttl = match then {
        Edit::Put(_) | Edit::Delete => Ttl::Clear,
        Edit::Add(_) | Edit::Append(_) => Ttl::Keep,
    };
    Step { operation: Operation::Write { when, then, ttl }, reply }
}

/// The error of `SELECT` for a database other than 0.
pub(super) const NO_SUCH_DATABASE: &str = "ERR DB index is out of range: only database 0 exists";

/// Checks the argument of `SELECT`.
pub(super) fn select(request: &Request<'_>) -> Result<(), &'static str> {
    if integer(request.arg(1))? == 0 { Ok(()) } else { Err(NO_SUCH_DATABASE) }
}

/// Parses `MEMORY USAGE`. As in Redis, a string has no elements to sample.
pub(super) fn memory_usage(request: &Request<'_>) -> Result<Projection, String> {
    if request.len() < 3 || !request.arg(1).eq_ignore_ascii_case(b"usage") {
        return Err("ERR only MEMORY USAGE key is supported; see INFO memory".to_owned());
    }
    let has_samples = request.len() == 5 && request.arg(3).eq_ignore_ascii_case(b"samples");
    if request.len() > 3 && !(has_samples && integer(request.arg(4))? >= 0) {
        return Err(SYNTAX_ERROR.to_owned());
    }
    Ok(Projection::Size(request.arg(2).len()))
}

fn delete_condition(request: &Request<'_>) -> Result<Condition, String> {
    match (request.arg_if(2).map(<[u8]>::to_ascii_lowercase).as_deref(), request.len()) {
        (None, _) => Ok(Condition::Present),
        (Some(b"ifeq"), 4) => Ok(Condition::Value(request.own(3))),
        (Some(b"version"), 4) => Ok(Condition::Version(version(request.arg(3))?)),
        _ => Err("ERR syntax error: DELEX key [IFEQ value | VERSION v]".to_owned()),
    }
}

/// Parses `[start [end [BYTE | BIT]]]` from argument `at` on.
fn span(request: &Request<'_>, at: usize) -> Result<Span, String> {
    if request.len() > at + 3 {
        return Err(SYNTAX_ERROR.to_owned());
    }
    let start = request.arg_if(at).map_or(Ok(Span::ALL.start), integer)?;
    let end = request.arg_if(at + 1).map_or(Ok(Span::ALL.end), integer)?;
    match request.arg_if(at + 2).map(<[u8]>::to_ascii_lowercase).as_deref() {
        None | Some(b"byte") => Ok(Span { start, end, in_bits: false }),
        Some(b"bit") => Ok(Span { start, end, in_bits: true }),
        Some(_) => Err(SYNTAX_ERROR.to_owned()),
    }
}

fn bit_position(request: &Request<'_>) -> Result<Projection, String> {
    integer(request.arg(2))?;
    let is_set = bit(request.arg(2)).ok_or("ERR The bit argument must be 1 or 0.")?;
    Ok(Projection::BitPosition { is_set, span: span(request, 3)?, has_end: request.len() > 4 })
}

fn bit_offset(request: &Request<'_>) -> Result<u64, &'static str> {
    let offset = parse_integer(request.arg(2)).and_then(|offset| u32::try_from(offset).ok());
    offset.map(u64::from).ok_or("ERR bit offset is not an integer or out of range")
}

fn bit(word: &[u8]) -> Option<bool> {
    matches!(word, b"0" | b"1").then_some(word == b"1")
}

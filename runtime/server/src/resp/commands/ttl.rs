//! TTL commands, and parsing of the options of `SET`.
//!
//! Clients give an expiry as a duration or as a Unix timestamp. The node accepts only durations, which it counts on its
//! own clock from the moment the write is ordered. As in Redis, an expiry in the past deletes the key.

use super::single_key::{Single, delete, key, read};
use crate::observe::metrics::Op;
use crate::resp::decode::Request;
use crate::resp::exchange::{Exchange, Turn};
use crate::resp::options::Options;
use crate::resp::pipeline::Shape;
use quorate_core::io::input::{Command, Lifetime};
use quorate_core::types::chain_update::Condition;
use quorate_core::types::time::{Duration, Now};

const MICROS_PER_SECOND: i64 = 1_000_000;
const MICROS_PER_MILLI: i64 = 1_000;

/// The unit and origin of an expiry argument.
#[derive(Clone, Copy, Debug)]
struct Unit {
    micros: i64,
    /// Whether the argument is a Unix timestamp rather than a duration.
    is_absolute: bool,
}

impl Unit {
    const SECONDS: Self = Self { micros: MICROS_PER_SECOND, is_absolute: false };
    const MILLIS: Self = Self { micros: MICROS_PER_MILLI, is_absolute: false };
    const AT_SECONDS: Self = Self { is_absolute: true, ..Self::SECONDS };
    const AT_MILLIS: Self = Self { is_absolute: true, ..Self::MILLIS };

    /// Parses `number` as the remaining TTL. Returns `None` if the expiry is not in the future.
    fn span(self, number: &[u8], now: Now, command: &str) -> Result<Option<Duration>, String> {
        let text = std::str::from_utf8(number).ok();
        let count: i64 = text
            .and_then(|text| text.parse().ok())
            .ok_or_else(|| "ERR value is not an integer or out of range".to_owned())?;
        let passed = if self.is_absolute { i64::try_from(now.wall.as_micros()).unwrap_or(i64::MAX) } else { 0 };
        let micros = count.checked_mul(self.micros).ok_or_else(|| invalid(command))?;
        let left = u64::try_from(micros.saturating_sub(passed)).unwrap_or(0);
        Ok((left > 0).then(|| Duration::from_micros(left)))
    }
}

fn invalid(command: &str) -> String {
    format!("ERR invalid expire time in '{command}' command")
}

/// The options that follow the value in a `SET`.
pub(super) struct SetOptions {
    /// The value's lifetime; `None` if its expiry is already in the past.
    pub(super) lasts: Option<Lifetime>,
    /// The condition on the current value.
    pub(super) when: Condition,
    /// Whether to return the previous value.
    pub(super) tells: bool,
}

/// Parses the options of a `SET`, which may be in any order.
pub(super) fn of_set(request: &Request<'_>, now: Now) -> Result<SetOptions, String> {
    let mut lasts = None;
    let (mut when, mut tells) = (Condition::Always, false);
    let mut at = 3;
    while let Some(option) = request.arg_if(at) {
        let option = option.to_ascii_lowercase();
        let is_first = when == Condition::Always;
        let (condition, taken) = match &option[..] {
            b"nx" if is_first => (Condition::Absent, 1),
            b"xx" if is_first => (Condition::Present, 1),
            b"ifeq" if is_first && request.arg_if(at + 1).is_some() => (Condition::Value(request.own(at + 1)), 2),
            b"get" if !tells => {
                (tells, at) = (true, at + 1);
                continue;
            }
            _ => (Condition::Always, 0),
        };
        if taken > 0 {
            (when, at) = (condition, at + taken);
            continue;
        }
        let unit = match &option[..] {
            b"keepttl" if lasts.is_none() => {
                lasts = Some(Some(Lifetime::AsBefore));
                at += 1;
                continue;
            }
            b"ex" => Unit::SECONDS,
            b"px" => Unit::MILLIS,
            b"exat" => Unit::AT_SECONDS,
            b"pxat" => Unit::AT_MILLIS,
            other => return Err(refused(other)),
        };
        let number = request.arg_if(at + 1).filter(|_| lasts.is_none()).ok_or("ERR syntax error")?;
        // A timestamp in the past is accepted, but a duration that is not positive is an error.
        let span = match unit.span(number, now, "set")? {
            Some(span) => Some(Lifetime::For(span)),
            None if unit.is_absolute && !number.starts_with(b"-") && number != b"0" => None,
            None => return Err(invalid("set")),
        };
        (lasts, at) = (Some(span), at + 2);
    }
    let lasts = lasts.unwrap_or(Some(Lifetime::Forever));
    if (tells || when != Condition::Always) && lasts != Some(Lifetime::Forever) {
        return Err(
            "ERR SET with a condition or GET works only in chain keyspaces, which do not support a TTL".to_owned()
        );
    }
    Ok(SetOptions { lasts, when, tells })
}

/// Returns the error for an unsupported `SET` option, with an alternative if there is one.
fn refused(option: &[u8]) -> String {
    let shown = option.escape_ascii().to_string().to_uppercase();
    match option {
        b"ifne" => {
            "ERR SET supports only the conditions NX, XX and IFEQ; for others, read with GET and use Q.CAS".to_owned()
        }
        b"level" | b"w" | b"ctx" | b"id" | b"meta" => format!("ERR SET does not support {shown}; use Q.PUT"),
        _ => "ERR syntax error".to_owned(),
    }
}

/// Handles `SETEX` and `PSETEX`.
pub(super) fn setex(exchange: &mut Exchange, turn: &mut Turn<'_>, request: &Request<'_>) -> Result<(), String> {
    let is_millis = request.arg(0).len() == b"psetex".len();
    let (unit, name) = if is_millis { (Unit::MILLIS, "psetex") } else { (Unit::SECONDS, "setex") };
    let span = unit.span(request.arg(2), turn.now, name)?.ok_or_else(|| invalid(name))?;
    let command = Command::Put { value: request.own(3), lasts: Lifetime::For(span), context: None, presented: None };
    let single = Single { op: Op::Put, shape: Shape::Ok, key: key(request.own(1))?, command };
    single.send(exchange, turn, request, Options::default());
    Ok(())
}

/// Handles `EXPIRE`.
pub(super) fn expire(exchange: &mut Exchange, turn: &mut Turn<'_>, request: &Request<'_>) -> Result<(), String> {
    after(exchange, turn, request, Unit::SECONDS)
}

/// Handles `PEXPIRE`.
pub(super) fn pexpire(exchange: &mut Exchange, turn: &mut Turn<'_>, request: &Request<'_>) -> Result<(), String> {
    after(exchange, turn, request, Unit::MILLIS)
}

/// Handles `EXPIREAT`.
pub(super) fn expireat(exchange: &mut Exchange, turn: &mut Turn<'_>, request: &Request<'_>) -> Result<(), String> {
    after(exchange, turn, request, Unit::AT_SECONDS)
}

/// Handles `PEXPIREAT`.
pub(super) fn pexpireat(exchange: &mut Exchange, turn: &mut Turn<'_>, request: &Request<'_>) -> Result<(), String> {
    after(exchange, turn, request, Unit::AT_MILLIS)
}

fn after(exchange: &mut Exchange, turn: &mut Turn<'_>, request: &Request<'_>, unit: Unit) -> Result<(), String> {
    let name = request.arg(0).to_ascii_lowercase().escape_ascii().to_string();
    if let Some(condition) = request.arg_if(3) {
        let shown = condition.escape_ascii().to_string().to_uppercase();
        return Err(format!(
            "ERR {} {shown} is a conditional write, which is not supported; check with PTTL first",
            name.to_uppercase()
        ));
    }
    match unit.span(request.arg(2), turn.now, &name)? {
        Some(span) => anew(exchange, turn, request, Some(span)),
        None => delete(exchange, turn, request),
    }
}

/// Handles `PERSIST`.
pub(super) fn persist(exchange: &mut Exchange, turn: &mut Turn<'_>, request: &Request<'_>) -> Result<(), String> {
    anew(exchange, turn, request, None)
}

fn anew(
    exchange: &mut Exchange,
    turn: &mut Turn<'_>,
    request: &Request<'_>,
    after: Option<Duration>,
) -> Result<(), String> {
    let command = Command::Expire { after };
    let single = Single { op: Op::Put, shape: Shape::Found, key: key(request.own(1))?, command };
    single.send(exchange, turn, request, Options::default());
    Ok(())
}

/// Handles `TTL`.
pub(super) fn ttl(exchange: &mut Exchange, turn: &mut Turn<'_>, request: &Request<'_>) -> Result<(), String> {
    read(exchange, turn, Shape::Seconds, request)
}

/// Handles `PTTL`.
pub(super) fn pttl(exchange: &mut Exchange, turn: &mut Turn<'_>, request: &Request<'_>) -> Result<(), String> {
    read(exchange, turn, Shape::Millis, request)
}

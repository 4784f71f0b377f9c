//! TTL commands, and parsing of the options of `SET`.
//!
//! Clients give an expiry as a duration or as a Unix timestamp. The node accepts only durations, which it counts on its
//! own clock from the moment the write is ordered. As in Redis, an expiry in the past deletes the key.

use super::single_key::{SingleKeyCommand, delete, read};
use crate::observe::metrics::Op;
use crate::resp::decode::Request;
use crate::resp::exchange::{CallContext, Exchange};
use crate::resp::options::Options;
use crate::resp::pipeline::ReplyShape;
use crate::service::checks::key;
use quorate_core::io::input::{Command, Lifetime};
use quorate_core::types::chain_update::Condition;
use quorate_core::types::time::{Duration, Now};

const MICROS_PER_SECOND: i64 = 1_000_000;
const MICROS_PER_MILLI: i64 = 1_000;

/// The unit and origin of an expiry argument.
#[derive(Clone, Copy, Debug)]
struct ExpiryUnit {
    micros: i64,
    /// Whether the argument is a Unix timestamp rather than a duration.
    is_absolute: bool,
}

impl ExpiryUnit {
    const SECONDS: Self = Self { micros: MICROS_PER_SECOND, is_absolute: false };
    const MILLIS: Self = Self { micros: MICROS_PER_MILLI, is_absolute: false };
    const AT_SECONDS: Self = Self { is_absolute: true, ..Self::SECONDS };
    const AT_MILLIS: Self = Self { is_absolute: true, ..Self::MILLIS };

    /// Parses `number` as the remaining TTL. Returns `None` if the expiry is not in the future.
    fn parse_ttl(self, number: &[u8], now: Now, command: &str) -> Result<Option<Duration>, String> {
        let text = std::str::from_utf8(number).ok();
        let count: i64 = text
            .and_then(|text| text.parse().ok())
            .ok_or_else(|| "ERR value is not an integer or out of range".to_owned())?;
        let origin = if self.is_absolute { i64::try_from(now.wall.as_micros()).unwrap_or(i64::MAX) } else { 0 };
        let micros = count.checked_mul(self.micros).ok_or_else(|| invalid_expiry_error(command))?;
        let left = u64::try_from(micros.saturating_sub(origin)).unwrap_or(0);
        Ok((left > 0).then(|| Duration::from_micros(left)))
    }
}

fn invalid_expiry_error(command: &str) -> String {
    format!("ERR invalid expire time in '{command}' command")
}

/// The options that follow the value in a `SET`.
pub(super) struct SetOptions {
    /// The value's lifetime; `None` if its expiry is already in the past.
    pub(super) lifetime: Option<Lifetime>,
    /// The condition on the current value.
    pub(super) when: Condition,
    /// Whether to return the previous value.
    pub(super) returns_previous: bool,
}

/// Parses the options of a `SET`, which may be in any order.
pub(super) fn parse_set_options(request: &Request<'_>, now: Now) -> Result<SetOptions, String> {
    let mut lifetime = None;
    let (mut when, mut returns_previous) = (Condition::Always, false);
    let mut at = 3;
    while let Some(option) = request.arg_if(at) {
        let option = option.to_ascii_lowercase();
        let has_no_condition = when == Condition::Always;
        let (condition, consumed) = match &option[..] {
            b"nx" if has_no_condition => (Condition::Absent, 1),
            b"xx" if has_no_condition => (Condition::Present, 1),
            b"ifeq" if has_no_condition && request.arg_if(at + 1).is_some() => {
                (Condition::Value(request.own(at + 1)), 2)
            }
            b"get" if !returns_previous => {
                (returns_previous, at) = (true, at + 1);
                continue;
            }
            _ => (Condition::Always, 0),
        };
        if consumed > 0 {
            (when, at) = (condition, at + consumed);
            continue;
        }
        let unit = match &option[..] {
            b"keepttl" if lifetime.is_none() => {
                lifetime = Some(Some(Lifetime::AsBefore));
                at += 1;
                continue;
            }
            b"ex" => ExpiryUnit::SECONDS,
            b"px" => ExpiryUnit::MILLIS,
            b"exat" => ExpiryUnit::AT_SECONDS,
            b"pxat" => ExpiryUnit::AT_MILLIS,
            other => return Err(unsupported_option_error(other)),
        };
        let number = request.arg_if(at + 1).filter(|_| lifetime.is_none()).ok_or("ERR syntax error")?;
        // A timestamp in the past is accepted, but a duration that is not positive is an error.
        let span = match unit.parse_ttl(number, now, "set")? {
            Some(span) => Some(Lifetime::For(span)),
            None if unit.is_absolute && !number.starts_with(b"-") && number != b"0" => None,
            None => return Err(invalid_expiry_error("set")),
        };
        (lifetime, at) = (Some(span), at + 2);
    }
    let lifetime = lifetime.unwrap_or(Some(Lifetime::Forever));
    if (returns_previous || when != Condition::Always) && lifetime != Some(Lifetime::Forever) {
        return Err(
            "ERR SET with a condition or GET works only in chain keyspaces, which do not support a TTL".to_owned()
        );
    }
    Ok(SetOptions { lifetime, when, returns_previous })
}

/// Returns the error for an unsupported `SET` option, with an alternative if there is one.
fn unsupported_option_error(option: &[u8]) -> String {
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
pub(super) fn setex(exchange: &mut Exchange, turn: &mut CallContext<'_>, request: &Request<'_>) -> Result<(), String> {
    let is_millis = request.arg(0).len() == b"psetex".len();
    let (unit, name) = if is_millis { (ExpiryUnit::MILLIS, "psetex") } else { (ExpiryUnit::SECONDS, "setex") };
    let span = unit.parse_ttl(request.arg(2), turn.now, name)?.ok_or_else(|| invalid_expiry_error(name))?;
    let command = Command::Put { value: request.own(3), lasts: Lifetime::For(span), context: None, presented: None };
    let single = SingleKeyCommand { op: Op::Put, shape: ReplyShape::Ok, key: key(request.own(1))?, command };
    single.send(exchange, turn, request, Options::default());
    Ok(())
}

/// Handles `EXPIRE`.
pub(super) fn expire(exchange: &mut Exchange, turn: &mut CallContext<'_>, request: &Request<'_>) -> Result<(), String> {
    expire_with_unit(exchange, turn, request, ExpiryUnit::SECONDS)
}

/// Handles `PEXPIRE`.
pub(super) fn pexpire(
    exchange: &mut Exchange,
    turn: &mut CallContext<'_>,
    request: &Request<'_>,
) -> Result<(), String> {
    expire_with_unit(exchange, turn, request, ExpiryUnit::MILLIS)
}

/// Handles `EXPIREAT`.
pub(super) fn expireat(
    exchange: &mut Exchange,
    turn: &mut CallContext<'_>,
    request: &Request<'_>,
) -> Result<(), String> {
    expire_with_unit(exchange, turn, request, ExpiryUnit::AT_SECONDS)
}

/// Handles `PEXPIREAT`.
pub(super) fn pexpireat(
    exchange: &mut Exchange,
    turn: &mut CallContext<'_>,
    request: &Request<'_>,
) -> Result<(), String> {
    expire_with_unit(exchange, turn, request, ExpiryUnit::AT_MILLIS)
}

fn expire_with_unit(
    exchange: &mut Exchange,
    turn: &mut CallContext<'_>,
    request: &Request<'_>,
    unit: ExpiryUnit,
) -> Result<(), String> {
    let name = request.arg(0).to_ascii_lowercase().escape_ascii().to_string();
    if let Some(condition) = request.arg_if(3) {
        let shown = condition.escape_ascii().to_string().to_uppercase();
        return Err(format!(
            "ERR {} {shown} is a conditional write, which is not supported; check with PTTL first",
            name.to_uppercase()
        ));
    }
    match unit.parse_ttl(request.arg(2), turn.now, &name)? {
        Some(span) => set_ttl(exchange, turn, request, Some(span)),
        None => delete(exchange, turn, request),
    }
}

/// Handles `PERSIST`.
pub(super) fn persist(
    exchange: &mut Exchange,
    turn: &mut CallContext<'_>,
    request: &Request<'_>,
) -> Result<(), String> {
    set_ttl(exchange, turn, request, None)
}

fn set_ttl(
    exchange: &mut Exchange,
    turn: &mut CallContext<'_>,
    request: &Request<'_>,
    after: Option<Duration>,
) -> Result<(), String> {
    let command = Command::Expire { after };
    let single = SingleKeyCommand { op: Op::Put, shape: ReplyShape::Found, key: key(request.own(1))?, command };
    single.send(exchange, turn, request, Options::default());
    Ok(())
}

/// Handles `TTL`.
pub(super) fn ttl(exchange: &mut Exchange, turn: &mut CallContext<'_>, request: &Request<'_>) -> Result<(), String> {
    read(exchange, turn, ReplyShape::Seconds, request)
}

/// Handles `PTTL`.
pub(super) fn pttl(exchange: &mut Exchange, turn: &mut CallContext<'_>, request: &Request<'_>) -> Result<(), String> {
    read(exchange, turn, ReplyShape::Millis, request)
}

//! Parses the commands that set a TTL into steps: `SET`, `SETEX`, `GETEX`, `EXPIRE`, `PERSIST` and their variants.
//!
//! Clients give an expiry as a duration or as a Unix timestamp. As in Redis, an expiry in the past deletes the key.

use crate::resp::decode::Request;
use crate::resp::options::integer;
use crate::resp::projection::Projection;
use crate::resp::step::{Step, StepReply};
use bytes::Bytes;
use quorate_core::types::chain_update::{Condition, Edit};
use quorate_core::types::operation::{Operation, Ttl, TtlCondition};
use quorate_core::types::time::{Duration, WallTime};

/// The unit and origin of an expiry argument.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct ExpiryUnit {
    in_millis: bool,
    /// Whether the argument is a Unix timestamp rather than a duration.
    is_absolute: bool,
}

/// An option of `SET` or `GETEX` that concerns the TTL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum TtlOption {
    Keep,
    Persist,
    Expiry(ExpiryUnit),
}

/// The TTL option of a command. It may be repeated, and then the last number counts.
#[derive(Debug, Default)]
struct TtlArgument<'a> {
    option: Option<TtlOption>,
    number: &'a [u8],
}

impl ExpiryUnit {
    /// Converts a number of this unit. Like Redis, refuses an expiry time that overflows 64-bit milliseconds.
    fn ttl(self, count: i64, now: WallTime, command: &str) -> Result<Ttl, String> {
        let origin = if self.is_absolute { 0 } else { (now.as_micros() / 1_000) as i64 };
        let millis = count.checked_mul(if self.in_millis { 1 } else { 1_000 });
        let millis = millis.filter(|millis| millis.checked_add(origin).is_some());
        let span = Duration::from_millis(millis.ok_or_else(|| invalid_expiry_error(command))?.max(0) as u64);
        Ok(if self.is_absolute { Ttl::At(WallTime::from_micros(span.as_micros())) } else { Ttl::After(span) })
    }

    fn positive_ttl(self, number: &[u8], now: WallTime, command: &str) -> Result<Ttl, String> {
        match integer(number)? {
            ..=0 => Err(invalid_expiry_error(command)),
            count => self.ttl(count, now, command),
        }
    }
}

impl<'a> TtlArgument<'a> {
    /// Accepts the TTL option at argument `at`, whose lower-case name is `name`. Returns the number of its arguments.
    fn accept(&mut self, name: &[u8], request: &Request<'a>, at: usize) -> Result<usize, String> {
        let option = match name {
            b"keepttl" => TtlOption::Keep,
            b"persist" => TtlOption::Persist,
            b"ex" | b"px" | b"exat" | b"pxat" if at + 1 < request.len() => {
                self.number = request.arg(at + 1);
                TtlOption::Expiry(ExpiryUnit { in_millis: name[0] == b'p', is_absolute: name.ends_with(b"at") })
            }
            _ => return Err(syntax_error()),
        };
        if self.option.replace(option).is_some_and(|earlier| earlier != option) {
            return Err(syntax_error());
        }
        Ok(if matches!(option, TtlOption::Expiry(_)) { 2 } else { 1 })
    }
}

fn syntax_error() -> String {
    "ERR syntax error".to_owned()
}

fn invalid_expiry_error(command: &str) -> String {
    format!("ERR invalid expire time in '{command}' command")
}

/// Parses a `SET` of `value`, whose options may be in any order.
pub(super) fn set(request: &Request<'_>, value: Bytes, now: WallTime) -> Result<Step, String> {
    let (mut when, mut reply, mut argument) = (Condition::Always, StepReply::OkOrNull, TtlArgument::default());
    let mut at = 3;
    while let Some(option) = request.arg_if(at).map(<[u8]>::to_ascii_lowercase) {
        match (&option[..], &when) {
            (b"nx", Condition::Always | Condition::Absent) => when = Condition::Absent,
            (b"xx", Condition::Always | Condition::Present) => when = Condition::Present,
            (b"ifeq", Condition::Always) if at + 1 < request.len() => {
                at += 1;
                when = Condition::Value(request.own(at));
            }
            (b"get", _) => reply = StepReply::Before(Projection::Value),
            (b"ifne", _) => {
                return Err("ERR SET supports only the conditions NX, XX and IFEQ; for others, use WATCH".to_owned());
            }
            (b"level" | b"w" | b"ctx" | b"id" | b"meta", _) => {
                return Err(format!(
                    "ERR SET does not support {}; use Q.PUT",
                    option.to_ascii_uppercase().escape_ascii()
                ));
            }
            (name, _) => at += argument.accept(name, request, at)? - 1,
        }
        at += 1;
    }
    let ttl = match argument.option {
        None => Ttl::Clear,
        Some(TtlOption::Keep) => Ttl::Keep,
        Some(TtlOption::Persist) => return Err(syntax_error()),
        Some(TtlOption::Expiry(unit)) => unit.positive_ttl(argument.number, now, "set")?,
    };
    Ok(Step { operation: Operation::Write { when, then: Edit::Put(value), ttl }, reply })
}

/// Parses `SETEX` and `PSETEX`.
pub(super) fn setex(name: &str, request: &Request<'_>, now: WallTime) -> Result<Step, String> {
    let unit = ExpiryUnit { in_millis: name.starts_with('p'), is_absolute: false };
    let ttl = unit.positive_ttl(request.arg(2), now, name)?;
    let operation = Operation::Write { when: Condition::Always, then: Edit::Put(request.own(3)), ttl };
    Ok(Step { operation, reply: StepReply::OkOrNull })
}

/// Parses `GETEX`.
pub(super) fn getex(request: &Request<'_>, now: WallTime) -> Result<Step, String> {
    let (mut argument, mut at) = (TtlArgument::default(), 2);
    while let Some(option) = request.arg_if(at) {
        at += argument.accept(&option.to_ascii_lowercase(), request, at)?;
    }
    let reply = StepReply::Before(Projection::Value);
    let ttl = match argument.option {
        None => return Ok(Step::replying(reply)),
        Some(TtlOption::Keep) => return Err(syntax_error()),
        Some(TtlOption::Persist) => Ttl::Clear,
        Some(TtlOption::Expiry(unit)) => unit.positive_ttl(argument.number, now, "getex")?,
    };
    Ok(Step { operation: Operation::Expire { when: TtlCondition::default(), ttl }, reply })
}

/// Parses `EXPIRE`, `PEXPIRE`, `EXPIREAT` and `PEXPIREAT`.
pub(super) fn expire(name: &str, request: &Request<'_>, now: WallTime) -> Result<Step, String> {
    let [mut nx, mut xx, mut gt, mut lt] = [false; 4];
    for option in (3..request.len()).map(|at| request.arg(at)) {
        match &option.to_ascii_lowercase()[..] {
            b"nx" => nx = true,
            b"xx" => xx = true,
            b"gt" => gt = true,
            b"lt" => lt = true,
            _ => return Err(format!("ERR Unsupported option {}", option[..option.len().min(64)].escape_ascii())),
        }
    }
    if nx && (xx || gt || lt) {
        return Err("ERR NX and XX, GT or LT options at the same time are not compatible".to_owned());
    }
    if gt && lt {
        return Err("ERR GT and LT options at the same time are not compatible".to_owned());
    }
    let when = TtlCondition { has_ttl: (nx || xx).then_some(xx), is_longer: (gt || lt).then_some(gt) };
    let unit = ExpiryUnit { in_millis: name.starts_with('p'), is_absolute: name.ends_with("at") };
    let ttl = unit.ttl(integer(request.arg(2))?, now, name)?;
    Ok(Step { operation: Operation::Expire { when, ttl }, reply: StepReply::Flag })
}

/// Returns the step of `PERSIST`.
pub(super) fn persist() -> Step {
    Step { operation: Operation::Expire { when: TtlCondition::default(), ttl: Ttl::Clear }, reply: StepReply::Flag }
}

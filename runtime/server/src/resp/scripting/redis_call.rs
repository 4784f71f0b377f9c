//! `redis.call`: executes one command of a script on its view of the key, with the same steps as `MULTI`.

use std::sync::Arc;

use bytes::{Buf, BytesMut};
use mlua::LuaString;
use quorate_core::types::key_view::KeyView;
use quorate_core::types::time::ClockStatus;
use redis_protocol::resp2::decode::decode;
use redis_protocol::resp2::types::OwnedFrame;

use crate::resp::commands;
use crate::resp::decode::{Bounds, Decoder, Progress, Request};
use crate::resp::endpoint::SessionLimits;
use crate::resp::exchange::Access;
use crate::resp::output::Output;
use crate::resp::reply::{Protocol, Writer};
use crate::resp::script::{ScriptCall, ScriptMode};
use crate::resp::step::{Step, write_result};
use crate::resp::unsupported::Unsupported;
use crate::view::describe_clock_problem;

const OTHER_KEY: &str = "a script may use only the one key that is passed to it in KEYS";
const NOT_A_STEP: &str = "a script may use only string and TTL commands";
pub(super) const TOO_LARGE: &str = "ERR a command of the script, or its reply, is too large";
const REPLY_BYTES_MAX: usize = 8 << 20;

/// The state on which the commands of one execution work.
#[derive(Debug)]
pub(super) struct CallState {
    pub(super) call: Arc<ScriptCall>,
    pub(super) view: KeyView,
    pub(super) clock: ClockStatus,
    pub(super) has_read_ttl: bool,
}

/// The reason why a script is aborted.
#[derive(Debug)]
pub(super) struct Refusal {
    pub(super) error: String,
    /// The command to count as refused, and the reason.
    pub(super) command: Option<(&'static str, &'static str)>,
}

impl Refusal {
    pub(super) fn new(error: impl Into<String>) -> Self {
        Self { error: error.into(), command: None }
    }

    fn of_command(name: &'static str, reason: &'static str) -> Self {
        Self { error: format!("ERR '{name}' was refused: {reason}"), command: Some((name, reason)) }
    }
}

/// Returns the command's reply, which may be an error. `arguments` is not empty.
pub(super) fn execute(state: &mut CallState, arguments: &[LuaString]) -> Result<OwnedFrame, Refusal> {
    let (frame_bytes_max, args_max) = (SessionLimits::PLAIN_BYTES_MAX, SessionLimits::PLAIN_ARGS_MAX);
    if arguments.iter().map(|argument| argument.as_bytes().len()).sum::<usize>() > frame_bytes_max {
        return Err(Refusal::new(TOO_LARGE));
    }
    let (mut frame, mut decoder, mut output) = (BytesMut::new(), Decoder::default(), Output::default());
    let mut writer = Writer::new(&mut frame, Protocol::Resp2);
    writer.array(arguments.len());
    arguments.iter().for_each(|argument| writer.bulk(&argument.as_bytes()));
    let Ok(Progress::Complete { .. }) = decoder.step(&frame, Bounds { frame_bytes_max, args_max, skip_bytes_max: 0 })
    else {
        return Err(Refusal::new(TOO_LARGE));
    };
    if let Some(error) = apply(state, &decoder.request(&frame), &mut output)? {
        return Ok(OwnedFrame::Error(error));
    }
    if output.len() > REPLY_BYTES_MAX {
        return Err(Refusal::new(TOO_LARGE));
    }
    let decoded = decode(&output.copy_to_bytes(output.len())).ok().flatten();
    Ok(decoded.expect("a step writes one complete reply").0)
}

/// Applies the request and writes its reply, or returns the error for an invalid one.
fn apply(
    CallState { call, view, clock, has_read_ttl }: &mut CallState,
    request: &Request<'_>,
    output: &mut Output,
) -> Result<Option<String>, Refusal> {
    let command = commands::lookup(request.arg(0)).ok_or_else(|| {
        let Unsupported { name, reason, error } = Unsupported::new(request.arg(0));
        Refusal { error, command: Some((name, reason)) }
    })?;
    if !command.accepts_arg_count(request.len()) {
        return Ok(Some("ERR Wrong number of args calling Redis command from script".to_owned()));
    }
    let is_own = |position: usize| call.key.as_ref().is_some_and(|key| key.bytes() == request.arg(position));
    if !command.key_positions(request).all(is_own) {
        return Err(Refusal::of_command(command.name, OTHER_KEY));
    }
    if call.mode == ScriptMode::ReadOnly && command.action.access().is_some_and(|access| access != Access::Read) {
        return Ok(Some("ERR Write commands are not allowed from read-only scripts.".to_owned()));
    }
    let step = match commands::parse_step(command.name, request, view.now()) {
        Ok(Some(step)) => step,
        Ok(None) => return Err(Refusal::of_command(command.name, NOT_A_STEP)),
        Err(error) => return Ok(Some(error)),
    };

    check_clock(&step, *clock)?;
    *has_read_ttl |= step.shows_ttl();
    write_result(&step.reply, view.apply(&step.operation), Protocol::Resp2, output);
    Ok(None)
}

/// Refuses a step that needs the time while the clock is not trusted. The view's time is then only an estimate, which is not
/// good enough to be stored or to delete a value.
pub(super) fn check_clock(step: &Step, clock: ClockStatus) -> Result<(), Refusal> {
    let ahead_micros = match clock {
        ClockStatus::Trusted => return Ok(()),
        ClockStatus::Unconfirmed => None,
        ClockStatus::Wrong { ahead_micros } => Some(ahead_micros),
    };
    match step.uses_absolute_time() {
        true => Err(Refusal::new(format!("TRYAGAIN {}, use another node", describe_clock_problem(ahead_micros)))),
        false => Ok(()),
    }
}

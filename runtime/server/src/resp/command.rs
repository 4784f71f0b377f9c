//! The definition of a command: one row of the command table.

use super::decode::Request;
use super::exchange::{Access, CallContext, Exchange};
use quorate_core::types::chain_update::parse_integer;

/// Executes a command and writes its reply, immediately or once the earlier replies have been written.
pub(super) type Handler = fn(&mut Exchange, &mut CallContext<'_>, &Request<'_>);
/// Executes a command on keys, or returns the error line for an invalid request.
pub(super) type KeyHandler = fn(&mut Exchange, &mut CallContext<'_>, &Request<'_>) -> Result<(), String>;

/// A command's handler and its class, which determines the checks that run before it.
#[derive(Clone, Copy, Debug)]
pub(super) enum Action {
    /// Reads keys.
    Read(KeyHandler),
    /// Writes keys.
    Write(KeyHandler),
    /// Reads keys, then writes them.
    ReadThenWrite(KeyHandler),
    /// Runs a script, whose third argument is the number of its keys.
    Script(Access, KeyHandler),
    /// Replies immediately.
    Immediate(Handler),
    /// Like `Immediate`, but needs the admin right.
    Admin(Handler),
    /// Changes the connection's state, and so waits until all earlier requests are answered.
    Connection(Handler),
    /// Like `Connection`, but also allowed before authentication.
    Handshake(Handler),
}

impl Action {
    /// Returns how the command accesses its keys, if it has any.
    pub(super) fn access(&self) -> Option<Access> {
        match self {
            Self::Read(_) => Some(Access::Read),
            Self::Write(_) => Some(Access::Write),
            Self::ReadThenWrite(_) => Some(Access::ReadThenWrite),
            Self::Script(access, _) => Some(*access),
            Self::Immediate(_) | Self::Admin(_) | Self::Connection(_) | Self::Handshake(_) => None,
        }
    }
}

/// One row of the command table.
#[derive(Debug)]
pub(super) struct Command {
    /// The name, in lower case.
    pub(super) name: &'static str,
    /// Number of arguments including the name, as in Redis: exact if positive, and a minimum if negative.
    pub(super) arity: i32,
    pub(super) action: Action,
    /// Positions of the first and last key (negative counts from the end) and the step between keys; all zero if there
    /// are no keys, or if they vary.
    pub(super) keys: [i32; 3],
    pub(super) group: &'static str,
    pub(super) summary: &'static str,
}

impl Command {
    /// Returns how `request` accesses its keys, if it has any.
    pub(super) fn access(&self, request: &Request<'_>) -> Option<Access> {
        let has_keepttl = || (3..request.len()).any(|at| request.arg(at).eq_ignore_ascii_case(b"keepttl"));
        match self.action.access() {
            // `KEEPTTL` must first read the old value's TTL.
            Some(Access::Write) if has_keepttl() => Some(Access::ReadThenWrite),
            access => access,
        }
    }

    /// Returns whether the command accepts `args` arguments, including the name.
    pub(super) fn accepts_arg_count(&self, args: usize) -> bool {
        let wanted = self.arity.unsigned_abs() as usize;
        if self.arity < 0 { args >= wanted } else { args == wanted }
    }

    /// Returns the positions of the keys in a request.
    pub(super) fn key_positions(&self, request: &Request<'_>) -> impl Iterator<Item = usize> + use<> {
        let last_arg = request.len() as i32 - 1;
        let [first, last, step] = match self.action {
            Action::Script(..) => {
                let count = request.arg_if(2).and_then(parse_integer).filter(|count| *count < last_arg.into());
                [3, 2 + count.unwrap_or(0).max(0) as i32, 1]
            }
            _ => self.keys,
        };
        let end = if last < 0 { last_arg + 1 + last } else { last.min(last_arg) };
        let positions = if step == 0 { 0..0 } else { first..end + 1 };
        positions.step_by(step.max(1) as usize).map(|position| position as usize)
    }

    /// Returns the flags reported by `COMMAND`.
    pub(super) fn flags(&self) -> &'static [&'static str] {
        match self.action {
            Action::Read(_) => &["readonly", "fast"],
            Action::Write(_) | Action::ReadThenWrite(_) => &["write"],
            Action::Script(Access::Read, _) => &["readonly", "noscript", "movablekeys"],
            Action::Script(..) => &["noscript", "movablekeys"],
            Action::Immediate(_) => &["loading", "stale"],
            Action::Admin(_) => &["admin", "loading", "stale"],
            Action::Connection(_) => &["noscript", "loading", "stale"],
            Action::Handshake(_) => &["noscript", "loading", "stale", "fast", "no_auth"],
        }
    }
}

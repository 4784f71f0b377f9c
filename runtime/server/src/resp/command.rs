//! What a command is: one row of the table in `commands.rs`.

use super::decode::Request;
use super::exchange::{Access, Exchange, Turn};

/// Carries a command out: writes its reply, now or when its turn has come.
pub(super) type Handler = fn(&mut Exchange, &mut Turn<'_>, &Request<'_>);
/// Carries a command over keys out, or says what is wrong with it: an error line.
pub(super) type KeyHandler = fn(&mut Exchange, &mut Turn<'_>, &Request<'_>) -> Result<(), String>;

/// What a command does, and what it is to the checks that come before it.
#[derive(Clone, Copy, Debug)]
pub(super) enum Action {
    /// Reads keys.
    Read(KeyHandler),
    /// Writes keys.
    Write(KeyHandler),
    /// Reads keys, then writes them.
    ReadThenWrite(KeyHandler),
    /// Tells something at once.
    Answer(Handler),
    /// Changes the connection itself: waits until every earlier request is answered.
    Connection(Handler),
    /// Like `Connection`, and allowed before authentication.
    Greeting(Handler),
}

impl Action {
    /// What it does with its keys, if it has any.
    pub(super) fn access(&self) -> Option<Access> {
        match self {
            Self::Read(_) => Some(Access::Read),
            Self::Write(_) => Some(Access::Write),
            Self::ReadThenWrite(_) => Some(Access::ReadThenWrite),
            Self::Answer(_) | Self::Connection(_) | Self::Greeting(_) => None,
        }
    }
}

/// One row of the table.
#[derive(Debug)]
pub(super) struct Command {
    /// In lower case.
    pub(super) name: &'static str,
    /// Arguments, the name included: exactly so many, or at least as many as its negative.
    pub(super) arity: i32,
    pub(super) action: Action,
    /// First key, last key (from the end when negative), step; zeros when there is none.
    pub(super) keys: [i32; 3],
    pub(super) group: &'static str,
    pub(super) summary: &'static str,
}

impl Command {
    /// What a request does with its keys, if it has any.
    pub(super) fn access(&self, request: &Request<'_>) -> Option<Access> {
        let keeps = || (3..request.len()).any(|at| request.arg(at).eq_ignore_ascii_case(b"keepttl"));
        match self.action.access() {
            // How long the old value lasts is read first.
            Some(Access::Write) if keeps() => Some(Access::ReadThenWrite),
            access => access,
        }
    }

    /// Whether so many arguments, the name included, can be right.
    pub(super) fn takes(&self, args: usize) -> bool {
        let wanted = self.arity.unsigned_abs() as usize;
        if self.arity < 0 { args >= wanted } else { args == wanted }
    }

    /// Where the keys stand among so many arguments.
    pub(super) fn key_places(&self, args: usize) -> impl Iterator<Item = usize> + use<> {
        let [first, last, step] = self.keys;
        let end = if last < 0 { args as i32 + last } else { last };
        let places = if step == 0 { 0..0 } else { first..end + 1 };
        places.step_by(step.max(1) as usize).map(|place| place as usize)
    }

    /// The flags of `COMMAND`.
    pub(super) fn flags(&self) -> &'static [&'static str] {
        match self.action {
            Action::Read(_) => &["readonly", "fast"],
            Action::Write(_) | Action::ReadThenWrite(_) => &["write"],
            Action::Answer(_) => &["loading", "stale"],
            Action::Connection(_) => &["noscript", "loading", "stale"],
            Action::Greeting(_) => &["noscript", "loading", "stale", "fast", "no_auth"],
        }
    }
}

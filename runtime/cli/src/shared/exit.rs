//! Exit codes. They are defined in one table, which `quorate help exit-codes` prints and a test checks.

use std::process::ExitCode;

/// The reason why the process exits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Exit {
    Ok,
    /// A property was violated, a history is invalid, a trace gave an unexpected result or a copy is incomplete. For
    /// `get`: the key is missing.
    Violation,
    Usage,
    /// There is no verdict: a budget ran out, or a check was not possible.
    Unknown,
    NothingRun,
    /// The same input produced two different runs.
    Diverged,
    Incompatible,
    Unreachable,
    Bug,
    Io,
    Temporary,
    Permission,
    Interrupted,
    Terminated,
}

impl Exit {
    #[rustfmt::skip]
    pub(crate) const TABLE: [(Exit, u8, &'static str); 14] = [
        (Exit::Ok, 0, "ok"),
        (Exit::Violation, 1, "a property was violated, a history is invalid, a trace gave an unexpected result, or a copy is incomplete; get: no such key"),
        (Exit::Usage, 2, "usage or configuration error, or unreadable input"),
        (Exit::Unknown, 3, "unknown: a time or memory budget ran out before a verdict, or a check was not possible"),
        (Exit::NothingRun, 4, "nothing was selected, so nothing was run"),
        (Exit::Diverged, 5, "nondeterminism: the same input produced two different runs"),
        (Exit::Incompatible, 6, "the trace has an incompatible schema"),
        (Exit::Unreachable, 69, "no node could be reached"),
        (Exit::Bug, 70, "internal error: please report this bug"),
        (Exit::Io, 74, "a file could not be read or written"),
        (Exit::Temporary, 75, "temporary failure: no quorum, a member did not respond, or the outcome of a write is unknown; read before you retry"),
        (Exit::Permission, 77, "access denied: wrong password or missing permission"),
        (Exit::Interrupted, 130, "interrupted (SIGINT); partial results are printed"),
        (Exit::Terminated, 143, "terminated (SIGTERM); partial results are printed"),
    ];

    pub(crate) fn code(self) -> u8 {
        let row = Self::TABLE.iter().find(|(exit, ..)| *exit == self);
        row.expect("every exit variant is in the table").1
    }
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> Self {
        ExitCode::from(exit.code())
    }
}

/// An error with its exit code.
#[derive(Debug)]
pub(crate) struct Failure {
    pub(crate) exit: Exit,
    pub(crate) error: anyhow::Error,
}

/// The result of a command.
pub(crate) type CommandResult = Result<Exit, Failure>;

impl Failure {
    pub(crate) fn usage(message: impl std::fmt::Display) -> Self {
        Failure { exit: Exit::Usage, error: anyhow::anyhow!("{message}") }
    }
}

/// Formats an error with its causes. Skips any cause whose text is already included, since many errors embed their
/// source.
pub(crate) fn error_message(error: &anyhow::Error) -> String {
    let mut message = error.to_string();
    for cause in error.chain().skip(1).map(ToString::to_string).filter(|cause| !cause.is_empty()) {
        if !message.contains(&cause) {
            message = format!("{message}: {cause}");
        }
    }
    message
}

/// Attaches an exit code to an error.
pub(crate) trait OrExit<T> {
    fn or_exit(self, exit: Exit) -> Result<T, Failure>;
}

impl<T, E: Into<anyhow::Error>> OrExit<T> for Result<T, E> {
    fn or_exit(self, exit: Exit) -> Result<T, Failure> {
        self.map_err(|error| Failure { exit, error: error.into() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cause_is_not_repeated_in_message() {
        #[derive(Debug, thiserror::Error)]
        #[error("cannot open d: {source}")]
        struct WithSource {
            source: std::io::Error,
        }
        let io_error = || std::io::Error::other("no space");
        let format_error = |error: anyhow::Error| error_message(&error);
        assert_eq!(format_error(WithSource { source: io_error() }.into()), "cannot open d: no space");
        assert_eq!(format_error(anyhow::Error::new(io_error()).context("cannot open d")), "cannot open d: no space");
    }

    #[test]
    fn exit_codes_are_unique_and_ascending() {
        for (at, (exit, code, description)) in Exit::TABLE.iter().enumerate() {
            assert_eq!(exit.code(), *code);
            assert!(!description.is_empty());
            assert!(
                Exit::TABLE[..at].iter().all(|(_, earlier, _)| earlier < code),
                "exit codes are in ascending order"
            );
        }
    }
}

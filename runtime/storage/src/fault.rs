//! What can go wrong below the log, and a fence around the library that it comes from.
//!
//! A kennel: whatever the animal does in there, errors, panics, poisoned locks, comes out as a [`Fault`], and the node
//! goes on. Whoever ends the process at a panic asks [`is_fenced`] first.

use std::cell::Cell;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};

use crate::disk::is_passing;

/// What a fault of the tree means for those above it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FaultKind {
    /// Space, files or memory are used up: nothing was changed, and it works again when there are some.
    Passing,
    /// What was read is not what was written, or is not there.
    Damaged,
    /// It may not be touched: whoever set permissions or mounts can say why.
    Refused,
}

/// One thing that the tree could not do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fault {
    /// What it means.
    pub kind: FaultKind,
    /// What the system or the library said.
    pub reason: String,
}

impl Fault {
    /// What was read is not what was written.
    pub(super) fn damaged(reason: impl Into<String>) -> Self {
        Self { kind: FaultKind::Damaged, reason: reason.into() }
    }
}

impl std::fmt::Display for Fault {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.reason)
    }
}
impl std::error::Error for Fault {}

impl From<io::Error> for Fault {
    fn from(error: io::Error) -> Self {
        let kind = match error.kind() {
            _ if is_passing(&error) => FaultKind::Passing,
            io::ErrorKind::PermissionDenied | io::ErrorKind::ReadOnlyFilesystem => FaultKind::Refused,
            // Also what a bad sector says, and what comes of lengths and places that were read from a damaged file.
            _ => FaultKind::Damaged,
        };
        Self { kind, reason: error.to_string() }
    }
}

impl From<lsm_tree::Error> for Fault {
    fn from(error: lsm_tree::Error) -> Self {
        use lsm_tree::Error;
        let reason = match error {
            Error::Io(error) => return error.into(),
            Error::ChecksumMismatch { .. } => "a checksum does not fit".to_owned(),
            Error::Unrecoverable => "the tree's files do not belong together, or some are missing".to_owned(),
            other => format!("it holds what was never written ({other:?})"),
        };
        Self { kind: FaultKind::Damaged, reason }
    }
}

thread_local! {
    static FENCED: Cell<bool> = const { Cell::new(false) };
}

/// Whether this thread is inside [`fenced`]: a panic there ends a call, not the process.
pub fn is_fenced() -> bool {
    FENCED.get()
}

/// Calls the library. A panic in there is damage that it did not expect.
pub(super) fn fenced<T>(call: impl FnOnce() -> lsm_tree::Result<T>) -> Result<T, Fault> {
    let before = FENCED.replace(true);
    // What the library was about when it gave up is not looked at again without another fence around it.
    let ended = catch_unwind(AssertUnwindSafe(call));
    FENCED.set(before);
    match ended {
        Ok(result) => result.map_err(Fault::from),
        Err(panic) => {
            let words = panic.downcast_ref::<String>().cloned();
            let words = words.or_else(|| panic.downcast_ref::<&str>().map(|words| (*words).to_owned()));
            let reason = format!("the tree's library gave up: {}", words.unwrap_or_default());
            Err(Fault { kind: FaultKind::Damaged, reason })
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_and_panics_of_the_library_say_what_they_mean() {
        let of = |number| lsm_tree::Error::Io(io::Error::from_raw_os_error(number));
        // No space, quota, file too large, too many open files; no such file, input/output error; no permission, read-only.
        for (number, kind) in [
            (28, FaultKind::Passing),
            (122, FaultKind::Passing),
            (27, FaultKind::Passing),
            (24, FaultKind::Passing),
            (2, FaultKind::Damaged),
            (5, FaultKind::Damaged),
            (13, FaultKind::Refused),
            (30, FaultKind::Refused),
        ] {
            assert_eq!(fenced::<()>(|| Err(of(number))).unwrap_err().kind, kind, "{number}");
        }
        let fault = fenced::<()>(|| panic!("table {} should exist", 7)).unwrap_err();
        assert_eq!(fault.kind, FaultKind::Damaged);
        assert_eq!(fault.reason, "the tree's library gave up: table 7 should exist");
        assert!(!is_fenced());
    }
}

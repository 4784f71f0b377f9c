//! Classifies the errors of the LSM library and contains its panics.
//!
//! Errors, panics and poisoned locks in the library are all converted into a [`Fault`], and the node keeps running. A
//! panic hook that aborts the process must check [`is_catching_panics`] first.

use std::cell::Cell;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};

use crate::log::disk::is_transient;

/// The class of a tree fault, which determines how the store reacts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FaultKind {
    /// Disk space, file descriptors or memory are exhausted. Nothing was changed, and a retry can succeed later.
    Passing,
    /// Data is corrupt or missing.
    Damaged,
    /// Access was denied by file permissions or a read-only mount.
    Refused,
}

/// A failed tree operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fault {
    /// The class of the fault.
    pub kind: FaultKind,
    /// The error message of the operating system or the library.
    pub reason: String,
}

impl Fault {
    /// Creates a fault that reports corrupt data.
    pub(crate) fn damaged(reason: impl Into<String>) -> Self {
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
            _ if is_transient(&error) => FaultKind::Passing,
            io::ErrorKind::PermissionDenied | io::ErrorKind::ReadOnlyFilesystem => FaultKind::Refused,
            // This includes bad sectors, and errors caused by lengths or offsets read from a corrupt file.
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
            Error::ChecksumMismatch { .. } => "checksum mismatch".to_owned(),
            Error::Unrecoverable => "the tree's files are inconsistent, or some are missing".to_owned(),
            other => format!("invalid data ({other:?})"),
        };
        Self { kind: FaultKind::Damaged, reason }
    }
}

thread_local! {
    static CATCHING_PANICS: Cell<bool> = const { Cell::new(false) };
}

/// Returns whether this thread is inside `catch_faults`, where a panic fails only the call and not the process.
pub fn is_catching_panics() -> bool {
    CATCHING_PANICS.get()
}

/// Calls the library, and converts its errors and panics into a `Fault`. A panic is treated as corruption that the
/// library did not expect.
pub(crate) fn catch_faults<T>(call: impl FnOnce() -> lsm_tree::Result<T>) -> Result<T, Fault> {
    let before = CATCHING_PANICS.replace(true);
    // State left inconsistent by the panic is only ever accessed again through this function.
    let outcome = catch_unwind(AssertUnwindSafe(call));
    CATCHING_PANICS.set(before);
    match outcome {
        Ok(result) => result.map_err(Fault::from),
        Err(panic) => {
            let message = panic.downcast_ref::<String>().cloned();
            let message = message.or_else(|| panic.downcast_ref::<&str>().map(|message| (*message).to_owned()));
            let reason = format!("the LSM library panicked: {}", message.unwrap_or_default());
            Err(Fault { kind: FaultKind::Damaged, reason })
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn library_errors_and_panics_are_classified() {
        let os_error = |number| lsm_tree::Error::Io(io::Error::from_raw_os_error(number));
        // ENOSPC, EDQUOT, EFBIG, EMFILE; ENOENT, EIO; EACCES, EROFS.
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
            assert_eq!(catch_faults::<()>(|| Err(os_error(number))).unwrap_err().kind, kind, "{number}");
        }
        let fault = catch_faults::<()>(|| panic!("table {} should exist", 7)).unwrap_err();
        assert_eq!(fault.kind, FaultKind::Damaged);
        assert_eq!(fault.reason, "the LSM library panicked: table 7 should exist");
        assert!(!is_catching_panics());
    }
}

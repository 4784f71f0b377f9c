//! The commit of this build, which the binary passes in at its start.
//!
//! It is not compiled into this crate, because every commit would then compile the commands again.

use std::sync::OnceLock;

static COMMIT: OnceLock<&'static str> = OnceLock::new();

/// Sets the commit that the commands and the server report. The first call decides.
pub(crate) fn set_commit(commit: &'static str) {
    COMMIT.get_or_init(|| commit);
    #[cfg(feature = "store")]
    quorate_server::internal::set_commit(commit);
}

/// Returns the commit of this build, or `unknown`.
pub(crate) fn commit() -> &'static str {
    COMMIT.get().unwrap_or(&"unknown")
}

/// Returns the abbreviated commit hash.
pub(crate) fn short_commit() -> &'static str {
    let commit = commit();
    commit.get(..7).unwrap_or(commit)
}

//! The commit that the status and the metrics report.
//!
//! The `quorate` binary passes in its own, so that a commit does not compile this crate again. A program that embeds
//! the server reports the one that the build script has found.

use std::sync::OnceLock;

static COMMIT: OnceLock<&'static str> = OnceLock::new();

/// Sets the commit of this program. The first call decides.
pub fn set_commit(commit: &'static str) {
    COMMIT.get_or_init(|| commit);
}

/// Returns the commit of this program, or `unknown`.
pub(crate) fn commit() -> &'static str {
    COMMIT.get().unwrap_or(&env!("QUORATE_COMMIT"))
}

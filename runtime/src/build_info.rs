//! The commit of this build, as set by the build script.

/// The commit of this build, or `unknown`.
pub(crate) const COMMIT: &str = env!("QUORATE_COMMIT");

/// Returns the abbreviated commit hash.
pub(crate) fn short_commit() -> &'static str {
    COMMIT.get(..7).unwrap_or(COMMIT)
}

//! The commit of this build, as set by the build script.

/// The commit this was built from, or `unknown`.
pub(crate) const COMMIT: &str = env!("QUORATE_COMMIT");

/// The commit as headlines show it.
pub(crate) fn short_commit() -> &'static str {
    COMMIT.get(..7).unwrap_or(COMMIT)
}

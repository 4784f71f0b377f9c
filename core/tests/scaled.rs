//! Selects the size of randomized tests. The files of this name in other crates are symbolic links to this one.

/// Returns `small` in `cargo test`, and `full` if `QUORATE_FULL_TESTS` is set, as it is in `.ci/run`.
pub(crate) fn scaled<T>(small: T, full: T) -> T {
    if std::env::var_os("QUORATE_FULL_TESTS").is_some() { full } else { small }
}

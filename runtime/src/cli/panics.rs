//! Panic hook for simulated runs.
//!
//! The simulator catches panics and counts them as property violations, but cannot see their source location. This hook
//! records the location so that it can be reported.

use std::cell::Cell;
use std::panic;

thread_local! {
    static LAST_LOCATION: Cell<Option<String>> = const { Cell::new(None) };
}

/// Installs a panic hook that prints nothing and stores the location for [`take_location`].
pub(crate) fn install_quiet_hook() {
    panic::set_hook(Box::new(|panic| {
        let location = panic.location().map(|location| format!("{}:{}", location.file(), location.line()));
        LAST_LOCATION.set(location);
    }));
}

/// Returns and clears the source location of this thread's last panic.
pub(crate) fn take_location() -> Option<String> {
    LAST_LOCATION.take()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn panic_location_is_returned_once() {
        let previous = panic::take_hook();
        install_quiet_hook();
        let _ = panic::catch_unwind(|| panic!("deliberate panic"));
        panic::set_hook(previous);
        assert!(take_location().is_some_and(|location| location.contains("panics.rs:")));
        assert_eq!(take_location(), None);
    }
}

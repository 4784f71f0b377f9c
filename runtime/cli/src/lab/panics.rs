//! Panic hook for simulated runs.
//!
//! The simulator catches panics and counts them as property violations, but cannot see their source location. This hook
//! records the location so that it can be reported.

use std::cell::Cell;
use std::panic::{self, AssertUnwindSafe};
use std::sync::{Mutex, PoisonError};

use crate::shared::exit::{CommandResult, Exit, Failure};

/// The location and message of the last panic on any thread.
static LAST_PANIC: Mutex<String> = Mutex::new(String::new());

thread_local! {
    static LAST_LOCATION: Cell<Option<String>> = const { Cell::new(None) };
}

/// Runs a command with the quiet hook. A panic outside a simulated run becomes an internal error.
pub(crate) fn with_quiet_hook(command: impl FnOnce() -> CommandResult) -> CommandResult {
    install_quiet_hook();
    panic::catch_unwind(AssertUnwindSafe(command)).unwrap_or_else(|_| {
        let panic = LAST_PANIC.lock().unwrap_or_else(PoisonError::into_inner);
        Err(Failure { exit: Exit::Bug, error: anyhow::anyhow!("please report this bug: {panic}") })
    })
}

/// Installs a panic hook that prints nothing and stores the location for [`take_location`].
fn install_quiet_hook() {
    panic::set_hook(Box::new(|panic| {
        let location = panic.location().map(|location| format!("{}:{}", location.file(), location.line()));
        LAST_LOCATION.set(location);
        *LAST_PANIC.lock().unwrap_or_else(PoisonError::into_inner) = panic.to_string();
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
    fn uncaught_panic_is_reported_and_its_location_is_returned_once() {
        let previous = panic::take_hook();
        let failure = with_quiet_hook(|| panic!("deliberate panic")).unwrap_err();
        panic::set_hook(previous);
        assert_eq!(failure.exit, Exit::Bug);
        assert!(failure.error.to_string().contains("panicked at"));
        assert!(take_location().is_some_and(|location| location.contains("panics.rs:")));
        assert_eq!(take_location(), None);
    }
}

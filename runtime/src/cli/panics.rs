//! Panic hook for simulated runs.
//!
//! The simulator catches panics and counts them as property violations, but cannot see their source location. This hook
//! records the location so that it can be reported.

use std::cell::Cell;
use std::panic;

thread_local! {
    static PLACE: Cell<Option<String>> = const { Cell::new(None) };
}

/// Installs a panic hook that prints nothing and stores the location for [`take_location`].
pub(crate) fn quiet() {
    panic::set_hook(Box::new(|panic| {
        let place = panic.location().map(|place| format!("{}:{}", place.file(), place.line()));
        PLACE.set(place);
    }));
}

/// Returns and clears the source location of this thread's last panic.
pub(crate) fn place() -> Option<String> {
    PLACE.take()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_place_of_a_panic_is_kept_once() {
        let previous = panic::take_hook();
        quiet();
        let _ = panic::catch_unwind(|| panic!("deliberate panic"));
        panic::set_hook(previous);
        assert!(place().is_some_and(|place| place.contains("panics.rs:")));
        assert_eq!(place(), None);
    }
}

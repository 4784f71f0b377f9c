//! Captures the first panic of a run. Tokio catches that of a spawned task, so only a panic hook sees them all.
//!
//! The hook is installed once per process, and passes the panics of all other threads to the previous one.

use std::cell::{Cell, RefCell};
use std::panic::{self, AssertUnwindSafe};
use std::sync::Once;

#[derive(Clone, Debug)]
pub(crate) struct Panic {
    pub(crate) location: String,
    pub(crate) message: String,
}

thread_local! {
    static IS_CAPTURING: Cell<bool> = const { Cell::new(false) };
    static IS_PRINTING: Cell<bool> = const { Cell::new(false) };
    static FIRST: RefCell<Option<Panic>> = const { RefCell::new(None) };
}

/// Runs `work`, and returns the first panic on this thread instead of its result, even if something has caught that.
/// If `is_printing`, that panic is also printed as usual, with its backtrace.
pub(crate) fn capture<T>(is_printing: bool, work: impl FnOnce() -> T) -> Result<T, Panic> {
    static HOOK: Once = Once::new();
    HOOK.call_once(install_hook);

    IS_CAPTURING.set(true);
    IS_PRINTING.set(is_printing);
    let result = panic::catch_unwind(AssertUnwindSafe(work));
    IS_CAPTURING.set(false);

    // `resume_unwind` calls no hook, and the application may have replaced this one.
    let unseen = |_| Panic { location: "an unknown place".to_owned(), message: "no message was captured".to_owned() };
    FIRST.take().map_or_else(|| result.map_err(unseen), Err)
}

pub(crate) fn has_panicked() -> bool {
    FIRST.with_borrow(Option::is_some)
}

fn install_hook() {
    let previous = panic::take_hook();
    panic::set_hook(Box::new(move |info| {
        if !IS_CAPTURING.get() {
            return previous(info);
        }
        if !has_panicked() {
            let literal = info.payload().downcast_ref::<&str>().map(|text| (*text).to_owned());
            let message = literal.or_else(|| info.payload().downcast_ref::<String>().cloned()).unwrap_or_default();
            FIRST.set(Some(Panic { location: info.location().map_or_default(ToString::to_string), message }));
            if IS_PRINTING.get() {
                previous(info);
            }
        }
    }));
}

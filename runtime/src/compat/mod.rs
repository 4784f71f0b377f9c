//! The public paths of earlier releases, re-exported from the crates that define the items now.
//!
//! The lists are explicit so that new items do not appear under old paths. When an item is renamed, write `New as Old`
//! here. `tests/released_api` checks that no released path is missing.

#[cfg(feature = "store")]
mod store;

#[cfg(feature = "store")]
pub use store::*;

pub mod bad_ends {
    pub use quorate_console::failure_counts::{
        FailureCounts as BadEnds, FailureKind as BadEnd, SIBLINGS_MANY, SLOW_MICROS,
    };
}

pub mod readable {
    pub use quorate_console::format::{format_duration as show, format_elapsed as lasted, grouped, size};
}

pub mod side_channel {
    pub use quorate_console::stderr::{READER_TIMEOUT as READER_PATIENCE, SideChannel, WAITING_BYTES_MAX, stderr};
}

//! Pacing: limits the work on a large backlog to `Config::refill_share` of the collector's time, as long as GC keeps up.
//!
//! A pause is proportional to the work before it, so GC slows down as its participants get busier. Once it lags by more
//! than a pass it no longer pauses, because the tombstones would grow without bound.

use crate::io::message::gc::Page;
use crate::state::context::Context;
use crate::types::time::{Duration, Instant};

/// Tombstones per storage operation. Client writes wait behind each one.
pub(super) const STEPS_PER_OPERATION: usize = 128;
/// Bytes of index rows per scan, whose tombstones are all read at once.
const SHARED_SCAN_BYTES: u32 = 8 << 10;
const UNPACED_SCAN_BYTES: u32 = 32 << 10;
/// Bytes per page, which is one message and costs a round trip.
const PAGE_BYTES_MAX: u32 = 256 << 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Pace {
    Shared,
    Full,
}

impl Pace {
    pub(super) fn scan_bytes(self, cx: &Context<'_>) -> u32 {
        cx.shared.config.hint_window_bytes.min(if self == Self::Shared {
            SHARED_SCAN_BYTES
        } else {
            UNPACED_SCAN_BYTES
        })
    }

    /// Returns when to continue after work that has taken from `started_at` until now.
    pub(super) fn end_of_pause(self, cx: &Context<'_>, started_at: Instant) -> Instant {
        let pause = match self {
            Self::Shared => cx.shared.config.background_pause(cx.instant().since(started_at)),
            Self::Full => Duration::ZERO,
        };
        // Cap the pause: a stalled disk has already been idle.
        cx.instant() + pause.min(cx.shared.config.resend_interval)
    }
}

pub(super) fn page_bytes(cx: &Context<'_>) -> usize {
    cx.shared.config.hint_window_bytes.min(PAGE_BYTES_MAX) as usize
}

pub(super) fn bytes_of(page: &Page) -> usize {
    page.iter().map(|(key, record)| key.bytes().len() + record.len()).sum()
}

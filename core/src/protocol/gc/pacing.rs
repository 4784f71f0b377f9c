//! Pacing: limits the work on a large backlog to `Config::refill_share` of the collector's time, as long as GC keeps up.
//!
//! A pause is proportional to the work before it, so GC slows down as its participants get busier. Once it lags by more
//! than a pass it no longer pauses, because the tombstones would grow without bound.

use crate::io::message::gc::Page;
use crate::state::context::Context;
use crate::types::limits::Limit;
use crate::types::time::{Duration, Instant};

/// Bytes of index rows per scan, while GC leaves time for clients.
const SHARED_SCAN_BYTES: u32 = 8 << 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Pace {
    Shared,
    Full,
}

impl Pace {
    pub(super) fn scan_bytes(self, cx: &Context<'_>, is_continued: bool) -> u32 {
        let bytes = cx
            .shared
            .config
            .hint_window_bytes
            .min(cx.shared.config.limits.chunk_bytes(Limit::GcScanBytes, is_continued));
        if self == Self::Shared { bytes.min(SHARED_SCAN_BYTES) } else { bytes }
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

pub(super) fn fits_page(cx: &Context<'_>, bytes: usize) -> bool {
    bytes <= cx.shared.config.hint_window_bytes as usize
        && !cx.shared.config.limits.is_exceeded(Limit::GcPageBytes, bytes)
}

pub(super) fn bytes_of(page: &Page) -> usize {
    page.iter().map(|(key, record)| key.bytes().len() + record.len()).sum()
}

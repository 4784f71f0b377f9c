//! Pacing: limits the work on a large backlog to `Config::refill_share` of the collector's time.
//!
//! A pause is proportional to the time that the last page took, so GC slows down as its participants get busier.

use crate::state::context::Context;
use crate::types::time::Instant;

/// Bytes of index rows per page, which is one message. Client writes wait behind each page.
const SHARED_PAGE_BYTES: u32 = 2 << 10;
const UNPACED_PAGE_BYTES: u32 = 32 << 10;

/// Returns the bytes of index rows per page.
pub(super) fn page_bytes(cx: &Context<'_>) -> u32 {
    let config = &cx.shared.config;
    config.hint_window_bytes.min(if config.refill_share < 100 { SHARED_PAGE_BYTES } else { UNPACED_PAGE_BYTES })
}

/// Returns when to continue after a page that has taken from `started_at` until now.
pub(super) fn end_of_pause(cx: &Context<'_>, started_at: Instant) -> Instant {
    let pause = cx.shared.config.background_pause(cx.instant().since(started_at));
    // Cap the pause: a stalled disk has already been idle.
    cx.instant() + pause.min(cx.shared.config.resend_interval)
}

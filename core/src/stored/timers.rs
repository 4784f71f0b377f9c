//! The form in which node recordings hold the timers.

use super::mirror::serde_as;
use crate::io::timers::{CoordinatorTimer, Timer, Timers};
use crate::types::id::RequestId;
use crate::types::time::Instant;
use alloc::collections::{BTreeMap, BTreeSet};
use serde::{Deserialize, Serialize};

/// Twice the highest `in_flight_max`, which leaves room for the requests that linger.
const SLOT_MAX: u32 = 1 << 21;

/// Only the first field is read. The others follow from it, and keep their place in the positional format.
#[derive(Default, Serialize, Deserialize)]
#[serde(rename = "Timers")]
struct StoredTimers {
    by_deadline: BTreeSet<(Instant, Timer)>,
    singles: [[Option<Instant>; 3]; 12],
    requests: BTreeMap<RequestId, Instant>,
}

impl From<Timers> for StoredTimers {
    fn from(timers: Timers) -> Self {
        Self { by_deadline: timers.pending(), ..Self::default() }
    }
}

impl From<StoredTimers> for Timers {
    fn from(stored: StoredTimers) -> Self {
        let mut timers = Self::default();
        for (at, timer) in stored.by_deadline {
            // A damaged recording must not exhaust the memory. No request has such a slot.
            if !matches!(timer, Timer::Coordinator(CoordinatorTimer::Request(request)) if request.slot > SLOT_MAX) {
                timers.set(timer, at);
            }
        }
        timers
    }
}

serde_as!(Timers, StoredTimers);

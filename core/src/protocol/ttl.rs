//! TTL expiry: removes expired values in the background, oldest first.
//!
//! Reads check expiry times themselves, so nothing waits for the removal. Expired values must stay for a while, because
//! other nodes' clocks may be behind: a value is removed only when this node's wall clock agrees with a majority and
//! has passed the expiry time by `clock_drift_max`. The key's version remains, as a tombstone.
//!
//! The store maintains an index of values ordered by expiry time. In memory, `NextExpiry` keeps only the earliest time
//! per partition, and is reloaded from that index after a restart.
//!
//! State: the partitions whose index has not been read yet, and the storage operation in flight.

use crate::io::storage_op::{Done, Step, StoreError, StoreOp, StoreOutcome};
use crate::io::timers::ExpiryTimer;
use crate::state::clock_skew::Trust;
use crate::state::context::Context;
use crate::state::merkle::Place;
use crate::storage::store::ends_of;
use crate::types::coverage::{marks, sometimes};
use crate::types::id::{Owner, StoreToken};
use crate::types::row::{RowKind, RowRange};
use crate::types::time::Instant;
use crate::types::version::Hlc;
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// Bytes of index rows processed per storage step: a few hundred values. Other operations wait behind each step.
const PIECE_BYTES: u32 = 4 << 10;

/// The storage operation in flight, and the partitions whose expiry index has not been read yet.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Expiry {
    busy: Option<(StoreToken, Place)>,
    unread: Vec<Place>,
}

impl Expiry {
    /// Creates the state after a restart, when any of these partitions may hold expired values.
    pub(crate) fn recover(places: impl Iterator<Item = Place>) -> Self {
        Self { busy: None, unread: places.collect() }
    }

    pub(crate) fn on_timeout(&mut self, cx: &mut Context<'_>, ExpiryTimer::Look: ExpiryTimer) {
        self.go_on(cx);
    }

    fn go_on(&mut self, cx: &mut Context<'_>) {
        if self.busy.is_some() {
            return;
        }
        if let Some(place) = self.unread.pop() {
            let range = RowRange { kind: RowKind::Expiry, ..RowRange::data(place.0, place.1) };
            // The index is ordered by expiry time, so the first row is enough.
            let token = cx.store(Owner::Expiry, StoreOp::Scan { range, after: None, bytes_max: 1 });
            self.busy = Some((token, place));
            return;
        }
        let Some((place, ends)) = cx.shared.first_ends.first() else { return };
        if cx.trust() != Trust::Trusted {
            sometimes!(cx, "expiry: removal is postponed while the wall clock is untrusted");
            return Self::later(cx);
        }
        let by = Hlc::of_wall(cx.now.wall).earlier_by(cx.shared.config.clock_drift_max);
        if ends > by {
            return cx.shared.first_ends.arm(cx.now, &cx.shared.config, &mut cx.shared.timers);
        }
        // Writes issued from now on record their expiry times again; the outcome reports the earliest remaining one.
        cx.shared.first_ends.forget(place);
        let step = Step::Expire { range: RowRange::data(place.0, place.1), by, bytes_max: PIECE_BYTES };
        let token = cx.store(Owner::Expiry, StoreOp::step(step));
        self.busy = Some((token, place));
    }

    fn later(cx: &mut Context<'_>) {
        let at: Instant = cx.instant() + cx.shared.config.request_timeout;
        cx.shared.timers.set(ExpiryTimer::Look, at);
    }

    pub(crate) fn on_stored(&mut self, cx: &mut Context<'_>, token: StoreToken, outcome: StoreOutcome) {
        let (asked, place) = self.busy.take().expect("each storage operation completes exactly once");
        assert!(asked == token, "only one partition is processed at a time");
        match outcome {
            StoreOutcome::Applied { done, .. } => {
                let Done::Expired { next, .. } = done.first else {
                    unreachable!("an expire step must return an `Expired` result")
                };
                next.into_iter().for_each(|ends| cx.shared.first_ends.note(place, ends));
            }
            StoreOutcome::Scanned { rows, .. } => {
                let ends = rows.first().map(|(name, _)| ends_of(name).unwrap_or(Hlc::ZERO));
                sometimes!(cx, ends.is_some(), "expiry: a partition holds values with a TTL at startup");
                ends.into_iter().for_each(|ends| cx.shared.first_ends.note(place, ends));
            }
            StoreOutcome::Failed { error: StoreError::Corrupt } => {
                // The partition has lost rows. Its expired values keep their space until this node restarts.
            }
            StoreOutcome::Failed { .. } => {
                cx.shared.first_ends.note(place, Hlc::ZERO);
                return Self::later(cx);
            }
            StoreOutcome::Found { .. } => unreachable!("expiry issues no single-row reads"),
        }
        self.go_on(cx);
    }
}

marks! {
    "expiry: a partition holds values with a TTL at startup",
    "expiry: removal is postponed while the wall clock is untrusted",
}

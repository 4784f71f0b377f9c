//! Taking away what has ended.
//!
//! A shopkeeper who clears the shelf by the dates on the cartons, oldest first. Nobody waits for him: whoever reads looks at
//! the date himself. So values may stay a while after they have ended, and must, since the clocks of others may be behind:
//! only when this node's wall, which a majority agrees with, has passed an end by `clock_drift_max` the value goes. The
//! key's version stays, as that of a deletion.
//!
//! Which values end when stands in rows of their own, in that order, which follow the data by themselves
//! ([`crate::store`]). In memory there is one number for each partition, [`crate::first_ends`], which is read from the disk
//! after a restart.
//!
//! State: the partitions that were not read yet, and the one that storage is busy with.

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

/// Bytes of rows that are cleared in one step of the storage, which everybody waits for: some hundred values.
const PIECE_BYTES: u32 = 4 << 10;

/// Which partition storage is busy with, and which were not read yet.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Expiry {
    busy: Option<(StoreToken, Place)>,
    unread: Vec<Place>,
}

impl Expiry {
    /// After a restart: values may have ended in any of these partitions.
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
            // They stand in the order of their ends: one is enough.
            let token = cx.store(Owner::Expiry, StoreOp::Scan { range, after: None, bytes_max: 1 });
            self.busy = Some((token, place));
            return;
        }
        let Some((place, ends)) = cx.shared.first_ends.first() else { return };
        if cx.trust() != Trust::Trusted {
            sometimes!(cx, "expiry: nothing is taken away by a wall that is not trusted");
            return Self::later(cx);
        }
        let by = Hlc::of_wall(cx.now.wall).earlier_by(cx.shared.config.clock_drift_max);
        if ends > by {
            return cx.shared.first_ends.arm(cx.now, &cx.shared.config, &mut cx.shared.timers);
        }
        // What is written from now on counts anew.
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
        let (asked, place) = self.busy.take().expect("storage ends what was asked for, once");
        assert!(asked == token, "one partition at a time");
        match outcome {
            StoreOutcome::Applied { done, .. } => {
                let Done::Expired { next, .. } = done.first else { unreachable!("values were to be taken away") };
                next.into_iter().for_each(|ends| cx.shared.first_ends.note(place, ends));
            }
            StoreOutcome::Scanned { rows, .. } => {
                let ends = rows.first().map(|(name, _)| ends_of(name).unwrap_or(Hlc::ZERO));
                sometimes!(cx, ends.is_some(), "expiry: a partition has values that end when its node starts");
                ends.into_iter().for_each(|ends| cx.shared.first_ends.note(place, ends));
            }
            StoreOutcome::Failed { error: StoreError::Corrupt } => {
                // It has lost something of the partition: what has ended there keeps its room until this node starts again.
            }
            StoreOutcome::Failed { .. } => {
                cx.shared.first_ends.note(place, Hlc::ZERO);
                return Self::later(cx);
            }
            StoreOutcome::Found { .. } => unreachable!("no single row was to be read"),
        }
        self.go_on(cx);
    }
}

marks! {
    "expiry: a partition has values that end when its node starts",
    "expiry: nothing is taken away by a wall that is not trusted",
}

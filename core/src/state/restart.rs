//! What a restarted node may serve while no majority has confirmed its disk; see `protocol/identity/regional.rs`.

use crate::io::storage_op::{DurableState, Lineage};
use crate::state::clock_skew::RegionalClock;
use crate::types::id::LogPosition;
use crate::types::time::Instant;
use serde::{Deserialize, Serialize};

/// The requests that a node serves.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Service {
    /// None: it is starting, joining or fenced.
    #[default]
    None,
    /// Reads at `one` and `local_one`, from its own replicas. Too few members have confirmed its restart.
    LocalReads,
    /// The levels `one`, `local_one` and `local_quorum` of `lww` and `siblings` keys. Only its region has confirmed it.
    Region,
    /// All requests.
    Full,
}

/// A write is followed by two saves, because the position that includes it arrives with a later message of its replica.
const SAVES_PER_WRITE: u8 = 2;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Restart {
    /// `LocalReads` or `Region` until a majority has confirmed this boot, and otherwise `None`. Fencing leaves it, so
    /// that the replies still to be sent keep their scope.
    pub(crate) limited: Service,
    /// The lineage that other regions are shown: the oldest one that has served without a majority's confirmation.
    pub(crate) unconfirmed: Option<Lineage>,
    /// The log position that other regions are shown, until a majority has confirmed this boot.
    pub(crate) unconfirmed_position: Option<LogPosition>,
    /// The nonce of this boot, from which a node that serves only its region derives its actor.
    pub(crate) boot_nonce: u64,
    pub(crate) regional_clock: RegionalClock,
    /// How many more times the peers' log positions are saved. An idle node writes nothing.
    pub(crate) saves_due: u8,
    pub(crate) next_save_at: Instant,
}

impl Restart {
    pub(crate) fn recover(durable: &DurableState) -> Self {
        let unconfirmed = durable.unconfirmed_lineage;
        Self { unconfirmed, unconfirmed_position: unconfirmed.map(|lineage| lineage.since), ..Self::default() }
    }

    /// Notes that this node has coordinated or stored a write.
    pub(crate) fn on_write(&mut self) {
        self.saves_due = SAVES_PER_WRITE;
    }
}

//! Tombstone garbage collection (GC). Its safety depends on neither clocks nor the length of any downtime.
//!
//! Each partition has a *floor*, a timestamp that only rises. Its first replica, the *collector*, runs rounds:
//!
//! 1. **Confirm.** All replicas durably merge a batch of tombstones that are older than the GC delay.
//! 2. **Fence.** A Raft entry starts a new epoch and raises the floor to the batch's newest timestamp. Replicas refuse
//!    messages of earlier epochs.
//! 3. **Purge.** Each replica deletes the rows that still equal the batch's.
//!
//! After the fence no replica holds a value that the batch covers, and three rules keep one from arriving:
//!
//! - An *old value*, one at or below the floor, is sent under an epoch only if it was read from a replica under that
//!   epoch, or by a fallback that hands it off (`coordinator/old_values.rs`, `hints/handoff.rs`).
//! - New versions are above the floor.
//! - A new generation of a replica first deletes the old values that its disk still holds (`screening.rs`).
//!
//! With sloppy quorums, a fallback may hold the only copy of a write, or a value that the batch covers. After the fence
//! every member therefore reports that it holds no hint for the partition, and a second fence precedes the purge.
//!
//! A chain needs no confirmation, because every serving member has all committed updates. Its floor is a sequence
//! number that the head saw committed one GC delay ago. Each member reads tombstones up to the floor as absent and
//! purges them by itself, and a joiner that is behind the floor copies everything (`chain/resume.rs`).
//!
//! | file | contents |
//! |---|---|
//! | census | the number of tombstones in each local partition |
//! | selection | reading batches from the tombstone index |
//! | round | the collector's side of a round |
//! | pacing | the size of pages, and the pauses between them |
//! | lag | how far the passes are behind their schedule |
//! | participant | the side of the other nodes |
//! | screening | the deletion of old values by a new generation of a replica |
//!
//! State: the pass in progress. A crash abandons it. A tombstone that repair brings back is purged in a later pass.

mod census;
mod lag;
mod pacing;
mod participant;
mod round;
mod screening;
mod selection;

use crate::cluster::Change;
use crate::io::message::gc::GcMessage;
use crate::io::storage_op::StoreOutcome;
use crate::protocol::chain::Chain;
use crate::protocol::hints::Hints;
use crate::state::context::{Context, NodeState};
use crate::types::id::{NodeId, PartitionRef, StoreToken};
use crate::types::time::{Duration, Instant};
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use census::Census;
use lag::Lag;
use pacing::Pace;
use participant::Participant;
use round::Rounds;
use screening::Screening;
use selection::Selection;
use serde::{Deserialize, Serialize};

/// Passes over the partitions per GC delay. Each costs a Raft entry if it finds tombstones.
const PASSES_PER_DELAY: u64 = 4;

/// The longest interval between two counts of the tombstones.
const CENSUS_INTERVAL_MAX: Duration = Duration::from_secs(10);

/// The progress of tombstone GC on one node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct GcStatus {
    /// The tombstones in this node's replicas at the last count, including those younger than the GC delay.
    pub tombstones: u64,
    /// The tombstones that this node has purged since it started.
    pub purged: u64,
    /// The members that keep some of those tombstones from being collected, sorted by id.
    pub blocked_by: Vec<NodeId>,
    /// Whether this node is in a round.
    pub is_collecting: bool,
    /// How long the collection of a partition that this node collects has been overdue, at the last count.
    pub lag: Duration,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Gc {
    next_census_at: Instant,
    next_pass_at: Instant,
    census: Census,
    selection: Selection,
    rounds: Rounds,
    participant: Participant,
    screening: Screening,
    lag: Lag,
}

impl Gc {
    pub(crate) fn recover(shared: &NodeState) -> Self {
        Self { screening: Screening::recover(shared), ..Self::default() }
    }

    pub(crate) fn on_delay_changed(&mut self) {
        (self.next_census_at, self.next_pass_at) = (Instant::ZERO, Instant::ZERO);
        self.selection.end_pass();
        self.lag = Lag::default();
    }

    fn is_enabled(shared: &NodeState) -> bool {
        shared.config.gc_delay > Duration::ZERO
    }

    /// Returns when [`Self::on_timeout`] has work.
    pub(crate) fn deadline(&self, shared: &NodeState) -> Option<Instant> {
        let census = Self::is_enabled(shared).then_some(self.next_census_at);
        [census, self.selection.deadline(), self.rounds.deadline(), self.screening.deadline()]
            .into_iter()
            .flatten()
            .min()
    }

    fn pass_interval(shared: &NodeState) -> Duration {
        Duration::from_micros(shared.config.gc_delay.as_micros() / PASSES_PER_DELAY).max(shared.config.resend_interval)
    }

    fn census_interval(&self, shared: &NodeState) -> Duration {
        Self::pass_interval(shared).min(CENSUS_INTERVAL_MAX)
    }

    fn pace(&self, shared: &NodeState) -> Pace {
        let is_behind = self.lag.current > Self::pass_interval(shared);
        if is_behind || shared.config.refill_share == 100 { Pace::Full } else { Pace::Shared }
    }

    /// Does the work that is due. Returns the fence to propose, if any.
    pub(crate) fn on_timeout(&mut self, cx: &mut Context<'_>, is_serving: bool) -> Option<Change> {
        self.screening.on_timeout(cx, is_serving);
        if Self::is_enabled(cx.shared) && cx.instant() >= self.next_census_at {
            self.next_census_at = cx.instant() + self.census_interval(cx.shared);
            if is_serving {
                self.census.begin(cx);
            }
        }
        let fence = self.rounds.on_timeout(cx, is_serving);
        self.continue_pass(cx);
        fence
    }

    /// Selects the next batches once the last round has ended, and starts their round.
    fn continue_pass(&mut self, cx: &mut Context<'_>) {
        if self.rounds.is_idle()
            && let Some(batches) = self.selection.advance(cx, self.pace(cx.shared))
        {
            self.rounds.begin(cx, batches);
        }

        self.rounds.abandoned.drain(..).for_each(|partition| self.lag.on_abandoned(partition));
        if !self.is_collecting() {
            self.lag.on_pass_ended();
        }
    }

    pub(crate) fn on_message(&mut self, cx: &mut Context<'_>, hints: &Hints, from: NodeId, message: GcMessage) {
        match message {
            GcMessage::Request(id, request) => self.participant.on_request(cx, hints, from, id, request),
            GcMessage::Done(id) => self.rounds.on_done(cx, from, id, self.pace(cx.shared)),
        }
    }

    pub(crate) fn on_reconfigured(&mut self, cx: &mut Context<'_>, partitions: &BTreeSet<PartitionRef>) {
        self.screening.on_reconfigured(cx, partitions);
        self.rounds.on_reconfigured(cx);
    }

    pub(crate) fn check_invariants(&self) {
        self.rounds.check_invariants();
        self.participant.check_invariants();
    }

    pub(crate) fn awaits(&self, token: StoreToken) -> bool {
        self.participant.awaits(token)
            || self.selection.awaits(token)
            || self.census.awaits(token)
            || self.screening.awaits(token)
    }

    pub(crate) fn on_stored(
        &mut self,
        cx: &mut Context<'_>,
        (hints, chain): (&Hints, &Chain),
        token: StoreToken,
        outcome: StoreOutcome,
    ) {
        if self.participant.awaits(token) {
            return self.participant.on_stored(cx, hints, token, outcome);
        }
        if self.screening.awaits(token) {
            return self.screening.on_stored(cx, token, outcome);
        }
        if self.selection.awaits(token) {
            if let Err(partition) = self.selection.on_stored(cx, token, outcome, self.pace(cx.shared)) {
                self.lag.on_abandoned(partition);
            }
        } else if self.census.on_stored(cx, outcome) {
            self.on_census(cx, chain);
        }
        self.continue_pass(cx);
    }

    /// Updates the lag after a count of the tombstones, and begins a pass if one is due.
    fn on_census(&mut self, cx: &mut Context<'_>, chain: &Chain) {
        // A pass begins only after a census.
        let period = Self::pass_interval(cx.shared) + self.census_interval(cx.shared);
        let is_own = |partition: &PartitionRef| {
            cx.shared.cluster.is_chain(partition.group) || selection::is_collector(cx.shared, *partition)
        };
        self.lag.on_census(cx.instant(), period, self.census.partitions().filter(is_own));

        if self.is_pass_due(cx) {
            self.next_pass_at = cx.instant() + Self::pass_interval(cx.shared);
            self.rounds.on_new_pass();
            self.selection.begin_pass(cx, chain, cx.shared.config.gc_delay, self.census.partitions());
            let is_unblocked = |partition: &PartitionRef| selection::obstacles(cx.shared, *partition).is_empty();
            self.lag.on_pass_begun(cx.instant(), self.selection.remaining_partitions().filter(is_unblocked));
        }
    }

    fn is_pass_due(&self, cx: &Context<'_>) -> bool {
        Self::is_enabled(cx.shared) && cx.instant() >= self.next_pass_at && !self.is_collecting()
    }

    fn is_collecting(&self) -> bool {
        !self.rounds.is_idle() || !self.selection.is_idle()
    }

    pub(crate) fn status(&self, shared: &NodeState) -> GcStatus {
        let obstacles = self.census.partitions().flat_map(|partition| selection::obstacles(shared, partition));
        let silent = self.rounds.silent_members().filter(|node| shared.cluster.is_member(*node));
        let blocked_by: BTreeSet<NodeId> = obstacles.chain(silent).collect();
        GcStatus {
            tombstones: self.census.total(),
            purged: self.participant.purged(),
            blocked_by: blocked_by.into_iter().collect(),
            is_collecting: self.is_collecting(),
            lag: self.lag.current,
        }
    }
}

//! Data-loss handling: replaces a replica whose disk has lost rows.
//!
//! A copy with missing rows must not be mistaken for a complete one. It is first marked out of sync; its remaining rows
//! then become the starting point of a rebuild.
//!
//! From the moment it is opened, the store rejects access to any row in a lost range. For each affected partition the
//! following steps run in order, each durable before the next:
//!
//! 1. The cluster commits that the local replica is out of sync and starts a new generation ([`ClusterStep::Out`]).
//!    This waits while another replica is unreachable or out of sync, because an incomplete copy is better than none. A
//!    replica that was already out of sync starts a new generation too, since the others may have recorded that it has
//!    all their data. Chain members handle this step themselves.
//! 2. The loss is written off ([`Step::WriteOff`]), which makes the remaining rows readable. They are valid but may be
//!    stale.
//! 3. The other replicas stream the missing data (for a chain partition, all data), and the replica is in sync again.
//!
//! If no other replica exists, access to the lost range fails forever: an error is better than a wrong result.
//!
//! State: the number of the newest loss, and the write-off in flight. The affected partitions are in [`NodeState`],
//! because other protocols need them. After a restart the state is rebuilt from the ranges that the store still reports
//! as lost.
//!
//! Source: riak_kv#679 shows what goes wrong when a node keeps its identity after losing data.

use crate::cluster::{COUNTED_TOGETHER, Change, Home, PartitionChange, Step as ClusterStep};
use crate::io::storage_op::{LostRows, Step, StoreOp, StoreOutcome, WrittenOff};
use crate::io::timers::LossTimer;
use crate::protocol::rebuild;
use crate::state::context::{Context, NodeState, is_durable};
use crate::state::merkle::Place;
use crate::types::chain_update::{row_at, updates};
use crate::types::coverage::{marks, sometimes};
use crate::types::id::{Epoch, Owner, StoreToken};
use crate::types::non_empty::Several;
use alloc::boxed::Box;
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// The progress of data-loss handling on this node.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Losses {
    /// The newest loss that the disk reported when it was opened; `None` once no loss is left.
    newest: Option<u32>,
    busy: Option<(StoreToken, WrittenOff)>,
}

impl Losses {
    /// Determines which partitions the lost ranges affect.
    pub(crate) fn recover(shared: &mut NodeState, lost: &[LostRows]) -> Self {
        if !lost.is_empty() {
            let is_lost = |place: &Place| lost.iter().any(|rows| rows.touch(*place));
            let life = |(group, partition)| {
                let home = shared.cluster.replicas(group, partition).home(shared.me);
                home.map_or(Epoch(0), |home| home.life)
            };
            shared.lost = shared.cluster.places().filter(is_lost).map(|place| (place, life(place))).collect();
        }
        Self { newest: lost.iter().map(|rows| rows.number).max(), busy: None }
    }

    pub(crate) fn has_some(&self) -> bool {
        self.newest.is_some()
    }

    /// Returns the change to propose, if any, that marks damaged replicas out of sync.
    pub(crate) fn on_timeout(&self, cx: &mut Context<'_>, LossTimer::Look: LossTimer, counts: bool) -> Option<Change> {
        self.look_later(cx);
        let steps = cx.shared.lost.iter().filter(|(place, life)| counts && is_better_given_up(cx, **place, **life));
        let out = |(&(group, partition), _): (&Place, &Epoch)| {
            let step = ClusterStep::Out { node: cx.shared.me };
            PartitionChange { group, partition, step }
        };
        let steps: Vec<PartitionChange> = steps.take(COUNTED_TOGETHER).map(out).collect();
        (!steps.is_empty()).then_some(Change::Partitions(steps))
    }

    fn look_later(&self, cx: &mut Context<'_>) {
        if self.has_some() && !cx.shared.timers.is_set(LossTimer::Look) {
            let at = cx.instant() + cx.shared.config.resend_interval;
            cx.shared.timers.set(LossTimer::Look, at);
        }
    }

    /// Returns the next losses that can be written off, if any.
    pub(crate) fn next(&self, cx: &Context<'_>) -> Option<WrittenOff> {
        let up_to = self.newest.filter(|_| self.busy.is_none())?;
        let (lost, me) = (&cx.shared.lost, cx.shared.me);
        let is_over = |(group, partition): Place, life: Epoch| {
            let replicas = cx.shared.cluster.replicas(group, partition);
            let is_new = |home: Home| home.life != life || cx.shared.cluster.is_chain(group);
            replicas.home(me).is_none_or(|home| is_new(home) && replicas.is_filled_later(me))
        };
        let over = lost.iter().filter(|(place, life)| is_over(**place, **life)).map(|(place, _)| *place);
        let partitions: Vec<Place> = over.take(COUNTED_TOGETHER).collect();
        let is_all = partitions.len() == lost.len();
        (is_all || !partitions.is_empty()).then_some(WrittenOff { up_to, partitions, is_all })
    }

    /// Issues a write-off, atomically with the steps in `more`.
    pub(crate) fn write_off(&mut self, cx: &mut Context<'_>, off: WrittenOff, mut more: Vec<Step>) {
        // A damaged chain replica's position no longer shows what it is missing. Delete it to force a full transfer.
        let chains = off.partitions.iter().filter(|place| cx.shared.cluster.is_chain(place.0));
        more.extend(chains.map(|place| Step::Delete { row: row_at(updates(place.0, place.1), 0) }));
        let steps = Several { first: Step::WriteOff(Box::new(off.clone())), more };
        let token = cx.store(Owner::Losses, StoreOp::Apply { steps });
        self.busy = Some((token, off));
    }

    pub(crate) fn on_stored(&mut self, cx: &mut Context<'_>, token: StoreToken, outcome: &StoreOutcome) {
        let (asked, off) = self.busy.take().expect("each storage operation completes exactly once");
        assert!(asked == token, "only one write-off is in flight at a time");
        if !is_durable(outcome) {
            // The disk is failing; the write-off is retried.
            return;
        }
        sometimes!(cx, !off.partitions.is_empty(), "losses: the remains of a damaged replica start a new generation");
        let lost = &mut cx.shared.lost;
        match off.is_all {
            true => (self.newest, *lost) = (None, Default::default()),
            false => lost.retain(|place, _| !off.partitions.contains(place)),
        }
        off.partitions.into_iter().for_each(|place| cx.shared.hashes.read_anew(place));
    }

    pub(crate) fn invariants(&self, shared: &NodeState) {
        assert!(self.has_some() || shared.lost.is_empty(), "damaged partitions imply a recorded loss");
        assert!(!self.has_some() || shared.timers.is_set(LossTimer::Look), "a recorded loss has a timer set");
    }
}

/// Returns whether the other replicas can serve without this copy, and can rebuild it.
fn is_better_given_up(cx: &Context<'_>, (group, partition): Place, life: Epoch) -> bool {
    let (shared, me) = (&cx.shared, cx.shared.me);
    let replicas = shared.cluster.replicas(group, partition);
    let is_there = |home: Home| home.node == me || home.counted && shared.liveness.reachable(home.node);
    !shared.cluster.is_chain(group)
        && replicas.home(me).is_some_and(|home| home.life == life)
        && (replicas.is_filled_later(me) || replicas.old_homes().all(is_there))
        && rebuild::has_sources(shared, group, replicas)
}

marks! {
    "losses: the remains of a damaged replica start a new generation",
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::id::{GroupId, PartitionId};
    use crate::types::row::{RowKind, RowRange};
    use bytes::Bytes;

    #[test]
    fn a_loss_touches_every_partition_between_its_ends_and_no_other() {
        let place = |partition| (GroupId(1), PartitionId(partition));
        let name = |kind, partition| RowRange { kind, group: GroupId(1), partition: PartitionId(partition) };
        let name = |kind, partition| name(kind, partition).row(Bytes::from_static(b"k")).encode();
        let touched = |first, last| {
            let lost = LostRows { number: 0, first, last };
            (2..7).filter(|&partition| lost.touch(place(partition))).collect::<Vec<u16>>()
        };
        assert_eq!(touched(name(RowKind::Data, 3), name(RowKind::Data, 5)), [3, 4, 5]);
        // Rows sort by kind first, so the next kind starts again at the first partition.
        assert_eq!(touched(name(RowKind::Data, 6), name(RowKind::Expiry, 3)), [2, 3, 6]);
        // The whole disk is lost.
        assert_eq!(touched(Bytes::from_static(&[1]), Bytes::from_static(&[0xff])), [2, 3, 4, 5, 6]);
    }
}

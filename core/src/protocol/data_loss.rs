//! Rows that this node's disk has lost, and what becomes of the copies that they belonged to.
//!
//! A book with pages torn out cannot be lent any more, and nobody may take what is left for all there ever was. So it is struck from
//! the catalogue first; then what is left of it becomes the beginning of a new one.
//!
//! The disk refuses whatever may have stood where it has lost something, from the moment at which it is opened. For each partition
//! concerned, one after the other, and each step durable before the next:
//!
//! 1. The cluster decides that the copy here does not count and begins another life ([`ClusterStep::Out`]). Not while another home is
//!    away or lacks something itself: a copy with holes is better than none. One that did not count begins anew all the same, since
//!    the others may remember that it has all they hold. Members of a chain see to that themselves.
//! 2. The loss is written off ([`Step::WriteOff`]): what is left can be read. It is true, and may be old.
//! 3. The others bring what is missing ([`crate::refill`]), or all there is where the partition is a chain's, and the copy counts again.
//!
//! Where nobody else has a copy, the loss stays and is refused for ever: no answer is better than a wrong one.
//!
//! State: up to which loss this is about, and what storage is writing off; which partitions are concerned, others have to know
//! ([`NodeState::lost`]). A restart begins with what the disk still refuses.
//!
//! Source: riak_kv#679 for what goes wrong where a node goes on under its old name with less than it had.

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

/// See the module's page.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Losses {
    /// The newest that the disk knew of when it was opened; absent when there is none left.
    newest: Option<u32>,
    busy: Option<(StoreToken, WrittenOff)>,
}

impl Losses {
    /// Looks which partitions are concerned.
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

    /// Returns what the cluster is to decide.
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

    /// What is waited for no longer.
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

    /// Does it, and in the same step what belongs to it.
    pub(crate) fn write_off(&mut self, cx: &mut Context<'_>, off: WrittenOff, mut more: Vec<Step>) {
        // How far a chain had come is no measure any more of what is missing: all of it is brought.
        let chains = off.partitions.iter().filter(|place| cx.shared.cluster.is_chain(place.0));
        more.extend(chains.map(|place| Step::Delete { row: row_at(updates(place.0, place.1), 0) }));
        let steps = Several { first: Step::WriteOff(Box::new(off.clone())), more };
        let token = cx.store(Owner::Losses, StoreOp::Apply { steps });
        self.busy = Some((token, off));
    }

    pub(crate) fn on_stored(&mut self, cx: &mut Context<'_>, token: StoreToken, outcome: &StoreOutcome) {
        let (asked, off) = self.busy.take().expect("storage ends what was asked for, once");
        assert!(asked == token, "losses are written off one after the other");
        if !is_durable(outcome) {
            // The disk is failing: it is asked again.
            return;
        }
        sometimes!(cx, !off.partitions.is_empty(), "losses: what is left of a copy begins a new one");
        let lost = &mut cx.shared.lost;
        match off.is_all {
            true => (self.newest, *lost) = (None, Default::default()),
            false => lost.retain(|place, _| !off.partitions.contains(place)),
        }
        off.partitions.into_iter().for_each(|place| cx.shared.hashes.read_anew(place));
    }

    pub(crate) fn invariants(&self, shared: &NodeState) {
        assert!(self.has_some() || shared.lost.is_empty(), "what is lost is remembered");
        assert!(!self.has_some() || shared.timers.is_set(LossTimer::Look), "what is lost is looked after");
    }
}

/// Whether the others can do without this copy, and make another one.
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
    "losses: what is left of a copy begins a new one",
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
        // Rows of another kind begin with the first partition again.
        assert_eq!(touched(name(RowKind::Data, 6), name(RowKind::Expiry, 3)), [2, 3, 6]);
        // A disk that knows nothing of what it had.
        assert_eq!(touched(Bytes::from_static(&[1]), Bytes::from_static(&[0xff])), [2, 3, 4, 5, 6]);
    }
}

//! Chains on full disks: reads and deletions continue, and free space on every replica.
//!
//! A member that cannot store an update leaves its chain, and does not ask to rejoin while the others take values. It is
//! told of deletions meanwhile, or it would stay full for ever.
//!
//! Once every serving member is full, values are refused. The last member cannot leave, so it withdraws the updates that
//! it has failed to store by loading its replica again, as after a crash. They were never forwarded or committed.

use super::link::LinkState;
use super::pending::WriteState;
use super::{Chain, ReplicaInstance, StorePurpose, chain_id};
use crate::io::message::{Body, ChainId, DiskMessage};
use crate::io::storage_op::{Step, StoreOp};
use crate::state::context::Context;
use crate::types::id::{Key, NodeId, Owner, PartitionRef};
use crate::types::row::Row;
use crate::types::version::Content;
use alloc::vec::Vec;

impl Chain {
    /// Lets this node rejoin its chains at once if it has space again.
    pub(crate) fn on_disk_changed(&mut self, cx: &mut Context<'_>) {
        if !is_full(cx) {
            self.rejoin_backoff.remove(&cx.shared.me);
        }
    }

    /// Withdraws the updates of a chain's only member from the first one that its full disk has rejected. Returns whether
    /// there is such an update.
    pub(super) fn withdraw_rejected(&mut self, cx: &Context<'_>, partition: PartitionRef) -> bool {
        let link = &self.links[&partition];
        let is_blocked = is_full(cx)
            && link.stage == LinkState::Open
            && link.members.serving == [cx.shared.me]
            && link.updates.values().any(|entry| entry.disk == WriteState::Failed);
        // A write that completed after the load would leave a row that the new instance does not know.
        let is_writing =
            || self.in_flight.values().any(|(it, purpose)| it.instance == link.instance && !purpose.is_read());
        if is_blocked && !is_writing() {
            self.reload(partition, cx.instant());
        }
        is_blocked
    }

    /// On the head, tells the excluded replicas with a full disk of the deletions that have committed after `from`.
    pub(super) fn announce_deletions(&self, cx: &mut Context<'_>, partition: PartitionRef, from: u64) {
        let link = &self.links[&partition];
        if !cx.shared.health.knows_full_disks() || link.members.head() != Some(cx.shared.me) {
            return;
        }
        let replicas = cx.shared.cluster.replicas(partition.group, partition.id).old_replicas().map(|slot| slot.node);
        let is_target =
            |node: &NodeId| !cx.shared.health.has_space(*node) && link.members.all().all(|member| member != *node);
        let targets: Vec<NodeId> = replicas.filter(is_target).collect();
        for update in link.updates.range(from + 1..=link.committed).map(|(_, entry)| &entry.update) {
            // A replica may already have later writes than a deletion from an earlier epoch.
            if update.content == Some(Content::Tombstone) && update.epoch() == link.chain.epoch {
                let message = DiskMessage::Discard { of: link.chain, key: update.key.clone() };
                targets.iter().for_each(|target| cx.send(*target, Body::Disk(message.clone())));
            }
        }
    }

    /// Removes a deleted key from an excluded replica. The tombstone is newer than its checkpoint, so a join fetches it.
    pub(crate) fn on_discard(&mut self, cx: &mut Context<'_>, of: ChainId, key: Key) {
        let partition = PartitionRef::new(of.group, of.partition);
        if self.excluded.contains(&partition) && chain_id(&cx.shared.cluster, partition) == of {
            let row = Row::data(partition.group, partition.id, key);
            let token = cx.store(Owner::Chain, StoreOp::step(Step::Delete { row }));
            // No link has instance 0.
            self.in_flight.insert(token, (ReplicaInstance { partition, instance: 0 }, StorePurpose::Discard));
        }
    }
}

pub(super) fn is_full(cx: &Context<'_>) -> bool {
    !cx.shared.health.has_space(cx.shared.me)
}

/// Returns whether a chain refuses values, because no serving member has space.
pub(super) fn lacks_space(cx: &Context<'_>, partition: PartitionRef) -> bool {
    let serving =
        || cx.shared.cluster.replicas(partition.group, partition.id).old_replicas().filter(|slot| slot.counted);
    cx.shared.health.knows_full_disks() && serving().all(|slot| !cx.shared.health.has_space(slot.node))
}

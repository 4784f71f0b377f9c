//! Resizing: adds one replica to a partition, or takes one away.
//!
//! Growing is an ordinary move whose new set is one larger. Shrinking is a move without a target: requests need a quorum
//! of both sets, while every remaining replica *reconciles*, which is to fetch what the others hold. Otherwise a write
//! could leave with the replica that made its quorum. Until a replica has reconciled, its slot in the new set bears the
//! epoch at which the move began instead of its generation.
//!
//! The serving members of a chain all hold every acknowledged update, so a chain shrinks in one step.

use super::{ChangeError, PartitionConfig, ReplicaSlot, Replicas};
use crate::types::config::BootstrapConfig;
use crate::types::id::{Epoch, NodeId};
use alloc::vec::Vec;

impl PartitionConfig {
    /// Starts the move of a settled partition to `nodes`, which must be its replicas with one more or one less.
    pub(super) fn resized(mut self, epoch: Epoch, nodes: &[NodeId], is_chain: bool) -> Result<Self, ChangeError> {
        let partition = self.partition;
        let kept: Vec<ReplicaSlot> = self.old.iter().copied().filter(|slot| nodes.contains(&slot.node)).collect();
        let added = nodes.iter().copied().find(|node| self.replicas().replica_on(*node).is_none());
        let is_one_step = nodes.len().abs_diff(self.old.len()) == 1
            && kept.len() == nodes.len().min(self.old.len())
            && kept.len() + usize::from(added.is_some()) == nodes.len();
        if !is_one_step || !(1..=usize::from(BootstrapConfig::RF_LIMIT)).contains(&nodes.len()) {
            return Err(ChangeError::InvalidReplicas { partition });
        }
        let has_data = |slots: &[ReplicaSlot]| slots.iter().any(|slot| slot.counted);
        if has_data(&self.old) && !has_data(&kept) {
            return Err(ChangeError::LastCopy { partition });
        }
        self.epoch = epoch;
        match added {
            Some(node) => {
                self.new = kept.into_iter().chain([ReplicaSlot { node, generation: epoch, counted: true }]).collect()
            }
            None if is_chain || !has_data(&kept) => self.old = kept,
            None => {
                let unreconciled =
                    |slot: ReplicaSlot| if slot.counted { ReplicaSlot { generation: epoch, ..slot } } else { slot };
                self.new = kept.into_iter().map(unreconciled).collect();
            }
        }
        Ok(self)
    }

    /// Records that a replica has reconciled, and completes the move if it was the last.
    pub(super) fn mark_reconciled(&mut self, node: NodeId) {
        let current = self.replicas().replica_on(node).expect("a reconciling node is a replica");
        self.new.iter_mut().filter(|slot| slot.node == node).for_each(|slot| *slot = current);
        if self.new.iter().all(|slot| self.old.contains(slot)) {
            self.finish_shrinking();
        }
    }

    pub(super) fn finish_shrinking(&mut self) {
        let kept = core::mem::take(&mut self.new);
        self.old.retain(|slot| kept.iter().any(|stays| stays.node == slot.node));
    }
}

impl Replicas<'_> {
    /// Returns the epoch since which a remaining replica of a shrinking partition has to reconcile.
    pub(crate) fn reconciling_since(self, node: NodeId) -> Option<Epoch> {
        let slot = self.new_replicas().find(|slot| slot.node == node).filter(|_| self.is_shrinking())?;
        (self.replica_on(node)?.generation != slot.generation).then_some(slot.generation)
    }

    /// Returns the epoch that identifies the transfer of the whole partition to a node, if it needs one.
    pub(crate) fn pending_transfer(self, node: NodeId) -> Option<Epoch> {
        match self.needs_rebuild(node) {
            true => self.replica_on(node).map(|slot| slot.generation),
            false => self.reconciling_since(node),
        }
    }
}

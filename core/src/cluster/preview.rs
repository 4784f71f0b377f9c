//! Dry runs: plays the rebalancer's moves on a copy of the metadata, as if all members were up and in sync.
//!
//! A real run plans a few moves at a time, in the order in which others finish, so its counts can differ slightly.

use super::amendment::{Amendment, AmendmentError};
use super::{ClusterState, PartitionChange, ReplicaSlot, Step};
use crate::types::id::NodeId;
use crate::types::id::PartitionRef;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;

/// The data movement that lies ahead, in replicas of partitions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Preview {
    /// The replicas that are streamed to another member.
    pub copied: usize,
    /// The replicas that are deleted.
    pub dropped: usize,
    /// The moves in progress that are aborted.
    pub aborted: usize,
    /// The replicas that each member holds now, and in the end.
    pub members: BTreeMap<NodeId, (usize, usize)>,
}

impl ClusterState {
    /// Returns what would move after an amendment, including what would move anyway. Only the preview of a pause or an
    /// abort assumes a paused rebalancer. This takes too long for a node's event loop.
    ///
    /// # Errors
    /// The reason why the amendment would be refused.
    pub fn preview(&self, amendment: &Amendment) -> Result<Preview, AmendmentError> {
        let (mut amended, epoch) = (self.without_learned(), self.epoch().next());
        let mut rows = self.amendment_rows(epoch, self.epoch(), amendment)?;
        if let Amendment::AddKeyspace(keyspace) = amendment {
            rows = self.activation_rows(epoch, keyspace);
        }
        rows.into_iter().for_each(|row| amended.merge_row(row));
        let aborted = self.moves().count() - amended.moves().count();
        let starts_moves = !matches!(amendment, Amendment::Pause | Amendment::Abort);
        Ok(Preview { aborted, ..self.difference_to(&amended.settled_state(starts_moves)) })
    }

    /// Returns what the rebalancer still has to move. This takes as long as [`Self::preview`].
    pub fn remaining_moves(&self) -> Preview {
        self.difference_to(&self.without_learned().settled_state(true))
    }

    /// Completes the moves in progress and, with `starts_moves`, all that would follow.
    fn settled_state(mut self, starts_moves: bool) -> Self {
        for config in self.rows.make_mut().partitions.values_mut().filter(|config| !config.new.is_empty()) {
            config.old = core::mem::take(&mut config.new);
        }
        loop {
            let steps = if starts_moves { self.ideal_moves(usize::MAX) } else { Vec::new() };
            if steps.is_empty() {
                return self;
            }
            for PartitionChange { group, partition, step } in steps {
                let Step::WriteBoth { replicas } = step else { unreachable!("the rebalancer plans only moves") };
                let mut config = self.config_of(group, partition);
                let slot = |node| ReplicaSlot { node, generation: config.epoch, counted: !self.is_lost(node) };
                config.old = replicas.into_iter().map(slot).collect();
                self.rows.make_mut().partitions.insert(PartitionRef::new(group, partition), config);
            }
        }
    }

    fn difference_to(&self, end: &Self) -> Preview {
        let mut preview =
            Preview { members: self.members().map(|member| (member.id, (0, 0))).collect(), ..Preview::default() };
        for PartitionRef { group, id: partition } in end.each_partition() {
            let [before, after]: [Vec<NodeId>; 2] = [self, end]
                .map(|state| state.applied_replicas(group, partition).old_replicas().map(|slot| slot.node).collect());
            before.iter().for_each(|node| preview.members.entry(*node).or_default().0 += 1);
            after.iter().for_each(|node| preview.members.entry(*node).or_default().1 += 1);
            preview.dropped += before.iter().filter(|node| !after.contains(node)).count();
            // The partitions of a new keyspace start empty.
            preview.copied += after.iter().filter(|node| !before.is_empty() && !before.contains(node)).count();
        }
        preview
    }
}

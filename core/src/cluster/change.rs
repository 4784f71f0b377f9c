//! Configuration changes: the commands in the Raft log, and the metadata rows that they produce.
//!
//! Applying a change is deterministic: the same state and the same change yield the same rows on every node. An invalid
//! change still occupies its log entry, and advances only the epoch.

use super::amendment::Amendment;
use super::chain;
use super::floor::Fence;
use super::layout::ClusterVersion;
use super::{
    AdmittedIncarnation, ClusterRow, ClusterState, MemberRow, MemberStage, PartitionConfig, ReplicaSlot, Stage, Voter,
    Voters,
};
use crate::types::config::{BootstrapConfig, Member};
use crate::types::id::PartitionRef;
use crate::types::id::{EntryId, Epoch, GroupId, Incarnation, NodeId, PartitionId};
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;
use serde::{Deserialize, Serialize};

/// The command in a Raft log entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// A no-op entry.
    Nothing,
    /// Admits a node, for the first time or with a new incarnation. It is assigned no new partitions. Any replicas that
    /// it had are considered lost, and remain out of sync until a [`Step::Count`].
    Admit {
        /// The member's id and failure domains.
        member: Member,
        /// The member's peer address, in the host's format. Empty if the host's configuration supplies it.
        address: String,
        /// The incarnation that requested admission.
        incarnation: Incarnation,
    },
    /// Removes a member that holds no replicas.
    Remove {
        /// The node.
        node: NodeId,
    },
    /// Applies steps to partitions, all or nothing.
    Partitions(Vec<PartitionChange>),
    /// Sets the Raft voters, sorted by id. Exactly one voter must be added or removed.
    Voters(Vec<Voter>),
    /// Starts removing a member: other nodes take over its replicas, and then it is removed.
    Leave {
        /// The node.
        node: NodeId,
        /// Whether the member will never come back. If so, its replicas are considered lost and no node waits for its
        /// data.
        is_lost: bool,
    },
    /// Makes this node the only voter, until it adds others, after a majority of the voters has been lost permanently.
    /// This bypasses consensus: the node issues it on an operator's command, at an epoch far above all earlier ones.
    Alone(Voter),
    /// Applies an operator's amendment.
    Amend {
        /// The amendment is void if the members or the layout have changed after this epoch.
        planned_at: Epoch,
        /// The amendment.
        amendment: Amendment,
    },
    /// Reports that a member has searched its rows for keys of the keyspace that is being added.
    ConfirmPrefix {
        /// The member.
        node: NodeId,
        /// The round of confirmations.
        round: Epoch,
        /// Whether it found no key.
        is_empty: bool,
    },
    /// Raises the GC floors of partitions.
    RaiseFloors(Vec<Fence>),
    /// Marks a node's new replicas as in sync for its region; see `region_sync.rs`.
    CountInRegion {
        /// The node.
        node: NodeId,
        /// The partitions, each with the generation of the replica.
        generations: Vec<(PartitionRef, Epoch)>,
    },
    /// Records a member's `chain_members_min`; see `chain_minimum.rs`.
    SetChainMinimum {
        /// The member.
        node: NodeId,
        /// Its setting.
        members: u8,
    },
    /// Records that the replica counts of these groups were lowered for lack of members; see `default_counts.rs`.
    MarkDefaultCounts(Vec<GroupId>),
}

impl Change {
    /// Returns the change for an amendment that was planned at an epoch.
    pub const fn amend(amendment: Amendment, planned_at: Epoch) -> Self {
        Self::Amend { planned_at, amendment }
    }

    /// Returns the lowest cluster version that understands this change.
    pub fn min_version(&self) -> ClusterVersion {
        match self {
            Self::Partitions(steps) if steps.iter().any(|it| matches!(it.step, Step::Renew { .. })) => {
                ClusterVersion(4)
            }
            Self::Nothing
            | Self::Admit { .. }
            | Self::Remove { .. }
            | Self::Partitions(_)
            | Self::Voters(_)
            | Self::Leave { .. }
            | Self::Alone(_) => ClusterVersion::INITIAL,
            Self::Amend { amendment: Amendment::Finalize { version: ClusterVersion(4..) }, .. } => ClusterVersion(4),
            Self::Amend { amendment: Amendment::Finalize { version: ClusterVersion(3) }, .. } => ClusterVersion(3),
            Self::Amend { .. } | Self::ConfirmPrefix { .. } | Self::RaiseFloors(_) => ClusterVersion(2),
            Self::CountInRegion { .. } => ClusterVersion(3),
            Self::SetChainMinimum { .. } | Self::MarkDefaultCounts(_) => ClusterVersion(4),
        }
    }
}

/// A step for one partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionChange {
    /// The partition's placement group.
    pub group: GroupId,
    /// The partition.
    pub partition: PartitionId,
    /// The step to apply.
    pub step: Step,
}

/// A change to the replicas of one partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Step {
    /// Starts a move. Requests now go to both the old and the new replica set, and need a quorum in each.
    WriteBoth {
        /// The new replica set in order of preference: distinct members, as many as in the old set. From cluster
        /// version 2 on, it can also be the old set with one member more or less.
        #[serde(rename = "homes")]
        replicas: Vec<NodeId>,
    },
    /// Completes the move: the new replica set replaces the old one.
    UseNew,
    /// Aborts the move: the old replica set stays.
    Abort,
    /// Marks a replica that has caught up as in sync.
    Count {
        /// The replica's node.
        node: NodeId,
        /// The replica's generation. A copy that was lost in the meantime has a different one.
        #[serde(rename = "life")]
        generation: Epoch,
    },
    /// Marks a replica as out of sync, so that the others continue without it. Used for an unresponsive chain member,
    /// and for a replica that has lost data.
    Out {
        /// The replica's node.
        node: NodeId,
    },
    /// Records that a replica has lost rows, but stays in sync. It gets a new generation. A chain instead counts as
    /// recovered, because it gives those rows up. Needs cluster version 4.
    Renew {
        /// The replica's node.
        node: NodeId,
    },
}

/// The reason why a change is invalid. It advanced the epoch and had no other effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum ChangeError {
    /// The cluster already has the maximum number of members.
    TooManyMembers,
    /// This incarnation has already been admitted.
    AdmittedBefore,
    /// The change names a node that is not a member.
    NotAMember {
        /// The node.
        node: NodeId,
    },
    /// The member is already leaving.
    Leaving {
        /// The node.
        node: NodeId,
    },
    /// Too few members would remain for the configured replica counts.
    TooFewMembers,
    /// The member still holds replicas and cannot be removed.
    #[serde(rename = "StillAHome")]
    StillAReplica {
        /// The node.
        node: NodeId,
    },
    /// The partition does not exist, or appears twice in the change.
    Partition {
        /// The placement group.
        group: GroupId,
        /// The partition.
        partition: PartitionId,
    },
    /// The step is not allowed in the partition's current stage.
    Stage {
        /// The partition.
        partition: PartitionId,
        /// The current stage.
        stage: Stage,
    },
    /// The new replica set has the wrong size, contains duplicates, or equals the current one.
    #[serde(rename = "Homes")]
    InvalidReplicas {
        /// The partition.
        partition: PartitionId,
    },
    /// The replica that the step refers to no longer exists.
    NoSuchCopy {
        /// The replica's node.
        node: NodeId,
        /// The replica generation.
        #[serde(rename = "life")]
        generation: Epoch,
    },
    /// No other replica is in sync.
    LastCopy {
        /// The partition.
        partition: PartitionId,
    },
    /// The member, partition or voter set has changed since the change was proposed.
    Stale,
    /// The change does not add or remove exactly one voter, or a new voter is not the current incarnation of a member.
    Voters,
}

impl ClusterState {
    /// Returns the rows that the change at `entry` produces, ending with the applied index. If the change is invalid,
    /// that is the only row, and the error is returned too. `known` is the last epoch that the proposer had applied; it
    /// prevents a delayed proposal from undoing later changes.
    ///
    /// # Panics
    /// If `entry` is not at the next epoch. Changes must be applied in order.
    pub fn rows_for(&self, entry: EntryId, known: Epoch, change: &Change) -> (Vec<ClusterRow>, Option<ChangeError>) {
        assert!(entry.epoch == self.epoch().next(), "changes must be applied in order, without gaps");
        let result =
            if self.is_stale(known, change) { Err(ChangeError::Stale) } else { self.change_rows(entry.epoch, change) };
        let (mut rows, error) = match result {
            Ok(rows) => (rows, None),
            Err(error) => (Vec::new(), Some(error)),
        };
        if error.is_none() && matches!(change, Change::Admit { .. } | Change::Leave { .. } | Change::Remove { .. }) {
            rows.extend(self.members_changed_row(entry.epoch, change));
        }
        self.raise_default_counts(entry.epoch, &mut rows);
        self.record_chain_recoveries(&mut rows);
        rows.push(ClusterRow::Applied(entry));
        (rows, error)
    }

    /// Returns whether a change would have an effect as the next one.
    pub(crate) fn is_valid_next(&self, change: &Change) -> bool {
        self.change_rows(self.epoch().next(), change).is_ok()
    }

    /// Returns whether the subject of a change has been modified after epoch `known`.
    fn is_stale(&self, known: Epoch, change: &Change) -> bool {
        let was_admitted_since =
            |node| self.admitted_incarnation(node).is_some_and(|admitted| admitted.admitted > known);
        let has_changed =
            |partition: &PartitionRef| self.rows.partitions.get(partition).is_some_and(|config| config.epoch > known);
        match change {
            Change::Nothing | Change::Alone(_) | Change::MarkDefaultCounts(_) => false,
            // These name the epochs that they depend on.
            Change::Amend { .. } | Change::ConfirmPrefix { .. } | Change::RaiseFloors(_) => false,
            // The proposer has checked the node's build against the cluster version that it knew.
            Change::Admit { member, .. } => was_admitted_since(member.id) || self.layout().finalized_at > known,
            Change::Remove { node } | Change::Leave { node, .. } | Change::SetChainMinimum { node, .. } => {
                was_admitted_since(*node)
            }
            Change::Partitions(steps) => {
                steps.iter().any(|step| has_changed(&PartitionRef::new(step.group, step.partition)))
            }
            Change::CountInRegion { generations, .. } => {
                generations.iter().any(|(partition, _)| has_changed(partition))
            }
            Change::Voters(_) => self.rows.voters.as_ref().is_some_and(|voters| voters.epoch > known),
        }
    }

    fn change_rows(&self, epoch: Epoch, change: &Change) -> Result<Vec<ClusterRow>, ChangeError> {
        match change {
            // The proposer has checked the amendment, and learns a new reason by checking it again.
            Change::Amend { planned_at, amendment } => {
                self.amendment_rows(epoch, *planned_at, amendment).map_err(|_| ChangeError::Stale)
            }
            Change::ConfirmPrefix { node, round, is_empty } => {
                self.confirmation_rows(epoch, *node, *round, *is_empty).ok_or(ChangeError::Stale)
            }
            Change::RaiseFloors(fences) => self.fence_rows(epoch, fences).ok_or(ChangeError::Stale),
            Change::CountInRegion { node, generations } => self.region_sync_rows(epoch, *node, generations),
            Change::SetChainMinimum { node, members } => {
                self.chain_minimum_rows(epoch, *node, *members).map(Vec::from).ok_or(ChangeError::Stale)
            }
            Change::MarkDefaultCounts(groups) => {
                self.default_count_rows(epoch, groups).map(Vec::from).ok_or(ChangeError::Stale)
            }
            Change::Nothing => Ok(Vec::new()),
            Change::Admit { member, address, incarnation } => self.admit_rows(epoch, member, address, *incarnation),
            Change::Remove { node } => self.remove_rows(*node),
            Change::Leave { node, is_lost } => self.leave_rows(epoch, *node, *is_lost),
            Change::Voters(all) => self.voter_rows(epoch, all),
            Change::Alone(voter) => self.sole_voter_rows(epoch, *voter),
            Change::Partitions(steps) => steps
                .iter()
                .enumerate()
                .map(|(at, step)| {
                    let repeated = steps[..at].iter().any(|other| {
                        PartitionRef::new(other.group, other.partition) == PartitionRef::new(step.group, step.partition)
                    });
                    let (group, partition) = (step.group, step.partition);
                    let is_known = partition.0 < self.partitions() && self.groups().any(|(known, _)| known == group);
                    if repeated || !is_known {
                        return Err(ChangeError::Partition { group, partition });
                    }
                    self.apply_step(epoch, step).map(ClusterRow::Partition)
                })
                .collect(),
        }
    }

    fn admit_rows(
        &self,
        epoch: Epoch,
        member: &Member,
        address: &str,
        incarnation: Incarnation,
    ) -> Result<Vec<ClusterRow>, ChangeError> {
        let node = member.id;
        if !self.is_member(node) && self.members_len() == BootstrapConfig::MEMBERS_LIMIT {
            return Err(ChangeError::TooManyMembers);
        }
        if node == Self::RESERVED_NODE && self.version() > ClusterVersion::INITIAL {
            return Err(ChangeError::NotAMember { node });
        }
        if self.was_admitted(node, incarnation) {
            return Err(ChangeError::AdmittedBefore);
        }
        let admitted_incarnation = AdmittedIncarnation { admitted: epoch, incarnation };
        let row = MemberRow {
            member: member.clone(),
            address: address.into(),
            admission: admitted_incarnation,
            stage: MemberStage::Here,
        };
        let replaced = self.admitted_incarnation(node).map(|before| ClusterRow::Replaced(node, before.incarnation));
        Ok(self.lost_replica_rows(epoch, node).chain(replaced).chain([ClusterRow::Member(row)]).collect())
    }

    /// Marks all of a member's replicas as lost: each starts a new generation, out of sync.
    fn lost_replica_rows(&self, epoch: Epoch, node: NodeId) -> impl Iterator<Item = ClusterRow> + '_ {
        self.partitions_of(node).map(move |mut config| {
            config.epoch = epoch;
            // Abort the node's join, or the chain would neither wait for the new copy nor admit another member.
            if self.is_chain(config.group) && config.replicas().chain().joins == Some(node) {
                config.new.clear();
            }
            config.start_new_generation(node, epoch, false);
            ClusterRow::Partition(config)
        })
    }

    fn leave_rows(&self, epoch: Epoch, node: NodeId, is_lost: bool) -> Result<Vec<ClusterRow>, ChangeError> {
        if !self.is_member(node) {
            return Err(ChangeError::NotAMember { node });
        }
        // A leaving member can still be declared lost.
        if self.is_leaving(node) && (self.is_lost(node) || !is_lost) {
            return Err(ChangeError::Leaving { node });
        }
        if self.check_capacity(self.layout(), Some(node)).is_err() {
            return Err(ChangeError::TooFewMembers);
        }
        let stage = if is_lost { MemberStage::Lost } else { MemberStage::Leaving };
        let row = ClusterRow::Member(self.member_row_with_stage(node, stage));
        let lost = is_lost.then(|| self.lost_replica_rows(epoch, node));
        Ok(lost.into_iter().flatten().chain([row]).collect())
    }

    /// Returns a member's row with its stage set to `stage`.
    pub(super) fn member_row_with_stage(&self, node: NodeId, stage: MemberStage) -> MemberRow {
        let bootstrap_member = || self.bootstrap().members().iter().find(|member| member.id == node);
        match self.member_row(node) {
            Some(row) => MemberRow { stage, ..row.clone() },
            None => MemberRow {
                member: bootstrap_member().expect("a member without a row is a bootstrap member").clone(),
                address: String::new(),
                // No change records a bootstrap member's incarnation. This placeholder sorts before any later one.
                admission: AdmittedIncarnation { admitted: Self::BOOTSTRAP_EPOCH, incarnation: Incarnation(0) },
                stage,
            },
        }
    }

    fn remove_rows(&self, node: NodeId) -> Result<Vec<ClusterRow>, ChangeError> {
        if !self.is_member(node) {
            return Err(ChangeError::NotAMember { node });
        }
        if self.partitions_of(node).next().is_some() {
            return Err(ChangeError::StillAReplica { node });
        }
        // A keyspace that is being added needs its members too.
        if self.reservation().is_some() && self.check_capacity(self.layout(), Some(node)).is_err() {
            return Err(ChangeError::TooFewMembers);
        }
        Ok([ClusterRow::Member(self.member_row_with_stage(node, MemberStage::Left))].into())
    }

    fn apply_step(&self, epoch: Epoch, change: &PartitionChange) -> Result<PartitionConfig, ChangeError> {
        let PartitionChange { group, partition, ref step } = *change;
        let mut config = self.applied_replicas(group, partition).config(group, partition);
        if let Step::WriteBoth { replicas } = step
            && let Some(&node) = replicas.iter().find(|node| !self.is_member(**node))
        {
            return Err(ChangeError::NotAMember { node });
        }
        if let (Step::WriteBoth { replicas: nodes }, Stage::Settled) = (step, config.stage())
            && nodes.len() != config.old.len()
            && self.layout().was_resized
        {
            return config.resized(epoch, nodes, self.is_chain(group));
        }
        if self.is_chain(group) {
            return self.reordered(&config, epoch, step).map_or_else(|| chain::apply_step(config, epoch, step), Ok);
        }
        let stage = config.stage();
        config.epoch = epoch;
        match (step, stage) {
            (Step::WriteBoth { replicas }, Stage::Settled) => {
                let slot_for = |&node: &NodeId| {
                    let existing = config.old.iter().find(|replica| replica.node == node).copied();
                    existing.unwrap_or(ReplicaSlot { node, generation: epoch, counted: true })
                };
                let new: Vec<ReplicaSlot> = replicas.iter().map(slot_for).collect();
                let is_change = !new.iter().all(|replica| config.old.contains(replica));
                config.new = new;
                if !is_change || !config.is_valid(config.old.len() as u8) {
                    return Err(ChangeError::InvalidReplicas { partition });
                }
            }
            (Step::UseNew, _) if config.replicas().is_shrinking() => config.finish_shrinking(),
            (Step::Count { node, generation: since }, _)
                if config.replicas().reconciling_since(*node) == Some(*since) =>
            {
                config.mark_reconciled(*node)
            }
            (Step::UseNew, Stage::WriteBoth) => config.old = core::mem::take(&mut config.new),
            (Step::Abort, Stage::WriteBoth) => config.new.clear(),
            (Step::Count { node, generation }, _) => {
                let mut found = false;
                for replica in config.old.iter_mut().chain(&mut config.new) {
                    if replica.node == *node && replica.generation == *generation {
                        (replica.counted, found) = (true, true);
                    }
                }
                if !found {
                    return Err(ChangeError::NoSuchCopy { node: *node, generation: *generation });
                }
            }
            (Step::Out { node }, _) => {
                if config.replicas().replica_on(*node).is_none() {
                    return Err(ChangeError::NoSuchCopy { node: *node, generation: epoch });
                }
                if !config.old.iter().any(|replica| replica.counted && replica.node != *node) {
                    return Err(ChangeError::LastCopy { partition });
                }
                config.start_new_generation(*node, epoch, false);
            }
            (Step::Renew { node }, _) => {
                if !config.old.iter().any(|replica| replica.counted && replica.node == *node) {
                    return Err(ChangeError::NoSuchCopy { node: *node, generation: epoch });
                }
                config.start_new_generation(*node, epoch, true);
            }
            (Step::WriteBoth { .. } | Step::UseNew | Step::Abort, stage) => {
                return Err(ChangeError::Stage { partition, stage });
            }
        }
        Ok(config)
    }

    /// Returns the partitions that a node is a replica of, on either side of a move.
    fn partitions_of(&self, node: NodeId) -> impl Iterator<Item = PartitionConfig> + '_ {
        let all = self.groups().flat_map(|(group, _)| (0..self.partitions()).map(move |at| (group, PartitionId(at))));
        all.map(|(group, partition)| (group, partition, self.applied_replicas(group, partition)))
            .filter(move |(.., replicas)| replicas.replica_on(node).is_some())
            .map(|(group, partition, replicas)| replicas.config(group, partition))
    }
}

impl fmt::Display for ChangeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::TooManyMembers => write!(f, "a cluster can have at most {} members", BootstrapConfig::MEMBERS_LIMIT),
            Self::AdmittedBefore => f.write_str("this incarnation has already been admitted"),
            Self::NotAMember { node } => write!(f, "{node} is not a member"),
            Self::Leaving { node } => write!(f, "{node} is already leaving"),
            Self::TooFewMembers => f.write_str("too few members would remain for the configured number of replicas"),
            Self::StillAReplica { node } => write!(f, "{node} still holds replicas"),
            Self::Partition { group, partition } => {
                write!(f, "partition {partition} of group {group} does not exist or appears twice in the change")
            }
            Self::Stage { partition, stage } => {
                write!(f, "the step is not allowed while partition {partition} is in stage {stage:?}")
            }
            Self::InvalidReplicas { partition } => {
                write!(
                    f,
                    "the new replica set of partition {partition} has the wrong size, contains duplicates or is \
                     unchanged"
                )
            }
            Self::LastCopy { partition } => write!(f, "no other replica of partition {partition} is in sync"),
            Self::Stale => f.write_str("the change is stale: its subject was modified after it was proposed"),
            Self::Voters => write!(
                f,
                "a change must add or remove exactly one voter, and the voters must be 1 to {} current members",
                Voters::LIMIT
            ),
            Self::NoSuchCopy { node, generation } => {
                write!(f, "{node} no longer has a replica of generation {generation}")
            }
        }
    }
}
impl core::error::Error for ChangeError {}

//! Changes of the cluster: what a committed entry can say, and which rows follow from it.
//!
//! Deterministic everywhere: whoever has the same state and reads the same change gets the same rows. A change that does
//! not fit the state is an entry like any other, and changes nothing but the epoch.

use super::chain;
use super::{ClusterRow, ClusterState, Home, Life, MemberRow, MemberStage, PartitionConfig, Stage, Voter, Voters};
use crate::types::config::{Founding, Member};
use crate::types::id::{EntryId, Epoch, GroupId, Incarnation, NodeId, PartitionId};
use crate::types::keyspace::Keyspace;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;
use serde::{Deserialize, Serialize};

/// What one committed entry changes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Change {
    /// Nothing: an entry all the same.
    Nothing,
    /// A node is let in, for the first time or in a new life. It is home of nothing new; the copies it had are lost, and
    /// the new ones do not count until a step says so.
    Admit {
        /// Who, and in which failure domains.
        member: Member,
        /// Where it listens for its peers, as the host writes addresses; empty where the host's configuration knows.
        address: String,
        /// The life that it asked to be let in with.
        incarnation: Incarnation,
    },
    /// A member that is home of nothing leaves.
    Remove {
        /// Which.
        node: NodeId,
    },
    /// Steps of partitions: all of them, or none.
    Partitions(Vec<PartitionChange>),
    /// These vote from now on: one more than before, or one fewer. In order of their numbers.
    Voters(Vec<Voter>),
    /// A member is to leave: others take over all that it keeps, and then it is removed.
    Leave {
        /// Which.
        node: NodeId,
        /// It will not come back: its copies are lost, and nobody waits for what it could give.
        is_lost: bool,
    },
    /// Most voters are gone for good: only this one votes from now on, until it has chosen others. Nobody decides that: the node
    /// says so itself, on its operator's word.
    Alone(Voter),
}

/// What happens to one partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionChange {
    /// Which group of keyspaces.
    pub group: GroupId,
    /// Which partition.
    pub partition: PartitionId,
    /// What.
    pub step: Step,
}

/// One step of a partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Step {
    /// It begins to move: from now on both sets of homes are asked, and both are needed.
    WriteBoth {
        /// The homes that it moves to, in order of preference: as many as it has, distinct, members.
        homes: Vec<NodeId>,
    },
    /// The move is complete: the new homes are the homes.
    UseNew,
    /// The move is given up: the old homes stay.
    Abort,
    /// A copy has caught up: from now on it counts.
    Count {
        /// Whose.
        node: NodeId,
        /// Which copy: one that was lost meanwhile has another life.
        life: Epoch,
    },
    /// A member of a chain does not answer, or a home has lost some of its copy: the others go on without it. What it holds counts no
    /// more.
    Out {
        /// Who.
        node: NodeId,
    },
}

/// Why a change does not fit. It changed nothing but the epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ChangeError {
    /// There are as many members as there may be.
    TooManyMembers,
    /// That life was admitted already.
    AdmittedBefore,
    /// It names a node that is no member.
    NotAMember {
        /// Which.
        node: NodeId,
    },
    /// It is leaving already.
    Leaving {
        /// Which.
        node: NodeId,
    },
    /// Too few would be left to keep as many copies as were promised.
    TooFewMembers,
    /// A member that keeps partitions cannot go.
    StillAHome {
        /// Which.
        node: NodeId,
    },
    /// There is no such partition, or the entry names it twice.
    Partition {
        /// Which group.
        group: GroupId,
        /// Which partition.
        partition: PartitionId,
    },
    /// The step does not fit where the partition stands.
    Stage {
        /// Which partition.
        partition: PartitionId,
        /// Where it stands.
        stage: Stage,
    },
    /// The homes are not as many as the partition has, not distinct, or those that it has.
    Homes {
        /// Which partition.
        partition: PartitionId,
    },
    /// The copy that is to count is not there any more.
    NoSuchCopy {
        /// Whose.
        node: NodeId,
        /// Its life.
        life: Epoch,
    },
    /// No other copy counts.
    LastCopy {
        /// Of which partition.
        partition: PartitionId,
    },
    /// What it is about has changed since it was proposed.
    Stale,
    /// Not one more voter than before and not one fewer, or not members in their present lives.
    Voters,
}

impl ClusterState {
    /// The rows that follow from the change of this name, the one that says how far was read last; and, when the change
    /// does not fit, why it changes nothing else. Whoever proposed it had read the changes up to `known`: a word that came late
    /// must not undo what was decided since.
    ///
    /// # Panics
    /// When it is not the next epoch: whoever reads changes reads them in order.
    pub fn rows_of(&self, entry: EntryId, known: Epoch, change: &Change) -> (Vec<ClusterRow>, Option<ChangeError>) {
        assert!(entry.epoch == self.epoch().next(), "changes are read in order, without gaps");
        let changed =
            if self.is_stale(known, change) { Err(ChangeError::Stale) } else { self.changed(entry.epoch, change) };
        let (mut rows, error) = match changed {
            Ok(rows) => (rows, None),
            Err(error) => (Vec::new(), Some(error)),
        };
        rows.push(ClusterRow::Read(entry));
        (rows, error)
    }

    /// Whether something that a change is about has changed since an epoch.
    fn is_stale(&self, known: Epoch, change: &Change) -> bool {
        let is_later = |node| self.life(node).is_some_and(|life| life.admitted > known);
        match change {
            Change::Nothing | Change::Alone(_) => false,
            Change::Admit { member, .. } => is_later(member.id),
            Change::Remove { node } | Change::Leave { node, .. } => is_later(*node),
            Change::Partitions(steps) => steps.iter().any(|step| {
                let config = self.rows.partitions.get(&(step.group, step.partition));
                config.is_some_and(|config| config.epoch > known)
            }),
            Change::Voters(_) => self.rows.voters.as_ref().is_some_and(|voters| voters.epoch > known),
        }
    }

    fn changed(&self, epoch: Epoch, change: &Change) -> Result<Vec<ClusterRow>, ChangeError> {
        match change {
            Change::Nothing => Ok(Vec::new()),
            Change::Admit { member, address, incarnation } => self.admitted(epoch, member, address, *incarnation),
            Change::Remove { node } => self.removed(*node),
            Change::Leave { node, is_lost } => self.leaves(epoch, *node, *is_lost),
            Change::Voters(all) => self.voted(epoch, all),
            Change::Alone(voter) => self.left_alone(epoch, *voter),
            Change::Partitions(steps) => steps
                .iter()
                .enumerate()
                .map(|(at, step)| {
                    let repeated =
                        steps[..at].iter().any(|other| (other.group, other.partition) == (step.group, step.partition));
                    let (group, partition) = (step.group, step.partition);
                    let is_known = partition.0 < self.partitions() && self.groups().any(|(known, _)| known == group);
                    if repeated || !is_known {
                        return Err(ChangeError::Partition { group, partition });
                    }
                    self.stepped(epoch, step).map(ClusterRow::Partition)
                })
                .collect(),
        }
    }

    fn admitted(
        &self,
        epoch: Epoch,
        member: &Member,
        address: &str,
        incarnation: Incarnation,
    ) -> Result<Vec<ClusterRow>, ChangeError> {
        let node = member.id;
        if !self.names(node) && self.members_len() == Founding::MEMBERS_LIMIT {
            return Err(ChangeError::TooManyMembers);
        }
        if self.was_admitted(node, incarnation) {
            return Err(ChangeError::AdmittedBefore);
        }
        let life = Life { admitted: epoch, incarnation };
        let row = MemberRow { member: member.clone(), address: address.into(), life, stage: MemberStage::Here };
        let replaced = self.life(node).map(|before| ClusterRow::Replaced(node, before.incarnation));
        Ok(self.lost_copies(epoch, node).chain(replaced).chain([ClusterRow::Member(row)]).collect())
    }

    /// Whatever copies a member had are lost: new ones take their place, and do not count yet.
    fn lost_copies(&self, epoch: Epoch, node: NodeId) -> impl Iterator<Item = ClusterRow> + '_ {
        self.kept_by(node).map(move |mut config| {
            config.epoch = epoch;
            // A chain would neither wait for the new copy nor let anybody else in.
            if self.is_chain(config.group) && config.replicas().chain().joins == Some(node) {
                config.new.clear();
            }
            config.begin_anew(node, epoch);
            ClusterRow::Partition(config)
        })
    }

    fn leaves(&self, epoch: Epoch, node: NodeId, is_lost: bool) -> Result<Vec<ClusterRow>, ChangeError> {
        if !self.names(node) {
            return Err(ChangeError::NotAMember { node });
        }
        // One that was to hand over what it keeps may turn out not to come back.
        if self.is_leaving(node) && (self.is_lost(node) || !is_lost) {
            return Err(ChangeError::Leaving { node });
        }
        let stays = |member: &&Member| member.id != node && !self.is_leaving(member.id);
        let in_region = |region: &str| self.members().filter(stays).filter(|member| member.region == region).count();
        let staying = self.members().filter(stays).count();
        let has_room = |keyspace: &Keyspace| {
            let mut regions = keyspace.regions.iter();
            usize::from(keyspace.n) <= staying
                && regions.all(|(region, &copies)| usize::from(copies) <= in_region(region))
        };
        if !self.keyspaces().iter().all(has_room) {
            return Err(ChangeError::TooFewMembers);
        }
        let stage = if is_lost { MemberStage::Lost } else { MemberStage::Leaving };
        let row = ClusterRow::Member(self.row_of(node, stage));
        let lost = is_lost.then(|| self.lost_copies(epoch, node));
        Ok(lost.into_iter().flatten().chain([row]).collect())
    }

    /// The row of a member that is about to stand there.
    fn row_of(&self, node: NodeId, stage: MemberStage) -> MemberRow {
        let founder = || self.founding().members().iter().find(|member| member.id == node);
        match self.member_row(node) {
            Some(row) => MemberRow { stage, ..row.clone() },
            None => MemberRow {
                member: founder().expect("a member without a row is a founder").clone(),
                address: String::new(),
                // A founder drew its own life, which no change names: any later one beats it.
                life: Life { admitted: Self::FOUNDED, incarnation: Incarnation(0) },
                stage,
            },
        }
    }

    fn removed(&self, node: NodeId) -> Result<Vec<ClusterRow>, ChangeError> {
        if !self.names(node) {
            return Err(ChangeError::NotAMember { node });
        }
        if self.kept_by(node).next().is_some() {
            return Err(ChangeError::StillAHome { node });
        }
        Ok([ClusterRow::Member(self.row_of(node, MemberStage::Left))].into())
    }

    fn stepped(&self, epoch: Epoch, change: &PartitionChange) -> Result<PartitionConfig, ChangeError> {
        let PartitionChange { group, partition, ref step } = *change;
        let mut config = self.settled_by_changes(group, partition).config(group, partition);
        if let Step::WriteBoth { homes } = step
            && let Some(&node) = homes.iter().find(|node| !self.names(**node))
        {
            return Err(ChangeError::NotAMember { node });
        }
        if self.is_chain(group) {
            return chain::stepped(config, epoch, step);
        }
        let stage = config.stage();
        config.epoch = epoch;
        match (step, stage) {
            (Step::WriteBoth { homes }, Stage::Settled) => {
                let copy = |&node: &NodeId| {
                    let held = config.old.iter().find(|home| home.node == node).copied();
                    held.unwrap_or(Home { node, life: epoch, counted: true })
                };
                let new: Vec<Home> = homes.iter().map(copy).collect();
                let is_change = !new.iter().all(|home| config.old.contains(home));
                config.new = new;
                if !is_change || !config.is_sound(config.old.len() as u8) {
                    return Err(ChangeError::Homes { partition });
                }
            }
            (Step::UseNew, Stage::WriteBoth) => config.old = core::mem::take(&mut config.new),
            (Step::Abort, Stage::WriteBoth) => config.new.clear(),
            (Step::Count { node, life }, _) => {
                let mut found = false;
                for home in config.old.iter_mut().chain(&mut config.new) {
                    if home.node == *node && home.life == *life {
                        (home.counted, found) = (true, true);
                    }
                }
                if !found {
                    return Err(ChangeError::NoSuchCopy { node: *node, life: *life });
                }
            }
            (Step::Out { node }, _) => {
                if config.replicas().home(*node).is_none() {
                    return Err(ChangeError::NoSuchCopy { node: *node, life: epoch });
                }
                if !config.old.iter().any(|home| home.counted && home.node != *node) {
                    return Err(ChangeError::LastCopy { partition });
                }
                config.begin_anew(*node, epoch);
            }
            (Step::WriteBoth { .. } | Step::UseNew | Step::Abort, stage) => {
                return Err(ChangeError::Stage { partition, stage });
            }
        }
        Ok(config)
    }

    /// The partitions that a node is a home of, on either side of a move.
    fn kept_by(&self, node: NodeId) -> impl Iterator<Item = PartitionConfig> + '_ {
        let all = self.groups().flat_map(|(group, _)| (0..self.partitions()).map(move |at| (group, PartitionId(at))));
        all.map(|(group, partition)| (group, partition, self.settled_by_changes(group, partition)))
            .filter(move |(.., replicas)| replicas.home(node).is_some())
            .map(|(group, partition, replicas)| replicas.config(group, partition))
    }
}

impl fmt::Display for ChangeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::TooManyMembers => write!(f, "a cluster has at most {} members", Founding::MEMBERS_LIMIT),
            Self::AdmittedBefore => f.write_str("that life was admitted before"),
            Self::NotAMember { node } => write!(f, "{node} is no member"),
            Self::Leaving { node } => write!(f, "{node} is leaving already"),
            Self::TooFewMembers => f.write_str("too few members would be left to keep all copies"),
            Self::StillAHome { node } => write!(f, "{node} still keeps partitions"),
            Self::Partition { group, partition } => {
                write!(f, "{partition} of {group} does not exist, or is named twice")
            }
            Self::Stage { partition, stage } => write!(f, "{partition} is {stage:?}: the step does not fit"),
            Self::Homes { partition } => {
                write!(f, "the new homes of {partition} are not as many as it has, not distinct, or those it has")
            }
            Self::LastCopy { partition } => write!(f, "no other copy of {partition} counts"),
            Self::Stale => f.write_str("what it is about has changed since it was proposed"),
            Self::Voters => write!(f, "voters change one at a time, and are 1 to {} members", Voters::LIMIT),
            Self::NoSuchCopy { node, life } => write!(f, "{node} has no copy of life {life} any more"),
        }
    }
}
impl core::error::Error for ChangeError {}

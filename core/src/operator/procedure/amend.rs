//! Online changes: commits amendments, and waits until the members have applied them and the data has moved.

use super::{Outcome, Poll};
use crate::cluster::{Amendment, ClusterState};
use crate::operator::instruction::Instruction;
use crate::operator::obstacle::Obstacle;
use crate::operator::refusal::Refusal;
use crate::operator::survey::MemberReport;
use crate::types::id::{Epoch, NodeId, PartitionId};
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Amendments {
    all: Vec<Amendment>,
    /// The epoch at which the next amendment was planned.
    planned_at: Option<Epoch>,
    /// The number of amendments, from the first, that have been seen in effect.
    committed: usize,
    /// The first surveyed epoch at which the next amendment was not in effect.
    begun_at: Option<Epoch>,
    /// Whether the next amendment has been seen to reserve its prefix.
    was_reserved: bool,
    /// The surveyed epoch since which all are in effect and no data has to move.
    finished_at: Option<Epoch>,
}

impl Amendments {
    pub(super) fn new(all: Vec<Amendment>, planned_at: Option<Epoch>) -> Self {
        Self { all, planned_at, ..Self::default() }
    }

    pub(super) fn poll(&mut self, poll: &mut Poll<'_>) -> Result<Outcome, Refusal> {
        let survey = poll.survey;
        let Some(state) = survey.state.as_ref().filter(|_| survey.is_current()) else {
            return poll.wait_for_metadata((self.committed == self.all.len()).then_some(0));
        };
        if !self.all[..self.committed].iter().all(|amendment| state.is_in_effect(amendment)) {
            return Err(Refusal::Superseded);
        }
        while let Some(amendment) = self.all.get(self.committed) {
            if !state.is_in_effect(amendment) {
                return self.commit(poll, state, amendment.clone());
            }
            // The command's own change must not make its next one stale.
            if self.begun_at.take().is_some() {
                self.planned_at = None;
            }
            (self.committed, self.was_reserved) = (self.committed + 1, false);
        }
        // A minority cannot know whether the others have changed the setting since.
        if Obstacle::no_majority(survey).is_some() || self.all.iter().any(Amendment::moves_data) && !state.is_balanced()
        {
            self.finished_at = None;
            return poll.wait(Some(0), Obstacle::to_moves(survey));
        }
        let behind = poll.behind(*self.finished_at.get_or_insert(survey.epoch), self.all.iter().any(needs_all_members));
        match behind.first().map(|member| Obstacle::waiting_for(member)) {
            None => Ok(Outcome::Done),
            obstacle => poll.wait(Some(behind.len() as u64), obstacle),
        }
    }

    fn commit(&mut self, poll: &mut Poll<'_>, state: &ClusterState, amendment: Amendment) -> Result<Outcome, Refusal> {
        let survey = poll.survey;
        let is_first_attempt = self.begun_at.is_none();
        let begun_at = *self.begun_at.get_or_insert(survey.epoch);
        let planned_at = *self.planned_at.get_or_insert(survey.epoch);
        if let Amendment::AddKeyspace(keyspace) = &amendment {
            if state.reservation().is_some_and(|reservation| reservation.keyspace() == keyspace) {
                self.was_reserved = true;
                let unconfirmed = state.unconfirmed_members();
                let slowest =
                    unconfirmed.iter().filter_map(|id| survey.member_with_id(*id)).min_by_key(|it| it.is_up());
                let obstacle = Obstacle::no_majority(survey).or(slowest.map(Obstacle::waiting_for));
                return poll.wait(Some(unconfirmed.len() as u64), obstacle);
            }
            if state.occupied_prefix().is_some_and(|(prefix, at)| *prefix == keyspace.prefix && at > begun_at) {
                return Err(Refusal::PrefixOccupied(keyspace.prefix.clone()));
            }
            if self.was_reserved {
                return Err(Refusal::Superseded);
            }
        }
        state.check_amendment(&amendment, planned_at).map_err(Refusal::Amendment)?;
        // Higher levels could cost keys their quorum, and a reserved prefix would wait until the member is back.
        let is_missing = |member: &&MemberReport| match member.is_lost {
            true => member.partitions > 0,
            false => !member.is_serving() || !member.is_up(),
        };
        match survey.members.iter().find(is_missing).filter(|_| needs_all_members(&amendment)) {
            Some(member) if is_first_attempt => return Err(Refusal::MemberUnavailable(member.name.clone())),
            // An earlier attempt may still be committed, so it is too late to say that nothing was changed.
            Some(member) => return poll.wait(None, Some(Obstacle::waiting_for(member))),
            None => {}
        }
        if let Some(node) = replica_needed_by(&amendment, state) {
            let rebuilding = Obstacle::Rebuilding(survey.name_of(node));
            return poll.wait(None, Obstacle::to_rebuilds(survey, None).or(Some(rebuilding)));
        }
        poll.submit(Instruction::Amend(amendment, planned_at), poll.timeouts.detection)?;
        poll.wait(None, Obstacle::no_majority(survey))
    }
}

/// Returns whether an amendment's guarantee holds only once every coordinator has applied it.
fn needs_all_members(amendment: &Amendment) -> bool {
    matches!(amendment, Amendment::SetLevels { .. } | Amendment::AddKeyspace(_))
}

/// Returns a member whose replica must be rebuilt before new levels can be met.
fn replica_needed_by(amendment: &Amendment, state: &ClusterState) -> Option<NodeId> {
    let Amendment::SetLevels { prefix, r, w, level } = amendment else { return None };
    let (group, _) = state.groups().find(|(group, _)| state.keyspaces_of(*group).any(|it| it.prefix == *prefix))?;
    let partitions = (0..state.partitions()).map(|at| state.replicas(group, PartitionId(at)));
    let short = partitions.filter(|replicas| level.is_some() || !replicas.can_reach_quorum(*r.max(w)));
    short.flat_map(|replicas| replicas.replicas()).find(|replica| !replica.counted).map(|replica| replica.node)
}

impl Amendment {
    /// Returns whether a command waits for the rebalancer after this amendment.
    pub fn moves_data(&self) -> bool {
        matches!(self, Self::SetWeight { .. } | Self::SetReplicas { .. } | Self::Resume)
    }
}

//! `remove --host`: starts the removal of every member of a host, and waits until all have left.
//!
//! A removal cannot be undone, so none starts unless all are possible. All start before the wait, so that the data of
//! one member does not move to the next one to leave.

use super::remove::Removal;
use super::{Outcome, Poll};
use crate::cluster::{Change, ClusterState};
use crate::operator::host::host_of;
use crate::operator::refusal::Refusal;
use crate::operator::shrink;
use crate::operator::survey::{MemberReport, Survey};
use crate::types::id::{EntryId, NodeId};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct HostRemoval {
    host: String,
    is_lost: bool,
    /// The members that the host had at first. One that joins later is not removed.
    removals: BTreeMap<NodeId, Removal>,
}

impl HostRemoval {
    pub(super) fn new(host: String, is_lost: bool) -> Self {
        Self { host, is_lost, removals: BTreeMap::new() }
    }

    pub(super) fn poll(&mut self, poll: &mut Poll<'_>) -> Result<Outcome, Refusal> {
        let survey = poll.survey;
        let Some(state) = survey.state.as_ref().filter(|_| survey.is_from_member()) else {
            return poll.wait_for_metadata(None);
        };
        if self.removals.is_empty() {
            self.plan(survey, state)?;
        }

        let remaining = |id: &NodeId| survey.member_with_id(*id).filter(|_| state.is_member(*id));
        let partitions = self.removals.keys().filter_map(remaining).map(|member| member.partitions).sum();

        // Running members come first: they refuse `--lost` before any data is given up.
        let is_committed = |member: &MemberReport| if self.is_lost { member.is_lost } else { member.is_leaving };
        let unfinished = self.removals.iter_mut().filter_map(|(id, removal)| Some((remaining(id)?, removal)));
        let next = unfinished.min_by_key(|(member, _)| (is_committed(member), !member.has_data(), !member.is_up()));
        let Some((_, removal)) = next else { return Ok(Outcome::Done) };

        let mut outcome = removal.poll(poll)?;
        if let Outcome::Waiting(progress) = &mut outcome {
            progress.remaining = Some(partitions);
        }
        Ok(outcome)
    }

    fn plan(&mut self, survey: &Survey, state: &ClusterState) -> Result<(), Refusal> {
        let members: Vec<&MemberReport> = survey.members_on(&self.host).collect();
        if members.is_empty() {
            return Err(survey.no_such_host(&self.host));
        }

        let to_start: Vec<NodeId> = members.iter().filter(|it| !it.is_leaving).map(|it| it.id).collect();
        if !to_start.is_empty() {
            check_capacity(survey, state, &to_start)?;
            self.check_spread(survey, state)?;
        }

        self.removals = members.iter().map(|it| (it.id, Removal::new(it.name.clone(), self.is_lost))).collect();
        Ok(())
    }

    /// Checks that a host remains for each replica of a key.
    fn check_spread(&self, survey: &Survey, state: &ClusterState) -> Result<(), Refusal> {
        let holders = survey.members.iter().filter(|member| !member.is_leaving && state.weight(member.id) > 0);
        let hosts: BTreeSet<&str> = holders.map(|it| host_of(&it.address)).filter(|host| *host != self.host).collect();

        let keyspaces = state.groups().flat_map(|(group, _)| state.keyspaces_of(group));
        let replicas = keyspaces.map(|keyspace| keyspace.n).max().unwrap_or_default();
        if hosts.len() < replicas.into() { Err(Refusal::TooFewHosts { replicas }) } else { Ok(()) }
    }
}

/// Checks that the cluster would accept the removal of each of these members after that of the earlier ones.
fn check_capacity(survey: &Survey, state: &ClusterState, leaving: &[NodeId]) -> Result<(), Refusal> {
    let mut after = state.clone();
    for &node in leaving {
        let entry = EntryId { epoch: after.epoch().next(), ..after.last_applied() };
        let (rows, error) = after.rows_for(entry, after.epoch(), &Change::Leave { node, is_lost: false });
        if let Some(error) = error {
            return Err(shrink::refusal(state, leaving, error, |id| survey.name_of(id)));
        }
        rows.into_iter().for_each(|row| after.merge_row(row));
    }
    Ok(())
}

//! `upgrade`: raises every member's disk format, and only then the cluster version.

use super::{Order, Outcome, Poll};
use crate::cluster::ClusterVersion;
use crate::operator::instruction::{Instruction, check_version};
use crate::operator::obstacle::Obstacle;
use crate::operator::refusal::Refusal;
use crate::operator::survey::MemberReport;
use crate::types::id::Epoch;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Upgrade {
    version: ClusterVersion,
    has_begun: bool,
    /// The first surveyed epoch at which the cluster had the version.
    finalized_at: Option<Epoch>,
}

impl Upgrade {
    pub(super) fn new(version: ClusterVersion) -> Self {
        Self { version, has_begun: false, finalized_at: None }
    }

    pub(super) fn poll(&mut self, poll: &mut Poll<'_>) -> Result<Outcome, Refusal> {
        let (survey, version) = (poll.survey, self.version);
        if survey.state.as_ref().is_some_and(|state| state.version() >= version) {
            let behind = poll.behind(*self.finalized_at.get_or_insert(survey.epoch), self.has_begun);
            let Some(first) = behind.first() else { return Ok(Outcome::Done) };
            return poll.wait(Some(behind.len() as u64), Some(Obstacle::waiting_for(first)));
        }
        for member in &survey.members {
            member.node.iter().try_for_each(|node| check_version(&member.name, node.supported_version, version))?;
        }
        match survey.members.iter().find(|member| !member.is_serving() || !member.is_up()) {
            Some(missing) if self.has_begun => return poll.wait(None, Some(Obstacle::waiting_for(missing))),
            Some(missing) => return Err(Refusal::MemberUnavailable(missing.name.clone())),
            None => {}
        }
        let Some(state) = &survey.state else { return poll.wait_for_metadata(None) };
        self.has_begun = true;
        let disk_version = |member: &MemberReport| member.node.as_ref().map(|node| node.disk_version);
        if let Some(amendment) = state.finalization(|id| Some(disk_version(survey.member_with_id(id)?)?.min(version))) {
            poll.submit(Instruction::Amend(amendment, survey.epoch), poll.timeouts.detection)?;
            return poll.wait(None, Obstacle::no_majority(survey));
        }
        let mut pending = survey.members.iter().filter(|member| disk_version(member) < Some(version));
        let raise = |member: &MemberReport| Order {
            to: member.name.clone(),
            instruction: Instruction::RaiseDiskVersion(version),
        };
        poll.repeat(pending.clone().map(raise).collect());
        poll.wait(None, pending.next().map(Obstacle::waiting_for))
    }
}

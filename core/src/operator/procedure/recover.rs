//! `recover`: restores a leader, admits every node that asks, and gives up on data that cannot be rebuilt.

use super::{Order, Outcome, Poll, Stopwatch};
use crate::operator::instruction::Instruction;
use crate::operator::obstacle::Obstacle;
use crate::operator::refusal::Refusal;
use crate::operator::survey::{Condition, MemberReport};
use alloc::string::String;
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Recovery {
    survivor: String,
    has_begun: bool,
    leaderless: Stopwatch,
    incomplete: Stopwatch,
}

impl Recovery {
    pub(super) fn new(survivor: String) -> Self {
        Self { survivor, ..Self::default() }
    }

    pub(super) fn poll(&mut self, poll: &mut Poll<'_>) -> Result<Outcome, Refusal> {
        let survey = poll.survey;
        // The survivor may restart while the command runs, but it must keep its data.
        let is_usable = |member: &&MemberReport| member.has_data() || self.has_begun && !member.needs_replacement();
        let survivor = survey.member(&self.survivor).filter(is_usable).filter(|member| !member.is_lost);
        let survivor = survivor.ok_or_else(|| Refusal::NotASurvivor(self.survivor.clone()))?;
        self.has_begun = true;
        let members = || survey.members.iter();
        let out_of_sync = members().map(MemberReport::out_of_sync).sum();
        let is_healthy = |member: &MemberReport| member.is_serving() && member.is_up() && !member.is_lost;
        let damaged = || members().filter(|member| member.node.as_ref().is_some_and(|node| !node.lost_keys.is_empty()));
        if out_of_sync == 0
            && damaged().next().is_none()
            && members().all(is_healthy)
            && survey.is_majority(MemberReport::is_serving)
        {
            return Ok(Outcome::Done);
        }
        if self.is_majority_lost(poll, survivor) {
            // The survivor would commit other changes at epochs that this member has already applied.
            if let Some(newer) = survey.best_survivor().filter(|best| best.epoch() > survivor.epoch()) {
                return Err(Refusal::NewerSurvivor(newer.name.clone()));
            }
            poll.submit_to(&[survivor], Instruction::VoteAlone, poll.timeouts.detection)?;
        } else if survivor.is_serving() {
            let instructions = self.repairs(poll, out_of_sync).into_iter();
            let orders = instructions.map(|instruction| Order { to: self.survivor.clone(), instruction });
            let give_up =
                |member: &MemberReport| Order { to: member.name.clone(), instruction: Instruction::GiveUpLostKeys };
            poll.repeat(orders.chain(damaged().map(give_up)).collect());
        }
        let mut awaited = members().filter(|member| !member.is_lost && !asks_to_rejoin(member));
        let silent = awaited.find(|member| member.node.is_none() || !member.is_up());
        let is_paused = survey.is_paused() && members().any(|member| member.is_lost);
        let obstacle = Obstacle::newest_copy(survey)
            .or(silent.map(Obstacle::waiting_for))
            .or(is_paused.then_some(Obstacle::Paused));
        poll.wait(Some(out_of_sync), obstacle)
    }

    /// A member that becomes the only voter while a majority exists splits the cluster, so this outwaits elections, and
    /// is never true while a majority of the voters reports that it serves.
    fn is_majority_lost(&mut self, poll: &Poll<'_>, survivor: &MemberReport) -> bool {
        let is_leaderless = survivor.node.as_ref().is_some_and(|node| node.leader.is_none())
            && !poll.survey.members.iter().any(MemberReport::is_leader)
            && !poll.survey.is_majority(MemberReport::is_serving);
        self.leaderless.has_lasted(is_leaderless, poll.now, poll.timeouts.majority_lost)
    }

    fn repairs(&mut self, poll: &Poll<'_>, out_of_sync: u64) -> Vec<Instruction> {
        let survey = poll.survey;
        let rejoining = survey
            .members
            .iter()
            .filter(|member| asks_to_rejoin(member))
            .map(|member| Instruction::Admit(member.name.clone()));
        let new = survey.newcomers.iter().map(|newcomer| Instruction::AdmitNew(newcomer.name.clone()));
        // A member that is restarting gets time to return, because a survivor of release 0.5.0 would not wait for it.
        let is_incomplete = Obstacle::unavailable_member(survey, None).is_some();
        let is_settled = self.incomplete.has_lasted(is_incomplete, poll.now, poll.timeouts.detection) || !is_incomplete;
        // Without the metadata, the survivor decides: it refuses if every partition can be rebuilt.
        let has_loss = is_settled && survey.has_data_loss().unwrap_or(out_of_sync > 0);
        rejoining.chain(new).chain(has_loss.then_some(Instruction::AcceptDataLoss)).collect()
    }
}

fn asks_to_rejoin(member: &MemberReport) -> bool {
    member.needs_replacement() && member.condition() != Some(Condition::Refused)
}

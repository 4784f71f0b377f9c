//! `remove` and `remove --lost`: starts a member's removal, and waits until it has left.

use super::{Outcome, Poll, Stopwatch};
use crate::operator::instruction::{Instruction, removal};
use crate::operator::obstacle::Obstacle;
use crate::operator::refusal::Refusal;
use crate::types::id::NodeId;
use alloc::string::String;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Removal {
    name: String,
    is_lost: bool,
    /// The member that had the name at first. A later member with the same name is not removed.
    id: Option<NodeId>,
    looking_up: Stopwatch,
}

impl Removal {
    pub(super) fn new(name: String, is_lost: bool) -> Self {
        Self { name, is_lost, ..Self::default() }
    }

    pub(super) fn poll(&mut self, poll: &mut Poll<'_>) -> Result<Outcome, Refusal> {
        let (survey, name) = (poll.survey, self.name.clone());
        if !survey.is_from_member() {
            return poll.wait_for_metadata(None);
        }
        let id = match self.id {
            Some(id) => id,
            None => *self.id.insert(survey.require_member(&name)?.id),
        };
        let Some(member) = survey.member(&name).filter(|member| member.id == id) else { return Ok(Outcome::Done) };
        let is_committed = if self.is_lost { member.is_lost } else { member.is_leaving };
        // A machine that has just failed still shows as up for a few seconds.
        let looks_up = self.is_lost && !is_committed && (member.is_up() || member.has_data());
        if self.looking_up.has_lasted(looks_up, poll.now, poll.timeouts.detection) || looks_up && member.has_data() {
            return Err(Refusal::StillRunning(name));
        }
        if !is_committed && !looks_up {
            if let Some(state) = &survey.state {
                removal(state, id, self.is_lost, |id| survey.name_of(id))?;
            }
            let instruction = if self.is_lost { Instruction::RemoveLost(name) } else { Instruction::Remove(name) };
            poll.submit(instruction, poll.timeouts.detection)?;
        }
        // A member that is down will block its removal, even if an election still delays the first step.
        let obstacle = if member.is_leaving || !self.is_lost && member.is_down() {
            Obstacle::to_moves(survey)
        } else {
            Obstacle::no_majority(survey)
        };
        poll.wait(Some(member.partitions), obstacle)
    }
}

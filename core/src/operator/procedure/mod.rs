//! The state machine that runs one command. Each kind of command has its own file; `delivery` sends and repeats their
//! instructions.

mod admit;
mod admit_host;
mod amend;
mod delivery;
mod recover;
mod remove;
mod remove_host;
mod upgrade;

use super::command::{Command, Timeouts};
use super::instruction::Instruction;
use super::obstacle::Obstacle;
use super::refusal::Refusal;
use super::survey::{MemberReport, Survey};
use crate::types::id::Epoch;
use crate::types::time::{Duration, Instant};
use alloc::string::String;
use alloc::vec::Vec;
use delivery::Delivery;
use serde::{Deserialize, Serialize};

/// A running command.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Procedure {
    task: Task,
    timeouts: Timeouts,
    delivery: Delivery,
    /// The highest epoch of any member's survey so far.
    epoch: Epoch,
    remaining: Option<u64>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
enum Task {
    Admit(admit::Admission),
    Remove(remove::Removal),
    Recover(recover::Recovery),
    Upgrade(upgrade::Upgrade),
    Amend(amend::Amendments),
    AdmitHost(admit_host::HostAdmission),
    RemoveHost(remove_host::HostRemoval),
}

/// The result of one poll. All but `Waiting` end the command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Outcome {
    /// The command continues.
    Waiting(Progress),
    /// The cluster is in the requested state.
    Done,
    /// The command cannot succeed.
    Refused(Refusal),
}

/// The state of an unfinished command.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Progress {
    /// The instructions to send now, in order.
    pub orders: Vec<Order>,
    /// The work that is left: replicas to rebuild (add, replace, recover), partitions to hand over (remove), or members
    /// that have not confirmed (upgrade, amend). `None` until an admission, upgrade or amendment is committed.
    pub remaining: Option<u64>,
    /// The condition that blocks the command, if any.
    pub obstacle: Option<Obstacle>,
}

/// An instruction and its recipient.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Order {
    /// The name of a member in the survey.
    pub to: String,
    /// The instruction.
    pub instruction: Instruction,
}

/// A member's answer to an order.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Reply {
    /// The member took the action. A proposal may still be lost.
    Accepted,
    /// The member refused, with the text of its [`Refusal`].
    Refused(String),
    /// The member did not answer. It may have taken the action.
    Unreachable,
}

/// The inputs of one poll.
struct Poll<'a> {
    now: Instant,
    survey: &'a Survey,
    timeouts: Timeouts,
    delivery: &'a mut Delivery,
}

/// Measures how long a condition has held in consecutive polls.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
struct Stopwatch(Option<Instant>);

impl Procedure {
    /// Starts a command.
    pub fn new(command: Command, timeouts: Timeouts) -> Self {
        let task = match command {
            Command::Add(name) => Task::Admit(admit::Admission::new(name, false)),
            Command::Replace(name) => Task::Admit(admit::Admission::new(name, true)),
            Command::Remove(name) => Task::Remove(remove::Removal::new(name, false)),
            Command::RemoveLost(name) => Task::Remove(remove::Removal::new(name, true)),
            Command::Recover(name) => Task::Recover(recover::Recovery::new(name)),
            Command::Upgrade(version) => Task::Upgrade(upgrade::Upgrade::new(version)),
            Command::Amend { amendments, planned_at } => Task::Amend(amend::Amendments::new(amendments, planned_at)),
            Command::AddHost(host) => Task::AdmitHost(admit_host::HostAdmission::new(host)),
            Command::RemoveHost(host) => Task::RemoveHost(remove_host::HostRemoval::new(host, false)),
            Command::RemoveLostHost(host) => Task::RemoveHost(remove_host::HostRemoval::new(host, true)),
        };
        Self { task, timeouts, delivery: Delivery::default(), epoch: Epoch(0), remaining: None }
    }

    /// Decides the next step from a new survey.
    pub fn poll(&mut self, now: Instant, survey: &Survey) -> Outcome {
        let is_stale = survey.epoch < self.epoch;
        if survey.is_from_member() {
            self.epoch = self.epoch.max(survey.epoch);
        }
        let poll = &mut Poll { now, survey, timeouts: self.timeouts, delivery: &mut self.delivery };
        let result = match &mut self.task {
            // The members that knew the newer epochs may be the lost ones.
            Task::Recover(recovery) => recovery.poll(poll),
            _ if is_stale => poll.wait_for_metadata(self.remaining),
            Task::Admit(admission) => admission.poll(poll),
            Task::Remove(removal) => removal.poll(poll),
            Task::Upgrade(upgrade) => upgrade.poll(poll),
            Task::Amend(amendments) => amendments.poll(poll),
            Task::AdmitHost(admission) => admission.poll(poll),
            Task::RemoveHost(removal) => removal.poll(poll),
        };
        if let Ok(Outcome::Waiting(progress)) = &result {
            self.remaining = progress.remaining;
        }
        result.unwrap_or_else(Outcome::Refused)
    }

    /// Returns what keeps a new member from getting its share of the replicas, once `add` is done without it.
    pub fn share_blocked_by(&self) -> Option<&Obstacle> {
        match &self.task {
            Task::Admit(admission) => admission.blocked_by.as_ref(),
            Task::AdmitHost(admission) => admission.blocked_by.as_ref(),
            Task::Remove(_) | Task::Recover(_) | Task::Upgrade(_) | Task::Amend(_) | Task::RemoveHost(_) => None,
        }
    }

    /// Records the answer to an order. An order without an answer is repeated like an accepted one.
    pub fn on_reply(&mut self, order: &Order, reply: Reply) {
        self.delivery.on_reply(order, reply);
    }
}

impl<'a> Poll<'a> {
    /// Ends the poll without ending the command.
    fn wait(&mut self, remaining: Option<u64>, obstacle: Option<Obstacle>) -> Result<Outcome, Refusal> {
        let (orders, rejection) = self.delivery.end_poll();
        Ok(Outcome::Waiting(Progress { orders, remaining, obstacle: obstacle.or(rejection) }))
    }

    fn wait_for_metadata(&mut self, remaining: Option<u64>) -> Result<Outcome, Refusal> {
        self.wait(remaining, Obstacle::no_majority(self.survey).or(Some(Obstacle::StaleSurvey)))
    }

    /// Returns the members that have not applied `epoch`. Unless `needs_all` is set, those that are down or without
    /// data are exempt, because they catch up when they return.
    fn behind(&self, epoch: Epoch, needs_all: bool) -> Vec<&'a MemberReport> {
        let is_needed = |member: &&MemberReport| !member.is_lost && (needs_all || member.is_up() || member.has_data());
        let needed = self.survey.members.iter().filter(is_needed);
        needed.filter(|member| !member.has_data() || member.epoch() < Some(epoch)).collect()
    }
}

impl Stopwatch {
    /// Records whether the condition `holds` now, and returns whether it has held for `time`.
    fn has_lasted(&mut self, holds: bool, now: Instant, time: Duration) -> bool {
        self.0 = holds.then(|| self.0.unwrap_or(now));
        self.0.is_some_and(|since| now.since(since) >= time)
    }
}

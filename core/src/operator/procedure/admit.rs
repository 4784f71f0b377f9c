//! `add` and `replace`: admits a node that asks to join, and waits until its replicas are in sync.
//!
//! `add` also waits for the moves that have not begun. It does without those that only the operator can unblock, since
//! the next step may be what does: a cluster of three can remove a lost member only once it has a fourth.

use super::{Outcome, Poll, Stopwatch};
use crate::operator::instruction::{Instruction, check_growth, check_identity};
use crate::operator::obstacle::Obstacle;
use crate::operator::refusal::Refusal;
use crate::operator::survey::{Condition, Link, MemberReport, Survey};
use crate::types::id::Epoch;
use crate::types::time::Duration;
use alloc::string::String;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Admission {
    name: String,
    may_replace: bool,
    /// Whether some survey lacked a member with this name.
    was_absent: bool,
    /// Whether some survey had a member with this name.
    was_member: bool,
    /// Whether the node was told to restart without its data.
    is_rejoining: bool,
    asking: Stopwatch,
    finalizing: Stopwatch,
    conflicting: Stopwatch,
    up_without_report: Stopwatch,
    /// The number of replicas that the member has yet to get, and the epoch for which it was planned.
    missing_share: Option<(Epoch, u64)>,
    blocked: Stopwatch,
    /// What has kept the member from getting its share, once the command is done.
    pub(super) blocked_by: Option<Obstacle>,
}

impl Admission {
    pub(super) fn new(name: String, may_replace: bool) -> Self {
        Self { name, may_replace, ..Self::default() }
    }

    pub(super) fn poll(&mut self, poll: &mut Poll<'_>) -> Result<Outcome, Refusal> {
        let survey = poll.survey;
        if !self.may_replace && !self.was_member && (survey.member(&self.name).is_none() || !survey.is_from_member()) {
            return self.admit_newcomer(poll);
        }
        let member = survey.require_member(&self.name)?;
        self.was_member = true;
        let lacks_report = self.is_up_without_report(poll, member);
        // Success needs the node's own report or a member's evidence.
        let is_admitted = Self::reports_serving(poll, member) || lacks_report && survey.is_seen_serving(member.id);
        // Reports lag behind an admission, so a conflict counts only if it lasts.
        let conflict = self.conflict(poll, member);
        let is_lasting = self.conflicting.has_lasted(conflict.is_some(), poll.now, poll.timeouts.detection);
        match conflict {
            Some(refusal) if is_lasting => return Err(refusal),
            Some(_) => {}
            None if is_admitted => {
                return match member.out_of_sync() {
                    _ if member.is_leaving => Err(Refusal::Leaving(self.name.clone())),
                    // A minority cannot know whether the others have removed the member since.
                    0 if survey.is_current() && Obstacle::no_majority(survey).is_none() => {
                        self.await_share(poll, member)
                    }
                    0 => poll.wait_for_metadata(Some(self.missing_share(survey, member))),
                    moving => {
                        let remaining = moving.max(self.missing_share(survey, member));
                        poll.wait(Some(remaining), Obstacle::to_rebuilds(survey, Some(&self.name)))
                    }
                };
            }
            None if self.may_replace => self.readmit(poll, member)?,
            // Another instruction would admit whichever node asks under this name next.
            None => {}
        }
        let unreachable = || Obstacle::Unreachable { name: self.name.clone(), address: member.address.clone() };
        let is_unreachable = member.link == Link::Down || member.link == Link::Up && member.is_partitioned;
        let no_report = lacks_report.then(|| Obstacle::NoReport(self.name.clone()));
        poll.wait(None, Obstacle::no_majority(survey).or_else(|| is_unreachable.then(unreachable)).or(no_report))
    }

    fn await_share(&mut self, poll: &mut Poll<'_>, member: &MemberReport) -> Result<Outcome, Refusal> {
        let (survey, missing) = (poll.survey, self.missing_share(poll.survey, member));
        let is_slow = member.node.as_ref().is_some_and(|node| node.is_slow);
        let obstacle = Obstacle::to_moves(survey).or_else(|| is_slow.then(|| Obstacle::Slow(self.name.clone())));

        let is_blocked = self.blocked.has_lasted(obstacle.is_some(), poll.now, poll.timeouts.detection);
        if missing == 0 || is_blocked || survey.is_paused() {
            self.blocked_by = obstacle.filter(|_| missing > 0);
            return Ok(Outcome::Done);
        }
        poll.wait(Some(missing), obstacle)
    }

    /// Returns how many replicas a new member would still get if all members were up, or how many partitions still lack
    /// one because the cluster has grown. Planning that is slow.
    fn missing_share(&mut self, survey: &Survey, member: &MemberReport) -> u64 {
        let rebalances = survey.members.iter().flat_map(|member| &member.node).all(|node| node.rebalances);
        let Some(state) = survey.state.as_ref().filter(|_| rebalances && !self.may_replace) else { return 0 };
        if self.missing_share.is_none_or(|(epoch, _)| epoch != state.epoch()) {
            let (now, later) = state.remaining_moves().members.get(&member.id).copied().unwrap_or_default();
            let missing = later.saturating_sub(now).max(state.partitions_below_default_count()) as u64;
            // Some moves still go on.
            if self.missing_share.replace((state.epoch(), missing)).is_some_and(|(_, before)| before != missing) {
                self.blocked = Stopwatch::default();
            }
        }
        self.missing_share.map_or(0, |(_, missing)| missing)
    }

    fn admit_newcomer(&mut self, poll: &mut Poll<'_>) -> Result<Outcome, Refusal> {
        let (survey, timeouts) = (poll.survey, poll.timeouts);
        self.was_absent |= survey.is_from_member();
        let newcomer = survey.newcomers.iter().find(|newcomer| newcomer.name == self.name);
        // Waiting cannot resolve such a conflict, so it is reported at once.
        if let Some(newcomer) = newcomer {
            let members = survey.members.iter().map(|member| (member.name.as_str(), member.address.as_str()));
            check_identity(&newcomer.name, &newcomer.address, members)?;
        }
        // A new cluster finalizes its version by itself, but not once it has a member that has joined below that version.
        let is_finalizing = is_about_to_finalize(survey);
        let is_overdue = self.finalizing.has_lasted(is_finalizing, poll.now, timeouts.detection);
        if is_finalizing && !is_overdue {
            return poll.wait(None, Obstacle::no_majority(survey));
        }
        let has_asked = self.asking.has_lasted(newcomer.is_some(), poll.now, timeouts.detection);
        // A cluster that has just been bootstrapped needs a moment to record that its count is the default.
        if let Some(state) = survey.state.as_ref().filter(|_| has_asked) {
            check_growth(state)?;
        }
        let grace = if has_asked { timeouts.detection } else { timeouts.new_node };
        poll.submit(Instruction::AdmitNew(self.name.clone()), grace)?;
        let missing = newcomer.is_none().then(|| Obstacle::NoJoiner(self.name.clone()));
        poll.wait(None, Obstacle::no_majority(survey).or(missing))
    }

    fn readmit(&mut self, poll: &mut Poll<'_>, member: &MemberReport) -> Result<(), Refusal> {
        let (name, timeouts) = (self.name.clone(), poll.timeouts);
        match member.condition() {
            Some(Condition::Refused) => {
                self.is_rejoining = true;
                poll.submit_to(&[member], Instruction::Rejoin(name), timeouts.detection)
            }
            // A member that runs with its data keeps its place, even if another node asks for it.
            Some(Condition::Serving | Condition::Starting | Condition::Bootstrapping) => Ok(()),
            None if member.link == Link::Up => Ok(()),
            Some(Condition::Joining) | None => {
                let will_ask = self.is_rejoining || member.node.is_some() && member.link != Link::Rejoining;
                let grace = if will_ask { timeouts.new_node } else { timeouts.detection };
                // An admitted node no longer asks, however long it takes to catch up, so refusals then mean nothing.
                let grace = if poll.delivery.was_accepted { Duration::from_micros(u64::MAX) } else { grace };
                poll.submit(Instruction::Admit(name), grace)
            }
        }
    }

    /// Returns the reason to give up, should the member stay as it is.
    fn conflict(&self, poll: &Poll<'_>, member: &MemberReport) -> Option<Refusal> {
        let (name, is_refused) = (self.name.clone(), member.condition() == Some(Condition::Refused));
        if member.has_data() && member.link == Link::Rejoining {
            Some(Refusal::Namesake(name))
        } else if !self.may_replace {
            // A node that this command has admitted may take long to catch up, but it does not ask again.
            let is_taken = if self.was_absent { is_refused || member.link == Link::Rejoining } else { !member.is_up() };
            is_taken.then_some(Refusal::NameTaken(name))
        } else if is_refused && !poll.survey.is_from_member() {
            Some(Refusal::NoSource(name))
        } else {
            (is_refused && member.link == Link::Up).then_some(Refusal::Duplicate(name))
        }
    }

    /// Returns whether the members have reached the node for some time, while the tool has not.
    fn is_up_without_report(&mut self, poll: &Poll<'_>, member: &MemberReport) -> bool {
        let holds = member.link == Link::Up && member.node.is_none() && !member.is_partitioned;
        // A node that has just failed or lost its data also looks up, but only until the members notice.
        self.up_without_report.has_lasted(holds, poll.now, poll.timeouts.detection)
    }

    /// Returns whether the member's admitted incarnation reports that it serves.
    fn reports_serving(poll: &Poll<'_>, member: &MemberReport) -> bool {
        // A replaced incarnation serves until it learns of its successor.
        let admitted = poll.survey.state.as_ref().and_then(|state| state.admitted_incarnation(member.id));
        member.link == Link::Up
            && member.is_serving()
            && admitted.map(|incarnation| incarnation.admitted) <= member.epoch()
    }
}

/// Returns whether the disk of every member allows a higher cluster version.
fn is_about_to_finalize(survey: &Survey) -> bool {
    let disk_version = |id| Some(survey.member_with_id(id)?.node.as_ref()?.disk_version);
    survey.state.as_ref().is_some_and(|state| state.finalization(disk_version).is_some())
}

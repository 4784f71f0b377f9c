//! Delivery of instructions: chooses a member, repeats the instruction, and decides when a refusal is final.
//!
//! An instruction goes to one member at a time, so that two members never propose different changes for it at once.
//! Each attempt uses the next member, because the last one may be partitioned away or behind.

use super::{Order, Poll, Reply, Stopwatch};
use crate::operator::instruction::Instruction;
use crate::operator::obstacle::Obstacle;
use crate::operator::refusal::Refusal;
use crate::operator::survey::MemberReport;
use crate::types::time::{Duration, Instant};
use alloc::string::String;
use alloc::vec::Vec;
use core::mem::take;
use serde::{Deserialize, Serialize};

/// The attempts to deliver a procedure's current instructions.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Delivery {
    /// The instructions that are being repeated.
    instructions: Vec<Instruction>,
    /// Whether the current poll still asks for them.
    is_wanted: bool,
    outbox: Vec<Order>,
    sent_at: Option<Instant>,
    attempts: usize,
    /// Whether a member has accepted any attempt.
    pub(super) was_accepted: bool,
    /// The number of attempts that have failed since a member last accepted one.
    failures: usize,
    failing: Stopwatch,
    /// Whether the latest attempt has failed, so that the next member can be tried at once.
    has_failed: bool,
    /// The last member that refused since then, and its reason.
    rejection: Option<(String, String)>,
}

impl Delivery {
    pub(super) fn on_reply(&mut self, order: &Order, reply: Reply) {
        // The procedure has moved on; a late reply needs no action.
        if !self.instructions.contains(&order.instruction) {
            return;
        }
        self.has_failed = reply != Reply::Accepted;
        self.failures = if self.has_failed { self.failures + 1 } else { 0 };
        match reply {
            Reply::Accepted => (self.was_accepted, self.rejection) = (true, None),
            Reply::Refused(reason) => self.rejection = Some((order.to.clone(), reason)),
            Reply::Unreachable => {}
        }
    }

    /// Returns the orders of this poll, and the refusal that is holding them up.
    pub(super) fn end_poll(&mut self) -> (Vec<Order>, Option<Obstacle>) {
        if !take(&mut self.is_wanted) {
            *self = Self::default();
        }
        (take(&mut self.outbox), self.rejection.clone().map(|(by, reason)| Obstacle::Rejected { by, reason }))
    }

    /// Sets the current instructions, and returns whether it is time to send them.
    fn is_due(&mut self, instructions: Vec<Instruction>, now: Instant, retry: Duration) -> bool {
        if self.instructions != instructions {
            *self = Self { instructions, ..Self::default() };
        }
        self.is_wanted = true;
        self.sent_at.is_none_or(|at| now.since(at) >= retry)
    }
}

impl Poll<'_> {
    /// Sends an instruction to some member. Fails once all have been tried and none has accepted it for `grace`.
    pub(super) fn submit(&mut self, instruction: Instruction, grace: Duration) -> Result<(), Refusal> {
        let is_usable = |member: &&MemberReport| member.has_data() || member.node.is_none() && member.is_up();
        let mut members: Vec<&MemberReport> = self.survey.members.iter().filter(is_usable).collect();
        members.sort_by_key(|member| (!member.is_leader(), !member.is_serving()));
        self.submit_to(&members, instruction, grace)
    }

    /// Like [`Self::submit`], but only to one of `members`.
    pub(super) fn submit_to(
        &mut self,
        members: &[&MemberReport],
        instruction: Instruction,
        grace: Duration,
    ) -> Result<(), Refusal> {
        let delivery = &mut *self.delivery;
        let is_due = delivery.is_due([instruction.clone()].into(), self.now, self.timeouts.retry);
        let is_failing = delivery.failures > 0 || members.is_empty();
        if delivery.failing.has_lasted(is_failing, self.now, grace) && delivery.failures >= members.len() {
            let rejection = delivery.rejection.take();
            return Err(rejection.map_or(Refusal::Unreachable, |(by, reason)| Refusal::Rejected { by, reason }));
        }
        if !members.is_empty() && (take(&mut delivery.has_failed) || is_due) {
            delivery.outbox.push(Order { to: members[delivery.attempts % members.len()].name.clone(), instruction });
            (delivery.sent_at, delivery.attempts) = (Some(self.now), delivery.attempts + 1);
        }
        Ok(())
    }

    /// Sends orders to particular members, and repeats them whatever the replies are.
    pub(super) fn repeat(&mut self, orders: Vec<Order>) {
        let instructions = orders.iter().map(|order| order.instruction.clone()).collect();
        if self.delivery.is_due(instructions, self.now, self.timeouts.retry) {
            (self.delivery.outbox, self.delivery.sent_at) = (orders, Some(self.now));
        }
    }
}

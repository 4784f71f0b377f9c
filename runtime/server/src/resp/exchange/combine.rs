//! Write combining: sends consecutive writes of one pipeline to one chain key as a single transaction.
//!
//! A write to a chain key would otherwise wait until the one before it has committed. Each command still gets its own
//! reply, and its own error if its operand does not fit the value. Commands are combined only if the transaction can
//! fail in no way in which each of them could not: none has a condition or sets a TTL, and a plain `SET`, whose outcome
//! survives a failure of the head, is never combined with a command that needs a result.
//!
//! State: the steps of the newest call, until the session hands that call to the host.

use super::{CallContext, Exchange, HostCall, HostRequest, REPLY_OVERHEAD};
use crate::frontend_limits::FrontendLimit;
use crate::resp::decode::Request;
use crate::resp::endpoint::Endpoint;
use crate::resp::pipeline::ReplyShape;
use crate::resp::step::{Plan, Step, StepReply};
use quorate_core::io::input::{self, Command, KeyRequest, Lifetime};
use quorate_core::types::chain_update::{Condition, Edit};
use quorate_core::types::operation::{Operation, Ttl};

/// The writes that share one call and one slot.
#[derive(Debug, Default)]
pub(in crate::resp) struct CombinedWrites {
    /// The index of the call, and the number of its slot.
    target: Option<(usize, u64)>,
    /// Empty until a second write joins the call.
    steps: Vec<Step>,
}

impl CombinedWrites {
    /// Lets later commands join a command that has just made one call, which the host has not taken yet.
    pub(in crate::resp) fn open(&mut self, call: usize, slot: u64) {
        assert!(self.target.is_none(), "the previous writes are closed before another command runs");
        self.target = Some((call, slot));
    }

    /// Adds a request to the open call, and returns their slot. `parse` is called only if the two have the same key.
    ///
    /// The request needs no check of its rights, which are those of the first write.
    pub(in crate::resp) fn add(
        &mut self,
        exchange: &mut Exchange,
        calls: &[HostCall],
        request: &Request<'_>,
        parse: impl FnOnce() -> Option<Step>,
    ) -> Option<u64> {
        let (call, number) = self.target?;
        let HostRequest::Node(input::Request::Key(first)) = &calls[call].request else { return None };
        let charge = request.bytes() + REPLY_OVERHEAD;
        if request.arg_if(1) != Some(first.key.bytes()) || !self.has_room(exchange, first, charge) {
            return None;
        }
        let endpoint = &*exchange.endpoint;
        let step = parse().filter(|step| is_combinable(step, endpoint))?;
        let slot = exchange.slots.back_mut().expect("an unsent call has a slot");
        let earlier = match self.steps.first() {
            Some(earlier) => earlier.clone(),
            None => step_of(first, &slot.shape).filter(|step| is_combinable(step, endpoint))?,
        };
        if earlier.needs_results() != step.needs_results() || slot.is_silent == exchange.client.wants_replies {
            return None;
        }
        self.steps.extend(self.steps.is_empty().then_some(earlier).into_iter().chain([step]));
        slot.charge += charge;
        exchange.in_flight_bytes += charge;
        exchange.client.begin_request();
        Some(number)
    }

    fn has_room(&self, exchange: &Exchange, first: &KeyRequest, charge: usize) -> bool {
        self.steps.len() < exchange.limits().in_flight_max
            && !exchange.endpoint.frontend_limits.is_reached(FrontendLimit::CombinedSteps, self.steps.len())
            && exchange.is_chain(first.key.bytes())
            && exchange.client.transaction.replays_left == 0
            && exchange.can_work_ahead(charge)
    }

    /// Turns the open call into the transaction of its writes, if there are several.
    pub(in crate::resp) fn close(&mut self, exchange: &mut Exchange, turn: &mut CallContext<'_>) {
        let Some((call, number)) = self.target.take().filter(|_| !self.steps.is_empty()) else { return };
        let plan = Plan::combined(std::mem::take(&mut self.steps));
        let HostRequest::Node(input::Request::Key(request)) = &mut turn.calls[call].request else {
            unreachable!("only a write of a key is joined")
        };
        request.command = plan.transaction.clone().into();
        let slot = &mut exchange.slots[(number - exchange.first_slot) as usize];
        // The key and the value would yield a retry token for the first write alone.
        slot.key.take_if(|_| !exchange.contexts.is_session);
        (slot.value, slot.shape) = (None, ReplyShape::Transaction(Box::new(plan)));
    }
}

/// Returns the step of a call that a single string command has made.
fn step_of(request: &KeyRequest, shape: &ReplyShape) -> Option<Step> {
    match (&request.command, shape) {
        _ if request.id.is_some() => None,
        (Command::Put { value, ttl: Lifetime::Forever, .. }, ReplyShape::Ok) => {
            let operation =
                Operation::Write { when: Condition::Always, then: Edit::Put(value.clone()), ttl: Ttl::Clear };
            Some(Step { operation, reply: StepReply::OkOrNull })
        }
        (_, ReplyShape::Transaction(plan)) => plan.single_step(),
        _ => None,
    }
}

fn is_combinable(step: &Step, endpoint: &Endpoint) -> bool {
    let operand = match (&step.operation, &step.reply) {
        (Operation::Write { when: Condition::Always, then, ttl }, reply) => match (then, ttl, reply) {
            (Edit::Put(value), Ttl::Clear, StepReply::OkOrNull) | (Edit::Append(value), Ttl::Keep, _) => value,
            (Edit::Add(_), Ttl::Keep, _) => return true,
            _ => return false,
        },
        (Operation::AddDecimal(increment), _) => increment,
        _ => return false,
    };
    operand.len() <= endpoint.facts.get().value_bytes_max
        && !endpoint.frontend_limits.is_exceeded(FrontendLimit::CombinedOperandBytes, operand.len())
}

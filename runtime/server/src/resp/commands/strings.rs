//! Handlers for string commands outside `MULTI`: each step becomes the simplest request that expresses it.
//!
//! Reads, unconditional writes and TTL changes work in every keyspace mode that has them. The other steps are
//! transactions, which only chains accept.

use super::data::{self, has_passed, lifetime};
use super::single_key::{SingleKeyCommand, read};
use super::{steps, ttl};
use crate::observe::metrics::Op;
use crate::resp::decode::Request;
use crate::resp::exchange::{CallContext, Exchange};
use crate::resp::join::{JoinKind, TtlChange};
use crate::resp::options::{self, Options};
use crate::resp::pipeline::ReplyShape;
use crate::resp::step::{Plan, Step, StepReply};
use crate::security::Right;
use crate::service::checks::{key, version};
use bytes::Bytes;
use quorate_core::io::input::{Command, Lifetime};
use quorate_core::types::chain_update::{Condition, Edit};
use quorate_core::types::id::Key;
use quorate_core::types::operation::{Operation, Ttl, TtlCondition};
use quorate_core::types::time::Duration;

const NEEDS_CHAIN: &str = "it needs a key in a keyspace with mode \"chain\"; see config new --default-mode";

const CONDITIONAL_EXPIRE: &str = "ERR NX, XX, GT and LT need a key in a keyspace with mode \"chain\", because elsewhere two \
    clients could both meet the condition; nothing was written: use such a key, or set redis.non_atomic_expire = true";

/// Handles `SET`.
pub(super) fn set(exchange: &mut Exchange, turn: &mut CallContext<'_>, request: &Request<'_>) -> Result<(), String> {
    let (key, value) = request.own_two(1);
    let step = ttl::set(request, value, turn.now.wall)?;
    send(exchange, turn, request, key, step, Options::default())
}

/// Handles any other command on one key that has a step.
pub(super) fn step(exchange: &mut Exchange, turn: &mut CallContext<'_>, request: &Request<'_>) -> Result<(), String> {
    let name = String::from_utf8_lossy(request.arg(0)).to_ascii_lowercase();
    let step = steps::parse(&name, request, turn.now.wall)?.expect("the table has this handler only for steps");
    send(exchange, turn, request, request.own(1), step, Options::default())
}

/// Handles `MEMORY`.
pub(super) fn memory(exchange: &mut Exchange, turn: &mut CallContext<'_>, request: &Request<'_>) -> Result<(), String> {
    read(exchange, turn, ReplyShape::Read(steps::memory_usage(request)?), &request.skip(1))
}

/// Handles `MSETNX`.
pub(super) fn msetnx(exchange: &mut Exchange, turn: &mut CallContext<'_>, request: &Request<'_>) -> Result<(), String> {
    let is_well_formed = !request.len().is_multiple_of(2);
    if is_well_formed && (3..request.len()).step_by(2).any(|at| request.arg(at) != request.arg(1)) {
        return Err(
            exchange.refuse("ERR MSETNX cannot be atomic across keys; nothing was written: use SETNX for each key")
        );
    }
    step(exchange, turn, request)
}

/// Handles `Q.CAS`, whose arguments are the key, the expected state and the new value.
pub(super) fn cas(exchange: &mut Exchange, turn: &mut CallContext<'_>, request: &Request<'_>) -> Result<(), String> {
    let id_position =
        request.len().checked_sub(3).filter(|at| *at >= 4 && request.arg(*at).eq_ignore_ascii_case(b"id"));
    let id = id_position.map(|at| options::operation_id(request, at)).transpose()?;
    let mut end = id_position.unwrap_or(request.len());
    let mut ttl = Ttl::Clear;
    if end >= 6 && request.arg(end - 2).eq_ignore_ascii_case(b"ttl") {
        let millis = options::number(request.arg(end - 1)).filter(|millis| *millis > 0);
        ttl = Ttl::After(Duration::from_millis(millis.ok_or("ERR TTL must be a positive number of milliseconds")?));
        end -= 2;
    }
    let when = match (request.arg(2).to_ascii_lowercase().as_slice(), end) {
        (b"nil", 4) => Condition::Absent,
        (_, 4) => Condition::Value(request.own(2)),
        (b"value", 5) => Condition::Value(request.own(3)),
        (b"version", 5) => Condition::Version(version(request.arg(3))?),
        _ => {
            return Err(
                "ERR syntax error: Q.CAS key NIL|value|VALUE v|VERSION v new [TTL ms] [ID client seq]".to_owned()
            );
        }
    };
    let operation = Operation::Write { when, then: Edit::Put(request.own(end - 1)), ttl };
    let step = Step { operation, reply: StepReply::Flag };
    send(exchange, turn, request, request.own(1), step, Options { id, ..Options::default() })
}

/// Handles `Q.ADD`.
pub(super) fn add(exchange: &mut Exchange, turn: &mut CallContext<'_>, request: &Request<'_>) -> Result<(), String> {
    if !request.arg(3).eq_ignore_ascii_case(b"id") {
        return Err("ERR syntax error: Q.ADD key delta ID client seq".to_owned());
    }
    let then = Edit::Add(options::integer(request.arg(2))?);
    let id = Some(options::operation_id(request, 3)?);
    let operation = Operation::Write { when: Condition::Always, then, ttl: Ttl::Keep };
    let step = Step { operation, reply: StepReply::Added };
    send(exchange, turn, request, request.own(1), step, Options { id, ..Options::default() })
}

fn send(
    exchange: &mut Exchange,
    turn: &mut CallContext<'_>,
    request: &Request<'_>,
    key_bytes: Bytes,
    step: Step,
    options: Options,
) -> Result<(), String> {
    if step.needs_read_right() {
        exchange.auth.authorize(Right::Read(request.arg(1)))?;
    }
    let key = key(key_bytes)?;
    let now = turn.now.wall;
    let (shape, command) = match (step.operation, step.reply) {
        (Operation::Read, StepReply::Before(projection)) => {
            return read(exchange, turn, ReplyShape::Read(projection), request);
        }
        (Operation::Write { when: Condition::Always, then: Edit::Put(value), ttl }, StepReply::OkOrNull) => {
            match has_passed(exchange, &key, ttl, now)? {
                true => (ReplyShape::Ok, Command::Delete { context: None, presented: None }),
                false => (ReplyShape::Ok, data::put(exchange, &key, value, ttl, now)?),
            }
        }
        (Operation::Expire { when, ttl }, StepReply::Flag)
            if when == TtlCondition::default() && has_passed(exchange, &key, ttl, now)? =>
        {
            return exchange.send_multi_key(turn, JoinKind::Delete, request, &[1]);
        }
        (Operation::Expire { when, ttl }, reply) if !exchange.is_chain(key.bytes()) => {
            if when != TtlCondition::default() && !exchange.endpoint.allows_non_atomic_expire {
                return Err(exchange.refuse(CONDITIONAL_EXPIRE));
            }
            let after = if let Lifetime::For(after) = lifetime(exchange, ttl, now)? { Some(after) } else { None };
            let returns_value = reply != StepReply::Flag;
            if returns_value || when != TtlCondition::default() {
                let kind = JoinKind::Expire(TtlChange { when, after, returns_value });
                return exchange.send_multi_key(turn, kind, request, &[1]);
            }
            (ReplyShape::Found, Command::Expire { after })
        }
        (operation, reply) => {
            if !exchange.is_chain(key.bytes()) {
                exchange.count_refusal(NEEDS_CHAIN);
            }
            send_plan(exchange, turn, request, key, Plan::single(Step { operation, reply }), options);
            return Ok(());
        }
    };
    let op = if matches!(command, Command::Delete { .. }) { Op::Del } else { Op::Put };
    SingleKeyCommand { op, shape, key, command }.send(exchange, turn, request, options);
    Ok(())
}

/// Sends a transaction to the node.
pub(super) fn send_plan(
    exchange: &mut Exchange,
    turn: &mut CallContext<'_>,
    request: &Request<'_>,
    key: Key,
    plan: Plan,
    options: Options,
) {
    let is_delete = matches!(plan.transaction.operations(), [Operation::Write { then: Edit::Delete, .. }]);
    let op = if is_delete { Op::Del } else { Op::Put };
    let command = Command::from(plan.transaction.clone());
    let shape = ReplyShape::Transaction(Box::new(plan));
    SingleKeyCommand { op, shape, key, command }.send(exchange, turn, request, options);
}

//! Handlers for `MULTI`, `EXEC`, `DISCARD`, `WATCH` and `UNWATCH`.
//!
//! String commands and scripts on one chain key are one atomic transaction. The chain's head evaluates it, unless it
//! has a script; then it runs on this node, as a script does. Nothing can make commands on several keys atomic, so
//! `EXEC` refuses them unless `redis.non_atomic_multi` is set. Each then starts when the one before it has finished.
//! With that setting, so do scripts on one key that together exceed the limits of a transaction.

use super::single_key::read;
use super::strings::send_plan;
use super::{scripts, steps};
use crate::resp::command::{Action, Command};
use crate::resp::decode::Request;
use crate::resp::exchange::{CallContext, Exchange, HostRequest};
use crate::resp::options::Options;
use crate::resp::pipeline::ReplyShape;
use crate::resp::reply::{Protocol, Writer};
use crate::resp::script_request::{Part, ScriptRequest, ScriptTransaction};
use crate::resp::step::{Plan, Step, StepReply, Watched};
use crate::resp::transaction::{Batch, Queue, Queued, Watch};
use crate::security::Right;
use crate::service::checks::key;
use crate::service::memory::SMALL_BYTES;
use bytes::Bytes;
use std::mem;
use std::sync::Arc;

/// Maximum number of commands in an atomic transaction, which is evaluated in one iteration of the event loop.
const STEPS_MAX: usize = 2_047;

const NOT_ATOMIC: &str = "EXECABORT Transaction discarded: MULTI is atomic only for string commands and scripts on \
     one key of a chain keyspace. Send the commands without MULTI (redis-py: pipeline(transaction=False)), or set \
     redis.non_atomic_multi = true to run them in order without atomicity";
const NOT_WATCHABLE: &str = "EXECABORT Transaction discarded: after WATCH, a transaction may use only string \
     commands and scripts on the watched key, which must be in a chain keyspace";

/// Queues a command if the connection is within `MULTI`. Returns false if it must be executed now.
pub(in crate::resp) fn queue(
    exchange: &mut Exchange,
    turn: &CallContext<'_>,
    command: &Command,
    request: &Request<'_>,
) -> bool {
    if exchange.client.transaction.queue.is_none()
        || matches!(command.name, "multi" | "exec" | "discard" | "watch" | "quit" | "reset")
    {
        return false;
    }
    if let Err(error) = check_queueable(exchange, command, request) {
        exchange.client.transaction.on_refusal();
        exchange.error(error);
        return true;
    }
    let queue = exchange.client.transaction.queue.as_mut().expect("checked above");
    if !queue.has_failed {
        for key in command.key_positions(request).map(|position| request.arg(position)) {
            queue.has_several_keys |= queue.key.get_or_insert_with(|| Bytes::copy_from_slice(key)) != key;
        }
        let parsed = if matches!(command.action, Action::Script(..)) {
            queue.script_arguments += request.len();
            scripts::parse(request).map(|eval| Some(Queued::Script(eval)))
        } else {
            steps::parse(command.name, request, turn.now.wall).map(|step| step.map(Queued::Step))
        };
        queue.commands.push(parsed.unwrap_or_else(|error| Some(Queued::Step(failing_step(error)))));
        let mut writer = Writer::new(&mut queue.requests, Protocol::Resp2);
        writer.array(request.len());
        (0..request.len()).for_each(|at| writer.bulk(request.arg(at)));
    }
    exchange.reply(|writer| writer.simple("QUEUED"));
    true
}

fn check_queueable(exchange: &Exchange, command: &Command, request: &Request<'_>) -> Result<(), String> {
    // Some of these change how replies are written, which would break the reply of `EXEC`.
    if matches!(command.action, Action::Handshake(_)) || command.name == "client" {
        return Err("ERR Command not allowed inside a transaction".to_owned());
    }
    let limits = exchange.limits();
    if exchange.client.transaction.bytes() + request.bytes() > 2 * limits.in_flight_bytes_max {
        return Err(format!("ERR a transaction can hold about {} bytes; split it", limits.in_flight_bytes_max));
    }
    // A transaction holds its memory for as long as the client likes, so others must not come to wait for it.
    if exchange.client.transaction.bytes() + request.bytes() > SMALL_BYTES && !exchange.usage().has_spare() {
        return Err("TRYAGAIN this node's buffers for clients are full; nothing was done".to_owned());
    }
    Ok(())
}

/// Handles `MULTI`.
pub(super) fn multi(exchange: &mut Exchange, _: &mut CallContext<'_>, _: &Request<'_>) {
    if exchange.client.transaction.queue.is_some() {
        return exchange.error("ERR MULTI calls can not be nested");
    }
    exchange.client.transaction.queue = Some(Queue::default());
    exchange.reply(|writer| writer.ok());
}

/// Handles `DISCARD`.
pub(super) fn discard(exchange: &mut Exchange, turn: &mut CallContext<'_>, request: &Request<'_>) {
    match exchange.client.transaction.queue.take() {
        Some(_) => unwatch(exchange, turn, request),
        None => exchange.error("ERR DISCARD without MULTI"),
    }
}

/// Handles `UNWATCH`.
pub(super) fn unwatch(exchange: &mut Exchange, _: &mut CallContext<'_>, _: &Request<'_>) {
    exchange.client.transaction.watch = Watch::None;
    exchange.reply(|writer| writer.ok());
}

/// Handles `WATCH`.
pub(super) fn watch(exchange: &mut Exchange, turn: &mut CallContext<'_>, request: &Request<'_>) -> Result<(), String> {
    if exchange.client.transaction.queue.is_some() {
        return Err("ERR WATCH inside MULTI is not allowed".to_owned());
    }
    let wanted = request.arg(1);
    let is_supported = exchange.is_chain(wanted) && (2..request.len()).all(|at| request.arg(at) == wanted);
    let watch = &mut exchange.client.transaction.watch;
    match watch {
        Watch::None if is_supported => *watch = Watch::Key(Bytes::copy_from_slice(wanted), None),
        Watch::Key(watched, _) if is_supported && watched == wanted => {}
        Watch::None | Watch::Key(..) | Watch::Refused => {
            *watch = Watch::Refused;
            return Err(exchange.refuse(
                "ERR WATCH supports only one key, in a keyspace with mode \"chain\"; EXEC fails until UNWATCH or DISCARD",
            ));
        }
    }
    // A pipelined read must wait, or another member could answer it with a value older than the watched one.
    exchange.mark_key(wanted);
    read(exchange, turn, ReplyShape::Watch, request)
}

/// Handles `EXEC`. All earlier requests have been answered.
pub(super) fn exec(exchange: &mut Exchange, turn: &mut CallContext<'_>, request: &Request<'_>) {
    let Some(queue) = exchange.client.transaction.queue.take() else {
        return exchange.error("ERR EXEC without MULTI");
    };
    let watch = mem::take(&mut exchange.client.transaction.watch);
    if let Err(error) = execute(exchange, turn, request, queue, watch) {
        exchange.error(error);
    }
}

fn execute(
    exchange: &mut Exchange,
    turn: &mut CallContext<'_>,
    request: &Request<'_>,
    queue: Queue,
    watch: Watch,
) -> Result<(), String> {
    let queued_bytes = queue.bytes();
    let Queue { commands, requests, key, has_several_keys, has_failed, .. } = queue;
    if has_failed {
        return Err("EXECABORT Transaction discarded because of previous errors.".to_owned());
    }

    let count = commands.len();
    let allows_non_atomic = exchange.endpoint.allows_non_atomic_multi;
    let may_be_split = allows_non_atomic && commands.iter().flatten().any(Queued::is_script);
    let must_be_split = may_be_split && count > steps_max(exchange);
    let commands: Option<Vec<Queued>> = commands.into_iter().collect();
    match (watch, key, commands.filter(|_| !has_several_keys)) {
        (Watch::Key(_, None), ..) => Err("EXECABORT Transaction discarded because WATCH failed; try again".to_owned()),
        (Watch::Key(watched, state), key, Some(commands)) if key.as_ref().is_none_or(|key| *key == watched) => {
            send_atomic(exchange, turn, request, watched, (commands, state), queued_bytes)
        }
        (Watch::Key(..) | Watch::Refused, ..) => Err(exchange.refuse(NOT_WATCHABLE)),
        (Watch::None, Some(key), Some(commands)) if count > 1 && exchange.is_chain(&key) && !must_be_split => {
            send_atomic(exchange, turn, request, key, (commands, None), queued_bytes)?;
            exchange.client.transaction.fallback = may_be_split.then_some(Batch { requests, count });
            Ok(())
        }
        (Watch::None, _, commands) => {
            // One command on one key, or commands that touch no data, need no atomicity.
            let uses_key_once = |all: Vec<Queued>| all.iter().filter(|command| command.uses_key()).count() <= 1;
            let is_trivial = count <= 1 && !has_several_keys || commands.is_some_and(uses_key_once);
            if !is_trivial && !allows_non_atomic {
                return Err(exchange.refuse(NOT_ATOMIC));
            }
            exchange.reply(|writer| writer.array(count));
            exchange.client.transaction.replay(Batch { requests, count });
            Ok(())
        }
    }
}

fn send_atomic(
    exchange: &mut Exchange,
    turn: &mut CallContext<'_>,
    request: &Request<'_>,
    key_bytes: Bytes,
    (commands, watched): (Vec<Queued>, Option<Watched>),
    queued_bytes: usize,
) -> Result<(), String> {
    if commands.len() > steps_max(exchange) {
        return Err(format!("EXECABORT Transaction discarded: at most {} commands", steps_max(exchange)));
    }

    // The user or its rights may have changed since `WATCH`, and since the commands were queued.
    let has_script = commands.iter().any(Queued::is_script);
    if has_script {
        exchange.auth.authorize(Right::Scripts)?;
    }
    if watched.is_some() || commands.iter().any(Queued::needs_read_right) {
        exchange.auth.authorize(Right::Read(&key_bytes))?;
    }
    if commands.iter().any(Queued::needs_write_right) {
        exchange.auth.authorize(Right::Write(&key_bytes))?;
    }

    let key = key(key_bytes)?;
    exchange.mark_key(key.bytes());
    if has_script {
        let parts = commands.into_iter().map(|command| resolve(exchange, command)).collect();
        let transaction = ScriptTransaction { key, parts, watched, protocol: exchange.client.protocol, queued_bytes };
        exchange.send_to_host(turn, request, HostRequest::Script(ScriptRequest::Transaction(Arc::new(transaction))));
    } else {
        let steps = commands.into_iter().map(|command| match command {
            Queued::Step(step) => step,
            Queued::Script(_) => unreachable!("the transaction has no script"),
        });
        send_plan(exchange, turn, request, key, Plan::exec(steps.collect(), watched), Options::default());
    }
    Ok(())
}

fn resolve(exchange: &Exchange, command: Queued) -> Part {
    match command {
        Queued::Step(step) => Part::Step(step),
        Queued::Script(eval) => match scripts::resolve(exchange, eval) {
            Ok(call) => Part::Script(Arc::new(call)),
            Err(error) => Part::Step(failing_step(error)),
        },
    }
}

/// As in Redis, an invalid argument or an unknown script fails only its own command.
const fn failing_step(error: String) -> Step {
    Step::replying(StepReply::Error(error))
}

fn steps_max(exchange: &Exchange) -> usize {
    exchange.limits().batch_max.min(STEPS_MAX)
}

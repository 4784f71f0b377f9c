//! Handlers for `GET`, the commands on several keys, and the `Q.` commands that read or write a key.

use super::single_key::{SingleKeyCommand, read};
use crate::observe::metrics::Op;
use crate::resp::decode::Request;
use crate::resp::exchange::{CallContext, Exchange, HostRequest};
use crate::resp::join::JoinKind;
use crate::resp::options::{self, Options};
use crate::resp::pipeline::ReplyShape;
use crate::resp::projection::Projection;
use crate::security::Right;
use crate::service::checks::{self, key};
use crate::view::describe_clock_problem;

use bytes::Bytes;
use quorate_core::io::input::{Command, Lifetime};
use quorate_core::types::chain_update::{Condition, Edit};
use quorate_core::types::id::Key;
use quorate_core::types::keyspace::Consistency;
use quorate_core::types::operation::{Operation, Ttl};
use quorate_core::types::time::{ClockStatus, Duration, WallTime};
use quorate_core::types::transaction::Transaction;
use quorate_core::types::version::CausalContext;
use std::collections::{BTreeMap, BTreeSet};

/// Handles `GET`.
pub(super) fn get(exchange: &mut Exchange, turn: &mut CallContext<'_>, request: &Request<'_>) -> Result<(), String> {
    read(exchange, turn, ReplyShape::Read(Projection::Value), request)
}

/// Handles `DEL` and `UNLINK`.
pub(super) fn del(exchange: &mut Exchange, turn: &mut CallContext<'_>, request: &Request<'_>) -> Result<(), String> {
    send_multi_key(exchange, turn, JoinKind::Delete, request)
}

/// Handles `EXISTS` and `TOUCH`.
pub(super) fn exists(exchange: &mut Exchange, turn: &mut CallContext<'_>, request: &Request<'_>) -> Result<(), String> {
    send_multi_key(exchange, turn, JoinKind::Count, request)
}

/// Handles `MGET`.
pub(super) fn mget(exchange: &mut Exchange, turn: &mut CallContext<'_>, request: &Request<'_>) -> Result<(), String> {
    send_multi_key(exchange, turn, JoinKind::Values, request)
}

/// Handles `MSET`.
pub(super) fn mset(exchange: &mut Exchange, turn: &mut CallContext<'_>, request: &Request<'_>) -> Result<(), String> {
    if request.len().is_multiple_of(2) {
        return Err("ERR wrong number of arguments for 'mset' command".to_owned());
    }
    send_multi_key(exchange, turn, JoinKind::Store, request)
}

/// Handles `Q.GET`.
pub(super) fn q_get(exchange: &mut Exchange, turn: &mut CallContext<'_>, request: &Request<'_>) -> Result<(), String> {
    q_read(exchange, turn, request, ReplyShape::Read(Projection::Value))
}

/// Handles `Q.SIBLINGS`.
pub(super) fn q_siblings(
    exchange: &mut Exchange,
    turn: &mut CallContext<'_>,
    request: &Request<'_>,
) -> Result<(), String> {
    q_read(exchange, turn, request, ReplyShape::Values)
}

/// Handles `Q.VERSION`.
pub(super) fn q_version(
    exchange: &mut Exchange,
    turn: &mut CallContext<'_>,
    request: &Request<'_>,
) -> Result<(), String> {
    q_read(exchange, turn, request, ReplyShape::Version)
}

fn q_read(
    exchange: &mut Exchange,
    turn: &mut CallContext<'_>,
    request: &Request<'_>,
    shape: ReplyShape,
) -> Result<(), String> {
    let mut options = parse_options(exchange, request, 2, true)?;
    let shape = if options.meta { ReplyShape::ReadMeta } else { shape };
    let newest_only = shape == ReplyShape::Read(Projection::Value) && !exchange.endpoint.buries_siblings;
    let context = options.context.take();
    let command = match shape {
        ReplyShape::Version => Command::GetMetadata { context, newest_only },
        _ => Command::Get { context, newest_only },
    };
    let single = SingleKeyCommand { op: Op::Get, shape, key: key(request.own(1))?, command };
    single.send(exchange, turn, request, options);
    Ok(())
}

/// Handles `Q.HELD`.
pub(super) fn q_held(exchange: &mut Exchange, turn: &mut CallContext<'_>, request: &Request<'_>) -> Result<(), String> {
    // Pass an empty context: this inspects the local replica, regardless of what the session has seen.
    let command = Command::Get { context: Some(CausalContext::EMPTY), newest_only: false };
    let single = SingleKeyCommand { op: Op::Get, shape: ReplyShape::Held, key: key(request.own(1))?, command };
    single.send(exchange, turn, request, Options { consistency: Consistency::Own, ..Options::default() });
    Ok(())
}

/// Handles `Q.MISSED`.
pub(super) fn q_missed(
    exchange: &mut Exchange,
    turn: &mut CallContext<'_>,
    request: &Request<'_>,
) -> Result<(), String> {
    exchange.send_to_host(turn, request, HostRequest::Missed(key(request.own(1))?));
    Ok(())
}

/// Handles `Q.WAITSYNC`.
pub(super) fn q_waitsync(
    exchange: &mut Exchange,
    turn: &mut CallContext<'_>,
    request: &Request<'_>,
) -> Result<(), String> {
    let timeout = Some(options::timeout(request.arg(2))?);
    // A read at ALL repairs every stale replica before it replies.
    let command = Command::Get { context: None, newest_only: false };
    let single = SingleKeyCommand { op: Op::Get, shape: ReplyShape::Version, key: key(request.own(1))?, command };
    single.send(exchange, turn, request, Options { consistency: Consistency::All, timeout, ..Options::default() });
    Ok(())
}

/// Handles `Q.PUT`.
pub(super) fn q_put(exchange: &mut Exchange, turn: &mut CallContext<'_>, request: &Request<'_>) -> Result<(), String> {
    let mut options = parse_options(exchange, request, 3, false)?;
    let shape = if options.meta { ReplyShape::WriteMeta } else { ReplyShape::Context };
    let (key_bytes, value) = request.own_two(1);
    let (key, now) = (key(key_bytes)?, turn.now.wall);
    if options.is_restore {
        allow_restore(exchange, &key, &value)?;
    }
    let ttl = options.ttl.unwrap_or(Ttl::Clear);
    let command = match (options.context.take(), options.retried_version) {
        (None, None) => put(exchange, &key, value, ttl, now)?,
        (context, presented) => Command::Put { value, ttl: lifetime(exchange, ttl, now)?, context, presented },
    };
    SingleKeyCommand { op: Op::Put, shape, key, command }.send(exchange, turn, request, options);
    Ok(())
}

/// Handles `Q.DEL`.
pub(super) fn q_del(exchange: &mut Exchange, turn: &mut CallContext<'_>, request: &Request<'_>) -> Result<(), String> {
    let mut options = parse_options(exchange, request, 2, false)?;
    let shape = if options.meta { ReplyShape::WriteMeta } else { ReplyShape::Context };
    let command = Command::Delete { context: options.context.take(), presented: options.retried_version };
    SingleKeyCommand { op: Op::Del, shape, key: key(request.own(1))?, command }.send(exchange, turn, request, options);
    Ok(())
}

/// Parses the options of a `Q.` command, and refuses one that is meant for another cluster.
fn parse_options(exchange: &Exchange, request: &Request<'_>, from: usize, is_read: bool) -> Result<Options, String> {
    let options = options::parse(request, from, is_read, &exchange.endpoint.tokens)?;
    if let Some(wanted) = &options.cluster {
        checks::same_cluster(&exchange.endpoint.cluster, wanted)?;
    }
    Ok(options)
}

/// Lets a put exceed the usual sibling limits.
fn allow_restore(exchange: &Exchange, key: &Key, value: &[u8]) -> Result<(), String> {
    if !exchange.auth.user().is_some_and(|user| user.has(Right::Write(b""))) {
        return Err("NOPERM RESTORE needs the right to write all keys; nothing was written".to_owned());
    }
    if !exchange.endpoint.cluster.has_siblings(key) {
        return Err("ERR RESTORE applies only to keyspaces with mode siblings; nothing was written".to_owned());
    }
    let view = exchange.endpoint.cluster.view();
    let (state, me) = (view.state(), view.members()[view.me()].id);
    // Any other node would forward the put, and its receiver would apply the usual limits.
    let replica = state.locate(key).and_then(|at| state.replicas(at.group, at.partition).replica_on(me));
    if !replica.is_some_and(|replica| replica.counted) {
        return Err(
            "TRYAGAIN RESTORE needs an in-sync replica of this key; nothing was written; use another node".into()
        );
    }
    exchange.endpoint.restored_puts.add(key.bytes(), value);
    Ok(())
}

/// Handles a multi-key command by sending one request to the node per key.
fn send_multi_key(
    exchange: &mut Exchange,
    turn: &mut CallContext<'_>,
    kind: JoinKind,
    request: &Request<'_>,
) -> Result<(), String> {
    let step = if kind == JoinKind::Store { 2 } else { 1 };
    let mut positions: Vec<usize> = (1..request.len()).step_by(step).collect();
    checks::batch_size(positions.len(), exchange.limits().batch_max)?;
    // Deduplicate keys, keeping the last value of an `MSET`: two concurrent writes to one key would have no defined
    // order.
    match kind {
        JoinKind::Store => {
            let last: BTreeMap<_, _> = positions.iter().map(|&position| (request.arg(position), position)).collect();
            positions.retain(|&position| last[request.arg(position)] == position);
        }
        JoinKind::Delete => {
            let mut seen = BTreeSet::new();
            positions.retain(|&position| seen.insert(request.arg(position)));
        }
        JoinKind::Values | JoinKind::Count | JoinKind::Expire(_) => {}
    }
    exchange.send_multi_key(turn, kind, request, &positions)
}

/// Returns an unconditional write. A chain takes an absolute expiry time as it is; other modes take only durations.
pub(super) fn put(exchange: &Exchange, key: &Key, value: Bytes, ttl: Ttl, now: WallTime) -> Result<Command, String> {
    if matches!(ttl, Ttl::At(_)) && exchange.is_chain(key.bytes()) {
        let operation = Operation::Write { when: Condition::Always, then: Edit::Put(value), ttl };
        return Ok(Transaction::new(vec![operation]).into());
    }
    Ok(Command::Put { value, ttl: lifetime(exchange, ttl, now)?, context: None, presented: None })
}

/// Converts a TTL to a duration from `now`, which is zero for a time in the past. That needs a trusted clock.
pub(super) fn lifetime(exchange: &Exchange, ttl: Ttl, now: WallTime) -> Result<Lifetime, String> {
    let refusal = |ahead_micros| {
        Err(format!("TRYAGAIN {}; nothing was written, use another node", describe_clock_problem(ahead_micros)))
    };
    Ok(match (ttl, exchange.endpoint.clock.get()) {
        (Ttl::Keep, _) => Lifetime::AsBefore,
        (Ttl::Clear, _) => Lifetime::Forever,
        (Ttl::After(after), _) => Lifetime::For(after),
        (Ttl::At(_), ClockStatus::Wrong { ahead_micros }) => return refusal(Some(ahead_micros)),
        (Ttl::At(_), ClockStatus::Unconfirmed) => return refusal(None),
        (Ttl::At(time), ClockStatus::Trusted) => {
            Lifetime::For(Duration::from_micros(time.as_micros().saturating_sub(now.as_micros())))
        }
    })
}

/// Returns whether a write with this TTL may be sent as a delete.
pub(super) fn has_passed(exchange: &Exchange, key: &Key, ttl: Ttl, now: WallTime) -> Result<bool, String> {
    let is_in_doubt = matches!(ttl, Ttl::At(_)) && exchange.endpoint.clock.get() != ClockStatus::Trusted;
    if is_in_doubt && exchange.is_chain(key.bytes()) {
        // The head decides, by a clock that it trusts.
        return Ok(false);
    }
    Ok(lifetime(exchange, ttl, now)? == Lifetime::For(Duration::ZERO))
}

//! A client gives new keys an expiry time in each possible way, and asks another connection for it.
//!
//! The times are minutes ahead, so the keys must exist. The default scenario checks that they end on time.

use quorate_sim::Property::CommandExpiry;
use quorate_sim::internal::{Exemption, WALL_CLOCK_START};
use quorate_traces::{Fault, FaultKind};

use super::connection::{Command, Connection, command, eval, integer};
use super::context::{CheckResult, Context};

const TTL_MILLIS: i64 = 300_000;
/// Correct clocks differ by up to 10 ms, and each conversion rounds to a millisecond.
const CLOCK_ERROR_MILLIS: i64 = 25;
/// The time that a node may need to notice a step of its clock, in microseconds. Peers report theirs once per second.
const DETECTION_TIME: u64 = 3_000_000;
/// Enough for an error of a millisecond each to show.
const REWRITES: usize = 30;

const SET_BY_TIME: &str = "local now = redis.call('time') \
    return redis.call('set', KEYS[1], 1, 'pxat', string.format('%.0f', now[1] * 1000 + now[2] / 1000 + ARGV[1]))";
const REWRITE: &str = "return redis.call('set', KEYS[1], 2, 'px', redis.call('pttl', KEYS[1]))";

pub(super) async fn run(cx: &Context) -> CheckResult {
    let mut writer = Connection::new(cx);
    let mut reader = Connection::new(cx);
    while cx.next_round().await {
        for _ in 0..2 {
            let key = format!("{}expiring{}", cx.pick(&["", "sib:", "cas:", "cas:"]), cx.next_number());
            set_and_check(cx, &key, &mut writer, &mut reader).await?;
            if cx.one_in(2) { writer.close() } else { reader.close() }
        }
    }
    Ok(())
}

async fn set_and_check(
    cx: &Context,
    key: &str,
    writer: &mut Connection<'_>,
    reader: &mut Connection<'_>,
) -> CheckResult {
    let writes = writer.pipeline(new_commands(cx, key)).await?;
    let Some(write) = writes.last().filter(|_| writes.iter().all(|write| write.reply().is_some())) else {
        return Ok(());
    };

    let rewrites = if key.starts_with("cas:") && cx.one_in(16) { REWRITES } else { 0 };
    if rewrites > 0 {
        writer.pipeline(vec![eval(REWRITE, command!("1 {key}")); rewrites]).await?;
    }

    let is_relative = cx.one_in(2);
    let read = reader.call(command!("{} {key}", if is_relative { "PTTL" } else { "PEXPIRETIME" })).await?;
    let Some(reply) = read.parse(integer)? else { return Ok(()) };
    let expires_at = if is_relative { millis(read.sent) + reply } else { reply };

    // A node with a wrong clock estimates the time from readings that have crossed the network.
    let link_millis = cx.plan.shape.net.region_penalty as i64 / 1_000;
    let error = CLOCK_ERROR_MILLIS + link_millis + millis(read.received) - millis(read.sent);
    let expected = millis(write.sent) + TTL_MILLIS - error..=millis(write.received) + TTL_MILLIS + error;
    let holds =
        expected.contains(&expires_at) || may_trust_wrong_clock(cx, write.sent) && cx.is_exempt(Exemption::WrongClock);
    cx.require(CommandExpiry, holds, || {
        let commands: Vec<String> = writes.iter().map(ToString::to_string).collect();
        format!(
            "{read}, but the key must expire within {expected:?} after {} and {rewrites} rewrites",
            commands.join(", ")
        )
    })
}

fn new_commands(cx: &Context, key: &str) -> Vec<Command> {
    let time = millis(cx.now()) + TTL_MILLIS;
    let set = command!("SET {key} 1");
    let expire_at = command!("PEXPIREAT {key} {time}");
    match cx.below(if key.starts_with("cas:") { 9 } else { 6 }) {
        0 => vec![command!("SET {key} 1 PX {TTL_MILLIS}")],
        1 => vec![command!("SET {key} 1 PXAT {time}")],
        2 => vec![set, command!("PEXPIRE {key} {TTL_MILLIS}")],
        3 => vec![set, expire_at],
        4 => vec![set, command!("GETEX {key} PXAT {time}")],
        5 => vec![command!("Q.PUT {key} 1 PXAT {time}")],
        6 => vec![command!("MULTI"), set, expire_at, command!("EXEC")],
        _ => vec![eval(SET_BY_TIME, command!("1 {key} {TTL_MILLIS}"))],
    }
}

/// Returns whether a node may not have known the error of its clock at some time from `since` until now: just after a
/// step or its correction, or because another fault has kept it from comparing clocks.
fn may_trust_wrong_clock(cx: &Context, since: u64) -> bool {
    let faults = || cx.plan.faults.iter().filter(|it| it.at <= cx.now());
    let is_recent = |at: u64| at <= cx.now() && since < at + DETECTION_TIME;
    let is_disturbed = faults().any(|it| it.fault.kind() != FaultKind::ClockStep);
    faults().any(|it| match it.fault {
        Fault::ClockStep { .. } => is_recent(it.at) || is_recent(cx.plan.shape.phases.heal_at) || is_disturbed,
        // The clock is behind from the end of the pause until its correction.
        Fault::Suspend { until, .. } => is_recent(until) || is_recent(until + Fault::WALL_CLOCK_CORRECTION),
        _ => false,
    })
}

/// Returns the reading of a correct clock at a time of the simulation, in Unix milliseconds.
fn millis(at: u64) -> i64 {
    ((WALL_CLOCK_START + at) / 1_000) as i64
}

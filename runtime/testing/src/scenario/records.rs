//! Several clients write the fields of one record with `MSET`, at once or in turn, and then one reads them all.

use futures::future::try_join_all;
use quorate_sim::Property::{LaterWriteWins, MsetWinner};

use super::connection::{Answer, Connection, NOT_ATOMIC, Outcome, command, ok, texts};
use super::context::{CheckResult, Context};

pub(super) async fn run(cx: &Context) -> CheckResult {
    let mut writers: Vec<_> = (0..2 + cx.below(2)).map(|_| Connection::new(cx)).collect();
    while cx.next_round().await {
        let prefix = cx.pick(&["", "", "", "sib:", "lin:", "cas:"]);
        let record = cx.next_number();
        let keys: Vec<String> = (0..2 + cx.below(6)).map(|field| format!("{prefix}record{record}:{field}")).collect();

        if write_at_once(cx, &keys, &mut writers).await? && prefix.is_empty() {
            write_in_turn(cx, &keys, &mut writers).await?;
        }
        let leaver = cx.below(writers.len());
        writers[leaver].close();
    }
    Ok(())
}

/// Returns whether every write has ended.
async fn write_at_once(cx: &Context, keys: &[String], writers: &mut [Connection<'_>]) -> CheckResult<bool> {
    let writes = try_join_all(writers.iter_mut().map(|writer| write(cx, keys, writer))).await?;
    if writes.iter().any(|write| matches!(write.outcome, Outcome::Indeterminate(_))) {
        return Ok(false);
    }

    let is_lww = keys[0].starts_with("record");
    let asks_for_less = |write: &Answer| {
        let (_, node) = write.connection.expect("a connection has sent it");
        !is_lww && cx.settings_of(node).redis.non_atomic_multi
    };
    for write in &writes {
        let may_be_refused = !is_lww && !asks_for_less(write);
        cx.require(MsetWinner, may_be_refused || !write.is_refused_for(NOT_ATOMIC), || format!("{write}"))?;
    }
    if writes.iter().any(asks_for_less) {
        return Ok(true);
    }

    let read = writers[0].call(command!("MGET {}", keys.join(" "))).await?;
    if let Some(values) = read.parse(texts)? {
        cx.require(MsetWinner, values.iter().all(|value| *value == values[0]), || {
            format!("{read} after {}", writes.iter().map(ToString::to_string).collect::<Vec<_>>().join(", "))
        })?;
    }
    Ok(true)
}

/// One client writes a single field, and then another writes all. The second may have the slower clock.
async fn write_in_turn(cx: &Context, keys: &[String], writers: &mut [Connection<'_>]) -> CheckResult {
    let first = writers[0].call(command!("SET {} 0", keys[cx.below(keys.len())])).await?;
    let second = write(cx, keys, &mut writers[1]).await?;
    if first.reply().is_none() || second.reply().is_none() {
        return Ok(());
    }

    let read = writers[0].call(command!("MGET {}", keys.join(" "))).await?;
    let Some(values) = read.parse(texts)? else { return Ok(()) };
    cx.require(LaterWriteWins, values.iter().all(|value| *value == second.command[2]), || {
        format!("{read} after {first} and then {second}")
    })
}

/// Gives all keys one new value. It begins with any of them.
async fn write(cx: &Context, keys: &[String], writer: &mut Connection<'_>) -> CheckResult<Answer> {
    let value = cx.next_number();
    let mut pairs: Vec<String> = keys.iter().map(|key| format!("{key} {value}")).collect();
    pairs.rotate_left(cx.below(keys.len()));

    let answer = writer.call(command!("MSET {}", pairs.join(" "))).await?;
    answer.parse(ok)?;
    Ok(answer)
}

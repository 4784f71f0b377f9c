//! Several clients try at once to delete one value, or to meet one condition. At most one may be told that it has.

use futures::future::{try_join, try_join_all};
use quorate_sim::Property::SingleWinner;

use super::connection::{Answer, Connection, command, integer};
use super::context::{CheckResult, Context};

const NEEDS_CHAIN: &str = "redis.non_atomic_expire";

pub(super) async fn run(cx: &Context) -> CheckResult {
    let mut writer = Connection::new(cx);
    let mut clients: Vec<_> = (0..2 + cx.below(3)).map(|_| Connection::expecting_refusal(cx, NEEDS_CHAIN)).collect();
    while cx.next_round().await {
        for _ in 0..2 {
            let key = format!("{}token{}", cx.pick(&["", "", "sib:", "lin:", "cas:"]), cx.next_number());
            let write = writer.call(command!("SET {key} 1")).await?;
            // A write without an answer may take effect under two versions.
            if write.reply().is_none() {
                continue;
            }

            match cx.below(4) {
                0 if !key.starts_with("lin:") => set_ttl(cx, &key, &mut clients).await?,
                1 => delete_while_written(cx, &key, &mut writer, &mut clients).await?,
                _ => delete(cx, &key, &mut clients).await?,
            }
            let closing = cx.below(clients.len());
            clients[closing].close();
        }
    }
    Ok(())
}

async fn delete(cx: &Context, key: &str, clients: &mut [Connection<'_>]) -> CheckResult {
    let answers = race(clients, || format!("{} {key}", cx.pick(&["DEL", "UNLINK"]))).await?;
    let winners = count_winners(&answers)?;

    // Under faults, the winner's votes may be lost.
    let unstable = &cx.sim.shared.unstable;
    let has_no_fault = answers.iter().all(|answer| answer.received < unstable.start);
    cx.require(SingleWinner, winners == 1 || winners == 0 && !has_no_fault, || describe(winners, "one value", &answers))
}

/// The second write may be stored under two versions, each of which can be deleted.
async fn delete_while_written(
    cx: &Context,
    key: &str,
    writer: &mut Connection<'_>,
    clients: &mut [Connection<'_>],
) -> CheckResult {
    let (_, answers) = try_join(writer.call(command!("SET {key} 2")), race(clients, || format!("DEL {key}"))).await?;
    let versions = if key.starts_with("token") { 3 } else { 2 };
    let winners = count_winners(&answers)?;
    cx.require(SingleWinner, winners <= versions, || describe(winners, "two values", &answers))
}

async fn set_ttl(cx: &Context, key: &str, clients: &mut [Connection<'_>]) -> CheckResult {
    let answers = race(clients, || format!("EXPIRE {key} 3600 NX")).await?;
    let winners = count_winners(&answers)?;
    cx.require(SingleWinner, winners <= 1, || describe(winners, "a value without a TTL", &answers))
}

async fn race(clients: &mut [Connection<'_>], command: impl Fn() -> String) -> CheckResult<Vec<Answer>> {
    try_join_all(clients.iter_mut().map(|client| client.call(command!("{}", command())))).await
}

fn count_winners(answers: &[Answer]) -> CheckResult<i64> {
    answers.iter().map(|answer| Ok(answer.parse(integer)?.unwrap_or(0))).sum()
}

fn describe(winners: i64, target: &str, answers: &[Answer]) -> String {
    let answers: Vec<String> = answers.iter().map(ToString::to_string).collect();
    format!("{winners} commands got 1 for {target}: {}", answers.join(", "))
}

//! Rust clients add to one chain key with `Q.ADD`, which they retry after any failure.
//!
//! Each addition has two bits of the total to itself, so the final value tells how often it was applied.
//!
//! Once the faults have ended, one more client sends its additions again, and then another amount under a used ID.

use std::cell::Cell;
use std::time::Duration;

use futures::future::try_join_all;
use quorate_client::internal::connection::{Connection as Wire, Reply};
use quorate_sim::Property::{CommandEffect, CommandService};

use super::connection::{Answer, Command, Connection, Outcome, command, number, require_service, text};
use super::context::{CheckResult, Context};

const KEY: &str = "cas:total";
/// The additions whose bits fit in a signed integer.
const ADDITIONS_MAX: u32 = 31;
const REPEATED_KEY: &str = "cas:repeated";
/// More than a partition remembers.
const REPEATED: u64 = 20;
/// In the error for a forgotten result, and in that for an evicted client id.
const FORGOTTEN: &str = "no attempt with it can succeed";

pub(super) async fn run(cx: &Context) -> CheckResult {
    let started = Cell::new(0);
    let additions = try_join_all((0..3).map(|_| run_client(cx, &started))).await?.concat();

    cx.sim.stable().await;
    let total = Connection::new(cx).call(command!("GET {KEY}")).await?.parse(number)?;
    let total = total.expect("a command without a fault has succeeded");
    for (shift, answer) in additions {
        let times = total >> shift & 3;
        let allowed = match answer.outcome {
            Outcome::Reply(_) => 1..=1,
            Outcome::Refused(_) => 0..=0,
            Outcome::Indeterminate(_) => 0..=1,
        };
        cx.require(CommandEffect, allowed.contains(&times), || format!("{answer} was applied {times} times"))?;
    }
    reuse_ids(cx).await
}

async fn reuse_ids(cx: &Context) -> CheckResult {
    let mut connection = Connection::new(cx);
    let client = connection.call(command!("Q.REGISTER")).await?.parse(text)?;
    let client = client.expect("a command without a fault has succeeded");
    let add = |amount: u64, sequence: u64| command!("Q.ADD {REPEATED_KEY} {amount} ID {client} {sequence}");

    let mut applied = 0;
    for sequence in 1..=REPEATED {
        applied += u64::from(add_unless_forgotten(cx, add(1, sequence)).await?);
    }
    // A partition evicts results when it applies their updates, which an idle one does a little later.
    tokio::time::sleep(Duration::from_secs(1)).await;
    for sequence in [1, 1 + cx.below(REPEATED as usize) as u64, REPEATED] {
        add_unless_forgotten(cx, add(1, sequence)).await?;
    }

    let other = send(cx, add(100, REPEATED)).await;
    cx.require(CommandEffect, other.reply().is_none(), || format!("the ID of an addition of 1 is reused in {other}"))?;
    let total = connection.call(command!("GET {REPEATED_KEY}")).await?;
    let is_exact = total.parse(number)? == Some(applied);
    cx.require(CommandEffect, is_exact, || format!("{applied} additions of 1 have succeeded, but then {total}"))
}

/// Returns whether an addition has succeeded. Without a fault, its only excuse is one that ends the client's attempts.
async fn add_unless_forgotten(cx: &Context, command: Command) -> CheckResult<bool> {
    let answer = send(cx, command).await;
    if !matches!(&answer.outcome, Outcome::Indeterminate(error) if error.contains(FORGOTTEN)) {
        cx.require(CommandService, answer.reply().is_some(), || format!("without a fault, {answer}"))?;
    }
    Ok(answer.reply().is_some())
}

/// Sends a command to any node. Unlike a [`Connection`], it accepts an error.
async fn send(cx: &Context, command: Command) -> Answer {
    let (node, sent) = (cx.pick(&cx.lasting_nodes()), cx.now());
    let words: Vec<&[u8]> = command.iter().map(String::as_bytes).collect();
    let reply = Wire::over(cx.sim.stream(node)).call(&words, Duration::from_secs(600)).await;
    let outcome = reply.map_or_else(|error| Outcome::Indeterminate(error.to_string()), Outcome::of);
    Answer { command, connection: Some((cx.next_number(), node)), number: 0, sent, received: cx.now(), outcome }
}

/// Returns each addition with the position of its bits.
async fn run_client(cx: &Context, started: &Cell<u32>) -> CheckResult<Vec<(u32, Answer)>> {
    let client = cx.sim.connect().await;
    let mut additions = Vec::new();
    while cx.next_round().await && started.get() < ADDITIONS_MAX {
        let shift = 2 * started.replace(started.get() + 1);
        let sent = cx.now();
        let outcome = Outcome::of_call(client.add(KEY, 1 << shift).await.map(|()| Reply::SimpleString("OK".into())));

        let command = command!("add {KEY} {}", 1_u64 << shift);
        let answer = Answer { command, connection: None, number: 0, sent, received: cx.now(), outcome };
        require_service(cx, &answer)?;
        additions.push((shift, answer));
    }
    Ok(additions)
}

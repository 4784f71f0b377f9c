//! Rust clients add to one chain key with `Q.ADD`, which they retry after any failure.
//!
//! Each addition has two bits of the total to itself, so the final value tells how often it was applied.

use std::cell::Cell;

use futures::future::try_join_all;
use quorate_client::internal::connection::Reply;
use quorate_sim::internal::Guarantee::CommandEffect;

use super::connection::{Answer, Connection, Outcome, command, number, require_service};
use super::context::{CheckResult, Context};

const KEY: &str = "cas:total";
/// The additions whose bits fit in a signed integer.
const ADDITIONS_MAX: u32 = 31;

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
    Ok(())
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

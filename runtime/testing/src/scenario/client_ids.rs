//! Several Rust clients create keys in one chain partition, which may track fewer client ids than they have.
//!
//! Each key is written once, if it is missing. A write that is applied twice therefore reports that its key existed.

use futures::future::{join_all, try_join_all};
use quorate_client::Expected;
use quorate_client::internal::connection::Reply;
use quorate_sim::Property::CommandEffect;

use super::connection::{Answer, Connection, Outcome, command, integer, require_service, text};
use super::context::{CheckResult, Context};

pub(super) async fn run(cx: &Context) -> CheckResult {
    let writes = try_join_all((0..2 + cx.below(3)).map(|_| run_client(cx))).await?.concat();

    cx.sim.stable().await;
    let reads = writes.iter().map(|write| command!("GET {}", write.command[1])).collect();
    for (write, read) in writes.iter().zip(Connection::new(cx).pipeline(reads).await?) {
        let exists = read.parse(text)?.is_some_and(|value| !value.is_empty());
        let is_consistent = match write.parse(integer)? {
            Some(is_applied) => is_applied == 1 && exists,
            None => !(write.is_refused() && exists),
        };
        cx.require(CommandEffect, is_consistent, || format!("the only write of a key was {write}, and then {read}"))?;
    }
    Ok(())
}

async fn run_client(cx: &Context) -> CheckResult<Vec<Answer>> {
    let client = &cx.sim.connect().await;
    let create = |_| async move {
        let key = format!("cas:{{ids}}{}", cx.next_number());
        let sent = cx.now();
        let result = client.compare_and_set(&key, Expected::Missing, "v", None).await;
        let outcome = Outcome::of_call(result.map(|is_applied| Reply::Integer(is_applied.into())));
        let command = command!("compare_and_set {key}");
        Answer { command, connection: None, number: 0, sent, received: cx.now(), outcome }
    };

    let mut writes = Vec::new();
    while cx.next_round().await {
        // A client that skips a round is the next to be evicted.
        for answer in join_all((0..cx.below(3)).map(create)).await {
            require_service(cx, &answer)?;
            writes.push(answer);
        }
    }
    Ok(writes)
}

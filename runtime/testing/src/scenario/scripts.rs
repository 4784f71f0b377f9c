//! Scripts without a key, whose results the client knows. They share a node's interpreter, and must not notice.

use std::collections::BTreeSet;

use quorate_sim::Property::ScriptResults;

use super::connection::{Connection, command, eval, integer, text};
use super::context::{CheckResult, Context};

const DRAW: &str = "return math.random() .. ' ' .. math.random()";
const DRAW_SEEDED: &str = "math.randomseed(1) return math.random(1000000)";
/// The result of `DRAW_SEEDED` in Redis.
const SEEDED_NUMBER: i64 = 41_631;
const DECODE: &str = "return cjson.decode('[' .. ARGV[1] .. ']')[1] == tonumber(ARGV[1]) and 1 or 0";

pub(super) async fn run(cx: &Context) -> CheckResult {
    let mut connection = Connection::new(cx);
    let mut drawn = BTreeSet::new();
    while cx.next_round().await {
        let fraction = format!("{}.{}", cx.below(1_000), cx.sim.random() % 10u64.pow(15));
        let known = vec![eval(DECODE, command!("0 {fraction}")), eval(DRAW_SEEDED, command!("0"))];
        for (answer, expected) in connection.pipeline(known).await?.iter().zip([1, SEEDED_NUMBER]) {
            if let Some(result) = answer.parse(integer)? {
                cx.require(ScriptResults, result == expected, || format!("{answer}, but the result is {expected}"))?;
            }
        }

        let load = vec!["SCRIPT".to_owned(), "LOAD".to_owned(), DRAW.to_owned()];
        let Some(hash) = connection.call(load).await?.parse(text)? else { continue };
        let answer = connection.call(command!("EVALSHA {hash} 0")).await?;
        if let Some(numbers) = answer.parse(text)? {
            cx.require(ScriptResults, drawn.insert(numbers), || {
                format!("an earlier script drew the numbers of {answer}")
            })?;
        }
    }
    Ok(())
}

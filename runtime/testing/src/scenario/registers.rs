//! One client writes rising numbers to linearizable keys, singly and with `MSET`, while it and others read them.
//!
//! A state's number is its value. That of an indeterminate write has no known place in the order, and is only checked to exist.

use std::cell::RefCell;
use std::collections::BTreeMap;

use futures::future::try_join_all;
use quorate_sim::Property::CommandEffect;

use super::connection::{Answer, Command, Connection, command, items, number, ok};
use super::context::{CheckResult, Context};
use super::order::{self, Step};

const KEYS: [&str; 4] = ["lin:a", "lin:b", "cas:a", "cas:b"];

/// The commands on one key.
#[derive(Default)]
struct History {
    writes: BTreeMap<u64, Answer>,
    reads: Vec<(u64, Answer)>,
}

type Histories = RefCell<BTreeMap<String, History>>;

pub(super) async fn run(cx: &Context) -> CheckResult {
    let histories = Histories::default();
    // Most commands are on one key, so that they meet.
    let hot = cx.pick(&KEYS);
    let keys = [hot, hot, hot, hot, cx.pick(&KEYS), cx.pick(&KEYS)];
    try_join_all((0..3).map(|client| run_client(cx, &keys, client == 0, &histories))).await?;
    histories.into_inner().values().try_for_each(|history| check(cx, history))
}

async fn run_client(cx: &Context, keys: &[&str], is_writer: bool, histories: &Histories) -> CheckResult {
    let mut connection = Connection::new(cx);
    while cx.next_round().await {
        for _ in 0..2 {
            let commands = (0..1 + cx.below(6)).map(|_| new_command(cx, keys, is_writer && !cx.one_in(3))).collect();
            for answer in connection.pipeline(commands).await? {
                record(&mut histories.borrow_mut(), &answer)?;
            }
        }
    }
    Ok(())
}

fn new_command(cx: &Context, keys: &[&str], is_write: bool) -> Command {
    let key = cx.pick(keys);
    let other = cx.pick(keys);
    let value = cx.next_number();
    match (is_write, key != other && cx.one_in(2)) {
        (true, true) => command!("MSET {key} {value} {other} {value}"),
        (true, false) => command!("SET {key} {value}"),
        (false, true) => command!("MGET {key} {other}"),
        (false, false) => command!("GET {key}"),
    }
}

fn record(histories: &mut BTreeMap<String, History>, answer: &Answer) -> CheckResult {
    let arguments = &answer.command[1..];
    if answer.command[0].ends_with("SET") {
        answer.parse(ok)?;
        for pair in arguments.chunks(2) {
            let value = pair[1].parse().expect("a number was written");
            histories.entry(pair[0].clone()).or_default().writes.insert(value, answer.clone());
        }
        return Ok(());
    }

    let values = answer.parse(|reply| {
        let values = if arguments.len() == 1 { std::slice::from_ref(reply) } else { items(reply)? };
        values.iter().map(number).collect::<Option<Vec<u64>>>().filter(|values| values.len() == arguments.len())
    })?;
    for (key, value) in arguments.iter().zip(values.unwrap_or_default()) {
        histories.entry(key.clone()).or_default().reads.push((value, answer.clone()));
    }
    Ok(())
}

fn check(cx: &Context, History { writes, reads }: &History) -> CheckResult {
    let acknowledged = writes.iter().filter(|(_, answer)| answer.reply().is_some());
    let mut steps: Vec<_> =
        acknowledged.map(|(&value, answer)| Step { answer, before: value - 1, after: value }).collect();

    for &(value, ref answer) in reads {
        let write = writes.get(&value);
        cx.require(CommandEffect, value == 0 || write.is_some_and(|write| !write.is_refused()), || match write {
            Some(write) => format!("{answer}, although {write}"),
            None => format!("no command wrote the value of {answer}"),
        })?;
        if write.is_none_or(|write| write.reply().is_some()) {
            steps.push(Step { answer, before: value, after: value });
        }
    }
    order::check(cx, &steps)
}

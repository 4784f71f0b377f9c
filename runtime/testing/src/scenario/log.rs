//! Clients append unique entries to one chain key, in every way that is atomic, and read it.
//!
//! The final value gives the order of all writes, so the check needs no search. A state's number is its length.

use std::cell::RefCell;

use futures::future::{join, try_join_all};
use quorate_client::internal::connection::Reply;
use quorate_sim::Property::CommandEffect;

use super::connection::{Answer, Command, Connection, Outcome, command, eval, integer, items, ok, text};
use super::context::{CheckResult, Context};
use super::order::{self, Step};

const KEY: &str = "cas:log";
const APPEND: &str =
    "local log = (redis.call('get', KEYS[1]) or '') .. ARGV[1] redis.call('set', KEYS[1], log) return #log";
const READ: &str = "return redis.call('get', KEYS[1])";

/// Each read with its value, and each write.
#[derive(Default)]
struct History {
    reads: Vec<(Answer, String)>,
    writes: Vec<Write>,
}

struct Write {
    answer: Answer,
    entries: String,
    /// The length of the log after it, if it has succeeded.
    end: Option<usize>,
}

pub(super) async fn run(cx: &Context) -> CheckResult {
    let history = RefCell::default();
    let connections = try_join_all((0..2 + cx.below(2)).map(|_| run_connection(cx, &history)));
    join(connections, run_rust_client(cx, &history)).await.0?;

    cx.sim.stable().await;
    let log = Connection::new(cx).call(command!("GET {KEY}")).await?.parse(text)?;
    check(cx, &history.into_inner(), &log.expect("a command without a fault has succeeded"))
}

fn new_entry(cx: &Context) -> String {
    format!("<{}>", cx.next_number())
}

async fn run_connection(cx: &Context, history: &RefCell<History>) -> CheckResult {
    let mut connection = Connection::new(cx);
    while cx.next_round().await {
        if cx.one_in(4) {
            append_watched(cx, &mut connection, history).await?;
        }

        // A run of one kind is what a node combines into one request.
        let mut calls = Vec::new();
        for _ in 0..1 + cx.below(3) {
            let kind = cx.below(8);
            calls.extend((0..cx.pick(&[1, 1, 2, 4])).map(|_| new_call(cx, kind)));
        }
        let mut answers =
            connection.pipeline(calls.iter().flat_map(|call| call.0.clone()).collect()).await?.into_iter();

        let history = &mut *history.borrow_mut();
        for (commands, entries) in calls {
            let answer = answers.nth(commands.len() - 1).expect("each command has an answer");
            if let Some(entries) = entries {
                let end = answer.parse(|reply| integer(items(reply).map_or(Some(reply), <[_]>::last)?))?;
                history.writes.push(Write { answer, entries, end: end.map(|end| end as usize) });
            } else if let Some(value) = answer.parse(text)? {
                history.reads.push((answer, value));
            }
        }
    }
    Ok(())
}

/// Returns the commands of a read or a write, and the entries that it appends.
fn new_call(cx: &Context, kind: usize) -> (Vec<Command>, Option<String>) {
    let first = new_entry(cx);
    let second = new_entry(cx);
    let transaction = |last| vec![command!("MULTI"), command!("APPEND {KEY} {first}"), last, command!("EXEC")];
    match kind {
        0 | 1 => (vec![command!("GET {KEY}")], None),
        2 => (vec![eval(READ, command!("1 {KEY}"))], None),
        3 | 4 => (vec![command!("APPEND {KEY} {first}")], Some(first)),
        5 => (vec![eval(APPEND, command!("1 {KEY} {first}"))], Some(first)),
        6 => (transaction(command!("APPEND {KEY} {second}")), Some(first + &second)),
        _ => (transaction(eval(APPEND, command!("1 {KEY} {second}"))), Some(first + &second)),
    }
}

async fn append_watched(cx: &Context, connection: &mut Connection<'_>, history: &RefCell<History>) -> CheckResult {
    let answers = connection.pipeline(vec![command!("WATCH {KEY}"), command!("GET {KEY}")]).await?;
    let (Some(()), Some(log)) = (answers[0].parse(ok)?, answers[1].parse(text)?) else {
        // A remaining watch would abort the next transaction.
        connection.close();
        return Ok(());
    };

    let entries = new_entry(cx);
    let write =
        if cx.one_in(2) { command!("SET {KEY} {log}{entries}") } else { eval(APPEND, command!("1 {KEY} {entries}")) };
    let mut answer = connection.pipeline(vec![command!("MULTI"), write, command!("EXEC")]).await?.remove(2);
    if answer.reply() == Some(&Reply::Null) {
        answer.outcome = Outcome::Refused("nil".to_owned());
    }
    let end = answer.reply().map(|_| log.len() + entries.len());
    history.borrow_mut().writes.push(Write { answer, entries, end });
    Ok(())
}

async fn run_rust_client(cx: &Context, history: &RefCell<History>) {
    let client = cx.sim.connect().await;
    while cx.next_round().await {
        for _ in 0..2 {
            let entries = new_entry(cx);
            let sent = cx.now();
            let mut end = 0;
            let append = |values: &[Vec<u8>]| {
                let log = [&values.concat(), entries.as_bytes()].concat();
                end = log.len();
                log
            };
            let result = client.update(KEY, append).await;
            let outcome = Outcome::of_call(result.map(|_| Reply::Integer(end as i64)));

            let command = command!("update {KEY} {entries}");
            let answer = Answer { command, connection: None, number: 0, sent, received: cx.now(), outcome };
            history.borrow_mut().writes.push(Write { end: answer.reply().map(|_| end), answer, entries });
        }
    }
}

fn check(cx: &Context, history: &History, log: &str) -> CheckResult {
    let mut steps = Vec::new();
    for Write { answer, entries, end } in &history.writes {
        let found = log.find(entries).map(|start| start + entries.len());
        let is_whole_and_once =
            entries.split_inclusive('>').all(|it| log.matches(it).count() == usize::from(found.is_some()));
        cx.require(CommandEffect, is_whole_and_once, || format!("{entries} took effect twice or in part: {answer}"))?;

        let is_open = matches!(answer.outcome, Outcome::Indeterminate(_));
        cx.require(CommandEffect, is_open || found == *end, || match found {
            Some(found) => format!("{entries} ends at byte {found} of the final value, but {answer}"),
            None => format!("{entries} is not in the final value, but {answer}"),
        })?;
        steps.extend(found.map(|end| Step { answer, before: (end - entries.len()) as u64, after: end as u64 }));
    }

    let states: Vec<u64> = steps.iter().map(|step| step.after).chain([0]).collect();
    for (answer, value) in &history.reads {
        let state = value.len() as u64;
        let has_existed = log.starts_with(value) && states.contains(&state);
        cx.require(CommandEffect, has_existed, || format!("no write resulted in the value of {answer}"))?;
        steps.push(Step { answer, before: state, after: state });
    }
    order::check(cx, &steps)
}

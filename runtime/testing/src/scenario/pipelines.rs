//! Clients write and read a few keys of all modes in pipelines, which must show nothing that the same commands could not
//! show one at a time.
//!
//! Each round has new keys, and writes each at most once. A command runs from some start to some end, and a read sees every
//! write that has ended before it starts. Each result of a read thus says that one command started before another ended:
//!
//! - the write before the read, if the read has found the key;
//! - the read before the write, if it has not.
//!
//! A command also ends before the next one of its connection starts. These facts must not form a cycle. They do not assume
//! that a command takes effect at one instant, so they hold in every mode, and for commands on several keys.

use futures::future::try_join_all;
use quorate_client::internal::connection::Reply;
use quorate_sim::Property::PipelineOrder;

use super::connection::{Answer, Command, Connection, command, eval, integer, items, text, texts};
use super::context::{CheckResult, Context};

const CLIENTS: usize = 3;
const KEYS_PER_CLIENT: usize = 3;
const PREFIXES: [&str; 5] = ["", "", "sib:", "lin:", "cas:"];
const WRITE: &str = "return redis.call('set', KEYS[1], 1)";
const READ: &str = "return redis.call('get', KEYS[1])";

/// The commands of one read or write. The reply to the last gives the result.
struct Call {
    commands: Vec<Command>,
    keys: Vec<String>,
    is_write: bool,
}

/// The fact that `started` had started before `ended` ended, as a read of `key` has shown.
#[derive(Clone, Copy)]
struct Sighting<'a> {
    key: &'a str,
    started: &'a Answer,
    ended: &'a Answer,
}

pub(super) async fn run(cx: &Context) -> CheckResult {
    let mut connections = [(); CLIENTS].map(|()| Connection::without_overlap(cx));
    while cx.next_round().await {
        let stem = format!("piped{}:", cx.next_number());
        let new_key = |index| format!("{}{stem}{index}", cx.pick(&PREFIXES));
        let keys: Vec<String> = (0..CLIENTS * KEYS_PER_CLIENT).map(new_key).collect();

        let clients = connections.iter_mut().zip(keys.chunks(KEYS_PER_CLIENT));
        let pipelines = clients.map(|(connection, own)| send(connection, new_pipeline(cx, own, &keys)));
        let calls: Vec<_> = try_join_all(pipelines).await?.into_iter().flatten().collect();
        check(cx, &calls)?;
    }
    Ok(())
}

/// Returns writes of a client's `own` keys, mixed with reads of any keys.
fn new_pipeline(cx: &Context, mut own: &[String], keys: &[String]) -> Vec<Call> {
    let mut calls = Vec::new();
    while let Some(written) = own.split_off(..cx.pick(&[1, 1, 1, 2])) {
        calls.push(new_write(cx, written));
        calls.extend((0..cx.below(4)).map(|_| new_read(cx, keys)));
    }
    calls
}

fn new_write(cx: &Context, keys: &[String]) -> Call {
    let is_lww = |key: &String| key.starts_with("piped");
    let key = &keys[0];
    let single = |commands| Call { commands, keys: vec![key.clone()], is_write: true };
    let set = command!("SET {key} 1");
    if keys.len() > 1 && keys.iter().all(is_lww) {
        return Call { commands: vec![command!("MSET {} 1", keys.join(" 1 "))], keys: keys.to_vec(), is_write: true };
    }

    match cx.below(if key.starts_with("cas:") { 6 } else { 3 }) {
        0 => single(vec![set]),
        1 => single(vec![command!("Q.PUT {key} 1")]),
        2 => single(vec![command!("MULTI"), set, command!("EXEC")]),
        3 => single(vec![eval(WRITE, command!("1 {key}"))]),
        4 => single(vec![command!("MULTI"), set, command!("INCR {key}"), command!("EXEC")]),
        // The node combines these into one request.
        _ => single(vec![command!("INCR {key}"); 2]),
    }
}

fn new_read(cx: &Context, keys: &[String]) -> Call {
    let key = &keys[cx.below(keys.len())];
    let single = |command| Call { commands: vec![command], keys: vec![key.clone()], is_write: false };
    match cx.below(16) {
        0 | 1 => Call { commands: vec![command!("MGET {}", keys.join(" "))], keys: keys.to_vec(), is_write: false },
        2 => single(command!("KEYS {key}")),
        3 | 4 => single(command!("EXISTS {key}")),
        5..10 if key.starts_with("cas:") => single(eval(READ, command!("1 {key}"))),
        _ => single(command!("GET {key}")),
    }
}

async fn send(connection: &mut Connection<'_>, calls: Vec<Call>) -> CheckResult<Vec<(Call, Answer)>> {
    let mut answers = connection.pipeline(calls.iter().flat_map(|it| it.commands.clone()).collect()).await?.into_iter();
    let with_answer = |call: Call| {
        let answer = answers.nth(call.commands.len() - 1).expect("each command has an answer");
        (call, answer)
    };
    Ok(calls.into_iter().map(with_answer).collect())
}

fn check(cx: &Context, calls: &[(Call, Answer)]) -> CheckResult {
    let mut sightings = Vec::new();
    for (call, read) in calls.iter().filter(|(call, _)| !call.is_write) {
        let Some(found) = read.parse(|reply| found_keys(&read.command, reply))? else { continue };
        for (key, is_found) in call.keys.iter().zip(found) {
            let write = calls.iter().find(|(call, _)| call.is_write && call.keys.contains(key));
            let Some((_, write)) = write else { continue };
            let (started, ended) = if is_found { (write, read) } else { (read, write) };
            sightings.push(Sighting { key, started, ended });
        }
    }

    let cycle = find_cycle(sightings, |earlier, later| precedes(cx, earlier.ended, later.started));
    cx.require(PipelineOrder, cycle.is_empty(), || {
        let describe = |Sighting { key, started, ended }: &Sighting<'_>| {
            format!("by {key}, {started} started before the end of {ended}")
        };
        let facts: Vec<String> = cycle.iter().map(describe).collect();
        format!("no order of the commands explains these results: {}", facts.join("; "))
    })
}

/// Returns whether a read has found each of its keys.
fn found_keys(command: &Command, reply: &Reply) -> Option<Vec<bool>> {
    Some(match &command[0][..] {
        "MGET" => texts(reply)?.iter().map(|value| !value.is_empty()).collect(),
        "KEYS" => vec![!items(reply)?.is_empty()],
        "EXISTS" => vec![integer(reply)? > 0],
        _ => vec![!text(reply)?.is_empty()],
    })
}

/// Returns whether `earlier` must end before `later` starts. A command that has failed may never end.
fn precedes(cx: &Context, earlier: &Answer, later: &Answer) -> bool {
    let is_ordered = earlier.connection.is_some_and(|(_, node)| cx.settings_of(node).redis.ordered_pipelines);
    let is_sent_first = is_ordered && earlier.connection == later.connection && earlier.number < later.number;
    // An `EXEC` has the error of its command in its reply.
    let has_failed = |reply: &Reply| items(reply).is_some_and(|all| all.iter().any(|it| matches!(it, Reply::Error(_))));
    earlier.reply().is_some_and(|reply| !has_failed(reply)) && (is_sent_first || earlier.received <= later.sent)
}

/// Returns items of which each leads to the next, and the last to the first. There may be none.
fn find_cycle<T: Copy>(mut items: Vec<T>, leads_to: impl Fn(&T, &T) -> bool) -> Vec<T> {
    while let Some(dead_end) = items.iter().position(|from| !items.iter().any(|to| leads_to(from, to))) {
        items.swap_remove(dead_end);
    }

    // Every item that is left has a successor, so a walk must repeat itself.
    let mut walk = Vec::new();
    let mut next = (!items.is_empty()).then_some(0);
    while let Some(at) = next.filter(|at| !walk.contains(at)) {
        walk.push(at);
        next = items.iter().position(|to| leads_to(&items[at], to));
    }
    walk.into_iter().skip_while(|at| Some(*at) != next).map(|at| items[at]).collect()
}

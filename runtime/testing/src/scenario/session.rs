//! A session writes rising numbers at level `one`, reads them, and resumes on other nodes from its latest token.
//!
//! A write that is indeterminate, or newer than the token from which the session resumes, is concurrent with its later
//! writes. A read may return it at any time.

use quorate_sim::internal::Exemption;
use quorate_traces::FaultKind;
use std::collections::{BTreeMap, BTreeSet};

use quorate_client::internal::connection::Reply;
use quorate_sim::Property::SessionCommands;

use super::connection::{Answer, Command, Connection, command, items, number, ok, text};
use super::context::{CheckResult, Context};

const KEYS: [&str; 4] = ["session:a", "session:b", "session:c", "sib:session"];
/// More keys than a connection remembers, if that limit is lowered.
const OLD_KEYS: usize = 8;

/// The last acknowledged write of each key, with its value.
type LastWrites = BTreeMap<String, (u64, Answer)>;

#[derive(Default)]
struct Session {
    last_writes: LastWrites,
    /// The latest token, and the writes that it covers.
    saved: Option<(String, LastWrites)>,
    /// The values that were acknowledged since that token.
    unsaved: Vec<u64>,
    concurrent: BTreeSet<u64>,
}

pub(super) async fn run(cx: &Context) -> CheckResult {
    // A write at this level is lost with the one disk that holds it.
    if cx.plan.faults.iter().any(|record| record.fault.kind() == FaultKind::Wipe)
        && cx.is_exempt(Exemption::LostHolders)
    {
        return Ok(());
    }

    let mut connection = Connection::new(cx);
    let mut session = Session::default();
    // An old connection lasts until a fault ends it. It takes no token, which would hold only some of its keys.
    let mut is_old = session.resume(&mut connection).await? && cx.one_in(4);
    if is_old {
        connection.pipeline((0..OLD_KEYS).map(|index| command!("SET old{index} 1")).collect()).await?;
    }

    while cx.next_round().await {
        for _ in 0..3 {
            is_old &= connection.is_open();
            if !connection.is_open() && !session.resume(&mut connection).await? {
                continue;
            }
            let save = (!is_old).then(|| command!("Q.SESSION"));
            let commands = (0..2 + cx.below(5)).map(|_| new_command(cx)).chain(save).collect();
            for answer in connection.pipeline(commands).await? {
                session.on_answer(cx, answer)?;
            }
            if !is_old && cx.one_in(3) {
                connection.close();
            }
        }
    }
    Ok(())
}

fn new_command(cx: &Context) -> Command {
    let key = cx.pick(&KEYS);
    let read = if key.starts_with("sib:") { "Q.SIBLINGS" } else { "GET" };
    if cx.one_in(2) { command!("SET {key} {}", cx.next_number()) } else { command!("{read} {key}") }
}

/// Reads one value, or all siblings.
fn numbers(reply: &Reply) -> Option<Vec<u64>> {
    items(reply).unwrap_or(std::slice::from_ref(reply)).iter().map(number).collect()
}

impl Session {
    /// Continues on a new connection, and returns whether that has succeeded.
    async fn resume(&mut self, connection: &mut Connection<'_>) -> CheckResult<bool> {
        self.concurrent.extend(self.unsaved.drain(..));
        self.last_writes = self.saved.as_ref().map_or_default(|(_, covered)| covered.clone());

        let start = self.saved.as_ref().map_or(command!("Q.SESSION"), |(token, _)| command!("Q.SESSION TOKEN {token}"));
        let answers = connection.pipeline(vec![start, command!("Q.CONSISTENCY one")]).await?;
        if answers.iter().any(|answer| answer.reply().is_none()) {
            connection.close();
        }
        Ok(connection.is_open())
    }

    fn on_answer(&mut self, cx: &Context, answer: Answer) -> CheckResult {
        match &answer.command[1..] {
            [key, value] => {
                let value = value.parse().expect("a number was written");
                if answer.parse(ok)?.is_some() {
                    self.unsaved.push(value);
                    self.last_writes.insert(key.clone(), (value, answer));
                } else if !answer.is_refused() {
                    self.concurrent.insert(value);
                }
            }
            [key] => {
                if let Some((values, (written, write))) = answer.parse(numbers)?.zip(self.last_writes.get(key)) {
                    let is_recent = |value| value == written || self.concurrent.contains(value);
                    cx.require(SessionCommands, !values.is_empty() && values.iter().all(is_recent), || {
                        format!("{answer}, although its session had sent {write}")
                    })?;
                }
            }
            _ => {
                if let Some(token) = answer.parse(text)? {
                    self.saved = Some((token, self.last_writes.clone()));
                    self.unsaved.clear();
                }
            }
        }
        Ok(())
    }
}

//! A client that sends pipelines, and moves to another node when its connection ends.
//!
//! It checks `command-service` for every command. Half of the connections wait for as long as it takes, so that a lost
//! reply is noticed. The others give up, so that nodes meet clients that leave. Half of them also begin with
//! `Q.OVERLAP`, unless their workload relies on the order across keys.

use std::fmt;

use futures::future::try_join_all;
use quorate_client::Error;
use quorate_client::internal::ByteStream;
use quorate_client::internal::connection::{Connection as Wire, Reply};
use quorate_sim::Property::CommandService;
use tokio::time::timeout_at;

use super::context::{CheckResult, Context, Violation};
use quorate_traces::Seconds;

/// The wait for one reply in microseconds: of a client that gives up, and of any other once the cluster is stable.
const IMPATIENT_WAIT: u64 = 700_000;
const PATIENT_WAIT: u64 = 600_000_000;
/// The manual lets other writes starve a script, also without faults.
const SCRIPT_STARVED: &str = "TRYAGAIN other writes or scripts kept the key";
pub(super) const TOO_LARGE: &str = "storage.max_value";
/// Names the setting that an `MSET` of several keys needs outside `lww` keyspaces.
pub(super) const NOT_ATOMIC: &str = "set redis.non_atomic_multi";
/// The characters that a report shows of a command or a reply.
const SHOWN_CHARS: usize = 160;

pub(super) type Command = Vec<String>;

pub(super) struct Connection<'a> {
    cx: &'a Context,
    open: Option<Open>,
    may_overlap: bool,
    /// A part of the error with which the workload's commands must be refused. The workload judges that.
    expected_refusal: Option<&'static str>,
}

struct Open {
    wire: Wire<Box<dyn ByteStream>>,
    number: u64,
    node: u32,
    is_patient: bool,
}

/// A command and what became of it.
#[derive(Clone, Debug)]
pub(super) struct Answer {
    pub(super) command: Command,
    /// The number of its connection and its node. `None` for a call of the Rust client.
    pub(super) connection: Option<(u64, u32)>,
    /// Rises along a connection.
    pub(super) number: u64,
    pub(super) sent: u64,
    pub(super) received: u64,
    pub(super) outcome: Outcome,
}

#[derive(Clone, Debug)]
pub(super) enum Outcome {
    Reply(Reply),
    /// It has had no effect.
    Refused(String),
    /// It may take effect at any time.
    Indeterminate(String),
}

/// Builds a command from a format string, whose spaces separate the arguments.
macro_rules! command {
    ($($format:tt)*) => {
        format!($($format)*).split(' ').map(str::to_owned).collect::<Vec<String>>()
    };
}
pub(super) use command;

/// Builds an `EVAL`. `arguments` start with the number of keys.
pub(super) fn eval(source: &str, arguments: Command) -> Command {
    [vec!["EVAL".to_owned(), source.to_owned()], arguments].concat()
}

impl<'a> Connection<'a> {
    pub(super) fn new(cx: &'a Context) -> Self {
        Self { cx, open: None, may_overlap: true, expected_refusal: None }
    }

    /// Returns a client whose commands may be refused for `cause`, also without a fault.
    pub(super) fn expecting_refusal(cx: &'a Context, cause: &'static str) -> Self {
        Self { expected_refusal: Some(cause), ..Self::new(cx) }
    }

    /// Returns a client that never sends `Q.OVERLAP`.
    pub(super) fn without_overlap(cx: &'a Context) -> Self {
        Self { may_overlap: false, ..Self::new(cx) }
    }

    /// Returns whether the next command will use the connection of the last.
    pub(super) fn is_open(&self) -> bool {
        self.open.is_some()
    }

    pub(super) fn close(&mut self) {
        self.open = None;
    }

    pub(super) async fn call(&mut self, command: Command) -> CheckResult<Answer> {
        Ok(self.pipeline(vec![command]).await?.remove(0))
    }

    /// Sends commands without waiting, and returns an answer for each.
    pub(super) async fn pipeline(&mut self, mut commands: Vec<Command>) -> CheckResult<Vec<Answer>> {
        let cx = self.cx;
        // While that may fail, a client also tries the node that is being removed.
        let any_node = || match cx.now() < cx.plan.shape.phases.heal_at && cx.sim.shared.unstable.contains(&cx.now()) {
            true => 1 + cx.below(cx.plan.shape.cluster.nodes as usize) as u32,
            false => cx.pick(&cx.lasting_nodes()),
        };
        let asks_for_overlap = self.open.is_none() && self.may_overlap && cx.one_in(2);
        if asks_for_overlap {
            commands.insert(0, command!("Q.OVERLAP"));
        }
        let mut open = self.open.take().unwrap_or_else(|| Open::new(cx, any_node()));
        let sent = cx.now();
        for command in &commands {
            open.wire.push(&command.iter().map(String::as_bytes).collect::<Vec<_>>());
        }
        // A connection that a fault has ended while it was idle fails in the same way at the first read.
        let _ = open.wire.flush().await;

        let mut loss = None;
        let mut answers = Vec::new();
        for command in commands {
            let reply = match loss.clone() {
                Some(reason) => Err(reason),
                None => open.read(cx, &command).await?,
            };
            let reply =
                reply.map(|reply| if command[0] == "MGET" { streamed_error(&reply).unwrap_or(reply) } else { reply });
            let outcome = reply.map_or_else(|reason| Outcome::Indeterminate(loss.insert(reason).clone()), Outcome::of);
            let connection = Some((open.number, open.node));
            let answer = Answer { command, connection, number: cx.next_number(), sent, received: cx.now(), outcome };

            // The workload `sizes` judges the refusals for a size, and `records` those of an `MSET`.
            let mut excused = [SCRIPT_STARVED, TOO_LARGE]
                .into_iter()
                .chain(self.expected_refusal)
                .chain((answer.command[0] == "MSET").then_some(NOT_ATOMIC));
            if !excused.any(|cause| answer.is_refused_for(cause)) {
                require_service(cx, &answer)?;
            }
            answers.push(answer);
        }
        self.open = loss.is_none().then_some(open);
        Ok(answers.split_off(usize::from(asks_for_overlap)))
    }
}

impl Open {
    fn new(cx: &Context, node: u32) -> Self {
        Self {
            wire: Wire::over(Box::new(cx.sim.stream(node))),
            number: cx.next_number(),
            node,
            is_patient: cx.one_in(2),
        }
    }

    /// Returns the next reply, or the reason why the connection has ended.
    async fn read(&mut self, cx: &Context, command: &Command) -> CheckResult<Result<Reply, String>> {
        let unstable = &cx.sim.shared.unstable;
        let gives_up = !self.is_patient && unstable.contains(&cx.now());
        let deadline = if gives_up { cx.now() + IMPATIENT_WAIT } else { cx.now().max(unstable.end) + PATIENT_WAIT };

        let violation =
            |problem: &str| (CommandService, format!("n{} {problem} to {}", self.node, shorten(command.join(" "))));
        match timeout_at(cx.sim.shared.network.instant_of(deadline), self.wire.read()).await {
            Ok(Err(error)) if error.kind() == std::io::ErrorKind::InvalidData => {
                Err(violation("sent a malformed reply"))
            }
            Ok(result) => Ok(result.map_err(|_| "the connection ended".to_owned())),
            Err(_) if gives_up => Ok(Err("the client gave up".to_owned())),
            Err(_) => Err(violation("never replied")),
        }
    }
}

impl Outcome {
    /// Returns the outcome of a call of the Rust client.
    pub(super) fn of_call(result: Result<Reply, Error>) -> Self {
        match result {
            Ok(reply) => Self::Reply(reply),
            Err(error @ Error::Indeterminate { .. }) => Self::Indeterminate(error.to_string()),
            Err(error) => Self::Refused(error.to_string()),
        }
    }

    pub(super) fn of(reply: Reply) -> Self {
        match reply {
            Reply::Error(error) if error.contains("indeterminate") => Self::Indeterminate(error),
            Reply::Error(error) => Self::Refused(error),
            reply => Self::Reply(reply),
        }
    }
}

impl Answer {
    pub(super) fn reply(&self) -> Option<&Reply> {
        match &self.outcome {
            Outcome::Reply(reply) => Some(reply),
            Outcome::Refused(_) | Outcome::Indeterminate(_) => None,
        }
    }

    pub(super) fn is_refused(&self) -> bool {
        matches!(self.outcome, Outcome::Refused(_))
    }

    pub(super) fn is_refused_for(&self, cause: &str) -> bool {
        matches!(&self.outcome, Outcome::Refused(error) if error.contains(cause))
    }

    /// Reads the reply, if there is one. It is a violation if `parse` cannot.
    pub(super) fn parse<T>(&self, parse: impl FnOnce(&Reply) -> Option<T>) -> CheckResult<Option<T>> {
        self.reply().map(|reply| parse(reply).ok_or_else(|| self.wrong_type())).transpose()
    }

    fn wrong_type(&self) -> Violation {
        (CommandService, format!("the reply has the wrong type: {self}"))
    }
}

impl fmt::Display for Answer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let outcome = match &self.outcome {
            Outcome::Reply(reply) => show(reply),
            Outcome::Refused(error) | Outcome::Indeterminate(error) => error.clone(),
        };
        let sender = self
            .connection
            .map_or("Rust client".to_owned(), |(number, node)| format!("connection {number} to n{node}"));
        let command = shorten(self.command.join(" "));
        write!(f, "`{command}` ({sender}, {} to {}) → {}", Seconds(self.sent), Seconds(self.received), shorten(outcome))
    }
}

/// Returns the first of the errors that take the place of values, if a read fails after an `MGET` has begun its reply.
fn streamed_error(reply: &Reply) -> Option<Reply> {
    items(reply)?.iter().find(|item| matches!(item, Reply::Error(_))).cloned()
}

/// Requires a command to succeed unless it may have met a fault.
pub(super) fn require_service(cx: &Context, answer: &Answer) -> CheckResult {
    let unstable = &cx.sim.shared.unstable;
    match answer.received < unstable.start || answer.sent >= unstable.end {
        true => cx.require(CommandService, answer.reply().is_some(), || format!("without a fault, {answer}")),
        false => Ok(()),
    }
}

/// Requires every node to serve every mode, once the faults have ended.
pub(super) async fn check_final_service(cx: &Context) -> CheckResult {
    cx.sim.stable().await;
    let check = |node| async move {
        let writes = ["", "sib:", "lin:", "cas:"].map(|prefix| command!("SET {prefix}last{node} 1"));
        Connection { open: Some(Open::new(cx, node)), ..Connection::new(cx) }.pipeline(writes.into()).await
    };
    try_join_all(cx.lasting_nodes().into_iter().map(check)).await.map(drop)
}

pub(super) fn integer(reply: &Reply) -> Option<i64> {
    if let Reply::Integer(number) = reply { Some(*number) } else { None }
}

/// Reads a value. A missing one is empty.
pub(super) fn text(reply: &Reply) -> Option<String> {
    match reply {
        Reply::BulkString(bytes) => String::from_utf8(bytes.clone()).ok(),
        Reply::Null => Some(String::new()),
        _ => None,
    }
}

/// Reads a value that is a number. A missing one is 0.
pub(super) fn number(reply: &Reply) -> Option<u64> {
    if *reply == Reply::Null { Some(0) } else { text(reply)?.parse().ok() }
}

pub(super) fn ok(reply: &Reply) -> Option<()> {
    matches!(reply, Reply::SimpleString(text) if text == b"OK").then_some(())
}

pub(super) fn items(reply: &Reply) -> Option<&[Reply]> {
    if let Reply::Array(items) = reply { Some(items) } else { None }
}

pub(super) fn texts(reply: &Reply) -> Option<Vec<String>> {
    items(reply)?.iter().map(text).collect()
}

fn show(reply: &Reply) -> String {
    match reply {
        Reply::SimpleString(bytes) | Reply::BulkString(bytes) => bytes.escape_ascii().to_string(),
        Reply::Error(error) => error.clone(),
        Reply::Integer(number) => number.to_string(),
        Reply::Array(items) => format!("[{}]", items.iter().map(show).collect::<Vec<_>>().join(", ")),
        Reply::Null => "nil".to_owned(),
    }
}

fn shorten(text: String) -> String {
    text.char_indices().nth(SHOWN_CHARS).map_or(text.clone(), |(end, _)| format!("{}…", &text[..end]))
}

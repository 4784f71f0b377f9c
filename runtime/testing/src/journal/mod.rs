//! The application's side of a run: its calls, what became of each attempt, and what the replicas have stored.
//!
//! The Rust client reports its calls, and the bytes on its connections show their attempts. On a plain stream, each
//! command is a call.
//!
//! | file | contents |
//! |---|---|
//! | `wire` | the frames on one connection |
//! | `stored` | the states of the keys |
//! | `text` | the short form of commands and replies |

mod stored;
pub(crate) mod text;
mod wire;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use quorate_client::internal::connection::Reply;
use quorate_client::{Cause, Error};
use quorate_core::types::id::NodeId;
use quorate_traces::{ApplicationEvent, Attempt, Call, CallEnd, CallOutcome, Seconds};

use crate::traffic::Side;
use stored::StoredStates;
use wire::{AttemptId, Direction};

/// The client that opens a connection or makes a call.
#[derive(Clone, Debug)]
pub(crate) struct Origin {
    pub(crate) client: String,
    pub(crate) machine: u32,
    /// Whether it is a plain stream, and not the Rust client.
    pub(crate) is_stream: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Journal {
    pub(crate) calls: Vec<Call>,
    pub(crate) stored: StoredStates,
    /// The names of the tasks of `Sim::spawn`.
    pub(crate) tasks: BTreeSet<String>,
    /// When the test first called `Sim::healed`, and when that returns.
    pub(crate) healing: Option<(u64, u64)>,
    pub(crate) has_streams: bool,
    /// Whether results and log lines are printed as they happen.
    is_printed: bool,
    /// The last time at which a call began or ended.
    pub(crate) last_activity_at: u64,
    /// The longest series of equal refusals, without another result for that client in between, and its last call.
    pub(crate) refusals_max: (usize, usize),
    /// The current series of each client.
    refusals: BTreeMap<String, (usize, usize)>,
    open_calls: BTreeSet<usize>,
    /// By the number of their link.
    connections: BTreeMap<usize, Connection>,
    other_events: Vec<ApplicationEvent>,
}

#[derive(Debug)]
struct Connection {
    origin: Origin,
    node: NodeId,
    requests: Direction,
    replies: Direction,
    /// For each command that the node has not answered, its attempt. The Rust client's own commands have none.
    unanswered: VecDeque<Option<AttemptId>>,
    /// The replies in flight on a plain stream.
    results: VecDeque<Reply>,
    has_carried_calls: bool,
    has_ended: bool,
}

impl Journal {
    pub(crate) fn new(is_printed: bool) -> Self {
        Self { is_printed, ..Self::default() }
    }

    /// Returns the number of a call that begins.
    pub(crate) fn on_call(&mut self, at: u64, origin: &Origin, words: &[&[u8]]) -> usize {
        let (command, key) = text::command(words);
        let (client, machine) = (origin.client.clone(), origin.machine);
        self.open_calls.insert(self.calls.len());
        self.calls.push(Call { at, client, machine, command, key, attempts: Vec::new(), end: None });
        self.last_activity_at = at;
        self.calls.len() - 1
    }

    /// Ends a call of the Rust client.
    pub(crate) fn on_result(&mut self, at: u64, call: usize, result: Option<Result<&Reply, &Error>>) {
        let (outcome, text) = match result {
            Some(Ok(reply)) => (CallOutcome::Ok, text::reply(reply)),
            Some(Err(error @ Error::Indeterminate { .. })) => (CallOutcome::Indeterminate, error.to_string()),
            Some(Err(error)) => (CallOutcome::Failed, error.to_string()),
            None => (CallOutcome::Indeterminate, "no result: its future was dropped".to_owned()),
        };
        let is_refusal = matches!(result, Some(Err(Error::NotApplied { cause: Cause::Invalid | Cause::Denied, .. })));
        self.end(call, CallEnd { at, outcome, text: text::message(&text) }, is_refusal);
    }

    pub(crate) fn on_kill(&mut self, at: u64, task: &str) {
        for call in self.open_calls.clone() {
            if self.calls[call].client == task {
                self.end_without_result(at, call, "no result: the task was killed");
            }
        }
    }

    pub(crate) fn on_log(&mut self, at: u64, client: String, line: &str) {
        let event = ApplicationEvent::Log { at, client, text: text::message(line) };
        if self.is_printed {
            println!("{}  {event}", Seconds(at));
        }
        self.other_events.push(event);
    }

    pub(crate) fn on_open(&mut self, link: usize, origin: Origin, node: NodeId) {
        self.has_streams |= origin.is_stream;
        let connection = Connection {
            origin,
            node,
            requests: Direction::default(),
            replies: Direction::default(),
            unanswered: VecDeque::new(),
            results: VecDeque::new(),
            has_carried_calls: false,
            has_ended: false,
        };
        self.connections.insert(link, connection);
    }

    pub(crate) fn on_write(&mut self, at: u64, link: usize, by: Side, bytes: &[u8]) {
        self.with_connection(link, |journal, connection| match by {
            Side::Client => connection.requests.on_write(bytes, |command| {
                let attempt = journal.on_attempt(at, &connection.origin, connection.node, &command);
                connection.has_carried_calls |= attempt.is_some();
                connection.unanswered.push_back(attempt);
                attempt
            }),
            Side::Node => connection.replies.on_write(bytes, |reply| {
                let (call, attempt) = connection.unanswered.pop_front()??;
                journal.calls[call].attempts[attempt].reply = Some((at, text::reply(&reply)));
                connection.results.extend(connection.origin.is_stream.then_some(reply));
                Some((call, attempt))
            }),
        });
    }

    pub(crate) fn on_arrival(&mut self, at: u64, link: usize, to: Side, bytes: usize) {
        self.with_connection(link, |journal, connection| match to {
            Side::Node => {
                for (call, attempt) in connection.requests.on_arrival(bytes) {
                    journal.calls[call].attempts[attempt].arrived = Some(at);
                }
            }
            Side::Client => {
                for (call, attempt) in connection.replies.on_arrival(bytes) {
                    journal.calls[call].attempts[attempt].received = Some(at);
                    connection.results.pop_front().inspect(|reply| journal.end_with_reply(at, call, reply));
                }
            }
        });
    }

    /// Notes that a client has closed its connection, or has learned of its end.
    pub(crate) fn on_end(&mut self, at: u64, link: usize, by: Side) {
        self.with_connection(link, |journal, connection| {
            if std::mem::replace(&mut connection.has_ended, true) {
                return;
            }
            let open = connection.replies.in_flight().chain(connection.unanswered.iter().flatten().copied());
            for (call, _) in open.filter(|_| connection.origin.is_stream) {
                let reason =
                    if by == Side::Client { "the client closed the connection" } else { "the connection ended" };
                journal.end_without_result(at, call, &format!("no reply: {reason}"));
            }
            if by == Side::Node && connection.has_carried_calls {
                let client = connection.origin.client.clone();
                journal.other_events.push(ApplicationEvent::Reset { at, client, n: connection.node });
            }
        });
    }

    pub(crate) fn has_open_calls(&self) -> bool {
        !self.open_calls.is_empty()
    }

    /// Returns all events, by time.
    pub(crate) fn events(&self) -> Vec<ApplicationEvent> {
        // A task logs what it has learned before it makes its next call.
        let calls = self.calls.iter().cloned().map(ApplicationEvent::Call);
        let mut events: Vec<_> = self.other_events.iter().cloned().chain(calls).chain(self.stored.events()).collect();
        events.sort_by_key(ApplicationEvent::at);
        events
    }

    fn with_connection(&mut self, link: usize, update: impl FnOnce(&mut Self, &mut Connection)) {
        let mut connection = self.connections.remove(&link).expect("every link has been opened");
        update(self, &mut connection);
        self.connections.insert(link, connection);
    }

    /// Adds an attempt to the call that a command belongs to.
    fn on_attempt(&mut self, at: u64, origin: &Origin, n: NodeId, command: &Reply) -> Option<AttemptId> {
        let Reply::Array(items) = command else { return None };
        let words: Vec<&[u8]> = items.iter().filter_map(bulk_string).collect();
        let call = match origin.is_stream {
            true => self.on_call(at, origin, &words),
            false => {
                // The client appends a request ID or a retry token. Equal calls take their attempts in turn.
                let (shown, _) = text::command(&words);
                let is_same = |call: &Call| {
                    let rest = shown.strip_prefix(&call.command);
                    call.client == origin.client
                        && rest.is_some_and(|rest| rest.is_empty() || rest.starts_with([' ', '…']))
                };
                let same = self.open_calls.iter().copied().filter(|call| is_same(&self.calls[*call]));
                same.min_by_key(|call| self.calls[*call].attempts.len())?
            }
        };
        let attempts = &mut self.calls[call].attempts;
        attempts.push(Attempt { n, sent: at, arrived: None, reply: None, received: None });
        Some((call, attempts.len() - 1))
    }

    fn end_with_reply(&mut self, at: u64, call: usize, reply: &Reply) {
        let (outcome, is_refusal) = match reply {
            Reply::Error(error) if error.contains("(indeterminate)") => (CallOutcome::Indeterminate, false),
            Reply::Error(error) => (CallOutcome::Failed, error.starts_with("ERR") && !error.contains(" script: ")),
            _ => (CallOutcome::Ok, false),
        };
        self.end(call, CallEnd { at, outcome, text: text::reply(reply) }, is_refusal);
    }

    fn end_without_result(&mut self, at: u64, call: usize, text: &str) {
        self.end(call, CallEnd { at, outcome: CallOutcome::Indeterminate, text: text.to_owned() }, false);
    }

    /// `is_refusal` means that the same call can never succeed.
    fn end(&mut self, number: usize, end: CallEnd, is_refusal: bool) {
        // The end of its task or its connection has come first.
        if !self.open_calls.remove(&number) {
            return;
        }
        self.last_activity_at = end.at;
        self.calls[number].end = Some(end);
        let call = &self.calls[number];
        if self.is_printed {
            println!("{}  {call}", Seconds(self.last_activity_at));
        }

        let previous = self.refusals.remove(&call.client);
        if is_refusal {
            let is_same = |other: &Call| (&other.key, other.result()) == (&call.key, call.result());
            let count = 1 + previous.filter(|(_, last)| is_same(&self.calls[*last])).map_or(0, |(count, _)| count);
            self.refusals.insert(call.client.clone(), (count, number));
            self.refusals_max = self.refusals_max.max((count, number));
        }
    }
}

fn bulk_string(frame: &Reply) -> Option<&[u8]> {
    if let Reply::BulkString(bytes) = frame { Some(bytes) } else { None }
}

//! Lua scripts on one chain key, as optimistic transactions. The chain replicates their effect, never the scripts.
//!
//! Each key with waiting scripts has a *cycle*: read the key, run all its waiting scripts in order on one view that
//! buffers their writes, and commit the view if the key's version is still the same. The replies are sent after the
//! commit. A conflict discards them, and the scripts run again. An indeterminate commit is never repeated.
//!
//! A hot key thus has one contender per node, and one chain write per batch. A node that keeps winning pauses between
//! its cycles, so that the others do not starve. Plain writes to the key never pause.
//!
//! A transaction with scripts counts as one script. After `WATCH`, it has a cycle of its own, which commits on the
//! watched version, even if nothing is written, and does not run again.
//!
//! | file | contents |
//! |---|---|
//! | `batch`, `inline` | the batches that the host runs, and the simulator's way to run them |
//! | `interpreter`, `sandbox.lua`, `cjson.lua` | the Lua environment and its limits |
//! | `missing.lua` | the errors for the parts of Redis's environment that are absent |
//! | `transaction` | scripts beside other commands in `MULTI` |
//! | `compile_cost` | refuses sources that the compiler would take too long for |
//! | `json`, `random` | the decoder of `cjson`, and the generator of `math.random` |
//! | `patterns` | Lua's string patterns, with a limit on backtracking |
//! | `redis_call` | the commands that a script sends |
//! | `values` | conversions between Lua values and replies |
//!
//! See Taleb et al., *Amazon MemoryDB* (SIGMOD 2024), for the replication of effects.

mod batch;
mod compile_cost;
mod inline;
mod interpreter;
mod json;
mod patterns;
mod random;
mod redis_call;
mod transaction;
mod values;

pub(crate) use batch::{Batch, FinishedBatch, ScriptRunner, Ticket};
pub(crate) use inline::InlineRunner;
pub(crate) use interpreter::Interpreter;

use crate::frontend_limits::FrontendLimit;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;

use bytes::{Bytes, BytesMut};
use quorate_core::io::effect::{ClientResponse, Outcome};
use quorate_core::io::input::{Command, KeyRequest};
use quorate_core::types::config::Config;
use quorate_core::types::id::{CallId, Key};
use quorate_core::types::key_view::KeyView;
use quorate_core::types::keyspace::Consistency;
use quorate_core::types::time::{Duration, Instant, Now};
use quorate_core::types::transaction::Transaction;
use quorate_core::types::version::Version;

use super::endpoint::Endpoint;
use super::reply::{Protocol, Writer};
use super::script_request::{ScriptReply, ScriptRequest};
use super::step::error_text;
use crate::observe::metrics::{Api, Op};
use crate::service::memory::SMALL_BYTES;
use crate::service::outcome::{self, RequestContext};
use interpreter::Execution;
use random::Entropy;

/// Maximum memory of the calls that wait or run, including those whose client has gone.
const WAITING_BYTES_MAX: usize = 64 << 20;
/// Further memory that only small calls may use, so that a few large ones cannot shut them out.
const SMALL_CALLS_BYTES: usize = 16 << 20;

const OVERLOADED: &str = "TRYAGAIN overloaded with scripts, nothing was done";
const TIMED_OUT: &str =
    "TRYAGAIN other writes or scripts kept the key or this node busy for timeouts.request; nothing was written";
const NO_MEMORY: &str = "TRYAGAIN this node's buffers for clients have no room for the reply; nothing was written";

/// Something that the host must do.
#[derive(Debug)]
pub(crate) enum ScriptEffect {
    /// Submit a request, and pass its response to [`Scripts::on_response`] with this number.
    Request(u64, KeyRequest),
    /// Complete a session's call.
    Reply(CallId, ScriptReply),
}

/// The scripts that wait or run on this node. See the module documentation.
#[derive(Debug)]
pub(crate) struct Scripts {
    endpoint: Rc<Endpoint>,
    runner: Box<dyn ScriptRunner>,
    entropy: Entropy,
    /// By number. A cycle has at most one request or batch in flight.
    cycles: BTreeMap<u64, Cycle>,
    by_key: BTreeMap<Key, u64>,
    /// The paused cycles, by the end of their pause.
    paused: BTreeSet<(Instant, u64)>,
    /// The cycles whose batch may still wait for a thread, by the earliest deadline of their jobs.
    queued: BTreeSet<(Instant, u64)>,
    /// The cycle of each request in flight, by the request's number.
    requests: BTreeMap<u64, u64>,
    last_request: u64,
    last_cycle: u64,
    waiting_bytes: usize,
    pub(crate) effects: VecDeque<ScriptEffect>,
}

#[derive(Debug)]
struct Cycle {
    /// `None` for a call without a key, which has a cycle of its own.
    key: Option<Key>,
    jobs: VecDeque<Job>,
    /// The number of leading jobs that arrived before the read began. Only for these is the read itself recent enough.
    jobs_before_read: usize,
    /// The deadline in [`Scripts::queued`], and the batch's place at the runner.
    queued: Option<(Instant, Ticket)>,
    /// The replies to the leading jobs, while their commit is in flight.
    uncommitted: Option<Vec<Execution>>,
    /// That commit, if it is conditional on a `WATCH`.
    watched_commit: Option<Transaction>,
    request_sent_at: Instant,
    commits_since_pause: u32,
    has_conflicted: bool,
}

#[derive(Debug)]
struct Job {
    caller: CallId,
    call: ScriptRequest,
    deadline: Instant,
}

impl Scripts {
    /// The host must call [`Self::poll`] whenever `runner` wakes it, and at [`Self::next_deadline`].
    pub(crate) fn new(endpoint: Rc<Endpoint>, runner: Box<dyn ScriptRunner>, seed: u64) -> Self {
        Self {
            endpoint,
            runner,
            entropy: Entropy::new(seed),
            cycles: BTreeMap::new(),
            by_key: BTreeMap::new(),
            paused: BTreeSet::new(),
            queued: BTreeSet::new(),
            requests: BTreeMap::new(),
            last_request: 0,
            last_cycle: 0,
            waiting_bytes: 0,
            effects: VecDeque::new(),
        }
    }

    /// Accepts a session's call.
    pub(crate) fn submit(&mut self, now: Now, caller: CallId, call: ScriptRequest) {
        let reserve = if call.bytes() <= SMALL_BYTES { SMALL_CALLS_BYTES } else { 0 };
        if self.waiting_bytes > WAITING_BYTES_MAX + reserve {
            return self.effects.push_back(ScriptEffect::Reply(caller, error_reply(OVERLOADED).into()));
        }
        self.waiting_bytes += call.bytes();
        let (key, deadline) = (call.key().cloned(), now.monotonic + self.endpoint.facts.get().request_timeout);
        let shared_key = key.clone().filter(|_| call.watched().is_none());
        let job = Job { caller, call, deadline };
        if let Some(number) = shared_key.as_ref().and_then(|key| self.by_key.get(key)) {
            return self.cycles.get_mut(number).expect("a listed cycle exists").jobs.push_back(job);
        }
        self.last_cycle += 1;
        self.by_key.extend(shared_key.map(|key| (key, self.last_cycle)));
        let cycle = Cycle {
            key,
            jobs: VecDeque::from([job]),
            jobs_before_read: 0,
            queued: None,
            uncommitted: None,
            watched_commit: None,
            request_sent_at: now.monotonic,
            commits_since_pause: 0,
            has_conflicted: false,
        };
        self.cycles.insert(self.last_cycle, cycle);
        self.begin(now, self.last_cycle);
    }

    /// Drops the scripts of a closed connection, except for those that are about to finish.
    pub(crate) fn on_disconnected(&mut self, now: Now, connection: u64) {
        let mut affected = BTreeSet::new();
        for (number, cycle) in &mut self.cycles {
            for job in cycle.jobs.iter_mut().filter(|job| job.caller.connection == connection) {
                job.deadline = now.monotonic;
                affected.insert(*number);
            }
        }
        affected.into_iter().for_each(|number| self.withdraw(now, number));
    }

    /// Collects finished batches, ends pauses, and fails the scripts that have waited too long for a thread.
    pub(crate) fn poll(&mut self, now: Now) {
        while let Some(finished) = self.runner.try_recv(now.monotonic) {
            self.on_batch(now, finished);
        }
        while let Some(&(_, number)) = self.paused.first().filter(|(until, _)| *until <= now.monotonic) {
            self.paused.pop_first();
            self.begin(now, number);
        }
        while let Some(&(_, number)) = self.queued.first().filter(|(deadline, _)| *deadline <= now.monotonic) {
            self.withdraw(now, number);
        }
    }

    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        self.paused
            .first()
            .into_iter()
            .chain(self.queued.first())
            .map(|(at, _)| *at)
            .chain(self.runner.next_deadline())
            .min()
    }

    /// Handles the response to a cycle's read or commit.
    pub(crate) fn on_response(&mut self, now: Now, request: u64, response: ClientResponse) {
        let number = self.requests.remove(&request).expect("the node answers each request once");
        let cycle = self.cycles.get_mut(&number).expect("a cycle outlives its request");
        let (executions, took) = (cycle.uncommitted.take(), now.monotonic.since(cycle.request_sent_at));
        let key = cycle.key.as_ref().expect("only a cycle with a key sends requests");
        let context = RequestContext::new(
            self.endpoint.cluster.view().keyspace(key.bytes()),
            Consistency::Keyspace,
            executions.is_none(),
        );
        let op = if executions.is_none() { Op::Get } else { Op::Put };
        context.record(&self.endpoint.cluster.metrics, (Api::Resp, op), &response, took.as_micros());
        if let Some(error) = outcome::error(&response, &context, &self.endpoint.cluster.metrics) {
            let count = executions.map_or(cycle.jobs_before_read, |executions| executions.len());
            self.fail(number, count, &error.to_string());
            return self.begin(now, number);
        }
        if let Some(commit) = cycle.watched_commit.take() {
            let mut executions = executions.expect("a commit has its replies");
            if let Some(reply) = reply_if_unapplied(&commit, &response.outcome, cycle.jobs[0].call.protocol()) {
                executions[0].reply = reply.into();
            }
            self.reply(number, executions);
            return self.begin(now, number);
        }
        match (executions, response.outcome) {
            (None, outcome) => {
                let value = if let Outcome::Values(values) = outcome { Some(values.first) } else { None };
                self.run(now, number, self.view(now, (value, response.ttl), response.version));
            }
            (Some(_), Outcome::Unmet { .. }) => {
                cycle.has_conflicted = true;
                self.begin(now, number);
            }
            (Some(executions), _) => {
                cycle.commits_since_pause += 1;
                // A loser must finish its doomed commit and then read, so the pause must be able to outlast a commit.
                let percent = match std::mem::take(&mut cycle.has_conflicted) {
                    true => self.entropy.below(150),
                    false
                        if self
                            .endpoint
                            .frontend_limits
                            .is_reached(FrontendLimit::ScriptCommits, cycle.commits_since_pause as usize) =>
                    {
                        100 + self.entropy.below(200)
                    }
                    false => 0,
                };
                if percent > 0 {
                    cycle.commits_since_pause = 0;
                }
                self.reply(number, executions);
                self.paused.insert((now.monotonic + Duration::from_micros(took.as_micros() * percent / 100), number));
                self.poll(now);
            }
        }
    }

    /// Starts a cycle with its read, or removes it if no job is left.
    fn begin(&mut self, now: Now, number: u64) {
        let jobs = self.cycles.get_mut(&number).expect("the caller has just used it").jobs.make_contiguous();
        // The jobs of a closed connection are overdue wherever they stand. The sort is stable.
        jobs.sort_by_key(|job| job.deadline > now.monotonic);
        let overdue = jobs.partition_point(|job| job.deadline <= now.monotonic);
        self.fail(number, overdue, TIMED_OUT);
        let cycle = self.cycles.get_mut(&number).expect("it was just used");
        cycle.jobs_before_read = cycle.jobs.len();
        if cycle.jobs.is_empty() {
            if let Some(key) = self.cycles.remove(&number).and_then(|cycle| cycle.key)
                && self.by_key.get(&key) == Some(&number)
            {
                self.by_key.remove(&key);
            }
        } else if cycle.key.is_some() {
            self.request(now, number, Command::Get { context: None, newest_only: true });
        } else {
            self.run(now, number, self.view(now, (None, None), Version::ABSENT));
        }
    }

    fn view(&self, now: Now, read: (Option<Bytes>, Option<Duration>), version: Version) -> KeyView {
        KeyView::new(
            read,
            version,
            self.endpoint.clock.get().corrected(now.wall),
            self.endpoint.facts.get().value_bytes_max,
        )
    }

    fn run(&mut self, now: Now, number: u64, view: KeyView) {
        let cycle = self.cycles.get_mut(&number).expect("the caller has just used it");
        let calls = cycle.jobs.iter().map(|job| job.call.clone()).collect();
        let deadline = cycle.jobs.iter().map(|job| job.deadline).min().expect("a cycle has a job");
        let (connection, clock) = (cycle.jobs[0].caller.connection, self.endpoint.clock.get());
        cycle.queued = Some((
            deadline,
            self.runner.send(
                now.monotonic,
                Batch { number, connection, view, clock, calls, limits: self.endpoint.frontend_limits.clone() },
            ),
        ));
        self.queued.insert((deadline, number));
    }

    /// Starts a cycle again, without its overdue jobs, if its batch still waits for a thread.
    fn withdraw(&mut self, now: Now, number: u64) {
        if self.take_ticket(number).is_some_and(|ticket| self.runner.withdraw(ticket)) {
            self.begin(now, number);
        }
    }

    fn take_ticket(&mut self, number: u64) -> Option<Ticket> {
        let (deadline, ticket) = self.cycles.get_mut(&number).expect("a cycle outlives its batch").queued.take()?;
        self.queued.remove(&(deadline, number));
        Some(ticket)
    }

    fn on_batch(&mut self, now: Now, FinishedBatch { number, view, mut executions, .. }: FinishedBatch) {
        self.take_ticket(number);
        // A session reserves at most the size of a value for a reply, and its client may have stopped reading.
        let is_large = |execution: &Execution| execution.reply.encoded.len() > Config::VALUE_BYTES_LIMIT + SMALL_BYTES;
        if let Some(at) = executions.iter().position(is_large)
            && self.endpoint.memory.usage().is_exhausted()
        {
            let jobs = &mut self.cycles.get_mut(&number).expect("a cycle outlives its batch").jobs;
            jobs.make_contiguous()[..=at].rotate_right(1);
            self.fail(number, 1, NO_MEMORY);
            return self.begin(now, number);
        }

        let cycle = self.cycles.get_mut(&number).expect("a cycle outlives its batch");
        let mut commit = view.into_commit();
        if let Some(watched) = cycle.jobs[0].call.watched() {
            // The read came after the `WATCH`, so a key that is unchanged since then is also as it was read.
            commit = Some(watched.guard(commit.unwrap_or_default().with_results()));
            cycle.watched_commit.clone_from(&commit);
        }
        if let Some(transaction) = commit {
            cycle.uncommitted = Some(executions);
            return self.request(now, number, transaction.into());
        }
        executions.truncate(cycle.jobs_before_read);
        self.reply(number, executions);
        self.begin(now, number);
    }

    fn request(&mut self, now: Now, number: u64, command: Command) {
        let cycle = self.cycles.get_mut(&number).expect("the caller has just used it");
        cycle.request_sent_at = now.monotonic;
        let key = cycle.key.clone().expect("a script without a key cannot write");
        let request = KeyRequest { id: None, key, timeout: None, consistency: Consistency::Keyspace, command };
        self.last_request += 1;
        self.requests.insert(self.last_request, number);
        self.effects.push_back(ScriptEffect::Request(self.last_request, request));
    }

    /// Answers the leading jobs with the results of their scripts.
    fn reply(&mut self, number: u64, executions: Vec<Execution>) {
        for Execution { reply, invalid_scripts, refused } in executions {
            self.answer_first(number, reply);
            invalid_scripts.iter().for_each(|script| self.endpoint.scripts.borrow_mut().remove(script));
            if let Some((command, reason)) = refused {
                self.endpoint.cluster.metrics.count_refused_command(command, reason);
            }
        }
    }

    fn fail(&mut self, number: u64, count: usize, error: &str) {
        for _ in 0..count {
            self.answer_first(number, error_reply(error).into());
        }
    }

    fn answer_first(&mut self, number: u64, reply: ScriptReply) {
        let job = self.cycles.get_mut(&number).and_then(|cycle| cycle.jobs.pop_front()).expect("a reply has its job");
        self.waiting_bytes -= job.call.bytes();
        self.effects.push_back(ScriptEffect::Reply(job.caller, reply));
    }
}

/// Returns the reply that takes the place of a watched transaction's own, unless its commit has taken effect.
fn reply_if_unapplied(commit: &Transaction, outcome: &Outcome, protocol: Protocol) -> Option<Bytes> {
    let Some(mut results) = outcome.results(commit) else {
        let mut reply = BytesMut::new();
        Writer::new(&mut reply, protocol).null_array();
        return Some(reply.freeze());
    };
    // A head of release 0.4.0 or earlier refuses a value above its own limit.
    results.find_map(|result| result.is_applied.err()).map(|error| error_reply(error_text(error)))
}

fn error_reply(text: &str) -> Bytes {
    let mut reply = BytesMut::new();
    Writer::new(&mut reply, Protocol::Resp2).error(text);
    reply.freeze()
}

#[cfg(test)]
mod tests;

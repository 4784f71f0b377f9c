//! Lock workload: clients compete for locks with a TTL on chain keys, and some holders never release theirs.
//!
//! Three properties are checked: no two clients hold a lock within its TTL, fencing tokens increase, and abandoned locks
//! expire. TTLs are guaranteed only while no wall clock is stepped, so from the start of a clock fault only the fencing
//! tokens of the current keys are checked. After the fault the clients move to new keys.
//!
//! See Gray and Cheriton, *Leases* (SOSP 1989).

mod check;
mod client;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::{Duration, Instant};

use futures::future::join_all;
use quorate_server::client::Answer;
use serde_json::{Value, json};
use tokio::task::{JoinHandle, spawn_local};

use super::transport::Endpoint;
use crate::shared::units::{format_duration, grouped};
use check::{Hold, find_overlap, find_stale_token};
use client::{LockClient, TTL};

const LOCKS: u32 = 2;
/// Number of clients. It is small, so that this workload takes little capacity from the main one.
const CLIENTS: u32 = 4;
const THINK_TIME: Duration = Duration::from_millis(50);
/// Time after a clock fault by which libfaketime, which rereads its offset every second, has restored the clock.
const CLOCK_RECOVERY_TIME: Duration = Duration::from_secs(2);

/// The lock workload: its clients and their acquisitions.
pub(super) struct LockWorkload {
    endpoints: Vec<Endpoint>,
    prefix: &'static str,
    started: Instant,
    clocks: RefCell<ClockFaults>,
    locks: RefCell<BTreeMap<String, Lock>>,
    stopped: Cell<bool>,
    running: RefCell<Vec<JoinHandle<()>>>,
}

/// The clock faults so far. Each ends one generation of keys.
#[derive(Debug, Default)]
struct ClockFaults {
    /// For each generation that has met a fault, the last time at which all clocks were known to be right.
    starts: Vec<Duration>,
    /// The generation that the clients use.
    generation: usize,
    last_right: Duration,
    last_wrong: Duration,
}

/// The acquisitions of one key.
#[derive(Debug, Default)]
struct Lock {
    generation: usize,
    holds: Vec<Hold>,
    /// The start of each hold that was never released.
    abandoned: Vec<Duration>,
}

/// The result of checking the locks.
#[derive(Debug, Default)]
pub(super) struct LockResults {
    /// The number of acquisitions that were checked for mutual exclusion.
    acquisitions: usize,
    fencing_tokens: usize,
    /// The number of abandoned locks that were seen to end.
    expired: usize,
    /// Whether every check got the replies that it needs.
    pub(super) is_complete: bool,
    pub(super) findings: Vec<String>,
}

impl LockResults {
    /// Formats the counts for the verdict line.
    pub(super) fn describe(&self) -> String {
        let [acquisitions, expired] = [self.acquisitions, self.expired].map(|count| grouped(count as u64));
        let caveat = if self.is_complete { "" } else { "; too few replies to finish the check" };
        format!("{acquisitions} lock acquisitions checked ({expired} abandoned and expired{caveat})")
    }

    pub(super) fn to_json(&self) -> Value {
        json!({
            "acquisitions": self.acquisitions, "fencing_tokens": self.fencing_tokens, "expired": self.expired,
            "complete": self.is_complete,
        })
    }
}

impl LockWorkload {
    /// Starts the clients. `prefix` selects a chain keyspace.
    pub(super) fn start(endpoints: Vec<Endpoint>, prefix: &'static str, seed: u64) -> Rc<Self> {
        let (clocks, locks, stopped, running) = Default::default();
        let workload = Rc::new(Self { endpoints, prefix, started: Instant::now(), clocks, locks, stopped, running });
        for number in 0..CLIENTS {
            let client = LockClient::new(&workload.endpoints, number, seed, workload.started);
            workload.running.borrow_mut().push(spawn_local(Rc::clone(&workload).run(client, number % LOCKS)));
        }
        workload
    }

    /// Records whether a node's wall clock is currently shifted.
    pub(super) fn observe_clocks(&self, is_shifted: bool) {
        self.clocks.borrow_mut().observe(self.started.elapsed(), is_shifted);
    }

    /// Stops the clients after their current holds.
    pub(super) async fn stop(&self) {
        self.stopped.set(true);
        for joined in join_all(self.running.take()).await {
            joined.expect("a lock client does not panic");
        }
    }

    /// Checks all locks, once all nodes are available again. A lock that lasts for another `timeout` has not expired.
    pub(super) async fn check(&self, timeout: Duration) -> LockResults {
        let mut client = LockClient::new(&self.endpoints, CLIENTS, 0, self.started);
        let is_complete = self.take_over_abandoned_lock(&mut client, timeout).await;
        let mut results = LockResults { is_complete, ..LockResults::default() };
        let deadline = Instant::now() + timeout;
        for (key, Lock { generation, holds, abandoned }) in self.locks.take() {
            let fault = self.clocks.borrow().starts.get(generation).copied();
            let checked_until = fault.unwrap_or(Duration::MAX);
            let mut findings = vec![find_overlap(&holds, checked_until), find_stale_token(&holds)];
            let mut last_free = holds.iter().map(|hold| hold.sent).max().unwrap_or_default();
            if fault.is_none() {
                match wait_until_free(&mut client, &key, deadline).await {
                    Some(Answer::Missing) => last_free = Duration::MAX,
                    Some(Answer::Value(owner)) => findings.push(Some(describe_unexpired(&owner, timeout))),
                    Some(Answer::Stored | Answer::Unmet | Answer::Failed(_) | Answer::Unknown(_)) | None => {
                        results.is_complete = false;
                    }
                }
            }
            results.acquisitions += holds.iter().filter(|hold| hold.acknowledged < checked_until).count();
            results.fencing_tokens += holds.iter().filter(|hold| hold.fencing_token.is_some()).count();
            results.expired += abandoned.iter().filter(|acquired| **acquired < last_free).count();
            results.findings.extend(findings.into_iter().flatten().map(|finding| format!("{key}: {finding}")));
        }
        results
    }

    async fn run(self: Rc<Self>, mut client: LockClient, lock: u32) {
        while !self.stopped.get() {
            let generation = self.clocks.borrow().generation;
            let key = self.register(generation, lock);
            if let Some(mut hold) = client.acquire(&key).await {
                let is_abandoned = client.work(&key, &mut hold).await;
                self.record(&key, hold, is_abandoned);
            }
            tokio::time::sleep(THINK_TIME).await;
        }
    }

    /// Abandons a new lock and acquires it again, so that every check has something to look at, however little
    /// succeeded during the faults. Returns whether that worked within `timeout`.
    async fn take_over_abandoned_lock(&self, client: &mut LockClient, timeout: Duration) -> bool {
        let (generation, last_wrong) = {
            let clocks = self.clocks.borrow();
            (clocks.starts.len(), clocks.last_wrong)
        };
        if !last_wrong.is_zero() {
            // The last fault ended at some time before this call.
            tokio::time::sleep(CLOCK_RECOVERY_TIME).await;
        }
        let key = self.register(generation, LOCKS);
        let deadline = Instant::now() + timeout;
        let mut tokens = 0;
        while tokens < 2 && Instant::now() < deadline {
            if let Some(hold) = client.acquire(&key).await {
                tokens += u32::from(hold.fencing_token.is_some());
                self.record(&key, hold, true);
            }
            tokio::time::sleep(THINK_TIME).await;
        }
        tokens == 2
    }

    /// Returns the key of a lock. It is checked from now on, because an unacknowledged acquisition must expire too.
    fn register(&self, generation: usize, lock: u32) -> String {
        let key = format!("{}lock{lock}.{generation}", self.prefix);
        self.locks.borrow_mut().entry(key.clone()).or_default().generation = generation;
        key
    }

    fn record(&self, key: &str, hold: Hold, is_abandoned: bool) {
        let mut locks = self.locks.borrow_mut();
        let lock = locks.get_mut(key).expect("a key is registered before its use");
        lock.abandoned.extend(is_abandoned.then_some(hold.acknowledged));
        lock.holds.push(hold);
    }
}

impl ClockFaults {
    fn observe(&mut self, now: Duration, is_shifted: bool) {
        let is_affected = self.generation < self.starts.len();
        if is_shifted {
            self.starts.extend((!is_affected).then_some(self.last_right));
            self.last_wrong = now;
            return;
        }
        if self.last_right < self.last_wrong {
            // The fault ended at some time since the last observation.
            self.last_wrong = now;
        }
        self.last_right = now;
        if is_affected && now > self.last_wrong + CLOCK_RECOVERY_TIME {
            self.generation += 1;
        }
    }
}

/// Reads a lock until it is free. Otherwise returns the answer to a read that began after `deadline`.
async fn wait_until_free(client: &mut LockClient, key: &str, deadline: Instant) -> Option<Answer> {
    loop {
        let is_last = Instant::now() > deadline;
        let answer = client.read(key).await.map(|read| read.answer);
        if is_last || answer == Some(Answer::Missing) {
            return answer;
        }
        tokio::time::sleep(THINK_TIME).await;
    }
}

fn describe_unexpired(owner: &[u8], waited: Duration) -> String {
    let (owner, waited, ttl) = (owner.escape_ascii(), format_duration(waited), format_duration(TTL));
    format!("{owner} still holds the lock after {waited}, although its TTL is {ttl}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clock_fault_ends_the_checks_of_one_generation() {
        let mut clocks = ClockFaults::default();
        for (second, is_shifted, generation) in
            [(1, false, 0), (2, true, 0), (9, false, 0), (10, true, 0), (11, false, 0), (14, false, 1), (15, true, 1)]
        {
            clocks.observe(Duration::from_secs(second), is_shifted);
            assert_eq!(clocks.generation, generation, "at {second} s");
        }
        assert_eq!(clocks.starts, [1, 14].map(Duration::from_secs));
    }
}

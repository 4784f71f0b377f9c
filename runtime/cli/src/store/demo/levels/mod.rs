//! Workload that compares consistency levels across regions.
//!
//! Every region sends requests at every level to its own nodes. Each level has its own keys, which all regions share.
//! Requests start at a fixed rate, whether or not earlier ones have returned, so the share that succeeds approximates
//! the share of the time for which a level was available. A client that waited for each reply would undercount
//! timeouts.
//!
//! Each request is a new client with a new connection. It tries the region's next node only if it cannot connect.

mod check;
mod table;

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::{Duration, Instant};

use quorate_checker::History;
use quorate_core::types::keyspace::Mode;
use quorate_server::client::{Answer, KeyRequest, KeyResponse, Verb};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use tokio::task::{JoinHandle, JoinSet, spawn_local};
use tokio::time::MissedTickBehavior;

use super::cluster::Layout;
use super::keyspaces::{Keyspaces, LEVEL_KEY_PREFIX};
use super::load::Load;
use super::regions::Region;
use super::transport::{Endpoint, Protocol, SendError, Transport};
use crate::store::history_writer::{OpOutcome, Operation};
pub(super) use table::LevelResults;
use table::{LevelRow, Tally};

/// The time between the requests of one region at one level.
const REQUEST_INTERVAL: Duration = Duration::from_millis(250);
/// Number of keys per level. It is small, so that the regions contend.
const KEYS_PER_LEVEL: u32 = 6;
const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);

/// A consistency level of lww keys, or the fixed level of chain keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Level {
    One,
    LocalQuorum,
    Quorum,
    EachQuorum,
    Chain,
}

impl Level {
    const ALL: [Self; 5] = [Self::One, Self::LocalQuorum, Self::Quorum, Self::EachQuorum, Self::Chain];

    fn name(self) -> &'static str {
        match self {
            Self::One => "one",
            Self::LocalQuorum => "local_quorum",
            Self::Quorum => "quorum",
            Self::EachQuorum => "each_quorum",
            Self::Chain => "chain",
        }
    }

    fn key(self, keyspaces: Keyspaces, number: u32) -> String {
        let mode = if self == Self::Chain { Mode::Chain } else { Mode::Lww };
        format!("{}{LEVEL_KEY_PREFIX}{}:{number}", keyspaces.prefix_of(mode), self.name())
    }

    fn keys(self, keyspaces: Keyspaces) -> impl Iterator<Item = String> {
        (0..KEYS_PER_LEVEL).map(move |number| self.key(keyspaces, number))
    }
}

/// The requests of all regions and their counts.
pub(super) struct LevelWorkload {
    /// The owner of the history.
    load: Rc<Load>,
    endpoints: Vec<Endpoint>,
    regions: Vec<Region>,
    levels: Vec<Level>,
    /// The counts, indexed by level and then by region.
    tallies: RefCell<Vec<Vec<Tally>>>,
    stopped: Cell<bool>,
    running: RefCell<Option<JoinHandle<()>>>,
}

/// One request. `level` and `region` are indices.
struct Request {
    number: u64,
    level: usize,
    region: usize,
    verb: Verb,
    key: String,
    /// The position, within the region, of the first node to try.
    first_node: usize,
}

impl LevelWorkload {
    pub(super) fn start(load: Rc<Load>, endpoints: Vec<Endpoint>, layout: &Layout, seed: u64) -> Rc<Self> {
        let is_offered = |level: &Level| *level != Level::LocalQuorum || layout.keyspaces.has_local;
        let levels: Vec<Level> = Level::ALL.into_iter().filter(is_offered).collect();
        let regions = layout.regions.clone();
        let tallies = RefCell::new(vec![vec![Tally::default(); regions.len()]; levels.len()]);
        let (stopped, running) = Default::default();
        let workload = Rc::new(Self { load, endpoints, regions, levels, tallies, stopped, running });
        workload.running.replace(Some(spawn_local(Rc::clone(&workload).run(seed))));
        workload
    }

    /// Stops after the current round of requests, so that all regions and levels have sent equally many.
    pub(super) async fn stop(&self) {
        self.stopped.set(true);
        if let Some(running) = self.running.take() {
            running.await.expect("a client does not panic");
        }
    }

    /// Returns the keys, which must be read once more before the check.
    pub(super) fn keys(&self) -> impl Iterator<Item = String> {
        self.levels.iter().flat_map(|level| level.keys(self.load.keyspaces))
    }

    /// Checks each level's part of the history. `corrupted_node` is the node whose files were damaged, if any.
    pub(super) fn check(&self, history: &History, corrupted_node: Option<usize>) -> LevelResults {
        let row = |(&level, tallies): (&Level, Vec<Tally>)| LevelRow {
            level,
            tallies,
            check: check::check_level(history, level, self.load.keyspaces, &self.regions, corrupted_node),
        };
        let rows = self.levels.iter().zip(self.tallies.take()).map(row).collect();
        LevelResults { regions: self.regions.iter().map(|region| region.name.clone()).collect(), rows }
    }

    async fn run(self: Rc<Self>, seed: u64) {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        // The other workloads use the streams at both ends of the range.
        rng.set_stream(u64::MAX / 4);
        let (levels, regions) = (self.levels.len(), self.regions.len());
        let mut ticks = tokio::time::interval(REQUEST_INTERVAL / (levels * regions) as u32);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let (mut in_flight, mut number) = (JoinSet::new(), 0);
        loop {
            for (level, region) in (0..levels).flat_map(|level| (0..regions).map(move |region| (level, region))) {
                ticks.tick().await;
                number += 1;
                let verb = if rng.random_range(0..2) == 0 { Verb::Get } else { Verb::Put };
                let key = self.levels[level].key(self.load.keyspaces, rng.random_range(0..KEYS_PER_LEVEL));
                let first_node = rng.random_range(0..self.regions[region].nodes.len());
                let request = Request { number, level, region, verb, key, first_node };
                in_flight.spawn_local(Rc::clone(&self).execute(request));
            }
            while let Some(joined) = in_flight.try_join_next() {
                joined.expect("a request does not panic");
            }
            if self.stopped.get() {
                break;
            }
        }
        in_flight.join_all().await;
    }

    async fn execute(self: Rc<Self>, Request { number, level, region, verb, key, first_node }: Request) {
        let Region { name, nodes } = &self.regions[region];
        let client = check::client_name(name, number);
        let level_name = Some(self.levels[level]).filter(|level| *level != Level::Chain).map(Level::name);
        // The client's name is unique, so it also serves as the value.
        let request =
            KeyRequest { key: key.as_bytes(), value: client.as_bytes(), level: level_name, ..KeyRequest::default() };
        let (started, invoked_us) = (Instant::now(), self.load.recorder.borrow().now_us());
        let sent = self.send(nodes, first_node, verb, &request).await;
        let is_served = sent.as_ref().is_some_and(|(_, response)| response.is_served());
        self.tallies.borrow_mut()[level][region].add(is_served.then(|| started.elapsed()));
        // A request that was not sent had no effect, so it is not part of the history.
        let Some((via, response)) = sent else { return };
        let (ending, value) = match (verb, &response.answer) {
            (_, Answer::Value(value)) => (OpOutcome::Ok, Some(value.as_slice())),
            (_, Answer::Missing) => (OpOutcome::Ok, None),
            (_, Answer::Stored) => (OpOutcome::Ok, Some(request.value)),
            (Verb::Get, Answer::Unmet | Answer::Failed(_) | Answer::Unknown(_)) => (OpOutcome::Fail, None),
            (_, Answer::Unmet | Answer::Failed(_)) => (OpOutcome::Fail, Some(request.value)),
            (_, Answer::Unknown(_)) => (OpOutcome::Unknown, Some(request.value)),
        };
        let mut recorder = self.load.recorder.borrow_mut();
        let returned_us = recorder.now_us();
        recorder.add(&Operation {
            client: &client,
            verb,
            key: &key,
            expected: None,
            value,
            invoked_us,
            returned_us,
            ending,
            version: response.version.as_deref(),
            via: Some(&format!("n{}", via + 1)),
            level: level_name,
        });
    }

    /// Sends a request to the first of `nodes` that accepts a connection. Returns that node and the response.
    async fn send(
        &self,
        nodes: &[usize],
        first: usize,
        verb: Verb,
        request: &KeyRequest<'_>,
    ) -> Option<(usize, KeyResponse)> {
        for &via in nodes[first..].iter().chain(&nodes[..first]) {
            match Transport::new(&self.endpoints[via], CONNECT_TIMEOUT).send(Protocol::Resp, verb, request).await {
                Ok(response) => return Some((via, response)),
                Err(SendError::NoReply) => {
                    return Some((via, KeyResponse::without_metadata(Answer::Unknown(String::new()))));
                }
                Err(SendError::NotSent) => {}
            }
        }
        None
    }
}

//! Differential test of the configuration log against TiKV's Raft (the `raft` crate).
//!
//! It first compares vote decisions for every small combination of voter state and vote request. It then runs whole
//! clusters under the same schedules of network partitions, crashes, message loss and proposals. Results during faults
//! depend on timing and may differ; results after the faults end must match.
//!
//! | file | contents |
//! |---|---|
//! | votes | exhaustive comparison of vote decisions |
//! | schedule | fault schedules generated from a seed |
//! | run | runs one cluster of either implementation under one schedule |
//! | ours, theirs | one voter of each implementation, with its disk |

mod ours;
mod run;
mod schedule;
mod theirs;
mod votes;

use ours::QuorateVoter;
use run::{RunResult, run};
use schedule::Schedule;
use theirs::TikvVoter;

const SCHEDULES: u64 = 1_000;

/// One voter with its disk. A write issued in one tick completes in the next, and is lost if the voter crashes first.
trait RaftVoter: Sized {
    type Message: Clone;

    /// Creates all voters of a new cluster.
    fn bootstrap_cluster(voters: u32) -> Vec<Self>;
    /// Advances time by 10 ms.
    fn tick(&mut self);
    fn receive(&mut self, from: u32, message: Self::Message);
    fn propose(&mut self, value: u64);
    fn crash(&mut self);
    fn start(&mut self);
    /// Returns the messages sent since the last call, with their destinations.
    fn take_messages(&mut self) -> Vec<(u32, Self::Message)>;
    /// Returns the entries that it has learned are committed since the last call.
    fn take_committed(&mut self) -> Vec<CommittedEntry>;
    /// Returns the latest known term and its leader.
    fn leader(&self) -> (u64, Option<u32>);
}

/// A committed log entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct CommittedEntry {
    index: u64,
    term: u64,
    /// `None` for an internal entry written by the leader.
    value: Option<u64>,
}

/// Compares the two implementations, and returns an error if they disagree.
pub(crate) fn compare(mut arguments: impl Iterator<Item = String>) -> Result<(), String> {
    let schedules =
        arguments.next().map_or(Ok(SCHEDULES), |text| text.parse().map_err(|_| format!("{text} is not a number")));
    votes::compare()?;
    // Indexed by whether the schedule has crashes, then by implementation.
    let mut stats: [[Stats; 2]; 2] = Default::default();
    let mut disagreements = 0;
    for seed in 0..schedules? {
        let schedule = Schedule::generate(seed);
        match (run::<QuorateVoter>(&schedule), run::<TikvVoter>(&schedule)) {
            (Ok(a), Ok(b)) if a.values == b.values => {
                let [ours, theirs] = &mut stats[usize::from(schedule.has_crashes())];
                ours.add(&a);
                theirs.add(&b);
            }
            (a, b) => {
                disagreements += 1;
                println!("schedule {seed}: ours {a:?}, theirs {b:?}");
            }
        }
    }
    for (stats, crashes) in stats.into_iter().zip(["no crashes", "crashes"]) {
        stats.into_iter().zip(["ours", "theirs"]).for_each(|(stats, name)| stats.print(&format!("{crashes}, {name}")));
    }
    if disagreements == 0 { Ok(()) } else { Err(format!("the implementations disagree on {disagreements} schedules")) }
}

/// Statistics over many schedules.
#[derive(Default)]
struct Stats {
    election_ticks: Vec<u64>,
    terms: u64,
    committed: u64,
}

impl Stats {
    fn add(&mut self, result: &RunResult) {
        self.election_ticks.push(result.election_ticks);
        self.terms += result.terms;
        self.committed += result.committed;
    }

    fn print(mut self, name: &str) {
        self.election_ticks.sort_unstable();
        let at = |part: usize| self.election_ticks.get(self.election_ticks.len() * part / 100).unwrap_or(&0) * 10;
        println!(
            "{name:<18} {} schedules agree; leader known to all after faults end in {} ms (median), {} ms (p99), {} \
             ms (max); {} terms, {} values committed during faults",
            self.election_ticks.len(),
            at(50),
            at(99),
            self.election_ticks.last().unwrap_or(&0) * 10,
            self.terms,
            self.committed
        );
    }
}

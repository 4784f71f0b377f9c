//! Runs one cluster under one schedule.

use super::schedule::{FAULT_TICKS, Schedule, hash};
use super::{CommittedEntry, RaftVoter};
use std::collections::BTreeMap;

/// Fault-free ticks within which all final values must be committed.
const QUIET_TICKS: u64 = 2_000;
/// The values proposed after the faults end.
const FINAL_VALUES: std::ops::Range<u64> = 1_000_000..1_000_005;
/// Ticks after which the client retries a proposal.
const RETRY_TICKS: u64 = 20;
/// Ticks to wait before proposing the next value. Quorate rejects a proposal from a node that has not applied the
/// preceding entries.
const PAUSE_TICKS: u64 = 5;

/// The state of a cluster after the faults have ended.
#[derive(Debug)]
pub(super) struct RunResult {
    /// The values committed after the faults ended, in order.
    pub(super) values: Vec<u64>,
    /// Ticks from the end of the faults until all voters agreed on a leader.
    pub(super) election_ticks: u64,
    /// The latest term.
    pub(super) terms: u64,
    /// The number of values committed during the faults.
    pub(super) committed: u64,
}

/// A global observer of the cluster, which checks Raft's safety properties.
#[derive(Default)]
struct Observer {
    log: BTreeMap<u64, CommittedEntry>,
    leaders: BTreeMap<u64, u32>,
    /// The highest index applied by each voter.
    applied: BTreeMap<u32, u64>,
}

impl Observer {
    fn observe<P: RaftVoter>(&mut self, id: u32, peer: &mut P) -> Result<(), String> {
        for committed in peer.take_committed() {
            let known = *self.log.entry(committed.index).or_insert(committed);
            if known != committed {
                return Err(format!("n{id} applied {committed:?}, but another voter applied {known:?}"));
            }
            let applied = self.applied.entry(id).or_default();
            *applied = committed.index.max(*applied);
        }
        if let (term, Some(leader)) = peer.leader() {
            let known = *self.leaders.entry(term).or_insert(leader);
            if known != leader {
                return Err(format!("n{leader} and n{known} are both leaders in term {term}"));
            }
        }
        Ok(())
    }

    fn has(&self, value: u64) -> bool {
        self.log.values().any(|committed| committed.value == Some(value))
    }
}

pub(super) fn run<P: RaftVoter>(schedule: &Schedule) -> Result<RunResult, String> {
    let mut peers = P::bootstrap_cluster(schedule.voters);
    let mut up = vec![true; peers.len()];
    // Messages in flight, by arrival tick.
    let mut in_flight: BTreeMap<u64, Vec<(u32, u32, P::Message)>> = BTreeMap::new();
    let (mut observer, mut value, mut next_proposal_at, mut election_ticks) = (Observer::default(), 1, 0, None);
    for tick in 0..FAULT_TICKS + QUIET_TICKS {
        for (id, peer) in (1..).zip(&mut peers) {
            let (was_up, is_up) = (&mut up[id as usize - 1], schedule.is_up(tick, id));
            match (*was_up, is_up) {
                (true, false) => peer.crash(),
                (false, true) => peer.start(),
                _ => {}
            }
            *was_up = is_up;
            if is_up {
                peer.tick();
            }
        }
        for (from, to, message) in in_flight.remove(&tick).unwrap_or_default() {
            if up[to as usize - 1] {
                peers[to as usize - 1].receive(from, message);
            }
        }
        let outbox: Vec<_> = (1..).zip(&mut peers).map(|(id, peer)| (id, peer.take_messages())).collect();
        for (from, outbox) in outbox {
            for (number, (to, message)) in (0..).zip(outbox) {
                if let Some(at) = schedule.arrival(tick, from, to, number) {
                    in_flight.entry(at).or_default().push((from, to, message));
                }
            }
        }
        for (id, peer) in (1..).zip(&mut peers).filter(|(id, _)| up[*id as usize - 1]) {
            observer.observe(id, peer)?;
        }
        let has_leader = peers.iter().all(|peer| peer.leader() == peers[0].leader() && peer.leader().1.is_some());
        if tick >= FAULT_TICKS && election_ticks.is_none() && has_leader {
            election_ticks = Some(tick - FAULT_TICKS);
        }
        // Propose values one at a time, retrying on random voters until each is committed.
        if observer.has(value) {
            (value, next_proposal_at) = (value + 1, tick + PAUSE_TICKS);
        }
        if election_ticks.is_some() && value < FINAL_VALUES.start {
            (value, next_proposal_at) = (FINAL_VALUES.start, 0);
        }
        let on = (hash(&[schedule.seed, tick, 7]) % peers.len() as u64) as usize;
        if value < FINAL_VALUES.end && up[on] && tick >= next_proposal_at {
            peers[on].propose(value);
            next_proposal_at = tick + RETRY_TICKS;
        }
        let last = observer.log.keys().next_back().copied();
        if value == FINAL_VALUES.end
            && peers.iter().zip(1..).all(|(_, id)| observer.applied.get(&id).copied() == last)
            && has_leader
        {
            break;
        }
    }
    final_result(&observer, &peers, election_ticks)
}

fn final_result<P: RaftVoter>(
    observer: &Observer,
    peers: &[P],
    election_ticks: Option<u64>,
) -> Result<RunResult, String> {
    let election_ticks = election_ticks.ok_or("no leader was elected after the faults ended")?;
    let last = observer.log.keys().next_back().copied();
    if (1..=peers.len() as u32).any(|id| observer.applied.get(&id).copied() != last) {
        return Err(format!(
            "not all voters applied the whole log: applied {:?}, last index {last:?}",
            observer.applied
        ));
    }
    let mut values: Vec<u64> = observer.log.values().filter_map(|committed| committed.value).collect();
    // A retried proposal may be committed twice.
    let mut known = std::collections::BTreeSet::new();
    values.retain(|value| known.insert(*value));
    let committed = values.iter().filter(|value| **value < FINAL_VALUES.start).count() as u64;
    values.retain(|value| FINAL_VALUES.contains(value));
    if !values.iter().copied().eq(FINAL_VALUES) {
        return Err(format!("unexpected values committed after the faults ended: {values:?}"));
    }
    let terms = peers.iter().map(|peer| peer.leader().0).max().unwrap_or(0);
    Ok(RunResult { values, election_ticks, terms, committed })
}

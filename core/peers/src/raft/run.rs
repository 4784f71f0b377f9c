//! Runs one cluster under one schedule.

use super::schedule::{FAULT_TICKS, Schedule, draw};
use super::{CommittedEntry, FocaPeer};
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
    pub(super) leader_after: u64,
    /// The latest term.
    pub(super) terms: u64,
    /// The number of values committed during the faults.
    pub(super) decided: u64,
}

/// A global observer of the cluster, which checks Raft's safety properties.
#[derive(Default)]
struct Observer {
    log: BTreeMap<u64, CommittedEntry>,
    leaders: BTreeMap<u64, u32>,
    /// The highest index applied by each voter.
    read: BTreeMap<u32, u64>,
}

impl Observer {
    fn look<P: FocaPeer>(&mut self, id: u32, peer: &mut P) -> Result<(), String> {
        for decided in peer.decided() {
            let known = *self.log.entry(decided.index).or_insert(decided);
            if known != decided {
                return Err(format!("n{id} applied {decided:?}, but another voter applied {known:?}"));
            }
            let read = self.read.entry(id).or_default();
            *read = decided.index.max(*read);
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
        self.log.values().any(|decided| decided.value == Some(value))
    }
}

pub(super) fn run<P: FocaPeer>(schedule: &Schedule) -> Result<RunResult, String> {
    let mut peers = P::found(schedule.voters);
    let mut up = vec![true; peers.len()];
    // Messages in flight, by arrival tick.
    let mut flying: BTreeMap<u64, Vec<(u32, u32, P::Word)>> = BTreeMap::new();
    let (mut seen, mut value, mut proposed, mut leader_after) = (Observer::default(), 1, 0, None);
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
        for (from, to, word) in flying.remove(&tick).unwrap_or_default() {
            if up[to as usize - 1] {
                peers[to as usize - 1].hear(from, word);
            }
        }
        let said: Vec<_> = (1..).zip(&mut peers).map(|(id, peer)| (id, peer.said())).collect();
        for (from, said) in said {
            for (number, (to, word)) in (0..).zip(said) {
                if let Some(at) = schedule.arrival(tick, from, to, number) {
                    flying.entry(at).or_default().push((from, to, word));
                }
            }
        }
        for (id, peer) in (1..).zip(&mut peers).filter(|(id, _)| up[*id as usize - 1]) {
            seen.look(id, peer)?;
        }
        let is_led = peers.iter().all(|peer| peer.leader() == peers[0].leader() && peer.leader().1.is_some());
        if tick >= FAULT_TICKS && leader_after.is_none() && is_led {
            leader_after = Some(tick - FAULT_TICKS);
        }
        // Propose values one at a time, retrying on random voters until each is committed.
        if seen.has(value) {
            (value, proposed) = (value + 1, tick + PAUSE_TICKS);
        }
        if leader_after.is_some() && value < FINAL_VALUES.start {
            (value, proposed) = (FINAL_VALUES.start, 0);
        }
        let on = (draw(&[schedule.seed, tick, 7]) % peers.len() as u64) as usize;
        if value < FINAL_VALUES.end && up[on] && tick >= proposed {
            peers[on].propose(value);
            proposed = tick + RETRY_TICKS;
        }
        let last = seen.log.keys().next_back().copied();
        if value == FINAL_VALUES.end
            && peers.iter().zip(1..).all(|(_, id)| seen.read.get(&id).copied() == last)
            && is_led
        {
            break;
        }
    }
    conclude(&seen, &peers, leader_after)
}

fn conclude<P: FocaPeer>(seen: &Observer, peers: &[P], leader_after: Option<u64>) -> Result<RunResult, String> {
    let leader_after = leader_after.ok_or("no leader was elected after the faults ended")?;
    let last = seen.log.keys().next_back().copied();
    if (1..=peers.len() as u32).any(|id| seen.read.get(&id).copied() != last) {
        return Err(format!("not all voters applied the whole log: applied {:?}, last index {last:?}", seen.read));
    }
    let mut values: Vec<u64> = seen.log.values().filter_map(|decided| decided.value).collect();
    // A retried proposal may be committed twice.
    let mut known = std::collections::BTreeSet::new();
    values.retain(|value| known.insert(*value));
    let decided = values.iter().filter(|value| **value < FINAL_VALUES.start).count() as u64;
    values.retain(|value| FINAL_VALUES.contains(value));
    if !values.iter().copied().eq(FINAL_VALUES) {
        return Err(format!("unexpected values committed after the faults ended: {values:?}"));
    }
    let terms = peers.iter().map(|peer| peer.leader().0).max().unwrap_or(0);
    Ok(RunResult { values, leader_after, terms, decided })
}

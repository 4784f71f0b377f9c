//! A node's timers. The host only needs the earliest deadline.
//!
//! Setting a timer that is already set moves its deadline. Due timers fire in deadline order, with ties broken by the
//! order of [`Timer`], so a run never depends on how they are stored.

use super::request_timers::RequestTimers;
use crate::types::id::RequestId;
use crate::types::time::Instant;
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// A timer, grouped by the protocol that owns it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Timer {
    /// A timer of the identity protocol.
    Identity(IdentityTimer),
    /// A timer for applying configuration changes.
    Configuration(ConfigurationTimer),
    /// A coordinator timer.
    Coordinator(CoordinatorTimer),
    /// A hinted handoff timer.
    Hints(HintTimer),
    /// An anti-entropy timer.
    Repair(RepairTimer),
    /// A TTL expiry timer.
    Expiry(ExpiryTimer),
    /// A Raft timer.
    ConfigLog(ConfigLogTimer),
    /// A SWIM timer.
    Membership(MembershipTimer),
    /// A replica rebuild timer.
    Rebuild(RebuildTimer),
    /// A timer for cleaning up moved partitions.
    Cleanup(CleanupTimer),
    /// A chain replication timer.
    Chain(ChainTimer),
    /// A data-loss handling timer.
    DataLoss(LossTimer),
    /// Starts the search for keys of a keyspace that is being added, or proposes its result again.
    PrefixCheck,
    /// Resends the requests of scans, or fails them at their deadline.
    Scan,
    /// Starts streams, and sends their pulls.
    Stream,
    /// Counts tombstones, and advances the GC round.
    Gc,
    /// Issues the next step of the index backfill.
    Backfill,
    /// Checks how long the disk takes for a write.
    DiskHealth,
    /// Advances the repair of damaged values.
    ValueRepair,
}

/// Timers of the identity protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum IdentityTimer {
    /// Resends the introduction to members that have not accepted this boot yet.
    Introduce,
}

/// Timers for applying configuration changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum ConfigurationTimer {
    /// Retries persisting an entry's rows after the disk was full.
    File,
}

/// Coordinator timers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum CoordinatorTimer {
    /// Retries writes that wait for the clock: the restart hold has ended, or wall-clock trust may have changed.
    Wall,
    /// Resends a request to replicas that have not responded, or fails it at its deadline.
    Request(RequestId),
}

/// Hinted handoff timers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum HintTimer {
    /// Checks whether a replica with pending hints is reachable again.
    Look,
    /// Requests more of the hints that other nodes hold for this one.
    Answer,
}

/// Anti-entropy timers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum RepairTimer {
    /// Starts a comparison with the next replica.
    Round,
    /// Rechecks the differences found.
    LookAgain,
}

/// TTL expiry timers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum ExpiryTimer {
    /// Removes expired values.
    Look,
}

/// Raft timers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum ConfigLogTimer {
    /// Starts an election unless a message from the leader arrives first.
    Election,
    /// Sends the leader's heartbeats.
    Heartbeat,
    /// Retries a log write after the disk was full.
    Write,
}

/// SWIM timers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum MembershipTimer {
    /// Sends indirect probes for a member that has not responded, or probes the next member.
    Probe,
    /// Fires when the earliest suspicion times out.
    Suspects,
    /// Gossips recent updates to a few more members.
    News,
}

/// Replica rebuild timers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum RebuildTimer {
    /// Repeats the data requests for out-of-sync replicas.
    Look,
}

/// Timers for cleaning up moved partitions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum CleanupTimer {
    /// Deletes the local data of partitions that have moved away.
    Look,
}

/// Chain replication timers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum ChainTimer {
    /// Checks for pending work and unresponsive members.
    Look,
}

/// Data-loss handling timers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum LossTimer {
    /// Checks which damaged replicas can be abandoned and rebuilt.
    Look,
}

impl From<LossTimer> for Timer {
    fn from(timer: LossTimer) -> Self {
        Self::DataLoss(timer)
    }
}
impl From<ChainTimer> for Timer {
    fn from(timer: ChainTimer) -> Self {
        Self::Chain(timer)
    }
}
impl From<CleanupTimer> for Timer {
    fn from(timer: CleanupTimer) -> Self {
        Self::Cleanup(timer)
    }
}
impl From<RebuildTimer> for Timer {
    fn from(timer: RebuildTimer) -> Self {
        Self::Rebuild(timer)
    }
}
impl From<MembershipTimer> for Timer {
    fn from(timer: MembershipTimer) -> Self {
        Self::Membership(timer)
    }
}
impl From<ConfigLogTimer> for Timer {
    fn from(timer: ConfigLogTimer) -> Self {
        Self::ConfigLog(timer)
    }
}
impl From<IdentityTimer> for Timer {
    fn from(timer: IdentityTimer) -> Self {
        Self::Identity(timer)
    }
}
impl From<ConfigurationTimer> for Timer {
    fn from(timer: ConfigurationTimer) -> Self {
        Self::Configuration(timer)
    }
}
impl From<CoordinatorTimer> for Timer {
    fn from(timer: CoordinatorTimer) -> Self {
        Self::Coordinator(timer)
    }
}
impl From<RepairTimer> for Timer {
    fn from(timer: RepairTimer) -> Self {
        Self::Repair(timer)
    }
}
impl From<ExpiryTimer> for Timer {
    fn from(timer: ExpiryTimer) -> Self {
        Self::Expiry(timer)
    }
}
impl From<HintTimer> for Timer {
    fn from(timer: HintTimer) -> Self {
        Self::Hints(timer)
    }
}

/// Number of protocols with timers. Each has at most `KINDS_MAX` kinds of timer.
const PROTOCOLS: usize = 19;
const KINDS_MAX: usize = 3;

/// The location of a timer's deadline.
enum Slot {
    /// Indexed by protocol and kind.
    Single(usize, usize),
    Request(RequestId),
}

impl Timer {
    #[inline(always)]
    fn slot(self) -> Slot {
        match self {
            Self::Identity(kind) => Slot::Single(0, kind as usize),
            Self::Configuration(kind) => Slot::Single(1, kind as usize),
            Self::Coordinator(CoordinatorTimer::Wall) => Slot::Single(2, 0),
            Self::Coordinator(CoordinatorTimer::Request(request)) => Slot::Request(request),
            Self::Hints(kind) => Slot::Single(3, kind as usize),
            Self::Repair(kind) => Slot::Single(4, kind as usize),
            Self::Expiry(kind) => Slot::Single(5, kind as usize),
            Self::ConfigLog(kind) => Slot::Single(6, kind as usize),
            Self::Membership(kind) => Slot::Single(7, kind as usize),
            Self::Rebuild(kind) => Slot::Single(8, kind as usize),
            Self::Cleanup(kind) => Slot::Single(9, kind as usize),
            Self::Chain(kind) => Slot::Single(10, kind as usize),
            Self::DataLoss(kind) => Slot::Single(11, kind as usize),
            Self::PrefixCheck => Slot::Single(12, 0),
            Self::Scan => Slot::Single(13, 0),
            Self::Stream => Slot::Single(14, 0),
            Self::Gc => Slot::Single(15, 0),
            Self::Backfill => Slot::Single(16, 0),
            Self::DiskHealth => Slot::Single(17, 0),
            Self::ValueRepair => Slot::Single(18, 0),
        }
    }
}

/// The set of pending timers.
#[derive(Clone, Default, Debug)]
pub(crate) struct Timers {
    /// Timers with a single instance. Invariant checks query them often.
    singles: [[Option<Instant>; KINDS_MAX]; PROTOCOLS],
    /// The earliest is last. The number sorts like the timer, and is faster to compare.
    singles_by_deadline: Vec<(Instant, u8, Timer)>,
    requests: RequestTimers,
}

impl Timers {
    /// Sets or moves a timer.
    #[inline]
    pub(crate) fn set(&mut self, timer: impl Into<Timer>, at: Instant) {
        let timer = timer.into();
        match timer.slot() {
            Slot::Single(protocol, kind) => self.replace_single(timer, (protocol, kind), Some(at)),
            Slot::Request(request) => self.requests.set(request, at),
        }
    }

    fn replace_single(&mut self, timer: Timer, (protocol, kind): (usize, usize), at: Option<Instant>) {
        let order = (protocol * KINDS_MAX + kind) as u8;
        let sorted = &mut self.singles_by_deadline;

        if core::mem::replace(&mut self.singles[protocol][kind], at).is_some() {
            sorted.remove(sorted.iter().rposition(|(_, other, _)| *other == order).expect("a set timer is sorted"));
        }
        if let Some(at) = at {
            let position = sorted.partition_point(|&(other_at, other, _)| (other_at, other) > (at, order));
            sorted.insert(position, (at, order, timer));
        }
    }

    /// Sets a timer, or cancels it for `None`. It is cheap if nothing changes.
    // Several calls follow every batch of inputs. Inlined with a constant timer, each is one comparison.
    #[inline(always)]
    pub(crate) fn update(&mut self, timer: Timer, at: Option<Instant>) {
        match at {
            _ if self.deadline(timer) == at => {}
            Some(at) => self.set(timer, at),
            None => self.cancel(timer),
        }
    }

    /// Cancels a timer. Does nothing if it is not set.
    #[inline]
    pub(crate) fn cancel(&mut self, timer: impl Into<Timer>) {
        let timer = timer.into();
        match timer.slot() {
            Slot::Single(protocol, kind) => self.replace_single(timer, (protocol, kind), None),
            Slot::Request(request) => self.requests.cancel(request),
        }
    }

    /// Returns whether a timer is set.
    pub(crate) fn is_set(&self, timer: impl Into<Timer>) -> bool {
        self.deadline(timer.into()).is_some()
    }

    #[inline(always)]
    pub(crate) fn deadline(&self, timer: Timer) -> Option<Instant> {
        match timer.slot() {
            Slot::Single(protocol, kind) => self.singles[protocol][kind],
            Slot::Request(request) => self.requests.deadline(request),
        }
    }

    /// Returns the earliest deadline.
    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        let single = self.singles_by_deadline.last().map(|(at, ..)| *at);
        single.into_iter().chain(self.requests.earliest().map(|(at, _)| at)).min()
    }

    /// Removes and returns the earliest timer that is due.
    pub(crate) fn pop_due(&mut self, now: Instant) -> Option<Timer> {
        let (_, timer) = self.earliest().filter(|(at, _)| *at <= now)?;
        self.cancel(timer);
        Some(timer)
    }

    /// Returns all timers with their deadlines.
    pub(crate) fn pending(&self) -> BTreeSet<(Instant, Timer)> {
        let singles = self.singles_by_deadline.iter().map(|&(at, _, timer)| (at, timer));
        singles.chain(self.requests.iter().map(request_timer)).collect()
    }

    fn earliest(&self) -> Option<(Instant, Timer)> {
        let single = self.singles_by_deadline.last().map(|&(at, _, timer)| (at, timer));
        single.into_iter().chain(self.requests.earliest().map(request_timer)).min()
    }
}

fn request_timer((at, request): (Instant, RequestId)) -> (Instant, Timer) {
    (at, CoordinatorTimer::Request(request).into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::id::{Boot, Incarnation};

    fn request(counter: u64) -> Timer {
        CoordinatorTimer::Request(RequestId {
            incarnation: Incarnation(1),
            boot: Boot(1),
            counter,
            slot: counter as u32,
        })
        .into()
    }
    const fn at(micros: u64) -> Instant {
        Instant::from_micros(micros)
    }

    #[test]
    fn due_timers_fire_by_deadline_then_by_timer_order() {
        let mut timers = Timers::default();
        timers.set(request(2), at(5));
        timers.set(request(1), at(5));
        timers.set(IdentityTimer::Introduce, at(9));
        timers.set(request(3), at(7));
        timers.set(request(3), at(1));
        assert_eq!(timers.next_deadline(), Some(at(1)));
        let mut due = alloc::vec::Vec::new();
        while let Some(timer) = timers.pop_due(at(5)) {
            due.push(timer);
        }
        assert_eq!(due, [request(3), request(1), request(2)]);
        assert_eq!(timers.next_deadline(), Some(at(9)));
        timers.cancel(IdentityTimer::Introduce);
        assert_eq!(timers.next_deadline(), None);
    }

    #[test]
    fn no_two_timers_share_a_slot() {
        // Decoding all two-byte encodings yields every timer except the per-request ones, including any added later.
        let encodings = (0..128).flat_map(|protocol| (0..128).map(move |kind| [protocol, kind]));
        let mut timers = Timers::default();
        let all: BTreeSet<Timer> = encodings.filter_map(|encoding| postcard::from_bytes(&encoding).ok()).collect();
        for timer in all {
            assert!(!timers.is_set(timer), "{timer:?}");
            timers.set(timer, at(1));
        }
        assert!(timers.singles.iter().all(|kinds| kinds[0].is_some()));
    }
}

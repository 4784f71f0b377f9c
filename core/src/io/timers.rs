//! The deadlines a node is waiting for. The host only ever needs the soonest one.
//!
//! Setting a timer that is already set moves it. Timers that are due at once fire in the order of their deadlines, and
//! equal deadlines in the order of [`Timer`], so that a run never depends on how they were stored.

use crate::types::id::RequestId;
use crate::types::time::Instant;
use alloc::collections::{BTreeMap, BTreeSet};
use serde::{Deserialize, Serialize};

/// What a node may be waiting for, by the protocol that waits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Timer {
    /// Identity's.
    Identity(IdentityTimer),
    /// Configuration's.
    Configuration(ConfigurationTimer),
    /// The coordinator's.
    Coordinator(CoordinatorTimer),
    /// Hints'.
    Hints(HintTimer),
    /// Repair's.
    Repair(RepairTimer),
    /// Expiry's.
    Expiry(ExpiryTimer),
    /// The configuration log's.
    ConfigLog(ConfigLogTimer),
    /// Membership's.
    Membership(MembershipTimer),
    /// Refill's.
    Refill(RefillTimer),
    /// That of moving out.
    Vacate(VacateTimer),
    /// The chains'.
    Chain(ChainTimer),
    /// That of what the disk has lost.
    Losses(LossTimer),
}

/// What identity may be waiting for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum IdentityTimer {
    /// When to introduce ourselves again to members that have not accepted this boot yet.
    Introduce,
}

/// What configuration may be waiting for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ConfigurationTimer {
    /// When to try again to make rows durable that the disk had no room for.
    File,
}

/// What a coordinator may be waiting for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum CoordinatorTimer {
    /// When the wall of a restarted node has caught up with its clock, or more could be known of it: waiting writes try again.
    Wall,
    /// When to ask silent homes again, or to end a request whose deadline has come.
    Request(RequestId),
}

/// What hints may be waiting for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum HintTimer {
    /// When to look whether a home is back that has missed something.
    Look,
    /// When to ask for more of what others have kept for this node.
    Answer,
}

/// What repair may be waiting for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum RepairTimer {
    /// When to compare this node with the next home.
    Round,
    /// When to look a second time at what differed.
    LookAgain,
}

/// What expiry may be waiting for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ExpiryTimer {
    /// When values may be taken away that have ended.
    Look,
}

/// What the configuration log may be waiting for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ConfigLogTimer {
    /// When to stand for election if no leader is heard until then.
    Election,
    /// When to show the others that this leader is still there.
    Heartbeat,
    /// When to try again to write down what the disk had no room for.
    Write,
}

/// What membership may be waiting for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum MembershipTimer {
    /// When to ask others for somebody who does not answer, and when to ask the next one.
    Probe,
    /// When the first suspect has been silent for too long.
    Suspects,
    /// When to tell a few more others what is new.
    News,
}

/// What refill may be waiting for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum RefillTimer {
    /// When to ask again for what a copy lacks that does not count yet.
    Look,
}

/// What moving out may be waiting for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum VacateTimer {
    /// When to clear what was left behind where partitions have moved away.
    Look,
}

/// What chains may be waiting for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ChainTimer {
    /// When to look whether something is left to do, or somebody does not answer.
    Look,
}

/// What whoever has lost something may be waiting for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum LossTimer {
    /// When to look which copies can be given up, and begun anew.
    Look,
}

impl From<LossTimer> for Timer {
    fn from(timer: LossTimer) -> Self {
        Self::Losses(timer)
    }
}
impl From<ChainTimer> for Timer {
    fn from(timer: ChainTimer) -> Self {
        Self::Chain(timer)
    }
}
impl From<VacateTimer> for Timer {
    fn from(timer: VacateTimer) -> Self {
        Self::Vacate(timer)
    }
}
impl From<RefillTimer> for Timer {
    fn from(timer: RefillTimer) -> Self {
        Self::Refill(timer)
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

/// So many protocols have timers, and none more kinds of them than so many.
const PROTOCOLS: usize = 12;
const KINDS_MAX: usize = 3;

/// Where the deadline of a timer is kept.
enum Slot {
    /// By protocol and kind.
    Single(usize, usize),
    Request(RequestId),
}

impl Timer {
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
            Self::Refill(kind) => Slot::Single(8, kind as usize),
            Self::Vacate(kind) => Slot::Single(9, kind as usize),
            Self::Chain(kind) => Slot::Single(10, kind as usize),
            Self::Losses(kind) => Slot::Single(11, kind as usize),
        }
    }
}

/// The table of what is due when.
#[derive(Clone, Default, Debug, Serialize, Deserialize)]
pub struct Timers {
    soonest: BTreeSet<(Instant, Timer)>,
    /// Invariants ask for these after every input, so they are not searched for among those of all open requests.
    singles: [[Option<Instant>; KINDS_MAX]; PROTOCOLS],
    requests: BTreeMap<RequestId, Instant>,
}

impl Timers {
    /// Sets or moves a timer.
    pub fn set(&mut self, timer: impl Into<Timer>, at: Instant) {
        let timer = timer.into();
        let before = match timer.slot() {
            Slot::Single(protocol, kind) => self.singles[protocol][kind].replace(at),
            Slot::Request(request) => self.requests.insert(request, at),
        };
        if let Some(before) = before {
            self.soonest.remove(&(before, timer));
        }
        self.soonest.insert((at, timer));
    }

    /// Forgets a timer; nothing happens if it is not set.
    pub fn cancel(&mut self, timer: impl Into<Timer>) {
        let timer = timer.into();
        if let Some(at) = self.take_deadline(timer) {
            self.soonest.remove(&(at, timer));
        }
    }

    fn take_deadline(&mut self, timer: Timer) -> Option<Instant> {
        match timer.slot() {
            Slot::Single(protocol, kind) => self.singles[protocol][kind].take(),
            Slot::Request(request) => self.requests.remove(&request),
        }
    }

    /// Whether a timer is set.
    pub fn is_set(&self, timer: impl Into<Timer>) -> bool {
        match timer.into().slot() {
            Slot::Single(protocol, kind) => self.singles[protocol][kind].is_some(),
            Slot::Request(request) => self.requests.contains_key(&request),
        }
    }

    /// When the soonest timer is due.
    pub fn next_deadline(&self) -> Option<Instant> {
        self.soonest.first().map(|&(at, _)| at)
    }

    /// Removes and returns the soonest timer that is due.
    pub fn pop_due(&mut self, now: Instant) -> Option<Timer> {
        let &(at, timer) = self.soonest.first()?;
        if at > now {
            return None;
        }
        self.soonest.pop_first();
        self.take_deadline(timer);
        Some(timer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::id::{Boot, Incarnation};

    fn request(counter: u64) -> Timer {
        CoordinatorTimer::Request(RequestId { incarnation: Incarnation(1), boot: Boot(1), counter, slot: 0 }).into()
    }
    const fn at(micros: u64) -> Instant {
        Instant::from_micros(micros)
    }

    #[test]
    fn due_timers_come_by_deadline_then_by_name() {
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
        // Whatever two bytes can name is every timer but those of requests, also one that is added later.
        let names = (0..128).flat_map(|protocol| (0..128).map(move |kind| [protocol, kind]));
        let mut timers = Timers::default();
        for timer in names.filter_map(|name| postcard::from_bytes::<Timer>(&name).ok()) {
            assert!(!timers.is_set(timer), "{timer:?}");
            timers.set(timer, at(1));
        }
        assert!(timers.singles.iter().all(|kinds| kinds[0].is_some()));
    }
}

//! A minimal network simulator for failure detectors: members only receive messages and observe time.
//!
//! One seed determines message latency, message loss and the delays of slow members. Any implementation of [`Member`]
//! can run on it, so two detectors can be compared under the same conditions.
//!
//! State: the members, the scheduled events, and each member's view of the others.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

/// One second. All times in this module are in microseconds.
pub(crate) const SECOND: u64 = 1_000_000;

/// A node running a failure detector.
pub(crate) trait Member {
    /// The protocol's message type.
    type Word;

    /// Advances the clock to `now` and handles the received message, if any.
    fn handle(&mut self, now: u64, heard: Option<(usize, Self::Word)>, said: &mut Said<Self::Word>);

    /// Returns the time at which the member next needs to run.
    fn next_deadline(&self) -> u64;

    /// Returns the encoded size of a message.
    fn bytes(word: &Self::Word) -> usize;
}

/// The output of one step: messages to send, and state changes detected in other members.
pub(crate) struct Said<W> {
    pub(crate) words: Vec<(usize, W)>,
    pub(crate) found: Vec<(usize, Found)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Found {
    Alive,
    Suspect,
    Down,
}

/// The faults of the network and the machines.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Weather {
    /// The percentage of messages that are lost.
    pub(crate) lost: u64,
    /// The number of slow members. They have the lowest indexes.
    pub(crate) slow: usize,
}

/// Minimum and maximum message latency, typical of one data center.
const LATENCY: (u64, u64) = (200, 2_000);
/// Maximum delay of a slow member. Each receive, send and timer gets its own random delay.
const LATE_MAX: u64 = 2 * SECOND;

/// A simulated network and its members.
pub(crate) struct Host<M: Member> {
    pub(crate) now: u64,
    pub(crate) views: Views,
    /// The number of messages sent so far. `bytes` counts their size if it is `Some`.
    pub(crate) words: u64,
    pub(crate) bytes: Option<u64>,
    members: Vec<M>,
    weather: Weather,
    chance: Chance,
    coming: BinaryHeap<Reverse<(u64, u64, usize)>>,
    /// Event storage, indexed by the slot numbers in `queue`.
    events: Vec<Option<Event<M::Word>>>,
    free: Vec<usize>,
    ordered: u64,
    /// The next wake-up time of each member.
    wakes: Vec<u64>,
    said: Said<M::Word>,
}

struct Event<W> {
    to: usize,
    heard: Option<(usize, W)>,
}

impl<M: Member> Host<M> {
    pub(crate) fn new(members: Vec<M>, weather: Weather, seed: u64) -> Self {
        let wakes = vec![u64::MAX; members.len()];
        let mut host = Self {
            now: 0,
            views: Views::new(members.len(), weather.slow),
            words: 0,
            bytes: None,
            members,
            weather,
            chance: Chance(seed),
            coming: BinaryHeap::new(),
            events: Vec::new(),
            free: Vec::new(),
            ordered: 0,
            wakes,
            said: Said { words: Vec::new(), found: Vec::new() },
        };
        // Stagger the start times.
        for member in 0..host.members.len() {
            let first = host.chance.below(SECOND);
            host.wake(member, first);
        }
        host
    }

    /// Advances time by `span`, or until `is_over` returns true.
    pub(crate) fn run(&mut self, span: u64, is_over: impl Fn(&Views) -> bool) {
        let until = self.now + span;
        while let Some(&Reverse((at, _, number))) = self.coming.peek()
            && at <= until
        {
            self.coming.pop();
            self.now = at;
            let Event { to, heard } = self.events[number].take().expect("a queued slot holds an event");
            self.free.push(number);
            if heard.is_none() && self.wakes[to] != at {
                // This wake-up was superseded by an earlier one.
                continue;
            }
            if !self.views.is_gone[to] {
                self.handle(to, heard);
                if is_over(&self.views) {
                    return;
                }
            }
        }
        self.now = until;
    }

    /// Crashes a member permanently.
    pub(crate) fn kill(&mut self, member: usize) {
        self.views.is_gone[member] = true;
    }

    /// Returns a random number below `end`.
    pub(crate) fn draw(&mut self, end: u64) -> u64 {
        self.chance.below(end)
    }

    fn handle(&mut self, member: usize, heard: Option<(usize, M::Word)>) {
        let woken = heard.is_none();
        self.members[member].handle(self.now, heard, &mut self.said);
        let mut words = std::mem::take(&mut self.said.words);
        for (to, word) in words.drain(..) {
            self.words += 1;
            if let Some(bytes) = &mut self.bytes {
                *bytes += M::bytes(&word) as u64;
            }
            if self.chance.below(100) >= self.weather.lost {
                let takes = LATENCY.0 + self.chance.below(LATENCY.1 - LATENCY.0);
                let at = self.now + takes + self.late(member) + self.late(to);
                self.push(at, Event { to, heard: Some((member, word)) });
            }
        }
        self.said.words = words;
        for (of, found) in self.said.found.drain(..) {
            self.views.note(member, of, found);
        }
        let next = self.members[member].next_deadline();
        if woken || next < self.wakes[member] {
            let at = next.max(self.now) + self.late(member);
            self.wake(member, at);
        }
    }

    fn late(&mut self, member: usize) -> u64 {
        if member < self.weather.slow { self.chance.below(LATE_MAX) } else { 0 }
    }

    fn wake(&mut self, member: usize, at: u64) {
        self.wakes[member] = at;
        self.push(at, Event { to: member, heard: None });
    }

    fn push(&mut self, at: u64, event: Event<M::Word>) {
        let number = self.free.pop().unwrap_or_else(|| {
            self.events.push(None);
            self.events.len() - 1
        });
        self.events[number] = Some(event);
        self.ordered += 1;
        self.coming.push(Reverse((at, self.ordered, number)));
    }
}

/// Each member's view of the state of the others.
pub(crate) struct Views {
    members: usize,
    slow: usize,
    is_gone: Vec<bool>,
    /// A matrix of member states, indexed by observer and subject.
    found: Vec<Found>,
    /// For each member, how many others consider it suspect or down. `down_by` counts only those that consider it down.
    pub(crate) suspected_by: Vec<usize>,
    pub(crate) down_by: Vec<usize>,
    /// False positives: how often a live member that is not slow was declared down, regardless of how many members
    /// believed it.
    pub(crate) wronged: u64,
}

impl Views {
    fn new(members: usize, slow: usize) -> Self {
        Self {
            members,
            slow,
            is_gone: vec![false; members],
            found: vec![Found::Alive; members * members],
            suspected_by: vec![0; members],
            down_by: vec![0; members],
            wronged: 0,
        }
    }

    fn note(&mut self, by: usize, of: usize, found: Found) {
        let before = std::mem::replace(&mut self.found[by * self.members + of], found);
        let change = |count: &mut usize, was: bool, is: bool| *count = *count + usize::from(is) - usize::from(was);
        change(&mut self.suspected_by[of], before > Found::Alive, found > Found::Alive);
        let was_down = self.down_by[of] > 0;
        change(&mut self.down_by[of], before == Found::Down, found == Found::Down);
        if !was_down && self.down_by[of] > 0 && !self.is_gone[of] && of >= self.slow {
            self.wronged += 1;
        }
    }
}

/// SplitMix64 (Steele, Lea, Flood, OOPSLA 2014): a small, fast and portable RNG.
struct Chance(u64);

impl Chance {
    fn below(&mut self, end: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (mixed ^ (mixed >> 31)) % end
    }
}

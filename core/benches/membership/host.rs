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
    type Message;

    /// Advances the clock to `now` and handles the received message, if any.
    fn handle(&mut self, now: u64, received: Option<(usize, Self::Message)>, output: &mut Output<Self::Message>);

    /// Returns the time at which the member next needs to run.
    fn next_deadline(&self) -> u64;

    /// Returns the encoded size of a message.
    fn bytes(message: &Self::Message) -> usize;
}

/// The output of one step: messages to send, and state changes detected in other members.
pub(crate) struct Output<W> {
    pub(crate) messages: Vec<(usize, W)>,
    pub(crate) state_changes: Vec<(usize, PeerState)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum PeerState {
    Alive,
    Suspect,
    Down,
}

/// The faults of the network and the machines.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Conditions {
    /// The percentage of messages that are lost.
    pub(crate) loss_percent: u64,
    /// The number of slow members. They have the lowest indexes.
    pub(crate) slow: usize,
}

/// Minimum and maximum message latency, typical of one data center.
const LATENCY: (u64, u64) = (200, 2_000);
/// Maximum delay of a slow member. Each receive, send and timer gets its own random delay.
const SLOW_DELAY_MAX: u64 = 2 * SECOND;

/// A simulated network and its members.
pub(crate) struct Host<M: Member> {
    pub(crate) now: u64,
    pub(crate) views: Views,
    /// The number of messages sent so far. `bytes` counts their size if it is `Some`.
    pub(crate) messages: u64,
    pub(crate) bytes: Option<u64>,
    members: Vec<M>,
    conditions: Conditions,
    rng: Rng,
    queue: BinaryHeap<Reverse<(u64, u64, usize)>>,
    /// Event storage, indexed by the slot numbers in `queue`.
    events: Vec<Option<Event<M::Message>>>,
    free: Vec<usize>,
    next_sequence: u64,
    /// The next wake-up time of each member.
    wake_times: Vec<u64>,
    output: Output<M::Message>,
}

struct Event<W> {
    to: usize,
    received: Option<(usize, W)>,
}

impl<M: Member> Host<M> {
    pub(crate) fn new(members: Vec<M>, conditions: Conditions, seed: u64) -> Self {
        let wake_times = vec![u64::MAX; members.len()];
        let mut host = Self {
            now: 0,
            views: Views::new(members.len(), conditions.slow),
            messages: 0,
            bytes: None,
            members,
            conditions,
            rng: Rng(seed),
            queue: BinaryHeap::new(),
            events: Vec::new(),
            free: Vec::new(),
            next_sequence: 0,
            wake_times,
            output: Output { messages: Vec::new(), state_changes: Vec::new() },
        };
        // Stagger the start times.
        for member in 0..host.members.len() {
            let first = host.rng.below(SECOND);
            host.wake(member, first);
        }
        host
    }

    /// Advances time by `span`, or until `is_over` returns true.
    pub(crate) fn run(&mut self, span: u64, is_over: impl Fn(&Views) -> bool) {
        let until = self.now + span;
        while let Some(&Reverse((at, _, number))) = self.queue.peek()
            && at <= until
        {
            self.queue.pop();
            self.now = at;
            let Event { to, received } = self.events[number].take().expect("a queued slot holds an event");
            self.free.push(number);
            if received.is_none() && self.wake_times[to] != at {
                // This wake-up was superseded by an earlier one.
                continue;
            }
            if !self.views.is_crashed[to] {
                self.handle(to, received);
                if is_over(&self.views) {
                    return;
                }
            }
        }
        self.now = until;
    }

    /// Crashes a member permanently.
    pub(crate) fn kill(&mut self, member: usize) {
        self.views.is_crashed[member] = true;
    }

    /// Returns a random number below `end`.
    pub(crate) fn random_below(&mut self, end: u64) -> u64 {
        self.rng.below(end)
    }

    fn handle(&mut self, member: usize, received: Option<(usize, M::Message)>) {
        let woken = received.is_none();
        self.members[member].handle(self.now, received, &mut self.output);
        let mut messages = std::mem::take(&mut self.output.messages);
        for (to, message) in messages.drain(..) {
            self.messages += 1;
            if let Some(bytes) = &mut self.bytes {
                *bytes += M::bytes(&message) as u64;
            }
            if self.rng.below(100) >= self.conditions.loss_percent {
                let latency = LATENCY.0 + self.rng.below(LATENCY.1 - LATENCY.0);
                let at = self.now + latency + self.slow_delay(member) + self.slow_delay(to);
                self.push(at, Event { to, received: Some((member, message)) });
            }
        }
        self.output.messages = messages;
        for (subject, state) in self.output.state_changes.drain(..) {
            self.views.record_state(member, subject, state);
        }
        let next = self.members[member].next_deadline();
        if woken || next < self.wake_times[member] {
            let at = next.max(self.now) + self.slow_delay(member);
            self.wake(member, at);
        }
    }

    fn slow_delay(&mut self, member: usize) -> u64 {
        if member < self.conditions.slow { self.rng.below(SLOW_DELAY_MAX) } else { 0 }
    }

    fn wake(&mut self, member: usize, at: u64) {
        self.wake_times[member] = at;
        self.push(at, Event { to: member, received: None });
    }

    fn push(&mut self, at: u64, event: Event<M::Message>) {
        let number = self.free.pop().unwrap_or_else(|| {
            self.events.push(None);
            self.events.len() - 1
        });
        self.events[number] = Some(event);
        self.next_sequence += 1;
        self.queue.push(Reverse((at, self.next_sequence, number)));
    }
}

/// Each member's view of the state of the others.
pub(crate) struct Views {
    members: usize,
    slow: usize,
    is_crashed: Vec<bool>,
    /// A matrix of member states, indexed by observer and subject.
    states: Vec<PeerState>,
    /// For each member, how many others consider it suspect or down. `down_by` counts only those that consider it down.
    pub(crate) suspected_by: Vec<usize>,
    pub(crate) down_by: Vec<usize>,
    /// False positives: how often a live member that is not slow was declared down, regardless of how many members
    /// believed it.
    pub(crate) false_positives: u64,
}

impl Views {
    fn new(members: usize, slow: usize) -> Self {
        Self {
            members,
            slow,
            is_crashed: vec![false; members],
            states: vec![PeerState::Alive; members * members],
            suspected_by: vec![0; members],
            down_by: vec![0; members],
            false_positives: 0,
        }
    }

    fn record_state(&mut self, observer: usize, subject: usize, state: PeerState) {
        let before = std::mem::replace(&mut self.states[observer * self.members + subject], state);
        let change = |count: &mut usize, was: bool, is: bool| *count = *count + usize::from(is) - usize::from(was);
        change(&mut self.suspected_by[subject], before > PeerState::Alive, state > PeerState::Alive);
        let was_down = self.down_by[subject] > 0;
        change(&mut self.down_by[subject], before == PeerState::Down, state == PeerState::Down);
        if !was_down && self.down_by[subject] > 0 && !self.is_crashed[subject] && subject >= self.slow {
            self.false_positives += 1;
        }
    }
}

/// SplitMix64 (Steele, Lea, Flood, OOPSLA 2014): a small, fast and portable RNG.
struct Rng(u64);

impl Rng {
    fn below(&mut self, end: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (mixed ^ (mixed >> 31)) % end
    }
}

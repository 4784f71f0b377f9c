//! A host for many nodes: a network with a fixed latency, and disks in memory that take no time.

use quorate_core::memory_host::MemoryHost;
use quorate_core::types::id::{ClusterId, NodeId};
use quorate_core::types::time::{Duration, Instant, Now, WallTime};
use quorate_core::wire;
use quorate_core::{Effect, Input, Node};
use std::collections::{BTreeSet, VecDeque};

pub(crate) const CLUSTER: ClusterId = ClusterId(1);
const LATENCY: Duration = Duration::from_micros(500);
const WALL_CLOCK_START_MICROS: u64 = 1_700_000_000_000_000;

/// The messages that all nodes have sent, and their size on the wire.
#[derive(Clone, Copy, Default)]
pub(crate) struct Traffic {
    pub(crate) messages: usize,
    pub(crate) bytes: usize,
}

#[derive(Default)]
pub(crate) struct Host {
    /// The node with id `n` has index `n - 1`.
    pub(crate) nodes: Vec<MemoryHost>,
    pub(crate) traffic: Traffic,
    in_flight: VecDeque<(Instant, usize, Input)>,
    deadlines: BTreeSet<(Instant, usize)>,
    now: Instant,
}

impl Host {
    pub(crate) fn start(&mut self, node: Node) {
        self.nodes.push(MemoryHost::new(node));
        self.handle(self.nodes.len() - 1, Input::Tick);
    }

    pub(crate) fn now(&self) -> Now {
        Now { monotonic: self.now, wall: WallTime::from_micros(WALL_CLOCK_START_MICROS + self.now.as_micros()) }
    }

    pub(crate) fn handle(&mut self, at: usize, input: Input) {
        let now = self.now();
        if let Some(deadline) = self.nodes[at].node.next_deadline() {
            self.deadlines.remove(&(deadline, at));
        }
        for effect in self.nodes[at].handle(now, input) {
            let Effect::Send { to, message } = effect else { continue };
            self.traffic.messages += 1;
            self.traffic.bytes += wire::encode(CLUSTER, 1, &message).len();
            let input = Input::Message { from: NodeId(at as u32 + 1), message };
            self.in_flight.push_back((self.now + LATENCY, to.0 as usize - 1, input));
        }
        self.deadlines.extend(self.nodes[at].node.next_deadline().map(|deadline| (deadline, at)));
    }

    pub(crate) fn run_for(&mut self, span: Duration) {
        let until = self.now + span;
        loop {
            let &(deadline, sleeper) = self.deadlines.first().expect("a node always has a timer");
            let (time, at, input) = match self.in_flight.front() {
                Some((arrival, ..)) if *arrival <= deadline.min(until) => {
                    self.in_flight.pop_front().expect("the queue is not empty")
                }
                _ if deadline <= until => (deadline, sleeper, Input::Tick),
                _ => break,
            };
            self.now = self.now.max(time);
            self.handle(at, input);
        }
        self.now = until;
    }

    /// Runs in steps of 100 ms until the condition holds, and returns the seconds that took.
    pub(crate) fn run_until(&mut self, what: &str, condition: impl Fn(&[MemoryHost]) -> bool) -> f64 {
        for steps in 0..3_000 {
            if condition(&self.nodes) {
                return f64::from(steps) / 10.0;
            }
            self.run_for(Duration::from_millis(100));
        }
        panic!("timed out waiting until {what}");
    }
}

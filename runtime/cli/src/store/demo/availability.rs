//! Measures how the loss of one node affects the clients of the other nodes.
//!
//! For registers and lww keys, the longest write gap of either kind counts, so that progress on one does not hide a
//! stall on the other. Chains are measured separately: a chain that has lost a member waits for the configuration
//! change that removes it, and therefore depends on the Raft leader.
//!
//! Requests sent to the lost node are ignored, as are the errors of its own clients, which retry its unfinished
//! operations elsewhere.

use quorate_core::types::keyspace::Mode;
use quorate_server::client::Verb;
use std::cell::{Cell, RefCell};
use std::time::{Duration, Instant};

/// Observes client operations while one node is lost.
#[derive(Debug, Default)]
pub(super) struct ImpactMonitor {
    /// The number of operations with an unknown outcome, including those on the lost node: for chain keys, and for all
    /// other keys.
    unknown: [Cell<u64>; 2],
    measurement: RefCell<Option<Measurement>>,
}

#[derive(Debug)]
struct Measurement {
    lost: usize,
    /// The time of the last acknowledged write to a chain, a register and an lww key.
    last_writes: [Instant; 3],
    impact: FaultImpact,
}

/// The impact of one fault on clients.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct FaultImpact {
    /// The impact on chain keys.
    pub(super) chains: KeyImpact,
    /// The impact on all other keys.
    pub(super) others: KeyImpact,
}

/// The impact on one class of keys.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct KeyImpact {
    /// The longest time without an acknowledged write.
    pub(super) write_gap: Duration,
    /// The number of requests that were rejected or got no reply.
    pub(super) errors: u64,
    /// The number of operations with an unknown outcome, over all clients.
    pub(super) unknown: u64,
}

impl ImpactMonitor {
    /// Starts a measurement for the loss of node `lost`.
    pub(super) fn begin(&self, lost: usize) {
        let [chains, others] =
            [0, 1].map(|class| KeyImpact { unknown: self.unknown[class].get(), ..KeyImpact::default() });
        let impact = FaultImpact { chains, others };
        self.measurement.replace(Some(Measurement { lost, last_writes: [Instant::now(); 3], impact }));
    }

    /// Records whether node `via` served an operation. `client_of` is the node that the client is pinned to, if any.
    pub(super) fn on_reply(&self, (client_of, via): (Option<usize>, usize), verb: Verb, mode: Mode, is_served: bool) {
        if let Some(measurement) = &mut *self.measurement.borrow_mut()
            && measurement.lost != via
        {
            if !is_served {
                measurement.impact.for_keys(mode == Mode::Chain).errors +=
                    u64::from(client_of != Some(measurement.lost));
            } else if verb != Verb::Get {
                measurement.on_write(match mode {
                    Mode::Chain => 0,
                    Mode::Register => 1,
                    Mode::Lww | Mode::Siblings => 2,
                });
            }
        }
    }

    /// Records an operation with an unknown outcome.
    pub(super) fn on_unknown_outcome(&self, mode: Mode) {
        let count = &self.unknown[usize::from(mode != Mode::Chain)];
        count.set(count.get() + 1);
    }

    /// Ends the measurement and returns the impact since the node was lost.
    pub(super) fn end(&self) -> FaultImpact {
        let mut measurement = self.measurement.take().expect("a measurement is in progress");
        (0..3).for_each(|kind| measurement.on_write(kind));
        let mut impact = measurement.impact;
        for (class, key_impact) in [&mut impact.chains, &mut impact.others].into_iter().enumerate() {
            key_impact.unknown = self.unknown[class].get() - key_impact.unknown;
        }
        impact
    }
}

impl FaultImpact {
    fn for_keys(&mut self, chains: bool) -> &mut KeyImpact {
        if chains { &mut self.chains } else { &mut self.others }
    }
}

impl Measurement {
    fn on_write(&mut self, kind: usize) {
        let now = Instant::now();
        let key_impact = self.impact.for_keys(kind == 0);
        key_impact.write_gap = key_impact.write_gap.max(now - self.last_writes[kind]);
        self.last_writes[kind] = now;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lost_node_is_ignored_and_write_gaps_are_tracked_per_kind() {
        let monitor = ImpactMonitor::default();
        monitor.on_unknown_outcome(Mode::Lww);
        monitor.on_reply((Some(1), 1), Verb::Get, Mode::Lww, false);
        monitor.begin(1);
        let pause = Duration::from_millis(30);
        std::thread::sleep(pause);
        monitor.on_reply((Some(0), 0), Verb::Get, Mode::Register, true);
        monitor.on_reply((Some(1), 1), Verb::Put, Mode::Register, true);
        monitor.on_reply((Some(1), 0), Verb::Put, Mode::Lww, true);
        monitor.on_reply((Some(1), 0), Verb::Cas, Mode::Chain, true);
        std::thread::sleep(pause);
        monitor.on_reply((Some(1), 1), Verb::Get, Mode::Lww, false);
        monitor.on_reply((Some(1), 2), Verb::Get, Mode::Lww, false);
        monitor.on_reply((Some(2), 2), Verb::Get, Mode::Lww, false);
        monitor.on_unknown_outcome(Mode::Lww);
        monitor.on_unknown_outcome(Mode::Chain);
        let FaultImpact { chains, others } = monitor.end();
        assert!(others.write_gap >= 2 * pause, "no register was written: {others:?}");
        assert!(chains.write_gap < others.write_gap, "a chain was written: {chains:?}");
        assert_eq!((others.errors, others.unknown, chains.errors, chains.unknown), (1, 1, 0, 1));
    }
}

//! Measures how the loss of one node affects the clients of the other nodes.
//!
//! For registers and default keys, the longest write gap of either kind counts, so that progress on one does not hide a
//! stall on the other. Chains are measured separately: a chain that has lost a member waits for the configuration
//! change that removes it, and therefore depends on the Raft leader.
//!
//! Requests sent to the lost node are ignored, as are the errors of its own clients, which retry its unfinished
//! operations elsewhere.

use quorate_server::client::Verb;
use std::cell::{Cell, RefCell};
use std::time::{Duration, Instant};

/// Returns whether a key is in the chain keyspace.
pub(super) fn is_chained(key: &str) -> bool {
    key.starts_with("cas:")
}

/// Observes client operations while one node is lost.
#[derive(Debug, Default)]
pub(super) struct Witness {
    /// The number of operations with an unknown outcome, including those on the lost node: for chain keys, and for all
    /// other keys.
    unknown: [Cell<u64>; 2],
    seen: RefCell<Option<Seen>>,
}

#[derive(Debug)]
struct Seen {
    lost: usize,
    /// The time of the last acknowledged write to a chain, a register and a default key.
    last_writes: [Instant; 3],
    noticed: Noticed,
}

/// The impact of one fault on clients.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Noticed {
    /// The impact on chain keys.
    pub(super) chains: Losses,
    /// The impact on all other keys.
    pub(super) others: Losses,
}

/// The impact on one class of keys.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Losses {
    /// The longest time without an acknowledged write.
    pub(super) silence: Duration,
    /// The number of requests that were rejected or got no reply.
    pub(super) errors: u64,
    /// The number of operations with an unknown outcome, over all clients.
    pub(super) unknown: u64,
}

impl Witness {
    /// Starts a measurement for the loss of node `lost`.
    pub(super) fn begin(&self, lost: usize) {
        let [chains, others] = [0, 1].map(|of| Losses { unknown: self.unknown[of].get(), ..Losses::default() });
        let noticed = Noticed { chains, others };
        self.seen.replace(Some(Seen { lost, last_writes: [Instant::now(); 3], noticed }));
    }

    /// Records whether node `via` served an operation. `client_of` is the node that the client is pinned to, if any.
    pub(super) fn heard(&self, (client_of, via): (Option<usize>, usize), verb: Verb, key: &str, is_served: bool) {
        if let Some(seen) = &mut *self.seen.borrow_mut()
            && seen.lost != via
        {
            if !is_served {
                seen.noticed.of(is_chained(key)).errors += u64::from(client_of != Some(seen.lost));
            } else if verb != Verb::Get {
                seen.wrote(if is_chained(key) { 0 } else { 1 + usize::from(!key.starts_with("lin:")) });
            }
        }
    }

    /// Records an operation with an unknown outcome.
    pub(super) fn is_unknown(&self, key: &str) {
        let count = &self.unknown[usize::from(!is_chained(key))];
        count.set(count.get() + 1);
    }

    /// Ends the measurement and returns the impact since the node was lost.
    pub(super) fn end(&self) -> Noticed {
        let mut seen = self.seen.take().expect("a measurement is in progress");
        (0..3).for_each(|kind| seen.wrote(kind));
        let mut noticed = seen.noticed;
        for (of, losses) in [&mut noticed.chains, &mut noticed.others].into_iter().enumerate() {
            losses.unknown = self.unknown[of].get() - losses.unknown;
        }
        noticed
    }
}

impl Noticed {
    fn of(&mut self, chains: bool) -> &mut Losses {
        if chains { &mut self.chains } else { &mut self.others }
    }
}

impl Seen {
    fn wrote(&mut self, kind: usize) {
        let now = Instant::now();
        let losses = self.noticed.of(kind == 0);
        losses.silence = losses.silence.max(now - self.last_writes[kind]);
        self.last_writes[kind] = now;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_clients_of_the_others_notice_and_no_kind_of_write_hides_the_other() {
        let witness = Witness::default();
        witness.is_unknown("k");
        witness.heard((Some(1), 1), Verb::Get, "k", false);
        witness.begin(1);
        let pause = Duration::from_millis(30);
        std::thread::sleep(pause);
        witness.heard((Some(0), 0), Verb::Get, "lin:k", true);
        witness.heard((Some(1), 1), Verb::Put, "lin:k", true);
        witness.heard((Some(1), 0), Verb::Put, "k", true);
        witness.heard((Some(1), 0), Verb::Cas, "cas:k", true);
        std::thread::sleep(pause);
        witness.heard((Some(1), 1), Verb::Get, "k", false);
        witness.heard((Some(1), 2), Verb::Get, "k", false);
        witness.heard((Some(2), 2), Verb::Get, "k", false);
        witness.is_unknown("k");
        witness.is_unknown("cas:k");
        let Noticed { chains, others } = witness.end();
        assert!(others.silence >= 2 * pause, "no register was written: {others:?}");
        assert!(chains.silence < others.silence, "a chain was written: {chains:?}");
        assert_eq!((others.errors, others.unknown, chains.errors, chains.unknown), (1, 1, 0, 1));
    }
}

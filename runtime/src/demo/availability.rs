//! What clients notice of a node that is lost: those of the others.
//!
//! Of writes to registers and to other keys the longest silence counts: neither must stand still behind the other. Chains are told
//! apart: one that has lost a member waits for the cluster to decide that it is out, and so for whoever leads the cluster.
//! Whoever asks the lost node itself is passed over, and so are the errors of its own clients, who try elsewhere what it has begun.

use quorate_server::client::Verb;
use std::cell::{Cell, RefCell};
use std::time::{Duration, Instant};

/// Whether a key is kept by a chain.
pub(super) fn is_chained(key: &str) -> bool {
    key.starts_with("cas:")
}

/// See the module's page.
#[derive(Debug, Default)]
pub(super) struct Witness {
    /// How many operations nobody knows the end of, the lost node's included: of chains, and of all other keys.
    unknown: [Cell<u64>; 2],
    seen: RefCell<Option<Seen>>,
}

#[derive(Debug)]
struct Seen {
    lost: usize,
    /// When a write was acknowledged last: to a chain, to a register, to another key.
    last_writes: [Instant; 3],
    noticed: Noticed,
}

/// What there was to notice.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Noticed {
    /// Of keys that chains keep.
    pub(super) chains: Losses,
    /// Of all others.
    pub(super) others: Losses,
}

/// What it has cost.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Losses {
    /// The longest time without an acknowledged write.
    pub(super) silence: Duration,
    /// Requests that were refused, or not answered.
    pub(super) errors: u64,
    /// Operations of all clients that may have happened or not.
    pub(super) unknown: u64,
}

impl Witness {
    /// A node is lost now.
    pub(super) fn begin(&self, lost: usize) {
        let [chains, others] = [0, 1].map(|of| Losses { unknown: self.unknown[of].get(), ..Losses::default() });
        let noticed = Noticed { chains, others };
        self.seen.replace(Some(Seen { lost, last_writes: [Instant::now(); 3], noticed }));
    }

    /// A node has served an operation on a key, or not; it was a client of that one, or of another node.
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

    /// Nobody knows whether something was done.
    pub(super) fn is_unknown(&self, key: &str) {
        let count = &self.unknown[usize::from(!is_chained(key))];
        count.set(count.get() + 1);
    }

    /// All that was noticed since the node was lost.
    pub(super) fn end(&self) -> Noticed {
        let mut seen = self.seen.take().expect("what ends has begun");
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
        assert!(chains.silence < others.silence, "a chain was: {chains:?}");
        assert_eq!((others.errors, others.unknown, chains.errors, chains.unknown), (1, 1, 0, 1));
    }
}

//! Histories of the configuration log: tells which epochs continue which others after forced recoveries.
//!
//! The voters that a forced recovery gives up may have committed entries that the survivor lacks. The survivor must
//! therefore not reuse their epochs. It starts a new *history*: a range of [`EPOCHS_PER_HISTORY`] epochs, a random
//! number of ranges above its own. Equal epochs thus still mean equal metadata, and since every message carries its
//! sender's epoch, it also names the sender's history.
//!
//! The first entry of a history is the `Change::Alone` of the recovery. Its `known` epoch is the *fork point*: the last
//! entry of the previous history that the new one includes. These entries are the only ones that are never deleted.
//!
//! Limit: two recoveries that know nothing of each other choose the same range once in [`HISTORY_STEP_MAX`] times.
//!
//! State: the first entry of each known history. Those that lead to this node's own history are durable.

use crate::cluster::{Change, ClusterState, Entry};
use crate::io::storage_op::DurableState;
use crate::types::config::Config;
use crate::types::id::Epoch;
use alloc::collections::BTreeMap;
use serde::{Deserialize, Serialize};

/// Enough for ten changes a second over 300 years.
pub(crate) const EPOCHS_PER_HISTORY: u64 = 100_000_000_000;
/// Keeps the epochs of the first nine recoveries below 2^53, so that JSON readers and metrics show them exactly.
const HISTORY_STEP_MAX: u64 = 10_000;

/// A history, numbered by its range of epochs. A cluster starts in history 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct History(u64);

impl History {
    pub(crate) fn of(epoch: Epoch, config: &Config) -> Self {
        Self(epoch.0.saturating_sub(config.epochs_from) / EPOCHS_PER_HISTORY)
    }

    /// Returns a later history, for a forced recovery.
    pub(crate) fn successor(self, random: u64) -> Self {
        Self(self.0 + 1 + random % HISTORY_STEP_MAX)
    }

    pub(crate) fn first_epoch(self, config: &Config) -> Epoch {
        Epoch(config.epochs_from + self.0 * EPOCHS_PER_HISTORY)
    }
}

/// The forced recoveries that this node knows of, by the first epoch of the history that each has started.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Recoveries(BTreeMap<Epoch, Entry>);

impl Recoveries {
    pub(crate) fn recover(durable: &DurableState, config: &Config) -> Self {
        let mut recoveries = Self::default();
        durable.entries.iter().for_each(|(epoch, entry)| recoveries.learn(*epoch, entry, config));
        recoveries
    }

    /// Records a log entry if it starts a history.
    pub(crate) fn learn(&mut self, epoch: Epoch, entry: &Entry, config: &Config) {
        let history = History::of(epoch, config);
        let is_first = epoch == history.first_epoch(config) && History::of(entry.known, config) < history;
        if is_first && matches!(entry.change, Change::Alone(_)) {
            self.0.insert(epoch, entry.clone());
        }
    }

    pub(crate) fn contains(&self, epoch: Epoch) -> bool {
        self.0.contains_key(&epoch)
    }

    /// Returns the known recoveries that lead to `epoch`, latest first.
    pub(crate) fn leading_to<'a>(
        &'a self,
        epoch: Epoch,
        config: &'a Config,
    ) -> impl Iterator<Item = (Epoch, &'a Entry)> + 'a {
        let start_of = |epoch: Epoch| {
            let first = History::of(epoch, config).first_epoch(config);
            Some((first, self.0.get(&first)?))
        };
        core::iter::successors(start_of(epoch), move |(_, entry)| start_of(entry.known))
    }

    /// Returns whether all recoveries that lead to `epoch` are known.
    pub(crate) fn is_complete(&self, epoch: Epoch, config: &Config) -> bool {
        let oldest = self.leading_to(epoch, config).last().map_or(epoch, |(_, entry)| entry.known);
        History::of(oldest, config) == History(0)
    }

    /// Returns whether the history of `later` is known to include all entries up to `earlier`, of another history.
    pub(crate) fn includes(&self, later: Epoch, earlier: Epoch, config: &Config) -> bool {
        let is_kept = |(_, entry): (Epoch, &Entry)| {
            History::of(entry.known, config) == History::of(earlier, config) && earlier <= entry.known
        };
        earlier <= ClusterState::BOOTSTRAP_EPOCH || self.leading_to(later, config).any(is_kept)
    }

    /// Returns whether a recovery has given up the entry at `epoch`.
    pub(crate) fn is_given_up(&self, epoch: Epoch, config: &Config) -> bool {
        let history = History::of(epoch, config);
        self.0.values().any(|entry| History::of(entry.known, config) == history && entry.known < epoch)
    }
}

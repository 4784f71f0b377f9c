//! Accounting: every key that a command lists ends as copied, skipped or vanished.
//!
//! Listed keys and outcomes are counted separately, so a key that is dropped in between cannot go unnoticed.

use std::collections::BTreeMap;
use std::iter::Sum;

use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outcome<'a> {
    Copied,
    /// The key exists but was not copied, for this reason.
    Skipped(&'a str),
    /// The key expired, or was deleted or evicted, after it was listed.
    Vanished,
}

/// The state file of an import has these fields. Older files lack those with a default.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Tally {
    #[serde(default)]
    listed: u64,
    copied: u64,
    /// The number of skipped keys for each reason.
    skipped: BTreeMap<String, u64>,
    #[serde(default)]
    vanished: u64,
}

impl Tally {
    /// Counts keys that each need an outcome.
    pub(crate) fn list(&mut self, keys: u64) {
        self.listed += keys;
    }

    pub(crate) fn record(&mut self, outcome: Outcome<'_>, keys: u64) {
        match outcome {
            Outcome::Copied => self.copied += keys,
            Outcome::Skipped(reason) => *self.skipped.entry(reason.to_owned()).or_default() += keys,
            Outcome::Vanished => self.vanished += keys,
        }
    }

    /// Returns whether there are as many outcomes as listed keys.
    pub(crate) fn is_balanced(&self) -> bool {
        let outcomes = [self.copied, self.vanished].into_iter().chain(self.skipped.values().copied());
        outcomes.map(u128::from).sum::<u128>() == u128::from(self.listed)
    }

    /// Must precede any claim that the listed keys are done.
    #[track_caller]
    pub(crate) fn assert_balanced(&self) {
        assert!(self.is_balanced(), "every listed key has exactly one outcome: {self:?}");
    }

    pub(crate) fn listed(&self) -> u64 {
        self.listed
    }

    pub(crate) fn copied(&self) -> u64 {
        self.copied
    }

    pub(crate) fn skipped(&self) -> u64 {
        self.skipped.values().sum()
    }

    pub(crate) fn skipped_by_reason(&self) -> &BTreeMap<String, u64> {
        &self.skipped
    }

    pub(crate) fn vanished(&self) -> u64 {
        self.vanished
    }
}

impl<'a> Sum<&'a Self> for Tally {
    fn sum<I: Iterator<Item = &'a Self>>(parts: I) -> Self {
        let mut sum = Self::default();
        for part in parts {
            sum.list(part.listed);
            sum.record(Outcome::Copied, part.copied);
            sum.record(Outcome::Vanished, part.vanished);
            part.skipped.iter().for_each(|(reason, keys)| sum.record(Outcome::Skipped(reason), *keys));
        }
        sum
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tally_is_balanced_only_with_one_outcome_per_key() {
        let mut tally = Tally::default();
        tally.list(3);
        for outcome in [Outcome::Copied, Outcome::Skipped("a hash"), Outcome::Vanished] {
            assert!(!tally.is_balanced());
            tally.record(outcome, 1);
        }
        assert!(tally.is_balanced());
        tally.record(Outcome::Copied, 1);
        assert!(!tally.is_balanced());
    }

    #[test]
    fn sum_keeps_every_outcome_and_reason() {
        let part = |reason| {
            let mut tally = Tally::default();
            tally.list(6);
            tally.record(Outcome::Copied, 3);
            tally.record(Outcome::Skipped(reason), 2);
            tally.record(Outcome::Vanished, 1);
            tally
        };
        let sum: Tally = [part("a"), part("b"), part("a")].iter().sum();
        assert_eq!((sum.listed(), sum.copied(), sum.skipped(), sum.vanished()), (18, 9, 6, 3));
        assert_eq!(*sum.skipped_by_reason(), BTreeMap::from([("a".to_owned(), 4), ("b".to_owned(), 2)]));
    }
}

//! The active network faults: global rates, and per-link partitions and delays.

use super::fate::Fate;
use crate::rng::Dice;
use quorate_traces::FaultKind;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The faults currently applied to the network. Rates are per million messages.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Impairments {
    /// The loss rate.
    pub(crate) loss: u32,
    /// The duplication rate.
    pub(crate) duplicate: u32,
    /// The replay rate and the maximum replay delay.
    pub(crate) replay: (u32, u64),
    /// The corruption rate.
    pub(crate) corrupt: u32,
    /// The message kinds that are dropped.
    pub(crate) filtered: BTreeSet<u8>,
    /// Bandwidth limits in bytes per second. The lowest applies.
    pub(crate) throttles: Vec<u64>,
    /// Message size limits in bytes. The lowest applies.
    pub(crate) longest: Vec<u64>,
    /// For each link, the number of active partitions and the kind of the latest.
    cuts: Vec<(u8, Option<FaultKind>)>,
    slow: Vec<u64>,
    nodes: u32,
}

impl Impairments {
    /// Creates a fault-free state for `nodes` nodes.
    pub(crate) fn new(nodes: u32) -> Self {
        Self {
            loss: 0,
            duplicate: 0,
            replay: (0, 0),
            corrupt: 0,
            filtered: BTreeSet::new(),
            throttles: Vec::new(),
            longest: Vec::new(),
            cuts: Vec::new(),
            slow: Vec::new(),
            nodes,
        }
    }

    /// Removes all faults.
    pub(crate) fn clear(&mut self) {
        *self = Self::new(self.nodes);
    }

    fn links(&self) -> usize {
        (self.nodes * self.nodes) as usize
    }

    /// Adds a partition that blocks a link.
    pub(crate) fn add_cut(&mut self, link: u32, kind: FaultKind) {
        let links = self.links();
        self.cuts.resize(links, (0, None));
        let cut = &mut self.cuts[link as usize];
        *cut = (cut.0.saturating_add(1), Some(kind));
    }

    /// Removes one partition from a link.
    pub(crate) fn remove_cut(&mut self, link: u32) {
        if let Some((count, _)) = self.cuts.get_mut(link as usize) {
            *count = count.saturating_sub(1);
        }
    }

    /// Returns the kind of fault that blocks a link, if any.
    pub(crate) fn cut(&self, link: u32) -> Option<FaultKind> {
        match self.cuts.get(link as usize) {
            Some(&(count, kind)) if count > 0 => kind,
            Some(_) | None => None,
        }
    }

    /// Adds `by` to a link's latency if `on` is true, and subtracts it otherwise.
    pub(crate) fn slow_down(&mut self, link: u32, by: u64, on: bool) {
        let links = self.links();
        self.slow.resize(links, 0);
        let slow = &mut self.slow[link as usize];
        *slow = if on { slow.saturating_add(by) } else { slow.saturating_sub(by) };
    }

    /// Returns the extra latency of a link.
    pub(crate) fn slowed(&self, link: u32) -> u64 {
        self.slow.get(link as usize).copied().unwrap_or(0)
    }

    /// Applies the rates and filters to one message.
    pub(super) fn touch(&self, fate: &mut Fate, (kind, bytes): (u8, usize), dice: &mut Dice, now: u64) {
        // Always draw four numbers in a fixed order, so that enabling one rate does not affect the others.
        let (lost, repeated, kept, damaged) = (
            dice.chance_or_skip(self.loss),
            dice.chance_or_skip(self.duplicate),
            dice.chance_or_skip(self.replay.0),
            { dice.chance_or_skip(self.corrupt) },
        );
        let extra = dice.word();
        let first = fate.first.unwrap_or(now);
        if repeated {
            fate.second = Some(first + 1 + extra % (first - now).max(1_000));
            fate.because = Some(FaultKind::Duplicate);
        }
        if kept {
            fate.second = Some(first + 1 + extra % self.replay.1.max(1));
            fate.because = Some(FaultKind::Replay);
        }
        if damaged {
            fate.flipped = Some(extra);
            fate.because = Some(FaultKind::Corrupt);
        }
        if lost {
            *fate = Fate { because: Some(FaultKind::Loss), ..Fate::default() };
        }
        if self.filtered.contains(&kind) {
            *fate = Fate { because: Some(FaultKind::Filter), ..Fate::default() };
        }
        if self.longest.iter().any(|&longest| bytes as u64 > longest) {
            *fate = Fate { because: Some(FaultKind::LargeLost), ..Fate::default() };
        }
    }
}

impl Dice {
    /// Returns true with the given probability. Consumes a random number even if the rate is zero.
    fn chance_or_skip(&mut self, per_million: u32) -> bool {
        self.below(1_000_000) < u64::from(per_million)
    }
}

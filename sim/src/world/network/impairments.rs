//! The active network faults: global rates, and per-link partitions and delays.

use super::fate::DeliveryOutcome;
use crate::rng::SplitMix;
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
    pub(crate) size_limits: Vec<u64>,
    /// For each link, the number of active partitions and the kind of the latest.
    partitions: Vec<(u8, Option<FaultKind>)>,
    extra_latencies: Vec<u64>,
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
            size_limits: Vec::new(),
            partitions: Vec::new(),
            extra_latencies: Vec::new(),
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
    pub(crate) fn add_partition(&mut self, link: u32, kind: FaultKind) {
        let links = self.links();
        self.partitions.resize(links, (0, None));
        let entry = &mut self.partitions[link as usize];
        *entry = (entry.0.saturating_add(1), Some(kind));
    }

    /// Removes one partition from a link.
    pub(crate) fn remove_partition(&mut self, link: u32) {
        if let Some((count, _)) = self.partitions.get_mut(link as usize) {
            *count = count.saturating_sub(1);
        }
    }

    /// Returns the kind of fault that blocks a link, if any.
    pub(crate) fn blocking_fault(&self, link: u32) -> Option<FaultKind> {
        match self.partitions.get(link as usize) {
            Some(&(count, kind)) if count > 0 => kind,
            Some(_) | None => None,
        }
    }

    /// Adds `by` to a link's latency if `on` is true, and subtracts it otherwise.
    pub(crate) fn adjust_latency(&mut self, link: u32, by: u64, on: bool) {
        let links = self.links();
        self.extra_latencies.resize(links, 0);
        let slow = &mut self.extra_latencies[link as usize];
        *slow = if on { slow.saturating_add(by) } else { slow.saturating_sub(by) };
    }

    /// Returns the extra latency of a link.
    pub(crate) fn extra_latency(&self, link: u32) -> u64 {
        self.extra_latencies.get(link as usize).copied().unwrap_or(0)
    }

    /// Applies the rates and filters to one message.
    pub(super) fn apply(
        &self,
        delivery: &mut DeliveryOutcome,
        (kind, bytes): (u8, usize),
        rng: &mut SplitMix,
        now: u64,
    ) {
        // Always draw four numbers in a fixed order, so that enabling one rate does not affect the others.
        let (lost, duplicated, replayed, corrupted) = (
            rng.chance_always_drawing(self.loss),
            rng.chance_always_drawing(self.duplicate),
            rng.chance_always_drawing(self.replay.0),
            { rng.chance_always_drawing(self.corrupt) },
        );
        let extra = rng.next_u64();
        let first = delivery.first.unwrap_or(now);
        if duplicated {
            delivery.second = Some(first + 1 + extra % (first - now).max(1_000));
            delivery.cause = Some(FaultKind::Duplicate);
        }
        if replayed {
            delivery.second = Some(first + 1 + extra % self.replay.1.max(1));
            delivery.cause = Some(FaultKind::Replay);
        }
        if corrupted {
            delivery.flipped_bit = Some(extra);
            delivery.cause = Some(FaultKind::Corrupt);
        }
        if lost {
            *delivery = DeliveryOutcome { cause: Some(FaultKind::Loss), ..DeliveryOutcome::default() };
        }
        if self.filtered.contains(&kind) {
            *delivery = DeliveryOutcome { cause: Some(FaultKind::Filter), ..DeliveryOutcome::default() };
        }
        if self.size_limits.iter().any(|&limit| bytes as u64 > limit) {
            *delivery = DeliveryOutcome { cause: Some(FaultKind::LargeLost), ..DeliveryOutcome::default() };
        }
    }
}

impl SplitMix {
    /// Returns true with the given probability. Consumes a random number even if the rate is zero.
    fn chance_always_drawing(&mut self, per_million: u32) -> bool {
        self.below(1_000_000) < u64::from(per_million)
    }
}

//! The steps of wall clocks so far, whose timestamps outlive them.

use super::conditions::{Conditions, Machine, SECOND};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The time for which the last reading of an unreachable peer's clock still counts.
pub(super) const READING_TTL: u64 = 10 * SECOND;

/// What is known about the steps of wall clocks since the start of the run.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct ClockHistory {
    /// The nodes whose clock was further off than a region can vouch for: by how much at most, and when that ended.
    pub(super) far_off: BTreeMap<usize, (u64, Option<u64>)>,
    /// Whether any wall clock has stepped.
    pub(super) has_stepped: bool,
    /// The nodes that have had time to compare clocks with all others since their last suspension.
    confirmed: BTreeSet<usize>,
}

impl ClockHistory {
    /// Records the end, at `at`, of the period that `conditions` describe.
    pub(super) fn on_period_ended(&mut self, at: u64, conditions: &Conditions) {
        let machines = || conditions.machines.iter().enumerate();
        for (node, machine) in machines() {
            let agrees = |(peer, other): (usize, &Machine)| conditions.are_linked(node, peer) && other.clock_step == 0;
            if !machine.was_suspended {
                self.confirmed.remove(&node);
            } else if at >= conditions.since + READING_TTL && machines().all(agrees) {
                self.confirmed.insert(node);
            }
        }
    }

    /// Returns whether a node may still take the correction after a suspension for a step to a wrong time.
    pub(super) fn awaits_confirmation(&self, conditions: &Conditions, node: usize) -> bool {
        conditions.machines[node].was_suspended && !self.confirmed.contains(&node)
    }

    pub(super) fn record(&mut self, conditions: &Conditions) {
        for (node, machine) in conditions.machines.iter().enumerate() {
            let error = machine.clock_step.unsigned_abs();
            self.has_stepped |= error > 0;
            if error > conditions.timeouts.drift_max / 2 {
                let known = self.far_off.entry(node).or_default();
                *known = (known.0.max(error), None);
            } else if let Some((_, ended_at)) = self.far_off.get_mut(&node) {
                ended_at.get_or_insert(conditions.since);
            }
        }
    }

    /// Returns the nodes whose clock is far off, or whose timestamps from such a time may still lie ahead.
    pub(super) fn far_off_at(&self, at: u64) -> impl Iterator<Item = usize> {
        let current = self
            .far_off
            .iter()
            .filter(move |(_, (error, ended_at))| ended_at.is_none_or(|end| at < end + error + READING_TTL));
        current.map(|(node, _)| *node)
    }
}

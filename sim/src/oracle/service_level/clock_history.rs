//! The steps of wall clocks so far, whose timestamps outlive them.

use super::conditions::{Conditions, SECOND};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The time for which the last reading of an unreachable peer's clock still counts.
pub(super) const READING_TTL: u64 = 10 * SECOND;

/// What is known about the steps of wall clocks since the start of the run.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct ClockHistory {
    /// The nodes whose clock was further off than a region can vouch for: by how much at most, and when that ended.
    pub(super) far_off: BTreeMap<usize, (u64, Option<u64>)>,
    /// Whether any wall clock has stepped.
    pub(super) has_stepped: bool,
}

impl ClockHistory {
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

//! The progress of this node's incoming rebuilds and moves, with an estimate of the remaining time.
//!
//! Keys are hashed, so the partitions of a group have similar sizes. The estimate is the number of replicas still to
//! come, divided by the rate at which the latest ones were completed.

use std::collections::VecDeque;
use std::time::Duration;

use quorate_core::cluster::ClusterState;
use quorate_core::types::id::NodeId;
use quorate_core::types::time::Instant;

use crate::observe::metrics::RebuildStatus;

/// The number of completions, and of seconds, that the rates are averaged over.
const SAMPLES_MAX: usize = 16;

#[derive(Debug, Default)]
pub(super) struct RebuildProgress {
    /// The number of replicas to come, whenever it has fallen.
    completions: VecDeque<(Instant, usize)>,
    /// The total of received bytes, each second.
    bytes: VecDeque<(Instant, u64)>,
}

impl RebuildProgress {
    /// Takes one sample per second. Returns `None` if no replica is to come.
    pub(super) fn update(&mut self, now: Instant, replicas_left: usize, received_bytes: u64) -> Option<RebuildStatus> {
        if replicas_left == 0 {
            *self = Self::default();
            return None;
        }
        self.completions.retain(|(_, left)| *left >= replicas_left);
        if self.completions.back().is_none_or(|(_, left)| *left > replicas_left) {
            push(&mut self.completions, (now, replicas_left));
        }
        push(&mut self.bytes, (now, received_bytes));
        let ((since, left_before), (bytes_since, bytes_before)) = (self.completions[0], self.bytes[0]);
        let micros_left =
            (now.since(since).as_micros() * replicas_left as u64).checked_div((left_before - replicas_left) as u64);
        let rate = ((received_bytes - bytes_before) * 1_000).checked_div(now.since(bytes_since).as_micros() / 1_000);
        Some(RebuildStatus {
            replicas_left,
            bytes_per_second: rate.unwrap_or(0),
            time_left: micros_left.map(Duration::from_micros),
        })
    }
}

fn push<T>(samples: &mut VecDeque<T>, sample: T) {
    if samples.len() == SAMPLES_MAX {
        samples.pop_front();
    }
    samples.push_back(sample);
}

/// Returns the replicas that a member is receiving. While some are moves, more follow until it has its share by weight.
pub(super) fn replicas_to_come(state: &ClusterState, me: NodeId) -> usize {
    let (mut total, mut complete, mut incoming, mut is_moving) = (0, 0, 0, false);
    for replicas in state.all_partitions().map(|(group, partition)| state.replicas(group, partition)) {
        total += replicas.old_replicas().count();
        incoming += usize::from(replicas.needs_rebuild(me));
        complete += usize::from(replicas.replica_on(me).is_some() && !replicas.needs_rebuild(me));
        is_moving |= replicas.move_targets().any(|slot| slot.node == me);
    }
    let staying = state.members().filter(|member| !state.is_leaving(member.id));
    let weights: usize = staying.map(|member| usize::from(state.weight(member.id))).sum();
    let share = (total * usize::from(state.weight(me))).checked_div(weights).filter(|_| is_moving).unwrap_or(0);
    incoming.max(share.min(state.all_partitions().count()).saturating_sub(complete))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn estimate_follows_completions_and_restarts_with_new_work() {
        let mut progress = RebuildProgress::default();
        let mut sample = |second: u64, left| {
            let now = Instant::ZERO + quorate_core::types::time::Duration::from_secs(second);
            let status = progress.update(now, left, second * 500)?;
            Some((status.bytes_per_second, status.time_left.map(|time| time.as_secs())))
        };
        assert_eq!(sample(1, 100), Some((0, None)));
        assert_eq!(sample(2, 100), Some((500, None)));
        assert_eq!(sample(3, 80), Some((500, Some(8))));
        assert_eq!(sample(5, 80), Some((500, Some(16))), "a stall raises the estimate");
        assert_eq!(sample(6, 200), Some((500, None)));
        assert_eq!(sample(7, 0), None);
    }
}

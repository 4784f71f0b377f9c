//! The pace of background transfers between regions, within one stable period: they keep the queue of a thin link short,
//! send no data twice, and do not idle between replicas or partitions.

use super::SentMessage;
use super::conditions::{Conditions, SECOND};
use crate::oracle::property::{CheckResult, Guarantee, fail_check, node_id_at};
use quorate_node::io::message::{Body, HintMessage, RepairMessage, Route, StreamMessage};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The longest time for which a message may wait for its link.
const QUEUE_TIME_MAX: u64 = 3 * SECOND / 2;
/// The bytes of batches that the keys, versions and frames of a run may add to its values.
const STREAM_OVERHEAD_BYTES: u64 = 128 << 10;
/// The round trips that a comparison may take for its two passes over the leaves, beyond two request timeouts.
const COMPARISON_ROUND_TRIPS: u64 = 4;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Transfers {
    /// The bytes of the batches that were sent to each node.
    streamed: BTreeMap<usize, u64>,
    /// The time at which each node began its last comparison with a peer.
    comparisons: BTreeMap<(usize, usize), u64>,
    /// The state of the hint replays from each node to each other region.
    replays: BTreeMap<(usize, usize), Replay>,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
enum Replay {
    /// Records are being sent for several replicas at once.
    FanningOut {
        target: usize,
    },
    Ended {
        at: u64,
        target: usize,
    },
}

impl Transfers {
    /// Checks a message of a run without large values, whose clients have written `written` bytes.
    pub(super) fn check(
        &mut self,
        at: u64,
        conditions: &Conditions,
        sent: SentMessage<'_>,
        written: u64,
    ) -> CheckResult {
        let SentMessage { from, to, body, bytes, latency } = sent;
        let region = conditions.region(to);
        if region == conditions.region(from) || !conditions.is_healthy(from) || !conditions.is_healthy(to) {
            return Ok(());
        }
        let fail = |problem: String| {
            fail_check(Guarantee::TransferPace, format!("{} to {}: {problem}", node_id_at(from), node_id_at(to)))
        };
        match body {
            Body::Stream(StreamMessage::Batch(..)) => {
                let streamed = self.streamed.entry(to).or_default();
                *streamed += bytes;
                if *streamed > written * 3 / 2 + STREAM_OVERHEAD_BYTES {
                    return fail(format!("{streamed} bytes have been streamed, but only {written} were written"));
                }
            }
            Body::Repair(RepairMessage::Compare { .. }) => drop(self.comparisons.insert((from, to), at)),
            Body::Repair(RepairMessage::Ask { .. }) => {
                let elapsed = self.comparisons.get(&(from, to)).map_or(0, |began| at - began);
                if elapsed > 2 * conditions.timeouts.request + COMPARISON_ROUND_TRIPS * conditions.round_trip {
                    return fail(format!("anti-entropy still compares leaves after {elapsed} µs"));
                }
            }
            Body::Hint(message) => self.on_replay_message(at, (from, region), to, message),
            _ => {}
        }
        if latency > conditions.round_trip / 2 + QUEUE_TIME_MAX {
            return fail(format!("the queue of the link delays a message by {latency} µs"));
        }
        Ok(())
    }

    fn on_replay_message(&mut self, at: u64, replay: (usize, usize), to: usize, message: &HintMessage) {
        match (message, self.replays.get(&replay)) {
            (HintMessage::Bring { route: Route::HandOn(_), .. }, _) => {
                drop(self.replays.insert(replay, Replay::FanningOut { target: to }))
            }
            (HintMessage::Done, Some(&Replay::FanningOut { target })) if target == to => {
                self.replays.insert(replay, Replay::Ended { at, target });
            }
            (HintMessage::Offer, _) => drop(self.replays.remove(&replay)),
            _ => {}
        }
    }

    /// Checks that the replicas that have waited for a replay to their region get their turn as soon as it has ended.
    pub(super) fn check_waiting_replicas(
        &mut self,
        at: u64,
        conditions: &Conditions,
        hints: &[(usize, usize)],
    ) -> CheckResult {
        let is_due = |_: &(usize, usize), replay: &mut Replay| matches!(*replay, Replay::Ended { at: ended, .. } if at > ended + 2 * conditions.timeouts.resend);
        for ((holder, region), replay) in self.replays.extract_if(.., is_due) {
            let (Replay::Ended { target, .. } | Replay::FanningOut { target }) = replay;
            let mut waiting = hints.iter().filter(|&&(from, to)| from == holder && conditions.region(to) == region);
            let is_ready = |&(_, to): &(usize, usize)| {
                to != target && conditions.are_linked(holder, to) && conditions.is_healthy(to)
            };
            if waiting.clone().all(is_ready)
                && let Some(&(_, other)) = waiting.next()
            {
                let [holder, target, other] = [holder, target, other].map(node_id_at);
                let message = format!("{holder} has ended its replay to {target}, and leaves {other} waiting");
                return fail_check(Guarantee::TransferPace, message);
            }
        }
        Ok(())
    }
}

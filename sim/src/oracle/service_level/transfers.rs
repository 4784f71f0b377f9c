//! The pace of background transfers between regions, within one stable period: they keep the queue of a thin link short,
//! send no data twice, and do not idle between replicas or partitions.

use super::SentMessage;
use super::conditions::{Conditions, SECOND, index};
use crate::oracle::property::{CheckResult, Property, fail_check, node_id_at};
use quorate_core::io::message::{Body, HintMessage, RepairMessage, Route, StreamMessage};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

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
    /// The last hint replay from each node to each other region, if it serves several replicas and is the only one.
    replays: BTreeMap<(usize, usize), Replay>,
    /// The holder and the target of each replay that has been offered and has not ended.
    offered: BTreeSet<(usize, usize)>,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct Replay {
    target: usize,
    /// A replica to which the target passes records on.
    waiting: usize,
    ended_at: Option<u64>,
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
            fail_check(Property::TransferPace, format!("{} to {}: {problem}", node_id_at(from), node_id_at(to)))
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
        let (holder, _) = replay;
        match message {
            HintMessage::Offer => {
                self.offered.insert((holder, to));
                self.replays.remove(&replay);
            }
            HintMessage::Bring { route: Route::HandOn(others), .. } if self.offered.contains(&(holder, to)) => {
                let waiting =
                    others.iter().map(|&other| index(other)).find(|&other| !self.offered.contains(&(holder, other)));
                self.replays.extend(waiting.map(|waiting| (replay, Replay { target: to, waiting, ended_at: None })));
            }
            HintMessage::Done => {
                self.offered.remove(&(holder, to));
                if let Some(replay) = self.replays.get_mut(&replay).filter(|replay| replay.target == to) {
                    replay.ended_at = Some(at);
                }
            }
            _ => {}
        }
    }

    /// Checks that a replica that has waited for a replay to its region gets its turn soon after that has ended.
    pub(super) fn check_waiting_replicas(
        &mut self,
        at: u64,
        conditions: &Conditions,
        hints: &[(usize, usize)],
    ) -> CheckResult {
        let is_due =
            |(_, it): &(_, Replay)| it.ended_at.is_some_and(|ended| at > ended + 2 * conditions.timeouts.resend);
        let due: BTreeMap<_, _>;
        (due, self.replays) = std::mem::take(&mut self.replays).into_iter().partition(is_due);
        // Other faults leave backlogs that wait for a rebuild or a comparison.
        let is_plain = conditions.were_slow.is_empty()
            && conditions.were_full.is_empty()
            && conditions.machines.iter().all(|machine| machine.process == Some(0))
            && conditions.cut_links(&(0..conditions.machines.len()).collect::<Vec<_>>()) == 0;
        // A replay that began before its target was known to be back sends no offer, and has to time out.
        let unblocked_at = conditions.since + SECOND + conditions.timeouts.request + 2 * conditions.round_trip;
        for ((holder, region), Replay { target, waiting, ended_at }) in due {
            let is_busy = self.offered.iter().any(|&(from, to)| from == holder && conditions.region(to) == region);
            if is_plain && !is_busy && ended_at >= Some(unblocked_at) && hints.contains(&(holder, waiting)) {
                let [holder, target, waiting] = [holder, target, waiting].map(node_id_at);
                let message = format!("{holder} has ended its replay to {target}, and leaves {waiting} waiting");
                return fail_check(Property::TransferPace, message);
            }
        }
        Ok(())
    }
}

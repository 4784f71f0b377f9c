//! Inserts failed compare-and-sets, which only imply what the value was *not*, into a witness order.
//!
//! The zones algorithm cannot express a constraint such as "the value was not 3". But a witness order of the other
//! operations can often accommodate it: each such operation needs one position within its interval where the value
//! differs. In invocation order, each is placed at its earliest position, which leaves the most freedom for the later
//! ones. If one has no position in this order, it may still have one in another, so failure is inconclusive and not a
//! violation.

use crate::history::{History, OperationId, Time};
use crate::model::rules::{Role, Rules, interval, role};

/// Returns `order` with all the failed compare-and-sets inserted, or `None` if one of them has no valid position in it.
pub(crate) fn insert(
    history: &History,
    order: &[OperationId],
    failed_swaps: &[OperationId],
    rules: &Rules,
) -> Option<Vec<OperationId>> {
    // Gap g is the position before `order[g]`. An operation may go into gap g if no operation at or after g ended
    // before it started, and none before g started after it ended.
    let mut by_end: Vec<(Time, usize)> =
        order.iter().enumerate().map(|(at, id)| (interval(history, *id).1, at)).collect();
    by_end.sort_unstable();
    let mut start_max = Vec::with_capacity(order.len());
    let mut latest = Time::MIN;
    let mut values = vec![&rules.init];
    for id in order {
        latest = latest.max(interval(history, *id).0);
        start_max.push(latest);
        values.push(match role(history, *id, rules) {
            Role::Write(value) | Role::Swap(_, value) | Role::Observe(value) => value,
            Role::Nothing | Role::Differ(_) => values[values.len() - 1],
        });
    }
    let mut pending = failed_swaps.to_vec();
    pending.sort_unstable_by_key(|id| interval(history, *id).0);
    let (mut ended, mut first_gap) = (0, 0);
    // Track the inserted operations by end time, so that none is placed before one that ended before it started.
    let mut placed: Vec<(Time, usize, OperationId)> = Vec::new();
    let mut placed_by_end = std::collections::BinaryHeap::new();
    for id in pending {
        let (start, end) = interval(history, id);
        while ended < by_end.len() && by_end[ended].0 < start {
            first_gap = first_gap.max(by_end[ended].1 + 1);
            ended += 1;
        }
        while let Some(std::cmp::Reverse((end, gap))) = placed_by_end.peek()
            && *end < start
        {
            first_gap = first_gap.max(*gap);
            placed_by_end.pop();
        }
        let last_gap = start_max.partition_point(|latest| *latest <= end);
        let Role::Differ(other) = role(history, id, rules) else { continue };
        let gap = (first_gap..=last_gap).find(|gap| values[*gap] != other)?;
        placed.push((start, gap, id));
        placed_by_end.push(std::cmp::Reverse((end, gap)));
    }
    placed.sort_unstable_by_key(|(start, gap, _)| (*gap, *start));
    let mut merged = Vec::with_capacity(order.len() + placed.len());
    let mut next = placed.into_iter().peekable();
    for gap in 0..=order.len() {
        while let Some((_, _, id)) = next.next_if(|(_, at, _)| *at == gap) {
            merged.push(id);
        }
        merged.extend(order.get(gap));
    }
    Some(merged)
}

//! The zones algorithm: a near-linear linearizability check for a register key whose reads are attributed to writes.
//!
//! The operations of a read group (a write and its observers) must be contiguous in any valid order. A compare-and-set
//! that observed `a` and wrote `b` forces group `b` to follow group `a` directly, so a chain of them forms one block.
//! The order within a block is fixed: the write, its reads, the swap, its reads, and so on. Block `A` must precede
//! block `B` if some operation of `A` ends before some operation of `B` starts, that is, if `f(A) < s(B)`, where `f` is
//! a block's earliest end and `s` its latest start. The key is linearizable if and only if no block's internal order
//! contradicts real time and this relation is acyclic. Every cycle contains a cycle of length two, so checking pairs is
//! enough: forward zones (`f < s`) must not overlap, and no backward zone (`s <= f`) may lie strictly inside a forward
//! zone.
//!
//! The cost is one sort. Writes with an unknown outcome have no end time and add no cost. Both verdicts come with a
//! certificate: a witness order, or a few operations that cannot be ordered.
//!
//! See Gibbons and Korach, *Testing shared memories* (SIAM J. Comput. 1997), section 4. The extension to
//! compare-and-set chains is specific to this project.

use crate::history::value::FastSet;
use crate::history::{History, OperationId, Outcome, Time};
use crate::model::read_groups::{INITIAL, NONE, ReadGroup, ReadGroups};
use crate::model::rules::interval;
use crate::report::{Anomaly, Conflict};

/// The start or end time of an operation, with the operation's ID.
#[derive(Clone, Copy, Debug)]
struct TimePoint {
    at: Time,
    operation: OperationId,
}

const BEFORE_ALL: TimePoint = TimePoint { at: Time::MIN, operation: NONE };

/// The earliest end and the latest start among the observers of one group.
#[derive(Clone, Copy, Debug)]
struct ObserverBounds {
    min_end: TimePoint,
    max_start: TimePoint,
}

/// The zone of one block: the span between its earliest end and its latest start.
#[derive(Clone, Copy, Debug)]
struct Zone {
    /// The earliest end.
    f: TimePoint,
    /// The latest start.
    s: TimePoint,
    root: u32,
}

impl Zone {
    fn is_forward(&self) -> bool {
        self.f.at < self.s.at
    }
}

/// An operation that may serve as evidence of its block's position. The initial value has no operation and precedes
/// everything.
#[derive(Clone, Copy, Debug)]
struct Evidence {
    id: OperationId,
    start: Time,
    end: Time,
}

/// The blocks of one key.
struct Blocks<'a> {
    history: &'a History,
    ids: &'a [OperationId],
    groups: &'a ReadGroups,
    reads: Vec<ObserverBounds>,
    /// For each group, the group that a compare-and-set forces to follow it, or `NONE`.
    next: Vec<u32>,
}

/// Checks one key. On success, returns a witness order of the live operations if `witness` is set, otherwise an empty
/// list.
pub(crate) fn check(
    history: &History,
    ids: &[OperationId],
    groups: &ReadGroups,
    witness: bool,
) -> Result<Vec<OperationId>, Conflict> {
    let blocks = Blocks::new(history, ids, groups)?;
    let (mut forward, backward) = blocks.zones()?;
    sort_by_end(&mut forward);
    for pair in forward.windows(2) {
        if pair[1].f.at < pair[0].s.at {
            return Err(blocks.overlap_conflict(&pair[0], &pair[1]));
        }
    }
    // A backward zone is positioned at its latest start, or at the end of the forward zone that contains that time.
    let mut backward_at = Vec::with_capacity(backward.len());
    for zone in &backward {
        let enclosing = forward[..forward.partition_point(|other| other.f.at < zone.s.at)].last();
        match enclosing {
            Some(other) if zone.f.at < other.s.at => return Err(blocks.overlap_conflict(other, zone)),
            Some(other) => backward_at.push(zone.s.at.max(other.s.at)),
            None => backward_at.push(zone.s.at),
        }
    }
    if !witness {
        return Ok(Vec::new());
    }
    let mut order: Vec<(Time, bool, u32)> = Vec::with_capacity(forward.len() + backward.len());
    order.extend(forward.iter().map(|zone| (zone.f.at, true, zone.root)));
    order.extend(backward.iter().zip(backward_at).map(|(zone, at)| (at, false, zone.root)));
    drop(forward);
    order.sort_unstable();
    Ok(blocks.witness(order.into_iter().map(|(_, _, root)| root)))
}

/// Sorts zones by earliest end. A history is mostly in return order, so the zones are nearly sorted: use insertion
/// sort, and fall back to a full sort if it takes too many steps.
fn sort_by_end(zones: &mut [Zone]) {
    const STEPS_PER_ZONE_MAX: usize = 8;
    let mut steps_left = zones.len() * STEPS_PER_ZONE_MAX;
    for at in 1..zones.len() {
        let end = zones[at].f.at;
        let later = zones[..at].iter().rev().take_while(|other| other.f.at > end).count();
        if later > steps_left {
            return zones.sort_unstable_by_key(|zone| zone.f.at);
        }
        steps_left -= later;
        zones[at - later..=at].rotate_right(1);
    }
}

impl<'a> Blocks<'a> {
    fn new(history: &'a History, ids: &'a [OperationId], groups: &'a ReadGroups) -> Result<Self, Conflict> {
        let none = ObserverBounds { min_end: TimePoint { at: Time::MAX, operation: NONE }, max_start: BEFORE_ALL };
        let (reads, next) = (vec![none; groups.all.len()], vec![NONE; groups.all.len()]);
        let mut blocks = Blocks { history, ids, groups, reads, next };
        for (id, group) in ids.iter().zip(&groups.group_of) {
            if *group == NONE || groups.all[*group as usize].writer == *id {
                continue;
            }
            let (start, end) = interval(history, *id);
            let reads = &mut blocks.reads[*group as usize];
            if reads.min_end.operation == NONE || end < reads.min_end.at {
                reads.min_end = TimePoint { at: end, operation: *id };
            }
            if start > reads.max_start.at {
                reads.max_start = TimePoint { at: start, operation: *id };
            }
        }
        let mut twice = None;
        for (number, group) in groups.all.iter().enumerate().filter(|(_, group)| group.live) {
            if group.source != NONE {
                let other = std::mem::replace(&mut blocks.next[group.source as usize], number as u32);
                twice = twice.or((other != NONE).then_some((other, number as u32)));
            }
        }
        if let Some(swaps) = twice {
            return Err(blocks.swapped_twice_conflict(swaps));
        }
        Ok(blocks)
    }

    fn swapped_twice_conflict(&self, (one, other): (u32, u32)) -> Conflict {
        let swap = &self.groups.all[other as usize];
        let mut operations = vec![self.groups.all[one as usize].writer, swap.writer];
        // Add the operations that both swaps depend on: the write, or the chain of swaps back to it.
        let mut group = swap.source;
        while group != NONE && self.groups.all[group as usize].writer != NONE {
            let ReadGroup { writer, source, .. } = self.groups.all[group as usize];
            if operations.contains(&writer) {
                break;
            }
            operations.push(writer);
            group = source;
        }
        self.add_observers(&mut operations);
        Conflict { anomaly: Anomaly::SwappedTwice, operations }
    }

    /// Returns the forward zones and the backward zones, or the conflict within a block.
    fn zones(&self) -> Result<(Vec<Zone>, Vec<Zone>), Conflict> {
        let (mut forward, mut backward) = (Vec::new(), Vec::new());
        let mut visited = 0usize;
        for (root, group) in self.groups.all.iter().enumerate() {
            if !group.live || group.source != NONE {
                continue;
            }
            let zone = self.zone(root as u32, &mut visited)?;
            if zone.is_forward() { forward.push(zone) } else { backward.push(zone) }
        }
        let live = self.groups.all.iter().filter(|group| group.live).count();
        assert!(visited <= live, "each read group belongs to exactly one block");
        if visited < live { Err(self.cycle_conflict()) } else { Ok((forward, backward)) }
    }

    /// Computes the zone of one block level by level, checking that no operation ends before an operation of an earlier
    /// level starts.
    fn zone(&self, root: u32, visited: &mut usize) -> Result<Zone, Conflict> {
        let mut zone = Zone { f: TimePoint { at: Time::MAX, operation: NONE }, s: BEFORE_ALL, root };
        let mut group = root;
        while group != NONE {
            *visited += 1;
            let writer = self.groups.all[group as usize].writer;
            if writer == NONE {
                zone.f = BEFORE_ALL;
            } else {
                let (start, end) = interval(self.history, writer);
                self.add_level(
                    &mut zone,
                    TimePoint { at: end, operation: writer },
                    TimePoint { at: start, operation: writer },
                )?;
            }
            let ObserverBounds { min_end: ends, max_start: starts } = self.reads[group as usize];
            if ends.operation != NONE {
                self.add_level(&mut zone, ends, starts)?;
            }
            group = self.next[group as usize];
        }
        Ok(zone)
    }

    fn add_level(&self, zone: &mut Zone, ends: TimePoint, starts: TimePoint) -> Result<(), Conflict> {
        if ends.at < zone.s.at {
            return Err(self.torn_conflict(zone.root, zone.s.operation, ends.operation));
        }
        if ends.at < zone.f.at || zone.f.operation == NONE && zone.root != INITIAL {
            zone.f = ends;
        }
        if starts.at > zone.s.at {
            zone.s = starts;
        }
        Ok(())
    }

    /// Builds the conflict in which an operation of a later level (`later`) ended before one of an earlier level
    /// (`earlier`) started.
    fn torn_conflict(&self, root: u32, earlier: OperationId, later: OperationId) -> Conflict {
        let mut operations = vec![later, earlier];
        self.add_writers(root, &[later, earlier], &mut operations);
        Conflict { anomaly: Anomaly::Torn, operations }
    }

    /// Builds the conflict for a cycle of compare-and-sets that depend only on each other.
    fn cycle_conflict(&self) -> Conflict {
        let mut seen = vec![false; self.groups.all.len()];
        for (number, group) in self.groups.all.iter().enumerate() {
            if group.source == NONE {
                let mut current = number as u32;
                while current != NONE && group.live {
                    seen[current as usize] = true;
                    current = self.next[current as usize];
                }
            }
        }
        let first = self.groups.all.iter().zip(&seen).position(|(group, seen)| group.live && !seen);
        let first = first.expect("some live read group was not visited") as u32;
        let mut operations = Vec::new();
        let mut current = first;
        loop {
            operations.push(self.groups.all[current as usize].writer);
            current = self.groups.all[current as usize].source;
            if current == first {
                self.add_observers(&mut operations);
                return Conflict { anomaly: Anomaly::SwapCycle, operations };
            }
        }
    }

    /// Builds the smallest conflict that shows that two blocks must each precede the other.
    fn overlap_conflict(&self, a: &Zone, b: &Zone) -> Conflict {
        // From each block, choose one operation that ended early and one that started late. The write is part of the
        // explanation anyway, and one operation may serve as both.
        let (of_a, of_b) = (self.evidence(a), self.evidence(b));
        let pairs =
            |of: [Evidence; 3]| of.into_iter().flat_map(move |early| of.into_iter().map(move |late| (early, late)));
        let candidates = pairs(of_a).flat_map(|(a_early, a_late)| {
            let fits = move |(b_early, b_late): &(Evidence, Evidence)| {
                a_early.end < b_late.start && b_early.end < a_late.start
            };
            pairs(of_b).filter(fits).map(move |(b_early, b_late)| [a_early.id, b_late.id, b_early.id, a_late.id])
        });
        let writers = [of_a[0].id, of_b[0].id];
        let extra = |ids: &[OperationId; 4]| {
            let mut extra: Vec<OperationId> =
                ids.iter().copied().filter(|id| *id != NONE && !writers.contains(id)).collect();
            extra.sort_unstable();
            extra.dedup();
            extra.len()
        };
        let ids = candidates.min_by_key(extra).expect("f(A) < s(B) and f(B) < s(A)");
        let [a_early, b_late, b_early, a_late] = ids;
        let mut operations = Vec::new();
        operations.extend(ids.into_iter().filter(|id| *id != NONE));
        self.add_writers(a.root, &[a_early, a_late], &mut operations);
        self.add_writers(b.root, &[b_early, b_late], &mut operations);
        self.add_observers(&mut operations);
        Conflict { anomaly: Anomaly::Overlap, operations }
    }

    /// Returns a block's first write, the operation that ended first, and the operation that started last.
    fn evidence(&self, zone: &Zone) -> [Evidence; 3] {
        [self.groups.all[zone.root as usize].writer, zone.f.operation, zone.s.operation].map(|id| {
            let (start, end) = if id == NONE { (Time::MIN, Time::MIN) } else { interval(self.history, id) };
            Evidence { id, start, end }
        })
    }

    /// For each writer with an unknown outcome, adds an observer that proves that it took effect.
    fn add_observers(&self, operations: &mut Vec<OperationId>) {
        let unknown = |id: &OperationId| self.history.operation(*id).outcome == Outcome::Unknown;
        let writers: Vec<OperationId> = operations.iter().copied().filter(unknown).collect();
        for writer in writers {
            let group = self.find_group(writer);
            if !self.is_observed_by(group, operations) {
                operations.extend(self.path_to_observer(group));
            }
        }
        dedup_in_order(operations);
    }

    /// Returns whether one of `operations` with a known outcome depends on this group.
    fn is_observed_by(&self, mut group: u32, operations: &[OperationId]) -> bool {
        let has_known_outcome = |id: &&OperationId| self.history.operation(**id).outcome != Outcome::Unknown;
        let observed_groups: FastSet<u32> =
            operations.iter().filter(has_known_outcome).map(|id| self.find_group(*id)).collect();
        let mut visited = FastSet::default();
        while group != NONE && visited.insert(group) {
            if observed_groups.contains(&group) {
                return true;
            }
            group = self.next[group as usize];
        }
        false
    }

    /// Returns a path to the nearest operation with a known outcome that observed this group: the intermediate swaps,
    /// then that operation.
    ///
    /// Two swaps may depend on the same group here, so `next` is not enough and all live groups are scanned.
    fn path_to_observer(&self, from: u32) -> Vec<OperationId> {
        let mut reached = FastSet::from_iter([from]);
        let mut queue = std::collections::VecDeque::from([(from, Vec::new())]);
        while let Some((group, path)) = queue.pop_front() {
            let observer = self.reads[group as usize].min_end.operation;
            if observer != NONE {
                return [path, vec![observer]].concat();
            }
            for (number, swap) in self.groups.all.iter().enumerate() {
                if swap.live && swap.source == group && reached.insert(number as u32) {
                    let path = [path.clone(), vec![swap.writer]].concat();
                    if self.history.operation(swap.writer).outcome == Outcome::Ok {
                        return path;
                    }
                    queue.push_back((number as u32, path));
                }
            }
        }
        unreachable!("a write with an unknown outcome is live only if it was observed")
    }

    /// Adds the writers that the given operations of one block depend on: the root, and the swaps up to their levels.
    fn add_writers(&self, root: u32, of: &[OperationId], operations: &mut Vec<OperationId>) {
        let mut wanted: Vec<u32> = of.iter().filter(|id| **id != NONE).map(|id| self.find_group(*id)).collect();
        let mut group = root;
        while group != NONE && !wanted.is_empty() {
            let writer = self.groups.all[group as usize].writer;
            if writer != NONE {
                operations.push(writer);
            }
            wanted.retain(|other| *other != group);
            group = self.next[group as usize];
        }
        dedup_in_order(operations);
    }

    /// Returns the group of an operation. This is a linear scan, used only to explain a violation.
    fn find_group(&self, id: OperationId) -> u32 {
        let at = self.ids.iter().position(|other| *other == id).expect("the operation belongs to this key");
        self.groups.group_of[at]
    }

    fn witness(&self, roots: impl Iterator<Item = u32>) -> Vec<OperationId> {
        // Counting sort by group rank. Within a group the writer comes first, then the observers by start time.
        let mut rank_of = vec![NONE; self.groups.all.len()];
        let mut rank = 0;
        for root in roots {
            let mut group = root;
            while group != NONE {
                rank_of[group as usize] = rank;
                rank += 1;
                group = self.next[group as usize];
            }
        }
        let mut begins = vec![0u32; rank as usize + 1];
        for group in self.groups.group_of.iter().filter(|group| **group != NONE) {
            begins[rank_of[*group as usize] as usize + 1] += 1;
        }
        for at in 1..begins.len() {
            begins[at] += begins[at - 1];
        }
        let mut order = vec![NONE; *begins.last().expect("the initial block always exists") as usize];
        let mut next = begins.clone();
        for (id, group) in self.ids.iter().zip(&self.groups.group_of).filter(|(_, group)| **group != NONE) {
            let at = &mut next[rank_of[*group as usize] as usize];
            order[*at as usize] = *id;
            *at += 1;
        }
        for (group, rank) in rank_of.iter().enumerate().filter(|(_, rank)| **rank != NONE) {
            let writer = self.groups.all[group].writer;
            let members = &mut order[begins[*rank as usize] as usize..begins[*rank as usize + 1] as usize];
            members.sort_unstable_by_key(|id| (*id != writer, self.history.operation(*id).invoke));
        }
        order
    }
}

fn dedup_in_order(operations: &mut Vec<OperationId>) {
    let mut seen = FastSet::default();
    operations.retain(|id| seen.insert(*id));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sort_by_end_handles_any_input_order() {
        const ZONES: i64 = 60;
        let end = |case, at: i64| match case {
            "in place" => at,
            "neighbours exchanged" => at ^ 1,
            "far from their places" => at * 37 % ZONES,
            "turned around" => ZONES - at,
            _ => (ZONES - at) / 3,
        };
        for case in ["in place", "neighbours exchanged", "far from their places", "turned around", "equal ends"] {
            let time_point = |at| TimePoint { at, operation: NONE };
            let zone = |at| Zone { f: time_point(end(case, at)), s: BEFORE_ALL, root: at as u32 };
            let mut zones: Vec<Zone> = (0..ZONES).map(zone).collect();
            sort_by_end(&mut zones);
            assert!(zones.is_sorted_by_key(|zone| zone.f.at), "{case}: {zones:?}");
            let mut roots: Vec<u32> = zones.iter().map(|zone| zone.root).collect();
            roots.sort_unstable();
            assert!(roots.into_iter().eq(0..ZONES as u32), "{case}: the sort must keep every zone");
        }
    }
}

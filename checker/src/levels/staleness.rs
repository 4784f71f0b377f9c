//! Read staleness, measured in time and in versions.
//!
//! A read that returns write `w` is stale by time `t` if some write that began after `w` completed had itself completed
//! `t` before the read began; `t` is the largest such value. It is stale by `k` versions if `k` writes lie entirely
//! between `w` and the read. Both are lower bounds, because concurrent writes do not count.
//!
//! Delta-atomicity is the smallest `D` for which a key would be linearizable if every read had begun `D` earlier. It is
//! found by binary search with the zone test.
//!
//! See Golab, Li and Shah, *Analyzing consistency properties for fun and profit* (PODC 2011).

use std::fmt::Write;

use rayon::prelude::*;

use crate::history::{History, KeyId, Kind, NEVER, OperationId, TIME_MIN, Time};
use crate::linearizable::register;
use crate::model::read_groups::{NONE, ReadGroups};
use crate::model::rules::Rules;
use crate::options::Options;
use crate::percentile::{Rank, percentile};

/// Staleness statistics for the reads of a history.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Staleness {
    /// The number of reads measured.
    pub reads: u64,
    /// The number of reads not measured, because reads of their key do not identify their writes.
    pub unmeasured: u64,
    /// The staleness of each stale read in time, ascending. Fresh reads are omitted.
    pub times: Vec<Time>,
    /// The staleness of each stale read in versions, ascending. Fresh reads are omitted.
    pub versions: Vec<u32>,
    /// The smallest `D` for which every measured key would be linearizable, if there is one.
    pub delta: Option<Time>,
}

impl Staleness {
    /// Returns the fraction of reads that were stale by more than time `t`, in parts per million.
    pub fn ppm_older_than(&self, t: Time) -> u64 {
        let older = self.times.len() - self.times.partition_point(|time| *time <= t);
        older as u64 * 1_000_000 / self.reads.max(1)
    }

    /// Returns the fraction of reads that were stale by more than `k` versions, in parts per million.
    pub fn ppm_behind(&self, k: u32) -> u64 {
        let behind = self.versions.len() - self.versions.partition_point(|versions| *versions <= k);
        behind as u64 * 1_000_000 / self.reads.max(1)
    }

    pub(crate) fn text(&self, history: &History) -> String {
        let mut text = String::new();
        let share = |ppm: u64| format!("{}.{:04}%", ppm / 10_000, ppm % 10_000);
        let at = |percent: usize| percentile(&self.times, percent, Rank::Above);
        let _ = writeln!(text, "staleness of {} reads ({} not measured)", self.reads, self.unmeasured);
        if self.reads == 0 {
            return text;
        }
        let _ = writeln!(text, "  stale reads       {}", share(self.ppm_behind(0)));
        if let (Some(median), Some(p99), Some(most)) = (at(50), at(99), self.times.last()) {
            let (median, p99, most) =
                (history.show_duration(median), history.show_duration(p99), history.show_duration(*most));
            let _ = writeln!(text, "  stale by          median {median}, p99 {p99}, max {most}");
            let more = [0, 1, 2, 5, 10].map(|k| format!("P(> {k} versions) {}", share(self.ppm_behind(k))));
            let _ = writeln!(text, "  {}", more.join("  "));
        }
        let delta = match self.delta {
            Some(delta) => {
                let keys = if self.unmeasured > 0 { "every measured key" } else { "every key" };
                format!("{keys} would be linearizable if reads began {} earlier", history.show_duration(delta))
            }
            None => "no shift of the reads makes every key linearizable".to_string(),
        };
        let _ = writeln!(text, "  delta-atomicity   {delta}");
        text
    }

    pub(crate) fn json(&self) -> String {
        let at = |percent: usize| percentile(&self.times, percent, Rank::Above);
        let delta = self.delta.map_or("null".to_string(), |delta| delta.to_string());
        let behind: Vec<String> = (0..10).map(|k| self.ppm_behind(k).to_string()).collect();
        format!(
            "{{\"reads\":{},\"unmeasured\":{},\"stale\":{},\"t_p50\":{},\"t_p99\":{},\"t_max\":{},\"ppm_behind\":[{}],\"delta\":{delta}}}",
            self.reads,
            self.unmeasured,
            self.versions.len(),
            at(50).unwrap_or(0),
            at(99).unwrap_or(0),
            self.times.last().copied().unwrap_or(0),
            behind.join(",")
        )
    }
}

/// Measures staleness over all keys.
pub fn measure(history: &History, options: &Options) -> Staleness {
    let rules = Rules { includes_eventual_reads: true, ..options.rules() };
    let by_key = history.by_key();
    let keys = (0..by_key.keys() as u32).into_par_iter();
    let each: Vec<Staleness> = keys.map(|key| measure_key(history, by_key.of(KeyId(key)), &rules)).collect();
    let mut all = Staleness { delta: Some(0), ..Staleness::default() };
    for key in each {
        all.reads += key.reads;
        all.unmeasured += key.unmeasured;
        all.times.extend(key.times);
        all.versions.extend(key.versions);
        all.delta = all.delta.zip(key.delta).map(|(a, b)| a.max(b));
    }
    all.times.sort_unstable();
    all.versions.sort_unstable();
    all
}

fn measure_key(history: &History, ids: &[OperationId], rules: &Rules) -> Staleness {
    let is_read = |id: &&OperationId| history.operation(**id).kind == Kind::Read;
    let clusters = ReadGroups::of_key(history, ids, rules).ok().filter(|clusters| !clusters.is_guessed);
    let Some(clusters) = clusters else {
        let unmeasured = ids.iter().filter(is_read).count() as u64;
        return Staleness { unmeasured, delta: Some(0), ..Staleness::default() };
    };
    // Sort the writes by start time, and compute the earliest end time of each suffix.
    let writes = clusters.all.iter().filter(|cluster| cluster.live && cluster.writer != NONE);
    let mut writes: Vec<(Time, Time)> =
        writes.map(|cluster| history.operation(cluster.writer)).map(|write| (write.invoke, write.end())).collect();
    writes.sort_unstable();
    let mut smallest_end = vec![NEVER; writes.len() + 1];
    for at in (0..writes.len()).rev() {
        smallest_end[at] = smallest_end[at + 1].min(writes[at].1);
    }
    let mut staleness = Staleness { delta: delta(history, ids, &clusters), ..Staleness::default() };
    // For each stale read: its start time, and the index of the first write that began after its own write completed.
    let mut reads: Vec<(Time, usize)> = Vec::new();
    for (id, cluster) in ids.iter().zip(&clusters.group_of).filter(|(id, cluster)| **cluster != NONE && is_read(id)) {
        staleness.reads += 1;
        let ended = match clusters.all[*cluster as usize].writer {
            NONE => TIME_MIN - 1,
            writer => history.operation(writer).end(),
        };
        let after = writes.partition_point(|(start, _)| *start <= ended);
        let start = history.operation(*id).invoke;
        if smallest_end[after] < start {
            staleness.times.push(start - smallest_end[after]);
            reads.push((start, after));
        }
    }
    staleness.versions = versions_behind(&writes, reads);
    staleness
}

/// Counts, for each read, the writes from its index onward that completed before it began. Sweeps over time with a
/// Fenwick tree.
fn versions_behind(writes: &[(Time, Time)], mut reads: Vec<(Time, usize)>) -> Vec<u32> {
    let mut by_end: Vec<(Time, usize)> = writes.iter().enumerate().map(|(at, (_, end))| (*end, at)).collect();
    by_end.sort_unstable();
    reads.sort_unstable();
    let mut tree = vec![0u32; writes.len() + 1];
    let (mut ended, mut versions) = (0, Vec::with_capacity(reads.len()));
    for (start, after) in reads {
        while ended < by_end.len() && by_end[ended].0 < start {
            let mut at = by_end[ended].1 + 1;
            while at < tree.len() {
                tree[at] += 1;
                at += at.isolate_lowest_one();
            }
            ended += 1;
        }
        let mut before = 0;
        let mut at = after;
        while at > 0 {
            before += tree[at];
            at &= at - 1;
        }
        versions.push(ended as u32 - before);
    }
    versions
}

/// Returns the smallest shift of read start times that makes the key linearizable.
fn delta(history: &History, ids: &[OperationId], clusters: &ReadGroups) -> Option<Time> {
    if register::check(history, ids, clusters, false).is_ok() {
        return Some(0);
    }
    let mut subset = history.subset(ids);
    let positions: Vec<OperationId> = (0..ids.len() as OperationId).collect();
    // The clusters use ids from the full history, but the subset numbers its operations by position.
    let clusters =
        clusters.renumbered(|id| ids.binary_search(&id).expect("the operation belongs to this key") as OperationId);
    let first = subset.operations().iter().map(|operation| operation.invoke).min()?;
    let last = subset.operations().iter().map(|operation| operation.invoke).max()?;
    let starts: Vec<Time> = subset.operations().iter().map(|operation| operation.invoke).collect();
    let mut is_linearizable = |shift: Time| {
        for (operation, start) in subset.operations_mut().iter_mut().zip(&starts) {
            if operation.kind == Kind::Read {
                operation.invoke = start.saturating_sub(shift).max(TIME_MIN);
            }
        }
        register::check(&subset, &positions, &clusters, false).is_ok()
    };
    let (mut low, mut high) = (0, last.saturating_sub(first).saturating_add(1));
    if !is_linearizable(high) {
        return None;
    }
    while high - low > 1 {
        let middle = low + (high - low) / 2;
        if is_linearizable(middle) { high = middle } else { low = middle }
    }
    Some(high)
}

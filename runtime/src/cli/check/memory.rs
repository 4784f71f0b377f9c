//! Limits the checker's memory budget to what the process can allocate, because a failed allocation aborts it.

use std::fs::read_to_string;
use std::path::Path;

/// Returns the largest budget that fits the resource limits, the control group (v2) and the available memory. Returns
/// `None` where `/proc` does not report them.
pub(super) fn budget_limit() -> Option<u64> {
    let unused = |limit, usage| {
        Some(number("/proc/self/limits", limit)?.saturating_sub(number("/proc/self/status", usage)? * 1024))
    };
    // Resource limits count reserved memory, and a growing vector reserves up to three times its length.
    let reservable = [unused("Max address space", "VmSize:"), unused("Max data size", "VmData:")];
    let resident = [number("/proc/meminfo", "MemAvailable:").map(|kib| kib * 1024), cgroup_limit()];
    let reservable = reservable.into_iter().flatten().map(|bytes| bytes / 4);
    reservable.chain(resident.into_iter().flatten().map(|bytes| bytes / 4 * 3)).min()
}

fn cgroup_limit() -> Option<u64> {
    let groups = read_to_string("/proc/self/cgroup").ok()?;
    let group = Path::new(groups.lines().find_map(|line| line.strip_prefix("0::/"))?);
    group.ancestors().filter_map(|group| number(Path::new("/sys/fs/cgroup").join(group).join("memory.max"), "")).min()
}

/// Returns the number that follows `label` at the start of a line. A word such as `unlimited` gives `None`.
fn number(file: impl AsRef<Path>, label: &str) -> Option<u64> {
    read_to_string(file)
        .ok()?
        .lines()
        .find_map(|line| line.strip_prefix(label))?
        .split_whitespace()
        .next()?
        .parse()
        .ok()
}

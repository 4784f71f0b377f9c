//! Limits the checker's memory budget to what the process can allocate, because a failed allocation aborts it.

use std::fs::read_to_string;
use std::io;
use std::sync::Arc;

use quorate_checker::Verdict;
use quorate_console::memory::memory_limit;
use signal_hook::consts::SIGABRT;
use signal_hook::flag;

/// Returns the largest budget that fits the resource limits, the control group and the available memory. Returns `None`
/// where `/proc` does not report them.
pub(super) fn budget_limit() -> Option<u64> {
    let available = number("/proc/meminfo", "MemAvailable:").map(|kib| kib * 1024);
    let resident = [available, memory_limit()];
    // Resource limits count reserved memory, and a growing vector reserves up to three times its length.
    resident.into_iter().flatten().map(|bytes| bytes / 4 * 3).chain(reservable().map(|bytes| bytes / 4)).min()
}

/// Under a resource limit, makes an abort exit as unknown. The budget is an estimate, so an allocation may still fail,
/// and stable Rust has no other hook for that. The standard library prints the size of the allocation first.
pub(super) fn exit_as_unknown_on_abort() -> io::Result<()> {
    if reservable().is_some() {
        flag::register_conditional_shutdown(SIGABRT, Verdict::Unknown.exit_code().into(), Arc::new(true.into()))?;
    }
    Ok(())
}

/// Returns the bytes that the resource limits still allow, or `None` if there are no limits.
fn reservable() -> Option<u64> {
    let unused = |limit, usage| {
        Some(number("/proc/self/limits", limit)?.saturating_sub(number("/proc/self/status", usage)? * 1024))
    };
    [unused("Max address space", "VmSize:"), unused("Max data size", "VmData:")].into_iter().flatten().min()
}

/// Returns the number that follows `label` at the start of a line. A word such as `unlimited` gives `None`.
fn number(file: &str, label: &str) -> Option<u64> {
    read_to_string(file)
        .ok()?
        .lines()
        .find_map(|line| line.strip_prefix(label))?
        .split_whitespace()
        .next()?
        .parse()
        .ok()
}

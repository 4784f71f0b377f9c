//! Tests that cannot run on this machine.

use std::io::Write;

/// Says that the calling test, or a part of it, has not run. `.ci/run` then reports its step as skipped.
pub(crate) fn report_skip(reason: &str) {
    // The test harness would hide the output of `eprintln!`, because the test passes.
    std::io::stderr().write_all(format!("\nstep skipped: {reason}\n").as_bytes()).unwrap();
}

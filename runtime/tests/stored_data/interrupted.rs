//! A crash or a full disk at any step of a migration loses nothing.
//!
//! A step is a system call that changes the data directory, those of the LSM library included: see `shim.c`.

use std::fs::{self, File};

use super::fixture::Fixture;
use crate::support::{Node, poll};

/// Log messages that mark the end of a migration, whether or not it began in this process.
const ENDED: [&str; 2] = ["migrated ", "finished the interrupted migration"];
const WAITING_FOR_SPACE: &str = "cannot start until its disk has free space";

/// Size to which the old segments are truncated to speed up each run. Only unused space is dropped.
const OLD_SEGMENT_BYTES: u64 = 3 << 20;

fn unpack() -> Fixture {
    let fixture = Fixture::unpack("303aaef", "single");
    for segment in fixture.segments("n1") {
        File::options().write(true).open(&segment).unwrap().set_len(OLD_SEGMENT_BYTES).unwrap();
        let (stem, _) = segment.to_str().unwrap().rsplit_once('-').unwrap();
        fs::rename(&segment, format!("{stem}-{OLD_SEGMENT_BYTES:08x}.wal")).unwrap();
    }
    fixture
}

fn start_with_fault(fixture: &Fixture, fault: &str, step: u32) -> Node {
    let mut command = fixture.command("serve --config n1.toml");
    command.env("SHIM_FAULT", format!("{fault} {step}"));
    command.env("SHIM_FAULT_DIR", fixture.path("n1.data")).env("SHIM_FAULT_FILE", fixture.path("fault"));
    fixture.spawn("n1", command)
}

/// Starts the node with a fault injected at `step`, then kills it. Returns `false` if startup has fewer steps.
fn interrupt(fixture: &Fixture, fault: &str, step: u32) -> bool {
    let node = start_with_fault(fixture, fault, step);
    poll(|| {
        let (status, log) = (node.exit_status(), node.log());
        assert_eq!(status.and_then(|it| it.code()), None, "{fault} at step {step} must not make the node exit:\n{log}");
        if ENDED.iter().chain(&["\"serving\""]).any(|text| log.contains(text)) {
            return Ok(false);
        }
        if status.is_some() || log.contains(WAITING_FOR_SPACE) { Ok(true) } else { Err(log) }
    })
}

fn is_committed(fixture: &Fixture) -> bool {
    fixture.path("n1.data/log/migration.new").exists()
}

fn is_migrated(fixture: &Fixture) -> bool {
    let is_old = |segment| fs::metadata(segment).unwrap().len() == OLD_SEGMENT_BYTES;
    !fixture.segments("n1").into_iter().any(is_old) && !is_committed(fixture)
}

fn verify(fixture: &Fixture, node: Node) {
    fixture.verify(&node);
    assert!(!node.log().contains("disk.corrupt"), "{}", node.log());
    for leftover in ["log/migration", "log/migration.new", "tree/migration"] {
        assert!(!fixture.path("n1.data").join(leftover).exists(), "{leftover} is left over");
    }
}

/// Interrupts a migration at each step in turn, and calls `recover` with the step and the directory that it left.
fn at_every_step(fault: &str, mut recover: impl FnMut(u32, &Fixture)) {
    let (mut before_commit, mut after_commit) = (0, 0);
    for step in 1.. {
        println!("{fault} at step {step}");
        let fixture = unpack();
        let is_interrupted = interrupt(&fixture, fault, step);
        // The completion log line can be lost if the crash follows immediately.
        let is_last = !is_interrupted || is_migrated(&fixture);
        *if is_committed(&fixture) { &mut after_commit } else { &mut before_commit } += 1;
        recover(step, &fixture);
        if is_last {
            break;
        }
    }
    assert!(before_commit > 30 && after_commit > 10, "too few steps were seen: {before_commit}, {after_commit}");
}

#[test]
#[ignore = "slow"]
fn crash_at_any_step_loses_nothing() {
    at_every_step("kill", |_, fixture| verify(fixture, fixture.start("n1")));
}

#[test]
#[ignore = "slow"]
fn further_crashes_during_the_retry_lose_nothing() {
    at_every_step("kill", |first, fixture| {
        if is_committed(fixture) {
            // Crash the resumed installation at its first step, then at its second, and so on until it completes.
            let mut step = 1;
            while is_committed(fixture) && interrupt(fixture, "kill", step) {
                step += 1;
            }
        } else if !is_migrated(fixture) {
            // A retry first deletes the partial copy, in a few steps. From then on it is like a first attempt.
            assert!(interrupt(fixture, "kill", 2 + first % 12));
        }
        verify(fixture, fixture.start("n1"));
    });
}

#[test]
#[ignore = "slow"]
fn full_disk_at_any_step_loses_nothing() {
    at_every_step("full", |_, fixture| verify(fixture, fixture.start("n1")));
}

#[test]
fn migration_continues_without_a_restart_when_space_is_freed() {
    let fixture = unpack();
    let node = start_with_fault(&fixture, "full", 30);
    node.wait_for_log(WAITING_FOR_SPACE);
    assert!(node.log().contains("no data was lost"), "{}", node.log());
    fs::remove_file(fixture.path("fault")).unwrap();
    verify(&fixture, node);
}

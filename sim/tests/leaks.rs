//! Checks that digests detect nondeterminism, by injecting five sources of it.
//!
//! Each source lets something outside the plan make one decision in the middle of a run, as a buggy node or host would.
//! Two processes run the same seed, and their digests must differ.
#![allow(clippy::disallowed_types, clippy::disallowed_methods, reason = "these tests inject nondeterminism on purpose")]

use quorate_core::types::id::NodeId;
use quorate_sim::{EVENTS_MAX, GenerateOptions, Session, generate};
use quorate_traces::{CrashPoint, DiskFate, Fault, FaultRecord};
use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::process::Command;
use std::sync::Barrier;
use std::sync::atomic::{AtomicU64, Ordering};

const CHILD: &str = "QUORATE_LEAK_CHILD";
const NONDETERMINISM_SOURCES: [&str; 5] = ["map order", "system time", "entropy", "address", "thread race"];

/// Returns a number from the given source of nondeterminism.
fn nondeterministic_value(leak: &str) -> u64 {
    match leak {
        "map order" => {
            let map: HashMap<u64, ()> = (0..64).map(|key| (key, ())).collect();
            map.keys().fold(0u64, |order, key| order.wrapping_mul(31) ^ key)
        }
        "system time" => {
            let since = std::time::SystemTime::UNIX_EPOCH.elapsed().expect("the system time is after 1970");
            since.as_nanos() as u64
        }
        "entropy" => RandomState::new().hash_one(1),
        "address" => {
            let allocation = Box::new(1u8);
            std::ptr::from_ref(&*allocation) as u64
        }
        "thread race" => {
            let (order, start) = (AtomicU64::new(1), Barrier::new(4));
            std::thread::scope(|scope| {
                for thread in 0..4 {
                    let (order, start) = (&order, &start);
                    scope.spawn(move || {
                        start.wait();
                        for _ in 0..2_000 {
                            let update = |order: u64| Some(order.wrapping_mul(31).wrapping_add(thread));
                            order
                                .try_update(Ordering::Relaxed, Ordering::Relaxed, update)
                                .expect("the update always returns Some");
                            // Otherwise the threads may run one after another on a busy machine.
                            std::thread::yield_now();
                        }
                    });
                }
            });
            order.into_inner()
        }
        _ => 7,
    }
}

/// Returns the digest of a run in which the source determines a node's downtime.
fn digest(leak: &str) -> u64 {
    let mut session = Session::new(&generate(11, &GenerateOptions::default())).expect("the plan is valid");
    session.run_to_event(150);
    let (point, disk) = (CrashPoint::Now, DiskFate::KeepUnsynced);
    let down = 1_000 + nondeterministic_value(leak) % 10_000;
    session.add_fault(FaultRecord { at: 0, fault: Fault::Crash { n: NodeId(1), point, disk, down } });
    session.run_to_event(EVENTS_MAX);
    session.digest()
}

/// Not a test by itself: prints the digest when run as the child process.
#[test]
fn child_prints_its_digest() {
    if let Ok(leak) = std::env::var(CHILD) {
        println!("digest={:016x}", digest(&leak));
    }
}

fn digest_from_child_process(leak: &str) -> String {
    let mut child = Command::new(std::env::current_exe().expect("the test binary's path is available"));
    child.args(["leaks::child_prints_its_digest", "--exact", "--nocapture"]).env(CHILD, leak);
    let output = String::from_utf8_lossy(&child.output().expect("the test binary runs").stdout).into_owned();
    let digest = output.split("digest=").nth(1).and_then(|rest| rest.get(..16));
    digest.expect("the child prints its digest").to_owned()
}

#[test]
fn digests_differ_across_processes_only_with_nondeterminism() {
    let deterministic = [digest_from_child_process("none"), digest_from_child_process("none")];
    assert_eq!(deterministic[0], deterministic[1]);
    for leak in NONDETERMINISM_SOURCES {
        let first = digest_from_child_process(leak);
        // Two runs agree by chance about once in 9,000, so try up to three.
        assert!((0..3).any(|_| digest_from_child_process(leak) != first), "{leak} was not detected");
    }
}

//! Tests for session snapshots, branching, time travel, bisection and failure analysis.

use crate::scaled::scaled;
use quorate_core::types::id::NodeId;
use quorate_sim::bisect::bisect;
use quorate_sim::causality::analyze_causes;
use quorate_sim::generate::Scenario;
use quorate_sim::shrink::shrink;
use quorate_sim::{
    Change, ChangeOutcome, Condition, EVENTS_MAX, GenerateOptions, Halt, Session, SnapshotError, Stopwatch, TimeTravel,
    VerdictWord, generate, run,
};
use quorate_traces::{Act, CrashPoint, Directive, DiskFate, Fault, FaultRecord, MessageName};

struct FrozenStopwatch;

impl Stopwatch for FrozenStopwatch {
    fn elapsed_ms(&self) -> u64 {
        0
    }
}

/// Hashes a number. Used to pick a pseudo-random step to stop at.
fn mix(value: u64) -> u64 {
    let value = (value ^ (value >> 31)).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    value ^ (value >> 29)
}

#[test]
#[allow(clippy::disallowed_methods, reason = "the number of test cases does not affect any simulated run")]
fn resumed_run_equals_uninterrupted_run() {
    let count = std::env::var("QUORATE_SNAPSHOT_PAIRS")
        .map_or(200, |count| count.parse().expect("QUORATE_SNAPSHOT_PAIRS must be a number"));
    for seed in scaled(6..8, 0..count) {
        // Every eighth seed uses a cluster that violates its guarantees, because a snapshot must also preserve the
        // oracle's state.
        let scenario = if seed % 8 == 7 { Scenario::UnsafeQuorum } else { Scenario::Default };
        let plan = generate(seed, &GenerateOptions::of(scenario));
        let full_run = run(&plan);
        let mut session = Session::new(&plan).expect("the plan is valid");
        session.run_to_event(mix(seed + 1) % full_run.events.max(1));
        let bytes = session.save("this build");
        let mut resumed = Session::load(&bytes, "this build").expect("a snapshot that was just saved loads");
        assert_eq!((resumed.events(), resumed.digest()), (session.events(), session.digest()));
        resumed.run_to_event(EVENTS_MAX);
        let resumed = resumed.report();
        assert_eq!(resumed.digest, full_run.digest, "seed {seed}");
        assert!(resumed == full_run, "seed {seed}: the digests are equal but the reports differ");
    }
}

#[test]
fn corrupt_or_foreign_snapshot_is_rejected() {
    let mut session = Session::new(&generate(1, &GenerateOptions::default())).expect("the plan is valid");
    session.run_to_event(100);
    let bytes = session.save("this build");
    let load_error =
        |bytes: &[u8]| Session::load(bytes, "this build").map(|_| ()).expect_err("a corrupt snapshot is rejected");
    assert_eq!(load_error(b""), SnapshotError::Format);
    assert_eq!(load_error(&bytes[..30]), SnapshotError::Damaged);
    assert_eq!(load_error(&bytes[..bytes.len() - 1]), SnapshotError::Damaged);
    let mut flipped = bytes.clone();
    *flipped.last_mut().expect("the snapshot is not empty") ^= 1;
    assert_eq!(load_error(&flipped), SnapshotError::Damaged);
    let other = Session::load(&bytes, "another").map(|_| ()).expect_err("a snapshot from another build is rejected");
    assert_eq!(other, SnapshotError::OtherBuild { core: "this build".into() });
}

#[test]
fn another_build_replays_branch_edits() {
    let mut session = Session::new(&generate(8, &GenerateOptions::of(Scenario::Quiet))).expect("the plan is valid");
    let next_message = |session: &mut Session| loop {
        assert!(session.step(), "the run has more messages");
        if let Some(message) = session.next_event().and_then(|next| next.message) {
            break message;
        }
    };
    let message = next_message(&mut session);
    assert_eq!(session.change(&Change::Delay(message, 70_000)), ChangeOutcome::OnItsWay);
    let message = next_message(&mut session);
    assert_eq!(session.change(&Change::Drop(message.clone())), ChangeOutcome::OnItsWay);
    let unsent = MessageName { count: message.count + 1_000, ..message };
    assert_eq!(session.change(&Change::Drop(unsent)), ChangeOutcome::Ahead);
    session.reseed(99);
    session.run_to_event(session.events() + 20);
    // The edits must also survive a save and load by the same build.
    let mut session = Session::load(&session.save("old"), "old").expect("a snapshot that was just saved loads");
    session.change(&Change::Crash(NodeId(1), 5_000));
    session.run_to_event(session.events() + 20);
    session.change(&Change::Heal);

    let (mut resumed, rerun) =
        Session::resume(&session.save("old"), "new").expect("the plan in the snapshot is readable");
    assert!(rerun.expect("a different build reruns the plan").is_identical);
    assert_eq!(resumed.plan(), session.plan());
    resumed.run_to_event(EVENTS_MAX);
    session.run_to_event(EVENTS_MAX);
    assert!(resumed.report() == session.report());
}

#[test]
#[ignore = "slow"]
fn branch_diverges_after_reseed_or_added_fault() {
    let plan = generate(3, &GenerateOptions::default());
    let full_run = run(&plan);
    let mut session = Session::new(&plan).expect("the plan is valid");
    session.run_to_event(full_run.events / 3);
    let mut branch = session.clone();
    branch.reseed(99);
    branch.run_to_event(EVENTS_MAX);
    assert_ne!(branch.digest(), full_run.digest);
    let mut crashed = session.clone();
    let (point, disk) = (CrashPoint::Now, DiskFate::LoseUnsynced);
    crashed.add_fault(FaultRecord { at: 0, fault: Fault::Crash { n: NodeId(1), point, disk, down: 5_000 } });
    crashed.run_to_event(session.events() + 5);
    session.run_to_event(session.events() + 5);
    assert_ne!(crashed.digest(), session.digest());
}

#[test]
fn time_travel_restores_earlier_states() {
    let plan = generate(8, &GenerateOptions::default());
    let mut time_travel = TimeTravel::new(Session::new(&plan).expect("the plan is valid"));
    let mut digests = vec![time_travel.session().digest()];
    while time_travel.step().is_some() {
        digests.push(time_travel.session().digest());
    }
    let end = time_travel.session().events();
    assert_eq!((end as usize, run(&plan).digest), (digests.len() - 1, time_travel.session().digest()));
    for round in 0..scaled(4, 60) {
        let step = mix(round) % (end + 1);
        assert_eq!(time_travel.go_to(step), Halt::There);
        assert_eq!((time_travel.session().events(), time_travel.session().digest()), (step, digests[step as usize]));
    }
    assert_eq!(time_travel.go_to(end + 1), Halt::Over);
}

#[test]
fn debugger_stops_at_first_matching_event() {
    let plan = generate(8, &GenerateOptions::of(Scenario::Quiet));
    let mut time_travel = TimeTravel::new(Session::new(&plan).expect("the plan is valid"));
    let stop: Condition = "event=deliver & node=n2 & kind=Store".parse().expect("the condition parses");
    let Halt::Condition(moment) = time_travel.go_until(std::slice::from_ref(&stop), EVENTS_MAX) else {
        panic!("no Store message was delivered to n2")
    };
    assert!(stop.fits(&moment) && moment.step == time_travel.session().events());
    let before: Vec<_> = (0..moment.step - 1).map(|_| ()).collect();
    time_travel.go_to(0);
    assert!(
        before.iter().all(|()| time_travel.step().is_some_and(|earlier| !stop.fits(&earlier))),
        "no earlier event matches the condition"
    );
}

#[test]
fn in_flight_and_unsent_messages_can_be_dropped_or_delayed() {
    let plan = generate(8, &GenerateOptions::of(Scenario::Quiet));
    let full_run = run(&plan);
    let mut time_travel = TimeTravel::new(Session::new(&plan).expect("the plan is valid"));
    let stop: Condition = "event=op".parse().expect("the condition parses");
    time_travel.go_until(std::slice::from_ref(&stop), EVENTS_MAX);
    while time_travel.session().next_event().is_none_or(|next| next.message.is_none()) {
        time_travel.step().expect("an operation is followed by messages");
    }
    let message =
        time_travel.session().next_event().and_then(|next| next.message).expect("the loop stopped at a message");
    for (step, outcome) in [(time_travel.session().events(), ChangeOutcome::OnItsWay), (0, ChangeOutcome::Ahead)] {
        time_travel.go_to(step);
        for change in [Change::Drop(message.clone()), Change::Delay(message.clone(), 70_000)] {
            let mut other = time_travel.session().clone();
            assert_eq!(other.change(&change), outcome);
            other.run_to_event(EVENTS_MAX);
            assert_ne!(other.digest(), full_run.digest, "{change:?}");
            assert_eq!(
                other.report().verdict,
                VerdictWord::Ok,
                "dropping or delaying one message must not cause a violation"
            );
        }
    }
}

#[test]
fn bisect_finds_first_divergent_event() {
    let plan = generate(5, &GenerateOptions::of(Scenario::Network));
    let left = Session::new(&plan).expect("the plan is valid");
    assert_eq!(bisect(left.clone(), left.clone()), None);
    let mut right = left.clone();
    let (point, disk) = (CrashPoint::Now, DiskFate::LoseUnsynced);
    right.add_fault(FaultRecord { at: 40_000, fault: Fault::Crash { n: NodeId(2), point, disk, down: 5_000 } });
    let divergence = bisect(left, right).expect("the runs diverge because only one has a crash");
    assert_eq!(divergence.right.as_ref().map(|moment| moment.event), Some("begin"), "{divergence}");
}

#[test]
#[ignore = "slow"]
fn shrunk_failure_contains_only_necessary_causes() {
    let plans = (0..).map(|seed| generate(seed, &GenerateOptions::of(Scenario::UnsafeQuorum)));
    let failing = plans.filter(|plan| run(plan).verdict == VerdictWord::Violation).take(8);
    let mut messages = 0;
    for plan in failing {
        let shrunk = shrink(&plan, &FrozenStopwatch, 1).expect("the plan produces a violation").plan;
        let why = analyze_causes(&shrunk, &FrozenStopwatch, 1).expect("the plan produces a violation");
        assert_eq!((why.ops.len(), why.faults.len()), (shrunk.ops.len(), shrunk.faults.len()));
        if let Some((step, _)) = why.inevitable_from {
            assert!(step < why.events);
        }
        for (_, _, message) in &why.messages {
            let mut without = shrunk.clone();
            without.directives.push(Directive { message: message.clone(), act: Act::Drop, by: None });
            assert_ne!(run(&without).first().map(|violation| violation.property), Some(why.property));
        }
        messages += why.messages.len();
    }
    assert!(messages > 0, "at least one failure must depend on a single message");
}

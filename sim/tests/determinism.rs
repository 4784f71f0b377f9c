//! Determinism tests: a seed gives the same run within one process, in another process, and after a round trip through
//! a trace file.

use quorate_core::io::effect::{CoordinatorNotice, Notice, PhaseKind};
use quorate_core::{Effect, Effects};
use quorate_sim::generate::Scenario;
use quorate_sim::{DrawOptions, draw, record, run};
use quorate_traces::{Expect, NodeTrace, Origin, PlanTrace, VerdictWord};
use std::process::Command;

const CHILD: &str = "QUORATE_DETERMINISM_CHILD";

fn digests() -> String {
    let mut text = String::new();
    for scenario in [Scenario::Default, Scenario::Network, Scenario::Disk] {
        for seed in 0..60 {
            let report = run(&draw(seed, &DrawOptions::of(scenario)));
            text.push_str(&format!("{} {seed} {:016x} {}\n", scenario.name(), report.digest, report.events));
        }
    }
    text
}

/// Not a test by itself: prints the digests when run as the child process.
#[test]
fn child_prints_its_digests() {
    if std::env::var_os(CHILD).is_some() {
        println!("{}", digests());
    }
}

#[test]
fn a_seed_gives_one_digest_in_two_processes() {
    let here = digests();
    let program = std::env::current_exe().expect("the test binary's path is available");
    let mut child = Command::new(program);
    child.args(["child_prints_its_digests", "--exact", "--nocapture"]).env(CHILD, "1");
    let output = child.output().expect("the test binary runs");
    let there = String::from_utf8_lossy(&output.stdout);
    assert!(here.lines().count() == 180);
    for line in here.lines() {
        assert!(there.contains(line), "the child process did not print: {line}");
    }
}

#[test]
fn seeds_differ_from_one_another() {
    let mut digests: Vec<u64> = (0..50).map(|seed| run(&draw(seed, &DrawOptions::default())).digest).collect();
    digests.sort_unstable();
    digests.dedup();
    assert_eq!(digests.len(), 50);
}

#[test]
fn a_plan_that_was_written_down_runs_the_same() {
    for seed in 0..40 {
        let plan = draw(seed, &DrawOptions::default());
        let report = run(&plan);
        let trace = PlanTrace {
            name: "again".into(),
            core: String::new(),
            expect: Expect { verdict: VerdictWord::Ok, property: None, key: None },
            origin: Origin::default(),
            plan,
            checkpoints: report.checkpoints.clone(),
            end: None,
        };
        let again = run(&PlanTrace::read(&trace.write()).expect("a written trace can be read back").plan);
        assert_eq!(again, report);
    }
}

#[test]
fn a_host_that_follows_no_request_gets_everything_else() {
    let is_followed = |effect: &Effect| match effect {
        Effect::Notice(Notice::Mark(_) | Notice::Chain(_)) => true,
        Effect::Notice(Notice::Coordinator(notice)) => {
            use CoordinatorNotice::{PhaseDone, RepairedInBackground};
            !matches!(notice, PhaseDone { phase: PhaseKind::WriteBack, .. } | RepairedInBackground)
        }
        _ => false,
    };
    let mut left_out = 0;
    for seed in 0..20 {
        let (_, trace) = record(&draw(seed, &DrawOptions::default()), quorate_core::types::id::NodeId(1));
        let Some(trace) = trace else { continue };
        let (mut node, mut effects) = (trace.start.clone(), Effects::of_results());
        for step in &trace.steps {
            node.handle(step.now, step.input.clone(), &mut effects);
            let results: Vec<&Effect> = step.effects.iter().filter(|effect| !is_followed(effect)).collect();
            assert_eq!(effects.drain().collect::<Vec<_>>().iter().collect::<Vec<_>>(), results, "seed {seed}");
            left_out += step.effects.len() - results.len();
        }
        assert_eq!(
            format!("{node:?}"),
            format!("{:?}", trace.replay().expect("the replay matches the recording")),
            "seed {seed}"
        );
    }
    assert!(left_out > 100, "some tracing effects must have been omitted");
}

#[test]
fn a_node_that_was_recorded_lives_the_same_life_again() {
    for seed in 0..20 {
        let plan = draw(seed, &DrawOptions::default());
        let (report, trace) = record(&plan, quorate_core::types::id::NodeId(1));
        assert_eq!(report, run(&plan), "recording does not change the run");
        let Some(trace) = trace else { continue };
        let mut trace = NodeTrace::read(&trace.write()).expect("a written trace can be read back");
        trace.replay().unwrap_or_else(|divergence| panic!("seed {seed} diverges: {divergence:?}"));
        // A modified recording must be reported as a divergence.
        if let Some(step) = trace.steps.iter().position(|step| !step.effects.is_empty()) {
            trace.steps[step].effects.pop();
            assert_eq!(trace.replay().expect_err("an effect is missing").step, step);
        }
    }
}

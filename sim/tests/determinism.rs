//! Determinism tests: a seed gives the same run within one process, in another process, and after a round trip through
//! a trace file.

use crate::scaled::scaled;
use quorate_core::io::effect::{CoordinatorNotice, Notice, PhaseKind};
use quorate_core::{Effect, Effects};
use quorate_sim::generate::Scenario;
use quorate_sim::{GenerateOptions, generate, record, run};
use quorate_traces::{Expect, NodeTrace, Origin, PlanTrace, VerdictWord};
use std::process::Command;

const CHILD: &str = "QUORATE_DETERMINISM_CHILD";

fn digests() -> String {
    let mut text = String::new();
    for scenario in [Scenario::Default, Scenario::Network, Scenario::Disk] {
        for seed in 0..scaled(1, 60) {
            let report = run(&generate(seed, &GenerateOptions::of(scenario)));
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
fn seed_gives_same_digest_in_two_processes() {
    let local_output = digests();
    let program = std::env::current_exe().expect("the test binary's path is available");
    let mut child = Command::new(program);
    child.args(["determinism::child_prints_its_digests", "--exact", "--nocapture"]).env(CHILD, "1");
    let output = child.output().expect("the test binary runs");
    let child_output = String::from_utf8_lossy(&output.stdout);
    assert_eq!(local_output.lines().count(), scaled(3, 180));
    for line in local_output.lines() {
        assert!(child_output.contains(line), "the child process did not print: {line}");
    }
}

#[test]
fn different_seeds_give_different_digests() {
    let seeds = scaled(3, 50);
    let mut digests: Vec<u64> =
        (0..seeds).map(|seed| run(&generate(seed, &GenerateOptions::default())).digest).collect();
    digests.sort_unstable();
    digests.dedup();
    assert_eq!(digests.len() as u64, seeds);
}

#[test]
fn plan_runs_identically_after_trace_round_trip() {
    for seed in 0..scaled(6, 40) {
        let plan = generate(seed, &GenerateOptions::default());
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
        let rerun = run(&PlanTrace::read(&trace.write()).expect("a written trace can be read back").plan);
        assert_eq!(rerun, report);
    }
}

#[test]
fn disabling_tracing_effects_changes_nothing_else() {
    let is_tracing_effect = |effect: &Effect| match effect {
        Effect::Notice(Notice::CoveragePoint(_) | Notice::Chain(_)) => true,
        Effect::Notice(Notice::Coordinator(notice)) => {
            use CoordinatorNotice::{PhaseDone, RepairedInBackground};
            !matches!(notice, PhaseDone { phase: PhaseKind::WriteBack, .. } | RepairedInBackground)
        }
        _ => false,
    };
    let mut omitted = 0;
    for seed in 0..scaled(6, 20) {
        let (_, trace) = record(&generate(seed, &GenerateOptions::default()), quorate_core::types::id::NodeId(1));
        let Some(trace) = trace else { continue };
        let (mut node, mut effects) = (trace.start.clone(), Effects::without_tracing());
        for step in &trace.steps {
            node.handle(step.now, step.input.clone(), &mut effects);
            let results: Vec<&Effect> = step.effects.iter().filter(|effect| !is_tracing_effect(effect)).collect();
            assert_eq!(effects.drain().collect::<Vec<_>>().iter().collect::<Vec<_>>(), results, "seed {seed}");
            omitted += step.effects.len() - results.len();
        }
        assert_eq!(
            format!("{node:?}"),
            format!("{:?}", trace.replay().expect("the replay matches the recording")),
            "seed {seed}"
        );
    }
    assert!(omitted > 100, "some tracing effects must have been omitted");
}

#[test]
fn grouping_messages_and_completions_changes_nothing() {
    use quorate_core::Input::{Message, Stored};

    let (mut grouped_messages, mut grouped_completions) = (0, 0);
    for seed in 0..200 {
        // Few runs deliver two messages of one peer at the same time.
        if seed >= scaled(6, 40) && grouped_messages.min(grouped_completions) > scaled(0, 100) {
            break;
        }
        let (_, trace) = record(&generate(seed, &GenerateOptions::default()), quorate_core::types::id::NodeId(1));
        let Some(trace) = trace else { continue };
        let [mut single, mut grouped] = [(); 2].map(|()| trace.start.clone());
        let groups = trace.steps.chunk_by(|a, b| {
            a.now == b.now
                && match (&a.input, &b.input) {
                    (Message { from, .. }, Message { from: other, .. }) => from == other,
                    (Stored { synced, .. }, Stored { synced: other, .. }) => synced == other,
                    _ => false,
                }
        });
        for group in groups {
            let (now, mut messages, mut completions) = (group[0].now, Vec::new(), Vec::new());
            let [mut expected, mut effects] = [(); 2].map(|()| Effects::default());
            for step in group {
                single.handle(now, step.input.clone(), &mut expected);
                match step.input.clone() {
                    Message { message, .. } => messages.push(message),
                    Stored { token, outcome, .. } => completions.push((token, outcome)),
                    other => grouped.accept(now, other, &mut effects),
                }
            }
            grouped_messages += messages.len().saturating_sub(1);
            grouped_completions += completions.len().saturating_sub(1);
            match group[0].input {
                Message { from, .. } => grouped.accept_messages(now, from, messages.into_iter(), &mut effects),
                Stored { synced, .. } => grouped.accept_completions(now, synced, completions.into_iter(), &mut effects),
                _ => {}
            }
            grouped.end_batch();
            assert_eq!(effects.as_slice(), expected.as_slice(), "seed {seed}");
        }
        assert_eq!(format!("{grouped:?}"), format!("{single:?}"), "seed {seed}");
    }
    assert!(grouped_messages.min(grouped_completions) > scaled(0, 100), "{grouped_messages} and {grouped_completions}");
}

#[test]
fn recorded_node_replays_identically() {
    for seed in 0..scaled(2, 20) {
        let plan = generate(seed, &GenerateOptions::default());
        let (report, trace) = record(&plan, quorate_core::types::id::NodeId(1));
        assert_eq!(report, run(&plan), "recording does not change the run");
        let Some(trace) = trace else { continue };
        let written = trace;
        let mut trace = NodeTrace::read(&written.write()).expect("a written trace can be read back");
        assert!(trace.steps == written.steps, "seed {seed}");
        trace.replay().unwrap_or_else(|divergence| panic!("seed {seed} diverges: {divergence:?}"));
        // A modified recording must be reported as a divergence.
        let is_send = |effect: &Effect| matches!(effect, Effect::Send { .. });
        if let Some(step) = trace.steps.iter().position(|step| step.effects.iter().any(is_send)) {
            trace.steps[step].effects.retain(|effect| !is_send(effect));
            assert_eq!(trace.replay().expect_err("an effect is missing").step, step);
        }
    }
}

//! Tests of the ways in which a simulation fails, and of its report.

use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use quorate_sim::VerdictWord;
use quorate_testing::{Sim, Simulation};
use quorate_traces::PlanTrace;

use crate::support::{assert_says, failure_of, output_of_own_process};

/// Fails under any fault that delays a request.
async fn every_write_is_fast(sim: Sim) {
    let client = sim.connect().await;
    while client.get("cas:k").await.is_err() {}
    for _ in 0..5 {
        let write = tokio::time::timeout(Duration::from_millis(200), client.put("cas:k", "v"));
        assert!(matches!(write.await, Ok(Ok(_))), "a write was slow");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

#[test]
fn failure_shrinks_to_one_fault_and_its_trace_replays() {
    let failure = failure_of(every_write_is_fast);
    assert_says(&failure, "failures.rs:");
    let mut trace = PlanTrace::load(failure.trace().unwrap()).unwrap();
    assert_eq!(quorate_sim::internal::describe_faults(&trace.plan).len(), 1, "{failure}");

    let replayed = quorate_sim::run(&trace.plan);
    assert_eq!(replayed.digest, trace.end.unwrap().digest);
    assert!(replayed.first().unwrap().words.contains("a write was slow (as recorded"), "{:?}", replayed.first());

    // Other latencies give other responses, for which the recorded result does not stand.
    trace.plan.shape.seed += 1;
    assert_eq!(quorate_sim::run(&trace.plan).verdict, VerdictWord::Unknown);
}

#[test]
fn printed_commands_repeat_the_failure() {
    if ["QUORATE_SEED", "QUORATE_REPLAY"].iter().any(|name| std::env::var_os(name).is_some()) {
        // Without the variable, these seeds would be refused.
        return Simulation::new().seeds(0..0).run(every_write_is_fast);
    }

    let report = failure_of(every_write_is_fast).to_string();
    let commands: Vec<&str> = report.lines().filter_map(|line| line.find("QUORATE_").map(|at| &line[at..])).collect();
    assert_eq!(commands.len(), 2, "{report}");
    for command in commands {
        let command = command.replace("cargo test", "\"$0\"").replace(" -- ", " --nocapture ");
        let output = Command::new("sh").args(["-c", &command]).arg(std::env::current_exe().unwrap()).output().unwrap();
        assert!(String::from_utf8_lossy(&output.stderr).contains(&report), "{command}: {output:?}");
    }
}

#[test]
fn trace_is_saved_in_the_target_directory() {
    let failure = failure_of(async |_| panic!("at once"));
    let target = Path::new(env!("CARGO_TARGET_TMPDIR")).parent().unwrap();
    assert_eq!(failure.trace().unwrap().parent().unwrap(), target.join("quorate/tests"));
    assert!(!failure.to_string().contains("temporary"), "{failure}");
}

#[test]
fn report_says_why_a_trace_is_in_the_temporary_directory() {
    let Some(output) = output_of_own_process(&[("CARGO", "false")]) else {
        let failure = failure_of(async |_| panic!("at once"));
        assert!(failure.trace().unwrap().starts_with(std::env::temp_dir()));
        return println!("{failure}");
    };
    assert!(output.contains("goes to the temporary directory, because `cargo metadata` has failed"), "{output}");
}

async fn example_of_the_readme(sim: Sim) {
    let client = sim.connect().await;
    for _ in 0..20 {
        while client.increment("cas:sales", 1).await.is_err() {}
    }
    sim.healed().await;
    assert_eq!(client.get("cas:sales").await.unwrap().values, [b"20"]);
}

#[test]
fn released_trace_runs_the_test_again_under_its_faults() {
    const NAME: &str = "failures::released_trace_runs_the_test_again_under_its_faults";
    if std::env::var_os("QUORATE_REPLAY").is_some() {
        return Simulation::new().run(example_of_the_readme);
    }

    for file in ["f6581cf9/application", "f6581cf9/application-connection", "c465294b/application"] {
        let trace = format!("{}/../tests/recordings/{file}.trace.jsonl", env!("CARGO_MANIFEST_DIR"));
        let mut test = Command::new(std::env::current_exe().unwrap());
        let output = test.args([NAME, "--exact"]).arg("--nocapture").env("QUORATE_REPLAY", trace).output().unwrap();
        // A later build may send its requests at other times, so that they miss the faults.
        let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(printed.contains("left == right") || printed.contains("OK  under the faults of"), "{file}: {printed}");
    }
}

#[test]
#[ignore = "slow"]
fn example_of_the_readme_fails() {
    let failure = failure_of(example_of_the_readme);
    assert_says(&failure, "left == right");
    assert!(failure.seed().is_some());
}

#[test]
fn panic_in_a_detached_task_fails_the_test() {
    let failure = failure_of(|_| async {
        tokio::spawn(async { panic!("in the background") });
        tokio::time::sleep(Duration::from_secs(1)).await;
    });
    assert_says(&failure, "in the background");
    assert_eq!(failure.seed(), None);
}

#[test]
fn test_whose_requests_differ_between_runs_is_reported() {
    static RUNS: AtomicU64 = AtomicU64::new(0);
    let failure = failure_of(|sim| async move {
        sim.connect().await.put("k", format!("run{}", RUNS.fetch_add(1, Ordering::Relaxed))).await.unwrap();
    });
    ["not deterministic", "run0", "run1"].into_iter().for_each(|words| assert_says(&failure, words));
}

#[test]
fn test_that_fails_only_once_is_reported() {
    static RUNS: AtomicU64 = AtomicU64::new(0);
    let failure = failure_of(|_| async { assert!(RUNS.fetch_add(1, Ordering::Relaxed) > 0) });
    ["not deterministic", "second run  passed"].into_iter().for_each(|words| assert_says(&failure, words));
}

#[test]
fn test_without_a_successful_request_fails() {
    // Only chain keys can count.
    let failure = failure_of(|sim| async move { drop(sim.connect().await.increment("plain", 1).await) });
    assert_says(&failure, "no request for a key succeeded");
}

#[test]
fn invalid_settings_are_named() {
    let failure = Simulation::new().config("[cluster]\nrff = 3").try_run(every_write_is_fast).unwrap_err();
    assert_says(&failure, "did you mean cluster.rf");
    assert_says(&Simulation::new().seeds(3..3).try_run(every_write_is_fast).unwrap_err(), "is empty");
}

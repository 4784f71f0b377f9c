//! Checks that every committed trace gives its expected result and has a description.

use crate::scaled::scaled;
use quorate_sim::failure::{FailureContext, format_failure, trace};
use quorate_sim::generate::Scenario;
use quorate_sim::{GenerateOptions, generate, run};
use quorate_traces::corpus::{CORPUS_BYTES_MAX, TRACE_BYTES_MAX, load_all};
use quorate_traces::{FaultKind, Origin, PlanTrace, VerdictWord};
use std::path::Path;

fn corpus_dir() -> &'static Path {
    Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../traces/corpus"))
}

#[test]
#[ignore = "slow"]
fn every_committed_trace_gives_its_expected_result() {
    let traces = load_all(corpus_dir()).expect("the corpus is readable");
    assert!(traces.len() >= 4);
    for committed in &traces {
        let trace = &committed.trace;
        assert_eq!(
            committed.file.file_name().and_then(|name| name.to_str()),
            Some(&*format!("{}.trace.jsonl", trace.name))
        );
        let report = run(&trace.plan);
        assert_eq!(report.verdict, trace.expect.verdict, "{}: {:?}", trace.name, report.first());
        if let Some(violation) = report.first() {
            let expected = trace.expect.property.as_deref().expect("a failing trace names its property");
            assert!(violation.property.is_expected_as(expected), "{}: {violation:?}", trace.name);
        }
        let about_messages = trace.plan.directives.len();
        assert!(report.directives_matched as usize == about_messages, "{}: stale directives", trace.name);
    }
    assert!(traces.iter().any(|committed| committed.trace.expect.verdict == VerdictWord::Violation));
    let crash = |committed: &quorate_traces::corpus::Committed| {
        committed.trace.plan.faults.iter().any(|record| record.fault.kind() == FaultKind::Crash)
    };
    assert!(traces.iter().any(crash), "the corpus includes a crash");
}

#[test]
fn failure_report_explains_the_cause() {
    let traces = load_all(corpus_dir()).expect("the corpus is readable");
    let failing = traces
        .iter()
        .find(|committed| committed.trace.name == "unsafe-quorum")
        .expect("the corpus includes the unsafe-quorum trace");
    let text = format_failure(&failing.trace.plan, &run(&failing.trace.plan), &FailureContext::default());
    let cause = "when n2 answered op 37, n1 and n3 held the write of op 33; it was lost in transit to n2 (partition)";
    assert!(text.contains(cause), "{text}");
    let line_of = |op: &str| text.lines().find(|line| line.trim_start().starts_with(op)).expect("the op is listed");
    assert!(line_of("op 33 ").contains(", version "), "the version of the write is labelled: {text}");
    assert!(line_of("op 37 ").ends_with("ok, coordinator n2"), "the read found no version: {text}");
}

#[test]
fn corpus_stays_within_size_limits() {
    let traces = load_all(corpus_dir()).expect("the corpus is readable");
    for committed in &traces {
        assert!(committed.bytes <= TRACE_BYTES_MAX, "{} has {} bytes", committed.trace.name, committed.bytes);
    }
    assert!(traces.iter().map(|committed| committed.bytes).sum::<u64>() <= CORPUS_BYTES_MAX);
}

#[test]
fn every_committed_trace_has_a_description() {
    for committed in load_all(corpus_dir()).expect("the corpus is readable") {
        let trace = &committed.trace;
        assert!(!trace.origin.story.trim().is_empty(), "{}: describe the trace in `origin.story`", trace.name);
    }
}

#[test]
fn trace_replays_independently_of_generator() {
    // Different options simulate a different version of the generator.
    let other = GenerateOptions { ops: Some(7), ..GenerateOptions::default() };
    for seed in 0..scaled(1, 10) {
        let plan = generate(seed, &GenerateOptions::default());
        assert_ne!(generate(seed, &other), plan);
        let report = run(&plan);
        let trace = trace("kept", "", &plan, &report, Origin { seed, ..Origin::default() });
        let reloaded = PlanTrace::read(&trace.write()).expect("a written trace can be read back");
        assert_eq!(run(&reloaded.plan), report);
    }
    // The committed traces came from older generators, so none equals the plan that its seed generates now.
    for committed in load_all(corpus_dir()).expect("the corpus is readable") {
        let scenario = Scenario::from_name(&committed.trace.plan.scenario).expect("the scenario still exists");
        assert_ne!(generate(committed.trace.origin.seed, &GenerateOptions::of(scenario)), committed.trace.plan);
    }
}

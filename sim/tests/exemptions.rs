//! Pins the list of exemptions, and checks that each weakness of the store is still there.

use quorate_sim::internal::{Exemption, ExemptionClass};
use quorate_sim::{GenerateOptions, VerdictWord, generate, run};
use quorate_traces::corpus::load_all;
use std::path::Path;

#[test]
fn manual_lists_exactly_the_exemptions() {
    let row = |it: &Exemption| {
        let counted = if it.is_counted() { "yes" } else { "no" };
        format!("| `{}` | {} | {counted} | {} |", it.name(), it.class().name(), it.reason())
    };
    let page = std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../runtime/docs/simulator/exemptions.md"))
        .unwrap();
    let listed: Vec<&str> = page.lines().filter(|line| line.starts_with("| `")).collect();
    let expected: Vec<String> = Exemption::ALL.iter().map(row).collect();
    assert!(listed == expected, "exemptions.md must have these rows:\n{}", expected.join("\n"));
}

#[test]
#[ignore = "slow"]
fn each_weakness_has_a_trace_that_passes_only_with_it() {
    let traces = load_all(Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../traces/corpus"))).unwrap();
    for &weakness in Exemption::ALL.iter().filter(|it| it.class() == ExemptionClass::Weakness) {
        let strict = weakness.name().to_owned();
        let found = traces.iter().map(|it| &it.trace.plan).find(|plan| plan.strict.contains(&strict));
        let mut plan = found.unwrap_or_else(|| panic!("no trace turns off {}", weakness.name())).clone();
        assert_eq!(run(&plan).verdict, VerdictWord::Violation, "{} is fixed; remove its row", weakness.name());

        plan.strict.retain(|name| *name != strict);
        let report = run(&plan);
        assert_eq!(report.verdict, VerdictWord::Ok, "{:?}", report.first());
        assert!(report.audit.exemption_counts().any(|count| count == (weakness, 1)));
    }
}

#[test]
#[ignore = "slow"]
fn exemption_fails_its_trace_when_it_is_turned_off() {
    let traces = load_all(Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../traces/corpus"))).unwrap();
    for (exemption, name) in [
        (Exemption::SlowHardware, "contended-write-on-a-slow-disk"),
        (Exemption::SlowNetwork, "jitter-makes-a-link-slow"),
        (Exemption::VacantVoter, "vacancy-delays-a-swap-of-voters"),
        (Exemption::UnindexedRows, "unindexed-node-compares-only-its-first-rows"),
    ] {
        let mut plan = traces.iter().find(|it| it.trace.name == name).unwrap().trace.plan.clone();
        assert!(run(&plan).audit.exemption_counts().any(|count| count == (exemption, 1)), "{name}");

        plan.strict.push(exemption.name().to_owned());
        assert_eq!(run(&plan).verdict, VerdictWord::Violation, "{name}");
    }
}

#[test]
fn plan_cannot_turn_off_an_unknown_or_built_in_exemption() {
    for (name, message) in [("nonsense", "unknown exemption"), ("request-path", "cannot be turned off")] {
        let mut plan = generate(0, &GenerateOptions::default());
        plan.strict.push(name.to_owned());
        assert!(run(&plan).first().unwrap().words.contains(message));
    }
}

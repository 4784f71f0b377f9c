//! Tests of the scenario `resp`.

use std::collections::BTreeSet;

use quorate_sim::Property;
use quorate_sim::{GenerateOptions, VerdictWord};
use quorate_testing::internal::{generate, run};

/// The gate runs this without and with optimization.
#[test]
fn seeds_and_their_replays_keep_their_digests() {
    let digests = [0, 1, 2, 3].map(|seed| {
        let (recording, report) = run(&generate(seed, &GenerateOptions::default())).unwrap();
        let replayed = quorate_sim::run(&recording.to_plan());
        assert_eq!(
            (report.verdict, replayed.verdict, replayed.digest),
            (VerdictWord::Ok, VerdictWord::Ok, report.digest)
        );
        format!("{seed} {:016x}", report.digest)
    });
    insta::assert_snapshot!(digests.join("\n"));
}

#[test]
fn replay_keeps_the_order_of_events_with_equal_tie_breaks() {
    let (recording, report) = run(&generate(0x76_8b94_2fe4, &GenerateOptions::default())).unwrap();
    assert_eq!(quorate_sim::run(&recording.to_plan()).digest, report.digest);
}

#[test]
#[ignore = "slow"]
fn thirty_seeds_check_every_property_of_the_request_path() {
    let mut checked = BTreeSet::new();
    for seed in 0..30 {
        let (_, report) = run(&generate(seed, &GenerateOptions::default())).unwrap();
        checked.extend(Property::ALL.iter().filter(|it| report.audit.runs_that_checked(**it) > 0).map(|it| it.name()));
    }
    let expected = "command-effect command-expiry command-order command-service listed-keys pipeline-order range-contents \
        script-results session-commands";
    assert!(checked.is_superset(&expected.split(' ').collect()), "{checked:?}");
}

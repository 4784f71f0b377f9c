//! Pins the digests of fixed seeds in every scenario, on every machine.
//!
//! A move, a rename or a rewording must not change them. After an intended change in behaviour, update the snapshot with
//! `INSTA_UPDATE=always cargo test -p quorate-sim --test integration digests::`.

use quorate_sim::generate::Scenario;
use quorate_sim::{GenerateOptions, generate, run};

#[test]
fn fixed_seeds_keep_their_digests() {
    let mut lines = Vec::new();
    for scenario in Scenario::ALL {
        for seed in 0..4 {
            let report = run(&generate(seed, &GenerateOptions::of(scenario)));
            lines.push(format!("{} {seed} q:{:016x}", scenario.name(), report.digest));
        }
    }
    insta::assert_snapshot!(lines.join("\n"));
}

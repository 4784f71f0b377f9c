//! Compares every verdict with a brute-force oracle that tries all orders, and verifies every certificate.
//!
//! `QUORATE_CHECKER_HISTORIES` sets the number of histories generated.

use crate::common::{Random, allowing_unchecked, generate_history, generate_shape, is_linearizable};
use crate::counts;
use quorate_checker::{FailedCas, Identity, Method, Options, Verdict, check_history, verify, write_jsonl};

fn histories() -> u64 {
    counts::histories(4_000, 20_000)
}

/// Seeds outside the default range that are the only ones to kill a mutant: one in which a configuration with fewer
/// hidden calls dominates one with more.
const REGRESSION_SEEDS: [u64; 1] = [62_795];

#[test]
fn verdicts_equal_brute_force_and_certificates_verify() {
    let mut tally = std::collections::BTreeMap::new();
    for seed in (0..histories()).chain(REGRESSION_SEEDS) {
        let mut random = Random(seed);
        let shape = generate_shape(&mut random);
        let history = generate_history(&mut random, shape);
        let failed_cas = if random.chance(70) { FailedCas::Mismatch } else { FailedCas::Never };
        let options = Options { failed_cas, certificates: true, ..allowing_unchecked(1_000_000) };
        let report = check_history(&history, &options);
        let by_version = report.keys[0].identity == Identity::Version;
        let expected = if is_linearizable(&history, failed_cas, by_version) { Verdict::Ok } else { Verdict::Violation };
        let show = || {
            let mut text = Vec::new();
            write_jsonl(&history, &mut text).expect("writing to a Vec cannot fail");
            format!("seed {seed} {shape:?} {failed_cas:?} {:?}\n{}", report.keys[0], String::from_utf8_lossy(&text))
        };
        assert_eq!(report.verdict, expected, "{}", show());
        let may_be_large = report.keys[0].method == Method::Search && expected == Verdict::Violation;
        match verify(&history, &report.keys[0], &options) {
            Ok(true) => {}
            Ok(false) => panic!("no certificate: {}", show()),
            Err(refusal) => assert!(may_be_large, "{refusal}: {}", show()),
        }
        *tally.entry((report.keys[0].method, report.keys[0].identity, report.verdict)).or_insert(0u64) += 1;
    }
    println!("{tally:?}");
    // Both methods must have been exercised, with both verdicts.
    for method in [Method::Zones, Method::Search] {
        for verdict in [Verdict::Ok, Verdict::Violation] {
            assert!(
                tally.get(&(method, Identity::Value, verdict)).is_some_and(|count| *count > histories() / 200),
                "{tally:?}"
            );
        }
    }
    assert!(tally.keys().any(|(_, identity, _)| *identity == Identity::Version));
}

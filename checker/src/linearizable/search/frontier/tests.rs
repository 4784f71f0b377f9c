use std::sync::atomic::AtomicBool;

use super::*;
use crate::Options;
use crate::linearizable::search::{Clock, Window};
use crate::model::counter;

#[test]
fn only_maximal_hidden_sets_are_kept_per_state() {
    let (clock, never) = (Clock::start(Options::deterministic(1).budget), AtomicBool::new(false));
    let rules = crate::model::rules::Rules {
        init: crate::Value::Absent,
        failed_cas: crate::FailedCas::Never,
        includes_eventual_reads: false,
    };
    let (model, calls) =
        counter::compile(&crate::History::new(), &[], &rules).expect("an empty history has no unsupported call");
    let explorer = Explorer::<_, 1>::new(&calls, Window::new(&calls), model, &clock, &never);
    let kept = |hidden: &[u64]| -> Vec<u64> {
        let configuration =
            |(state, hidden): (u32, u64)| Configuration { state, used: 0, taken: [0], hidden: [hidden], trail: 0 };
        // A configuration with a different state is never dominated by these.
        let all = hidden.iter().map(|hidden| (1, *hidden)).chain([(2, 0)]);
        let kept = undominated(&explorer, all.map(configuration).collect()).expect("few");
        let mut kept: Vec<u64> = kept.iter().map(|one| one.hidden[0]).collect();
        assert_eq!(kept.pop(), Some(0));
        kept
    };
    for (all, expected) in [
        (&[0b01, 0b10][..], &[0b01, 0b10][..]),
        (&[0b01, 0b01], &[0b01]),
        (&[0b01, 0b10, 0b01, 0b10], &[0b01, 0b10]),
        (&[0b01, 0b10, 0b11], &[0b11]),
        (&[0b11, 0b01, 0b10], &[0b11]),
        (&[0b001, 0b010, 0b101, 0b001, 0b010], &[0b010, 0b101]),
    ] {
        assert_eq!(kept(all), expected, "{all:?}");
    }
}

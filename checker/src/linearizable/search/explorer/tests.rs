use super::*;
use crate::model::rules::Rules;
use crate::model::{self, AnyModel};
use crate::{FailedCas, History, Kind, ModelKind, Operation, Value};

#[test]
fn compaction_keeps_only_live_orders() {
    let mut trail = Trail::default();
    let mut leaves = [NO_TRAIL; 4];
    // Three orders that diverge after ten steps and grow in turn, plus one empty order. Every second step is dead
    // immediately.
    for step in 0..300u32 {
        let at = if step < 10 { 0 } else { step as usize % 3 };
        leaves[at] = trail.push(TrailStep { parent: leaves[at], call: step, event: step });
        trail.push(TrailStep { parent: leaves[at], call: 1_000 + step, event: step });
        if step == 9 {
            (leaves[1], leaves[2]) = (leaves[0], leaves[0]);
        }
    }
    let calls = |trail: &Trail, leaf| trail.order(leaf).iter().map(|taken| taken.call).collect::<Vec<u32>>();
    let before = leaves.map(|leaf| calls(&trail, leaf));
    assert_eq!((before[1].len(), before[1][..12].to_vec()), (107, vec![0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 13]));
    trail.compact(leaves.iter_mut());
    assert_eq!(leaves.map(|leaf| calls(&trail, leaf)), before);
    assert_eq!((trail.steps.len(), trail.len_after_compaction, leaves[3]), (300, 300, NO_TRAIL));
}

#[test]
fn trail_needs_compaction_when_most_steps_may_be_dead() {
    let step = TrailStep { parent: NO_TRAIL, call: 0, event: 0 };
    let with = |steps, kept| Trail { steps: vec![step; steps], len_after_compaction: kept }.needs_compaction();
    assert!(!with(0, 0) && !with(65_536, 0) && with(65_537, 0));
    assert!(!with(265_536, 100_000) && with(265_537, 100_000));
}

#[test]
fn counts_are_compared_per_class() {
    let mut counts = Counts::new(2);
    let one_zero = counts.plus_one(0, 0);
    let (two_zero, one_one) = (counts.plus_one(one_zero, 0), counts.plus_one(one_zero, 1));
    assert_eq!(counts.plus_one(one_zero, 1), one_one, "equal vectors get the same id");
    for (a, b, at_most) in [
        (0, 0, true),
        (0, one_zero, true),
        (one_zero, 0, false),
        (one_zero, one_one, true),
        (one_one, two_zero, false),
        (two_zero, one_one, false),
        (two_zero, two_zero, true),
    ] {
        assert_eq!(counts.at_most(a, b), at_most, "{a} {b}");
    }
    // Four vectors of two 4-byte counts, each stored twice, with two pointers, two lengths and a table entry.
    assert_eq!(counts.bytes(), 4 * (2 * 8 + 64));
}

#[test]
fn memory_estimate_covers_all_search_state() {
    let mut history = History::new();
    let (client, key) = (history.client("c"), history.key("k"));
    history.push(Operation::new(client, key, Kind::Write, Value::Int(1), 0, 1));
    let rules = Rules { init: Value::Absent, failed_cas: FailedCas::Mismatch, includes_eventual_reads: false };
    let (model, calls) =
        model::compile(&history, &[0], &rules, ModelKind::Register).expect("the history is a valid register history");
    let AnyModel::Register(model) = model else { unreachable!() };
    let budget = |bytes| crate::Budget { states: 10, bytes, time: None };
    let stop = AtomicBool::new(false);
    let count_with_budget = |bytes: usize| {
        let clock = Clock::start(budget(bytes));
        let mut explorer = Explorer::<_, 1>::new(&calls, Window::new(&calls), model.clone(), &clock, &stop);
        (0..5).for_each(|_| _ = explorer.push(NO_TRAIL, 0));
        let held = 3 * 4 * size_of::<Configuration<1>>() + 5 * 3 * size_of::<TrailStep>();
        (explorer.count_state(3), held + explorer.counts.bytes() + explorer.model.bytes())
    };
    let (_, held) = count_with_budget(0);
    assert_eq!((count_with_budget(held - 1).0, count_with_budget(held).0), (Err("memory"), Ok(())));
}

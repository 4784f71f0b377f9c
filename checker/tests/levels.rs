//! Tests every level of every data type against a brute-force implementation of its definition, and verifies all
//! evidence.
//!
//! `QUORATE_CHECKER_HISTORIES` sets the number of histories generated per data type. Each is checked at every level
//! defined for its type, so every cell of the level table gets that many.

use crate::counts;
use crate::support_page;
use std::collections::BTreeMap;

use crate::common::Random;
use crate::common::allowing_unchecked;
use crate::common::causality::{Causality, ReadSources, infer_reads_from, without_impossible_swaps};
use crate::common::convergence::has_converged;
use crate::common::final_state::is_final_state_valid;
use crate::common::generators::{generate_for_types, with_mixed_reads};
use crate::common::reference_models::{calls, is_linearizable, is_sequential, is_sequential_per_key};
use quorate_checker::levels::{CheckMethod, Ladder, Level, LevelReport, Object, check_level, ladder, verify};
use quorate_checker::{History, Kind, ModelKind, Options, Verdict, check_history, verify_all, write_jsonl};

fn history_count() -> u64 {
    counts::histories(400, 2_000)
}

pub(crate) fn model(object: Object) -> ModelKind {
    match object {
        Object::Register => ModelKind::Register,
        Object::Text => ModelKind::Kv,
        Object::GrowOnlySet | Object::Set => ModelKind::Set,
        Object::Counter => ModelKind::Counter,
        Object::Queue => ModelKind::Queue,
        Object::UnorderedQueue => ModelKind::UnorderedQueue,
        Object::TotalQueue => ModelKind::TotalQueue,
        Object::Mutex => ModelKind::Mutex,
        Object::FencedLock => ModelKind::FencedLock,
        Object::Registers => ModelKind::MultiRegister,
        Object::Named => unreachable!("not a data type"),
    }
}

/// Returns whether each level holds by its definition, or `None` where the definition does not decide.
pub(crate) fn expected(objects: &[Object], history: &History) -> BTreeMap<Level, Option<bool>> {
    let all = calls(history);
    let sequential = is_sequential(objects, &all);
    let mut levels = BTreeMap::from([
        // Real time does not order a client's operations that meet at one instant, but program order does.
        (Level::Linearizable, Some(sequential && is_linearizable(objects, &all))),
        (Level::Sequential, Some(sequential)),
        (Level::PerKeySequential, Some(is_sequential_per_key(objects, &all))),
    ]);
    let mut set_level = |level: Level, holds: Option<bool>| {
        levels.insert(level, holds);
    };
    let sessions = [Level::ReadYourWrites, Level::MonotonicReads, Level::MonotonicWrites, Level::WritesFollowReads];
    let has_reads_from = |object: &Object| matches!(object, Object::Register | Object::Text | Object::GrowOnlySet);
    if objects.iter().all(has_reads_from) {
        let all = without_impossible_swaps(objects, all.clone());
        let found = infer_reads_from(objects, &all);
        let every = [Level::CausalConvergence, Level::Causal].into_iter().chain(sessions);
        match &found {
            ReadSources::ThinAir => every.for_each(|level| set_level(level, Some(false))),
            ReadSources::Ambiguous => every.for_each(|level| set_level(level, None)),
            ReadSources::Unique(from) => {
                let causality = Causality::new(objects, &all, from);
                set_level(Level::CausalConvergence, Some(causality.is_convergent()));
                set_level(Level::Causal, Some(causality.is_causal()));
                sessions.into_iter().for_each(|level| set_level(level, Some(causality.session_guarantee_holds(level))));
            }
        }
        let of_key = |(object, key): (&Object, u32)| match object {
            Object::GrowOnlySet => is_final_state_valid(*object, key, &all),
            _ => Some(true),
        };
        let ends: Vec<Option<bool>> = objects.iter().zip(0..).map(of_key).collect();
        let holds = ends.iter().copied().reduce(worst).flatten();
        let holds = if matches!(found, ReadSources::ThinAir) { Some(false) } else { holds };
        set_level(Level::NoThinAir, holds);
    } else {
        let ends = objects.iter().zip(0..).map(|(object, key)| {
            let of_key: Vec<_> =
                without_impossible_swaps(objects, all.clone()).into_iter().filter(|call| call.key.0 == key).collect();
            match object {
                Object::Register | Object::Text => {
                    Some(!matches!(infer_reads_from(objects, &of_key), ReadSources::ThinAir))
                }
                _ => is_final_state_valid(*object, key, &all),
            }
        });
        set_level(Level::NoThinAir, ends.reduce(worst).flatten());
    }
    let converged = objects.iter().zip(0..).map(|(object, key)| has_converged(*object, key, history.operations()));
    levels.insert(Level::NoThinAir, converged.fold(levels[&Level::NoThinAir], worst));
    levels
}

fn worst(one: Option<bool>, other: Option<bool>) -> Option<bool> {
    if one == Some(false) || other == Some(false) { Some(false) } else { one.zip(other).map(|_| true) }
}

/// Checks generated histories, and returns the counts of ok, violation and unknown verdicts per level.
fn check_generated(objects: &[Object], seeds: std::ops::Range<u64>) -> BTreeMap<Level, [u64; 3]> {
    let mut tally: BTreeMap<Level, [u64; 3]> = BTreeMap::new();
    for seed in seeds {
        let mut random = Random(seed);
        let mut history = generate_for_types(&mut random, objects, 7);
        if seed % 3 == 0 {
            history = with_mixed_reads(&history, &mut random);
        }
        let model_kind = match objects[0] {
            // The levels must not depend on whether a workload checker ran first.
            first if objects.iter().any(|object| *object != first) => ModelKind::Auto,
            Object::GrowOnlySet if seed % 4 == 0 => ModelKind::SetFull,
            first => model(first),
        };
        let options = Options { model: model_kind, certificates: true, ..allowing_unchecked(1_000_000) };
        // The data type is inferred from a key's operations, so each key needs at least one update.
        let has_update =
            |key: u32| history.operations().iter().any(|call| call.key.0 == key && call.kind != Kind::Read);
        if model_kind == ModelKind::Auto && !(0..objects.len() as u32).all(has_update) {
            continue;
        }
        let show = |what: &str| {
            let mut text = Vec::new();
            write_jsonl(&history, &mut text).expect("writing to a Vec cannot fail");
            format!("{what}: {objects:?} seed {seed}\n{}", String::from_utf8_lossy(&text))
        };
        let inferred: Vec<Object> = inferred_types(&history, objects);
        let report = check_history(&history, &options);
        let wanted = expected(&inferred, &history);
        if let Err((key, refusal)) = verify_all(&history, &report, &options) {
            panic!("{}", show(&format!("key {key:?} {refusal}")));
        }
        let all = ladder(&history, &report, &options);
        let verified = verify(&history, &all, &options);
        let verified = verified.unwrap_or_else(|(level, refusal)| panic!("{}", show(&format!("{level:?} {refusal}"))));
        // Every witness, and every violation below linearizability, must verify. Evidence about text keys may be
        // skipped.
        let has_evidence = |found: &&LevelReport| {
            found.witness.is_some() || found.verdict == Verdict::Violation && found.level != Level::Linearizable
        };
        let evidence_count = all.levels.iter().filter(has_evidence).count();
        assert!(
            verified == evidence_count || inferred.contains(&Object::Text),
            "{}",
            show(&format!("verified {verified} of {evidence_count}"))
        );
        let holding: Vec<Level> =
            all.levels.iter().filter(|found| found.verdict == Verdict::Ok).map(|found| found.level).collect();
        if !holding.is_empty() {
            let level = holding[random.below(holding.len() as u64) as usize];
            assert_forgery_is_rejected(&history, level, &options, &mut random, &show);
        }
        for found in &all.levels {
            let name = found.level.name();
            let is_correct = match (wanted[&found.level], found.verdict) {
                (Some(true), Verdict::Ok) | (Some(false), Verdict::Violation) | (None, Verdict::Unknown) => true,
                // If reads are ambiguous, a stronger level may still imply this one.
                (None, Verdict::Ok) if found.level == Level::NoThinAir => false,
                (None, Verdict::Ok) => [Level::Sequential, Level::CausalConvergence, Level::Causal]
                    .iter()
                    .any(|stronger| *stronger < found.level && wanted[stronger] == Some(true)),
                (None, Verdict::Violation) => false,
                _ => false,
            };
            assert!(
                is_correct,
                "{}",
                show(&format!("{name} is {:?}, expected {:?}: {}", found.verdict, wanted[&found.level], found.words))
            );
            assert!(found.verdict != Verdict::Violation || !found.words.is_empty());
            let single = check_level(&history, &report, &options, found.level);
            let same = single
                .levels
                .iter()
                .find(|report| report.level == found.level)
                .expect("the requested level is reported");
            assert_eq!(same.verdict, found.verdict, "{}", show(&format!("{name} checked on its own")));
            let slot = match found.verdict {
                Verdict::Ok => 0,
                Verdict::Violation => 1,
                Verdict::Unknown => 2,
            };
            tally.entry(found.level).or_default()[slot] += 1;
        }
    }
    tally
}

/// Asserts that the verifier rejects a random set of operations offered as a refutation of a level that holds.
fn assert_forgery_is_rejected(
    history: &History,
    level: Level,
    options: &Options,
    random: &mut Random,
    show: &dyn Fn(&str) -> String,
) {
    let mut operations: Vec<u32> = (0..history.len() as u32).filter(|_| random.chance(60)).collect();
    if random.chance(50) {
        operations.reverse();
    }
    let description = "forged".to_string();
    let forged = LevelReport { level, verdict: Verdict::Violation, words: description, operations, witness: None };
    let forged = Ladder { levels: vec![forged], staleness: None };
    let verified = verify(history, &forged, options);
    assert!(!matches!(verified, Ok(1..)), "{}", show(&format!("forged {}: {:?}", level.name(), forged.levels[0])));
}

/// Returns each key's data type as its operations imply: text without appends is a register, and a set without removals
/// is grow-only.
pub(crate) fn inferred_types(history: &History, objects: &[Object]) -> Vec<Object> {
    let has = |key: u32, kind| history.operations().iter().any(|call| call.key.0 == key && call.kind == kind);
    let inferred = |(object, key): (&Object, u32)| match object {
        Object::Text if !has(key, Kind::Append) => Object::Register,
        Object::Set if !has(key, Kind::Remove) => Object::GrowOnlySet,
        other => *other,
    };
    objects.iter().zip(0..).map(inferred).collect()
}

fn assert_agrees(object: Object) {
    let mut tally: BTreeMap<Level, [u64; 3]> = BTreeMap::new();
    // Test with one key and with two.
    for (keys, seeds) in [(1, 0..history_count() / 2), (2, history_count() / 2..history_count())] {
        for (level, counts) in check_generated(&vec![object; keys], seeds) {
            tally.entry(level).or_default().iter_mut().zip(counts).for_each(|(sum, count)| *sum += count);
        }
    }
    println!("{}: {tally:?}", object.name());
    for (level, [ok, violation, _]) in tally {
        assert!(
            ok > history_count() / 50 && violation > history_count() / 100,
            "{} {}: {ok} {violation}",
            object.name(),
            level.name()
        );
    }
}

#[test]
fn registers_agree_with_brute_force() {
    assert_agrees(Object::Register);
}

#[test]
fn texts_agree_with_brute_force() {
    assert_agrees(Object::Text);
}

#[test]
fn grow_only_sets_agree_with_brute_force() {
    assert_agrees(Object::GrowOnlySet);
}

#[test]
fn sets_agree_with_brute_force() {
    assert_agrees(Object::Set);
}

#[test]
fn counters_agree_with_brute_force() {
    assert_agrees(Object::Counter);
}

#[test]
fn queues_agree_with_brute_force() {
    assert_agrees(Object::Queue);
    assert_agrees(Object::UnorderedQueue);
}

#[test]
fn total_queues_agree_with_their_definition() {
    assert_agrees(Object::TotalQueue);
}

#[test]
fn locks_agree_with_brute_force() {
    assert_agrees(Object::Mutex);
    assert_agrees(Object::FencedLock);
}

#[test]
fn mixed_data_types_agree_with_brute_force() {
    let pairs = [
        [Object::Register, Object::GrowOnlySet],
        [Object::Text, Object::Register],
        [Object::GrowOnlySet, Object::Text],
        [Object::Counter, Object::Set],
        [Object::Set, Object::Register],
        [Object::Text, Object::Counter],
    ];
    for (objects, at) in pairs.iter().zip(0..) {
        let tally = check_generated(objects, at * 1_000_000..at * 1_000_000 + history_count() / 10);
        assert!(tally[&Level::Sequential][1] > 0, "{objects:?}: {tally:?}");
    }
}

/// Returns a copy with three more reads of its key, marked final. Each returns the result of some earlier read. In
/// half of the copies, more writes time out.
fn with_final_reads(history: &History, random: &mut Random) -> Option<History> {
    let reads: Vec<_> = history.operations().iter().filter(|read| read.kind == Kind::Read).collect();
    let end = history.operations().iter().map(|operation| operation.invoke).max()? + 3;
    let mut longer = history.subset(&[]);
    let timeout_percent = [0, 60][random.below(2) as usize];
    for operation in history.operations().iter().cloned() {
        let times_out = operation.kind != Kind::Read && random.chance(timeout_percent);
        longer.push(if times_out { operation.unknown() } else { operation });
    }
    for at in 0..3 {
        let mut read = (*reads.get(random.below(reads.len().max(1) as u64) as usize)?).clone();
        (read.client, read.invoke, read.is_final) = (longer.client(&format!("final {at}")), end + 2 * at, true);
        read.ret = read.invoke + random.below(3) as i64;
        longer.push(read);
    }
    Some(longer)
}

#[test]
fn convergence_agrees_with_its_definition_and_never_refutes_a_linearizable_history() {
    for object in [Object::Register, Object::Text, Object::GrowOnlySet, Object::Set, Object::Counter] {
        let mut tally = [0; 3];
        for seed in 0..history_count() {
            let mut random = Random(seed);
            let generated = generate_for_types(&mut random, &[object], 6);
            let Some(history) = with_final_reads(&generated, &mut random) else { continue };
            let wanted = expected(&inferred_types(&history, &[object]), &history);
            let options = Options { model: model(object), ..allowing_unchecked(1_000_000) };
            let ladder = check_level(&history, &check_history(&history, &options), &options, Level::NoThinAir);

            let case = || format!("{object:?} seed {seed} {ladder:?}\n{:#?}", history.operations());
            let verdict = ladder.verdict(Level::NoThinAir);
            let holds = (verdict != Verdict::Unknown).then_some(verdict == Verdict::Ok);
            assert_eq!(holds, wanted[&Level::NoThinAir], "{}", case());
            assert!(holds != Some(false) || wanted[&Level::Linearizable] == Some(false), "{}", case());
            let verified = verify(&history, &ladder, &options).unwrap_or_else(|error| panic!("{error:?} {}", case()));
            assert!(verified == usize::from(holds == Some(false)) || object == Object::Text, "{}", case());
            tally[verdict as usize] += 1;
        }
        let [ok, unknown, violation] = tally;
        assert!(ok.min(violation) > history_count() / 10 && unknown > history_count() / 200, "{object:?} {tally:?}");
    }
}

#[test]
fn undefined_level_error_lists_supported_levels() {
    for object in Object::ALL {
        let history =
            (0..).map(|seed| generate_for_types(&mut Random(seed), &[object], 9)).find(|history| history.len() > 8);
        let history = history.expect("some generated history is long enough");
        let inferred = inferred_types(&history, &[object])[0];
        for level in Level::ALL {
            let error = quorate_checker::levels::defined(&history, model(object), level).err();
            assert_eq!(error.is_none(), inferred.check_method(level).is_some(), "{} {}", object.name(), level.name());
            if let Some(error) = error {
                let text = error.to_string();
                assert!(text.starts_with(&format!("{} is not defined for this model", level.name())), "{text}");
                assert!(error.defined.iter().all(|level| text.contains(level.name())), "{text}");
            }
        }
    }
}

/// Renders the "Levels" section of the support page.
fn levels_section() -> String {
    let mut text = String::from(SECTION_HEADER);
    for level in Level::ALL {
        text.push_str(&format!(" {} |", level.name()));
    }
    text.push_str(&format!("\n|---|{}\n", "---|".repeat(Level::ALL.len())));
    for object in Object::ALL {
        text.push_str(&format!("| {} |", object.name()));
        for level in Level::ALL {
            let method = match object.check_method(level) {
                None => "-",
                Some(CheckMethod::RealTime) => "real time",
                Some(CheckMethod::OneOrder) => "total order",
                Some(CheckMethod::OrderPerKey) => "order per key",
                Some(CheckMethod::ReadsFrom) => "reads-from",
                Some(CheckMethod::Origin) => "origin",
                Some(CheckMethod::FinalReads) => "final reads",
                Some(CheckMethod::TotalQueue) => "total queue",
            };
            text.push_str(&format!(" {method} |"));
        }
        text.push('\n');
    }
    text.push_str(LEGEND);
    text
}

const SECTION_HEADER: &str = "\
Each cell names the check that decides a level. `-` means that the level is undefined for the data type; requesting it
is an error (exit code 2). `checker/tests/levels.rs` compares each cell with brute force on 2,000 generated histories.

| data type |";

const LEGEND: &str = "
- **real time**: each key has a valid order of operations that respects real time. If that order covers every read and
  each client's program order, it implies the other levels, except where final reads or total queue decide.
- **total order**: one valid order across all keys respects each client's program order. Near-linear for grow-only sets
  whose elements are added once; otherwise a search within the budget.
- **order per key**: the same for each key separately. Near-linear for registers, texts and grow-only sets.
- **reads-from**: each read is matched to the writes that it observed. A write that must precede the read, through
  program order and reads-from, must be in its result or be overwritten by a write that is. If a result could come from
  several writes, the verdict is unknown, unless a stronger level holds or a weaker one is violated.
- **origin**: no read returns a value that no operation could have produced. Such a value violates every level. The
  reads of a key that are marked `:final?` must also have [converged](checker.md#eventual-consistency).
- **final reads**: as origin, and the final reads of a key contain everything that must be present and nothing that must
  be absent. Final reads are those marked `:final?`, or else each client's last read that began after all acknowledged
  writes of the key completed. Without one, the verdict is unknown. This check uses real time, so a sequentially
  consistent history can fail it.
- **total queue**: every enqueue acknowledged before the last drain began was delivered, and every delivered element was
  enqueued. Without a completed drain, the remaining contents are unknown. In the `total-queue` model, a later element that
  was not delivered makes the verdict unknown, and a dequeue with an unknown outcome delivers nothing; in the other queue
  models it may have removed one element.
";

#[test]
fn support_page_matches_the_level_table() {
    support_page::assert_section("Levels", &levels_section());
}

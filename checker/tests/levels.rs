//! Every level of every object against its plain definition, and every order against the verifier.
//!
//! `QUORATE_CHECKER_HISTORIES` sets how many histories are drawn of each object (default 2,000): each is judged at every
//! level that its object has, so as many are drawn for each cell of the table.

mod common;

use std::collections::BTreeMap;

use common::Random;
use common::causality::{Causality, Origin, origin, possible};
use common::cells::{calls, is_linearizable, is_sequential, is_sequential_per_key};
use common::draw_cells::draw;
use common::ends::end;
use quorate_checker::levels::{How, Ladder, Level, LevelReport, Object, check_level, ladder, verify};
use quorate_checker::{History, Kind, ModelKind, Options, Verdict, check_history, verify_all, write_jsonl};

fn drawn() -> u64 {
    std::env::var("QUORATE_CHECKER_HISTORIES").ok().and_then(|count| count.parse().ok()).unwrap_or(2_000)
}

fn model(object: Object) -> ModelKind {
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
        Object::Named => unreachable!("no object"),
    }
}

/// What the definitions say of each level; none where they leave it open.
fn expected(objects: &[Object], history: &History) -> BTreeMap<Level, Option<bool>> {
    let all = calls(history);
    let linearizable = is_linearizable(objects, &all);
    let mut levels = BTreeMap::from([
        (Level::Linearizable, Some(linearizable)),
        (Level::Sequential, Some(is_sequential(objects, &all))),
        (Level::PerKeySequential, Some(is_sequential_per_key(objects, &all))),
    ]);
    let mut causal = |level: Level, holds: Option<bool>| {
        levels.insert(level, holds);
    };
    let sessions = [Level::ReadYourWrites, Level::MonotonicReads, Level::MonotonicWrites, Level::WritesFollowReads];
    let related = |object: &Object| matches!(object, Object::Register | Object::Text | Object::GrowOnlySet);
    if objects.iter().all(related) {
        let all = possible(objects, all.clone());
        let found = origin(objects, &all);
        let every = [Level::CausalConvergence, Level::Causal].into_iter().chain(sessions);
        match &found {
            Origin::Nobody => every.for_each(|level| causal(level, Some(false))),
            Origin::Several => every.for_each(|level| causal(level, None)),
            Origin::One(from) => {
                let causality = Causality::new(objects, &all, from);
                causal(Level::CausalConvergence, Some(causality.is_convergent()));
                causal(Level::Causal, Some(causality.is_causal()));
                sessions.into_iter().for_each(|level| causal(level, Some(causality.session_level(level))));
            }
        }
        let of_key = |(object, key): (&Object, u32)| match object {
            Object::GrowOnlySet => end(*object, key, &all),
            _ => Some(true),
        };
        let ends: Vec<Option<bool>> = objects.iter().zip(0..).map(of_key).collect();
        let holds = ends.iter().copied().reduce(worst).flatten();
        let holds = if matches!(found, Origin::Nobody) { Some(false) } else { holds };
        causal(Level::NoThinAir, holds);
    } else {
        let ends = objects.iter().zip(0..).map(|(object, key)| {
            let of_key: Vec<_> = possible(objects, all.clone()).into_iter().filter(|call| call.key.0 == key).collect();
            match object {
                Object::Register | Object::Text => Some(!matches!(origin(objects, &of_key), Origin::Nobody)),
                _ => end(*object, key, &all),
            }
        });
        causal(Level::NoThinAir, ends.reduce(worst).flatten());
    }
    if linearizable && !objects.contains(&Object::TotalQueue) {
        levels.values_mut().for_each(|holds| *holds = Some(true));
    }
    levels
}

fn worst(one: Option<bool>, other: Option<bool>) -> Option<bool> {
    if one == Some(false) || other == Some(false) { Some(false) } else { one.zip(other).map(|_| true) }
}

/// The tally of one object: for each level how many hold, do not, and are not known.
fn check(objects: &[Object], seeds: std::ops::Range<u64>) -> BTreeMap<Level, [u64; 3]> {
    let mut tally: BTreeMap<Level, [u64; 3]> = BTreeMap::new();
    for seed in seeds {
        let mut random = Random(seed);
        let history = draw(&mut random, objects, 7);
        let asked =
            if objects.iter().all(|object| *object == objects[0]) { model(objects[0]) } else { ModelKind::Auto };
        let options = Options { model: asked, certificates: true, ..Options::deterministic(1_000_000) };
        // Two objects are told apart by their calls, so each key needs one.
        let is_told = |key: u32| history.operations().iter().any(|call| call.key.0 == key && call.kind != Kind::Read);
        if asked == ModelKind::Auto && !(0..objects.len() as u32).all(is_told) {
            continue;
        }
        let show = |what: &str| {
            let mut text = Vec::new();
            write_jsonl(&history, &mut text).expect("memory takes everything");
            format!("{what}: {objects:?} seed {seed}\n{}", String::from_utf8_lossy(&text))
        };
        let told: Vec<Object> = told_apart(&history, objects);
        let report = check_history(&history, &options);
        let wanted = expected(&told, &history);
        if let Err((key, refusal)) = verify_all(&history, &report, &options) {
            panic!("{}", show(&format!("key {key:?} {refusal}")));
        }
        let all = ladder(&history, &report, &options);
        let verified = verify(&history, &all, &options);
        let verified = verified.unwrap_or_else(|(level, refusal)| panic!("{}", show(&format!("{level:?} {refusal}"))));
        // Every level below linearizable that does not hold is shown by calls that say so; which writes a text shows is left open.
        let is_shown = |found: &&LevelReport| {
            found.witness.is_some() || found.verdict == Verdict::Violation && found.level != Level::Linearizable
        };
        let shown = all.levels.iter().filter(is_shown).count();
        assert!(verified == shown || told.contains(&Object::Text), "{}", show(&format!("{verified} of {shown}")));
        let holding: Vec<Level> =
            all.levels.iter().filter(|found| found.verdict == Verdict::Ok).map(|found| found.level).collect();
        if !holding.is_empty() && !touches(&history) {
            let level = holding[random.below(holding.len() as u64) as usize];
            refuses_what_is_forged(&history, level, &options, &mut random, &show);
        }
        for found in &all.levels {
            let name = found.level.name();
            let right = match (wanted[&found.level], found.verdict) {
                (Some(true), Verdict::Ok) | (Some(false), Verdict::Violation) | (None, Verdict::Unknown) => true,
                // Where answers could show several writes a level may be known by another one.
                (None, Verdict::Ok) => [Level::Sequential, Level::CausalConvergence, Level::Causal]
                    .iter()
                    .any(|stronger| *stronger < found.level && wanted[stronger] == Some(true)),
                (None, Verdict::Violation) => false,
                _ => false,
            };
            assert!(
                right,
                "{}",
                show(&format!("{name} is {:?}, not {:?}: {}", found.verdict, wanted[&found.level], found.words))
            );
            assert!(found.verdict != Verdict::Violation || !found.words.is_empty());
            let alone = check_level(&history, &report, &options, found.level);
            let same = alone.levels.iter().find(|report| report.level == found.level).expect("it was asked");
            assert_eq!(same.verdict, found.verdict, "{}", show(&format!("{name} alone")));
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

/// Does a client call at the very moment at which its last call ended? Real time leaves the order of the two open, and what
/// is linearizable keeps every level; each client's own order has them one after the other.
fn touches(history: &History) -> bool {
    let calls = history.operations();
    calls.iter().any(|one| calls.iter().any(|other| one.client == other.client && one.end() == other.invoke))
}

/// A level that holds is refuted by no calls, whichever they are.
fn refuses_what_is_forged(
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
    let words = "forged".to_string();
    let forged = LevelReport { level, verdict: Verdict::Violation, words, operations, witness: None };
    let forged = Ladder { levels: vec![forged], staleness: None };
    let verified = verify(history, &forged, options);
    assert!(!matches!(verified, Ok(1..)), "{}", show(&format!("forged {}: {:?}", level.name(), forged.levels[0])));
}

/// What the keys are by their calls: one that nobody appends to is a register, one that nothing is removed from only grows.
fn told_apart(history: &History, objects: &[Object]) -> Vec<Object> {
    let has = |key: u32, kind| history.operations().iter().any(|call| call.key.0 == key && call.kind == kind);
    let told = |(object, key): (&Object, u32)| match object {
        Object::Text if !has(key, Kind::Append) => Object::Register,
        Object::Set if !has(key, Kind::Remove) => Object::GrowOnlySet,
        other => *other,
    };
    objects.iter().zip(0..).map(told).collect()
}

fn agrees(object: Object) {
    let mut tally: BTreeMap<Level, [u64; 3]> = BTreeMap::new();
    // One key and two.
    for (keys, seeds) in [(1, 0..drawn() / 2), (2, drawn() / 2..drawn())] {
        for (level, counts) in check(&vec![object; keys], seeds) {
            tally.entry(level).or_default().iter_mut().zip(counts).for_each(|(sum, count)| *sum += count);
        }
    }
    println!("{}: {tally:?}", object.name());
    for (level, [ok, violation, _]) in tally {
        assert!(ok > drawn() / 50 && violation > drawn() / 100, "{} {}: {ok} {violation}", object.name(), level.name());
    }
}

#[test]
fn registers_agree_with_brute_force() {
    agrees(Object::Register);
}

#[test]
fn texts_agree_with_brute_force() {
    agrees(Object::Text);
}

#[test]
fn grow_only_sets_agree_with_brute_force() {
    agrees(Object::GrowOnlySet);
}

#[test]
fn sets_agree_with_brute_force() {
    agrees(Object::Set);
}

#[test]
fn counters_agree_with_brute_force() {
    agrees(Object::Counter);
}

#[test]
fn queues_agree_with_brute_force() {
    agrees(Object::Queue);
    agrees(Object::UnorderedQueue);
}

#[test]
fn total_queues_agree_with_their_definition() {
    agrees(Object::TotalQueue);
}

#[test]
fn locks_agree_with_brute_force() {
    agrees(Object::Mutex);
    agrees(Object::FencedLock);
}

#[test]
fn keys_that_are_different_objects_agree_with_brute_force_too() {
    let pairs = [
        [Object::Register, Object::GrowOnlySet],
        [Object::Text, Object::Register],
        [Object::GrowOnlySet, Object::Text],
        [Object::Counter, Object::Set],
        [Object::Set, Object::Register],
        [Object::Text, Object::Counter],
    ];
    for (objects, at) in pairs.iter().zip(0..) {
        let tally = check(objects, at * 1_000_000..at * 1_000_000 + drawn() / 10);
        assert!(tally[&Level::Sequential][1] > 0, "{objects:?}: {tally:?}");
    }
}

#[test]
fn a_level_that_is_not_defined_is_refused_with_those_that_are() {
    for object in Object::ALL {
        let history = (0..).map(|seed| draw(&mut Random(seed), &[object], 9)).find(|history| history.len() > 8);
        let history = history.expect("some are long");
        let told = told_apart(&history, &[object])[0];
        for level in Level::ALL {
            let refused = quorate_checker::levels::defined(&history, model(object), level).err();
            assert_eq!(refused.is_none(), told.how(level).is_some(), "{} {}", object.name(), level.name());
            if let Some(refused) = refused {
                let text = refused.to_string();
                assert!(text.starts_with(&format!("{} is not defined for this model", level.name())), "{text}");
                assert!(refused.defined.iter().all(|level| text.contains(level.name())), "{text}");
            }
        }
    }
}

/// The page with the table of all cells.
fn page() -> String {
    let mut text = String::from(HEAD);
    for level in Level::ALL {
        text.push_str(&format!(" {} |", level.name()));
    }
    text.push_str(&format!("\n|---|{}\n", "---|".repeat(Level::ALL.len())));
    for object in Object::ALL {
        text.push_str(&format!("| {} |", object.name()));
        for level in Level::ALL {
            let how = match object.how(level) {
                None => "-",
                Some(How::RealTime) => "real time",
                Some(How::OneOrder) => "one order",
                Some(How::OrderPerKey) => "an order a key",
                Some(How::ReadsFrom) => "reads-from",
                Some(How::Origin) => "origin",
                Some(How::FinalReads) => "final reads",
                Some(How::TotalQueue) => "total queue",
            };
            text.push_str(&format!(" {how} |"));
        }
        text.push('\n');
    }
    text.push_str(TAIL);
    text
}

const HEAD: &str = "# Levels

Which level is defined for which object, and how it is judged there. `-`: not defined, and whoever asks is told so (exit 2).
This page is written by `tests/levels.rs`, from the table that the judge reads; `QUORATE_CHECKER_PAGE=write` writes it anew.

| |";

const TAIL: &str = "
Every cell is held to its plain definition by `tests/levels.rs`: 2,000 drawn histories each in a run without options, half of
them with one key, half with two; `QUORATE_CHECKER_HISTORIES` sets how many. Ties, calls of unknown outcome that began to take
effect late or never, failed calls, values that repeat, names of clients that are used again, and final marks are among them.
Orders that a judge found are verified, and so are the calls that show that a level does not hold: by a verifier that knows no
judge, and refuses whatever else is put before it. What it leaves open is which writes a text shows.

- *real time*: one order of each key that respects real time. What keeps it keeps every level to the right, whatever the object.
- *one order*: of all keys together; a client's calls stand in it as they were made, and nothing else is asked. Near-linear for
  grow-only sets whose elements were added once each, a search within the budget else.
- *an order a key*: the same for each key by itself. Near-linear for registers, texts and grow-only sets.
- *reads-from*: what an answer shows it read from: a register the one write, a text the write that it begins with and each append
  behind it, a grow-only set the add of each element. What came causally before an answer (by sessions and reads-from) must be
  in it, or be replaced by what is. Of a text it must also stand in no order that causality forbids. In a set nothing is replaced, so
  to read monotonically is to read more. Where an answer could come from several writes, these levels are unknown, unless a
  stronger one holds or a weaker one does not.
- *origin*: nothing was seen that nobody can have produced. That is a violation at every level.
- *final reads*: and what the last reads of a key show is all that must be there, and nothing that must not. They are those that the
  record marks (`:final?`), else each client's last that began after all acknowledged writes of the key had ended. Without any the
  level is unknown. A final read asks for real time, so only a linearizable history is sure to keep this level: one that is
  sequential need not.
- *total queue*: what was acknowledged to have gone in before the last drain began came out, and nothing else did. Without a drain
  that ended, what is left inside is unknown.
";

#[test]
fn the_page_of_levels_is_the_table() {
    let file = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("LEVELS.md");
    if std::env::var("QUORATE_CHECKER_PAGE").is_ok_and(|asked| asked == "write") {
        std::fs::write(&file, page()).expect("the page can be written");
    }
    assert_eq!(std::fs::read_to_string(&file).expect("the page"), page());
}

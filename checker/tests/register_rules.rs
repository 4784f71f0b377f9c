//! One test for each rule of register checking and each known pitfall.

use crate::common::{Random, allowing_unchecked, generate_history, generate_shape};
use crate::scaled::scaled;
use quorate_checker::levels;
use quorate_checker::levels::staleness;
use quorate_checker::{
    Anomaly, FailedCas, Format, History, Identity, Kind, Level, Method, Operation, Options, Outcome, Report, Value,
    Verdict, check_history, read, read_jsonl, strongest, verify,
};

/// Parses one operation per line, as `client call value start-end`: for example `a put 1 0-5`, `b get 1 6-8` or
/// `c cas 1>2 3-4`.
///
/// An end of `?` is an unknown outcome and a trailing `!` a definite failure. `@x` gives a version, `~one` a level, and
/// `=v` the value that a failed swap observed. `nil` is absent, and numbers are parsed as text.
fn history(text: &str) -> History {
    let mut history = History::new();
    let key = history.key("k");
    for line in text.lines().map(str::trim).filter(|line| !line.is_empty()) {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let client = history.client(fields[0]);
        let value = |text: &str| if text == "nil" { Value::Absent } else { Value::text(text) };
        let (literal, times) = if fields[1] == "del" { ("nil", fields[2]) } else { (fields[2], fields[3]) };
        let failed = times.ends_with('!');
        let (start, end) = times.trim_end_matches('!').split_once('-').expect("start-end");
        let start: i64 = start.parse().expect("a time");
        let until = end.parse().unwrap_or(start);
        let mut operation = match (fields[1], literal.split_once('>')) {
            ("get", _) => Operation::new(client, key, Kind::Read, value(literal), start, until),
            ("cas", Some((from, to))) => Operation::cas(client, key, value(from), value(to), start, until),
            _ => Operation::new(client, key, Kind::Write, value(literal), start, until),
        };
        for extra in &fields[2..] {
            if let Some(version) = extra.strip_prefix('@') {
                operation = operation.with_version(Value::text(version));
            } else if let Some(level) = extra.strip_prefix('~') {
                operation = operation.at_level(Level::from_name(level).expect("a level"));
            } else if let Some(seen) = extra.strip_prefix('=') {
                operation = operation.having_seen(value(seen));
            }
        }
        if end.starts_with('?') {
            operation = operation.unknown();
        }
        history.push(if failed { operation.failed() } else { operation });
    }
    history
}

fn check(text: &str, failed_cas: FailedCas) -> Report {
    let history = history(text);
    let options = Options { failed_cas, certificates: true, ..allowing_unchecked(100_000) };
    let report = check_history(&history, &options);
    verify(&history, &report.keys[0], &options).expect("the certificate should verify");
    report
}

fn expect_ok(text: &str) -> Report {
    let report = check(text, FailedCas::Mismatch);
    assert_eq!(report.verdict, Verdict::Ok, "{text}\n{:?}", report.keys);
    report
}

fn expect_violation(text: &str) -> (Anomaly, Vec<u32>) {
    let report = check(text, FailedCas::Mismatch);
    assert_eq!(report.verdict, Verdict::Violation, "{text}");
    let violation = report.keys[0].violation.clone().expect("a violation verdict has a counterexample");
    (violation.anomaly, violation.operations)
}

#[test]
fn intervals_are_closed() {
    expect_ok("a put 1 0-5\n b get nil 5-6");
    assert_eq!(expect_violation("a put 1 0-5\n b get nil 6-7"), (Anomaly::Overlap, vec![0, 1]));
}

#[test]
fn stale_read_counterexample_has_only_the_read_and_two_writes() {
    let text = "a put 1 0-1\n a put 2 2-3\n c get 2 3-3\n c put 9 100-101\n b get 1 4-5\n d get 2 6-7";
    let (anomaly, mut operations) = expect_violation(text);
    operations.sort_unstable();
    assert_eq!((anomaly, operations), (Anomaly::Overlap, vec![0, 1, 4]));
}

#[test]
fn stale_read_is_explained_in_one_sentence() {
    for (text, ending) in [
        (
            "a put 1 0-1\n b get nil 4-5",
            "a's write of 1 was acknowledged at 0.000001s and nothing deleted it after that",
        ),
        (
            "a put 1 0-1\n a del 2-3\n b get 1 4-5",
            "a's delete was acknowledged at 0.000003s and nothing overwrote it with 1 after that",
        ),
    ] {
        let description =
            check(text, FailedCas::Mismatch).keys[0].violation.clone().expect("the stale read is a violation").words;
        assert!(description.starts_with("b read") && description.ends_with(ending), "{description}");
    }
}

#[test]
fn never_written_value_differs_from_aborted_read() {
    assert_eq!(expect_violation("a get 7 0-1"), (Anomaly::NeverWritten, vec![0]));
    assert_eq!(expect_violation("a put 7 0-1!\n b get 7 2-3"), (Anomaly::AbortedRead, vec![1, 0]));
    // A failed write is not an aborted read if another write may have produced the same value.
    expect_ok("a put 7 0-1!\n c put 7 0-?\n b get 7 2-3");
}

#[test]
fn an_unknown_write_may_happen_late_or_never_but_only_once() {
    expect_ok("a put 1 0-?\n b get nil 5-6\n b get 1 7-8");
    expect_ok("a put 1 0-?\n b get nil 5-6");
    expect_violation("a put 1 0-?\n b put 2 1-2\n b get 1 3-4\n b get 2 5-6");
    // The write can take effect long after its client timed out.
    expect_ok("a put 1 0-?\n b put 2 10-11\n b get 1 90-91");
}

#[test]
fn observed_unknown_swap_implies_its_source_write_took_effect() {
    expect_ok("a put 1 0-?\n b cas 1>2 1-?\n c get 2 5-6");
    expect_violation("b cas 1>2 1-?\n c get 2 5-6");
    expect_violation("a put 1 0-?\n b cas 1>2 1-?\n c get 2 5-6\n c get 1 7-8");
}

#[test]
fn swaps_form_chains_and_each_write_is_swapped_at_most_once() {
    expect_ok("a put 1 0-1\n a cas 1>2 2-3\n a cas 2>3 4-5\n b get 2 2-5\n b get 3 5-6");
    assert_eq!(expect_violation("a put 1 0-1\n a cas 1>2 2-9\n b cas 1>3 2-9").0, Anomaly::SwappedTwice);
    assert_eq!(expect_violation("a cas 1>2 0-9\n b cas 2>1 0-9").0, Anomaly::SwapCycle);
    assert_eq!(expect_violation("a cas 1>2 0-9").0, Anomaly::NeverWritten);
    assert_eq!(expect_violation("a put 1 0-1\n a cas 1>2 2-3\n a cas 2>3 4-5\n b get 2 6-7").0, Anomaly::Torn);
    // A chain of swaps is contiguous: no other write fits between its links.
    expect_violation("a put 1 0-1\n a cas 1>2 10-11\n b put 9 4-5");
}

#[test]
fn failed_swap_is_an_observation_only_in_mismatch_mode() {
    let text = "a put 1 0-1\n b cas 1>2 2-3!\n b get 1 4-5";
    expect_violation(text);
    assert_eq!(check(text, FailedCas::Never).verdict, Verdict::Ok);
    expect_ok("a put 1 0-1\n b cas 5>2 2-3!\n b get 1 4-5");
    // The value that a failed swap observed counts as a read.
    expect_violation("a put 1 0-1\n a put 2 2-3\n b cas 5>6 4-5! =1");
    // The failed swap needs a value other than 1, which only the unread unknown write provides.
    expect_ok("a put 1 0-1\n c put 9 0-?\n b cas 1>2 2-3!\n a put 3 4-5");
}

#[test]
fn null_zero_and_empty_are_distinct() {
    expect_ok("a put 0 0-1\n b get 0 2-3");
    expect_violation("a put 0 0-1\n b get nil 2-3");
    let empty = r#"{"p":"a","f":"put","k":"k","v":"","inv":0,"ret":1,"r":"ok"}
{"p":"a","f":"get","k":"k","v":null,"inv":2,"ret":3,"r":"ok"}"#;
    let history = read_jsonl(empty.as_bytes()).expect("the input is well-formed");
    assert_eq!(check_history(&history, &Options::default()).verdict, Verdict::Violation);
}

#[test]
fn the_initial_value_is_a_write_before_everything() {
    expect_ok("b get nil 0-1\n a put 1 2-3");
    expect_violation("a put 1 0-1\n b get 1 2-3\n b get nil 4-5");
    let history = history("b get 5 0-1\n a put 1 2-3");
    let options = Options { init: Value::text("5"), ..Options::default() };
    assert_eq!(check_history(&history, &options).verdict, Verdict::Ok);
}

#[test]
fn deletes_are_writes_of_absent() {
    expect_ok("a put 1 0-1\n a del 2-3\n b get nil 4-5\n a put 2 6-7\n a del 8-9\n b get nil 10-11");
    expect_violation("a put 1 0-1\n a del 2-3\n b get 1 4-5");
    // Non-overlapping writes of absent need no search; concurrent deletes do.
    assert_eq!(expect_ok("a put 1 0-1\n a del 2-3\n b get nil 4-5").keys[0].method, Method::Zones);
    let both = expect_ok("a put 1 0-1\n a del 2-9\n c del 2-9\n b get nil 4-5");
    assert_eq!(both.keys[0].method, Method::Search);
}

#[test]
fn duplicate_values_are_detected_per_key() {
    let same = expect_ok("a put 1 0-9\n b put 1 0-9\n c get 1 2-3\n c put 2 20-21\n c get 2 22-23");
    assert_eq!(same.keys[0].method, Method::Search);
    expect_violation("a put 1 0-9\n b put 1 0-9\n c put 2 20-21\n c get 1 22-23");
    expect_ok("a put 1 0-1\n b cas 1>1 2-3\n c get 1 4-5");
    // A swap that restores an old value.
    expect_ok("a put 1 0-1\n a put 2 2-3\n a cas 2>1 4-5\n b get 1 6-7");
    expect_violation("a put 1 0-1\n a put 2 2-3\n a cas 2>1 4-5\n b get 2 6-7");
}

#[test]
fn versions_distinguish_equal_values() {
    let stale = "a put 1 0-1 @v1\n a put 2 2-3 @v2\n a put 1 4-5 @v3\n b get 1 6-7 @v1";
    expect_violation(stale);
    expect_ok("a put 1 0-1 @v1\n a put 2 2-3 @v2\n a put 1 4-5 @v3\n b get 1 6-7 @v3");
    // A tombstone has a version too. An unknown write gets its version from its reader.
    expect_ok("a put 1 0-1 @v1\n a del 2-3 @v2\n b get nil 4-5 @v2");
    expect_ok("a put 1 0-1 @v1\n c put 2 0-?\n b get 2 2-3 @v7\n b get 2 4-5 @v7");
}

#[test]
fn eventual_reads_are_exempt_from_linearizability() {
    expect_ok("a put 1 0-1\n a put 2 2-3\n b get 1 4-5 ~one");
    expect_violation("a put 1 0-1\n a put 2 2-3\n b get 1 4-5 ~quorum");
}

#[test]
fn read_with_unknown_value_constrains_nothing() {
    let text = r#"{"p":"a","f":"put","k":"k","v":1,"inv":0,"ret":1,"r":"ok"}
{"p":"a","f":"get","k":"k","v":{"any":1},"inv":2,"ret":3,"r":"ok"}"#;
    let history = read_jsonl(text.as_bytes()).expect("the input is well-formed");
    assert_eq!(check_history(&history, &Options::default()).verdict, Verdict::Ok);
}

#[test]
fn keys_are_checked_independently() {
    let text = r#"{"p":"a","f":"put","k":"x","v":1,"inv":0,"ret":1,"r":"ok"}
{"p":"a","f":"get","k":"y","v":null,"inv":2,"ret":3,"r":"ok"}
{"p":"a","f":"get","k":"z","v":1,"inv":4,"ret":5,"r":"ok"}"#;
    let history = read_jsonl(text.as_bytes()).expect("the input is well-formed");
    let report = check_history(&history, &Options::default());
    let verdicts: Vec<Verdict> = report.keys.iter().map(|key| key.verdict).collect();
    assert_eq!(verdicts, [Verdict::Ok, Verdict::Ok, Verdict::Violation]);
}

#[test]
fn exhausted_budget_reports_where_the_search_stopped() {
    // Many concurrent writes of few values, and a read that only an exhaustive search can refute.
    let mut text = String::new();
    for at in 0..40 {
        text.push_str(&format!("w{at} put {} 0-100\n", at % 3));
        text.push_str(&format!("s{at} cas {}>{} 0-100\n", at % 3, (at + 1) % 3));
    }
    text.push_str("r get 0 200-201\n r get 1 202-203");
    let history = history(&text);
    let options = allowing_unchecked(500);
    let report = check_history(&history, &options);
    assert_eq!(report.verdict, Verdict::Unknown);
    let blocked = report.keys[0].blocked.clone().expect("an unknown verdict has a reason");
    assert_eq!(blocked.budget, "states");
    assert!(blocked.window.len() > 10 && report.keys[0].states < 2_000, "{blocked:?}");
}

/// Returns the verdict for one of the weaker levels.
fn level(history: &History, level: levels::Level) -> Verdict {
    strongest(history, &allowing_unchecked(100_000)).verdict(level)
}

#[test]
fn failed_or_unknown_read_constrains_nothing() {
    expect_ok("a put 1 0-1\n b get 7 2-?\n b get 8 3-4!");
}

#[test]
fn nil_read_is_wildcard_in_edn_and_absent_in_native_format() {
    let edn = "{:process 0, :type :invoke, :f :write, :value 1, :time 0}
{:process 0, :type :ok, :f :write, :value 1, :time 1}
{:process 1, :type :invoke, :f :read, :value nil, :time 2}
{:process 1, :type :ok, :f :read, :value nil, :time 3}";
    let recorded = read(edn.as_bytes(), Some(Format::JepsenEdn), None).expect("the input is well-formed");
    assert_eq!(check_history(&recorded.history, &Options::default()).verdict, Verdict::Ok);
    expect_violation("a put 1 0-1\n b get nil 2-3");
}

#[test]
fn client_with_concurrent_calls_is_checked_but_has_no_session_order() {
    let text = "a put 1 0-9\n a put 2 5-15\n b get 2 16-17";
    expect_ok(text);
    // The client's program order is undefined, but a linearizable history still satisfies every weaker level.
    assert_eq!(level(&history(text), levels::Level::MonotonicWrites), Verdict::Ok);
    let stale = history("a put 1 0-9\n a put 2 5-15\n b get 2 16-17\n b get nil 18-19");
    assert_eq!(level(&stale, levels::Level::MonotonicWrites), Verdict::Unknown);
}

#[test]
fn an_operation_cannot_return_before_it_began() {
    let line = r#"{"p":"a","f":"put","k":"k","v":1,"inv":5,"ret":4,"r":"ok"}"#;
    let error = read_jsonl(line.as_bytes()).expect_err("a return before the invocation is an error").to_string();
    assert!(error.starts_with("line 1: "), "{error}");
}

#[test]
fn read_your_writes_ignores_unknown_writes() {
    // Read-your-writes does not apply to a write whose outcome the client never learned.
    let timed_out = history("a put 1 0-?\n a get nil 10-11\n a get 1 12-13");
    assert_eq!(level(&timed_out, levels::Level::ReadYourWrites), Verdict::Ok);
    assert_eq!(check_history(&timed_out, &Options::default()).verdict, Verdict::Ok);
    let acknowledged = history("a put 1 0-5\n a get nil 10-11\n a get 1 12-13");
    assert_eq!(level(&acknowledged, levels::Level::ReadYourWrites), Verdict::Violation);
}

#[test]
fn first_attempt_of_retried_write_may_still_take_effect() {
    // The first attempt may still take effect after another write, so the value reappears.
    expect_ok("a put 1 0-?\n b put 1 5-6\n c put 2 7-8\n c get 2 9-10\n d get 1 11-12");
    expect_violation("b put 1 5-6\n c put 2 7-8\n c get 2 9-10\n d get 1 11-12");
    // It takes effect at most once, so it cannot reappear after the next write.
    expect_violation("a put 1 0-?\n c put 2 7-8\n d get 1 11-12\n c put 3 13-14\n d get 3 15-16\n d get 1 17-18");
}

#[test]
fn widening_intervals_never_creates_a_violation() {
    let (mut widened, mut hidden) = (0, 0);
    let seeds = scaled(600, 3_000);
    for seed in 0..seeds {
        let mut random = Random(seed);
        let shape = generate_shape(&mut random);
        let exact = generate_history(&mut random, shape);
        let mut wide = History::new();
        wide.key("k");
        for operation in exact.operations() {
            let mut operation = operation.clone();
            operation.client = wide.client(&format!("c{}", operation.client.0));
            operation.invoke -= random.below(4) as i64;
            if operation.outcome != Outcome::Unknown {
                operation.ret += random.below(4) as i64;
            }
            wide.push(operation);
        }
        let verdict_of = |history: &History| check_history(history, &allowing_unchecked(1_000_000)).verdict;
        match (verdict_of(&exact), verdict_of(&wide)) {
            (Verdict::Ok, wide) => {
                assert_eq!(wide, Verdict::Ok, "seed {seed}");
                widened += 1;
            }
            // Seen in reverse, narrowing the intervals turned a valid history into a violation.
            (_, Verdict::Ok) => hidden += 1,
            _ => {}
        }
    }
    assert!(widened > seeds / 3 && hidden > seeds / 60, "{widened} {hidden}");
}

#[test]
fn eventual_reads_count_for_session_guarantees_and_staleness() {
    let text = "a put 1 0-1\n a put 2 2-3\n b get 2 4-5\n b get 1 6-7 ~one";
    expect_ok(text);
    let history = history(text);
    assert_eq!(level(&history, levels::Level::Linearizable), Verdict::Violation, "a level covers every read");
    assert_eq!(level(&history, levels::Level::MonotonicReads), Verdict::Violation);
    let measured = staleness::measure(&history, &Options::default());
    assert_eq!((measured.reads, measured.versions), (2, vec![1]));
}

#[test]
fn swap_to_same_value_falls_back_to_search() {
    let report = expect_ok("a put 1 0-9\n b cas 1>1 0-9\n c cas 1>1 0-9\n d get 1 2-3\n e put 2 10-11\n e get 2 12-13");
    assert_eq!(report.keys[0].method, Method::Search);
    expect_violation("a put 1 0-9\n b cas 1>1 0-9\n c cas 1>1 0-9\n e put 2 10-11\n d cas 1>1 12-13");
}

#[test]
fn failed_swap_without_observed_value_leaves_weaker_levels_unknown() {
    // The failed swap reveals only that the key did not hold 1. A total order still has a place for it.
    let silent = history("a put 1 0-1\n a put 2 2-3\n b get 1 4-5\n c cas 1>3 6-7!");
    assert_eq!(level(&silent, levels::Level::Sequential), Verdict::Ok);
    assert_eq!(level(&silent, levels::Level::Causal), Verdict::Ok);
    // If two clients disagree on the order of two writes, no total order exists.
    let split = "a put 1 0-1\n b put 2 0-1\n c get 1 2-3\n c get 2 4-5\n d get 2 2-3\n d get 1 4-5\n e cas 1>3 6-7!";
    assert_eq!(level(&history(split), levels::Level::Sequential), Verdict::Violation);
    assert_eq!(level(&history(split), levels::Level::Causal), Verdict::Unknown);
    assert_eq!(level(&history(&format!("{split} =2")), levels::Level::Causal), Verdict::Ok);
}

#[test]
fn counterexample_is_minimal_and_proves_its_unknown_writes() {
    let cases: [(&str, Anomaly, &[u32]); 9] = [
        // The swap began last, and only an early read shows that it took effect.
        ("a put 1 0-1\n b cas 1>2 10-?\n c get 2 5-13\n d put 3 4-4", Anomaly::Overlap, &[0, 1, 2, 3]),
        (
            "a put 1 0-1\n b cas 1>2 2-?\n c cas 1>3 2-?\n d get 2 5-6\n e get 3 5-6",
            Anomaly::SwappedTwice,
            &[0, 1, 2, 3, 4],
        ),
        // The write is observed through another swap, with an unknown or a known outcome.
        (
            "a put 9 0-1\n a put 1 0-1\n b cas 1>2 2-?\n c cas 1>3 2-?\n d cas 3>4 2-?\n e get 4 5-6\n f get 2 5-6",
            Anomaly::SwappedTwice,
            &[1, 2, 3, 4, 5, 6],
        ),
        (
            "a put 9 0-1\n a put 1 0-1\n b cas 1>2 2-?\n c cas 1>3 2-?\n d cas 3>4 2-9\n f get 2 5-6",
            Anomaly::SwappedTwice,
            &[1, 2, 3, 4, 5],
        ),
        // Two successful swaps are evidence enough that the write took effect.
        ("a put 1 0-?\n b cas 1>2 2-3\n c cas 1>3 2-3\n d get 1 0-9", Anomaly::SwappedTwice, &[0, 1, 2]),
        ("a cas 1>2 0-?\n b cas 2>1 0-?\n c get 1 5-6", Anomaly::SwapCycle, &[0, 1, 2]),
        ("a cas 1>2 0-9\n b cas 2>1 0-?\n c get 1 5-6", Anomaly::SwapCycle, &[0, 1]),
        // Operations after the break in the chain are not part of the counterexample.
        ("a put 1 5-6\n b get 1 0-1\n c cas 1>2 7-8\n d cas 2>3 9-10", Anomaly::Torn, &[0, 1]),
        // The second write ends at the instant the late read begins, so the early read is needed to fix the order.
        ("a put 1 0-5\n b put 2 6-20\n c get 2 10-11\n d get 1 20-21", Anomaly::Overlap, &[0, 1, 2, 3]),
    ];
    for (text, anomaly, operations) in cases {
        let (found, mut operations_found) = expect_violation(text);
        operations_found.sort_unstable();
        assert_eq!((found, &operations_found[..]), (anomaly, operations), "{text}");
    }
}

#[test]
fn version_identifies_the_write_when_the_value_is_ambiguous() {
    // Each case has a history, its verdict, and whether writes were identified by version or by value.
    let (violation, valid) = (Verdict::Violation, Verdict::Ok);
    let cases = [
        // A version that no other write has belongs to the unknown write, which takes effect at most once.
        (
            "a put 2 0-1 @v1\n c put 2 0-?\n b get 2 2-3 @v7\n b put 3 4-5 @v8\n b get 2 6-7 @v7",
            violation,
            Identity::Version,
        ),
        (
            "a put 2 0-1 @v1\n c put 2 0-?\n b put 3 4-5 @v8\n b get 2 6-7 @v7\n b get 2 8-9 @v7",
            valid,
            Identity::Version,
        ),
        // With two candidate writes, the first is only a guess. If the swap does not fit, the read observed the put.
        (
            "a put 1 0-1 @v1\n c cas 1>2 0-?\n d put 2 0-?\n a put 3 2-3 @v3\n b get 3 4-5 @v3\n b get 2 6-7 @v7",
            valid,
            Identity::Value,
        ),
        // A failed swap that reports no value but carries a version observed that version's write.
        ("a put 1 0-1 @v1\n a put 2 2-3 @v2\n b cas 5>6 4-5! @v1", violation, Identity::Version),
        ("a put 1 0-1 @v1\n a put 2 2-3 @v2\n b cas 5>6 4-5! @v2\n c cas 5>6 6-7!", valid, Identity::Version),
        // A version that matches no write makes all versions untrusted.
        ("a put 1 0-1 @v1\n a put 2 2-3 @v2\n b cas 5>6 4-5! @v9", valid, Identity::Value),
        // The swap says "not 2" but has the version of 2. The versions are inconsistent, so the values decide.
        ("a put 1 0-1 @v1\n a put 2 2-9 @v2\n b cas 2>6 4-5! @v2", valid, Identity::Value),
        // Likewise for a read that has the version of another value.
        ("a put 1 0-1 @v1\n a put 2 2-9 @v2\n b get 1 4-5 @v2", valid, Identity::Value),
    ];
    for (text, verdict, identity) in cases {
        let report = check(text, FailedCas::Mismatch);
        assert_eq!((report.verdict, report.keys[0].identity), (verdict, identity), "{text}\n{report:?}");
    }
}

#[test]
fn failed_swap_needs_no_search_if_it_fits_the_zone_order() {
    for text in [
        "a put 1 0-1\n b cas 5>2 2-3!",
        // Intervals are closed: the swap may precede a write that ends when it begins, or follow one that begins when
        // it ends.
        "a put 1 0-5\n b cas 1>2 5-6!",
        "a put 1 5-6\n b cas nil>2 4-5!",
        // The second swap would fit before the first, but must follow it in real time.
        "a put 1 0-100\n b put 2 1-100\n c cas nil>9 2-3!\n c cas 2>9 4-5!",
        "a put 1 0-100\n c cas nil>9 2-4!\n d cas 1>9 4-5!",
    ] {
        assert_eq!(expect_ok(text).keys[0].method, Method::Zones, "{text}");
    }
    // Only a different write order has a place for the swap.
    assert_eq!(expect_ok("a put 1 0-9\n b put 2 0-9\n c cas 2>9 10-11!").keys[0].method, Method::Search);
}

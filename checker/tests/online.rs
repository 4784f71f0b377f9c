//! Tests of the online checker: it gives the same verdicts, stops at the first illegal return, and needs memory only
//! for open operations.

use crate::common::{Random, generate_history, generate_shape, is_linearizable};
use crate::counts;
use crate::scaled::scaled;
use quorate_checker::{
    Anomaly, ClientId, FailedCas, History, KeyId, Kind, Level, NEVER, Online, Operation, Options, Time, Value, Verdict,
    write_jsonl,
};

/// Returns invocations and returns in time order, with invocations first at equal times.
fn events(history: &History) -> Vec<(Time, bool, u64)> {
    let mut events = Vec::new();
    for (id, operation) in history.operations().iter().enumerate() {
        events.push((operation.invoke, false, id as u64));
        // An unknown outcome is reported at some time, which may as well be the end.
        events.push((operation.ret, true, id as u64));
    }
    events.sort();
    events
}

/// Returns the history as known just after the return `last`, or just before it if `exclusive` is set.
fn prefix(history: &History, events: &[(Time, bool, u64)], last: usize, exclusive: bool) -> History {
    let mut known = History::new();
    let key = known.key("k");
    let returned =
        |id: u64| events[..last + usize::from(!exclusive)].contains(&(history.operation(id as u32).ret, true, id));
    for (_, is_return, id) in &events[..=last] {
        if *is_return {
            continue;
        }
        let mut operation = history.operation(*id as u32).clone();
        operation.client = known.client(&format!("c{}", operation.client.0));
        operation.key = key;
        match operation.kind {
            _ if returned(*id) => known.push(operation),
            Kind::Read => continue,
            _ => known.push(operation.unknown()),
        };
    }
    known
}

#[test]
fn online_checker_matches_brute_force_and_reports_first_illegal_return() {
    let count = counts::histories(1_500, 20_000);
    let (mut legal, mut illegal, mut undecided) = (0, 0, 0);
    for seed in 0..count {
        let mut random = Random(seed ^ 0x00c0_ffee);
        let shape = generate_shape(&mut random);
        let history = generate_history(&mut random, shape);
        let mut online = Online::new(&Options::default());
        let events = events(&history);
        let mut first = None;
        for (at, (_, is_return, id)) in events.iter().enumerate() {
            let operation = history.operation(*id as u32);
            if !is_return {
                online.on_invoke(*id, operation);
                // Sometimes a write's version is known before it returns, even if it never does.
                if let (Some(version), true) = (operation.version(), operation.kind != Kind::Read && seed % 2 == 0) {
                    online.on_version(*id, operation.key, version.clone());
                }
            } else if online.on_return(*id, operation).is_err() {
                first = Some(at);
                break;
            }
        }
        let oracle = |history: &History, by_version| is_linearizable(history, FailedCas::Mismatch, by_version);
        let show = || {
            let mut text = Vec::new();
            write_jsonl(&history, &mut text).expect("writing to a Vec cannot fail");
            format!(
                "seed {seed} {shape:?} stopped at {:?}\n{}",
                first.map(|at| events[at]),
                String::from_utf8_lossy(&text)
            )
        };
        match (first, online.status().verdict()) {
            (Some(at), _) => {
                illegal += 1;
                assert!(
                    !oracle(&prefix(&history, &events, at, false), shape.versions),
                    "violation reported too early: {}",
                    show()
                );
                if !shape.versions && online.status().unjudged_calls == 0 {
                    assert!(
                        oracle(&prefix(&history, &events, at, true), false),
                        "violation reported too late: {}",
                        show()
                    );
                }
            }
            (None, Verdict::Ok) => {
                legal += 1;
                assert!(oracle(&history, false), "violation missed: {}", show());
            }
            (None, _) => undecided += 1,
        }
    }
    println!("legal {legal}, illegal {illegal}, undecided {undecided}");
    assert!(legal > count / 4 && illegal > count / 20, "legal {legal}, illegal {illegal}, undecided {undecided}");
}

#[test]
fn memory_depends_on_open_operations_not_history_length() {
    for swaps in [false, true] {
        let mut random = Random(7);
        let mut history = History::new();
        let (client, key) = (history.client("c"), history.key("k"));
        let mut online = Online::new(&Options::default());
        let mut current = Value::Absent;
        let mut peak = 0;
        for step in 0..scaled(5_000, 100_000i64) {
            let (invoke, ret) = (10 * step, 10 * step + 8);
            let operation = if random.chance(50) {
                Operation::new(client, key, Kind::Read, current.clone(), invoke, ret)
            } else {
                let new = if random.chance(10) { Value::Absent } else { Value::Int(step) };
                let old = std::mem::replace(&mut current, new.clone());
                if swaps && !new.is_absent() {
                    Operation::cas(client, key, old, new, invoke, ret)
                } else {
                    Operation::new(client, key, Kind::Write, new, invoke, ret)
                }
            };
            online.on_invoke(step as u64, &operation);
            online.on_return(step as u64, &operation).expect("the return is legal");
            peak = peak.max(online.status().held);
        }
        assert_eq!(online.status().verdict(), Verdict::Ok);
        assert!(peak < 200, "{peak} entries were retained at once");
    }
}

#[test]
fn open_read_may_return_any_value_current_during_its_interval() {
    let mut history = History::new();
    let (reader, writer, key) = (history.client("r"), history.client("w"), history.key("k"));
    let mut online = Online::new(&Options::default());
    let read = |value: i64, ret: Time| Operation::new(reader, key, Kind::Read, Value::Int(value), 5, ret);
    let write = |online: &mut Online, id: i64| {
        let operation = Operation::new(writer, key, Kind::Write, Value::Int(id), 10 * id, 10 * id + 5);
        online.on_invoke(id as u64, &operation);
        online.on_return(id as u64, &operation).expect("a write is always legal");
    };
    write(&mut online, 0);
    online.on_invoke(1_000, &read(0, NEVER));
    (1..200).for_each(|id| write(&mut online, id));
    let mut twin = online.clone();
    assert!(online.on_return(1_000, &read(150, 5_000)).is_ok());
    assert!(twin.on_return(1_000, &read(-1, 5_000)).is_err());
    // After that read has returned, a later read must not see the old value.
    let late = Operation::new(reader, key, Kind::Read, Value::Int(150), 5_001, 5_002);
    online.on_invoke(1_001, &late);
    assert!(online.on_return(1_001, &late).is_err());
}

/// A test driver that feeds the invocations and returns of one key to the online checker.
struct Script {
    online: Online,
    history: History,
    next: u64,
}

impl Script {
    fn new() -> Self {
        Script { online: Online::new(&Options::default()), history: History::new(), next: 0 }
    }

    fn begin(&mut self, kind: Kind, value: i64, invoke: Time) -> (u64, Operation) {
        let (client, key) = (self.history.client(&format!("c{}", self.next)), self.history.key("k"));
        let operation = Operation::new(client, key, kind, Value::Int(value), invoke, NEVER);
        self.online.on_invoke(self.next, &operation);
        self.next += 1;
        (self.next - 1, operation)
    }

    fn end(&mut self, (id, mut operation): (u64, Operation), ret: Time, version: Option<&str>) -> bool {
        operation.ret = ret;
        if let Some(version) = version {
            operation = operation.with_version(Value::text(version));
        }
        self.online.on_return(id, &operation).is_ok()
    }
}

#[test]
fn retained_count_includes_blocks_calls_and_writes() {
    let mut script = Script::new();
    script.begin(Kind::Write, 1, 0);
    // The initial value's block, the open call, and two writes: the initial one and the call's own.
    assert_eq!(script.online.status().held, 4);
}

#[test]
fn versions_distinguish_concurrent_writes_of_same_value() {
    let verdict_for = |versions: [&str; 2], keep_open: bool| {
        let mut script = Script::new();
        // While an earlier call is still open, neither write is forgotten.
        let _open_read = keep_open.then(|| script.begin(Kind::Read, 1, 0));
        let (one, other) = (script.begin(Kind::Write, 1, 0), script.begin(Kind::Write, 1, 0));
        assert!(script.end(one, 10, Some("v1")) && script.end(other, 12, Some("v2")));
        for (at, version) in [20, 30].into_iter().zip(versions) {
            let read = script.begin(Kind::Read, 1, at);
            if !script.end(read, at + 1, Some(version)) {
                break;
            }
        }
        script.online.status().verdict()
    };
    assert_eq!(verdict_for(["v2", "v2"], true), Verdict::Ok);
    // Whichever write was last, the other cannot be read after it.
    assert_eq!(verdict_for(["v2", "v1"], true), Verdict::Violation);
    assert_eq!(verdict_for(["v1", "v2"], true), Verdict::Violation);
    // Once the first write is forgotten, its version matches no known write, so the result is unknown.
    assert_eq!(verdict_for(["v2", "v2"], false), Verdict::Ok);
    assert_eq!(verdict_for(["v2", "v1"], false), Verdict::Unknown);
}

#[test]
fn open_write_takes_version_from_its_reader() {
    let mut script = Script::new();
    script.begin(Kind::Write, 1, 0);
    let read = script.begin(Kind::Read, 1, 2);
    assert!(script.end(read, 3, Some("v7")));
    // With a second open write of the same value, the version identifies which one the next read observed.
    script.begin(Kind::Write, 1, 4);
    let read = script.begin(Kind::Read, 1, 5);
    assert!(script.end(read, 6, Some("v7")));
    assert_eq!(script.online.status().undecided_keys, 0);
}

#[test]
fn announced_versions_disambiguate_equal_values() {
    let client = quorate_checker::ClientId(0);
    let key = quorate_checker::KeyId(0);
    let delete = |from| Operation::new(client, key, Kind::Write, Value::Absent, from, 90);
    let miss = |seen| Operation::new(client, key, Kind::Read, Value::Absent, 30, 40).with_version(Value::text(seen));
    for (announced, read, undecided) in
        [(true, "v2", false), (true, "v0", false), (true, "v9", true), (false, "v0", false), (false, "v2", true)]
    {
        let mut online = Online::new(&Options::default()).with_announced_versions(Value::text("v0"));
        online.on_invoke(1, &delete(10));
        online.on_invoke(2, &delete(20));
        if announced {
            online.on_version(1, key, Value::text("v1"));
            online.on_version(2, key, Value::text("v2"));
        }
        online.on_invoke(3, &miss(read));
        assert!(online.on_return(3, &miss(read)).is_ok());
        assert_eq!(online.is_undecided(key), undecided, "versions announced: {announced}, read: {read}");
    }
}

#[test]
fn read_wrongly_attributed_to_open_write_leaves_key_undecided() {
    let client = quorate_checker::ClientId(0);
    let key = quorate_checker::KeyId(0);
    let call = |kind, version, from, to| {
        Operation::new(client, key, kind, Value::text("v"), from, to).with_version(Value::text(version))
    };
    for early in [false, true] {
        let mut online = Online::new(&Options::default());
        // Two completed writes, an open one, and a read with the first write's version.
        let calls = [(call(Kind::Write, "v1", 0, 10)), (call(Kind::Write, "v2", 20, 30))];
        for (id, call) in calls.iter().enumerate() {
            online.on_invoke(id as u64, call);
            assert!(online.on_return(id as u64, call).is_ok());
        }
        let (read, open) = (call(Kind::Read, "v1", 40, 60), call(Kind::Write, "v3", 50, 70));
        online.on_invoke(2, &read);
        online.on_invoke(3, &open);
        assert!(online.on_return(2, &read).is_ok());
        assert!(!online.is_undecided(key), "the read may have observed the open write");
        match early {
            true => online.on_version(3, key, Value::text("v3")),
            false => assert!(online.on_return(3, &open).is_ok()),
        }
        assert!(online.is_undecided(key), "the open write turned out to have a different version");
    }
}

#[test]
fn read_without_value_or_at_eventual_level_is_never_illegal() {
    let value = |text: &str| Value::text(text);
    for (level, result, legal) in [
        (Level::Unspecified, Value::Any, true),
        (Level::One, value("never written"), true),
        (Level::Quorum, value("never written"), false),
        (Level::Unspecified, value("never written"), false),
    ] {
        let mut online = Online::new(&Options::default());
        let read = Operation::new(ClientId(0), KeyId(0), Kind::Read, result, 0, 1).at_level(level);
        online.on_invoke(0, &read);
        assert_eq!(online.on_return(0, &read).is_ok(), legal, "{read:?}");
    }
}

#[test]
fn memory_is_released_after_many_open_calls_complete() {
    // Open reads retain all writes, and open writes retain themselves. Also test with neither and with both.
    for (reads, writes) in [(100, 0), (0, 100), (0, 0), (100, 100)] {
        let mut script = Script::new();
        let reads: Vec<_> = (0..reads).map(|_| script.begin(Kind::Read, -1, 0)).collect();
        let writes: Vec<_> = (0..writes).map(|at| script.begin(Kind::Write, at, 0)).collect();
        for at in 200..300 {
            let write = script.begin(Kind::Write, at, at);
            assert!(script.end(write, at, None));
        }
        for (id, mut read) in reads {
            read.value = Value::Int(299);
            assert!(script.end((id, read), 300, None));
        }
        for write in writes {
            assert!(script.end(write, 300, None));
        }
        let mut peak = 0;
        for at in 301..5_000 {
            let write = script.begin(Kind::Write, at, at);
            assert!(script.end(write, at, None));
            peak = peak.max(if at > 2_000 { script.online.status().held } else { 0 });
        }
        assert!(peak < 200, "{peak} entries were retained at once");
        assert_eq!(script.online.status().verdict(), Verdict::Ok);
    }
}

#[test]
fn sweep_discards_only_unobservable_writes() {
    // A read that begins at the instant the overwrite completes may still see the old value, however many writes are
    // open.
    let mut script = Script::new();
    let (old, open_writes) = (script.begin(Kind::Write, 1, 0), (10..60).map(|at| (Kind::Write, at)));
    assert!(script.end(old, 5, None));
    let new = script.begin(Kind::Write, 2, 6);
    open_writes.for_each(|(kind, at)| _ = script.begin(kind, at, 7));
    let (at_limit, also_at_limit) = (script.begin(Kind::Read, 1, 10), script.begin(Kind::Read, 1, 10));
    assert!(script.end(new, 10, None));
    assert!(script.end(at_limit, 11, None));
    let late = script.begin(Kind::Read, 1, 11);
    assert!(script.end(also_at_limit, 12, None));
    assert!(!script.end(late, 12, None));

    // A write that was observed and overwritten long ago may still return, but must not fail.
    for fails in [false, true] {
        let mut script = Script::new();
        let (slow, slower) = (script.begin(Kind::Write, 1, 0), script.begin(Kind::Write, 2, 0));
        for (at, value) in [(1, 1), (3, 2)] {
            let read = script.begin(Kind::Read, value, at);
            assert!(script.end(read, at + 1, None));
        }
        for at in 100..200 {
            let write = script.begin(Kind::Write, at, at);
            assert!(script.end(write, at, None));
        }
        // Two writes of one value force a sweep of all completed writes, to tell them apart.
        for (kind, at) in [(Kind::Write, 201), (Kind::Write, 203), (Kind::Read, 205)] {
            let call = script.begin(kind, 77, at);
            assert!(script.end(call, at + 1, None));
        }
        // The slow write is still superseded, so it must not be read.
        let mut twin = script.online.clone();
        let stale = Operation::new(ClientId(0), KeyId(0), Kind::Read, Value::Int(1), 250, 251);
        twin.on_invoke(1_000, &stale);
        assert!(twin.on_return(1_000, &stale).is_err());
        let (id, mut slow) = slow;
        if fails {
            slow = slow.failed();
        }
        assert_eq!(script.end((id, slow), 300, None), !fails);
        assert!(script.end(slower, 300, None));
    }
}

#[test]
fn swap_cycle_reports_all_its_members() {
    let mut online = Online::new(&Options::default());
    let swap = |from, to| Operation::cas(ClientId(0), KeyId(0), Value::Int(from), Value::Int(to), 0, 9);
    online.on_invoke(7, &swap(1, 2));
    online.on_invoke(8, &swap(2, 1));
    let illegal = online.on_return(7, &swap(1, 2)).expect_err("the swaps form a cycle");
    assert_eq!((illegal.anomaly, illegal.call, illegal.others), (Anomaly::SwapCycle, 7, vec![7, 8]));
}

#[test]
fn undecided_key_retains_nothing_but_still_requires_time_order() {
    let mut script = Script::new();
    let (one, other) = (script.begin(Kind::Write, 1, 10), script.begin(Kind::Write, 1, 10));
    let read = script.begin(Kind::Read, 1, 11);
    assert!(script.end(read, 12, None));
    let standing = script.online.status();
    assert_eq!((standing.undecided_keys, standing.held), (1, 0));
    let backwards = std::panic::AssertUnwindSafe(|| _ = script.begin(Kind::Write, 2, 11));
    assert!(std::panic::catch_unwind(backwards).is_err());
    assert!(script.end(one, 13, None) && script.end(other, 14, None));
}

#[test]
fn version_is_ambiguous_only_if_two_writes_could_have_it() {
    let (client, key) = (ClientId(0), KeyId(0));
    let call = |kind, value: Value| Operation::new(client, key, kind, value, 10, 90);
    // Each case lists the versions announced for two writes of one value, and the version that a read then returns.
    for (announced, read, undecided) in [
        // An unrecognized version belongs to the only write whose version is unknown.
        (vec![(1, "v1")], "v9", false),
        (vec![(2, "v2")], "v9", false),
        (vec![(1, "v1")], "v1", false),
        (vec![(1, "v1"), (2, "v2")], "v9", true),
        (vec![], "v9", true),
    ] {
        let mut online = Online::new(&Options::default());
        let (first, second) = (call(Kind::Write, Value::Int(1)), call(Kind::Write, Value::Int(1)));
        online.on_invoke(1, &first);
        // The first write's outcome is unknown, and its version may be announced afterwards.
        let mut unknown = first.unknown();
        unknown.ret = 10;
        assert!(online.on_return(1, &unknown).is_ok());
        for (id, version) in announced.iter().filter(|(id, _)| *id == 1) {
            online.on_version(*id, key, Value::text(version));
        }
        online.on_invoke(2, &second);
        for (id, version) in announced.iter().filter(|(id, _)| *id == 2) {
            online.on_version(*id, key, Value::text(version));
        }
        let seen = call(Kind::Read, Value::Int(1)).with_version(Value::text(read));
        online.on_invoke(3, &seen);
        assert!(online.on_return(3, &seen).is_ok());
        assert_eq!(online.is_undecided(key), undecided, "versions announced: {announced:?}, read: {read}");
    }
    // A miss that carries a version floor does not fix the initial value's version: the next miss may carry another
    // floor.
    let mut online = Online::new(&Options::default());
    for (id, version) in [(1, "v3"), (2, "v5")] {
        let mut miss = call(Kind::Read, Value::Absent).with_version(Value::text(version));
        (miss.invoke, miss.ret) = (10 * id, 10 * id + 1);
        online.on_invoke(id as u64, &miss);
        assert!(online.on_return(id as u64, &miss).is_ok());
        assert_eq!(online.is_undecided(key), id == 2);
        let mut delete = call(Kind::Write, Value::Absent);
        delete.invoke = 10 * id + 2;
        online.on_invoke(9 + id as u64, &delete);
    }
}

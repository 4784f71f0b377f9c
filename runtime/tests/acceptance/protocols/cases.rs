//! One table of cases, with the same expected results in every protocol.

use bytes::Bytes;

use super::in_memory;
use super::request::Op::{self, BatchGet, Delete, DeleteIfVersion, Expire, Get, Increment, Ttl};
use super::request::Outcome::{self, Batch, Done, HasTtl, Number, Unchanged};
use super::request::{Request, Response};
use crate::support::{Addresses, Protocol};

const KEY_BYTES_MAX: usize = 4_096;
const VALUE_BYTES_MAX: usize = 1 << 20;
const HOUR_MS: u64 = 3_600_000;
const MISSING: Outcome = Outcome::MISSING;
const NOT_A_CHAIN: &str = "only in chain keyspaces";
const NOT_A_TOKEN: &str = "not a valid token for this key";

/// A sequence of requests for one key. Each run appends one byte to the key, so that it starts without a value.
struct Case {
    name: &'static str,
    key: Bytes,
    steps: Vec<Step>,
}

/// A request and its expected result. A condition on the version uses that of the latest `Get`.
struct Step {
    op: Op,
    level: &'static str,
    context: Context,
    expected: Outcome,
    /// A part of the expected error message.
    error: &'static str,
}

#[derive(Clone, Copy)]
enum Context {
    None,
    /// The context of the latest `Get`.
    Read,
    OtherKey,
    Garbage,
}

impl Step {
    fn level(self, level: &'static str) -> Self {
        Self { level, ..self }
    }

    fn context(self, context: Context) -> Self {
        Self { context, ..self }
    }
}

fn case(name: &'static str, key: impl Into<Bytes>, steps: impl IntoIterator<Item = Step>) -> Case {
    Case { name, key: key.into(), steps: steps.into_iter().collect() }
}

fn step(op: Op, expected: Outcome) -> Step {
    Step { op, level: "", context: Context::None, expected, error: "" }
}

fn rejected(op: Op, error: &'static str) -> Step {
    Step { error, ..step(op, Outcome::Rejected) }
}

fn put(value: impl Into<Bytes>) -> Step {
    step(Op::put(value), Done)
}

fn get(value: impl Into<Bytes>) -> Step {
    step(Get, Outcome::value(value))
}

#[rustfmt::skip]
fn table() -> Vec<Case> {
    let all_bytes: Vec<u8> = (0..=255).collect();
    let largest = Bytes::from(vec![b'v'; VALUE_BYTES_MAX]);
    let if_absent = |value: &'static str| Op::PutIfAbsent(value.into());
    let if_version = |value: &'static str| Op::PutIfVersion(value.into());
    let siblings = |values: [&'static str; 2]| step(Get, Outcome::Values(values.map(Bytes::from).into()));
    let life_cycle = || [
        step(Get, MISSING), put("1"), get("1"), put("2"), get("2"), step(Delete, Done), step(Get, MISSING),
    ];
    let levels = ["one", "two", "quorum", "all", "local_one", "local_quorum", "each_quorum", "1", "3"];
    let invalid_levels = [("most", "is unknown"), ("4", "has only 3"), ("256", "from 1 to 255"),
        ("linearizable", "not linearizable")];
    vec![
        case("lww", "plain", life_cycle()),
        case("register", "lin:plain", life_cycle()),
        case("chain", "cas:plain", life_cycle()),
        case("delete of a missing key", "never", [step(Delete, Done), step(Get, MISSING)]),
        case("binary key and value", all_bytes.clone(), [put(all_bytes.clone()), get(all_bytes)]),
        case("empty value", "empty", [put(""), get("")]),
        case("read levels", "read", [put("v").level("all")].into_iter().chain(levels.map(|name| get("v").level(name)))),
        case("write levels", "write", levels.into_iter().flat_map(|name| {
            [put(name).level(name), get(name).level("all")]
        })),
        case("invalid levels", "invalid", invalid_levels.into_iter().flat_map(|(name, error)| {
            [Get, Op::put("v"), Delete].map(|op| rejected(op, error).level(name))
        }).chain([step(Get, MISSING)])),
        case("fixed level", "lin:level", [
            put("v").level("linearizable"), rejected(Op::put("w"), "fixed level").level("one"),
            get("v").level("linearizable"),
        ]),
        case("a context replaces the siblings", "sib:merge", [
            put("a"), put("b"), siblings(["b", "a"]), put("ab").context(Context::Read), get("ab"),
            get("ab").context(Context::Read), step(Delete, Done).context(Context::Read), step(Get, MISSING),
        ]),
        case("a context replaces only what was read", "sib:stale", [
            put("a"), get("a"), put("b"), put("c").context(Context::Read), siblings(["c", "b"]),
        ]),
        case("foreign context", "sib:foreign", [Context::OtherKey, Context::Garbage].into_iter().flat_map(|context| {
            [Get, Op::put("v"), Delete].map(|op| rejected(op, NOT_A_TOKEN).context(context))
        }).chain([step(Get, MISSING)])),
        case("compare-and-set by absence", "cas:absent", [
            step(if_absent("1"), Done), step(if_absent("2"), Unchanged), get("1"),
            step(Delete, Done), step(if_absent("3"), Done), get("3"),
        ]),
        case("compare-and-set by version", "cas:version", [
            put("1"), get("1"), step(if_version("2"), Done), step(if_version("3"), Unchanged),
            step(DeleteIfVersion, Unchanged), get("2"), step(DeleteIfVersion, Done), step(Get, MISSING),
        ]),
        case("conditional write outside a chain", "lin:conditional", [
            rejected(if_absent("1"), NOT_A_CHAIN), put("2"), get("2"), rejected(if_version("3"), NOT_A_CHAIN),
            rejected(DeleteIfVersion, NOT_A_CHAIN), get("2"),
        ]),
        case("longest key", vec![b'k'; KEY_BYTES_MAX - 1], [put("v"), get("v")]),
        case("key too long", vec![b'k'; KEY_BYTES_MAX], [Get, Op::put("v"), Delete].map(|op| rejected(op, "4096"))),
        case("value limit", "large", [
            put(largest.clone()), rejected(Op::put(vec![b'w'; VALUE_BYTES_MAX + 1]), "1048576"), get(largest),
        ]),
        case("increment", "cas:counter", [
            step(Increment(5), Number(5)), step(Increment(-7), Number(-2)), get("-2"),
            rejected(Increment(i64::MIN), "would overflow"), put("x"), rejected(Increment(1), "not an integer"), get("x"),
        ]),
        case("increment outside a chain", "counter", [rejected(Increment(1), NOT_A_CHAIN), step(Get, MISSING)]),
        case("TTL", "ttl", [
            step(Expire(HOUR_MS), Unchanged), step(Op::PutFor("v".into(), HOUR_MS), Done), step(Ttl, HasTtl(true)),
            step(Expire(0), Done), step(Ttl, HasTtl(false)), step(Expire(0), Unchanged),
            step(Expire(HOUR_MS), Done), step(Ttl, HasTtl(true)), get("v"), put("w"), step(Ttl, HasTtl(false)),
        ]),
        case("TTL in a register", "lin:ttl", [rejected(Op::PutFor("v".into(), HOUR_MS), "do not support a TTL")]),
        case("batch get", "batch", [put("v"), step(BatchGet, Batch(vec![Some("v".into()), None, Some("v".into())]))]),
    ]
}

/// Runs a case. The steps use `protocols` in turn, skipping one that lacks the operation.
fn run(case: &Case, suffix: u8, protocols: &[Protocol], node: &Addresses) {
    let key = Bytes::from([&case.key[..], &[suffix]].concat());
    let mut read = Response::from(MISSING);
    for (index, step) in case.steps.iter().enumerate() {
        let mut candidates = protocols.iter().cycle().skip(index).take(protocols.len());
        let Some(&protocol) = candidates.find(|protocol| step.op.exists_in(**protocol)) else { return };
        let context = match step.context {
            Context::None => String::new(),
            Context::Read => read.context.clone(),
            Context::OtherKey => Request::new("sib:other", Get).run(protocol, node).context,
            Context::Garbage => "q3abcd".to_owned(),
        };
        let request = Request { context, version: read.version.clone(), ..Request::new(key.clone(), step.op.clone()) };
        let response = request.level(step.level).run(protocol, node);
        assert!(
            response.outcome == step.expected && response.error.contains(step.error),
            "{}, step {index}, {protocol:?}: expected {:.200} {:?}, got {:.600}",
            case.name,
            format!("{:?}", step.expected),
            step.error,
            format!("{response:?}"),
        );
        if matches!(step.op, Get) {
            read = response;
        }
    }
}

#[test]
fn each_protocol_gives_the_expected_results() {
    let cluster = in_memory(3).start_warm();
    for (suffix, protocol) in (b'0'..).zip(Protocol::ALL) {
        table().iter().for_each(|case| run(case, suffix, &[protocol], &cluster[0].addresses));
    }
}

/// Values, contexts and versions pass between each pair of protocols, in both directions.
#[test]
fn mixed_protocols_give_the_expected_results() {
    let cluster = in_memory(3).start_warm();
    let pairs = Protocol::ALL.into_iter().flat_map(|first| Protocol::ALL.map(|second| [first, second]));
    for (suffix, pair) in (b'0'..).zip(pairs.filter(|[first, second]| first != second)) {
        table().iter().for_each(|case| run(case, suffix, &pair, &cluster[0].addresses));
    }
}

#[test]
fn all_protocols_read_the_version_that_a_write_returned() {
    let cluster = in_memory(1).start_warm();
    for writer in Protocol::ALL {
        let written = Request::new("k", Op::put(writer.label())).run(writer, &cluster[0].addresses);
        for reader in Protocol::ALL {
            let read = Request::new("k", Get).run(reader, &cluster[0].addresses);
            assert_eq!((read.outcome, &read.version), (Outcome::value(writer.label()), &written.version), "{reader:?}");
        }
    }
}

#[test]
fn requests_are_counted_under_the_label_of_their_protocol() {
    let cluster = in_memory(1).start_warm();
    let counts = |op: &str, result: &str| {
        Protocol::ALL.map(|protocol| {
            let labels = format!("api=\"{}\",op=\"{op}\",result=\"{result}\"", protocol.label());
            cluster[0].try_metric(&format!("quorate_requests_total{{{labels}}}")).unwrap_or(0.0)
        })
    };
    let rows = [(Get, "get", "miss"), (Op::put("v"), "put", "ok"), (Get, "get", "ok"), (Delete, "del", "ok")];
    for (index, protocol) in Protocol::ALL.into_iter().enumerate() {
        for (op, label, result) in rows.clone() {
            let mut expected = counts(label, result);
            expected[index] += 1.0;
            Request::new("k", op).run(protocol, &cluster[0].addresses);
            assert_eq!(counts(label, result), expected, "{protocol:?} {label} {result}");
        }
    }
}

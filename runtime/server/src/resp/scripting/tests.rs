//! Tests of the interpreter's limits and of the cycles. `tests/scripts/clients/differential` compares replies with Redis.

use std::assert_matches;
use std::sync::{Arc, LazyLock};

use proptest::prelude::*;
use quorate_core::io::effect::Unavailable;
use quorate_core::types::operation::{Operation, Ttl};
use quorate_core::types::time::{ClockStatus, WallTime};

use super::*;
use crate::resp::script::{Script, ScriptCall, ScriptMode};
use crate::resp::script_request::{Part, ScriptTransaction};
use crate::resp::session::tests::{at, endpoint};
use crate::resp::step::{Step, StepReply};

const INCREMENT: &str = "return redis.call('incr', KEYS[1])";

fn interpreter_with_clock() -> Interpreter {
    static START: LazyLock<std::time::Instant> = LazyLock::new(std::time::Instant::now);
    Interpreter::new(|| START.elapsed(), 0)
}

fn call(source: &str, arguments: &[&str]) -> ScriptCall {
    ScriptCall {
        script: Script::new(source.as_bytes()),
        mode: ScriptMode::ReadWrite,
        key: Key::new("cas/k".into()).ok(),
        key_count: 1,
        arguments: arguments.iter().map(|argument| argument.to_string().into()).collect(),
        protocol: Protocol::Resp2,
    }
}

/// Returns the reply of a script on a missing key, and whether it has written.
fn run(interpreter: &mut Interpreter, source: &str, arguments: &[&str]) -> (String, bool) {
    let mut view = KeyView::new((None, None), Version::ABSENT, WallTime::from_micros(1), 1 << 20);
    let reply = interpreter.execute(Arc::new(call(source, arguments)), &mut view, ClockStatus::Trusted).reply.encoded;
    (String::from_utf8_lossy(&reply).into_owned(), view.into_commit().is_some())
}

#[test]
fn abort_cannot_be_caught_and_discards_the_writes() {
    let mut interpreter = interpreter_with_clock();
    for (body, reason) in [
        ("while true do end", "million steps"),
        ("xpcall(function() while true do end end, function() while true do end end)", "million steps"),
        ("string.find(('a'):rep(200), ('a*'):rep(30) .. 'b')", "million steps"),
        ("local text = ('x'):rep(2^20) while true do text = text .. text end", "32 MiB"),
        ("redis.pcall('set', 'cas/other', 'v')", "only the one key"),
        ("redis.pcall('mget', KEYS[1], 'cas/other')", "only the one key"),
        ("redis.pcall('hset', KEYS[1], 'f', 'v')", "only string values"),
        ("redis.pcall('flushdb')", "only string and TTL commands"),
        ("redis.pcall('set', KEYS[1], ('x'):rep(2^21))", "too large"),
        ("local t = {} for i = 1, 7900 do t[i] = KEYS[1] end redis.pcall('mget', unpack(t))", "too large"),
    ] {
        let source = format!("redis.call('set', KEYS[1], 'v') pcall(function() {body} end) return 1");
        let (reply, has_written) = run(&mut interpreter, &source, &[]);
        assert!(reply.contains(reason) && reply.ends_with("nothing was written\r\n"), "{body}: {reply}");
        assert!(!has_written, "{body}");
        assert_eq!(run(&mut interpreter, INCREMENT, &[]), (":1\r\n".to_owned(), true));
    }
}

#[test]
fn value_that_only_resembles_an_abort_or_a_resp3_type_is_ordinary() {
    let mut interpreter = interpreter_with_clock();
    for (source, expected) in [
        ("return {1, set = 'x', map = 2, double = 'y', big_number = 3}", "*1\r\n:1\r\n"),
        ("return {double = 3}", "-ERR a script cannot return the RESP3 type 'double'"),
        ("return {set = {}}", "-ERR a script cannot return the RESP3 type 'set'"),
        ("return select(2, pcall(error, cjson.null)) == cjson.null", ":1\r\n"),
        ("return select(2, pcall(error, string)) == string", ":1\r\n"),
    ] {
        let (reply, _) = run(&mut interpreter, source, &[]);
        assert!(reply.starts_with(expected), "{source}: {reply}");
    }
    let (reply, has_written) = run(&mut interpreter, "redis.call('set', KEYS[1], 'v') error(cjson.null)", &[]);
    assert!(reply.starts_with("-ERR") && has_written, "{reply}");
}

#[test]
fn watched_commit_whose_write_is_refused_is_not_acknowledged() {
    let mut view = KeyView::new((None, None), Version::ABSENT, WallTime::from_micros(1), 9);
    interpreter_with_clock().execute(Arc::new(call(INCREMENT, &[])), &mut view, ClockStatus::Trusted);
    let commit = view.into_commit().unwrap().with_results();
    let reply = |version: Version, value_bytes_max: usize| {
        let env = serde_json::json!({"version": version, "now": WallTime::from_micros(1), "value_bytes_max": value_bytes_max});
        let observation = serde_json::from_value(serde_json::json!({"state": {}, "env": env})).unwrap();
        let outcome = Outcome::Evaluated { is_applied: false, observation };
        reply_if_unapplied(&commit, &outcome, Protocol::Resp2)
    };
    assert_eq!(reply(Version::ABSENT, 9), None);
    assert!(reply(Version::ABSENT, 0).unwrap().starts_with(b"-ERR the resulting value would exceed"));
    assert_eq!(reply("17.n2.i9.4".parse().unwrap(), 9).unwrap(), "*-1\r\n");
}

#[test]
fn script_reaches_no_shared_state_and_no_unbounded_function() {
    let mut interpreter = interpreter_with_clock();
    for (source, error) in [
        ("x = 1", "readonly"),
        ("redis.call = nil", "readonly"),
        ("rawset(string, 'len', 1)", "table expected"),
        ("table.insert(math, 1)", "table expected"),
        ("getmetatable('').__index = nil", "attempt to index"),
        ("return _G", "nonexistent global"),
        ("return loadstring", "nonexistent global"),
        ("return getfenv", "nonexistent global"),
        ("return coroutine", "nonexistent global"),
        ("return os", "nonexistent global"),
        ("return string.dump(type)", "attempt to call"),
        ("\x1bLua", "binary chunk"),
        ("return unpack({}, -2^31 + 1, 2^31 - 1)", "too many results"),
        ("table.insert({}, -2^31 + 1, 1)", "out of bounds"),
        ("return ('a'):rep(9999):match(('a?'):rep(9999))", "too complex"),
        ("local t = {} t[1] = t return t", "32 levels"),
        ("local t = {('x'):rep(2^17)} for _ = 1, 25 do t = {t, t} end return t", "8 MiB"),
        ("local t = {} t[1] = t return cjson.encode(t)", "excessive nesting"),
        ("return cjson.decode(('['):rep(9999))", "levels of nesting"),
        ("local function f() return ('a'):gsub('a', f) .. '' end return f()", "stack overflow"),
    ] {
        let (reply, _) = run(&mut interpreter, source, &[]);
        assert!(reply.starts_with("-ERR") && reply.contains(error), "{source}: {reply}");
    }
    assert_eq!(run(&mut interpreter, "return {ok = 'a\\r\\n+b'}", &[]).0, "+a  +b\r\n");
    assert_eq!(run(&mut interpreter, "return #cjson.decode('[' .. ('\"a\",'):rep(9999) .. '1]')", &[]).0, ":10000\r\n");
}

#[test]
fn oversized_reply_of_any_type_discards_the_writes() {
    let mut interpreter = interpreter_with_clock();
    let with_text = |kibibytes: u32, ending| {
        format!("redis.call('set', KEYS[1], 1) local text = ('x'):rep(2^10):rep({kibibytes}) {ending}")
    };
    for (kibibytes, ending) in [
        (8_193, "return text"),
        (8_192, "return {1, text}"),
        (8_193, "return {ok = text}"),
        (0, "return {err = ('\\255'):rep(2^10):rep(2^12)}"),
        (8_193, "error(text, 0)"),
        (8_193, "error({err = text})"),
    ] {
        let (reply, has_written) = run(&mut interpreter, &with_text(kibibytes, ending), &[]);
        assert!(reply.contains("exceeds 8 MiB") && !has_written, "{ending}: {reply:.99}");
    }
    assert!(run(&mut interpreter, &with_text(8_192, "return text"), &[]).0.starts_with("$8388608\r\n"));
}

#[test]
fn any_number_of_different_scripts_runs() {
    let mut interpreter = interpreter_with_clock();
    for number in 0..9_000 {
        assert_eq!(run(&mut interpreter, &format!("return {number}"), &[]).0, format!(":{number}\r\n"));
    }
}

#[test]
fn script_that_would_compile_for_too_long_is_refused() {
    let (reply, _) = run(&mut interpreter_with_clock(), &format!("local a return a{}", " or a".repeat(20_001)), &[]);
    assert!(reply.starts_with("-ERR Error compiling script") && reply.contains("20,000"), "{reply}");
}

#[test]
fn each_call_has_its_own_random_numbers() {
    let mut interpreter = interpreter_with_clock();
    let seeded =
        "math.randomseed(7.5) return table.concat({math.random(), math.random(100), math.random(-9, '9')}, ' ')";
    let draws = [(); 3].map(|()| {
        // The reply of Redis.
        assert!(run(&mut interpreter, seeded, &[]).0.ends_with("\n0.26644419658298 69 -4\r\n"));
        run(&mut interpreter, "return math.random() .. math.random()", &[]).0
    });
    assert_eq!(BTreeSet::from(draws).len(), 3);
    for invalid in ["random(0)", "random(2, 1)", "random('x')", "random(1, 2, 3)", "randomseed()"] {
        let source = format!("return pcall(function() math.{invalid} end) or 0");
        assert_eq!(run(&mut interpreter, &source, &[]).0, ":0\r\n", "{invalid}");
    }
}

#[test]
fn json_decoder_reads_what_the_encoder_writes_and_refuses_invalid_text() {
    let mut interpreter = interpreter_with_clock();
    for condition in [
        "(function() local text = '' for code = 0, 255 do text = text .. string.char(code) end
          return cjson.decode(cjson.encode({[text] = text}))[text] == text end)()",
        "(function() local t = 1 for _ = 1, 1000 do t = {t} end return cjson.decode(cjson.encode(t)) end)()",
        r#"cjson.decode([["\u00e9\ud83d\ude00\/"]]) == 'é😀/'"#,
        r#"cjson.encode(cjson.decode(' [ {"a" : 1, "a":null} , true,false, -1.5E+2, {} ]\n')) == '[{"a":null},true,false,-150,{}]'"#,
        "cjson.decode('1e999') == math.huge",
    ] {
        assert_eq!(run(&mut interpreter, &format!("return ({condition}) and 1"), &[]).0, ":1\r\n", "{condition}");
    }
    let texts = ["", "[1,]", "[,1]", "[1 2]", "[1", "{1:2}", r#"{"a":1,}"#, r#"{"a"}"#, "1 1", "nul", "-", ".5", "\"a"];
    for text in texts.into_iter().chain([r#""\x""#, r#""\u12""#, r#""\ud83d""#, r#""\ude00\ud83d""#, r#""\"#]) {
        let (reply, _) = run(&mut interpreter, "return select(2, pcall(cjson.decode, ARGV[1]))", &[text]);
        assert!(reply.starts_with('$') && reply.contains("Expected"), "{text}: {reply}");
    }
}

#[test]
fn json_number_is_the_nearest_double() {
    let texts: Vec<String> = (0..500).map(|at| (1.7e9 + f64::from(at) / 997.0).to_string()).collect();
    let source =
        "for _, text in ipairs(ARGV) do if cjson.decode(text) ~= tonumber(text) then return text end end return 1";
    assert_eq!(
        run(&mut interpreter_with_clock(), source, &Vec::from_iter(texts.iter().map(String::as_str))).0,
        ":1\r\n"
    );
}

#[test]
fn ttl_that_follows_from_the_old_one_does_not_count_from_the_commit() {
    let mut interpreter = interpreter_with_clock();
    for (millis, expected) in [
        ("left", Ttl::Keep),
        ("left + 1000", Ttl::At(WallTime::from_micros(7_000_400))),
        ("5001", Ttl::After(Duration::from_millis(5_001))),
    ] {
        let read = (Some("v".into()), Some(Duration::from_micros(5_000_400)));
        let mut view = KeyView::new(read, Version::ABSENT, WallTime::from_micros(1_000_000), 9);
        let source = format!("local left = redis.call('pttl', KEYS[1]) redis.call('pexpire', KEYS[1], {millis})");
        interpreter.execute(Arc::new(call(&source, &[])), &mut view, ClockStatus::Trusted);
        let commit = view.into_commit().unwrap();
        assert_matches!(commit.operations(), [Operation::Write { ttl, .. }] if *ttl == expected, "{millis}: {commit:?}");
    }
}

#[test]
fn missing_part_of_the_environment_is_named_and_documented_and_can_be_tested_for() {
    let mut interpreter = interpreter_with_clock();
    let manual =
        std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/applications/scripts.md")).unwrap();
    let names = include_str!("missing.lua").split_once("[[").unwrap().1.split_once("]]").unwrap().0;
    for name in names.split_whitespace() {
        assert!(manual.contains(&format!("`{}`", name.rsplit('.').next().unwrap())), "{name}");
        for usage in [format!("return {name}()"), format!("local alias = {name} alias()")] {
            let (reply, has_written) = run(&mut interpreter, &format!("redis.call('incr', KEYS[1]) {usage}"), &[]);
            assert!(reply.contains(&format!("do not support {name} (")) && !has_written, "{usage}: {reply}");
        }
        let test = format!("local is_ok, it = pcall(function() return {name} end) return is_ok and it or 7");
        assert_eq!(run(&mut interpreter, &test, &[]).0, ":7\r\n", "{name}");
        let (reply, has_written) = run(&mut interpreter, "redis.call('incr', KEYS[1]) redis.typo()", &[]);
        assert!(!reply.contains("support") && has_written, "{reply}");
    }
}

#[test]
fn transaction_that_exceeds_a_limit_or_needs_a_wrong_clock_writes_nothing() {
    let text = |bytes| StepReply::Text(vec![0; bytes].into());
    for (last, commands_in_time, error) in
        [(StepReply::Time, 2, "-TRYAGAIN"), (text(8 << 20), 2, "8 MiB"), (text(1), 1, "1 second")]
    {
        let commands = ScriptTransaction {
            key: Key::new("cas/k".into()).unwrap(),
            parts: vec![Part::Script(Arc::new(call(INCREMENT, &[]))), Part::Step(Step::replying(last))],
            watched: None,
            protocol: Protocol::Resp2,
            queued_bytes: 0,
        };
        let mut view = KeyView::new((None, None), Version::ABSENT, WallTime::from_micros(1), 9);
        let clock = ClockStatus::Wrong { ahead_micros: 9_000_000 };
        let started = std::cell::Cell::new(0);
        let is_overdue = || started.replace(started.get() + 1) == commands_in_time;
        let reply = transaction::execute(&mut interpreter_with_clock(), &commands, &mut view, clock, is_overdue).reply;
        assert!(String::from_utf8_lossy(&reply.encoded).contains(error) && view.into_commit().is_none(), "{error}");
        assert_eq!(reply.is_overrun, error != "-TRYAGAIN");
    }
}

const MATCHES: &str = r#"
    local text, pattern, out = ARGV[1], ARGV[2], {}
    local function add(is_ok, ...)
      out[#out + 1] = is_ok and table.concat({...}, ',') or 'error'
    end
    add(pcall(string.find, text, pattern))
    add(pcall(string.find, text, pattern, -2, true))
    add(pcall(string.match, text, pattern, 2))
    add(pcall(string.gsub, text, pattern, '<%1%0%%>'))
    add(pcall(string.gsub, text, pattern, {a = 'A', b = false}, 2))
    add(pcall(function() for first in text:gmatch(pattern) do add(true, first) end end))
    return table.concat(out, ';')
"#;

proptest! {
    #[test]
    fn patterns_match_as_in_lua(
        texts in prop::collection::vec("[ab1 ()\\]-]{0,7}", 8),
        pattern in r"(a|b|\.|%d|%S|%a|%\(|\[a-b\]|\[\^a\]|\[%d\]\]|\[\]-\]|\*|\+|-|\?|\(|\)|\(\.\)|\(a\*\)|\^|\$|%1|%b\(\)|%f\[a\]|%|\[){0,5}",
    ) {
        let (mut interpreter, lua) = (interpreter_with_clock(), mlua::Lua::new());
        for text in texts {
            lua.globals().set("ARGV", [text.as_str(), &pattern]).unwrap();
            let expected: String = lua.load(MATCHES).eval().unwrap();
            let (reply, _) = run(&mut interpreter, MATCHES, &[&text, &pattern]);
            if expected.starts_with("error") {
                // Lua reports an unfinished capture only where it is used. Here every match does.
                prop_assert!(reply.contains("\nerror"), "{:?}: {}", text, reply);
            } else {
                prop_assert_eq!(reply, format!("${}\r\n{expected}\r\n", expected.len()), "{:?}", text);
            }
        }
    }
}

/// Runs each whole batch when it is polled, unless it is occupied.
#[derive(Debug, Default)]
struct Runner {
    queue: BTreeMap<u64, Batch>,
    is_occupied: bool,
}

impl ScriptRunner for Runner {
    fn send(&mut self, _: Instant, batch: Batch) -> Ticket {
        let number = batch.number;
        self.queue.insert(number, batch);
        Ticket { rank: 0, number }
    }

    fn withdraw(&mut self, ticket: Ticket) -> bool {
        self.queue.remove(&ticket.number).is_some()
    }

    fn try_recv(&mut self, _: Instant) -> Option<FinishedBatch> {
        let batch = self.queue.first_entry().filter(|_| !self.is_occupied)?.remove();
        Some(batch.run(&mut Interpreter::new(Default::default, 0)))
    }

    fn next_deadline(&self) -> Option<Instant> {
        None
    }
}

struct Host {
    scripts: Scripts,
    now: Now,
}

impl Host {
    fn new() -> Self {
        let endpoint = Rc::new(endpoint(None, Default::default()));
        Self { scripts: Scripts::new(endpoint, Box::<Runner>::default(), 0), now: at(1) }
    }

    fn submit(&mut self, source: &str) {
        self.submit_from(1, call(source, &[]));
    }

    fn submit_from(&mut self, connection: u64, call: ScriptCall) {
        self.scripts.submit(self.now, CallId { connection, sequence: 1 }, call.into());
    }

    /// Makes the runner act as if other scripts occupied all its threads.
    fn occupy_threads(&mut self) {
        self.scripts.runner = Box::new(Runner { is_occupied: true, ..Runner::default() });
    }

    fn next_effect(&mut self) -> ScriptEffect {
        loop {
            assert!(!self.scripts.cycles.is_empty() || !self.scripts.effects.is_empty(), "nothing is left to do");
            self.scripts.poll(self.now);
            if let Some(effect) = self.scripts.effects.pop_front() {
                return effect;
            }
            self.now.monotonic = self.scripts.paused.first().map_or(self.now.monotonic, |(until, _)| *until);
        }
    }

    /// Answers the next effect, which must be a read or else a commit.
    fn answer(&mut self, is_read: bool, outcome: Outcome) {
        let ScriptEffect::Request(number, request) = self.next_effect() else { panic!("expected a request") };
        assert_eq!(matches!(request.command, Command::Get { .. }), is_read);
        self.scripts.on_response(self.now, number, ClientResponse::of(outcome, Version::ABSENT));
    }

    fn reply(&mut self) -> String {
        let ScriptEffect::Reply(_, reply) = self.next_effect() else { panic!("expected a reply") };
        String::from_utf8_lossy(&reply.encoded).into_owned()
    }

    fn is_idle(&self) -> bool {
        let Scripts { cycles, by_key, effects, waiting_bytes, .. } = &self.scripts;
        let is_waiting = *waiting_bytes > 0 || self.scripts.next_deadline().is_some();
        cycles.is_empty() && by_key.is_empty() && effects.is_empty() && !is_waiting
    }
}

fn value(text: &'static str) -> Outcome {
    Outcome::Values(quorate_core::types::version::Values::one(Bytes::from(text)))
}

#[test]
fn script_runs_again_after_a_conflict() {
    let mut host = Host::new();
    host.submit(INCREMENT);
    host.answer(true, Outcome::Missing);
    host.answer(false, Outcome::Unmet { held: None });
    host.answer(true, value("10"));
    host.answer(false, Outcome::Stored);
    assert_eq!(host.reply(), ":11\r\n");
}

#[test]
fn script_does_not_run_again_after_a_failed_commit() {
    for (outcome, error) in [(Outcome::Unknown, "indeterminate"), (Outcome::Unavailable(Unavailable::Blank), "member")]
    {
        let mut host = Host::new();
        host.submit(INCREMENT);
        host.answer(true, Outcome::Missing);
        host.answer(false, outcome);
        assert!(host.reply().contains(error) && host.is_idle());
    }
}

#[test]
fn read_only_script_is_not_answered_from_a_read_that_began_before_it() {
    let mut host = Host::new();
    (0..2).for_each(|_| host.submit("return redis.call('get', KEYS[1])"));
    host.answer(true, value("old"));
    assert_eq!(host.reply(), "$3\r\nold\r\n");
    host.answer(true, value("new"));
    assert!(host.reply() == "$3\r\nnew\r\n" && host.is_idle());
}

#[test]
fn script_that_keeps_losing_times_out_without_an_effect() {
    let mut host = Host::new();
    host.submit(INCREMENT);
    host.answer(true, Outcome::Missing);
    let ScriptEffect::Request(commit, _) = host.next_effect() else { panic!("expected a commit") };
    host.now = at(9_000_000);
    host.scripts.on_response(host.now, commit, ClientResponse::of(Outcome::Unmet { held: None }, Version::ABSENT));
    assert!(host.reply().starts_with("-TRYAGAIN") && host.is_idle());
}

fn keyless(source: &str, arguments: &[&str]) -> ScriptCall {
    ScriptCall { key: None, key_count: 0, ..call(source, arguments) }
}

#[test]
fn script_that_waits_for_a_thread_fails_at_its_deadline() {
    let mut host = Host::new();
    host.occupy_threads();
    host.submit(INCREMENT);
    host.answer(true, Outcome::Missing);
    host.submit_from(2, keyless("return 1", &[]));
    assert_eq!(host.scripts.next_deadline(), Some(at(2_000_001).monotonic));
    host.now = at(2_000_001);
    assert!(host.reply().starts_with("-TRYAGAIN") && host.reply().starts_with("-TRYAGAIN") && host.is_idle());
}

#[test]
fn only_the_scripts_of_a_closed_connection_are_dropped() {
    let mut host = Host::new();
    host.occupy_threads();
    [1, 2, 1].into_iter().for_each(|connection| host.submit_from(connection, call(INCREMENT, &[])));
    host.answer(true, Outcome::Missing);
    host.submit_from(2, keyless("return 1", &[]));
    host.scripts.on_disconnected(host.now, 2);
    let answered = host.scripts.effects.iter().filter_map(|effect| match effect {
        ScriptEffect::Reply(caller, _) => Some(caller.connection),
        ScriptEffect::Request(..) => None,
    });
    assert_eq!(Vec::from_iter(answered), [2, 2]);
    assert_eq!(Vec::from_iter(host.scripts.cycles.values().map(|cycle| cycle.jobs.len())), [2]);
}

#[test]
fn large_calls_leave_room_for_small_ones() {
    let mut host = Host::new();
    host.occupy_threads();
    let large = "x".repeat(1 << 20);
    (0..65).for_each(|_| host.submit_from(1, keyless("return 1", &[&large])));
    assert!(host.reply().contains("overloaded"));
    host.submit_from(2, keyless("return 1", &[]));
    assert!(host.scripts.effects.is_empty());
}

#[test]
fn large_reply_is_refused_while_the_buffers_are_full() {
    let mut host = Host::new();
    // A budget without a limit is exhausted.
    host.scripts.endpoint = Rc::new(Endpoint { memory: Arc::default(), ..endpoint(None, Default::default()) });
    host.submit("redis.call('set', KEYS[1], 1) return ('x'):rep(2^10):rep(2^11)");
    host.answer(true, Outcome::Missing);
    assert!(host.reply().starts_with("-TRYAGAIN this node's buffers") && host.is_idle());
    host.submit_from(1, keyless("return 1", &[]));
    assert_eq!(host.reply(), ":1\r\n");
}

//! Tests of the interpreter's limits and of the cycles. `tests/clients/differential` compares replies with Redis.

use proptest::prelude::*;
use quorate_node::io::effect::Unavailable;
use quorate_node::types::time::WallTime;

use super::interpreter::Interpreter;
use super::*;
use crate::resp::script::{Script, ScriptMode};
use crate::resp::session::tests::{at, endpoint};

const INCREMENT: &str = "return redis.call('incr', KEYS[1])";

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
    let reply = interpreter.execute(Arc::new(call(source, arguments)), &mut view).reply;
    (String::from_utf8_lossy(&reply).into_owned(), view.into_commit().is_some())
}

#[test]
fn abort_cannot_be_caught_and_discards_the_writes() {
    let mut interpreter = Interpreter::new();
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
    ] {
        let source = format!("redis.call('set', KEYS[1], 'v') pcall(function() {body} end) return 1");
        let (reply, has_written) = run(&mut interpreter, &source, &[]);
        assert!(reply.contains(reason) && reply.ends_with("nothing was written\r\n"), "{body}: {reply}");
        assert!(!has_written, "{body}");
        assert_eq!(run(&mut interpreter, INCREMENT, &[]), (":1\r\n".to_owned(), true));
    }
}

#[test]
fn script_reaches_no_shared_state_and_no_unbounded_function() {
    let mut interpreter = Interpreter::new();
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
        ("local t = {('x'):rep(999)} for _ = 1, 25 do t = {t, t} end return t", "8 MiB"),
        ("local t = {} t[1] = t return cjson.encode(t)", "excessive nesting"),
        ("return cjson.decode(('['):rep(9999))", "recursion limit"),
        ("local function f() return ('a'):gsub('a', f) .. '' end return f()", "stack overflow"),
    ] {
        let (reply, _) = run(&mut interpreter, source, &[]);
        assert!(reply.starts_with("-ERR") && reply.contains(error), "{source}: {reply}");
    }
    assert_eq!(run(&mut interpreter, "return {ok = 'a\\r\\n+b'}", &[]).0, "+a  +b\r\n");
    assert_eq!(
        run(&mut interpreter, "return #cjson.decode('[' .. ('\"a\",'):rep(99999) .. '1]')", &[]).0,
        ":100000\r\n"
    );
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
        let (mut interpreter, lua) = (Interpreter::new(), mlua::Lua::new());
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

struct Host {
    scripts: Scripts,
    now: Now,
}

impl Host {
    fn new() -> Self {
        let cluster = Rc::clone(&endpoint(None, Default::default()).cluster);
        Self { scripts: Scripts::new(cluster, Rc::default(), Arc::default()), now: at(1) }
    }

    fn submit(&mut self, source: &str) {
        self.scripts.submit(self.now, CallId { connection: 1, sequence: 1 }, call(source, &[]));
    }

    fn next_effect(&mut self) -> ScriptEffect {
        loop {
            assert!(!self.scripts.cycles.is_empty() || !self.scripts.effects.is_empty(), "nothing is left to do");
            self.scripts.poll(self.now);
            if let Some(effect) = self.scripts.effects.pop_front() {
                return effect;
            }
            self.now.monotonic = self.scripts.next_deadline().unwrap_or(self.now.monotonic);
            std::thread::yield_now();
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
        String::from_utf8_lossy(&reply).into_owned()
    }

    fn is_idle(&self) -> bool {
        let Scripts { cycles, by_key, effects, waiting_bytes, .. } = &self.scripts;
        cycles.is_empty() && by_key.is_empty() && effects.is_empty() && *waiting_bytes == 0
    }
}

fn value(text: &'static str) -> Outcome {
    Outcome::Values(quorate_node::types::version::Values::one(Bytes::from(text)))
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
    host.now = at(9_000_000);
    host.answer(false, Outcome::Unmet { held: None });
    assert!(host.reply().starts_with("-TRYAGAIN") && host.is_idle());
}

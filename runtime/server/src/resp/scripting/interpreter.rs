//! One Lua 5.1 state, which runs scripts within limits on memory, steps and time.
//!
//! A script that exceeds a limit, or needs something that is not supported, is *aborted*: `pcall` cannot catch that,
//! and its writes are discarded. A script that raises an error keeps its earlier writes, as in Redis.
//!
//! Scripts share the state, but can reach nothing in it that is writable; see `sandbox.lua`.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use mlua::chunk::ChunkMode;
use mlua::{Function, HookTriggers, Lua, LuaOptions, LuaString, StdLib, Table, Value, Variadic, VmState};
use quorate_core::types::key_view::KeyView;
use quorate_core::types::time::ClockStatus;

use super::random::{Entropy, Random};
use super::redis_call::{self, CallState, Refusal};
use super::{compile_cost, error_reply, json, patterns, values};
use crate::resp::endpoint::SessionLimits;
use crate::resp::reply::Writer;
use crate::resp::script::{Script, ScriptCall, ScriptMode, sha1_hex};
use crate::resp::script_request::ScriptReply;
use crate::resp::shebang;

const MEMORY_BYTES_MAX: usize = 32 << 20;
/// A state that uses more after a script is replaced, which also bounds its compiled scripts.
const MEMORY_BYTES_KEPT: usize = 4 << 20;
/// Maximum number of Lua instructions and steps of pattern matching.
const STEPS_MAX: u64 = 20_000_000;
/// One instruction can copy megabytes, so the time is limited too.
pub(super) const TIME_MAX: Duration = Duration::from_secs(1);
/// A script can exceed its time by that of so many instructions. The slowest, a comparison of two strings of 16 MiB,
/// takes about 70 ms.
const STEPS_PER_CHECK: u32 = 20;
/// The steps that a `redis.call` counts as.
const STEPS_PER_COMMAND: u64 = 200;

const OUT_OF_MEMORY: &str = "ERR the script exceeded its limit of 32 MiB of memory";
const TOO_SLOW: &str = "ERR the script exceeded its limit of 20 million steps or 1 second";
const TOO_COMPLEX: &str = "it has too many and, or, elseif or break in a row; the limit is 20,000";

/// The result of one call or transaction.
#[derive(Debug)]
pub(super) struct Execution {
    pub(super) reply: ScriptReply,
    /// The scripts that did not compile.
    pub(super) invalid_scripts: Vec<Script>,
    /// The unsupported command that aborted the script, and the reason.
    pub(super) refused: Option<(&'static str, &'static str)>,
}

/// Returns the time since an arbitrary start. Only the limits on time use it.
type Stopwatch = fn() -> Duration;

#[derive(Debug)]
pub(crate) struct Interpreter {
    entropy: Entropy,
    lua: Lua,
    /// The function of `sandbox.lua` that calls a script.
    invoke: Function,
    globals: Table,
    /// The compiled scripts by hash. They are kept in Lua, because Rust can hold fewer than 8,000 of its values.
    compiled: Table,
    running: Rc<Running>,
}

/// The state of the current call, which the functions that Lua calls share.
#[derive(Debug)]
struct Running {
    call: RefCell<Option<CallState>>,
    random: Cell<Random>,
    steps_left: Cell<u64>,
    stopwatch: Stopwatch,
    deadline: Cell<Duration>,
    abort: RefCell<Option<Refusal>>,
}

impl Execution {
    pub(super) fn aborted(Refusal { error, command }: Refusal) -> Self {
        Self { refused: command, ..Self::replying(error_reply(&format!("{error}; nothing was written"))) }
    }

    pub(super) fn replying(reply: Bytes) -> Self {
        Self { reply: reply.into(), invalid_scripts: Vec::new(), refused: None }
    }
}

impl Interpreter {
    pub(crate) fn new(stopwatch: Stopwatch, seed: u64) -> Self {
        Self::try_new(stopwatch, seed).expect("the sandbox is valid Lua")
    }

    pub(super) fn stopwatch(&self) -> Stopwatch {
        self.running.stopwatch
    }

    fn try_new(stopwatch: Stopwatch, seed: u64) -> mlua::Result<Self> {
        let lua = Lua::new_with(StdLib::STRING | StdLib::TABLE | StdLib::MATH, LuaOptions::default())?;
        let running = Rc::new(Running {
            call: RefCell::default(),
            random: Cell::new(Random::seeded(0)),
            steps_left: Cell::new(0),
            stopwatch,
            deadline: Cell::default(),
            abort: RefCell::default(),
        });
        let host = host_functions(&lua, &running)?;
        let cjson: Table = lua.load(include_str!("cjson.lua")).set_name("=cjson").call(&host)?;
        let missing: Table = lua.load(include_str!("missing.lua")).set_name("=missing").call(&host)?;
        let (globals, invoke) =
            lua.load(include_str!("sandbox.lua")).set_name("=sandbox").call((host, cjson, missing))?;
        let counted = Rc::clone(&running);
        lua.set_hook(HookTriggers::new().every_nth_instruction(STEPS_PER_CHECK), move |_, _| {
            counted.charge(STEPS_PER_CHECK.into()).map(|()| VmState::Continue)
        })?;
        lua.set_memory_limit(MEMORY_BYTES_MAX)?;
        let compiled = lua.create_table()?;
        Ok(Self { entropy: Entropy::new(seed), lua, invoke, globals, compiled, running })
    }

    /// Runs a call on `view`, which stays unchanged if the script is aborted.
    pub(super) fn execute(&mut self, call: Arc<ScriptCall>, view: &mut KeyView, clock: ClockStatus) -> Execution {
        self.try_execute(call, view, clock).unwrap_or_else(Execution::aborted)
    }

    /// Like [`Self::execute`], but an abort is an error.
    pub(super) fn try_execute(
        &mut self,
        call: Arc<ScriptCall>,
        view: &mut KeyView,
        clock: ClockStatus,
    ) -> Result<Execution, Refusal> {
        self.running.restart_timer();
        let result = self.compile(&call.script).and_then(|function| self.run(&function, &call, view, clock));
        let execution = match (self.running.abort.take(), result) {
            (Some(refusal), _) => Err(refusal),
            (None, Ok(reply)) => Ok(Execution::replying(reply)),
            (None, Err(mlua::Error::SyntaxError { message, .. })) => {
                let reply = error_reply(&format!("ERR Error compiling script (new function): {message}"));
                Ok(Execution { invalid_scripts: vec![call.script.clone()], ..Execution::replying(reply) })
            }
            (None, Err(mlua::Error::MemoryError(_))) => Err(Refusal::new(OUT_OF_MEMORY)),
            (None, Err(error)) => Err(Refusal::new(format!("ERR {error}"))),
        };
        if self.lua.used_memory() > MEMORY_BYTES_KEPT {
            *self = Self::new(self.stopwatch(), self.entropy.below(u64::MAX));
        }
        execution
    }

    fn compile(&self, Script { hash, source }: &Script) -> mlua::Result<Function> {
        if let Some(function) = self.compiled.raw_get(LuaString::wrap(hash))? {
            return Ok(function);
        }
        let source = shebang::strip(source);
        if compile_cost::is_excessive(source) {
            return Err(mlua::Error::SyntaxError { message: TOO_COMPLEX.to_owned(), incomplete_input: false });
        }
        // Lua does not verify bytecode. Its parser also does not protect the chunk's name from the collector.
        let chunk = self.lua.load(source).set_mode(ChunkMode::Text).set_name("@user_script");
        self.lua.gc_stop();
        let function = chunk.set_environment(self.globals.clone()).into_function();
        self.lua.gc_restart();
        let function = function?;
        self.compiled.raw_set(LuaString::wrap(hash), &function)?;
        Ok(function)
    }

    /// Returns the reply of a call, and applies its writes to `view` unless it fails.
    fn run(
        &mut self,
        function: &Function,
        call: &Arc<ScriptCall>,
        view: &mut KeyView,
        clock: ClockStatus,
    ) -> mlua::Result<Bytes> {
        let mut reply = BytesMut::new();
        if call.mode == ScriptMode::Load {
            Writer::new(&mut reply, call.protocol).bulk(&call.script.hash);
            return Ok(reply.freeze());
        }

        let random = Random::unpredictable(&mut self.entropy);
        let state_of = |view| CallState { call: Arc::clone(call), view, clock, has_read_ttl: false };
        let (is_ok, value, mut after) = self.invoke(function, state_of(view.clone()), random)?;

        // A script that has kept its limit must not fail for a reply that has kept its own.
        self.running.restart_timer();
        if is_ok {
            values::write_reply(&value, call.protocol, &mut reply, &|| self.running.charge(0))?;
        } else {
            let (text, hash) = (values::error_text(&value)?, call.script.hash.escape_ascii());
            Writer::new(&mut reply, call.protocol).error(format_args!("{text} script: {hash}"));
        }

        if after.has_read_ttl {
            after.view.resolve_derived_ttl(view, |earlier| {
                let repeated = self.invoke(function, state_of(earlier), random);
                // If only this run exceeds a limit, the TTL stays relative.
                self.running.abort.take();
                repeated.ok().map(|(_, _, state)| state.view)
            });
        }
        *view = after.view;
        Ok(reply.freeze())
    }

    /// Calls a script. Returns whether it has returned rather than raised an error, that value, and the new state.
    fn invoke(&self, function: &Function, state: CallState, random: Random) -> mlua::Result<(bool, Value, CallState)> {
        let call = &state.call;
        let keys = call.key.iter().flat_map(|key| std::iter::repeat_n(key.bytes(), call.key_count));
        let keys = self.lua.create_sequence_from(keys.map(LuaString::wrap))?;
        let arguments = self.lua.create_sequence_from(call.arguments.iter().map(LuaString::wrap))?;

        self.running.steps_left.set(STEPS_MAX);
        self.running.random.set(random);
        self.running.call.replace(Some(state));
        let result = self.invoke.call((function, keys, arguments));
        let state = self.running.call.take().expect("it was set above");
        self.running.fail_if_aborted()?;
        result.map(|(is_ok, value)| (is_ok, value, state))
    }
}

impl Running {
    fn restart_timer(&self) {
        self.deadline.set((self.stopwatch)() + TIME_MAX);
    }

    /// Counts steps. Fails once the script is aborted, and at every later call.
    fn charge(&self, steps: u64) -> mlua::Result<()> {
        self.steps_left.set(self.steps_left.get().saturating_sub(steps));
        let is_over = self.steps_left.get() == 0 || (self.stopwatch)() > self.deadline.get();
        if is_over { Err(self.abort(Refusal::new(TOO_SLOW))) } else { self.fail_if_aborted() }
    }

    fn fail_if_aborted(&self) -> mlua::Result<()> {
        if self.abort.borrow().is_some() { Err(mlua::Error::runtime("aborted")) } else { Ok(()) }
    }

    fn next_random(&self) -> f64 {
        self.random.update(Random::next);
        self.random.get().fraction()
    }

    /// Records the first reason for an abort, and returns the error that unwinds the script.
    fn abort(&self, reason: Refusal) -> mlua::Error {
        self.abort.borrow_mut().get_or_insert(reason);
        mlua::Error::runtime("aborted")
    }
}

/// Returns the functions on which the sandbox builds. They raise an error only to abort the script.
fn host_functions(lua: &Lua, running: &Rc<Running>) -> mlua::Result<Table> {
    let host = lua.create_table()?;
    let state = Rc::clone(running);
    let call = move |lua: &Lua, arguments: Variadic<LuaString>| {
        state.charge(STEPS_PER_COMMAND)?;
        let mut current = state.call.borrow_mut();
        let current = current.as_mut().expect("a script is running");
        let reply = redis_call::execute(current, &arguments).map_err(|refusal| state.abort(refusal))?;
        values::from_reply(lua, reply)
    };
    host.set("call", lua.create_function(call)?)?;
    let state = Rc::clone(running);
    // Any other failure of a host function is a failed allocation.
    let abort = move |_: &Lua, ()| mlua::Result::<()>::Err(state.abort(Refusal::new(OUT_OF_MEMORY)));
    host.set("abort", lua.create_function(abort)?)?;
    let state = Rc::clone(running);
    let refuse = move |_: &Lua, ()| mlua::Result::<()>::Err(state.abort(Refusal::new(redis_call::TOO_LARGE)));
    host.set("refuse_command", lua.create_function(refuse)?)?;
    let state = Rc::clone(running);
    let refuse = move |_: &Lua, (names, error): (String, LuaString)| {
        let error = format!("ERR Quorate's scripts do not support {names} ({})", error.to_string_lossy());
        mlua::Result::<()>::Err(state.abort(Refusal::new(error)))
    };
    host.set("refuse_names", lua.create_function(refuse)?)?;
    host.set("arguments_max", SessionLimits::PLAIN_ARGS_MAX)?;
    let state = Rc::clone(running);
    host.set("check_time", lua.create_function(move |_, ()| state.charge(0))?)?;
    let state = Rc::clone(running);
    let search = move |lua: &Lua, (text, pattern, from, syntax): (LuaString, LuaString, usize, LuaString)| {
        let (text, mut steps_left) = (text.as_bytes(), state.steps_left.get());
        let found = patterns::search(&text, &pattern.as_bytes(), from, &syntax.to_str()?, &mut steps_left);
        state.charge(state.steps_left.get() - steps_left)?;
        values::from_match(lua, &text, found)
    };
    host.set("search", lua.create_function(search)?)?;
    let state = Rc::clone(running);
    let sha1hex = move |_: &Lua, text: LuaString| state.charge(0).map(|()| sha1_hex(&text.as_bytes()));
    host.set("sha1hex", lua.create_function(sha1hex)?)?;
    let state = Rc::clone(running);
    let decode = move |lua: &Lua, text: LuaString| json::decode(lua, &text.as_bytes(), &|| state.charge(0));
    host.set("decode", lua.create_function(decode)?)?;
    host.set("null", Value::NULL)?;
    let state = Rc::clone(running);
    let random = move |lua: &Lua, (first, second, excess): (Value, Value, Value)| {
        let bounds = match (first, second, excess) {
            (Value::Nil, Value::Nil, Value::Nil) => return Ok(Some(state.next_random())),
            (last, Value::Nil, Value::Nil) => Some(1).zip(to_c_int(lua, last)?),
            (first, last, Value::Nil) => to_c_int(lua, first)?.zip(to_c_int(lua, last)?),
            _ => None,
        };
        let bounds =
            bounds.filter(|(first, last)| first <= last).map(|(first, last)| (f64::from(first), f64::from(last)));
        Ok(bounds.map(|(first, last)| (state.next_random() * (last - first + 1.0)).floor() + first))
    };
    host.set("random", lua.create_function(random)?)?;
    let state = Rc::clone(running);
    let seed =
        move |lua: &Lua, seed: Value| Ok(to_c_int(lua, seed)?.inspect(|seed| state.random.set(Random::seeded(*seed))));
    host.set("seed", lua.create_function(seed)?)?;
    Ok(host)
}

/// Converts an argument as Lua's library does: it drops the fraction, and keeps the lowest 32 bits.
fn to_c_int(lua: &Lua, value: Value) -> mlua::Result<Option<i32>> {
    Ok(lua.coerce_number(value)?.map(|number| number as i64 as i32))
}

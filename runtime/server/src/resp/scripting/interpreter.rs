//! One Lua 5.1 state, which runs scripts within limits on memory, steps and time.
//!
//! A script that exceeds a limit, or needs something that is not supported, is *aborted*: `pcall` cannot catch that,
//! and its writes are discarded. A script that raises an error keeps its earlier writes, as in Redis.
//!
//! Scripts share the state, but can reach nothing in it that is writable; see `sandbox.lua`.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use mlua::chunk::ChunkMode;
use mlua::{Function, HookTriggers, Lua, LuaOptions, LuaString, StdLib, Table, Value, Variadic, VmState};
use quorate_node::types::key_view::KeyView;

use super::redis_call::{self, Refusal};
use super::{error_reply, patterns, values};
use crate::resp::reply::Writer;
use crate::resp::script::{ScriptCall, ScriptMode, sha1_hex};

const MEMORY_BYTES_MAX: usize = 32 << 20;
/// A state that uses more after a script is replaced, which also bounds its compiled scripts.
const MEMORY_BYTES_KEPT: usize = 4 << 20;
/// Maximum number of Lua instructions and steps of pattern matching.
const STEPS_MAX: u64 = 20_000_000;
/// One instruction can copy megabytes, so the time is limited too.
const TIME_MAX: Duration = Duration::from_secs(1);
const STEPS_PER_CHECK: u32 = 200;

const OUT_OF_MEMORY: &str = "ERR the script exceeded its limit of 32 MiB of memory";
const TOO_SLOW: &str = "ERR the script exceeded its limit of 20 million steps or 1 second";

/// The result of one call.
#[derive(Debug)]
pub(super) struct Execution {
    pub(super) reply: Bytes,
    pub(super) is_compiled: bool,
    /// The unsupported command that aborted the script, and the reason.
    pub(super) refused: Option<(&'static str, &'static str)>,
}

pub(super) struct Interpreter {
    lua: Lua,
    /// The function of `sandbox.lua` that calls a script.
    invoke: Function,
    globals: Table,
    compiled: BTreeMap<Bytes, Function>,
    running: Rc<Running>,
}

/// The state of the current call, which the functions that Lua calls share.
struct Running {
    call: RefCell<Option<(Arc<ScriptCall>, KeyView)>>,
    steps_left: Cell<u64>,
    deadline: Cell<Instant>,
    abort: RefCell<Option<Refusal>>,
}

impl Interpreter {
    pub(super) fn new() -> Self {
        Self::try_new().expect("the sandbox is valid Lua")
    }

    fn try_new() -> mlua::Result<Self> {
        let lua = Lua::new_with(StdLib::STRING | StdLib::TABLE | StdLib::MATH, LuaOptions::default())?;
        let running = Rc::new(Running {
            call: RefCell::default(),
            steps_left: Cell::new(0),
            deadline: Cell::new(Instant::now()),
            abort: RefCell::default(),
        });
        let host = host_functions(&lua, &running)?;
        let cjson: Table = lua.load(include_str!("cjson.lua")).set_name("=cjson").call(&host)?;
        let (globals, invoke) = lua.load(include_str!("sandbox.lua")).set_name("=sandbox").call((host, cjson))?;
        let counted = Rc::clone(&running);
        lua.set_hook(HookTriggers::new().every_nth_instruction(STEPS_PER_CHECK), move |_, _| {
            counted.charge(STEPS_PER_CHECK.into()).map(|()| VmState::Continue)
        })?;
        lua.set_memory_limit(MEMORY_BYTES_MAX)?;
        Ok(Self { lua, invoke, globals, compiled: BTreeMap::new(), running })
    }

    /// Runs a call on `view`, which stays unchanged if the script is aborted.
    pub(super) fn execute(&mut self, call: Arc<ScriptCall>, view: &mut KeyView) -> Execution {
        self.running.steps_left.set(STEPS_MAX);
        self.running.deadline.set(Instant::now() + TIME_MAX);
        self.running.call.replace(Some((Arc::clone(&call), view.clone())));
        let result = self.compile(&call).and_then(|function| self.run(function, &call));
        let (_, changed) = self.running.call.take().expect("it was set above");
        let aborted = |Refusal { error, command }| Execution {
            reply: error_reply(&format!("{error}; nothing was written")),
            is_compiled: true,
            refused: command,
        };
        let execution = match (self.running.abort.take(), result) {
            (Some(refusal), _) => aborted(refusal),
            (None, Ok(reply)) => {
                *view = changed;
                Execution { reply, is_compiled: true, refused: None }
            }
            (None, Err(mlua::Error::SyntaxError { message, .. })) => {
                let reply = error_reply(&format!("ERR Error compiling script (new function): {message}"));
                Execution { reply, is_compiled: false, refused: None }
            }
            (None, Err(mlua::Error::MemoryError(_))) => aborted(Refusal::new(OUT_OF_MEMORY)),
            (None, Err(error)) => aborted(Refusal::new(format!("ERR {error}"))),
        };
        if self.lua.used_memory() > MEMORY_BYTES_KEPT {
            *self = Self::new();
        }
        execution
    }

    fn compile(&mut self, ScriptCall { script, .. }: &ScriptCall) -> mlua::Result<Function> {
        if let Some(function) = self.compiled.get(&script.hash) {
            return Ok(function.clone());
        }
        // Lua does not verify bytecode. Its parser also does not protect the chunk's name from the collector.
        let chunk = self.lua.load(&script.source[..]).set_mode(ChunkMode::Text).set_name("@user_script");
        self.lua.gc_stop();
        let function = chunk.set_environment(self.globals.clone()).into_function();
        self.lua.gc_restart();
        function.inspect(|function| drop(self.compiled.insert(script.hash.clone(), function.clone())))
    }

    fn run(&self, function: Function, call: &ScriptCall) -> mlua::Result<Bytes> {
        let mut reply = BytesMut::new();
        if call.mode == ScriptMode::Load {
            Writer::new(&mut reply, call.protocol).bulk(&call.script.hash);
            return Ok(reply.freeze());
        }
        let keys = call.key.iter().flat_map(|key| std::iter::repeat_n(key.bytes(), call.key_count));
        let keys = self.lua.create_sequence_from(keys.map(LuaString::wrap))?;
        let arguments = self.lua.create_sequence_from(call.arguments.iter().map(LuaString::wrap))?;
        match self.invoke.call((function, keys, arguments))? {
            (true, value) => values::write_reply(&value, call.protocol, &mut reply)?,
            (false, error) => {
                let (text, hash) = (values::error_text(&error)?, call.script.hash.escape_ascii());
                Writer::new(&mut reply, call.protocol).error(format_args!("{text} script: {hash}"));
            }
        }
        Ok(reply.freeze())
    }
}

impl Running {
    /// Counts steps. Fails once the script is aborted, and at every later call.
    fn charge(&self, steps: u64) -> mlua::Result<()> {
        self.steps_left.set(self.steps_left.get().saturating_sub(steps));
        let is_over = self.steps_left.get() == 0 || Instant::now() > self.deadline.get();
        if is_over || self.abort.borrow().is_some() { Err(self.abort(Refusal::new(TOO_SLOW))) } else { Ok(()) }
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
        state.charge(STEPS_PER_CHECK.into())?;
        let mut current = state.call.borrow_mut();
        let (call, view) = current.as_mut().expect("a script is running");
        let reply = redis_call::execute(call, view, &arguments).map_err(|refusal| state.abort(refusal))?;
        values::from_reply(lua, reply)
    };
    host.set("call", lua.create_function(call)?)?;
    let state = Rc::clone(running);
    // Any other failure of a host function is a failed allocation.
    let abort = move |_: &Lua, ()| mlua::Result::<()>::Err(state.abort(Refusal::new(OUT_OF_MEMORY)));
    host.set("abort", lua.create_function(abort)?)?;
    let state = Rc::clone(running);
    let search = move |lua: &Lua, (text, pattern, from, syntax): (LuaString, LuaString, usize, LuaString)| {
        let (text, mut steps_left) = (text.as_bytes(), state.steps_left.get());
        let found = patterns::search(&text, &pattern.as_bytes(), from, &syntax.to_str()?, &mut steps_left);
        state.charge(state.steps_left.get() - steps_left)?;
        values::from_match(lua, &text, found)
    };
    host.set("search", lua.create_function(search)?)?;
    host.set("sha1hex", lua.create_function(|_, text: LuaString| Ok(sha1_hex(&text.as_bytes())))?)?;
    host.set("decode", lua.create_function(|lua, text: LuaString| values::from_json(lua, &text.as_bytes()))?)?;
    host.set("null", Value::NULL)?;
    Ok(host)
}

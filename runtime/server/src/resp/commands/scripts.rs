//! Handlers for `EVAL`, `EVALSHA` and `SCRIPT`. They only check and parse; the host runs the scripts.

use crate::resp::decode::Request;
use crate::resp::exchange::{CallContext, Exchange, HostRequest};
use crate::resp::options::integer;
use crate::resp::script::{Eval, Script, ScriptCache, ScriptCall, ScriptMode};
use crate::resp::shebang;
use crate::security::Right;
use crate::service::checks;
use bytes::Bytes;
use std::cell::RefMut;

const NO_SCRIPT: &str = "NOSCRIPT No matching script. Please use EVAL.";
const MAY_WRITE: &str = "ERR Can not execute a script with write flag using *_ro command.";
const SEVERAL_KEYS: &str = "ERR a script may use only one key; nothing was executed";
const NOT_A_CHAIN: &str = "ERR the key of a script must be in a keyspace with mode \"chain\" (by default, keys that \
     start with cas:; see also config new --default-mode); nothing was executed";

/// Handles `EVAL`, `EVALSHA` and their read-only forms.
pub(super) fn eval(exchange: &mut Exchange, turn: &mut CallContext<'_>, request: &Request<'_>) -> Result<(), String> {
    let call = resolve(exchange, parse(request)?)?;
    exchange.send_to_host(turn, request, HostRequest::Script(call.into()));
    Ok(())
}

/// Parses one of those commands.
pub(super) fn parse(request: &Request<'_>) -> Result<Eval, String> {
    let key_count = usize::try_from(integer(request.arg(2))?).map_err(|_| "ERR Number of keys can't be negative")?;
    if key_count > request.len() - 3 {
        return Err("ERR Number of keys can't be greater than number of args".to_owned());
    }
    let name = request.arg(0).to_ascii_lowercase();
    Ok(Eval {
        script: request.own(1),
        is_hash: name.starts_with(b"evalsha"),
        is_read_only: name.ends_with(b"_ro"),
        keys: (3..3 + key_count).map(|at| Bytes::copy_from_slice(request.arg(at))).collect(),
        arguments: (3 + key_count..request.len()).map(|at| request.own(at)).collect(),
    })
}

/// Finds or caches the script of a command that is about to run, and checks its flags and keys.
pub(super) fn resolve(exchange: &Exchange, eval: Eval) -> Result<ScriptCall, String> {
    let Eval { script, is_hash, is_read_only, keys, arguments } = eval;
    let script = match is_hash {
        true => cache(exchange).get(&script).ok_or(NO_SCRIPT)?,
        false => remember(exchange, &script)?,
    };
    let may_write = shebang::parse(&script.source)?.map_or(!is_read_only, |shebang| shebang.may_write);
    if may_write && is_read_only {
        return Err(MAY_WRITE.to_owned());
    }

    if keys.iter().any(|key| *key != keys[0]) {
        return Err(exchange.refuse(SEVERAL_KEYS));
    }
    let key = keys.first().cloned().map(checks::key).transpose()?;
    if key.as_ref().is_some_and(|key| !exchange.is_chain(key.bytes())) {
        return Err(exchange.refuse(NOT_A_CHAIN));
    }

    let mode = if may_write { ScriptMode::ReadWrite } else { ScriptMode::ReadOnly };
    Ok(ScriptCall { script, mode, key, key_count: keys.len(), arguments, protocol: exchange.client.protocol })
}

/// Handles `SCRIPT`.
pub(super) fn script(exchange: &mut Exchange, turn: &mut CallContext<'_>, request: &Request<'_>) {
    manage(exchange, turn, request).unwrap_or_else(|error| exchange.error(error));
}

fn manage(exchange: &mut Exchange, turn: &mut CallContext<'_>, request: &Request<'_>) -> Result<(), String> {
    exchange.auth.authorize(Right::Scripts)?;
    let is_flush_mode = |word: &[u8]| word.eq_ignore_ascii_case(b"sync") || word.eq_ignore_ascii_case(b"async");
    match (&request.arg(1).to_ascii_lowercase()[..], request.len()) {
        (b"load", 3) => {
            let (script, protocol) = (remember(exchange, request.arg(2))?, exchange.client.protocol);
            let call =
                ScriptCall { script, mode: ScriptMode::Load, key: None, key_count: 0, arguments: Vec::new(), protocol };
            exchange.send_to_host(turn, request, HostRequest::Script(call.into()));
        }
        (b"exists", 3..) => {
            let cache = cache(exchange);
            let found: Vec<bool> = (2..request.len()).map(|at| cache.get(request.arg(at)).is_some()).collect();
            drop(cache);
            exchange.reply(|writer| {
                writer.array(found.len());
                found.into_iter().for_each(|is_found| writer.integer(is_found.into()));
            });
        }
        (b"flush", 2 | 3) if request.arg_if(2).is_none_or(is_flush_mode) => {
            cache(exchange).clear();
            exchange.reply(|writer| writer.ok());
        }
        _ => return Err("ERR syntax error: SCRIPT LOAD script | EXISTS hash... | FLUSH [SYNC | ASYNC]".to_owned()),
    }
    Ok(())
}

/// Caches a script at once, so that a pipelined `EVALSHA` finds it. The host removes it if it does not compile.
fn remember(exchange: &Exchange, source: &[u8]) -> Result<Script, String> {
    shebang::parse(source)?;
    let script = Script::new(source);
    cache(exchange).insert(script.clone());
    Ok(script)
}

fn cache(exchange: &Exchange) -> RefMut<'_, ScriptCache> {
    exchange.endpoint.scripts.borrow_mut()
}

//! Handlers for `EVAL`, `EVALSHA` and `SCRIPT`. They only check and parse; the host runs the scripts.

use crate::resp::decode::Request;
use crate::resp::exchange::{CallContext, Exchange, HostRequest};
use crate::resp::options::integer;
use crate::resp::script::{Script, ScriptCache, ScriptCall, ScriptMode};
use crate::security::Right;
use crate::service::checks;
use std::cell::RefMut;

const NO_SCRIPT: &str = "NOSCRIPT No matching script. Please use EVAL.";
const SEVERAL_KEYS: &str = "ERR a script may use only one key; nothing was executed";
const NOT_A_CHAIN: &str = "ERR the key of a script must be in a keyspace with mode \"chain\" (by default, keys that \
     start with cas:; see also config new --default-mode); nothing was executed";

/// Handles `EVAL`, `EVALSHA` and their read-only forms.
pub(super) fn eval(exchange: &mut Exchange, turn: &mut CallContext<'_>, request: &Request<'_>) -> Result<(), String> {
    let key_count = usize::try_from(integer(request.arg(2))?).map_err(|_| "ERR Number of keys can't be negative")?;
    if key_count > request.len() - 3 {
        return Err("ERR Number of keys can't be greater than number of args".to_owned());
    }
    let name = request.arg(0).to_ascii_lowercase();
    let script = match name.starts_with(b"evalsha") {
        true => cache(exchange)?.get(request.arg(1)).ok_or(NO_SCRIPT)?,
        false => remember(exchange, request.arg(1))?,
    };
    if (3..3 + key_count).any(|at| request.arg(at) != request.arg(3)) {
        return Err(exchange.refuse(SEVERAL_KEYS));
    }
    let key = (key_count > 0).then(|| checks::key(request.arg(3).to_vec().into())).transpose()?;
    if key.as_ref().is_some_and(|key| !exchange.is_chain(key.bytes())) {
        return Err(exchange.refuse(NOT_A_CHAIN));
    }
    let mode = if name.ends_with(b"_ro") { ScriptMode::ReadOnly } else { ScriptMode::ReadWrite };
    let arguments = (3 + key_count..request.len()).map(|at| request.own(at)).collect();
    let call = ScriptCall { script, mode, key, key_count, arguments, protocol: exchange.client.protocol };
    exchange.send_to_host(turn, request, HostRequest::Script(Box::new(call)));
    Ok(())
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
            exchange.send_to_host(turn, request, HostRequest::Script(Box::new(call)));
        }
        (b"exists", 3..) => {
            let cache = cache(exchange)?;
            let found: Vec<bool> = (2..request.len()).map(|at| cache.get(request.arg(at)).is_some()).collect();
            drop(cache);
            exchange.reply(|writer| {
                writer.array(found.len());
                found.into_iter().for_each(|is_found| writer.integer(is_found.into()));
            });
        }
        (b"flush", 2 | 3) if request.arg_if(2).is_none_or(is_flush_mode) => {
            *cache(exchange)? = ScriptCache::default();
            exchange.reply(|writer| writer.ok());
        }
        _ => return Err("ERR syntax error: SCRIPT LOAD script | EXISTS hash... | FLUSH [SYNC | ASYNC]".to_owned()),
    }
    Ok(())
}

/// Caches a script at once, so that a pipelined `EVALSHA` finds it. The host removes it if it does not compile.
fn remember(exchange: &Exchange, source: &[u8]) -> Result<Script, String> {
    let script = Script::new(source);
    cache(exchange)?.insert(script.clone());
    Ok(script)
}

fn cache(exchange: &Exchange) -> Result<RefMut<'_, ScriptCache>, &'static str> {
    Ok(exchange.shared.scripts.as_ref().ok_or("ERR this host does not run scripts")?.borrow_mut())
}

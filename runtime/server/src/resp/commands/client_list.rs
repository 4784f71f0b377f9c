//! The subcommands of `CLIENT` that concern other connections: `LIST` and `KILL`.

use crate::resp::decode::Request;
use crate::resp::exchange::Exchange;
use crate::resp::registry::Connection;
use crate::security::Right;
use quorate_core::types::chain_update::parse_integer;
use quorate_core::types::time::Instant;

const SYNTAX_ERROR: &str = "ERR syntax error";

/// Handles `CLIENT LIST`. Without the admin right, a user sees only its own connections.
pub(super) fn list(exchange: &mut Exchange, now: Instant, request: &Request<'_>) -> Result<(), String> {
    let mut connections = exchange.endpoint.registry.connections();
    let user = exchange.auth.user().ok_or_else(|| exchange.auth.missing_login())?;
    connections.retain(|connection| user.has(Right::Admin) || connection.identity.borrow().user == user.name);
    match (request.arg_if(2).map(<[u8]>::to_ascii_lowercase).as_deref(), request.len()) {
        (None, _) => {}
        (Some(b"type"), 4) if is_normal(request.arg(3))? => {}
        (Some(b"type"), 4) => connections.clear(),
        (Some(b"id"), 4..) => {
            let ids: Option<Vec<i64>> = (3..request.len()).map(|at| parse_integer(request.arg(at))).collect();
            let ids = ids.ok_or("ERR Invalid client ID")?;
            connections.retain(|connection| ids.contains(&(connection.id as i64)));
        }
        (Some(_), _) => return Err(SYNTAX_ERROR.to_owned()),
    }
    let text: String = connections.iter().map(|connection| connection.line(now)).collect();
    exchange.reply(|writer| writer.text(&text));
    Ok(())
}

/// Handles `CLIENT KILL`. A killed connection still gets the replies to the commands that it has in flight.
pub(super) fn kill(exchange: &mut Exchange, now: Instant, request: &Request<'_>) -> Result<(), String> {
    exchange.auth.authorize(Right::Admin)?;
    let mut connections = exchange.endpoint.registry.connections();
    let is_address_only = request.len() == 3;
    if is_address_only {
        connections.retain(|connection| connection.arrival.peer.as_bytes() == request.arg(2));
    } else {
        let mut skips_me = true;
        for at in (2..request.len()).step_by(2) {
            let (name, value) = (request.arg(at).to_ascii_lowercase(), request.arg_if(at + 1).ok_or(SYNTAX_ERROR)?);
            match &name[..] {
                b"skipme" if value.eq_ignore_ascii_case(b"yes") => skips_me = true,
                b"skipme" if value.eq_ignore_ascii_case(b"no") => skips_me = false,
                name => {
                    let matches = filter(name, value, now)?;
                    connections.retain(|connection| matches(connection));
                }
            }
        }
        connections.retain(|connection| !skips_me || connection.id != exchange.connection.id);
    }
    connections.iter().for_each(|connection| exchange.endpoint.registry.kill(connection));
    match (is_address_only, connections.len()) {
        (true, 0) => exchange.error("ERR No such client"),
        (true, _) => exchange.reply(|writer| writer.ok()),
        (false, count) => exchange.reply(|writer| writer.integer(count as i64)),
    }
    Ok(())
}

type Filter<'a> = Box<dyn Fn(&Connection) -> bool + 'a>;

fn filter<'a>(name: &[u8], value: &'a [u8], now: Instant) -> Result<Filter<'a>, String> {
    let positive = |error: &'static str| parse_integer(value).filter(|number| *number > 0).ok_or(error);
    Ok(match name {
        b"id" => {
            let id = positive("ERR client-id should be greater than 0")?.unsigned_abs();
            Box::new(move |connection| connection.id == id)
        }
        b"maxage" => {
            let seconds = positive("ERR maxage should be greater than 0")?.unsigned_abs();
            Box::new(move |connection| connection.age_seconds(now) >= seconds)
        }
        b"type" => {
            let is_normal = is_normal(value)?;
            Box::new(move |_| is_normal)
        }
        b"addr" => Box::new(move |connection| connection.arrival.peer.as_bytes() == value),
        b"laddr" => Box::new(move |connection| connection.arrival.local.as_bytes() == value),
        b"user" => Box::new(move |connection| connection.identity.borrow().user.as_bytes() == value),
        _ => return Err(SYNTAX_ERROR.to_owned()),
    })
}

/// Returns whether a client type is the one that all connections have.
fn is_normal(kind: &[u8]) -> Result<bool, String> {
    match &kind.to_ascii_lowercase()[..] {
        b"normal" => Ok(true),
        b"master" | b"replica" | b"slave" | b"pubsub" => Ok(false),
        _ => Err(format!("ERR Unknown client type '{}'", kind[..kind.len().min(64)].escape_ascii())),
    }
}

//! Server and administration commands. They are answered immediately from this node's state.

use super::steps;
use crate::resp::decode::Request;
use crate::resp::exchange::{CallContext, Exchange};
use crate::resp::glob::matches;
use crate::resp::step::write_time;
use crate::security::{CLIENT_KEEPALIVE, Right};
use crate::service::{ServiceError, checks, client_ids};
use quorate_core::Input;
use quorate_core::cluster::Change;

/// Handles `PING`.
pub(super) fn ping(exchange: &mut Exchange, _: &mut CallContext<'_>, request: &Request<'_>) {
    if request.len() > 2 {
        return exchange.error("ERR wrong number of arguments for 'ping' command");
    }
    exchange.reply(|writer| match request.arg_if(1) {
        None => writer.simple("PONG"),
        Some(text) => writer.bulk(text),
    });
}

/// Handles `ECHO`.
pub(super) fn echo(exchange: &mut Exchange, _: &mut CallContext<'_>, request: &Request<'_>) {
    exchange.reply(|writer| writer.bulk(request.arg(1)));
}

/// Handles `SELECT`.
pub(super) fn select(exchange: &mut Exchange, _: &mut CallContext<'_>, request: &Request<'_>) {
    match steps::select(request) {
        Ok(()) => exchange.reply(|writer| writer.ok()),
        Err(error @ steps::NO_SUCH_DATABASE) => exchange.error(exchange.refuse(error)),
        Err(error) => exchange.error(error),
    }
}

/// Handles `ROLE`. Every node accepts writes, and has no Redis replicas.
pub(super) fn role(exchange: &mut Exchange, _: &mut CallContext<'_>, _: &Request<'_>) {
    exchange.reply(|writer| {
        writer.array(3);
        writer.bulk(b"master");
        writer.integer(0);
        writer.array(0);
    });
}

/// Handles `READONLY`, `READWRITE` and `ASKING`, which have no effect here.
pub(super) fn accept(exchange: &mut Exchange, _: &mut CallContext<'_>, _: &Request<'_>) {
    exchange.reply(|writer| writer.ok());
}

/// Handles `Q.EPOCH`. By polling after `NEXT`, a client can see whether the cluster still commits configuration
/// changes.
pub(super) fn epoch(exchange: &mut Exchange, _: &mut CallContext<'_>, request: &Request<'_>) {
    match (request.len(), request.arg_if(1).map(<[u8]>::to_ascii_lowercase).as_deref()) {
        (1, _) => {}
        (2, Some(b"next")) => {
            if let Err(error) = exchange.auth.authorize(Right::Admin) {
                return exchange.error(error);
            }
            exchange.endpoint.inputs.borrow_mut().push(Input::Propose { change: Change::Nothing });
        }
        _ => return exchange.error("ERR syntax error: Q.EPOCH [NEXT]"),
    }
    let epoch = exchange.endpoint.cluster.view().epoch();
    exchange.reply(|writer| writer.integer(i64::try_from(epoch).unwrap_or(i64::MAX)));
}

/// Handles `Q.REGISTER`.
pub(super) fn register(exchange: &mut Exchange, _: &mut CallContext<'_>, _: &Request<'_>) {
    let next = exchange.endpoint.next_client_id();
    let user = exchange.auth.user().expect("the command needs a login");
    match next.map(|serial| client_ids::issue(&exchange.endpoint.tokens, &user.name, serial)) {
        Some(client) => exchange.reply(|writer| writer.bulk(client.to_string().as_bytes())),
        None => exchange.error(ServiceError::no_identity()),
    }
}

/// Handles `Q.REPAIR`.
pub(super) fn repair(exchange: &mut Exchange, _: &mut CallContext<'_>, _: &Request<'_>) {
    exchange.endpoint.inputs.borrow_mut().push(Input::Compare);
    exchange.reply(|writer| writer.ok());
}

/// Handles `TIME`.
pub(super) fn time(exchange: &mut Exchange, turn: &mut CallContext<'_>, _: &Request<'_>) {
    let now = exchange.endpoint.clock.get().corrected(turn.now.wall);
    exchange.reply(|writer| write_time(now, writer));
}

/// Handles `CONFIG`.
pub(super) fn config(exchange: &mut Exchange, _: &mut CallContext<'_>, request: &Request<'_>) {
    match &request.arg(1).to_ascii_lowercase()[..] {
        b"get" if request.len() >= 3 => {
            let settings = settings(exchange);
            let patterns: Vec<_> = (2..request.len()).map(|at| request.arg(at).to_ascii_lowercase()).collect();
            if let Some(error) = patterns.iter().find_map(|pattern| checks::pattern(pattern).err()) {
                return exchange.error(error);
            }
            let is_requested = |name: &str| patterns.iter().any(|pattern| matches(pattern, name.as_bytes()));
            let found: Vec<_> = settings.iter().filter(|(name, _)| is_requested(name)).collect();
            exchange.reply(|writer| {
                writer.map(found.len());
                for (name, value) in found {
                    writer.bulk(name.as_bytes());
                    writer.bulk(value.as_bytes());
                }
            });
        }
        b"get" => exchange.error("ERR wrong number of arguments for 'config|get' command"),
        b"set" | b"rewrite" => {
            let error = "ERR settings cannot be changed with CONFIG; edit quorate.toml and restart the node";
            exchange.error(exchange.refuse(error));
        }
        other => {
            let shown = other.escape_ascii();
            exchange.error(format_args!("ERR unknown subcommand '{shown}'; only CONFIG GET is supported"));
        }
    }
}

/// Returns the Redis settings that have an equivalent on this node.
fn settings(Exchange { endpoint, .. }: &Exchange) -> Vec<(&'static str, String)> {
    let (facts, limits, view) = (endpoint.facts.get(), endpoint.limits.get(), endpoint.cluster.view());
    let yes_or_no = |is_on: bool| if is_on { "yes" } else { "no" }.to_owned();
    let mut settings = vec![
        ("appendfsync", if facts.is_durable { "always" } else { "no" }.to_owned()),
        ("appendonly", yes_or_no(facts.is_durable)),
        ("cluster-enabled", yes_or_no(endpoint.announce_cluster)),
        ("databases", "1".to_owned()),
        ("maxmemory", "0".to_owned()),
        ("maxmemory-policy", "noeviction".to_owned()),
        ("notify-keyspace-events", String::new()),
        ("port", view.members()[view.me()].port.to_string()),
        ("proto-max-bulk-len", facts.value_bytes_max.to_string()),
        ("save", String::new()),
        ("slowlog-log-slower-than", endpoint.slowlog.threshold.get().as_micros().to_string()),
        ("slowlog-max-len", endpoint.slowlog.entries_max.get().to_string()),
        ("tcp-keepalive", CLIENT_KEEPALIVE.as_secs().to_string()),
        ("timeout", limits.idle.as_micros().div_ceil(1_000_000).to_string()),
    ];
    settings.extend(facts.clients_max.map(|clients_max| ("maxclients", clients_max.to_string())));
    settings
}

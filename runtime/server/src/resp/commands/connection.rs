//! Connection commands: authentication, client identity, protocol version, default levels and sessions.

use super::client_list;
use crate::resp::client::ConnectionLevels;
use crate::resp::contexts::ContextCache;
use crate::resp::decode::Request;
use crate::resp::exchange::{CallContext, Close, Exchange};
use crate::resp::login::{LoginCommand, LoginResult};
use crate::resp::options;
use crate::resp::reply::{Protocol, REDIS_VERSION};
use crate::security::{Credentials, LoginError};
use crate::service::level;
use quorate_core::types::chain_update::parse_integer;

/// Handles `HELLO`.
pub(super) fn hello(exchange: &mut Exchange, _: &mut CallContext<'_>, request: &Request<'_>) {
    let protocol = match request.arg_if(1).map(parse_integer) {
        None => exchange.client.protocol,
        Some(Some(2)) => Protocol::Resp2,
        Some(Some(3)) => Protocol::Resp3,
        Some(None) => return exchange.error("ERR Protocol version is not an integer or out of range"),
        Some(_) => return exchange.error("NOPROTO unsupported protocol version"),
    };
    let (mut at, mut name, mut credentials) = (2, None, None);
    while let Some(option) = request.arg_if(at) {
        match (&option.to_ascii_lowercase()[..], request.arg_if(at + 1), request.arg_if(at + 2)) {
            (b"auth", Some(user), Some(password)) => {
                credentials = Some((user, password));
                at += 3;
            }
            (b"setname", Some(requested_name), _) => {
                let Some(requested_name) = printable(requested_name) else { return exchange.error(BAD_NAME) };
                name = Some(requested_name);
                at += 2;
            }
            _ => return exchange.error(format_args!("ERR syntax error in HELLO option '{}'", option.escape_ascii())),
        }
    }
    match credentials {
        Some(credentials) => log_in(exchange, LoginCommand::Hello { protocol, name }, credentials),
        None => finish_hello(exchange, protocol, name),
    }
}

fn finish_hello(exchange: &mut Exchange, protocol: Protocol, name: Option<String>) {
    if exchange.auth.user().is_none() {
        return exchange.error(
            "NOAUTH HELLO must be called with the client already authenticated, otherwise the HELLO <proto> AUTH \
             <user> <pass> option can be used to authenticate the client and select the RESP protocol version at \
             the same time",
        );
    }
    if let Some(name) = name {
        exchange.client.name = name;
    }
    exchange.client.protocol = protocol;
    let (id, mode) = (exchange.client.id, exchange.endpoint.mode());
    exchange.reply(|writer| {
        writer.map(7);
        for (field, value) in [("server", "redis"), ("version", REDIS_VERSION)] {
            writer.bulk(field.as_bytes());
            writer.bulk(value.as_bytes());
        }
        writer.bulk(b"proto");
        writer.integer(writer.protocol().number());
        writer.bulk(b"id");
        writer.integer(i64::try_from(id).unwrap_or(i64::MAX));
        for (field, value) in [("mode", mode), ("role", "master")] {
            writer.bulk(field.as_bytes());
            writer.bulk(value.as_bytes());
        }
        writer.bulk(b"modules");
        writer.array(0);
    });
}

/// Handles `AUTH`.
pub(super) fn auth(exchange: &mut Exchange, _: &mut CallContext<'_>, request: &Request<'_>) {
    match request.len() {
        2 if exchange.auth.is_open() => exchange.error(NO_PASSWORD),
        2 => log_in(exchange, LoginCommand::Auth, (b"default", request.arg(1))),
        3 => log_in(exchange, LoginCommand::Auth, (request.arg(1), request.arg(2))),
        _ => exchange.error("ERR wrong number of arguments for 'auth' command"),
    }
}

fn log_in(exchange: &mut Exchange, command: LoginCommand, (user, password): (&[u8], &[u8])) {
    if exchange.auth.is_open() {
        // As in Redis, a user without a password accepts any.
        let result = match exchange.auth.user() {
            Some(_) if user == b"default" => Ok(()),
            Some(_) => Err(LoginError::Wrong.into()),
            None => Err(exchange.auth.missing_login()),
        };
        return finish_login(exchange, (command, result));
    }
    if let Some(result) = exchange.auth.start(command, Credentials::new(user, password)) {
        finish_login(exchange, result);
    }
}

/// Replies to the command that started a login.
pub(in crate::resp) fn finish_login(exchange: &mut Exchange, result: LoginResult) {
    match result {
        (_, Err(error)) => exchange.error(error),
        (LoginCommand::Auth, Ok(())) => exchange.reply(|writer| writer.ok()),
        (LoginCommand::Hello { protocol, name }, Ok(())) => finish_hello(exchange, protocol, name),
    }
}

/// Handles `ACL`.
pub(super) fn acl(exchange: &mut Exchange, _: &mut CallContext<'_>, request: &Request<'_>) {
    if request.len() != 2 || !request.arg(1).eq_ignore_ascii_case(b"whoami") {
        return exchange.error("ERR only ACL WHOAMI is supported; users are defined in auth.users_file");
    }
    let name = user_name(exchange);
    exchange.reply(|writer| writer.bulk(name.as_bytes()));
}

fn user_name(exchange: &Exchange) -> String {
    exchange.auth.user().map_or_default(|user| user.name.clone())
}

/// Handles `QUIT`.
pub(super) fn quit(exchange: &mut Exchange, _: &mut CallContext<'_>, _: &Request<'_>) {
    exchange.reply(|writer| writer.ok());
    exchange.close = Close::AfterOutput;
}

/// Handles `Q.OVERLAP`.
pub(super) fn overlap(exchange: &mut Exchange, _: &mut CallContext<'_>, _: &Request<'_>) {
    exchange.client.wants_overlap = true;
    exchange.reply(|writer| writer.ok());
}

/// Handles `Q.GOAWAY`.
pub(super) fn goaway(exchange: &mut Exchange, _: &mut CallContext<'_>, _: &Request<'_>) {
    exchange.client.wants_goaway = true;
    exchange.reply(|writer| writer.ok());
}

/// Handles `RESET`.
pub(super) fn reset(exchange: &mut Exchange, _: &mut CallContext<'_>, _: &Request<'_>) {
    exchange.client.reset();
    exchange.auth.reset();
    exchange.contexts = ContextCache::default();
    exchange.reply(|writer| writer.simple("RESET"));
}

/// Handles `CLIENT`.
pub(super) fn client(exchange: &mut Exchange, turn: &mut CallContext<'_>, request: &Request<'_>) {
    let (subcommand, now) = (request.arg(1).to_ascii_lowercase(), turn.now.monotonic);
    match (&subcommand[..], request.len()) {
        (b"id", 2) => {
            let id = i64::try_from(exchange.client.id).unwrap_or(i64::MAX);
            exchange.reply(|writer| writer.integer(id));
        }
        (b"getname", 2) => {
            let name = exchange.client.name.clone();
            exchange.reply(|writer| if name.is_empty() { writer.null() } else { writer.bulk(name.as_bytes()) });
        }
        (b"setname", 3) => match printable(request.arg(2)) {
            Some(name) => {
                exchange.client.name = name;
                exchange.reply(|writer| writer.ok());
            }
            None => exchange.error(BAD_NAME),
        },
        (b"setinfo", 4) => set_info(exchange, request),
        (b"info", 2) => {
            let line = exchange.connection.line(now);
            exchange.reply(|writer| writer.text(&line));
        }
        (b"list", _) => client_list::list(exchange, now, request).unwrap_or_else(|error| exchange.error(error)),
        (b"kill", 3..) => client_list::kill(exchange, now, request).unwrap_or_else(|error| exchange.error(error)),
        // Neither connections nor keys are ever evicted.
        (b"no-evict" | b"no-touch", 3) => match &request.arg(2).to_ascii_lowercase()[..] {
            b"on" | b"off" => exchange.reply(|writer| writer.ok()),
            _ => exchange.error("ERR syntax error"),
        },
        (b"reply", 3) => set_reply_mode(exchange, request),
        _ => {
            let shown = subcommand.escape_ascii();
            exchange.error(format_args!(
                "ERR unknown subcommand or wrong number of arguments for 'client|{shown}'; supported: ID, SETNAME, \
                 GETNAME, SETINFO, INFO, LIST, KILL, NO-EVICT, NO-TOUCH, REPLY"
            ));
        }
    }
}

/// Handles `Q.CONSISTENCY`. The reply shows the levels that are now in effect.
pub(super) fn consistency(exchange: &mut Exchange, _: &mut CallContext<'_>, request: &Request<'_>) {
    match options::levels(request, exchange.client.levels) {
        Ok(levels) => exchange.client.levels = levels,
        Err(text) => return exchange.error(text),
    }
    let ConnectionLevels { read, write } = exchange.client.levels;
    exchange.reply(|writer| {
        writer.map(2);
        for (field, level) in [("read", read), ("write", write)] {
            writer.bulk(field.as_bytes());
            writer.bulk(level::name(level).as_bytes());
        }
    });
}

/// Handles `Q.SESSION`.
pub(super) fn session(exchange: &mut Exchange, _: &mut CallContext<'_>, request: &Request<'_>) {
    match (request.arg_if(1), request.len()) {
        (None, _) => {
            exchange.contexts.is_session = true;
            let token = exchange.contexts.token(&exchange.endpoint.tokens);
            exchange.reply(|writer| writer.bulk(token.as_bytes()));
        }
        (Some(word), 3) if word.eq_ignore_ascii_case(b"token") => {
            match exchange.contexts.resume(
                &exchange.endpoint.tokens,
                request.arg(2),
                &exchange.endpoint.frontend_limits,
            ) {
                Ok(()) => exchange.reply(|writer| writer.ok()),
                Err(_) => exchange.error("ERR invalid TOKEN; pass a token returned by Q.SESSION in this cluster"),
            }
        }
        _ => exchange.error("ERR syntax error: Q.SESSION [TOKEN token]"),
    }
}

fn set_info(exchange: &mut Exchange, request: &Request<'_>) {
    let Some(value) = printable(request.arg(3)) else { return exchange.error(BAD_NAME) };
    match &request.arg(2).to_ascii_lowercase()[..] {
        b"lib-name" => exchange.client.lib_name = value,
        b"lib-ver" => exchange.client.lib_version = value,
        _ => return exchange.error("ERR CLIENT SETINFO expects LIB-NAME or LIB-VER"),
    }
    exchange.reply(|writer| writer.ok());
}

fn set_reply_mode(exchange: &mut Exchange, request: &Request<'_>) {
    match &request.arg(2).to_ascii_lowercase()[..] {
        b"on" => {
            exchange.client.wants_replies = true;
            exchange.reply(|writer| writer.ok());
        }
        b"off" => exchange.client.wants_replies = false,
        b"skip" => exchange.client.skips_next = true,
        _ => exchange.error("ERR CLIENT REPLY expects ON, OFF or SKIP"),
    }
}

/// Redis's exact text, which redis-py compares.
const NO_PASSWORD: &str = "ERR AUTH <password> called without any password configured for the default user. Are you \
     sure your configuration is correct?";
const BAD_NAME: &str = "ERR Client names cannot contain spaces, newlines or special characters.";
/// Maximum length of a client name.
const NAME_BYTES_MAX: usize = 256;

/// Returns the name as a string if it is short enough and contains only printable ASCII without spaces.
fn printable(bytes: &[u8]) -> Option<String> {
    let fits = bytes.len() <= NAME_BYTES_MAX && bytes.iter().all(u8::is_ascii_graphic);
    fits.then(|| String::from_utf8(bytes.to_vec()).ok()).flatten()
}

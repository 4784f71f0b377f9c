//! The `COMMAND` command, which describes the entries of the command table.

use super::{COMMANDS, lookup};
use crate::resp::command::Command;
use crate::resp::decode::Request;
use crate::resp::exchange::{CallContext, Exchange};
use crate::resp::glob::matches;
use crate::resp::reply::Writer;
use crate::service::checks;

/// Handles `COMMAND`.
pub(super) fn command(exchange: &mut Exchange, _: &mut CallContext<'_>, request: &Request<'_>) {
    let lookup_args =
        |from: usize| (from..request.len()).map(|at| lookup(request.arg(at))).collect::<Vec<Option<&Command>>>();
    let all = || COMMANDS.iter().map(Some).collect::<Vec<_>>();
    let subcommand = request.arg_if(1).unwrap_or(b"info").to_ascii_lowercase();
    match &subcommand[..] {
        b"count" if request.len() == 2 => exchange.reply(|writer| writer.integer(COMMANDS.len() as i64)),
        b"list" => match list(request) {
            Ok(names) => exchange.reply(|writer| {
                writer.array(names.len());
                names.iter().for_each(|name| writer.bulk(name.as_bytes()));
            }),
            Err(error) => exchange.error(error),
        },
        b"getkeys" if request.len() > 2 => match keys(&request.skip(2)) {
            Ok(keys) => exchange.reply(|writer| {
                writer.array(keys.len());
                keys.iter().for_each(|key| writer.bulk(key));
            }),
            Err(error) => exchange.error(error),
        },
        b"info" => {
            let rows = if request.len() > 2 { lookup_args(2) } else { all() };
            exchange.reply(|writer| {
                writer.array(rows.len());
                rows.into_iter().for_each(|row| command_row(writer, row));
            });
        }
        b"docs" => {
            let rows = if request.len() > 2 { lookup_args(2) } else { all() };
            exchange.reply(|writer| {
                writer.map(rows.iter().flatten().count());
                rows.into_iter().flatten().for_each(|row| command_doc(writer, row));
            });
        }
        other => {
            let shown = other.escape_ascii();
            exchange.error(format_args!(
                "ERR unknown subcommand or wrong number of arguments for 'command|{shown}'; supported: COUNT, LIST, \
                 DOCS, INFO, GETKEYS"
            ));
        }
    }
}

/// Returns the names that `COMMAND LIST` selects.
fn list(request: &Request<'_>) -> Result<Vec<&'static str>, String> {
    let is_word = |at: usize, word: &[u8]| request.arg(at).eq_ignore_ascii_case(word);
    let pattern = match request.len() {
        2 => b"*".to_vec(),
        5 if is_word(2, b"filterby") && is_word(3, b"pattern") => checks::pattern(request.arg(4))?.to_ascii_lowercase(),
        // There are no modules.
        5 if is_word(2, b"filterby") && is_word(3, b"module") => return Ok(Vec::new()),
        _ => return Err("ERR syntax error: COMMAND LIST [FILTERBY PATTERN pattern | MODULE name]".to_owned()),
    };
    Ok(COMMANDS.iter().map(|command| command.name).filter(|name| matches(&pattern, name.as_bytes())).collect())
}

/// Returns the keys that a request names.
fn keys<'a>(request: &Request<'a>) -> Result<Vec<&'a [u8]>, &'static str> {
    let command = lookup(request.arg(0)).ok_or("ERR Invalid command specified")?;
    if command.action.access().is_none() {
        return Err("ERR The command has no key arguments");
    }
    if !command.accepts_arg_count(request.len()) {
        return Err("ERR Invalid number of arguments specified for command");
    }
    Ok(command.key_positions(request).map(|position| request.arg(position)).collect())
}

/// Writes one entry of the `COMMAND` reply, with the ten fields of Redis 7.
fn command_row(writer: &mut Writer<'_>, row: Option<&Command>) {
    let Some(command) = row else { return writer.null() };
    writer.array(10);
    writer.bulk(command.name.as_bytes());
    writer.integer(i64::from(command.arity));
    writer.set(command.flags().len());
    command.flags().iter().for_each(|flag| writer.simple(flag));
    command.keys.iter().for_each(|&position| writer.integer(i64::from(position)));
    // Categories, tips, key specifications and subcommands.
    writer.set(0);
    writer.array(0);
    writer.array(0);
    writer.array(0);
}

fn command_doc(writer: &mut Writer<'_>, command: &Command) {
    writer.bulk(command.name.as_bytes());
    writer.map(3);
    for (field, value) in [("summary", command.summary), ("since", "7.0.0"), ("group", command.group)] {
        writer.bulk(field.as_bytes());
        writer.bulk(value.as_bytes());
    }
}

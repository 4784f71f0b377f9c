//! The `SLOWLOG` command.

use crate::resp::decode::Request;
use crate::resp::exchange::{CallContext, Exchange};
use crate::resp::reply::Writer;
use crate::resp::slowlog::SlowCommand;
use crate::security::Right;
use quorate_core::types::chain_update::parse_integer;
use std::rc::Rc;

/// Handles `SLOWLOG`.
pub(super) fn slowlog(exchange: &mut Exchange, _: &mut CallContext<'_>, request: &Request<'_>) {
    let endpoint = Rc::clone(&exchange.endpoint);
    let mut entries = endpoint.slowlog.entries.borrow_mut();
    match (&request.arg(1).to_ascii_lowercase()[..], request.len()) {
        (b"len", 2) => exchange.reply(|writer| writer.integer(entries.len() as i64)),
        (b"reset", 2) => {
            entries.clear();
            exchange.reply(|writer| writer.ok());
        }
        (b"get", 2 | 3) => {
            let Some(count) = request.arg_if(2).map_or(Some(10), parse_integer).filter(|count| *count >= -1) else {
                return exchange.error("ERR count should be greater than or equal to -1");
            };
            // The admin right gives no access to keys.
            let may_read = |key: &[u8]| exchange.auth.user().is_some_and(|user| user.has(Right::Read(key)));
            let newest = entries.iter().take(usize::try_from(count).unwrap_or(usize::MAX));
            let shown: Vec<_> = newest.map(|(id, entry)| (*id, entry, words(entry, may_read(&entry.key)))).collect();
            exchange.reply(|writer| {
                writer.array(shown.len());
                shown.iter().for_each(|(id, entry, words)| write_entry(writer, *id, entry, words));
            });
        }
        _ => exchange.error("ERR syntax error: SLOWLOG GET [count] | LEN | RESET"),
    }
}

/// Returns the command as it is shown. Omissions are marked as in Redis.
fn words(entry: &SlowCommand, shows_key: bool) -> Vec<Vec<u8>> {
    let mut words = vec![entry.name.to_ascii_uppercase().into_bytes()];
    if shows_key && !entry.key.is_empty() {
        let omitted = entry.key_bytes - entry.key.len();
        let note = if omitted > 0 { format!("... ({omitted} more bytes)") } else { String::new() };
        words.push([&entry.key, note.as_bytes()].concat());
    }
    let omitted = entry.arguments + 1 - words.len();
    words.extend((omitted > 0).then(|| format!("... ({omitted} more arguments)").into_bytes()));
    words
}

fn write_entry(writer: &mut Writer<'_>, id: u64, entry: &SlowCommand, words: &[Vec<u8>]) {
    writer.array(6);
    for number in [id, entry.finished_at.as_micros() / 1_000_000, entry.took.as_micros()] {
        writer.integer(i64::try_from(number).unwrap_or(i64::MAX));
    }
    writer.array(words.len());
    words.iter().for_each(|word| writer.bulk(word));
    writer.bulk(entry.peer.as_bytes());
    writer.bulk(entry.client_name.as_bytes());
}

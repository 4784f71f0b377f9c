//! Reads one partition with `Q.SCAN`. A cursor is valid on every member, so a failed page is simply requested again.

use quorate_server::client::Reply;

use super::entry::{Entry, Value};
use super::manifest::Level;
use super::session::{Session, unexpected};
use crate::shared::exit::Failure;

/// The cursor that starts and ends a scan.
const START: &[u8] = b"0";
/// The number of keys requested per page. The node also limits a page's size in bytes.
const PAGE_KEYS: &[u8] = b"1000";

/// Passes each page of a partition to `visit`. Without a level, each keyspace is read at its default.
pub(super) fn scan_partition(
    session: &mut Session<'_>,
    partition: u16,
    level: Option<Level>,
    mut visit: impl FnMut(Vec<Entry>) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let (partition, timeout, mut cursor) = (partition.to_string(), session.cluster.timeout_ms(), START.to_vec());
    loop {
        let mut request: Vec<&[u8]> = vec![b"Q.SCAN", &cursor, b"PARTITION", partition.as_bytes(), b"VALUES"];
        request.extend([b"COUNT", PAGE_KEYS, b"TIMEOUT", timeout.as_bytes()]);
        request.extend(level.iter().flat_map(|level| [b"LEVEL", level.name().as_bytes()]));
        let reply = session.retry(|session| session.call(request.clone()))?;
        let (next, entries) = parse_page(reply).ok_or_else(|| unexpected("Q.SCAN"))?;
        session.jobs.count_keys(entries.len());
        visit(entries)?;
        if next == START {
            return Ok(());
        }
        cursor = next;
    }
}

fn parse_page(reply: Reply) -> Option<(Vec<u8>, Vec<Entry>)> {
    let (Reply::BulkString(next), Reply::Array(entries)) = pair(reply)? else { return None };
    Some((next, entries.into_iter().map(parse_entry).collect::<Option<_>>()?))
}

fn parse_entry(reply: Reply) -> Option<Entry> {
    let Reply::Array(items) = reply else { return None };
    let mut items = items.into_iter();
    let Reply::BulkString(key) = items.next()? else { return None };
    let values: Vec<Value> = items.map(parse_value).collect::<Option<_>>()?;
    (!key.is_empty() && !values.is_empty()).then_some(Entry { key, values })
}

fn parse_value(reply: Reply) -> Option<Value> {
    match pair(reply)? {
        (Reply::BulkString(bytes), Reply::Integer(-1)) => Some(Value { bytes, expires_ms: None }),
        (Reply::BulkString(bytes), Reply::Integer(expires_ms @ 1..)) => {
            Some(Value { bytes, expires_ms: Some(expires_ms.unsigned_abs()) })
        }
        _ => None,
    }
}

fn pair(reply: Reply) -> Option<(Reply, Reply)> {
    let Reply::Array(items) = reply else { return None };
    <[Reply; 2]>::try_from(items).ok().map(Into::into)
}

//! Handlers for the commands that list keys. They only parse; `resp/listing/` does the work.

use crate::resp::decode::Request;
use crate::resp::exchange::{CallContext, Exchange};
use crate::resp::listing_command::{ListingCommand, LocalScope, PageOptions};
use crate::resp::options::{self, number};
use crate::service::range::RangeOptions;
use crate::service::{checks, level};
use bytes::Bytes;
use quorate_core::io::scan::{ScanError, ScanQuery};
use quorate_core::types::chain_update::parse_integer;
use quorate_core::types::id::PartitionId;
use quorate_core::types::keyspace::Consistency;

const NOT_AN_INTEGER: &str = "ERR value is not an integer or out of range";
const SCAN_SYNTAX: &str = "ERR syntax error: SCAN cursor [MATCH pattern] [COUNT count] [TYPE type] [OWN | LOCAL]";
const Q_SCAN_SYNTAX: &str = "ERR syntax error: Q.SCAN cursor [MATCH pattern] [COUNT n] [LEVEL level] [TIMEOUT ms] \
    [PARTITION p] [VALUES] [COMPLETE] [CLUSTER identity]";
const Q_RANGE_SYNTAX: &str = "ERR syntax error: Q.RANGE prefix [FROM key] [AFTER key] [TO key] [COUNT n] [VALUES] \
    [LEVEL level] [TIMEOUT ms] [CLUSTER identity]";

/// Handles `SCAN`.
pub(super) fn scan(exchange: &mut Exchange, _: &mut CallContext<'_>, request: &Request<'_>) {
    match parse_scan(request) {
        Ok(Some(command)) => exchange.requested_listing = Some(command),
        Ok(None) => exchange.reply(|writer| {
            writer.array(2);
            writer.bulk(b"0");
            writer.array(0);
        }),
        Err(error) => exchange.error(error),
    }
}

/// Handles `Q.SCAN`.
pub(super) fn q_scan(exchange: &mut Exchange, _: &mut CallContext<'_>, request: &Request<'_>) {
    match parse_q_scan(exchange, request) {
        Ok(command) => exchange.requested_listing = Some(command),
        Err(error) => exchange.error(error),
    }
}

/// Handles `Q.RANGE`.
pub(super) fn q_range(exchange: &mut Exchange, _: &mut CallContext<'_>, request: &Request<'_>) -> Result<(), String> {
    let (mut range, mut timeout) = (RangeOptions { prefix: request.own(1), ..RangeOptions::default() }, None);
    let mut words = (2..request.len()).map(|at| request.arg(at));
    while let Some(option) = words.next() {
        let mut value = || words.next().ok_or(Q_RANGE_SYNTAX);
        match &option.to_ascii_lowercase()[..] {
            b"from" => range.from = Some(Bytes::copy_from_slice(value()?)),
            b"after" => range.after = Some(Bytes::copy_from_slice(value()?)),
            b"to" => range.to = Some(Bytes::copy_from_slice(value()?)),
            b"count" => range.count = parse_count(value()?, Q_RANGE_SYNTAX)? as u32,
            b"values" => range.has_values = true,
            b"level" => range.consistency = level::parse(value()?)?,
            b"timeout" => timeout = Some(options::timeout(value()?)?),
            b"cluster" => checks::same_cluster(&exchange.endpoint.cluster, &checks::cluster_identity(value()?)?)?,
            _ => return Err(Q_RANGE_SYNTAX.to_owned()),
        }
    }
    exchange.requested_listing = Some(ListingCommand::Range { options: range, timeout });
    Ok(())
}

/// Handles `KEYS`.
pub(super) fn keys(exchange: &mut Exchange, _: &mut CallContext<'_>, request: &Request<'_>) {
    match checks::pattern(request.arg(1)) {
        Ok(_) => exchange.requested_listing = Some(ListingCommand::Keys { pattern: request.own(1) }),
        Err(error) => exchange.error(error),
    }
}

/// Handles `DBSIZE`.
pub(super) fn dbsize(exchange: &mut Exchange, _: &mut CallContext<'_>, _: &Request<'_>) {
    exchange.requested_listing = Some(ListingCommand::Count { slot: None });
}

/// Handles `FLUSHDB` and `FLUSHALL`. Both modes reply only when the keys are gone.
pub(super) fn flush(exchange: &mut Exchange, _: &mut CallContext<'_>, request: &Request<'_>) {
    let is_mode = |word: &[u8]| word.eq_ignore_ascii_case(b"sync") || word.eq_ignore_ascii_case(b"async");
    if request.len() > 2 || !request.arg_if(1).is_none_or(is_mode) {
        return exchange.error("ERR syntax error");
    }
    exchange.requested_listing = Some(ListingCommand::Flush);
}

/// Returns `None` if `TYPE` rules out every key: all values are strings.
fn parse_scan(request: &Request<'_>) -> Result<Option<ListingCommand>, String> {
    let cursor = number(request.arg(1)).ok_or("ERR invalid cursor")?;
    let (mut options, mut local, mut wants_strings) = (default_options(10), None, true);
    let mut words = (2..request.len()).map(|at| request.arg(at));
    while let Some(option) = words.next() {
        let mut value = || words.next().ok_or(SCAN_SYNTAX);
        match &option.to_ascii_lowercase()[..] {
            b"own" => local = Some(LocalScope::Own),
            b"local" => local = Some(LocalScope::All),
            b"match" => options.pattern = Bytes::copy_from_slice(checks::pattern(value()?)?),
            b"count" => options.count = parse_count(value()?, SCAN_SYNTAX)?,
            b"type" => wants_strings = value()?.eq_ignore_ascii_case(b"string"),
            _ => return Err(SCAN_SYNTAX.to_owned()),
        }
    }
    Ok(wants_strings.then_some(ListingCommand::Scan { cursor, options, local }))
}

fn parse_q_scan(exchange: &Exchange, request: &Request<'_>) -> Result<ListingCommand, String> {
    let invalid_cursor = || format!("ERR {}", ScanError::InvalidCursor);
    let cursor = str::from_utf8(request.arg(1)).ok().and_then(|text| text.parse().ok()).ok_or_else(invalid_cursor)?;
    let (mut options, mut partition) = (default_options(ScanQuery::LIMIT_DEFAULT as usize), None);
    let mut words = (2..request.len()).map(|at| request.arg(at));
    while let Some(option) = words.next() {
        let mut value = || words.next().ok_or(Q_SCAN_SYNTAX);
        match &option.to_ascii_lowercase()[..] {
            b"values" => options.has_values = true,
            b"complete" => options.must_be_complete = true,
            b"cluster" => checks::same_cluster(&exchange.endpoint.cluster, &checks::cluster_identity(value()?)?)?,
            b"match" => options.pattern = Bytes::copy_from_slice(checks::pattern(value()?)?),
            b"count" => options.count = parse_count(value()?, Q_SCAN_SYNTAX)?,
            b"level" => options.consistency = level::parse(value()?)?,
            b"timeout" => options.timeout = Some(options::timeout(value()?)?),
            b"partition" => {
                let number = parse_integer(value()?).ok_or(NOT_AN_INTEGER)?;
                partition = Some(PartitionId(number.try_into().map_err(|_| invalid_cursor())?));
            }
            _ => return Err(Q_SCAN_SYNTAX.to_owned()),
        }
    }
    Ok(ListingCommand::QuorumScan { cursor, options, partition })
}

fn default_options(count: usize) -> PageOptions {
    let pattern = Bytes::from_static(b"*");
    PageOptions {
        pattern,
        count,
        has_values: false,
        must_be_complete: false,
        consistency: Consistency::Keyspace,
        timeout: None,
    }
}

fn parse_count(word: &[u8], syntax_error: &'static str) -> Result<usize, &'static str> {
    match parse_integer(word).ok_or(NOT_AN_INTEGER)? {
        ..=0 => Err(syntax_error),
        count => Ok(count.min(ScanQuery::LIMIT_MAX.into()) as usize),
    }
}

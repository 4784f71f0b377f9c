//! Pipelined writes that are safe to repeat.
//!
//! Repeating a write is harmless in most modes, but in a `siblings` keyspace it adds a second copy. A key that may have
//! been written before is therefore *replaced*: all its replicas are read, the oldest value is written with that causal
//! context, and the others are added after it. The read must reach every replica, because an indeterminate write may be
//! on only one.

use std::time::Instant;

use quorate_core::types::keyspace::Mode;
use quorate_server::client::{Reply, reply_text};
use quorate_server::internal::SiblingLimits;

use super::entry::{Entry, Value};
use super::link::Request;
use super::session::{Session, accepted, unexpected};
use crate::shared::exit::Failure;
use crate::store::transfer::cluster::{Cluster, is_transient};
use crate::store::transfer::layout::{Layout, field};
use crate::store::transfer::sentinel::{Keys, Replicas};

/// The number of requests in flight on one connection.
const BATCH_KEYS: usize = 512;

/// What the cluster may already hold of the keys to write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Existing {
    Nothing,
    /// Any part of an earlier attempt.
    Unknown,
}

/// A key's values in the cluster, newest first, and their causal context.
struct Stored {
    values: Vec<Vec<u8>>,
    context: String,
}

/// Makes each key hold exactly the entry's values. An entry without values deletes its key.
pub(super) fn write(session: &mut Session<'_>, entries: &[Entry], existing: Existing) -> Result<(), Failure> {
    for batch in entries.chunks(BATCH_KEYS) {
        let (mut pending, mut existing) = (batch.iter().collect::<Vec<_>>(), existing);
        while !pending.is_empty() {
            // Each attempt that completes some keys restarts the time for retries.
            session.retry(|session| {
                let before = pending.len();
                let result = attempt(session, &mut pending, existing);
                existing = Existing::Unknown;
                if pending.iter().any(|entry| session.cluster.layout.has_siblings(&entry.key)) {
                    session.indeterminate_at = Some(Instant::now());
                }
                result.or_else(|cause| if pending.len() < before && is_transient(&cause) { Ok(()) } else { Err(cause) })
            })?;
        }
    }
    Ok(())
}

/// Writes those entries again whose values in the cluster differ.
pub(super) fn repair(session: &mut Session<'_>, entries: &[Entry]) -> Result<(), Failure> {
    for batch in entries.chunks(BATCH_KEYS) {
        let keys: Vec<&[u8]> = batch.iter().map(|entry| &entry.key[..]).collect();
        let stored = session.retry(|session| read(session, &keys, Replicas::Usual))?;
        let differs = |(entry, stored): &(&Entry, Stored)| entry.values.iter().map(|it| &it.bytes).ne(&stored.values);
        let wrong: Vec<Entry> = batch.iter().zip(stored).filter(differs).map(|(entry, _)| entry.clone()).collect();
        write(session, &wrong, Existing::Unknown)?;
    }
    Ok(())
}

impl Keys for Session<'_> {
    fn read(&mut self, key: &[u8], replicas: Replicas) -> Result<Vec<Vec<u8>>, Failure> {
        let stored = self.retry(|session| read(session, &[key], replicas))?;
        Ok(stored.into_iter().flat_map(|stored| stored.values).collect())
    }

    fn write(&mut self, key: &[u8], value: Option<&str>) -> Result<(), Failure> {
        let value = value.map(|text| Value { bytes: text.into(), expires_ms: None });
        write(self, &[Entry { key: key.to_vec(), values: value.into_iter().collect() }], Existing::Unknown)
    }
}

/// Reads keys once.
fn read(session: &mut Session<'_>, keys: &[&[u8]], replicas: Replicas) -> Result<Vec<Stored>, Failure> {
    let (layout, timeout) = (&session.cluster.layout, session.cluster.timeout_ms());
    let requests = keys.iter().map(|key| {
        let mut request: Request<'_> = vec![b"Q.GET", key, b"META", b"TIMEOUT", timeout.as_bytes()];
        // The other modes are linearizable, and take no level.
        let is_lww = layout.keyspace(key).is_some_and(|keyspace| keyspace.mode == Mode::Lww);
        if layout.has_siblings(key) || is_lww && replicas == Replicas::All {
            request.extend([&b"LEVEL"[..], b"all"]);
        }
        request
    });
    let replies = session.pipeline(&requests.collect::<Vec<_>>())?;
    replies.into_iter().map(|reply| parse_stored(&accepted(reply)?).ok_or_else(|| unexpected("Q.GET"))).collect()
}

/// Writes the pending entries once, and removes those that are complete. Succeeds only if none remains.
fn attempt(session: &mut Session<'_>, pending: &mut Vec<&Entry>, existing: Existing) -> Result<(), Failure> {
    let cluster: &Cluster = session.cluster;
    let needs_context = |entry: &Entry| existing == Existing::Unknown && cluster.layout.has_siblings(&entry.key);
    let keys: Vec<&[u8]> = pending.iter().filter(|entry| needs_context(entry)).map(|entry| &entry.key[..]).collect();
    let mut stored = read(session, &keys, Replicas::Usual)?.into_iter();
    let mut puts: Vec<Put<'_>> = pending
        .iter()
        .map(|&entry| {
            let context = needs_context(entry).then(|| stored.next().expect("each key was read").context);
            Put { entry, written: 0, context }
        })
        .collect();
    let (timeout, mut failed, mut last_error) = (cluster.timeout_ms(), Vec::new(), None);
    // Each round writes one value of each key, oldest first, so that siblings keep their order.
    while !puts.is_empty() {
        let expiries: Vec<_> = puts.iter().map(|put| Some(put.value()?.expires_ms?.to_string())).collect();
        let requests =
            puts.iter().zip(&expiries).map(|(put, expiry)| put.request(&cluster.layout, expiry.as_deref(), &timeout));
        let replies = session.pipeline(&requests.collect::<Vec<_>>())?;
        for (Put { entry, written, .. }, reply) in std::mem::take(&mut puts).into_iter().zip(replies) {
            match accepted(reply) {
                Ok(_) if written + 1 < entry.values.len() => {
                    puts.push(Put { entry, written: written + 1, context: None })
                }
                Ok(_) => {}
                Err(cause) if is_transient(&cause) => {
                    failed.push(entry);
                    last_error = Some(cause);
                }
                Err(cause) => {
                    let error = anyhow::anyhow!("key \"{}\": {}", entry.key.escape_ascii(), cause.error);
                    return Err(Failure { error, ..cause });
                }
            }
        }
    }
    *pending = failed;
    last_error.map_or(Ok(()), Err)
}

/// The next write of an entry.
struct Put<'a> {
    entry: &'a Entry,
    /// The number of its values that have been acknowledged.
    written: usize,
    context: Option<String>,
}

impl Put<'_> {
    fn value(&self) -> Option<&Value> {
        self.entry.values.iter().rev().nth(self.written)
    }

    fn request<'a>(&'a self, layout: &Layout, expires_ms: Option<&'a str>, timeout_ms: &'a str) -> Request<'a> {
        let (key, keyspace) = (&self.entry.key, layout.keyspace(&self.entry.key));
        let mut request: Request<'a> = match self.value() {
            Some(value) => vec![b"Q.PUT", key, &value.bytes, b"TIMEOUT", timeout_ms.as_bytes()],
            None => vec![b"Q.DEL", key, b"TIMEOUT", timeout_ms.as_bytes()],
        };
        request.extend(expires_ms.iter().flat_map(|expires_ms| [b"PXAT", expires_ms.as_bytes()]));
        request.extend(self.context.iter().flat_map(|context| [b"CTX", context.as_bytes()]));
        // A write to a fallback replica would be invisible to the read before a retry.
        if keyspace.is_some_and(|keyspace| keyspace.is_sloppy) {
            request.extend([&b"LEVEL"[..], b"all"]);
        }
        // Only a replica accepts this option. Every value has it, so that another node refuses the first one already.
        if keyspace.is_some_and(|keyspace| self.entry.excess_over(SiblingLimits::ordinary(keyspace.replicas)).is_some())
        {
            request.push(b"RESTORE");
        }
        request
    }
}

fn parse_stored(reply: &Reply) -> Option<Stored> {
    let Reply::Array(values) = field(reply, "values")? else { return None };
    let bytes = |value: &Reply| if let Reply::BulkString(bytes) = value { Some(bytes.clone()) } else { None };
    Some(Stored {
        values: values.iter().map(bytes).collect::<Option<_>>()?,
        context: reply_text(field(reply, "ctx")?)?,
    })
}

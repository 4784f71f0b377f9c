//! One reply of a range: the keys with a prefix that contains a hash tag, in byte order, between two bounds.
//!
//! Such keys are adjacent in one partition, so the node's quorum scan reads them. Its pages have no upper bound, which
//! is applied here. RESP, HTTP and gRPC all drive a [`RangeRead`], and differ only in how they wait for a page.

use bytes::Bytes;
use quorate_core::cluster::ClusterState;
use quorate_core::io::scan::{ScanCursor, ScanEntry, ScanPage, ScanQuery};
use quorate_core::types::id::Key;
use quorate_core::types::keyspace::Consistency;

use super::checks;
use super::error::{ErrorKind, ServiceError};
use super::scan_budget::{entry_bytes, last_key_before, page_limit};
use crate::frontend_limits::{FrontendLimit, FrontendLimits};

/// The keys in a reply, unless the request says otherwise.
const COUNT_DEFAULT: u32 = 100;

/// The arguments of a range.
#[derive(Clone, Debug, Default)]
pub(crate) struct RangeOptions {
    pub(crate) prefix: Bytes,
    /// The lower bound, inclusive or exclusive. If both are set, the higher applies, so that a client can keep `from`
    /// while it pages with `after`.
    pub(crate) from: Option<Bytes>,
    pub(crate) after: Option<Bytes>,
    /// The exclusive upper bound.
    pub(crate) to: Option<Bytes>,
    /// The maximum number of keys, or 0 for the default.
    pub(crate) count: u32,
    pub(crate) has_values: bool,
    pub(crate) consistency: Consistency,
}

/// The progress of one reply.
#[derive(Debug)]
pub(crate) struct RangeRead {
    query: ScanQuery,
    to: Option<Key>,
    /// The last key that the reply covers; `None` once it covers the rest of the range.
    after: Option<Key>,
    missing_keys: usize,
    bytes: usize,
    pages: usize,
    limits: FrontendLimits,
}

impl RangeRead {
    pub(crate) fn new(
        cluster: &ClusterState,
        options: &RangeOptions,
        limits: &FrontendLimits,
    ) -> Result<Self, ServiceError> {
        let bound = |bound: &Option<Bytes>| bound.clone().map(checks::key).transpose();
        let (from, after, to) = (bound(&options.from)?, bound(&options.after)?, bound(&options.to)?);
        let start = locate(cluster, &options.prefix)?;

        let lowest = from.as_ref().map_or(&options.prefix, |from| from.bytes().max(&options.prefix));
        let count = if options.count == 0 { COUNT_DEFAULT } else { options.count.min(ScanQuery::LIMIT_MAX) };
        Ok(Self {
            query: ScanQuery::new(start.clone())
                .with_partition(start.partition())
                .with_prefix(options.prefix.clone())
                .with_values(options.has_values),
            to,
            after: after.max(Some(last_key_before(Some(lowest)))),
            missing_keys: count as usize,
            bytes: 0,
            pages: 0,
            limits: limits.clone(),
        })
    }

    /// Returns the query for the next page, or `None` if the reply is complete.
    pub(crate) fn next_query(&self) -> Option<ScanQuery> {
        let after = self.after.clone().filter(|_| !self.is_full())?;
        if self.limits.is_reached(FrontendLimit::RangePages, self.pages) {
            return None;
        }
        let cursor = self.query.cursor().clone().with_after(Some(after));
        Some(self.query.clone().with_cursor(cursor).with_limit(page_limit(self.missing_keys, self.pages)))
    }

    /// Takes the page of [`Self::next_query`], and passes the entries of the reply to `emit`.
    pub(crate) fn add(&mut self, page: ScanPage, mut emit: impl FnMut(ScanEntry)) -> Result<(), ServiceError> {
        // The scan leaves the group only if a keyspace has taken keys of the prefix since the range began.
        if page.next.as_ref().is_some_and(|next| next.group() != self.query.cursor().group()) {
            return Err(keyspace_is_being_added());
        }
        self.pages += 1;

        for entry in page.entries {
            if !self.is_below_end(&entry.key) {
                self.after = None;
                return Ok(());
            }
            if self.is_full() {
                return Ok(());
            }
            self.after = Some(entry.key.clone());
            self.missing_keys -= 1;
            self.bytes += entry_bytes(&entry);
            emit(entry);
        }
        self.after = page.next.and_then(|next| next.after().cloned()).filter(|last| self.is_below_end(last));
        Ok(())
    }

    /// Returns the key after which the next reply begins, or `None` at the end of the range.
    pub(crate) fn resume_after(&self) -> Option<&Key> {
        self.after.as_ref()
    }

    fn is_full(&self) -> bool {
        self.missing_keys == 0 || self.limits.is_reached(FrontendLimit::ScanReplyBytes, self.bytes)
    }

    fn is_below_end(&self, key: &Key) -> bool {
        self.to.as_ref().is_none_or(|to| key < to)
    }
}

/// Returns the start of the one partition that holds all keys with a prefix.
fn locate(cluster: &ClusterState, prefix: &Bytes) -> Result<ScanCursor, ServiceError> {
    if !has_hash_tag(prefix) {
        return Err(ServiceError::invalid(
            "the prefix of a range must contain a hash tag, as in order:{ann}:; list other keys with a scan",
        ));
    }
    let key = checks::key(prefix.clone())?;

    let divides = |inner: &Bytes| inner.len() > prefix.len() && inner.starts_with(prefix);
    if let Some(inner) = cluster.keyspaces().iter().find(|keyspace| divides(&keyspace.prefix)) {
        let message =
            format!("a range must lie in one keyspace, but this one includes '{}'", inner.prefix.escape_ascii());
        return Err(ServiceError::new(ErrorKind::Unsupported, "ERR", message));
    }
    // Other members may already have activated it, and acknowledged writes to a group that this node does not know.
    let added = cluster.reservation().filter(|open| open.is_fenced()).map(|open| &open.keyspace().prefix);
    if added.is_some_and(|added| divides(added) || prefix.starts_with(added)) {
        return Err(keyspace_is_being_added());
    }

    let location = cluster.locate(&key);
    let location =
        location.ok_or_else(|| ServiceError::new(ErrorKind::Unsupported, "ERR", "no keyspace has this prefix"))?;
    Ok(ScanCursor::at(location.group, location.partition))
}

/// Only the first pair of braces counts, and it must not be empty.
fn has_hash_tag(prefix: &[u8]) -> bool {
    prefix.iter().skip_while(|byte| **byte != b'{').position(|byte| *byte == b'}').is_some_and(|close| close > 1)
}

fn keyspace_is_being_added() -> ServiceError {
    let message = "a keyspace is being added, so the range could be incomplete";
    ServiceError::new(ErrorKind::Unavailable, "TRYAGAIN", message)
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_core::cluster::placement::slot;

    #[test]
    fn prefix_has_a_hash_tag_if_it_decides_the_slot() {
        for prefix in ["a{b}", "{b}c", "}{b}", "{{}", "a", "", "a{b", "a{}", "{}{b}", "a}b{"] {
            let slots = ["x}", "y}", "z"].map(|rest| slot(format!("{prefix}{rest}").as_bytes()));
            assert_eq!(has_hash_tag(prefix.as_bytes()), slots == [slots[0]; 3], "{prefix}");
        }
    }
}

//! Listing the cluster's keys for one user: joins the node's pages, which cover one partition each, into a reply.

use bytes::Bytes;
use quorate_core::io::input::Request;
use quorate_core::io::scan::{ScanCursor, ScanEntry, ScanError, ScanPage, ScanQuery};
use quorate_core::types::id::Key;
use quorate_core::types::keyspace::Consistency;

use super::client::Client;
use super::error::{ErrorKind, ServiceError};
use super::outcome::{self, RequestContext};
use super::range::{RangeOptions, RangeRead};
use super::scan_budget::{ScanBudget, entry_bytes};
use crate::frontend_limits::FrontendLimits;
use crate::security::Right;

/// A reply ends with the entry that takes it beyond this size.
const REPLY_BYTES_MAX: usize = 1 << 20;
/// A reply ends after about this many pages, however few keys matched.
const PAGES_MAX: usize = 512;

/// The arguments of a listing.
#[derive(Clone, Debug, Default)]
pub(crate) struct ScanOptions {
    /// The cursor of the previous reply. Empty or `0` at the start.
    pub(crate) cursor: String,
    pub(crate) prefix: Bytes,
    /// The maximum number of keys, or 0 for the default.
    pub(crate) limit: u32,
    pub(crate) has_values: bool,
    pub(crate) consistency: Consistency,
}

/// One reply of a listing.
#[derive(Clone, Debug)]
pub(crate) struct Listing {
    pub(crate) entries: Vec<ScanEntry>,
    /// `None` at the end of the scan.
    pub(crate) next: Option<ScanCursor>,
}

impl Client {
    /// Lists the keys that match and that the user may read.
    pub(crate) async fn scan(
        &self,
        options: ScanOptions,
        is_match: impl Fn(&[u8]) -> bool,
    ) -> Result<Listing, ServiceError> {
        let ScanOptions { cursor, prefix, limit, has_values, consistency } = options;
        let start = if cursor.is_empty() { ScanCursor::START } else { cursor.parse()? };
        let limit = if limit == 0 { ScanQuery::LIMIT_DEFAULT } else { limit.min(ScanQuery::LIMIT_MAX) } as usize;
        let mut query = ScanQuery::new(start).with_prefix(prefix).with_values(has_values);
        let (mut entries, mut bytes, mut budget, mut may_end) = (Vec::new(), 0, ScanBudget::new(PAGES_MAX), false);
        // Refuse a removed user before anything is read.
        self.user()?;
        while !budget.is_spent() {
            // Read further ahead as more keys fail to match.
            let wanted = limit - entries.len() + (budget.examined_keys() - entries.len());
            query = query.with_limit(budget.page_limit(wanted));
            let page = match self.read_page(query.clone(), consistency).await {
                Ok(page) => page,
                // Keep the progress. The next call starts with this page, and reports the error if it lasts.
                Err(_) if may_end => break,
                Err(error) => return Err(error),
            };
            let user = self.user()?;
            for entry in page.entries {
                if !budget.examine(&user, &entry.key) {
                    continue;
                }
                let key = entry.key.clone();
                if is_match(key.bytes()) {
                    bytes += entry_bytes(&entry);
                    entries.push(entry);
                }
                if entries.len() == limit || bytes >= REPLY_BYTES_MAX || budget.is_spent() {
                    return Ok(Listing { entries, next: Some(query.cursor().clone().with_after(Some(key))) });
                }
            }
            let Some(next) = page.next else { return Ok(Listing { entries, next: None }) };
            // A cursor holds a key, so the reply must not end at one that the user may not read.
            may_end = next.after().is_none_or(|key| user.has(Right::Read(key.bytes())));
            let after = budget.finish_page(&user, next.after());
            query = query.with_cursor(next.with_after(after));
        }
        Ok(Listing { entries, next: Some(query.cursor().clone()) })
    }

    /// Returns one reply of a range, and the key after which the next begins.
    pub(crate) async fn range(&self, options: &RangeOptions) -> Result<(Vec<ScanEntry>, Option<Key>), ServiceError> {
        self.authorize(Right::Read(&options.prefix))?;
        let mut range = RangeRead::new(self.service.view.borrow().state(), options, &FrontendLimits::default())?;
        let mut entries = Vec::new();
        while let Some(query) = range.next_query() {
            let page = self.read_page(query, options.consistency).await?;
            // The users may have been reloaded meanwhile.
            self.authorize(Right::Read(&options.prefix))?;
            range.add(page, |entry| entries.push(entry))?;
        }
        Ok((entries, range.resume_after().cloned()))
    }

    async fn read_page(&self, query: ScanQuery, consistency: Consistency) -> Result<ScanPage, ServiceError> {
        let response = self.service.call(Request::scan(query, consistency, None), self.deadline).await?;
        response.outcome.page().cloned().map_err(|error| {
            let context = RequestContext::new(None, consistency, true);
            let failure = || outcome::error(&response, &context, &self.service.metrics);
            (error == ScanError::Failed).then(failure).flatten().unwrap_or_else(|| error.into())
        })
    }
}

impl From<ScanError> for ServiceError {
    fn from(error: ScanError) -> Self {
        match error {
            ScanError::InvalidCursor => Self::invalid(error.to_string()),
            _ => Self::new(ErrorKind::Unavailable, "TRYAGAIN", error.to_string()),
        }
    }
}

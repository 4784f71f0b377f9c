//! One reply of `SCAN` or `Q.SCAN`, from a quorum.
//!
//! The first round reads one partition. While partitions have few keys, later rounds read more of them at once. Their
//! pages are used in order, and those beyond the end of the reply are dropped. Keys that the user may not read
//! affect neither the reply nor its cursor.

use super::round::{Answer, Entries, Job, Reply, Step, round_size};
use super::scope::Partitions;
use crate::frontend_limits::{FrontendLimit, FrontendLimits};
use crate::resp::bookmarks::Position;
use crate::resp::exchange::{Exchange, HostRequest};
use crate::resp::glob;
use crate::resp::listing_command::PageOptions;
use crate::security::{Right, User};
use crate::service::scan_budget::{EXAMINED_KEYS_MAX, ScanBudget};
use quorate_core::io::input::Request;
use quorate_core::io::scan::{ScanPage, ScanQuery};
use std::{iter, mem};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CursorForm {
    /// The opaque cursor of `Q.SCAN`.
    Text,
    /// The cursor of `SCAN`. `is_restarted` means that its bookmark was unknown.
    Number { is_restarted: bool },
}

#[derive(Debug)]
pub(super) struct Page {
    partitions: Partitions,
    options: PageOptions,
    form: CursorForm,
    /// The first position that the reply does not cover yet; `None` at the end of the scan.
    position: Option<Position>,
    /// A partition that is listed to its end regardless of `COUNT`. A client whose calls alternate between nodes would
    /// otherwise get its first keys forever.
    restarted_partition: Option<u32>,
    entries: Entries,
    reads: usize,
    budget: ScanBudget,
    /// Whether hidden keys have filled a page. Pages that are read ahead would then mostly be dropped.
    has_skipped: bool,
    limits: FrontendLimits,
}

impl Page {
    pub(super) fn new(
        partitions: Partitions,
        start: Position,
        options: PageOptions,
        form: CursorForm,
        limits: &FrontendLimits,
    ) -> Self {
        Self {
            restarted_partition: (form == CursorForm::Number { is_restarted: true }).then_some(start.partition_index),
            position: partitions.seek(start),
            partitions,
            options,
            form,
            entries: Entries::default(),
            reads: 0,
            budget: ScanBudget::new(limits.get(FrontendLimit::ScanReads)),
            limits: limits.clone(),
            has_skipped: false,
        }
    }

    fn is_restarted(&self, position: &Position) -> bool {
        self.restarted_partition == Some(position.partition_index)
    }

    fn is_full(&self, at: &Position) -> bool {
        self.limits.is_reached(FrontendLimit::ScanReplyBytes, self.entries.encoded.len())
            || self.limits.record(FrontendLimit::ScanReads, self.budget.is_spent())
            || self.entries.count >= self.options.count && !self.is_restarted(at)
    }

    /// Adds the page that was read at `start`. Returns the position after the keys that it used.
    fn add(&mut self, user: &User, start: &Position, page: ScanPage) -> Option<Position> {
        let after = |key: &bytes::Bytes| Position { partition_index: start.partition_index, after: Some(key.clone()) };
        self.reads += 1;
        for (at, entry) in page.entries.iter().enumerate() {
            if !self.budget.examine(user, &entry.key) {
                continue;
            }
            let key = entry.key.bytes();
            if glob::matches(&self.options.pattern, key) {
                self.entries.push_entry(entry, self.options.has_values);
            }
            // The cursor tells that a partition has no further key only if no key is hidden.
            let is_last = at + 1 == page.entries.len() && page.next.is_none() && user.has(Right::Read(b""));
            if self.is_full(start) && !is_last {
                return Some(after(key));
            }
        }
        let last = page.next.as_ref().map(|next| next.after().expect("a page within a partition ends at a key"));
        self.has_skipped |= last.is_some_and(|key| !user.has(Right::Read(key.bytes())));
        match self.budget.finish_page(user, last) {
            Some(key) => Some(after(key.bytes())),
            None => self.partitions.next(start),
        }
    }

    fn next_round(&self, exchange: &Exchange, start: &Position) -> Vec<HostRequest> {
        let PageOptions { pattern, count, has_values, consistency, timeout, .. } = &self.options;
        let missing = count.saturating_sub(self.entries.count);
        // The pages needed at the density seen so far, but at most four times as many as have been read.
        let estimate = (missing * self.reads).div_ceil(self.entries.count.max(1)).min(4 * self.reads);
        let pages = if start.after.is_some() || self.has_skipped {
            1
        } else {
            round_size(exchange, self.limits.cap(FrontendLimit::RoundPages, estimate))
        };
        // Read further ahead as more keys fail to match.
        let unmatched = self.budget.examined_keys() - self.entries.count;
        let limit = if self.is_restarted(start) { EXAMINED_KEYS_MAX } else { missing + 4 * unmatched };
        let query = |position: Position| {
            ScanQuery::new(self.partitions.cursor_at(&position))
                .with_limit(self.budget.page_limit(limit))
                .with_values(*has_values)
                .with_prefix(glob::literal_prefix(pattern))
        };
        let positions = iter::successors(Some(start.clone()), |position| self.partitions.next(position));
        positions.take(pages).map(|at| HostRequest::Node(Request::scan(query(at), *consistency, *timeout))).collect()
    }
}

impl Job for Page {
    fn step(&mut self, exchange: &Exchange, user: &User, answers: Vec<Answer>) -> Result<Step, String> {
        // Checked in every round, because the users may be reloaded between two.
        if self.options.must_be_complete && !user.has(Right::Read(b"")) {
            return Err(format!("NOPERM user {} may not read all keys, so the page would be incomplete", user.name));
        }
        for answer in answers {
            let start = self.position.take().expect("no page is read beyond the last partition");
            let page = answer.into_page(exchange, &self.partitions.cursor_at(&start))?;
            self.position = self.add(user, &start, page);
            // The remaining pages follow only if this one has ended its partition.
            if self.position.as_ref().is_none_or(|at| at.partition_index == start.partition_index || self.is_full(at)) {
                break;
            }
        }
        let cursor = match (&self.position, self.form) {
            (None, _) => "0".to_owned(),
            (Some(at), _) if !self.is_full(at) => {
                return Ok(Step::Calls {
                    requests: self.next_round(exchange, at),
                    held_bytes: self.entries.encoded.len(),
                });
            }
            (Some(at), CursorForm::Text) => self.partitions.cursor_at(at).to_string(),
            (Some(at), CursorForm::Number { .. }) => {
                exchange.endpoint.bookmarks.borrow_mut().save(user, at, &self.limits).to_string()
            }
        };
        Ok(Step::Done(Reply::Page { cursor: Some(cursor.into()), entries: mem::take(&mut self.entries) }))
    }
}

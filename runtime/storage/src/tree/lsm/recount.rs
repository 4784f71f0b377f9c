//! Counts the keys of a tree again while it takes writes, after a loss has made the running counts wrong.
//!
//! Another thread counts one partition at a time, each in a snapshot of its own, so that replaced tables are not kept for
//! long. A write adjusts the new counts if the snapshot of its partition has been taken.

use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use bytes::Bytes;
use quorate_core::types::id::LogPosition;
use quorate_core::types::row::{Row, RowKind, RowRange};
use quorate_core::types::version::Record;

use crate::expiring::ExpiringKeys;
use crate::tree::backend::{Backend, MetadataRows};
use crate::tree::fault::{Fault, FaultKind};

const RETRY_INTERVAL: Duration = Duration::from_secs(60);
const DATA_ROWS: [&[u8]; 2] = [&[RowKind::Data as u8], &[RowKind::Data as u8 + 1]];

/// Counts of keys, or changes of them.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct KeyCounts {
    with_value: i64,
    with_ttl: i64,
    expiry_millis: i128,
}

/// See the module documentation.
pub(super) struct Recount {
    counts: KeyCounts,
    /// The snapshots so far cover the rows before this key.
    counted_to: Bytes,
    /// The end of the next partition that has rows. `None` while a job runs.
    next_end: Option<Bytes>,
    not_before: Instant,
    /// A job ends early once this is dropped.
    lifetime: Arc<()>,
}

/// The count of the rows up to `end`.
pub(crate) struct CountJob {
    backend: Arc<dyn Backend>,
    rows: Result<MetadataRows, Fault>,
    from: Bytes,
    end: Bytes,
    recount: Weak<()>,
}

pub(crate) struct CountResult {
    /// The counts, and the end of the next job, if there are rows left.
    counted: Result<(KeyCounts, Option<Bytes>), Fault>,
    recount: Weak<()>,
}

impl KeyCounts {
    /// Adds a record, or with a `sign` of -1, takes it away.
    pub(super) fn add(&mut self, record: Option<&Record>, sign: i64) {
        let Some(record) = record.filter(|record| !record.is_deleted()) else { return };
        self.with_value += sign;
        if let Some(expires_at) = record.earliest_expiry() {
            self.with_ttl += sign;
            self.expiry_millis += i128::from(sign) * i128::from(expires_at.expiry_time().as_micros() / 1_000);
        }
    }

    pub(super) fn totals(self) -> (u64, ExpiringKeys) {
        let expiring = ExpiringKeys::new(self.with_ttl.max(0) as u64, self.expiry_millis.max(0) as u128);
        (self.with_value.max(0) as u64, expiring)
    }
}

impl Recount {
    pub(super) fn new() -> Self {
        let start = Bytes::from_static(DATA_ROWS[0]);
        Self {
            counts: KeyCounts::default(),
            counted_to: start.clone(),
            next_end: Some(start),
            not_before: Instant::now(),
            lifetime: Arc::default(),
        }
    }

    /// Returns a recount that begins a while after another has failed.
    pub(super) fn after_failure() -> Self {
        Self { not_before: Instant::now() + RETRY_INTERVAL, ..Self::new() }
    }

    /// Returns the next job for a tree at position `at`, unless one is running.
    pub(super) fn next_job(&mut self, backend: &Arc<dyn Backend>, at: LogPosition) -> Option<CountJob> {
        let end = self.next_end.take_if(|_| Instant::now() >= self.not_before)?;
        let from = std::mem::replace(&mut self.counted_to, end.clone());
        let rows = backend.scan_metadata(&from, DATA_ROWS[1], at);
        Some(CountJob { backend: Arc::clone(backend), rows, from, end, recount: Arc::downgrade(&self.lifetime) })
    }

    pub(super) fn covers(&self, row: &Row) -> bool {
        row.range.kind == RowKind::Data && row.range.encode()[..] < self.counted_to[..]
    }

    pub(super) fn counts_mut(&mut self) -> &mut KeyCounts {
        &mut self.counts
    }

    /// Returns the counts once they are complete. After an error, the recount must begin again.
    pub(super) fn on_counted(&mut self, result: CountResult) -> Result<Option<KeyCounts>, Fault> {
        // It belongs to a recount that another loss has ended.
        if result.recount.strong_count() == 0 {
            return Ok(None);
        }
        let (counts, next_end) = result.counted?;
        self.counts.with_value += counts.with_value;
        self.counts.with_ttl += counts.with_ttl;
        self.counts.expiry_millis += counts.expiry_millis;

        // A last job covers the partitions that have got their first rows since the snapshot.
        let is_complete = self.counted_to == DATA_ROWS[1];
        self.next_end = next_end.or(Some(Bytes::from_static(DATA_ROWS[1])));
        Ok(is_complete.then_some(self.counts))
    }
}

impl CountJob {
    pub(crate) fn run(self) -> CountResult {
        let Self { backend, rows, from, end, recount } = self;
        let count = |rows: MetadataRows| {
            let mut counts = KeyCounts::default();
            for row in rows.take_while(|_| recount.strong_count() > 0) {
                let (name, (value, _)) = row?;
                if name >= end {
                    let partition = &name[..name.len().min(RowRange::ENCODED_BYTES)];
                    return Ok((counts, Some(super::end_of_prefix(partition).into())));
                }
                counts.add(Record::decode(value).as_ref(), 1);
            }
            Ok((counts, None))
        };
        let counted = rows.and_then(count);
        if let Some(fault) = counted.as_ref().err().filter(|fault| fault.kind != FaultKind::Passing) {
            backend.report_corruption([&from, &end], fault);
        }
        CountResult { counted, recount }
    }
}

//! A running count of the keys that have a TTL, which is the number of rows in the expiry index.

use quorate_core::types::row::{Row, RowKind};
use quorate_core::types::time::WallTime;
use quorate_core::types::version::Hlc;

/// The keys of a store that have a TTL. An expired key counts until it is removed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ExpiringKeys {
    count: u64,
    /// The sum of their expiry times, in Unix milliseconds.
    total_millis: u128,
}

impl ExpiringKeys {
    pub(crate) fn new(count: u64, total_millis: u128) -> Self {
        Self { count, total_millis }
    }

    /// Returns the number of keys.
    pub fn count(self) -> u64 {
        self.count
    }

    /// Returns their mean remaining TTL in milliseconds, or 0 if there are none.
    pub fn mean_ttl_millis(self, now: WallTime) -> u64 {
        let mean = self.total_millis.checked_div(self.count.into()).unwrap_or(0);
        u64::try_from(mean).unwrap_or(u64::MAX).saturating_sub(now.as_micros() / 1_000)
    }

    /// Accounts for a row that is about to be written or deleted. `is_stored` is called only for rows of the index.
    pub(crate) fn update(&mut self, row: &Row, is_write: bool, is_stored: impl FnOnce() -> bool) {
        if row.range.kind != RowKind::Expiry || is_write == is_stored() {
            return;
        }
        let expires_at = row.key.first_chunk().and_then(|ticks| Hlc::from_ticks(u64::from_be_bytes(*ticks)));
        let millis = expires_at.map_or(0, |expires_at| u128::from(expires_at.expiry_time().as_micros() / 1_000));
        *self = match is_write {
            true => Self { count: self.count + 1, total_millis: self.total_millis.saturating_add(millis) },
            false => {
                Self { count: self.count.saturating_sub(1), total_millis: self.total_millis.saturating_sub(millis) }
            }
        };
    }

    pub(crate) fn encode(self) -> Vec<u8> {
        [&self.count.to_le_bytes()[..], &self.total_millis.to_le_bytes()].concat()
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let (count, rest) = bytes.split_first_chunk()?;
        Some(Self { count: u64::from_le_bytes(*count), total_millis: u128::from_le_bytes(*rest.first_chunk()?) })
    }
}

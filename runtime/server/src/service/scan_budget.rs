//! The limit on the work for one reply of a quorum scan, which decides where the reply ends.
//!
//! The end of a reply shows in its cursor, so it must not depend on keys that the user may not read. Such keys, and the
//! pages that end at one, are not counted. They cost little, because the scan skips to the user's next prefix.

use quorate_core::io::scan::{ScanEntry, ScanQuery};
use quorate_core::types::id::Key;

use crate::security::{Right, User};

/// A reply ends after this many readable keys, however few of them matched.
pub(crate) const EXAMINED_KEYS_MAX: usize = 10_000;
/// The partitions per reply for a user who may not read all keys. Each can take a few reads per prefix.
const FILTERED_PARTITIONS_MAX: usize = 256;

/// The work that one reply has done.
#[derive(Debug)]
pub(crate) struct ScanBudget {
    pages_max: usize,
    keys: usize,
    partitions: usize,
    /// The pages that ended within a partition. A partition can have many that hold only tombstones.
    inner_pages: usize,
    /// Those of the current partition.
    short_pages: usize,
    is_filtered: bool,
}

impl ScanBudget {
    pub(crate) fn new(pages_max: usize) -> Self {
        Self { pages_max, keys: 0, partitions: 0, inner_pages: 0, short_pages: 0, is_filtered: false }
    }

    /// Returns whether the reply must end. It first does so at a readable key or at the end of a partition.
    pub(crate) fn is_spent(&self) -> bool {
        let partitions_max = if self.is_filtered { FILTERED_PARTITIONS_MAX } else { self.pages_max };
        self.keys >= EXAMINED_KEYS_MAX || self.partitions >= partitions_max || self.inner_pages >= self.pages_max
    }

    pub(crate) fn examined_keys(&self) -> usize {
        self.keys
    }

    /// Returns the limit of the next page, if `wanted` keys are missing.
    pub(crate) fn page_limit(&self, wanted: usize) -> u32 {
        page_limit(wanted, self.short_pages)
    }

    /// Returns whether the user may read a key of a page, and counts it if so.
    pub(crate) fn examine(&mut self, user: &User, key: &Key) -> bool {
        let is_readable = user.has(Right::Read(key.bytes()));
        self.keys += usize::from(is_readable);
        is_readable
    }

    /// Counts a page that ended at `last`, or with its partition. Returns the key after which the scan continues.
    pub(crate) fn finish_page(&mut self, user: &User, last: Option<&Key>) -> Option<Key> {
        let Some(last) = last else {
            self.partitions += 1;
            self.short_pages = 0;
            self.is_filtered = !user.has(Right::Read(b""));
            return None;
        };
        if user.has(Right::Read(last.bytes())) {
            self.inner_pages += 1;
            self.short_pages += 1;
            return Some(last.clone());
        }
        Some(last_key_before(user.next_read_prefix(last.bytes())).max(last.clone()))
    }
}

/// Returns the limit of a page that follows `short_pages` in its partition. A replica reads bytes in proportion to the
/// limit, so tombstones and large values shorten a page. Doubling passes them in a logarithmic number of pages.
pub(super) fn page_limit(wanted: usize, short_pages: usize) -> u32 {
    let factor = 2_usize.saturating_pow(short_pages.try_into().unwrap_or(u32::MAX));
    wanted.saturating_mul(factor).min(ScanQuery::LIMIT_MAX as usize) as u32
}

pub(super) fn entry_bytes(entry: &ScanEntry) -> usize {
    entry.key.bytes().len() + entry.values.iter().map(|value| value.value.len()).sum::<usize>()
}

/// Returns the greatest key below `prefix`, or the greatest of all keys. Some key must lie below `prefix`.
pub(super) fn last_key_before(prefix: Option<&[u8]>) -> Key {
    let mut bytes = prefix.unwrap_or_default().to_vec();
    match bytes.pop() {
        Some(0) => bytes.truncate(Key::BYTES_MAX),
        last => {
            bytes.extend(last.map(|byte| byte - 1));
            bytes.resize(Key::BYTES_MAX, u8::MAX);
        }
    }
    Key::new(bytes.into()).expect("the length is that of a key")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::security::tests::{log_in, with_users};

    fn key(text: &[u8]) -> Key {
        Key::new(text.to_vec().into()).unwrap()
    }

    #[test]
    fn hidden_keys_are_skipped_up_to_the_next_readable_prefix_and_not_counted() {
        let security = with_users("[[user]]\nname = 'default'\nread = ['m:', 'c', \"x\\u0000\"]\n");
        let (user, mut budget) = (log_in(&security, "default", "shared").unwrap().user, ScanBudget::new(1));
        for (hidden, still_hidden, readable) in
            [(&b"a"[..], &b"b\xff\xff"[..], &b"c"[..]), (b"d", b"m9\xff", b"m:"), (b"n", b"x", b"x\0")]
        {
            assert!(!budget.examine(&user, &key(hidden)));
            let after = budget.finish_page(&user, Some(&key(hidden))).unwrap();
            assert!(key(still_hidden) <= after && after < key(readable), "{hidden:?}");
        }
        assert_eq!(budget.finish_page(&user, Some(&key(b"y"))), Some(key(&[u8::MAX; Key::BYTES_MAX])));
        assert!(!budget.is_spent() && budget.examined_keys() == 0);
        assert_eq!(budget.finish_page(&user, Some(&key(b"m:1"))), Some(key(b"m:1")));
        assert!(budget.is_spent());
    }
}

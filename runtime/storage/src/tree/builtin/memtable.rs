//! The memtable of the built-in backend: a B-tree of keys over an append-only arena of versions.
//!
//! In the library's skip list, every comparison follows two pointers and every overwrite adds a node.
//! Here the start of a key is stored in the B-tree itself, and a write of a short key allocates nothing of its own.
//! A Bloom filter spares the search for most keys that are not here, which a write of a large data set begins with.
//! Each version links to the one that it replaced, so a reader can see the rows as of an earlier log position.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::ops::Bound;

use bytes::{Buf, BufMut, Bytes};
use quorate_core::types::id::LogPosition;
use xxhash_rust::xxh3::xxh3_64;

use super::index_log::IndexLogs;
use super::index_size::IndexSize;

/// The bytes of a key that are stored inline.
const HEAD_BYTES: usize = 31;
/// The memory of a key in the B-tree, whose nodes are about two thirds full.
const KEY_OVERHEAD_BYTES: usize = size_of::<(SortKey, Address)>() * 3 / 2;
const CHUNK_BYTES: usize = 256 << 10;
/// A version is its position, the address of the previous one (or its own), and the length of the value that follows.
const VERSION_HEADER_BYTES: usize = 20;
/// The length that marks a deletion.
const DELETED: u32 = u32::MAX;
/// The size of the filter. In a full memtable of the default size, it passes fewer than a tenth of the missing keys.
const FILTER_WORDS: usize = 1 << 15;

/// See the module documentation.
#[derive(Default)]
pub(crate) struct Memtable {
    /// Its writes are newer than those in the B-tree.
    pub(crate) index_logs: IndexLogs,
    newest: BTreeMap<SortKey, Address>,
    /// Two bits for each key of the B-tree, in one word. Empty as long as the B-tree is.
    filter: Vec<u64>,
    /// The arena. A chunk never grows, so no write copies earlier ones.
    chunks: Vec<Vec<u8>>,
    bytes: u64,
    table_index: IndexSize,
}

/// A version of a row.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct RowVersion {
    pub(crate) key: Bytes,
    /// `None` for a deletion.
    pub(crate) value: Option<Bytes>,
    pub(crate) position: LogPosition,
}

/// A key that sorts like its bytes.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct SortKey {
    /// Up to `HEAD_BYTES` bytes, padded with zeros, and then their number, as big-endian words.
    head: [u64; 4],
    tail: Box<[u8]>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
struct Address {
    chunk: u32,
    offset: u32,
}

impl Memtable {
    /// Returns the approximate memory in use, plus the index that a flush adds, so that this also bounds the space that
    /// the flush needs. It is zero only if there are no rows.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes + self.index_logs.bytes() as u64 + self.table_index.bytes()
    }

    /// Sets or deletes a key. Positions must not decrease.
    pub(crate) fn insert(&mut self, key: &[u8], value: Option<&[u8]>, position: LogPosition) {
        self.table_index.add_row(key.len(), value.map_or(0, <[u8]>::len));
        if IndexLogs::is_index_row(key) {
            let Err(full) = self.index_logs.append((key, value, position)) else { return };
            full.writes().for_each(|(key, value, position)| self.insert_sorted(key, value, position));
        }
        self.insert_sorted(key, value, position);
    }

    fn insert_sorted(&mut self, key: &[u8], value: Option<&[u8]>, position: LogPosition) {
        let mut bytes = VERSION_HEADER_BYTES + value.map_or(0, <[u8]>::len);
        let address = self.reserve(bytes);
        let previous = match self.newest.entry(SortKey::of(key)) {
            Entry::Occupied(mut entry) => entry.insert(address),
            Entry::Vacant(entry) => {
                bytes += KEY_OVERHEAD_BYTES + entry.key().tail.len();
                let (word, bits) = filter_bits(key);
                self.filter.resize(FILTER_WORDS, 0);
                self.filter[word] |= bits;
                *entry.insert(address)
            }
        };
        let chunk = &mut self.chunks[address.chunk as usize];
        chunk.put_u64_ne(position.0);
        chunk.put_u32_ne(previous.chunk);
        chunk.put_u32_ne(previous.offset);
        chunk.put_u32_ne(value.map_or(DELETED, |value| value.len() as u32));
        chunk.put_slice(value.unwrap_or_default());
        self.bytes += bytes as u64;
    }

    /// Returns the end of a chunk that has room for `bytes` more.
    fn reserve(&mut self, bytes: usize) -> Address {
        let room = self.chunks.last().map_or(0, |chunk| chunk.capacity() - chunk.len());
        if room < bytes {
            self.bytes += room as u64;
            // A whole number of versions of this size, so that large ones leave no unused space.
            self.chunks.push(Vec::with_capacity(CHUNK_BYTES.next_multiple_of(bytes)));
        }
        let chunk = self.chunks.len() - 1;
        Address { chunk: chunk as u32, offset: self.chunks[chunk].len() as u32 }
    }

    /// Returns the newest value of a key, `Some(None)` if it was deleted, and `None` if it was not written.
    pub(crate) fn get(&self, key: &[u8]) -> Option<Option<Bytes>> {
        if let Some((_, value, _)) = self.index_logs.get(key) {
            return Some(value.map(Bytes::copy_from_slice));
        }
        let (word, bits) = filter_bits(key);
        self.filter.get(word).filter(|found| *found & bits == bits)?;
        self.version_at(*self.newest.get(&SortKey::of(key))?, LogPosition(u64::MAX)).map(|(_, value)| value)
    }

    /// Returns each key of the B-tree within the bounds, with its version as of `at` if it had one.
    pub(crate) fn range(
        &self,
        bounds: (Bound<&SortKey>, Bound<&SortKey>),
        at: LogPosition,
    ) -> impl Iterator<Item = (&SortKey, Option<RowVersion>)> + use<'_> {
        self.newest.range(bounds).map(move |(key, address)| {
            let version = self.version_at(*address, at);
            (key, version.map(|(position, value)| RowVersion { key: key.to_bytes(), value, position }))
        })
    }

    fn version_at(&self, mut address: Address, at: LogPosition) -> Option<(LogPosition, Option<Bytes>)> {
        loop {
            let mut version = &self.chunks[address.chunk as usize][address.offset as usize..];
            let position = LogPosition(version.get_u64_ne());
            let previous = Address { chunk: version.get_u32_ne(), offset: version.get_u32_ne() };
            if position <= at {
                let length = version.get_u32_ne();
                return Some((
                    position,
                    (length != DELETED).then(|| Bytes::copy_from_slice(&version[..length as usize])),
                ));
            }
            if previous == address {
                return None;
            }
            address = previous;
        }
    }
}

/// Returns the word of the filter for a key, and the bits in it.
fn filter_bits(key: &[u8]) -> (usize, u64) {
    let hash = xxh3_64(key);
    ((hash >> 12) as usize % FILTER_WORDS, 1 << (hash % 64) | 1 << ((hash >> 6) % 64))
}

impl SortKey {
    pub(crate) fn of(key: &[u8]) -> Self {
        let (start, tail) = key.split_at(key.len().min(HEAD_BYTES));
        let mut head = [[0; 8]; 4];
        head.as_flattened_mut()[..start.len()].copy_from_slice(start);
        head.as_flattened_mut()[HEAD_BYTES] = start.len() as u8;
        Self { head: head.map(u64::from_be_bytes), tail: tail.into() }
    }

    fn to_bytes(&self) -> Bytes {
        let head = self.head.map(u64::to_be_bytes);
        let head = head.as_flattened();
        [&head[..usize::from(head[HEAD_BYTES])], &self.tail].concat().into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_sort_like_their_bytes_around_the_inline_limit() {
        let endings: [&[u8]; 5] = [&[], &[1], &[0xff], &[1, 0], &[0xff, 1]];
        let keys: Vec<_> = (0..35).flat_map(|zeros| endings.map(|end| [&vec![0; zeros], end].concat())).collect();
        for a in &keys {
            assert_eq!(SortKey::of(a).to_bytes(), a);
            keys.iter().for_each(|b| assert_eq!(SortKey::of(a).cmp(&SortKey::of(b)), a.cmp(b), "{a:?} {b:?}"));
        }
    }

    #[test]
    fn size_covers_the_arena_for_any_mix_of_values() {
        let mut memtable = Memtable::default();
        for length in [0, 100, CHUNK_BYTES / 2, 7, CHUNK_BYTES * 3, 1].repeat(5) {
            memtable.insert(b"key", Some(&vec![7; length]), LogPosition(1));
            assert_eq!(memtable.get(b"key"), Some(Some(vec![7; length].into())));
            let allocated: usize = memtable.chunks.iter().map(Vec::capacity).sum();
            assert!(allocated <= memtable.bytes() as usize + CHUNK_BYTES);
        }
    }
}

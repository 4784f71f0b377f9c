//! Estimates the size of a table's index from its rows.
//!
//! The library keeps the index in memory until the table ends, and does not tell its size. It has the last key of each data
//! block in full and uncompressed, and its top level has the last key of each of its partitions. With long keys, it can
//! therefore be many times as large as the data blocks.

use lsm_tree::table::KeyedBlockHandle;

/// A data block or a partition ends once it has this many bytes, before compression.
pub(super) const BLOCK_BYTES: u32 = 4_096;
/// An entry without its key, and with the digest of its block.
const ENTRY_BYTES: usize = 32;
/// The header and the trailer of a partition.
const PARTITION_BYTES: usize = 64;

/// See the module documentation.
#[derive(Default)]
pub(super) struct IndexSize {
    bytes: usize,
    block_bytes: usize,
    partition_bytes: usize,
}

impl IndexSize {
    pub(super) fn bytes(&self) -> u64 {
        self.bytes as u64
    }

    pub(super) fn add_row(&mut self, key_bytes: usize, value_bytes: usize) {
        self.block_bytes += key_bytes + value_bytes;
        if self.block_bytes < BLOCK_BYTES as usize {
            return;
        }
        self.block_bytes = 0;
        self.bytes += key_bytes + ENTRY_BYTES;

        // The library measures a partition as it is in memory.
        self.partition_bytes += key_bytes + size_of::<KeyedBlockHandle>();
        if self.partition_bytes >= BLOCK_BYTES as usize {
            self.partition_bytes = 0;
            self.bytes += key_bytes + ENTRY_BYTES + PARTITION_BYTES;
        }
    }
}

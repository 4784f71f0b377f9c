//! Translates the `[storage]` settings into RocksDB's options.

use rocksdb::{BlockBasedOptions, Cache, DBCompressionType, LogLevel, Options};

use crate::tree::descriptors::open_tables_max;
use crate::tree::lsm::LsmOptions;

/// The table format is fixed, so that a newer library writes nothing that an older one would take for corruption.
const TABLE_FORMAT: i32 = 6;
/// A table is compacted if deletions are a quarter of its rows, or half of any window of this many.
const DELETION_WINDOW_ROWS: usize = 16_384;

pub(super) fn build(tree: &LsmOptions, memtable_bytes: u64) -> Result<Options, rocksdb::Error> {
    let size = |bytes: u64| usize::try_from(bytes).unwrap_or(usize::MAX);
    // The store decides whether to flush when it stops.
    let mut options = Options::default().get_options_from_string("avoid_flush_during_shutdown=true")?;
    let mut tables = BlockBasedOptions::default();
    tables.set_format_version(TABLE_FORMAT);
    tables.set_block_cache(&Cache::new_lru_cache(size(tree.block_cache_bytes)));
    tables.set_cache_index_and_filter_blocks(true);
    tables.set_pin_l0_filter_and_index_blocks_in_cache(true);
    if tree.bloom_bits > 0 {
        tables.set_bloom_filter(f64::from(tree.bloom_bits), false);
    }
    options.set_block_based_table_factory(&tables);
    options.set_compression_type(if tree.compress { DBCompressionType::Lz4 } else { DBCompressionType::None });
    options.set_max_open_files(i32::try_from(open_tables_max()).unwrap_or(i32::MAX));
    // Sync tables as they are written, because one large sync would delay those of the WAL.
    options.set_bytes_per_sync(1 << 20);
    options.add_compact_on_deletion_collector_factory(DELETION_WINDOW_ROWS, DELETION_WINDOW_ROWS / 2, 0.25);
    // The store stalls writes long before it reaches any of these limits.
    options.set_write_buffer_size(size(memtable_bytes.saturating_mul(4)));
    options.set_max_write_buffer_number(8);
    options.set_level_zero_slowdown_writes_trigger(1 << 20);
    options.set_level_zero_stop_writes_trigger(1 << 20);
    options.set_soft_pending_compaction_bytes_limit(0);
    options.set_hard_pending_compaction_bytes_limit(0);
    options.set_log_level(LogLevel::Warn);
    options.set_max_log_file_size(1 << 20);
    options.set_keep_log_file_num(2);
    options.set_stats_dump_period_sec(0);
    Ok(options)
}

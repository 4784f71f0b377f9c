//! Fuzz target for the small files of a data directory, the engine's own tree rows, and stores of format 1.
//!
//! The first byte selects what the rest becomes. Each input is written to a new temporary directory with valid
//! checksums, and is then read by inspection, startup or migration. Any of them may return an error, but none may panic.
//! The table format belongs to `lsm-tree` and is not fuzzed.
#![no_main]

use std::path::Path;
use std::sync::Arc;
use std::{fs, panic};

use libfuzzer_sys::fuzz_target;
use lsm_tree::{AbstractTree, SequenceNumberCounter};
use quorate_core::storage::store::{self, Tree};
use quorate_core::types::id::{GroupId, PartitionId};
use quorate_core::types::row::RowRange;
use quorate_fuzz::log::{self, MemoryDisk};
use quorate_fuzz::seeds::{self, Seeds};
use quorate_fuzz::{SEPARATOR, parts, with_checksum};
use quorate_storage::alarms::Alarms;
use quorate_storage::disk::{DirectoryGuard, FileDisk};
use quorate_storage::inspect::inspect;
use quorate_storage::migration::Migration;
use quorate_storage::{DiskEngine, DiskOptions, DiskStore, LsmOptions, LsmTree, Wake, is_catching_panics, marker};

const MARKER: u8 = 0;
/// The body of `NEWEST`, and the names of segment files.
const LAST_SEGMENT: u8 = 1;
const METADATA_BACKUP: u8 = 2;
/// The body of the table index after its version.
const TABLE_INDEX: u8 = 3;
/// Alternating keys and values.
const TREE_ROWS: u8 = 4;
const LOG_OF_FORMAT_1: u8 = 5;
/// The row of facts, and one record.
const TREE_OF_FORMAT_1: u8 = 6;

const BACKUP_MAGIC: &[u8] = b"QLEDGER1";
/// The size of an atomic file's magic number and checksum.
const ATOMIC_HEADER_BYTES: usize = 16;
const OPTIONS: DiskOptions = DiskOptions {
    log: log::OPTIONS,
    tree: LsmOptions { record_cache_bytes: 4_096, block_cache_bytes: 4_096, bloom_bits: 10, compress: false },
    memtable_bytes: 4_096,
    log_bytes_max: 1 << 20,
    full_percent: 100,
};

fuzz_target!(init: initialize(), |data: &[u8]| decode(data));

fn initialize() {
    // libFuzzer aborts on every panic, including those of the library that the engine turns into errors.
    let abort = panic::take_hook();
    panic::set_hook(Box::new(move |info| {
        if !is_catching_panics() {
            abort(info);
        }
    }));
    seeds::write(add_seeds);
}

fn decode(data: &[u8]) {
    let Some((&mode, data)) = data.split_first() else { return };
    let temporary = tempfile::tempdir().unwrap();
    let (folder, parts) = (temporary.path(), parts(data));
    let write = |name, bytes: &[u8]| fs::write(folder.join(name), bytes).unwrap();
    fs::create_dir(folder.join("log")).unwrap();
    match mode {
        MARKER => {
            write("FORMAT", data);
            let _ = marker::check(folder);
        }
        LAST_SEGMENT => {
            write("log/NEWEST", &with_checksum(b"QNEWEST1", parts[0]));
            for name in parts[1..].iter().take(4) {
                // Some names are not valid file names.
                let _ = fs::write(folder.join("log").join(String::from_utf8_lossy(name).replace('/', "_")), []);
            }
            let _ = inspect(DiskEngine::Lsm, folder, &OPTIONS);
            let _ = FileDisk::open(&folder.join("log"), &Alarms::default());
        }
        METADATA_BACKUP => {
            // Startup restores the backup only if the tree is damaged.
            fs::create_dir(folder.join("tree")).unwrap();
            write("tree/current", &[]);
            write("tree.ledger", &with_checksum(BACKUP_MAGIC, data));
            start(folder);
        }
        TABLE_INDEX => {
            // Startup salvages tables if the manifest is damaged. This names version 0 and has no checksum.
            write_tree(folder, &[&data_row(), b"value"]);
            write("tree/current", &[0; 8]);
            write("tree.ledger", &with_checksum(BACKUP_MAGIC, &[1, 0]));
            write("tree.tables", &with_checksum(b"QTABLES1", &[&[0], data].concat()));
            start(folder);
        }
        TREE_ROWS => {
            write_tree(folder, &parts);
            read_tree(folder);
        }
        LOG_OF_FORMAT_1 => migrate(folder, &parts),
        TREE_OF_FORMAT_1 => {
            write_tree(folder, &[b"sfacts", parts[0], b"dkey", parts[parts.len() - 1]]);
            migrate(folder, &quorate_fuzz::parts(&log::input_of(&[])));
        }
        _ => {}
    }
}

fn data_range() -> RowRange {
    RowRange::data(GroupId(0), PartitionId(0))
}

fn data_row() -> Vec<u8> {
    data_range().row("key".into()).encode().to_vec()
}

/// Writes a tree of one table from alternating keys and values.
fn write_tree(folder: &Path, rows: &[&[u8]]) {
    let counter = SequenceNumberCounter::default;
    let tree = lsm_tree::Config::new(folder.join("tree"), counter(), counter()).open().unwrap();
    // The library cannot store other keys.
    for &[key, value] in rows.as_chunks().0.iter().filter(|[key, _]| (1..=u16::MAX.into()).contains(&key.len())) {
        tree.insert(key, value, 0);
    }
    tree.flush_active_memtable(0).unwrap();
}

fn read_tree(folder: &Path) {
    let Ok(tree) = LsmTree::open(&folder.join("tree"), &OPTIONS.tree, &Alarms::default()) else { return };
    let _ = store::facts(&tree);
    let _ = tree.get(&data_range().row("key".into()));
    let _ = tree.scan(data_range(), None, 4_096);
}

fn start(folder: &Path) {
    let _ = inspect(DiskEngine::Lsm, folder, &OPTIONS);
    let (disk, wake): (_, Wake) = (MemoryDisk::default, Arc::new(|| {}));
    let (tree, guard) = (folder.join("tree"), DirectoryGuard::default());
    let _ = DiskStore::open(DiskEngine::Lsm, [disk(), disk()], &tree, OPTIONS, &wake, guard, &Alarms::default());
}

fn migrate(folder: &Path, log_commands: &[&[u8]]) {
    for (segment, content) in log::build(log::MAGIC_OF_FORMAT_1, log_commands).segments {
        fs::write(folder.join(format!("log/{segment}.wal")), content).unwrap();
    }
    if let Ok(Some(migration)) = Migration::open(folder, &OPTIONS)
        && migration.lost().is_empty()
    {
        let _ = migration.run(&OPTIONS);
    }
}

fn add_seeds(seeds: &Seeds) {
    seeds.add(MARKER, b"log 2, tree 3\n");
    for file in seeds.files("stored", "NEWEST") {
        let name = b"0000000000000001-0000000000000001-00001000.wal";
        seeds.add(LAST_SEGMENT, &[&file[ATOMIC_HEADER_BYTES..], name].join(SEPARATOR));
    }
    for file in seeds.files("stored", "tree.tables") {
        let (_version, rest) = postcard::take_from_bytes::<u64>(&file[ATOMIC_HEADER_BYTES..]).unwrap();
        seeds.add(TABLE_INDEX, rest);
    }
    // Position 1, and one run with the table that exists and one that is missing.
    let table = |id: u64| (id, 0_u128, Some((data_row(), data_row())));
    seeds.add(TABLE_INDEX, &postcard::to_vec(&(1_u64, vec![vec![table(0), table(1)]])).unwrap());

    let loss = postcard::to_vec(&(data_row(), data_row(), "file", "reason", vec![(0_u8, 1_u16)])).unwrap();
    for file in seeds.files("stored", "tree.ledger") {
        let (position, mut rows): (u64, Vec<(&[u8], &[u8])>) =
            postcard::from_bytes(&file[ATOMIC_HEADER_BYTES..]).unwrap();
        rows.truncate(8);
        rows.push((b"\0lost\0\0\0\0", &loss));
        seeds.add(METADATA_BACKUP, &postcard::to_vec(&(position, &rows)).unwrap());
        let key = data_row();
        rows.extend([(&b"\0format"[..], &[3][..]), (b"\0applied", &[1; 8]), (&key, &[1; 32])]);
        let rows: Vec<_> = rows.into_iter().flat_map(|(key, value)| [key, value]).collect();
        seeds.add(TREE_ROWS, &rows.join(SEPARATOR));
    }
    for segment in seeds.files("stored", ".wal") {
        add_seeds_of_format_1(seeds, &log::records_of(log::MAGIC_OF_FORMAT_1, &segment));
    }
}

fn add_seeds_of_format_1(seeds: &Seeds, records: &[&[u8]]) {
    const MERGE: &[u8] = &[1];
    const FACT: &[u8] = &[2];
    const IDENTITY: &[u8] = &[2, 0];
    let first = |prefix, count| {
        let matches = move |record: &&[u8]| record.starts_with(prefix) && record.len() < 1_024;
        records.iter().copied().filter(matches).take(count)
    };
    seeds.add(LOG_OF_FORMAT_1, &log::input_of(&first(FACT, 6).chain(first(MERGE, 2)).collect::<Vec<_>>()));
    for identity in first(IDENTITY, 1) {
        // The identity is present. The boot, the leases and the number of peers are zero.
        let facts = [&[1], &identity[IDENTITY.len()..], &[0; 8]].concat();
        seeds.add(TREE_OF_FORMAT_1, &[&facts[..], &[1; 32]].join(SEPARATOR));
    }
}

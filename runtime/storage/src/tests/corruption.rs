//! Corruption tests for the LSM tree's files. Whatever happens to them, the store must start, never return a wrong
//! value, and never report a lost key as absent.

use crate::alarms::AlarmKind;
use crate::repair::recovery::check_manifest;
use crate::tests::{TestStore, merge, row};
use crate::tree::fault::{Fault, FaultKind, catch_faults};
use crate::tree::lsm::{LsmOptions, library_config};
use bytes::Bytes;
use lsm_tree::{AbstractTree, Guard, Slice};
use quorate_core::io::storage_op::{Fact, IdentityRecord, IdentityStage, Step, StoreError, WrittenOff};
use quorate_core::io::storage_op::{StoreOp, StoreOutcome};
use quorate_core::types::config::{BootstrapConfig, Member};
use quorate_core::types::id::{Boot, ClusterId, GroupId, Incarnation, NodeId, PartitionId};
use quorate_core::types::keyspace::{Keyspace, Mode};
use quorate_core::types::row::{Row, RowKind, RowRange};
use quorate_core::types::version::{Content, Hlc, Record, Version};
use std::assert_matches;
use std::fs;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

const KEYS: u64 = 100;
const OPTIONS: LsmOptions =
    LsmOptions { record_cache_bytes: 0, block_cache_bytes: 1 << 20, bloom_bits: 10, compress: true };

/// A corruption that a failing disk, a cleanup job or a restore script could cause.
type Corruption = fn(&Path);

const CORRUPTIONS: [(&str, Corruption); 11] = [
    ("a flipped byte in a table", |tree| flip(&largest_table(tree), 1, 3)),
    ("a flipped byte at the end of a table", |tree| flip(&largest_table(tree), 99, 100)),
    ("a huge number of sections in a table", |tree| inflate_section_count(&largest_table(tree))),
    ("a truncated table", |tree| truncate(&largest_table(tree))),
    ("an empty table", |tree| fs::write(largest_table(tree), []).unwrap()),
    ("a missing table", |tree| fs::remove_file(largest_table(tree)).unwrap()),
    ("a missing list of tables and a missing table", |tree| {
        fs::remove_file(manifest_path(tree)).unwrap();
        fs::remove_file(largest_table(tree)).unwrap();
    }),
    ("a missing `current` file and a missing table index", |tree| {
        fs::remove_file(tree.join("current")).unwrap();
        fs::remove_file(tree.with_extension("tables")).unwrap();
    }),
    ("no tables at all", |tree| fs::remove_dir_all(tree.join("tables")).unwrap()),
    ("no tree", |tree| fs::remove_dir_all(tree).unwrap()),
    ("a file in place of the tree directory", |tree| {
        fs::remove_dir_all(tree).unwrap();
        fs::write(tree, "x").unwrap();
    }),
];

/// Returns the path of the largest table.
pub(super) fn largest_table(tree: &Path) -> PathBuf {
    let tables = fs::read_dir(tree.join("tables")).unwrap().map(|entry| entry.unwrap().path());
    tables.max_by_key(|path| fs::metadata(path).unwrap().len()).unwrap()
}

pub(super) fn manifest_path(tree: &Path) -> PathBuf {
    let version: [u8; 8] = fs::read(tree.join("current")).unwrap()[..8].try_into().unwrap();
    tree.join(format!("v{}", u64::from_le_bytes(version)))
}

pub(super) fn flip(path: &Path, part: usize, of: usize) {
    let mut bytes = fs::read(path).unwrap();
    let at = bytes.len() * part / of;
    bytes[at] ^= 0x10;
    fs::write(path, bytes).unwrap();
}

fn inflate_section_count(path: &Path) {
    let mut bytes = fs::read(path).unwrap();
    let count_at = bytes.windows(4).rposition(|window| window == b"TOC!").unwrap() + 4;
    bytes[count_at..count_at + 4].fill(0xff);
    fs::write(path, bytes).unwrap();
}

pub(super) fn truncate(path: &Path) {
    let file = fs::OpenOptions::new().write(true).open(path).unwrap();
    file.set_len(file.metadata().unwrap().len() / 2).unwrap();
}

/// Writes one of the node's own facts and `rounds` versions of every key, then shuts down cleanly.
pub(super) fn fill(folder: &Path, rounds: u64) {
    let (mut rig, _) = TestStore::open(folder);
    rig.submit(StoreOp::step(Step::Fact(Box::new(Fact::Boot(Boot(7))))));
    rig.wait_for(1);
    for round in 1..=rounds {
        (0..KEYS).for_each(|name| rig.put(name, round * KEYS + name));
        rig.wait_for(KEYS as usize);
    }
    rig.store.flush_all().unwrap();
}

/// Opens the store and reads every key, asserting that each is either correct or reported as corrupt. Returns the store
/// and the number of corrupt keys.
pub(super) fn read_all(folder: &Path, rounds: u64, label: &str) -> (TestStore, u64) {
    let (mut rig, _) = TestStore::open(folder);
    let mut refused = 0;
    for name in 0..KEYS {
        match rig.submit(StoreOp::Read { row: row(name) }) {
            Some(StoreOutcome::Found { value: Some(value) }) => {
                let ticks = value.into_record().unwrap().summary().newest().hlc.as_ticks();
                assert_eq!(ticks, rounds * KEYS + name, "{label}: key {name}");
            }
            Some(StoreOutcome::Failed { error: StoreError::Corrupt }) => refused += 1,
            other => panic!("{label}: unexpected outcome for key {name}: {other:?}"),
        }
    }
    let boot = rig.submit(StoreOp::Read { row: Fact::Boot(Boot(0)).row() });
    assert_matches!(
        boot,
        Some(StoreOutcome::Found { value: Some(_) }),
        "{label}: the node's own metadata survives: {boot:?}"
    );
    (rig, refused)
}

#[test]
fn corrupt_tree_is_rebuilt_from_complete_wal() {
    for (label, corrupt) in CORRUPTIONS {
        let folder = tempfile::tempdir().unwrap();
        fill(folder.path(), 3);
        corrupt(&folder.path().join("tree"));
        let (rig, refused) = read_all(folder.path(), 3, label);
        // If the library can open the tree, it is not rebuilt, and reads fail only where it is corrupt.
        assert!(refused == 0 || rig.alarms.has(AlarmKind::Damaged), "{label}: {refused} reads failed without an alarm");
        drop(rig);
        read_all(folder.path(), 3, label);
    }
}

#[test]
#[ignore = "slow"]
fn lost_keys_fail_and_raise_alarm_while_store_continues() {
    for (label, corrupt) in CORRUPTIONS {
        let folder = tempfile::tempdir().unwrap();
        fill(folder.path(), 60);
        corrupt(&folder.path().join("tree"));
        for start in 1..=2 {
            let (mut rig, refused) = read_all(folder.path(), 60, label);
            // If the tree could still be opened, only the keys in the corrupt part fail.
            let is_new = folder.path().join("tree.damaged").exists();
            assert_eq!(refused == KEYS, is_new || label == "no tree", "{label}, start {start}: {refused} reads failed");
            let deadline = Instant::now() + Duration::from_secs(60);
            while !rig.alarms.has(AlarmKind::Damaged) {
                rig.store.collect(&mut Vec::new()).unwrap();
                assert!(Instant::now() < deadline, "{label}, start {start}: no alarm was raised");
            }
            // A write to a key whose current value is lost must fail.
            for name in (0..KEYS).step_by(30) {
                let is_lost = matches!(rig.submit(StoreOp::Read { row: row(name) }), Some(StoreOutcome::Failed { .. }));
                let record = Record::versioned(Version::ABSENT, Content::Tombstone);
                assert_eq!(rig.submit(merge(name, record)), None);
                let mut completions = Vec::new();
                while completions.is_empty() {
                    assert!(
                        Instant::now() < deadline + Duration::from_secs(60),
                        "{label}: the write of key {name} never completed"
                    );
                    rig.store.commit(true, &mut completions).unwrap();
                    rig.store.collect(&mut completions).unwrap();
                }
                assert_eq!(matches!(completions[0].1, StoreOutcome::Failed { .. }), is_lost, "{label}: key {name}");
            }
            rig.store.flush_all().unwrap();
        }
    }
}

#[test]
#[ignore = "slow"]
fn damage_to_any_byte_of_a_table_gives_an_error_or_the_right_rows() {
    let folder = tempfile::tempdir().unwrap();
    fill(folder.path(), 1);
    let tree = folder.path().join("tree");
    let read = || -> Result<Vec<(Slice, Slice)>, Fault> {
        check_manifest(&tree)?;
        catch_faults(|| {
            let opened = library_config(&tree, &OPTIONS).open()?;
            let rows = opened.iter(u64::MAX, None).map(Guard::into_inner).collect::<lsm_tree::Result<Vec<_>>>()?;
            // A point read also goes through the filter.
            let value = opened.get(&rows[0].0, u64::MAX)?;
            Ok([rows, vec![(Slice::empty(), value.unwrap_or_else(Slice::empty))]].concat())
        })
    };
    let (path, expected) = (largest_table(&tree), read().unwrap());
    let (file, intact) = (fs::OpenOptions::new().write(true).open(&path).unwrap(), fs::read(&path).unwrap());
    let mut detected = 0;
    for (at, byte) in (0..).zip(&intact) {
        file.write_all_at(&[!byte], at).unwrap();
        match read() {
            Ok(rows) => assert!(rows == expected, "byte {at}"),
            Err(fault) => {
                assert_eq!(fault.kind, FaultKind::Damaged, "byte {at}: {fault}");
                detected += 1;
            }
        }
        file.write_all_at(&[*byte], at).unwrap();
    }
    assert!(detected > intact.len() * 9 / 10, "{detected} of {}", intact.len());
}

#[test]
fn scrub_detects_corruption_and_store_keeps_running() {
    let folder = tempfile::tempdir().unwrap();
    fill(folder.path(), 60);
    let (mut rig, _) = TestStore::open(folder.path());
    flip(&largest_table(&folder.path().join("tree")), 1, 3);
    let deadline = Instant::now() + Duration::from_secs(90);
    while !rig.alarms.has(AlarmKind::Damaged) {
        rig.store.collect(&mut Vec::new()).unwrap();
        assert!(Instant::now() < deadline, "the scrubber finds the corruption");
        std::thread::sleep(Duration::from_millis(10));
    }
    let alarm_text = rig.alarms.active()[0].to_string();
    assert!(alarm_text.contains("tree/tables/") && alarm_text.contains("checksum mismatch"), "{alarm_text}");
    // Flushes and compactions continue despite the corrupt table.
    for round in 61..=90u64 {
        (1_000..1_000 + KEYS).for_each(|name| rig.put(name, round * KEYS + name));
        rig.wait_for(KEYS as usize);
    }
}

#[test]
fn foreign_files_in_tree_are_set_aside() {
    let folder = tempfile::tempdir().unwrap();
    fill(folder.path(), 60);
    let tree = folder.path().join("tree");
    fs::write(tree.join("tables/7.bak"), "x").unwrap();
    fs::create_dir(tree.join("tables/lost+found")).unwrap();
    fs::create_dir(tree.join("tables/999999")).unwrap();
    fs::write(tree.join("version"), "x").unwrap();
    fs::copy(largest_table(&tree), tree.join("tables/888888")).unwrap();
    let (_, refused) = read_all(folder.path(), 60, "foreign files");
    assert_eq!(refused, 0);
    assert_eq!(fs::read_dir(folder.path().join("tree.strangers")).unwrap().count(), 4);
}

/// Returns a row in a different partition from the other test keys.
fn other_partition_row(name: u64) -> Row {
    RowRange::data(GroupId(0), PartitionId(9)).row(format!("there{name}").into())
}

#[test]
fn lost_table_affects_only_its_own_keys() {
    let corruptions: [(&str, Corruption); 5] = [
        ("a huge number of sections", inflate_section_count),
        ("missing", |largest_table| fs::remove_file(largest_table).unwrap()),
        ("truncated", truncate),
        ("empty", |largest_table| fs::write(largest_table, []).unwrap()),
        ("overwritten with garbage", |largest_table| fs::write(largest_table, vec![7; 9_000]).unwrap()),
    ];
    for (label, corrupt) in corruptions {
        let folder = tempfile::tempdir().unwrap();
        fill(folder.path(), 60);
        let record = |ticks| {
            let version = Version { hlc: Hlc::from_ticks(ticks).unwrap(), ..Version::ABSENT };
            Record::versioned(version, Content::Value(vec![7; 50].into()))
        };
        let merge = |name, ticks| StoreOp::step(Step::Merge { row: other_partition_row(name), record: record(ticks) });
        {
            let (mut rig, _) = TestStore::open(folder.path());
            (0..20).for_each(|name| assert_eq!(rig.submit(merge(name, 7)), None));
            rig.wait_for(20);
            assert_eq!(rig.store.keys(), KEYS + 20);
            rig.store.flush_all().unwrap();
        }
        let tables = fs::read_dir(folder.path().join("tree/tables")).unwrap().map(|entry| entry.unwrap().path());
        let number = |path: &PathBuf| path.file_name().unwrap().to_str().unwrap().parse::<u64>().unwrap();
        corrupt(&tables.max_by_key(number).unwrap());
        for start in 1..=3 {
            let (mut rig, refused) = read_all(folder.path(), 60, label);
            assert_eq!(refused, 0, "{label}, start {start}: the other partition is intact");
            assert_eq!(rig.store.keys(), KEYS, "{label}, start {start}: lost keys are not counted");
            let alarm_text = rig.alarms.active()[0].to_string();
            assert!(
                alarm_text.contains("tree.damaged/tables/") && alarm_text.contains("keys of partition 9 is lost"),
                "{alarm_text}"
            );
            for name in 0..20 {
                let read = rig.submit(StoreOp::Read { row: other_partition_row(name) });
                assert_eq!(read, Some(StoreOutcome::Failed { error: StoreError::Corrupt }), "{label}, start {start}");
            }
            // Writes to lost keys fail too, while other writes and compaction continue.
            assert_eq!(rig.submit(merge(3, 1_000)), None);
            let mut completions = Vec::new();
            let deadline = Instant::now() + Duration::from_secs(60);
            while completions.is_empty() {
                assert!(Instant::now() < deadline, "{label}: the write never completed");
                rig.store.commit(true, &mut completions).unwrap();
                rig.store.collect(&mut completions).unwrap();
            }
            assert_eq!(completions[0].1, StoreOutcome::Failed { error: StoreError::Corrupt }, "{label}, start {start}");
            (0..KEYS).for_each(|name| rig.put(name, 60 * KEYS + name));
            rig.wait_for(KEYS as usize);
            rig.store.flush_all().unwrap();
        }
    }
}

/// Returns a key-only hint in the partition of [`other_partition_row`].
fn hint_row(name: u64) -> Row {
    RowRange { kind: RowKind::Missed, group: GroupId(0), partition: PartitionId(9) }.row(format!("note{name}").into())
}

/// Applies `steps` and waits until all have completed.
pub(super) fn apply(rig: &mut TestStore, steps: impl IntoIterator<Item = Step>) {
    let count = steps.into_iter().map(|step| assert_eq!(rig.submit(StoreOp::step(step)), None)).count();
    rig.wait_for(count);
}

pub(super) fn lose_the_newest_table(folder: &Path) {
    let tables = fs::read_dir(folder.join("tree/tables")).unwrap().map(|entry| entry.unwrap().path());
    let number = |path: &PathBuf| path.file_name().unwrap().to_str().unwrap().parse::<u64>().unwrap();
    fs::remove_file(tables.max_by_key(number).unwrap()).unwrap();
}

#[test]
fn lost_range_fails_until_written_off_then_accepts_writes() {
    let folder = tempfile::tempdir().unwrap();
    fill(folder.path(), 60);
    let record = Record::versioned(Version { hlc: Hlc::from_ticks(7).unwrap(), ..Version::ABSENT }, Content::Tombstone);
    {
        // Create another table, with rows that sort both before and after the node's own.
        let (mut rig, _) = TestStore::open(folder.path());
        let bytes = || Bytes::from_static(b"who");
        apply(
            &mut rig,
            [
                Step::Merge { row: other_partition_row(1), record: record.clone() },
                Step::Put { row: hint_row(1), value: bytes() },
            ],
        );
        rig.store.flush_all().unwrap();
    }
    lose_the_newest_table(folder.path());
    let read = |rig: &mut TestStore, row: Row| rig.submit(StoreOp::Read { row });
    let lost = Some(StoreOutcome::Failed { error: StoreError::Corrupt });
    let absent = Some(StoreOutcome::Found { value: None });
    let write_off = |partitions, is_all| Step::WriteOff(Box::new(WrittenOff { up_to: 0, partitions, is_all }));
    {
        let (mut rig, _) = TestStore::open(folder.path());
        assert_eq!((read(&mut rig, other_partition_row(1)), read(&mut rig, hint_row(1))), (lost.clone(), lost.clone()));
        apply(&mut rig, [write_off(vec![(GroupId(0), PartitionId(8))], false)]);
        assert_eq!((read(&mut rig, other_partition_row(1)), read(&mut rig, hint_row(1))), (lost.clone(), lost));
        // A later step in the same batch sees the effect of the write-off.
        apply(
            &mut rig,
            [write_off(vec![(GroupId(0), PartitionId(9))], false), Step::Merge { row: other_partition_row(2), record }],
        );
        assert_eq!((read(&mut rig, other_partition_row(1)), read(&mut rig, hint_row(1))), (absent.clone(), absent));
        assert!(rig.alarms.has(AlarmKind::Damaged), "the alarm stays while other partitions may still be lost");
    }
    for start in 1..=2 {
        let (mut rig, _) = TestStore::open(folder.path());
        let found = read(&mut rig, other_partition_row(2));
        assert_matches!(found, Some(StoreOutcome::Found { value: Some(_) }), "start {start}: {found:?}");
        assert_eq!(rig.alarms.has(AlarmKind::Damaged), start == 1);
        apply(&mut rig, [write_off(vec![], true)]);
        assert!(!rig.alarms.has(AlarmKind::Damaged), "the alarm clears once all losses are written off");
        rig.store.flush_all().unwrap();
    }
    assert_eq!(read_all(folder.path(), 60, "a missing table").1, 0, "no other key was lost");
}

/// Returns the step that makes a store a member of a cluster with `n` replicas.
pub(super) fn identity_with_replicas(n: u8) -> Step {
    let members = (1..4).map(|node| Member::new(NodeId(node), "", "")).collect();
    let quorum = n.min(2);
    let keyspace = Keyspace::new(Bytes::new(), Mode::Lww, [n, quorum, quorum]);
    let bootstrap = BootstrapConfig::checked(ClusterId(5), members, 16, 3, vec![keyspace]).unwrap();
    let identity =
        IdentityRecord { me: NodeId(1), incarnation: Incarnation(7), bootstrap, stage: IdentityStage::Member };
    Step::Fact(Box::new(Fact::Identity(identity)))
}

#[test]
fn corrupt_table_keeps_its_intact_blocks_and_its_alarm_at_a_restart() {
    for n in [1, 3] {
        let folder = tempfile::tempdir().unwrap();
        {
            let (mut rig, _) = TestStore::open(folder.path());
            apply(&mut rig, [identity_with_replicas(n)]);
        }
        fill(folder.path(), 60);
        flip(&largest_table(&folder.path().join("tree")), 1, 3);
        let (mut rig, refused) = read_all(folder.path(), 60, "a flipped byte");
        assert!(refused < KEYS, "{refused} reads failed");
        let deadline = Instant::now() + Duration::from_secs(60);
        while !rig.alarms.has(AlarmKind::Damaged) {
            rig.store.collect(&mut Vec::new()).unwrap();
            assert!(Instant::now() < deadline, "the scrubber finds the corruption");
        }
        drop(rig);
        assert!(TestStore::open(folder.path()).0.alarms.has(AlarmKind::Damaged));
        let (_, refused) = read_all(folder.path(), 60, "a flipped byte, after a restart");
        assert!(refused < KEYS, "{n} replicas: {refused} reads failed");
    }
}

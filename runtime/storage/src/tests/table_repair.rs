//! Tests of the repair of a corrupt table while the store runs.

use std::fs;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::{Duration, Instant};

use quorate_core::io::storage_op::{
    Fact, LostRows, Restored, SpanRows, Step, StoreError, StoreOp, StoreOutcome, WrittenOff,
};
use quorate_core::types::id::{Boot, GroupId, PartitionId};
use quorate_core::types::span::Span;
use quorate_core::types::version::Content;
use tempfile::TempDir;

use super::TestStore;
use super::corruption::{apply, flip, identity_with_replicas, largest_table, truncate};
use super::manual_tree::{noise, record, row, value};
use crate::alarms::AlarmKind;

/// The keys of two partitions.
const KEYS: std::ops::Range<u64> = 900..1_100;

fn merge(key: u64) -> Step {
    Step::Merge { row: row(key), record: value(key, 400) }
}

/// Returns a store whose only large table has been damaged since it was opened.
fn damaged_store(replicas: u8, damage: fn(&Path)) -> (TestStore, TempDir) {
    let folder = tempfile::tempdir().unwrap();
    let (mut rig, _) = TestStore::open(folder.path());
    apply(&mut rig, [identity_with_replicas(replicas), Step::Fact(Box::new(Fact::Boot(Boot(7))))]);
    KEYS.for_each(|key| apply(&mut rig, [merge(key)]));
    rig.store.flush_all().unwrap();
    drop(rig);

    let (rig, _) = TestStore::open(folder.path());
    damage(&largest_table(&folder.path().join("tree")));
    (rig, folder)
}

fn poll_until(rig: &mut TestStore, mut is_done: impl FnMut(&mut TestStore) -> bool) {
    let deadline = Instant::now() + Duration::from_secs(120);
    while !is_done(rig) {
        rig.store.collect(&mut Vec::new()).unwrap();
        assert!(Instant::now() < deadline, "{:?} {:?}", rig.alarms.active(), rig.alarms.compaction_failures());
        std::thread::sleep(Duration::from_millis(2));
    }
}

fn wait_for_loss(rig: &mut TestStore) -> Vec<LostRows> {
    let mut lost = Vec::new();
    poll_until(rig, |rig| {
        lost = rig.store.take_lost_rows();
        !lost.is_empty()
    });
    lost
}

/// Returns the keys whose read fails, and those that have no row. The others must have their value.
fn failed_and_absent(rig: &mut TestStore, keys: std::ops::Range<u64>) -> [Vec<u64>; 2] {
    let [mut failed, mut absent] = [Vec::new(), Vec::new()];
    for key in keys {
        match rig.submit(StoreOp::Read { row: row(key) }).unwrap() {
            StoreOutcome::Failed { error: StoreError::Corrupt } => failed.push(key),
            StoreOutcome::Found { value: None } => absent.push(key),
            StoreOutcome::Found { value: Some(found) } => assert_eq!(found.record(), Some(&value(key, 400))),
            other => panic!("key {key}: {other:?}"),
        }
    }
    [failed, absent]
}

fn write_off(rig: &mut TestStore, lost: &[LostRows]) {
    let (up_to, partitions) = (lost.last().unwrap().number, [0, 1].map(|id| (GroupId(0), PartitionId(id))).to_vec());
    apply(rig, [Step::WriteOff(Box::new(WrittenOff { up_to, partitions, is_all: true }))]);
}

#[test]
fn only_the_rows_of_damaged_blocks_are_lost_and_the_keys_are_counted_again() {
    let (mut rig, folder) = damaged_store(3, |table| [1, 3].into_iter().for_each(|part| flip(table, part, 4)));
    let lost = wait_for_loss(&mut rig);
    let [failed, absent] = failed_and_absent(&mut rig, KEYS);
    assert!(lost.len() == 2 && (2..=24).contains(&failed.len()) && absent.is_empty(), "{lost:?} {failed:?} {absent:?}");
    assert!(rig.alarms.has(AlarmKind::Damaged) && !folder.path().join("tree.suspect").exists());

    // The loss is durable before the node hears of it.
    drop(rig);
    let (mut rig, _) = TestStore::open(folder.path());
    assert_eq!(failed_and_absent(&mut rig, KEYS), [failed.clone(), vec![]]);
    write_off(&mut rig, &lost);
    assert_eq!((failed_and_absent(&mut rig, KEYS), rig.alarms.active()), ([vec![], failed.clone()], vec![]));

    // The recount meets the writes of a rebuild, and a deletion.
    for &key in &failed {
        apply(&mut rig, [merge(key)]);
        std::thread::sleep(Duration::from_millis(20));
    }
    apply(&mut rig, [Step::Merge { row: row(KEYS.start), record: record(2, Content::Tombstone) }]);
    poll_until(&mut rig, |rig| rig.store.keys() == KEYS.end - KEYS.start - 1);
}

#[test]
fn loss_does_not_fail_other_keys_of_its_range() {
    let (mut rig, _folder) = damaged_store(3, |table| flip(table, 1, 4));
    let lost = wait_for_loss(&mut rig);
    let between = |number: u32| {
        let mut row = row(failed_key(&lost));
        row.key = [&row.key[..], number.to_string().as_bytes()].concat().into();
        StoreOp::Read { row }
    };
    let is_absent = |outcome| outcome == Some(StoreOutcome::Found { value: None });
    assert!((0..100).filter(|number| is_absent(rig.submit(between(*number)))).count() > 90);
}

/// Returns the first key of a loss.
fn failed_key(lost: &[LostRows]) -> u64 {
    KEYS.into_iter().find(|key| row(*key).encode() >= lost[0].first).unwrap()
}

#[test]
fn unreadable_file_loses_its_rows_but_not_those_of_the_node_itself() {
    let empty: fn(&Path) = |table| fs::write(table, []).unwrap();
    for damage in [truncate, empty] {
        let (mut rig, folder) = damaged_store(3, damage);
        let lost = wait_for_loss(&mut rig);
        assert_eq!(failed_and_absent(&mut rig, KEYS)[1], []);
        write_off(&mut rig, &lost);
        poll_until(&mut rig, |rig| {
            rig.store.keys() < 200 && failed_and_absent(rig, KEYS)[1].len() as u64 == 200 - rig.store.keys()
        });

        drop(rig);
        let (mut rig, _) = TestStore::open(folder.path());
        let boot = rig.submit(StoreOp::Read { row: Fact::Boot(Boot(0)).row() });
        assert!(
            matches!(boot, Some(StoreOutcome::Found { value: Some(_) })) && rig.alarms.active().is_empty(),
            "{boot:?}"
        );
    }
}

#[test]
fn cached_record_does_not_outlive_its_loss() {
    let (mut rig, folder) = damaged_store(3, |_| {});
    // An overwrite enters the record cache.
    let overwritten = KEYS.start..KEYS.start + 40;
    for key in overwritten.clone() {
        rig.submit(StoreOp::Read { row: row(key) });
        apply(&mut rig, [Step::Merge { row: row(key), record: record(2, Content::Value(noise(key, 400))) }]);
    }
    rig.store.flush_all().unwrap();
    let tables = fs::read_dir(folder.path().join("tree/tables")).unwrap().map(|file| file.unwrap().path());
    flip(&tables.max().unwrap(), 1, 2);

    let lost = wait_for_loss(&mut rig);
    write_off(&mut rig, &lost);
    let key = failed_key(&lost);
    assert!(overwritten.contains(&key));
    assert_eq!(failed_and_absent(&mut rig, key..key + 1), [vec![], vec![]], "the older value is back");
}

#[test]
fn damage_outside_the_blocks_loses_nothing_even_without_other_replicas() {
    let (mut rig, folder) = damaged_store(1, |table| {
        let file = fs::File::options().write(true).open(table).unwrap();
        file.write_all_at(b"damage", file.metadata().unwrap().len() - 30).unwrap();
    });
    let table = largest_table(&folder.path().join("tree"));
    poll_until(&mut rig, |rig| !table.exists() && rig.alarms.active().is_empty());
    assert_eq!((failed_and_absent(&mut rig, KEYS), rig.store.take_lost_rows()), ([vec![], vec![]], vec![]));
}

#[test]
fn table_with_unreplicated_rows_is_kept() {
    for replicas in [1, 3] {
        let (mut rig, folder) = damaged_store(replicas, |table| flip(table, 1, 4));
        let table = largest_table(&folder.path().join("tree"));
        let bytes = fs::read(&table).unwrap();

        wait_for_loss(&mut rig);
        let kept = fs::read(folder.path().join("tree.damaged/tables").join(table.file_name().unwrap()));
        assert!(kept.ok() == (replicas == 1).then_some(bytes), "{replicas} replicas");
    }
}

#[test]
fn unreplicated_rows_that_return_after_the_first_survey_are_not_lost() {
    let (mut rig, folder) = damaged_store(1, |table| flip(table, 1, 4));
    let table = largest_table(&folder.path().join("tree"));
    poll_until(&mut rig, |rig| rig.store.awaits_second_survey());
    flip(&table, 1, 4);

    poll_until(&mut rig, |rig| rig.alarms.active().is_empty());
    assert_eq!((failed_and_absent(&mut rig, KEYS), rig.store.take_lost_rows()), ([vec![], vec![]], vec![]));
}

/// Returns the keys that a scan of a span finds, or `None` if it fails.
fn keys_in(rig: &mut TestStore, span: &Span, rows: SpanRows) -> Option<Vec<u64>> {
    assert_eq!(rig.submit(StoreOp::ScanSpan { span: Box::new(span.clone()), rows, bytes_max: u32::MAX }), None);
    let mut completed = Vec::new();
    while completed.is_empty() {
        rig.store.collect(&mut completed).unwrap();
        std::thread::yield_now();
    }

    match completed.remove(0).1 {
        StoreOutcome::Scanned { rows, resume: None, .. } => {
            Some(KEYS.filter(|key| rows.iter().any(|(found, _)| *found == row(*key).key)).collect())
        }
        StoreOutcome::Failed { error: StoreError::Corrupt } => None,
        other => panic!("{other:?}"),
    }
}

#[test]
fn loss_ends_span_by_span_and_stays_ended_after_a_restart() {
    let (mut rig, folder) = damaged_store(3, |table| flip(table, 1, 4));
    let lost = wait_for_loss(&mut rig);
    let [failed, _] = failed_and_absent(&mut rig, KEYS);
    let (first, rest) = failed.split_at(2);
    let span = |from: u64, to: u64| Span { range: row(from).range, from: row(from).key, to: Some(row(to).key) };
    let restore = |keys: &[u64], span: Span| {
        let restored = Step::Restore(Box::new(Restored { up_to: lost[0].number, span }));
        Vec::from_iter([restored].into_iter().chain(keys.iter().map(|key| merge(*key))))
    };

    let around = span(first[0] - 2, rest[0]);
    let found = [SpanRows::All, SpanRows::Intact, SpanRows::Remains].map(|rows| keys_in(&mut rig, &around, rows));
    assert_eq!(found, [None, Some(vec![first[0] - 2, first[0] - 1]), Some(vec![])]);
    apply(&mut rig, restore(first, around.clone()));

    // The first start replays the restore, and the second finds it in a table.
    for _ in 0..2 {
        drop(rig);
        rig = TestStore::open(folder.path()).0;
        assert_eq!(failed_and_absent(&mut rig, KEYS), [rest.to_vec(), vec![]]);
        assert_eq!(keys_in(&mut rig, &around, SpanRows::All), Some(Vec::from_iter(first[0] - 2..rest[0])));
        assert!(rig.alarms.has(AlarmKind::Damaged));
        rig.store.flush_all().unwrap();
    }

    apply(&mut rig, restore(rest, Span::whole(around.range)));
    assert_eq!((failed_and_absent(&mut rig, KEYS), rig.alarms.active()), ([vec![], vec![]], vec![]));
}

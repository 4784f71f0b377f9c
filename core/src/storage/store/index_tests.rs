//! Tests of the partition index, through the steps that maintain it.

use super::index::index_range;
use super::*;
use crate::io::storage_op::Backfill;
use crate::io::storage_op::WrittenOff;
use crate::types::id::{GroupId, PartitionId, PartitionRef};
use crate::types::row::Row;
use crate::types::version::{Expiry, Hlc, Record, Version};
use alloc::boxed::Box;
use alloc::vec;
use core::assert_matches;
use core::cell::Cell;
use proptest::prelude::*;

const PARTITION: PartitionRef = PartitionRef::new(GroupId(1), PartitionId(3));
const DATA: RowRange = RowRange::data(PARTITION.group, PARTITION.id);
const SEED: Option<u64> = Some(7);

/// A tree that counts its point reads, and can fail those of one kind of row.
#[derive(Default)]
struct TestTree {
    rows: MapTree,
    reads: Cell<u64>,
    unreadable: Option<RowKind>,
    omits_hashes: bool,
}

impl Tree for TestTree {
    fn get(&self, row: &Row) -> Result<Option<RowValue>, StoreError> {
        self.reads.update(|reads| reads + 1);
        if self.unreadable == Some(row.range.kind) { Err(StoreError::Corrupt) } else { self.rows.get(row) }
    }
    fn scan(&self, range: RowRange, after: Option<&Bytes>, bytes_max: u32) -> Result<Piece, StoreError> {
        self.rows.scan(range, after, bytes_max)
    }
    fn apply(&mut self, batch: TreeBatch) -> Result<(), StoreError> {
        self.rows.apply(batch)
    }
    fn indexes_hashes(&self) -> bool {
        !self.omits_hashes
    }
    fn cut(&self) -> Result<LogPosition, StoreError> {
        self.rows.cut()
    }
}

fn ticks(ticks: u64) -> Hlc {
    Hlc::from_ticks(ticks).unwrap()
}

fn row(key: u16) -> Row {
    DATA.row(Bytes::copy_from_slice(&key.to_be_bytes()))
}

/// Writes a value at time `at` that expires ten ticks later.
fn put(key: u16, at: u64) -> Step {
    let record = Record::versioned(Version { hlc: ticks(at), ..Version::ABSENT }, Content::Value("v".into()));
    let expiry = Expiry { said: ticks(at), ends: Some(ticks(at + 10)) };
    Step::Merge { row: row(key), record: record.with_expiry(Some(expiry)) }
}

fn tombstone(key: u16, at: u64) -> Step {
    let version = Version { hlc: ticks(at), ..Version::ABSENT };
    Step::Merge { row: row(key), record: Record::versioned(version, Content::Tombstone) }
}

fn expire(by: u64) -> Step {
    Step::Expire { range: DATA, by: ticks(by), bytes_max: SCAN_BYTES_MAX }
}

fn run(tree: &mut impl Tree, steps: impl IntoIterator<Item = Step>) {
    let outcome = execute(tree, StoreOp::Apply { steps: NonEmpty::of(steps.into_iter().collect()).unwrap() });
    assert_matches!(outcome, StoreOutcome::Applied { .. });
}

fn backfill_all(tree: &mut impl Tree, seed: Option<u64>) {
    run(tree, [Step::Backfill(Backfill { partition: PARTITION, seed, bytes_max: SCAN_BYTES_MAX })]);
}

fn status(tree: &MapTree) -> IndexStatus {
    check_index(PARTITION.into(), tree.rows(index_range(PARTITION)), tree.rows(DATA))
}

fn open<T: Tree>(tree: T) -> CachedTree<T> {
    let mut tree = CachedTree::open(tree, &DurableState::default()).unwrap();
    tree.load(PARTITION).unwrap();
    tree
}

fn any_step() -> impl Strategy<Value = Step> {
    prop_oneof![
        4 => (0..8u16, 1..40u64).prop_map(|(key, at)| put(key, at)),
        2 => (0..8u16, 1..40u64).prop_map(|(key, at)| tombstone(key, at)),
        1 => (0..8u16).prop_map(|key| Step::Delete { row: row(key) }),
        1 => (1..50u64).prop_map(expire),
        1 => (1..100u32).prop_map(|bytes_max| Step::DeleteRange { range: DATA, after: None, bytes_max }),
        3 => (1..100u32).prop_map(|bytes_max| Step::Backfill(Backfill { partition: PARTITION, seed: SEED, bytes_max })),
    ]
}

proptest! {
    #[test]
    fn tree_that_omits_hashes_still_indexes_its_tombstones(steps in proptest::collection::vec(any_step(), 0..60)) {
        let mut tree = TestTree { omits_hashes: true, ..TestTree::default() };
        steps.into_iter().for_each(|step| run(&mut tree, [step]));
        backfill_all(&mut tree, SEED);
        prop_assert_eq!(status(&tree.rows), IndexStatus::Complete);
        let StoreOutcome::Scanned { rows, .. } = execute(&mut tree, header_scan(PARTITION)) else { panic!() };
        prop_assert!(!is_index_complete(&rows, SEED), "repair must scan the data");
    }

    #[test]
    fn index_matches_data_for_any_interleaving_of_writes_backfill_restarts_and_losses(
        batches in proptest::collection::vec((proptest::collection::vec(any_step(), 1..4), 0..12u8, 0..30usize), 0..40),
    ) {
        let mut tree = open(MapTree::default());
        for (mut steps, event, lost) in batches {
            if event == 0 {
                let rows = tree.inner.of_kind(RowKind::Data).chain(tree.inner.of_kind(RowKind::Index));
                let rows = rows.skip(lost).take(2).map(|(range, key, _)| (range.row(key.clone()), None)).collect();
                tree.inner.change(TreeBatch { rows, applied: tree.inner.applied(), keys_more: 0 });
                let written_off = WrittenOff { up_to: 0, partitions: vec![PARTITION.into()], is_all: true };
                steps.insert(0, Step::WriteOff(Box::new(written_off)));
            } else if event == 1 {
                tree = open(tree.inner);
            }
            run(&mut tree, steps);
            prop_assert!(!matches!(status(&tree.inner), IndexStatus::Wrong(_)));
        }
        backfill_all(&mut tree, SEED);
        prop_assert_eq!(status(&tree.inner), IndexStatus::Complete);
        run(&mut tree, [Step::DeleteRange { range: DATA, after: None, bytes_max: SCAN_BYTES_MAX }]);
        prop_assert_eq!(tree.inner.count(RowKind::Index), 1, "only the header outlives the data");
    }
}

#[test]
fn key_with_an_outdated_expiry_entry_expires_once() {
    let mut tree = MapTree::default();
    run(&mut tree, [put(0, 1)]);
    tree.change(TreeBatch { rows: vec![(row(0), None)], applied: tree.applied(), keys_more: -1 });
    backfill_all(&mut tree, SEED);
    run(&mut tree, [put(0, 2), expire(12)]);
    assert_eq!(status(&tree), IndexStatus::Complete);
}

#[test]
fn indexed_write_reads_only_its_data_row() {
    let mut tree = TestTree::default();
    run(&mut tree, (0..3_000).map(|key| tombstone(key, 1)));
    backfill_all(&mut tree, SEED);
    let mut tree = open(tree);
    tree.inner.reads.set(0);
    (0..3_000).for_each(|key| run(&mut tree, [put(key, 2)]));
    assert_eq!((tree.inner.reads.get(), status(&tree.inner.rows)), (3_000, IndexStatus::Complete));
}

#[test]
fn tombstones_are_counted_and_listed_oldest_first() {
    for seed in [SEED, None] {
        let mut tree = MapTree::default();
        run(&mut tree, [tombstone(1, 300), tombstone(2, 4), tombstone(5, 2)]);
        backfill_all(&mut tree, seed);
        run(&mut tree, [put(2, 400), put(3, 5), tombstone(5, 300), expire(20)]);
        let StoreOutcome::Scanned { rows, .. } = tree.execute(tombstone_scan(PARTITION, None, 1_000)) else { panic!() };
        let listed = rows.iter().map(|(key, _)| decode_tombstone_entry(key).unwrap());
        let listed: Vec<_> = listed.map(|(at, key)| (at.as_ticks(), key.bytes()[1])).collect();
        assert_eq!(listed, [(5, 3), (300, 1), (300, 5)]);
        assert_eq!(tree.value(&tombstone_count_row(PARTITION)).map(decode_tombstone_count), Some(3));
    }
}

#[test]
fn write_that_cannot_update_the_index_succeeds_and_discards_it() {
    for (unreadable, step) in [(RowKind::Index, put(1, 2)), (RowKind::Data, Step::Delete { row: row(1) })] {
        let mut tree = TestTree::default();
        run(&mut tree, [put(1, 1)]);
        backfill_all(&mut tree, SEED);
        tree.unreadable = Some(unreadable);
        run(&mut tree, [step]);
        assert_eq!(status(&tree.rows), IndexStatus::Incomplete);
        backfill_all(&mut tree.rows, SEED);
        assert_eq!(status(&tree.rows), IndexStatus::Complete);
    }
}

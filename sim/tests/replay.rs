//! Tests that a replay of the WAL gives the result of the first execution, although reads fail in one of the two.

use bytes::Bytes;
use quorate_core::io::storage_op::{Fact, LostRows, Step, StoreError, StoreOp, StoreOutcome, WrittenOff};
use quorate_core::storage::store::{MapTree, OpenError, Piece, Store, Tree, TreeBatch};
use quorate_core::storage::wal::Options;
use quorate_core::types::chain_update::{ChainCheckpoint, STUBS, Update, row_at, update_range};
use quorate_core::types::id::{
    Boot, Epoch, GroupId, Incarnation, Key, LogPosition, NodeId, Owner, PartitionId, RequestId, StoreToken,
};
use quorate_core::types::non_empty::NonEmpty;
use quorate_core::types::row::{Row, RowKind, RowRange, RowValue};
use quorate_core::types::version::{Actor, Content, Expiry, Hlc, Put, Record, Summary, Version};
use quorate_sim::disk::SimDisk;
use std::ops::RangeInclusive;

const DATA: RowRange = RowRange::data(GroupId(1), PartitionId(3));
const TOKEN: StoreToken = StoreToken { owner: Owner::Replica, number: 1 };
const REFUSED: Option<StoreOutcome> = Some(StoreOutcome::Failed { error: StoreError::Io });

/// A tree in which the stored version of one row is unreadable.
#[derive(Clone, Default)]
struct FaultyTree {
    rows: MapTree,
    fault: Option<(Row, StoreError)>,
    known: Vec<LostRows>,
    marked: Vec<RangeInclusive<Row>>,
}

impl Tree for FaultyTree {
    fn get(&self, row: &Row) -> Result<Option<RowValue>, StoreError> {
        match &self.fault {
            Some((faulty, error)) if faulty == row => Err(*error),
            _ => self.rows.get(row),
        }
    }
    fn scan(&self, range: RowRange, after: Option<&Bytes>, bytes_max: u32) -> Result<Piece, StoreError> {
        let piece = self.rows.scan(range, after, bytes_max)?;
        piece.rows.iter().try_for_each(|(key, _)| self.get(&range.row(key.clone())).map(drop))?;
        Ok(piece)
    }
    fn apply(&mut self, batch: TreeBatch) -> Result<(), StoreError> {
        self.fault.take_if(|(faulty, _)| batch.rows.iter().any(|(row, _)| row == faulty));
        self.rows.apply(batch)
    }
    fn cut(&self) -> Result<LogPosition, StoreError> {
        self.rows.cut()
    }
    fn lost(&self) -> Vec<LostRows> {
        self.known.clone()
    }
    fn mark_lost(&mut self, spans: &[RangeInclusive<Row>], _: LogPosition) -> Result<(), StoreError> {
        self.marked.extend_from_slice(spans);
        Ok(())
    }
}

fn options() -> Options {
    Options { segment_bytes: 1 << 20, batch_bytes_max: 512 << 10, record_bytes_max: 64 << 10, ..Options::default() }
}

struct Machine {
    disk: SimDisk,
    store: Store<FaultyTree>,
    flushed: MapTree,
}

impl Machine {
    /// Returns a machine that has applied and flushed these steps.
    fn with(steps: impl IntoIterator<Item = Step>) -> Self {
        let mut disk = SimDisk::new(u64::MAX);
        let (store, _) = Store::open(&mut disk, FaultyTree::default(), options()).unwrap();
        let mut machine = Self { disk, store, flushed: MapTree::default() };
        machine.apply(steps);
        machine.flush();
        machine
    }

    fn submit(&mut self, steps: impl IntoIterator<Item = Step>) -> Option<StoreOutcome> {
        self.store.submit(TOKEN, StoreOp::Apply { steps: NonEmpty::of(steps.into_iter().collect()).unwrap() })
    }

    /// Commits the submitted operations, and returns the error of each that completes.
    fn commit(&mut self) -> Vec<Option<StoreError>> {
        let mut completed = Vec::new();
        while let Some(batch) = self.store.seal() {
            let result = batch.write(&mut self.disk).and_then(|()| batch.sync(&mut self.disk));
            self.store.committed(batch.id(), result, &mut completed).unwrap();
        }
        completed.into_iter().map(error_of).collect()
    }

    fn apply(&mut self, steps: impl IntoIterator<Item = Step>) {
        assert_eq!((self.submit(steps), self.commit()), (None, vec![None]));
    }

    /// Applies an operation that fails because `row` is unreadable just then.
    fn fail(&mut self, steps: impl IntoIterator<Item = Step>, row: Row) {
        self.store.tree_mut().fault = Some((row, StoreError::Corrupt));
        assert_eq!((self.submit(steps), self.commit()), (None, vec![Some(StoreError::Corrupt)]));
        self.store.tree_mut().fault = None;
    }

    fn flush(&mut self) {
        self.flushed = self.rows().clone();
        self.store.flushed(self.store.applied());
    }

    fn rows(&self) -> &MapTree {
        &self.store.tree().rows
    }

    fn flushed_tree(&self, fault: Option<(Row, StoreError)>) -> FaultyTree {
        FaultyTree { rows: self.flushed.clone(), fault, ..FaultyTree::default() }
    }

    fn replay_on(&self, tree: FaultyTree) -> Result<FaultyTree, OpenError> {
        Store::open(&mut self.disk.clone(), tree, options()).map(|(store, _)| store.tree().clone())
    }

    /// Replays while a row is corrupt. Checks the data rows and facts, and returns the keys of those reported as lost.
    fn lost_in_replay(&self, corrupt: Row) -> Vec<Bytes> {
        let replayed = self.replay_on(self.flushed_tree(Some((corrupt, StoreError::Corrupt)))).unwrap();
        let is_lost = |row: &Row| replayed.marked.iter().any(|span| span.contains(row));
        let rows = ["a", "b", "c"].map(row).into_iter().chain([Fact::Boot(Boot(0)).row()]);
        let (lost, kept): (Vec<Row>, Vec<Row>) = rows.partition(is_lost);
        kept.iter().for_each(|row| assert_eq!(replayed.get(row), self.rows().get(row), "{row:?}"));
        lost.into_iter().map(|row| row.key).collect()
    }
}

fn error_of<T>((_, outcome): (T, StoreOutcome)) -> Option<StoreError> {
    if let StoreOutcome::Failed { error } = outcome { Some(error) } else { None }
}

fn row(key: &'static str) -> Row {
    DATA.row(key.into())
}

fn version(at: u64) -> Version {
    Update::version_at(at, Actor { node: NodeId(2), incarnation: Incarnation(7) }, Epoch(at))
}

fn expiry(at: u64) -> Option<Expiry> {
    Some(Expiry { said: version(at).hlc, ends: Some(version(at + 100).hlc) })
}

fn merge(key: &'static str, at: u64) -> Step {
    let record = Record::versioned(version(at), Content::Value("v".into())).with_expiry(expiry(at));
    Step::Merge { row: row(key), record }
}

fn assign_dot(key: &'static str, at: u64) -> Step {
    let (version, content, seen) = (version(at), Content::Value("v".into()), Summary::ABSENT);
    let put = Put { version, content, ends: None, seen, values_max: 9, bytes_max: 999, is_alone: false };
    Step::AssignDot { row: row(key), put: Box::new(put) }
}

fn expire() -> Step {
    Step::Expire { range: DATA, by: Hlc::from_ticks(1_000).unwrap(), bytes_max: 999 }
}

fn delete_after(key: Option<&'static str>, bytes_max: u32) -> Step {
    Step::DeleteRange { range: DATA, after: key.map(Bytes::from), bytes_max }
}

fn update_row(at: u64) -> Row {
    row_at(update_range(DATA.group, DATA.partition), at)
}

fn update(key: &'static str, at: u64) -> Step {
    let request_id = RequestId { incarnation: Incarnation(9), boot: Boot(1), counter: at, slot: 0 };
    let (key, content) = (Key::new(key.into()).unwrap(), Some(Content::Value("v".into())));
    let update = Update {
        version: version(at),
        request_id,
        named: None,
        request_hash: None,
        key,
        content,
        expiry: expiry(at),
        is_met: true,
    };
    Step::Put { row: update_row(at), value: update.encode() }
}

fn settle(after: u64, up_to: u64) -> [Step; 2] {
    let value = ChainCheckpoint { settled: up_to, ..ChainCheckpoint::default() }.encode();
    [Step::Settle { range: update_row(0).range, after, up_to }, Step::Put { row: update_row(0), value }]
}

fn loss_of(row: &Row) -> Vec<LostRows> {
    vec![LostRows { number: 0, first: row.encode(), last: row.encode() }]
}

#[test]
fn transient_error_stalls_every_kind_of_step_until_a_retry_succeeds() {
    let purge = Step::Purge { row: row("b"), expected: Record::versioned(version(1), Content::Tombstone) };
    let [settle, _] = settle(0, 1);
    for step in [merge("b", 2), purge, Step::Delete { row: row("b") }, delete_after(None, 999), expire(), settle] {
        let mut machine = Machine::with([merge("b", 1), update("b", 1)]);
        machine.store.tree_mut().fault = Some((row("b"), StoreError::Io));
        for step in [merge("a", 1), step, merge("c", 1)] {
            assert_eq!(machine.submit([step]), None);
        }
        assert_eq!((machine.commit(), machine.store.is_stalled()), (vec![None], true));

        let mut completed = Vec::new();
        machine.store.retry(&mut completed).unwrap();
        assert!(completed.is_empty() && machine.store.applied() < machine.store.synced());
        machine.store.tree_mut().fault = None;
        machine.store.retry(&mut completed).unwrap();
        assert_eq!(completed.into_iter().map(error_of).collect::<Vec<_>>(), [None, None]);
        assert_eq!(&machine.replay_on(machine.flushed_tree(None)).unwrap().rows, machine.rows());

        let failing = machine.flushed_tree(Some((row("b"), StoreError::Io)));
        assert_eq!(machine.replay_on(failing).err(), Some(OpenError::Tree(StoreError::Io)));
    }
}

#[test]
fn replay_loses_only_the_unreadable_record_of_an_operation() {
    let fact = Step::Fact(Box::new(Fact::Boot(Boot(4))));
    for steps in [vec![merge("a", 2), merge("b", 2), merge("c", 2), fact], vec![expire()]] {
        let mut machine = Machine::with(["a", "b", "c"].map(|key| merge(key, 1)));
        machine.apply(steps);
        assert_eq!(machine.lost_in_replay(row("b")), ["b"]);
    }
    let mut machine = Machine::with([assign_dot("b", 1)]);
    machine.apply([assign_dot("b", 2)]);
    assert_eq!(machine.lost_in_replay(row("b")), ["b"]);
}

#[test]
fn range_deletion_that_replay_cannot_repeat_loses_the_rest_of_its_range() {
    let mut machine = Machine::with(["a", "b", "c"].map(|key| merge(key, 1)));
    machine.apply([delete_after(Some("a"), 999)]);
    assert_eq!(machine.lost_in_replay(row("c")), ["b", "c"]);

    // The chunk ends at another row if an earlier record was not restored.
    let mut machine = Machine::with([merge("b", 1), merge("c", 1)]);
    machine.apply([merge("a", 1)]);
    machine.apply([delete_after(None, 1)]);
    assert_eq!(machine.lost_in_replay(row("a")), ["a", "b", "c"]);
}

#[test]
fn chain_update_replaces_an_unreadable_value_and_its_expiry_entry() {
    let mut machine = Machine::with([update("b", 1)].into_iter().chain(settle(0, 1)));
    machine.apply([update("a", 2), update("b", 3), update("b", 4)]);
    machine.apply(settle(1, 4));
    let replayed = machine.replay_on(machine.flushed_tree(Some((row("b"), StoreError::Corrupt)))).unwrap();
    assert_eq!((&replayed.marked, replayed.rows.keys()), (&vec![], 2));
    for kind in [RowKind::Data, RowKind::Expiry, RowKind::Chain] {
        assert!(replayed.rows.of_kind(kind).eq(machine.rows().of_kind(kind)), "{kind:?}");
    }
}

#[test]
fn unreadable_chain_update_loses_its_partition() {
    let mut machine = Machine::with([update("a", 1), update("b", 2)]);
    machine.apply(settle(0, 2));
    assert_eq!(machine.lost_in_replay(update_row(2)), ["a", "b", "c"]);
}

#[test]
fn log_with_a_failed_settle_and_its_retry_restores_every_update() {
    let first = STUBS + 10;
    let mut machine = Machine::with((1..=first).map(|at| update("a", at)));
    // Release 0.3.0 logged both, and only the second had an effect.
    machine.apply(settle(0, first));
    machine.apply([update("b", first + 1)]);
    machine.apply(settle(0, first + 1));
    let replayed = machine.replay_on(machine.flushed_tree(None)).unwrap();
    assert_eq!((replayed.marked, replayed.rows.keys()), (vec![], 2));
}

#[test]
fn replica_is_not_written_after_a_failed_cleanup_until_a_flush() {
    let mut machine = Machine::with([merge("a", 1), merge("b", 1)]);
    machine.fail([delete_after(None, 999)], row("b"));
    // The partition moves back, and its join would fetch only newer writes.
    let [_, checkpoint] = settle(0, 1);
    assert_eq!([machine.submit([checkpoint.clone()]), machine.submit([merge("c", 2)])], [REFUSED, REFUSED]);
    machine.apply([Step::Fact(Box::new(Fact::Boot(Boot(4))))]);
    machine.apply([Step::Delete { row: RowRange::data(DATA.group, PartitionId(4)).row("a".into()) }]);

    assert!(machine.store.needs_flush());
    machine.flush();
    assert!(!machine.store.needs_flush());
    machine.apply([checkpoint, merge("c", 2)]);
    assert_eq!(machine.replay_on(machine.flushed_tree(None)).unwrap().rows.keys(), 3);
}

#[test]
fn write_that_was_logged_behind_a_failed_one_fails_if_it_depends_on_it() {
    let mut machine = Machine::with([merge("b", 1)]);
    machine.store.tree_mut().fault = Some((row("b"), StoreError::Corrupt));
    assert_eq!([machine.submit([delete_after(None, 999)]), machine.submit([merge("c", 1)])], [None, None]);
    assert_eq!(machine.commit(), [Some(StoreError::Corrupt); 2]);
}

#[test]
fn failed_record_delays_only_the_writes_that_depend_on_it() {
    let mut machine = Machine::with([merge("a", 1), assign_dot("b", 1)]);
    machine.fail([assign_dot("b", 2)], row("b"));
    machine.apply([merge("a", 2), assign_dot("c", 3)]);
    assert!(!machine.store.needs_flush());
    assert_eq!([machine.submit([assign_dot("b", 4)]), machine.submit([delete_after(None, 1)])], [REFUSED, REFUSED]);
    assert!(machine.store.needs_flush());
    machine.flush();
    machine.apply([assign_dot("b", 4)]);
}

#[test]
fn write_off_covers_only_the_failures_that_its_loss_explains() {
    let mut machine = Machine::with([merge("a", 1), merge("b", 1)]);
    machine.apply([delete_after(Some("a"), 999)]);
    let partitions = vec![(DATA.group, DATA.partition)];
    machine.apply([Step::WriteOff(Box::new(WrittenOff { up_to: 0, partitions, is_all: true }))]);
    for (known, spans) in [(row("b"), 0), (row("a"), 1)] {
        let tree = FaultyTree { known: loss_of(&known), ..machine.flushed_tree(Some((row("b"), StoreError::Corrupt))) };
        assert_eq!(machine.replay_on(tree).unwrap().marked.len(), spans);
    }
}

//! Model-based conformance suite for all store implementations.
//!
//! A store conforms if it is indistinguishable from a simple model. Steps have the same effect on rows. Scans see exactly
//! the writes that had completed when they were submitted; a read may also see those that complete before it does. After
//! a crash, all completed writes survive, along with a prefix of the pending ones. Every crate that implements a store
//! includes this file by path, so all run the same tests.

use bytes::Bytes;
use proptest::prelude::*;
use quorate_core::cluster::{Change, Entry};
use quorate_core::io::storage_op::{Fact, Step, StepOutcome, StoreOp, StoreOutcome};
use quorate_core::types::id::{Boot, Epoch, GroupId, Incarnation, NodeId, PartitionId, Term};
use quorate_core::types::non_empty::NonEmpty;
use quorate_core::types::row::{Row, RowKind, RowRange, RowValue};
use quorate_core::types::version::{Actor, Content, Dot, Expiry, Hlc, Put, Record, Siblings, Summary, Version};
use std::collections::{BTreeMap, VecDeque};

/// A store under test.
pub(crate) trait StoreUnderTest {
    /// Submits an operation, and returns its outcome if it completes immediately.
    fn submit(&mut self, number: u64, op: StoreOp) -> Option<StoreOutcome>;
    /// Completes all pending operations and returns their outcomes in order.
    fn complete_pending(&mut self) -> Vec<(u64, StoreOutcome)>;
    /// Crashes and restarts the process. `seed` determines which pending operations survive. A store without
    /// persistence does nothing and returns `false`.
    fn crash(&mut self, seed: u64) -> bool;
    /// Flushes the tree, or starts a flush.
    fn flush(&mut self);
    /// Returns the number of keys that have a value, counting only completed writes.
    fn keys(&self) -> u64;
}

/// The reference model: the expected rows in a plain map.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Model(BTreeMap<(RowRange, Vec<u8>), RowValue>);

impl Model {
    fn execute(&mut self, steps: &NonEmpty<Step>) -> Vec<StepOutcome> {
        steps.iter().map(|step| self.step(step)).collect()
    }

    /// Returns the expiry index. The model derives it from the data rows instead of storing it.
    fn expiry_index(&self) -> Self {
        let data = self.0.iter().filter(|((range, _), _)| range.kind == RowKind::Data);
        let index = data.filter_map(|((range, key), value)| {
            let ends = value.record().expect("the row holds a record").earliest_expiry()?.as_ticks();
            let range = RowRange { kind: RowKind::Expiry, ..*range };
            Some(((range, [&ends.to_be_bytes()[..], key].concat()), RowValue::Bytes(Bytes::new())))
        });
        Self(index.collect())
    }

    fn step(&mut self, step: &Step) -> StepOutcome {
        let row_key = |row: &Row| (row.range, row.key.to_vec());
        match step {
            Step::Purge { .. } | Step::Backfill(_) => unreachable!("the tests of the index cover these steps"),
            Step::Merge { row, record } => {
                let stored =
                    self.0.get(&row_key(row)).map(|value| value.record().expect("the row holds a record").clone());
                let old = stored.as_ref().map_or(Summary::ABSENT, Record::summary);
                let had_value = stored.as_ref().is_some_and(|stored| !stored.is_deleted());
                let winner = stored.filter(|stored| stored.summary().newest() >= record.summary().newest());
                let winner = winner.unwrap_or(record.clone());
                let new = winner.summary();
                let deletes_value = had_value && winner.is_deleted();
                self.0.insert(row_key(row), RowValue::Record(winner));
                if deletes_value { StepOutcome::Deleted { old, new } } else { StepOutcome::Merged { old, new } }
            }
            Step::AssignDot { row, put } => {
                let stored =
                    self.0.get(&row_key(row)).map(|value| value.record().expect("the row holds a record").clone());
                let stored = stored.map(|stored| match stored {
                    Record::Siblings(siblings) => *siblings,
                    Record::Stamped(_) => panic!("a key has only one kind of record"),
                });
                let minted = Siblings::apply_put(stored, put).expect("sequence numbers increase");
                if minted.seen.is_some() {
                    self.0.insert(row_key(row), RowValue::Record(minted.record.clone().into()));
                }
                StepOutcome::Minted(Box::new(minted))
            }
            Step::Put { row, value } => {
                self.0.insert(row_key(row), RowValue::Bytes(value.clone()));
                StepOutcome::Written
            }
            Step::Delete { row } => {
                self.0.remove(&row_key(row));
                StepOutcome::Written
            }
            Step::DeleteRange { range, after, bytes_max } => {
                let (rows, resume) = self.scan(*range, after.as_ref(), *bytes_max);
                rows.iter().for_each(|(key, _)| drop(self.0.remove(&(*range, key.to_vec()))));
                StepOutcome::Cleared { resume }
            }
            Step::Expire { range, by, bytes_max } => {
                let (index, resume) = self.scan(RowRange { kind: RowKind::Expiry, ..*range }, None, *bytes_max);
                let ends =
                    |row_key: &[u8]| Hlc::from_ticks(u64::from_be_bytes(*row_key.first_chunk().unwrap())).unwrap();
                let (expired, after): (Vec<_>, Vec<_>) = index.iter().partition(|(row_key, _)| ends(row_key) <= *by);
                let mut next = after.first().map(|(row_key, _)| ends(row_key)).or(resume.map(|last| ends(&last)));
                for (row_key, _) in &expired {
                    let stored = self.0.get_mut(&(*range, row_key[8..].to_vec())).expect("an indexed row exists");
                    let left = stored.record().expect("the row holds a record").clone().without_expired(*by);
                    next = next.into_iter().chain(left.earliest_expiry()).min();
                    *stored = RowValue::Record(left);
                }
                StepOutcome::Expired { records: expired.len() as u32, next }
            }
            // Generated steps contain no chain updates: see `updates.rs`.
            Step::Settle { .. } => unreachable!("Settle steps are not generated"),
            // The model never loses rows.
            Step::WriteOff(_) | Step::Restore(_) => StepOutcome::Written,
            Step::Fact(fact) => {
                self.0.insert(row_key(&fact.row()), RowValue::Bytes(fact.encode()));
                StepOutcome::Written
            }
        }
    }

    fn keys(&self) -> u64 {
        let has_value = |((range, _), value): &(&(RowRange, Vec<u8>), &RowValue)| {
            range.kind == RowKind::Data && value.record().is_some_and(|record| !record.is_deleted())
        };
        self.0.iter().filter(has_value).count() as u64
    }

    /// Returns the first row that differs from `other`, with both values.
    fn difference(&self, other: &Self) -> Option<(RowRange, Bytes, Option<RowValue>, Option<RowValue>)> {
        let names = self.0.keys().chain(other.0.keys());
        let mut differing = names.filter(|row_key| self.0.get(*row_key) != other.0.get(*row_key));
        let row_key = differing.next()?;
        let (own_value, other_value) = (self.0.get(row_key).cloned(), other.0.get(row_key).cloned());
        Some((row_key.0, Bytes::copy_from_slice(&row_key.1), own_value, other_value))
    }

    fn get(&self, row: &Row) -> Option<RowValue> {
        self.0.get(&(row.range, row.key.to_vec())).cloned()
    }

    fn scan(&self, range: RowRange, after: Option<&Bytes>, bytes_max: u32) -> (Vec<(Bytes, RowValue)>, Option<Bytes>) {
        match range.kind {
            RowKind::Expiry => self.expiry_index().page(range, after, bytes_max),
            _ => self.page(range, after, bytes_max),
        }
    }

    fn page(&self, range: RowRange, after: Option<&Bytes>, bytes_max: u32) -> (Vec<(Bytes, RowValue)>, Option<Bytes>) {
        let (mut rows, mut bytes) = (Vec::new(), 0);
        let wanted = |key: &Vec<u8>| after.is_none_or(|after| key[..] > after[..]);
        for ((_, key), value) in self.0.iter().filter(|((of, key), _)| *of == range && wanted(key)) {
            bytes += key.len() + value.bytes();
            rows.push((Bytes::copy_from_slice(key), value.clone()));
            if bytes >= bytes_max as usize {
                return (rows, Some(Bytes::copy_from_slice(key)));
            }
        }
        (rows, None)
    }
}

/// Runs a store and the model side by side.
pub(crate) struct Harness<S> {
    pub(crate) store: S,
    model: Model,
    last_operation: u64,
    /// Pending writes in submission order. `scans` holds the expected results of pending scans.
    changes: VecDeque<(u64, NonEmpty<Step>)>,
    scans: BTreeMap<u64, ScanResult>,
    /// The row of each pending read, and the values that it has had since the read was submitted.
    reads: BTreeMap<u64, (Row, Vec<Option<RowValue>>)>,
    /// The results of completed scans. `done` holds the results of the last completed write.
    scanned: Vec<ScanResult>,
    done: Vec<StepOutcome>,
    min_position: u64,
    /// The page size for scanning all rows.
    page_bytes: u32,
}

type ScanResult = (Vec<(Bytes, RowValue)>, Option<Bytes>);

impl<S: StoreUnderTest> Harness<S> {
    pub(crate) fn of(store: S) -> Self {
        let (model, changes, scans, reads, scanned, done) = Default::default();
        Self { store, model, last_operation: 0, changes, scans, reads, scanned, done, min_position: 0, page_bytes: 100 }
    }

    pub(crate) fn change(&mut self, mut steps: NonEmpty<Step>) {
        self.last_operation += 1;
        for (at, step) in std::iter::once(&mut steps.first).chain(&mut steps.more).enumerate() {
            if let Step::AssignDot { put, .. } = step {
                // A replica assigns sequence numbers in submission order.
                put.version = version(self.last_operation * 8 + at as u64);
            }
        }
        self.changes.push_back((self.last_operation, steps.clone()));
        if let Some(outcome) = self.store.submit(self.last_operation, StoreOp::Apply { steps }) {
            self.on_completed(self.last_operation, outcome);
        }
    }

    pub(crate) fn step(&mut self, step: Step) {
        self.change(NonEmpty::one(step));
    }

    pub(crate) fn read(&mut self, row: Row) {
        self.last_operation += 1;
        self.reads.insert(self.last_operation, (row.clone(), vec![self.model.get(&row)]));
        if let Some(outcome) = self.store.submit(self.last_operation, StoreOp::Read { row }) {
            self.on_completed(self.last_operation, outcome);
        }
    }

    /// Submits a scan of one page. Its expected result is fixed now, regardless of writes submitted before it
    /// completes.
    pub(crate) fn scan(&mut self, range: RowRange, after: Option<Bytes>, bytes_max: u32) {
        self.last_operation += 1;
        self.scans.insert(self.last_operation, self.model.scan(range, after.as_ref(), bytes_max));
        if let Some(outcome) = self.store.submit(self.last_operation, StoreOp::Scan { range, after, bytes_max }) {
            self.on_completed(self.last_operation, outcome);
        }
    }

    pub(crate) fn complete_pending(&mut self) {
        for (number, outcome) in self.store.complete_pending() {
            self.on_completed(number, outcome);
        }
        assert!(self.changes.is_empty() && self.scans.is_empty() && self.reads.is_empty(), "all operations complete");
    }

    /// Checks the key count, which a store maintains incrementally and not by scanning.
    fn check_key_count(&self) {
        assert_eq!(self.store.keys(), self.model.keys(), "number of keys that have a value");
    }

    fn on_completed(&mut self, number: u64, outcome: StoreOutcome) {
        match outcome {
            StoreOutcome::Applied { done, .. } => {
                let (oldest, steps) = self.changes.pop_front().expect("a write is pending");
                assert_eq!(oldest, number, "writes complete in submission order");
                let expected = self.model.execute(&steps);
                self.done = done.iter().cloned().collect();
                assert_eq!(self.done, expected, "{steps:?}");
                self.reads.values_mut().for_each(|(row, values)| values.push(self.model.get(row)));
            }
            StoreOutcome::Found { value } => {
                let (row, values) = self.reads.remove(&number).expect("a read is pending");
                assert!(values.contains(&value), "a read of {row:?} found {value:?}, but the row had {values:?}");
            }
            StoreOutcome::Scanned { rows, resume, at } => {
                let expected = self.scans.remove(&number).expect("a scan is pending");
                let differing = rows.iter().zip(&expected.0).find(|(returned, expected)| returned != expected);
                assert_eq!(differing, None, "a scan sees the writes that had completed when it was submitted");
                assert_eq!(
                    (rows.len(), &resume),
                    (expected.0.len(), &expected.1),
                    "a scan returns the expected number of rows and resume key"
                );
                assert!(at.0 >= self.min_position, "log positions never decrease");
                self.min_position = at.0;
                self.scanned.push((rows, resume));
            }
            StoreOutcome::Failed { .. } => panic!("operation {number} has unexpected outcome {outcome:?}"),
        }
    }

    /// Crashes the store. Checks that all completed operations survive, along with a prefix of the pending ones, each
    /// atomically.
    pub(crate) fn crash(&mut self, seed: u64) {
        if !self.store.crash(seed) {
            return;
        }
        self.scans.clear();
        self.reads.clear();
        let mut possible = vec![self.model.clone()];
        for (_, steps) in std::mem::take(&mut self.changes) {
            let mut next = possible.last().expect("the list is not empty").clone();
            next.execute(&steps);
            possible.push(next);
        }
        let found = self.read_all_rows();
        let difference = found.difference(&possible[0]);
        let survived = possible.into_iter().find(|model| *model == found);
        // Show only the first difference from the completed state, since a store may hold 100,000 rows.
        self.model = survived.unwrap_or_else(|| {
            panic!("the recovered state matches no prefix of the pending operations; first difference: {difference:?}")
        });
    }

    /// Returns all rows, by scanning every range that these tests write to.
    fn read_all_rows(&mut self) -> Model {
        let (mut found, mut index) = (Model::default(), Model::default());
        for range in ranges() {
            let mut after = None;
            loop {
                self.last_operation += 1;
                let op = StoreOp::Scan { range, after, bytes_max: self.page_bytes };
                let result = self.store.submit(self.last_operation, op);
                let result =
                    result.or_else(|| self.store.complete_pending().into_iter().map(|(_, outcome)| outcome).next());
                let Some(StoreOutcome::Scanned { rows, resume, .. }) = result else {
                    panic!("unexpected scan outcome {result:?}")
                };
                let destination = if range.kind == RowKind::Expiry { &mut index } else { &mut found };
                destination.0.extend(rows.into_iter().map(|(key, value)| ((range, key.to_vec()), value)));
                after = resume;
                if after.is_none() {
                    break;
                }
            }
        }
        assert_eq!(index.difference(&found.expiry_index()), None, "the expiry index matches the data");
        found
    }
}

fn range_of(kind: RowKind, group: u8, partition: u16) -> RowRange {
    RowRange { kind, group: GroupId(group), partition: PartitionId(partition) }
}

fn ranges() -> Vec<RowRange> {
    let mut ranges = vec![RowRange::own(RowKind::Fact), RowRange::own(RowKind::Config)];
    for kind in [RowKind::Data, RowKind::Expiry, RowKind::Hint, RowKind::Progress] {
        ranges.extend([(0, 0), (0, 1), (0, 2), (1, 0)].map(|(group, partition)| range_of(kind, group, partition)));
    }
    ranges
}

fn version(ticks: u64) -> Version {
    let actor = Actor { node: NodeId(1), incarnation: Incarnation(1) };
    Version { hlc: Hlc::from_ticks(ticks).unwrap(), dot: Dot { actor, sequence: ticks } }
}

pub(crate) fn record(ticks: u64, value: Option<Bytes>) -> Record {
    Record::versioned(version(ticks), value.map_or(Content::Tombstone, Content::Value))
}

/// One action of a generated test case.
#[derive(Clone, Debug)]
pub(crate) enum Action {
    Change(Vec<Step>),
    Read(Row),
    Scan {
        range: RowRange,
        bytes_max: u32,
    },
    /// Deletes a whole range page by page. After each page it writes a row before the resume key, which must survive.
    Clear {
        range: RowRange,
        bytes_max: u32,
    },
    CompletePending,
    Flush,
    Crash(u64),
}

fn key() -> impl Strategy<Value = Bytes> {
    let some = proptest::sample::select(vec![&b""[..], b"a", b"a\0", b"a\0\0", b"b", b"bb", b"\xff", b"\xff\xff"]);
    some.prop_map(Bytes::from_static)
}

fn value() -> impl Strategy<Value = Bytes> {
    (any::<u8>(), 0usize..60).prop_map(|(byte, length)| vec![byte; length].into())
}

/// Generates steps on the rows of one partition.
fn step(group: u8, partition: u16) -> impl Strategy<Value = Step> {
    let records = prop_oneof![4 => Just(RowKind::Data), 1 => Just(RowKind::Hint)];
    let any = prop_oneof![4 => Just(RowKind::Data), 1 => Just(RowKind::Progress), 1 => Just(RowKind::Hint)];
    let row = move |kind| range_of(kind, group, partition);
    prop_oneof![
        6 => (records, key(), 1u64..9).prop_map(move |(kind, key, ticks)| {
            // A version identifies one write, so derive the value from the version.
            let value = (ticks % 3 > 0).then(|| Bytes::from(vec![ticks as u8; ticks as usize * 9]));
            let ends = (ticks % 4 == 1).then(|| version(20 + ticks % 3).hlc);
            let expiry = ends.map(|ends| Expiry { said: version(ticks).hlc, ends: Some(ends) });
            Step::Merge { row: row(kind).row(key), record: record(ticks, value).with_expiry(expiry) }
        }),
        2 => (0usize..2, proptest::option::of(value()), 0u64..400, proptest::option::of(18u64..26)).prop_map(move |(key, value, seen, ends)| {
            let content = value.map_or(Content::Tombstone, Content::Value);
            let (seen, ends) = (Summary::of_event(version(seen + 1)), ends.map(|ends| version(ends).hlc));
            let put = Put { version: Version::ABSENT, content, ends, seen, values_max: 2, bytes_max: 200, is_alone: false };
            // Use keys that never receive a record of another kind.
            let key = Bytes::from_static([&b"siblings"[..], b"sibs"][key]);
            Step::AssignDot { row: row(RowKind::Data).row(key), put: Box::new(put) }
        }),
        2 => (key(), value()).prop_map(move |(key, value)| Step::Put { row: row(RowKind::Progress).row(key), value }),
        2 => (any.clone(), key()).prop_map(move |(kind, key)| Step::Delete { row: row(kind).row(key) }),
        1 => (any, proptest::option::of(key()), 1u32..200).prop_map(move |(kind, after, bytes_max)| {
            Step::DeleteRange { range: row(kind), after, bytes_max }
        }),
        2 => (16u64..28, 1u32..60).prop_map(move |(by, bytes_max)| {
            Step::Expire { range: row(RowKind::Data), by: version(by).hlc, bytes_max }
        }),
        1 => (1u64..9).prop_map(|boot| Step::Fact(Box::new(Fact::Boot(Boot(boot))))),
        1 => (1u64..9, 1u64..9).prop_map(|(epoch, term)| {
            let entry = Entry { term: Term(term), known: Epoch(epoch), change: Change::Nothing };
            Step::Fact(Box::new(Fact::Entry { epoch: Epoch(epoch), entry }))
        }),
    ]
}

pub(crate) fn action_sequences() -> impl Strategy<Value = Vec<Action>> {
    let partitions = || proptest::sample::select(vec![(0u8, 0u16), (0, 1), (1, 0)]);
    let steps = partitions().prop_flat_map(|(group, partition)| {
        prop_oneof![
            3 => proptest::collection::vec(step(group, partition), 1),
            1 => proptest::collection::vec(step(group, partition), 2..5),
        ]
    });
    let range = || proptest::sample::select(ranges());
    let action = prop_oneof![
        12 => steps.prop_map(Action::Change),
        2 => (range(), key()).prop_map(|(range, key)| Action::Read(range.row(key))),
        3 => (range(), 1u32..150).prop_map(|(range, bytes_max)| Action::Scan { range, bytes_max }),
        1 => (partitions(), 1u32..150).prop_map(|((group, partition), bytes_max)| {
            Action::Clear { range: range_of(RowKind::Data, group, partition), bytes_max }
        }),
        4 => Just(Action::CompletePending),
        1 => Just(Action::Flush),
        2 => any::<u64>().prop_map(Action::Crash),
    ];
    proptest::collection::vec(action, 1..60)
}

/// Runs a sequence of actions against a store and checks it against the model.
pub(crate) fn check_actions<S: StoreUnderTest>(store: S, actions: Vec<Action>) {
    let mut harness = Harness::of(store);
    for action in actions {
        match action {
            Action::Change(steps) => harness.change(NonEmpty::of(steps).expect("the list is not empty")),
            Action::Read(row) => harness.read(row),
            Action::Scan { range, bytes_max } => harness.scan(range, None, bytes_max),
            Action::Clear { range, bytes_max } => clear(&mut harness, range, bytes_max),
            Action::CompletePending => {
                harness.complete_pending();
                harness.check_key_count();
            }
            Action::Flush => harness.store.flush(),
            Action::Crash(seed) => harness.crash(seed),
        }
    }
    harness.complete_pending();
    harness.crash(0);
    harness.check_key_count();
    let found = harness.read_all_rows();
    assert_eq!(found.difference(&harness.model), None, "the final state matches the model");
}

fn clear<S: StoreUnderTest>(harness: &mut Harness<S>, range: RowRange, bytes_max: u32) {
    harness.complete_pending();
    let mut after = None;
    loop {
        harness.step(Step::DeleteRange { range, after: after.clone(), bytes_max });
        harness.complete_pending();
        let Some(StepOutcome::Cleared { resume }) = harness.done.pop() else {
            panic!("a range deletion returns its resume key")
        };
        after = resume;
        if after.is_none() {
            return;
        }
        harness.step(Step::Merge { row: range.row(Bytes::new()), record: record(9, None) });
        harness.complete_pending();
    }
}

/// Scans a large partition in bounded pages, with concurrent writes and with crashes between pages.
///
/// Every record that existed throughout must be returned exactly once, at a version it had during the scan, and no
/// record may be invented. Each page must be a snapshot of the time it was submitted, although writes are submitted
/// before it completes.
pub(crate) fn scan_with_concurrent_writes<S: StoreUnderTest>(store: S, records: u64) -> S {
    const BYTES_MAX: u32 = 64 << 10;
    let mut harness = Harness { page_bytes: 1 << 20, ..Harness::of(store) };
    let range = range_of(RowKind::Data, 0, 1);
    let row_key = |number: u64| Bytes::from(format!("key{number:012}"));
    let put = |number: u64, ticks: u64| Step::Merge {
        row: range.row(row_key(number)),
        record: record(ticks, Some(ticks.to_be_bytes().repeat(2).into())),
    };
    for neighbour in [range_of(RowKind::Data, 0, 0), range_of(RowKind::Data, 0, 2), range_of(RowKind::Hint, 0, 1)] {
        harness.step(Step::Merge { row: neighbour.row(row_key(5)), record: record(1, None) });
    }
    // Use even numbers, so that keys can be inserted between them.
    for number in 0..records {
        harness.step(put(2 * number, 1));
        if number % 1_000 == 999 {
            harness.complete_pending();
        }
    }
    harness.complete_pending();
    harness.store.flush();
    // For each key, its versions since the scan began, and whether it existed throughout.
    let mut history: BTreeMap<Bytes, (Vec<u64>, bool)> =
        (0..records).map(|number| (row_key(2 * number), (vec![1], true))).collect();
    let (mut random, mut ticks, mut pages) = (7u64, 1, 0);
    let mut returned = Vec::new();
    let mut after = None;
    loop {
        harness.scan(range, after.clone(), BYTES_MAX);
        for index in 0..40 {
            random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            let number = (random >> 20) % (2 * records);
            ticks += 1;
            let entry = history.entry(row_key(number)).or_insert((Vec::new(), false));
            match index % 8 {
                // Every eighth write is a deletion. The key may be written again later.
                0 => {
                    entry.1 = false;
                    harness.step(Step::Delete { row: range.row(row_key(number)) });
                }
                _ => {
                    entry.0.push(ticks);
                    harness.step(put(number, ticks));
                }
            }
        }
        harness.complete_pending();
        let (rows, resume) = harness.scanned.pop().expect("a scan has completed");
        returned.extend(rows);
        pages += 1;
        match pages % 16 {
            2 => harness.store.flush(),
            3 => harness.crash(random),
            _ => {}
        }
        after = resume;
        if after.is_none() {
            break;
        }
    }
    assert!(pages > 20, "only {pages} pages");
    assert!(returned.is_sorted_by(|(a, _), (b, _)| a < b), "keys are in order and not repeated");
    for (key, value) in &returned {
        let version = value.record().expect("the row holds a record").summary().newest().hlc.as_ticks();
        let (versions, _) = history.get(key).unwrap_or_else(|| panic!("{key:?} was returned but never written"));
        assert!(
            versions.contains(&version),
            "{key:?} was returned at version {version}, but had only versions {versions:?}"
        );
    }
    let returned: BTreeMap<_, _> = returned.into_iter().collect();
    let missed = history.iter().find(|(key, (_, throughout))| *throughout && !returned.contains_key(*key));
    assert!(missed.is_none(), "{missed:?} existed throughout but was not returned");
    harness.store
}

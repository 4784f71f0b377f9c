//! Model-based conformance suite for all store implementations.
//!
//! A store conforms if it is indistinguishable from a simple model. Steps have the same effect on rows. Reads and scans
//! see exactly the writes that had completed when they were submitted. After a crash, all completed writes survive,
//! along with a prefix of the pending ones. Every crate that implements a store includes this file by path, so all run
//! the same tests.

use bytes::Bytes;
use proptest::prelude::*;
use quorate_core::cluster::{Change, Entry};
use quorate_core::io::storage_op::{Done, Fact, Step, StoreOp, StoreOutcome};
use quorate_core::types::id::{Boot, Epoch, GroupId, Incarnation, NodeId, PartitionId, Term};
use quorate_core::types::non_empty::Several;
use quorate_core::types::row::{Row, RowKind, RowRange, RowValue};
use quorate_core::types::version::{Actor, Content, Dot, Expiry, Hlc, Put, Record, Siblings, Summary, Version};
use std::collections::{BTreeMap, VecDeque};

/// A store under test.
pub(crate) trait Subject {
    /// Submits an operation, and returns its outcome if it completes immediately.
    fn submit(&mut self, number: u64, op: StoreOp) -> Option<StoreOutcome>;
    /// Completes all pending operations and returns their outcomes in order.
    fn settle(&mut self) -> Vec<(u64, StoreOutcome)>;
    /// Crashes and restarts the process. `seed` determines which pending operations survive. A store without
    /// persistence does nothing and returns `false`.
    fn crash(&mut self, chance: u64) -> bool;
    /// Flushes the tree, or starts a flush.
    fn flush(&mut self);
    /// Returns the number of keys that have a value, counting only completed writes.
    fn keys(&self) -> u64;
}

/// The reference model: the expected rows in a plain map.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Model(BTreeMap<(RowRange, Vec<u8>), RowValue>);

impl Model {
    fn carry_out(&mut self, steps: &Several<Step>) -> Vec<Done> {
        steps.iter().map(|step| self.step(step)).collect()
    }

    /// Returns the expiry index. The model derives it from the data rows instead of storing it.
    fn listed(&self) -> Self {
        let data = self.0.iter().filter(|((range, _), _)| range.kind == RowKind::Data);
        let listed = data.filter_map(|((range, key), value)| {
            let ends = value.record().expect("the row holds a record").ends()?.as_ticks();
            let range = RowRange { kind: RowKind::Expiry, ..*range };
            Some(((range, [&ends.to_be_bytes()[..], key].concat()), RowValue::Bytes(Bytes::new())))
        });
        Self(listed.collect())
    }

    fn step(&mut self, step: &Step) -> Done {
        let name = |row: &Row| (row.range, row.key.to_vec());
        match step {
            Step::Merge { row, record } => {
                let held = self.0.get(&name(row)).map(|value| value.record().expect("the row holds a record").clone());
                let old = held.as_ref().map_or(Summary::ABSENT, Record::summary);
                let kept = held.filter(|held| held.summary().newest() >= record.summary().newest());
                let kept = kept.unwrap_or(record.clone());
                let new = kept.summary();
                self.0.insert(name(row), RowValue::Record(kept));
                Done::Merged { old, new }
            }
            Step::Mint { row, put } => {
                let held = self.0.get(&name(row)).map(|value| value.record().expect("the row holds a record").clone());
                let held = held.map(|held| match held {
                    Record::Siblings(siblings) => *siblings,
                    Record::Stamped(_) => panic!("a key has only one kind of record"),
                });
                let minted = Siblings::mint(held, put).expect("sequence numbers increase");
                if minted.seen.is_some() {
                    self.0.insert(name(row), RowValue::Record(minted.record.clone().into()));
                }
                Done::Minted(Box::new(minted))
            }
            Step::Put { row, value } => {
                self.0.insert(name(row), RowValue::Bytes(value.clone()));
                Done::Written
            }
            Step::Delete { row } => {
                self.0.remove(&name(row));
                Done::Written
            }
            Step::DeleteRange { range, after, bytes_max } => {
                let (rows, resume) = self.scan(*range, after.as_ref(), *bytes_max);
                rows.iter().for_each(|(key, _)| drop(self.0.remove(&(*range, key.to_vec()))));
                Done::Cleared { resume }
            }
            Step::Expire { range, by, bytes_max } => {
                let (listed, resume) = self.scan(RowRange { kind: RowKind::Expiry, ..*range }, None, *bytes_max);
                let ends = |name: &[u8]| Hlc::from_ticks(u64::from_be_bytes(*name.first_chunk().unwrap())).unwrap();
                let (ended, after): (Vec<_>, Vec<_>) = listed.iter().partition(|(name, _)| ends(name) <= *by);
                let mut next = after.first().map(|(name, _)| ends(name)).or(resume.map(|_| *by));
                for (name, _) in &ended {
                    let held = self.0.get_mut(&(*range, name[8..].to_vec())).expect("an indexed row exists");
                    let left = held.record().expect("the row holds a record").clone().without_ended(*by);
                    next = next.into_iter().chain(left.ends()).min();
                    *held = RowValue::Record(left);
                }
                Done::Expired { records: ended.len() as u32, next }
            }
            // Generated steps contain no chain updates: see `updates.rs`.
            Step::Settle { .. } => unreachable!("Settle steps are not generated"),
            // The model never loses rows.
            Step::WriteOff(_) => Done::Written,
            Step::Fact(fact) => {
                self.0.insert(name(&fact.row()), RowValue::Bytes(fact.encode()));
                Done::Written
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
        let mut differing = names.filter(|name| self.0.get(*name) != other.0.get(*name));
        let name = differing.next()?;
        let (here, there) = (self.0.get(name).cloned(), other.0.get(name).cloned());
        Some((name.0, Bytes::copy_from_slice(&name.1), here, there))
    }

    fn get(&self, row: &Row) -> Option<RowValue> {
        self.0.get(&(row.range, row.key.to_vec())).cloned()
    }

    fn scan(&self, range: RowRange, after: Option<&Bytes>, bytes_max: u32) -> (Vec<(Bytes, RowValue)>, Option<Bytes>) {
        match range.kind {
            RowKind::Expiry => self.listed().piece(range, after, bytes_max),
            _ => self.piece(range, after, bytes_max),
        }
    }

    fn piece(&self, range: RowRange, after: Option<&Bytes>, bytes_max: u32) -> (Vec<(Bytes, RowValue)>, Option<Bytes>) {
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
pub(crate) struct Trial<S> {
    pub(crate) subject: S,
    model: Model,
    asked: u64,
    /// Pending writes in submission order. `scans` holds the expected results of pending scans.
    changes: VecDeque<(u64, Several<Step>)>,
    scans: BTreeMap<u64, Expected>,
    /// The results of completed scans. `done` holds the results of the last completed write.
    scanned: Vec<Expected>,
    done: Vec<Done>,
    at_least: u64,
    /// The page size for scanning all rows.
    piece_bytes: u32,
}

type Expected = (Vec<(Bytes, RowValue)>, Option<Bytes>);

impl<S: Subject> Trial<S> {
    pub(crate) fn of(subject: S) -> Self {
        let (model, changes, scans, scanned, done) = Default::default();
        Self { subject, model, asked: 0, changes, scans, scanned, done, at_least: 0, piece_bytes: 100 }
    }

    pub(crate) fn change(&mut self, mut steps: Several<Step>) {
        self.asked += 1;
        for (at, step) in std::iter::once(&mut steps.first).chain(&mut steps.more).enumerate() {
            if let Step::Mint { put, .. } = step {
                // A replica assigns sequence numbers in submission order.
                put.version = version(self.asked * 8 + at as u64);
            }
        }
        self.changes.push_back((self.asked, steps.clone()));
        if let Some(outcome) = self.subject.submit(self.asked, StoreOp::Apply { steps }) {
            self.ended(self.asked, outcome);
        }
    }

    pub(crate) fn step(&mut self, step: Step) {
        self.change(Several::one(step));
    }

    pub(crate) fn read(&mut self, row: Row) {
        self.asked += 1;
        let value = self.model.get(&row);
        let found = self.subject.submit(self.asked, StoreOp::Read { row: row.clone() });
        assert_eq!(
            found,
            Some(StoreOutcome::Found { value }),
            "a read of {row:?} must reflect exactly the completed writes"
        );
    }

    /// Submits a scan of one page. Its expected result is fixed now, regardless of writes submitted before it
    /// completes.
    pub(crate) fn scan(&mut self, range: RowRange, after: Option<Bytes>, bytes_max: u32) {
        self.asked += 1;
        self.scans.insert(self.asked, self.model.scan(range, after.as_ref(), bytes_max));
        if let Some(outcome) = self.subject.submit(self.asked, StoreOp::Scan { range, after, bytes_max }) {
            self.ended(self.asked, outcome);
        }
    }

    pub(crate) fn settle(&mut self) {
        for (number, outcome) in self.subject.settle() {
            self.ended(number, outcome);
        }
        assert!(self.changes.is_empty() && self.scans.is_empty(), "all operations complete");
    }

    /// Checks the key count, which a store maintains incrementally and not by scanning.
    fn count(&self) {
        assert_eq!(self.subject.keys(), self.model.keys(), "number of keys that have a value");
    }

    fn ended(&mut self, number: u64, outcome: StoreOutcome) {
        match outcome {
            StoreOutcome::Applied { done, .. } => {
                let (asked, steps) = self.changes.pop_front().expect("a write is pending");
                assert_eq!(asked, number, "writes complete in submission order");
                let expected = self.model.carry_out(&steps);
                self.done = done.iter().cloned().collect();
                assert_eq!(self.done, expected, "{steps:?}");
            }
            StoreOutcome::Scanned { rows, resume, at } => {
                let expected = self.scans.remove(&number).expect("a scan is pending");
                let differing = rows.iter().zip(&expected.0).find(|(met, expected)| met != expected);
                assert_eq!(differing, None, "a scan sees the writes that had completed when it was submitted");
                assert_eq!(
                    (rows.len(), &resume),
                    (expected.0.len(), &expected.1),
                    "a scan returns the expected number of rows and resume key"
                );
                assert!(at.0 >= self.at_least, "log positions never decrease");
                self.at_least = at.0;
                self.scanned.push((rows, resume));
            }
            StoreOutcome::Found { .. } | StoreOutcome::Failed { .. } => {
                panic!("operation {number} has unexpected outcome {outcome:?}")
            }
        }
    }

    /// Crashes the store. Checks that all completed operations survive, along with a prefix of the pending ones, each
    /// atomically.
    pub(crate) fn crash(&mut self, chance: u64) {
        if !self.subject.crash(chance) {
            return;
        }
        self.scans.clear();
        let mut possible = vec![self.model.clone()];
        for (_, steps) in std::mem::take(&mut self.changes) {
            let mut next = possible.last().expect("the list is not empty").clone();
            next.carry_out(&steps);
            possible.push(next);
        }
        let found = self.all();
        let difference = found.difference(&possible[0]);
        let survived = possible.into_iter().find(|model| *model == found);
        // Show only the first difference from the completed state, since a store may hold 100,000 rows.
        self.model = survived.unwrap_or_else(|| {
            panic!("the recovered state matches no prefix of the pending operations; first difference: {difference:?}")
        });
    }

    /// Returns all rows, by scanning every range that these tests write to.
    fn all(&mut self) -> Model {
        let (mut found, mut listed) = (Model::default(), Model::default());
        for range in ranges() {
            let mut after = None;
            loop {
                self.asked += 1;
                let op = StoreOp::Scan { range, after, bytes_max: self.piece_bytes };
                let ended = self.subject.submit(self.asked, op);
                let ended = ended.or_else(|| self.subject.settle().into_iter().map(|(_, outcome)| outcome).next());
                let Some(StoreOutcome::Scanned { rows, resume, .. }) = ended else {
                    panic!("unexpected scan outcome {ended:?}")
                };
                let met = if range.kind == RowKind::Expiry { &mut listed } else { &mut found };
                met.0.extend(rows.into_iter().map(|(key, value)| ((range, key.to_vec()), value)));
                after = resume;
                if after.is_none() {
                    break;
                }
            }
        }
        assert_eq!(listed.difference(&found.listed()), None, "the expiry index matches the data");
        found
    }
}

fn place(kind: RowKind, group: u8, partition: u16) -> RowRange {
    RowRange { kind, group: GroupId(group), partition: PartitionId(partition) }
}

fn ranges() -> Vec<RowRange> {
    let mut ranges = vec![RowRange::own(RowKind::Fact), RowRange::own(RowKind::Config)];
    for kind in [RowKind::Data, RowKind::Expiry, RowKind::Hint, RowKind::Session] {
        ranges.extend([(0, 0), (0, 1), (0, 2), (1, 0)].map(|(group, partition)| place(kind, group, partition)));
    }
    ranges
}

fn version(ticks: u64) -> Version {
    let actor = Actor { node: NodeId(1), incarnation: Incarnation(1) };
    Version { hlc: Hlc::from_ticks(ticks).unwrap(), dot: Dot { actor, sequence: ticks } }
}

pub(crate) fn record(ticks: u64, value: Option<Bytes>) -> Record {
    Record::stamped(version(ticks), value.map_or(Content::Tombstone, Content::Value))
}

/// One action of a generated test case.
#[derive(Clone, Debug)]
pub(crate) enum Turn {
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
    Settle,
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
    let any = prop_oneof![4 => Just(RowKind::Data), 1 => Just(RowKind::Session), 1 => Just(RowKind::Hint)];
    let row = move |kind| place(kind, group, partition);
    prop_oneof![
        6 => (records, key(), 1u64..9).prop_map(move |(kind, key, ticks)| {
            // A version identifies one write, so derive the value from the version.
            let value = (ticks % 3 > 0).then(|| Bytes::from(vec![ticks as u8; ticks as usize * 9]));
            let ends = (ticks % 4 == 1).then(|| version(20 + ticks % 3).hlc);
            let expiry = ends.map(|ends| Expiry { said: version(ticks).hlc, ends: Some(ends) });
            Step::Merge { row: row(kind).row(key), record: record(ticks, value).ending(expiry) }
        }),
        2 => (0usize..2, proptest::option::of(value()), 0u64..400, proptest::option::of(18u64..26)).prop_map(move |(key, value, seen, ends)| {
            let content = value.map_or(Content::Tombstone, Content::Value);
            let (seen, ends) = (Summary::of_event(version(seen + 1)), ends.map(|ends| version(ends).hlc));
            let put = Put { version: Version::ABSENT, content, ends, seen, values_max: 2, bytes_max: 200, is_alone: false };
            // Use keys that never receive a record of another kind.
            let key = Bytes::from_static([&b"siblings"[..], b"sibs"][key]);
            Step::Mint { row: row(RowKind::Data).row(key), put: Box::new(put) }
        }),
        2 => (key(), value()).prop_map(move |(key, value)| Step::Put { row: row(RowKind::Session).row(key), value }),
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

pub(crate) fn story() -> impl Strategy<Value = Vec<Turn>> {
    let places = || proptest::sample::select(vec![(0u8, 0u16), (0, 1), (1, 0)]);
    let steps = places().prop_flat_map(|(group, partition)| {
        prop_oneof![
            3 => proptest::collection::vec(step(group, partition), 1),
            1 => proptest::collection::vec(step(group, partition), 2..5),
        ]
    });
    let range = || proptest::sample::select(ranges());
    let turn = prop_oneof![
        12 => steps.prop_map(Turn::Change),
        2 => (range(), key()).prop_map(|(range, key)| Turn::Read(range.row(key))),
        3 => (range(), 1u32..150).prop_map(|(range, bytes_max)| Turn::Scan { range, bytes_max }),
        1 => (places(), 1u32..150).prop_map(|((group, partition), bytes_max)| {
            Turn::Clear { range: place(RowKind::Data, group, partition), bytes_max }
        }),
        4 => Just(Turn::Settle),
        1 => Just(Turn::Flush),
        2 => any::<u64>().prop_map(Turn::Crash),
    ];
    proptest::collection::vec(turn, 1..60)
}

/// Runs a sequence of actions against a store and checks it against the model.
pub(crate) fn tell<S: Subject>(subject: S, turns: Vec<Turn>) {
    let mut trial = Trial::of(subject);
    for turn in turns {
        match turn {
            Turn::Change(steps) => trial.change(Several::of(steps).expect("the list is not empty")),
            Turn::Read(row) => trial.read(row),
            Turn::Scan { range, bytes_max } => trial.scan(range, None, bytes_max),
            Turn::Clear { range, bytes_max } => clear(&mut trial, range, bytes_max),
            Turn::Settle => {
                trial.settle();
                trial.count();
            }
            Turn::Flush => trial.subject.flush(),
            Turn::Crash(chance) => trial.crash(chance),
        }
    }
    trial.settle();
    trial.crash(0);
    trial.count();
    let found = trial.all();
    assert_eq!(found.difference(&trial.model), None, "the final state matches the model");
}

fn clear<S: Subject>(trial: &mut Trial<S>, range: RowRange, bytes_max: u32) {
    trial.settle();
    let mut after = None;
    loop {
        trial.step(Step::DeleteRange { range, after: after.clone(), bytes_max });
        trial.settle();
        let Some(Done::Cleared { resume }) = trial.done.pop() else {
            panic!("a range deletion returns its resume key")
        };
        after = resume;
        if after.is_none() {
            return;
        }
        trial.step(Step::Merge { row: range.row(Bytes::new()), record: record(9, None) });
        trial.settle();
    }
}

/// Scans a large partition in bounded pages, with concurrent writes and with crashes between pages.
///
/// Every record that existed throughout must be returned exactly once, at a version it had during the scan, and no
/// record may be invented. Each page must be a snapshot of the time it was submitted, although writes are submitted
/// before it completes.
pub(crate) fn scan_while_writes_go_on<S: Subject>(subject: S, records: u64) -> S {
    const BYTES_MAX: u32 = 64 << 10;
    let mut trial = Trial { piece_bytes: 1 << 20, ..Trial::of(subject) };
    let range = place(RowKind::Data, 0, 1);
    let name = |number: u64| Bytes::from(format!("key{number:012}"));
    let put = |number: u64, ticks: u64| Step::Merge {
        row: range.row(name(number)),
        record: record(ticks, Some(ticks.to_be_bytes().repeat(2).into())),
    };
    for neighbour in [place(RowKind::Data, 0, 0), place(RowKind::Data, 0, 2), place(RowKind::Hint, 0, 1)] {
        trial.step(Step::Merge { row: neighbour.row(name(5)), record: record(1, None) });
    }
    // Use even numbers, so that keys can be inserted between them.
    for number in 0..records {
        trial.step(put(2 * number, 1));
        if number % 1_000 == 999 {
            trial.settle();
        }
    }
    trial.settle();
    trial.subject.flush();
    // For each key, its versions since the scan began, and whether it existed throughout.
    let mut had: BTreeMap<Bytes, (Vec<u64>, bool)> =
        (0..records).map(|number| (name(2 * number), (vec![1], true))).collect();
    let (mut random, mut ticks, mut pieces) = (7u64, 1, 0);
    let mut met = Vec::new();
    let mut after = None;
    loop {
        trial.scan(range, after.clone(), BYTES_MAX);
        for turn in 0..40 {
            random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            let number = (random >> 20) % (2 * records);
            ticks += 1;
            let entry = had.entry(name(number)).or_insert((Vec::new(), false));
            match turn % 8 {
                // Every eighth write is a deletion. The key may be written again later.
                0 => {
                    entry.1 = false;
                    trial.step(Step::Delete { row: range.row(name(number)) });
                }
                _ => {
                    entry.0.push(ticks);
                    trial.step(put(number, ticks));
                }
            }
        }
        trial.settle();
        let (rows, resume) = trial.scanned.pop().expect("a scan has completed");
        met.extend(rows);
        pieces += 1;
        match pieces % 16 {
            2 => trial.subject.flush(),
            3 => trial.crash(random),
            _ => {}
        }
        after = resume;
        if after.is_none() {
            break;
        }
    }
    assert!(pieces > 20, "only {pieces} pages");
    assert!(met.is_sorted_by(|(a, _), (b, _)| a < b), "keys are in order and not repeated");
    for (key, value) in &met {
        let version = value.record().expect("the row holds a record").summary().newest().hlc.as_ticks();
        let (versions, _) = had.get(key).unwrap_or_else(|| panic!("{key:?} was returned but never written"));
        assert!(
            versions.contains(&version),
            "{key:?} was returned at version {version}, but had only versions {versions:?}"
        );
    }
    let met: BTreeMap<_, _> = met.into_iter().collect();
    let missed = had.iter().find(|(key, (_, throughout))| *throughout && !met.contains_key(*key));
    assert!(missed.is_none(), "{missed:?} existed throughout but was not returned");
    trial.subject
}

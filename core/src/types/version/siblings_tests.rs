//! Model-based tests that compare sibling records with explicit causal histories: transitively closed sets of events,
//! without compression.

use super::*;
use crate::types::version::{CausalContext, NotAContext, Record};
use alloc::collections::{BTreeMap, BTreeSet};
use proptest::prelude::*;

/// The exact set of events that a replica, client or message has seen.
type History = BTreeSet<Version>;

const REPLICAS: usize = 3;
const VALUES_MAX: u16 = 64;
const BYTES_MAX: u32 = 2 << 20;

/// One step of a run on a key with three replicas and two clients. Each client remembers the context of its last read
/// or write.
#[derive(Clone, Copy, Debug)]
enum Event {
    /// A client reads from one or two replicas.
    Read { client: usize, replica: usize, other: usize },
    /// A client writes a value or a tombstone through a replica, with or without its context.
    Write { client: usize, replica: usize, with_context: bool, deletes: bool },
    /// A replica sends its current record, or an older one, to another replica.
    Send { from: usize, to: usize, age: usize },
    /// A replica coordinates a write of another key.
    WriteOtherKey { replica: usize },
}

fn event() -> impl Strategy<Value = Event> {
    let (replica, client) = (|| 0..REPLICAS, || 0..2usize);
    prop_oneof![
        (client(), replica(), replica()).prop_map(|(client, replica, other)| Event::Read { client, replica, other }),
        (client(), replica(), any::<bool>(), prop::bool::weighted(0.2)).prop_map(
            |(client, replica, with_context, deletes)| Event::Write { client, replica, with_context, deletes }
        ),
        (replica(), replica(), 0..4usize).prop_map(|(from, to, age)| Event::Send { from, to, age }),
        replica().prop_map(|replica| Event::WriteOtherKey { replica }),
    ]
}

/// The same run tracked twice: with records, and with full causal histories.
#[derive(Default)]
struct Model {
    clock: u64,
    sequences: [u64; REPLICAS],
    records: [Option<Siblings>; REPLICAS],
    histories: [History; REPLICAS],
    /// Each replica's record and history after every change.
    past: [Vec<(Siblings, History)>; REPLICAS],
    clients: [(Summary, History); 2],
    /// The transitive causal past of each write, excluding the write itself.
    causal_past: BTreeMap<Version, History>,
    deletions: BTreeSet<Version>,
}

impl Model {
    fn actor(replica: usize) -> Actor {
        Actor { node: NodeId(replica as u32 + 1), incarnation: Incarnation(5) }
    }

    /// Returns the events of `history` that wrote a value and are not in the causal past of another of its events.
    fn live_versions(&self, history: &History) -> BTreeSet<Version> {
        let replaced = |version: &Version| history.iter().any(|other| self.causal_past[other].contains(version));
        history.iter().filter(|version| !replaced(version) && !self.deletions.contains(version)).copied().collect()
    }

    fn step(&mut self, event: Event) {
        match event {
            Event::Read { client, replica, other } => {
                let both = [replica, other].into_iter().filter_map(|replica| self.records[replica].clone());
                let Some(read) = both.reduce(Siblings::join) else { return };
                let history = self.histories[replica].union(&self.histories[other]).copied().collect();
                self.clients[client] = (read.summary(), history);
            }
            Event::Write { client, replica, with_context, deletes } => {
                self.clock += 1;
                self.sequences[replica] += 1;
                let dot = Dot { actor: Self::actor(replica), sequence: self.sequences[replica] };
                let version = Version { hlc: Hlc::from_ticks(self.clock).unwrap(), dot };
                let content = match deletes {
                    true => Content::Tombstone,
                    false => Content::Value(alloc::format!("{version}").into_bytes().into()),
                };
                let (seen, mut history) = if with_context { self.clients[client].clone() } else { Default::default() };
                let ends = self.clock.is_multiple_of(3).then(|| Hlc::from_ticks(1_000 + self.clock).unwrap());
                let put = Put { ends, ..new_put(version, content, seen) };
                let PutResult { record, seen, .. } =
                    Siblings::apply_put(self.records[replica].take(), &put).expect("sequence numbers increase");
                self.causal_past.insert(version, history.clone());
                if deletes {
                    self.deletions.insert(version);
                }
                history.insert(version);
                self.histories[replica].extend(&history);
                // Events that other writes have superseded count as seen by this client too.
                let concurrent = self.live_versions(&self.histories[replica]);
                let known = |other: &Version| *other == version || !concurrent.contains(other);
                let history = self.histories[replica].iter().copied().filter(known).collect();
                self.clients[client] = (seen.expect("the put is within the sibling limit"), history);
                self.store_record(replica, record);
            }
            Event::Send { from, to, age } => {
                let Some(at) = self.past[from].len().checked_sub(age + 1) else { return };
                let (record, history) = self.past[from][at].clone();
                self.histories[to].extend(&history);
                let joined = match self.records[to].take() {
                    Some(stored) => stored.join(record),
                    None => record,
                };
                self.store_record(to, joined);
            }
            Event::WriteOtherKey { replica } => self.sequences[replica] += 1,
        }
    }

    fn store_record(&mut self, replica: usize, record: Siblings) {
        self.past[replica].push((record.clone(), self.histories[replica].clone()));
        self.records[replica] = Some(record);
    }

    fn check(&self) {
        for (record, history) in self.records.iter().zip(&self.histories) {
            let Some(record) = record else { continue };
            let stored: BTreeSet<Version> = record.values.iter().map(|value| value.version).collect();
            assert_eq!(
                stored,
                self.live_versions(history),
                "the record holds exactly the values not superseded in its history"
            );
            for version in self.causal_past.keys() {
                assert_eq!(record.seen.contains(version.dot), history.contains(version), "{version}");
            }
            let decoded = Record::decode(Record::from(record.clone()).encode());
            assert_eq!(decoded, Some(record.clone().into()));
        }
        for (seen, history) in &self.clients {
            for version in self.causal_past.keys() {
                let has = seen.events().is_some_and(|events| events.contains(version.dot));
                assert_eq!(has, history.contains(version), "client context and history disagree on {version}");
            }
        }
    }
}

proptest! {
    #[test]
    fn records_match_explicit_causal_histories(events in proptest::collection::vec(event(), 0..40)) {
        let mut world = Model::default();
        for event in events {
            world.step(event);
            world.check();
        }
        // Joining in any order, including stale copies, converges to the same record.
        let all: Vec<Siblings> = world.past.iter().flatten().map(|(record, _)| record.clone()).collect();
        let forward = all.iter().cloned().reduce(Siblings::join);
        let backward = all.iter().rev().cloned().reduce(Siblings::join);
        prop_assert_eq!(&forward, &backward);
        if let Some(joined) = forward {
            prop_assert_eq!(&joined.clone().join(joined.clone()), &joined);
            for record in all {
                prop_assert!(joined.summary().covers(&record.summary()));
                let mut both = record.summary();
                both.join(&joined.summary());
                prop_assert_eq!(both, joined.summary());
            }
        }
    }
}

fn put(replica: u32, ticks: u64, stored: Option<Siblings>, bytes: usize, seen: &Summary) -> PutResult {
    let dot = Dot { actor: Model::actor(replica as usize), sequence: ticks };
    let version = Version { hlc: Hlc::from_ticks(ticks).unwrap(), dot };
    let content = Content::Value(alloc::vec![7; bytes].into());
    Siblings::apply_put(stored, &new_put(version, content, seen.clone())).expect("sequence numbers increase")
}

fn new_put(version: Version, content: Content, seen: Summary) -> Put {
    Put { version, content, ends: None, seen, values_max: VALUES_MAX, bytes_max: BYTES_MAX, is_alone: false }
}

#[test]
fn sibling_count_and_size_are_limited() {
    for (bytes, expected_values) in [(1, usize::from(VALUES_MAX)), (600 << 10, 3), (1 << 20, 1)] {
        let mut stored = None;
        let mut ticks = 0;
        loop {
            ticks += 1;
            let PutResult { record, seen, .. } = put(0, ticks, stored.clone(), bytes, &Summary::ABSENT);
            if seen.is_none() {
                assert_eq!(Some(&record), stored.as_ref(), "a rejected put changes nothing");
                break;
            }
            stored = Some(record);
        }
        let full = stored.expect("the first value is always accepted");
        assert_eq!(full.values.len(), expected_values, "{bytes} bytes each");
        let merged = put(0, ticks + 1, Some(full.clone()), bytes, &full.summary());
        assert_eq!(merged.record.values.len(), 1);
        let (version, content) = (merged.record.newest, Content::Tombstone);
        let deleted = Siblings::apply_put(Some(full), &new_put(version, content, Summary::ABSENT))
            .expect("sequence numbers increase");
        assert!(deleted.seen.is_some(), "a deletion is always accepted");
    }
}

#[test]
fn context_cannot_cover_future_events() {
    let forged = put(0, 900, None, 1, &Summary::ABSENT).record.summary();
    let PutResult { record, .. } = put(0, 5, None, 1, &forged);
    let PutResult { record, .. } = put(0, 6, Some(record), 1, &Summary::ABSENT);
    assert_eq!(record.values.len(), 2, "a forged context must not supersede a future write");
}

#[test]
fn forged_context_cannot_grow_record_without_bound() {
    let every_other = |from: u64, count: u64| {
        let events = (0..count).map(|at| Dot { actor: Model::actor(1), sequence: from + 2 * at });
        let events = events.map(EventSet::single).reduce(|mut all, one| {
            all.join(&one);
            all
        });
        Summary::of_events(Version::ABSENT, events.expect("the event list is not empty"))
    };
    let stored = put(0, 1, None, 1, &Summary::ABSENT).record;
    assert!(put(0, 2, Some(stored.clone()), 1, &every_other(1, 1_000)).seen.is_none());
    let mut stored = put(0, 2, Some(stored), 1, &every_other(1, 200)).record;
    for ticks in 3..20 {
        stored = put(0, ticks, Some(stored), 1, &every_other(1 + 1_000 * ticks, 200)).record;
    }
    assert!(stored.seen.run_count() <= RUNS_MAX + usize::from(VALUES_MAX) + 1, "{} runs", stored.seen.run_count());
    let merged = put(0, 20, Some(stored.clone()), 1, &stored.summary());
    assert!(
        merged.seen.is_some() && merged.record.values.len() == 1,
        "a client with a genuine context can still write"
    );
    let context = CausalContext::of(every_other(1, 2_000));
    assert_eq!(CausalContext::from_bytes(&context.to_bytes()), Err(NotAContext));
}

#[test]
fn reused_sequence_number_is_rejected() {
    let PutResult { record, .. } = put(0, 5, None, 1, &Summary::ABSENT);
    for sequence in [4, 5] {
        let dot = Dot { actor: Model::actor(0), sequence };
        let version = Version { hlc: Hlc::from_ticks(99).unwrap(), dot };
        let duplicate = new_put(version, Content::Tombstone, Summary::ABSENT);
        assert_eq!(Siblings::apply_put(Some(record.clone()), &duplicate), None);
    }
}

#[test]
fn malformed_encoding_is_rejected() {
    let record = put(0, 5, Some(put(1, 3, None, 2, &Summary::ABSENT).record), 3, &Summary::ABSENT).record;
    let bytes = Record::from(record).encode();
    for length in 0..bytes.len() {
        assert_eq!(Record::decode(bytes.slice(..length)), None, "{length} bytes");
    }
    assert_eq!(Record::decode([&bytes[..], &[0]].concat().into()), None, "trailing byte");
}

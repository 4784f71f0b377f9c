//! Model-based tests that compare sibling records with explicit causal histories: transitively closed sets of events,
//! without compression.

use super::*;
use crate::types::version::{CausalContext, NotAContext, Record};
use alloc::collections::{BTreeMap, BTreeSet};
use proptest::prelude::*;

/// The exact set of events that a replica, client or message has seen.
type History = BTreeSet<Version>;

const HOMES: usize = 3;
const VALUES_MAX: u16 = 64;
const BYTES_MAX: u32 = 2 << 20;

/// One step of a run on a key with three replicas and two clients. Each client remembers the context of its last read
/// or write.
#[derive(Clone, Copy, Debug)]
enum Event {
    /// A client reads from one or two replicas.
    Read { client: usize, home: usize, other: usize },
    /// A client writes a value or a tombstone through a replica, with or without its context.
    Write { client: usize, home: usize, knows: bool, deletes: bool },
    /// A replica sends its current record, or an older one, to another replica.
    Send { from: usize, to: usize, age: usize },
    /// A replica coordinates a write of another key.
    Elsewhere { home: usize },
}

fn event() -> impl Strategy<Value = Event> {
    let (home, client) = (|| 0..HOMES, || 0..2usize);
    prop_oneof![
        (client(), home(), home()).prop_map(|(client, home, other)| Event::Read { client, home, other }),
        (client(), home(), any::<bool>(), prop::bool::weighted(0.2))
            .prop_map(|(client, home, knows, deletes)| Event::Write { client, home, knows, deletes }),
        (home(), home(), 0..4usize).prop_map(|(from, to, age)| Event::Send { from, to, age }),
        home().prop_map(|home| Event::Elsewhere { home }),
    ]
}

/// The same run tracked twice: with records, and with full causal histories.
#[derive(Default)]
struct World {
    clock: u64,
    sequences: [u64; HOMES],
    records: [Option<Siblings>; HOMES],
    histories: [History; HOMES],
    /// Each replica's record and history after every change.
    past: [Vec<(Siblings, History)>; HOMES],
    clients: [(Summary, History); 2],
    /// The transitive causal past of each write, excluding the write itself.
    before: BTreeMap<Version, History>,
    deletions: BTreeSet<Version>,
}

impl World {
    fn actor(home: usize) -> Actor {
        Actor { node: NodeId(home as u32 + 1), incarnation: Incarnation(5) }
    }

    /// Returns the events of `history` that wrote a value and are not in the causal past of another of its events.
    fn stands(&self, history: &History) -> BTreeSet<Version> {
        let replaced = |version: &Version| history.iter().any(|other| self.before[other].contains(version));
        history.iter().filter(|version| !replaced(version) && !self.deletions.contains(version)).copied().collect()
    }

    fn step(&mut self, event: Event) {
        match event {
            Event::Read { client, home, other } => {
                let both = [home, other].into_iter().filter_map(|home| self.records[home].clone());
                let Some(read) = both.reduce(Siblings::join) else { return };
                let history = self.histories[home].union(&self.histories[other]).copied().collect();
                self.clients[client] = (read.summary(), history);
            }
            Event::Write { client, home, knows, deletes } => {
                self.clock += 1;
                self.sequences[home] += 1;
                let dot = Dot { actor: Self::actor(home), sequence: self.sequences[home] };
                let version = Version { hlc: Hlc::from_ticks(self.clock).unwrap(), dot };
                let content = match deletes {
                    true => Content::Tombstone,
                    false => Content::Value(alloc::format!("{version}").into_bytes().into()),
                };
                let (seen, mut history) = if knows { self.clients[client].clone() } else { Default::default() };
                let ends = self.clock.is_multiple_of(3).then(|| Hlc::from_ticks(1_000 + self.clock).unwrap());
                let put = Put { ends, ..a_put(version, content, seen) };
                let Minted { record, seen, .. } =
                    Siblings::mint(self.records[home].take(), &put).expect("sequence numbers increase");
                self.before.insert(version, history.clone());
                if deletes {
                    self.deletions.insert(version);
                }
                history.insert(version);
                self.histories[home].extend(&history);
                // Events that other writes have superseded count as seen by this client too.
                let beside = self.stands(&self.histories[home]);
                let known = |other: &Version| *other == version || !beside.contains(other);
                let history = self.histories[home].iter().copied().filter(known).collect();
                self.clients[client] = (seen.expect("the put is within the sibling limit"), history);
                self.keep(home, record);
            }
            Event::Send { from, to, age } => {
                let Some(at) = self.past[from].len().checked_sub(age + 1) else { return };
                let (record, history) = self.past[from][at].clone();
                self.histories[to].extend(&history);
                let joined = match self.records[to].take() {
                    Some(held) => held.join(record),
                    None => record,
                };
                self.keep(to, joined);
            }
            Event::Elsewhere { home } => self.sequences[home] += 1,
        }
    }

    fn keep(&mut self, home: usize, record: Siblings) {
        self.past[home].push((record.clone(), self.histories[home].clone()));
        self.records[home] = Some(record);
    }

    fn check(&self) {
        for (record, history) in self.records.iter().zip(&self.histories) {
            let Some(record) = record else { continue };
            let held: BTreeSet<Version> = record.values.iter().map(|value| value.version).collect();
            assert_eq!(held, self.stands(history), "the record holds exactly the values not superseded in its history");
            for version in self.before.keys() {
                assert_eq!(record.seen.has(version.dot), history.contains(version), "{version}");
            }
            let back = Record::decode(Record::from(record.clone()).encode());
            assert_eq!(back, Some(record.clone().into()));
        }
        for (seen, history) in &self.clients {
            for version in self.before.keys() {
                let has = seen.events().is_some_and(|events| events.has(version.dot));
                assert_eq!(has, history.contains(version), "client context and history disagree on {version}");
            }
        }
    }
}

proptest! {
    #[test]
    fn records_tell_what_whole_histories_tell(events in proptest::collection::vec(event(), 0..40)) {
        let mut world = World::default();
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

fn put(home: u32, ticks: u64, held: Option<Siblings>, bytes: usize, seen: &Summary) -> Minted {
    let dot = Dot { actor: World::actor(home as usize), sequence: ticks };
    let version = Version { hlc: Hlc::from_ticks(ticks).unwrap(), dot };
    let content = Content::Value(alloc::vec![7; bytes].into());
    Siblings::mint(held, &a_put(version, content, seen.clone())).expect("sequence numbers increase")
}

fn a_put(version: Version, content: Content, seen: Summary) -> Put {
    Put { version, content, ends: None, seen, values_max: VALUES_MAX, bytes_max: BYTES_MAX, is_alone: false }
}

#[test]
fn a_key_takes_no_more_values_than_somebody_can_merge() {
    for (bytes, most) in [(1, usize::from(VALUES_MAX)), (600 << 10, 3), (1 << 20, 1)] {
        let mut held = None;
        let mut ticks = 0;
        loop {
            ticks += 1;
            let Minted { record, seen, .. } = put(0, ticks, held.clone(), bytes, &Summary::ABSENT);
            if seen.is_none() {
                assert_eq!(Some(&record), held.as_ref(), "a rejected put changes nothing");
                break;
            }
            held = Some(record);
        }
        let full = held.expect("the first value is always accepted");
        assert_eq!(full.values.len(), most, "{bytes} bytes each");
        let merged = put(0, ticks + 1, Some(full.clone()), bytes, &full.summary());
        assert_eq!(merged.record.values.len(), 1);
        let (version, content) = (merged.record.newest, Content::Tombstone);
        let deleted =
            Siblings::mint(Some(full), &a_put(version, content, Summary::ABSENT)).expect("sequence numbers increase");
        assert!(deleted.seen.is_some(), "a deletion is always accepted");
    }
}

#[test]
fn nobody_has_seen_what_does_not_exist_yet() {
    let forged = put(0, 900, None, 1, &Summary::ABSENT).record.summary();
    let Minted { record, .. } = put(0, 5, None, 1, &forged);
    let Minted { record, .. } = put(0, 6, Some(record), 1, &Summary::ABSENT);
    assert_eq!(record.values.len(), 2, "a forged context must not supersede a future write");
}

#[test]
fn a_made_up_context_swells_no_record() {
    let every_other = |from: u64, count: u64| {
        let events = (0..count).map(|at| Dot { actor: World::actor(1), sequence: from + 2 * at });
        let events = events.map(EventSet::one).reduce(|mut all, one| {
            all.join(&one);
            all
        });
        Summary::of_events(Version::ABSENT, events.expect("the event list is not empty"))
    };
    let held = put(0, 1, None, 1, &Summary::ABSENT).record;
    assert!(put(0, 2, Some(held.clone()), 1, &every_other(1, 1_000)).seen.is_none());
    let mut held = put(0, 2, Some(held), 1, &every_other(1, 200)).record;
    for ticks in 3..20 {
        held = put(0, ticks, Some(held), 1, &every_other(1 + 1_000 * ticks, 200)).record;
    }
    assert!(held.seen.runs() <= RUNS_MAX + usize::from(VALUES_MAX) + 1, "{} runs", held.seen.runs());
    let merged = put(0, 20, Some(held.clone()), 1, &held.summary());
    assert!(
        merged.seen.is_some() && merged.record.values.len() == 1,
        "a client with a genuine context can still write"
    );
    let context = CausalContext::of(every_other(1, 2_000));
    assert_eq!(CausalContext::from_bytes(&context.to_bytes()), Err(NotAContext));
}

#[test]
fn a_number_is_not_given_out_again() {
    let Minted { record, .. } = put(0, 5, None, 1, &Summary::ABSENT);
    for sequence in [4, 5] {
        let dot = Dot { actor: World::actor(0), sequence };
        let version = Version { hlc: Hlc::from_ticks(99).unwrap(), dot };
        let again = a_put(version, Content::Tombstone, Summary::ABSENT);
        assert_eq!(Siblings::mint(Some(record.clone()), &again), None);
    }
}

#[test]
fn bytes_that_no_record_has_are_refused() {
    let record = put(0, 5, Some(put(1, 3, None, 2, &Summary::ABSENT).record), 3, &Summary::ABSENT).record;
    let bytes = Record::from(record).encode();
    for length in 0..bytes.len() {
        assert_eq!(Record::decode(bytes.slice(..length)), None, "{length} bytes");
    }
    assert_eq!(Record::decode([&bytes[..], &[0]].concat().into()), None, "trailing byte");
}

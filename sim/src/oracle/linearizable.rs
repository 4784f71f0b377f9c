//! Linearizability oracle: runs the history checker on every linearizable key.
//!
//! The online checker is given each invocation and response, and verifies each response immediately. If it cannot,
//! because the response is illegal or because repeated values make it ambiguous, the full checker examines the key's
//! whole history, then and at every later response. A run therefore stops at its first illegal response, with an
//! explanation and a minimal set of operations. The online checker also uses versions, so it may reject a history whose
//! values alone are linearizable.

use super::property::{Property, Violation};
use crate::history::{Ending, OpRecord};
use crate::keys::Keys;
use crate::table::Table;
use bytes::Bytes;
use quorate_checker as checker;
use quorate_checker::{ClientId, KeyId, Kind, Operation, Verdict};
use quorate_core::types::version::Version;
use quorate_traces::Do;
use serde::{Deserialize, Serialize};

/// The number of states that a search may visit per key before it returns "unknown".
const STATES_MAX: u64 = 2_000_000;

/// The online linearizability checker.
///
/// Its state follows from the order of its input events, so a snapshot saves only that order. After loading, the events
/// are replayed into a new checker.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Linear {
    told: Table<Told, 256>,
    /// Keys whose responses the online checker can no longer verify.
    #[serde(skip)]
    in_doubt: Vec<u32>,
    /// One checker per key, so that clones share those that receive no new events.
    #[serde(skip)]
    judges: Table<checker::Online, 4>,
}

/// An event in the lifetime of an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Told {
    /// The client invoked the operation.
    Began { op: u32 },
    /// A version was assigned. If there are several, only the first is used.
    Chose { op: u32 },
    /// The client learned the outcome.
    Ended { op: u32 },
}

impl Told {
    /// Returns the operation that the event belongs to.
    pub(crate) fn op(self) -> u32 {
        let (Self::Began { op } | Self::Chose { op } | Self::Ended { op }) = self;
        op
    }
}

fn listener() -> checker::Online {
    let options = checker::Options::deterministic(STATES_MAX);
    checker::Online::new(&options).with_versions_told(version_of(Version::ABSENT))
}

impl Linear {
    pub(crate) fn new(keys: usize) -> Self {
        Self { told: Table::default(), in_doubt: Vec::new(), judges: Table::of(listener(), keys) }
    }

    /// Resets the checker and returns all events so far, for the caller to replay.
    pub(crate) fn forget(&mut self, keys: usize) -> Vec<Told> {
        std::mem::replace(self, Self::new(keys)).told.iter().copied().collect()
    }

    /// Records the invocation of an operation.
    pub(crate) fn began(&mut self, op: u32, record: &OpRecord) {
        self.told.push(Told::Began { op });
        if !self.is_in_doubt(record.key) {
            let operation = operation_of(record, ClientId(record.client), KeyId(record.key));
            self.judges[record.key as usize].on_invoke(u64::from(op), &operation);
        }
    }

    /// Records the version assigned to an operation. If there are several, the caller passes the first.
    pub(crate) fn chose(&mut self, op: u32, key: u32, version: Option<Version>) {
        self.told.push(Told::Chose { op });
        if let (Some(version), false) = (version, self.is_in_doubt(key)) {
            self.judges[key as usize].on_version(u64::from(op), KeyId(key), version_of(version));
        }
    }

    /// Records and verifies the outcome of an operation.
    pub(crate) fn ended(&mut self, op: u32, record: &OpRecord) {
        self.told.push(Told::Ended { op });
        if self.is_in_doubt(record.key) {
            return;
        }
        let key = KeyId(record.key);
        let mut operation = operation_of(record, ClientId(record.client), key);
        if (record.what, record.ending) == (Do::Get, Ending::Ok) {
            // A read of the initial state gets the absent version explicitly.
            operation = operation.with_version(version_of(record.version.unwrap_or(Version::ABSENT)));
        }
        let judge = &mut self.judges[record.key as usize];
        if judge.on_return(u64::from(op), &operation).is_err() || judge.is_undecided(key) {
            self.in_doubt.push(record.key);
        }
    }

    /// Replays one event, using the operation's current record.
    pub(crate) fn hear(&mut self, told: Told, record: &OpRecord, chosen: Option<Version>) {
        match told {
            Told::Began { op } => self.began(op, record),
            Told::Chose { op } => self.chose(op, record.key, chosen),
            Told::Ended { op } => self.ended(op, record),
        }
    }

    /// Returns whether the history of `key` needs a full check.
    pub(crate) fn is_in_doubt(&self, key: u32) -> bool {
        self.in_doubt.contains(&key)
    }
}

/// Converts the operations on the keys that `wanted` selects to the checker's history format. Also returns their
/// operation numbers.
fn history_of(ops: &[OpRecord], keys: &Keys, wanted: impl Fn(u32) -> bool) -> (checker::History, Vec<u32>) {
    let mut history = checker::History::new();
    let mut numbers = Vec::with_capacity(ops.len());
    // A read without a response carries no information.
    let says = |record: &&OpRecord| {
        let is_told = match record.what {
            Do::Get => record.ending == Ending::Ok,
            // A compare-and-set that failed for any reason other than a mismatch never took place.
            Do::Swap => record.ending != Ending::Failed || record.found.is_some(),
            Do::Put | Do::Delete | Do::Expire => true,
        };
        wanted(record.key) && is_told
    };
    for record in ops.iter().filter(says) {
        let client = history.client(&format!("c{}", record.client));
        let key = history.key(&keys[record.key as usize].name);
        history.push(operation_of(record, client, key));
        numbers.push(record.op);
    }
    (history, numbers)
}

fn operation_of(record: &OpRecord, client: ClientId, key: KeyId) -> Operation {
    let kind = match record.what {
        Do::Get => Kind::Read,
        Do::Put | Do::Delete | Do::Expire => Kind::Write,
        Do::Swap => Kind::Cas,
    };
    let value_of = |value: &Option<Bytes>| value.as_ref().map_or(checker::Value::Absent, |bytes| value_of(bytes));
    let value = value_of(&record.value);
    let (invoke, ret) = (record.invoke as i64, record.ret.unwrap_or(record.invoke) as i64);
    let mut operation = match kind {
        Kind::Cas => Operation::cas(client, key, value_of(&record.expected), value, invoke, ret),
        _ => Operation::new(client, key, kind, value, invoke, ret),
    };
    if let Some(found) = &record.found {
        operation = operation.having_seen(value_of(found));
    }
    match record.ending {
        Ending::Ok => {}
        Ending::Failed => operation = operation.failed(),
        Ending::Unknown => operation = operation.unknown(),
    }
    match record.version.filter(|version| !version.is_absent()) {
        Some(version) => operation.with_version(version_of(version)),
        None => operation,
    }
}

fn value_of(bytes: &[u8]) -> checker::Value {
    match bytes.first() {
        // All bytes are equal if each equals the next, which takes a single memory comparison.
        Some(&byte) if bytes.len() > 64 && bytes[1..] == bytes[..bytes.len() - 1] => {
            checker::Value::Fill { byte, len: bytes.len() as u32 }
        }
        Some(_) | None => checker::Value::bytes(bytes),
    }
}

/// Encodes a version in the 14 bytes that the checker stores inline: the HLC timestamp and the low bits of the dot.
fn version_of(version: Version) -> checker::Value {
    let mut bytes = [0; 14];
    bytes[..8].copy_from_slice(&version.hlc.as_ticks().to_be_bytes());
    bytes[8..10].copy_from_slice(&(version.dot.actor.node.0 as u16).to_be_bytes());
    bytes[10..].copy_from_slice(&(version.dot.sequence as u32).to_be_bytes());
    checker::Value::bytes(&bytes)
}

/// Checks the full history of the keys that `wanted` selects. Returns `Err(())` if the search budget ran out.
pub(crate) fn judge(ops: &[OpRecord], keys: &Keys, wanted: impl Fn(u32) -> bool) -> Result<Option<Violation>, ()> {
    let (history, numbers) = history_of(ops, keys, wanted);
    let report = checker::check_history(&history, &checker::Options::deterministic(STATES_MAX));
    match report.verdict {
        Verdict::Ok => Ok(None),
        Verdict::Unknown => Err(()),
        Verdict::Violation => {
            let first = report.first_violation(&history).expect("a violation verdict comes with a violation");
            let ops: Vec<u32> = first.operations.iter().map(|&id| numbers[id as usize]).collect();
            let at = first.operations.iter().map(|&id| history.operation(id).invoke).max().unwrap_or(0);
            Ok(Some(Violation {
                property: Property::Linearizable,
                key: Some(history.key_name(first.key).to_owned()),
                words: first.words.clone(),
                at: at as u64,
                ops,
            }))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keys::KeyFacts;
    use quorate_core::types::id::{Key, NodeId};
    use quorate_core::types::keyspace::{Keyspace, Mode, Versions};
    use quorate_core::types::version::Hlc;

    fn op(op: u32, what: Do, value: Option<&'static str>, times: (u64, u64), ticks: u64) -> OpRecord {
        OpRecord {
            op,
            client: op,
            key: 0,
            what,
            value: value.map(|text| Bytes::from_static(text.as_bytes())),
            invoke: times.0,
            ret: Some(times.1),
            ending: Ending::Ok,
            version: Some(Version { hlc: Hlc::from_ticks(ticks).unwrap(), ..Version::ABSENT }),
            via: NodeId(1),
            acks: 2,
            hints: 0,
            expected: None,
            found: None,
        }
    }

    #[test]
    fn a_stale_read_is_seen() {
        let keys = Keys::from(vec![KeyFacts {
            key: Key::new(Bytes::from_static(b"k")).unwrap(),
            place: Default::default(),
            name: "k".into(),
            homes: vec![0, 1, 2],
            stand_ins: Vec::new(),
            register: true,
            versions: Versions::Quorum,
            linearizable: true,
            space: Keyspace::new(Bytes::new(), Mode::Register, [3, 2, 2]),
        }]);
        let mut ops = vec![
            op(1, Do::Put, Some("v"), (0, 10), 1),
            op(2, Do::Put, Some("v"), (20, 30), 2),
            op(3, Do::Get, Some("v"), (40, 50), 2),
        ];
        assert_eq!(judge(&ops, &keys, |_| true), Ok(None));
        ops[2].version = ops[0].version;
        let violation = judge(&ops, &keys, |_| true).unwrap().expect("the read is stale");
        assert_eq!((violation.property, violation.key.as_deref()), (Property::Linearizable, Some("k")));
        assert!(violation.ops.contains(&3));
    }

    /// Feeds four operations in sequence. Returns the index of the first one after which the key needs a full check.
    fn tell(linear: &mut Linear, ops: &[OpRecord]) -> Option<usize> {
        (0..4).position(|op| {
            let record = &ops[op as usize];
            for told in [Told::Began { op }, Told::Chose { op }, Told::Ended { op }] {
                linear.hear(told, record, record.version);
            }
            linear.is_in_doubt(0)
        })
    }

    #[test]
    fn the_judge_that_listens_vouches_for_no_old_answer_and_after_loading_hears_the_same() {
        for second in ["w", "v"] {
            let mut ops = vec![
                op(0, Do::Put, Some("v"), (0, 10), 1),
                op(1, Do::Put, Some(second), (20, 30), 2),
                op(2, Do::Get, Some(second), (40, 50), 2),
                op(3, Do::Get, Some(second), (60, 70), 2),
            ];
            assert_eq!(tell(&mut Linear::new(1), &ops), None);
            ops[3].value = ops[0].value.clone();
            ops[3].version = ops[0].version;
            let mut linear = Linear::new(1);
            assert_eq!(tell(&mut linear, &ops), Some(3));

            let mut saved: Linear = postcard::from_bytes(&postcard::to_allocvec(&linear).unwrap()).unwrap();
            let told = saved.forget(1);
            assert!(
                told.len() == 12 && !saved.is_in_doubt(0),
                "a loaded checker is empty until its events are replayed"
            );
            for told in told {
                saved.hear(told, &ops[told.op() as usize], ops[told.op() as usize].version);
            }
            assert!(saved.is_in_doubt(0) && saved.told.iter().eq(linear.told.iter()));
        }
    }

    #[test]
    fn an_old_answer_is_not_taken_for_that_of_a_write_under_way() {
        let ops = [
            op(0, Do::Put, Some("v"), (0, 10), 1),
            op(1, Do::Put, Some("v"), (20, 30), 2),
            op(2, Do::Get, Some("v"), (40, 60), 1),
            op(3, Do::Put, Some("v"), (50, 70), 3),
        ];
        let mut linear = Linear::new(1);
        let over = (0..2).flat_map(|op| [Told::Began { op }, Told::Chose { op }, Told::Ended { op }]);
        for told in over.chain([Told::Began { op: 2 }, Told::Began { op: 3 }, Told::Ended { op: 2 }]) {
            assert!(!linear.is_in_doubt(0));
            linear.hear(told, &ops[told.op() as usize], ops[told.op() as usize].version);
        }
        assert!(linear.is_in_doubt(0));
    }

    #[test]
    fn a_miss_before_the_first_write_is_told_from_a_delete_that_is_under_way() {
        let mut ops = [op(0, Do::Delete, None, (0, 90), 1), op(1, Do::Get, None, (10, 20), 0)];
        ops[1].version = Some(Version::ABSENT);
        let mut linear = Linear::new(1);
        for told in [Told::Began { op: 0 }, Told::Began { op: 1 }, Told::Ended { op: 1 }, Told::Ended { op: 0 }] {
            linear.hear(told, &ops[told.op() as usize], None);
        }
        assert!(!linear.is_in_doubt(0));
    }
}

//! Linearizability oracle: runs the history checker on every linearizable key.
//!
//! The online checker is given each invocation and response, and verifies each response immediately. If it cannot,
//! because the response is illegal or because repeated values make it ambiguous, the full checker examines the key's
//! whole history, then and at later responses (`world/clients/full_checks.rs`). A violation comes with an
//! explanation and a minimal set of operations. The online checker also uses versions, so it may reject a history whose
//! values alone are linearizable.
//!
//! A plan can ask this of `lww` keys too, if its clocks are exact. A write that has met a newer version is stored twice
//! there, and counts as two writes of the same value, both within its interval.

use crate::history::{Ending, OpRecord};
use crate::keys::Keys;
use crate::oracle::property::{Property, Violation};
use crate::table::Table;
use bytes::Bytes;
use quorate_checker as checker;
use quorate_checker::{ClientId, KeyId, Kind, Operation, Verdict};
use quorate_core::types::version::Version;
use quorate_traces::OpKind;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The number of states that a search may visit per key before it returns "unknown".
const STATES_MAX: u64 = 2_000_000;

/// The online linearizability checker.
///
/// Its state follows from the order of its input events, so a snapshot saves only that order. After loading, the events
/// are replayed into a new checker.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct LinearizabilityOracle {
    events: Table<OpEvent, 256>,
    /// Keys whose responses the online checker can no longer verify.
    #[serde(skip)]
    unverified_keys: Vec<u32>,
    /// One checker per key, so that clones share those that receive no new events.
    #[serde(skip)]
    checkers: Table<checker::Online, 4>,
}

/// An event in the lifetime of an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum OpEvent {
    /// The client invoked the operation.
    Invoked { op: u32 },
    /// A version was assigned. If there are several, only the first is used.
    VersionAssigned { op: u32 },
    /// The client learned the outcome.
    Completed { op: u32 },
}

impl OpEvent {
    /// Returns the operation that the event belongs to.
    pub(crate) fn op(self) -> u32 {
        let (Self::Invoked { op } | Self::VersionAssigned { op } | Self::Completed { op }) = self;
        op
    }
}

fn new_online_checker() -> checker::Online {
    let options = checker::Options::deterministic(STATES_MAX);
    checker::Online::new(&options).with_announced_versions(version_of(Version::ABSENT))
}

impl LinearizabilityOracle {
    pub(crate) fn new(keys: usize) -> Self {
        Self {
            events: Table::default(),
            unverified_keys: Vec::new(),
            checkers: Table::filled(new_online_checker(), keys),
        }
    }

    /// Resets the checker and returns all events so far, for the caller to replay.
    pub(crate) fn take_events(&mut self, keys: usize) -> Vec<OpEvent> {
        std::mem::replace(self, Self::new(keys)).events.iter().copied().collect()
    }

    /// Records the invocation of an operation.
    pub(crate) fn on_invoked(&mut self, op: u32, record: &OpRecord) {
        self.events.push(OpEvent::Invoked { op });
        if !self.needs_full_check(record.key) {
            let operation = operation_of(record, ClientId(record.client), KeyId(record.key));
            self.checkers[record.key as usize].on_invoke(u64::from(op), &operation);
        }
    }

    /// Records the version assigned to an operation. If there are several, the caller passes the first.
    pub(crate) fn on_version_assigned(&mut self, op: u32, key: u32, version: Option<Version>) {
        self.events.push(OpEvent::VersionAssigned { op });
        if let (Some(version), false) = (version, self.needs_full_check(key)) {
            self.checkers[key as usize].on_version(u64::from(op), KeyId(key), version_of(version));
        }
    }

    /// Records and verifies the outcome of an operation.
    pub(crate) fn on_completed(&mut self, op: u32, record: &OpRecord) {
        self.events.push(OpEvent::Completed { op });
        if self.needs_full_check(record.key) {
            return;
        }
        let key = KeyId(record.key);
        let mut operation = operation_of(record, ClientId(record.client), key);
        if (record.what, record.ending) == (OpKind::Get, Ending::Ok) {
            // A read of the initial state gets the absent version explicitly.
            operation = operation.with_version(version_of(record.version.unwrap_or(Version::ABSENT)));
        }
        let online = &mut self.checkers[record.key as usize];
        if online.on_return(u64::from(op), &operation).is_err() || online.is_undecided(key) {
            self.unverified_keys.push(record.key);
        }
    }

    /// Replays one event, using the operation's current record.
    pub(crate) fn replay(&mut self, event: OpEvent, record: &OpRecord, chosen: Option<Version>) {
        match event {
            OpEvent::Invoked { op } => self.on_invoked(op, record),
            OpEvent::VersionAssigned { op } => self.on_version_assigned(op, record.key, chosen),
            OpEvent::Completed { op } => self.on_completed(op, record),
        }
    }

    /// Returns whether the history of `key` needs a full check.
    pub(crate) fn needs_full_check(&self, key: u32) -> bool {
        self.unverified_keys.contains(&key)
    }
}

/// Converts the operations on the keys that `wanted` selects to the checker's history format. Also returns their
/// operation numbers.
pub(crate) fn history_of<'a>(
    ops: &[OpRecord],
    name: impl Fn(u32) -> &'a str,
    wanted: impl Fn(u32) -> bool,
) -> (checker::History, Vec<u32>) {
    let mut history = checker::History::new();
    let mut numbers = Vec::with_capacity(ops.len());
    // A read without a response carries no information.
    let is_relevant = |record: &&OpRecord| {
        let is_informative = match record.what {
            OpKind::Get => record.ending == Ending::Ok,
            // A compare-and-set that failed for any reason other than a mismatch never took place.
            OpKind::Swap => record.ending != Ending::Failed || record.found.is_some(),
            OpKind::Put | OpKind::Delete | OpKind::Expire => true,
        };
        wanted(record.key) && is_informative
    };
    for record in ops.iter().filter(is_relevant) {
        let client = history.client(&format!("c{}", record.client));
        let key = history.key(name(record.key));
        history.push(operation_of(record, client, key));
        numbers.push(record.op);
    }
    (history, numbers)
}

fn operation_of(record: &OpRecord, client: ClientId, key: KeyId) -> Operation {
    let kind = match record.what {
        OpKind::Get => Kind::Read,
        OpKind::Put | OpKind::Delete | OpKind::Expire => Kind::Write,
        OpKind::Swap => Kind::Cas,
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
/// `replaced` has the first versions of the writes with two.
pub(crate) fn check_keys(
    ops: &[OpRecord],
    replaced: &BTreeMap<u32, Vec<Version>>,
    keys: &Keys,
    wanted: impl Fn(u32) -> bool,
) -> Result<Option<Violation>, ()> {
    let (mut history, mut numbers) = history_of(ops, |key| &keys[key as usize].name, &wanted);
    for record in ops.iter().filter(|record| wanted(record.key)) {
        for version in replaced.get(&record.op).into_iter().flatten() {
            let client = history.client(&format!("c{} with {version}", record.client));
            let key = history.key(&keys[record.key as usize].name);
            history.push(operation_of(&OpRecord { version: Some(*version), ..record.clone() }, client, key));
            numbers.push(record.op);
        }
    }
    // Faults may leave a key without any result. Whether requests must succeed is for other oracles to judge.
    let options = checker::Options { allow_unchecked: true, ..checker::Options::deterministic(STATES_MAX) };
    let report = checker::check_history(&history, &options);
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
    use crate::keys::KeyInfo;
    use quorate_core::types::id::{Key, NodeId};
    use quorate_core::types::keyspace::{Keyspace, Mode, Versions};
    use quorate_core::types::version::Hlc;

    fn op(op: u32, what: OpKind, value: Option<&'static str>, times: (u64, u64), ticks: u64) -> OpRecord {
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
    fn stale_read_is_detected() {
        let keys = Keys::from(vec![KeyInfo {
            key: Key::new(Bytes::from_static(b"k")).unwrap(),
            partition: Default::default(),
            name: "k".into(),
            replicas: vec![0, 1, 2],
            fallbacks: Vec::new(),
            is_register: true,
            versions: Versions::Quorum,
            linearizable: true,
            keyspace: Keyspace::new(Bytes::new(), Mode::Register, [3, 2, 2]),
        }]);
        let mut ops = vec![
            op(1, OpKind::Put, Some("v"), (0, 10), 1),
            op(2, OpKind::Put, Some("v"), (20, 30), 2),
            op(3, OpKind::Get, Some("v"), (40, 50), 2),
        ];
        assert_eq!(check_keys(&ops, &BTreeMap::new(), &keys, |_| true), Ok(None));
        ops[2].version = ops[0].version;
        let violation = check_keys(&ops, &BTreeMap::new(), &keys, |_| true).unwrap().expect("the read is stale");
        assert_eq!((violation.property, violation.key.as_deref()), (Property::Linearizable, Some("k")));
        assert!(violation.ops.contains(&3));
    }

    /// Feeds four operations in sequence. Returns the index of the first one after which the key needs a full check.
    fn feed(oracle: &mut LinearizabilityOracle, ops: &[OpRecord]) -> Option<usize> {
        (0..4).position(|op| {
            let record = &ops[op as usize];
            for event in [OpEvent::Invoked { op }, OpEvent::VersionAssigned { op }, OpEvent::Completed { op }] {
                oracle.replay(event, record, record.version);
            }
            oracle.needs_full_check(0)
        })
    }

    #[test]
    fn online_checker_flags_stale_read_also_after_reload() {
        for second in ["w", "v"] {
            let mut ops = vec![
                op(0, OpKind::Put, Some("v"), (0, 10), 1),
                op(1, OpKind::Put, Some(second), (20, 30), 2),
                op(2, OpKind::Get, Some(second), (40, 50), 2),
                op(3, OpKind::Get, Some(second), (60, 70), 2),
            ];
            assert_eq!(feed(&mut LinearizabilityOracle::new(1), &ops), None);
            ops[3].value = ops[0].value.clone();
            ops[3].version = ops[0].version;
            let mut oracle = LinearizabilityOracle::new(1);
            assert_eq!(feed(&mut oracle, &ops), Some(3));

            let mut saved: LinearizabilityOracle = postcard::from_bytes(&postcard::to_vec(&oracle).unwrap()).unwrap();
            let event = saved.take_events(1);
            assert!(
                event.len() == 12 && !saved.needs_full_check(0),
                "a loaded checker is empty until its events are replayed"
            );
            for event in event {
                saved.replay(event, &ops[event.op() as usize], ops[event.op() as usize].version);
            }
            assert!(saved.needs_full_check(0) && saved.events.iter().eq(oracle.events.iter()));
        }
    }

    #[test]
    fn stale_read_is_not_attributed_to_pending_write() {
        let ops = [
            op(0, OpKind::Put, Some("v"), (0, 10), 1),
            op(1, OpKind::Put, Some("v"), (20, 30), 2),
            op(2, OpKind::Get, Some("v"), (40, 60), 1),
            op(3, OpKind::Put, Some("v"), (50, 70), 3),
        ];
        let mut oracle = LinearizabilityOracle::new(1);
        let completed =
            (0..2).flat_map(|op| [OpEvent::Invoked { op }, OpEvent::VersionAssigned { op }, OpEvent::Completed { op }]);
        for event in
            completed.chain([OpEvent::Invoked { op: 2 }, OpEvent::Invoked { op: 3 }, OpEvent::Completed { op: 2 }])
        {
            assert!(!oracle.needs_full_check(0));
            oracle.replay(event, &ops[event.op() as usize], ops[event.op() as usize].version);
        }
        assert!(oracle.needs_full_check(0));
    }

    #[test]
    fn initial_miss_is_distinguished_from_pending_delete() {
        let mut ops = [op(0, OpKind::Delete, None, (0, 90), 1), op(1, OpKind::Get, None, (10, 20), 0)];
        ops[1].version = Some(Version::ABSENT);
        let mut oracle = LinearizabilityOracle::new(1);
        for event in [
            OpEvent::Invoked { op: 0 },
            OpEvent::Invoked { op: 1 },
            OpEvent::Completed { op: 1 },
            OpEvent::Completed { op: 0 },
        ] {
            oracle.replay(event, &ops[event.op() as usize], None);
        }
        assert!(!oracle.needs_full_check(0));
    }
}

//! Golden bytes of the messages and rows of cluster version 2, as release 8616ce8 encodes them.
//!
//! `tests/golden/8616ce8.txt` has a name and its bytes on each line. The word before the first dot is the section. Each
//! section has one test, next to its types if they are private. If a test fails, restore the encoding: never edit the file.

extern crate std;

use crate::io::message::{
    Body, ChainAnswer, ChainId, ChainMessage, ForwardMessage, Found, Message, QueryDetail, ReplicaReply,
    ReplicaRequest, Round, Route, Sender, TimestampRule,
};
use crate::io::scan::{INVALID_CURSOR, NEEDS_UPGRADE, ScanCursor, ScanEntry, ScanPage, ScanQuery, ScanValue};
use crate::io::wire::{self, Batch};
use crate::types::chain_update::{Condition, Edit, Update};
use crate::types::codec;
use crate::types::envelope::Envelope;
use crate::types::id::{
    Boot, ClientId, ClusterId, Epoch, GroupId, Incarnation, Key, LogPosition, NamedRequest, PartitionId, RequestId,
};
use crate::types::keyspace::{Consistency, Need};
use crate::types::operation::{Environment, KeyState, Operation, Ttl, TtlCondition};
use crate::types::row::Row;
use crate::types::time::{Duration, WallTime};
use crate::types::transaction::{Observation, Transaction};
use crate::types::version::{Content, Expiry, Hlc, Record, Summary, Version};
use alloc::string::String;
use alloc::{format, vec};
use bytes::{Bytes, BytesMut};

const CLUSTER: ClusterId = ClusterId(0x0123_4567_89ab_cdef);
pub(crate) const PARTITION: (GroupId, PartitionId) = (GroupId(1), PartitionId(300));
pub(crate) const CHAIN: ChainId = ChainId { group: PARTITION.0, partition: PARTITION.1, epoch: Epoch(9) };
pub(crate) const REQUEST: RequestId =
    RequestId { incarnation: Incarnation(0x1111), boot: Boot(2), counter: 77, slot: 0 };
pub(crate) const TIMEOUT: Duration = Duration::from_millis(800);
pub(crate) const VALUE: Bytes = Bytes::from_static(b"red");

/// Asserts that a section of the file has exactly these lines.
#[track_caller]
pub(crate) fn assert_golden<'a>(section: &str, examples: impl IntoIterator<Item = (&'a str, Bytes)>) {
    let file = std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/golden/8616ce8.txt")).unwrap();
    let is_in_section = |line: &&str| line.split('.').next() == Some(section);
    let golden: String = file.split_inclusive('\n').filter(is_in_section).collect();
    let encoded: String = examples.into_iter().map(|(name, bytes)| format!("{section}.{name} {bytes:x}\n")).collect();
    assert!(encoded == golden, "this build encodes\n{encoded}but the release encoded\n{golden}");
}

/// Returns the frame of a message, and asserts that it decodes to the same message.
pub(crate) fn frame(body: Body) -> Bytes {
    let message = message(body);
    let frame = wire::encode(CLUSTER, 0, &message).into_bytes();
    assert_eq!(wire::decode_whole(CLUSTER, frame.clone()), Ok(message));
    frame
}

/// Returns a row's key, followed by its value.
pub(crate) fn stored(row: &Row, value: &[u8]) -> Bytes {
    [&row.encode()[..], value].concat().into()
}

pub(crate) fn key() -> Key {
    Key::new(Bytes::from_static(b"apple")).unwrap()
}

pub(crate) fn version() -> Version {
    "1600000000000000000.n3.i2222.41".parse().unwrap()
}

pub(crate) fn record() -> Record {
    Record::versioned(version(), Content::Value(VALUE))
}

pub(crate) fn tombstone() -> Record {
    Record::versioned(version(), Content::Tombstone)
}

fn expiry() -> Expiry {
    Expiry { said: version().hlc, ends: Some(version().hlc.later_by(TIMEOUT)) }
}

fn message(body: Body) -> Message {
    let sender = Sender { incarnation: Incarnation(0x1111), boot: Boot(2), position: LogPosition(300) };
    Message { sender, clock: Hlc::from_ticks(1_700_000_000_000_000_000).unwrap(), epoch: Epoch(5), body }
}

#[test]
fn transactions_have_golden_bytes() {
    let order = |transaction: Transaction| {
        let attempt = transaction.to_attempt();
        assert_eq!(Transaction::of_attempt(&attempt), transaction);
        frame(Body::Chain(ChainMessage::Order {
            of: CHAIN,
            once: REQUEST,
            named: None,
            within: TIMEOUT,
            key: key(),
            attempt,
        }))
    };
    let now = WallTime::from_micros(1_700_000_000_000_000);
    let operations = vec![
        Operation::Read,
        Operation::Write { when: Condition::Always, then: Edit::Put(VALUE), ttl: Ttl::After(TIMEOUT) },
        Operation::Write { when: Condition::Absent, then: Edit::Add(-7), ttl: Ttl::At(now) },
        Operation::Write { when: Condition::Present, then: Edit::Append(VALUE), ttl: Ttl::Keep },
        Operation::Write { when: Condition::Version(version()), then: Edit::Delete, ttl: Ttl::Clear },
        Operation::Write { when: Condition::Value(VALUE), then: Edit::Delete, ttl: Ttl::Clear },
        Operation::Expire { when: TtlCondition { has_ttl: Some(true), is_longer: Some(false) }, ttl: Ttl::Clear },
        Operation::AddDecimal(Bytes::from_static(b"1.5")),
        Operation::SetRange { offset: 300, bytes: VALUE },
        Operation::SetBit { offset: 301, is_set: true },
    ];
    let expire = Operation::Expire { when: TtlCondition::default(), ttl: Ttl::After(TIMEOUT) };
    let observation = Observation {
        state: KeyState { value: Some(VALUE), expires_at: expiry().ends },
        env: Environment { version: version(), now, value_bytes_max: 1 << 20 },
    };
    let answer = ChainAnswer::Found { version: Envelope::Transaction.marker(), value: Some(observation.encode()) };
    assert_golden(
        "transaction",
        [
            ("every_operation", order(Transaction::new(operations).watching(version()))),
            ("expire", order(Transaction::new(vec![expire]))),
            ("head_read", order(Transaction::default().with_results())),
            ("observation", frame(Body::Chain(ChainMessage::Answer { request: REQUEST, answer }))),
        ],
    );
}

#[test]
fn chain_update_with_a_ttl_has_golden_bytes() {
    let client = ClientId { incarnation: Incarnation(0x3333), boot: Boot(4), number: 5 };
    let named = Some(NamedRequest { client, sequence: 6 });
    let update = Update { version: version(), once: REQUEST, named, key: key(), content: None, is_met: false };
    let update = update.writing(Content::Value(VALUE), Some(expiry()));
    assert_eq!(Update::decode(&update.encode()).unwrap().record(), Some(record().with_expiry(Some(expiry()))));
    assert_golden(
        "update",
        [
            ("row", update.encode()),
            ("stub", update.clone().into_stub().encode()),
            ("append", frame(Body::Chain(ChainMessage::Append { of: CHAIN, update }))),
        ],
    );
}

/// Hosts see these values, and node recordings hold them.
#[test]
fn scan_requests_and_pages_have_golden_bytes() {
    let cursor = ScanCursor::at(PARTITION.0, PARTITION.1).with_after(Some(key()));
    let query = ScanQuery::new(cursor.clone()).with_limit(200).with_values(true).with_prefix(VALUE);
    let request = query.with_partition(PARTITION.1).into_request(Consistency::Quorum, Some(TIMEOUT));
    let values = vec![ScanValue { value: VALUE, expires_at: expiry().ends }];
    let entries = vec![ScanEntry { key: key(), version: version(), values }];
    let page = ScanPage { entries, next: Some(cursor) }.to_outcome();
    assert_golden(
        "scan_api",
        [
            ("request", codec::encode(&request)),
            ("page", codec::encode(&page)),
            ("needs_upgrade", codec::encode(&NEEDS_UPGRADE)),
            ("invalid_cursor", codec::encode(&INVALID_CURSOR)),
        ],
    );
}

#[test]
fn batch_frame_has_golden_bytes() {
    let round = Round { request: RequestId { slot: 9, ..REQUEST }, phase: 1, epoch: Epoch(4) };
    let query =
        |wanted| Body::Replica(ReplicaRequest::Query { round, within: TIMEOUT, key: key(), wanted, of_hints: false });
    let store = |stamp| {
        let (key, record, route) = (key(), record(), Route::Direct);
        Body::Replica(ReplicaRequest::Store { round, within: TIMEOUT, key, record, stamp, keep_for: vec![], route })
    };
    let found = |found| Body::ReplicaReply(ReplicaReply::Found { round, found });
    let bodies = [
        query(QueryDetail::Record),
        query(QueryDetail::Summary),
        store(TimestampRule::Fresh),
        store(TimestampRule::Existing),
        found(Found::Record(record())),
        found(Found::Summary(Summary::of(version()))),
        Body::ReplicaReply(ReplicaReply::Stored { round, held: Summary::of(version()) }),
    ];
    let (mut batch, mut out) = (Batch::default(), BytesMut::new());
    for body in bodies {
        assert!(batch.push(&message(body)));
    }
    batch.finish(CLUSTER, &mut out);
    assert_golden("batch", [("every_entry", out.freeze())]);
}

/// Returns the frame of a forwarded write.
pub(crate) fn forwarded_write(need: Need) -> Bytes {
    frame(Body::Forward(ForwardMessage::Write {
        request: REQUEST,
        once: RequestId { counter: 76, ..REQUEST },
        incarnation: Incarnation(0x2222),
        boot: Boot(3),
        within: TIMEOUT,
        key: key(),
        content: Content::Value(VALUE),
        lasts: None,
        seen: Summary::of(version()),
        need,
        is_sloppy: false,
    }))
}

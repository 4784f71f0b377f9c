//! Golden bytes of the messages and requests of cluster version 2.

use super::attempt::{Envelope, open_scan_query, placeholder_key};
use crate::io::effect::{Outcome, RequestRefusal};
use crate::io::input::{Command, KeyRequest};
use crate::io::message::gc::{self, Action, Page};
use crate::io::message::scan::{Rows, RowsReply, RowsRequest, Selection};
use crate::io::message::stream::{self, Pull};
use crate::io::message::*;
use crate::io::scan::{ScanCursor, ScanEntry, ScanPage, ScanQuery, ScanValue};
use crate::tests::*;
use crate::types::chain_update::{Condition, Edit, Update};
use crate::types::codec;
use crate::types::id::{Boot, ClientId, Epoch, Incarnation, NamedRequest, RequestId};
use crate::types::keyspace::Consistency;
use crate::types::non_empty::NonEmpty;
use crate::types::operation::{Environment, KeyState, Operation, Ttl, TtlCondition};
use crate::types::time::WallTime;
use crate::types::transaction::{ChainWrite, Observation, Transaction};
use crate::types::version::{Content, Summary};
use crate::wire::Batch;
use alloc::boxed::Box;
use alloc::vec;
use alloc::vec::Vec;
use bytes::{Bytes, BytesMut};

#[test]
fn transactions_have_golden_bytes() {
    let order = |transaction: Transaction| {
        frame(Body::Chain(ChainMessage::Order {
            of: CHAIN,
            request_id: REQUEST,
            named: None,
            within: TIMEOUT,
            key: key(),
            write: Box::new(ChainWrite::of(transaction)),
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
    let answer = ChainAnswer::Expiring(observation);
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
    let update = Update {
        version: version(),
        request_id: REQUEST,
        named,
        request_hash: None,
        key: key(),
        content: None,
        expiry: None,
        is_met: false,
    };
    let update = update.writing(Content::Value(VALUE), Some(expiry()));
    assert_eq!(Update::decode(&update.encode()).unwrap().record(), Some(record().with_expiry(Some(expiry()))));
    assert_golden(
        "update",
        [
            ("row", update.encode()),
            ("stub", update.clone().into_stub().encode()),
            ("append", frame(Body::Chain(ChainMessage::Append { of: CHAIN, update: update.into() }))),
        ],
    );
}

/// Node recordings of format 1 hold these values.
#[test]
fn scan_requests_and_pages_have_golden_bytes() {
    let cursor = ScanCursor::at(PARTITION.group, PARTITION.id).with_after(Some(key()));
    let query = ScanQuery::new(cursor.clone()).with_limit(200).with_values(true).with_prefix(VALUE);
    let query = query.with_partition(PARTITION.id);
    let attempt = Envelope::Scan.seal(&query);
    assert_eq!(open_scan_query(&attempt), Some(query));

    let (consistency, command) = (Consistency::Quorum, Command::Attempt(attempt));
    let request = KeyRequest { id: None, key: placeholder_key(), timeout: Some(TIMEOUT), consistency, command };
    let values = vec![ScanValue { value: VALUE, expires_at: expiry().ends }];
    let page = ScanPage { entries: vec![ScanEntry { key: key(), version: version(), values }], next: Some(cursor) };
    assert_golden(
        "scan_api",
        [
            ("request", codec::encode(&request)),
            ("page", codec::encode(&Outcome::Values(NonEmpty::one(codec::encode(&page))))),
            ("needs_upgrade", codec::encode(&Outcome::Refused(RequestRefusal::NotAChain))),
            ("invalid_cursor", codec::encode(&Outcome::Refused(RequestRefusal::NoKeyspace))),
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
        Body::Replica(ReplicaRequest::Store {
            round,
            within: TIMEOUT,
            key,
            record,
            stamp,
            keep_for: HintTargets::NONE,
            route,
        })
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

#[test]
fn scan_messages_have_golden_bytes() {
    let id = REQUEST;
    let selection = Selection { after: Some(key()), prefix: VALUE, limit: 200, has_values: true };
    let rows = Rows { rows: Vec::from([(key().into_bytes(), record().encode())]), last: Some(key()) };
    let bodies = [
        ("request", ScanMessage::Request(RowsRequest { id, of: CHAIN, within: TIMEOUT, selection })),
        ("rows", ScanMessage::Reply(id, RowsReply::Rows(CHAIN.epoch, rows))),
        ("refused", ScanMessage::Reply(id, RowsReply::Refused(CHAIN.epoch))),
        ("behind", ScanMessage::Reply(id, RowsReply::Behind)),
        ("elsewhere", ScanMessage::Reply(id, RowsReply::Elsewhere)),
    ];
    assert_golden("scan", bodies.map(|(name, body)| (name, frame(Body::Scan(body)))));
}

#[test]
fn gc_messages_have_golden_bytes() {
    let request =
        |action| GcMessage::Request(REQUEST, gc::Request { partition: PARTITION, epoch: CHAIN.epoch, action });
    let page = || Page::from([(key(), tombstone().encode())]);
    let messages = [
        ("confirm", request(Action::Confirm(page()))),
        ("purge", request(Action::Purge(page()))),
        ("drain", request(Action::Drain)),
        ("done", GcMessage::Done(REQUEST)),
    ];
    assert_golden("gc", messages.map(|(name, message)| (name, frame(Body::Gc(message)))));
}

#[test]
fn stream_messages_have_golden_bytes() {
    let pull = || Pull { partition: PARTITION, epoch: CHAIN.epoch, after: Some(key()), bytes_max: 1 << 15 };
    let rows = [(key().into_bytes(), record()), (Bytes::from_static(b"pear"), tombstone())];
    let batch = stream::Batch::new(rows.iter().map(|(key, record)| (key, record)), true);
    let messages = [
        ("pull", StreamMessage::Pull(pull())),
        ("batch", StreamMessage::Batch(pull(), Some(batch))),
        ("unreadable", StreamMessage::Batch(pull(), None)),
    ];
    assert_golden("stream", messages.map(|(name, message)| (name, frame(Body::Stream(message)))));
}

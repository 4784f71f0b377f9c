//! Proptest strategies and fixed examples for chain replication messages.

use proptest::collection::vec;
use proptest::option::of as perhaps;
use proptest::prelude::*;
use quorate_core::io::message::{ChainAnswer, ChainId, ChainMessage, JoinBase, ObservedValue};
use quorate_core::types::chain_update::{Attempt, Condition, Edit, Forgotten, Update};
use quorate_core::types::dedup::{Clients, Results};
use quorate_core::types::id::{Boot, ClientId, Epoch, GroupId, Incarnation, Key, NamedRequest, PartitionId, RequestId};
use quorate_core::types::time::Duration;
use quorate_core::types::version::{Content, Expiry, Hlc, Record, Version};

fn chain() -> impl Strategy<Value = ChainId> {
    (any::<u8>(), any::<u16>(), any::<u64>()).prop_map(|(group, partition, epoch)| ChainId {
        group: GroupId(group),
        partition: PartitionId(partition),
        epoch: Epoch(epoch),
    })
}
fn request() -> impl Strategy<Value = RequestId> {
    (any::<[u64; 3]>(), any::<u32>()).prop_map(|([incarnation, boot, counter], slot)| RequestId {
        incarnation: Incarnation(incarnation),
        boot: Boot(boot),
        counter,
        slot,
    })
}

fn named() -> impl Strategy<Value = NamedRequest> {
    any::<[u64; 4]>().prop_map(|[incarnation, boot, number, sequence]| NamedRequest {
        client: ClientId { incarnation: Incarnation(incarnation), boot: Boot(boot), number },
        sequence,
    })
}
/// Returns the deduplication state of the update's client.
fn dedup_state(update: &Update) -> Vec<(ClientId, Results)> {
    let changes = Clients::default().plan_changes([update].into_iter(), &mut Default::default(), &Default::default());
    changes.into_iter().filter_map(|(client, results)| Some((client, results?))).collect()
}

/// Generates any chain message, using the shared strategies for keys, contents and versions.
pub(crate) fn message(
    key: BoxedStrategy<Key>,
    content: BoxedStrategy<Content>,
    version: BoxedStrategy<Version>,
) -> impl Strategy<Value = ChainMessage> {
    let value = content.clone().prop_map(|content| match content {
        Content::Value(value) => value,
        Content::Tombstone => bytes::Bytes::new(),
    });
    let when = prop_oneof![
        Just(Condition::Always),
        Just(Condition::Absent),
        Just(Condition::Present),
        version.clone().prop_map(Condition::Version),
        value.clone().prop_map(Condition::Value),
    ];
    let then = prop_oneof![
        value.clone().prop_map(Edit::Put),
        Just(Edit::Delete),
        any::<i64>().prop_map(Edit::Add),
        value.clone().prop_map(Edit::Append),
    ];
    let attempt = (when, then, any::<bool>()).prop_map(|(when, then, tells)| Attempt { when, then, tells });
    let current =
        (version.clone(), perhaps(value.clone())).prop_map(|(version, value)| ObservedValue { version, value });
    let current = perhaps(current).boxed();
    let answer = prop_oneof![
        (version.clone(), current.clone()).prop_map(|(version, before)| ChainAnswer::Done { version, before }),
        current.prop_map(|held| ChainAnswer::Unmet { held }),
        (version.clone(), perhaps(value)).prop_map(|(version, value)| ChainAnswer::Found { version, value }),
        Just(ChainAnswer::Elsewhere),
        Just(ChainAnswer::Unknown),
    ];
    let positioned = version.clone().prop_filter("update positions start at 1", |version| version.hlc > Hlc::ZERO);
    let update = (positioned, request(), perhaps(named()), key.clone(), perhaps(content.clone()), any::<bool>())
        .prop_map(|(version, request_id, named, key, content, is_met)| {
            let expiry = (content.is_some() && !is_met).then_some(Expiry { said: Hlc::ZERO, ends: Some(version.hlc) });
            let is_met = is_met || content.is_some();
            Update { version, request_id, named, request_hash: None, key, content, expiry, is_met }
        })
        .boxed();
    let row =
        (key.clone(), version, content).prop_map(|(key, version, content)| (key, Record::versioned(version, content)));
    let forgotten = vec((any::<u64>(), any::<[u64; 2]>()), 0..4).prop_map(|all| {
        all.into_iter().map(|(incarnation, [boot, last])| (Incarnation(incarnation), (Boot(boot), last))).collect()
    });
    let base = (any::<u64>(), forgotten, update.clone()).prop_map(|(settled, forgotten, update): (_, Forgotten, _)| {
        JoinBase { settled, stored: settled, strangers: forgotten.clone(), forgotten, clients: dedup_state(&update) }
    });
    let optional_key = perhaps(key.clone()).boxed();
    prop_oneof![
        (chain(), request(), perhaps(named()), any::<u64>(), key.clone(), attempt).prop_map(
            |(of, request_id, named, within, key, attempt)| {
                ChainMessage::Order {
                    of,
                    request_id,
                    named,
                    within: Duration::from_micros(within),
                    key,
                    write: Box::new(attempt.into()),
                }
            }
        ),
        (chain(), request(), key, any::<bool>()).prop_map(|(of, request, key, is_for_metadata)| ChainMessage::Read {
            of,
            request,
            key,
            is_for_metadata
        }),
        (request(), answer).prop_map(|(request, answer)| ChainMessage::Answer { request, answer }),
        (chain(), update).prop_map(|(of, update)| ChainMessage::Append { of, update: Box::new(update) }),
        (chain(), any::<u64>()).prop_map(|(of, up_to)| ChainMessage::Committed { of, up_to }),
        (chain(), any::<[u64; 2]>()).prop_map(|(of, [up_to, stored])| ChainMessage::Ready { of, up_to, stored }),
        (chain(), any::<u64>()).prop_map(|(of, round)| ChainMessage::Confirm { of, round }),
        (chain(), any::<u64>()).prop_map(|(of, round)| ChainMessage::Confirmed { of, round }),
        chain().prop_map(|of| ChainMessage::Knock { of }),
        (chain(), any::<u64>(), optional_key.clone()).prop_map(|(of, above, after)| ChainMessage::Fetch {
            of,
            above,
            after
        }),
        (chain(), [optional_key.clone(), optional_key], vec(row, 0..3), base)
            .prop_map(|(of, [after, resume], rows, base)| ChainMessage::Rows { of, after, rows, resume, base }),
        chain().prop_map(|of| ChainMessage::Behind { of }),
    ]
}

/// Returns one message of every kind.
pub(crate) fn examples(key: &Key, version: Version, request: RequestId) -> Vec<ChainMessage> {
    let of = ChainId { group: GroupId(1), partition: PartitionId(12), epoch: Epoch(9) };
    let value = || bytes::Bytes::from_static(b"value");
    let current = ObservedValue { version, value: Some(value()) };
    let attempt = Attempt { when: Condition::Version(version), then: Edit::Put(value()), tells: true };
    let client = ClientId { incarnation: request.incarnation, boot: request.boot, number: 3 };
    let named = Some(NamedRequest { client, sequence: 2 });
    let (key, update) = (
        || key.clone(),
        |content| Update {
            version,
            request_id: request,
            named,
            request_hash: None,
            key: key.clone(),
            content,
            expiry: None,
            is_met: true,
        },
    );
    vec![
        ChainMessage::Order {
            of,
            request_id: request,
            named,
            within: Duration::from_millis(900),
            key: key(),
            write: Box::new(attempt.into()),
        },
        ChainMessage::Read { of, request, key: key(), is_for_metadata: false },
        ChainMessage::Answer { request, answer: ChainAnswer::Done { version, before: Some(current) } },
        ChainMessage::Append { of, update: Box::new(update(Some(Content::Value(value())))) },
        ChainMessage::Committed { of, up_to: 300 },
        ChainMessage::Ready { of, up_to: 299, stored: 298 },
        ChainMessage::Confirm { of, round: 7 },
        ChainMessage::Confirmed { of, round: 7 },
        ChainMessage::Knock { of },
        ChainMessage::Fetch { of, above: 250, after: Some(key()) },
        ChainMessage::Rows {
            of,
            after: None,
            rows: vec![(key(), Record::versioned(version, Content::Tombstone))],
            resume: Some(key()),
            base: JoinBase {
                settled: 300,
                stored: 302,
                forgotten: [(request.incarnation, (request.boot, 4))].into(),
                strangers: [(request.incarnation, (request.boot, 2))].into(),
                clients: dedup_state(&update(None)),
            },
        },
        ChainMessage::Behind { of },
    ]
}

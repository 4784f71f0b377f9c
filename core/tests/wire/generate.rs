//! Proptest strategies for messages of every kind, with lengths around every boundary.

use super::{PAYLOAD_MAX, chain, control, value};
use proptest::prelude::*;
use quorate_core::cluster::{ForwardedLevel, PartitionConfig, ReplicaSlot};
use quorate_core::io::message::{
    Body, ConfigurationMessage, ForwardMessage, ForwardOutcome, Found, HintMessage, IdentityMessage, IdentityRefusal,
    Message, PartitionAtEpoch, RepairMessage, ReplicaRefusal, ReplicaReply, Root,
};
use quorate_core::io::message::{QueryDetail, ReplicaRequest, Round, Route, Sender, TimestampRule};
use quorate_core::types::config::BootstrapConfig;
use quorate_core::types::id::{Boot, Epoch, GroupId, Incarnation, Key, LogPosition, NodeId, PartitionId, RequestId};
use quorate_core::types::keyspace::{Need, Regional};
use quorate_core::types::time::Duration;
use quorate_core::types::version::{Actor, Content, Dot, Expiry, Hlc, Put, Record, Siblings, Summary, Version};

fn hlc() -> impl Strategy<Value = Hlc> {
    (0..=Hlc::MAX.as_ticks()).prop_map(|ticks| Hlc::from_ticks(ticks).unwrap())
}
fn version() -> impl Strategy<Value = Version> {
    let some = (hlc(), any::<u32>(), any::<u64>(), any::<u64>()).prop_map(|(hlc, node, incarnation, sequence)| {
        let actor = Actor { node: NodeId(node), incarnation: Incarnation(incarnation) };
        Version { hlc, dot: Dot { actor, sequence } }
    });
    prop_oneof![1 => Just(Version::ABSENT), 9 => some]
}
fn content() -> impl Strategy<Value = Content> {
    let bytes = prop_oneof![
        4 => 0usize..200,
        1 => Just(0usize),
        2 => PAYLOAD_MAX - 300..PAYLOAD_MAX + 300,
        1 => 0usize..=1 << 20,
        1 => Just(1usize << 20),
    ];
    let value = (bytes, any::<u8>()).prop_map(|(bytes, salt)| Content::Value(value(bytes, salt)));
    prop_oneof![1 => Just(Content::Tombstone), 5 => value]
}
fn key() -> impl Strategy<Value = Key> {
    let bytes = prop_oneof![4 => 1usize..40, 1 => Just(Key::BYTES_MAX), 1 => 1..=Key::BYTES_MAX];
    (bytes, any::<u8>()).prop_map(|(bytes, salt)| Key::new(value(bytes, salt)).unwrap())
}
fn identity() -> impl Strategy<Value = IdentityMessage> {
    let reason = prop_oneof![
        any::<u64>().prop_map(|known| IdentityRefusal::OtherIncarnation { known: Incarnation(known) }),
        Just(IdentityRefusal::SeenTwice),
        any::<u64>().prop_map(|observed| IdentityRefusal::StateLost { heard: LogPosition(observed) }),
        Just(IdentityRefusal::OtherBootstrap),
    ];
    prop_oneof![
        any::<[u64; 4]>().prop_map(|[nonce, lineage, recovered, bootstrap]| IdentityMessage::Introduce {
            nonce,
            lineage,
            recovered: LogPosition(recovered),
            bootstrap
        }),
        any::<[u64; 2]>().prop_map(|[boot, nonce]| IdentityMessage::Known { boot: Boot(boot), nonce }),
        (any::<[u64; 2]>(), reason).prop_map(|([boot, nonce], reason)| IdentityMessage::Refused {
            boot: Boot(boot),
            nonce,
            reason
        }),
        any::<u64>().prop_map(|bootstrap| IdentityMessage::AskIn { bootstrap }),
        any::<u64>().prop_map(|boot| IdentityMessage::Stranger { boot: Boot(boot) }),
    ]
}
fn round() -> impl Strategy<Value = Round> {
    (any::<[u64; 4]>(), any::<[u32; 2]>()).prop_map(|([incarnation, boot, counter, epoch], [slot, phase])| {
        let request = RequestId { incarnation: Incarnation(incarnation), boot: Boot(boot), counter, slot };
        Round { request, phase, epoch: Epoch(epoch) }
    })
}
fn timeout() -> impl Strategy<Value = Duration> {
    any::<u64>().prop_map(Duration::from_micros)
}
fn partition() -> impl Strategy<Value = PartitionConfig> {
    let replica = (any::<u32>(), any::<u64>(), any::<bool>());
    let replica = replica.prop_map(|(node, generation, counted)| ReplicaSlot {
        node: NodeId(node),
        generation: Epoch(generation),
        counted,
    });
    let replicas = || prop::collection::vec(replica.clone(), 0..=usize::from(BootstrapConfig::RF_LIMIT));
    let recovered_at = proptest::option::of((1..1u64 << 63).prop_map(Epoch));
    (any::<(u8, u16, u64)>(), replicas(), replicas(), hlc(), recovered_at).prop_map(
        |((group, partition, epoch), old, new, gc_floor, recovered_at)| {
            let (group, partition, epoch) = (GroupId(group), PartitionId(partition), Epoch(epoch));
            PartitionConfig { group, partition, epoch, old, new, gc_floor, recovered_at }
        },
    )
}
fn configuration() -> impl Strategy<Value = ConfigurationMessage> {
    prop_oneof![
        partition().prop_map(|config| ConfigurationMessage::Newer { config }),
        (any::<u8>(), any::<u16>(), any::<u64>()).prop_map(|(group, partition, epoch)| {
            let (group, partition, epoch) = (GroupId(group), PartitionId(partition), Epoch(epoch));
            ConfigurationMessage::Configured { group, partition, epoch }
        }),
    ]
}
fn replica() -> impl Strategy<Value = ReplicaRequest> {
    let wanted = prop_oneof![Just(QueryDetail::Record), Just(QueryDetail::Summary)];
    let timestamp = prop_oneof![Just(TimestampRule::Fresh), Just(TimestampRule::Existing)];
    prop_oneof![
        (round(), timeout(), key(), wanted, any::<bool>()).prop_map(|(round, timeout, key, wanted, of_hints)| {
            ReplicaRequest::Query { round, within: timeout, key, wanted, of_hints }
        }),
        (round(), timeout(), key(), record(), timestamp, replicas(), route()).prop_map(
            |(round, timeout, key, record, timestamp, keep_for, route)| {
                ReplicaRequest::Store {
                    round,
                    within: timeout,
                    key,
                    record,
                    stamp: timestamp,
                    keep_for: keep_for.into(),
                    route,
                }
            }
        ),
    ]
}
fn route() -> impl Strategy<Value = Route> {
    prop_oneof![
        Just(Route::Direct),
        prop::collection::vec(any::<u32>().prop_map(NodeId), 1..4).prop_map(Route::HandOn),
        any::<u32>().prop_map(|node| Route::HandedOn { coordinator: NodeId(node) }),
    ]
}
fn need() -> impl Strategy<Value = ForwardedLevel> {
    let regional = (0..Regional::ALL.len()).prop_map(|at| Need::Regional(Regional::ALL[at]));
    prop_oneof![any::<u8>().prop_map(Need::Replicas), regional].prop_map(ForwardedLevel::from)
}
/// Generates a version whose dot a replica could have assigned: sequence numbers start at 1.
fn assigned_version() -> impl Strategy<Value = Version> {
    version().prop_map(|Version { hlc, dot }| Version { hlc, dot: Dot { sequence: dot.sequence.max(1), ..dot } })
}
fn summary() -> impl Strategy<Value = Summary> {
    let events = proptest::collection::vec(assigned_version(), 1..4).prop_map(|versions| {
        versions.into_iter().map(Summary::of_event).reduce(|mut all, one| {
            all.join(&one);
            all
        })
    });
    let with_expiry = (version(), expiry())
        .prop_map(|(version, expiry)| Record::versioned(version, Content::Tombstone).with_expiry(expiry).summary());
    prop_oneof![with_expiry, events.prop_map(|summary| summary.expect("the list is not empty"))]
}
fn record() -> impl Strategy<Value = Record> {
    let siblings = proptest::collection::vec((assigned_version(), content(), expiry_time()), 1..4).prop_map(|writes| {
        let apply_put = |(version, content, expiry_time)| {
            let put = Put {
                version,
                content,
                ends: expiry_time,
                seen: Summary::ABSENT,
                values_max: 9,
                bytes_max: 0,
                is_alone: false,
            };
            Siblings::apply_put(None, &put).expect("the first put of a key is accepted").record.into()
        };
        writes.into_iter().map(apply_put).reduce(Record::join).expect("the list is not empty")
    });
    let versioned = (version(), content(), expiry());
    let versioned =
        versioned.prop_map(|(version, content, expiry)| Record::versioned(version, content).with_expiry(expiry));
    prop_oneof![3 => versioned, 1 => siblings]
}
/// Generates an optional expiry time.
fn expiry_time() -> impl Strategy<Value = Option<Hlc>> {
    proptest::option::weighted(0.2, (1..=Hlc::MAX.as_ticks()).prop_map(|ticks| Hlc::from_ticks(ticks).unwrap()))
}
fn expiry() -> impl Strategy<Value = Option<Expiry>> {
    proptest::option::weighted(
        0.2,
        (hlc(), expiry_time()).prop_map(|(set_at, expiry_time)| Expiry { said: set_at, ends: expiry_time }),
    )
}
fn reply() -> impl Strategy<Value = ReplicaReply> {
    let refusal = prop_oneof![
        any::<u64>().prop_map(|by_micros| ReplicaRefusal::ClockAhead { by_micros }),
        partition().prop_map(|config| ReplicaRefusal::StaleEpoch { config }),
        any::<u64>().prop_map(|epoch| ReplicaRefusal::Behind { current: Epoch(epoch) }),
        Just(ReplicaRefusal::NotAReplica),
        Just(ReplicaRefusal::DiskFull),
        Just(ReplicaRefusal::StorageFailed),
    ];
    let found = prop_oneof![summary().prop_map(Found::Summary), record().prop_map(Found::Record)];
    prop_oneof![
        (round(), found).prop_map(|(round, found)| ReplicaReply::Found { round, found }),
        (round(), summary()).prop_map(|(round, held)| ReplicaReply::Stored { round, held }),
        (round(), refusal).prop_map(|(round, refusal)| ReplicaReply::Refused { round, refusal }),
    ]
}
fn forward() -> impl Strategy<Value = ForwardMessage> {
    let end = prop_oneof![
        (summary(), any::<[u8; 2]>()).prop_map(|(held, [acks, hints])| ForwardOutcome::Stored { held, acks, hints }),
        version().prop_map(|version| ForwardOutcome::Unknown { version }),
        Just(ForwardOutcome::NotDone),
        any::<u32>().prop_map(|values| ForwardOutcome::TooManySiblings { values }),
    ];
    let request = || round().prop_map(|round| round.request);
    prop_oneof![
        (
            request(),
            request(),
            any::<[u64; 2]>(),
            timeout(),
            key(),
            content(),
            summary(),
            (need(), any::<bool>(), any::<Option<u64>>())
        )
            .prop_map(
                |(request, request_id, [incarnation, boot], timeout, key, content, seen, (need, is_sloppy, ttl))| {
                    let ttl = ttl.map(Duration::from_micros);
                    let (incarnation, boot) = (Incarnation(incarnation), Boot(boot));
                    ForwardMessage::Write {
                        request,
                        request_id,
                        incarnation,
                        boot,
                        within: timeout,
                        key,
                        content,
                        ttl,
                        seen: Box::new(seen),
                        need,
                        is_sloppy,
                    }
                }
            ),
        (request(), end).prop_map(|(request, end)| ForwardMessage::Ended { request, end }),
    ]
}
fn replicas() -> impl Strategy<Value = Vec<NodeId>> {
    proptest::collection::vec(any::<u32>().prop_map(NodeId), 0..4)
}
fn hint() -> impl Strategy<Value = HintMessage> {
    prop_oneof![
        (key(), replicas()).prop_map(|(key, replicas)| HintMessage::Keep { key, replicas }),
        Just(HintMessage::Offer),
        any::<u32>().prop_map(|bytes| HintMessage::Grant { bytes }),
        (any::<[u64; 2]>(), key(), record(), route()).prop_map(|([number, epoch], key, record, route)| {
            HintMessage::Bring { number, epoch: Epoch(epoch), key, record, route }
        }),
        partition().prop_map(|config| HintMessage::Moved { config }),
        any::<u64>().prop_map(|number| HintMessage::Taken { number }),
        Just(HintMessage::Done),
        (any::<(u8, u16, u64)>(), any::<bool>()).prop_map(|((group, partition, generation), is_filled)| {
            let (group, partition, generation) = (GroupId(group), PartitionId(partition), Epoch(generation));
            match is_filled {
                true => HintMessage::Filled { group, partition, generation },
                false => HintMessage::Fill { group, partition, generation },
            }
        }),
        compared().prop_map(|of| HintMessage::Weigh { of }),
        (compared(), any::<[u64; 4]>(), any::<Vec<u64>>()).prop_map(|(of, leaves, hashes)| HintMessage::Weighed {
            of,
            leaves,
            hashes
        }),
    ]
}
fn compared() -> impl Strategy<Value = PartitionAtEpoch> {
    (any::<(u8, u16, u64)>()).prop_map(|(group, partition, epoch)| PartitionAtEpoch {
        group: GroupId(group),
        partition: PartitionId(partition),
        epoch: Epoch(epoch),
    })
}
fn repair() -> impl Strategy<Value = RepairMessage> {
    let root = (compared(), any::<u64>()).prop_map(|(of, hash)| Root { of, sum: hash });
    let keys = proptest::collection::vec((key(), any::<u64>()), 0..9);
    let optional_key = || proptest::option::of(key());
    prop_oneof![
        any::<Vec<u64>>().prop_map(|hashes| RepairMessage::Compare { hashes }),
        Just(RepairMessage::Equal),
        (proptest::collection::vec(root, 0..9), any::<bool>())
            .prop_map(|(roots, is_whole)| RepairMessage::Roots { roots, is_whole }),
        (compared(), any::<Vec<u64>>()).prop_map(|(of, hashes)| RepairMessage::Ask { of, hashes }),
        (compared(), any::<u16>(), any::<Vec<u64>>()).prop_map(|(of, branches, hashes)| RepairMessage::Leaves {
            of,
            branches,
            hashes
        }),
        (compared(), any::<[u64; 4]>(), optional_key(), optional_key(), keys)
            .prop_map(|(of, leaves, after, until, keys)| { RepairMessage::List { of, leaves, after, until, keys } }),
        compared().prop_map(|of| RepairMessage::Listed { of }),
    ]
}
pub(crate) fn message() -> impl Strategy<Value = Message> {
    // Without the boxes, the generator overflows the stack of an unoptimized test.
    let body = prop_oneof![
        identity().prop_map(Body::Identity).boxed(),
        configuration().prop_map(Body::Configuration).boxed(),
        replica().prop_map(Body::Replica).boxed(),
        reply().prop_map(Body::ReplicaReply).boxed(),
        forward().prop_map(Body::Forward).boxed(),
        hint().prop_map(Body::Hint).boxed(),
        repair().prop_map(Body::Repair).boxed(),
        control::config_log(partition()).prop_map(Body::ConfigLog).boxed(),
        control::membership().prop_map(Body::Membership).boxed(),
        chain::message(key().boxed(), content().boxed(), version().boxed()).prop_map(Body::Chain).boxed(),
    ];
    (any::<[u64; 4]>(), hlc(), body).prop_map(|([incarnation, boot, position, epoch], clock, body)| {
        let (incarnation, boot, position) = (Incarnation(incarnation), Boot(boot), LogPosition(position));
        Message { sender: Sender { incarnation, boot, position }, clock, epoch: Epoch(epoch), body }
    })
}

//! Wire format tests: every message round-trips, and invalid input is rejected with a specific error.

mod batch;
mod chain;
mod control;
mod cost;
mod generate;
mod hello;
mod raw;
mod refused;

use self::raw::{Raw, field, meta_of, nested};
use crate::scaled::scaled;
use bytes::{Bytes, BytesMut};
use proptest::prelude::*;
use quorate_core::cluster::{ForwardedLevel, PartitionConfig, ReplicaSlot};
use quorate_core::io::message::{
    Body, ConfigurationMessage, ForwardMessage, ForwardOutcome, Found, HintMessage, IdentityMessage, IdentityRefusal,
    Message, PartitionAtEpoch, RepairMessage, ReplicaRefusal, ReplicaReply, Root,
};
use quorate_core::io::message::{Class, HintTargets, QueryDetail, ReplicaRequest, Round, Route, Sender, TimestampRule};
use quorate_core::types::id::{
    Boot, ClusterId, Epoch, GroupId, Incarnation, Key, LogPosition, NodeId, PartitionId, RequestId,
};
use quorate_core::types::keyspace::Need;
use quorate_core::types::time::Duration;
use quorate_core::types::version::{Actor, Content, Dot, Expiry, Hlc, Record, Summary, Version};
use quorate_core::wire::{self, Decoder, FrameError, Hello, Limits, Priority};

const CLUSTER: ClusterId = ClusterId(0x0123_4567_89ab_cdef);
const TIMEOUT: Duration = Duration::from_millis(800);
const PAYLOAD_MAX: usize = 64 * 1024 - 40;
const MESSAGE_MAX: usize = 16 * 1024 * 1024 + PAYLOAD_MAX;

/// Returns a non-repeating byte pattern, so that a misplaced part is detected.
fn value(bytes: usize, salt: u8) -> Bytes {
    (0..bytes).map(|at| (at ^ (at >> 8) ^ (at >> 16)) as u8 ^ salt).collect::<Vec<_>>().into()
}

fn message(body: Body) -> Message {
    let sender = Sender { incarnation: Incarnation(0x1111), boot: Boot(2), position: LogPosition(300) };
    Message { sender, clock: Hlc::from_ticks(1_700_000_000_000_000_000).unwrap(), epoch: Epoch(5), body }
}
fn round() -> Round {
    let request = RequestId { incarnation: Incarnation(0x1111), boot: Boot(2), counter: 77, slot: 9 };
    Round { request, phase: 1, epoch: Epoch(4) }
}
fn partition() -> PartitionConfig {
    let replica = |id| ReplicaSlot { node: NodeId(id), generation: Epoch(id.into()), counted: id != 2 };
    let (old, new) = ([1, 2, 3].map(replica).into(), [2, 3, 4].map(replica).into());
    PartitionConfig {
        group: GroupId(1),
        partition: PartitionId(12),
        epoch: Epoch(9),
        old,
        new,
        gc_floor: Hlc::ZERO,
        recovered_at: None,
    }
}
fn version() -> Version {
    let actor = Actor { node: NodeId(3), incarnation: Incarnation(0x2222) };
    Version { hlc: Hlc::from_ticks(1_600_000_000_000_000_000).unwrap(), dot: Dot { actor, sequence: 41 } }
}
fn key() -> Key {
    Key::new(Bytes::from_static(b"apple")).unwrap()
}
fn store(content: Content) -> Message {
    let record = Record::versioned(version(), content);
    let timestamp = TimestampRule::Fresh;
    message(Body::Replica(ReplicaRequest::Store {
        round: round(),
        within: TIMEOUT,
        key: key(),
        record,
        stamp: timestamp,
        keep_for: HintTargets::NONE,
        route: Route::Direct,
    }))
}
/// Returns a store request with the given route.
fn routed(new_route: Route) -> Message {
    let mut message = store(Content::Tombstone);
    let Body::Replica(ReplicaRequest::Store { route, .. }) = &mut message.body else {
        unreachable!("the message is a store request")
    };
    *route = new_route;
    message
}
fn forward(content: Content, ttl: Option<Duration>) -> Message {
    let Round { request, .. } = round();
    message(Body::Forward(ForwardMessage::Write {
        request,
        request_id: RequestId { counter: 76, ..request },
        incarnation: Incarnation(0x2222),
        boot: Boot(3),
        within: TIMEOUT,
        key: key(),
        content,
        ttl,
        seen: Box::new(Summary::of(version())),
        need: ForwardedLevel::Fixed(Need::Replicas(2)),
        is_sloppy: false,
    }))
}
fn forwarded(end: ForwardOutcome) -> Message {
    message(Body::Forward(ForwardMessage::Ended { request: round().request, end }))
}
fn store_of(bytes: usize, salt: u8) -> Message {
    store(Content::Value(value(bytes, salt)))
}
fn unknown_peer_message() -> Message {
    message(Body::Identity(IdentityMessage::Stranger { boot: Boot(8) }))
}

fn encode_to_bytes(message: &Message) -> Bytes {
    wire::encode(CLUSTER, 0, message).into_bytes()
}
fn decoder() -> Decoder {
    Decoder::new(CLUSTER, Limits::default())
}
fn decode_all(decoder: &mut Decoder, input: &mut BytesMut) -> Result<Vec<Message>, FrameError> {
    let mut messages = Vec::new();
    while let Some(message) = decoder.next(input)? {
        messages.push(message);
    }
    Ok(messages)
}

/// Returns one message of every kind.
fn every_kind() -> Vec<Message> {
    let (round, within) = (round(), TIMEOUT);
    let identity = |identity| message(Body::Identity(identity));
    let configuration = |inner| message(Body::Configuration(inner));
    let reply = |reply| message(Body::ReplicaReply(reply));
    let hint = |hint| message(Body::Hint(hint));
    let repair = |repair| message(Body::Repair(repair));
    let of = PartitionAtEpoch { group: GroupId(1), partition: PartitionId(12), epoch: Epoch(9) };
    let record = Record::versioned(version(), Content::Value(Bytes::from_static(b"red")));
    let reason = IdentityRefusal::StateLost { heard: LogPosition(900) };
    let query = ReplicaRequest::Query { round, within, key: key(), wanted: QueryDetail::Summary, of_hints: false };
    let found = Found::Record(Record::versioned(version(), Content::Value(Bytes::from_static(b"red"))));
    let refusal = ReplicaRefusal::ClockAhead { by_micros: 600_000 };
    let expiry = Expiry { said: version().hlc, ends: Some(version().hlc.later_by(TIMEOUT)) };
    let expiring_record =
        Record::versioned(version(), Content::Value(Bytes::from_static(b"red"))).with_expiry(Some(expiry));
    let (group, rebuilt_partition, generation) = (GroupId(1), PartitionId(12), Epoch(9));
    let others = vec![
        identity(IdentityMessage::Introduce { nonce: 6, lineage: 5, recovered: LogPosition(280), bootstrap: 7 }),
        identity(IdentityMessage::Known { boot: Boot(2), nonce: 6 }),
        identity(IdentityMessage::Refused { boot: Boot(2), nonce: 6, reason }),
        unknown_peer_message(),
        identity(IdentityMessage::AskIn { bootstrap: 7 }),
        configuration(ConfigurationMessage::Newer { config: partition() }),
        configuration(ConfigurationMessage::Configured {
            group: GroupId(1),
            partition: PartitionId(12),
            epoch: Epoch(9),
        }),
        message(Body::Replica(query)),
        store(Content::Value(Bytes::from_static(b"red"))),
        store(Content::Tombstone),
        routed(Route::HandOn(vec![NodeId(2), NodeId(300)])),
        routed(Route::HandedOn { coordinator: NodeId(4) }),
        reply(ReplicaReply::Found { round, found: Found::Record(expiring_record) }),
        reply(ReplicaReply::Found { round, found }),
        reply(ReplicaReply::Stored { round, held: Summary::of(version()) }),
        reply(ReplicaReply::Refused { round, refusal }),
        reply(ReplicaReply::Refused { round, refusal: ReplicaRefusal::StaleEpoch { config: partition() } }),
        forward(Content::Value(Bytes::from_static(b"red")), None),
        forward(Content::Value(Bytes::from_static(b"red")), Some(TIMEOUT)),
        forward(Content::Tombstone, None),
        forwarded(ForwardOutcome::Stored { held: Summary::of(version()), acks: 2, hints: 0 }),
        forwarded(ForwardOutcome::NotDone),
        forwarded(ForwardOutcome::TooManySiblings { values: 64 }),
        hint(HintMessage::Keep { key: key(), replicas: vec![NodeId(2), NodeId(300)] }),
        hint(HintMessage::Offer),
        hint(HintMessage::Grant { bytes: 4_096 }),
        hint(HintMessage::Bring { number: 7, epoch: Epoch(5), key: key(), record, route: Route::Direct }),
        hint(HintMessage::Taken { number: 7 }),
        hint(HintMessage::Done),
        hint(HintMessage::Moved { config: partition() }),
        hint(HintMessage::Fill { group, partition: rebuilt_partition, generation }),
        hint(HintMessage::Filled { group, partition: rebuilt_partition, generation }),
        hint(HintMessage::Weigh { of }),
        hint(HintMessage::Weighed { of, leaves: [1, 0, 0, 2], hashes: vec![5, 6] }),
        repair(RepairMessage::Compare { hashes: vec![5, 6] }),
        repair(RepairMessage::Equal),
        repair(RepairMessage::Roots { roots: vec![Root { of, sum: 5 }], is_whole: false }),
        repair(RepairMessage::Ask { of, hashes: vec![5, 6] }),
        repair(RepairMessage::Leaves { of, branches: 3, hashes: vec![5, 6] }),
        repair(RepairMessage::List {
            of,
            leaves: [1, 0, 0, 2],
            after: Some(key()),
            until: None,
            keys: vec![(key(), 6)],
        }),
        repair(RepairMessage::Listed { of }),
    ];
    let chain = chain::examples(&key(), version(), round.request).into_iter().map(Body::Chain);
    others.into_iter().chain(control::examples(partition()).into_iter().chain(chain).map(message)).collect()
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// The format is a contract between builds. If this test fails, revert the change or increase the version.
#[test]
fn encoding_of_every_kind_matches_golden_file() {
    let line = |message: Message| format!("{} {}\n", message.body.kind().name(), hex(&encode_to_bytes(&message)));
    let lines: String = every_kind().into_iter().map(line).collect();
    assert_eq!(lines, include_str!("golden.txt"));
}

#[test]
fn frame_matches_documented_layout() {
    let message = store_of(100, 1);
    let expected = Raw::of(33, &meta_of(&message), &value(100, 1)).with(|raw| raw.stream = 5).bytes();
    assert_eq!(wire::encode(CLUSTER, 5, &message).into_bytes(), expected);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(scaled(64, 512)))]

    #[test]
    fn every_message_round_trips(message in generate::message(), stream: u32) {
        let encoded = wire::encode(CLUSTER, stream, &message);
        if encoded.len() < 10_000 {
            let recorded = serde_json::to_string(&message).unwrap();
            prop_assert_eq!(&serde_json::from_str::<Message>(&recorded).unwrap(), &message);
        }
        let bytes = encoded.clone().into_bytes();
        prop_assert_eq!(encoded.len(), bytes.len());
        for frame in encoded.frames() {
            prop_assert!(frame.len() <= wire::FRAME_BYTES_MAX);
        }
        prop_assert_eq!(wire::decode_whole(CLUSTER, bytes.clone()), Ok(message.clone()));
        let mut input = BytesMut::from(&bytes[..]);
        let mut decoder = decoder();
        prop_assert_eq!(decoder.next(&mut input), Ok(Some(message)));
        prop_assert_eq!(decoder.next(&mut input), Ok(None));
        prop_assert!(input.is_empty());
        prop_assert_eq!(decoder.held_bytes(), 0);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(scaled(8, 64)))]

    #[test]
    fn interleaved_streams_are_reassembled(
        messages in proptest::collection::vec(generate::message(), 1..8),
        choices in proptest::collection::vec(any::<prop::sample::Index>(), 200),
    ) {
        let mut queues: Vec<_> = messages.iter().enumerate()
            .map(|(stream, message)| (wire::encode(CLUSTER, stream as u32, message).into_frames().peekable(), message))
            .collect();
        let (mut input, mut expected) = (BytesMut::new(), Vec::new());
        let mut choices = choices.iter().cycle();
        while !queues.is_empty() {
            let at = choices.next().unwrap().index(queues.len());
            let (frames, message) = &mut queues[at];
            frames.next().unwrap().chunks().for_each(|chunk| input.extend_from_slice(chunk));
            if frames.peek().is_none() {
                expected.push((*message).clone());
                drop(queues.remove(at));
            }
        }
        let mut decoder = decoder();
        prop_assert_eq!(decode_all(&mut decoder, &mut input), Ok(expected));
        prop_assert_eq!(decoder.held_bytes(), 0);
    }

    #[test]
    fn decoding_is_independent_of_read_boundaries(
        messages in proptest::collection::vec(generate::message(), 1..5),
        chunk_sizes in proptest::collection::vec(1usize..100_000, 1..20),
    ) {
        let mut bytes = Bytes::from(messages.iter().flat_map(encode_to_bytes).collect::<Vec<_>>());
        let (mut decoder, mut input, mut decoded) = (decoder(), BytesMut::new(), Vec::new());
        for chunk_size in chunk_sizes.iter().cycle() {
            if bytes.is_empty() {
                break;
            }
            input.extend_from_slice(&bytes.split_to(bytes.len().min(*chunk_size)));
            decoded.extend(decode_all(&mut decoder, &mut input).unwrap());
        }
        prop_assert_eq!(decoded, messages);
    }

    #[test]
    fn random_bytes_never_panic(bytes: Vec<u8>, framed: bool, kind: u8) {
        let bytes = if framed { Raw::of(kind, &bytes, &[]).bytes() } else { bytes.into() };
        let _anything_but_a_panic = wire::decode_whole(CLUSTER, bytes.clone());
        let _anything_but_a_panic = decoder().next(&mut BytesMut::from(&bytes[..]));
        let _anything_but_a_panic = Hello::take(&mut BytesMut::from(&bytes[..]));
    }

    /// The frame has a valid checksum, so the corruption reaches prost and field validation.
    #[test]
    fn corrupt_meta_never_panics(at: prop::sample::Index, byte: u8, tail in 0usize..4) {
        for message in every_kind() {
            let mut meta = meta_of(&message);
            let kind = encode_to_bytes(&message)[5];
            *at.get_mut(&mut meta) = byte;
            if let Ok(decoded) = wire::decode_whole(CLUSTER, Raw::of(kind, &meta, &value(tail, 0)).bytes()) {
                prop_assert_eq!(wire::decode_whole(CLUSTER, encode_to_bytes(&decoded)), Ok(decoded));
            }
        }
    }
}

#[test]
fn byte_by_byte_input_decodes_same_messages() {
    let messages = [
        unknown_peer_message(),
        store_of(0, 0),
        store_of(100, 1),
        store_of(PAYLOAD_MAX * 2, 2),
        unknown_peer_message(),
    ];
    let (mut decoder, mut input, mut decoded) = (decoder(), BytesMut::new(), Vec::new());
    for byte in messages.iter().flat_map(encode_to_bytes) {
        input.extend_from_slice(&[byte]);
        decoded.extend(decoder.next(&mut input).unwrap());
    }
    assert_eq!(decoded, messages);
}

#[test]
fn values_round_trip_at_frame_boundaries() {
    let meta_bytes = meta_of(&store_of(65_000, 0)).len();
    let full = PAYLOAD_MAX - meta_bytes;
    for (bytes, frames) in [
        (0, 1),
        (100, 1),
        (full, 1),
        (full + 1, 2),
        (full + PAYLOAD_MAX, 2),
        (full + PAYLOAD_MAX + 1, 3),
        (1 << 20, 17),
    ] {
        let encoded = wire::encode(CLUSTER, 0, &store_of(bytes, 3));
        assert_eq!(encoded.frames().count(), frames, "{bytes}");
        assert_eq!(wire::decode_whole(CLUSTER, encoded.into_bytes()), Ok(store_of(bytes, 3)), "{bytes}");
    }
}

#[test]
fn unknown_field_is_skipped() {
    for message in every_kind() {
        let bytes = encode_to_bytes(&message);
        let meta = meta_of(&message);
        let tail = &bytes[40 + meta.len()..];
        let unknown = [
            field(15, 0, &[7]),
            field(15, 1, &[7; 8]),
            nested(15, b"what nobody knows yet"),
            field(15, 5, &[7; 4]),
            nested(1, &field(14, 0, &[1])),
        ]
        .concat();
        let later = Raw::of(bytes[5], &[&unknown, &meta[..], &unknown].concat(), tail).bytes();
        assert_eq!(wire::decode_whole(CLUSTER, later), Ok(message));
    }
}

#[test]
fn control_messages_have_priority_over_data() {
    let priority = |message: &Message| wire::encode(CLUSTER, 0, message).priority();
    assert!(Priority::Control < Priority::Small && Priority::Small < Priority::Bulk);
    assert_eq!(priority(&unknown_peer_message()), Priority::Control);
    assert_eq!(priority(&store_of(100, 0)), Priority::Small);
    assert_eq!(priority(&store_of(Class::SMALL_BYTES_MAX, 0)), Priority::Bulk);
}

//! Tests of batch frames.

use std::assert_matches;

use super::*;
use quorate_core::wire::Batch;

const BATCH_KIND: u8 = 3;
const HEADER_BYTES: usize = 40;

/// Encodes messages as a host does: in batches where possible, and in order.
fn encode_all(messages: &[Message]) -> BytesMut {
    let (mut batch, mut out) = (Batch::default(), BytesMut::new());
    for message in messages {
        let before = batch.len();
        if !batch.push(message) {
            batch.finish(CLUSTER, &mut out);
            out.extend_from_slice(&encode_to_bytes(message));
        }
        assert!(batch.len() <= Class::SMALL_BYTES_MAX.min(before + Batch::MESSAGE_BYTES_MAX));
    }
    batch.finish(CLUSTER, &mut out);
    out
}

fn batchable() -> Vec<Message> {
    every_kind().into_iter().filter(|message| Batch::default().push(message)).collect()
}

fn decode_payload(payload: &[u8]) -> Result<Vec<Message>, FrameError> {
    decode_all(&mut decoder(), &mut Raw::of(BATCH_KIND, &[], payload).bytes().into())
}

proptest! {
    #[test]
    fn messages_round_trip_in_order(messages in prop::collection::vec(generate::message(), 0..20)) {
        prop_assert_eq!(decode_all(&mut decoder(), &mut encode_all(&messages)), Ok(messages));
    }
}

#[test]
fn frame_matches_documented_layout() {
    let sent = store_of(3, 0);
    let Body::Replica(ReplicaRequest::Store { round, within, key, record, stamp, .. }) = &sent.body else {
        unreachable!()
    };
    let (sender, request) = (sent.sender, round.request);
    let words = |words: &[u64]| words.iter().flat_map(|word| word.to_le_bytes()).collect::<Vec<u8>>();
    let sized = |bytes: &[u8]| [&(bytes.len() as u16).to_le_bytes(), bytes].concat();
    let origin = words(&[sender.incarnation.0, sender.boot.0, sent.epoch.0, request.incarnation.0, request.boot.0]);
    let entry = [
        vec![if *stamp == TimestampRule::Fresh { 4 } else { 5 }],
        words(&[sender.position.0, sent.clock.as_ticks(), request.counter, round.epoch.0]),
        [request.slot, round.phase].map(u32::to_le_bytes).concat(),
        words(&[within.as_micros()]),
        sized(key.bytes()),
        sized(&record.encode()),
    ]
    .concat();
    let payload = [&[1][..], &origin, &entry, &entry].concat();
    assert_eq!(encode_all(&[sent.clone(), sent]), Raw::of(BATCH_KIND, &[], &payload).bytes());
    assert_matches!(decode_payload(&entry), Err(FrameError::Malformed { field: "origin", .. }));
}

#[test]
fn truncated_payload_is_refused_unless_it_ends_between_messages() {
    let sent = batchable();
    let payload = encode_all(&sent).split_off(HEADER_BYTES);
    let accepted: Vec<_> = (1..=payload.len()).filter_map(|length| decode_payload(&payload[..length]).ok()).collect();
    assert!(sent.len() > 3 && accepted.iter().eq((1..=sent.len()).map(|count| &sent[..count])));
}

#[test]
fn every_changed_byte_is_noticed() {
    let sent = batchable();
    let frame = encode_all(&sent);
    for at in HEADER_BYTES..frame.len() {
        let mut changed = frame.clone();
        changed[at] ^= 0xff;
        assert_ne!(decode_payload(&changed[HEADER_BYTES..]).as_ref(), Ok(&sent), "byte {at}");
        assert_eq!(decode_all(&mut decoder(), &mut changed), Err(FrameError::Checksum));
    }
}

#[test]
fn reused_batch_allocates_nothing() {
    let (mut batch, mut out, message) = (Batch::default(), BytesMut::new(), store_of(100, 0));
    let mut fill = || {
        out.clear();
        while batch.push(&message) {}
        batch.finish(CLUSTER, &mut out);
    };
    fill();
    assert_eq!(allocation_counter::measure(fill).count_total, 0);
}

#[test]
fn decoding_all_at_once_keeps_the_messages_before_an_error() {
    let valid = encode_all(&every_kind());
    let payload = encode_all(&batchable()).split_off(HEADER_BYTES);
    for length in 1..=payload.len() {
        let mut input =
            BytesMut::from(&[&valid[..], &Raw::of(BATCH_KIND, &[], &payload[..length]).bytes(), &valid].concat()[..]);
        let (mut single, mut rest, mut expected) = (decoder(), input.clone(), Vec::new());
        while let Ok(Some(message)) = single.next(&mut rest) {
            expected.push(message);
        }
        let (mut decoder, mut messages) = (decoder(), Vec::new());
        let result = decoder.decode_all(&mut input, &mut messages);
        assert_eq!((result, messages), (single.next(&mut rest).map(drop), expected));
        assert_eq!(decoder.next(&mut input).map(drop), result, "an error is permanent");
    }
}

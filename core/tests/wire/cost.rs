//! Tests the allocations and value copies made by encoding and decoding.

use super::*;
use quorate_core::types::version::VersionedValue;
use quorate_core::wire::Encoded;

#[test]
fn long_message_allocates_one_buffer_after_first_complete_frame() {
    let bytes = encode_to_bytes(&store_of(1 << 20, 0));
    let (mut decoder, mut input) = (decoder(), BytesMut::from(&bytes[..wire::FRAME_BYTES_MAX - 1]));
    let waiting = allocation_counter::measure(|| assert_eq!(decoder.next(&mut input), Ok(None)));
    assert_eq!(waiting.bytes_max, 0, "a declared length alone allocates nothing");
    let mut input = BytesMut::from(&bytes[..]);
    let reassembly = allocation_counter::measure(|| assert!(decoder.next(&mut input).unwrap().is_some()));
    assert!(reassembly.bytes_total < bytes.len() as u64 + 4096, "{} bytes", reassembly.bytes_total);
}

#[test]
fn short_message_encodes_with_one_allocation_and_decodes_without_copy() {
    let message = store_of(100, 0);
    let Body::Replica(ReplicaRequest::Store {
        record: Record::Stamped(VersionedValue { content: Content::Value(sent), .. }),
        ..
    }) = &message.body
    else {
        unreachable!()
    };
    // The first clone of a `Bytes` allocates its reference count. A value read from a connection already has one.
    let _shared = sent.clone();
    let mut encoded: Option<Encoded> = None;
    let writing = allocation_counter::measure(|| encoded = Some(wire::encode(CLUSTER, 0, &message)));
    assert_eq!(writing.count_total, 1);
    let encoded = encoded.unwrap();
    let chunks: Vec<_> = encoded.chunks().collect();
    assert_eq!(chunks.len(), 2);
    assert_eq!(chunks[1].as_ptr(), sent.as_ptr(), "the value's buffer is shared, not copied");

    let bytes = encoded.into_bytes();
    let (range, whole) = (bytes.as_ptr_range(), bytes.clone());
    let mut decoded = None;
    let reading = allocation_counter::measure(|| decoded = Some(wire::decode_whole(CLUSTER, whole).unwrap()));
    assert_eq!(reading.count_total, 0);
    let Some(Body::Replica(ReplicaRequest::Store {
        key,
        record: Record::Stamped(VersionedValue { content: Content::Value(received), .. }),
        ..
    })) = decoded.map(|message| message.body)
    else {
        unreachable!()
    };
    assert!(
        range.contains(&received.as_ptr()) && range.contains(&key.bytes().as_ptr()),
        "key and value are slices of the input"
    );
}

#[test]
fn long_value_is_not_copied_when_encoded() {
    let sent = value(1 << 20, 0);
    let encoded = wire::encode(CLUSTER, 0, &store(Content::Value(sent.clone())));
    let range = sent.as_ptr_range();
    assert!(encoded.frames().all(|frame| range.contains(&frame.value.as_ptr())));
}

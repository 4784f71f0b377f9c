//! Fuzz target for the wire decoders.
//!
//! The first byte selects how the rest is used: as raw input, or to build frames with valid magic, cluster, lengths and
//! checksums, so that the input reaches reassembly, prost and field validation. Every accepted message must survive a
//! round trip, and the decoder must stay within its memory limits.
#![no_main]

use bytes::{Bytes, BytesMut};
use libfuzzer_sys::fuzz_target;
use quorate_core::io::wire::{self, Decoder, Hello, Limits};
use quorate_core::types::id::ClusterId;

const CLUSTER: ClusterId = ClusterId(7);
/// Must equal the version in the frame header, or the decoder rejects every built frame.
const HEADER_VERSION: u8 = 3;
const PAYLOAD_BYTES_MAX: usize = wire::FRAME_BYTES_MAX - 40;
const LIMITS: Limits = Limits { message_bytes_max: 200_000, streams_max: 3 };

fuzz_target!(|data: &[u8]| {
    let Some((&mode, data)) = data.split_first() else { return };
    let bytes = if mode & 1 == 0 { data.to_vec() } else { build_frames(data) };
    if let Ok(message) = wire::decode_whole(CLUSTER, Bytes::from(bytes.clone())) {
        let encoded = wire::encode(CLUSTER, 0, &message).into_bytes();
        assert_eq!(wire::decode_whole(CLUSTER, encoded), Ok(message));
    }
    if let Ok(Some(hello)) = Hello::take(&mut BytesMut::from(&bytes[..])) {
        assert_eq!(Hello::take(&mut BytesMut::from(&hello.encode()[..])), Ok(Some(hello)));
    }
    let mut decoder = Decoder::new(CLUSTER, LIMITS);
    let mut input = BytesMut::new();
    // Feed the input in chunks, as a connection would. Limit their number so that long inputs stay fast.
    for chunk in bytes.chunks(1 + bytes.len() / 64 + usize::from(mode >> 1) * 509) {
        input.extend_from_slice(chunk);
        loop {
            match decoder.next(&mut input) {
                Ok(Some(_)) => assert!(decoder.held_bytes() <= LIMITS.bytes_max()),
                Ok(None) => break,
                Err(error) => {
                    assert_eq!(decoder.held_bytes(), 0);
                    assert_eq!(decoder.next(&mut input), Err(error), "the first error is permanent");
                    return;
                }
            }
        }
        assert!(input.len() < wire::FRAME_BYTES_MAX + chunk.len(), "a complete frame was not consumed");
    }
});

/// Builds well-formed frames from `data`. Each frame consumes 4 bytes and part of its payload.
///
/// The first 30 bytes define the shape (kind, number of parts, lengths) of five streams, so the frames of a stream are
/// consistent unless a mutation changes that. A payload starts with bytes from `data` and is padded with zeros.
/// Otherwise a full frame would need 64 KiB of input, and the fuzzer would never reach a second one.
fn build_frames(data: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::new();
    let Some((shapes, mut data)) = data.split_first_chunk::<30>() else { return bytes };
    while let Some((&[stream, part, variation, prefix_bytes], rest)) = data.split_first_chunk::<4>() {
        let shape = &shapes[usize::from(stream % 5) * 6..][..6];
        // Occasionally put a frame of another message on the same stream.
        let kind = if variation & 0xc0 == 0xc0 { variation & 0x3f } else { shape[0] };
        let parts = usize::from(shape[1] % 4);
        let last = 1 + usize::from(u16::from_le_bytes([shape[2], shape[3]])) % PAYLOAD_BYTES_MAX;
        let meta_bytes = usize::from(u16::from_le_bytes([shape[4], shape[5]]));
        let message_bytes = parts * PAYLOAD_BYTES_MAX + last;
        let offset = usize::from(part % 4) * PAYLOAD_BYTES_MAX;
        let payload_bytes = message_bytes.saturating_sub(offset).min(PAYLOAD_BYTES_MAX);
        let is_last = offset + payload_bytes >= message_bytes;
        let start = bytes.len();
        bytes.extend(b"QRTm");
        bytes.extend([HEADER_VERSION, kind, variation % 3, u8::from(is_last)]);
        bytes.extend(CLUSTER.0.to_le_bytes());
        bytes.extend(u32::from(stream % 5).to_le_bytes());
        for length in [message_bytes, meta_bytes, offset, payload_bytes] {
            bytes.extend((length as u32).to_le_bytes());
        }
        let (prefix, rest) = rest.split_at(rest.len().min(payload_bytes).min(prefix_bytes.into()));
        let mut payload = prefix.to_vec();
        payload.resize(payload_bytes, 0);
        let checksum = crc32c::crc32c_append(crc32c::crc32c(&bytes[start..]), &payload);
        bytes.extend(checksum.to_le_bytes());
        bytes.extend(payload);
        data = rest;
    }
    bytes
}

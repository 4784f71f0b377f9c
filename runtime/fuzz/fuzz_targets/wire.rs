//! Fuzz target for the wire decoders.
//!
//! The first byte selects how the rest is used: as raw input, as one frame to repair, or to build frames. The last two
//! have a valid cluster, lengths and checksums, so that the input reaches reassembly, prost and field validation. Every
//! accepted message must survive a round trip, and the decoder must stay within its memory limits.
#![no_main]

use bytes::{Bytes, BytesMut};
use libfuzzer_sys::fuzz_target;
use quorate_core::types::id::ClusterId;
use quorate_core::wire::{self, Decoder, Hello, Limits};
use quorate_fuzz::seeds::{self, Seeds};

const CLUSTER: ClusterId = ClusterId(7);
/// Must equal the version in the frame header, or the decoder rejects every built frame.
const HEADER_VERSION: u8 = 3;
const HEADER_BYTES: usize = 40;
const PAYLOAD_BYTES_MAX: usize = wire::FRAME_BYTES_MAX - HEADER_BYTES;
const LIMITS: Limits = Limits { message_bytes_max: 200_000, streams_max: 3 };

const RAW: u8 = 0;
const REPAIRED: u8 = 2;

fuzz_target!(init: seeds::write(add_seeds), |data: &[u8]| decode(data));

fn decode(data: &[u8]) {
    let Some((&mode, data)) = data.split_first() else { return };
    let bytes = match mode % 4 {
        RAW => data.to_vec(),
        REPAIRED => repair_frame(data),
        _ => build_frames(data),
    };
    if let Ok(message) = wire::decode_whole(CLUSTER, Bytes::from(bytes.clone())) {
        let encoded = wire::encode(CLUSTER, 0, &message).into_bytes();
        assert_eq!(wire::decode_whole(CLUSTER, encoded), Ok(message));
    }
    if let Ok(Some(hello)) = Hello::take(&mut BytesMut::from(&bytes[..])) {
        assert_eq!(Hello::take(&mut BytesMut::from(&hello.encode()[..])), Ok(Some(hello)));
    }
    if let Ok(Some((hello, names, extension))) = Hello::take_with_extension(&mut BytesMut::from(&bytes[..])) {
        let encoded = hello.encode_with_extension(&names, extension.clone());
        // The names may differ, because encoding truncates them.
        let (again, _, extension_again) = Hello::take_with_extension(&mut encoded[..].into()).unwrap().unwrap();
        assert_eq!((again, extension_again), (hello, extension));
    }
    let mut decoder = Decoder::new(CLUSTER, LIMITS);
    let mut input = BytesMut::new();
    // Feed the input in chunks, as a connection would. Limit their number so that long inputs stay fast.
    for chunk in bytes.chunks(1 + bytes.len() / 64 + usize::from(mode / 4) * 1_021) {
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
}

/// Treats `data` as a message of one frame, and sets its cluster, lengths and checksum.
fn repair_frame(data: &[u8]) -> Vec<u8> {
    let mut frame = data.to_vec();
    let Some((header, payload)) = frame.split_first_chunk_mut::<HEADER_BYTES>() else { return frame };
    let length = payload.len() as u32;
    let meta_bytes = u32::from_le_bytes(header[24..28].try_into().unwrap()).min(length);
    header[8..16].copy_from_slice(&CLUSTER.0.to_le_bytes());
    header[20..36].copy_from_slice([length, meta_bytes, 0, length].map(u32::to_le_bytes).as_flattened());
    let checksum = crc32c::crc32c_append(crc32c::crc32c(&header[..36]), payload);
    header[36..].copy_from_slice(&checksum.to_le_bytes());
    frame
}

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

fn add_seeds(seeds: &Seeds) {
    for file in [seeds.files("wire", "golden.txt"), seeds.files("stored", "hello.hex")].concat() {
        for line in String::from_utf8(file).unwrap().lines() {
            let Some(hex) = line.split(' ').next_back().filter(|hex| hex.starts_with("5152546d")) else { continue };
            let byte = |at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap();
            let frame: Vec<u8> = (0..hex.len()).step_by(2).map(byte).collect();
            seeds.add(RAW, &frame);
            seeds.add(REPAIRED, &frame);
        }
    }
}

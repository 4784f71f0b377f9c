//! Builds frames by hand from the documented header layout, independently of the code under test. This also checks the
//! documentation.

use super::{CLUSTER, encode_to_bytes};
use bytes::Bytes;
use quorate_core::io::message::Message;

/// A frame in the documented layout. Any field may be set to an invalid value.
#[derive(Clone)]
pub(crate) struct Raw {
    pub(crate) magic: [u8; 4],
    pub(crate) version: u8,
    pub(crate) kind: u8,
    pub(crate) priority: u8,
    pub(crate) flags: u8,
    pub(crate) cluster: u64,
    pub(crate) stream: u32,
    pub(crate) message_bytes: u32,
    pub(crate) meta_bytes: u32,
    pub(crate) offset: u32,
    pub(crate) payload_bytes: u32,
    pub(crate) payload: Vec<u8>,
}

impl Raw {
    pub(crate) fn of(kind: u8, meta: &[u8], tail: &[u8]) -> Self {
        let payload = [meta, tail].concat();
        let bytes = payload.len() as u32;
        Self {
            magic: *b"QRTm",
            version: 3,
            kind,
            priority: 1,
            flags: 1,
            cluster: CLUSTER.0,
            stream: 0,
            message_bytes: bytes,
            meta_bytes: meta.len() as u32,
            offset: 0,
            payload_bytes: bytes,
            payload,
        }
    }
    pub(crate) fn with(mut self, change: impl FnOnce(&mut Self)) -> Self {
        change(&mut self);
        self
    }
    pub(crate) fn bytes(&self) -> Bytes {
        let mut bytes = self.magic.to_vec();
        bytes.extend([self.version, self.kind, self.priority, self.flags]);
        bytes.extend(self.cluster.to_le_bytes());
        for number in [self.stream, self.message_bytes, self.meta_bytes, self.offset, self.payload_bytes] {
            bytes.extend(number.to_le_bytes());
        }
        let checksum = crc32c::crc32c_append(crc32c::crc32c(&bytes), &self.payload);
        bytes.extend(checksum.to_le_bytes());
        bytes.extend(&self.payload);
        bytes.into()
    }
}

/// Returns the meta of a single-frame message.
pub(crate) fn meta_of(message: &Message) -> Vec<u8> {
    let bytes = encode_to_bytes(message);
    let meta_bytes = u32::from_le_bytes(bytes[24..28].try_into().unwrap()) as usize;
    bytes[40..40 + meta_bytes].to_vec()
}
/// Encodes a protobuf field: its tag and wire type, followed by `content`.
pub(crate) fn field(tag: u8, wire_type: u8, content: &[u8]) -> Vec<u8> {
    [&[tag << 3 | wire_type], content].concat()
}
pub(crate) fn nested(tag: u8, content: &[u8]) -> Vec<u8> {
    field(tag, 2, &[&[content.len() as u8], content].concat())
}

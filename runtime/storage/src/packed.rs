//! Compact keys and values for the hash tables that hold rows in memory.
//!
//! Such a table is larger than the CPU's caches, so each pointer that a lookup follows costs a cache miss, as does
//! freeing an old value. Short keys are therefore stored in the table itself, and small values are overwritten in place.

use bytes::{Bytes, BytesMut};
use quorate_core::types::row::{Row, RowValue};
use quorate_core::types::version::{Content, Record, Version, plain_value_version};
use smallvec::SmallVec;

/// A larger value is shared with its readers instead of being copied for each.
const COPIED_BYTES_MAX: usize = 1024;
const CACHE_LINE_BYTES: usize = 64;

/// The encoded key of a row.
pub(crate) type PackedKey = SmallVec<u8, 32>;

pub(crate) fn pack_key(row: &Row) -> PackedKey {
    let range = row.range.encode();
    let mut inline = [0; 32];
    let Some(rest) = inline[range.len()..].get_mut(..row.key.len()) else {
        return [&range[..], &row.key].concat().into();
    };

    rest.copy_from_slice(&row.key);
    inline[..range.len()].copy_from_slice(&range);
    PackedKey::inline_with_length(inline, range.len() + row.key.len())
}

/// Encodes a record in a buffer that is used again and again.
pub(crate) fn encode_in<'a>(buffer: &'a mut BytesMut, record: &Record) -> &'a [u8] {
    buffer.clear();
    if let Some(value) = record.put_head(buffer) {
        buffer.extend_from_slice(value);
    }
    buffer
}

/// The value of a row.
pub(crate) enum PackedValue {
    Record(Vec<u8>),
    /// Most rows of the partition index hold one number.
    Number([u8; 8]),
    Shared(Box<RowValue>),
}

impl PackedValue {
    /// Packs a value. If it will be shared, it first passes through `detach`.
    pub(crate) fn new(value: RowValue, detach: impl FnOnce(RowValue) -> RowValue) -> Self {
        match &value {
            RowValue::Record(record) if record.encoded_bytes() <= COPIED_BYTES_MAX => {
                Self::Record(record.encode().into())
            }
            RowValue::Bytes(bytes) if bytes.len() == 8 => Self::Number(std::array::from_fn(|at| bytes[at])),
            _ => Self::Shared(Box::new(detach(value))),
        }
    }

    /// Replaces a record with one of `length` encoded bytes, if that fills at least half of its buffer. Otherwise
    /// returns false. The memory in use does not change.
    pub(crate) fn overwrite<B: AsRef<[u8]>>(&mut self, length: usize, encode: impl FnOnce() -> B) -> bool {
        let Self::Record(buffer) = self else { return false };
        let fits = (buffer.capacity() / 2..=buffer.capacity()).contains(&length);
        if fits {
            buffer.clear();
            buffer.extend_from_slice(encode().as_ref());
        }
        fits
    }

    pub(crate) fn unpack(&self) -> RowValue {
        match self {
            Self::Record(bytes) => {
                RowValue::Record(Record::decode(Bytes::copy_from_slice(bytes)).expect("an encoded record decodes"))
            }
            Self::Number(bytes) => RowValue::Bytes(Bytes::copy_from_slice(bytes)),
            Self::Shared(value) => RowValue::clone(value),
        }
    }

    /// Like [`Self::unpack`], but a record's value may be empty, which saves its copy.
    pub(crate) fn unpack_metadata(&self) -> RowValue {
        match self.plain_version() {
            Some(version) => RowValue::Record(Record::versioned(version, Content::Value(Bytes::new()))),
            None => self.unpack(),
        }
    }

    /// Returns the version of a small single value without an expiry.
    pub(crate) fn plain_version(&self) -> Option<Version> {
        if let Self::Record(bytes) = self { plain_value_version(bytes) } else { None }
    }

    /// Reads the first cache lines of a record, and its last one.
    pub(crate) fn warm_cpu_cache(&self) {
        if let Self::Record(bytes) = self {
            std::hint::black_box([bytes.first(), bytes.get(CACHE_LINE_BYTES), bytes.last()].map(|byte| byte.copied()));
        }
    }

    pub(crate) fn heap_bytes(&self) -> usize {
        match self {
            Self::Record(bytes) => bytes.capacity(),
            Self::Number(_) => 0,
            Self::Shared(value) => size_of::<RowValue>() + value.bytes(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_core::types::version::{Content, Version};
    use std::convert::identity;

    fn record(length: usize) -> Record {
        Record::versioned(Version::ABSENT, Content::Value(vec![length as u8; length].into()))
    }

    #[test]
    fn values_of_every_size_round_trip() {
        for length in 0..COPIED_BYTES_MAX + 2 {
            for value in [RowValue::Record(record(length)), RowValue::Bytes(vec![7; length].into())] {
                assert_eq!(PackedValue::new(value.clone(), identity).unpack(), value);
            }
        }
    }

    #[test]
    fn overwrite_keeps_the_size_and_earlier_reads() {
        for (length, fits) in [(0, false), (60, true), (100, true), (101, false)] {
            let mut packed = PackedValue::new(RowValue::Record(record(100)), identity);
            let (read, bytes, encoded) = (packed.unpack(), packed.heap_bytes(), record(length).encode());
            assert_eq!(packed.overwrite(encoded.len(), || &encoded), fits);
            assert_eq!(packed.unpack(), RowValue::Record(record(if fits { length } else { 100 })));
            assert_eq!((read, bytes), (RowValue::Record(record(100)), packed.heap_bytes()));
        }
    }
}

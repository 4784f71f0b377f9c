//! The encodings of format 1: records and log operands.
//!
//! All integers are little-endian.
//!
//! ```text
//! record    hlc u64 | node u32 | incarnation u64 | sequence u64 | 0 tombstone, 1 value | value
//! operand   1 | key length u16 | key | record
//!           2 | fact, postcard
//! ```

use bytes::{Buf, Bytes};
use quorate_core::types::id::{Incarnation, Key, NodeId};
use quorate_core::types::version::{Actor, Content, Dot, Hlc, Record, Version};

use super::facts::Fact;

/// One record of the log.
pub(super) enum Operand {
    Merge(Key, Record),
    Fact(Fact),
}

/// Decodes a log operand. Returns `None` if the bytes are invalid.
pub(super) fn decode_operand(mut bytes: Bytes) -> Option<Operand> {
    match bytes.try_get_u8().ok()? {
        1 => {
            let length = usize::from(bytes.try_get_u16_le().ok()?);
            let key = Key::new(Bytes::copy_from_slice(bytes.get(..length)?)).ok()?;
            Some(Operand::Merge(key, decode_record(bytes.split_off(length))?))
        }
        2 => postcard::from_bytes(&bytes).ok().map(Operand::Fact),
        _ => None,
    }
}

/// Decodes a record. Returns `None` if the bytes are invalid.
pub(super) fn decode_record(mut bytes: Bytes) -> Option<Record> {
    let hlc = Hlc::from_ticks(bytes.try_get_u64_le().ok()?)?;
    let node = NodeId(bytes.try_get_u32_le().ok()?);
    let incarnation = Incarnation(bytes.try_get_u64_le().ok()?);
    let dot = Dot { actor: Actor { node, incarnation }, sequence: bytes.try_get_u64_le().ok()? };
    let content = match bytes.try_get_u8().ok()? {
        0 if bytes.is_empty() => Content::Tombstone,
        1 => Content::Value(bytes),
        _ => return None,
    };
    Some(Record::versioned(Version { hlc, dot }, content))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn truncated_and_unknown_operands_are_rejected() {
        let tombstone = [&[1, 2, 0][..], b"ab", &[7; 28], &[0]].concat();
        let decode = |bytes: &[u8]| decode_operand(Bytes::copy_from_slice(bytes));
        assert!(matches!(decode(&tombstone), Some(Operand::Merge(_, record)) if record.is_deleted()));
        for length in 0..tombstone.len() {
            assert!(decode(&tombstone[..length]).is_none(), "{length} bytes");
        }
        assert!(decode(&[&tombstone[..], b"value"].concat()).is_none(), "a tombstone has no value");
        assert!(decode(&[3]).is_none() && decode(&[2, 9]).is_none());
    }
}

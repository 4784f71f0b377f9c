//! The row keys of the expiry index. See the module `index`.

use crate::types::id::Key;
use crate::types::row::{Row, RowKind, RowRange};
use crate::types::version::Hlc;
use bytes::{BufMut, Bytes, BytesMut};

/// Length of the expiry timestamp that precedes the record's key in an expiry index key.
pub(super) const EXPIRY_PREFIX_BYTES: usize = 8;

/// Returns the expiry time encoded in an expiry index key.
pub(crate) fn decode_expiry_time(index_key: &[u8]) -> Option<Hlc> {
    index_key.first_chunk().and_then(|ticks: &[u8; EXPIRY_PREFIX_BYTES]| Hlc::from_ticks(u64::from_be_bytes(*ticks)))
}

/// Returns the expiry time and the record's key in an expiry index key.
pub(crate) fn decode_expiry_entry(index_key: &Bytes) -> Option<(Hlc, Key)> {
    Some((decode_expiry_time(index_key)?, Key::new(index_key.slice(EXPIRY_PREFIX_BYTES..)).ok()?))
}

/// Returns the expiry index row for a data row with a value that expires at `expires_at`.
pub(super) fn expiry_row(Row { range, key }: &Row, expires_at: Hlc) -> Row {
    let mut index_key = BytesMut::with_capacity(EXPIRY_PREFIX_BYTES + key.len());
    index_key.put_u64(expires_at.as_ticks());
    index_key.put_slice(key);
    RowRange { kind: RowKind::Expiry, ..*range }.row(index_key.freeze())
}

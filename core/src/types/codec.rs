//! The postcard codec, used both on disk and for the message payload that follows the metadata.

use alloc::vec;
use bytes::Bytes;
use postcard::ser_flavors::Size;
use serde::Serialize;

/// Returns the encoded size of a value in bytes.
pub(crate) fn size(what: &impl Serialize) -> usize {
    postcard::serialize_with_flavor(what, Size::default()).expect("the value always serializes")
}

/// Encodes a value. The size is computed first, because a growing buffer needs five allocations per chain update, and
/// one more to become shared.
pub(crate) fn encode(what: &impl Serialize) -> Bytes {
    let mut bytes = vec![0; size(what)];
    postcard::to_slice(what, &mut bytes).expect("the buffer has the measured size");
    bytes.into()
}

//! Plain data as bytes, the same on disks and behind the meta of a message.

use alloc::vec;
use bytes::Bytes;
use postcard::ser_flavors::Size;
use serde::Serialize;

/// How many bytes it takes.
pub(crate) fn size(what: &impl Serialize) -> usize {
    postcard::serialize_with_flavor(what, Size::default()).expect("it is plain data")
}

/// Measured first: a buffer that grows is allocated five times for one update of a chain, and once more to be shared.
pub(crate) fn encode(what: &impl Serialize) -> Bytes {
    let mut bytes = vec![0; size(what)];
    postcard::to_slice(what, &mut bytes).expect("there is room for it");
    bytes.into()
}

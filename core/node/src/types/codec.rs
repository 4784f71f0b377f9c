//! The postcard codec, used both on disk and for the message payload that follows the metadata.

use alloc::vec;
use bytes::Bytes;
use postcard::ser_flavors::Size;
use serde::{Deserialize, Deserializer, Serialize};

/// Returns the encoded size of a value in bytes.
pub(crate) fn encoded_size(value: &impl Serialize) -> usize {
    postcard::serialize_with_flavor(value, Size::default()).expect("the value always serializes")
}

/// Encodes a value. The size is computed first, because a growing buffer needs five allocations per chain update, and
/// one more to become shared.
pub(crate) fn encode(value: &impl Serialize) -> Bytes {
    let mut bytes = vec![0; encoded_size(value)];
    postcard::to_slice(value, &mut bytes).expect("the buffer has the measured size");
    bytes.into()
}

/// Reads a field at the end of a serialized node or payload. In that of an earlier release the input ends before it.
pub(crate) fn if_present<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(from: D) -> Result<T, D::Error> {
    Ok(T::deserialize(from).unwrap_or_default())
}

/// Stores a value as an option that is `None` for its default.
pub(crate) mod none_if_default {
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    pub(crate) fn serialize<S: Serializer, T: Serialize + Default + PartialEq>(
        value: &T,
        to: S,
    ) -> Result<S::Ok, S::Error> {
        Some(value).filter(|value| **value != T::default()).serialize(to)
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(
        from: D,
    ) -> Result<T, D::Error> {
        Option::deserialize(from).map(Option::unwrap_or_default)
    }
}

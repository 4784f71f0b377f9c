//! The postcard codec, used both on disk and for the message payload that follows the metadata.

use alloc::vec;
use bytes::Bytes;
use core::fmt;
use core::marker::PhantomData;
use serde::de::{DeserializeOwned, Error, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};

/// Returns the encoded size of a value in bytes.
pub(crate) fn encoded_size(value: &impl Serialize) -> usize {
    postcard::serialized_size(value).expect("the value always serializes")
}

/// Encodes a value. The size is computed first, because a growing buffer needs five allocations per chain update, and
/// one more to become shared.
pub(crate) fn encode(value: &impl Serialize) -> Bytes {
    let mut bytes = vec![0; encoded_size(value)];
    postcard::to_slice(value, &mut bytes).expect("the buffer has the measured size");
    bytes.into()
}

/// Decodes a field that an earlier release did not write, and returns it with the bytes that follow it. It is the default
/// only if no bytes remain.
pub(crate) fn take_if_present<T: DeserializeOwned + Default>(bytes: &[u8]) -> Option<(T, &[u8])> {
    if bytes.is_empty() { Some((T::default(), bytes)) } else { postcard::take_from_bytes(bytes).ok() }
}

/// Reads a part that an earlier release did not have. It is the default if no bytes remain; any other error is an error.
///
/// Serde cannot ask for the end of the input. The part is therefore read as a tuple of one, which costs no byte, and
/// whose length postcard reports as unknown exactly if the input is empty.
pub(crate) fn if_present<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(from: D) -> Result<T, D::Error> {
    struct Part<T>(PhantomData<T>);

    impl<'de, T: Deserialize<'de> + Default> Visitor<'de> for Part<T> {
        type Value = T;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("an appended part")
        }

        fn visit_seq<A: SeqAccess<'de>>(self, mut tuple: A) -> Result<T, A::Error> {
            if tuple.size_hint().is_none() {
                return Ok(T::default());
            }
            tuple.next_element()?.ok_or_else(|| A::Error::invalid_length(0, &self))
        }
    }

    // JSON names its fields, so `serde(default)` covers a missing one.
    if from.is_human_readable() { T::deserialize(from) } else { from.deserialize_tuple(1, Part(PhantomData)) }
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

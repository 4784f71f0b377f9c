//! Human-readable serialization: `n4` is a node, `c1` a client and `0x1b2c` a seed. Keys and values are written as text
//! where possible.
//!
//! Each submodule is for use with `#[serde(with = ...)]`. Input that is not in the expected form is rejected.

use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::fmt;

/// Maximum size of one value in a file, literal or as a fill. It is twice the store's limit, so that plans can contain
/// oversized writes.
pub const VALUE_BYTES_MAX: usize = 2 << 20;

/// A node ID, written as `n4`.
pub mod node {
    use super::{Deserializer, Serializer, parse_prefixed_number};
    use quorate_core::types::id::NodeId;

    /// Serializes a node ID as `n4`.
    ///
    /// # Errors
    /// Returns the serializer's error.
    pub fn serialize<S: Serializer>(node: &NodeId, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(node)
    }

    /// Deserializes a node ID from `n4`.
    ///
    /// # Errors
    /// Fails for any other form.
    pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<NodeId, D::Error> {
        parse_prefixed_number(from, 'n').map(NodeId)
    }
}

/// A list of node IDs, written as `["n1","n2"]`.
pub mod nodes {
    use super::{Deserialize, Deserializer, Serialize, Serializer};
    use quorate_core::types::id::NodeId;

    #[derive(Serialize, Deserialize)]
    #[serde(transparent)]
    struct Name(#[serde(with = "crate::names::node")] NodeId);

    /// Serializes node IDs as `["n1","n2"]`.
    ///
    /// # Errors
    /// Returns the serializer's error.
    pub fn serialize<S: Serializer>(nodes: &[NodeId], to: S) -> Result<S::Ok, S::Error> {
        to.collect_seq(nodes.iter().map(|&node| Name(node)))
    }

    /// Deserializes node IDs from `["n1","n2"]`.
    ///
    /// # Errors
    /// Fails for any other form.
    pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<NodeId>, D::Error> {
        Ok(Vec::<Name>::deserialize(from)?.into_iter().map(|Name(node)| node).collect())
    }
}

/// A client number, written as `c1`.
pub mod client {
    use super::{Deserializer, Serializer, parse_prefixed_number};

    /// Serializes a client number as `c1`.
    ///
    /// # Errors
    /// Returns the serializer's error.
    pub fn serialize<S: Serializer>(client: &u32, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(&format_args!("c{client}"))
    }

    /// Deserializes a client number from `c1`.
    ///
    /// # Errors
    /// Fails for any other form.
    pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<u32, D::Error> {
        parse_prefixed_number(from, 'c')
    }
}

/// A seed, written as `"0x1b2c"`. It is a string because many JSON readers round large numbers.
pub mod seed {
    use super::{Deserialize, Deserializer, Error, Serializer};

    /// Serializes a seed as `"0x1b2c"`.
    ///
    /// # Errors
    /// Returns the serializer's error.
    pub fn serialize<S: Serializer>(seed: &u64, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(&format_args!("{seed:#x}"))
    }

    /// Deserializes a seed from `"0x1b2c"`.
    ///
    /// # Errors
    /// Fails for any other form.
    pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<u64, D::Error> {
        let text = String::deserialize(from)?;
        let digits = text
            .strip_prefix("0x")
            .ok_or_else(|| D::Error::custom("invalid seed; expected a hexadecimal string such as 0x1b2c"))?;
        u64::from_str_radix(digits, 16)
            .map_err(|_| D::Error::custom("invalid seed; expected a hexadecimal string such as 0x1b2c"))
    }
}

/// A digest, written as `"q:9f3a…"`: a prefix that names the hash function, then 16 hex digits.
pub mod digest {
    use super::{Deserialize, Deserializer, Error, Serializer};

    const PREFIX: &str = "q:";

    /// Serializes a digest as `"q:9f3a0123456789ab"`.
    ///
    /// # Errors
    /// Returns the serializer's error.
    pub fn serialize<S: Serializer>(digest: &u64, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(&format_args!("{PREFIX}{digest:016x}"))
    }

    /// Deserializes a digest from `"q:9f3a0123456789ab"`.
    ///
    /// # Errors
    /// Fails for any other form.
    pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<u64, D::Error> {
        let text = String::deserialize(from)?;
        let digits = text.strip_prefix(PREFIX).filter(|digits| digits.len() == 16);
        let digits = digits.ok_or_else(|| D::Error::custom("invalid digest; expected q: followed by 16 hex digits"))?;
        u64::from_str_radix(digits, 16)
            .map_err(|_| D::Error::custom("invalid digest; expected q: followed by 16 hex digits"))
    }
}

fn parse_prefixed_number<'de, D: Deserializer<'de>>(from: D, prefix: char) -> Result<u32, D::Error> {
    let text = String::deserialize(from)?;
    let invalid = || D::Error::custom(format_args!("expected a name like {prefix}3, found {text:?}"));
    let digits = text.strip_prefix(prefix).ok_or_else(invalid)?;
    let canonical = digits == "0" || !digits.starts_with('0');
    if !canonical || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return Err(invalid());
    }
    digits.parse().map_err(|_| invalid())
}

/// A key or a value. It is written as a string, as `{"b64":".."}` if it is not UTF-8, or as `{"fill":7,"len":1048576}`
/// if it is a long run of one byte.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Blob(pub Bytes);

#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum BlobText {
    Text(String),
    Base64 { b64: String },
    Fill { fill: u8, len: usize },
}

impl Blob {
    /// Creates a blob from text.
    pub fn text(text: &str) -> Self {
        Self(Bytes::copy_from_slice(text.as_bytes()))
    }
}

impl fmt::Debug for Blob {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl fmt::Display for Blob {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0.len() {
            0..=40 => write!(f, "{}", self.0.escape_ascii()),
            len => write!(f, "{}… ({len} bytes)", self.0.slice(..24).escape_ascii()),
        }
    }
}

/// Minimum length for the fill form. Shorter runs are written literally.
const FILL_MIN: usize = 64;

impl Serialize for Blob {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let bytes = &self.0;
        let fill = bytes.first().copied().filter(|first| bytes.len() >= FILL_MIN && bytes.iter().all(|b| b == first));
        match (fill, std::str::from_utf8(bytes)) {
            (Some(fill), _) => BlobText::Fill { fill, len: bytes.len() }.serialize(to),
            (None, Ok(text)) => to.serialize_str(text),
            (None, Err(_)) => BlobText::Base64 { b64: base64(bytes) }.serialize(to),
        }
    }
}

impl<'de> Deserialize<'de> for Blob {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let bytes = match BlobText::deserialize(from)? {
            BlobText::Text(text) => text.into_bytes(),
            BlobText::Base64 { b64 } => from_base64(&b64).ok_or_else(|| D::Error::custom("not base64"))?,
            BlobText::Fill { len, .. } if len > VALUE_BYTES_MAX => {
                return Err(D::Error::custom(format_args!(
                    "the value is larger than the limit of {VALUE_BYTES_MAX} bytes"
                )));
            }
            BlobText::Fill { fill, len } => vec![fill; len],
        };
        if bytes.len() > VALUE_BYTES_MAX {
            return Err(D::Error::custom(format_args!(
                "the value is larger than the limit of {VALUE_BYTES_MAX} bytes"
            )));
        }
        Ok(Self(bytes.into()))
    }
}

/// Encodes standard base64 with padding (RFC 4648, section 4).
pub(crate) fn base64(bytes: &[u8]) -> String {
    BASE64_STANDARD.encode(bytes)
}

/// Decodes base64. Returns `None` unless the text is exactly what [`base64()`] would write.
pub(crate) fn from_base64(text: &str) -> Option<Vec<u8>> {
    BASE64_STANDARD.decode(text).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blobs_round_trip() {
        for bytes in [&b""[..], b"v7", b"\xff\x00\x01", b"\xff\x00", b"\xfe", &[7; 2_000], "é\"\n".as_bytes()] {
            let blob = Blob(Bytes::copy_from_slice(bytes));
            let text = serde_json::to_string(&blob).unwrap();
            assert_eq!(serde_json::from_str::<Blob>(&text).unwrap(), blob, "{text}");
        }
        assert_eq!(serde_json::to_string(&Blob(vec![7; 2_000].into())).unwrap(), r#"{"fill":7,"len":2000}"#);
    }

    #[test]
    fn only_canonical_base64_is_accepted() {
        assert_eq!(base64(b"\xfb\xff"), "+/8=");
        assert_eq!(from_base64("+/8="), Some(b"\xfb\xff".to_vec()));
        for text in ["+/8", "+/9=", "-_8=", "+/8==", "+/8=\n", "===="] {
            assert_eq!(from_base64(text), None, "{text}");
        }
    }

    #[test]
    fn non_canonical_forms_are_rejected() {
        for text in [r#""n01""#, r#""4""#, r#""c4""#, r#""n""#, r#""n99999999999""#, "4", r#""n+1""#] {
            let mut from = serde_json::Deserializer::from_str(text);
            assert!(node::deserialize(&mut from).is_err(), "{text}");
        }
        for text in [r#""AAA""#, r#"{"b64":"A"}"#, r#"{"b64":"AA=A"}"#, r#"{"fill":1,"len":99999999}"#] {
            let is_text = text.starts_with('"');
            assert_eq!(serde_json::from_str::<Blob>(text).is_ok(), is_text, "{text}");
        }
    }
}

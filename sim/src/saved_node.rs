//! Serializes a node as the bytes of its saved form, so that its serde code is not compiled again in this crate.

use bytes::Bytes;
use quorate_core::Node;
use quorate_core::node::saved;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serializer};

pub(crate) fn serialize<S: Serializer>(node: &Node, to: S) -> Result<S::Ok, S::Error> {
    to.serialize_bytes(&saved::encode(node, Vec::new()))
}

pub(crate) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Node, D::Error> {
    saved::decode(&Bytes::deserialize(from)?).ok_or_else(|| D::Error::custom("the state of a node is corrupt"))
}

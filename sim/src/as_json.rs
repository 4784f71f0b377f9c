//! Serializes plans inside snapshots as JSON, as in traces. Plans omit absent optional fields, which only a
//! self-describing format can read back.

use serde::de::{DeserializeOwned, Error as _};
use serde::ser::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::sync::Arc;

pub(crate) fn serialize<T: Serialize, S: Serializer>(value: &Arc<T>, to: S) -> Result<S::Ok, S::Error> {
    serde_json::to_string(&**value).map_err(S::Error::custom)?.serialize(to)
}

pub(crate) fn deserialize<'de, T: DeserializeOwned, D: Deserializer<'de>>(from: D) -> Result<Arc<T>, D::Error> {
    serde_json::from_str(&String::deserialize(from)?).map(Arc::new).map_err(D::Error::custom)
}

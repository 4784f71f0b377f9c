//! Serializes plans inside snapshots as JSON, as in traces. Plans omit absent optional fields, which only a
//! self-describing format can read back.

use quorate_traces::internal::Json;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::sync::Arc;

pub(crate) fn serialize<T: Json, S: Serializer>(value: &Arc<T>, to: S) -> Result<S::Ok, S::Error> {
    value.to_json().serialize(to)
}

pub(crate) fn deserialize<'de, T: Json, D: Deserializer<'de>>(from: D) -> Result<Arc<T>, D::Error> {
    T::from_json(&String::deserialize(from)?).map(Arc::new).map_err(D::Error::custom)
}

/// The same for a field of a JSON document, where the value is not quoted.
pub(crate) mod unquoted {
    use quorate_traces::internal::Json;
    use serde::{Deserialize, Deserializer, Serialize, Serializer, de, ser};
    use serde_json::value::RawValue;

    pub(crate) fn serialize<T: Json, S: Serializer>(value: &T, to: S) -> Result<S::Ok, S::Error> {
        RawValue::from_string(value.to_json()).map_err(ser::Error::custom)?.serialize(to)
    }

    pub(crate) fn deserialize<'de, T: Json, D: Deserializer<'de>>(from: D) -> Result<T, D::Error> {
        T::from_json(<&RawValue>::deserialize(from)?.get()).map_err(de::Error::custom)
    }
}

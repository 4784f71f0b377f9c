//! State fingerprints: a hash of a serializable value that ignores times, random state and sequence numbers.
//!
//! In the model checker the schedule decides everything that time would otherwise decide, so two states that differ
//! only in those parts have the same futures. Instants, durations, storage tokens and the fields named in
//! [`IGNORED_FIELDS`] are skipped; everything else is hashed.

use serde::ser::{
    Error, Serialize, SerializeMap, SerializeSeq, SerializeStruct, SerializeStructVariant, SerializeTuple,
    SerializeTupleStruct, SerializeTupleVariant, Serializer,
};
use std::fmt::Display;
use xxhash_rust::xxh3::Xxh3;

/// Names of the fields that hold clock readings, random state or counts of past events.
const IGNORED_FIELDS: &[&str] = &[
    "clock",
    "leases",
    "reachability",
    "now",
    "number",
    "rng",
    "rounds",
    "timestamps",
    "stores_issued",
    "timers",
    "clock_skew",
    "write_times",
];
const IGNORED_TYPES: &[&str] = &["Duration", "Instant", "StoreToken"];

/// Returns the fingerprint of `value`.
pub(super) fn fingerprint(value: &impl Serialize) -> u64 {
    let mut hasher = Fingerprinter(Xxh3::new());
    value.serialize(&mut hasher).expect("fingerprinting cannot fail");
    hasher.0.digest()
}

struct Fingerprinter(Xxh3);

/// The error type that `Serializer` requires. It never occurs, because hashing accepts any input.
#[derive(Debug)]
struct Never;

impl Display for Never {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("fingerprinting cannot fail")
    }
}
impl std::error::Error for Never {}
impl Error for Never {
    fn custom<T: Display>(_: T) -> Self {
        Self
    }
}

impl Fingerprinter {
    fn write_bytes(&mut self, bytes: &[u8]) -> Result<(), Never> {
        self.0.update(bytes);
        Ok(())
    }

    /// Hashes a length or variant index before the contents, so that different values never produce the same byte
    /// sequence.
    fn write_prefix(&mut self, prefix: usize) -> Result<&mut Self, Never> {
        self.write_bytes(&(prefix as u64).to_le_bytes())?;
        Ok(self)
    }

    fn field<T: Serialize + ?Sized>(&mut self, name: &str, value: &T) -> Result<(), Never> {
        if IGNORED_FIELDS.contains(&name) { Ok(()) } else { value.serialize(self) }
    }
}

macro_rules! numbers {
    ($($name:ident $number:ty)*) => { $(
        fn $name(self, value: $number) -> Result<(), Never> {
            self.write_bytes(&value.to_le_bytes())
        }
    )* };
}

impl Serializer for &mut Fingerprinter {
    type Ok = ();
    type Error = Never;
    type SerializeSeq = Self;
    type SerializeTuple = Self;
    type SerializeTupleStruct = Self;
    type SerializeTupleVariant = Self;
    type SerializeMap = Self;
    type SerializeStruct = Self;
    type SerializeStructVariant = Self;

    numbers! {
        serialize_i8 i8 serialize_i16 i16 serialize_i32 i32 serialize_i64 i64
        serialize_u8 u8 serialize_u16 u16 serialize_u32 u32 serialize_u64 u64
        serialize_f32 f32 serialize_f64 f64
    }
    fn serialize_bool(self, value: bool) -> Result<(), Never> {
        self.write_bytes(&[u8::from(value)])
    }
    fn serialize_char(self, value: char) -> Result<(), Never> {
        self.serialize_u32(value.into())
    }
    fn serialize_str(self, value: &str) -> Result<(), Never> {
        self.serialize_bytes(value.as_bytes())
    }
    fn serialize_bytes(self, value: &[u8]) -> Result<(), Never> {
        self.write_prefix(value.len())?.write_bytes(value)
    }
    fn serialize_none(self) -> Result<(), Never> {
        self.write_bytes(&[0])
    }
    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<(), Never> {
        self.write_bytes(&[1])?;
        value.serialize(self)
    }
    fn serialize_unit(self) -> Result<(), Never> {
        Ok(())
    }
    fn serialize_unit_struct(self, _: &'static str) -> Result<(), Never> {
        Ok(())
    }
    fn serialize_unit_variant(self, _: &'static str, variant: u32, _: &'static str) -> Result<(), Never> {
        self.serialize_u32(variant)
    }
    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, name: &'static str, value: &T) -> Result<(), Never> {
        if IGNORED_TYPES.contains(&name) { Ok(()) } else { value.serialize(self) }
    }
    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        variant: u32,
        _: &'static str,
        value: &T,
    ) -> Result<(), Never> {
        value.serialize(self.write_prefix(variant as usize)?)
    }
    fn serialize_seq(self, len: Option<usize>) -> Result<Self, Never> {
        self.write_prefix(len.expect("serialized collections have a known length"))
    }
    fn serialize_map(self, len: Option<usize>) -> Result<Self, Never> {
        self.write_prefix(len.expect("serialized collections have a known length"))
    }
    fn serialize_tuple(self, _: usize) -> Result<Self, Never> {
        Ok(self)
    }
    fn serialize_tuple_struct(self, _: &'static str, _: usize) -> Result<Self, Never> {
        Ok(self)
    }
    fn serialize_struct(self, _: &'static str, _: usize) -> Result<Self, Never> {
        Ok(self)
    }
    fn serialize_tuple_variant(self, _: &'static str, at: u32, _: &'static str, _: usize) -> Result<Self, Never> {
        self.write_prefix(at as usize)
    }
    fn serialize_struct_variant(self, _: &'static str, at: u32, _: &'static str, _: usize) -> Result<Self, Never> {
        self.write_prefix(at as usize)
    }
}

macro_rules! parts {
    ($($of:ident $name:ident)*) => { $(
        impl $of for &mut Fingerprinter {
            type Ok = ();
            type Error = Never;
            fn $name<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Never> {
                value.serialize(&mut **self)
            }
            fn end(self) -> Result<(), Never> {
                Ok(())
            }
        }
    )* };
}
parts! {
    SerializeSeq serialize_element
    SerializeTuple serialize_element
    SerializeTupleStruct serialize_field
    SerializeTupleVariant serialize_field
}

macro_rules! fields {
    ($($of:ident)*) => { $(
        impl $of for &mut Fingerprinter {
            type Ok = ();
            type Error = Never;
            fn serialize_field<T: Serialize + ?Sized>(&mut self, name: &'static str, value: &T) -> Result<(), Never> {
                self.field(name, value)
            }
            fn end(self) -> Result<(), Never> {
                Ok(())
            }
        }
    )* };
}
fields! { SerializeStruct SerializeStructVariant }

impl SerializeMap for &mut Fingerprinter {
    type Ok = ();
    type Error = Never;
    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<(), Never> {
        key.serialize(&mut **self)
    }
    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Never> {
        value.serialize(&mut **self)
    }
    fn end(self) -> Result<(), Never> {
        Ok(())
    }
}

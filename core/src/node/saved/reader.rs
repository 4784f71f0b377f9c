//! A postcard deserializer that reads today's types from a node's saved form, also as an earlier release has written it.
//!
//! A node that has just started has empty collections, so its saved form hardly depends on the release. A recording can also
//! begin in the middle of a run, and then holds structs that have changed since. [`Reader::begin_field`] lists the
//! differences.

use crate::node::Node;
use crate::types::id::{NodeId, RequestId};
use crate::types::time::{Duration, Instant};
use crate::types::version::Version;
use alloc::vec::Vec;
use bytes::Bytes;
use core::convert::Infallible;
use postcard::{DeserializerError, UnexpectedEnd};
use serde::de::value::U32Deserializer;
use serde::de::{DeserializeSeed, EnumAccess, MapAccess, SeqAccess, VariantAccess, Visitor};
use serde::{Deserialize, Deserializer};

type Error = DeserializerError<UnexpectedEnd, Infallible>;

/// The encoding of a field that was not saved: zero, `false`, `None` or empty.
const ZEROS: &[u8] = &[0; 16];

/// The release that has written the input.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Release {
    /// Release 0.2.0, or an earlier one.
    UpTo020,
    /// Release 0.3.0.
    V030,
    /// Releases 0.4.0 and 0.5.0.
    V050,
    /// This build.
    Current,
}

/// What the input holds for a field of today's struct.
enum Field {
    Saved,
    Missing,
    /// The struct ends before this field.
    End,
}

pub(super) struct Reader<'de> {
    input: &'de [u8],
    release: Release,
    /// Whether the next value is an option that was saved as its content alone.
    is_some_implied: bool,
    /// Whether the next value is an enum that was saved as the content of its first variant alone.
    is_first_variant_implied: bool,
}

/// The elements of a sequence, a tuple or a map.
struct Elements<'a, 'de> {
    reader: &'a mut Reader<'de>,
    remaining: usize,
}

/// The fields of a struct.
struct Fields<'a, 'de> {
    reader: &'a mut Reader<'de>,
    container: &'static str,
    names: core::slice::Iter<'static, &'static str>,
}

impl<'de> Reader<'de> {
    /// Returns the node that `input` encodes, if it leaves no byte over.
    pub(super) fn read_all(input: &'de [u8], release: Release) -> Option<Node> {
        let mut reader = Self::new(input, release);
        let node = Node::deserialize(&mut reader).ok()?;
        reader.input.is_empty().then_some(node)
    }

    fn new(input: &'de [u8], release: Release) -> Self {
        Self { input, release, is_some_implied: false, is_first_variant_implied: false }
    }

    /// Prepares to read a field of one of today's structs, and skips the removed fields that came before it.
    fn begin_field(&mut self, container: &str, name: &str) -> Result<Field, Error> {
        if self.release == Release::Current {
            return Ok(Field::Saved);
        }
        Ok(match (container, name) {
            ("Coordinator", "removals") if self.release == Release::V050 => {
                // The writes that waited in these queues for an earlier one run into their timeouts.
                type Pipeline = (u64, Bytes);
                let _queues: Vec<(Pipeline, Vec<RequestId>)> = self.take()?;
                let _pipelines: Vec<(RequestId, Pipeline)> = self.take()?;
                let _ready: Vec<(RequestId, Version)> = self.take()?;
                Field::Missing
            }
            ("SavedNode", "damaged_values") if !self.input.is_empty() => {
                type QueuedValue = (u64, usize, Instant);
                let _link_queues: Vec<(NodeId, Vec<QueuedValue>, usize)> = self.take()?;
                Field::Saved
            }
            ("Chain", "rejoin_backoff") if self.release != Release::UpTo020 => {
                let _backoffs: Vec<(NodeId, Instant, Duration)> = self.take()?;
                Field::Missing
            }
            ("Flow", "is_reordering") if self.release != Release::UpTo020 => {
                let _joined_at: Option<Instant> = self.take()?;
                Field::Saved
            }
            ("SavedReplica", "deletions")
            | ("Flow", "has_dropped_updates")
            | ("PendingRequest" | "ChainRequest", "sent_at")
            | ("PendingRequest", "was_resent")
            | ("Write", "keeps_ttl" | "purpose" | "is_version_final" | "sent") => Field::Missing,
            _ if self.release == Release::V050 => Field::Saved,

            ("SavedNode", "outages") => Field::End,
            ("SavedNode", "value_repair" | "has_partial_reads" | "partial_reads")
            | ("ChainRequest" | "ReadRequest", "is_for_metadata")
            | ("Coordinator", "removals")
            | ("Query", "spares" | "has_asked_spares")
            | ("Expiry", "lags")
            | ("Gc", "lag")
            | ("Job", "unwritten")
            | ("Page", "unread" | "last")
            | ("Rounds", "abandoned")
            | ("StreamTarget", "charged_until") => Field::Missing,
            _ if self.release == Release::V030 => Field::Saved,

            ("SavedNode", "recoveries") => Field::End,
            ("Contact", "silence") | ("Flow", "successor_lag") => {
                self.is_some_implied = true;
                Field::Saved
            }
            ("UnconfirmedRead", "result") => {
                let _key: Bytes = self.take()?;
                self.is_first_variant_implied = true;
                Field::Saved
            }
            ("InFlightRecord", "is_stale") => {
                let _bytes: usize = self.take()?;
                Field::Saved
            }
            ("MerkleDiff", "window") => {
                // The comparison of the first differing partition starts again.
                let _progress: (Option<Vec<u64>>, [u64; 4], Option<Bytes>) = self.take()?;
                Field::Missing
            }
            ("Contact" | "Flow", _)
            | ("Handoff", "byte_window" | "record_window" | "bytes_in_flight")
            | ("Handoff", "reader" | "completed_partitions" | "is_closing")
            | ("InFlightRecord", "target" | "bytes" | "byte_departure" | "record_departure")
            | ("MerkleDiff", "partitions")
            | ("Page", "chain" | "rows" | "scans")
            | ("PartitionTransfer", "compared_at" | "unacknowledged")
            | ("PendingUpdate", "sent_at")
            | ("Stream", "source" | "sent") => Field::Missing,
            _ => Field::Saved,
        })
    }

    fn take<T: Deserialize<'de>>(&mut self) -> Result<T, Error> {
        let (value, rest) = postcard::take_from_bytes(self.input)?;
        self.input = rest;
        Ok(value)
    }
}

/// Leaves values without parts to postcard.
macro_rules! delegate {
    ($($method:ident)*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
            let mut postcard = postcard::Deserializer::from_bytes(self.input);
            let value = postcard.$method(visitor)?;
            self.input = postcard.finalize()?;
            Ok(value)
        }
    )*};
}

impl<'de> Deserializer<'de> for &mut Reader<'de> {
    type Error = Error;

    delegate! {
        deserialize_any deserialize_ignored_any deserialize_identifier deserialize_unit deserialize_bool
        deserialize_u8 deserialize_u16 deserialize_u32 deserialize_u64 deserialize_u128
        deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i64 deserialize_i128 deserialize_f32 deserialize_f64
        deserialize_char deserialize_str deserialize_string deserialize_bytes deserialize_byte_buf
    }

    fn is_human_readable(&self) -> bool {
        false
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let is_some = core::mem::take(&mut self.is_some_implied) || self.take()?;
        if is_some { visitor.visit_some(self) } else { visitor.visit_none() }
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(self, _: &'static str, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_unit()
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &'static str, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let remaining = self.take()?;
        visitor.visit_seq(Elements { reader: self, remaining })
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let remaining = self.take()?;
        visitor.visit_map(Elements { reader: self, remaining })
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, length: usize, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_seq(Elements { reader: self, remaining: length })
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        length: usize,
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.deserialize_tuple(length, visitor)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        container: &'static str,
        names: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_seq(Fields { reader: self, container, names: names.iter() })
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_enum(self)
    }
}

impl<'de> EnumAccess<'de> for &mut Reader<'de> {
    type Error = Error;
    type Variant = Self;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Self), Error> {
        let index = if core::mem::take(&mut self.is_first_variant_implied) { 0 } else { self.take()? };
        Ok((seed.deserialize(U32Deserializer::<Error>::new(index))?, self))
    }
}

impl<'de> VariantAccess<'de> for &mut Reader<'de> {
    type Error = Error;

    fn unit_variant(self) -> Result<(), Error> {
        Ok(())
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, Error> {
        seed.deserialize(self)
    }

    fn tuple_variant<V: Visitor<'de>>(self, length: usize, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_tuple(length, visitor)
    }

    fn struct_variant<V: Visitor<'de>>(self, names: &'static [&'static str], visitor: V) -> Result<V::Value, Error> {
        self.deserialize_tuple(names.len(), visitor)
    }
}

impl<'de> SeqAccess<'de> for Elements<'_, 'de> {
    type Error = Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Error> {
        let Some(remaining) = self.remaining.checked_sub(1) else { return Ok(None) };
        self.remaining = remaining;
        seed.deserialize(&mut *self.reader).map(Some)
    }

    /// As in postcard, the length is unknown if fewer bytes than elements remain.
    fn size_hint(&self) -> Option<usize> {
        (self.remaining <= self.reader.input.len()).then_some(self.remaining)
    }
}

impl<'de> MapAccess<'de> for Elements<'_, 'de> {
    type Error = Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Error> {
        self.next_element_seed(seed)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Error> {
        seed.deserialize(&mut *self.reader)
    }
}

impl<'de> SeqAccess<'de> for Fields<'_, 'de> {
    type Error = Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Error> {
        let Some(&name) = self.names.next() else { return Ok(None) };
        let mut zeros = Reader::new(ZEROS, Release::Current);
        let reader = match self.reader.begin_field(self.container, name)? {
            Field::Saved => &mut *self.reader,
            Field::Missing => &mut zeros,
            Field::End => {
                self.names = [].iter();
                return Ok(None);
            }
        };
        seed.deserialize(reader).map(Some)
    }
}

//! Siblings: concurrent values of a key, tracked with dotted version vectors.
//!
//! A write supersedes the values in its causal context and is stored next to all others. A key may therefore have
//! multiple values, and a value is replaced only by a write whose client has seen it.
//!
//! A record consists of the values not yet superseded and the set of all events ever seen ([`EventSet`]). If one record
//! has a value that another lacks, the value was superseded if the other record has seen its event, and is new
//! otherwise. A deletion thus leaves nothing but its event, and records can be joined in any order and any number of
//! times.
//!
//! Exactly one replica assigns a put its dot, in a single storage step: see [`Siblings::apply_put`].
//!
//! See Preguica, Baquero, Almeida, Fonte and Goncalves, *Dotted Version Vectors: Logical Clocks for Optimistic
//! Replication* (2010), section 5. riak_kv#679, #1046 and #1188 show what goes wrong when two replicas assign a dot to
//! the same put.

use super::events::EventSet;
use super::{Actor, Content, Dot, Hlc, Summary, Version};
use crate::types::id::{Incarnation, NodeId};
use alloc::vec::Vec;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use serde::{Deserialize, Serialize};

/// Approximate overhead per value, in bytes.
const VALUE_OVERHEAD_BYTES: usize = 64;

/// A client's context may not grow a record beyond this many runs of events, plus one per allowed sibling. Genuine
/// contexts stay far below this. Forged ones could grow a record until its summary no longer fits in a frame.
const RUNS_MAX: usize = 256;

/// The record of a key in a `siblings` keyspace. See the module documentation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Siblings {
    /// The highest version ever seen. It does not resolve conflicts, but a write that supersedes this record gets a
    /// higher version.
    newest: Version,
    /// Sorted by version, highest last.
    values: Vec<Sibling>,
    seen: EventSet,
}

/// One of a key's concurrent values.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sibling {
    /// The version of the write that created it.
    pub version: Version,
    /// The written value.
    pub value: Bytes,
    /// The expiry time, if any. It never changes: setting a new TTL writes the value again.
    pub ends: Option<Hlc>,
}

impl core::fmt::Debug for Sibling {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        write!(f, "{} {:?}", self.version, Content::Value(self.value.clone()))
    }
}

/// A put that a replica is to record as a new event.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Put {
    /// The put's version. Its dot belongs to this replica and is later than that of any put it has recorded before.
    pub version: Version,
    /// The content to write.
    pub content: Content,
    /// The expiry time, if any.
    pub ends: Option<Hlc>,
    /// The client's causal context.
    pub seen: Summary,
    /// The sibling limit. The put is rejected if this many other values would remain, until a client merges them.
    pub values_max: u16,
    /// The size limit. The put is rejected if the values would total more bytes than this. A sole value is always
    /// accepted.
    pub bytes_max: u32,
    /// Whether a fallback replica assigns the dot. A fallback does not keep its earlier writes, so its record does not
    /// cover its earlier events.
    pub is_alone: bool,
}

/// The result of recording a put on the replica that assigns its dot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PutResult {
    /// The summary of the replica's previous record.
    pub old: Summary,
    /// The replica's new record.
    pub record: Siblings,
    /// The client's new causal context: its own write and everything else except the remaining siblings. `None` if the
    /// put exceeded a limit and nothing was changed.
    pub seen: Option<Summary>,
}

impl Siblings {
    /// Records a put as a new event of the key.
    ///
    /// Only the replica named in the dot may call this, once, and only on its own record, which has seen all earlier
    /// events of that actor. Returns `None` if the record has already seen this or a later event of the actor. The
    /// replica is then reusing sequence numbers, for example after a restore from an old backup, and other nodes would
    /// mistake the new write for the original one.
    pub fn apply_put(stored: Option<Self>, put: &Put) -> Option<PutResult> {
        let Put { version, ref content, ends, ref seen, values_max, bytes_max, is_alone } = *put;
        let mut record =
            stored.unwrap_or(Self { newest: Version::ABSENT, values: Vec::new(), seen: EventSet::default() });
        let old = record.summary();
        let (dot, previous) = (version.dot, record.seen.latest(version.dot.actor));
        if previous >= dot.sequence {
            return None;
        }
        let mut context = seen.events().cloned().unwrap_or_default();
        // Ignore future events claimed by the context. Otherwise they would count as seen once they happen.
        context.truncate_from(dot);
        let is_concurrent = |value: &&Sibling| !context.contains(value.version.dot);
        let size = |bytes: usize| bytes + VALUE_OVERHEAD_BYTES;
        let concurrent = record.values.iter().filter(is_concurrent).map(|sibling| size(sibling.value.len()));
        let (count, bytes) =
            concurrent.fold((0, size(content.len())), |(count, bytes), sibling| (count + 1, bytes + sibling));
        let exceeds_sibling_limit = count >= usize::from(values_max) || (count > 0 && bytes > bytes_max as usize);
        let mut joined = record.seen.clone();
        joined.join(&context);
        let exceeds_run_limit = joined.run_count() > record.seen.run_count().max(RUNS_MAX + usize::from(values_max));
        if exceeds_sibling_limit && matches!(content, Content::Value(_)) || exceeds_run_limit {
            return Some(PutResult { old, record, seen: None });
        }
        record.values.retain(|value| is_concurrent(&value));
        record.values.extend(sibling_of(version, content, ends));
        record.values.sort_unstable_by_key(|value| value.version);
        record.newest = record.newest.max(version);
        record.seen = joined;
        match is_alone {
            true => record.seen.join(&EventSet::single(dot)),
            false => record.seen.add_successor(dot, previous),
        }
        let seen = record.context_after_write(version, seen);
        Some(PutResult { old, record, seen: Some(seen) })
    }

    /// Returns the causal context for the client that wrote `writer`: every event seen here except the remaining
    /// siblings.
    ///
    /// The context includes superseded events that the client never read. This is safe, because the writes that
    /// superseded them are on as many replicas as the client's own write before it gets its reply. Without them, the
    /// contexts of two clients that alternate writes without reading would list every write separately.
    ///
    /// Returning only the client's own write would be wrong. A replica that missed that write would later mark it as
    /// seen, and keep the values it superseded forever.
    pub(crate) fn context_after_write(&self, writer: Version, before: &Summary) -> Summary {
        let concurrent = self.values.iter().map(|value| value.version.dot).filter(|&other| other != writer.dot);
        // A write with this context must be newer than every event in it, or one could be above the GC floor that the
        // write's tombstone raises.
        Summary::of_events(self.newest.max(writer).max(before.newest()), self.seen.without(concurrent))
    }

    /// See [`super::Record::context_of_newest_value`].
    pub(super) fn context_of_newest_value(&self, at: Hlc) -> Summary {
        let shown = self
            .values
            .iter()
            .rfind(|sibling| sibling.ends.is_none_or(|ends| ends > at))
            .map(|sibling| sibling.version.dot);
        let others = self.values.iter().map(|sibling| sibling.version.dot).filter(|dot| Some(*dot) != shown);
        Summary::of_events(self.newest, self.seen.without(others))
    }

    /// Merges two records into one that has seen the events of both.
    pub(super) fn join(self, other: Self) -> Self {
        let Self { newest, values: local_values, mut seen } = self;
        let is_local = |value: &Sibling| local_values.iter().any(|local| local.version == value.version);
        let new = other.values.iter().filter(|value| !seen.contains(value.version.dot) && !is_local(value)).cloned();
        let new: Vec<Sibling> = new.collect();
        let survives = |value: &Sibling| {
            !other.seen.contains(value.version.dot) || other.values.iter().any(|remote| remote.version == value.version)
        };
        let mut values: Vec<Sibling> = local_values.into_iter().filter(survives).chain(new).collect();
        values.sort_unstable_by_key(|value| value.version);
        seen.join(&other.seen);
        Self { newest: newest.max(other.newest), values, seen }
    }

    /// Returns the values that have not been superseded, highest version last.
    pub fn values(&self) -> &[Sibling] {
        &self.values
    }

    /// Returns the summary of the events this record has seen.
    pub fn summary(&self) -> Summary {
        Summary::of_events(self.newest, self.seen.clone())
    }

    /// Removes the values that have expired by time `by`. A replica that still has such a value treats it as superseded
    /// when it merges this record, which is harmless.
    pub(super) fn without_expired(mut self, by: Hlc) -> Self {
        self.values.retain(|value| value.ends.is_none_or(|ends| ends > by));
        self
    }

    /// See [`super::Record::with_empty_values`].
    pub(super) fn with_empty_values(mut self) -> Self {
        self.values.iter_mut().for_each(|sibling| sibling.value = Bytes::new());
        self
    }

    /// See [`super::Record::with_values_of`].
    pub(super) fn with_values_of(mut self, source: &Self) -> Option<Self> {
        for sibling in &mut self.values {
            sibling.value = source.values.iter().find(|other| other.version == sibling.version)?.value.clone();
        }
        Some(self)
    }

    /// Returns the earliest expiry time of any value.
    pub fn earliest_expiry(&self) -> Option<Hlc> {
        self.values.iter().filter_map(|value| value.ends).min()
    }

    /// Returns whether any value has an expiry.
    pub(super) fn has_expiry(&self) -> bool {
        self.values.iter().any(|value| value.ends.is_some())
    }

    pub(super) fn value_bytes(&self) -> usize {
        self.values.iter().map(|sibling| sibling.value.len()).sum()
    }

    pub(super) fn encoded_bytes(&self) -> usize {
        let each = VERSION_BYTES + 4 + if self.has_expiry() { 8 } else { 0 };
        VERSION_BYTES + self.seen.encoded_bytes() + 2 + self.values.len() * each + self.value_bytes()
    }

    /// Appends the encoding: the newest version, the events seen and the number of values as `u16`. Each value follows
    /// as its version, its expiry time (`u64`, 0 for never; only if any value has one), its length as `u32` and its
    /// bytes.
    pub(super) fn encode_into(&self, out: &mut BytesMut) {
        put_version(out, self.newest);
        self.seen.encode_into(out);
        out.put_u16_le(u16::try_from(self.values.len()).expect("each replica creates at most a few dozen siblings"));
        let has_expiry = self.has_expiry();
        for Sibling { version, value, ends } in &self.values {
            put_version(out, *version);
            if has_expiry {
                out.put_u64_le(ends.map_or(0, Hlc::as_ticks));
            }
            out.put_u32_le(value.len() as u32);
            out.put_slice(value);
        }
    }

    /// Decodes the output of [`Self::encode_into`], with expiry times if `has_expiry` is set. Values are slices of `bytes`.
    /// Returns `None` for malformed input.
    pub(super) fn decode(mut bytes: Bytes, has_expiry: bool) -> Option<Self> {
        let newest = take_version(&mut bytes)?;
        let seen = EventSet::decode_from(&mut bytes)?;
        let count = usize::from(bytes.try_get_u16_le().ok()?);
        let mut values = Vec::with_capacity(count.min(bytes.len() / VERSION_BYTES));
        for _ in 0..count {
            let version = take_version(&mut bytes)?;
            let ends = if has_expiry { Hlc::from_ticks(bytes.try_get_u64_le().ok()?)? } else { Hlc::ZERO };
            let ends = (ends != Hlc::ZERO).then_some(ends);
            let length = bytes.try_get_u32_le().ok()? as usize;
            let value = (length <= bytes.len()).then(|| bytes.split_to(length))?;
            values.push(Sibling { version, value, ends });
        }
        let in_order = values.array_windows().all(|[a, b]| a.version < b.version);
        let are_covered = values.iter().all(|sibling| seen.contains(sibling.version.dot) && sibling.version <= newest);
        let record = Self { newest, values, seen };
        (bytes.is_empty() && in_order && are_covered && record.has_expiry() == has_expiry).then_some(record)
    }

    /// Copies each value into its own buffer.
    pub(super) fn detached(mut self) -> Self {
        self.values.iter_mut().for_each(|sibling| sibling.value = Bytes::copy_from_slice(&sibling.value));
        self
    }
}

fn sibling_of(version: Version, content: &Content, ends: Option<Hlc>) -> Option<Sibling> {
    match content {
        Content::Value(value) => Some(Sibling { version, value: value.clone(), ends }),
        Content::Tombstone => None,
    }
}

/// Encoded size of a version: HLC `u64`, node `u32`, incarnation `u64` and sequence `u64`, all little-endian.
pub(super) const VERSION_BYTES: usize = 28;

#[inline]
pub(crate) fn put_version(out: &mut BytesMut, version: Version) {
    out.extend_from_slice(&encode_version(version));
}

pub(super) fn encode_version(version: Version) -> [u8; VERSION_BYTES] {
    let Version { hlc, dot: Dot { actor, sequence } } = version;
    let mut bytes = [0; VERSION_BYTES];
    bytes[..8].copy_from_slice(&hlc.as_ticks().to_le_bytes());
    bytes[8..12].copy_from_slice(&actor.node.0.to_le_bytes());
    bytes[12..20].copy_from_slice(&actor.incarnation.0.to_le_bytes());
    bytes[20..].copy_from_slice(&sequence.to_le_bytes());
    bytes
}

#[inline]
pub(super) fn decode_version(bytes: &[u8; VERSION_BYTES]) -> Option<Version> {
    let word = |at: usize| u64::from_le_bytes(*bytes[at..].first_chunk().expect("the word is within the version"));
    let actor = Actor { node: NodeId(word(8) as u32), incarnation: Incarnation(word(12)) };
    Some(Version { hlc: Hlc::from_ticks(word(0))?, dot: Dot { actor, sequence: word(20) } })
}

#[inline]
pub(crate) fn take_version(bytes: &mut Bytes) -> Option<Version> {
    let version = decode_version(bytes.first_chunk()?)?;
    bytes.advance(VERSION_BYTES);
    Some(version)
}

#[cfg(test)]
#[path = "siblings_tests.rs"]
mod tests;

//! What a home keeps of a key whose writers need not know of each other.
//!
//! A notice board. Whoever has read it and pins up a new notice takes down those that he read; whoever has not pins his
//! beside them. So a key may have several values, and none goes before somebody who has seen it writes again.
//!
//! A record is the values that nobody has replaced and the events that were ever seen ([`EventSet`]). A value that one
//! record has and another has not was replaced there if its event is among those seen, and is new otherwise: so deletions
//! leave nothing behind but their event, and joins may come in any order, any number of times.
//!
//! A put becomes an event at one home alone, which *mints* it in one step of its storage: [`Siblings::mint`].
//!
//! Source: Preguica, Baquero, Almeida, Fonte, Goncalves, *Dotted Version Vectors: Logical Clocks for Optimistic
//! Replication* (2010), section 5; and riak_kv#679, #1046 and #1188 for what goes wrong when two homes mint one put.

use super::events::EventSet;
use super::{Actor, Content, Dot, Hlc, Summary, Version};
use crate::types::id::{Incarnation, NodeId};
use alloc::vec::Vec;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use serde::{Deserialize, Serialize};

/// What a value takes beside its own bytes, roughly.
const VALUE_HEAD_BYTES: usize = 64;

/// Beyond so many runs of events, and one for each value that a key may have, nobody adds to them by what he says that he has
/// seen. Contexts of ours never come near it; made-up ones could swell a record until no frame holds what it has seen.
const RUNS_MAX: usize = 256;

/// See the module's page.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Siblings {
    /// The highest version that was ever seen: it orders nothing, but a write that replaces what it has seen is above it.
    newest: Version,
    /// In order of their versions, the highest last.
    values: Vec<Sibling>,
    seen: EventSet,
}

/// One value of several, and the write that it came with.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sibling {
    /// Names the write.
    pub version: Version,
    /// What it wrote.
    pub value: Bytes,
    /// When it ends, if it does. That never changes: who says so anew writes the value anew.
    pub ends: Option<Hlc>,
}

impl core::fmt::Debug for Sibling {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        write!(f, "{} {:?}", self.version, Content::Value(self.value.clone()))
    }
}

/// A put that a home is to mint.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Put {
    /// Names it; of this home's own numbers, and later than those of any put that it minted before.
    pub version: Version,
    /// What is written.
    pub content: Content,
    /// When that ends, if it does.
    pub ends: Option<Hlc>,
    /// What its writer had seen.
    pub seen: Summary,
    /// A key that keeps so many values beside it takes no other until somebody has merged them.
    pub values_max: u16,
    /// Nor does one whose values come to more bytes with it; a value alone is always taken.
    pub bytes_max: u32,
    /// Whoever mints it stands in for the homes of the key, and does not keep what it has minted before: its record says
    /// nothing of its earlier events.
    pub is_alone: bool,
}

/// What became of a put at the home that was to mint it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Minted {
    /// What the home held before.
    pub old: Summary,
    /// What the home holds now.
    pub record: Siblings,
    /// What the writer has seen now: its own write, and all but the values that stand beside it. Absent where the key had too
    /// many values already, and nothing was changed.
    pub seen: Option<Summary>,
}

impl Siblings {
    /// Makes a put an event of the key. Only the home that its dot names may do that, once, and to nobody's copy but its
    /// own: all events of its actor before this one are seen there. `None` where later ones are, too: then the home has
    /// given out its numbers again, as one does that was put back to an earlier day, and whoever heard of the first write
    /// under this number would take the new one for that.
    pub fn mint(held: Option<Self>, put: &Put) -> Option<Minted> {
        let Put { version, ref content, ends, ref seen, values_max, bytes_max, is_alone } = *put;
        let mut record =
            held.unwrap_or(Self { newest: Version::ABSENT, values: Vec::new(), seen: EventSet::default() });
        let old = record.summary();
        let (dot, previous) = (version.dot, record.seen.latest(version.dot.actor));
        if previous >= dot.sequence {
            return None;
        }
        let mut context = seen.events().cloned().unwrap_or_default();
        // Whoever says that he has seen what does not exist yet would have it taken for seen when it does.
        context.forget_from(dot);
        let kept = |value: &&Sibling| !context.has(value.version.dot);
        let size = |bytes: usize| bytes + VALUE_HEAD_BYTES;
        let beside = record.values.iter().filter(kept).map(|one| size(one.value.len()));
        let (count, bytes) = beside.fold((0, size(content.len())), |(count, bytes), one| (count + 1, bytes + one));
        let is_crowded = count >= usize::from(values_max) || (count > 0 && bytes > bytes_max as usize);
        let mut joined = record.seen.clone();
        joined.join(&context);
        let grows = joined.runs() > record.seen.runs().max(RUNS_MAX + usize::from(values_max));
        if is_crowded && matches!(content, Content::Value(_)) || grows {
            return Some(Minted { old, record, seen: None });
        }
        record.values.retain(|value| kept(&value));
        record.values.extend(value_of(version, content, ends));
        record.values.sort_unstable_by_key(|value| value.version);
        record.newest = record.newest.max(version);
        record.seen = joined;
        match is_alone {
            true => record.seen.join(&EventSet::one(dot)),
            false => record.seen.follow(dot, previous),
        }
        let seen = record.seen_by(version, seen);
        Some(Minted { old, record, seen: Some(seen) })
    }

    /// What the writer of a put has seen once it is here: all but what still stands beside it. What others have replaced he
    /// need not have read: nobody loses it by him, since the writes that replaced it are on as many homes as his own before he
    /// hears of this. Were it left out, two who write in turns without reading would have to pass on every write of theirs by
    /// itself. Nor may he be told of his write alone: a home that has not heard of it would say that it had seen it, and keep
    /// for ever what it had replaced.
    pub fn seen_by(&self, writer: Version, before: &Summary) -> Summary {
        let beside = self.values.iter().map(|value| value.version.dot).filter(|&other| other != writer.dot);
        Summary::of_events(writer.max(before.newest()), self.seen.without(beside))
    }

    /// See [`super::Record::seen_with_newest`].
    pub(super) fn seen_with_newest(&self, at: Hlc) -> Summary {
        let shown = self.values.iter().rfind(|one| one.ends.is_none_or(|ends| ends > at)).map(|one| one.version.dot);
        let others = self.values.iter().map(|one| one.version.dot).filter(|dot| Some(*dot) != shown);
        Summary::of_events(self.newest, self.seen.without(others))
    }

    /// Everything that either has seen.
    pub(super) fn join(self, other: Self) -> Self {
        let Self { newest, values: ours, mut seen } = self;
        let is_ours = |value: &Sibling| ours.iter().any(|our| our.version == value.version);
        let new = other.values.iter().filter(|value| !seen.has(value.version.dot) && !is_ours(value)).cloned();
        let new: Vec<Sibling> = new.collect();
        let stands = |value: &Sibling| {
            !other.seen.has(value.version.dot) || other.values.iter().any(|their| their.version == value.version)
        };
        let mut values: Vec<Sibling> = ours.into_iter().filter(stands).chain(new).collect();
        values.sort_unstable_by_key(|value| value.version);
        seen.join(&other.seen);
        Self { newest: newest.max(other.newest), values, seen }
    }

    /// The values that nobody has replaced, the highest version last.
    pub fn values(&self) -> &[Sibling] {
        &self.values
    }

    /// What it has seen.
    pub fn summary(&self) -> Summary {
        Summary::of_events(self.newest, self.seen.clone())
    }

    /// See [`super::Record::without_ended`]. What is gone here and stands elsewhere is taken for replaced, which it may be.
    pub(super) fn without_ended(mut self, by: Hlc) -> Self {
        self.values.retain(|value| value.ends.is_none_or(|ends| ends > by));
        self
    }

    /// When the first of its values ends that does.
    pub fn ends(&self) -> Option<Hlc> {
        self.values.iter().filter_map(|value| value.ends).min()
    }

    /// Whether any of its values ends.
    pub(super) fn some_end(&self) -> bool {
        self.values.iter().any(|value| value.ends.is_some())
    }

    pub(super) fn value_bytes(&self) -> usize {
        self.values.iter().map(|one| one.value.len()).sum()
    }

    pub(super) fn encoded_bytes(&self) -> usize {
        let each = VERSION_BYTES + 4 + if self.some_end() { 8 } else { 0 };
        VERSION_BYTES + self.seen.encoded_bytes() + 2 + self.values.len() * each + self.value_bytes()
    }

    /// Newest version, events seen, how many values `u16`; then each value: version, where some of them end when this one
    /// does (`u64`, 0 for never), length `u32`, bytes.
    pub(super) fn put(&self, out: &mut BytesMut) {
        put_version(out, self.newest);
        self.seen.put(out);
        out.put_u16_le(u16::try_from(self.values.len()).expect("homes mint no more than a few dozen each"));
        let some_end = self.some_end();
        for Sibling { version, value, ends } in &self.values {
            put_version(out, *version);
            if some_end {
                out.put_u64_le(ends.map_or(0, Hlc::as_ticks));
            }
            out.put_u32_le(value.len() as u32);
            out.put_slice(value);
        }
    }

    /// What [`Self::put`] wrote, of which some end or none; values are slices of it. `None` for other bytes.
    pub(super) fn take(mut bytes: Bytes, some_end: bool) -> Option<Self> {
        let newest = take_version(&mut bytes)?;
        let seen = EventSet::take(&mut bytes)?;
        let count = usize::from(bytes.try_get_u16_le().ok()?);
        let mut values = Vec::with_capacity(count.min(bytes.len() / VERSION_BYTES));
        for _ in 0..count {
            let version = take_version(&mut bytes)?;
            let ends = if some_end { Hlc::from_ticks(bytes.try_get_u64_le().ok()?)? } else { Hlc::ZERO };
            let ends = (ends != Hlc::ZERO).then_some(ends);
            let length = bytes.try_get_u32_le().ok()? as usize;
            let value = (length <= bytes.len()).then(|| bytes.split_to(length))?;
            values.push(Sibling { version, value, ends });
        }
        let in_order = values.windows(2).all(|pair| pair[0].version < pair[1].version);
        let are_seen = values.iter().all(|one| seen.has(one.version.dot) && one.version <= newest);
        let record = Self { newest, values, seen };
        (bytes.is_empty() && in_order && are_seen && record.some_end() == some_end).then_some(record)
    }

    /// The same with values that stand alone.
    pub(super) fn detached(mut self) -> Self {
        self.values.iter_mut().for_each(|one| one.value = Bytes::copy_from_slice(&one.value));
        self
    }
}

fn value_of(version: Version, content: &Content, ends: Option<Hlc>) -> Option<Sibling> {
    match content {
        Content::Value(value) => Some(Sibling { version, value: value.clone(), ends }),
        Content::Tombstone => None,
    }
}

/// A version as bytes: hlc `u64`, node `u32`, incarnation and sequence `u64`, little-endian.
pub(super) const VERSION_BYTES: usize = 28;

pub(super) fn put_version(out: &mut impl BufMut, version: Version) {
    let Version { hlc, dot: Dot { actor, sequence } } = version;
    out.put_u64_le(hlc.as_ticks());
    out.put_u32_le(actor.node.0);
    out.put_u64_le(actor.incarnation.0);
    out.put_u64_le(sequence);
}

pub(super) fn take_version(bytes: &mut Bytes) -> Option<Version> {
    let hlc = Hlc::from_ticks(bytes.try_get_u64_le().ok()?)?;
    let node = NodeId(bytes.try_get_u32_le().ok()?);
    let incarnation = Incarnation(bytes.try_get_u64_le().ok()?);
    let sequence = bytes.try_get_u64_le().ok()?;
    Some(Version { hlc, dot: Dot { actor: Actor { node, incarnation }, sequence } })
}

#[cfg(test)]
#[path = "siblings_tests.rs"]
mod tests;

//! Updates: what the head of a chain made of a request, in the one order that a partition has.
//!
//! Whether a condition held is decided once, by the head, and travels with the update: whoever comes behind it, or after it,
//! carries out what was decided and never judges again. So an update that changed nothing is one all the same.
//!
//! Its version names its place: the stamp counts the updates of the partition from 1 and no clock has a part in it, and the dot
//! names the life that was the head and the epoch under which it was.
//!
//! On a disk updates that are not among the data yet stand in rows of their own ([`RowKind::Chain`]), by their places. What is
//! left of one after that is its *stub*: whose it was and what came of it, so that a request that comes again is known.

use crate::types::id::{Boot, Epoch, Incarnation, Key, Named, RequestId};
use crate::types::row::{Row, RowKind, RowRange};
use crate::types::version::{Content, Hlc, Record, Version};
use alloc::collections::BTreeMap;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// So many stubs are kept of each partition.
pub const STUBS: u64 = 256;
/// An update whose key and value are no longer than this stays as it is: to write it once more would cost more than it saves.
pub const STUB_BYTES_MAX: usize = 256;

/// One update of a partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Update {
    /// Its place in the order, and who gave it that.
    pub version: Version,
    /// The request that it came of, as its coordinator names it.
    pub once: RequestId,
    /// The name that its client gave it, if any.
    pub named: Option<Named>,
    /// Which key.
    pub key: Key,
    /// What the key holds from then on; absent where a condition did not hold, and of a stub.
    pub content: Option<Content>,
    /// Whether the condition of the request held.
    pub is_met: bool,
}

impl Update {
    /// Its place, counted from 1.
    pub fn place(&self) -> u64 {
        self.version.hlc.as_ticks()
    }

    /// The version of the update at a place.
    pub fn version_at(place: u64, actor: crate::types::version::Actor, epoch: Epoch) -> Version {
        let hlc = Hlc::from_ticks(place).expect("a million updates a second reach it in 290,000 years");
        Version { hlc, dot: crate::types::version::Dot { actor, sequence: epoch.0 } }
    }

    /// What the data hold of it.
    pub fn record(&self) -> Option<Record> {
        self.content.clone().map(|content| Record::stamped(self.version, content))
    }

    /// Bytes of key and value.
    pub fn bytes(&self) -> usize {
        self.key.bytes().len() + self.content.as_ref().map_or(0, Content::len)
    }

    /// What is left of it.
    #[must_use]
    pub fn into_stub(self) -> Self {
        Self { content: None, ..self }
    }

    /// As its row holds it.
    pub fn encode(&self) -> Bytes {
        crate::types::codec::encode(self)
    }

    /// The update of a row; `None` for bytes that no update has.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        postcard::from_bytes(bytes).ok()
    }
}

/// The rows of a partition's updates.
pub fn updates(group: crate::types::id::GroupId, partition: crate::types::id::PartitionId) -> RowRange {
    RowRange { kind: RowKind::Chain, group, partition }
}

/// The row of the update at a place. That of place 0 stands before all others and holds a [`Page`].
pub fn row_at(range: RowRange, place: u64) -> Row {
    range.row(Bytes::copy_from_slice(&place.to_be_bytes()))
}

/// How far a copy of a partition has come.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Page {
    /// All updates up to this place stand among the data, but for what `lacks` says.
    pub settled: u64,
    /// Of what was written behind this place something may be missing: the copy was not complete when it was written down.
    pub lacks: Option<u64>,
    /// Under which epoch it began to take updates again that others had gone on with.
    pub joined: Epoch,
    /// Requests up to these have no stub any more: one of them that comes again may have been carried out.
    pub forgotten: Forgotten,
    /// The same of clients: of those up to these nothing is remembered but what has a row.
    pub strangers: Forgotten,
}

/// For each life of a node its boot and the number of the last request, or name of a client, that is forgotten.
pub type Forgotten = BTreeMap<Incarnation, (Boot, u64)>;

/// Forgets a request.
pub fn forget(forgotten: &mut Forgotten, once: &RequestId) {
    let known = forgotten.entry(once.incarnation).or_default();
    *known = (*known).max((once.boot, once.counter));
}

impl Page {
    /// As its row holds it.
    pub fn encode(&self) -> Bytes {
        crate::types::codec::encode(self)
    }

    /// The page of a row; `None` for bytes that none has.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        postcard::from_bytes(bytes).ok()
    }
}

/// What a chain does with a key, in one step that nothing comes between.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attempt {
    /// Otherwise nothing changes.
    pub when: Condition,
    /// What to do.
    pub then: Edit,
    /// The answer says what was there before.
    pub tells: bool,
}

/// What has to be there.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Condition {
    /// Anything, or nothing.
    #[default]
    Always,
    /// Nothing.
    Absent,
    /// Some value.
    Present,
    /// What the write of this version left; a deletion, too.
    Version(Version),
    /// This value.
    Value(Bytes),
}

/// What to do with a key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Edit {
    /// Put a value.
    Put(Bytes),
    /// Take the value away.
    Delete,
    /// Add to the whole number that the value is, in digits; to 0 where there is none. Anything else does not meet the condition.
    Add(i64),
    /// Put bytes behind the value; where there is none they are the value.
    Append(Bytes),
}

impl Attempt {
    /// A write that asks for nothing.
    pub const fn plain(then: Edit) -> Self {
        Self { when: Condition::Always, then, tells: false }
    }

    /// Whether it has to be known what there is.
    pub fn looks(&self) -> bool {
        self.tells || self.when != Condition::Always || matches!(self.then, Edit::Add(_) | Edit::Append(_))
    }

    /// Bytes of the values that it brings: one to compare, and one to write.
    pub fn lengths(&self) -> [usize; 2] {
        let compared = if let Condition::Value(value) = &self.when { value.len() } else { 0 };
        let written = match &self.then {
            Edit::Put(value) | Edit::Append(value) => value.len(),
            Edit::Delete | Edit::Add(_) => 0,
        };
        [compared, written]
    }

    /// Bytes of both.
    pub fn bytes(&self) -> usize {
        self.lengths().iter().sum()
    }

    /// What the key holds from then on, given what it holds; `None` where the condition does not hold, or what would come of it is no
    /// value that may be.
    pub fn on(&self, held: Option<&(Version, Content)>, bytes_max: usize) -> Option<Content> {
        let value = held.and_then(|(_, content)| match content {
            Content::Value(value) => Some(value),
            Content::Tombstone => None,
        });
        let is_met = match &self.when {
            Condition::Always => true,
            Condition::Absent => value.is_none(),
            Condition::Present => value.is_some(),
            Condition::Version(version) => held.map_or(Version::ABSENT, |(held, _)| *held) == *version,
            Condition::Value(wanted) => value == Some(wanted),
        };
        let content = match &self.then {
            _ if !is_met => return None,
            Edit::Put(value) => Content::Value(value.clone()),
            Edit::Delete => Content::Tombstone,
            Edit::Add(by) => {
                let number: i64 = value.map_or(Some(0), |value| number_of(value))?;
                Content::Value(alloc::format!("{}", number.checked_add(*by)?).into())
            }
            Edit::Append(more) => {
                let before: &[u8] = value.map_or(&[], |value| value);
                Content::Value([before, more].concat().into())
            }
        };
        (content.len() <= bytes_max).then_some(content)
    }
}

/// The whole number that a value is: as it would be written, without signs or zeros that say nothing.
pub fn number_of(value: &[u8]) -> Option<i64> {
    let text = core::str::from_utf8(value).ok()?;
    let number: i64 = text.parse().ok()?;
    (alloc::format!("{number}") == text).then_some(number)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn held(value: Option<&'static str>) -> Option<(Version, Content)> {
        let version = "7.n1.i2.3".parse().unwrap();
        value.map(|value| (version, Content::Value(Bytes::from_static(value.as_bytes()))))
    }
    fn value(text: &'static str) -> Bytes {
        Bytes::from_static(text.as_bytes())
    }

    #[test]
    fn a_condition_is_judged_by_what_is_there() {
        let gone = Some(("8.n1.i2.3".parse().unwrap(), Content::Tombstone));
        let version = |text: &str| Condition::Version(text.parse().unwrap());
        for (when, empty, deleted, there) in [
            (Condition::Always, true, true, true),
            (Condition::Absent, true, true, false),
            (Condition::Present, false, false, true),
            (Condition::Value(value("v")), false, false, true),
            (Condition::Value(value("w")), false, false, false),
            (Condition::Version(Version::ABSENT), true, false, false),
            (version("7.n1.i2.3"), false, false, true),
            (version("8.n1.i2.3"), false, true, false),
        ] {
            let attempt = Attempt { when, then: Edit::Delete, tells: true };
            let met = |held: Option<&(Version, Content)>| attempt.on(held, 9).is_some();
            assert_eq!(
                (met(None), met(gone.as_ref()), met(held(Some("v")).as_ref())),
                (empty, deleted, there),
                "{attempt:?}"
            );
        }
    }

    #[test]
    fn what_comes_of_an_edit_has_to_be_a_value() {
        let on = |then: Edit, before: Option<&'static str>| Attempt::plain(then).on(held(before).as_ref(), 4);
        let is = |text: &'static str| Some(Content::Value(value(text)));
        assert_eq!(on(Edit::Add(2), None), is("2"));
        assert_eq!(on(Edit::Add(-5), Some("3")), is("-2"));
        for no_number in ["", "x", "+1", "01", " 1", "1.0", "9223372036854775808"] {
            assert_eq!(on(Edit::Add(1), Some(no_number)), None, "{no_number}");
        }
        assert_eq!(on(Edit::Add(1), Some("9223372036854775807")), None, "there is no such number");
        assert_eq!(on(Edit::Append(value("cd")), Some("ab")), is("abcd"));
        assert_eq!(on(Edit::Append(value("cde")), Some("ab")), None, "longer than a value may be");
        assert_eq!(on(Edit::Append(value("")), None), is(""));
    }

    #[test]
    fn rows_stand_in_the_order_of_places_and_the_page_first() {
        let range = updates(crate::types::id::GroupId(1), crate::types::id::PartitionId(2));
        let places = [0, 1, 255, 256, 1 << 40];
        assert!(places.windows(2).all(|pair| row_at(range, pair[0]) < row_at(range, pair[1])));
        assert_eq!(Update::decode(&Page::default().encode()), None);
    }
}

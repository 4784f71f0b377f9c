//! Spans: intervals of keys within one [`RowRange`].

use crate::types::row::{Row, RowKind, RowRange};
use alloc::vec::Vec;
use bytes::Bytes;
use core::fmt;
use serde::{Deserialize, Serialize};

/// A message shows no more of a key than this.
const SHOWN_KEY_BYTES: usize = 64;

/// The rows of a range from one key up to, but excluding, another.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Span {
    /// The range that contains the rows.
    pub range: RowRange,
    /// The first key.
    pub from: Bytes,
    /// The first key after the span, or `None` if it reaches the end of the range.
    pub to: Option<Bytes>,
}

impl Span {
    /// Returns all rows of a range.
    pub const fn whole(range: RowRange) -> Self {
        Self { range, from: Bytes::new(), to: None }
    }

    /// Returns the span of a single row.
    pub fn of_row(row: &Row) -> Self {
        Self { range: row.range, from: row.key.clone(), to: Some(successor(&row.key)) }
    }

    /// Returns the rows of `range` between two encoded row keys, both inclusive, if there can be any.
    pub fn between(range: RowRange, [first, last]: [&Bytes; 2]) -> Option<Self> {
        let prefix = range.encode();
        let key_of = |name: &Bytes| name.starts_with(&prefix).then(|| name.slice(prefix.len()..));
        if last[..] < prefix[..] {
            return None;
        }
        let from = if first[..] <= prefix[..] { Bytes::new() } else { key_of(first)? };
        // No key is longer, so the end of such a span can be named in a few bytes.
        let end_after =
            |key: Bytes| if key.len() < Row::KEY_BYTES_MAX { Some(successor(&key)) } else { increment(&key) };
        Self { range, from, to: key_of(last).and_then(end_after) }.if_not_empty()
    }

    /// Returns whether the span includes a key of its range.
    pub fn contains(&self, key: &[u8]) -> bool {
        self.from[..] <= *key && self.to.as_ref().is_none_or(|to| *key < to[..])
    }

    /// Returns the part before a key, or the whole span for `None`.
    #[must_use]
    pub fn before(&self, end: Option<Bytes>) -> Self {
        Self { to: self.to.clone().into_iter().chain(end).min(), ..self.clone() }
    }

    /// Returns the rows that are in both spans, if there can be any.
    pub fn intersection(&self, other: &Self) -> Option<Self> {
        let from = (&self.from).max(&other.from).clone();
        Self { from, ..self.before(other.to.clone()) }.if_not_empty().filter(|_| self.range == other.range)
    }

    /// Returns the parts of this span that are not in `other`, in order.
    pub fn without(&self, other: &Self) -> Vec<Self> {
        let Some(common) = self.intersection(other) else { return Vec::from([self.clone()]) };
        let after = common.to.map(|from| Self { from, ..self.clone() });
        [self.before(Some(common.from))].into_iter().chain(after).filter_map(Self::if_not_empty).collect()
    }

    /// Returns the encoded key of the first row, and the one before which the span ends.
    pub fn encoded(&self) -> [Bytes; 2] {
        let end = match &self.to {
            Some(to) => self.range.row(to.clone()).encode(),
            None => increment(&self.range.encode()).expect("no row kind is 0xff"),
        };
        [self.range.row(self.from.clone()).encode(), end]
    }

    /// Returns what is left of an interval of encoded row keys without this span. All its bounds are inclusive.
    pub fn remove_from(&self, [first, last]: [Bytes; 2]) -> impl Iterator<Item = [Bytes; 2]> + use<> {
        let [start, end] = self.encoded();
        let before = (first < start).then(|| [first.clone(), last.clone().min(predecessor(&start))]);
        let after = (end <= last).then(|| [first.max(end), last]);
        before.into_iter().chain(after).filter(|[first, last]| first <= last)
    }

    fn if_not_empty(self) -> Option<Self> {
        self.contains(&self.from).then_some(self)
    }
}

/// Returns the smallest key after `key`.
pub fn successor(key: &[u8]) -> Bytes {
    [key, &[0]].concat().into()
}

/// Returns the smallest key after all those that start with `prefix`, if there is one.
fn increment(prefix: &[u8]) -> Option<Bytes> {
    let at = prefix.iter().rposition(|byte| *byte < u8::MAX)?;
    Some([&prefix[..at], &[prefix[at] + 1]].concat().into())
}

/// Returns the greatest encoded row key before `name`.
fn predecessor(name: &[u8]) -> Bytes {
    let (last, rest) = name.split_last().expect("an encoded row key has a prefix");
    let mut before = rest.to_vec();
    if let Some(lower) = last.checked_sub(1) {
        before.push(lower);
        before.resize(before.len().max(RowRange::ENCODED_BYTES + Row::KEY_BYTES_MAX), u8::MAX);
    }
    before.into()
}

impl fmt::Display for Span {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let bound = |f: &mut fmt::Formatter<'_>, key: &[u8], [plain, after]: [&str; 2]| {
            let (word, key) = key.strip_suffix(&[0]).map_or((plain, key), |key| (after, key));
            let shown = &key[..key.len().min(SHOWN_KEY_BYTES)];
            write!(f, " {word} \"{}{}\"", shown.escape_ascii(), if shown == key { "" } else { "..." })
        };

        let is_log = self.range.kind == RowKind::Chain;
        f.write_str(if is_log { "the latest writes" } else { "the keys" })?;
        if !is_log && !self.from.is_empty() {
            bound(f, &self.from, ["from", "after"])?;
        }
        if let Some(to) = self.to.as_ref().filter(|_| !is_log) {
            bound(f, to, ["before", "up to"])?;
        }
        write!(f, " of partition {} in group {}", self.range.partition.0, self.range.group.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::id::{GroupId, PartitionId};
    use alloc::string::ToString;
    use proptest::prelude::*;

    const BYTES: [u8; 4] = [0, 1, 2, u8::MAX];

    fn range(partition: u16) -> RowRange {
        RowRange::data(GroupId(0), PartitionId(partition))
    }
    fn keys() -> Vec<Bytes> {
        let longer =
            |keys: Vec<Vec<u8>>| keys.iter().flat_map(|key| BYTES.map(|it| [&key[..], &[it]].concat())).collect();
        let by_length = core::iter::successors(Some(Vec::from([Vec::new()])), |keys| Some(longer(keys.clone())));
        by_length.take(4).flatten().map(Bytes::from).collect()
    }
    fn rows() -> impl Iterator<Item = Row> {
        (0..3).flat_map(|partition| keys().into_iter().map(move |key| range(partition).row(key)))
    }
    fn key() -> impl Strategy<Value = Bytes> {
        prop::collection::vec(prop::sample::select(&BYTES[..]), 0..3).prop_map(Bytes::from)
    }
    fn span() -> impl Strategy<Value = Span> {
        (0..3u16, key(), prop::option::of(key())).prop_map(|(at, from, to)| Span { range: range(at), from, to })
    }
    fn name() -> impl Strategy<Value = Bytes> {
        (0..3u16, key()).prop_map(|(partition, key)| range(partition).row(key).encode())
    }
    fn has(span: &Span, row: &Row) -> bool {
        span.range == row.range && span.contains(&row.key)
    }

    proptest! {
        #[test]
        fn operations_on_spans_agree_with_their_rows(one in span(), other in span()) {
            let (common, rest) = (one.intersection(&other), one.without(&other));
            for row in rows() {
                prop_assert_eq!(common.iter().any(|span| has(span, &row)), has(&one, &row) && has(&other, &row));
                prop_assert_eq!(rest.iter().any(|span| has(span, &row)), has(&one, &row) && !has(&other, &row));
            }
        }

        #[test]
        fn interval_without_a_span_has_exactly_the_other_rows(first in name(), last in name(), removed in span()) {
            let parts: Vec<[Bytes; 2]> = removed.remove_from([first.clone(), last.clone()]).collect();
            for row in rows() {
                let mut spans = parts.iter().filter_map(|part| Span::between(row.range, part.each_ref()));
                let is_left = (&first..=&last).contains(&&row.encode()) && !has(&removed, &row);
                prop_assert_eq!(spans.any(|span| span.to.iter().all(|to| to.len() < 4) && has(&span, &row)), is_left);
            }
        }
    }

    #[test]
    fn text_names_the_bounds_with_escapes() {
        let span = Span { range: range(7), from: successor(b"a\n"), to: Some(successor(&[b'k'; 65])) };
        let expected =
            alloc::format!("the keys after \"a\\n\" up to \"{}...\" of partition 7 in group 0", "k".repeat(64));
        assert_eq!(span.to_string(), expected);
        assert_eq!(Span::whole(range(7)).to_string(), "the keys of partition 7 in group 0");
    }
}

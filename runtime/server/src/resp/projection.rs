//! Projections: the replies that depend only on a key's value and TTL, such as a length, a substring or a bit.

use super::output::Output;
use super::reply::{Protocol, Writer};
use bytes::Bytes;
use quorate_core::types::time::{Duration, WallTime};
use std::ops::RangeInclusive;

/// What a reply shows of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Projection {
    /// The value, or null.
    Value,
    /// An array with this many copies of [`Self::Value`], for an `MGET` of one key.
    Values(usize),
    /// This number if the key exists, otherwise 0.
    Count(usize),
    Length,
    /// `string` or `none`.
    Type,
    /// The size of the value plus this size of its key, or null.
    Size(usize),
    /// The remaining TTL, or the expiry as a Unix time.
    Ttl {
        in_millis: bool,
        is_absolute: bool,
    },
    Substring(Span),
    /// The bit at this offset.
    Bit(u64),
    /// The number of set bits.
    BitCount(Span),
    /// The position of the first bit that is set, or clear. Without an explicit end, clear bits follow the value.
    BitPosition {
        is_set: bool,
        span: Span,
        has_end: bool,
    },
}

/// An inclusive range of a value. A negative index counts from the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Span {
    pub(super) start: i64,
    pub(super) end: i64,
    /// Whether the indexes count bits instead of bytes.
    pub(super) in_bits: bool,
}

/// A key as it was read.
#[derive(Clone, Debug)]
pub(super) struct Reading {
    pub(super) value: Option<Bytes>,
    pub(super) ttl: Option<Duration>,
    /// The time from which `ttl` counts.
    pub(super) now: WallTime,
}

impl Projection {
    /// Returns whether the reply can differ between the siblings of a key. Each has its own TTL.
    pub(super) fn depends_on_value(self) -> bool {
        match self {
            Self::Count(_) | Self::Type => false,
            Self::Value | Self::Values(_) | Self::Substring(_) | Self::Length | Self::Size(_) | Self::Ttl { .. } => {
                true
            }
            Self::Bit(_) | Self::BitCount(_) | Self::BitPosition { .. } => true,
        }
    }

    pub(super) fn write(self, Reading { value, ttl, now }: Reading, protocol: Protocol, output: &mut Output) {
        let (exists, bytes) = (value.is_some(), value.clone().unwrap_or_default());
        let mut writer = Writer::new(output.tail(), protocol);
        match self {
            Self::Value => write_value_or_null(value, protocol, output),
            Self::Values(count) => {
                writer.array(count);
                (0..count).for_each(|_| write_value_or_null(value.clone(), protocol, output));
            }
            Self::Count(count) => writer.integer(if exists { count as i64 } else { 0 }),
            Self::Length => writer.integer(bytes.len() as i64),
            Self::Size(_) if !exists => writer.null(),
            Self::Size(key_bytes) => writer.integer((key_bytes + bytes.len()) as i64),
            Self::Type => writer.simple(if exists { "string" } else { "none" }),
            Self::Ttl { in_millis, is_absolute } => writer.integer(match ttl {
                _ if !exists => -2,
                None => -1,
                Some(ttl) => {
                    let at_millis = now.as_micros().saturating_add(ttl.as_micros()) / 1_000;
                    let millis = if is_absolute { at_millis as i64 } else { ttl_millis(ttl) };
                    // Seconds are rounded as in Redis, so that a TTL that was just set reads back unchanged.
                    if in_millis { millis } else { (millis + 500) / 1_000 }
                }
            }),
            Self::Substring(span) => {
                let bits = span.bits(bytes.len()).filter(|_| !span.is_reversed());
                let substring = bits.map(|bits| bytes.slice(bits.start() / 8..=bits.end() / 8));
                write_value_or_null(Some(substring.unwrap_or_default()), protocol, output);
            }
            Self::Bit(offset) => {
                let byte = usize::try_from(offset / 8).ok().and_then(|index| bytes.get(index));
                writer.integer(byte.map_or(0, |byte| i64::from(byte >> (7 - offset % 8) & 1)));
            }
            Self::BitCount(span) => {
                let bits = span.bits(bytes.len()).filter(|_| !span.is_reversed());
                writer.integer(bits.map_or(0, |bits| count_bits(&bytes, bits)).into());
            }
            Self::BitPosition { is_set, .. } if !exists => writer.integer(-i64::from(is_set)),
            Self::BitPosition { is_set, span, has_end } => {
                let position = span.bits(bytes.len()).and_then(|bits| {
                    find_bit(&bytes, bits, is_set).or((!is_set && !has_end).then_some(bytes.len() * 8))
                });
                writer.integer(position.map_or(-1, |position| position as i64));
            }
        }
    }
}

impl Span {
    pub(super) const ALL: Self = Self { start: 0, end: -1, in_bits: false };

    /// Returns the bit positions that the span covers in a value of `length` bytes, if any.
    fn bits(self, length: usize) -> Option<RangeInclusive<usize>> {
        let unit = if self.in_bits { 1 } else { 8 };
        let count = (length * 8 / unit) as i64;
        let resolve = |index: i64| if index < 0 { (index + count).max(0) } else { index };
        let (start, end) = (resolve(self.start), resolve(self.end).min(count - 1));
        (start <= end).then(|| start as usize * unit..=end as usize * unit + unit - 1)
    }

    /// Returns whether both indexes count from the end and are out of order, however short the value is.
    fn is_reversed(self) -> bool {
        self.end < self.start && self.start < 0
    }
}

/// Counts the set bits among `bits`. A transaction repeats this many times, so it works on whole words.
fn count_bits(value: &[u8], bits: RangeInclusive<usize>) -> u32 {
    let (first, last) = bits.into_inner();
    let (words, rest) = value[first / 8..=last / 8].as_chunks();
    let in_words: u32 = words.iter().map(|word| u64::from_ne_bytes(*word).count_ones()).sum();
    let outside =
        (value[first / 8] & !(0xff >> (first % 8))).count_ones() + (value[last / 8] & 0x7f >> (last % 8)).count_ones();
    in_words + rest.iter().map(|byte| byte.count_ones()).sum::<u32>() - outside
}

/// Returns the position of the first of `bits` that equals `is_set`.
fn find_bit(value: &[u8], bits: RangeInclusive<usize>, is_set: bool) -> Option<usize> {
    let (first, last) = bits.into_inner();
    let is_wanted = |bit: &usize| value[bit / 8] >> (7 - bit % 8) & 1 == u8::from(is_set);
    let (words, _) = value[first / 8..=last / 8].as_chunks::<8>();
    let skipped = words.iter().skip(1).take_while(|word| **word == [if is_set { 0 } else { 0xff }; 8]).count();
    let second_word = first / 8 * 8 + 64;
    (first..second_word.min(last + 1)).chain(second_word + 64 * skipped..=last).find(is_wanted)
}

/// Returns the remaining milliseconds of an existing value, which are at least 1.
pub(super) fn ttl_millis(ttl: Duration) -> i64 {
    ttl.as_micros().div_ceil(1_000).max(1) as i64
}

/// Writes a value without copying it.
pub(super) fn write_value_or_null(value: Option<Bytes>, protocol: Protocol, output: &mut Output) {
    let mut writer = Writer::new(output.tail(), protocol);
    let Some(value) = value else { return writer.null() };
    writer.bulk_header(value.len());
    output.append(value);
    Writer::new(output.tail(), protocol).end();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bits_are_counted_and_found_as_one_by_one() {
        for (is_set, odd_one) in [(true, 0), (true, 70), (true, 200), (false, 63), (false, 128), (false, 215)] {
            let mut value = [if is_set { 0 } else { 0xff }; 27];
            value[odd_one / 8] ^= 0x80 >> (odd_one % 8);
            for (first, last) in (0..216).flat_map(|first| (first..216).map(move |last| (first, last))) {
                let is_within = (first..=last).contains(&odd_one);
                assert_eq!(find_bit(&value, first..=last, is_set), is_within.then_some(odd_one));
                let set = if is_set { usize::from(is_within) } else { last + 1 - first - usize::from(is_within) };
                assert_eq!(count_bits(&value, first..=last) as usize, set);
            }
        }
    }
}

//! Scaled limits: lets a simulated run lower a fixed limit, as FoundationDB's simulator does with its knobs.
//!
//! A run has a few dozen operations, so the code for a second chunk, a full table or an evicted entry would hardly ever
//! run. Code therefore reads each limit through [`ScaledLimits`], which also records that the limit was crossed. A server
//! lowers none, and pays one branch for each use.
//!
//! State: the lowered values, and the limits crossed since the host last asked. The latter never affect behaviour.

use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::sync::atomic::{AtomicBool, Ordering::Relaxed};
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// The lowered values of a limit on a count.
pub const COUNT: &[usize] = &[1, 2, 3];
/// The lowered values of a limit on bytes: about one, two and three rows.
pub const BYTES: &[usize] = &[1, 60, 150];

/// One of the limits that [`crate::limit_table`] defines.
pub trait FixedLimit: Copy + Eq + 'static {
    /// Every limit of the table.
    const ALL: &'static [Self];

    /// Returns the position in [`Self::ALL`].
    fn index(self) -> usize;
    /// Returns the name used in traces.
    fn name(self) -> &'static str;
    /// Returns the name of the coverage point for its crossing.
    fn coverage_point(self) -> &'static str;
    /// Returns the value that a server has.
    fn server_value(self) -> usize;
    /// Returns the values that a seed may give it instead.
    fn lowered_values(self) -> &'static [usize];
}

/// Defines an enum of limits. Each entry has a variant, a name, the server's value and the lowered values.
#[macro_export]
macro_rules! limit_table {
    (
        $(#[doc = $about:literal])* $visibility:vis enum $table:ident;
        $($(#[doc = $doc:literal])* $limit:ident $name:literal = $value:expr => $lowered:expr,)*
    ) => {
        $(#[doc = $about])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        $visibility enum $table {
            $($(#[doc = $doc])* $limit,)*
        }

        impl $table {
            /// Returns the value that a server has.
            #[inline(always)]
            $visibility const fn server_value(self) -> usize {
                match self {
                    $(Self::$limit => $value,)*
                }
            }
        }

        impl $crate::types::scaling::FixedLimit for $table {
            const ALL: &'static [Self] = &[$(Self::$limit,)*];

            #[inline]
            fn index(self) -> usize {
                self as usize
            }

            fn name(self) -> &'static str {
                [$($name,)*][self as usize]
            }

            fn coverage_point(self) -> &'static str {
                [$(concat!("limit: ", $name, " is crossed"),)*][self as usize]
            }

            #[inline(always)]
            fn server_value(self) -> usize {
                $table::server_value(self)
            }

            fn lowered_values(self) -> &'static [usize] {
                match self {
                    $(Self::$limit => $lowered,)*
                }
            }
        }
    };
}

/// The values of a table's limits. By default they are the server's. Clones share their record of crossings.
#[derive(Clone, Debug)]
pub struct ScaledLimits<L>(Option<Arc<Lowered<L>>>);

#[derive(Debug)]
struct Lowered<L> {
    /// Each limit with its value and whether it was crossed, in the table's order.
    limits: Vec<(L, usize, AtomicBool)>,
    is_any_crossed: AtomicBool,
}

impl<L> Default for ScaledLimits<L> {
    fn default() -> Self {
        Self(None)
    }
}

impl<L: FixedLimit> ScaledLimits<L> {
    /// Returns the server's limits, except for these.
    pub fn with(lowered: &[(L, usize)]) -> Self {
        let entry = |&limit: &L| {
            let own = lowered.iter().find(|(other, _)| *other == limit);
            (limit, own.map_or(limit.server_value(), |(_, value)| *value), AtomicBool::new(false))
        };
        let all = || Lowered { limits: L::ALL.iter().map(entry).collect(), is_any_crossed: AtomicBool::new(false) };
        Self((!lowered.is_empty()).then(|| Arc::new(all())))
    }

    /// Like [`Self::with`], for the limits of a trace.
    ///
    /// # Errors
    /// Describes the first name that is unknown, or whose value is out of range.
    pub fn parse<'a>(lowered: impl IntoIterator<Item = (&'a str, usize)>) -> Result<Self, String> {
        let parse = |(name, value): (&str, usize)| {
            let limit = L::ALL.iter().find(|limit| limit.name() == name);
            let limit = limit.ok_or_else(|| alloc::format!("unknown limit '{}'", name.escape_debug()))?;
            let (min, max) = (limit.lowered_values()[0], limit.server_value());
            match (min..=max).contains(&value) {
                true => Ok((*limit, value)),
                false => Err(alloc::format!("the limit {name} is {value}, but must be {min} to {max}")),
            }
        };
        Ok(Self::with(&lowered.into_iter().map(parse).collect::<Result<Vec<_>, _>>()?))
    }

    /// Returns the value of a limit.
    #[inline(always)]
    pub fn get(&self, limit: L) -> usize {
        match &self.0 {
            None => limit.server_value(),
            Some(lowered) => lowered.limits[limit.index()].1,
        }
    }

    /// Records that a limit is crossed if `is_crossed`, and returns that.
    #[inline(always)]
    pub fn record(&self, limit: L, is_crossed: bool) -> bool {
        if is_crossed && let Some(lowered) = &self.0 {
            lowered.record(limit);
        }
        is_crossed
    }

    /// Returns whether `count` leaves no room under a limit.
    #[inline(always)]
    pub fn is_reached(&self, limit: L, count: usize) -> bool {
        self.record(limit, count >= self.get(limit))
    }

    /// Returns whether `count` is above a limit.
    #[inline(always)]
    pub fn is_exceeded(&self, limit: L, count: usize) -> bool {
        self.record(limit, count > self.get(limit))
    }

    /// Returns as much of `wanted` as a limit allows.
    #[inline]
    pub fn cap(&self, limit: L, wanted: usize) -> usize {
        if self.is_exceeded(limit, wanted) { self.get(limit) } else { wanted }
    }

    /// Returns the size of the next chunk of a scan. A chunk that continues another one crosses the limit.
    #[inline]
    pub fn chunk_bytes(&self, limit: L, is_continued: bool) -> u32 {
        self.record(limit, is_continued);
        self.get(limit) as u32
    }

    /// Collects as many of `items` as a limit allows.
    pub fn take<T>(&self, limit: L, items: impl Iterator<Item = T>) -> Vec<T> {
        let mut taken: Vec<T> = items.take(self.get(limit) + 1).collect();
        taken.truncate(self.cap(limit, taken.len()));
        taken
    }

    /// Returns whether a limit is among those that [`Self::take_crossed`] would return.
    pub fn is_crossed(&self, limit: L) -> bool {
        self.0.as_ref().is_some_and(|lowered| lowered.limits[limit.index()].2.load(Relaxed))
    }

    /// Returns the lowered limits that were crossed since the last call.
    pub fn take_crossed(&self) -> impl Iterator<Item = L> + '_ {
        let lowered = self.0.iter().filter(|lowered| take(&lowered.is_any_crossed));
        lowered
            .flat_map(|lowered| &lowered.limits)
            .filter(|(.., is_crossed)| take(is_crossed))
            .map(|(limit, ..)| *limit)
    }
}

impl<L: FixedLimit> Lowered<L> {
    #[cold]
    fn record(&self, limit: L) {
        let (_, value, is_crossed) = &self.limits[limit.index()];
        if *value < limit.server_value() {
            is_crossed.store(true, Relaxed);
            self.is_any_crossed.store(true, Relaxed);
        }
    }
}

/// Clears a flag, and returns whether it was set.
fn take(flag: &AtomicBool) -> bool {
    flag.load(Relaxed) && flag.swap(false, Relaxed)
}

// Limits are saved by name, so that a saved state outlasts a change of the table.
/// Compares the values, whatever has been crossed.
impl<L: FixedLimit> PartialEq for ScaledLimits<L> {
    fn eq(&self, other: &Self) -> bool {
        L::ALL.iter().all(|&limit| self.get(limit) == other.get(limit))
    }
}

impl<L: FixedLimit> Eq for ScaledLimits<L> {}

impl<L: FixedLimit> Serialize for ScaledLimits<L> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let all = self.0.iter().flat_map(|lowered| &lowered.limits);
        let lowered = all.filter(|(limit, value, _)| *value != limit.server_value());
        lowered.map(|(limit, value, _)| (limit.name(), *value)).collect::<Vec<_>>().serialize(to)
    }
}

impl<'de, L: FixedLimit> Deserialize<'de> for ScaledLimits<L> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let lowered = Vec::<(String, usize)>::deserialize(from)?;
        Self::parse(lowered.iter().map(|(name, value)| (name.as_str(), *value))).map_err(D::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    limit_table! {
        enum Limit;
        Rows "rows" = 64 => COUNT,
        Page "page" = 4_096 => BYTES,
    }

    #[test]
    fn only_a_lowered_limit_is_reported_and_only_once() {
        let limits = ScaledLimits::with(&[(Limit::Rows, 2)]);
        assert_eq!((limits.take(Limit::Rows, 0..2), limits.take_crossed().count()), (alloc::vec![0, 1], 0));
        assert_eq!((limits.take(Limit::Rows, 0..9), limits.chunk_bytes(Limit::Page, true)), (alloc::vec![0, 1], 4_096));
        assert_eq!(limits.take_crossed().collect::<Vec<_>>(), [Limit::Rows]);
        assert_eq!(limits.take_crossed().count(), 0);
    }

    #[test]
    fn saved_limits_are_restored() {
        let saved = crate::types::codec::encode(&ScaledLimits::with(&[(Limit::Page, 60)]));
        let limits: ScaledLimits<Limit> = postcard::from_bytes(&saved).unwrap();
        assert_eq!([Limit::Rows, Limit::Page].map(|limit| limits.get(limit)), [64, 60]);
    }

    #[test]
    fn unknown_name_and_value_out_of_range_are_refused() {
        let error = |name, value| ScaledLimits::<Limit>::parse([(name, value)]).unwrap_err();
        assert_eq!(error("row", 1), "unknown limit 'row'");
        assert_eq!(error("rows", 0), "the limit rows is 0, but must be 1 to 64");
        assert_eq!(error("rows", 65), "the limit rows is 65, but must be 1 to 64");
    }
}

//! Coverage points: rare branches report when they run, so that a sweep can list those that never did.
//!
//! A test says nothing about a branch that it never enters. Each branch of interest therefore calls
//! `sometimes!(cx, "..")`, or `sometimes!(cx, condition, "..")` if the code does not itself branch on the condition.
//! The build script collects the names from these calls.
//!
//! Protocols report a coverage point with a `Notice`. The log and the store emit no effects, so they keep a bit set
//! that their host collects ([`Reached`]). Their points come first in the list, and a point's index is its bit.
//!
//! Coverage points never affect behaviour: no code does extra work for them, and no node acts on their names.
//!
//! State: none. A point costs one bit, or one effect that the host may drop, and allocates nothing.

use serde::{Deserialize, Serialize};

/// The names of this build's coverage points, grouped by file.
///
/// A constant would be copied into the simulator, whose incremental build would then optimize it again for each new point.
pub static ALL_COVERAGE_POINTS: &[&str] = include!(concat!(env!("OUT_DIR"), "/coverage_points.rs"));

/// The number of points in the storage modules.
const STORAGE_POINT_COUNT: usize = include!(concat!(env!("OUT_DIR"), "/storage_point_count.rs"));

/// A coverage point. An oracle that needs one keeps it in a constant, so that a reworded point fails the build.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CoveragePoint {
    /// The text in its `sometimes!` call.
    pub name: &'static str,
    /// Its bit in a [`Reached`], if it is in a storage module. The others have no number, because a new point would
    /// change the later ones, and an incremental build would compile most of the core again.
    bit: Option<u8>,
}

impl CoveragePoint {
    /// Returns the point with this name. For const contexts only, where an unknown name is a compile error.
    pub const fn named(name: &'static str) -> Self {
        let mut index = 0;
        while index < ALL_COVERAGE_POINTS.len() {
            if is_equal(ALL_COVERAGE_POINTS[index].as_bytes(), name.as_bytes()) {
                return Self { name, bit: if index < STORAGE_POINT_COUNT { Some(index as u8) } else { None } };
            }
            index += 1;
        }
        panic!("unknown coverage point: its name must be the first string of a call of `sometimes!` in the core")
    }
}

const fn is_equal(a: &[u8], b: &[u8]) -> bool {
    if a.len() != b.len() {
        return false;
    }
    let mut at = 0;
    while at < a.len() {
        if a[at] != b[at] {
            return false;
        }
        at += 1;
    }
    true
}

/// Records that a rare branch was taken: `sometimes!(cx, "..")` or `sometimes!(cx, condition, "..")`. A [`Reached`] can
/// be passed in place of the context.
macro_rules! sometimes {
    ($sink:expr, $name:literal) => {
        $sink.sometimes(const { $crate::types::coverage::CoveragePoint::named($name) })
    };
    ($sink:expr, $condition:expr, $name:literal) => {
        if $condition {
            $sink.sometimes(const { $crate::types::coverage::CoveragePoint::named($name) })
        }
    };
}
pub(crate) use sometimes;

/// Number of bits in a [`Reached`]. The storage modules cannot have more points.
const BITS: usize = 64 * 3;
const _: () = assert!(STORAGE_POINT_COUNT <= BITS);

/// The coverage points reached since the set was last taken. If the host collects them, it is empty between inputs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reached([u64; BITS / 64]);

impl Reached {
    pub(crate) fn sometimes(&mut self, point: CoveragePoint) {
        let bit = usize::from(point.bit.expect("only the storage modules record their points in a set"));
        self.0[bit / 64] |= 1 << (bit % 64);
    }

    pub(crate) fn join(&mut self, other: Self) {
        self.0.iter_mut().zip(other.0).for_each(|(bits, other_bits)| *bits |= other_bits);
    }

    /// Returns the points reached and clears the set.
    pub(crate) fn take(&mut self) -> Self {
        core::mem::take(self)
    }

    /// Returns whether no point was reached.
    pub fn is_empty(self) -> bool {
        self.0 == [0; BITS / 64]
    }

    /// Returns the name of each coverage point reached.
    pub fn names(self) -> impl Iterator<Item = &'static str> {
        let bits = |mut remaining: u64| {
            core::iter::from_fn(move || {
                let lowest = remaining.trailing_zeros() as usize;
                remaining &= remaining.checked_sub(1)?;
                Some(lowest)
            })
        };
        self.0
            .into_iter()
            .enumerate()
            .flat_map(move |(word, set)| bits(set).map(move |bit| ALL_COVERAGE_POINTS[word * 64 + bit]))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec::Vec;

    #[test]
    fn reached_points_are_reported_once_and_in_order() {
        let (first, last) = (ALL_COVERAGE_POINTS[0], ALL_COVERAGE_POINTS[STORAGE_POINT_COUNT - 1]);
        let mut reached = Reached::default();
        reached.sometimes(CoveragePoint::named(last));
        reached.sometimes(CoveragePoint::named(first));
        assert_eq!(reached.take().names().collect::<Vec<_>>(), [first, last]);
        assert!(reached.is_empty());
    }
}

//! Coverage points: rare branches report when they run, so that a sweep can list those that never did.
//!
//! A test says nothing about a branch that it never enters. Each branch of interest therefore calls
//! `sometimes!(cx, "..")`, or `sometimes!(cx, condition, "..")` if the code does not itself branch on the condition.
//! The name is repeated in the `coverage_points!` table at the end of the file. The macro looks it up at compile time, so a
//! name that is missing from the table does not compile. One crate-wide list collects all tables.
//!
//! Protocols report a coverage point with a `Notice`. The log and the store emit no effects, so they keep a bit set
//! that their host collects ([`Reached`]). Their tables are numbered consecutively, which gives each of their points
//! its own bit.
//!
//! Coverage points never affect behaviour: no code does extra work for them, and no code acts on their names.
//!
//! State: none. A point costs one bit, or one effect that the host may drop, and allocates nothing.

use serde::{Deserialize, Serialize};

/// The coverage points of one file.
pub(crate) struct CoverageTable {
    pub(crate) names: &'static [&'static str],
    /// The bit of the first point. Set only for files that record into a [`Reached`].
    pub(crate) first_bit: Option<usize>,
}

impl CoverageTable {
    /// Returns the bit after the table's last one.
    pub(crate) const fn end_bit(&self) -> usize {
        self.first_bit.expect("only a table with bits can be followed by another") + self.names.len()
    }

    /// Returns the point with this name. For const contexts only, where an unknown name is a compile error.
    pub(crate) const fn point(&self, name: &str) -> CoveragePoint {
        let mut at = 0;
        while at < self.names.len() {
            if is_equal(self.names[at].as_bytes(), name.as_bytes()) {
                let bit = match self.first_bit {
                    Some(first) => Some(first + at),
                    None => None,
                };
                return CoveragePoint { name: self.names[at], bit };
            }
            at += 1;
        }
        panic!("this coverage point is missing from the table of its file")
    }
}

/// A coverage point.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct CoveragePoint {
    pub(crate) name: &'static str,
    bit: Option<usize>,
}

pub(crate) const fn is_equal(a: &[u8], b: &[u8]) -> bool {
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

/// Declares a file's table of coverage points. For a file that records into a [`Reached`], start with `from 0;`, or
/// with `after` and the preceding file's table.
macro_rules! coverage_points {
    (from 0; $($name:literal,)*) => { $crate::types::coverage::coverage_points!(@ Some(0); $($name,)*); };
    (after $table:path; $($name:literal,)*) => { $crate::types::coverage::coverage_points!(@ Some($table.end_bit()); $($name,)*); };
    ($($name:literal,)*) => { $crate::types::coverage::coverage_points!(@ None; $($name,)*); };
    (@ $first:expr; $($name:literal,)*) => {
        /// The coverage points of this file.
        pub(crate) const COVERAGE_POINTS: $crate::types::coverage::CoverageTable =
            $crate::types::coverage::CoverageTable { names: &[$($name,)*], first_bit: $first };
    };
}
pub(crate) use coverage_points;

/// Records that a rare branch was taken: `sometimes!(cx, "..")` or `sometimes!(cx, condition, "..")`. A [`Reached`] can
/// be passed in place of the context.
macro_rules! sometimes {
    ($sink:expr, $name:literal) => {
        $sink.sometimes(const { COVERAGE_POINTS.point($name) })
    };
    ($sink:expr, $condition:expr, $name:literal) => {
        if $condition {
            $sink.sometimes(const { COVERAGE_POINTS.point($name) })
        }
    };
}
pub(crate) use sometimes;

/// Number of bits in a [`Reached`]. Declaring more points is a compile error.
const BITS: usize = 64 * 3;

/// The coverage points reached since the set was last taken. If the host collects them, it is empty between inputs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reached([u64; BITS / 64]);

impl Reached {
    pub(crate) const fn can_hold(table: &CoverageTable) -> bool {
        table.end_bit() <= BITS
    }

    pub(crate) fn sometimes(&mut self, point: CoveragePoint) {
        let bit = point.bit.expect("the point's table must have bits assigned");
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

    /// Returns the indexes of the set bits, in order.
    pub(crate) fn bits(self) -> impl Iterator<Item = usize> {
        let bits = |mut remaining: u64| {
            core::iter::from_fn(move || {
                let lowest = remaining.trailing_zeros() as usize;
                remaining &= remaining.checked_sub(1)?;
                Some(lowest)
            })
        };
        self.0.into_iter().enumerate().flat_map(move |(word, set)| bits(set).map(move |bit| word * 64 + bit))
    }
}

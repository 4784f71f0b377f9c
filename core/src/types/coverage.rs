//! Rare branches report themselves, so that a sweep can say which of them were never taken.
//!
//! A test that never enters a branch says nothing about it. Each branch worth asking for carries `sometimes!(place,
//! "..")`, or `sometimes!(place, condition, "..")` where the code itself has nothing to decide. The words stand once more
//! in the [`marks!`] at the end of the file, and the macro looks them up while compiling: a mark that its file's table
//! does not have is no program. [`crate::marks`] lists the tables.
//!
//! Protocols tell of a mark by a `Notice`; the log and the store, which have no effects, keep a set of bits that their
//! host takes ([`Reached`]). Their tables count on from one another, so that each of their marks has a bit of its own.
//!
//! A mark is coverage and nothing else: no code does anything for its sake, and nobody acts on its words.
//!
//! State: none here. A mark costs a bit, or an effect that a host may drop; it allocates nothing.

use serde::{Deserialize, Serialize};

/// The marks of one file.
pub(crate) struct Marks {
    pub(crate) words: &'static [&'static str],
    /// The bit of the first; only for files that keep a [`Reached`].
    pub(crate) first: Option<usize>,
}

impl Marks {
    /// The bit behind the last.
    pub(crate) const fn end(&self) -> usize {
        self.first.expect("only tables with bits are counted on") + self.words.len()
    }

    /// The mark of these words. Only for constants: words that are not in the table do not compile.
    pub(crate) const fn named(&self, words: &str) -> Mark {
        let mut at = 0;
        while at < self.words.len() {
            if is_equal(self.words[at].as_bytes(), words.as_bytes()) {
                let bit = match self.first {
                    Some(first) => Some(first + at),
                    None => None,
                };
                return Mark { words: self.words[at], bit };
            }
            at += 1;
        }
        panic!("this mark is not in the table of its file")
    }
}

/// One mark.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Mark {
    pub(crate) words: &'static str,
    bit: Option<usize>,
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

/// The table of a file's marks. Where they are kept in a [`Reached`]: `from 0;`, or `behind` another file's table.
macro_rules! marks {
    (from 0; $($words:literal,)*) => { $crate::types::coverage::marks!(@ Some(0); $($words,)*); };
    (behind $table:path; $($words:literal,)*) => { $crate::types::coverage::marks!(@ Some($table.end()); $($words,)*); };
    ($($words:literal,)*) => { $crate::types::coverage::marks!(@ None; $($words,)*); };
    (@ $first:expr; $($words:literal,)*) => {
        /// The rare branches of this file: see [`crate::reach`].
        pub(crate) const MARKS: $crate::types::coverage::Marks =
            $crate::types::coverage::Marks { words: &[$($words,)*], first: $first };
    };
}
pub(crate) use marks;

/// A rare branch was taken: `sometimes!(cx, "..")`, or `sometimes!(cx, condition, "..")`; a [`Reached`] may take the
/// context's place.
macro_rules! sometimes {
    ($place:expr, $words:literal) => {
        $place.sometimes(const { MARKS.named($words) })
    };
    ($place:expr, $condition:expr, $words:literal) => {
        if $condition {
            $place.sometimes(const { MARKS.named($words) })
        }
    };
}
pub(crate) use sometimes;

/// How many bits a [`Reached`] has; more do not compile.
const BITS: usize = 64 * 3;

/// Marks passed since they were taken last. Between two inputs of a host that takes them it is empty.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reached([u64; BITS / 64]);

impl Reached {
    pub(crate) const fn has_room_for(marks: &Marks) -> bool {
        marks.end() <= BITS
    }

    pub(crate) fn sometimes(&mut self, mark: Mark) {
        let bit = mark.bit.expect("its file's table counts bits");
        self.0[bit / 64] |= 1 << (bit % 64);
    }

    pub(crate) fn join(&mut self, other: Self) {
        self.0.iter_mut().zip(other.0).for_each(|(mine, theirs)| *mine |= theirs);
    }

    /// Hands over what was passed, and forgets it.
    pub(crate) fn take(&mut self) -> Self {
        core::mem::take(self)
    }

    /// Whether no mark was passed.
    pub fn is_empty(self) -> bool {
        self.0 == [0; BITS / 64]
    }

    /// The bits passed, in order.
    pub(crate) fn bits(self) -> impl Iterator<Item = usize> {
        let bits = |mut left: u64| {
            core::iter::from_fn(move || {
                let lowest = left.trailing_zeros() as usize;
                left &= left.checked_sub(1)?;
                Some(lowest)
            })
        };
        self.0.into_iter().enumerate().flat_map(move |(word, set)| bits(set).map(move |bit| word * 64 + bit))
    }
}

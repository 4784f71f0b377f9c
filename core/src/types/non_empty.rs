//! One of something, and rarely more: never none, and no allocation for the usual case.

use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// A list that always has a first.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Several<T> {
    /// There is always one.
    pub first: T,
    /// The others, in order.
    pub more: Vec<T>,
}

impl<T> Several<T> {
    /// A single one.
    pub const fn one(first: T) -> Self {
        Self { first, more: Vec::new() }
    }

    /// All of a list, unless it is empty.
    pub fn of(list: Vec<T>) -> Option<Self> {
        let mut list = list.into_iter();
        let first = list.next()?;
        Some(Self { first, more: list.collect() })
    }

    /// How many there are.
    pub fn count(&self) -> usize {
        1 + self.more.len()
    }

    /// All, in order.
    pub fn iter(&self) -> impl Iterator<Item = &T> {
        core::iter::once(&self.first).chain(&self.more)
    }
}

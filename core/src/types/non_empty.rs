//! A non-empty list that does not allocate in the common case of a single element.

use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// A list with at least one element.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct NonEmpty<T> {
    /// The first element.
    pub first: T,
    /// The remaining elements, in order.
    pub more: Vec<T>,
}

impl<T> NonEmpty<T> {
    /// Creates a list with one element.
    pub const fn one(first: T) -> Self {
        Self { first, more: Vec::new() }
    }

    /// Converts a vector. Returns `None` if it is empty.
    pub fn of(list: Vec<T>) -> Option<Self> {
        let mut list = list.into_iter();
        let first = list.next()?;
        Some(Self { first, more: list.collect() })
    }

    /// Returns the number of elements.
    pub fn count(&self) -> usize {
        1 + self.more.len()
    }

    /// Iterates over the elements in order.
    pub fn iter(&self) -> impl Iterator<Item = &T> + Clone {
        core::iter::once(&self.first).chain(&self.more)
    }
}

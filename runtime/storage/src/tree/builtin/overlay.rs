//! Merges sorted rows, of which the newer source hides the older.

use std::iter::from_fn;

use lsm_tree::{InternalValue, Result, Slice};

/// Rows of tables in key order, one per key. Nothing may be read after an error.
pub(super) type TableRows<'a> = Box<dyn Iterator<Item = Result<InternalValue>> + Send + 'a>;

/// Merges two sources. An error comes before any further row, because the key that it concerns is unknown.
pub(super) fn overlay<T>(
    older: impl Iterator<Item = Result<T>>,
    newer: impl Iterator<Item = Result<T>>,
    key_of: impl Fn(&T) -> &[u8],
) -> impl Iterator<Item = Result<T>> {
    let (mut older, mut newer) = (older.peekable(), newer.peekable());
    from_fn(move || match (older.peek(), newer.peek()) {
        (Some(Ok(old)), Some(Ok(new))) => {
            let order = key_of(old).cmp(key_of(new));
            let old = older.next_if(|_| order.is_le());
            newer.next_if(|_| order.is_ge()).or(old)
        }
        (Some(Err(_)), _) | (_, None) => older.next(),
        (_, Some(_)) => newer.next(),
    })
}

/// Merges runs that are given newest first. The oldest is usually the largest, and its rows are compared only once.
pub(super) fn overlay_all<'a>(runs: impl Iterator<Item = TableRows<'a>>) -> TableRows<'a> {
    let merged = runs.reduce(|newer, older| Box::new(overlay(older, newer, |row: &InternalValue| &row.key.user_key)));
    merged.unwrap_or_else(|| Box::new(std::iter::empty()))
}

/// Leaves out all but the first version of each key. A table that the library has written can hold several, newest first.
pub(super) fn newest_versions<'a>(rows: impl Iterator<Item = Result<InternalValue>> + Send + 'a) -> TableRows<'a> {
    let mut previous: Option<Slice> = None;
    let mut is_first = move |key: &Slice| previous.replace(key.clone()).as_ref() != Some(key);
    Box::new(rows.filter(move |row| row.as_ref().map_or(true, |row| is_first(&row.key.user_key))))
}

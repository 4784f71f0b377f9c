//! Recognizes unknown fields that were probably meant as the value, the key or the result.
//!
//! Ignoring such a field is unsafe if the field that it resembles is missing, because its default applies.

use super::unknown_fields::Claims;

/// The known field that an unknown one resembles.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Lookalike {
    Value,
    Key,
    Result,
    Error,
}

const SYNONYMS: [(Lookalike, &[&str]); 4] = [
    (Lookalike::Value, &["v", "val", "vals", "output"]),
    (Lookalike::Key, &["k", "key", "ky", "kye", "eky", "kee", "keyy"]),
    (Lookalike::Result, &["r", "res", "ok", "success", "status", "outcome"]),
    (Lookalike::Error, &["err", "errmsg", "error_message", "error_code", "exception", "failed"]),
];

impl Lookalike {
    pub(super) fn of(name: &[u8]) -> Option<Self> {
        let name = name.trim_prefix(b":").trim_ascii();
        let synonym = SYNONYMS.iter().find(|(_, all)| all.iter().any(|one| name.eq_ignore_ascii_case(one.as_bytes())));
        synonym.map(|(field, _)| *field).or_else(|| {
            let known = [(Lookalike::Value, "value"), (Lookalike::Result, "result"), (Lookalike::Error, "error")];
            known.into_iter().find(|(_, known)| is_within_one_edit(name, known.as_bytes())).map(|(field, _)| field)
        })
    }
}

/// Returns the error for a field named `found` in place of `expected`.
pub(super) fn misnamed_field(found: &str, expected: &str) -> String {
    format!("the field \"{found}\" is unknown; name it \"{expected}\"")
}

/// Returns whether at most one insertion, deletion, replacement or transposition separates the names, ignoring case.
fn is_within_one_edit(one: &[u8], other: &[u8]) -> bool {
    let is_same = |(one, other): &(&u8, &u8)| one.eq_ignore_ascii_case(other);
    let prefix = one.iter().zip(other).take_while(is_same).count();
    let (one, other) = (&one[prefix..], &other[prefix..]);
    let suffix = one.iter().rev().zip(other.iter().rev()).take_while(is_same).count();
    match (&one[..one.len() - suffix], &other[..other.len() - suffix]) {
        ([a, b], swapped) => swapped.eq_ignore_ascii_case(&[*b, *a]),
        (one, other) => one.len() <= 1 && other.len() <= 1,
    }
}

/// The unknown fields of one record.
#[derive(Debug, Default)]
pub(super) struct UnknownFields {
    pub(super) has_any: bool,
    pub(super) claims: Claims,
    lookalikes: Vec<(Lookalike, String)>,
}

impl UnknownFields {
    pub(super) fn add(&mut self, name: &[u8]) {
        self.has_any = true;
        self.lookalikes.extend(Lookalike::of(name).map(|field| (field, String::from_utf8_lossy(name).into_owned())));
    }

    /// Returns the name of a field that resembles `wanted`.
    pub(super) fn resembling(&self, wanted: Lookalike) -> Option<&str> {
        self.lookalikes.iter().find(|(field, _)| *field == wanted).map(|(_, name)| name.as_str())
    }
}

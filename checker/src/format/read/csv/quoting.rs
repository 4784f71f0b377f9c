//! Recognizes tables whose writer quotes every text, and so writes `""` for a field that has no value.

use super::columns::{Column, Table};
use super::fields::{Field, Rows};
use super::row::Row;

/// The meaning of `""` in a table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum QuotedEmpty {
    /// The empty string: the writer leaves a field without a value blank.
    Text,
    /// The empty string where it is written, read or expected, because some operation writes it. Elsewhere it is blank.
    TextInValues,
    Blank,
}

impl QuotedEmpty {
    /// Examines the remaining rows. Malformed ones are left for the caller to report.
    pub(super) fn of(mut rows: Rows<'_>, table: &Table) -> Self {
        let mut meaning = QuotedEmpty::Blank;
        while let Ok(Some(fields)) = rows.next_row() {
            let Some(fields) = fields.get(..table.columns.len()) else { continue };
            // Python and R can quote everything but numbers.
            if !fields.iter().all(|field| field.quoted || field.text.parse::<f64>().is_ok()) {
                return QuotedEmpty::Text;
            }
            if (Row { table, fields }).writes_empty_text() {
                meaning = QuotedEmpty::TextInValues;
            }
        }
        meaning
    }

    /// Removes the quotes of the empty fields that stand for blank ones.
    pub(super) fn apply(self, fields: &mut [Field], table: &Table) {
        for (field, column) in fields.iter_mut().zip(&table.columns).filter(|(field, _)| field.text.is_empty()) {
            field.quoted &= match self {
                QuotedEmpty::Text => true,
                QuotedEmpty::TextInValues => matches!(column, Column::Value | Column::Output | Column::Expected),
                QuotedEmpty::Blank => false,
            };
        }
    }
}

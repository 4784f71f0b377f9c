//! Interprets the untyped values of a table, once all rows are known.
//!
//! Values are opaque text, with three exceptions. Counters, fencing tokens and versions need numbers. An unquoted `null`
//! that was never written means absent. An unquoted `7.0` means 7 unless that would merge two written values, because
//! data frames turn a column of integers with gaps into floats.

use super::digit_grouping::{DigitGrouping, has_thousands_commas};
use super::fields::Field;
use crate::Value;
use crate::format::read::ReadError;
use crate::format::read::clock_time::RawTime;
use crate::format::read::result_fields::is_null_word;
use crate::history::value::{FastMap, FastSet};
use crate::history::{History, Kind, Operation, Outcome};

/// The texts that may stand for another value, each with that value. It is `None` if the text also occurs in quotes.
#[derive(Default)]
pub(super) struct Spellings(FastMap<Value, Option<Value>>);

impl Spellings {
    pub(super) fn observe(&mut self, field: &Field) {
        let is_null = is_null_word(&field.text);
        let integer = || {
            let whole = field.text.strip_suffix(".0").or(field.text.strip_suffix(".00"))?;
            whole.parse().ok().filter(|number: &i64| number.to_string() == whole).map(Value::Int)
        };
        if let Some(meaning) = is_null.then_some(Value::Absent).or_else(integer) {
            self.0.entry(Value::text(&field.text)).or_insert(Some(meaning)).take_if(|_| field.quoted);
        }
    }

    /// Replaces each text with the value that it stands for. Returns notes on what was guessed.
    pub(super) fn resolve(mut self, history: &mut History) -> Vec<String> {
        if self.0.is_empty() {
            return Vec::new();
        }
        self.keep_written_values_apart(history);
        let mut notes = [None, None];
        for operation in history.operations_mut() {
            let (line, is_counted) = (operation.line, operation.outcome == Outcome::Ok || operation.kind != Kind::Read);
            for value in operation.values_mut() {
                let Some(Some(meaning)) = self.0.get(value).filter(|_| is_counted) else { continue };
                notes[usize::from(meaning.is_absent())].get_or_insert_with(|| {
                    let reason = if meaning.is_absent() { ", because it was never written" } else { "" };
                    format!("guessed that an unquoted {value} means {meaning}{reason} (first on line {line})")
                });
                *value = meaning.clone();
            }
        }
        notes.into_iter().flatten().collect()
    }

    fn keep_written_values_apart(&mut self, history: &History) {
        let (mut spelling_of, mut opaque) = (FastMap::default(), FastSet::default());
        let has_numbers = self.0.values().flatten().any(|meaning| !meaning.is_absent());
        let mut merges_numbers = false;
        for write in history.operations().iter().filter(|operation| !operation.kind.needs_no_value()) {
            let meaning = self.0.get(&write.value).and_then(Option::as_ref).unwrap_or(&write.value);
            if meaning.is_absent() {
                opaque.insert(&write.value);
            } else if has_numbers {
                merges_numbers |= *spelling_of.entry(meaning).or_insert(&write.value) != &write.value;
            }
        }
        self.0.retain(
            |text, meaning| if *meaning == Some(Value::Absent) { !opaque.contains(text) } else { !merges_numbers },
        );
    }
}

/// Converts every spelling of an integer where the model needs numbers.
pub(super) fn parse_numbers(history: &mut History, allows_decimal_comma: bool) -> Result<(), ReadError> {
    let text_of = |value: &Value| {
        value.as_bytes().map_or_else(|| value.to_string(), |text| String::from_utf8_lossy(text).into_owned())
    };
    let integer = |value: &Value| match value {
        Value::Int(number) => Some(*number),
        value => RawTime::parse(&text_of(value), allows_decimal_comma)?.as_integer(),
    };
    // A table cannot hold the result of reading a set, so the adds of a key without removes are those of a counter.
    let mut is_numeric = vec![None; history.keys().len()];
    for operation in history.operations() {
        let of_key = &mut is_numeric[operation.key.0 as usize];
        match operation.kind {
            Kind::Add | Kind::Acquire => *of_key = of_key.or(Some(true)),
            Kind::Read | Kind::Release => {}
            _ => *of_key = Some(false),
        }
    }
    let has_numeric_versions =
        history.operations().iter().filter_map(Operation::version).all(|version| integer(version).is_some());
    let mut grouping = DigitGrouping::default();
    for operation in history.operations_mut() {
        if is_numeric[operation.key.0 as usize] == Some(true) && !operation.value.is_absent() {
            if allows_decimal_comma {
                grouping.observe(&text_of(&operation.value), u64::from(operation.line));
            }
            if let Some(number) = integer(&operation.value) {
                operation.value = Value::Int(number);
            } else if has_thousands_commas(&text_of(&operation.value)) {
                let text = text_of(&operation.value);
                let reason = format!("the number \"{text}\" is ambiguous; write numbers without thousands separators");
                return Err(ReadError::at(u64::from(operation.line), reason));
            }
        }
        if let Some(number) = operation.version().filter(|_| has_numeric_versions).and_then(integer) {
            operation.set_version(Some(Value::Int(number)));
        }
    }
    grouping.finish("number")
}

//! Parsers for the values of an experiment file.

use std::ops::RangeInclusive;

use quorate_traces::Level;

use crate::shared::units;

/// The longest time in an experiment: one hour.
const MICROS_MAX: u128 = 3_600_000_000;

pub(super) fn text(text: &str) -> Result<String, String> {
    Ok(text.to_owned())
}

pub(super) fn micros(text: &str) -> Result<u64, String> {
    let micros = units::duration(text)?.as_micros();
    (micros <= MICROS_MAX).then_some(micros as u64).ok_or_else(|| format!("'{text}' is longer than the limit of 1h"))
}

pub(super) fn positive_micros(text: &str) -> Result<u64, String> {
    Some(micros(text)?).filter(|&micros| micros > 0).ok_or_else(|| "the time must be above zero".to_owned())
}

pub(super) fn count(range: RangeInclusive<u64>) -> impl Fn(&str) -> Result<u64, String> {
    move |text| within(text, units::count(text)?, &range)
}

pub(super) fn size(range: RangeInclusive<u64>) -> impl Fn(&str) -> Result<u64, String> {
    move |text| within(text, units::size(text)?, &range)
}

fn within(text: &str, number: u64, range: &RangeInclusive<u64>) -> Result<u64, String> {
    let (min, max) = (units::grouped(*range.start()), units::grouped(*range.end()));
    range.contains(&number).then_some(number).ok_or_else(|| format!("'{text}' is not between {min} and {max}"))
}

pub(super) fn one_of<T: Copy>(names: &[(&str, T)], text: &str) -> Result<T, String> {
    names.iter().find(|(name, _)| *name == text).map(|(_, value)| *value).ok_or_else(|| {
        format!("'{text}' is not one of {}", names.iter().map(|(name, _)| *name).collect::<Vec<_>>().join(", "))
    })
}

pub(super) fn flag(text: &str) -> Result<bool, String> {
    one_of(&[("true", true), ("false", false)], text)
}

pub(super) fn level(text: &str) -> Result<Level, String> {
    let names = [
        ("default", Level::Keyspace),
        ("one", Level::One),
        ("two", Level::Two),
        ("quorum", Level::Quorum),
        ("all", Level::All),
        ("local_one", Level::LocalOne),
        ("local_quorum", Level::LocalQuorum),
        ("each_quorum", Level::EachQuorum),
    ];
    one_of(&names, text)
}

/// Formats a time as a file would give it.
pub(super) fn show_micros(micros: u64) -> String {
    match micros {
        ..1_000_000 => format!("{}ms", micros as f64 / 1e3),
        _ => format!("{}s", micros as f64 / 1e6),
    }
}

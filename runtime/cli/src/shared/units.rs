//! Parsers for durations, sizes and counts on the command line: `250ms`, `10s`, `1MiB`, `1e5`.
//!
//! A bare number is rejected if its unit would be ambiguous.

use std::time::Duration;

use clap::builder::{PossibleValuesParser, TypedValueParser};
use quorate_core::types::keyspace::Mode;

pub(crate) use quorate_console::format::{format_duration, grouped};
use quorate_console::units::{parse_duration, parse_size, parse_with_unit};

/// Formats a number of seeds: `1 seed`, `2,000 seeds`.
pub(crate) fn seeds(count: u64) -> String {
    format!("{} seed{}", grouped(count), if count == 1 { "" } else { "s" })
}

/// Parses a duration: `250ms`, `1.5s`, `2m`, `1h`.
pub(crate) fn duration(text: &str) -> Result<Duration, String> {
    parse_duration(text)
        // The limit of 584 years lets callers add the duration to an `Instant` or cast it to a `u64` without overflow.
        .filter(|duration| *duration <= Duration::from_nanos(u64::MAX))
        .ok_or_else(|| format!("'{text}' is not a duration; expected a number with a unit, such as 250ms, 10s or 2m"))
}

/// Parses a size: `256B`, `4KiB`, `1MiB`. A bare number means bytes.
pub(crate) fn size(text: &str) -> Result<u64, String> {
    parse_size(text).ok_or_else(|| {
        format!("'{text}' is not a size; expected a number of bytes, or a number with a unit, such as 4KiB or 1MiB")
    })
}

/// Parses a count: `1000`, `1e5`, `10k`.
pub(crate) fn count(text: &str) -> Result<u64, String> {
    let exponent = || {
        let (digits, exponent) = text.split_once(['e', 'E'])?;
        digits.parse::<u64>().ok()?.checked_mul(10u64.checked_pow(exponent.parse().ok()?)?)
    };
    let plain = text.replace('_', "").parse::<u64>().ok();
    plain
        .or_else(exponent)
        .or_else(|| parse_with_unit(text, &[("k", 1_000), ("M", 1_000_000)]))
        .ok_or_else(|| format!("'{text}' is not a count; expected a number such as 1000, 1e5 or 10k"))
}

/// Returns the parser for the name of a keyspace mode.
pub(crate) fn mode() -> impl TypedValueParser<Value = Mode> {
    let names = PossibleValuesParser::new(Mode::ALL.iter().map(|mode| mode.rules().name));
    names.map(|name| Mode::from_name(&name).expect("the parser accepts only names of modes"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn duration_requires_a_unit() {
        for (text, nanos) in [
            ("250ms", Some(250_000_000)),
            ("1.5s", Some(1_500_000_000)),
            ("2m", Some(120_000_000_000)),
            ("1h", Some(3_600_000_000_000)),
            ("10us", Some(10_000)),
            ("0s", Some(0)),
            ("10", None),
            ("", None),
            ("ms", None),
            ("1.2.3s", None),
            ("-1s", None),
            ("99999999999999999999s", None),
            ("99999999999999h", None),
        ] {
            assert_eq!(duration(text).ok().map(|duration| duration.as_nanos()), nanos, "{text}");
        }
    }

    #[test]
    fn sizes_and_counts_parse_with_common_suffixes() {
        for (text, bytes) in [
            ("256", Some(256)),
            ("4KiB", Some(4_096)),
            ("1MB", Some(1_000_000)),
            ("1 MiB", Some(1 << 20)),
            ("1mib", None),
            ("1TiBs", None),
        ] {
            assert_eq!(size(text).ok(), bytes, "{text}");
        }
        for (text, number) in
            [("1000", Some(1_000)), ("1e5", Some(100_000)), ("10k", Some(10_000)), ("1e99", None), ("many", None)]
        {
            assert_eq!(count(text).ok(), number, "{text}");
        }
    }
}

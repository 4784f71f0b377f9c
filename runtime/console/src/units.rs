//! Parsing of durations and sizes, shared by the command line and the configuration.
//!
//! A quantity is a decimal number with at most nine decimal places, optional whitespace, and a case-sensitive unit:
//! `250ms`, `1.5s`, `4 KiB`. The result is rounded down to whole nanoseconds or bytes.

use std::time::Duration;

const DECIMALS_MAX: usize = 9;

const NANOS_PER_SECOND: u64 = 1_000_000_000;

/// Time units in nanoseconds.
const TIME_UNITS: [(&str, u64); 6] = [
    ("ns", 1),
    ("us", 1_000),
    ("ms", 1_000_000),
    ("s", NANOS_PER_SECOND),
    ("m", 60 * NANOS_PER_SECOND),
    ("h", 3_600 * NANOS_PER_SECOND),
];

/// Size units in bytes.
const SIZE_UNITS: [(&str, u64); 9] = [
    ("B", 1),
    ("kB", 1_000),
    ("MB", 1_000_000),
    ("GB", 1_000_000_000),
    ("TB", 1_000_000_000_000),
    ("KiB", 1 << 10),
    ("MiB", 1 << 20),
    ("GiB", 1 << 30),
    ("TiB", 1 << 40),
];

/// Parses a duration: `250ms`, `1.5s`, `2m`, `1h`. The unit is required.
pub fn parse_duration(text: &str) -> Option<Duration> {
    let (nanos, second) = (parse_wide(text, &TIME_UNITS)?, u128::from(NANOS_PER_SECOND));
    Some(Duration::new((nanos / second).try_into().ok()?, (nanos % second) as u32))
}

/// Parses a size in bytes: `256B`, `4KiB`, `2GB`. An integer without a unit means bytes.
pub fn parse_size(text: &str) -> Option<u64> {
    text.parse().ok().or_else(|| parse_with_unit(text, &SIZE_UNITS))
}

/// Parses a number followed by the name of one of `units`, and multiplies it by that unit's factor.
pub fn parse_with_unit(text: &str, units: &[(&str, u64)]) -> Option<u64> {
    parse_wide(text, units)?.try_into().ok()
}

/// Like [`parse_with_unit`], but with room for durations that exceed `u64::MAX` nanoseconds.
fn parse_wide(text: &str, units: &[(&str, u64)]) -> Option<u128> {
    let (number, unit) = text.split_at(text.find(|c: char| !c.is_ascii_digit() && c != '.')?);
    let (_, factor) = units.iter().find(|(name, _)| *name == unit.trim_start())?;
    let (integer, fraction) = number.split_once('.').unwrap_or((number, "0"));
    if fraction.len() > DECIMALS_MAX {
        return None;
    }
    let scaled = |digits: &str| Some(u128::from(digits.parse::<u64>().ok()?) * u128::from(*factor));
    Some(scaled(integer)? + scaled(fraction)? / 10u128.pow(fraction.len() as u32))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_parsed_exactly() {
        for (text, duration) in [
            ("7ns", Duration::from_nanos(7)),
            ("1.9ns", Duration::from_nanos(1)),
            ("250 ms", Duration::from_millis(250)),
            ("1.000000001s", Duration::new(1, 1)),
            ("1.5m", Duration::from_secs(90)),
            ("03h", Duration::from_secs(10_800)),
            ("18446744073709551615us", Duration::from_micros(u64::MAX)),
        ] {
            assert_eq!(parse_duration(text), Some(duration), "{text}");
        }
        for text in [
            "",
            "5",
            "s",
            "+5s",
            "-5s",
            ".5s",
            "5.s",
            "1.2.3s",
            "5S",
            " 5s",
            "5s ",
            "1.0000000001s",
            "18446744073709551615h",
        ] {
            assert_eq!(parse_duration(text), None, "{text}");
        }
    }

    #[test]
    fn sizes_take_decimal_and_binary_units() {
        for (text, bytes) in [
            ("256", 256),
            ("+256", 256),
            ("1kB", 1_000),
            ("1.5 KiB", 1_536),
            ("2TB", 2_000_000_000_000),
            ("1TiB", 1 << 40),
            ("18446744073709551615B", u64::MAX),
        ] {
            assert_eq!(parse_size(text), Some(bytes), "{text}");
        }
        for text in ["", "MiB", "1.5", "-1", "1mib", "1KB", "18446744073709551615KiB"] {
            assert_eq!(parse_size(text), None, "{text}");
        }
    }
}

//! Parses the timestamps of every format: integers, decimals, numbers with an exponent, and dates.

use std::fmt;

use jiff::civil::Date;

use crate::history::{NEVER, TIME_MIN, Time, TimeNotation};

/// A timestamp as written in the input, as a fixed-point number. A date counts seconds since the Unix epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RawTime {
    /// The timestamp, rounded down.
    pub(crate) whole: Time,
    fraction: u64,
    pub(crate) spelling: Spelling,
}

/// How a timestamp was written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Spelling {
    Number,
    /// A large number whose last digits an exponent hides, as in `1.70937e+09`. It may have been rounded.
    Abbreviated,
    Date {
        offset_minutes: i16,
    },
}

/// Number of decimal places that are kept. More would exceed the precision of any clock.
const DECIMALS_MAX: u32 = 18;
const ONE: i128 = 10i128.pow(DECIMALS_MAX);
const NANO: i128 = ONE / 1_000_000_000;

/// The exponent from which `printf`'s `%g` drops digits of an integer.
const PRINTF_EXPONENT_MIN: i64 = 6;
/// The exponent from which spreadsheets drop digits of an integer.
const SPREADSHEET_EXPONENT_MIN: i64 = 11;

const UNIX_EPOCH: Date = Date::constant(1970, 1, 1);

impl RawTime {
    pub(crate) fn integer(whole: Time) -> Self {
        RawTime { whole, fraction: 0, spelling: Spelling::Number }
    }

    /// Parses a timestamp. A number that a spreadsheet rounded (`1.6E+12`) is rejected.
    pub(crate) fn parse(text: &str, allows_decimal_comma: bool) -> Option<Self> {
        let text = text.trim();
        let integer = text.parse().ok().map(RawTime::integer);
        integer.or_else(|| RawTime::parse_date(text)).or_else(|| RawTime::parse_number(text, allows_decimal_comma))
    }

    /// Returns the timestamp as a fixed-point number, for comparisons.
    pub(crate) fn exact(self) -> i128 {
        i128::from(self.whole) * ONE + i128::from(self.fraction)
    }

    /// Returns the number if it has no fraction.
    pub(crate) fn as_integer(self) -> Option<i64> {
        (self.fraction == 0 && self.date_offset_minutes().is_none()).then_some(self.whole)
    }

    /// Returns the number of significant decimal places.
    pub(crate) fn decimals(self) -> u32 {
        let is_enough = |places: &u32| self.fraction.is_multiple_of(10u64.pow(DECIMALS_MAX - places));
        (0..DECIMALS_MAX).find(is_enough).unwrap_or(DECIMALS_MAX)
    }

    /// Moves the decimal point `decimals` places to the right and rounds down. Returns `None` if that is out of range.
    pub(crate) fn scaled(self, decimals: u32) -> Option<Time> {
        let fraction = self.fraction / 10u64.pow(DECIMALS_MAX - decimals);
        let time = self.whole.checked_mul(10i64.pow(decimals))?.checked_add_unsigned(fraction)?;
        (TIME_MIN..NEVER).contains(&time).then_some(time)
    }

    /// Returns the UTC offset in minutes if the timestamp is a date.
    pub(crate) fn date_offset_minutes(self) -> Option<i16> {
        match self.spelling {
            Spelling::Date { offset_minutes } => Some(offset_minutes),
            Spelling::Number | Spelling::Abbreviated => None,
        }
    }

    fn from_exact(exact: i128, spelling: Spelling) -> Option<Self> {
        let whole = exact.div_euclid(ONE).try_into().ok()?;
        Some(RawTime { whole, fraction: exact.rem_euclid(ONE) as u64, spelling })
    }

    fn parse_number(text: &str, allows_decimal_comma: bool) -> Option<Self> {
        let unsigned = text.trim_prefix(['-', '+']);
        let (mantissa, exponent) = unsigned.split_once(['e', 'E']).unwrap_or((unsigned, "0"));
        let exponent = i64::from(exponent.parse::<i8>().ok()?);
        let (whole, fraction) = match mantissa.split_once(|mark| mark == '.' || allows_decimal_comma && mark == ',') {
            Some((_, "")) => return None,
            parts => parts.unwrap_or((mantissa, "")),
        };
        let (mut exact, mut is_truncated) = (0i128, false);
        let mut place = i64::from(DECIMALS_MAX) + exponent + whole.len() as i64;
        for digit in whole.chars().chain(fraction.chars()) {
            place -= 1;
            match (i128::from(digit.to_digit(10)?), u32::try_from(place)) {
                (0, _) => {}
                (digit, Ok(place)) => exact = exact.checked_add(10i128.checked_pow(place)?.checked_mul(digit)?)?,
                (_, Err(_)) => is_truncated = true,
            }
        }
        let is_abbreviated = exponent >= PRINTF_EXPONENT_MIN && exponent > fraction.len() as i64;
        let is_rounded = is_abbreviated && exponent >= SPREADSHEET_EXPONENT_MIN && text.contains("E+");
        // Dropping the last digits of a floating-point number is harmless, unless few digits remain.
        if mantissa.is_empty() || is_rounded || is_truncated && exact < NANO {
            return None;
        }
        let spelling = if is_abbreviated { Spelling::Abbreviated } else { Spelling::Number };
        RawTime::from_exact(if text.starts_with('-') { -exact } else { exact }, spelling)
    }

    /// Parses a date such as `2024-03-02T09:14:01.120Z`. A space may replace the `T`, and an offset the `Z`. The
    /// default is UTC.
    ///
    /// The fields are split by hand, because `jiff`'s parser rejects slashes, more than nine decimal places and days
    /// past the end of the month. It also maps a leap second to second 59, which would reorder events.
    fn parse_date(text: &str) -> Option<Self> {
        let number = |from: usize, to: usize| -> Option<i128> {
            let digits = text.get(from..to)?;
            if digits.bytes().all(|byte| byte.is_ascii_digit()) { digits.parse().ok() } else { None }
        };
        let is = |at: usize, wanted: &[u8]| text.as_bytes().get(at).is_some_and(|byte| wanted.contains(byte));
        if !(is(4, b"-/") && is(7, b"-/") && is(10, b"T ") && is(13, b":") && is(16, b":")) {
            return None;
        }
        let (year, month, day) = (number(0, 4)?, number(5, 7)?, number(8, 10)?);
        let (hour, minute, second) = (number(11, 13)?, number(14, 16)?, number(17, 19)?);
        let valid = (1..=31).contains(&day) && hour < 24 && minute < 60 && second <= 60;
        let mut rest = &text[19..];
        let mut nanos = 0i128;
        if let Some(fraction) = rest.strip_prefix(['.', ',']) {
            let digits = &fraction[..fraction.bytes().take_while(u8::is_ascii_digit).count()];
            nanos = format!("{digits:0<9}").get(..9)?.parse().ok()?;
            rest = &fraction[digits.len()..];
        }
        let offset_minutes = match rest.as_bytes() {
            [] | [b'Z'] => 0,
            [sign @ (b'+' | b'-'), h1, h0, b':', m1, m0] | [sign @ (b'+' | b'-'), h1, h0, m1, m0] => {
                let digit = |byte: &u8| char::from(*byte).to_digit(10).map(i128::from);
                let minutes = (digit(h1)? * 10 + digit(h0)?) * 60 + digit(m1)? * 10 + digit(m0)?;
                if *sign == b'-' { -minutes } else { minutes }
            }
            _ => return None,
        };
        let month_start = Date::new(year.try_into().ok()?, month.try_into().ok()?, 1).ok()?;
        let seconds_in_month = (((day - 1) * 24 + hour) * 60 + minute - offset_minutes) * 60 + second;
        let seconds = i128::from(month_start.duration_since(UNIX_EPOCH).as_secs()) + seconds_in_month;
        let spelling = Spelling::Date { offset_minutes: offset_minutes.try_into().ok()? };
        RawTime::from_exact(seconds * ONE + nanos * NANO, spelling).filter(|_| valid)
    }
}

impl fmt::Display for RawTime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scaled = (0..=self.decimals()).rev().find_map(|decimals| Some((decimals, self.scaled(decimals)?)));
        let (decimals, time) = scaled.unwrap_or((0, self.whole));
        let date_offset_minutes = self.date_offset_minutes();
        f.write_str(&TimeNotation { decimals, date_offset_minutes, ..TimeNotation::default() }.show(time))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn date_forms_leap_days_and_leap_seconds_are_accepted() {
        for (text, seconds, nanos) in [
            ("1969-12-31T23:59:59.5Z", -1, 500_000_000),
            ("2000/02/29 00:00:00", 951_782_400, 0),
            ("2100-03-01T00:00:00Z", 4_107_542_400, 0),
            ("2016-12-31T23:59:60.25Z", 1_483_228_800, 250_000_000),
            ("1970-02-31T00:00:00", 61 * 86_400, 0),
            ("1970-01-01T00:00:00.1234567899", 0, 123_456_789),
            ("1970-01-01T00:00:00.-0130", 5_400, 0),
            ("9999-12-31T23:59:59Z", 253_402_300_799, 0),
        ] {
            assert_eq!(RawTime::parse(text, false).map(RawTime::exact), Some(seconds * ONE + nanos * NANO), "{text}");
        }
        for text in
            ["2024-00-01T00:00:00", "2024-01-32T00:00:00", "2024-01-01T24:00:00", "2024-01-01T00:00:61", "2024-01-01"]
        {
            assert_eq!(RawTime::parse(text, false), None, "{text}");
        }
    }

    #[test]
    fn times_are_parsed_exactly_or_rejected() {
        for (text, allows_decimal_comma, expected) in [
            ("12", false, Some("12")),
            ("-1.50", false, Some("-1.5")),
            ("1,5", true, Some("1.5")),
            ("1,5", false, None),
            ("1.5e3", false, Some("1500")),
            ("5.0000000000000004e-05", false, Some("0.00005")),
            ("1.709370841120000001E18", false, Some("1709370841120000001")),
            ("1.6E+12", false, None),
            ("1e-30", false, None),
            ("1e30", false, None),
            ("1.", false, None),
            ("e1", false, None),
            ("", false, None),
            ("2024-03-02 09:14:01,120", false, Some("2024-03-02T09:14:01.12Z")),
            ("2024-03-02T10:14:01.12+01:00", false, Some("2024-03-02T10:14:01.12+01:00")),
            ("2024-13-02T10:14:01", false, None),
        ] {
            let shown = RawTime::parse(text, allows_decimal_comma).map(|time| time.to_string());
            assert_eq!(shown.as_deref(), expected, "{text}");
        }
    }
}

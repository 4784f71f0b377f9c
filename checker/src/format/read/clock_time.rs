//! Parses timestamps in tabular input: integers, decimals and dates.

use jiff::civil::Date;

use crate::history::{Clock, Time};

/// A timestamp as written in the input.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RawTime {
    /// A number in any unit: its digits as an integer, and the number of decimal places.
    Number(i128, u32),
    /// Nanoseconds since the Unix epoch.
    Date(i128),
}

/// Maximum number of decimal places. More would exceed the precision of any clock.
const DECIMALS_MAX: u32 = 12;

const UNIX_EPOCH: Date = Date::constant(1970, 1, 1);

impl RawTime {
    /// Parses a timestamp. An exponent that pads the digits with zeros (`1.6E+12`) is rejected, because it means that a
    /// spreadsheet rounded the value.
    pub(crate) fn parse(text: &str, allows_decimal_comma: bool) -> Option<Self> {
        let text = text.trim();
        RawTime::parse_number(text, allows_decimal_comma)
            .or_else(|| RawTime::parse_date(text))
            .or_else(|| RawTime::parse_exponent(text, allows_decimal_comma))
    }

    fn parse_exponent(text: &str, allows_decimal_comma: bool) -> Option<Self> {
        let (mantissa, exponent) = text.split_once(['e', 'E'])?;
        let exponent = i64::from(exponent.parse::<i8>().ok()?);
        let RawTime::Number(number, places) = RawTime::parse_number(mantissa, allows_decimal_comma)? else {
            return None;
        };
        let written_places = mantissa.split_once(['.', ',']).map_or(0, |(_, fraction)| fraction.len());
        if exponent > written_places as i64 {
            return None;
        }
        let shift = i64::from(places) - exponent;
        match u32::try_from(shift) {
            Ok(places) => (places <= DECIMALS_MAX).then_some(RawTime::Number(number, places)),
            Err(_) => Some(RawTime::Number(number.checked_mul(10i128.checked_pow(u32::try_from(-shift).ok()?)?)?, 0)),
        }
    }

    fn parse_number(text: &str, allows_decimal_comma: bool) -> Option<Self> {
        let (integer_part, fraction) = match text.split_once(if allows_decimal_comma { ['.', ','] } else { ['.', '.'] })
        {
            Some((_, "")) => return None,
            Some((integer_part, fraction)) => (integer_part, fraction.trim_end_matches('0')),
            None => (text, ""),
        };
        let is_digits = |text: &str| text.bytes().all(|byte| byte.is_ascii_digit());
        let digits = integer_part.strip_prefix(['-', '+']).unwrap_or(integer_part);
        let decimals = u32::try_from(fraction.len()).ok().filter(|decimals| *decimals <= DECIMALS_MAX)?;
        if digits.is_empty() || !is_digits(digits) || !is_digits(fraction) {
            return None;
        }
        let number = format!("{}{fraction}", integer_part.strip_prefix('+').unwrap_or(integer_part)).parse().ok()?;
        Some(RawTime::Number(number, decimals))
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
        let mut nanos = 0;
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
        valid.then_some(RawTime::Date(seconds * 1_000_000_000 + nanos))
    }
}

/// Detects times such as `1.300` whose separator may group thousands: they occur beside integers, and no other time
/// shows that the separator is a decimal one.
#[derive(Default)]
pub(crate) struct DigitGrouping {
    first_ambiguous: Option<(u64, String)>,
    has_integer: bool,
    decimal_separators: std::collections::BTreeSet<char>,
}

impl DigitGrouping {
    pub(crate) fn observe(&mut self, text: &str, line: u64) {
        let Some((whole, fraction)) = text.split_once(['.', ',']) else {
            self.has_integer |= !text.is_empty() && text != "0";
            return;
        };
        if fraction.len() == 3 && (1..=3).contains(&whole.len()) && !whole.starts_with('0') {
            self.first_ambiguous.get_or_insert_with(|| (line, text.to_string()));
        } else {
            self.decimal_separators.insert(char::from(text.as_bytes()[whole.len()]));
        }
    }

    pub(crate) fn finish(self) -> Result<(), super::ReadError> {
        match self.first_ambiguous {
            Some((line, text))
                if self.has_integer && !self.decimal_separators.iter().any(|mark| text.contains(*mark)) =>
            {
                let advice = "write times without thousands separators, or all with decimals";
                Err(super::ReadError::at(line, format!("the time \"{text}\" is ambiguous; {advice}")))
            }
            _ => Ok(()),
        }
    }
}

/// An exact conversion of timestamps to the times of one clock, so that distinct timestamps stay distinct.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TimeScale {
    clock: Clock,
    decimals: u32,
    /// Whether the input contains dates.
    has_dates: bool,
}

impl TimeScale {
    pub(crate) fn of<'a>(raw_times: impl Iterator<Item = &'a RawTime>, unit: Option<&str>) -> Self {
        let (mut decimals, mut dates) = (0, false);
        for raw_time in raw_times {
            match raw_time {
                RawTime::Number(_, places) => decimals = decimals.max(*places),
                RawTime::Date(_) => dates = true,
            }
        }
        let unit_decimals = match unit {
            Some("s") => Some(9),
            Some("ms") => Some(6),
            Some("us") => Some(3),
            Some("ns") => Some(0),
            _ => None,
        };
        match (unit_decimals, unit) {
            _ if dates => TimeScale { clock: Clock::Ns, decimals, has_dates: dates },
            (Some(_), Some(unit)) if decimals == 0 && unit != "s" => TimeScale {
                clock: Clock::from_name(unit).expect("the unit is a known clock name"),
                decimals: 0,
                has_dates: dates,
            },
            (Some(to_ns), _) if decimals <= to_ns => TimeScale { clock: Clock::Ns, decimals: to_ns, has_dates: dates },
            _ => TimeScale { clock: Clock::Ticks, decimals, has_dates: dates },
        }
    }

    pub(crate) fn decimals(&self) -> u32 {
        self.decimals
    }

    pub(crate) fn clock(&self) -> Clock {
        self.clock
    }

    /// Converts a timestamp. Returns `None` on overflow, or for a number in an input that contains dates.
    pub(crate) fn time(&self, raw_time: RawTime) -> Option<Time> {
        match raw_time {
            RawTime::Date(ns) => Time::try_from(ns).ok(),
            RawTime::Number(..) if self.has_dates => None,
            RawTime::Number(number, places) => {
                let factor = 10i128.checked_pow(self.decimals.checked_sub(places)?)?;
                Time::try_from(number.checked_mul(factor)?).ok()
            }
        }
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
            assert_eq!(RawTime::parse(text, false), Some(RawTime::Date(seconds * 1_000_000_000 + nanos)), "{text}");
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
            ("12", false, Some(RawTime::Number(12, 0))),
            ("-1.50", false, Some(RawTime::Number(-15, 1))),
            ("1,5", true, Some(RawTime::Number(15, 1))),
            ("1,5", false, None),
            ("1.6E+12", false, None),
            ("1.", false, None),
            ("", false, None),
            ("1970-01-01T00:00:01Z", false, Some(RawTime::Date(1_000_000_000))),
            ("2024-03-02 09:14:01,120", false, Some(RawTime::Date(1_709_370_841_120_000_000))),
            ("2024-03-02T10:14:01.12+01:00", false, Some(RawTime::Date(1_709_370_841_120_000_000))),
            ("2024-13-02T10:14:01", false, None),
        ] {
            assert_eq!(RawTime::parse(text, allows_decimal_comma), expected, "{text}");
        }
        let scale = TimeScale::of([RawTime::Number(15, 1), RawTime::Number(2, 0)].iter(), None);
        assert_eq!((scale.time(RawTime::Number(15, 1)), scale.time(RawTime::Number(2, 0))), (Some(15), Some(20)));
        let scale = TimeScale::of([RawTime::Number(15, 1)].iter(), Some("ms"));
        assert_eq!((scale.clock(), scale.time(RawTime::Number(15, 1))), (Clock::Ns, Some(1_500_000)));
    }
}

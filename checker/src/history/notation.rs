//! Time notation: prints the times of a history as its file has them.
//!
//! Parsers scale timestamps to integers, and move events so that their times follow the event order. Both are undone
//! for output.

use std::sync::Arc;

use jiff::Timestamp;
use jiff::tz::Offset;

use super::{Clock, Time};

/// How the times of a history relate to the timestamps in its file.
#[derive(Clone, Debug, Default)]
pub(crate) struct TimeNotation {
    /// The power of ten by which the timestamps were multiplied.
    pub(crate) decimals: u32,
    /// The unit that the file declares, or an empty string.
    pub(crate) unit: &'static str,
    /// The UTC offset in minutes, if the timestamps are dates.
    pub(crate) date_offset_minutes: Option<i16>,
    /// The assigned and the recorded time of each event that was moved, sorted by the former.
    pub(crate) moved: Arc<Vec<(Time, Time)>>,
}

impl TimeNotation {
    /// Formats the time of an event.
    pub(crate) fn show(&self, time: Time) -> String {
        let moved = self.moved.binary_search_by_key(&time, |(assigned, _)| *assigned);
        let time = moved.map_or(time, |at| self.moved[at].1);
        let date = self.date_offset_minutes.and_then(|minutes| self.show_date(time, minutes));
        date.unwrap_or_else(|| self.show_number(time))
    }

    /// Formats the difference between two times of `clock`.
    pub(crate) fn show_duration(&self, clock: Clock, duration: Time) -> String {
        if clock == Clock::Ticks { self.show_number(duration) } else { clock.show(duration) }
    }

    fn show_number(&self, time: Time) -> String {
        let places = self.decimals as usize;
        let digits = format!("{:0width$}", time.unsigned_abs(), width = places + 1);
        let (whole, fraction) = digits.split_at(digits.len() - places);
        let fraction = fraction.trim_end_matches('0');
        let (sign, point) = (if time < 0 { "-" } else { "" }, if fraction.is_empty() { "" } else { "." });
        format!("{sign}{whole}{point}{fraction}{}", self.unit)
    }

    fn show_date(&self, time: Time, offset_minutes: i16) -> Option<String> {
        let date = Timestamp::from_nanosecond(i128::from(time) * 1_000_000_000 / 10i128.pow(self.decimals)).ok()?;
        let offset = Offset::from_seconds(i32::from(offset_minutes) * 60).ok()?;
        Some(if offset_minutes == 0 { date.to_string() } else { date.display_with_offset(offset).to_string() })
    }
}

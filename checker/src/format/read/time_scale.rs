//! Converts the timestamps of one file to the integer times of one clock.
//!
//! Distinct timestamps must stay distinct: operations with equal times are concurrent, which can hide a violation.

use super::ReadError;
use super::clock_time::{RawTime, Spelling};
use crate::history::{Clock, NEVER, Time, TimeNotation};

/// What is known about the unit of a file's numeric timestamps.
#[derive(Clone, Copy, Debug)]
pub(crate) enum TimeUnit {
    /// The file names it: `s`, `ms`, `us` or `ns`.
    Declared(&'static str),
    /// Integer timestamps of this format usually have this clock.
    Assumed(Clock),
}

/// The clock and notation that fit all timestamps of a file.
#[derive(Debug)]
pub(crate) struct TimeScale {
    pub(crate) clock: Clock,
    pub(crate) notation: TimeNotation,
}

impl TimeScale {
    /// Finds the scale for `times`, each of which comes with its line.
    pub(crate) fn of(times: impl Iterator<Item = (RawTime, u64)> + Clone, unit: TimeUnit) -> Result<Self, ReadError> {
        let date_offset_minutes = times.clone().next().and_then(|(time, _)| time.date_offset_minutes());
        let (mut needed, mut has_abbreviations) = (0, false);
        for (time, line) in times.clone() {
            if time.date_offset_minutes().is_some() != date_offset_minutes.is_some() {
                return Err(ReadError::at(line, "the times mix dates and numbers"));
            }
            if time.scaled(0).is_none() {
                return Err(ReadError::at(line, "a time is out of range"));
            }
            needed = needed.max(time.decimals());
            has_abbreviations |= time.spelling == Spelling::Abbreviated;
        }
        let (unit, integer_clock) = match unit {
            _ if date_offset_minutes.is_some() => ("s", None),
            TimeUnit::Declared(unit) => (unit, Clock::from_name(unit)),
            TimeUnit::Assumed(clock) => ("", Some(clock)),
        };
        let to_ns = ["ns", "us", "ms", "s"].iter().position(|name| *name == unit).map(|at| at as u32 * 3);
        let fits = |decimals: &u32| times.clone().all(|(time, _)| time.scaled(*decimals).is_some());
        let (clock, decimals) = match (integer_clock, to_ns) {
            (Some(clock), _) if needed == 0 => (clock, 0),
            (_, Some(to_ns)) if needed <= to_ns && fits(&to_ns) => (Clock::Ns, to_ns),
            _ => (Clock::Ticks, (1..=needed).rev().find(fits).unwrap_or(0)),
        };
        if decimals < needed || has_abbreviations {
            check_ties(times.collect(), decimals)?;
        }
        Ok(TimeScale {
            clock,
            notation: TimeNotation { decimals, unit, date_offset_minutes, ..TimeNotation::default() },
        })
    }

    /// Converts one of the timestamps that the scale was made for.
    pub(crate) fn time(&self, time: RawTime) -> Time {
        time.scaled(self.notation.decimals).expect("the scale fits every timestamp")
    }

    /// Switches to nanoseconds if `times` allow it, which leaves room to order the events within one tick. Returns the
    /// factor to apply to the times.
    pub(crate) fn refine(&mut self, mut times: impl Iterator<Item = Time>) -> Time {
        let factor = self.clock.tick_ns();
        if factor == 1 || !times.all(|time| time.checked_mul(factor).is_some()) {
            return 1;
        }
        self.clock = Clock::Ns;
        self.notation.decimals += factor.ilog10();
        factor
    }

    /// Moves `times` forward so that they strictly increase, and remembers the recorded ones for output. The error is
    /// the position of a time that is too large to move.
    pub(crate) fn make_increasing(&mut self, times: &mut [Time]) -> Result<(), usize> {
        let mut moved = Vec::new();
        for at in 1..times.len() {
            let earliest = times[at - 1] + 1;
            if earliest == NEVER {
                return Err(at);
            }
            if times[at] < earliest {
                moved.push((earliest, std::mem::replace(&mut times[at], earliest)));
            }
        }
        self.notation.moved = moved.into();
        Ok(())
    }
}

/// Fails if two times may be equal only because digits were lost, by the recorder or by scaling.
fn check_ties(mut times: Vec<(RawTime, u64)>, decimals: u32) -> Result<(), ReadError> {
    times.sort_unstable_by_key(|(time, line)| (time.exact(), *line));
    for ((one, line), (other, _)) in times.iter().zip(&times[1..]) {
        let reason = match (one.exact() == other.exact(), one.spelling) {
            (true, Spelling::Abbreviated) => "occurs twice with an exponent, so it may be rounded; write all digits",
            (false, _) if one.scaled(decimals) == other.scaled(decimals) => {
                "needs more than 18 digits to differ from the next; round the times, or count them from the start"
            }
            _ => continue,
        };
        return Err(ReadError::at(*line, format!("the time {one} {reason}")));
    }
    Ok(())
}

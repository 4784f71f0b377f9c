//! The unit of a history's times, and their formatting.

use super::{NEVER, Time};

/// The unit of the recorder's clock. It affects only output, never a verdict.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Clock {
    /// Nanoseconds.
    Ns,
    /// Microseconds.
    #[default]
    Us,
    /// Milliseconds.
    Ms,
    /// Ticks without a unit, such as positions in a log.
    Ticks,
}

impl Clock {
    /// Returns the name used in files.
    pub fn name(self) -> &'static str {
        match self {
            Clock::Ns => "ns",
            Clock::Us => "us",
            Clock::Ms => "ms",
            Clock::Ticks => "ticks",
        }
    }

    /// Parses the name used in files.
    pub fn from_name(name: &str) -> Option<Self> {
        [Clock::Ns, Clock::Us, Clock::Ms, Clock::Ticks].into_iter().find(|clock| clock.name() == name)
    }

    /// Returns the length of a tick in nanoseconds, or 1 if the clock has no unit.
    pub(crate) fn tick_ns(self) -> Time {
        match self {
            Clock::Ns | Clock::Ticks => 1,
            Clock::Us => 1_000,
            Clock::Ms => 1_000_000,
        }
    }

    /// Formats a time in seconds, such as `1.640s`, or as a bare number if the clock has no unit.
    pub fn show(self, time: Time) -> String {
        let digits = match self {
            Clock::Ns => 9,
            Clock::Us => 6,
            Clock::Ms => 3,
            Clock::Ticks => 0,
        };
        match time {
            NEVER => "never".to_string(),
            _ if digits == 0 => format!("{time}"),
            _ => {
                let unit = 10u64.pow(digits);
                let (seconds, fraction) = (time.unsigned_abs() / unit, time.unsigned_abs() % unit);
                let fraction = format!("{fraction:0width$}", width = digits as usize);
                let fraction = fraction.trim_end_matches('0');
                format!("{}{seconds}.{fraction:0<3}s", if time < 0 { "-" } else { "" })
            }
        }
    }
}

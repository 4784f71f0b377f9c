//! Time types of the core. All times are whole microseconds and are passed in by the host; the core never reads a
//! clock.
//!
//! [`Instant`] is monotonic and drives timers. [`WallTime`] is a wall-clock reading: it may jump in either direction
//! and feeds only the hybrid logical clock.

use core::ops::{Add, Sub};
use serde::{Deserialize, Serialize};

/// A point on a node's monotonic clock, in microseconds since an origin chosen by the host.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Instant(u64);

/// A duration in microseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Duration(u64);

/// A wall-clock reading, in microseconds since 1970-01-01 UTC. It may be wrong, and is never used for timers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct WallTime(u64);

/// Readings of both clocks. The host takes them when it delivers an input and records them with it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Now {
    /// The monotonic clock, for timers and deadlines.
    pub monotonic: Instant,
    /// The wall clock, for the hybrid logical clock.
    pub wall: WallTime,
}

/// What a node knows about its wall clock.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ClockStatus {
    /// A majority agrees with it.
    #[default]
    Trusted,
    /// There are too few readings of other clocks to tell.
    Unconfirmed,
    /// It disagrees with the clocks of the peers.
    Wrong {
        /// How far it is ahead of their median.
        ahead_micros: i64,
    },
}

impl ClockStatus {
    /// Returns the best estimate of the cluster's time, given a reading of the local wall clock. The remaining TTL in a
    /// response counts from this time.
    pub const fn corrected(self, wall_clock: WallTime) -> WallTime {
        match self {
            Self::Trusted | Self::Unconfirmed => wall_clock,
            Self::Wrong { ahead_micros } => WallTime(wall_clock.0.saturating_add_signed(-ahead_micros)),
        }
    }
}

impl Instant {
    /// The clock's origin.
    pub const ZERO: Self = Self(0);
    /// Returns the instant this many microseconds after the origin.
    pub const fn from_micros(micros: u64) -> Self {
        Self(micros)
    }
    /// Returns the microseconds since the origin.
    pub const fn as_micros(self) -> u64 {
        self.0
    }
    /// Returns the time elapsed since `earlier`, or zero if `earlier` is later.
    pub const fn since(self, earlier: Self) -> Duration {
        Duration(self.0.saturating_sub(earlier.0))
    }
}

impl Duration {
    /// Divides the duration, rounding down.
    pub(crate) const fn divided_by(self, divisor: u64) -> Self {
        Self(self.0 / divisor)
    }

    pub(crate) const fn saturating_sub(self, other: Self) -> Self {
        Self(self.0.saturating_sub(other.0))
    }

    /// Returns a multiple of this duration.
    pub(crate) const fn times(self, factor: u64) -> Self {
        Self::from_micros(self.as_micros() * factor)
    }

    /// The zero duration.
    pub const ZERO: Self = Self(0);
    /// Creates a duration from microseconds.
    pub const fn from_micros(micros: u64) -> Self {
        Self(micros)
    }
    /// Creates a duration from milliseconds, saturating on overflow.
    pub const fn from_millis(millis: u64) -> Self {
        Self(millis.saturating_mul(1_000))
    }
    /// Creates a duration from seconds, saturating on overflow.
    pub const fn from_secs(seconds: u64) -> Self {
        Self(seconds.saturating_mul(1_000_000))
    }
    /// Returns the duration in microseconds.
    pub const fn as_micros(self) -> u64 {
        self.0
    }
    /// Returns how far the monotonic clocks of two nodes may drift apart over this duration: 1% plus 1 ms.
    pub(crate) const fn clock_drift(self) -> Self {
        Self(self.0 / 100 + 1_000)
    }
}

impl WallTime {
    /// Creates a reading from microseconds since the Unix epoch.
    pub const fn from_micros(micros: u64) -> Self {
        Self(micros)
    }
    /// Returns the microseconds since the Unix epoch.
    pub const fn as_micros(self) -> u64 {
        self.0
    }
}

impl Add<Duration> for Instant {
    type Output = Self;
    /// Saturates, so that an overflowing deadline never fires, as the caller intends.
    fn add(self, duration: Duration) -> Self {
        Self(self.0.saturating_add(duration.0))
    }
}
impl Add for Duration {
    type Output = Self;
    fn add(self, other: Self) -> Self {
        Self(self.0.saturating_add(other.0))
    }
}
impl Sub for Duration {
    type Output = Self;
    fn sub(self, other: Self) -> Self {
        Self(self.0.saturating_sub(other.0))
    }
}

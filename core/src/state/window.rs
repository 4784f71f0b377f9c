//! Flow control for background transfers: windows and timeouts that follow the round trip to a peer.
//!
//! A near peer gets a fixed base window. For a distant peer, each acknowledgement yields a delivery rate: the amount
//! that was acknowledged while its item was in flight, divided by that time. The window is that rate times the shortest
//! round trip plus [`QUEUE_TIME`]. It therefore grows exponentially while the link and the receiver keep up. Once they
//! do not, the queue in front of them holds about [`QUEUE_TIME`] of data, however many transfers share it.
//!
//! A window never exceeds [`Link::limit`]. No quorum depends on a window or on these timeouts.
//!
//! The rate is sampled as in TCP BBR.

use crate::types::config::Config;
use crate::types::id::NodeId;
use crate::types::time::{Duration, Instant};
use alloc::collections::BTreeMap;
use serde::{Deserialize, Serialize};

/// The time for which an item may wait for the link, for the receiver's disk and for its acknowledgement.
const QUEUE_TIME: Duration = Duration::from_millis(200);
/// A longer round trip is taken for a queue that other transfers have built up, and does not enlarge the window.
const ROUND_TRIP_MAX: Duration = Duration::from_millis(400);
/// The round trip that one base window covers.
const BASE_ROUND_TRIP: Duration = Duration::from_millis(3);
const SCALE_MAX: u64 = 64;
const WINDOW_MAX: usize = 16 << 20;
/// A window for a distant peer starts at this fraction of the base, and never falls below it.
const INITIAL_DIVISOR: usize = 8;

/// The window of one transfer. Its unit is the caller's: bytes, records or requests.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Window {
    acknowledged: u64,
    shortest_round_trip: Option<Duration>,
    /// The amount in flight that sustains the last rate.
    estimate: usize,
    /// The time that the last acknowledged item was in flight.
    delay: Duration,
}

/// The state of a [`Window`] when an item was sent.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Departure {
    pub(crate) at: Instant,
    acknowledged: u64,
}

/// The windows of incoming streams, by source.
pub(crate) type StreamWindows = BTreeMap<NodeId, StreamWindow>;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct StreamWindow {
    pub(crate) bytes: Window,
    pub(crate) pulls: Window,
}

/// The way to a peer, as last measured.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Link {
    /// Zero if none has been measured.
    round_trip: Duration,
    request_timeout: Duration,
}

impl Link {
    pub(crate) fn new(round_trip: Duration, config: &Config) -> Self {
        Self { round_trip, request_timeout: config.request_timeout }
    }

    /// Returns the number of base windows that the round trip justifies: 1 below 6 ms, and 64 from 192 ms.
    pub(crate) fn scale(self) -> usize {
        (self.round_trip.as_micros() / BASE_ROUND_TRIP.as_micros()).clamp(1, SCALE_MAX) as usize
    }

    pub(crate) fn is_distant(self) -> bool {
        self.scale() > 1
    }

    /// Returns the largest window.
    pub(crate) fn limit(self, base: usize) -> usize {
        (base * self.scale()).min(WINDOW_MAX)
    }

    /// Returns how long a transfer waits for a silent peer: the request timeout, plus two round trips if it is distant.
    pub(crate) fn timeout(self) -> Duration {
        if self.is_distant() { self.request_timeout + self.round_trip + self.round_trip } else { self.request_timeout }
    }
}

impl Window {
    /// Returns the amount that may be in flight.
    pub(crate) fn size(&self, link: Link, base: usize) -> usize {
        if link.is_distant() { (self.estimate + base.div_ceil(INITIAL_DIVISOR)).min(link.limit(base)) } else { base }
    }

    pub(crate) fn departure(&self, now: Instant) -> Departure {
        Departure { at: now, acknowledged: self.acknowledged }
    }

    pub(crate) fn on_ack(&mut self, link: Link, now: Instant, departure: Departure, amount: usize) {
        let measured = Some(link.round_trip).filter(|round_trip| *round_trip > Duration::ZERO);
        self.shortest_round_trip = self.shortest_round_trip.into_iter().chain(measured).min();
        self.acknowledged += amount as u64;
        self.delay = now.since(departure.at);
        let span = self.shortest_round_trip.unwrap_or(Duration::ZERO).min(ROUND_TRIP_MAX) + QUEUE_TIME;
        let delivered = self.acknowledged - departure.acknowledged;
        let estimate = delivered.saturating_mul(span.as_micros()) / self.delay.as_micros().max(1);
        self.estimate = estimate.min(WINDOW_MAX as u64) as usize;
    }

    /// Like [`Link::timeout`], but also allows for items that take long to cross a thin link.
    pub(crate) fn timeout(&self, link: Link) -> Duration {
        if link.is_distant() { link.timeout().max(self.delay + self.delay) } else { link.timeout() }
    }
}

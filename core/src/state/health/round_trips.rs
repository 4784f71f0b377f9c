//! Measured round trips to peers, from which resend timers and transfer windows are derived.
//!
//! The transport's wall-clock readings arrive about once a second, each with the round trip that it took. The estimate
//! is the median of the last three, so one pause of a peer does not change it. No quorum or lease depends on it.
//!
//! State: the last three samples of each peer.

use crate::types::id::NodeId;
use crate::types::time::Duration;
use alloc::collections::BTreeMap;
use serde::{Deserialize, Serialize};

/// The lowest rate between regions, in bytes per second, at which data in transit is not taken for lost.
const REMOTE_RATE_MIN: u64 = 250_000;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(from = "Samples", into = "Samples")]
pub(crate) struct RoundTrips {
    samples: Samples,
    longest: Duration,
}

type Samples = BTreeMap<NodeId, [Duration; 3]>;

impl From<Samples> for RoundTrips {
    fn from(samples: Samples) -> Self {
        Self { longest: samples.values().map(median).max().unwrap_or_default(), samples }
    }
}

impl From<RoundTrips> for Samples {
    fn from(round_trips: RoundTrips) -> Self {
        round_trips.samples
    }
}

impl RoundTrips {
    pub(super) fn on_sample(&mut self, peer: NodeId, round_trip: Duration) {
        let samples = self.samples.entry(peer).or_insert([round_trip; 3]);
        let was_longest = median(samples) == self.longest;
        *samples = [samples[1], samples[2], round_trip];

        if median(samples) >= self.longest {
            self.longest = median(samples);
        } else if was_longest {
            *self = core::mem::take(&mut self.samples).into();
        }
    }

    /// Returns the usual round trip to the most distant peer.
    pub(super) fn longest(&self) -> Duration {
        self.longest
    }

    /// Returns the usual round trip to a peer, or zero if none has been measured.
    pub(super) fn to(&self, peer: NodeId) -> Duration {
        self.samples.get(&peer).map_or(Duration::ZERO, median)
    }

    pub(super) fn longest_sample(&self, peer: NodeId) -> Duration {
        self.samples.get(&peer).into_iter().flatten().copied().max().unwrap_or_default()
    }

    /// Returns the peers whose round trip has been measured.
    pub(super) fn peers(&self) -> impl Iterator<Item = NodeId> {
        self.samples.keys().copied()
    }

    /// Returns how long to wait for a peer's reply: two round trips, and at least the configured `minimum`.
    pub(super) fn timeout(&self, peer: NodeId, minimum: Duration) -> Duration {
        let round_trip = self.to(peer);
        minimum.max(round_trip + round_trip)
    }
}

/// Returns how long `bytes` may take to cross to another region, beyond the latency.
pub(crate) fn remote_transfer_time(bytes: usize) -> Duration {
    Duration::from_micros(bytes as u64 * 1_000_000 / REMOTE_RATE_MIN)
}

fn median(&[a, b, c]: &[Duration; 3]) -> Duration {
    c.clamp(a.min(b), a.max(b))
}

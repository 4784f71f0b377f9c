//! Connection heartbeats: a frame sent between messages in both directions, about once per second.
//!
//! The kernel keeps acknowledging TCP data for a stopped process, so only the process itself can show that it is alive.
//!
//! Each heartbeat carries the sender's monotonic clock. It also echoes the latest reading received from the peer, with
//! the time since it arrived. Both sides thus measure the round-trip time without a separate reply, as in RTCP reports
//! (RFC 3550, section 6.4.1). A heartbeat also carries the sender's wall clock, and the round-trip time bounds the age
//! of that reading.
//!
//! State: none. The clocks need not be synchronized, because each side only subtracts its own readings.

use super::error::FrameError;
use super::fields::Payload;
use super::frame::{FrameKind, split_into_frames};
use crate::types::id::ClusterId;
use crate::types::time::{Duration, Instant, WallTime};
use bytes::Bytes;

/// The protobuf form of a heartbeat.
#[derive(Clone, Copy, PartialEq, prost::Message)]
struct Meta {
    #[prost(fixed64, tag = "1")]
    sent: u64,
    #[prost(fixed64, tag = "2")]
    echoed: u64,
    #[prost(fixed64, tag = "3")]
    echo_delay: u64,
    #[prost(fixed64, tag = "4")]
    wall_clock: u64,
}

/// A connection heartbeat.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Heartbeat {
    /// The sender's monotonic clock.
    pub sent: Instant,
    /// The `sent` value of the latest heartbeat received from the peer, or zero if there was none.
    pub heard: Instant,
    /// The time since that heartbeat arrived.
    pub kept: Duration,
    /// The sender's wall clock.
    pub wall: WallTime,
}

impl Heartbeat {
    /// Encodes the heartbeat as one frame.
    pub fn encode(&self, cluster: ClusterId) -> Bytes {
        // Protobuf omits a zero field, and the meta must not be empty.
        let sent = self.sent.as_micros().max(1);
        let (echoed, echo_delay, wall_clock) = (self.heard.as_micros(), self.kept.as_micros(), self.wall.as_micros());
        let meta = Meta { sent, echoed, echo_delay, wall_clock };
        split_into_frames(cluster, 0, FrameKind::Heartbeat, &meta, Bytes::new()).into_bytes()
    }

    /// Decodes a heartbeat.
    ///
    /// # Errors
    /// Returns `Malformed` for an invalid payload.
    pub(super) fn decode(payload: Payload) -> Result<Self, FrameError> {
        let Meta { sent, echoed, echo_delay, wall_clock } = payload.read_without_tail()?;
        let (sent, echoed) = (Instant::from_micros(sent), Instant::from_micros(echoed));
        Ok(Self {
            sent,
            heard: echoed,
            kept: Duration::from_micros(echo_delay),
            wall: WallTime::from_micros(wall_clock),
        })
    }

    /// Returns the round-trip time for the side that receives this heartbeat at `now`. Returns `None` if it echoes none
    /// of that side's heartbeats.
    pub fn round_trip(&self, now: Instant) -> Option<Duration> {
        if self.heard == Instant::ZERO {
            return None;
        }
        // The peer's values are untrusted. Discard an impossible measurement.
        let micros = now.since(self.heard).as_micros().checked_sub(self.kept.as_micros())?;
        Some(Duration::from_micros(micros))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::{Decoder, Limits};
    use bytes::BytesMut;

    #[test]
    fn heartbeat_is_decoded_separately_and_yields_round_trip_time() {
        let cluster = ClusterId(5);
        let at = Instant::from_micros;
        let wall_clock = WallTime::from_micros(1_700_000_000_000_000);
        let heartbeat =
            Heartbeat { sent: at(7_000), heard: at(1_000), kept: Duration::from_micros(300), wall: wall_clock };
        let mut decoder = Decoder::new(cluster, Limits::default());
        let mut input = BytesMut::from(&heartbeat.encode(cluster)[..]);
        assert_eq!(decoder.next(&mut input), Ok(None), "a heartbeat is not a message");
        assert!(input.is_empty());
        assert_eq!(decoder.take_heartbeat(), Some(heartbeat));
        assert_eq!(decoder.take_heartbeat(), None);
        assert_eq!(heartbeat.round_trip(at(1_500)), Some(Duration::from_micros(200)));
        assert_eq!(heartbeat.round_trip(at(1_100)), None, "the echo delay exceeds the elapsed time");
        assert_eq!(
            Heartbeat { heard: Instant::ZERO, ..heartbeat }.round_trip(at(1_500)),
            None,
            "no heartbeat is echoed yet"
        );
    }
}

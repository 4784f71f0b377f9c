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
use super::frame::{FrameKind, cut};
use crate::types::id::ClusterId;
use crate::types::time::{Duration, Instant, WallTime};
use bytes::Bytes;

/// The protobuf form of a heartbeat.
#[derive(Clone, Copy, PartialEq, prost::Message)]
struct Meta {
    #[prost(fixed64, tag = "1")]
    sent: u64,
    #[prost(fixed64, tag = "2")]
    heard: u64,
    #[prost(fixed64, tag = "3")]
    kept: u64,
    #[prost(fixed64, tag = "4")]
    wall: u64,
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
        let (heard, kept, wall) = (self.heard.as_micros(), self.kept.as_micros(), self.wall.as_micros());
        let meta = Meta { sent, heard, kept, wall };
        cut(cluster, 0, FrameKind::Heartbeat, &meta, Bytes::new()).into_bytes()
    }

    /// Decodes a heartbeat.
    ///
    /// # Errors
    /// Returns `Malformed` for an invalid payload.
    pub(super) fn open(payload: Payload) -> Result<Self, FrameError> {
        let Meta { sent, heard, kept, wall } = payload.read_alone()?;
        let (sent, heard) = (Instant::from_micros(sent), Instant::from_micros(heard));
        Ok(Self { sent, heard, kept: Duration::from_micros(kept), wall: WallTime::from_micros(wall) })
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
    use crate::io::wire::{Decoder, Limits};
    use bytes::BytesMut;

    #[test]
    fn a_heartbeat_passes_between_messages_and_tells_the_round_trip() {
        let cluster = ClusterId(5);
        let at = Instant::from_micros;
        let wall = WallTime::from_micros(1_700_000_000_000_000);
        let beat = Heartbeat { sent: at(7_000), heard: at(1_000), kept: Duration::from_micros(300), wall };
        let mut decoder = Decoder::new(cluster, Limits::default());
        let mut input = BytesMut::from(&beat.encode(cluster)[..]);
        assert_eq!(decoder.next(&mut input), Ok(None), "a heartbeat is not a message");
        assert!(input.is_empty());
        assert_eq!(decoder.take_heartbeat(), Some(beat));
        assert_eq!(decoder.take_heartbeat(), None);
        assert_eq!(beat.round_trip(at(1_500)), Some(Duration::from_micros(200)));
        assert_eq!(beat.round_trip(at(1_100)), None, "the echo delay exceeds the elapsed time");
        assert_eq!(
            Heartbeat { heard: Instant::ZERO, ..beat }.round_trip(at(1_500)),
            None,
            "no heartbeat is echoed yet"
        );
    }
}

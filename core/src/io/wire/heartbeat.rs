//! The heartbeat: a frame of its own between the messages of a connection, in both directions, about once a second.
//!
//! A kernel goes on acknowledging for a process that was stopped; only the process itself can say that it lives. Each
//! heartbeat carries the sender's clock and gives back the newest reading of the other side with the time that it was
//! kept, so every side learns the round trip without an answer of its own (as RTCP's reports do: RFC 3550, 6.4.1). It
//! also carries the sender's wall: whoever knows the round trip knows how old that reading is at most.
//!
//! State: none. The clocks need not agree: each side only subtracts readings of its own.

use super::error::FrameError;
use super::fields::Payload;
use super::frame::{FrameKind, cut};
use crate::types::id::ClusterId;
use crate::types::time::{Duration, Instant, WallTime};
use bytes::Bytes;

/// As prost reads and writes it.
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

/// One of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Heartbeat {
    /// The sender's monotonic clock.
    pub sent: Instant,
    /// What the other side's newest heartbeat said in `sent`; zero when none has come.
    pub heard: Instant,
    /// How long ago that one had come.
    pub kept: Duration,
    /// The sender's wall.
    pub wall: WallTime,
}

impl Heartbeat {
    /// As bytes: one frame.
    pub fn encode(&self, cluster: ClusterId) -> Bytes {
        // Zero would be no field at all, and a meta needs one.
        let sent = self.sent.as_micros().max(1);
        let (heard, kept, wall) = (self.heard.as_micros(), self.kept.as_micros(), self.wall.as_micros());
        let meta = Meta { sent, heard, kept, wall };
        cut(cluster, 0, FrameKind::Heartbeat, &meta, Bytes::new()).into_bytes()
    }

    /// # Errors
    /// `Malformed`, as for messages.
    pub(super) fn open(payload: Payload) -> Result<Self, FrameError> {
        let Meta { sent, heard, kept, wall } = payload.read_alone()?;
        let (sent, heard) = (Instant::from_micros(sent), Instant::from_micros(heard));
        Ok(Self { sent, heard, kept: Duration::from_micros(kept), wall: WallTime::from_micros(wall) })
    }

    /// How long a frame takes there and back, for the side that hears this one at `now`; `None` when it answers none of
    /// that side's.
    pub fn round_trip(&self, now: Instant) -> Option<Duration> {
        if self.heard == Instant::ZERO {
            return None;
        }
        // What a peer claims may be anything; a nonsense reading is none.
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
        assert_eq!(decoder.next(&mut input), Ok(None), "it is no message");
        assert!(input.is_empty());
        assert_eq!(decoder.take_heartbeat(), Some(beat));
        assert_eq!(decoder.take_heartbeat(), None);
        assert_eq!(beat.round_trip(at(1_500)), Some(Duration::from_micros(200)));
        assert_eq!(beat.round_trip(at(1_100)), None, "shorter than it was kept: nonsense");
        assert_eq!(Heartbeat { heard: Instant::ZERO, ..beat }.round_trip(at(1_500)), None, "it answers nobody yet");
    }
}

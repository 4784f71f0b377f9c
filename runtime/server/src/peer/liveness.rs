//! Connection liveness: detects a silent peer by heartbeats, and measures the round-trip time.
//!
//! The host calls [`Pulse::beat`] once per second, when it sends a heartbeat. This counts the intervals in which no
//! byte arrived, and after [`SILENT_AFTER`] of them the peer is silent. TCP alone cannot detect this, because the
//! kernel keeps acknowledging data for a stopped process. Any received byte ends the silence.
//!
//! Time is counted in this node's own ticks, so a node that was itself paused for an hour does not declare all its
//! peers dead.

use quorate_core::io::wire::Heartbeat;
use quorate_core::types::time::{Duration, Instant, WallTime};

/// Number of one-second heartbeat intervals without a received byte after which a peer is silent.
pub const SILENT_AFTER: u8 = 3;

/// A peer's state, as seen from its connection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum PeerState {
    /// Connected and responding.
    Up,
    /// Connected but not responding.
    Silent,
    /// Responding, but not an active member because it lost its data. See `Cluster::admitting`.
    Blank,
    /// Not connected.
    #[default]
    Down,
}

impl PeerState {
    /// All variants.
    pub const ALL: [Self; 4] = [Self::Up, Self::Silent, Self::Blank, Self::Down];

    /// Returns the label used in metrics and health checks.
    pub fn label(self) -> &'static str {
        match self {
            Self::Up => "up",
            Self::Silent => "silent",
            Self::Blank => "blank",
            Self::Down => "down",
        }
    }
}

/// Statistics of the link to one peer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PeerFigures {
    /// The peer's state.
    pub state: PeerState,
    /// Round-trip time measured by the latest heartbeat. `None` before the first reply and while disconnected.
    pub round_trip: Option<Duration>,
    /// Bytes queued for the peer.
    pub queued_bytes: u64,
    /// Messages dropped because the peer's outbox was full.
    pub dropped: u64,
}

/// Liveness state of the remote end of one connection.
#[derive(Debug, Default)]
pub(super) struct Pulse {
    /// Whether any byte has arrived since the last tick.
    has_spoken: bool,
    /// Consecutive ticks without a received byte.
    quiet: u8,
    /// The send time in the peer's latest heartbeat (on the peer's clock), and its local arrival time.
    newest: Option<(Instant, Instant)>,
    round_trip: Option<Duration>,
}

impl Pulse {
    /// Returns the heartbeat to send now.
    pub(super) fn heartbeat(&self, now: Instant, wall: WallTime) -> Heartbeat {
        let (heard, kept) = self.newest.map_or_else(Default::default, |(said, came)| (said, now.since(came)));
        Heartbeat { sent: now, heard, kept, wall }
    }

    /// Advances by one second. Returns true if the peer has just become silent.
    pub(super) fn beat(&mut self) -> bool {
        let was_silent = self.is_silent();
        self.quiet = if std::mem::take(&mut self.has_spoken) { 0 } else { self.quiet.saturating_add(1) };
        self.is_silent() && !was_silent
    }

    /// Records that bytes arrived. Returns true if the peer was silent before.
    pub(super) fn heard(&mut self) -> bool {
        let was_silent = self.is_silent();
        (self.has_spoken, self.quiet) = (true, 0);
        was_silent
    }

    /// Records a heartbeat. Returns true for the first one, which should be answered at once so that the peer learns
    /// the round-trip time a second earlier.
    pub(super) fn on_heartbeat(&mut self, now: Instant, heartbeat: &Heartbeat) -> bool {
        let is_first = self.newest.is_none();
        self.newest = Some((heartbeat.sent, now));
        self.round_trip = heartbeat.round_trip(now).or(self.round_trip);
        is_first
    }

    pub(super) fn is_silent(&self) -> bool {
        self.quiet >= SILENT_AFTER
    }

    pub(super) fn round_trip(&self) -> Option<Duration> {
        self.round_trip
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn silence_is_told_once_and_ended_by_any_byte() {
        let mut pulse = Pulse::default();
        pulse.heard();
        assert_eq!([(); 6].map(|()| pulse.beat()), [false, false, false, true, false, false]);
        assert!(pulse.heard(), "one byte ends the silence");
        assert!(!pulse.heard());
        assert!(!pulse.is_silent() && !pulse.beat());
    }

    #[test]
    fn two_sides_learn_the_round_trip_from_each_other() {
        let (mut here, mut there) = (Pulse::default(), Pulse::default());
        let at = Instant::from_micros;
        // The two clocks are unrelated. The round trip takes 100 us.
        let wall = WallTime::default();
        assert!(
            there.on_heartbeat(at(900_100), &here.heartbeat(at(1_000), wall)),
            "the first heartbeat is answered at once"
        );
        here.on_heartbeat(at(501_200), &there.heartbeat(at(1_400_200), wall));
        assert_eq!(here.round_trip(), Some(Duration::from_micros(100)));
        assert_eq!(there.round_trip(), None, "its first heartbeat has not been answered yet");
    }
}

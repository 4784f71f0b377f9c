//! Connection liveness: detects a silent peer by heartbeats, and measures the round-trip time.
//!
//! The host calls [`ConnectionLiveness::tick`] once per second, when it sends a heartbeat. This counts the intervals in which no
//! byte arrived, and after [`SILENT_AFTER`] of them the peer is silent. TCP alone cannot detect this, because the
//! kernel keeps acknowledging data for a stopped process. Any received byte ends the silence. After [`DROP_AFTER`]
//! intervals the connection is closed, because only a new one finds a peer whose name has moved to another address.
//!
//! Time is counted in this node's own ticks, so a node that was itself paused for an hour does not declare all its
//! peers dead.

use quorate_core::types::time::{Duration, Instant, WallTime};
use quorate_core::wire::Heartbeat;

/// Number of one-second heartbeat intervals without a received byte after which a peer is silent.
pub(crate) const SILENT_AFTER: u8 = 3;
/// Number of such intervals after which the connection is closed. A shorter pause loses no queued message.
pub(super) const DROP_AFTER: u8 = 15;

/// A peer's state, as seen from its connection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum PeerState {
    /// Connected and responding.
    Up,
    /// Connected but not responding.
    Silent,
    /// Responding, but not an active member because it lost its data.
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
#[non_exhaustive]
pub struct PeerLinkStats {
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
pub(super) struct ConnectionLiveness {
    /// Whether any byte has arrived since the last tick.
    has_received: bool,
    /// Consecutive ticks without a received byte.
    silent_ticks: u8,
    /// The send time in the peer's latest heartbeat (on the peer's clock), and its local arrival time.
    last_heartbeat: Option<(Instant, Instant)>,
    round_trip: Option<Duration>,
}

impl ConnectionLiveness {
    /// Returns the heartbeat to send now.
    pub(super) fn heartbeat(&self, now: Instant, wall_clock: WallTime) -> Heartbeat {
        let (echoed, held_for) =
            self.last_heartbeat.map_or_default(|(peer_sent_at, received_at)| (peer_sent_at, now.since(received_at)));
        Heartbeat { sent: now, heard: echoed, kept: held_for, wall: wall_clock }
    }

    /// Advances by one second. Returns true if the peer has just become silent.
    pub(super) fn tick(&mut self) -> bool {
        let was_silent = self.is_silent();
        self.silent_ticks =
            if std::mem::take(&mut self.has_received) { 0 } else { self.silent_ticks.saturating_add(1) };
        self.is_silent() && !was_silent
    }

    /// Records that bytes arrived. Returns true if the peer was silent before.
    pub(super) fn on_bytes_received(&mut self) -> bool {
        let was_silent = self.is_silent();
        (self.has_received, self.silent_ticks) = (true, 0);
        was_silent
    }

    /// Records a heartbeat. Returns true for the first one, which should be answered at once so that the peer learns
    /// the round-trip time a second earlier.
    pub(super) fn on_heartbeat(&mut self, now: Instant, heartbeat: &Heartbeat) -> bool {
        let is_first = self.last_heartbeat.is_none();
        self.last_heartbeat = Some((heartbeat.sent, now));
        self.round_trip = heartbeat.round_trip(now).or(self.round_trip);
        is_first
    }

    pub(super) fn is_silent(&self) -> bool {
        self.silent_ticks >= SILENT_AFTER
    }

    pub(super) fn has_expired(&self) -> bool {
        self.silent_ticks >= DROP_AFTER
    }

    pub(super) fn round_trip(&self) -> Option<Duration> {
        self.round_trip
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn silence_is_reported_once_and_ended_by_any_byte() {
        let mut liveness = ConnectionLiveness::default();
        liveness.on_bytes_received();
        assert_eq!([(); 6].map(|()| liveness.tick()), [false, false, false, true, false, false]);
        assert!(liveness.on_bytes_received(), "one byte ends the silence");
        assert!(!liveness.on_bytes_received());
        assert!(!liveness.is_silent() && !liveness.tick());
    }

    #[test]
    fn heartbeat_exchange_measures_round_trip() {
        let (mut local, mut remote) = (ConnectionLiveness::default(), ConnectionLiveness::default());
        let at = Instant::from_micros;
        // The two clocks are unrelated. The round trip takes 100 us.
        let wall_clock = WallTime::default();
        assert!(
            remote.on_heartbeat(at(900_100), &local.heartbeat(at(1_000), wall_clock)),
            "the first heartbeat is answered at once"
        );
        local.on_heartbeat(at(501_200), &remote.heartbeat(at(1_400_200), wall_clock));
        assert_eq!(local.round_trip(), Some(Duration::from_micros(100)));
        assert_eq!(remote.round_trip(), None, "its first heartbeat has not been answered yet");
    }
}

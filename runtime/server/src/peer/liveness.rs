//! Whether a peer lives: what its connection has brought of late.
//!
//! Whoever listens at a sickbed counts breaths, not years. Each second the host beats the drum ([`Pulse::beat`]): a
//! heartbeat goes out, and a second in which not one byte came is counted. After [`SILENT_AFTER`] of them the peer is
//! silent: its kernel may go on acknowledging for a process that was stopped. Any byte makes it live again. Seconds are
//! counted by our own beats, so a node that was itself stopped for an hour does not take everybody else for dead.

use quorate_core::io::wire::Heartbeat;
use quorate_core::types::time::{Duration, Instant, WallTime};

/// So many beats, a second apart, without a byte from a peer that was sent as many heartbeats: it is silent.
pub const SILENT_AFTER: u8 = 3;

/// How a peer stands, as far as its connection tells.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum PeerState {
    /// It speaks.
    Up,
    /// It is connected, and says nothing.
    Silent,
    /// It speaks, and has no place: it lost its data. See [`crate::cluster::Cluster::admitting`].
    Blank,
    /// There is no connection.
    #[default]
    Down,
}

impl PeerState {
    /// Every one.
    pub const ALL: [Self; 4] = [Self::Up, Self::Silent, Self::Blank, Self::Down];

    /// Its word in metrics and health checks.
    pub fn label(self) -> &'static str {
        match self {
            Self::Up => "up",
            Self::Silent => "silent",
            Self::Blank => "blank",
            Self::Down => "down",
        }
    }
}

/// The way to one peer, in figures.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PeerFigures {
    /// How it stands.
    pub state: PeerState,
    /// There and back, by the newest heartbeat; `None` before the first answer and without a connection.
    pub round_trip: Option<Duration>,
    /// Bytes that wait to be written to it.
    pub queued_bytes: u64,
    /// Messages to it that found no room.
    pub dropped: u64,
}

/// What is known of one connection's other end.
#[derive(Debug, Default)]
pub(super) struct Pulse {
    /// Something came since the last beat.
    has_spoken: bool,
    /// Beats without a byte.
    quiet: u8,
    /// What its newest heartbeat said, and when that came.
    newest: Option<(Instant, Instant)>,
    round_trip: Option<Duration>,
}

impl Pulse {
    /// What to send now.
    pub(super) fn heartbeat(&self, now: Instant, wall: WallTime) -> Heartbeat {
        let (heard, kept) = self.newest.map_or_else(Default::default, |(said, came)| (said, now.since(came)));
        Heartbeat { sent: now, heard, kept, wall }
    }

    /// A second has passed. True when the peer has just fallen silent.
    pub(super) fn beat(&mut self) -> bool {
        let was_silent = self.is_silent();
        self.quiet = if std::mem::take(&mut self.has_spoken) { 0 } else { self.quiet.saturating_add(1) };
        self.is_silent() && !was_silent
    }

    /// Bytes came. True when they end a silence.
    pub(super) fn heard(&mut self) -> bool {
        let was_silent = self.is_silent();
        (self.has_spoken, self.quiet) = (true, 0);
        was_silent
    }

    /// A heartbeat came. True for the first one: answered at once, it tells the peer the round trip a second earlier.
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
        assert!(pulse.heard(), "a byte ends it");
        assert!(!pulse.heard());
        assert!(!pulse.is_silent() && !pulse.beat());
    }

    #[test]
    fn two_sides_learn_the_round_trip_from_each_other() {
        let (mut here, mut there) = (Pulse::default(), Pulse::default());
        let at = Instant::from_micros;
        // Their clocks have nothing to do with each other; each way takes 100 us.
        let wall = WallTime::default();
        assert!(there.on_heartbeat(at(900_100), &here.heartbeat(at(1_000), wall)), "the first one is answered");
        here.on_heartbeat(at(501_200), &there.heartbeat(at(1_400_200), wall));
        assert_eq!(here.round_trip(), Some(Duration::from_micros(100)));
        assert_eq!(there.round_trip(), None, "its first one is not answered yet");
    }
}

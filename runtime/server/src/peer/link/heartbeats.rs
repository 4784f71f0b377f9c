//! Heartbeats on the links, and what the traffic from each peer shows about its state.

use std::time::{SystemTime, UNIX_EPOCH};

use quorate_core::io::message::Message;
use quorate_core::types::id::{Incarnation, NodeId};
use quorate_core::types::time::{Duration, Instant, WallTime};
use quorate_core::wire::Heartbeat;

use super::Peers;
use crate::peer::liveness::{PeerLinkStats, PeerState, SILENT_AFTER};

impl Peers {
    /// Sends a heartbeat to every connected peer. Must be called once per second.
    ///
    /// Returns the peers that have just reached [`SILENT_AFTER`] intervals without sending a byte, each with its
    /// connection state.
    pub(crate) fn send_heartbeats(&mut self) -> Vec<(NodeId, PeerState)> {
        let connected = self.links.iter().filter(|(_, link)| link.connection.is_some()).map(|(&peer, _)| peer);
        let connected: Vec<NodeId> = connected.collect();
        connected.iter().for_each(|&peer| self.send_heartbeat(peer));
        let mut silent = Vec::new();
        for (&peer, link) in &mut self.links {
            let has_fallen_silent = if let Some(connection) = &mut link.connection {
                connection.liveness.tick()
            } else {
                link.disconnected_ticks = link.disconnected_ticks.saturating_add(1);
                link.disconnected_ticks == SILENT_AFTER
            };
            // The task that serves the connection closes it.
            if let Some(connection) = link.connection.as_ref().filter(|it| it.liveness.has_expired()) {
                connection.wake();
            }
            if has_fallen_silent {
                silent.push((peer, link.state()));
            }
        }
        silent
    }

    pub(super) fn send_heartbeat(&mut self, peer: NodeId) {
        let (now, wall_clock) = (self.now(), SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default());
        let Some(link) = self.links.get_mut(&peer) else { return };
        let Some(connection) = &link.connection else { return };
        let wall_clock = WallTime::from_micros(wall_clock.as_micros() as u64);
        link.outbox.push_heartbeat(&connection.liveness.heartbeat(now, wall_clock));
        if !link.is_dirty {
            link.is_dirty = true;
            self.dirty.push(peer);
        }
    }

    /// Returns the statistics of the link to each member, ordered by id.
    pub(crate) fn link_stats(&self) -> impl Iterator<Item = (NodeId, PeerLinkStats)> + '_ {
        self.links.iter().filter(|(_, link)| !link.is_non_member).map(|(&peer, link)| {
            let round_trip = link.connection.as_ref().and_then(|connection| connection.liveness.round_trip());
            let (queued_bytes, dropped) = (link.outbox.len() as u64, link.outbox.dropped());
            (peer, PeerLinkStats { state: link.state(), round_trip, queued_bytes, dropped })
        })
    }

    /// Returns the connected peers whose messages prove that they serve.
    pub(crate) fn serving_peers(&self) -> Vec<(NodeId, Incarnation)> {
        let connected = self.links.iter().filter(|(_, link)| link.state() == PeerState::Up);
        connected.filter_map(|(&peer, link)| Some((peer, link.evidence.serving_incarnation()?))).collect()
    }

    fn now(&self) -> Instant {
        Instant::from_micros(self.started_at.elapsed().as_micros() as u64)
    }

    /// Records that bytes arrived, containing these complete messages. Returns true if the peer was silent before.
    pub(super) fn on_bytes_received(&mut self, peer: NodeId, number: u64, messages: &[Message]) -> bool {
        self.counters.received += messages.len() as u64;
        let Some(link) = self.link(peer, number) else { return false };
        messages.iter().for_each(|message| link.evidence.on_message(message));
        link.connection.as_mut().is_some_and(|connection| connection.liveness.on_bytes_received())
    }

    /// Records a heartbeat. Returns an upper bound on the age of the peer's wall-clock reading, and the reading, if the
    /// bound is known.
    pub(super) fn on_heartbeat(
        &mut self,
        peer: NodeId,
        number: u64,
        heartbeat: &Heartbeat,
    ) -> Option<(Duration, WallTime)> {
        let now = self.now();
        let connection = self.link(peer, number)?.connection.as_mut()?;
        if connection.liveness.on_heartbeat(now, heartbeat) {
            self.send_heartbeat(peer);
        }
        Some((heartbeat.round_trip(now)?, heartbeat.wall))
    }
}

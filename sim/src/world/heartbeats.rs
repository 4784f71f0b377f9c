//! Simulated transport heartbeats: tell a node which peers are unreachable, which have returned, and what their wall
//! clocks read.
//!
//! A real host learns this from heartbeats. The simulator sends none, and inspects the other machine and the links to
//! it directly. It does so when a process is first heard from, like a connection handshake, and then periodically.
//! Periodic checks run only if the plan has faults or inexact clocks, so they cost nothing in other runs.
//! A realistic run has the server's intervals. Each reading carries the round trip of its link.
//!
//! A closed connection is reported as soon as its end arrives, and a new one with the next message or check.

use super::context::Context;
use super::event::Event;
use super::machine::host::PeerLink;
use super::machine::hosts::Hosts;
use crate::oracle::Observation;
use quorate_core::Input;
use quorate_core::types::id::NodeId;
use quorate_core::types::time::{Duration, WallTime};
use quorate_traces::Plan;

/// The interval between reachability checks. It corresponds to the real heartbeat interval, scaled to runs of a few
/// seconds.
const CHECK_INTERVAL: u64 = 200_000;
/// A peer's wall clock is reported again after one second, as with real heartbeats, or at the next check once its
/// offset from the local clock has changed by `OFFSET_CHANGE_MIN`. A reading in between would add no information.
const WALL_CLOCK_REPORT_INTERVAL: u64 = 1_000_000;
const OFFSET_CHANGE_MIN: u64 = 1_000;
/// The number of consecutive failed checks after which two processes consider each other unreachable.
const UNREACHABLE_AFTER_CHECKS: u8 = 2;
/// The same interval and number in the server.
const SERVER_CHECKS: (u64, u8) = (1_000_000, 3);

/// Returns whether heartbeats could reveal anything in this plan.
pub(crate) fn needs_heartbeats(plan: &Plan) -> bool {
    !plan.faults.is_empty()
        || plan.realistic.is_some()
        || !plan.operator.is_empty()
        || !plan.outages.is_empty()
        || plan.shape.clocks.iter().any(|clock| clock.skew != 0 || clock.drift_ppm != 0)
}

impl Hosts {
    /// Handles a message from `peer`. On first contact with its process, reports its wall clock.
    pub(super) fn on_peer_contact(&mut self, cx: &mut Context, node: usize, peer: usize) {
        if self.network.has_closing_sockets && self.are_connected(node, peer) {
            self.reconnect(cx, node, peer);
        }

        let process = Some(self.all[peer].generation);
        let is_new = self.peer_link(node, peer).is_some_and(|link| link.process != process);
        if is_new && self.are_connected(node, peer) {
            let link = self.peer_link(node, peer).expect("the entry was looked up above");
            (link.process, link.last_wall_clock_report) = (process, None);
            self.report_wall_clock(cx, node, peer);
        }
    }

    /// Resets the connection between two nodes.
    pub(super) fn reset_connection(&mut self, cx: &mut Context, a: usize, b: usize) {
        self.network.reset_connection(a as u32, b as u32);
        self.close_connection(cx, a, b);
        self.close_connection(cx, b, a);
    }

    /// Closes the connection from one machine to another, if the other can notice that.
    pub(super) fn close_connection(&self, cx: &mut Context, from: usize, to: usize) {
        let (peer, node) = (from as u32, to as u32);
        let is_noticed = from != to && self.all[to].running().is_some() && !self.network.is_partitioned(peer, node);
        if self.network.has_closing_sockets && is_noticed {
            let closed = Event::Closed { node, generation: self.all[to].generation, peer };
            cx.schedule_at(self.network.close_arrival(cx.now, peer, node), to, closed);
        }
    }

    pub(super) fn on_closed(&mut self, cx: &mut Context, node: usize, peer: usize) {
        let Some(link) = self.peer_link(node, peer) else { return };
        link.is_closed = true;
        self.feed_input(cx, node, Input::PeerLost { peer: NodeId(peer as u32 + 1) });
        // The next check could come after the final requests, which must find every member connected.
        if cx.now >= cx.plan.shape.phases.heal_at && self.are_connected(node, peer) {
            self.reconnect(cx, node, peer);
        }
    }

    /// Reports a new connection, if the last one was closed.
    fn reconnect(&mut self, cx: &mut Context, node: usize, peer: usize) {
        if let Some(link) = self.peer_link(node, peer).filter(|link| link.is_closed) {
            (link.is_closed, link.missed_checks) = (false, 0);
            self.feed_input(cx, node, Input::PeerBack { peer: NodeId(peer as u32 + 1) });
        }
    }

    /// Makes every process check all other machines. `count` is the number of checks so far.
    pub(crate) fn check_reachability(&mut self, cx: &mut Context, count: u32) {
        cx.observe(Observation::Time { at: cx.now });
        self.report_backlog(cx);
        let nodes = self.len();
        let (interval, unreachable_after) =
            if self.network.has_connections() { SERVER_CHECKS } else { (CHECK_INTERVAL, UNREACHABLE_AFTER_CHECKS) };
        for (node, peer) in (0..nodes).flat_map(|node| (0..nodes).map(move |peer| (node, peer))) {
            let is_reachable = self.are_connected(node, peer);
            // A paused process makes no checks.
            let can_check = node != peer && self.all[node].paused_until.is_none();
            let Some(link) = self.peer_link(node, peer).filter(|_| can_check) else { continue };
            let before = link.missed_checks;
            link.missed_checks = if is_reachable { 0 } else { before.saturating_add(1) };
            let id = NodeId(peer as u32 + 1);
            if is_reachable {
                if std::mem::take(&mut link.is_closed) || before >= unreachable_after {
                    self.feed_input(cx, node, Input::PeerBack { peer: id });
                }
                self.report_wall_clock(cx, node, peer);
            } else if before.saturating_add(1) == unreachable_after {
                cx.count_event("transport: a peer became unreachable");
                self.feed_input(cx, node, Input::PeerLost { peer: id });
            }
        }
        cx.schedule_at(cx.now + interval, 0, Event::CheckReachability { count: count + 1 });
    }

    fn report_wall_clock(&mut self, cx: &mut Context, node: usize, peer: usize) {
        let round_trip = self.network.round_trip(cx.now, node as u32, peer as u32);
        let within = Duration::from_micros(round_trip);
        let read = self.all[peer].clock.read(cx.now);
        let ahead = read.wall.as_micros() as i64 - self.all[node].clock.read(cx.now).wall.as_micros() as i64;
        let Some(link) = self.peer_link(node, peer) else { return };
        let is_report_due = |(at, before): (u64, i64)| {
            cx.now >= at + WALL_CLOCK_REPORT_INTERVAL || ahead.abs_diff(before) >= OFFSET_CHANGE_MIN
        };
        if link.last_wall_clock_report.is_none_or(is_report_due) {
            link.last_wall_clock_report = Some((cx.now, ahead));
            cx.observe(Observation::ClockRead { node: peer, at: cx.now, read, round_trip });
            // The reading has travelled for half of the round trip.
            let wall = WallTime::from_micros(read.wall.as_micros() - round_trip / 2);
            self.feed_input(cx, node, Input::PeerWallClock { peer: NodeId(peer as u32 + 1), within, wall });
        }
    }

    /// Returns whether a realistic transport has a connection to `peer` that is neither closed nor silent.
    pub(crate) fn is_link_up(&self, node: usize, peer: usize) -> bool {
        let link = self.all[node].running().and_then(|running| running.peers.get(peer));
        link.is_some_and(|link| link.process.is_some() && !link.is_closed && link.missed_checks < SERVER_CHECKS.1)
    }

    /// Returns whether both processes are running and the link between them is not blocked.
    pub(super) fn are_connected(&self, a: usize, b: usize) -> bool {
        let is_active = |node: usize| self.all[node].running().is_some() && self.all[node].paused_until.is_none();
        is_active(a) && is_active(b) && !self.network.is_partitioned(a as u32, b as u32)
    }

    fn peer_link(&mut self, node: usize, peer: usize) -> Option<&mut PeerLink> {
        let running = self.all[node].running_mut()?;
        if running.peers.len() <= peer {
            running.peers.resize(peer + 1, PeerLink::default());
        }
        running.peers.get_mut(peer)
    }
}

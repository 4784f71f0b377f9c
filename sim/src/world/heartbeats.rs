//! Simulated transport heartbeats: tell a node which peers are unreachable, which have returned, and what their wall
//! clocks read.
//!
//! A real host learns this from heartbeats. The simulator sends none, and inspects the other machine and the links to
//! it directly. It does so when a process is first heard from, like a connection handshake, and then periodically.
//! Periodic checks run only if the plan has faults or inexact clocks, so they cost nothing in other runs.

use super::context::Context;
use super::event::Event;
use super::machine::host::Acquaintance;
use super::machine::hosts::Hosts;
use crate::oracle::Seen;
use quorate_core::Input;
use quorate_core::types::id::NodeId;
use quorate_core::types::time::Duration;
use quorate_traces::Plan;

/// The interval between reachability checks. It corresponds to the real heartbeat interval, scaled to runs of a few
/// seconds.
const EVERY: u64 = 200_000;
/// A peer's wall clock is reported again after one second, as with real heartbeats, or at the next check once its
/// offset from the local clock has changed by `OFFSET_CHANGE_MIN`. A reading in between would add no information.
const TOLD_EVERY: u64 = 1_000_000;
const MOVED: u64 = 1_000;
/// The number of consecutive failed checks after which two processes consider each other unreachable.
const SILENT_AFTER: u8 = 2;

/// Returns whether heartbeats could reveal anything in this plan.
pub(crate) fn is_troubled(plan: &Plan) -> bool {
    !plan.faults.is_empty() || plan.shape.clocks.iter().any(|clock| clock.skew != 0 || clock.drift_ppm != 0)
}

impl Hosts {
    /// Handles a message from `peer`. On first contact with its process, reports its wall clock.
    pub(super) fn meet(&mut self, cx: &mut Context, node: usize, peer: usize) {
        let process = Some(self.all[peer].generation);
        let is_new = self.acquaintance(node, peer).is_some_and(|known| known.process != process);
        if is_new && self.hear_each_other(node, peer) {
            let known = self.acquaintance(node, peer).expect("the entry was looked up above");
            (known.process, known.told) = (process, None);
            self.tell_wall(cx, node, peer, 0);
        }
    }

    /// Makes every process check all other machines. `count` is the number of checks so far.
    pub(crate) fn look_around(&mut self, cx: &mut Context, count: u32) {
        cx.see(Seen::Time { at: cx.now });
        let nodes = self.len();
        for (node, peer) in (0..nodes).flat_map(|node| (0..nodes).map(move |peer| (node, peer))) {
            let hears = self.hear_each_other(node, peer);
            // A paused process makes no checks.
            let can_look = node != peer && self.all[node].paused_until.is_none();
            let Some(known) = self.acquaintance(node, peer).filter(|_| can_look) else { continue };
            let before = known.quiet;
            known.quiet = if hears { 0 } else { before.saturating_add(1) };
            let id = NodeId(peer as u32 + 1);
            if hears {
                if before >= SILENT_AFTER {
                    self.feed(cx, node, Input::PeerBack { peer: id });
                }
                self.tell_wall(cx, node, peer, count);
            } else if before.saturating_add(1) == SILENT_AFTER {
                cx.mark("transport: a peer became unreachable");
                self.feed(cx, node, Input::PeerLost { peer: id });
            }
        }
        cx.at(cx.now + EVERY, 0, Event::LookAround { count: count + 1 });
    }

    /// Reports the peer's wall clock to `node`, with an uncertainty that cycles from short to long.
    fn tell_wall(&mut self, cx: &mut Context, node: usize, peer: usize, count: u32) {
        let within = Duration::from_micros(cx.plan.shape.patience.resend * u64::from(count % 4) / 4);
        let read = self.all[peer].clock.read(cx.now);
        let ahead = read.wall.as_micros() as i64 - self.all[node].clock.read(cx.now).wall.as_micros() as i64;
        let Some(known) = self.acquaintance(node, peer) else { return };
        let is_news = |(at, before): (u64, i64)| cx.now >= at + TOLD_EVERY || ahead.abs_diff(before) >= MOVED;
        if known.told.is_none_or(is_news) {
            known.told = Some((cx.now, ahead));
            cx.see(Seen::Read { node: peer, at: cx.now, read });
            self.feed(cx, node, Input::PeerWall { peer: NodeId(peer as u32 + 1), within, wall: read.wall });
        }
    }

    /// Returns whether both processes are running and the link between them is not blocked.
    fn hear_each_other(&self, a: usize, b: usize) -> bool {
        let runs = |node: usize| self.all[node].running().is_some() && self.all[node].paused_until.is_none();
        runs(a) && runs(b) && !self.network.is_cut(a as u32, b as u32)
    }

    fn acquaintance(&mut self, node: usize, peer: usize) -> Option<&mut Acquaintance> {
        let running = self.all[node].running_mut()?;
        if running.acquaintances.len() <= peer {
            running.acquaintances.resize(peer + 1, Acquaintance::default());
        }
        running.acquaintances.get_mut(peer)
    }
}

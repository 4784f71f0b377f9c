//! What a transport tells of its peers beside their messages: who has fallen silent, who is back, and what their walls
//! show.
//!
//! Real hosts learn it from heartbeats. Here nothing is sent for it: a host looks at the other machine and at the links
//! between them. It does so when it hears a process for the first time, as two that connect greet each other, and then
//! now and again, but only in runs in which anything can go wrong: a quiet run costs nothing.

use super::context::Context;
use super::event::Event;
use super::machine::host::Acquaintance;
use super::machine::hosts::Hosts;
use crate::oracle::Seen;
use quorate_core::Input;
use quorate_core::types::id::NodeId;
use quorate_core::types::time::Duration;
use quorate_traces::Plan;

/// Between two looks: as often as real heartbeats, in the measure of runs that last some seconds.
const EVERY: u64 = 200_000;
/// What a wall shows is told again after a second, as real heartbeats come, or at the next look once it has moved against
/// the node's own by this much: between the two a reading says nothing new.
const TOLD_EVERY: u64 = 1_000_000;
const MOVED: u64 = 1_000;
/// So many looks in a row without a way between two processes, and each takes the other for silent.
const SILENT_AFTER: u8 = 2;

/// Whether heartbeats can show anything in a run.
pub(crate) fn is_troubled(plan: &Plan) -> bool {
    !plan.faults.is_empty() || plan.shape.clocks.iter().any(|clock| clock.skew != 0 || clock.drift_ppm != 0)
}

impl Hosts {
    /// A process hears another machine, perhaps for the first time.
    pub(super) fn meet(&mut self, cx: &mut Context, node: usize, peer: usize) {
        let process = Some(self.all[peer].generation);
        let is_new = self.acquaintance(node, peer).is_some_and(|known| known.process != process);
        if is_new && self.hear_each_other(node, peer) {
            let known = self.acquaintance(node, peer).expect("seen above");
            (known.process, known.told) = (process, None);
            self.tell_wall(cx, node, peer, 0);
        }
    }

    /// Every process looks at all other machines; `count` says how often they have done so.
    pub(crate) fn look_around(&mut self, cx: &mut Context, count: u32) {
        cx.see(Seen::Time { at: cx.now });
        let nodes = self.len();
        for (node, peer) in (0..nodes).flat_map(|node| (0..nodes).map(move |peer| (node, peer))) {
            let hears = self.hear_each_other(node, peer);
            // A process that stands still looks at nobody.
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
                cx.mark("transport: a peer has fallen silent");
                self.feed(cx, node, Input::PeerLost { peer: id });
            }
        }
        cx.at(cx.now + EVERY, 0, Event::LookAround { count: count + 1 });
    }

    /// The peer's wall as it was within some span: a short one or a longer one, in turn.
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

    /// Whether both processes run and nothing lies between them.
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

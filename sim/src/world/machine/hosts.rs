//! All machines and the network between them.
//!
//! One input of one node, with what follows from it, is turn.rs; the way to its disk, and how processes end and begin, is
//! storage.rs; what leaves it and arrives elsewhere is post.rs. They are told apart by what they do, and are one part,
//! since a crash takes something of each.

use super::host::{Host, Process};
use crate::oracle::Sent;
use crate::table::Table;
use crate::world::context::Context;
use crate::world::event::Event;
use crate::world::network::Network;
use crate::world::rollback_detection::Witnesses;
use quorate_core::types::config::{Config, Founding};
use quorate_core::types::id::{Epoch, NodeId, Term};
use quorate_core::types::row::{Row, RowKind, RowRange};
use quorate_core::{Effects, Standing};
use quorate_traces::{Fault, FaultKind, FaultRecord, NodeTrace};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// A flush that found no room is tried again after so long.
const FLUSH_AGAIN: u64 = 20_000;
/// So many inputs vie for each turn of a slow machine, and all but one are put off again. More wait in line, or a flood of n
/// messages would take n² events.
const PUT_OFF_MAX: u32 = 256;

/// The machines of a run.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Hosts {
    pub(crate) all: Table<Host, 1>,
    pub(crate) network: Network,
    pub(crate) founding: Founding,
    pub(crate) config: Config,
    pub(crate) flying: Flying,
    /// Questions of last reads that were lost once: link, boot and request. Absent while none has to be.
    pub(crate) asked: Option<BTreeSet<(u32, u32, u64, u64)>>,
    /// Members that have found each other the same since all came to rest; absent before that.
    pub(in crate::world) same_at_rest: Option<BTreeSet<(u32, NodeId)>>,
    /// Who would notice that a disk was put back, where that may happen.
    pub(in crate::world) witnesses: Option<Witnesses>,
    /// How many messages have arrived.
    pub(crate) deliveries: u64,
    /// What was sent, arrived or not.
    pub(crate) sent: Sent,
    /// When everything was healed, and what had been sent by then.
    pub(crate) healed: (u64, Sent),
    /// When the last message arrives that was sent before then: so long a fault may outlast its end.
    pub(crate) held_until: u64,
    /// Empty between two inputs.
    #[serde(skip)]
    pub(crate) effects: Effects,
    /// Somebody lets in who asks for it: otherwise such a node stays out for good.
    lets_in: bool,
    /// The node that is recorded, and its life so far.
    #[serde(skip)]
    pub(crate) recording: Option<(usize, Option<NodeTrace>)>,
}

/// Messages on their way.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Flying {
    /// Those that somebody waits for, or that change what a node holds.
    pub(crate) foreground: u64,
    /// Those that periodic protocols send whether or not there is anything to do.
    pub(crate) background: u64,
}

impl Flying {
    pub(crate) fn of(&mut self, background: bool) -> &mut u64 {
        if background { &mut self.background } else { &mut self.foreground }
    }
}

/// Whether a node may start on an earlier state of its disk and see nothing wrong with it.
fn may_fall_back(faults: &[FaultRecord]) -> bool {
    faults.iter().any(|record| matches!(record.fault, Fault::Rot { .. } | Fault::Restore { marked: false, .. }))
}

impl Hosts {
    /// Machines that are down, and whole links between them.
    pub(crate) fn new(cx: &Context, founding: Founding, config: Config) -> Self {
        let shape = &cx.plan.shape;
        let (nodes, seed) = (shape.cluster.machines(), shape.seed);
        let places = (shape.cluster.racks, shape.cluster.regions);
        Self {
            all: (0..nodes).map(|node| Host::new(shape, node)).collect(),
            network: Network::new(seed, nodes, places, &shape.net, &shape.scheduler, &cx.plan.directives),
            founding,
            config,
            flying: Flying::default(),
            asked: None,
            same_at_rest: None,
            witnesses: may_fall_back(&cx.plan.faults).then(Witnesses::default),
            deliveries: 0,
            sent: Sent::default(),
            healed: (0, Sent::default()),
            held_until: 0,
            effects: Effects::default(),
            lets_in: shape.service.is_some(),
            recording: None,
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.all.len()
    }

    /// Counts processes of a machine.
    pub(crate) fn generation(&self, node: usize) -> u32 {
        self.all[node].generation
    }

    /// Whether this process of a machine runs.
    pub(crate) fn runs(&self, node: usize, generation: u32) -> bool {
        self.all[node].running().is_some() && self.all[node].generation == generation
    }

    /// Whether every machine still runs its first process.
    pub(crate) fn nobody_died(&self) -> bool {
        self.all.iter().all(|host| host.generation == 0)
    }

    /// Whether a node counts at the moment.
    pub(crate) fn is_member(&self, node: usize) -> bool {
        let running = self.all[node].running();
        running.is_some_and(|running| running.node.standing() == Standing::Member)
    }

    /// Whether a node may be missing for good.
    pub(crate) fn is_out(&self, node: usize) -> bool {
        let standing = self.all[node].running().map(|running| running.node.standing());
        // On a copy from before the founding it waits for all founders once more, of whom another may be gone.
        let waits_again = standing == Some(Standing::Founding) && self.all[node].harmed;
        self.is_gone(node) || waits_again && (0..self.len()).any(|other| self.is_gone(other))
    }

    fn is_gone(&self, node: usize) -> bool {
        let host = &self.all[node];
        match host.running().map(|running| running.node.standing()) {
            Some(Standing::Joining) => !self.lets_in,
            Some(Standing::Blank(_)) => true,
            Some(Standing::Starting | Standing::Founding | Standing::Returning | Standing::Member) => false,
            None => host.is_given_up() || !host.is_created,
        }
    }

    /// Whether a home may be asked for a row: it will not be missing for good, and neither will the row.
    pub(crate) fn has(&self, home: usize, row: &Row) -> bool {
        let is_chained = self.is_chain(home, row.range);
        // Without its updates the data of a chain are worth nothing.
        let updates = RowRange { kind: RowKind::Chain, ..row.range };
        let tree = self.all[home].tree();
        !(self.is_out(home) || tree.is_damaged(row) || is_chained && tree.is_damaged_in(updates))
    }

    /// Whether a home will never have all of a partition: it is missing for good, or some rows are of whatever kind.
    pub(crate) fn lacks(&self, home: usize, range: RowRange) -> bool {
        let is_chained = self.is_chain(home, range);
        let kinds = RowKind::ALL.into_iter().filter(|kind| *kind != RowKind::Chain || is_chained);
        let tree = self.all[home].tree();
        self.is_out(home) || kinds.map(|kind| RowRange { kind, ..range }).any(|range| tree.is_damaged_in(range))
    }

    fn is_chain(&self, home: usize, range: RowRange) -> bool {
        let cluster = self.all[home].cluster();
        cluster.is_some_and(|cluster| cluster.is_chain(range.group))
    }

    /// Up to which change a node that runs has come; absent too for one that is told nothing.
    pub(crate) fn epoch(&self, node: usize) -> Option<Epoch> {
        self.all[node].cluster().map(|cluster| cluster.epoch())
    }

    /// Who leads the configuration log, by its own word and in the latest election.
    pub(crate) fn leader(&self) -> Option<u32> {
        let led = self.all.iter().filter_map(|host| {
            let (term, leader) = host.running()?.node.leader();
            (leader == Some(host.id)).then_some((term, host.id.0 - 1))
        });
        led.max().map(|(_, leader)| leader)
    }

    /// Whether nodes decide on changes themselves, though nobody may lead them just now.
    pub(crate) fn elect(&self) -> bool {
        self.all.iter().filter_map(Host::running).any(|running| running.node.leader().0 > Term(self.config.epochs_from))
    }

    /// Whether all founders have counted at least once: before that, harm to a disk would stop the founding for good.
    pub(crate) fn is_founded(&self) -> bool {
        self.all.iter().all(|host| host.was_member || !host.is_founder)
    }

    /// The first node from this one on that is a member now: not every coordinator can serve.
    pub(crate) fn coordinator(&self, from: usize) -> Option<NodeId> {
        let nodes = self.len();
        let around = (0..nodes).map(|step| (from + step) % nodes);
        around.into_iter().find(|&node| self.is_member(node)).map(|node| NodeId(node as u32 + 1))
    }

    /// An event comes to a machine. It may be for a process that is gone, or have to wait: then the machine keeps it, or
    /// it comes later, and nothing is given back.
    pub(crate) fn admit(&mut self, cx: &mut Context, event: Event) -> Option<Event> {
        let Some((node, generation)) = event.taker() else { return Some(event) };
        let host = &self.all[node];
        if generation.is_some_and(|generation| host.generation != generation) {
            return None;
        }
        // A node that stands still learns of everything when it goes on.
        if host.paused_until.is_some() {
            cx.mattered(FaultKind::Pause);
            self.all[node].backlog.push_back(event);
            return None;
        }
        if host.is_slow()
            && let Some(later) = self.all[node].busy(cx.now)
        {
            cx.mattered(FaultKind::SlowNode);
            let host = &mut self.all[node];
            match host.put_off > PUT_OFF_MAX && host.running().is_some() {
                true => host.backlog.push_back(event),
                false => cx.at(later, node, event),
            }
            return None;
        }
        if !self.all[node].backlog.is_empty() {
            // One moves up for the one that is taken; all, once the machine is slow no more.
            let host = &mut self.all[node];
            let count = if host.is_slow() { 1 } else { host.backlog.len() };
            host.backlog.drain(..count).for_each(|event| cx.at(cx.now, node, event));
        }
        Some(event)
    }

    pub(crate) fn pause(&mut self, cx: &mut Context, node: usize, until: u64) {
        let host = &mut self.all[node];
        host.paused_until = Some(host.paused_until.unwrap_or(0).max(until));
        cx.at(until, node, Event::Resume { node: node as u32 });
    }

    pub(crate) fn resume(&mut self, cx: &mut Context, node: usize) {
        let host = &mut self.all[node];
        if host.paused_until.is_none_or(|until| until > cx.now) {
            return;
        }
        host.paused_until = None;
        // What had come in meanwhile is there at once, in an order that nobody chose.
        for event in std::mem::take(&mut host.backlog) {
            cx.at(cx.now, node, event);
        }
    }

    /// Founders start; machines that are to join later are created when their time comes.
    pub(crate) fn begin(&mut self, cx: &mut Context) {
        let founders = cx.plan.shape.cluster.nodes as usize;
        for node in founders..self.len() {
            let at = cx.plan.shape.cluster.joins[node - founders];
            cx.at(at, node, Event::Restart { node: node as u32, generation: 0 });
        }
        (0..founders).for_each(|node| self.start(cx, node));
    }

    /// A machine whose process is not running starts one, unless another has begun since.
    pub(crate) fn restart(&mut self, cx: &mut Context, node: usize, generation: u32) {
        let host = &self.all[node];
        if host.generation == generation && host.running().is_none() {
            self.start(cx, node);
        }
    }

    /// The tree's flush has ended.
    pub(crate) fn flushed(&mut self, cx: &mut Context, node: usize, position: quorate_core::types::id::LogPosition) {
        let Host { process, disk, generation, .. } = &mut self.all[node];
        if let Process::Up(running) = process {
            if disk.is_full() {
                // Tables take room as well: what they would hold stays in memory and in the log, and is tried again.
                cx.mark("host: a full disk takes no flush");
                running.store.set_full(true);
                let again = Event::Flushed { node: node as u32, generation: *generation, position };
                return cx.at(cx.now + FLUSH_AGAIN, node, again);
            }
            running.flushed(position, disk);
        }
        self.note_reached(cx, node);
    }

    /// Everything that faults have done to machines and links ends, and machines that are down start soon.
    pub(crate) fn heal(&mut self, cx: &mut Context) {
        self.network.heal();
        for node in 0..self.len() {
            self.make_room(cx, node);
            let host = &mut self.all[node];
            host.disk.set_lying(false);
            host.disk.disarm();
            host.slow_by = 0;
            host.slow_inputs = (0, 0);
            host.pending_crash = None;
            host.clock.mend(cx.now);
            if host.paused_until.is_some() {
                host.paused_until = Some(cx.now);
                self.resume(cx, node);
            }
            let host = &mut self.all[node];
            if host.running().is_none() && host.is_created {
                let (generation, later) = (host.generation, host.stream.below(10_000));
                cx.at(cx.now + later, node, Event::Restart { node: node as u32, generation });
            }
        }
    }

    /// Whether a member runs and has nothing left that others have missed.
    pub(crate) fn keeps_nothing_for_others(&self, node: NodeId) -> bool {
        let node = node.0 as usize - 1;
        self.is_member(node) && self.all[node].running().is_some_and(|running| running.node.hints().is_empty())
    }

    /// Nothing that anybody waits for is on its way, and nobody is at work. What periodic protocols send and will send
    /// again for ever is no work.
    pub(crate) fn are_at_rest(&self) -> bool {
        let idle = |host: &Host| host.running().is_none_or(|running| running.is_idle());
        self.flying.foreground == 0 && self.all.iter().all(idle) && !self.hints_wait()
    }

    /// Whether a node still keeps something for a home that could take it, or may yet have to.
    fn hints_wait(&self) -> bool {
        if self.all.iter().filter_map(Host::running).any(|running| running.node.is_trailing()) {
            return true;
        }
        let keepers = self.all.iter().enumerate().filter(|(keeper, _)| self.is_whole(*keeper));
        let homes = keepers.filter_map(|(_, host)| Some(host.running()?.node.hints())).flatten();
        homes.into_iter().any(|(home, _)| self.is_whole(home.0 as usize - 1))
    }

    /// Whether a node is a member whose disk has lost nothing.
    pub(crate) fn is_whole(&self, node: usize) -> bool {
        self.is_member(node) && !self.all[node].tree().is_damaged_anywhere()
    }

    /// From here on chance is drawn from another seed.
    pub(crate) fn reseed(&mut self, seed: u64) {
        use crate::rng::{Purpose, Stream};
        self.network.reseed(seed);
        for (index, host) in self.all.iter_mut().enumerate() {
            host.stream = Stream::new(seed, Purpose::Disk, index as u64);
        }
    }
}

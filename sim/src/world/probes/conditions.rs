//! Reports the true state of machines and links to the service level oracle.

use crate::oracle::{Machine, Observation, ServiceEvent, StatusView};
use crate::world::context::Context;
use crate::world::machine::host::Host;
use crate::world::machine::hosts::{Hosts, longest_batch};
use quorate_core::Service;
use quorate_core::types::id::NodeId;
use quorate_traces::{Fault, FaultRecord};

impl Hosts {
    /// Reports the state of every machine. Must follow each event that can change it.
    pub(in crate::world) fn report_conditions(&self, cx: &mut Context) {
        if !cx.oracles.has_service_level() {
            return;
        }
        let shape = &cx.plan.shape;
        let charged = self.charged_machines(cx);
        let machine = |(node, host): (usize, &Host)| {
            let has_original_disk = node < shape.cluster.nodes as usize && !host.is_disk_damaged;
            if charged >> node & 1 == 1 {
                return Machine { has_original_disk, is_charged: true, ..Machine::default() };
            }
            let mut machine = Machine {
                process: host.running().map(|_| host.generation),
                has_original_disk,
                sync: match host.has_disk_failed() || host.disk_hung_until > cx.now {
                    true => Machine::NO_SYNC,
                    false => longest_batch(shape) + 2 * host.extra_disk_latency,
                },
                has_met_slow_disk: host.has_met_slow_disk || host.has_disk_failed(),
                is_full: host.disk.is_full(),
                clock_step: host.clock.lead(cx.now) - shape.clocks[node].skew,
                was_suspended: host.clock.was_suspended(),
                ..Machine::default()
            };
            for peer in (0..self.len()).filter(|&peer| charged >> peer & 1 == 0 && self.are_connected(node, peer)) {
                match self.network.extra_round_trip(node as u32, peer as u32) {
                    0 => machine.links |= 1 << peer,
                    lag => {
                        let least = if machine.slow_links == 0 { lag } else { lag.min(machine.lag.0) };
                        (machine.slow_links, machine.lag) =
                            (machine.slow_links | 1 << peer, (least, lag.max(machine.lag.1)));
                    }
                }
            }
            machine
        };
        let machines = self.all.iter().enumerate().map(machine).collect();
        let claims = (0..self.len()).map(|node| self.claimed_role(node)).collect();
        cx.observe(Observation::Service { at: cx.now, event: ServiceEvent::Measured { machines, claims } });
    }

    /// Returns one bit for each machine that a fault touches whose effect [`Machine`] cannot describe.
    fn charged_machines(&self, cx: &Context) -> u128 {
        let begun = cx.plan.faults.iter().filter(|record| record.at <= cx.now);
        begun.fold(0, |charged, record| {
            let (nodes, until) = charge_of(record);
            if cx.now < until { charged | nodes } else { charged }
        })
    }

    /// Notes that a node has issued a write. The cluster can adapt to a slow disk only from the first one on.
    pub(in crate::world) fn report_disk_use(&mut self, cx: &mut Context, node: usize) {
        let host = &mut self.all[node];
        let is_slow = host.extra_disk_latency > 0 || host.disk_hung_until > cx.now;
        if is_slow && !std::mem::replace(&mut host.has_met_slow_disk, true) {
            self.report_conditions(cx);
        }
    }

    pub(in crate::world) fn claimed_role(&self, node: usize) -> Service {
        self.all[node].running().map_or(Service::None, |running| running.node.service())
    }

    /// Reports the role of a node if it is no longer `before`. Must follow each input, and precede its effects.
    pub(in crate::world) fn report_role_change(&self, cx: &mut Context, node: usize, before: Service) {
        let claim = self.claimed_role(node);
        if claim != before {
            cx.observe(Observation::Service { at: cx.now, event: ServiceEvent::RoleChanged { node, claim } });
        }
    }

    /// Reports which nodes hold hints for which, and what each would say in its status.
    pub(in crate::world) fn report_backlog(&self, cx: &mut Context) {
        if !cx.oracles.has_service_level() {
            return;
        }
        self.report_conditions(cx);
        let mut hints = Vec::new();
        for (holder, host) in self.all.iter().enumerate() {
            let targets = host.running().into_iter().flat_map(|running| running.node.hints().into_keys());
            hints.extend(targets.map(|target| (holder, target.0 as usize - 1)));
        }
        cx.observe(Observation::Service { at: cx.now, event: ServiceEvent::Hints(&hints) });

        for (node, host) in self.all.iter().enumerate() {
            let Some((running, cluster)) = host.running().zip(host.cluster()) else { continue };
            let links =
                (0..self.len()).filter(|&peer| peer == node || self.is_link_up(node, peer)).map(|peer| 1 << peer).sum();
            let view = StatusView { node, cluster, limits: running.node.write_limits(), links };
            cx.observe(Observation::Service { at: cx.now, event: ServiceEvent::Status(view) });
        }
    }
}

/// Returns one bit for each machine that must count as dead because of a fault, and the time until which it does.
fn charge_of(FaultRecord { at, fault }: &FaultRecord) -> (u128, u64) {
    let bit = |node: NodeId| 1 << (node.0 - 1);
    match *fault {
        Fault::Filter { until, .. }
        | Fault::Loss { until, .. }
        | Fault::Corrupt { until, .. }
        | Fault::Throttle { until, .. }
        | Fault::LargeLost { until, .. } => (u128::MAX, until),
        Fault::Reset { a, b } => (bit(a) | bit(b), at + 1),
        Fault::SlowNode { n, until, .. } | Fault::ClockFreeze { n, until } => (bit(n), until),
        Fault::Suspend { n, until } => (bit(n), until + Fault::WALL_CLOCK_CORRECTION),
        Fault::ClockDrift { n, .. }
        | Fault::Rot { n, .. }
        | Fault::TreeRot { n, .. }
        | Fault::Misdirect { n, .. }
        | Fault::Lying { n, .. }
        | Fault::Truncate { n, .. } => (bit(n), u64::MAX),
        // A second copy of a message must do no harm.
        Fault::Duplicate { .. } | Fault::Replay { .. } => (0, 0),
        // The state of the processes, disks, clocks and links shows the whole effect of these.
        Fault::Partition { .. }
        | Fault::OneWay { .. }
        | Fault::Ring { .. }
        | Fault::Flap { .. }
        | Fault::RackCut { .. }
        | Fault::RegionCut { .. }
        | Fault::HomesCut { .. }
        | Fault::LeaderCut { .. }
        | Fault::SlowLink { .. }
        | Fault::Crash { .. }
        | Fault::LeaderCrash { .. }
        | Fault::PowerLoss { .. }
        | Fault::Pause { .. }
        | Fault::SyncFails { .. }
        | Fault::WriteFails { .. }
        | Fault::CreateFails { .. }
        | Fault::ReadFails { .. }
        | Fault::SlowDisk { .. }
        | Fault::DiskFull { .. }
        | Fault::Wipe { .. }
        | Fault::Restore { .. }
        | Fault::ClockStep { .. } => (0, 0),
    }
}

//! Reports the true state of machines and links to the service level oracle.

use crate::oracle::{Machine, Observation, ServiceEvent};
use crate::world::context::Context;
use crate::world::machine::host::Host;
use crate::world::machine::hosts::Hosts;
use quorate_node::Service;
use quorate_traces::Latency;

impl Hosts {
    /// Reports the state of every machine. Must follow each event that can change it.
    pub(in crate::world) fn report_conditions(&self, cx: &mut Context) {
        if !cx.oracles.has_service_level() {
            return;
        }
        let longest = |latency: Latency| match latency {
            Latency::Uniform { max, .. } | Latency::HeavyTail { max, .. } => max,
            Latency::Exponential { min, mean } => min + 20 * mean,
        };
        let shape = &cx.plan.shape;
        let machine = |(node, host): (usize, &Host)| Machine {
            process: host.running().map(|_| host.generation),
            has_original_disk: node < shape.cluster.nodes as usize && !host.is_disk_damaged,
            sync: match host.has_disk_failed() || host.disk_hung_until > cx.now {
                true => Machine::NO_SYNC,
                false => longest(shape.disk.write) + longest(shape.disk.sync) + 2 * host.extra_disk_latency,
            },
            has_met_slow_disk: host.has_met_slow_disk || host.has_disk_failed(),
            is_full: host.disk.is_full(),
            clock_step: host.clock.lead(cx.now) - shape.clocks[node].skew,
            links: (0..self.len()).filter(|&peer| self.are_connected(node, peer)).map(|peer| 1 << peer).sum(),
        };
        let machines = self.all.iter().enumerate().map(machine).collect();
        let claims = (0..self.len()).map(|node| self.claimed_role(node)).collect();
        cx.observe(Observation::Service { at: cx.now, event: ServiceEvent::Measured { machines, claims } });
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

    /// Reports which nodes hold hints for which, and which are not ready, so that the oracle checks its deadlines.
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

        let is_faulty = |host: &Host| host.running().is_some_and(|running| running.node.has_faulty_disk());
        cx.observe(Observation::Service {
            at: cx.now,
            event: ServiceEvent::FaultyDisks(self.all.iter().map(is_faulty).collect()),
        });
    }
}

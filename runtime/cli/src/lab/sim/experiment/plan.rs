//! Builds the simulator's plan for one case and one seed.
//!
//! The cluster starts and settles first. Every key that will be read is then written once, and a few reads follow so that
//! chain members hold their leases. Only the requests after that are measured.

use std::collections::BTreeSet;

use quorate_core::cluster::ClusterState;
use quorate_core::types::id::{Key, NodeId};
use quorate_core::types::keyspace::{Levels, Mode};
use quorate_traces::names::Blob;
use quorate_traces::{CrashPoint, DiskFate, ExperimentPlan, Fault, FaultRecord, KeyspacePlan, Level, Op, OpKind, Plan};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::setup::{Coordinator, Event, Setup};
use crate::shared::workload::{self, KeyRange, RequestGenerator, RequestOptions};

const SECOND: u64 = 1_000_000;
const WARM_UP_READS: u64 = 200;
/// The default timeout of the Rust client. Clients of nodes with a long timeout wait longer.
const FAILOVER_TIME: u64 = 10 * SECOND;

/// Returns the simulated time at which the measurement starts. With regions, chains must be put in order first.
pub(super) fn start(setup: &Setup) -> u64 {
    SECOND * if setup.deployment.cluster.regions > 1 { 17 } else { 5 }
}

pub(super) fn build(setup: &Setup, seed: u64) -> Plan {
    let (start, workload) = (start(setup), &setup.workload);
    let failover_time =
        workload.has_failover.then_some(FAILOVER_TIME.max(2 * setup.deployment.config().request_timeout.as_micros()));
    let experiment = ExperimentPlan {
        delays: setup.delays.clone(),
        think_times: workload.read_after.clone(),
        failover_time,
        allows_overload: true,
    };
    let mut plan = setup.deployment.experiment(seed, &setup.hardware, experiment);
    let (placement, rng) = (setup.deployment.placement(), ChaCha8Rng::seed_from_u64(seed));
    let mut builder = Builder { setup, placement, rng, ops: Vec::new(), clients: 0 };
    let keyspaces = setup.deployment.cluster.keyspaces.iter().filter(|it| workload.prefixes.contains(&it.prefix));
    for (number, keyspace) in (1..).zip(keyspaces) {
        let first = builder.ops.len();
        builder.add_measured(keyspace, (seed, number));
        builder.add_warm_up(first);
    }
    plan.ops = builder.ops;
    plan.ops.sort_by_key(|op| op.at);
    (1..).zip(&mut plan.ops).for_each(|(number, op)| op.op = number);
    // Faults that last until the end, and slow hardware, also outlast the requests in flight and their retries.
    let until = start + workload.time + failover_time.unwrap_or(plan.shape.timeouts.request);
    let nodes = setup.deployment.cluster.nodes;
    let slow = |n| FaultRecord { at: start, fault: Fault::SlowNode { n: NodeId(n), by: setup.service_time, until } };
    plan.faults.extend((1..=nodes).filter(|_| setup.service_time > 0).map(slow));
    for event in &setup.events {
        let end = if event.to < workload.time { start + event.to } else { until };
        plan.faults.extend(faults(event, (start + event.from, end), nodes));
    }
    plan.faults.sort_by_key(|record| record.at);
    plan.shape.phases.heal_at = until + 1;
    plan
}

fn faults(event: &Event, (at, until): (u64, u64), nodes: u32) -> Vec<FaultRecord> {
    let faults = if event.is_isolation {
        let others = (1..=nodes).map(NodeId).filter(|node| !event.nodes.contains(node)).collect();
        vec![Fault::Partition { a: event.nodes.clone(), b: others, until }]
    } else {
        let (point, disk, down) = (CrashPoint::Now, DiskFate::AnySubset, until - at);
        event.nodes.iter().map(|&n| Fault::Crash { n, point, disk, down }).collect()
    };
    faults.into_iter().map(|fault| FaultRecord { at, fault }).collect()
}

/// Returns the initial replicas of a key.
pub(super) fn replicas(placement: &ClusterState, key: &Blob) -> Vec<NodeId> {
    let key = Key::new(key.0.clone()).expect("the prefixes were checked");
    let location = placement.locate(&key).expect("the key has a keyspace's prefix");
    placement.replicas(location.group, location.partition).replicas().map(|slot| slot.node).collect()
}

struct Builder<'a> {
    setup: &'a Setup,
    placement: ClusterState,
    rng: ChaCha8Rng,
    ops: Vec<Op>,
    /// The number of clients so far.
    clients: u32,
}

impl Builder<'_> {
    fn add_measured(&mut self, keyspace: &KeyspacePlan, (seed, stream): (u64, u32)) {
        let (workload, first_client) = (&self.setup.workload, self.clients);
        let options = RequestOptions { seed, prefix: keyspace.prefix.clone(), ..workload.requests.clone() };
        let mut generator = RequestGenerator::new(&options, stream, KeyRange::new(options.keys));
        let has_levels = keyspace.mode.rules().levels == Levels::PerRequest;
        let level = Some(workload.level).filter(|level| has_levels && *level != Level::Keyspace);
        self.clients += workload.clients.unwrap_or(workload.scheduled()) as u32;
        for number in 0..workload.scheduled() {
            let (key, mut values) = if workload.read_after.is_empty() {
                let request = generator.next();
                generator.on_completed(&request);
                let values = [request.value].into_iter().chain(generator.take_deferred_write().map(|it| it.value));
                (request.key, values.collect())
            } else {
                let value = workload::value(&workload::name(stream, number), options.size as usize);
                (workload::key(&options.prefix, number % options.keys), vec![Some(value), None])
            };
            // A write replaces only the siblings that its client has read.
            if keyspace.mode == Mode::Siblings && values[0].is_some() {
                values.insert(0, None);
            }
            let turn = workload.clients.map(|clients| number % clients);
            let (at, client) = (start(self.setup) + number * SECOND / workload.rate, turn.unwrap_or(number) as u32);
            let (key, mut via) = (Blob::text(&key), None);
            // Events at the same time run in random order, so each request of a series is due a little later.
            for (at, value) in (at..).zip(values) {
                // A read that measures staleness comes from anywhere. Other requests of a client share their node.
                via = via.filter(|_| workload.read_after.is_empty()).or_else(|| Some(self.coordinator(&key, turn)));
                let op = self.op((at, first_client + client), via.expect("it was just chosen"), &key, value);
                let context = keyspace.mode == Mode::Siblings && op.what == OpKind::Put;
                let id = keyspace.mode == Mode::Chain && op.what == OpKind::Put && workload.has_failover;
                self.ops.push(Op { level: level.unwrap_or(op.level), context, id, ..op });
            }
        }
    }

    /// Adds the writes and reads that precede the operations from `first` on.
    fn add_warm_up(&mut self, first: usize) {
        let (start, measured) = (start(self.setup), &self.ops[first..]);
        let reads: Vec<Op> = measured.iter().filter(|op| op.what == OpKind::Get).cloned().collect();
        let keys: BTreeSet<_> = reads.iter().map(|op| op.key.0.clone()).collect();
        for (number, key) in (0..).zip(&keys) {
            let (at, key) = (start - 2 * SECOND + number * SECOND / keys.len() as u64, Blob(key.clone()));
            let value = workload::value(&workload::name(0, number), self.setup.workload.requests.size as usize);
            let via = self.coordinator(&key, None);
            self.ops.push(self.op((at, self.clients), via, &key, Some(value)));
            self.clients += 1;
        }
        for (number, read) in (0..WARM_UP_READS).zip(reads.iter().cycle()) {
            self.ops.push(Op {
                at: start - SECOND + number * SECOND / WARM_UP_READS,
                client: self.clients,
                ..read.clone()
            });
            self.clients += 1;
        }
    }

    /// Chooses a node at random, or by the number of a client.
    fn coordinator(&mut self, key: &Blob, client: Option<u64>) -> NodeId {
        let replicas = replicas(&self.placement, key);
        let is_eligible = |node: &NodeId| match self.setup.workload.coordinator {
            Coordinator::Any => true,
            Coordinator::Replica => replicas.contains(node),
            Coordinator::NonReplica => !replicas.contains(node),
            Coordinator::LastReplica => replicas.last() == Some(node),
        };
        let nodes: Vec<NodeId> = (1..=self.setup.deployment.cluster.nodes).map(NodeId).filter(is_eligible).collect();
        let count = nodes.len() as u64;
        nodes[client.map_or_else(|| self.rng.random_range(0..count), |client| client % count) as usize]
    }

    fn op(&self, (at, client): (u64, u32), via: NodeId, key: &Blob, value: Option<Vec<u8>>) -> Op {
        Op {
            at,
            op: 0,
            client,
            what: if value.is_some() { OpKind::Put } else { OpKind::Get },
            key: key.clone(),
            value: value.map(|value| Blob(value.into())),
            lasts: None,
            via,
            level: self.setup.deployment.default_level(key),
            context: false,
            forged: None,
            id: false,
            gone: None,
            retry: None,
        }
    }
}

//! The faults of a run through the request path, in plain words and with their periods.
//!
//! Its reader is the author of an application, who does not know the simulator's terms.

use crate::generate::outages::HUNG_DISK_LATENCY;
use quorate_core::types::id::NodeId;
use quorate_traces::words::span;
use quorate_traces::{ApplicationEvent, ConnectionFault, Connections, CrashPoint, Fault, FaultRecord, Plan, Seconds};
use std::collections::BTreeSet;

/// A fault of the cluster, of connections or of a task, or a change of the members.
#[derive(Clone, Debug)]
pub struct FaultPeriod {
    /// The start.
    pub at: u64,
    /// The end.
    pub until: u64,
    /// A description.
    pub words: String,
    /// The nodes that it strikes.
    pub nodes: Vec<NodeId>,
    /// The names of the application's clients that it strikes.
    pub clients: Vec<String>,
    /// Whether only clients meet it, so that a replay has no event for it.
    pub is_outside_cluster: bool,
}

/// Formats a plan's faults, each with its start.
pub fn describe_faults(plan: &Plan) -> Vec<String> {
    if plan.frontend.is_some() {
        return fault_periods(plan).iter().map(|fault| format!("{}  {}", Seconds(fault.at), fault.words)).collect();
    }
    let describe =
        |FaultRecord { at, fault }: &FaultRecord| format!("{}.{:06}s  {fault}", at / 1_000_000, at % 1_000_000);
    plan.faults.iter().map(describe).collect()
}

/// Returns the faults of a run through the request path, by start.
pub fn fault_periods(plan: &Plan) -> Vec<FaultPeriod> {
    let mut periods: Vec<FaultPeriod> = plan.faults.iter().map(|record| of_cluster(plan, record)).collect();
    periods.extend(member_changes(plan));
    periods.extend(plan.connection_faults.iter().map(|fault| of_connections(fault, &plan.application)));
    periods.extend(plan.task_faults.iter().map(|fault| FaultPeriod {
        at: fault.at,
        until: fault.until,
        words: fault.to_string(),
        nodes: Vec::new(),
        clients: vec![fault.task.clone()],
        is_outside_cluster: true,
    }));
    periods.sort_by_key(|period| period.at);
    periods
}

fn of_cluster(plan: &Plan, FaultRecord { at, fault }: &FaultRecord) -> FaultPeriod {
    let down = fault.clone().down_mut().map(|down| at.saturating_add(*down));
    let until = fault.until().or(down).unwrap_or(plan.shape.phases.heal_at);
    let nodes = match fault {
        Fault::Partition { a: nodes, .. } | Fault::OneWay { to: nodes, .. } | Fault::SlowLink { to: nodes, .. } => {
            nodes.clone()
        }
        _ if fault.nodes().is_empty() => (1..=plan.shape.cluster.nodes).map(NodeId).collect(),
        _ => fault.nodes(),
    };
    let words = describe(fault, Seconds(until));
    FaultPeriod { at: *at, until, words, nodes, clients: Vec::new(), is_outside_cluster: false }
}

fn describe(fault: &Fault, until: Seconds) -> String {
    let list = |nodes: &[NodeId]| nodes.iter().map(NodeId::to_string).collect::<Vec<_>>().join(" and ");
    let length = |micros: u64| span((micros / 1_000).saturating_mul(1_000).try_into().unwrap_or(i64::MAX));
    match fault {
        Fault::Crash { n, point, down, .. } => {
            let moment = match point {
                CrashPoint::BeforeSync => " during its next write to disk",
                CrashPoint::BeforeReport => " just after its next write to disk",
                _ => "",
            };
            format!("{n} crashes{moment}, and restarts {} later", length(*down))
        }
        Fault::PowerLoss { .. } => format!("all nodes lose power until {until}"),
        Fault::Pause { n, .. } => format!("{n} is paused until {until}"),
        Fault::Suspend { n, .. } => format!("{n} is paused with all its clocks until {until}"),
        Fault::Wipe { n, .. } => format!("{n} loses its disk, and starts with an empty one at {until}"),
        Fault::SyncFails { n, .. } | Fault::WriteFails { n, .. } => {
            format!("the disk of {n} fails until about {until}")
        }
        Fault::SlowDisk { n, by: HUNG_DISK_LATENCY.., .. } => format!("the disk of {n} hangs until {until}"),
        Fault::SlowDisk { n, by, .. } => format!("the disk of {n} is slower by {} until {until}", length(*by)),
        Fault::DiskFull { n, .. } => format!("the disk of {n} is full until {until}"),
        Fault::Partition { a, b, .. } => format!("{} is cut off from {} until {until}", list(a), list(b)),
        Fault::OneWay { from, to, .. } => format!("{} receives nothing from {} until {until}", list(to), list(from)),
        Fault::SlowLink { to, by, .. } => format!("messages to {} are late by {} until {until}", list(to), length(*by)),
        Fault::Loss { per_million, .. } => {
            format!("{}% of the messages between nodes are lost until {until}", per_million / 10_000)
        }
        Fault::RegionCut { region, .. } => format!("region {} is cut off until {until}", region.saturating_add(1)),
        Fault::ClockStep { n, by } => {
            let direction = if *by < 0 { "behind" } else { "ahead" };
            format!("the clock of {n} is {} {direction} until {until}", length(by.unsigned_abs()))
        }
        // No such run is generated with another fault, but a trace can be edited.
        _ => fault.to_string(),
    }
}

fn member_changes(plan: &Plan) -> Option<FaultPeriod> {
    let (at, joiner) = (*plan.shape.cluster.joins.last()?, NodeId(plan.shape.cluster.machines()));
    let leaver = plan.shape.service.as_ref().map(|service| NodeId(service.leaves)).filter(|node| node.0 > 0);
    let removal = leaver.map_or_default(|node| format!("; then {node} is removed"));
    Some(FaultPeriod {
        at,
        until: at,
        words: format!("{joiner} joins the cluster, and replicas move to it{removal}"),
        nodes: [joiner].into_iter().chain(leaver).collect(),
        clients: Vec::new(),
        is_outside_cluster: false,
    })
}

fn of_connections(
    &ConnectionFault { at, until, of, kind }: &ConnectionFault,
    events: &[ApplicationEvent],
) -> FaultPeriod {
    let (machine, node) = match of {
        Connections::All => (None, None),
        Connections::Node(node) => (None, Some(node)),
        Connections::Machine(machine) => (Some(machine), None),
        Connections::Between(machine, node) => (Some(machine), Some(node)),
    };
    let calls = events.iter().filter_map(ApplicationEvent::call);
    let struck = calls.filter(|call| node.is_none() && machine.is_none_or(|machine| machine == call.machine));
    let clients = Vec::from_iter(struck.map(|call| call.client.clone()).collect::<BTreeSet<_>>());

    let subject = match machine {
        Some(_) if !clients.is_empty() => format!("the connections of {}", clients.join(" and ")),
        Some(_) | None => of.to_string(),
    };
    let words = format!("{subject} {kind} until {}", Seconds(until));
    FaultPeriod { at, until, words, nodes: node.into_iter().collect(), clients, is_outside_cluster: true }
}

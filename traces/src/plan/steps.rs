//! The steps of a plan as a list, which traces and snapshots store, and from which the shrinker removes.
//!
//! A step is one element of a list in a [`Plan`], or one optional setting.

use super::Plan;
use crate::directive::Directive;
use crate::fault::FaultRecord;
use crate::frontend::{ConnectionFault, FrontendInput};
use crate::op::Op;
use crate::operator::OperatorStep;
use crate::shape::Shape;
use crate::workload::{ScanPlan, WorkloadStep};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::ops::Range;

/// One step of a plan. Its JSON is its line in a trace.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct PlanStep(pub(crate) StepLine);

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(untagged)]
pub(crate) enum StepLine {
    Directive(Directive),
    Operator(OperatorStep),
    Workload(WorkloadStep),
}

/// The JSON form of a whole plan. It spells steps as a trace does, so the fields of [`Plan`] can change freely.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct StoredPlan {
    scenario: String,
    shape: Shape,
    ops: Vec<Op>,
    faults: Vec<FaultRecord>,
    directives: Vec<Directive>,
    #[serde(default)]
    operator: Vec<OperatorStep>,
    #[serde(default)]
    workload: Vec<WorkloadStep>,
}

impl PlanStep {
    /// Parses the JSON of a step, or returns `None` if this build knows no such step.
    pub fn from_json(text: &str) -> Option<Self> {
        let line = serde_json::from_str(text)
            .map(StepLine::Workload)
            .or_else(|_| serde_json::from_str(text).map(StepLine::Operator))
            .or_else(|_| serde_json::from_str(text).map(StepLine::Directive));
        line.ok().map(Self)
    }

    /// Returns the time at which the step takes effect in `plan`: 0 for a setting, and `None` for a directive or for a
    /// transaction without its operation.
    pub fn time(&self, plan: &Plan) -> Option<u64> {
        match &self.0 {
            StepLine::Directive(_) => None,
            StepLine::Operator(step) => Some(step.at),
            StepLine::Workload(step) => step.time(plan),
        }
    }
}

impl WorkloadStep {
    /// Returns the step's time in `plan`, or `None` for a transaction whose operation the plan lacks.
    fn time(&self, plan: &Plan) -> Option<u64> {
        match self {
            Self::Finalize { at } | Self::Version3 { at } | Self::Version4 { at } => Some(*at),
            Self::Scan(ScanPlan { at, .. }) => Some(*at),
            Self::FrontendInput(FrontendInput { at, .. }) | Self::ConnectionFault(ConnectionFault { at, .. }) => {
                Some(*at)
            }
            Self::TaskFault(fault) => Some(fault.at),
            Self::Application(event) => Some(event.at()),
            Self::Outage(_) => Some(plan.shape.phases.heal_at),
            Self::Transaction(transaction) => plan.ops.iter().find(|op| op.op == transaction.of).map(|op| op.at),
            Self::SlowReads(_)
            | Self::Gc { .. }
            | Self::Trigger(_)
            | Self::Realistic(_)
            | Self::Layout(_)
            | Self::Experiment(_)
            | Self::Strict(_)
            | Self::ClosingSockets {}
            | Self::SendQueue { .. }
            | Self::Uplink { .. }
            | Self::ChainMembersMin(_)
            | Self::DefaultCounts {}
            | Self::FirstVersion(_)
            | Self::Unindexed { .. }
            | Self::OwnChainMembersMin { .. }
            | Self::ChainClientsMax(_)
            | Self::ValueLimit { .. }
            | Self::Limit { .. }
            | Self::NodeOracles {}
            | Self::DownAfter(_)
            | Self::Frontend(_)
            | Self::DisksHangFrom(_)
            | Self::WrongIds { .. }
            | Self::NewestReads { .. }
            | Self::ValueDamage { .. }
            | Self::ReadErrors { .. } => Some(0),
        }
    }
}

impl fmt::Display for PlanStep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            StepLine::Directive(directive) => write!(f, "{}  {:?}", directive.message, directive.act),
            StepLine::Operator(step) => step.fmt(f),
            StepLine::Workload(step) => step.fmt(f),
        }
    }
}

impl Plan {
    /// Lists the steps: those of the operator, then the other fields in their order, then the directives.
    pub fn steps(&self) -> Vec<PlanStep> {
        let operator = self.operator.iter().cloned().map(StepLine::Operator);
        let workload = self.workload_steps().into_iter().map(StepLine::Workload);
        let directives = self.directives.iter().cloned().map(StepLine::Directive);
        operator.chain(workload).chain(directives).map(PlanStep).collect()
    }

    /// Adds steps. A setting that the plan already has keeps its value.
    pub fn add_steps(&mut self, steps: impl IntoIterator<Item = PlanStep>) {
        for PlanStep(line) in steps {
            match line {
                StepLine::Directive(directive) => self.directives.push(directive),
                StepLine::Operator(step) => self.operator.push(step),
                StepLine::Workload(step) => self.add_workload_step(step),
            }
        }
        self.operator.sort_by_key(|step| step.at);
    }

    /// Removes the steps at these positions of [`Self::steps`].
    pub fn remove_steps(&mut self, positions: Range<usize>) {
        let mut steps = self.steps();
        steps.drain(positions);

        let (ops, faults) = (std::mem::take(&mut self.ops), std::mem::take(&mut self.faults));
        *self = Self { ops, faults, ..Self::new(self.scenario.clone(), self.shape.clone()) };
        self.add_steps(steps);
    }

    fn workload_steps(&self) -> Vec<WorkloadStep> {
        use WorkloadStep as W;

        // Without `..`, a new field does not compile until it has a step.
        let Self {
            scenario: _,
            shape: _,
            ops: _,
            faults: _,
            directives: _,
            operator: _,
            scans,
            transactions,
            triggers,
            outages,
            first_version,
            unindexed_until,
            version4_at,
            realistic,
            layout,
            experiment,
            has_closing_sockets,
            send_queue_bytes,
            uplink_bandwidth,
            slow_reads,
            read_errors_per_million,
            value_damage_per_million,
            disks_hang_from,
            gc_delay,
            down_after,
            chain_members_min,
            own_chain_minimums,
            has_default_counts,
            chain_clients_max,
            limits,
            wrong_ids_every,
            newest_reads_every,
            strict,
            frontend,
            has_node_oracles,
            value_limits,
            connection_faults,
            task_faults,
            frontend_inputs,
            application,
        } = self;

        let mut steps = Vec::new();
        steps.extend(scans.iter().cloned().map(W::Scan));
        steps.extend(transactions.iter().cloned().map(W::Transaction));
        steps.extend(triggers.iter().cloned().map(W::Trigger));
        steps.extend(outages.iter().copied().map(W::Outage));
        steps.extend(first_version.map(W::FirstVersion));
        steps.extend(unindexed_until.map(|until| W::Unindexed { until }));
        steps.extend(version4_at.map(|at| W::Version4 { at }));
        steps.extend(realistic.map(W::Realistic));
        steps.extend(layout.clone().map(W::Layout));
        steps.extend(experiment.clone().map(W::Experiment));
        steps.extend(has_closing_sockets.then_some(W::ClosingSockets {}));
        steps.extend(send_queue_bytes.map(|bytes| W::SendQueue { bytes }));
        steps.extend(uplink_bandwidth.map(|bytes| W::Uplink { bytes }));
        steps.extend(slow_reads.map(W::SlowReads));
        steps.extend(read_errors_per_million.map(|per_million| W::ReadErrors { per_million }));
        steps.extend(value_damage_per_million.map(|per_million| W::ValueDamage { per_million }));
        steps.extend(disks_hang_from.map(W::DisksHangFrom));
        steps.extend(gc_delay.map(|delay| W::Gc { delay }));
        steps.extend(down_after.map(W::DownAfter));
        steps.extend(chain_members_min.map(W::ChainMembersMin));
        steps.extend(own_chain_minimums.iter().copied().map(|(n, members)| W::OwnChainMembersMin { n, members }));
        steps.extend(has_default_counts.then_some(W::DefaultCounts {}));
        steps.extend(chain_clients_max.map(W::ChainClientsMax));
        steps.extend(limits.iter().cloned().map(|(name, value)| W::Limit { name, value }));
        steps.extend(wrong_ids_every.map(|every| W::WrongIds { every }));
        steps.extend(newest_reads_every.map(|every| W::NewestReads { every }));
        steps.extend(strict.iter().cloned().map(W::Strict));
        steps.extend(frontend.clone().map(W::Frontend));
        steps.extend(has_node_oracles.then_some(W::NodeOracles {}));
        steps.extend(value_limits.iter().copied().map(|(n, bytes)| W::ValueLimit { n, bytes }));
        steps.extend(connection_faults.iter().copied().map(W::ConnectionFault));
        steps.extend(task_faults.iter().cloned().map(W::TaskFault));
        steps.extend(frontend_inputs.iter().cloned().map(W::FrontendInput));
        steps.extend(application.iter().cloned().map(W::Application));
        steps
    }

    fn add_workload_step(&mut self, step: WorkloadStep) {
        use WorkloadStep as W;

        match step {
            W::Scan(value) => self.scans.push(value),
            W::Transaction(value) => self.transactions.push(value),
            W::Trigger(value) => self.triggers.push(value),
            W::Outage(value) => self.outages.push(value),
            // Every run has these versions from its start.
            W::Finalize { .. } | W::Version3 { .. } => {}
            W::FirstVersion(value) => _ = self.first_version.get_or_insert(value),
            W::Unindexed { until } => _ = self.unindexed_until.get_or_insert(until),
            W::Version4 { at } => _ = self.version4_at.get_or_insert(at),
            W::Realistic(value) => _ = self.realistic.get_or_insert(value),
            W::Layout(value) => _ = self.layout.get_or_insert(value),
            W::Experiment(value) => _ = self.experiment.get_or_insert(value),
            W::ClosingSockets {} => self.has_closing_sockets = true,
            W::SendQueue { bytes } => _ = self.send_queue_bytes.get_or_insert(bytes),
            W::Uplink { bytes } => _ = self.uplink_bandwidth.get_or_insert(bytes),
            W::SlowReads(value) => _ = self.slow_reads.get_or_insert(value),
            W::ReadErrors { per_million } => _ = self.read_errors_per_million.get_or_insert(per_million),
            W::ValueDamage { per_million } => _ = self.value_damage_per_million.get_or_insert(per_million),
            W::DisksHangFrom(value) => _ = self.disks_hang_from.get_or_insert(value),
            W::Gc { delay } => _ = self.gc_delay.get_or_insert(delay),
            W::DownAfter(value) => _ = self.down_after.get_or_insert(value),
            W::ChainMembersMin(value) => _ = self.chain_members_min.get_or_insert(value),
            W::OwnChainMembersMin { n, members } => self.own_chain_minimums.push((n, members)),
            W::DefaultCounts {} => self.has_default_counts = true,
            W::ChainClientsMax(value) => _ = self.chain_clients_max.get_or_insert(value),
            W::Limit { name, value } => self.limits.push((name, value)),
            W::WrongIds { every } => _ = self.wrong_ids_every.get_or_insert(every),
            W::NewestReads { every } => _ = self.newest_reads_every.get_or_insert(every),
            W::Strict(value) => self.strict.push(value),
            W::Frontend(value) => _ = self.frontend.get_or_insert(value),
            W::NodeOracles {} => self.has_node_oracles = true,
            W::ValueLimit { n, bytes } => self.value_limits.push((n, bytes)),
            W::ConnectionFault(value) => self.connection_faults.push(value),
            W::TaskFault(value) => self.task_faults.push(value),
            W::FrontendInput(value) => self.frontend_inputs.push(value),
            W::Application(value) => self.application.push(value),
        }
    }
}

impl From<Plan> for StoredPlan {
    fn from(plan: Plan) -> Self {
        let workload = plan.workload_steps();
        let Plan { scenario, shape, ops, faults, directives, operator, .. } = plan;
        Self { scenario, shape, ops, faults, directives, operator, workload }
    }
}

impl From<StoredPlan> for Plan {
    fn from(stored: StoredPlan) -> Self {
        let StoredPlan { scenario, shape, ops, faults, directives, operator, workload } = stored;
        let mut plan = Self { ops, faults, directives, operator, ..Self::new(scenario, shape) };
        plan.add_steps(workload.into_iter().map(|step| PlanStep(StepLine::Workload(step))));
        plan
    }
}

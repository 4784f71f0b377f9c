//! The encoding of operator and workload steps as directives. No other module knows it.
//!
//! [`Plan`] and [`crate::Op`] are released types and cannot gain fields. A step is therefore stored in
//! [`Plan::directives`] as a directive for a message from node 0, which no run sends, with the step's JSON as the
//! message kind. In a trace file it has a line of its own. The simulator decodes a plan once, into [`PlanSteps`].

use crate::application::{ApplicationEvent, TaskFault};
use crate::directive::{Act, Directive, MessageName};
use crate::environment::{ExperimentPlan, LayoutPlan};
use crate::frontend::{ConnectionFault, FrontendInput, FrontendPlan};
use crate::operator::OperatorStep;
use crate::plan::{Latency, Plan};
use crate::trigger::TriggerPlan;
use crate::workload::{OutagePlan, RealisticPlan, ScanPlan, TransactionPlan, WorkloadStep};
use quorate_core::types::id::NodeId;
use quorate_core::types::limits::{Limit, Limits};
use quorate_core::types::scaling::FixedLimit;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// The sender and receiver of an encoded step. Real nodes are numbered from 1.
const STEP_NODE: NodeId = NodeId(0);

/// The directives of a plan, decoded and grouped by type.
///
/// Lists keep the plan's order unless stated otherwise. If a plan repeats a setting, the first one applies.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PlanSteps {
    /// The directives that hold no step.
    pub message_directives: Vec<Directive>,
    /// The operator's steps, sorted by time.
    pub operator: Vec<OperatorStep>,
    /// See [`WorkloadStep::Scan`].
    pub scans: Vec<ScanPlan>,
    /// See [`WorkloadStep::Transaction`].
    pub transactions: Vec<TransactionPlan>,
    /// See [`WorkloadStep::Trigger`].
    pub triggers: Vec<TriggerPlan>,
    /// See [`WorkloadStep::Finalize`].
    pub finalize_at: Option<u64>,
    /// See [`WorkloadStep::Version3`].
    pub version3_at: Option<u64>,
    /// See [`WorkloadStep::Version4`].
    pub version4_at: Option<u64>,
    /// See [`WorkloadStep::SlowReads`].
    pub slow_reads: Option<Latency>,
    /// See [`WorkloadStep::Gc`].
    pub gc_delay: Option<u64>,
    /// See [`WorkloadStep::WrongIds`].
    pub wrong_ids_every: Option<u32>,
    /// See [`WorkloadStep::NewestReads`].
    pub newest_reads_every: Option<u32>,
    /// See [`WorkloadStep::ReadErrors`].
    pub read_errors_per_million: Option<u32>,
    /// See [`WorkloadStep::ValueDamage`].
    pub value_damage_per_million: Option<u32>,
    /// See [`WorkloadStep::Realistic`].
    pub realistic: Option<RealisticPlan>,
    /// See [`WorkloadStep::Layout`].
    pub layout: Option<LayoutPlan>,
    /// See [`WorkloadStep::Experiment`].
    pub experiment: Option<ExperimentPlan>,
    /// See [`WorkloadStep::Strict`].
    pub strict: Vec<String>,
    /// See [`WorkloadStep::ClosingSockets`].
    pub has_closing_sockets: bool,
    /// See [`WorkloadStep::SendQueue`].
    pub send_queue_bytes: Option<u64>,
    /// See [`WorkloadStep::ChainMembersMin`].
    pub chain_members_min: Option<u8>,
    /// See [`WorkloadStep::OwnChainMembersMin`].
    pub own_chain_minimums: Vec<(NodeId, u8)>,
    /// See [`WorkloadStep::DefaultCounts`].
    pub has_default_counts: bool,
    /// See [`WorkloadStep::ChainClientsMax`].
    pub chain_clients_max: Option<u16>,
    /// See [`WorkloadStep::ValueLimit`].
    pub value_limits: Vec<(NodeId, u32)>,
    /// See [`WorkloadStep::Limit`].
    pub limits: Vec<(String, u32)>,
    /// See [`WorkloadStep::Outage`].
    pub outages: Vec<OutagePlan>,
    /// See [`WorkloadStep::DisksHangFrom`].
    pub disks_hang_from: Option<u64>,
    /// See [`WorkloadStep::DownAfter`].
    pub down_after: Option<u64>,
    /// See [`WorkloadStep::Frontend`].
    pub frontend: Option<FrontendPlan>,
    /// See [`WorkloadStep::NodeOracles`].
    pub has_node_oracles: bool,
    /// See [`WorkloadStep::FrontendInput`].
    pub frontend_inputs: Vec<FrontendInput>,
    /// See [`WorkloadStep::ConnectionFault`].
    pub connection_faults: Vec<ConnectionFault>,
    /// See [`WorkloadStep::TaskFault`].
    pub task_faults: Vec<TaskFault>,
    /// See [`WorkloadStep::Application`].
    pub application: Vec<ApplicationEvent>,
}

impl PlanSteps {
    /// Decodes a plan's directives.
    pub fn decode(directives: &[Directive]) -> Self {
        let mut steps = Self::default();
        for directive in directives {
            if let Some(step) = directive.workload_step() {
                steps.add_workload_step(step);
            } else if let Some(step) = directive.operator_step() {
                steps.operator.push(step);
            } else {
                steps.message_directives.push(directive.clone());
            }
        }
        steps.operator.sort_by_key(|step| step.at);
        steps
    }

    /// Returns the nodes' `cluster.down_after` in microseconds, or 0 if it is off.
    pub fn down_after(&self) -> u64 {
        self.down_after.or(self.realistic.map(|settings| settings.down_after)).unwrap_or(0)
    }

    /// Returns the nodes' fixed limits.
    ///
    /// # Errors
    /// Describes a limit that does not exist, or whose value is out of range.
    pub fn fixed_limits(&self) -> Result<Limits, String> {
        let clients = self.chain_clients_max.map(|clients| (Limit::ChainClients.name(), clients.into()));
        Limits::parse(self.limits.iter().map(|(name, value)| (name.as_str(), *value as usize)).chain(clients))
    }

    /// Returns a node's `cluster.chain_members_min`.
    pub fn chain_minimum(&self, node: NodeId) -> u8 {
        let own = self.own_chain_minimums.iter().find(|(n, _)| *n == node).map(|(_, members)| *members);
        own.or(self.chain_members_min).unwrap_or(1)
    }

    /// Returns a node's own `storage.max_value`, if it has one.
    pub fn value_limit(&self, node: NodeId) -> Option<usize> {
        self.value_limits.iter().find(|(n, _)| *n == node).map(|(_, bytes)| *bytes as usize)
    }

    /// Returns whether there are neither operator steps nor directives for messages.
    pub fn is_workload_only(&self) -> bool {
        self.operator.is_empty() && self.message_directives.is_empty()
    }

    fn add_workload_step(&mut self, step: WorkloadStep) {
        match step {
            WorkloadStep::ChainMembersMin(members) => self.chain_members_min = self.chain_members_min.or(Some(members)),
            WorkloadStep::OwnChainMembersMin { n, members } => self.own_chain_minimums.push((n, members)),
            WorkloadStep::DefaultCounts {} => self.has_default_counts = true,
            WorkloadStep::ChainClientsMax(clients) => self.chain_clients_max = self.chain_clients_max.or(Some(clients)),
            WorkloadStep::ValueLimit { n, bytes } => self.value_limits.push((n, bytes)),
            WorkloadStep::Limit { name, value } => self.limits.push((name, value)),
            WorkloadStep::NodeOracles {} => self.has_node_oracles = true,
            WorkloadStep::DownAfter(micros) => self.down_after = self.down_after.or(Some(micros)),
            WorkloadStep::DisksHangFrom(micros) => self.disks_hang_from = self.disks_hang_from.or(Some(micros)),
            WorkloadStep::Frontend(plan) => drop(self.frontend.get_or_insert(plan)),
            WorkloadStep::FrontendInput(input) => self.frontend_inputs.push(input),
            WorkloadStep::ConnectionFault(fault) => self.connection_faults.push(fault),
            WorkloadStep::TaskFault(fault) => self.task_faults.push(fault),
            WorkloadStep::Application(event) => self.application.push(event),
            WorkloadStep::Outage(outage) => self.outages.push(outage),
            WorkloadStep::Strict(name) => self.strict.push(name),
            WorkloadStep::Scan(scan) => self.scans.push(scan),
            WorkloadStep::Transaction(transaction) => self.transactions.push(transaction),
            WorkloadStep::Trigger(trigger) => self.triggers.push(trigger),
            WorkloadStep::Finalize { at } => self.finalize_at = self.finalize_at.or(Some(at)),
            WorkloadStep::Version3 { at } => self.version3_at = self.version3_at.or(Some(at)),
            WorkloadStep::Version4 { at } => self.version4_at = self.version4_at.or(Some(at)),
            WorkloadStep::SlowReads(latency) => self.slow_reads = self.slow_reads.or(Some(latency)),
            WorkloadStep::Realistic(plan) => self.realistic = self.realistic.or(Some(plan)),
            WorkloadStep::Layout(plan) => drop(self.layout.get_or_insert(plan)),
            WorkloadStep::Experiment(plan) => drop(self.experiment.get_or_insert(plan)),
            WorkloadStep::ClosingSockets {} => self.has_closing_sockets = true,
            WorkloadStep::SendQueue { bytes } => self.send_queue_bytes = self.send_queue_bytes.or(Some(bytes)),
            WorkloadStep::Gc { delay } => self.gc_delay = self.gc_delay.or(Some(delay)),
            WorkloadStep::WrongIds { every } => self.wrong_ids_every = self.wrong_ids_every.or(Some(every)),
            WorkloadStep::NewestReads { every } => self.newest_reads_every = self.newest_reads_every.or(Some(every)),
            WorkloadStep::ValueDamage { per_million } => {
                self.value_damage_per_million = self.value_damage_per_million.or(Some(per_million));
            }
            WorkloadStep::ReadErrors { per_million } => {
                self.read_errors_per_million = self.read_errors_per_million.or(Some(per_million));
            }
        }
    }
}

impl From<OperatorStep> for Directive {
    fn from(step: OperatorStep) -> Self {
        encode_step(&step)
    }
}

impl From<WorkloadStep> for Directive {
    fn from(step: WorkloadStep) -> Self {
        encode_step(&step)
    }
}

impl Directive {
    /// Returns the operator step that this directive holds, if it holds one.
    pub fn operator_step(&self) -> Option<OperatorStep> {
        decode_step(self)
    }

    /// Returns the workload step that this directive holds, if it holds one.
    pub fn workload_step(&self) -> Option<WorkloadStep> {
        decode_step(self)
    }
}

impl Plan {
    /// Returns the operator's steps, sorted by time. They need a service with `proposes`.
    pub fn operator_steps(&self) -> Vec<OperatorStep> {
        let mut steps: Vec<OperatorStep> = self.directives.iter().filter_map(Directive::operator_step).collect();
        steps.sort_by_key(|step| step.at);
        steps
    }

    /// Returns the workload steps, in the plan's order.
    pub fn workload_steps(&self) -> impl Iterator<Item = WorkloadStep> + '_ {
        self.directives.iter().filter_map(Directive::workload_step)
    }

    /// Returns the directives that are about messages.
    pub fn message_directives(&self) -> impl Iterator<Item = &Directive> {
        self.directives.iter().filter(|directive| directive.message.from != STEP_NODE)
    }
}

fn encode_step(step: &impl Serialize) -> Directive {
    // In the text form of a message's name, `#` ends the kind.
    let kind = serde_json::to_string(step).expect("a step always serializes").replace('#', "\\u0023");
    Directive { message: MessageName { from: STEP_NODE, to: STEP_NODE, kind, count: 0 }, act: Act::Deliver, by: None }
}

fn decode_step<T: DeserializeOwned>(directive: &Directive) -> Option<T> {
    // JSON that does not parse is a step of another type.
    (directive.message.from == STEP_NODE).then(|| serde_json::from_str(&directive.message.kind).ok()).flatten()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::operator::OperatorAction;

    #[test]
    fn steps_are_grouped_by_type_and_first_setting_applies() {
        let message = Directive { message: "n1>n2/Query#3".parse().unwrap(), act: Act::Drop, by: None };
        let [late, early] = [9, 2].map(|at| OperatorStep::new(at, OperatorAction::CancelKeyspace("a#b".to_owned())));
        let scan = ScanPlan::new(5, vec![NodeId(1)], 10);
        let steps = PlanSteps::decode(&[
            late.clone().into(),
            WorkloadStep::Gc { delay: 7 }.into(),
            message.clone(),
            WorkloadStep::Scan(scan.clone()).into(),
            WorkloadStep::Gc { delay: 8 }.into(),
            early.clone().into(),
        ]);
        let expected = PlanSteps {
            message_directives: vec![message],
            operator: vec![early, late],
            scans: vec![scan],
            gc_delay: Some(7),
            ..PlanSteps::default()
        };
        assert_eq!(steps, expected);
    }

    #[test]
    fn encoded_step_keeps_its_released_form() {
        let directive = Directive::from(WorkloadStep::Gc { delay: 7 });
        assert_eq!(directive.message.to_string(), r#"n0>n0/{"gc":{"delay":7}}#0"#);
    }
}

//! What the workloads of one seed share: the time, random choices and the findings.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use quorate_server::config::Sections;
use quorate_sim::Property;
use quorate_sim::internal::{CLIENTS_START, Exemption, Findings};
use quorate_traces::Plan;
use tokio::time::sleep;

use crate::sim::Sim;

/// The time for which the clients work, in microseconds.
pub(super) const SPAN: u64 = 8 * ROUND;
const ROUND: u64 = 600_000;

pub(super) type Violation = (Property, String);
pub(super) type CheckResult<T = ()> = Result<T, Violation>;

pub(super) struct Context {
    pub(super) sim: Sim,
    pub(super) plan: Plan,
    pub(super) findings: RefCell<Findings>,
    /// The settings of each node's front end, from n1 on.
    sections: Vec<Sections>,
    last_number: Cell<u64>,
}

impl Context {
    pub(super) fn new(sim: Sim, plan: Plan, sections: Vec<Sections>) -> Self {
        Self { sim, plan, findings: RefCell::default(), sections, last_number: Cell::new(0) }
    }

    pub(super) fn settings_of(&self, node: u32) -> &Sections {
        &self.sections[node as usize - 1]
    }

    pub(super) fn now(&self) -> u64 {
        self.sim.shared.network.now()
    }

    /// Waits for the next round, or returns false if there is none. All clients act at about the same time, so that few
    /// commands are enough for many races.
    pub(super) async fn next_round(&self) -> bool {
        let worked = self.now() - CLIENTS_START;
        if worked < SPAN {
            sleep(Duration::from_micros(ROUND - worked % ROUND) + Duration::from_millis(self.pick(&[0, 0, 1, 2, 5])))
                .await;
        }
        worked < SPAN
    }

    /// Returns the first members, except one that is removed.
    pub(super) fn lasting_nodes(&self) -> Vec<u32> {
        let removed = self.plan.shape.service.as_ref().map(|service| service.leaves);
        (1..=self.plan.shape.cluster.nodes).filter(|node| Some(*node) != removed).collect()
    }

    /// Returns a number above all earlier ones.
    pub(super) fn next_number(&self) -> u64 {
        self.last_number.update(|number| number + 1);
        self.last_number.get()
    }

    pub(super) fn below(&self, end: usize) -> usize {
        (self.sim.random() % end as u64) as usize
    }

    pub(super) fn one_in(&self, count: usize) -> bool {
        self.below(count) == 0
    }

    pub(super) fn pick<T: Copy>(&self, choices: &[T]) -> T {
        choices[self.below(choices.len())]
    }

    /// Records that a property has been tested, and fails unless it `holds`.
    pub(super) fn require(&self, property: Property, holds: bool, describe: impl FnOnce() -> String) -> CheckResult {
        let checked = &mut self.findings.borrow_mut().checked;
        if !checked.contains(&property) {
            checked.push(property);
        }
        holds.ok_or_else(|| (property, describe()))
    }

    /// Counts a use of an exemption. Returns false if the plan has turned it off.
    pub(super) fn is_exempt(&self, exemption: Exemption) -> bool {
        self.findings.borrow_mut().exemptions.push(exemption);
        self.plan.strict.iter().all(|name| name != exemption.name())
    }
}

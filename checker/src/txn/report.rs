//! Options and results of the transaction checker.

use crate::Value;
use crate::options::{Budget, Stop};
use crate::report::Verdict;

use super::finding::Finding;
use super::level::{Level, Order};
use super::transactions::RegisterOrder;

/// Options for checking transactions.
#[derive(Clone, Debug)]
pub struct TxnOptions {
    /// The strongest order that will be queried. Edges of stronger orders are not added.
    pub order: Order,
    /// The initial value of registers. Lists start empty.
    pub init: Value,
    /// The assumed version order of each register.
    pub registers: RegisterOrder,
    /// The time and memory limits.
    pub budget: Budget,
    /// A signal that cancels the check.
    pub stop: Stop,
}

impl Default for TxnOptions {
    fn default() -> Self {
        TxnOptions {
            order: Order::Realtime,
            init: Value::Absent,
            registers: RegisterOrder::Free,
            budget: Budget::default(),
            stop: Stop::default(),
        }
    }
}

/// The result of checking the dependency graph of a transactional history. For registers, a verdict of `Ok` means only
/// that this graph shows no anomaly; [`run`](crate::run()) checks them further.
#[derive(Clone, Debug)]
pub struct TxnReport {
    /// One finding per anomaly, starting with those that violate the weakest levels.
    pub findings: Vec<Finding>,
    /// The name of the limit that was exhausted, if the check did not finish.
    pub ended: Option<&'static str>,
    /// The strongest order for which levels were checked.
    pub order: Order,
    /// Transaction counts by outcome: ok, failed, unknown.
    pub outcomes: [usize; 3],
    /// The number of list keys.
    pub lists: usize,
    /// The number of register keys.
    pub registers: usize,
    /// The number of reads in committed transactions.
    pub answers: usize,
    /// The number of strongly connected components with a cycle, and the total number of transactions in them.
    pub circles: (usize, usize),
}

impl TxnReport {
    /// Returns the verdict at a level. Without a violation, it is unknown if the budget ran out, the level's order was
    /// not checked, or no transaction committed.
    pub fn verdict(&self, level: Level) -> Verdict {
        if self.findings.iter().any(|finding| level.forbids(finding.anomaly)) {
            Verdict::Violation
        } else if self.ended.is_some() || level.order > self.order || self.outcomes[0] == 0 {
            Verdict::Unknown
        } else {
            Verdict::Ok
        }
    }

    /// Returns the strongest levels that hold. There is more than one if they are incomparable.
    pub fn strongest(&self) -> Vec<Level> {
        strongest_of(|level| self.verdict(level))
    }

    /// Returns the findings that violate a level, most severe first.
    pub fn against(&self, level: Level) -> impl Iterator<Item = &Finding> {
        self.findings.iter().filter(move |finding| level.forbids(finding.anomaly))
    }
}

/// Returns the levels that hold and are implied by no other that does.
pub(super) fn strongest_of(verdict: impl Fn(Level) -> Verdict) -> Vec<Level> {
    let holding: Vec<Level> = Level::all().filter(|level| verdict(*level) == Verdict::Ok).collect();
    let is_implied = |level: &Level| holding.iter().any(|other| other != level && other.implies(*level));
    holding.iter().copied().filter(|level| !is_implied(level)).collect()
}

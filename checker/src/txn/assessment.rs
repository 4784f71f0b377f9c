//! The verdict on each level, from all checks of a transactional history.
//!
//! Reads of registers reveal only a part of their version order, so the dependency graph misses anomalies. Two further
//! kinds of check narrow the gap:
//! - A level that forbids G-single and adds real time or client order makes each register linearizable or sequentially
//!   consistent. For these levels the graph is built again, with the version order that follows from that.
//! - Strict serializability is decided by a search for a serial order.
//!
//! A level holds only if every check that applies to it ran to the end.

use super::finding::Finding;
use super::level::{Anomaly, Level, Order, Shape};
use super::report::TxnReport;
use crate::report::{Verdict, Violation};

/// The results of all checks.
#[derive(Debug)]
pub(crate) struct Assessment {
    /// The check of the dependency graph, which applies to every level.
    pub(crate) report: TxnReport,
    pub(crate) per_register: Vec<RegisterCheck>,
    pub(crate) search: SerialSearch,
}

/// A check that takes each register to respect an order.
#[derive(Debug)]
pub(crate) struct RegisterCheck {
    pub(crate) order: Order,
    /// `None` if the check did not run.
    pub(crate) report: Option<TxnReport>,
}

/// The outcome of the search for a serial order that respects real time.
#[derive(Debug)]
pub(crate) enum SerialSearch {
    /// There is such an order, or the history has no registers and the graph decides.
    Passed,
    Refuted(Violation),
    /// The search did not run to the end, for this reason.
    Unfinished(&'static str),
}

impl RegisterCheck {
    pub(crate) fn applies_to(&self, level: Level) -> bool {
        level.order >= self.order && level.forbids(Anomaly::data(Shape::GSingle))
    }
}

impl Assessment {
    pub(crate) fn verdict(&self, level: Level) -> Verdict {
        let checks = self.per_register.iter().filter(|check| check.applies_to(level));
        let verdicts = checks.map(|check| check.report.as_ref().map_or(Verdict::Unknown, |it| it.verdict(level)));
        let searched = match self.search {
            _ if level != Level::STRICT_SERIALIZABLE => Verdict::Ok,
            SerialSearch::Passed => Verdict::Ok,
            SerialSearch::Refuted(_) => Verdict::Violation,
            SerialSearch::Unfinished(_) => Verdict::Unknown,
        };
        verdicts.fold(self.report.verdict(level).max(searched), Verdict::max)
    }

    /// Returns the findings against a level, from the first check that has any.
    pub(crate) fn against(&self, level: Level) -> Vec<&Finding> {
        self.refuting_check(level).map_or(&self.report, |(_, report)| report).against(level).collect()
    }

    /// Returns the order and the report of the check that refutes a level, if the plain graph does not.
    pub(crate) fn refuting_check(&self, level: Level) -> Option<(Order, &TxnReport)> {
        let refutes = |report: &TxnReport| report.verdict(level) == Verdict::Violation;
        let checks = self.per_register.iter().filter(|check| check.applies_to(level) && !refutes(&self.report));
        checks.filter_map(|check| Some((check.order, check.report.as_ref()?))).find(|(_, report)| refutes(report))
    }

    /// Returns the search's counterexample, if it violates the level.
    pub(crate) fn no_order(&self, level: Level) -> Option<&Violation> {
        match &self.search {
            SerialSearch::Refuted(violation) => (level == Level::STRICT_SERIALIZABLE).then_some(violation),
            SerialSearch::Passed | SerialSearch::Unfinished(_) => None,
        }
    }

    /// Returns the names of the anomalies that violate a level.
    pub(crate) fn anomaly_names(&self, level: Level) -> Vec<String> {
        let names = self.against(level).into_iter().map(|finding| finding.anomaly.name());
        names.chain(self.no_order(level).map(|violation| violation.anomaly.name().to_string())).collect()
    }

    /// Returns the limit that ended the check of a graph, if any did.
    pub(crate) fn ended(&self) -> Option<&'static str> {
        self.report.ended.or_else(|| self.per_register.iter().find_map(|check| check.report.as_ref()?.ended))
    }
}

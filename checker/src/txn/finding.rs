//! Transactional anomalies, with the evidence needed to verify them independently.

use crate::Value;
use crate::history::OperationId;
use crate::history::value::FastSet;

use super::level::Anomaly;

/// The evidence that one transaction (`from`) precedes another (`to`). It can be verified from the operations it names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Evidence {
    /// Lists: transaction `read` observed `first`, which `from` appended. In that read `then`, which `to` appended, is
    /// later or still absent.
    Appended {
        /// The key.
        key: Value,
        /// The element that `from` appended.
        first: Value,
        /// The element that `to` appended.
        then: Value,
        /// A committed transaction that read the key.
        read: OperationId,
    },
    /// `to` read a value that `from` wrote or appended.
    Saw {
        /// The key.
        key: Value,
        /// The value read.
        value: Value,
    },
    /// Lists: `from` read the key without an element that `to` appended.
    Missed {
        /// The key.
        key: Value,
        /// The missing element.
        value: Value,
    },
    /// Registers: `from` read the key's initial value, and `to` wrote the key.
    SawInitial {
        /// The key.
        key: Value,
        /// The value that `to` wrote.
        written: Value,
    },
    /// Registers: `from` read a value, and `to` read the same value and then wrote the key.
    SawReplaced {
        /// The key.
        key: Value,
        /// The value that both read.
        value: Value,
        /// The value that `to` wrote.
        written: Value,
    },
    /// Registers whose keys are assumed to be linearizable or sequential: version `before` was observed before version
    /// `after`. `from` wrote or read `before`, and `to` wrote `after`.
    Assumed {
        /// The key.
        key: Value,
        /// The earlier version.
        before: Value,
        /// The later version.
        after: Value,
        /// The transaction that observed the earlier version.
        earlier: OperationId,
        /// The transaction that observed the later version afterwards.
        later: OperationId,
    },
    /// The same client ran `from` before `to`.
    SameClient,
    /// `from` completed before `to` began.
    RealTime,
}

/// The kind of a dependency edge.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Dependency {
    /// Write-write: `to` overwrote a write of `from`.
    Ww,
    /// Write-read: `to` read a write of `from`.
    Wr,
    /// Read-write (anti-dependency): `to` overwrote a version that `from` read.
    Rw,
    /// Process order: the same client ran `from` before `to`.
    Process,
    /// Real-time order: `from` completed before `to` began.
    Realtime,
}

impl Dependency {
    /// Returns the standard name of the dependency.
    pub fn name(self) -> &'static str {
        match self {
            Dependency::Ww => "ww",
            Dependency::Wr => "wr",
            Dependency::Rw => "rw",
            Dependency::Process => "process",
            Dependency::Realtime => "realtime",
        }
    }
}

/// One edge of a cycle.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Edge {
    /// The earlier transaction.
    pub from: OperationId,
    /// The later transaction.
    pub to: OperationId,
    /// The kind of dependency.
    pub dependency: Dependency,
    /// The evidence for the dependency.
    pub why: Evidence,
    /// A one-sentence description, with line numbers.
    pub words: String,
}

/// An anomaly, with one example.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// The kind of anomaly.
    pub anomaly: Anomaly,
    /// The operations that demonstrate it: the reader and then the writers, or the transactions of a cycle in order.
    pub operations: Vec<OperationId>,
    /// The key, if the anomaly concerns a single key.
    pub key: Option<Value>,
    /// The values involved.
    pub values: Vec<Value>,
    /// The edges of the cycle. Empty for a non-cyclic anomaly.
    pub edges: Vec<Edge>,
    /// Whether this is known to be a shortest cycle of its kind, counting edges between adjacent versions.
    pub is_shortest: bool,
    /// The number of occurrences. Always 1 for a cycle, because only one is kept.
    pub times: usize,
    /// A one-sentence description.
    pub words: String,
}

impl Finding {
    /// Returns each of the operations once. A cycle of versions lists two for each of its steps.
    pub(crate) fn distinct_operations(&self) -> Vec<OperationId> {
        let mut listed = FastSet::default();
        self.operations.iter().copied().filter(|id| listed.insert(*id)).collect()
    }
}

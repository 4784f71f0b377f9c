//! Workload checkers modeled on Jepsen's. Each tests one property of a whole history, without searching for an order of
//! the operations.
//!
//! | name | holds if |
//! |---|---|
//! | `set-full`, `broadcast` | no element known to be present is missing from the final reads, and no read has an element twice |
//! | `unique-ids` | no id was generated twice |
//! | `kafka` | no offset has two messages, no message has two offsets, and every acknowledged one is polled, in order |
//!
//! Every checker also rejects values that no operation could have produced, and reports what it does not check.
//!
//! The properties follow Jepsen's checkers of the same names (set-full, unique-ids, tests.kafka).

mod log;
mod set_full;
pub(crate) mod total_queue;
mod unique_ids;
pub(crate) mod versions;

use crate::history::{History, OperationId};
use crate::linearizable::direct::Counterexample;
use crate::model::ModelKind;
use crate::model::rules::{Rules, interval};

/// The result of a workload checker.
#[derive(Debug, Default)]
pub(crate) struct WorkloadResult {
    /// The violation, if one was found.
    pub(crate) violation: Option<Counterexample>,
    /// The reason the result is unknown, if it is.
    pub(crate) unknown: Option<&'static str>,
    /// Notes shown with the verdict: counts, and what was not checked.
    pub(crate) notes: Vec<String>,
}

/// Checks one key, or returns `None` if `model` has no workload checker. `strict` means that linearizability was
/// explicitly requested.
pub(crate) fn check_workload(
    history: &History,
    ids: &[OperationId],
    rules: &Rules,
    model: ModelKind,
    strict: bool,
) -> Option<WorkloadResult> {
    let key = Key { history, ids, rules };
    Some(match model {
        ModelKind::SetFull | ModelKind::Broadcast => set_full::check_set_full(&key, strict),
        ModelKind::UniqueIds => unique_ids::check_unique_ids(&key),
        ModelKind::Kafka => log::check_log(&key),
        ModelKind::Auto
        | ModelKind::Register
        | ModelKind::Kv
        | ModelKind::MultiRegister
        | ModelKind::Set
        | ModelKind::Counter
        | ModelKind::Queue
        | ModelKind::UnorderedQueue
        | ModelKind::TotalQueue
        | ModelKind::Mutex
        | ModelKind::FencedLock => return None,
    })
}

/// The operations of one key, with their history and rules.
struct Key<'a> {
    history: &'a History,
    ids: &'a [OperationId],
    rules: &'a Rules,
}

impl Key<'_> {
    fn start(&self, id: OperationId) -> i64 {
        interval(self.history, id).0
    }

    fn end(&self, id: OperationId) -> i64 {
        interval(self.history, id).1
    }
}

//! Verdicts that people know by name: each asks one question of a whole history, and an order of the calls is not part of
//! it.
//!
//! | name | holds if |
//! |---|---|
//! | `set-full`, `broadcast` | no element that was surely there is missing from the last reads, none is twice in one read |
//! | `unique-ids` | no id was given out twice |
//! | `kafka` | no offset holds two messages, no message two offsets, none is passed over or lost |
//!
//! What no call can have produced is wrong under each of them. What a verdict does not judge it says.
//!
//! Source: Jepsen's checkers of the same names (set-full, unique-ids, tests.kafka), read for what they promise.

mod log;
mod set_full;
pub(crate) mod total_queue;
mod unique_ids;
pub(crate) mod versions;

use crate::history::{History, OperationId};
use crate::linearizable::direct::Broken;
use crate::model::ModelKind;
use crate::model::rules::{Rules, interval};

/// What a named verdict found out.
#[derive(Debug, Default)]
pub(crate) struct Named {
    /// What is wrong.
    pub(crate) broken: Option<Broken>,
    /// Why nobody knows.
    pub(crate) unknown: Option<&'static str>,
    /// What a reader should know beside the verdict: counts, and what was not judged.
    pub(crate) told: Vec<String>,
}

/// Judges one key, if the model is a named verdict. `strict`: linearizability was asked for by name.
pub(crate) fn judge(
    history: &History,
    ids: &[OperationId],
    rules: &Rules,
    model: ModelKind,
    strict: bool,
) -> Option<Named> {
    let key = Key { history, ids, rules };
    Some(match model {
        ModelKind::SetFull | ModelKind::Broadcast => set_full::judge(&key, strict),
        ModelKind::UniqueIds => unique_ids::judge(&key),
        ModelKind::Kafka => log::judge(&key),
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

/// One key, as the verdicts see it.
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

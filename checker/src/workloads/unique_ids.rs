//! The `unique-ids` checker: tests that no id was generated twice.

use super::{Key, WorkloadResult};
use crate::explain;
use crate::format::print::pluralize;
use crate::history::value::FastMap;
use crate::history::{Kind, Outcome};
use crate::linearizable::direct::Counterexample;
use crate::report::Anomaly;

/// Checks one key.
pub(super) fn check_unique_ids(key: &Key<'_>) -> WorkloadResult {
    let mut generated = FastMap::default();
    let mut result = WorkloadResult::default();
    for id in key.ids {
        let operation = key.history.operation(*id);
        if operation.kind != Kind::Generate || operation.outcome != Outcome::Ok {
            continue;
        }
        if let Some(first) = generated.insert(&operation.value, *id) {
            let description = explain::duplicate_id(key.history, first, *id);
            let about = vec![operation.value.clone()];
            result.violation = Some(Counterexample {
                anomaly: Anomaly::GivenTwice,
                operations: vec![first, *id],
                elements: about,
                explanation: description,
            });
            return result;
        }
    }
    result.notes.push(format!("{} generated, all unique", pluralize(generated.len(), "id")));
    result.notes.push("not checked: the order of the ids".to_string());
    result
}

//! The `unique-ids` checker: tests that no id was generated twice.

use super::{Key, Named};
use crate::explain;
use crate::format::print::counted;
use crate::history::value::FastMap;
use crate::history::{Kind, Outcome};
use crate::linearizable::direct::Broken;
use crate::report::Anomaly;

/// Checks one key.
pub(super) fn judge(key: &Key<'_>) -> Named {
    let mut given = FastMap::default();
    let mut named = Named::default();
    for id in key.ids {
        let operation = key.history.operation(*id);
        if operation.kind != Kind::Generate || operation.outcome != Outcome::Ok {
            continue;
        }
        if let Some(first) = given.insert(&operation.value, *id) {
            let words = explain::given_twice(key.history, first, *id);
            let about = vec![operation.value.clone()];
            named.broken = Some(Broken { anomaly: Anomaly::GivenTwice, operations: vec![first, *id], about, words });
            return named;
        }
    }
    named.told.push(format!("{} generated, all unique", counted(given.len(), "id")));
    named
}

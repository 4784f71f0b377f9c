//! Monotonic version check, for stores that guarantee that a later response never carries an older version.
//!
//! If one operation on a key completes before another begins, the second must carry the same or a greater version, and
//! a strictly greater one if it is a write. Reads at an eventual level may be stale by design and are skipped. So are
//! non-numeric versions, which have no order.

use crate::explain;
use crate::history::{History, Kind, OperationId, Outcome, Time};
use crate::linearizable::direct::Counterexample;
use crate::model::rules::interval;
use crate::report::Anomaly;

/// Returns a violation if the version decreases between two operations on one key.
pub(crate) fn check_monotonic_versions(history: &History, ids: &[OperationId]) -> Option<Counterexample> {
    let versioned = |id: &OperationId| {
        let operation = history.operation(*id);
        let is_checked = operation.outcome == Outcome::Ok && !operation.level.is_eventual();
        let version = operation.version().filter(|_| is_checked)?.as_integer()?;
        Some((*id, version, interval(history, *id)))
    };
    let mut by_start: Vec<(OperationId, i128, (Time, Time))> = ids.iter().filter_map(versioned).collect();
    by_start.sort_unstable_by_key(|(id, _, (start, _))| (*start, *id));
    let mut by_end = by_start.clone();
    by_end.sort_unstable_by_key(|(id, _, (_, end))| (*end, *id));
    let (mut greatest, mut next) = (None::<(i128, OperationId)>, 0);
    for (id, version, (start, _)) in by_start {
        while by_end[next].2.1 < start {
            greatest = greatest.max(Some((by_end[next].1, by_end[next].0)));
            next += 1;
        }
        let writes = history.operation(id).kind != Kind::Read;
        if let Some((known, earlier)) = greatest
            && (version < known || writes && version == known)
        {
            let description = explain::version_regression(history, earlier, id);
            let operations = vec![id, earlier];
            return Some(Counterexample {
                anomaly: Anomaly::VersionBack,
                operations,
                elements: Vec::new(),
                explanation: description,
            });
        }
    }
    None
}

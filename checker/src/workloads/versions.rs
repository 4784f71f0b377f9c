//! Monotonic version check, for stores that guarantee that a later response never carries an older version.
//!
//! If one operation on a key completes before another begins, the second must carry the same or a greater version, and
//! a strictly greater one if it is a write. Two writes never get the same version, even if they overlap. Operations at
//! an eventual level may be stale by design and are left out.

use crate::explain;
use crate::history::{History, Kind, OperationId, Time};
use crate::linearizable::direct::Counterexample;
use crate::model::rules::interval;
use crate::report::Anomaly;

/// An operation with its version and its interval.
type Versioned = (OperationId, i128, (Time, Time));

/// Returns a violation if the version of one key decreases, or is issued twice.
pub(crate) fn check_monotonic_versions(history: &History, ids: &[OperationId]) -> Option<Counterexample> {
    let versioned = |id: &OperationId| {
        let version = history.operation(*id).promised_version()?.as_ordinal()?;
        Some((*id, version, interval(history, *id)))
    };
    let mut all: Vec<Versioned> = ids.iter().filter_map(versioned).collect();
    find_regression(history, &mut all).or_else(|| find_duplicate(history, all))
}

fn find_duplicate(history: &History, mut writes: Vec<Versioned>) -> Option<Counterexample> {
    writes.retain(|(id, ..)| history.operation(*id).kind != Kind::Read);
    writes.sort_unstable_by_key(|(id, version, _)| (*version, *id));
    let &[(first, version, _), (second, ..)] = writes.array_windows().find(|[one, other]| one.1 == other.1)?;
    Some(Counterexample {
        anomaly: Anomaly::VersionTwice,
        operations: vec![first, second],
        elements: Vec::new(),
        explanation: format!("{}, both with version {version}", explain::duplicate_id(history, first, second)),
    })
}

fn find_regression(history: &History, by_start: &mut [Versioned]) -> Option<Counterexample> {
    by_start.sort_unstable_by_key(|(id, _, (start, _))| (*start, *id));
    let mut by_end = by_start.to_vec();
    by_end.sort_unstable_by_key(|(id, _, (_, end))| (*end, *id));
    let (mut greatest, mut next) = (None::<(i128, OperationId)>, 0);
    for &mut (id, version, (start, _)) in by_start {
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

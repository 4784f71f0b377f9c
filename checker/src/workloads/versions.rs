//! Versions that must grow: where a store promises it, an answer after another never carries an older version.
//!
//! Of two calls on one key, the first over before the second began: the second carries the version of the first or a
//! greater one, and a greater one if it wrote. Reads at an eventual level may be old by design. Versions that are no
//! numbers have no order, and are not judged.

use crate::explain;
use crate::history::{History, Kind, OperationId, Outcome, Time};
use crate::linearizable::direct::Broken;
use crate::model::rules::interval;
use crate::report::Anomaly;

/// Two calls of one key whose versions go back.
pub(crate) fn judge(history: &History, ids: &[OperationId]) -> Option<Broken> {
    let versioned = |id: &OperationId| {
        let operation = history.operation(*id);
        let counts = operation.outcome == Outcome::Ok && !operation.level.is_eventual();
        let version = operation.version().filter(|_| counts)?.as_integer()?;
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
            let words = explain::version_back(history, earlier, id);
            let operations = vec![id, earlier];
            return Some(Broken { anomaly: Anomaly::VersionBack, operations, about: Vec::new(), words });
        }
    }
    None
}

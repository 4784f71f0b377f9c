//! Explanations of workload-specific anomalies.

use super::describe;
use crate::Value;
use crate::history::{History, OperationId};
use crate::report::Anomaly;

/// Explains an ID that was issued twice.
pub(crate) fn duplicate_id(history: &History, one: OperationId, other: OperationId) -> String {
    format!("{} and {}", describe(history, one), describe(history, other))
}

/// Explains a read that lists an element twice.
pub(crate) fn duplicate_element(history: &History, read: OperationId, value: &Value) -> String {
    format!("{}, which lists {value} twice", describe(history, read))
}

/// Explains a read that is missing an element known before it began, either permanently (lost) or temporarily (stale).
pub(crate) fn lost_or_stale(
    history: &History,
    read: OperationId,
    add: Option<OperationId>,
    value: &Value,
    anomaly: Anomaly,
    count: usize,
) -> String {
    let from = history.show_time(history.operation(read).invoke);
    let origin = add.map_or("it was in the initial value".to_string(), |add| describe(history, add));
    let more = match (count, anomaly) {
        (..=1, _) => String::new(),
        (_, Anomaly::Stale) => format!("; {} more are stale", count - 1),
        _ => format!("; {} more are lost", count - 1),
    };
    let detail = match anomaly {
        Anomaly::Stale => format!("without {value}, which was known earlier and appears in a later read"),
        _ => format!("without {value}, which was known earlier and appears in no later read"),
    };
    format!("{} (invoked at {from}), {detail} ({origin}){more}", describe(history, read))
}

/// Explains an anomaly of a log, followed by the operations that show it.
pub(crate) fn log_anomaly(history: &History, calls: &[OperationId], summary: &str) -> String {
    let calls: Vec<String> = calls.iter().map(|id| describe(history, *id)).collect();
    format!("{summary}: {}", calls.join("; "))
}

/// Explains a version that is older than one observed earlier.
pub(crate) fn version_regression(history: &History, earlier: OperationId, later: OperationId) -> String {
    let version = |id: OperationId| history.operation(id).version().map_or("none".to_string(), Value::to_string);
    format!(
        "{} with version {}, but before it began, {} with version {}",
        describe(history, later),
        version(later),
        describe(history, earlier),
        version(earlier)
    )
}

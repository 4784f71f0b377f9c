//! Explanations of violations on sets, queues, counters and locks. Each starts with the offending operation.

use super::{LISTED_MAX, client_label, describe};
use crate::Value;
use crate::certificate::CounterBounds;
use crate::history::{History, OperationId};
use crate::model::rules::Rules;
use crate::report::Anomaly;

fn invoke_time(history: &History, id: OperationId) -> String {
    history.show_time(history.operation(id).invoke)
}

/// Explains a result that contains an element that was never inserted.
pub(crate) fn never_inserted(
    history: &History,
    observer: OperationId,
    value: &Value,
    failed: Option<OperationId>,
) -> String {
    let observer = describe(history, observer);
    match failed {
        Some(failed) => format!(
            "{observer}, which contains {value}, but the only operation that inserted it definitely failed ({})",
            describe(history, failed)
        ),
        None => format!("{observer}, which contains {value}, but that element was never inserted"),
    }
}

/// Explains a result that contains an element before it was inserted.
pub(crate) fn too_early(history: &History, observer: OperationId, inserter: OperationId, value: &Value) -> String {
    format!(
        "{}, which contains {value}, but it returned before the insertion began at {} ({})",
        describe(history, observer),
        invoke_time(history, inserter),
        describe(history, inserter)
    )
}

/// Explains two reads that are each missing an element of the other.
pub(crate) fn incomparable(history: &History, one: OperationId, other: OperationId, elements: &[Value]) -> String {
    format!(
        "{} and {}: the first contains {} but not {}, and the second contains {} but not {}, so neither can come \
         first",
        describe(history, one),
        describe(history, other),
        elements[0],
        elements[1],
        elements[1],
        elements[0]
    )
}

/// Explains a read that is missing an element that must have been present.
pub(crate) fn missing_element(
    history: &History,
    reads: &[OperationId],
    adds: &[OperationId],
    elements: &[Value],
) -> String {
    let (read, lost) = (describe(history, reads[0]), &elements[0]);
    let from = invoke_time(history, reads[0]);
    match (reads, adds) {
        (_, []) => format!("{read}, without {lost}, which was in the initial value and was never removed"),
        ([_, earlier], _) => format!(
            "{read} (invoked at {from}), without {lost}, which an earlier completed read returned ({})",
            describe(history, *earlier)
        ),
        (_, [add, other]) => format!(
            "{read}, which contains {} but not {lost}, although {lost} was added before the add of {} began at {} \
             ({})",
            elements[1],
            elements[1],
            invoke_time(history, *other),
            describe(history, *add)
        ),
        (_, [add, ..]) => {
            format!("{read} (invoked at {from}), without {lost}, which was added earlier ({})", describe(history, *add))
        }
    }
}

/// Explains an element that was dequeued twice.
pub(crate) fn taken_twice(history: &History, one: OperationId, other: OperationId, value: &Value) -> String {
    format!("{} and {}, but {value} was enqueued only once", describe(history, one), describe(history, other))
}

/// Explains a FIFO violation. `calls` holds the dequeue of the later element, both enqueues, and the dequeue of the
/// earlier element if there is one.
pub(crate) fn overtaken(history: &History, calls: &[OperationId], elements: &[Value]) -> String {
    let (first, second) = (&elements[0], &elements[1]);
    let outcome_text = match calls.get(3) {
        Some(taken) => format!("was not dequeued before {}", invoke_time(history, *taken)),
        None => "was never dequeued".to_string(),
    };
    format!(
        "{}, but {first} was enqueued before {second} ({}; the enqueue of {second} began at {}) and {outcome_text}",
        describe(history, calls[0]),
        describe(history, calls[1]),
        invoke_time(history, calls[2])
    )
}

/// Explains a dequeue that returned empty while the queue held an element.
pub(crate) fn never_empty(history: &History, calls: &[OperationId], elements: &[Value]) -> String {
    let (from, enqueue_text) = (invoke_time(history, calls[0]), describe(history, calls[1]));
    let client = client_label(history, history.operation(calls[0]).client);
    let until = history.show_time(history.operation(calls[0]).ret);
    let listed: Vec<String> = elements.iter().take(LISTED_MAX).map(Value::to_string).collect();
    let more =
        if elements.len() > LISTED_MAX { format!(" and {} more", elements.len() - LISTED_MAX) } else { String::new() };
    let found = format!("{client} found the queue empty between {from} and {until}");
    match elements {
        [value] => format!("{found}, but {value} was in the queue throughout ({enqueue_text})"),
        _ => format!("{found}, but at every moment it held one of {}{more} (first: {enqueue_text})", listed.join(", ")),
    }
}

/// Explains a counter read that is not a possible sum.
pub(crate) fn impossible_sum(history: &History, ids: &[OperationId], rules: &Rules, reads: &[OperationId]) -> String {
    let (earlier, read) = if let [earlier, read] = reads { (Some(*earlier), *read) } else { (None, reads[0]) };
    let read_text = describe(history, read);
    let Some(bounds) = CounterBounds::of(history, ids, &rules.init, earlier, read) else { return read_text };
    let added = bounds.observed - bounds.baseline;
    let since = match earlier {
        Some(earlier) => format!("since {}", describe(history, earlier)),
        None => format!("to the initial value {}", bounds.baseline),
    };
    if added < bounds.min_delta {
        format!("{read_text}, but at least {} was added {since}, so the value must be at least {}", bounds.min_delta, {
            bounds.baseline + bounds.min_delta
        })
    } else if added > bounds.max_delta {
        format!(
            "{read_text}, but at most {} can have been added {since}, so the value must be at most {}",
            bounds.max_delta,
            { bounds.baseline + bounds.max_delta }
        )
    } else {
        format!("{read_text}, but every added amount is a multiple of {}, and {added} is not", bounds.divisor)
    }
}

/// Explains two conflicting sections of a lock, given the acquire and release of one and the acquire of the other.
pub(crate) fn lock_conflict(
    history: &History,
    anomaly: Anomaly,
    [acquire, release]: [OperationId; 2],
    other: OperationId,
) -> String {
    if anomaly == Anomaly::TokenBack {
        return format!(
            "{}, and {}, but the tokens do not increase in the order in which the lock was held",
            describe(history, acquire),
            describe(history, other)
        );
    }
    let until = match release {
        OperationId::MAX => "never released it".to_string(),
        release => format!("did not release it before {}", invoke_time(history, release)),
    };
    format!(
        "{}, but {} held the lock: {} and {until}",
        describe(history, other),
        client_label(history, history.operation(acquire).client),
        describe(history, acquire)
    )
}

/// Explains a release by a client that did not hold the lock.
pub(crate) fn not_held(history: &History, release: OperationId) -> String {
    format!("{}, but did not hold the lock", describe(history, release))
}

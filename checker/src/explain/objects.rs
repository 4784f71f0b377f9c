//! Explanations of violations on sets, queues, counters and locks. Each starts with the offending operation.

use super::{LISTED_MAX, describe, who};
use crate::Value;
use crate::certificate::Limits;
use crate::history::{History, OperationId};
use crate::model::rules::Rules;
use crate::report::Anomaly;

fn start(history: &History, id: OperationId) -> String {
    history.clock().show(history.operation(id).invoke)
}

/// Explains a result that contains an element that was never inserted.
pub(crate) fn never_put(history: &History, answer: OperationId, value: &Value, failed: Option<OperationId>) -> String {
    let answer = describe(history, answer);
    match failed {
        Some(failed) => format!(
            "{answer}, which contains {value}, but the only operation that inserted it definitely failed ({})",
            describe(history, failed)
        ),
        None => format!("{answer}, which contains {value}, but that element was never inserted"),
    }
}

/// Explains a result that contains an element before it was inserted.
pub(crate) fn too_early(history: &History, answer: OperationId, putter: OperationId, value: &Value) -> String {
    format!(
        "{}, which contains {value}, but it returned before the insertion began at {} ({})",
        describe(history, answer),
        start(history, putter),
        describe(history, putter)
    )
}

/// Explains two reads that are each missing an element of the other.
pub(crate) fn incomparable(history: &History, one: OperationId, other: OperationId, about: &[Value]) -> String {
    format!(
        "{} and {}: the first contains {} but not {}, and the second contains {} but not {}, so neither can come \
         first",
        describe(history, one),
        describe(history, other),
        about[0],
        about[1],
        about[1],
        about[0]
    )
}

/// Explains a read that is missing an element that must have been present.
pub(crate) fn missing(history: &History, reads: &[OperationId], adds: &[OperationId], about: &[Value]) -> String {
    let (read, lost) = (describe(history, reads[0]), &about[0]);
    let from = start(history, reads[0]);
    match (reads, adds) {
        (_, []) => format!("{read}, without {lost}, which was in the initial value and was never removed"),
        ([_, earlier], _) => format!(
            "{read} (invoked at {from}), without {lost}, which an earlier completed read returned ({})",
            describe(history, *earlier)
        ),
        (_, [add, other]) => format!(
            "{read}, which contains {} but not {lost}, although {lost} was added before the add of {} began at {} \
             ({})",
            about[1],
            about[1],
            start(history, *other),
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
pub(crate) fn overtaken(history: &History, calls: &[OperationId], about: &[Value]) -> String {
    let (first, second) = (&about[0], &about[1]);
    let fate = match calls.get(3) {
        Some(taken) => format!("was not dequeued before {}", start(history, *taken)),
        None => "was never dequeued".to_string(),
    };
    format!(
        "{}, but {first} was enqueued before {second} ({}; the enqueue of {second} began at {}) and {fate}",
        describe(history, calls[0]),
        describe(history, calls[1]),
        start(history, calls[2])
    )
}

/// Explains a dequeue that returned empty while the queue held an element.
pub(crate) fn never_empty(history: &History, calls: &[OperationId], about: &[Value]) -> String {
    let clock = history.clock();
    let (from, put) = (start(history, calls[0]), describe(history, calls[1]));
    let client = who(history, history.operation(calls[0]).client);
    let until = clock.show(history.operation(calls[0]).ret);
    let listed: Vec<String> = about.iter().take(LISTED_MAX).map(Value::to_string).collect();
    let more = if about.len() > LISTED_MAX { format!(" and {} more", about.len() - LISTED_MAX) } else { String::new() };
    let found = format!("{client} found the queue empty between {from} and {until}");
    match about {
        [value] => format!("{found}, but {value} was in the queue throughout ({put})"),
        _ => format!("{found}, but at every moment it held one of {}{more} (first: {put})", listed.join(", ")),
    }
}

/// Explains a counter read that is not a possible sum.
pub(crate) fn sum(history: &History, ids: &[OperationId], rules: &Rules, reads: &[OperationId]) -> String {
    let (earlier, read) = if let [earlier, read] = reads { (Some(*earlier), *read) } else { (None, reads[0]) };
    let shown = describe(history, read);
    let Some(limits) = Limits::of(history, ids, &rules.init, earlier, read) else { return shown };
    let added = limits.shown - limits.before;
    let since = match earlier {
        Some(earlier) => format!("since {}", describe(history, earlier)),
        None => format!("to the initial value {}", limits.before),
    };
    if added < limits.least {
        format!("{shown}, but at least {} was added {since}, so the value must be at least {}", limits.least, {
            limits.before + limits.least
        })
    } else if added > limits.most {
        format!("{shown}, but at most {} can have been added {since}, so the value must be at most {}", limits.most, {
            limits.before + limits.most
        })
    } else {
        format!("{shown}, but every added amount is a multiple of {}, and {added} is not", limits.divisor)
    }
}

/// Explains two conflicting sections of a lock, given the acquire and release of one and the acquire of the other.
pub(crate) fn held(
    history: &History,
    anomaly: Anomaly,
    [acquire, release]: [OperationId; 2],
    other: OperationId,
) -> String {
    let token = |id: OperationId| &history.operation(id).value;
    if anomaly == Anomaly::TokenBack {
        return format!(
            "{} with token {}, and {} with token {}, but the tokens do not increase in the order in which the lock \
             was held",
            describe(history, acquire),
            token(acquire),
            describe(history, other),
            token(other)
        );
    }
    let until = match release {
        OperationId::MAX => "never released it".to_string(),
        release => format!("did not release it before {}", start(history, release)),
    };
    format!(
        "{}, but {} held the lock: {} and {until}",
        describe(history, other),
        who(history, history.operation(acquire).client),
        describe(history, acquire)
    )
}

/// Explains a release by a client that did not hold the lock.
pub(crate) fn not_held(history: &History, release: OperationId) -> String {
    format!("{}, but did not hold the lock", describe(history, release))
}

//! Sentences about elements of sets and queues, and about sums: each names the culprit first.

use super::{LISTED_MAX, describe, who};
use crate::Value;
use crate::certificate::Limits;
use crate::history::{History, OperationId};
use crate::model::rules::Rules;
use crate::report::Anomaly;

fn start(history: &History, id: OperationId) -> String {
    history.clock().show(history.operation(id).invoke)
}

/// An answer shows what nobody put in.
pub(crate) fn never_put(history: &History, answer: OperationId, value: &Value, failed: Option<OperationId>) -> String {
    let answer = describe(history, answer);
    match failed {
        Some(failed) => format!(
            "{answer}, which shows {value}, but the only call that put it in definitely failed ({})",
            describe(history, failed)
        ),
        None => format!("{answer}, which shows {value}, but nobody ever put that in"),
    }
}

/// An answer shows an element before it was put in.
pub(crate) fn too_early(history: &History, answer: OperationId, putter: OperationId, value: &Value) -> String {
    format!(
        "{}, which shows {value}, but that was over before the call that put it in began at {} ({})",
        describe(history, answer),
        start(history, putter),
        describe(history, putter)
    )
}

/// Two reads, each lacking what the other shows.
pub(crate) fn incomparable(history: &History, one: OperationId, other: OperationId, about: &[Value]) -> String {
    format!(
        "{} and {}: the first shows {} and not {}, the second {} and not {}, so neither can come first",
        describe(history, one),
        describe(history, other),
        about[0],
        about[1],
        about[1],
        about[0]
    )
}

/// A read lacks an element that was surely there.
pub(crate) fn missing(history: &History, reads: &[OperationId], adds: &[OperationId], about: &[Value]) -> String {
    let (read, lost) = (describe(history, reads[0]), &about[0]);
    let from = start(history, reads[0]);
    match (reads, adds) {
        (_, []) => format!("{read}, without {lost}, which was there at first and which nobody removed"),
        ([_, earlier], _) => format!(
            "{read} (from {from}), without {lost}, which a read that was over before had shown ({})",
            describe(history, *earlier)
        ),
        (_, [add, other]) => format!(
            "{read}, which shows {} and not {lost}, but {lost} was there before {} was added from {} on ({})",
            about[1],
            about[1],
            start(history, *other),
            describe(history, *add)
        ),
        (_, [add, ..]) => {
            format!("{read} (from {from}), without {lost}, which was there before ({})", describe(history, *add))
        }
    }
}

/// One element was taken by two.
pub(crate) fn taken_twice(history: &History, one: OperationId, other: OperationId, value: &Value) -> String {
    format!("{} and {}, but {value} was put in once", describe(history, one), describe(history, other))
}

/// A queue gave a later element first. The calls: that was taken first, both enqueues, and who took the earlier one.
pub(crate) fn overtaken(history: &History, calls: &[OperationId], about: &[Value]) -> String {
    let (first, second) = (&about[0], &about[1]);
    let fate = match calls.get(3) {
        Some(taken) => format!("was taken only from {} on", start(history, *taken)),
        None => "was never taken".to_string(),
    };
    format!(
        "{}, but {first} was put in before {second} ({}; {second} from {} on) and {fate}",
        describe(history, calls[0]),
        describe(history, calls[1]),
        start(history, calls[2])
    )
}

/// An empty answer while something was inside.
pub(crate) fn never_empty(history: &History, calls: &[OperationId], about: &[Value]) -> String {
    let clock = history.clock();
    let (from, put) = (start(history, calls[0]), describe(history, calls[1]));
    let client = who(history, history.operation(calls[0]).client);
    let until = clock.show(history.operation(calls[0]).ret);
    let listed: Vec<String> = about.iter().take(LISTED_MAX).map(Value::to_string).collect();
    let more = if about.len() > LISTED_MAX { format!(" and {} more", about.len() - LISTED_MAX) } else { String::new() };
    let found = format!("{client} found the queue empty between {from} and {until}");
    match about {
        [value] => format!("{found}, but {value} was inside all the time ({put})"),
        _ => format!(
            "{found}, but one after the other {}{more} were inside all the time (first {put})",
            listed.join(", ")
        ),
    }
}

/// A counter that shows what no sum can be.
pub(crate) fn sum(history: &History, ids: &[OperationId], rules: &Rules, reads: &[OperationId]) -> String {
    let (earlier, read) = if let [earlier, read] = reads { (Some(*earlier), *read) } else { (None, reads[0]) };
    let shown = describe(history, read);
    let Some(limits) = Limits::of(history, ids, &rules.init, earlier, read) else { return shown };
    let added = limits.shown - limits.before;
    let since = match earlier {
        Some(earlier) => format!("since {}", describe(history, earlier)),
        None => format!("to the {} at first", limits.before),
    };
    if added < limits.least {
        format!("{shown}, but at least {} was added {since}, so it must show {} or more", limits.least, {
            limits.before + limits.least
        })
    } else if added > limits.most {
        format!("{shown}, but at most {} can have been added {since}, so it must show {} or less", limits.most, {
            limits.before + limits.most
        })
    } else {
        format!("{shown}, but every amount that was added is a multiple of {}, and {added} is none", limits.divisor)
    }
}

/// Two sections of a lock that cannot come one after the other: the calls of one, and the acquire of the other.
pub(crate) fn held(
    history: &History,
    anomaly: Anomaly,
    [acquire, release]: [OperationId; 2],
    other: OperationId,
) -> String {
    let token = |id: OperationId| &history.operation(id).value;
    if anomaly == Anomaly::TokenBack {
        return format!(
            "{} with the token {}, and {} with the token {}, though the first must come before",
            describe(history, acquire),
            token(acquire),
            describe(history, other),
            token(other)
        );
    }
    let until = match release {
        OperationId::MAX => "never gave it back".to_string(),
        release => format!("gave it back from {} on", start(history, release)),
    };
    format!(
        "{}, but {} held it: {} and {until}",
        describe(history, other),
        who(history, history.operation(acquire).client),
        describe(history, acquire)
    )
}

/// A lock was given back by who did not hold it.
pub(crate) fn not_held(history: &History, release: OperationId) -> String {
    format!("{}, but did not hold it", describe(history, release))
}

//! Final times of a native history: scales decimals and dates to integers, and uses event order to break ties.

use super::ExactTimes;
use crate::format::read::ReadError;
use crate::format::read::clock_time::RawTime;
use crate::format::read::time_scale::{TimeScale, TimeUnit};
use crate::history::{Clock, History, NEVER, Operation, OperationId, TIME_MIN, Time};

/// Replaces the rounded times of the operations with scaled exact ones. If line order is authoritative (`is_ordered`),
/// a return time may be earlier than its invocation time.
pub(super) fn scale_times(
    history: &mut History,
    exact_times: &[ExactTimes],
    declared: Option<Clock>,
    is_ordered: bool,
) -> Result<TimeScale, ReadError> {
    let unit = match declared {
        None | Some(Clock::Ticks) => TimeUnit::Assumed(declared.unwrap_or_default()),
        Some(clock) => TimeUnit::Declared(clock.name()),
    };
    if exact_times.is_empty() {
        return TimeScale::of(std::iter::empty(), unit);
    }
    let times_of = |id: usize, operation: &Operation| {
        let [invoke, ret] = exact_times.get(id).copied().unwrap_or_default();
        let ret = (operation.ret != NEVER).then(|| ret.unwrap_or(RawTime::integer(operation.ret)));
        [invoke.or(Some(RawTime::integer(operation.invoke))), ret]
    };
    let all = history.operations().iter().enumerate().flat_map(|(id, operation)| {
        times_of(id, operation).into_iter().flatten().map(|time| (time, u64::from(operation.line)))
    });
    let scale = TimeScale::of(all, unit)?;
    for (id, operation) in history.operations_mut().iter_mut().enumerate() {
        [operation.invoke, operation.ret] =
            times_of(id, operation).map(|time| time.map_or(NEVER, |time| scale.time(time)));
        if operation.ret < operation.invoke && !is_ordered {
            return Err(ReadError::at(u64::from(operation.line), "an operation returns before it was invoked"));
        }
    }
    Ok(scale)
}

/// Adjusts event times, if necessary, so that they strictly increase in file order.
pub(super) fn enforce_event_order(
    history: &mut History,
    scale: &mut TimeScale,
    events: &[(OperationId, bool)],
    complete_lines: u64,
    notes: &mut Vec<String>,
) -> Result<(), ReadError> {
    let time = |history: &History, (id, is_return): (OperationId, bool)| {
        let operation = history.operation(id);
        if is_return { operation.ret } else { operation.invoke }
    };
    // An operation with an unknown outcome no longer has a return time.
    let timed = |event: &(OperationId, bool)| time(history, *event) != NEVER;
    let timed: Vec<(OperationId, bool)> = events.iter().copied().filter(timed).collect();
    let times = || timed.iter().map(|event| time(history, *event));
    if times().zip(times().skip(1)).all(|(one, next)| one < next) {
        return Ok(());
    }
    if complete_lines > 0 {
        notes.push(
            "the file mixes one-line and two-line operations: events with equal times are treated as concurrent"
                .to_string(),
        );
        return match timed.iter().find(|(id, is_return)| {
            *is_return && {
                let operation = history.operation(*id);
                operation.ret < operation.invoke
            }
        }) {
            Some((id, _)) => {
                Err(ReadError::at(u64::from(history.operation(*id).line), "an operation returns before it was invoked"))
            }
            None => Ok(()),
        };
    }
    let (mut latest, mut out_of_order, mut max_regression, mut line) = (TIME_MIN, 0u64, 0, 0);
    for event in &timed {
        let time = time(history, *event);
        if time < latest {
            out_of_order += 1;
            let regression = latest.saturating_sub(time);
            if regression > max_regression {
                (max_regression, line) = (regression, history.operation(event.0).line);
            }
        }
        latest = latest.max(time);
    }
    if out_of_order > 0 {
        notes.push(format!(
            "{out_of_order} event times are out of order, by at most {} (operation on line {line}); using the event order \
             (pass --order times to use the times)",
            scale.notation.show_duration(scale.clock, max_regression)
        ));
    }
    let factor = scale.refine(times());
    let mut adjusted_times: Vec<Time> = times().map(|time| time * factor).collect();
    scale.make_increasing(&mut adjusted_times).map_err(|at| {
        ReadError::at(u64::from(history.operation(timed[at].0).line), "the time of this event is too large to order it")
    })?;
    for ((id, is_return), time) in timed.into_iter().zip(adjusted_times) {
        let operation = &mut history.operations_mut()[id as usize];
        if is_return {
            operation.ret = time;
        } else {
            operation.invoke = time;
        }
    }
    Ok(())
}

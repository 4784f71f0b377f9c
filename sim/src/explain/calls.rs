//! The calls in the report of an application test: the last ones, and all that failed or were held up.
//!
//! Each of the latter is followed by what became of its attempts, which the application could not see.

use quorate_traces::{ApplicationEvent, Attempt, Call, CallOutcome, Seconds};

/// The calls and log lines before the failure that are shown in any case.
const LAST_EVENTS: usize = 8;
/// The most calls that are explained. The first ones are nearest to the cause.
const EXPLAINED_MAX: usize = 100;
/// An attempt that takes this many microseconds to arrive has been held up.
const DELAYED: u64 = 100_000;

/// Returns the lines of a report on the events of an application, which are sorted by time.
pub fn describe_calls(events: &[ApplicationEvent]) -> Vec<String> {
    let listed =
        events.iter().filter(|event| matches!(event, ApplicationEvent::Call(_) | ApplicationEvent::Log { .. }));
    let listed: Vec<&ApplicationEvent> = listed.collect();
    let groups: Vec<&[&ApplicationEvent]> = listed.chunk_by(|one, next| is_repeat(one, next)).collect();

    let mut lines = Vec::new();
    let (mut explained, mut omitted, mut omitted_unusual) = (0, 0, 0);
    for (index, group) in groups.iter().enumerate() {
        let unusual = group[0].call().filter(|call| !call.is_routine());
        explained += usize::from(unusual.is_some());
        if index + LAST_EVENTS < groups.len() && (unusual.is_none() || explained > EXPLAINED_MAX) {
            omitted += group.len();
            omitted_unusual += unusual.map_or(0, |_| group.len());
            continue;
        }

        match (std::mem::take(&mut omitted), std::mem::take(&mut omitted_unusual)) {
            (0, _) => {}
            (all, 0) => lines.push(format!("… {all} more")),
            (all, unusual) => {
                lines.push(format!("… {all} more, of which {unusual} failed or were slow; see the picture"))
            }
        }
        let repeats = if group.len() > 1 { format!(" ({} times)", group.len()) } else { String::new() };
        lines.push(format!("{}  {}{repeats}", Seconds(group[0].at()), group[0]));
        lines.extend(unusual.into_iter().flat_map(|call| explain(call, events)).map(|line| format!("    {line}")));
    }
    lines
}

/// Calls that leave their outcome open are never merged, because the store may have applied some of them.
fn is_repeat(one: &ApplicationEvent, next: &ApplicationEvent) -> bool {
    let (ApplicationEvent::Call(one), ApplicationEvent::Call(next)) = (one, next) else { return false };
    let is_same = (&one.client, &one.command, one.result()) == (&next.client, &next.command, next.result());
    is_same && one.is_routine() == next.is_routine() && !is_open(one)
}

fn is_open(call: &Call) -> bool {
    call.end.as_ref().is_none_or(|end| end.outcome == CallOutcome::Indeterminate)
}

/// Says what the nodes did with a call.
fn explain(call: &Call, events: &[ApplicationEvent]) -> Vec<String> {
    let mut lines: Vec<String> = call.attempts.iter().map(|attempt| describe_attempt(call, attempt)).collect();
    lines.dedup();
    if lines.is_empty() {
        lines.push("it was sent to no node".to_owned());
    }

    // If a node has given a definite reply, that says what has happened.
    let is_undecided =
        |attempt: &&Attempt| attempt.reply.as_ref().is_none_or(|(_, text)| text.contains("indeterminate"));
    let arrived = call.attempts.iter().filter(is_undecided).filter_map(|attempt| attempt.arrived).min();
    if let (Some(arrived), Some(own), true) = (arrived, &call.key, is_open(call)) {
        let change = events.iter().find_map(|event| match event {
            ApplicationEvent::Change { at, key, values, is_acknowledged: false } if key == own && *at >= arrived => {
                Some(format!("{key} became {values} at {}, by a write that no node acknowledged", Seconds(*at)))
            }
            _ => None,
        });
        lines.push(
            change.unwrap_or_else(|| format!("no unacknowledged write of {own} was stored before the run ended")),
        );
    }
    lines
}

fn describe_attempt(call: &Call, Attempt { n, sent, arrived, reply, received }: &Attempt) -> String {
    let Some(arrived) = *arrived else { return format!("it did not reach {n}") };
    let delay =
        if arrived.saturating_sub(*sent) >= DELAYED { format!(" only at {}", Seconds(arrived)) } else { String::new() };
    let Some((replied, text)) = reply else { return format!("{n} received it{delay}, and did not reply") };

    let fate = match *received {
        None => ", but the reply did not arrive".to_owned(),
        Some(at) if call.end.as_ref().is_some_and(|end| end.at < at) => ", but the reply came too late".to_owned(),
        Some(at) if at.saturating_sub(*replied) >= DELAYED => {
            format!(", but the reply was held back until {}", Seconds(at))
        }
        Some(_) => String::new(),
    };
    format!("{n} received it{delay}, and replied {text} at {}{fate}", Seconds(*replied))
}

//! Text timeline of an anomaly: one line per operation, drawn as bars on a common time axis.
//!
//! ```text
//! c1  ├──put v7───────ok┤
//! c2                        ├get→v4!┤
//! ```
//! The axis shows order, not duration. Each distinct time among the operations gets a column, spaced widely enough for
//! the labels, so that a microsecond and an hour are equally legible. An operation that never returned extends to the
//! right edge (`┄?`).

use std::fmt::Write;

use crate::explain::abbreviate;
use crate::history::{History, Kind, OperationId, Outcome, Time};

/// Returns the short label of an operation that is drawn inside its bar, such as `put v7` or `get→v4`.
pub fn label(history: &History, id: OperationId) -> String {
    let operation = history.operation(id);
    let value = &operation.value;
    let text = match operation.kind {
        Kind::Read => format!("get→{}", abbreviate(value)),
        Kind::Write if value.is_absent() => "del".to_string(),
        Kind::Write => format!("put {value}"),
        Kind::Cas => format!("cas {}→{value}", operation.expected()),
        Kind::Append => format!("append {value}"),
        Kind::Add => format!("add {value}"),
        Kind::Remove => format!("remove {value}"),
        Kind::Enqueue => format!("enq {value}"),
        Kind::Dequeue => format!("deq→{value}"),
        Kind::Acquire if value.is_absent() => "acquire".to_string(),
        Kind::Acquire => format!("acquire→{value}"),
        Kind::Release => "release".to_string(),
        Kind::Drain => format!("drain→{value}"),
        Kind::Txn => format!("txn {value}"),
        Kind::Send => format!("send {value}"),
        Kind::Poll => format!("poll→{value}"),
        Kind::Generate => format!("id→{value}"),
    };
    match operation.outcome {
        Outcome::Ok => text,
        Outcome::Fail => format!("{text} fail"),
        Outcome::Unknown => format!("{text} ?"),
    }
}

/// Draws the timeline of `operations` in invocation order. Each line ends with the operation's start and end times.
pub fn timeline(history: &History, operations: &[OperationId]) -> String {
    let mut operations = operations.to_vec();
    operations.sort_unstable_by_key(|id| (history.operation(*id).invoke, *id));
    let mut times: Vec<Time> =
        operations.iter().flat_map(|id| [history.operation(*id).invoke, history.operation(*id).end()]).collect();
    times.sort_unstable();
    times.dedup();
    let rank = |time: Time| times.partition_point(|moment| *moment < time);
    // Shift columns to the right until every bar is wide enough for its label.
    let mut columns: Vec<usize> = (0..times.len()).map(|rank| rank * 2).collect();
    for id in &operations {
        let operation = history.operation(*id);
        let (begin, end) = (rank(operation.invoke), rank(operation.end()));
        let needed = label(history, *id).chars().count() + 1;
        let have = columns[end] - columns[begin];
        if have < needed && end > begin {
            columns[end..].iter_mut().for_each(|column| *column += needed - have);
        }
    }
    let names: Vec<String> =
        operations.iter().map(|id| crate::escape(history.client_name(history.operation(*id).client))).collect();
    let name_width = names.iter().map(|name| name.chars().count()).max().unwrap_or(0);
    let mut bars: Vec<String> = Vec::new();
    for id in &operations {
        let operation = history.operation(*id);
        let (begin, end) = (columns[rank(operation.invoke)], columns[rank(operation.end())]);
        let label_text = label(history, *id);
        let inner_width = (end - begin).saturating_sub(1).max(label_text.chars().count());
        let (fill, last) = if operation.outcome == Outcome::Unknown { ('┄', '→') } else { ('─', '┤') };
        let mut bar = " ".repeat(begin);
        bar.push('├');
        bar.push_str(&label_text);
        (label_text.chars().count()..inner_width).for_each(|_| bar.push(fill));
        bar.push(last);
        bars.push(bar);
    }
    let bar_width = bars.iter().map(|bar| bar.chars().count()).max().unwrap_or(0);
    let mut text = String::new();
    for ((id, name), bar) in operations.iter().zip(names).zip(bars) {
        let operation = history.operation(*id);
        let pad = " ".repeat(bar_width - bar.chars().count());
        let gap = " ".repeat(name_width - name.chars().count());
        let (from, to) = (history.show_time(operation.invoke), history.show_time(operation.end()));
        let line = if operation.line > 0 { format!("  line {}", operation.line) } else { String::new() };
        let _ = writeln!(text, "{name}{gap}  {bar}{pad}  {from} – {to}{line}"); // writing to a String cannot fail
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Operation, Value};

    #[test]
    fn bars_are_aligned_on_one_axis() {
        let mut history = History::new();
        let (c1, c2, key) = (history.client("c1"), history.client("client2"), history.key("k"));
        history.push(Operation::new(c1, key, Kind::Write, Value::text("v7"), 1_620_000, 1_640_000));
        history.push(Operation::new(c2, key, Kind::Read, Value::text("v4"), 1_880_000, 1_902_000));
        history.push(Operation::new(c1, key, Kind::Write, Value::Absent, 1_630_000, 1_640_000).unknown());
        let expected = "\
c1       ├put v7┤                          1.620s – 1.640s
c1         ├del ?┄┄┄┄┄┄┄┄┄┄┄┄┄┄┄→            1.630s – never
client2          ├get→v4┤                    1.880s – 1.902s
";
        let shown = timeline(&history, &[0, 1, 2]);
        let starts: Vec<usize> = shown.lines().map(|line| line.chars().position(|c| c == '├').unwrap()).collect();
        assert_eq!(starts.len(), 3);
        assert!(starts[0] < starts[1] && starts[1] < starts[2], "{shown}\n{expected}");
        let times: Vec<usize> = shown.lines().map(|line| line.chars().position(|c| c == '–').unwrap()).collect();
        assert!(times.iter().all(|at| *at == times[0]), "{shown}");
        assert!(shown.contains("never") && shown.contains("put v7") && shown.contains("get→v4"), "{shown}");
    }
}

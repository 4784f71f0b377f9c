//! One-line descriptions of faults, such as `partition n1 | n2 n3 until 1.6s` or `slow-disk n2 by 40ms until 2s`.
//!
//! The line is built from the fault's serialized fields, so a new kind of fault needs no code here. Two node lists are
//! shown as two sides, and the fields named in `DURATION_FIELDS` are shown as durations.

use crate::Fault;
use crate::lines::{to_text, to_tree};
use serde_json::{Map, Value};
use std::fmt;

/// Fields that hold a duration in microseconds.
const DURATION_FIELDS: [&str; 4] = ["by", "down", "period", "within"];
/// Fields that hold a point in time, in microseconds since the start of the run.
const TIME_FIELDS: [&str; 2] = ["taken", "until"];

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Value::Object(mut fields) = to_tree(&to_text(self)) else { return Err(fmt::Error) };
        f.write_str(self.kind().name())?;
        fields.remove("fault");
        take_affected_nodes(&mut fields).map_or(Ok(()), |nodes| write!(f, " {nodes}"))?;
        if let Self::HomesCut { key, .. } = self {
            fields.insert("key".to_owned(), key.to_string().into());
        }
        // Always print the end time last.
        let until = fields.remove("until").map(|until| ("until".to_owned(), until));
        for (name, value) in fields.into_iter().chain(until) {
            match (&name[..], value) {
                (_, Value::Bool(false)) => {}
                (_, Value::Bool(true)) => write!(f, " {name}")?,
                (name, Value::Number(micros)) if DURATION_FIELDS.contains(&name) || TIME_FIELDS.contains(&name) => {
                    write!(f, " {name} {}", span(micros.as_i64().unwrap_or(i64::MAX)))?;
                }
                (_, Value::String(text)) => write!(f, " {name} {text}")?,
                (_, value) => write!(f, " {name} {value}")?,
            }
        }
        Ok(())
    }
}

/// Removes and formats the affected nodes: one node, the two sides of a partition, or the senders and receivers of a
/// one-way fault.
fn take_affected_nodes(fields: &mut Map<String, Value>) -> Option<String> {
    let mut side = |name: &str| match fields.remove(name)? {
        Value::Array(nodes) => Some(nodes.iter().filter_map(Value::as_str).collect::<Vec<_>>().join(" ")),
        Value::String(node) => Some(node),
        _ => None,
    };
    if let Some(node) = side("n") {
        return Some(node);
    }
    if let (Some(a), Some(b)) = (side("a"), side("b")) {
        return Some(format!("{a} | {b}"));
    }
    Some(format!("{} → {}", side("from")?, side("to")?))
}

/// Formats a count with a singular or plural noun: `1 client`, `3 clients`.
pub fn counted(count: usize, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

/// Escapes text for HTML and XML element content and quoted attributes. Characters that XML cannot represent become
/// `?`.
pub fn escape(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        match character {
            '&' => escaped.push_str("&amp;"),
            '<' => escaped.push_str("&lt;"),
            '>' => escaped.push_str("&gt;"),
            '"' => escaped.push_str("&quot;"),
            '\'' => escaped.push_str("&#39;"),
            '\n' | '\t' => escaped.push(character),
            // XML allows none of these, even as a character reference.
            invalid if invalid.is_control() || matches!(invalid, '\u{fffe}' | '\u{ffff}') => escaped.push('?'),
            plain => escaped.push(plain),
        }
    }
    escaped
}

/// Formats a duration exactly, without trailing zeros: `1.5s`, `40ms`, `-3us`.
pub fn span(micros: i64) -> String {
    let (sign, micros) = (if micros < 0 { "-" } else { "" }, micros.unsigned_abs());
    let (unit, size) = match micros {
        0..1_000 => ("us", 1),
        1_000..1_000_000 => ("ms", 1_000),
        _ => ("s", 1_000_000),
    };
    let digits = size.to_string().len() - 1;
    let rest = format!("{:0digits$}", micros % size);
    let rest = rest.trim_end_matches('0');
    let point = if rest.is_empty() || digits == 0 { "" } else { "." };
    format!("{sign}{}{point}{}{unit}", micros / size, if digits == 0 { "" } else { rest })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{CrashPoint, DiskFate};
    use quorate_core::types::id::NodeId;

    #[test]
    fn fault_description_shows_nodes_and_times() {
        let nodes = |ids: &[u32]| ids.iter().copied().map(NodeId).collect::<Vec<_>>();
        let n = NodeId(2);
        let rows = [
            (
                Fault::Partition { a: nodes(&[1]), b: nodes(&[2, 3]), until: 1_600_000 },
                "partition n1 | n2 n3 until 1.6s",
            ),
            (
                Fault::SlowLink { from: nodes(&[1]), to: nodes(&[3]), by: 40_000, until: 2_000_001 },
                "slow-link n1 → n3 by 40ms until 2.000001s",
            ),
            (Fault::ClockStep { n, by: -56_399_945 }, "clock-step n2 by -56.399945s"),
            (Fault::Reset { a: n, b: NodeId(3) }, "reset n2 | n3"),
            (Fault::Ring { until: 999 }, "ring until 999us"),
            (
                Fault::Crash { n, point: CrashPoint::BeforeSync, disk: DiskFate::KeepUnsynced, down: 1_500 },
                "crash n2 disk keep-unsynced down 1.5ms point before-sync",
            ),
            (Fault::SyncFails { n, persisted: 3, visible: false, down: 1_000 }, "sync-fails n2 down 1ms persisted 3"),
        ];
        for (fault, expected) in rows {
            assert_eq!(fault.to_string(), expected);
        }
    }
}

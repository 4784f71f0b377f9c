//! In-memory buffer of the most recent log lines, for remote inspection of a node.
//!
//! The log itself goes to standard error and cannot be read back. Keys and values are never logged, so the buffer
//! contains none either. When it is full, the oldest line of the most frequent event is evicted, so that a burst does
//! not push out rare events.

use std::collections::VecDeque;
use std::fmt::{self, Write as _};
use std::sync::{Mutex, PoisonError};

use tracing::field::{Field, Visit};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::{FormatTime, SystemTime};
use tracing_subscriber::layer::Context;

use crate::observe::eviction::eviction_index;

/// Maximum number of lines kept: enough for a few of each event that a serious incident produces.
const LINES_MAX: usize = 100;
/// Longer lines are truncated to this length.
const LINE_BYTES_MAX: usize = 1_000;

/// One log line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LogLine {
    /// The timestamp, as it appears in the log.
    pub(crate) time: String,
    /// The severity.
    pub(crate) level: Level,
    /// The event name, such as `peer.silent`.
    pub(crate) event: String,
    /// The message, followed by its structured fields.
    pub(crate) text: String,
}

/// The most recent log lines, oldest first.
#[derive(Debug, Default)]
pub(crate) struct LogTail(Mutex<VecDeque<LogLine>>);

/// Returns the process-wide buffer.
pub(crate) fn log_tail() -> &'static LogTail {
    static TAIL: LogTail = LogTail(Mutex::new(VecDeque::new()));
    &TAIL
}

impl LogTail {
    /// Appends a line, evicting an older one if the buffer is full.
    pub(crate) fn push(&self, mut line: LogLine) {
        if line.text.len() > LINE_BYTES_MAX {
            line.text.truncate(line.text.floor_char_boundary(LINE_BYTES_MAX));
            line.text.push('…');
        }
        let mut lines = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        lines.push_back(line);
        if lines.len() > LINES_MAX {
            let at = eviction_index(&lines, |line| &line.event);
            lines.remove(at);
        }
    }

    /// Returns the buffered lines, oldest first.
    pub(crate) fn lines(&self) -> Vec<LogLine> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).iter().cloned().collect()
    }
}

impl<S: Subscriber> Layer<S> for &'static LogTail {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let mut visitor = EventVisitor::default();
        event.record(&mut visitor);
        let EventVisitor { event: name, text, fields } = visitor;
        let level = *event.metadata().level();
        self.push(LogLine { time: timestamp(), level, event: name, text: text + &fields });
    }
}

/// Returns the current time in the log's format.
pub(crate) fn timestamp() -> String {
    let mut time = String::new();
    // If the time cannot be formatted, the line has no timestamp.
    let _ = SystemTime.format_time(&mut Writer::new(&mut time));
    time
}

/// Collects the name, message and fields of a `tracing` event.
#[derive(Default)]
struct EventVisitor {
    event: String,
    text: String,
    fields: String,
}

impl Visit for EventVisitor {
    fn record_str(&mut self, field: &Field, value: &str) {
        match field.name() {
            "ev" => value.clone_into(&mut self.event),
            _ => self.record_debug(field, &format_args!("{value}")),
        }
    }

    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        let written = match field.name() {
            "message" => write!(self.text, "{value:?}"),
            name => write!(self.fields, "  {name}={value:?}"),
        };
        written.expect("writing to a String cannot fail");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tracing_subscriber::layer::SubscriberExt;

    #[test]
    fn most_recent_lines_are_kept_with_their_fields() {
        static TAIL: LogTail = LogTail(Mutex::new(VecDeque::new()));
        tracing::subscriber::with_default(tracing_subscriber::registry().with(&TAIL), || {
            for number in 0..=LINES_MAX {
                tracing::warn!(ev = "peer.silent", number, peer = "n2", "not a byte");
            }
            tracing::info!("{}", "é".repeat(LINE_BYTES_MAX));
        });
        let lines = TAIL.lines();
        assert_eq!(lines.len(), LINES_MAX);
        assert_eq!((lines[0].level, lines[0].event.as_str()), (Level::WARN, "peer.silent"));
        assert_eq!(lines[0].text, "not a byte  number=2  peer=n2");
        assert_eq!(lines[LINES_MAX - 1].text.chars().count(), LINE_BYTES_MAX / 2 + 1);
    }

    #[test]
    fn burst_of_one_event_does_not_evict_other_events() {
        let tail = LogTail::default();
        let line = |event: &str, text: usize| LogLine {
            time: String::new(),
            level: Level::INFO,
            event: event.to_owned(),
            text: text.to_string(),
        };
        tail.push(line("leader.elected", 0));
        (1..=3 * LINES_MAX).for_each(|number| tail.push(line("repair.diff", number)));
        let lines = tail.lines();
        assert_eq!((lines.len(), &lines[0]), (LINES_MAX, &line("leader.elected", 0)));
        assert_eq!(lines.last(), Some(&line("repair.diff", 3 * LINES_MAX)));
    }
}

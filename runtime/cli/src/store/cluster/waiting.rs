//! The progress of a command that waits for a change, and what blocks that change.

use std::time::{Duration, Instant};

use crate::shared::console::{Console, Progress};
use crate::store::error_reply::printable;

/// How long an obstacle must last before it is printed. Members restart, and reports lag, during a normal change.
const REPORT_AFTER: Duration = Duration::from_secs(3);

/// A progress indicator that also prints each lasting obstacle once.
pub(super) struct Waiting<'a> {
    console: &'a Console,
    progress: Progress,
    total: u64,
    /// The current obstacle, and since when it has lasted unless it has been printed.
    obstacle: Option<(String, Option<Instant>)>,
}

impl<'a> Waiting<'a> {
    pub(super) fn new(console: &'a Console, total: u64, unit: &'static str) -> Self {
        Self { console, progress: console.progress(total, unit), total, obstacle: None }
    }

    pub(super) fn update(&mut self, remaining: Option<u64>, obstacle: Option<String>) {
        self.progress.update(remaining.map_or(0, |remaining| self.total.saturating_sub(remaining)), String::new);
        if self.obstacle.as_ref().map(|(text, _)| text) != obstacle.as_ref() {
            self.obstacle = obstacle.map(|text| (text, Some(Instant::now())));
        }
        if let Some((text, since)) = &mut self.obstacle
            && since.take_if(|since| since.elapsed() >= REPORT_AFTER).is_some()
        {
            self.progress.print_above(|| self.console.note(format_args!("waiting: {text}")));
        }
    }

    pub(super) fn note(&self, line: &str) {
        self.progress.print_above(|| self.console.note(printable(line)));
    }

    pub(super) fn warn(&self, line: &str) {
        self.progress.print_above(|| self.console.print_diagnostic("warning", printable(line)));
    }

    /// Removes the indicator, and returns the last obstacle.
    pub(super) fn end(self) -> Option<String> {
        self.progress.end();
        self.obstacle.map(|(text, _)| text)
    }
}

/// Renders the result of a command as text: the verdict, then any further line.
pub(super) fn render(console: &Console, headline: &str, detail: Option<&str>) -> String {
    format!("{}\n{}", console.color_verdict(&printable(headline)), detail.map_or_default(|line| format!("{line}\n")))
}

//! The progress of a command that waits for a membership change, and what blocks that change.

use std::time::{Duration, Instant};

use super::replica_status::str_field;
use super::report::{Report, data_loss_warning, voter_majority_warning};
use crate::cli::console::{Console, Progress};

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

    pub(super) fn update(&mut self, remaining: u64, obstacle: Option<String>) {
        self.progress.update(self.total.saturating_sub(remaining), String::new);
        if self.obstacle.as_ref().map(|(text, _)| text) != obstacle.as_ref() {
            self.obstacle = obstacle.map(|text| (text, Some(Instant::now())));
        }
        if let Some((text, since)) = &mut self.obstacle
            && since.take_if(|since| since.elapsed() >= REPORT_AFTER).is_some()
        {
            self.progress.print_above(|| self.console.note(format_args!("waiting: {text}")));
        }
    }

    /// Removes the indicator, and returns the last obstacle.
    pub(super) fn end(self) -> Option<String> {
        self.progress.end();
        self.obstacle.map(|(text, _)| text)
    }
}

/// Returns what keeps any membership change from finishing. `joining` names a node that is expected to be unavailable.
pub(super) fn obstacle(report: &Report, joining: Option<&str>) -> Option<String> {
    voter_majority_warning(report.members())
        .or_else(|| unavailable_member(report, joining))
        .or_else(|| data_loss_warning(report))
}

/// Describes a member whose replicas can neither be moved nor be copied from.
pub(super) fn unavailable_member(report: &Report, joining: Option<&str>) -> Option<String> {
    let mut candidates = report.members().iter().filter(|member| Some(str_field(member, "name")) != joining);
    let member = candidates.find(|member| member["state"] != "up" && member["lost"] != true)?;
    let name = str_field(member, "name");
    Some(match str_field(member, "state") {
        "blank" => format!("{name} has lost its data; to readmit it: quorate cluster replace {name}"),
        _ => format!("{name} is down; start it, or if it will not come back: quorate cluster remove {name} --lost"),
    })
}

/// Renders the result of a command as text: the verdict, then any further line.
pub(super) fn render(console: &Console, headline: &str, detail: Option<&str>) -> String {
    format!("{}\n{}", console.color_verdict(headline), detail.map(|line| format!("{line}\n")).unwrap_or_default())
}

//! `quorate trace html`: renders a run as an HTML page.

use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use clap::Args;
use quorate_sim::causality::analyze_causes;
use quorate_sim::failure::{FailureContext, format_failure};
use quorate_sim::internal::fault_periods;
use quorate_sim::{Session, TimeTravel, VerdictWord, run};
use quorate_traces::words::counted;

use super::debugger::{RunPosition, seek_to};
use super::sim::WallClockStopwatch;
use super::sim::select::{Selection, Subject};
use super::why::describe_causes;
use crate::html::run::RunPage;
use crate::shared::console::{Console, Format, create, ignore_broken_pipe};
use crate::shared::exit::{CommandResult, Exit, Failure};
use crate::shared::files::Files;
use crate::shared::units;
use crate::shared::version;

/// Render a run as an HTML page: the messages between nodes, and the causes of a failure
#[derive(Args, Debug)]
pub(super) struct Html {
    /// A plan trace, a snapshot or a seed
    #[arg(value_parser = Subject::from_str, value_name = "TRACE|SEED")]
    subject: Subject,
    #[command(flatten)]
    selection: Selection,
    /// Output file
    #[arg(short, long, default_value = "run.html", value_name = "FILE")]
    output: PathBuf,
    /// Maximum size of the page; content that does not fit is omitted, with a note
    #[arg(long, default_value = "5MB", value_parser = units::size, value_name = "SIZE")]
    budget: u64,
    /// Event or time to open on, and to centre on if the run does not fit [default: the failure, or an application's first fault; otherwise the beginning]
    #[arg(long, value_parser = RunPosition::from_str, value_name = "EVENT|TIME")]
    at: Option<RunPosition>,
    /// Time to spend on finding the causes of a failure, by rerunning without each candidate; 0s disables this
    #[arg(long, default_value = "5s", value_parser = units::duration, value_name = "TIME")]
    why: Duration,
}

impl Html {
    pub(super) fn run(&self, console: &Console) -> CommandResult {
        Files::default().reads(self.subject.file()).writes("--output", [&self.output]).check()?;
        let (plan, _) = self.selection.plan(&self.subject, console)?;
        let report = run(&plan);
        let why_budget_ms = self.why.as_millis() as u64;
        let why =
            if why_budget_ms > 0 { analyze_causes(&plan, &WallClockStopwatch::start(), why_budget_ms) } else { None };
        let trace_file = match &self.subject {
            Subject::File(file) => file.display().to_string(),
            Subject::Seed(_) => String::new(),
        };
        // The page quotes commands, and `replay` refuses the flags of a seed for a file.
        let flags = if self.subject.file().is_some() { String::new() } else { self.selection.flags() };
        let subject = format!("{}{flags}", self.subject);
        let mut summary = match report.first() {
            None => {
                format!(
                    "{}: {}, {}",
                    if report.verdict == VerdictWord::Ok { "all properties hold" } else { "the run has no verdict" },
                    counted(report.events as usize, "event"),
                    counted(report.history.len(), "operation")
                )
            }
            Some(_) => {
                let failure_context =
                    FailureContext { commit: version::commit_state(), trace_file, ..FailureContext::default() };
                format_failure(&plan, &report, &failure_context)
            }
        };
        if let Some(why) = &why {
            summary += &describe_causes(why, (plan.ops.len(), plan.faults.len()));
        }
        // The clients of such a run may notice a fault long after it, but its trace has only the faults that they need.
        let has_frontend = plan.frontend.is_some();
        let first_fault =
            fault_periods(&plan).first().filter(|_| has_frontend).map(|fault| RunPosition::Time(fault.at));
        let around = self.at.or(first_fault).map(|position| {
            let session = Session::new(&plan).map_err(Failure::usage)?;
            let mut time_travel = TimeTravel::new(session);
            seek_to(&mut time_travel, position);
            Ok(time_travel.session().events())
        });
        let run_page = RunPage {
            plan: &plan,
            report: &report,
            report_text: summary,
            why: why.as_ref(),
            around: around.transpose()?,
            subject: &subject,
            bytes_max: self.budget,
        };
        let html = run_page.html().map_err(Failure::usage)?;
        let mut out = create(&self.output)?;
        ignore_broken_pipe(out.write_all(html.as_bytes()).and_then(|()| out.flush()))?;
        let (file, bytes) = (self.output.display(), html.len() as u64);
        if bytes > self.budget {
            console.print_diagnostic("warning", format!("--budget is too small: the smallest page has {bytes} bytes"));
        }
        let text = match console.format {
            Format::Text => format!(
                "{file}  {} kB  {} events\n",
                units::grouped(bytes.div_ceil(1_000)),
                units::grouped(report.events)
            ),
            Format::Json | Format::Jsonl => format!(
                "{}\n",
                serde_json::json!({
                    "schema": "quorate.page/1", "file": file.to_string(), "bytes": bytes, "events": report.events, "verdict": report.verdict,
                })
            ),
        };
        console.print(&crate::shared::console::ResultFile::default(), &text)?;
        Ok(Exit::Ok)
    }
}

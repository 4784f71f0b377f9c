//! `quorate trace html`: renders a run as an HTML page.

use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use clap::Args;
use quorate_sim::causality::why;
use quorate_sim::failure::{Circumstances, block};
use quorate_sim::{Journey, Session, run};
use quorate_traces::words::counted;

use super::console::{Console, Format, create, finish};
use super::debugger::{Place, walk_to};
use super::exit::{Ended, Exit, Failure};
use super::files::Files;
use super::sim::WallTime;
use super::sim::select::{Selection, Subject};
use super::why::needs;
use super::{units, version};
use crate::html::run::Picture;

/// Render a run as an HTML page: the messages between nodes, and the causes of a failure
#[derive(Args, Debug)]
pub(super) struct Html {
    /// A plan trace, or a seed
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
    /// Event or time to centre on if the run does not fit [default: the end of a failing run, otherwise the beginning]
    #[arg(long, value_parser = Place::from_str, value_name = "EVENT|TIME")]
    at: Option<Place>,
    /// Time to spend on finding the causes of a failure, by rerunning without each candidate; 0s disables this
    #[arg(long, default_value = "5s", value_parser = units::duration, value_name = "TIME")]
    why: Duration,
}

impl Html {
    pub(super) fn run(&self, console: &Console) -> Ended {
        Files::default().reads(self.subject.file()).writes("--output", [&self.output]).check()?;
        let (plan, _) = self.selection.plan(&self.subject)?;
        let report = run(&plan);
        let asked = self.why.as_millis() as u64;
        let why = if asked > 0 { why(&plan, &WallTime::start(), asked) } else { None };
        let trace_file = match &self.subject {
            Subject::File(file) => file.display().to_string(),
            Subject::Seed(_) => String::new(),
        };
        let subject = format!("{}{}", self.subject, self.selection.flags());
        let mut words = match report.first() {
            None => {
                format!(
                    "all properties hold: {}, {}",
                    counted(report.events as usize, "event"),
                    counted(report.history.len(), "operation")
                )
            }
            Some(_) => {
                let about = Circumstances { commit: version::commit_state(), trace_file, ..Circumstances::default() };
                block(&plan, &report, &about)
            }
        };
        if let Some(why) = &why {
            words += &needs(why, (plan.ops.len(), plan.faults.len()));
        }
        let around = self.at.map(|place| {
            let session = Session::new(&plan).map_err(Failure::usage)?;
            let mut journey = Journey::new(session);
            walk_to(&mut journey, place);
            Ok(journey.session().events())
        });
        let picture = Picture {
            plan: &plan,
            report: &report,
            words,
            why: why.as_ref(),
            around: around.transpose()?,
            subject: &subject,
            bytes_max: self.budget,
        };
        let html = picture.html().map_err(Failure::usage)?;
        let mut out = create(&self.output)?;
        finish(out.write_all(html.as_bytes()).and_then(|()| out.flush()))?;
        let (file, bytes) = (self.output.display(), html.len() as u64);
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
        console.print(&super::console::ResultFile::default(), &text)?;
        Ok(Exit::Ok)
    }
}

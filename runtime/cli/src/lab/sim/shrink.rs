//! `quorate sim shrink TRACE|SEED`: reduces a failing run to the operations and faults that the failure needs.

use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use clap::Args;
use quorate_sim::failure::{FailureContext, format_failure, trace};
use quorate_sim::shrink::shrink;
use quorate_traces::Origin;
use serde_json::json;

use super::WallClockStopwatch;
use super::resp::{self, Shrinker};
use super::select::{Selection, Subject};
use crate::shared::console::{Console, Format, ResultFile};
use crate::shared::exit::{CommandResult, Exit, Failure, OrExit};
use crate::shared::files::Files;
use crate::shared::units;
use crate::shared::version;

/// Shrink a failing run to a minimal trace
#[derive(Args, Debug)]
pub(crate) struct Shrink {
    /// A trace, a snapshot or a seed
    #[arg(value_parser = Subject::from_str, value_name = "TRACE|SEED")]
    subject: Subject,
    #[command(flatten)]
    selection: Selection,
    /// Time limit for shrinking
    #[arg(long, default_value = "60s", value_parser = units::duration, value_name = "TIME")]
    time: Duration,
    /// Output file for the shrunk trace
    #[arg(short, long, value_name = "FILE")]
    output: Option<PathBuf>,
}

impl Shrink {
    pub(super) fn run(&self, console: &Console) -> CommandResult {
        let (plan, original) = self.selection.plan(&self.subject, console)?;
        let name = match (&self.output, &original) {
            (Some(file), _) => file_stem(file),
            // The name comes from the file, so it must not choose the directory.
            (None, Some(trace)) => {
                trace.name.replace(|c: char| c.is_control() || std::path::is_separator(c), "_") + "-small"
            }
            (None, None) => format!("{:x}", plan.shape.seed),
        };
        let file = self
            .output
            .clone()
            .unwrap_or_else(|| PathBuf::from("target/quorate/sim").join(format!("{name}.trace.jsonl")));
        Files::default().reads(self.subject.file()).writes("--output", [&file]).check()?;
        let shrink: Shrinker = match plan.frontend {
            None => shrink,
            Some(_) if plan.scenario == resp::NAME => resp::scenario().map_err(Failure::usage)?.shrink,
            Some(_) => return Err(Failure::usage("only its test can shrink this trace; run that with QUORATE_REPLAY")),
        };
        let Some(shrunk) = shrink(&plan, &WallClockStopwatch::start(), self.time.as_millis() as u64) else {
            let error = anyhow::anyhow!("this run does not fail, so there is nothing to shrink");
            return Err(Failure { exit: Exit::NothingRun, error });
        };
        let origin = Origin {
            seed: original.as_ref().map_or(plan.shape.seed, |original| original.origin.seed),
            commit: version::commit().to_string(),
            shrunk_from_events: original.as_ref().and_then(|original| original.origin.shrunk_from_events),
            ..original.map_or_default(|original| original.origin)
        };
        trace(&name, version::core(), &shrunk.plan, &shrunk.report, origin).save(&file).or_exit(Exit::Io)?;
        let records = (shrunk.plan.ops.len(), shrunk.plan.faults.len());
        let text = match console.format {
            Format::Text => {
                let failure_context = FailureContext {
                    commit: version::commit_state(),
                    trace_file: file.display().to_string(),
                    ..FailureContext::default()
                };
                let stop_reason = if shrunk.out_of_time { "time limit reached" } else { "nothing more can be removed" };
                let from = (plan.ops.len(), plan.faults.len());
                format!(
                    "{}shrunk from {} operations and {} faults to {} and {} in {} runs; {stop_reason}\n",
                    format_failure(&shrunk.plan, &shrunk.report, &failure_context),
                    from.0,
                    from.1,
                    records.0,
                    records.1,
                    shrunk.runs,
                )
            }
            Format::Json | Format::Jsonl => {
                let object = json!({
                    "schema": "quorate.shrink/1", "file": file.display().to_string(), "operations": records.0,
                    "faults": records.1, "runs": shrunk.runs, "out_of_time": shrunk.out_of_time,
                    "digest": format!("q:{:016x}", shrunk.report.digest),
                });
                format!("{object}\n")
            }
        };
        console.print(&ResultFile::default(), &text)?;
        Ok(Exit::Violation)
    }
}

fn file_stem(file: &std::path::Path) -> String {
    let name = file.file_name().unwrap_or_default().to_string_lossy();
    name.split('.').next().unwrap_or_default().to_string()
}

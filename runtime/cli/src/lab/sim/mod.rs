//! `quorate sim`: runs many seeds, each simulating a whole cluster on one thread, and checks each run.
//!
//! The subcommands are `sim list`, `sim experiment`, `sim shrink`, `sim branch` and `sim merge`.

mod artefacts;
mod branch;
#[cfg(feature = "store")]
mod experiment;
mod failures;
pub(crate) mod history;
mod list;
mod merge;
pub(crate) mod own_cluster;
mod resp;
pub(crate) mod select;
mod shrink;
mod summary;
mod sweep;
pub(crate) mod verify;

use std::ops::Range;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};

use crate::shared::console::{Console, ResultFile};
use crate::shared::exit::{CommandResult, Failure};
use crate::shared::units;
use artefacts::ReportFormat;
use select::Selection;

/// Simulate a cluster for a range of seeds, check each run, and shrink the failures
#[derive(Args, Debug)]
#[command(args_conflicts_with_subcommands = true)]
pub(crate) struct Sim {
    #[command(subcommand)]
    command: Option<SimCommand>,
    #[command(flatten)]
    run: SweepArgs,
}

#[derive(Subcommand, Debug)]
enum SimCommand {
    List(list::List),
    #[cfg(feature = "store")]
    Experiment(experiment::Experiment),
    Shrink(shrink::Shrink),
    Branch(branch::Branch),
    Merge(merge::Merge),
    #[command(hide = true)]
    Digests(verify::Digests),
}

/// The flags of a sweep.
#[derive(Args, Debug)]
pub(crate) struct SweepArgs {
    #[command(flatten)]
    selection: Selection,
    /// Run a single seed, in decimal or 0x hexadecimal
    #[arg(long, value_parser = select::seed, conflicts_with = "seeds", value_name = "SEED")]
    seed: Option<u64>,
    /// Range of seeds, from A up to but excluding B
    #[arg(long, default_value = "0..200", value_parser = select::seeds, value_name = "A..B")]
    seeds: Range<u64>,
    /// Run every N-th seed, starting at offset I (from 0); defaults to the index in a Slurm array or a Kubernetes
    /// indexed job (with QUORATE_SHARDS), otherwise 0/1
    #[arg(long, value_parser = shard, value_name = "I/N")]
    shard: Option<(u64, u64)>,
    /// Number of seeds to run in parallel; defaults to the number of cores
    #[arg(short, long, value_parser = clap::value_parser!(u16).range(1..), value_name = "N")]
    jobs: Option<u16>,
    /// Stop after this time; unfinished seeds are not counted
    #[arg(long, value_parser = units::duration, value_name = "TIME")]
    time: Option<Duration>,
    /// Stop after this number of failing seeds
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..), value_name = "N")]
    fail_fast: Option<u64>,
    /// Time to spend on shrinking each of the first failures
    #[arg(long, default_value = "10s", value_parser = units::duration, value_name = "TIME")]
    shrink: Duration,
    /// Directory for failure traces, failures.txt and reports
    #[arg(long, default_value = "target/quorate/sim", value_name = "DIR")]
    out: PathBuf,
    /// Report formats to write to --out; github is added automatically if GITHUB_ACTIONS is true
    #[arg(long, value_delimiter = ',', value_enum, value_name = "LIST")]
    report: Vec<ReportFormat>,
    /// Fail if a planned kind of fault never fired
    #[arg(long, conflicts_with = "own_cluster")]
    require_coverage: bool,
    /// Write the client operations of --seed to FILE, for `quorate check`; omits keys with siblings, TTLs or transactions
    #[arg(long, requires = "seed", value_name = "FILE")]
    history: Option<PathBuf>,
    /// Skip the determinism check, which reruns a sample of the seeds and all failing seeds in another process
    #[arg(long)]
    no_verify_determinism: bool,
    #[command(flatten)]
    file: ResultFile,
}

impl Sim {
    pub(crate) fn run(self, console: &Console) -> CommandResult {
        match self.command {
            None => {
                let shard = match (self.run.shard, self.run.seed) {
                    (Some(shard), _) => shard,
                    // A single seed is an explicit request, so the shard of a job array does not apply.
                    (None, Some(_)) => (0, 1),
                    (None, None) => shard_from_env(&|name| std::env::var(name).ok()).map_err(Failure::usage)?,
                };
                sweep::run(&SweepArgs { shard: Some(shard), ..self.run }, console)
            }
            Some(SimCommand::List(list)) => list.run(console),
            #[cfg(feature = "store")]
            Some(SimCommand::Experiment(experiment)) => experiment.run(console),
            Some(SimCommand::Shrink(shrink)) => shrink.run(console),
            Some(SimCommand::Branch(branch)) => branch.run(console),
            Some(SimCommand::Merge(merge)) => merge.run(console),
            Some(SimCommand::Digests(digests)) => digests.run(),
        }
    }
}

impl SweepArgs {
    fn range(&self) -> Range<u64> {
        self.seed.map_or(self.seeds.clone(), |seed| seed..seed.saturating_add(1))
    }

    fn shard(&self) -> (u64, u64) {
        self.shard.unwrap_or((0, 1))
    }

    /// Returns the number of seeds in this shard.
    fn count(&self) -> u64 {
        let (range, (shard_index, shard_count)) = (self.range(), self.shard());
        let from = range.start.saturating_add(shard_index);
        range.end.saturating_sub(from).div_ceil(shard_count)
    }

    /// Returns the report formats requested by flag or by the environment.
    fn report_formats(&self) -> Vec<ReportFormat> {
        let mut formats = self.report.clone();
        if artefacts::is_github() && !formats.contains(&ReportFormat::Github) {
            formats.push(ReportFormat::Github);
        }
        formats
    }

    fn threads(&self) -> usize {
        let cores = || std::thread::available_parallelism().map_or(1, usize::from);
        // More threads than seeds would be idle, and the system may refuse to start tens of thousands.
        self.jobs.map_or_else(cores, usize::from).min(self.count().clamp(1, 1_024) as usize)
    }
}

/// Parses a shard such as `0/4`.
fn shard(text: &str) -> Result<(u64, u64), String> {
    let parsed = text
        .split_once('/')
        .and_then(|(shard_index, shard_count)| Some((shard_index.parse().ok()?, shard_count.parse().ok()?)));
    let valid = parsed.filter(|(shard_index, shard_count)| shard_index < shard_count);
    valid.ok_or_else(|| format!("'{text}' is not a valid shard; expected I/N with I less than N, such as 0/4 to 3/4"))
}

/// Returns the shard assigned by a job array, from Slurm's variables or from Kubernetes' together with
/// `QUORATE_SHARDS`.
fn shard_from_env(variable: &dyn Fn(&str) -> Option<String>) -> Result<(u64, u64), String> {
    let number = |name: &str| match variable(name).filter(|value| !value.is_empty()) {
        None => Ok(None),
        Some(value) => value.parse::<u64>().map(Some).map_err(|_| format!("{name} is '{value}', not a number")),
    };
    let slurm = (number("SLURM_ARRAY_TASK_ID")?, number("SLURM_ARRAY_TASK_COUNT")?);
    let (shard_index, shard_count) = match (slurm, number("JOB_COMPLETION_INDEX")?, number("QUORATE_SHARDS")?) {
        ((Some(id), Some(count)), _, _) => {
            let first = number("SLURM_ARRAY_TASK_MIN")?.unwrap_or(0);
            let stride = number("SLURM_ARRAY_TASK_STEP")?.unwrap_or(1).max(1);
            (id.saturating_sub(first) / stride, count)
        }
        (_, Some(index), Some(count)) => (index, count),
        _ => return Ok((0, 1)),
    };
    if shard_index < shard_count {
        Ok((shard_index, shard_count))
    } else {
        Err(format!(
            "invalid shard {shard_index} of {shard_count} from the job array: the index must be less than the count"
        ))
    }
}

/// A wall-clock stopwatch for the simulator's time budgets.
#[derive(Debug)]
pub(crate) struct WallClockStopwatch(std::time::Instant);

impl WallClockStopwatch {
    pub(crate) fn start() -> Self {
        WallClockStopwatch(std::time::Instant::now())
    }
}

impl quorate_sim::Stopwatch for WallClockStopwatch {
    fn elapsed_ms(&self) -> u64 {
        self.0.elapsed().as_millis() as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn job_array_variables_determine_the_shard() {
        let slurm = [("SLURM_ARRAY_TASK_ID", "7"), ("SLURM_ARRAY_TASK_COUNT", "4"), ("SLURM_ARRAY_TASK_MIN", "4")];
        let stride = [("SLURM_ARRAY_TASK_ID", "8"), ("SLURM_ARRAY_TASK_COUNT", "3"), ("SLURM_ARRAY_TASK_STEP", "4")];
        let kubernetes = [("JOB_COMPLETION_INDEX", "2"), ("QUORATE_SHARDS", "64")];
        for (variables, shard) in [
            (&slurm[..], Ok((3, 4))),
            (&slurm[..2], Err(())),
            (&stride, Ok((2, 3))),
            (&kubernetes, Ok((2, 64))),
            (&kubernetes[..1], Ok((0, 1))),
            (&[("SLURM_ARRAY_TASK_ID", "x")], Err(())),
            (&[], Ok((0, 1))),
        ] {
            let value = |name: &str| {
                variables.iter().find(|(variable_name, _)| *variable_name == name).map(|(_, value)| value.to_string())
            };
            assert_eq!(shard_from_env(&value).map_err(drop), shard, "{variables:?}");
        }
    }

    #[test]
    fn shard_index_must_be_less_than_count() {
        assert_eq!(shard("3/4"), Ok((3, 4)));
        for text in ["4/4", "0/0", "1", "a/b", "-1/2"] {
            assert!(shard(text).is_err(), "{text}");
        }
    }
}

//! The report of a failed simulation, and its trace.

use std::fmt;
use std::path::{Path, PathBuf};
use std::process::Command;

use quorate_sim::failure::trace;
use quorate_sim::internal::{describe_calls, describe_faults};
use quorate_traces::Origin;

use crate::run::Run;

/// The reason why a simulation has failed. Its text says how to repeat it.
#[derive(Clone)]
pub struct Failure {
    seed: Option<u64>,
    message: String,
    /// Further lines of the report, with their labels.
    details: Vec<(&'static str, String)>,
    trace: Option<PathBuf>,
}

impl Failure {
    /// Creates a failure that belongs to no run.
    pub(crate) fn new(message: impl Into<String>) -> Self {
        Self { seed: None, message: message.into(), details: Vec::new(), trace: None }
    }

    /// Describes a run of the test `name`, and saves its trace.
    pub(crate) fn of_run(name: &str, seed: Option<u64>, run: &Run, message: String) -> Self {
        let plan = run.to_plan();
        let faults = describe_faults(&plan);
        let mut details = vec![("faults", if faults.is_empty() { "none".to_owned() } else { faults.join("\n") })];
        let calls = describe_calls(&run.journal.events());
        details.extend((!calls.is_empty()).then(|| ("calls", calls.join("\n"))));

        let command = format!("cargo test {name} -- --exact --include-ignored");
        details.push(("repeat", seed.map_or(command.clone(), |seed| format!("QUORATE_SEED={seed:#x} {command}"))));

        let stem = format!("{}-{:x}", name.replace(|it: char| !it.is_ascii_alphanumeric(), "_"), run.report.seed);
        let folder = target_directory().unwrap_or_else(|error| {
            details.push(("trace", format!("goes to the temporary directory, because {error}")));
            std::env::temp_dir()
        });
        let file = folder.join(format!("quorate/tests/{stem}.trace.jsonl"));
        let origin = Origin { seed: run.report.seed, ..Origin::default() };
        let saved = trace(&stem, &quorate_sim::build_fingerprint(), &plan, &run.report, origin).save(&file);
        match &saved {
            Ok(()) => details.extend([
                ("shrunk", format!("QUORATE_REPLAY={} {command}", quoted(&file))),
                ("replay", format!("quorate replay {}", quoted(&file))),
                ("picture", format!("quorate trace html {}", quoted(&file))),
            ]),
            Err(error) => details.push(("trace", format!("not saved: {error}"))),
        }
        Self { seed, message, details, trace: saved.is_ok().then_some(file) }
    }

    /// Returns the lowest seed that has failed. There is none if the test fails in its first run, which has no faults.
    pub fn seed(&self) -> Option<u64> {
        self.seed
    }

    /// Returns the file for `quorate replay`, `quorate trace html` and `QUORATE_REPLAY`.
    pub fn trace(&self) -> Option<&Path> {
        self.trace.as_deref()
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.seed {
            Some(seed) => write!(f, "FAIL  seed {seed:#x}")?,
            None => f.write_str("FAIL")?,
        }
        self.message.lines().try_for_each(|line| write!(f, "\n  {line}"))?;
        self.details
            .iter()
            .try_for_each(|(label, text)| write!(f, "\n  {label:<8} {}", text.replace('\n', "\n           ")))
    }
}

/// The same as `Display`, because `unwrap` and a test that returns an error print this form.
impl fmt::Debug for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl std::error::Error for Failure {}

/// Asks Cargo for its target directory. The path of the test's executable does not tell: its layout is Cargo's own.
fn target_directory() -> Result<PathBuf, &'static str> {
    let cargo = std::env::var_os("CARGO").ok_or("Cargo has not started this test")?;
    let output = Command::new(cargo).args(["metadata", "--no-deps", "--format-version=1"]).output();
    let metadata = output.ok().and_then(|output| serde_json::from_slice::<serde_json::Value>(&output.stdout).ok());
    metadata
        .and_then(|metadata| Some(metadata["target_directory"].as_str()?.into()))
        .ok_or("`cargo metadata` has failed")
}

/// Returns a path as one word for a shell.
fn quoted(file: &Path) -> String {
    let text = file.display().to_string();
    let is_plain = text.chars().all(|it| it.is_ascii_alphanumeric() || "-_./".contains(it));
    if is_plain { text } else { format!("'{}'", text.replace('\'', "'\\''")) }
}

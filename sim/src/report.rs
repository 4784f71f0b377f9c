//! The report of a simulation run.

use crate::audit::Audit;
use crate::history::OpRecord;
use crate::keys::Keys;
use crate::oracle::Violation;
use quorate_traces::{Checkpoint, VerdictWord};
use serde::{Deserialize, Serialize};

/// The result of one run, as plain data.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Report {
    /// The name of the scenario.
    pub scenario: String,
    /// The seed.
    #[serde(with = "quorate_traces::names::seed")]
    pub seed: u64,
    /// The overall verdict.
    pub verdict: VerdictWord,
    /// The property violations, in the order in which they were found.
    pub violations: Vec<Violation>,
    /// The hash of everything that happened in the run.
    #[serde(with = "quorate_traces::names::digest")]
    pub digest: u64,
    /// The number of events processed.
    pub events: u64,
    /// The number of events that were message deliveries.
    pub deliveries: u64,
    /// The duration of the run in simulated time, in microseconds.
    pub sim_time: u64,
    /// The faults that fired and had an effect, and the coverage points that were reached.
    pub audit: Audit,
    /// The client operations and their outcomes.
    pub history: Vec<OpRecord>,
    /// Intermediate values of the digest.
    pub checkpoints: Vec<Checkpoint>,
    /// The number of the plan's directives that matched a message.
    pub directives_matched: u64,
    /// The key names, indexed by [`OpRecord::key`].
    pub keys: Vec<String>,
}

impl Report {
    /// Returns the first violation.
    pub fn first(&self) -> Option<&Violation> {
        self.violations.first()
    }

    /// Returns a string that groups similar failures: the violated property and the prefix of the key's keyspace.
    pub fn signature(&self) -> Option<String> {
        let first = self.first()?;
        let class = first.key.as_deref().map(|key| key.split_inclusive('/').next().unwrap_or("").to_owned());
        Some(match class.filter(|class| class.ends_with('/')) {
            Some(class) => format!("{} {class}", first.property.name()),
            None => first.property.name().to_owned(),
        })
    }

    /// Creates the report of a run that could not start because its plan is inconsistent.
    pub(crate) fn invalid_plan(seed: u64, scenario: &str, violation: Violation) -> Self {
        Self {
            scenario: scenario.to_owned(),
            seed,
            verdict: VerdictWord::Violation,
            violations: vec![violation],
            digest: 0,
            events: 0,
            deliveries: 0,
            sim_time: 0,
            audit: Audit::default(),
            history: Vec::new(),
            checkpoints: Vec::new(),
            directives_matched: 0,
            keys: Vec::new(),
        }
    }
}

pub(crate) fn key_names(keys: &Keys) -> Vec<String> {
    keys.iter().map(|info| info.name.clone()).collect()
}

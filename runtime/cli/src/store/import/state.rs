//! The progress of an import and the keys that it has skipped, as stored in the state file.

use std::io::ErrorKind;
use std::path::Path;

use serde::{Deserialize, Serialize};

use super::counters::Counters;
use super::source::Survey;
use super::target::KeyResult;
use crate::shared::exit::{Exit, Failure};
use crate::store::error_reply::printable;
use crate::store::new_file;
use crate::store::transfer::failure;
use crate::store::transfer::identity::{Identity, Resumption};
use crate::store::transfer::tally::{Outcome, Tally};

const SCHEMA: &str = "quorate.import-state/1";
/// Maximum number of skipped keys that are listed by name, and of the bytes of each.
const LISTED_KEYS_MAX: usize = 10_000;
const LISTED_KEY_BYTES_MAX: usize = 256;

/// Older files lack the optional fields, and those with a default.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct State {
    schema: String,
    /// The addresses of the source and the target.
    job: String,
    /// The cluster that has the copied keys.
    target: Option<Identity>,
    /// The value of the sentinel, if the target has accepted one before the first key.
    pub(super) sentinel: Option<String>,
    /// The part of the sentinel's key that tells this run from others. Without it, the key is named after the source.
    pub(super) run: Option<String>,
    /// The result of [`Survey::layout`] at the start.
    pub(super) layout: Vec<String>,
    /// The result of [`Survey::counters`] at the start.
    pub(super) counters: Option<Vec<Counters>>,
    /// The next cursor of each master; `None` once it is copied.
    pub(super) cursors: Vec<Option<u64>>,
    #[serde(flatten)]
    pub(super) keys: Tally,
    /// The number of copied keys that may have an extra sibling.
    #[serde(default)]
    pub(super) copied_without_all_replicas: u64,
    pub(super) skipped_keys: Vec<(Vec<u8>, String)>,
}

impl State {
    pub(super) fn new(job: String, source: &Survey, target: Identity, run: String) -> Self {
        Self {
            schema: SCHEMA.to_owned(),
            job,
            target: Some(target),
            run: Some(run),
            layout: source.layout(),
            counters: source.counters(&source.layout()),
            cursors: vec![Some(0); source.masters.len()],
            ..Self::default()
        }
    }

    /// Reads the state of an earlier attempt at the same job, if there was one.
    pub(super) fn load(path: &Path, job: &str) -> Result<Option<Self>, Failure> {
        let shown = path.display();
        let text = match std::fs::read(path) {
            Ok(text) => text,
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(failure(Exit::Io, format!("{shown}: {error}"))),
        };
        match Self::parse(&text) {
            None => Err(Failure::usage(format!("{shown} is not the state of an import; choose another --state"))),
            Some(earlier) if earlier.job != job => Err(Failure::usage(format!(
                "{shown} belongs to an unfinished import from {}; remove it, or choose another --state",
                printable(&earlier.job)
            ))),
            earlier => Ok(earlier),
        }
    }

    fn parse(text: &[u8]) -> Option<Self> {
        let is_valid = |state: &Self| state.schema == SCHEMA && state.cursors.len() == state.layout.len();
        serde_json::from_slice(text).ok().filter(is_valid)
    }

    pub(super) fn save(&self, path: &Path) -> Result<(), Failure> {
        let text = serde_json::to_vec(self).expect("the state has only string keys");
        new_file::write(path, text, new_file::PRIVATE, true)
    }

    /// Returns whether this state is known to belong to the cluster `target`.
    pub(super) fn is_for(&self, target: &Identity) -> bool {
        target.resumption(self.target.as_ref(), None) == Resumption::Continue
    }

    /// Decides whether this state is still valid for the source and the target.
    pub(super) fn resumption(&self, source: &Survey, target: &Identity) -> Resumption {
        let doubt = if !source.shows_restarts() {
            Some("without INFO, it is unknown whether the source has restarted since the last attempt")
        } else if source.masters_of(&self.layout).is_none() {
            Some("the source has restarted or moved slots since the last attempt")
        } else if !self.keys.is_balanced() {
            Some("the counts of the last attempt do not add up")
        } else {
            None
        };
        target.resumption(self.target.as_ref(), doubt)
    }

    /// Records the results of a page of the master at `at`, and the cursor after it.
    pub(super) fn add_page(&mut self, at: usize, next: Option<u64>, keys: Vec<Vec<u8>>, results: Vec<KeyResult>) {
        self.keys.list(keys.len() as u64);
        for (mut key, result) in keys.into_iter().zip(results) {
            match result {
                KeyResult::Copied => self.keys.record(Outcome::Copied, 1),
                KeyResult::CopiedWithoutAllReplicas => {
                    self.keys.record(Outcome::Copied, 1);
                    self.copied_without_all_replicas += 1;
                }
                KeyResult::Vanished => self.keys.record(Outcome::Vanished, 1),
                KeyResult::Skipped(reason) => {
                    self.keys.record(Outcome::Skipped(&reason), 1);
                    if self.skipped_keys.len() < LISTED_KEYS_MAX {
                        key.truncate(LISTED_KEY_BYTES_MAX);
                        self.skipped_keys.push((key, reason));
                    }
                }
            }
        }
        self.keys.assert_balanced();
        self.cursors[at] = next;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::transfer::identity::ClusterSummary;

    /// As release 0.3.0 writes it.
    const WITHOUT_IDENTITY: &str = r#"{"schema":"quorate.import-state/1","job":"cache:6379/0 to db:6379",
        "layout":["cache:6379 9f1c "],"cursors":[3584],"copied":1002,"copied_without_all_replicas":0,
        "skipped":{"its type is hash":1},"skipped_keys":[[[104],"its type is hash"]]}"#;

    #[test]
    fn state_without_an_identity_opens_but_is_not_resumed() {
        let state = State::parse(WITHOUT_IDENTITY.as_bytes()).unwrap();
        assert_eq!((state.keys.copied(), state.keys.skipped()), (1002, 1));
        let summary = ClusterSummary { name: "shop".into(), id: "1".into(), fingerprint: "2".into(), partitions: 16 };
        let target = Identity { summary, incarnations: vec!["a".into()] };
        let Resumption::StartOver(reason) = state.resumption(&Survey { masters: Vec::new() }, &target) else {
            panic!("the state is resumed or refused");
        };
        assert!(reason.contains("identity"), "{reason}");
    }
}

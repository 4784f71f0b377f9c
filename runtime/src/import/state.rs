//! The progress of an import and the keys that it has skipped, as stored in the state file.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::cli::console::Console;
use crate::cli::error_reply::printable;
use crate::cli::exit::{Exit, Failure};
use crate::cli::new_file;
use crate::cli::units::grouped;

const SCHEMA: &str = "quorate.import-state/1";
/// Maximum number of skipped keys that are listed by name, and of the bytes of each.
const LISTED_KEYS_MAX: usize = 10_000;
const LISTED_KEY_BYTES_MAX: usize = 256;

#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct State {
    schema: String,
    /// The source and the target.
    job: String,
    /// The process and the slots of each master. A cursor is valid only while they stay the same.
    layout: Vec<String>,
    /// The next cursor of each master; `None` once it is copied.
    pub(super) cursors: Vec<Option<u64>>,
    pub(super) copied: u64,
    /// The number of copied keys that may have an extra sibling.
    #[serde(default)]
    pub(super) copied_without_all_replicas: u64,
    /// The number of skipped keys for each reason.
    pub(super) skipped: BTreeMap<String, u64>,
    pub(super) skipped_keys: Vec<(Vec<u8>, String)>,
}

impl State {
    /// Reads the state of an earlier attempt, or writes a new one.
    pub(super) fn resume(console: &Console, path: &Path, job: String, layout: Vec<String>) -> Result<Self, Failure> {
        let shown = path.display();
        let earlier = match std::fs::read(path) {
            Err(error) if error.kind() == ErrorKind::NotFound => None,
            Err(error) => return Err(Failure { exit: Exit::Io, error: anyhow::anyhow!("{shown}: {error}") }),
            Ok(text) => {
                let is_valid = |state: &Self| state.schema == SCHEMA && state.cursors.len() == state.layout.len();
                let invalid =
                    || Failure::usage(format!("{shown} is not the state of an import; choose another --state"));
                Some(serde_json::from_slice(&text).ok().filter(is_valid).ok_or_else(invalid)?)
            }
        };
        match earlier {
            Some(earlier) if earlier.job != job => {
                return Err(Failure::usage(format!(
                    "{shown} belongs to an unfinished import from {}; remove it, or choose another --state",
                    printable(&earlier.job)
                )));
            }
            Some(earlier) if earlier.layout == layout => {
                console.note(format!("resuming after {} keys; remove {shown} to start over", grouped(earlier.copied)));
                return Ok(earlier);
            }
            Some(_) => console.note("the source has restarted or moved slots since the last attempt; starting over"),
            None => {}
        }
        let state =
            Self { schema: SCHEMA.to_owned(), job, cursors: vec![Some(0); layout.len()], layout, ..Self::default() };
        state.save(path).map(|()| state)
    }

    pub(super) fn save(&self, path: &Path) -> Result<(), Failure> {
        let text = serde_json::to_vec(self).expect("the state has only string keys");
        new_file::write(path, text, new_file::PRIVATE, true)
    }

    pub(super) fn skip(&mut self, mut key: Vec<u8>, reason: String) {
        if self.skipped_keys.len() < LISTED_KEYS_MAX {
            key.truncate(LISTED_KEY_BYTES_MAX);
            self.skipped_keys.push((key, reason.clone()));
        }
        self.count_skipped(reason, 1);
    }

    pub(super) fn count_skipped(&mut self, reason: String, keys: u64) {
        *self.skipped.entry(reason).or_default() += keys;
    }

    pub(super) fn skipped_count(&self) -> u64 {
        self.skipped.values().sum()
    }
}

//! Run results: a verdict or an error for each source, and one exit code for the whole run.

use super::checked::CheckedHistory;
use crate::certificate::CertificateError;
use crate::format::read::ReadError;
use crate::report::Verdict;
use crate::run::render;
use crate::txn;
use std::io;
use std::path::PathBuf;
use std::time::Duration;

/// The result for one source.
#[derive(Debug)]
pub struct FileReport {
    /// The source's name.
    pub name: String,
    /// The verdict, or the error that prevented one.
    pub outcome: Result<FileVerdict, RunError>,
}

/// The reason a source has no verdict.
#[derive(Debug, thiserror::Error)]
pub enum RunError {
    /// The source could not be read, so nothing was checked.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// The replica dump could not be read.
    #[error("{}: {error}", file.display())]
    Dump {
        /// The dump file.
        file: PathBuf,
        /// The read error.
        error: ReadError,
    },
    /// The export file could not be written.
    #[error("{}: {error}", file.display())]
    Export {
        /// The export file.
        file: PathBuf,
        /// The I/O error.
        error: io::Error,
    },
    /// The history has no client operations, so nothing was checked.
    #[error("nothing was checked: the history has no client operations{}", format_notes(notes))]
    Nothing {
        /// Parser notes on skipped input.
        notes: Vec<String>,
    },
    /// The history was not exported, because the export could get a different verdict.
    #[error("{}: not exported: {reason}", file.display())]
    NotExported {
        /// The export file.
        file: PathBuf,
        /// The part of the history that the export format cannot represent.
        reason: String,
    },
    /// The requested level is not defined for this kind of history. The message lists the supported levels.
    #[error("{0}")]
    NotDefined(String),
    /// A transactional finding does not follow from the history: a bug in the checker.
    #[error("the verdict is wrong: the verifier rejected its evidence: {0}")]
    Transactions(#[from] txn::FindingRefusal),
    /// A certificate failed verification: a bug in the checker, so none of its verdicts can be trusted.
    #[error("the verdict on key {key} is wrong: the verifier rejected its certificate: {refusal}")]
    Certificate {
        /// The key.
        key: String,
        /// The verifier's reason.
        refusal: CertificateError,
    },
}

fn format_notes(notes: &[String]) -> String {
    if notes.is_empty() { String::new() } else { format!(" ({})", notes.join("; ")) }
}

impl RunError {
    /// Returns the exit code: 2 for bad input, 3 if memory or time ran out, 4 if there was nothing to check, 70 for a
    /// wrong verdict, and 74 for an I/O error.
    pub fn exit_code(&self) -> u8 {
        match self {
            RunError::Certificate { .. } | RunError::Transactions(_) => 70,
            RunError::Nothing { .. } => 4,
            RunError::NotDefined(_) | RunError::NotExported { .. } => 2,
            // A corrupt archive is bad input, not an I/O failure.
            RunError::Read(ReadError::Io(error)) if error.kind() == io::ErrorKind::InvalidData => 2,
            RunError::Read(ReadError::Io(_))
            | RunError::Dump { error: ReadError::Io(_), .. }
            | RunError::Export { .. } => 74,
            RunError::Read(ReadError::Memory { .. } | ReadError::Ended(_))
            | RunError::Dump { error: ReadError::Memory { .. } | ReadError::Ended(_), .. } => 3,
            RunError::Read(ReadError::Line { .. }) | RunError::Dump { error: ReadError::Line { .. }, .. } => 2,
        }
    }
}

/// The verdict and reports for one source.
#[derive(Debug)]
pub struct FileVerdict {
    /// Ok, violation or unknown.
    pub verdict: Verdict,
    /// The number of operations in the history.
    pub operations: usize,
    /// The human-readable report.
    pub text: String,
    /// The machine-readable report: one JSON object on a single line.
    pub json: String,
    /// The number of certificates verified.
    pub verified: usize,
    /// The time spent reading and checking.
    pub took: Duration,
    /// The history and its findings, if `RunOptions::keep` is set.
    pub judged: Option<CheckedHistory>,
}

/// The results for all sources.
#[derive(Debug, Default)]
pub struct RunReport {
    /// One result per source, in the order given.
    pub files: Vec<FileReport>,
}

impl RunReport {
    /// Returns the exit code: 0 for ok, 1 for a violation, 3 for unknown, 4 if there was nothing to check, or the code
    /// of a [`RunError`]. When sources differ, the precedence is 70, 1, 2, 74, 3, 4.
    pub fn exit_code(&self) -> u8 {
        const ORDER: [u8; 7] = [70, 1, 2, 74, 3, 4, 0];
        let code = |file: &FileReport| match &file.outcome {
            Ok(found) => found.verdict.exit_code(),
            Err(error) => error.exit_code(),
        };
        let rank = |code: u8| ORDER.iter().position(|other| *other == code).expect("every exit code is in ORDER");
        self.files.iter().map(code).min_by_key(|code| rank(*code)).unwrap_or(4)
    }

    /// Returns the worst verdict, or `None` if no source has one.
    pub fn verdict(&self) -> Option<Verdict> {
        self.files.iter().filter_map(FileReport::verdict).max()
    }

    /// Returns the human-readable report for all sources.
    pub fn text(&self) -> String {
        let mut text = String::new();
        for file in &self.files {
            match &file.outcome {
                Ok(found) => text.push_str(&found.text),
                Err(error) if file.verdict().is_some() => {
                    text.push_str(&format!("UNKNOWN  {}\n", crate::escape(&format!("{}: {error}", file.name))));
                }
                Err(error @ (RunError::Certificate { .. } | RunError::Transactions(_))) => {
                    text.push_str(&format!("OUR FAULT  {}\n", crate::escape(&format!("{}: {error}", file.name))));
                }
                Err(error @ RunError::Nothing { .. }) => {
                    text.push_str(&format!("NOTHING  {}\n", crate::escape(&format!("{}: {error}", file.name))));
                }
                Err(error) => {
                    text.push_str(&format!("BAD INPUT  {}\n", crate::escape(&format!("{}: {error}", file.name))))
                }
            }
        }
        text
    }

    /// Returns the machine-readable report: one JSON object per line.
    pub fn json(&self) -> String {
        let mut text = String::new();
        for file in &self.files {
            text.push_str(&file.json());
            text.push('\n');
        }
        text
    }
}

impl FileReport {
    /// Returns the verdict: `None` for bad input, and `Unknown` for input that was too large to check.
    pub fn verdict(&self) -> Option<Verdict> {
        match &self.outcome {
            Ok(found) => Some(found.verdict),
            Err(error) => (error.exit_code() == Verdict::Unknown.exit_code()).then_some(Verdict::Unknown),
        }
    }

    /// Returns the machine-readable report: one JSON object on a single line.
    pub fn json(&self) -> String {
        match &self.outcome {
            Ok(found) => found.json.clone(),
            Err(error) => render::error_json(&self.name, error.exit_code(), &error.to_string()),
        }
    }
}

//! What becomes of a source: a verdict, or why there is none; and of several, one exit code.

use super::checked::Judged;
use crate::certificate::Refusal;
use crate::format::read::ReadError;
use crate::report::Verdict;
use crate::run::render;
use crate::txn;
use std::io;
use std::path::PathBuf;
use std::time::Duration;

/// What became of one source.
#[derive(Debug)]
pub struct FileReport {
    /// Its name.
    pub name: String,
    /// The verdict, or why there is none.
    pub outcome: Result<FileVerdict, RunError>,
}

/// Why a source has no verdict.
#[derive(Debug, thiserror::Error)]
pub enum RunError {
    /// It could not be read. Nothing of it was judged.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// The dump that belongs to it could not be read.
    #[error("{}: {error}", file.display())]
    Dump {
        /// The dump.
        file: PathBuf,
        /// What is wrong with it.
        error: ReadError,
    },
    /// The export could not be written.
    #[error("{}: {error}", file.display())]
    Export {
        /// Where it should have gone.
        file: PathBuf,
        /// Why it did not.
        error: io::Error,
    },
    /// There is no operation of a client, so nothing was judged.
    #[error("nothing was judged: no operation of a client{}", in_brackets(notes))]
    Nothing {
        /// What was passed over.
        notes: Vec<String>,
    },
    /// The export would not have the same verdict.
    #[error("{}: not exported: {reason}", file.display())]
    NotExported {
        /// Where it should have gone.
        file: PathBuf,
        /// What has no place in that form.
        reason: String,
    },
    /// What was asked is not defined for what the history is of; the words name what is.
    #[error("{0}")]
    NotDefined(String),
    /// A finding about transactions does not follow from the history: the judge is wrong.
    #[error("the verdict is wrong, what shows it is refused: {0}")]
    Transactions(#[from] txn::FindingRefusal),
    /// A certificate does not hold: a judge is wrong, and no verdict of it may be trusted.
    #[error("the verdict on key {key} is wrong, its certificate is refused: {refusal}")]
    Certificate {
        /// The key.
        key: String,
        /// What the verifier says.
        refusal: Refusal,
    },
}

fn in_brackets(notes: &[String]) -> String {
    if notes.is_empty() { String::new() } else { format!(" ({})", notes.join("; ")) }
}

impl RunError {
    /// 4 where there was nothing to judge, 70 for a wrong verdict, 74 where bytes could not be had or put, 3 where memory or time did not suffice, 2 for bad input.
    pub fn exit_code(&self) -> u8 {
        match self {
            RunError::Certificate { .. } | RunError::Transactions(_) => 70,
            RunError::Nothing { .. } => 4,
            RunError::NotDefined(_) | RunError::NotExported { .. } => 2,
            // What cannot be unpacked is bad input.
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

/// What was found out about one source.
#[derive(Debug)]
pub struct FileVerdict {
    /// Ok, violation or unknown.
    pub verdict: Verdict,
    /// How many operations.
    pub operations: usize,
    /// The report for readers.
    pub text: String,
    /// The report for programs: one JSON object without line breaks.
    pub json: String,
    /// How many certificates were verified.
    pub verified: usize,
    /// How long reading and judging took.
    pub took: Duration,
    /// The history with its findings, where [`super::RunOptions::keep`] asks for it.
    pub judged: Option<Judged>,
}

/// What became of all sources.
#[derive(Debug, Default)]
pub struct RunReport {
    /// In the order given.
    pub files: Vec<FileReport>,
}

impl RunReport {
    /// 0 ok, 1 violation, 3 unknown, 4 nothing was given or judged, and the codes of [`RunError`]. Of several the first in
    /// the order 70, 1, 2, 74, 3, 4.
    pub fn exit_code(&self) -> u8 {
        const ORDER: [u8; 7] = [70, 1, 2, 74, 3, 4, 0];
        let code = |file: &FileReport| match &file.outcome {
            Ok(found) => found.verdict.exit_code(),
            Err(error) => error.exit_code(),
        };
        let rank = |code: u8| ORDER.iter().position(|other| *other == code).expect("every code has its place");
        self.files.iter().map(code).min_by_key(|code| rank(*code)).unwrap_or(4)
    }

    /// The worst verdict of all that were found; `None` if there was none.
    pub fn verdict(&self) -> Option<Verdict> {
        self.files.iter().filter_map(FileReport::verdict).max()
    }

    /// Everything for readers.
    pub fn text(&self) -> String {
        let mut text = String::new();
        for file in &self.files {
            match &file.outcome {
                Ok(found) => text.push_str(&found.text),
                Err(error) if file.verdict().is_some() => {
                    text.push_str(&format!("UNKNOWN  {}: {error}\n", file.name));
                }
                Err(error @ (RunError::Certificate { .. } | RunError::Transactions(_))) => {
                    text.push_str(&format!("OUR FAULT  {}: {error}\n", file.name));
                }
                Err(error @ RunError::Nothing { .. }) => {
                    text.push_str(&format!("NOTHING  {}: {error}\n", file.name));
                }
                Err(error) => text.push_str(&format!("BAD INPUT  {}: {error}\n", file.name)),
            }
        }
        text
    }

    /// Everything for programs: one JSON object a line.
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
    /// What is known: nothing at all of an input that is bad, unknown of one that was too large to judge.
    pub fn verdict(&self) -> Option<Verdict> {
        match &self.outcome {
            Ok(found) => Some(found.verdict),
            Err(error) => (error.exit_code() == Verdict::Unknown.exit_code()).then_some(Verdict::Unknown),
        }
    }

    /// The same for programs: one JSON object without line breaks.
    pub fn json(&self) -> String {
        match &self.outcome {
            Ok(found) => found.json.clone(),
            Err(error) => render::error_json(&self.name, error.exit_code(), &error.to_string()),
        }
    }
}

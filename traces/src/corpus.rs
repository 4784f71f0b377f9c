//! The regression corpus: committed traces of small runs that once failed or are expected to fail.
//!
//! A corpus is a directory of `NAME.trace.jsonl` files. Its size is limited on purpose: a large trace has not been
//! shrunk and is unreadable. [`index`] describes its traces in Markdown.

use crate::{PlanTrace, TraceError, VerdictWord};
use std::fmt::Write;
use std::path::{Path, PathBuf};

/// Maximum size of one committed trace.
pub const TRACE_BYTES_MAX: u64 = 64 << 10;
/// Maximum total size of the committed traces.
pub const CORPUS_BYTES_MAX: u64 = 1 << 20;
/// The file name suffix of plan traces.
const SUFFIX: &str = ".trace.jsonl";

/// One trace in the corpus.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Committed {
    /// The path of its file.
    pub file: PathBuf,
    /// The size of the file.
    pub bytes: u64,
    /// The parsed trace.
    pub trace: PlanTrace,
}

/// Loads every plan trace in a directory, sorted by name. Other files are ignored.
///
/// # Errors
/// Fails if the directory or any trace cannot be read.
pub fn load_all(folder: &Path) -> Result<Vec<Committed>, TraceError> {
    let directory_error = |source| TraceError::File { file: folder.to_path_buf(), source };
    let mut files = Vec::new();
    for entry in std::fs::read_dir(folder).map_err(directory_error)? {
        let file = entry.map_err(directory_error)?.path();
        if file.to_str().is_some_and(|name| name.ends_with(SUFFIX)) {
            files.push(file);
        }
    }
    files.sort();
    let committed = |file: PathBuf| {
        let trace = PlanTrace::load(&file)?;
        let bytes = match std::fs::metadata(&file) {
            Ok(metadata) => metadata.len(),
            Err(source) => return Err(TraceError::File { file, source }),
        };
        Ok(Committed { file, bytes, trace })
    };
    files.into_iter().map(committed).collect()
}

/// Returns the index page of a corpus as Markdown.
#[must_use]
pub fn index(traces: &[Committed]) -> String {
    let mut page = String::from(
        "# Regression traces\n\n\
         Each file is a run of a whole cluster that once failed or is expected to fail. Read one with\n\
         `quorate trace show FILE`, run it with `quorate replay FILE`, and run all with `quorate trace check-all`.\n",
    );
    for Committed { trace, .. } in traces {
        let PlanTrace { name, plan, expect, origin, .. } = trace;
        let _ = write!(page, "\n## {name}\n\n{}\n\n", origin.story);
        let expected = match (expect.verdict, &expect.property) {
            (VerdictWord::Ok, _) => "all properties hold".to_string(),
            (VerdictWord::Violation, Some(property)) => format!("`{property}` is violated"),
            (VerdictWord::Violation, None) => "a property is violated".to_string(),
            (VerdictWord::Unknown, _) => "a budget is exhausted".to_string(),
        };
        let (nodes, ops, faults) = (plan.shape.cluster.nodes, plan.ops.len(), plan.faults.len());
        let _ = write!(page, "Expected: {expected}. {nodes} nodes, {ops} operations, {faults} faults");
        if let Some(violated) = &origin.violated {
            let _ = write!(page, ". Originally violated `{violated}`");
        }
        page.push_str(".\n");
    }
    page
}

//! Reads the lists of documented names, `fixtures/*.txt`.
//!
//! ```text
//! # A comment.
//! [healthy]
//! http GET /v1/ring => status=200
//!     .schema="quorate.ring/1" .epoch:number
//! ```
//!
//! `[stage]` names the state of the product in which the entries below it are checked; `mod.rs` defines the stages.
//! An entry is a [probe](super::probe), `=>`, and the [facts](super::facts) that the probe must find, which continue
//! on indented lines. Within a stage, entries run in the order of file names and lines.

use std::fs;
use std::path::{Path, PathBuf};

/// One probe and the names that it must find.
pub(crate) struct Entry {
    /// File name and line number.
    pub(crate) location: String,
    pub(crate) stage: String,
    pub(crate) probe: String,
    pub(crate) expected: Vec<String>,
}

const LISTS: [&str; 10] = [
    "command-line.txt",
    "configuration.txt",
    "environment.txt",
    "error-prefixes.txt",
    "exit-codes.txt",
    "http-routes.txt",
    "json-fields.txt",
    "log-events.txt",
    "metrics.txt",
    "resp-commands.txt",
];

pub(crate) fn fixtures() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/acceptance/documented_names/fixtures")
}

/// Returns the entries of all lists.
pub(crate) fn entries() -> Vec<Entry> {
    LISTS.into_iter().flat_map(read).collect()
}

fn read(list: &str) -> Vec<Entry> {
    let text = fs::read_to_string(fixtures().join(list)).unwrap();
    let names = |text: &str| text.split_whitespace().map(str::to_owned).collect::<Vec<_>>();
    let mut entries: Vec<Entry> = Vec::new();
    let mut stage = "";
    for (line, number) in text.lines().zip(1..).filter(|(line, _)| !line.is_empty() && !line.starts_with('#')) {
        let location = format!("{list}:{number}");
        if let Some(name) = line.strip_circumfix('[', ']') {
            stage = name;
        } else if let (true, Some(entry)) = (line.starts_with(' '), entries.last_mut()) {
            entry.expected.extend(names(line));
        } else {
            let (probe, expected) = line.split_once(" =>").unwrap_or_else(|| panic!("{location}: expected `=>`"));
            entries.push(Entry {
                location,
                stage: stage.to_owned(),
                probe: probe.to_owned(),
                expected: names(expected),
            });
        }
    }
    assert!(!entries.is_empty(), "{list} has no entries");
    for entry in &entries {
        assert!(!entry.expected.is_empty(), "{}: the entry expects nothing", entry.location);
    }
    entries
}

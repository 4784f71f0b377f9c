//! Finds names in the string literals of the workspace's non-test source.

use std::fs;
use std::path::Path;

use cargo_metadata::MetadataCommand;

use super::facts::{Facts, is_in_word};

/// Returns the first word of every string literal, plus `ev=word` where the literal is the `ev` field of a log line.
pub(crate) fn literals() -> Facts {
    let manifest = Path::new(env!("CARGO_MANIFEST_DIR")).join("Cargo.toml");
    let metadata = MetadataCommand::new().no_deps().manifest_path(manifest).exec().unwrap();
    let mut facts = Facts::new();
    for package in &metadata.packages {
        add_literals(&mut facts, package.manifest_path.with_file_name("src").as_std_path());
    }
    facts
}

fn add_literals(facts: &mut Facts, path: &Path) {
    if path.file_stem().is_some_and(|name| name.to_string_lossy().ends_with("tests")) {
        return;
    }
    if path.is_dir() {
        fs::read_dir(path).unwrap().for_each(|entry| add_literals(facts, &entry.unwrap().path()));
    } else if path.extension().is_some_and(|extension| extension == "rs") {
        let text = fs::read_to_string(path).unwrap();
        let code = text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
        for line in code.lines().filter(|line| !line.trim_start().starts_with("//")) {
            for (at, _) in line.match_indices('"') {
                let word = line[at + 1..].split(|character| !is_in_word(character)).next().unwrap_or_default();
                facts.insert(word.to_owned());
                if line[..at].ends_with("ev = ") {
                    facts.insert(format!("ev={word}"));
                }
            }
        }
    }
}

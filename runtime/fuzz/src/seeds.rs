//! Seed inputs, derived from the repository's fixtures when a target starts.
//!
//! `run` unpacks the fixtures into `QUORATE_FUZZ_FIXTURES` and names the corpus in `QUORATE_FUZZ_CORPUS`. Without these
//! variables a target writes no seeds.

use std::path::{Path, PathBuf};
use std::{env, fs};

use xxhash_rust::xxh3::xxh3_64;

/// Reads fixtures and adds inputs to a corpus.
pub struct Seeds {
    fixtures: PathBuf,
    corpus: PathBuf,
}

/// Calls `add_seeds` if the environment names the fixtures and a corpus.
pub fn write(add_seeds: impl FnOnce(&Seeds)) {
    if let Some((fixtures, corpus)) = env::var_os("QUORATE_FUZZ_FIXTURES").zip(env::var_os("QUORATE_FUZZ_CORPUS")) {
        add_seeds(&Seeds { fixtures: fixtures.into(), corpus: corpus.into() });
    }
}

impl Seeds {
    /// Adds the input that consists of `mode` and `data`.
    pub fn add(&self, mode: u8, data: &[u8]) {
        let input = [&[mode], data].concat();
        fs::write(self.corpus.join(format!("seed-{mode}-{:016x}", xxh3_64(&input))), input).unwrap();
    }

    /// Returns the content of every fixture below `folder` whose name ends with `suffix`.
    ///
    /// # Panics
    /// Panics if there is none, so that a target cannot silently lose its seeds.
    pub fn files(&self, folder: &str, suffix: &str) -> Vec<Vec<u8>> {
        let mut files = Vec::new();
        collect(&self.fixtures.join(folder), suffix, &mut files);
        assert!(!files.is_empty(), "no fixture matches {folder}/**/*{suffix}");
        files
    }
}

fn collect(folder: &Path, suffix: &str, files: &mut Vec<Vec<u8>>) {
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            collect(&path, suffix, files);
        } else if path.to_string_lossy().ends_with(suffix) {
            files.push(fs::read(path).unwrap());
        }
    }
}

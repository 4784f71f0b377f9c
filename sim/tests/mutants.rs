//! Checks, without building anything, that the mutants still apply to the source. Requires `python3`.

use std::path::Path;
use std::process::Command;

/// Runs Python in the mutants directory and returns its standard output.
fn python(arguments: &[&str]) -> String {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("mutants");
    let output = Command::new("python3").arg("-B").args(arguments).current_dir(directory).output();
    let output = output.expect("this test needs python3 on the PATH");
    let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(output.status.success(), "{stdout}{}", String::from_utf8_lossy(&output.stderr));
    stdout
}

#[test]
fn every_mutant_snippet_matches_exactly_once() {
    let stdout = python(&["hunt", "--check"]);
    let applied: usize = stdout.split(' ').next().and_then(|count| count.parse().ok()).expect("a count comes first");
    assert!(applied > 100, "{stdout}");
}

#[test]
fn snippet_matcher_passes_its_examples() {
    assert!(python(&["-m", "doctest", "-v", "snippets.py"]).contains("4 passed"));
}

//! Checks that the mutants still apply to the source, and tests `hunt` on a tiny workspace. Requires `python3`.

use std::fs;
use std::path::{Path, PathBuf};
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
    let stdout = python(&["hunt", "--check-snippets"]);
    let applied: usize = stdout.split(' ').next().and_then(|count| count.parse().ok()).expect("a count comes first");
    assert!(applied > 100, "{stdout}");
}

#[test]
fn switches_pass_their_examples() {
    assert!(python(&["-m", "doctest", "-v", "bodies.py"]).contains("6 passed"));
}

#[test]
fn snippet_matcher_passes_its_examples() {
    assert!(python(&["-m", "doctest", "-v", "snippets.py"]).contains("4 passed"));
}

const MANIFEST: &str = "[workspace]\nmembers = ['core']\nresolver = '3'\n[profile.sweep]\ninherits = 'dev'\n";
const LOCK_FILE: &str = "version = 4\n[[package]]\nname = 'quorate-core'\nversion = '0.0.0'\n";
const LIBRARY: &str = "
const TWO: u32 = 2;
pub fn double(number: u32) -> u32 { number * TWO }
pub fn halve(number: u32) -> u32 { number / 2 }
#[test] fn doubles() { assert_eq!(double(3), 6); }
#[test] fn always_fails() { assert_eq!(halve(3), 7); }
";

/// Creates a workspace with a copy of `hunt`, and with mutants that each have a name, a test and one edit.
fn workspace(name: &str, mutants: &[[&str; 4]]) -> PathBuf {
    let root = Path::new(env!("CARGO_TARGET_TMPDIR")).join(name);
    let write = |path: &str, text: &str| {
        fs::create_dir_all(root.join(path).parent().unwrap()).unwrap();
        fs::write(root.join(path), text).unwrap();
    };
    if root.exists() {
        fs::remove_dir_all(&root).unwrap();
    }
    write("Cargo.toml", MANIFEST);
    write("Cargo.lock", LOCK_FILE);
    write("core/Cargo.toml", "[package]\nname = \"quorate-core\"\nedition = '2024'\n");
    write("core/src/lib.rs", LIBRARY);
    for script in ["hunt", "bodies.py", "builds.py", "scratch.py", "snippets.py", "trials.py"] {
        let original = Path::new(env!("CARGO_MANIFEST_DIR")).join("mutants").join(script);
        write(&format!("sim/mutants/{script}"), &fs::read_to_string(original).unwrap());
    }
    for [name, test, find, replace] in mutants {
        let text = format!("Oracle: *\nTest: {test}\n\n--- find\n{find}\n--- replace\n{replace}\n");
        write(&format!("sim/mutants/{name}.mutant"), &text);
    }
    root
}

/// Runs a `hunt` that must fail, and returns its output.
fn failing_hunt(root: &Path, flags: &[&str]) -> String {
    let mut hunt = Command::new("python3");
    let output = hunt.arg(root.join("sim/mutants/hunt")).args(flags).env_remove("CARGO_TARGET_DIR").output().unwrap();
    assert_eq!((output.status.code(), &*String::from_utf8_lossy(&output.stderr)), (Some(1), ""), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn mutant_that_does_not_compile_fails_by_name() {
    let mutants = [
        ["body", "doubles", "number * TWO", "number + TWO"],
        ["broken-body", "doubles", "number * TWO", "renamed * TWO"],
        ["constant", "doubles", "u32 = 2", "u32 = 3"],
        ["broken-constant", "doubles", "u32 = 2", "bool = true"],
    ];
    let root = workspace("mutants-that-do-not-compile", &mutants);
    for (flags, summary) in [(&["--check"][..], "2 of 4 mutants compile"), (&[], "2 of 4 mutants found")] {
        let output = failing_hunt(&root, flags);
        for text in ["FAIL broken-body: it does not compile", "FAIL broken-constant: it does not compile", summary] {
            assert!(output.contains(text), "{text}: {output}");
        }
    }
}

#[test]
fn mutant_is_caught_only_by_a_failure_that_it_causes() {
    let mutants = [
        ["caught", "doubles", "number * TWO", "number + TWO"],
        ["equivalent", "doubles", "number * TWO", "TWO * number"],
        ["innocent", "always_fails", "number / 2", "number / 3"],
    ];
    let output = failing_hunt(&workspace("mutants-that-survive", &mutants), &[]);
    let expected = [
        "building full with 3 switches",
        "FAIL equivalent: the test doubles does not fail",
        "FAIL innocent: the test always_fails also fails without it",
        "1 of 3 mutants found",
    ];
    expected.iter().for_each(|text| assert!(output.contains(text), "{text}: {output}"));
}

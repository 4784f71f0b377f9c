//! Tests how `.ci/run` selects its steps, and when it trusts an earlier result. Requires `bash` and `git`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use tempfile::TempDir;

/// Three steps that record their runs. The first edits the sources once if `target/edit` exists, and the last
/// fails while `target/broken` does.
const STEPS: &str = r#"
    logs=$PWD/target PROPTEST_RNG_SEED=0
    mkdir -p "$logs" && : >"$logs/ran"
    source "$0"
    note() { printf '%s ' "$1" >>"$logs/ran"; }
    editing() { note code; [ ! -e target/edit ] || mv target/edit lib.rs; }
    breakable() { note breakable; [ ! -e target/broken ]; }
    steps() {
        step code editing
        reads=manual step examples note examples
        step breakable breakable
    }
    select_steps "$(names_of steps)"
    begin
    steps
    finish
"#;

/// Runs the script `$1` as the body of a run. `other_run COMMAND` is a second, whole run in the same checkout.
const RUN: &str = r#"
    logs=$PWD/target PROPTEST_RNG_SEED=0
    source "$0"
    other_run() (begin; step other "$1"; finish)
    select_steps $'own\nother'
    begin
    eval "$1"
    finish
"#;

fn ci(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../.ci").join(name)
}

struct Repository(TempDir);

impl Repository {
    fn new() -> Self {
        let repository = Self(TempDir::new().unwrap());
        assert!(repository.bash(&["git init -q && mkdir target && echo /target >.gitignore"]).status.success());
        repository.write("lib.rs", "one");
        repository.write("README.md", "one");
        repository
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.0.path().join(name), text).unwrap();
    }

    fn bash(&self, arguments: &[&str]) -> Output {
        let mut command = Command::new("bash");
        // The gate and git hooks set these, and they would change what is tested.
        for variable in ["reads", "needs", "GIT_DIR", "GIT_WORK_TREE", "GIT_INDEX_FILE"] {
            command.env_remove(variable);
        }
        command.arg("-c").args(arguments).current_dir(self.0.path()).output().unwrap()
    }

    /// Returns whether all steps have passed, and the names of those that have run.
    fn check(&self) -> (bool, String) {
        let output = self.bash(&[STEPS, ci("steps.sh").to_str().unwrap()]);
        (output.status.success(), fs::read_to_string(self.0.path().join("target/ran")).unwrap())
    }
}

fn listed(arguments: &[&str]) -> Vec<String> {
    let output = Command::new(ci("run")).args(arguments).arg("--list").output().unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap().lines().map(str::to_owned).collect()
}

#[test]
fn passed_step_runs_again_only_after_a_change_of_what_it_reads() {
    let repository = Repository::new();
    assert_eq!(repository.check(), (true, "code examples breakable ".into()));
    assert_eq!(repository.check(), (true, String::new()));

    repository.write("README.md", "two");
    assert_eq!(repository.check(), (true, "examples ".into()));
    for file in ["lib.rs", "untracked.rs"] {
        repository.write(file, "two");
        assert_eq!(repository.check(), (true, "code examples breakable ".into()), "{file}");
    }

    let commit = "git add . && git -c user.name=test -c user.email=test@example.invalid commit -qm sources";
    assert!(repository.bash(&[commit]).status.success());
    assert_eq!(repository.check(), (true, String::new()));
}

#[test]
fn failed_step_runs_until_it_passes() {
    let repository = Repository::new();
    repository.write("target/broken", "");
    assert_eq!(repository.check(), (false, "code examples breakable ".into()));
    assert_eq!(repository.check(), (false, "breakable ".into()));

    fs::remove_file(repository.0.path().join("target/broken")).unwrap();
    assert_eq!(repository.check(), (true, "breakable ".into()));
}

#[test]
fn no_step_counts_as_passed_after_an_edit_during_the_run() {
    let repository = Repository::new();
    repository.write("target/edit", "two");
    for ran in ["code examples breakable ", "code examples breakable ", ""] {
        assert_eq!(repository.check(), (true, ran.into()));
    }
}

#[test]
fn run_succeeds_only_if_its_own_steps_have_passed() {
    for (body, code) in [
        ("step own true; other_run false", 0),
        ("step own false; other_run true", 1),
        ("step own false; rm -r target; mkdir target", 1),
        ("step own false; rm $results", 1),
        // Writing the result fails, as on a full disk.
        ("tee() { cat; false; }; step own false", 1),
        ("steps() { tee() { cat; false; }; step own false; }; in_background steps; wait_for_background", 1),
        ("steps() { step own true; }; in_background steps; wait_for_background", 0),
    ] {
        let output = Repository::new().bash(&[RUN, ci("steps.sh").to_str().unwrap(), body]);
        assert_eq!(output.status.code(), Some(code), "{body}: {output:?}");
    }
}

#[test]
fn step_that_cannot_run_says_why_and_never_counts_as_passed() {
    let repository = Repository::new();
    let body = r"step own printf 'step skipped: no %s\n' strace tmpfs strace";
    for _ in 0..2 {
        let output = repository.bash(&[RUN, ci("steps.sh").to_str().unwrap(), body]);
        let printed = String::from_utf8(output.stdout).unwrap();
        assert!(printed.starts_with("skip ") && printed.contains(" own: no strace; no tmpfs\n"), "{printed}");
        assert!(printed.ends_with("0 passed, 0 failed, 1 skipped\n"), "{printed}");
    }
}

#[test]
fn each_step_is_in_one_list_and_its_name_selects_only_itself() {
    let (gate, long) = (listed(&[]), listed(&["long"]));
    assert!(gate.contains(&"corpus".to_owned()) && long.contains(&"fresh seeds".to_owned()), "{gate:?} {long:?}");
    for name in gate.iter().chain(&long) {
        assert_eq!(listed(&[name]), [name.as_str()]);
    }
}

#[test]
fn unknown_step_is_an_error() {
    for arguments in [&["no such step"][..], &["long", "corpus"], &["long", "--from", "x"]] {
        assert_eq!(Command::new(ci("run")).args(arguments).output().unwrap().status.code(), Some(2), "{arguments:?}");
    }
}

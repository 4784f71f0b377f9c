//! Runs the binary under test.

use std::ffi::OsStr;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

/// The variables of the tests, which the binary would report as unknown settings, and those that change its output.
const HIDDEN_VARIABLES: [&str; 7] = [
    "QUORATE_TEST_BINARY",
    "QUORATE_FULL_TESTS",
    "CLICOLOR_FORCE",
    "GITHUB_ACTIONS",
    "GITHUB_STEP_SUMMARY",
    "JOB_COMPLETION_INDEX",
    "SLURM_ARRAY_TASK_ID",
];

/// Returns the path in `QUORATE_TEST_BINARY` if that is set, and otherwise the binary that was built with the tests.
pub(crate) fn path() -> PathBuf {
    let path = std::env::var_os("QUORATE_TEST_BINARY").unwrap_or_else(|| env!("CARGO_BIN_EXE_quorate").into());
    std::path::absolute(path).unwrap()
}

pub(crate) fn command() -> Command {
    command_for(path())
}

/// Returns a command for a program that runs the binary, such as a shell.
pub(crate) fn command_for(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    for variable in HIDDEN_VARIABLES {
        command.env_remove(variable);
    }
    command
}

/// Runs a command that reads `input`, which must fit in a pipe, from its standard input.
#[allow(dead_code, reason = "only the target `binary` uses it")]
pub(crate) fn output_with_input(command: &mut Command, input: &str) -> Output {
    let (reader, mut writer) = std::io::pipe().unwrap();
    writer.write_all(input.as_bytes()).unwrap();
    drop(writer);
    command.stdin(reader).output().unwrap()
}

/// Runs `quorate` in `folder`, and returns its exit code, stdout and stderr.
#[track_caller]
pub(crate) fn capture(folder: &Path, arguments: &[&str]) -> (i32, String, String) {
    let output = command().current_dir(folder).args(arguments).output().unwrap();
    let [stdout, stderr] = [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).unwrap());
    let Some(code) = output.status.code() else { panic!("{arguments:?}: {}\n{stderr}", output.status) };
    (code, stdout, stderr)
}

/// Runs `quorate` in `folder`, and returns its exit code and combined output.
#[track_caller]
pub(crate) fn run(folder: &Path, arguments: &[&str]) -> (i32, String) {
    let (code, stdout, stderr) = capture(folder, arguments);
    (code, stdout + &stderr)
}

/// Like [`run`], for arguments that are separated by spaces.
#[track_caller]
pub(crate) fn run_line(folder: &Path, line: &str) -> (i32, String) {
    run(folder, &line.split(' ').collect::<Vec<_>>())
}

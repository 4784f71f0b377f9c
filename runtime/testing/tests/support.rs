//! Helpers of the tests that expect a simulation to fail.

use std::process::Command;

use quorate_testing::{Failure, Sim, Simulation};

pub(crate) fn failure_of<F: Future<Output = ()> + 'static>(test: impl Fn(Sim) -> F + Sync) -> Failure {
    Simulation::new().seeds(0..50).try_run(test).unwrap_err()
}

#[track_caller]
pub(crate) fn assert_says(failure: &Failure, words: &str) {
    assert!(failure.to_string().contains(words), "{failure}");
}

/// Runs the calling test in a new process, and returns all that it prints. In that process, it returns `None`.
pub(crate) fn output_of_own_process(variables: &[(&str, &str)]) -> Option<String> {
    const IS_CHILD: &str = "QUORATE_TEST_IS_CHILD";
    if std::env::var_os(IS_CHILD).is_some() {
        return None;
    }
    let mut command = Command::new("sh");
    command
        .args(["-c", r#""$0" "$1" --exact --include-ignored --nocapture 2>&1"#])
        .arg(std::env::current_exe().unwrap());
    command.arg(std::thread::current().name().unwrap()).env(IS_CHILD, "1").envs(variables.iter().copied());
    Some(String::from_utf8(command.output().unwrap().stdout).unwrap())
}

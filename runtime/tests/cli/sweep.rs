//! End-to-end tests of sweeps as CI runs them: sharding, reports, GitHub annotations and interruption.

use std::path::Path;
use std::process::{Command, Stdio};

use tempfile::TempDir;

use crate::scaled::scaled;
use crate::support::binary;

const SWEEP: [&str; 10] =
    ["sim", "--scenario", "unsafe-quorum", "--seeds", "0..97", "--shrink", "0s", "-q", "--report", "json,junit,github"];

fn quorate(folder: &Path) -> Command {
    let mut command = binary::command();
    command.current_dir(folder);
    command
}

fn exit_code(command: &mut Command) -> i32 {
    command.stdout(Stdio::null()).stderr(Stdio::null()).status().unwrap().code().unwrap()
}

/// Returns the contents of the report files in `folder`.
fn reports(folder: &Path) -> Vec<Vec<u8>> {
    ["report.json", "junit.xml", "summary.md"].map(|name| std::fs::read(folder.join(name)).unwrap()).into()
}

#[test]
#[ignore = "slow"]
fn merged_shard_reports_equal_the_unsharded_reports() {
    let folder = TempDir::new().unwrap();
    let path = folder.path();
    assert_eq!(exit_code(quorate(path).args(SWEEP).args(["--out", "whole", "-j", "1"])), 1);
    // Use GNU parallel if it is installed, as the manual recommends. Otherwise run the shards sequentially.
    let line = format!("{} {} --shard {{}}/8 --out part{{}} -j 2", binary::path().display(), SWEEP.join(" "));
    let parallel = binary::command_for("parallel")
        .args(["-j", "2", &line, ":::", "0", "1", "2", "3", "4", "5", "6", "7"])
        .current_dir(path)
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .status();
    if parallel.is_err() {
        for part in 0..8 {
            let (shard, out) = (format!("{part}/8"), format!("part{part}"));
            exit_code(quorate(path).args(SWEEP).args(["--shard", &shard, "--out", &out]));
        }
    }
    let parts: Vec<String> = (0..8).map(|part| format!("part{part}")).collect();
    assert_eq!(
        exit_code(quorate(path).args(["sim", "merge", "-o", "few"]).args(&parts[..7])),
        3,
        "one shard is missing"
    );
    let parts_with_duplicate = parts.iter().rev().chain(&parts[2..3]);
    assert_eq!(exit_code(quorate(path).args(["sim", "merge", "-o", "merged"]).args(parts_with_duplicate)), 1);
    let (unsharded, merged) = (reports(&path.join("whole")), reports(&path.join("merged")));
    assert!(unsharded == merged, "{}", String::from_utf8_lossy(&merged[0]));
    let lines = |name: &str| std::fs::read_to_string(path.join(name).join("failures.txt")).unwrap().lines().count();
    assert_eq!(lines("whole"), lines("merged"));
    // A shard from a different sweep is rejected.
    assert_eq!(
        exit_code(quorate(path).args([
            "sim",
            "--scenario",
            "quiet",
            "--report",
            "json",
            "--seeds",
            "0..3",
            "--out",
            "other"
        ])),
        0
    );
    assert_eq!(exit_code(quorate(path).args(["sim", "merge", "-o", "few", "part0", "other"])), 2);
    for field in ["seeds", "events", "sim_time"] {
        let mut report: serde_json::Value =
            serde_json::from_slice(&std::fs::read(path.join("part1/report.json")).unwrap()).unwrap();
        *report.get_mut(field).unwrap() = u64::MAX.into();
        std::fs::write(path.join("huge.json"), report.to_string()).unwrap();
        assert_eq!(exit_code(quorate(path).args(["sim", "merge", "-o", "few", "part0", "huge.json"])), 2, "{field}");
    }
}

#[test]
fn shard_is_inferred_from_job_array_environment() {
    let folder = TempDir::new().unwrap();
    let path = folder.path();
    let mut shard_reports = Vec::new();
    let base = ["sim", "--scenario", "quiet", "--seeds", scaled("0..8", "0..20"), "-q", "--report", "json", "--out"];
    for (out, variables) in [
        ("flag", &[][..]),
        ("slurm", &[("SLURM_ARRAY_TASK_ID", "3"), ("SLURM_ARRAY_TASK_COUNT", "4"), ("SLURM_ARRAY_TASK_MIN", "1")]),
        ("kubernetes", &[("JOB_COMPLETION_INDEX", "2"), ("QUORATE_SHARDS", "4")]),
    ] {
        let mut command = quorate(path);
        command.args(base).arg(out).envs(variables.iter().copied());
        if variables.is_empty() {
            command.args(["--shard", "2/4"]);
        }
        assert_eq!(exit_code(&mut command), 0);
        shard_reports.push(std::fs::read(path.join(out).join("report.json")).unwrap());
    }
    assert!(shard_reports[0] == shard_reports[1] && shard_reports[0] == shard_reports[2]);
    let mut out_of_range = quorate(path);
    out_of_range.args(base).arg("wrong").env("SLURM_ARRAY_TASK_ID", "9").env("SLURM_ARRAY_TASK_COUNT", "4");
    assert_eq!(exit_code(&mut out_of_range), 2);
}

#[test]
fn failure_on_github_writes_annotation_and_step_summary() {
    let folder = TempDir::new().unwrap();
    let summary = folder.path().join("step.md");
    let mut command = quorate(folder.path());
    command.args(["sim", "--scenario", "unsafe-quorum", "--seeds", "0..40", "--shrink", "0s", "--fail-fast", "1"]);
    command.args(["-j", "1", "--out", "o"]).env("GITHUB_ACTIONS", "true").env("GITHUB_STEP_SUMMARY", &summary);
    let output = command.output().unwrap();
    assert_eq!(output.status.code(), Some(1));
    let stderr = String::from_utf8(output.stderr).unwrap();
    let line = stderr.lines().find(|line| line.starts_with("::error ")).expect("stderr contains an error annotation");
    assert!(line.contains("file=o/") && line.contains("replay: quorate replay o/"), "{line}");
    let summary = std::fs::read_to_string(summary).unwrap();
    assert!(summary.starts_with("### quorate sim: **1 violation**"), "{summary}");
}

#[test]
fn interrupted_sweep_writes_a_partial_report() {
    let folder = TempDir::new().unwrap();
    let mut command = quorate(folder.path());
    command.args(["sim", "--seeds", "0..100000000", "--scenario", "quiet", "--report", "json,junit", "--out", "o"]);
    let mut child = command.args(["--format", "jsonl"]).stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
    // The first line of output is the result of a seed, and the signal handler is installed before it.
    let mut first = [0];
    std::io::Read::read_exact(child.stdout.as_mut().unwrap(), &mut first).unwrap();
    assert!(Command::new("kill").args(["-INT", &child.id().to_string()]).status().unwrap().success());
    let output = child.wait_with_output().unwrap();
    assert_eq!(output.status.code(), Some(130));
    let report: serde_json::Value =
        serde_json::from_slice(&std::fs::read(folder.path().join("o/report.json")).unwrap()).unwrap();
    assert_eq!(report["interrupted"], true);
    assert!(report["seeds"].as_u64().unwrap() > 0);
    let junit = std::fs::read_to_string(folder.path().join("o/junit.xml")).unwrap();
    assert!(junit.starts_with("<?xml") && junit.contains("<failure message=\"the sweep was interrupted\">"));
}

#[test]
fn junit_agrees_with_the_exit_code_at_the_time_limit() {
    let folder = TempDir::new().unwrap();
    let arguments = ["sim", "--seeds=0..100000000", "--scenario=quiet", "--time=1s", "--report=junit", "--out=o"];
    let is_ok = quorate(folder.path()).args(arguments).output().unwrap().status.success();

    // A machine that finishes no seed in that time gets no verdict from either.
    let junit = std::fs::read_to_string(folder.path().join("o/junit.xml")).unwrap();
    assert_eq!(
        [junit.contains("failures=\"0\""), junit.contains("name=\"complete\"><skipped ")],
        [is_ok; 2],
        "{junit}"
    );
}

#[test]
fn replay_says_when_a_recorded_violation_is_gone() {
    let folder = TempDir::new().unwrap();
    let trace = include_str!("../../../traces/corpus/read-writes-back.trace.jsonl");
    let (_, plan) = trace.split_once('\n').unwrap();
    for (expect, is_noted) in [(r#""violation","property":"linearizable""#, true), (r#""ok""#, false)] {
        let rest = format!(r#""expect":{{"verdict":{expect}}},"origin":{{"seed":"0x1"}}"#);
        let header = format!(r#"{{"quorate_trace":1,"name":"t","scenario":"default",{rest}}}"#);
        std::fs::write(folder.path().join("t.trace.jsonl"), format!("{header}\n{plan}")).unwrap();

        let output = quorate(folder.path()).args(["replay", "t.trace.jsonl"]).output().unwrap();
        let text = String::from_utf8(output.stdout).unwrap();
        assert!(output.status.success(), "{text}");
        assert_eq!(["violated linearizable when", "proves no fix"].map(|it| text.contains(it)), [is_noted; 2]);
    }
}

#[test]
fn missing_coverage_fails_in_junit_only_if_it_is_required() {
    let folder = TempDir::new().unwrap();
    for (flag, failures) in [("--require-coverage", 1), ("-q", 0)] {
        let arguments = ["sim", "--seeds", "0..2", "--report", "junit", "--out", "out", flag];
        assert_eq!(exit_code(quorate(folder.path()).args(arguments)), failures);
        let junit = std::fs::read_to_string(folder.path().join("out/junit.xml")).unwrap();
        assert!(junit.contains(&format!("failures=\"{failures}\"")), "{junit}");
    }
}

#[test]
fn unchecked_property_does_not_pass_in_any_report() {
    let folder = TempDir::new().unwrap();
    let path = folder.path();
    for part in ["0", "1"] {
        let shard = ["--shard", &format!("{part}/2"), "--out", part, "--report", "json,junit,html"];
        assert_eq!(exit_code(quorate(path).args(["sim", "--scenario", "quiet", "--seeds", "0..6"]).args(shard)), 0);
    }
    assert_eq!(exit_code(quorate(path).args(["sim", "merge", "0", "1", "-o", "all"])), 0);
    let read = |name: &str, file: &str| std::fs::read_to_string(path.join(name).join(file)).unwrap();
    for (name, seeds) in [("0", 3), ("all", 6)] {
        let report: serde_json::Value = serde_json::from_str(&read(name, "report.json")).unwrap();
        assert_eq!([&report["checked"]["members-alone"], &report["checked"]["answered-once"]], [0, seeds]);
        assert!(report["pairs"]["hint replay"]["crash"] == 0);
        let junit = read(name, "junit.xml");
        assert!(junit.contains("name=\"members-alone\"><skipped ") && junit.contains("name=\"answered-once\"/>"));
        assert!(read(name, "report.html").contains("[\"members-alone\",0,0]"));
    }
    // A report of release 0.2.0 does not say what was checked.
    for part in ["0", "1"] {
        let mut report: serde_json::Value = serde_json::from_str(&read(part, "report.json")).unwrap();
        report
            .as_object_mut()
            .unwrap()
            .retain(|field, _| !["checked", "pairs", "guarantees", "exemptions"].contains(&&**field));
        std::fs::write(path.join(part).join("report.json"), report.to_string()).unwrap();
    }
    assert_eq!(exit_code(quorate(path).args(["sim", "merge", "0", "1", "-o", "all"])), 0);
    assert!(read("all", "junit.xml").contains("name=\"answered-once\"><skipped "));
}

#[test]
#[ignore = "slow"]
fn passing_sweep_removes_the_reports_of_a_failed_one() {
    let folder = TempDir::new().unwrap();
    let run = |arguments: &[&str]| exit_code(quorate(folder.path()).args(arguments).args(["--out", "out"]));
    let exists = |name: &str| folder.path().join("out").join(name).exists();
    assert_eq!(run(&SWEEP), 1);
    std::fs::write(folder.path().join("out/report.html"), "another program's").unwrap();
    assert_eq!(run(&["sim", "--scenario", "quiet", "--seed", "1"]), 0);
    assert!(exists("failures.txt") && exists("junit.xml"), "one seed is a look at a failure, not a new sweep");
    assert_eq!(run(&["sim", "--scenario", "quiet", "--seeds", "0..2"]), 0);
    assert_eq!(["failures.txt", "junit.xml", "report.json", "summary.md"].map(exists), [false; 4]);
    assert!(exists("report.html"));
}

#[test]
fn summary_fits_a_terminal() {
    let folder = TempDir::new().unwrap();
    for seeds in ["0..1", scaled("0..2", "0..40")] {
        let output = quorate(folder.path()).args(["sim", "--seeds", seeds]).output().unwrap();
        let text = String::from_utf8(output.stdout).unwrap();
        assert!(text.contains("properties hold") && text.lines().last().unwrap().starts_with("OK"), "{text}");
        assert!(text.lines().all(|line| line.chars().count() <= 80), "{text}");
    }
}

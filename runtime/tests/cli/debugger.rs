//! End-to-end tests of the time-travel debugger: stopping, saving, resuming, branching and explaining a simulated run.

use std::io::Write;
use std::path::Path;
use std::process::Stdio;

use tempfile::TempDir;

use crate::support::binary;
use crate::support::binary::capture;

/// Like `capture`, but writes `commands` to stdin.
fn run_with_stdin(folder: &Path, arguments: &[&str], commands: &str) -> (i32, String, String) {
    let mut command = binary::command();
    command.args(arguments).current_dir(folder);
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    child.stdin.take().unwrap().write_all(commands.as_bytes()).unwrap();
    let output = child.wait_with_output().unwrap();
    let text = |bytes: Vec<u8>| String::from_utf8(bytes).unwrap();
    (output.status.code().unwrap(), text(output.stdout), text(output.stderr))
}

/// Returns the digests that appear in `text`, in order.
fn digests(text: &str) -> Vec<&str> {
    text.split("q:").skip(1).map(|rest| &rest[..16]).collect()
}

/// Returns a failing seed of the `unsafe-quorum` scenario, as text.
fn failing_seed(folder: &Path) -> String {
    let line = ["sim", "--scenario", "unsafe-quorum", "--seeds", "0..60", "--format", "jsonl", "-q", "--shrink", "0s"];
    let (code, stdout, _) = capture(folder, &line);
    assert_eq!(code, 1);
    let failed = stdout.lines().find(|line| line.contains("\"violation\"")).expect("at least one of the seeds fails");
    let seed = failed.split("\"seed\":\"").nth(1).unwrap().split('"').next().unwrap();
    seed.to_string()
}

/// A trace in which a delete reaches two of three replicas, so a read has to write it back.
const TRACE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../traces/corpus/read-writes-back.trace.jsonl");

#[test]
#[ignore = "slow"]
fn trace_show_prints_and_filters_events() {
    let folder = TempDir::new().unwrap();
    let show_events = |extra_args: &[&str]| {
        let (code, stdout, stderr) =
            capture(folder.path(), &[&["trace", "show", TRACE, "--events"], extra_args].concat());
        assert_eq!(code, 0, "{stderr}");
        stdout
    };
    let full_output = show_events(&[]);
    for expected in [
        "begins: flap n2 n3 | n1 period 512.392ms until 1.021658s",
        "n3 sends n3>n1/Store#1  key lww/k0, record",
        "tombstone, stamp Fresh  lost: flap",
        "n2 syncs its log",
        "n3>n1/Found#1  found",
        "n1 answers Missing",
    ] {
        assert!(full_output.contains(expected), "{expected}:\n{full_output}");
    }
    let lines = |text: &str| text.lines().filter(|line| line.contains("s  ")).count();
    let followed = show_events(&["--follow", "op40"]);
    assert!(followed.contains("n2>n3/Stored#1 arrives") && !followed.contains("Query"), "{followed}");
    assert_eq!(show_events(&["--follow", "n3>n2/Store#1"]).matches("Stored#1 arrives").count(), 1);
    assert!(lines(&followed) < lines(&full_output) / 4, "{followed}");
    assert!(lines(&show_events(&["--kind", "Store", "--to", "1.2s"])) <= 2);
    assert!(show_events(&["--node", "n2", "--from", "1.1s"]).lines().next().unwrap().contains("s  "));
    assert_eq!(show_events(&["--key", "lww/k"]), "", "a filter on another key must match no events");
    for line in show_events(&["--format", "jsonl"]).lines() {
        assert!(line.starts_with('{') && line.contains("\"at_us\":") && line.ends_with('}'), "{line}");
    }
    // JSON output is one document for any number of events. `replay` prints only the verdict document, without events.
    for extra_args in [&["--format", "json"][..], &["--format", "json", "--key", "unused"]] {
        let document: serde_json::Value =
            serde_json::from_str(&show_events(extra_args)).expect("the output is a single JSON document");
        assert_eq!(document["events"].as_array().unwrap().is_empty(), extra_args.len() > 2);
    }
    let (_, verdict, _) = capture(folder.path(), &["replay", TRACE, "-v", "--format", "json"]);
    assert_eq!(
        serde_json::from_str::<serde_json::Value>(&verdict).expect("the output is a single JSON document")["verdict"],
        "ok"
    );
    // The event log shows the reply to each read.
    for expected in [" answers v", " answers ClockDoubted ahead_micros"] {
        let output_contains =
            |seed: u32| capture(folder.path(), &["replay", &seed.to_string(), "-v"]).1.contains(expected);
        assert!((0..100).any(output_contains), "{expected}");
    }
    // A verbose replay prints the same events.
    let (_, replayed, _) = capture(folder.path(), &["replay", TRACE, "-v"]);
    assert!(replayed.starts_with(&full_output) && replayed.contains("ok, "), "{replayed}");
    let commands = "until 1012500us\nshow key lww/k0\nuntil 1012990us\nstep\nchanges\nshow key lww\n";
    let (_, session_output, stderr) = run_with_stdin(folder.path(), &["replay", TRACE, "--interactive"], commands);
    assert!(
        session_output.contains("protocols.replica.pending.[0]")
            && session_output.contains("shared.store_bytes_waiting: 6 → 0"),
        "{session_output}"
    );
    assert!(
        session_output.contains("n1 holds nothing\n") && session_output.contains("in flight until "),
        "{session_output}"
    );
    assert!(stderr.contains("no operation in this run uses that key"), "{stderr}");
}

#[test]
fn piped_debugger_commands_step_forward_and_back() {
    let folder = TempDir::new().unwrap();
    let (code, stdout, stderr) = run_with_stdin(
        folder.path(),
        &["replay", "7", "--interactive"],
        "until 100\n\
         step 3\n\
         back 3\n\
         step 3\n\
         break event=deliver & node=n2\n\
         breaks\n\
         go\n\
         show n2\n\
         until 40\n\
         fly\n\
         until 100\n\
         clear\n\
         until 50ms\n\
         help\n\
         go\n\
         show report\n\
         quit\n",
    );
    assert_eq!(code, 0, "{stdout}\n{stderr}");
    assert!(stderr.contains("unknown command 'fly'"), "{stderr}");
    let at = |step: u64| -> Vec<&str> {
        let head = format!("after event {step} ");
        stdout.lines().filter(|line| line.starts_with(&head)).collect()
    };
    assert_eq!(at(100).len(), 3, "{stdout}");
    assert!(at(100).iter().all(|line| *line == at(100)[0]), "stepping back must restore the same state: {stdout}");
    let step = |step: u64| -> Vec<&str> {
        stdout.lines().filter(|line| line.trim_start().starts_with(&format!("{step}  "))).collect()
    };
    assert_eq!(step(103).len(), 2);
    assert_eq!(step(103)[0], step(103)[1], "stepping forward again must repeat the same events");
    assert!(stdout.contains("break 1: event=deliver & node=n2"), "{stdout}");
    let stop = stdout.lines().find(|line| line.starts_with("stop ")).expect("the run stops at the breakpoint");
    assert!(stop.contains(">n2/") && stop.contains("arrives"), "{stop}");
    assert!(stdout.contains("== n2 after event"), "{stdout}");
    let summary = stdout.lines().skip_while(|line| !line.starts_with("== n2"));
    assert!(summary.take(24).any(|line| line.contains("`show n2 all`")), "a node must fit on a screen: {stdout}");
    assert!(stdout.contains("the run has ended") && stdout.contains("\nok  "), "{stdout}");
    // The session ends with the same digest as a non-interactive replay.
    let (_, full_output, _) = capture(folder.path(), &["replay", "7"]);
    let end = stdout.lines().rfind(|line| line.starts_with("after event")).unwrap();
    assert_eq!(digests(end), digests(&full_output));
}

#[test]
#[ignore = "slow"]
fn replay_stops_at_requested_point_and_resumes_from_snapshot() {
    let folder = TempDir::new().unwrap();
    let (_, full_output, _) = capture(folder.path(), &["replay", "9"]);
    for until in [&["--until", "300"][..], &["--until", "60ms"], &["--break", "event=op & op=5"]] {
        let (code, early, stderr) =
            capture(folder.path(), &[&["replay", "9", "--save-snapshot", "a.snap"], until].concat());
        assert_eq!(code, 0, "{early}{stderr}");
        assert!(early.contains("not checked: the run was stopped early") && early.contains("next "), "{early}");
        assert_eq!(early.starts_with("stop "), until[0] == "--break", "{early}");
        let (code, rest, _) = capture(folder.path(), &["replay", "a.snap"]);
        assert_eq!((code, &rest), (0, &full_output), "{until:?}");
        let (code, same, _) = capture(folder.path(), &["trace", "diff", "a.snap", "a.snap"]);
        assert_eq!((code, same.as_str()), (0, "OK  the two runs are identical\n"));
    }
    let bytes = std::fs::read(folder.path().join("a.snap")).unwrap();
    std::fs::write(folder.path().join("short.snap"), &bytes[..bytes.len() / 2]).unwrap();
    for (file, expected) in [("short.snap", 2), ("nowhere.snap", 74)] {
        let (code, _, stderr) = capture(folder.path(), &["replay", file]);
        assert_eq!(code, expected, "{stderr}");
    }
    for invalid_args in [["--until", "soon"], ["--break", "colour=red"]] {
        assert_eq!(capture(folder.path(), &[&["replay", "9"], &invalid_args[..]].concat()).0, 2);
    }
}

#[test]
fn snapshot_of_another_build_continues_after_a_rerun() {
    let folder = TempDir::new().unwrap();
    run_with_stdin(folder.path(), &["replay", "9", "--interactive"], "until 320\nback 20\nsave own.snap\n");
    let own = std::fs::read(folder.path().join("own.snap")).unwrap();
    let session = quorate_sim::Session::load(&own, &quorate_sim::build_fingerprint()).unwrap();
    std::fs::write(folder.path().join("other.snap"), session.save("other")).unwrap();
    for line in ["replay FILE", "sim branch FILE@310 --seeds 0..2", "trace diff FILE own.snap"] {
        let run_with = |file| capture(folder.path(), &line.replace("FILE", file).split(' ').collect::<Vec<_>>());
        let (own, other) = (run_with("own.snap"), run_with("other.snap"));
        assert_eq!((other.0, &other.1), (0, &own.1), "{line}");
        assert_eq!(own.2, "", "{line}");
        assert!(other.2.contains("re-ran its plan to event 300; the run is identical"), "{line}: {}", other.2);
    }
}

#[test]
#[ignore = "slow"]
fn failure_can_be_explained_and_branched() {
    let folder = TempDir::new().unwrap();
    let seed = failing_seed(folder.path());
    let shrink_args = ["sim", "shrink", &seed, "--scenario", "unsafe-quorum", "--time", "5s", "-o", "s.trace.jsonl"];
    assert_eq!(capture(folder.path(), &shrink_args).0, 1);
    let (code, why, stderr) = capture(folder.path(), &["trace", "why", "s.trace.jsonl"]);
    assert_eq!(code, 1, "{stderr}");
    assert!(why.contains("necessary operations") && why.contains("nevitable"), "{why}");
    let (code, object, _) = capture(folder.path(), &["trace", "why", "s.trace.jsonl", "--format", "json"]);
    assert_eq!(code, 1);
    let object: serde_json::Value = serde_json::from_str(&object).unwrap();
    let ops = object["operations"].as_array().unwrap();
    assert!(!ops.is_empty());
    let (code, _, stderr) = capture(folder.path(), &["trace", "why", "1", "--scenario", "quiet"]);
    assert_eq!(code, 4, "{stderr}");
    // Branches from the last event fail for every seed. Branches from the first event can have other outcomes.
    let events = object["events"].as_u64().unwrap();
    let last = format!("s.trace.jsonl@{}", events - 1);
    let (code, branch_output, stderr) = capture(folder.path(), &["sim", "branch", &last]);
    assert_eq!(code, 1, "{branch_output}{stderr}");
    assert!(branch_output.contains("16 of 16 branches failed"), "{branch_output}");
    let (code, healed, _) = capture(folder.path(), &["sim", "branch", "7@200", "--set", "heal", "--set", "ops=40"]);
    assert_eq!(code, 0, "{healed}");
    assert!(healed.contains("  heal "), "{healed}");
    let past_end = format!("s.trace.jsonl@{}", events + 1);
    for (arguments, expected) in [
        (["sim", "branch", &past_end, "--set", "heal"], 4),
        (["sim", "branch", "7@10", "--set", "crash n99"], 2),
        (["sim", "branch", "7@10", "--set", "explode n1"], 2),
        (["sim", "branch", "7", "--set", "heal"], 2),
    ] {
        assert_eq!(capture(folder.path(), &arguments).0, expected, "{arguments:?}");
    }
    let (code, diff_output, _) = capture(folder.path(), &["trace", "diff", "s.trace.jsonl", "7"]);
    assert_eq!(code, 1);
    assert!(diff_output.starts_with("the runs diverge at event "), "{diff_output}");
}

#[test]
fn diff_in_separate_processes_finds_the_divergence() {
    let folder = TempDir::new().unwrap();
    let (code, same, _) = capture(folder.path(), &["trace", "diff", "7", "7", "--apart"]);
    assert_eq!((code, same.as_str()), (0, "OK  the two runs are identical\n"));
    // Snapshots are compared from the later one's event.
    capture(folder.path(), &["replay", "7", "--until", "200", "--save-snapshot", "a.snap"]);
    capture(folder.path(), &["replay", "7", "--until", "203", "--save-snapshot", "later.snap"]);
    assert_eq!(capture(folder.path(), &["trace", "diff", "a.snap", "later.snap", "--apart"]).0, 0);
    capture(folder.path(), &["replay", "8", "--until", "203", "--save-snapshot", "b.snap"]);
    let (code, diff_output, _) = capture(folder.path(), &["trace", "diff", "a.snap", "b.snap", "--apart"]);
    assert_eq!(code, 1, "{diff_output}");
    assert!(diff_output.starts_with("the runs differ at or before event 203\n"), "{diff_output}");
    assert!(diff_output.contains(" differs\n") && diff_output.contains("      first   "), "{diff_output}");
}

#[test]
fn unreadable_runs_are_not_reported_as_identical() {
    let folder = TempDir::new().unwrap();
    std::fs::write(folder.path().join("torn.snap"), "no snapshot").unwrap();
    for file in ["torn.snap", "missing.trace.jsonl"] {
        let (code, stdout, error) = capture(folder.path(), &["trace", "diff", file, file, "--apart"]);
        assert!(code > 1 && stdout.is_empty() && error.contains(file), "{code} {stdout} {error}");
    }
}

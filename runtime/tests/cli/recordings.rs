//! Checks that this build can open traces, snapshots and node recordings written by released binaries.
//!
//! `recordings/write` generated the files. The protocol may have changed since, so no test expects the current build to
//! reproduce a recorded digest or verdict. A node recording must replay up to the first corrected result.

use std::fs::{self, File};
use std::path::Path;

use quorate_core::Effect;
use quorate_core::io::effect::Notice;
use quorate_core::io::storage_op::{Step, StoreOp};
use quorate_core::types::id::{Owner, StoreToken};
use quorate_core::types::row::{RowKind, RowRange};
use quorate_sim::{Session, build_fingerprint};
use quorate_traces::{NodeTrace, PlanTrace};
use serde_json::Value;
use tempfile::TempDir;

use crate::support::binary::capture;

/// The releases that have `TRACES` and `SNAPSHOTS`.
const RELEASES: [&str; 5] = ["303aaef", "c59d46f", "8616ce8", "753466d5", "c465294b"];
const TRACES: [&str; 2] = ["full.trace.jsonl", "shrunk.trace.jsonl"];
const SNAPSHOTS: [&str; 2] = ["early.snap", "late.snap"];
const RECORDINGS: [(&str, &str); 17] = [
    ("303aaef", "simulated.node.jsonl"),
    ("c59d46f", "simulated.node.jsonl"),
    ("c59d46f", "served.node.jsonl"),
    ("8616ce8", "simulated.node.jsonl"),
    ("8616ce8", "served.node.jsonl"),
    // Seeds 8502 and 34 of that release, on n2. Their states hold structs whose layout has changed since.
    ("8616ce8", "mid-run.node.jsonl"),
    ("8616ce8", "chain-read.node.jsonl"),
    ("753466d5", "simulated.node.jsonl"),
    ("753466d5", "served.node.jsonl"),
    ("753466d5", "mid-run.node.jsonl"),
    ("f6581cf9", "simulated.node.jsonl"),
    ("f6581cf9", "served.node.jsonl"),
    ("f6581cf9", "mid-run.node.jsonl"),
    ("c465294b", "simulated.node.jsonl"),
    ("c465294b", "served.node.jsonl"),
    ("c465294b", "mid-run.node.jsonl"),
    // Seed 50 of that release, on n3. Format 1 has left out details of these effects.
    ("c465294b", "scan-and-stream.node.jsonl"),
];

/// Snapshots after the first event of a run, with the kinds of step that no earlier release has.
const NEW_STEPS: [(&str, &str, &[&str]); 6] = [
    ("f6581cf9", "default-145.snap", &["chain-members-min", "closing-sockets", "down-after", "outage"]),
    ("f6581cf9", "default-40.snap", &["disks-hang-from", "strict", "value-damage"]),
    ("f6581cf9", "realistic-15.snap", &["send-queue"]),
    ("c465294b", "default-140.snap", &["chain-clients-max", "limit"]),
    ("c465294b", "resp-20.snap", &["node-oracles", "value-limit"]),
    ("c465294b", "application-task.snap", &["application", "task-fault"]),
];

/// Traces that `quorate-testing` has saved, and a fault or a call of each. All but the last are of the README's example.
const APPLICATION_TRACES: [(&str, &str, &str); 4] = [
    ("f6581cf9", "application.trace.jsonl", "slow-disk"),
    ("f6581cf9", "application-connection.trace.jsonl", "reset during replies"),
    ("c465294b", "application.trace.jsonl", "reset during replies"),
    ("c465294b", "application-task.trace.jsonl", "ann: Q.ADD cas:sales 1"),
];

/// Recordings that a change has made diverge: the release, the file, and the first step with other effects. Add an entry,
/// with a comment that names the change, only if the new effects are intended. All earlier steps must still replay.
const CORRECTED: &[(&str, &str, usize)] = &[
    // A chain member that reads without a lease now asks for one.
    ("8616ce8", "mid-run.node.jsonl", 3),
    // SWIM picks another member to probe, which is a random choice.
    ("8616ce8", "chain-read.node.jsonl", 94),
    // Every cluster now saves its members' log positions.
    ("753466d5", "mid-run.node.jsonl", 351),
    ("f6581cf9", "mid-run.node.jsonl", 393),
    ("c465294b", "mid-run.node.jsonl", 42),
];

/// The files of one release, decompressed into a working directory.
struct Release(TempDir);

impl Release {
    fn unpack(commit: &str) -> Self {
        let folder = TempDir::new().unwrap();
        for entry in fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/recordings").join(commit)).unwrap()
        {
            let entry = entry.unwrap();
            let (name, mut source) = (entry.file_name().into_string().unwrap(), File::open(entry.path()).unwrap());
            let mut target = File::create(folder.path().join(name.trim_end_matches(".gz"))).unwrap();
            if name.ends_with(".gz") {
                std::io::copy(&mut flate2::read::GzDecoder::new(source), &mut target).unwrap();
            } else {
                std::io::copy(&mut source, &mut target).unwrap();
            }
        }
        Release(folder)
    }

    fn bytes(&self, name: &str) -> Vec<u8> {
        fs::read(self.0.path().join(name)).unwrap()
    }

    fn text(&self, name: &str) -> String {
        String::from_utf8(self.bytes(name)).unwrap()
    }

    /// Returns the event number and digest that the release printed when it saved `snapshot`.
    fn position(&self, snapshot: &str) -> (u64, u64) {
        let position = &json(&self.text("snapshots.json"))[snapshot];
        (position["event"].as_u64().unwrap(), u64::from_str_radix(position["digest"].as_str().unwrap(), 16).unwrap())
    }

    /// Runs `quorate`, checks its exit code, and returns stdout and stderr.
    fn run(&self, line: &str, codes: &[i32]) -> (String, String) {
        let (code, stdout, stderr) = capture(self.0.path(), &line.split(' ').collect::<Vec<_>>());
        assert!(codes.contains(&code), "{line}: {code}\n{stdout}{stderr}");
        (stdout, stderr)
    }
}

fn json(text: &str) -> Value {
    serde_json::from_str(text).unwrap()
}

#[test]
fn released_traces_replay_to_a_verdict() {
    for commit in RELEASES {
        let release = Release::unpack(commit);
        for name in TRACES {
            let text = release.text(name);
            let plan = PlanTrace::read(&text).unwrap().plan;
            let lines_with = |field: &str| text.lines().filter(|line| json(line).get(field).is_some()).count();
            assert_eq!((plan.ops.len(), plan.faults.len()), (lines_with("op"), lines_with("fault")), "{commit}/{name}");

            let (shown, _) = release.run(&format!("trace show {name}"), &[0]);
            assert!(shown.contains("expects violation of linearizable"), "{commit}/{name}: {shown}");

            let result = json(&release.run(&format!("replay {name} --format json"), &[0, 1]).0);
            // These runs use R=1 and W=1, so a stale read is the only violation that they may show.
            assert!(result["verdict"] == "ok" || result["property"] == "linearizable", "{commit}/{name}: {result}");
        }
    }
}

#[test]
fn released_snapshots_keep_their_event_and_digest() {
    for commit in RELEASES {
        let release = Release::unpack(commit);
        for name in SNAPSHOTS {
            let (session, rerun) = Session::resume(&release.bytes(name), &build_fingerprint()).unwrap();
            let rerun = rerun.expect("the snapshot was written by another build");
            assert_eq!((rerun.saved_events, rerun.saved_digest), release.position(name), "{commit}/{name}");
            assert_eq!(rerun.is_identical, (session.events(), session.digest()) == release.position(name));
            assert_eq!(session.plan().ops.len(), 150, "{commit}/{name}");
        }
    }
}

#[test]
#[ignore = "slow"]
fn released_snapshots_replay_to_the_end_and_report_divergence() {
    for commit in RELEASES {
        let release = Release::unpack(commit);
        for name in SNAPSHOTS {
            let (session, rerun) = Session::resume(&release.bytes(name), &build_fingerprint()).unwrap();
            let (stdout, stderr) = release.run(&format!("replay {name} --format json"), &[0]);
            assert_eq!(json(&stdout)["digest"], format!("q:{:016x}", quorate_sim::run(session.plan()).digest));

            let outcome = if rerun.unwrap().is_identical { "the run is identical" } else { "the run now differs" };
            let expected = format!("re-ran its plan to event {}; {outcome}", release.position(name).0);
            assert!(stderr.contains(&expected), "{commit}/{name}: {stderr}");
        }
    }
}

#[test]
#[ignore = "slow"]
fn released_snapshots_can_be_branched_compared_and_saved_again() {
    for commit in RELEASES {
        let release = Release::unpack(commit);
        let (branched, _) = release.run("sim branch early.snap@80 --set heal", &[0]);
        assert!(branched.starts_with("from event 80 "), "{commit}: {branched}");

        release.run("replay early.snap --until 73 --save-snapshot new.snap", &[0]);
        for flags in ["", " --apart"] {
            let (compared, stderr) = release.run(&format!("trace diff early.snap new.snap{flags}"), &[0]);
            assert_eq!(compared, "OK  the two runs are identical\n");
            assert_eq!(stderr.matches("re-ran its plan").count(), 1, "{commit}: {stderr}");
        }
    }
}

#[test]
fn released_snapshots_keep_every_kind_of_step() {
    for (commit, name, kinds) in NEW_STEPS {
        let release = Release::unpack(commit);
        let (session, _) = Session::resume(&release.bytes(name), &build_fingerprint()).unwrap();
        // A step that was not converted would count as a directive for a message.
        assert_eq!(session.plan().directives.len(), 0, "{name}");
        let plan = serde_json::to_string(session.plan()).unwrap();
        kinds.iter().for_each(|kind| assert!(plan.contains(kind), "{name} has lost `{kind}`"));
    }
}

#[test]
fn released_application_traces_replay_to_their_verdict_or_to_none() {
    for (commit, name, fault) in APPLICATION_TRACES {
        let release = Release::unpack(commit);
        let (shown, _) = release.run(&format!("trace show {name}"), &[0]);
        assert!(shown.contains(fault), "{name}: {shown}");

        // The verdict is unknown if the nodes now give other responses than the application has seen.
        let (replayed, warnings) = release.run(&format!("replay {name}"), &[1, 3]);
        assert!(!warnings.contains("was changed after"), "{name}: {warnings}");
        assert!(replayed.contains("left == right") || replayed.contains("unknown"), "{name}: {replayed}");
    }
}

#[test]
fn damaged_released_snapshot_is_refused() {
    let release = Release::unpack("c59d46f");
    let bytes = release.bytes("early.snap");
    for length in [10, 30, bytes.len() - 1] {
        fs::write(release.0.path().join("short.snap"), &bytes[..length]).unwrap();
        assert!(release.run("replay short.snap", &[2]).1.contains("damaged"));
    }
}

#[test]
fn released_node_recordings_show_every_step() {
    for (commit, name) in RECORDINGS {
        let release = Release::unpack(commit);
        let steps: Vec<Value> = release.text(name).lines().skip(1).map(json).collect();
        let (shown, _) = release.run(&format!("trace show {name} --format jsonl"), &[0]);
        assert!(shown.lines().map(json).eq(steps.iter().cloned()), "{commit}/{name}");

        let (shown, _) = release.run(&format!("trace show {name}"), &[0]);
        assert_eq!(shown.lines().filter(|line| line.starts_with("step ")).count(), steps.len(), "{commit}/{name}");
    }
}

/// The file has single steps from the recordings of 140 seeds, one for each field and variant in them. It cannot replay.
#[test]
fn every_step_of_format_1_is_read_into_the_types_of_today() {
    let trace = NodeTrace::read(&Release::unpack("c465294b").text("every-shape.jsonl")).unwrap();
    let written = trace.write();
    let opened = ["Scan", "Gc", "Stream", "Region", "Disk", "Overlap", "Expiring", "Majority", "Purge", "Backfill"];
    for name in opened.into_iter().chain(["PeerPositions", "DiskFull", "DiskFailed", "ValueDamaged"]) {
        assert!(written.contains(&format!("\"{name}\"")), "no step has `{name}`");
    }

    let (carrier, reserved_slot) = ("127,81,118,51", "\"slot\":42949");
    assert!(!written.contains(carrier) && !written.contains(reserved_slot));
    assert!(NodeTrace::read(&written).unwrap().steps == trace.steps);
}

#[test]
fn recording_of_format_1_replays_after_it_is_written_again() {
    let trace = NodeTrace::read(&Release::unpack("c465294b").text("scan-and-stream.node.jsonl")).unwrap();
    assert!(NodeTrace::read(&trace.write()).unwrap().replay().is_ok());
}

#[test]
fn step_may_hold_several_values_of_the_largest_size() {
    let recording = Release::unpack("c465294b").text("served.node.jsonl");
    let mut trace = NodeTrace::read(&recording).unwrap();
    let value = Step::Put { row: RowRange::own(RowKind::Fact).row("k".into()), value: vec![255; 1 << 20].into() };
    let effect = Effect::Store { token: StoreToken { owner: Owner::Host, number: 1 }, op: StoreOp::step(value) };
    trace.steps[0].effects = vec![effect; 2];
    assert!(NodeTrace::read(&trace.write()).unwrap().steps == trace.steps);
}

#[test]
fn released_node_recordings_replay_or_name_the_required_build() {
    for (commit, name) in RECORDINGS {
        let release = Release::unpack(commit);
        let steps = release.text(name).lines().count() - 1;
        let line = format!("replay {name}");
        let corrected = CORRECTED.iter().find(|entry| (entry.0, entry.1) == (commit, name));
        let (output, expected) = match corrected {
            _ if commit == "303aaef" => {
                (release.run(&line, &[6]).1, format!("read its {steps} steps with `quorate trace show {name}`"))
            }
            Some((_, _, step)) => (release.run(&line, &[5]).0, format!("step {step} of {steps}")),
            None => (release.run(&line, &[0]).0, format!("OK  {steps} steps")),
        };
        assert!(output.contains(&expected), "{commit}/{name}: {output}");

        // Another file in the same directory may have a different verdict in this build.
        let (label, codes): (_, &[i32]) = match corrected {
            _ if commit == "303aaef" => ("STALE", &[1, 6]),
            Some(_) => ("FAIL", &[1, 5]),
            None => ("OK", &[0, 1, 5]),
        };
        let (checked, _) = release.run("trace check-all .", codes);
        assert!(checked.contains(&format!("{label}  ./{name}  ")), "{commit}: {checked}");
    }
}

#[test]
fn replay_compares_every_effect_except_coverage_points() {
    let is_point = |effect: &Effect| matches!(effect, Effect::Notice(Notice::CoveragePoint(_)));
    let diverges_at = |trace: &NodeTrace| trace.replay().err().map(|divergence| divergence.step);
    for (commit, name) in RECORDINGS.into_iter().filter(|(commit, _)| *commit != "303aaef") {
        let mut trace = NodeTrace::read(&Release::unpack(commit).text(name)).unwrap();
        assert!(trace.steps.iter().any(|step| step.effects.iter().any(is_point)), "{commit}/{name}");
        let before = diverges_at(&trace);
        for step in &mut trace.steps {
            step.effects.retain(|effect| !is_point(effect));
            step.effects.insert(0, Effect::Notice(Notice::CoveragePoint("a point of another build".into())));
        }
        assert_eq!(diverges_at(&trace), before, "{commit}/{name}");

        let first = trace.steps.iter().position(|step| !step.effects.iter().all(is_point)).unwrap();
        trace.steps[first].effects.pop();
        assert_eq!(diverges_at(&trace), Some(first), "{commit}/{name}");
    }
}

//! Fuzz target for plan traces, node traces, snapshots and sweep reports.
//!
//! The first byte selects the decoder. Inputs are only decoded: a simulation runs just once, to produce the seeds that
//! depend on the types of this build. Every accepted trace must survive a round trip.
#![no_main]

use std::sync::LazyLock;

use libfuzzer_sys::fuzz_target;
use quorate_core::types::id::NodeId;
use quorate_fuzz::seeds::{self, Seeds};
use quorate_fuzz::with_checksum;
use quorate_sim::runner::SweepReport;
use quorate_sim::{GenerateOptions, Plan, Session, generate, record};
use quorate_traces::{NodeLog, NodeTrace, PlanTrace};

const PLAN_TRACE: u8 = 0;
const NODE_TRACE: u8 = 1;
/// The state in the first line of a node trace, before base64.
const NODE_STATE: u8 = 2;
/// The lines of a node trace after the first.
const NODE_STEPS: u8 = 3;
const SNAPSHOT: u8 = 4;
const SNAPSHOT_HEADER: u8 = 5;
const SNAPSHOT_STATE: u8 = 6;
const SNAPSHOT_STATE_OF_FORMAT_1: u8 = 7;
const SWEEP_REPORT: u8 = 8;

const MAGIC: &[u8] = b"QSNAP\0\0\x03";
const MAGIC_OF_FORMAT_2: &[u8] = b"QSNAP\0\0\x02";
const MAGIC_OF_FORMAT_1: &[u8] = b"QSNAP\0\0\x01";
const BUILD: &str = "fuzz";

/// A snapshot of a run that has just started.
static SAVED: LazyLock<Vec<u8>> = LazyLock::new(|| {
    let mut session = Session::new(&small_plan()).unwrap();
    session.run_to_event(200);
    session.save(BUILD)
});

/// The header of `SAVED` with an invalid plan. A snapshot whose state is unusable then fails instead of being re-run.
static HEADER: LazyLock<Vec<u8>> = LazyLock::new(|| {
    let mut header: serde_json::Value = serde_json::from_slice(split_snapshot(&SAVED).0).unwrap();
    let mut plan = small_plan();
    plan.shape.cluster.partitions = 0;
    plan.ops.clear();
    plan.faults.clear();
    assert!(Session::new(&plan).is_err());
    header["plan"] = serde_json::to_value(plan).unwrap();
    let header = header.to_string().into_bytes();
    assert!(Session::load(&snapshot(&header, split_snapshot(&SAVED).1), BUILD).is_ok());
    header
});

/// A node trace of this build. A node that is down at the end of the run has none.
static RECORDED: LazyLock<NodeTrace> =
    LazyLock::new(|| (1..=3).find_map(|node| record(&small_plan(), NodeId(node)).1).unwrap());
static FIRST_LINE: LazyLock<String> = LazyLock::new(|| NodeTrace::head(&RECORDED.start, BUILD));

fuzz_target!(init: initialize(), |data: &[u8]| decode(data));

fn initialize() {
    // Otherwise the coverage of the simulation would be attributed to an input.
    LazyLock::force(&HEADER);
    LazyLock::force(&FIRST_LINE);
    seeds::write(add_seeds);
}

fn decode(data: &[u8]) {
    let Some((&mode, data)) = data.split_first() else { return };
    let text = || String::from_utf8_lossy(data);
    match mode {
        PLAN_TRACE => {
            if let Ok(trace) = PlanTrace::read(&text()) {
                assert_eq!(PlanTrace::read(&trace.write()).unwrap().plan, trace.plan);
            }
        }
        NODE_TRACE => read_node_trace(&text()),
        NODE_STATE => {
            if let Ok(node) = postcard::from_bytes(data) {
                NodeTrace::read(&NodeTrace::head(&node, BUILD)).unwrap();
            }
        }
        NODE_STEPS => read_node_trace(&format!("{}{}", *FIRST_LINE, text())),
        SNAPSHOT => load_header(data),
        SNAPSHOT_HEADER => {
            let bytes = snapshot(data, &[]);
            load_header(&bytes);
            load_header(&[MAGIC_OF_FORMAT_2, &bytes[MAGIC.len()..]].concat());
        }
        SNAPSHOT_STATE => drop(Session::load(&snapshot(&HEADER, data), BUILD)),
        // The writer takes one byte, and is the empty string.
        SNAPSHOT_STATE_OF_FORMAT_1 => {
            load_header(&with_checksum(&[MAGIC_OF_FORMAT_1, &[1, 0, 0, 0, 0]].concat(), data))
        }
        SWEEP_REPORT => drop(SweepReport::read(&text())),
        _ => {}
    }
}

fn read_node_trace(text: &str) {
    drop(NodeLog::read(text));
    if let Ok(trace) = NodeTrace::read(text) {
        assert_eq!(NodeTrace::read(&trace.write()).unwrap().steps, trace.steps);
    }
}

/// Loads a snapshot as a build whose name is too long to be in it, so that loading stops after the header.
fn load_header(bytes: &[u8]) {
    assert!(Session::load(bytes, &"x".repeat(bytes.len() + 1)).is_err());
}

fn snapshot(header: &[u8], state: &[u8]) -> Vec<u8> {
    with_checksum(MAGIC, &[&(header.len() as u64).to_le_bytes(), header, state].concat())
}

/// Returns the header and the state of a valid snapshot.
fn split_snapshot(bytes: &[u8]) -> (&[u8], &[u8]) {
    let (length, rest) = bytes[MAGIC.len() + 8..].split_first_chunk().unwrap();
    rest.split_at(u64::from_le_bytes(*length) as usize)
}

/// Returns a short plan for a small cluster, because small seeds are faster to decode.
fn small_plan() -> Plan {
    let plans = (0..32).map(|seed| generate(seed, &GenerateOptions::default()));
    let plans = plans.filter(|plan| plan.shape.clocks.len() >= 3);
    let mut plan = plans.min_by_key(|plan| (plan.shape.clocks.len(), plan.shape.cluster.partitions)).unwrap();
    plan.ops.truncate(20);
    plan.faults.truncate(2);
    plan
}

fn add_seeds(seeds: &Seeds) {
    for trace in [seeds.files("traces", ".trace.jsonl"), seeds.files("recordings", ".trace.jsonl")].concat() {
        // Keep the two header lines and a sample of the others.
        let lines: Vec<_> = trace.split_inclusive(|byte| *byte == b'\n').collect();
        let sample = lines[2..].iter().rev().step_by(1 + lines.len() / 16).rev();
        seeds.add(PLAN_TRACE, &lines[..2].iter().chain(sample).copied().collect::<Vec<_>>().concat());
    }
    for trace in seeds.files("recordings", ".node.jsonl") {
        seeds.add(NODE_TRACE, &trace.split_inclusive(|byte| *byte == b'\n').take(4).collect::<Vec<_>>().concat());
    }
    seeds.add(NODE_STATE, &postcard::to_vec(&RECORDED.start).unwrap());
    for step in RECORDED.steps.iter().take(500) {
        seeds.add(NODE_STEPS, step.line().as_bytes());
    }
    for file in seeds.files("recordings", ".snap") {
        let Some(rest) = file.strip_prefix(MAGIC_OF_FORMAT_1) else { continue };
        let (length, rest) = rest.split_first_chunk().unwrap();
        let state = &rest[u32::from_le_bytes(*length) as usize + 8..];
        // Only the plan and the end of the state are read.
        let (plan, rest) = postcard::take_from_bytes::<&str>(state).unwrap();
        let state = [&postcard::to_vec(plan).unwrap(), &rest[rest.len() - 256..]].concat();
        seeds.add(SNAPSHOT_STATE_OF_FORMAT_1, &state);
        seeds.add(SNAPSHOT, &file[..128]);
    }
    let (header, state) = split_snapshot(&SAVED);
    seeds.add(SNAPSHOT, &snapshot(header, &[]));
    seeds.add(SNAPSHOT_HEADER, header);
    seeds.add(SNAPSHOT_STATE, state);
    let report = br#"{"swept":{"schema":1,"commit":"","core":"","scenario":"","flags":"","from":0,"to":1,"shards":1},
        "parts":[0],"seeds":1,"bad":[],"events":1,"deliveries":1,"operations":1,"sim_time":1,
        "digest":"q:0000000000000001","largest":[0,1],"run_twice":0,"diverged":[],"faults":{},"marks":{"a":1},
        "interrupted":false}"#;
    seeds.add(SWEEP_REPORT, report);
}

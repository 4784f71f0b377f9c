//! Tests that malformed traces are rejected with an error that names the line and the problem.

use quorate_traces::corpus::load_all;
use quorate_traces::{NodeTrace, Plan, PlanTrace};
use std::path::Path;

const HEADER: &str =
    r#"{"quorate_trace":1,"name":"t","scenario":"default","expect":{"verdict":"ok"},"origin":{"seed":"0x7"}}"#;
const CFG: &str = concat!(
    r#"{"cfg":{"seed":"0x7","cluster":{"nodes":3,"rf":3,"partitions":16,"racks":1,"keyspaces":[{"prefix":"reg/","#,
    r#""mode":"register","n":3,"r":2,"w":2,"linearizable":true}]},"patience":{"request":100000,"resend":10000,"#,
    r#""introduce":10000,"drift_max":500000,"sequence_lease":64,"in_flight_max":100,"waiting_bytes_max":1,"remembered_max":100,"#,
    r#""value_bytes_max":8192,"siblings_max":64,"hint_bytes_max":100,"hint_age_max":0,"hint_window_bytes":1,"repair":0,"#,
    r#""election":0,"voters_max":5,"probe":0,"lease":0,"client":200000},"#,
    r#""net":{"latency":{"uniform":{"min":100,"max":200}},"rack_penalty":0,"#,
    r#""client_latency":{"uniform":{"min":1,"max":1}},"fifo":false,"bandwidth":0},"disk":{"write":{"uniform":"#,
    r#"{"min":10,"max":10}},"sync":{"uniform":{"min":100,"max":100}},"segment_bytes":65536,"batch_bytes_max":65536,"#,
    r#""block_bytes":512,"flush_after_batches":16,"flush":100},"clocks":[{"skew":0,"drift_ppm":0,"tick":1},"#,
    r#"{"skew":0,"drift_ppm":0,"tick":1},{"skew":0,"drift_ppm":0,"tick":1}],"scheduler":"latency","#,
    r#""phases":{"heal_at":1000000,"live_within":10000000}}}"#
);
const OP: &str = r#"{"at":0,"op":1,"c":"c1","do":"put","key":"reg/k3","val":"v7","via":"n2"}"#;
const FAULT: &str = r#"{"at":5,"fault":"partition","a":["n1"],"b":["n3"],"until":9}"#;

fn file(lines: &[&str]) -> String {
    lines.join("\n")
}

#[test]
fn valid_trace_round_trips() {
    let directive = r#"{"m":"n1>n2/Store#3","act":"delay","by":500}"#;
    let end = r#"{"end":12,"digest":"q:0123456789abcdef"}"#;
    let text = file(&[HEADER, CFG, OP, FAULT, directive, r#"{"step":8,"digest":"q:00000000000000ff"}"#, end]);
    let trace = PlanTrace::read(&text).expect("the trace is valid");
    assert_eq!(trace.write().trim_end(), text);
    let foreign = file(&[HEADER, CFG, r#"{"x-note":"made by hand"}"#, OP]);
    assert_eq!(PlanTrace::read(&foreign).expect("x- lines are skipped").plan.ops.len(), 1);
}

#[test]
fn file_is_utf8_or_utf16_with_a_byte_order_mark() {
    let path = std::path::Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("encoded-{}", std::process::id()));
    let load = |bytes: &[u8]| {
        std::fs::write(&path, bytes).unwrap();
        let loaded = PlanTrace::load(&path).map(|trace| trace.write()).map_err(|error| error.to_string());
        std::fs::remove_file(&path).unwrap();
        loaded
    };
    let plain = file(&[HEADER, CFG, OP, ""]);
    let saved = format!("\u{feff}{}", plain.replace('\n', "\r\n"));
    let utf16: Vec<u8> = saved.encode_utf16().flat_map(u16::to_le_bytes).collect();

    assert_eq!(load(saved.as_bytes()).as_ref(), Ok(&plain));
    assert_eq!(load(&utf16).as_ref(), Ok(&plain));
    for refused in [&utf16[2..], &utf16[..utf16.len() - 1], &saved.as_bytes()[1..]] {
        let error = load(refused).unwrap_err();
        assert!(error.contains("UTF-16 with a byte order mark"), "{error}");
    }
}

#[test]
fn operator_steps_round_trip_and_are_validated() {
    let steps =
        [r#"{"at":7,"operator":{"remove-lost":"n3"},"within":9}"#, r#"{"at":8,"operator":{"levels":["a#/",1,3]}}"#];
    let text = file(&[HEADER, CFG, steps[0], steps[1]]);
    let trace = PlanTrace::read(&text).expect("the trace is valid");
    assert_eq!((trace.plan.operator.len(), trace.write().trim_end()), (2, &*text));
    for invalid in [r#"{"at":7,"operator":{"remove":"n4"}}"#, r#"{"at":7,"operator":"reboot"}"#] {
        let error = PlanTrace::read(&file(&[HEADER, CFG, invalid])).expect_err("the step is invalid");
        assert!(error.to_string().starts_with("line 3: "), "{error}");
    }
}

#[test]
fn workload_steps_round_trip_and_are_validated() {
    let first_version = r#"{"first-version":2}"#;
    let scan = r#"{"scan":{"at":7,"via":["n3","n1"],"limit":2,"values":true,"level":"all","partition":15}}"#;
    let transaction = r#"{"transaction":{"of":1,"steps":[{"set":["absent","a#",{"for":5}]},"persist"],"watch":true}}"#;
    let text = file(&[HEADER, CFG, scan, transaction, first_version]);
    let trace = PlanTrace::read(&text).expect("the trace is valid");
    assert_eq!((trace.plan.steps().len(), trace.write().trim_end()), (3, &*text));
    assert_eq!((trace.plan.operator.len(), trace.plan.directives.len()), (0, 0));
    for (from, to) in [("n3", "n4"), (r#""n3","n1""#, ""), (r#""limit":2"#, r#""limit":0"#), ("15", "16")] {
        let error = PlanTrace::read(&file(&[HEADER, CFG, &scan.replace(from, to)])).expect_err("the scan is invalid");
        assert!(error.to_string().starts_with("line 3: scan."), "{error}");
    }
}

#[test]
fn steps_that_finalize_versions_2_and_3_are_read_and_have_no_effect() {
    let trace = PlanTrace::read(&file(&[HEADER, CFG, r#"{"finalize":{"at":0}}"#, r#"{"version3":{"at":9}}"#]));
    assert_eq!(trace, PlanTrace::read(&file(&[HEADER, CFG])));
    assert!(trace.is_ok());
}

/// Steps in another order than [`PlanTrace::write`] gives them. The second `gc` has no effect.
const STEPS: [&str; 6] = [
    r#"{"m":"n1>n2/Store#1","act":"drop"}"#,
    r#"{"gc":{"delay":7}}"#,
    r#"{"at":9,"operator":"resume"}"#,
    r#"{"closing-sockets":{}}"#,
    r#"{"gc":{"delay":8}}"#,
    r#"{"at":2,"operator":"pause"}"#,
];

#[test]
fn steps_fill_their_fields_and_first_setting_applies() {
    let plan = PlanTrace::read(&file(&[&[HEADER, CFG], &STEPS[..]].concat())).unwrap().plan;
    assert_eq!((plan.gc_delay, plan.has_closing_sockets, plan.directives.len()), (Some(7), true, 1));
    assert_eq!(plan.operator.iter().map(|step| step.at).collect::<Vec<_>>(), [2, 9]);
    assert_eq!(serde_json::from_str::<Plan>(&serde_json::to_string(&plan).unwrap()).unwrap(), plan);
}

#[test]
fn each_step_can_be_removed_alone() {
    let plan = PlanTrace::read(&file(&[&[HEADER, CFG], &STEPS[..]].concat())).unwrap().plan;
    assert_eq!(plan.steps().len(), 5);
    for at in 0..5 {
        let mut smaller = plan.clone();
        smaller.remove_steps(at..at + 1);

        let mut expected = plan.steps();
        expected.remove(at);
        assert_eq!(smaller.steps(), expected);
    }
}

#[test]
fn stored_checksums_hold_in_any_order_of_steps_until_a_step_is_edited() {
    let corpus = load_all(Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/corpus"))).unwrap();
    let texts = corpus.iter().map(|it| (&it.trace, std::fs::read_to_string(&it.file).unwrap()));
    let saved: Vec<_> = texts.filter(|(_, text)| text.contains("x-plan")).collect();
    let reordered = |(trace, text): &(&PlanTrace, String)| *text != trace.write_with_checksum();
    assert!(saved.iter().any(reordered));

    for (trace, text) in saved {
        assert!(!trace.is_plan_changed(&text), "{}", trace.name);
        assert!(!trace.is_plan_changed(&trace.write_with_checksum()), "{}", trace.name);

        let edited = text.replace("{\"x-plan\"", "{\"gc\":{\"delay\":1}}\n{\"x-plan\"");
        assert!(PlanTrace::read(&edited).unwrap().is_plan_changed(&edited), "{}", trace.name);
    }
}

#[test]
fn malformed_trace_error_names_line() {
    let long = format!("{{\"x-note\":\"{}\"}}", "y".repeat(5 << 20));
    for (lines, expected) in [
        (vec![], "line 1: the file is empty"),
        (vec!["hello"], "line 1: expected value"),
        (vec!["[1]"], "line 1: not a JSON object"),
        (vec![r#"{"quorate_history":1}"#], "line 1: a trace must begin with"),
        (vec![r#"{"quorate_trace":2}"#], "line 1: unsupported trace format 2"),
        (vec![r#"{"quorate_trace":1}"#], "line 1: missing field"),
        (vec![HEADER], "line 2: the cfg line is missing"),
        (vec![HEADER, OP], "line 2: the second line of a trace must be"),
        (vec![HEADER, &CFG.replace("\"nodes\":3", "\"nodes\":0")], "line 2: cluster.nodes must be 1 to 1000"),
        (vec![HEADER, &CFG.replace("\"nodes\":3", "\"nodes\":4")], "line 2: there must be one clock for each node"),
        (vec![HEADER, &CFG.replace("\"tick\":1", "\"tick\":0")], "line 2: clocks.tick must be at least 1"),
        (vec![HEADER, &CFG.replace("\"racks\":1", "\"racks\":1,\"zones\":2")], "line 2: unknown field `zones`"),
        (vec![HEADER, &CFG.replace("\"seed\":\"0x7\"", "\"seed\":7")], "line 2: invalid type: integer `7`"),
        (vec![HEADER, CFG, OP, OP], "line 4: operation 1 occurs twice"),
        (vec![HEADER, CFG, &OP.replace("n2", "n4")], "line 3: n4 is not a member: the cluster has n1 to n3"),
        (vec![HEADER, CFG, &OP.replace("n2", "n02")], "line 3: expected a name like n3, found \"n02\""),
        (vec![HEADER, CFG, &OP.replace("put", "append")], "line 3: unknown variant `append`"),
        (vec![HEADER, CFG, &OP.replace("\"via\"", "\"level\":\"most\",\"via\"")], "line 3: unknown variant `most`"),
        (vec![HEADER, CFG, &OP.replace("\"via\"", "\"ttl\":5,\"via\"")], "line 3: unknown field `ttl`"),
        (vec![HEADER, CFG, &OP.replace("\"v7\"", "{\"b64\":\"?\"}")], "line 3: not base64"),
        (vec![HEADER, CFG, &OP.replace("\"v7\"", "{\"fill\":1,\"len\":9999999999}")], "line 3: "),
        (vec![HEADER, CFG, &OP.replace("\"at\":0", "\"at\":-1")], "line 3: invalid value: integer `-1`"),
        (vec![HEADER, CFG, &OP.replace("\"at\":0", "\"at\":0.5")], "line 3: invalid type: floating point"),
        (vec![HEADER, CFG, &FAULT.replace("partition", "earthquake")], "line 3: unknown variant `earthquake`"),
        (vec![HEADER, CFG, &FAULT.replace("\"n3\"", "\"n9\"")], "line 3: n9 is not a member"),
        (vec![HEADER, CFG, &FAULT.replace("\"until\"", "\"by\":3,\"until\"")], "line 3: unknown field `by`"),
        (
            vec![HEADER, CFG, r#"{"m":"n4-n3","act":"drop"}"#],
            "line 3: invalid message name; expected the form n4>n3/Query#7",
        ),
        (vec![HEADER, CFG, r#"{"m":"n1>n2/Query#1","act":"eat"}"#], "line 3: unknown variant `eat`"),
        (
            vec![HEADER, CFG, r#"{"step":8,"digest":"q:12"}"#],
            "line 3: invalid digest; expected q: followed by 16 hex digits",
        ),
        (
            vec![HEADER, CFG, r#"{"end":1,"digest":"q:0000000000000001"}"#, OP],
            "line 4: unexpected line after the end line",
        ),
        (vec![HEADER, CFG, r#"{"comment":"hi"}"#], "line 3: unknown kind of line; expected op, fault, m, step or end"),
        (vec![HEADER, CFG, OP.split_at(30).0], "line 3: EOF while parsing"),
        (vec![HEADER, CFG, &long], "line 3: longer than"),
    ] {
        let error = PlanTrace::read(&file(&lines)).expect_err(expected).to_string();
        assert!(error.starts_with(expected), "expected {expected:?}, found {error:?}");
    }
}

#[test]
fn malformed_node_trace_error_names_line() {
    for (text, expected) in [
        ("", "line 1: the file is empty"),
        (HEADER, "line 1: a node trace must begin with"),
        (r#"{"quorate_node":3}"#, "line 1: the node trace has format 3, and this build reads formats 1 to 2"),
        (r#"{"quorate_node":1}"#, "line 1: missing field `node`"),
        (r#"{"quorate_node":1,"node":"?"}"#, "line 1: the node's state is not base64"),
        (r#"{"quorate_node":1,"node":"////"}"#, "line 1: the node's state is corrupt"),
    ] {
        let error = NodeTrace::read(text).expect_err(expected).to_string();
        assert!(error.starts_with(expected), "expected {expected:?}, found {error:?}");
    }
}

#[test]
fn file_error_names_file() {
    let missing = std::path::Path::new("/nonexistent/a.trace.jsonl");
    let error = PlanTrace::load(missing).expect_err("the file does not exist").to_string();
    assert!(error.starts_with("/nonexistent/a.trace.jsonl: "), "{error}");
}

#[test]
fn field_that_is_set_to_its_default_is_not_unknown() {
    let read = |cfg: &str, op: &str| PlanTrace::read(&[HEADER, cfg, op].join("\n")).unwrap();
    let cfg = CFG.replace("\"racks\":1", "\"racks\":1,\"regions\":1,\"joins\":[]");
    assert_eq!(read(&cfg, &OP.replace("\"via\"", "\"level\":\"keyspace\",\"via\"")), read(CFG, OP));
}

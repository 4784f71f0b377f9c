//! The trace commands accept snapshots, other encodings and edited traces, and report flags that have no effect.

use std::fs;
use std::io::Write;

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::support::binary;

const TRACE: &str = include_str!("../../../traces/corpus/unsafe-quorum.trace.jsonl");

/// Text that would forge lines of a CI log and control a terminal.
const FORGED: &str = "\n::error::a\nOK  forged\u{1b}[2J\u{9b}\u{202e}##[error]";
/// A sweep of cheap seeds.
const SMALL_SWEEP: &str = "sim --set ops=1 --set nodes=3 --faults none --no-verify-determinism";

fn folder_with(trace: impl AsRef<[u8]>) -> TempDir {
    let folder = TempDir::new().unwrap();
    fs::write(folder.path().join("t"), trace).unwrap();
    folder
}

fn read(folder: &TempDir, name: &str) -> String {
    fs::read_to_string(folder.path().join(name)).unwrap()
}

fn write(folder: &TempDir, name: &str, content: impl AsRef<[u8]>) {
    fs::write(folder.path().join(name), content).unwrap();
}

/// Returns the exit code and both output streams. The file `stdin`, if there is one, is the standard input.
fn run(folder: &TempDir, line: &str) -> (Option<i32>, String) {
    let mut command = binary::command();
    command.args(line.split(' ')).current_dir(folder.path());
    if let Ok(input) = fs::File::open(folder.path().join("stdin")) {
        command.stdin(input);
    }
    let output = command.output().unwrap();
    (output.status.code(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

/// Checks the exit code and a part of the output, and returns the output.
fn expect(folder: &TempDir, line: &str, code: i32, part: &str) -> String {
    let (exit, text) = run(folder, line);
    assert!(exit == Some(code) && text.contains(part), "{line}: {exit:?}\n{text}");
    text
}

#[test]
fn snapshot_works_in_place_of_a_trace() {
    let folder = folder_with(TRACE);
    expect(&folder, "replay t --until 20 --save-snapshot s", 0, "after event 20");
    expect(&folder, "replay s", 1, "violation");
    expect(&folder, "replay s --until 10", 0, "before the snapshot");
    expect(&folder, "trace show s", 0, "expects violation");
    expect(&folder, "trace html s --why 0s", 0, "run.html");
    expect(&folder, "trace why s --time 100ms", 1, "is violated");
    expect(&folder, "trace diff t s", 0, "identical");
    expect(&folder, "trace diff t s --apart --faults none", 0, "identical");
    expect(&folder, "sim shrink s --time 100ms -o small", 1, "shrunk from");
    let (code, output) = run(&folder, "sim branch s --seeds 0..1");
    assert!(matches!(code, Some(0 | 1)) && output.contains("event 20"), "{output}");
}

#[test]
fn byte_order_marks_and_crlf_are_accepted() {
    let text = format!("\u{feff}{}", TRACE.replace('\n', "\r\n"));
    let utf16 = |bytes: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(bytes).collect::<Vec<u8>>();
    for bytes in [text.clone().into_bytes(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)] {
        expect(&folder_with(bytes), "replay t", 1, "linearizable");
    }
    expect(&folder_with(&utf16(u16::to_le_bytes)[2..]), "replay t", 2, "UTF-16 without a byte order mark");
}

#[test]
fn compressed_traces_snapshots_and_recordings_are_accepted() {
    let folder = folder_with(TRACE);
    expect(&folder, "replay t --until 20 --save-snapshot s", 0, "after event 20");
    expect(&folder, "trace record t --node n1 -o r", 0, "");
    for (plain, packed) in [("t", "t.trace.jsonl.gz"), ("s", "s.gz"), ("r", "r.node.jsonl.gz")] {
        let file = fs::File::create(folder.path().join(packed)).unwrap();
        let mut encoder = flate2::write::GzEncoder::new(file, flate2::Compression::fast());
        encoder.write_all(&fs::read(folder.path().join(plain)).unwrap()).unwrap();
        encoder.finish().unwrap();
    }
    expect(&folder, "replay t.trace.jsonl.gz", 1, "linearizable");
    expect(&folder, "replay s.gz", 1, "linearizable");
    expect(&folder, "trace show r.node.jsonl.gz", 0, "node recording");
    expect(&folder, "trace check-all .", 0, "2 traces");
}

#[test]
fn reports_and_configurations_may_be_utf16() {
    let utf16 = |text: &str| format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<u8>>();
    let folder = folder_with(utf16("[cluster]\r\nname = \"shop\"\r\n"));
    expect(&folder, &format!("{SMALL_SWEEP} --seed 0 --report json --out ."), 0, "1 seed");
    write(&folder, "report.json", utf16(&read(&folder, "report.json")));
    expect(&folder, "sim merge . -o out", 0, "OK  1 seed");
    #[cfg(feature = "store")]
    expect(&folder, "serve --config t --print-config", 0, "\"shop\"");
}

#[test]
fn whole_numbers_may_have_a_point_or_an_exponent() {
    let with_time = |time| folder_with(TRACE.replace("\"at\":159673", &format!("\"at\":{time}")));
    for time in ["159000.0", "1.59e5", "159E+3"] {
        expect(&with_time(time), "trace show t", 0, "0.159000s");
    }
    for time in ["159000.5", "9007199254740993.0", "-1e3"] {
        expect(&with_time(time), "trace show t", 2, "line 3");
    }
}

#[test]
fn recording_is_recognized_by_its_content() {
    let folder = folder_with(TRACE);
    expect(&folder, "trace record t --node n1 -o r", 0, "recorded");
    expect(&folder, "replay r", 0, "identical to the recording");
    expect(&folder, "trace show r", 0, "node recording");
    expect(&folder, "trace why r", 2, "has no plan");
}

#[test]
#[ignore = "slow"]
fn all_reports_of_a_sweep_show_the_same_failure() {
    let folder = folder_with(TRACE);
    let sweep = "sim --scenario unsafe-quorum --fail-fast 1 -j 1 --shrink 1h --report json,junit,html,github --out .";
    for seeds in ["0..100", "100..200"] {
        let output = expect(&folder, &format!("{sweep} --seeds {seeds}"), 1, "shrunk from");
        let report: Value = read(&folder, "report.json").parse().unwrap();
        let [seed, failure] = ["seed", "words"].map(|field| report["bad"][0][field].as_str().unwrap());
        let mut lines = output.lines().skip_while(|line| !line.starts_with(&format!("FAIL  seed {seed} ")));
        assert_eq!(lines.nth(1).map(str::trim), Some(failure), "{output}");
        assert!(lines.any(|line| line.starts_with("::error") && line.contains(failure)), "{output}");
        // Each format escapes punctuation in its own way.
        let start = failure.split(['\'', '"', '<', '>', '&', '[', '_', '\\']).next().unwrap();
        let stem = seed.trim_start_matches("0x");
        for name in ["junit.xml", "summary.md", "report.html", &format!("{stem}.html")] {
            assert!(read(&folder, name).contains(start), "{name} lacks {start}");
        }
        let key = |run: String| {
            expect(&folder, &format!("replay {run} --format json"), 1, "").parse::<Value>().unwrap()["key"].take()
        };
        assert_eq!(key(format!("{stem}.trace.jsonl")), key(format!("{seed} --scenario unsafe-quorum")));
    }
}

#[test]
fn shrinking_removes_an_operation_that_only_delays_its_client() {
    // The first read times out across the partition, so the second one starts after the write.
    let blocked = r#"{"at":76000,"op":1,"c":"c1","do":"get","key":"lww/other","via":"n2","level":"all"}"#;
    let folder = folder_with(TRACE.replace("{\"at\":172091", &format!("{blocked}\n{{\"at\":77000")));
    expect(&folder, "sim shrink t --time 1h", 1, "from 3 operations and 1 faults to 2 and");
}

#[test]
fn edited_trace_is_reported_as_changed() {
    let folder = folder_with(TRACE);
    expect(&folder, "sim shrink t --time 0s -o saved", 1, "shrunk from");
    assert!(!expect(&folder, "replay saved", 1, "violation").contains("was changed"));
    for saved in [read(&folder, "saved"), expect(&folder, "trace show saved --format jsonl", 0, "")] {
        let kept: Vec<&str> = saved.lines().filter(|line| !line.contains("\"op\":")).collect();
        expect(&folder_with(kept.join("\n")), "replay t", 0, "was changed");
    }
}

#[test]
fn flags_without_effect_are_reported() {
    let folder = folder_with(TRACE);
    expect(&folder, "replay t --set nodes=5", 2, "only to a seed");
    expect(&folder, "replay t --faults none", 2, "only to a seed");
    expect(&folder, "replay t --break node=n77", 2, "no such node");
    expect(&folder, "trace diff t t --faults none", 0, "no effect");
    expect(&folder, "replay 2 --until 1", 0, "scenario default");
    for (line, code, message) in [
        ("replay t --break message=n1>n9/Store#1", 2, "n9: no such node"),
        ("replay t --break op=999", 1, "--break had no effect"),
        ("replay t --until 1h", 1, "--until had no effect"),
        ("replay t --interactive -o x", 2, "'--interactive' cannot be used with '--output"),
        ("replay t --interactive --format json", 2, "--interactive prints only text"),
        ("--format json trace diff t t --apart", 2, "--apart prints only text"),
        ("trace show t --node n9", 0, "n9: no such node"),
        ("trace show t --key k", 0, "no operation in this run uses that key"),
        ("trace show t --node n1 --format json", 0, "no effect on JSON output"),
        ("trace show t --events --kind Stroe", 0, "no event matches"),
        ("trace html t --why 0s --budget 1kB", 0, "--budget is too small"),
        ("sim branch t@5 --seeds 5..3", 4, "no branch is run"),
        ("sim --scenario quiet --seed 1 --faults crash", 0, "generated no such fault"),
    ] {
        expect(&folder, line, code, message);
    }
    for line in ["replay t --until 1h --break op=33", "trace show t --node n2 --key lww/k0", "replay t --interactive"] {
        assert!(!expect(&folder, line, 0, "").contains("warning"), "{line}");
    }
}

#[test]
#[cfg(feature = "store")]
fn store_flags_without_effect_are_refused() {
    let folder = TempDir::new().unwrap();
    // Data from an earlier demo ends the command before it starts any node.
    write(&folder, "n1", "");
    let (conflict, missing, accepted) = ("cannot be used with", "required arguments were not provided", "earlier demo");
    for (line, message) in [
        ("serve --example-config --set node.id=2", conflict),
        ("serve --example-config --join 127.0.0.1:1", conflict),
        ("demo --dir . --time 1s", missing),
        ("demo --dir . --rate 5", missing),
        ("demo --dir . --faults kill", missing),
        ("demo --dir . --chaos --kills 1 --time 1s", conflict),
        ("demo --dir . --scenario unsafe-quorum --clients 2", conflict),
        ("demo --dir . --scenario unsafe-quorum --rate 5", conflict),
        // A default value neither requires nor excludes a flag.
        ("demo --dir .", accepted),
        ("demo --dir . --chaos --kills 1", accepted),
        ("demo --dir . --scenario unsafe-quorum", accepted),
    ] {
        expect(&folder, line, 2, message);
    }
}

#[test]
fn debugger_goes_back_in_time_as_far_as_its_snapshot() {
    let folder = folder_with(TRACE);
    expect(&folder, "replay t --until 20 --save-snapshot s", 0, "after event 20");
    write(&folder, "stdin", "go\nuntil 0s\nbreak node=n9\n");
    let output = expect(&folder, "replay s --interactive", 0, "before the snapshot");
    assert!(output.matches("after event 20 ").count() == 2 && output.contains("n9: no such node"), "{output}");
}

fn assert_inert(source: &str, text: &str) {
    let is_forged = |line: &str| line.starts_with("::") || line.starts_with("OK  forged") || line.contains("##[");
    assert!(!text.contains(['\u{1b}', '\u{9b}', '\u{202e}']), "{source}: {text:?}");
    assert!(!text.lines().map(str::trim).any(is_forged), "{source}: {text:?}");
}

#[test]
fn text_from_a_trace_or_snapshot_cannot_forge_lines() {
    let mut lines: Vec<Value> = TRACE.lines().map(|line| line.parse().unwrap()).collect();
    for field in ["/name", "/scenario", "/core", "/origin/story"] {
        *lines[0].pointer_mut(field).unwrap() = json!(FORGED);
    }
    for op in lines.iter_mut().filter(|line| line["op"].is_number()) {
        op["key"] = json!(format!("lww/{FORGED}"));
    }
    lines[2]["val"] = json!(FORGED);
    lines.insert(2, json!({"at": 0, "fault": "filter", "kind": FORGED, "until": 100_000}));
    lines.insert(2, json!({"m": format!("n1>n2/{}#1", FORGED.replace('#', "")), "act": "drop"}));
    let folder = folder_with(lines.iter().map(|line| format!("{line}\n")).collect::<String>());
    write(&folder, "plain", TRACE);
    write(&folder, "stdin", "step 1000\nchanges\nshow n3\nshow report\n");
    expect(&folder, "replay t --until 0 --save-snapshot s", 0, "after event 0");
    for (line, code) in [
        ("trace show FILE", 0),
        ("trace show FILE --events", 0),
        ("replay FILE -v", 1),
        ("replay FILE --break fault=filter", 0),
        ("replay FILE --interactive", 1),
        ("trace why FILE --time 0s", 1),
        ("trace diff FILE plain", 1),
        ("sim branch FILE@0 --seeds 0..1", 1),
        ("sim shrink FILE --time 0s", 1),
        ("trace record FILE --node n3 -o r.node.jsonl", 0),
        ("trace show r.node.jsonl", 0),
    ] {
        for (file, format) in [("t", "text"), ("s", "text"), ("t", "json")] {
            let code = if line.contains("--interactive") && format == "json" { 2 } else { code };
            let line = format!("{} --format {format}", line.replace("FILE", file));
            assert_inert(&line, &expect(&folder, &line, code, ""));
        }
    }
    let shown = expect(&folder, "trace show t --format jsonl", 0, "");
    assert_eq!(shown.lines().next().unwrap().parse::<Value>().unwrap()["name"], FORGED);
}

#[test]
fn text_from_a_merged_report_stays_text() {
    let folder = TempDir::new().unwrap();
    expect(&folder, &format!("{SMALL_SWEEP} --seed 0 --report json --out ."), 0, "1 seed");
    let mut report: Value = read(&folder, "report.json").parse().unwrap();
    let text = format!("`<img src=x>[link](x){FORGED}");
    report["swept"]["scenario"] = json!(text);
    report["swept"]["flags"] = json!(FORGED);
    report["bad"] = json!([{
        "seed": "0x0", "verdict": "violation", "signature": format!("linearizable {text}"), "words": text,
        "digest": report["digest"], "events": 1,
    }]);
    write(&folder, "report.json", report.to_string());
    for line in ["sim merge . -o out", "sim merge . -o out --format json"] {
        assert_inert(line, &expect(&folder, line, 1, "forged"));
    }
    for name in ["out/junit.xml", "out/summary.md"] {
        assert_inert(name, &read(&folder, name));
    }
    assert_eq!(read(&folder, "out/summary.md").matches(r"\`\<img src=x>\[link\](x)").count(), 3);
}

#[test]
fn name_of_a_trace_does_not_choose_the_output_directory() {
    let folder = folder_with(TRACE.replacen("unsafe-quorum", "../up", 1));
    expect(&folder, "sim shrink t --time 0s", 1, "target/quorate/sim/.._up-small.trace.jsonl");
}

#[test]
fn seed_ranges_end_at_their_limits() {
    let folder = folder_with(TRACE);
    expect(&folder, &format!("{SMALL_SWEEP} --seed 0xfffffffffffffffe --jobs 65535"), 0, "1 seed");
    expect(&folder, &format!("{SMALL_SWEEP} --seeds 1..3 --shard 0/{} --report json --out .", u64::MAX), 0, "1 seed");
    expect(&folder, "sim merge . -o out", 3, "and more");
    expect(&folder, "sim branch t@5 --set drop\tn4294967295>n1/Store#1", 4, "no such node");
    expect(&folder, "sim branch t@5 --seeds 0..0xffffffffffffffff", 2, "smaller range");
}

#[test]
#[ignore = "slow"]
fn numeric_flags_at_their_limits_give_a_result_or_a_usage_error() {
    const NUMBERS: &[&str] = &["0", "4294967296", "18446744073709551615", "18446744073709551616"];
    const TIMES: &[&str] = &["0s", "18446744073709551615ns", "18446744073709551615us", "18446744073709551615s"];
    let folder = folder_with(TRACE);
    fs::write(folder.path().join("h"), "op,value,start,end\nput,1,1,2\nget,2,3,4\n").unwrap();
    let sweep = format!("{SMALL_SWEEP} --seeds 0..1");
    for (command, flags, values) in [
        (SMALL_SWEEP, "--seed=", NUMBERS),
        (&sweep, "--jobs= --fail-fast= --shard=0/", NUMBERS),
        (&sweep, "--time= --shrink=", TIMES),
        ("replay 1 --until 3", "--set=nodes= --set=ops=", NUMBERS),
        ("replay t", "--until= --break=op= --break=node=", NUMBERS),
        ("replay t", "--until=", TIMES),
        ("trace show t --events", "--from= --to=", TIMES),
        ("trace show t --events", "--node=n --follow=op", NUMBERS),
        ("trace record t -o r", "--node=n", NUMBERS),
        ("trace html t --why 0s", "--at= --budget=", NUMBERS),
        ("sim shrink t", "--time=", TIMES),
        ("trace why t", "--time=", TIMES),
        ("sim branch --seeds 0..1", "t@", NUMBERS),
        ("check h", "--time=", TIMES),
        ("check h --html page", "--mem= --html-budget= --init=", NUMBERS),
    ] {
        for argument in flags.split(' ').flat_map(|flag| values.iter().map(move |value| format!("{flag}{value}"))) {
            let (code, text) = run(&folder, &format!("{command} {argument}"));
            assert!(
                matches!(code, Some(0..=4)) && !text.contains("panicked"),
                "{command} {argument}: {code:?}\n{text}"
            );
        }
    }
}

#[test]
#[cfg(feature = "store")]
fn bench_flags_at_their_limits_give_a_result_or_a_usage_error() {
    use std::io::{BufRead, BufReader};

    // A server that refuses every command.
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let bench = format!("bench --addr {} --time 200ms --warmup 0s", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        for socket in listener.incoming().map_while(Result::ok) {
            std::thread::spawn(move || {
                let lines = BufReader::new(&socket).split(b'\n').map_while(Result::ok);
                lines.filter(|line| line.starts_with(b"*")).try_for_each(|_| (&socket).write_all(b"-ERR refused\r\n"))
            });
        }
    });
    let (folder, max) = (TempDir::new().unwrap(), u64::MAX);
    expect(&folder, &format!("{bench} --keys {max}"), 2, "cannot preload");
    expect(&folder, &format!("{bench} --clients 10000 --pipeline 10000"), 2, "must be at most");
    for flags in [format!("--rate {max}"), format!("--ycsb d --keys {max} --seed {max}")] {
        let (code, text) = run(&folder, &format!("{bench} --clients 2 --pipeline 100 --no-fill {flags}"));
        assert!(matches!(code, Some(69 | 75)) && !text.contains("panicked"), "{flags}: {code:?}\n{text}");
    }
}

#[test]
#[cfg(feature = "store")]
fn printed_configuration_is_valid_toml() {
    let folder =
        folder_with("[node]\ndata_dir = \"e\\u0301\"\n[[keyspace]]\nprefix = \"\\u001b\\u0301\"\nmode = \"lww\"\n");
    let printed = expect(&folder, "serve --config t --print-config", 0, "e\u{301}");
    expect(&folder_with(printed), "serve --config t --print-config", 0, "\\u001B\u{301}");
    let defaults = expect(&folder_with(""), "serve --config t --print-config", 0, "# rf = 3");
    expect(&folder_with(defaults), "serve --config t --check-config", 0, "is valid");
    expect(&folder_with(""), "serve --config t --check-config", 0, "sets nothing");
}

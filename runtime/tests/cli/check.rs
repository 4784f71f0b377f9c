//! End-to-end tests of `quorate check`: consistency levels, multiple files, replica dumps, export and streaming.

use std::io::Write;
use std::path::Path;

use serde_json::Value;
use tempfile::TempDir;

use crate::support::binary;

const STALE: &str = r#"{"quorate_history":1,"model":"kv","clock":"us"}
{"p":"c1","f":"put","k":"k","v":"1","inv":0,"ret":10,"r":"ok"}
{"p":"c1","f":"put","k":"k","v":"2","inv":20,"ret":30,"r":"ok"}
{"p":"c2","f":"get","k":"k","v":"1","inv":40,"ret":50,"r":"ok"}
"#;
const EVENTS: &str = r#"{"p":"c1","f":"put","k":"k","v":"1","inv":0}
{"p":"c1","ret":10,"r":"ok"}
{"p":"c2","f":"get","k":"k","inv":40}
{"p":"c2","ret":50,"r":"ok","v":SEEN}
"#;
const DUMP: &str = r#"{"at":60,"n":"n1","k":"k","v":"2"}
{"at":60,"n":"n2","k":"k","v":"2"}
"#;

fn folder() -> TempDir {
    let folder = TempDir::new().unwrap();
    let write = |name: &str, text: &str| std::fs::write(folder.path().join(name), text).unwrap();
    write("stale.jsonl", STALE);
    write("ok.jsonl", &STALE.replace(r#""v":"1","inv":40"#, r#""v":"2","inv":40"#));
    write(
        "backwards.jsonl",
        &(STALE.to_string() + r#"{"p":"c1","f":"get","k":"k","v":"1","inv":60,"ret":70,"r":"ok"}"#),
    );
    write("events.jsonl", &EVENTS.replace("SEEN", "\"1\""));
    write("stale-events.jsonl", &EVENTS.replace("SEEN", "null"));
    write("dump.jsonl", DUMP);
    write("split.jsonl", &DUMP.replace(r#""n2","k":"k","v":"2""#, r#""n2","k":"k","v":"1""#));
    write("broken.jsonl", "{\"p\":");
    write("header.jsonl", "{\"quorate_history\":1}\n");
    std::fs::create_dir(folder.path().join("test")).unwrap();
    let nil = |phase: &str| format!("{{:process :a, :type :{phase}, :f :read, :value nil, :time 5}}\n");
    let write_one = |phase: &str| format!("{{:process 0, :type :{phase}, :f :write, :value [1 2], :time 5}}\n");
    write("test/history.edn", &[write_one("invoke"), write_one("ok"), nil("invoke"), nil("ok")].concat());
    write("test/history.txt", "0\t:invoke\t:jump\tnil\n");
    folder
}

fn check(folder: &Path, line: &str) -> (i32, String, String) {
    let mut command = binary::command();
    command.current_dir(folder).arg("check").args(line.split_whitespace());
    let output = binary::output_with_input(&mut command, STALE);
    let text = |bytes: Vec<u8>| String::from_utf8(bytes).unwrap();
    (output.status.code().unwrap(), text(output.stdout), text(output.stderr))
}

#[test]
fn each_invocation_has_the_expected_exit_code_and_message() {
    let folder = folder();
    for (line, code, expected_text) in [
        ("ok.jsonl", 0, "OK  ok.jsonl: linearizable"),
        ("stale.jsonl", 1, "✗ no order of {"),
        ("stale.jsonl --verify --minimize", 1, "1 certificate verified"),
        ("stale.jsonl --level linearizable", 1, "1 of 1 keys not linearizable"),
        ("stale.jsonl --level sequential", 0, "OK  stale.jsonl: sequential"),
        ("stale.jsonl --level session", 0, "OK  stale.jsonl"),
        ("stale.jsonl --level strongest", 1, "strongest level that holds: sequential"),
        ("stale.jsonl --level strongest", 1, "would be linearizable if reads began 0.00001s earlier"),
        ("backwards.jsonl --level causal", 1, "causally precedes it and follows"),
        ("backwards.jsonl --level strongest", 1, "P(> 0 versions) 100"),
        ("backwards.jsonl --level eventual", 3, "convergence needs a read marked final"),
        ("backwards.jsonl --level eventual --allow-unchecked", 0, "OK"),
        ("stale.jsonl --level eventual --dump dump.jsonl", 0, "replicas converged 0.00003s after the last write"),
        ("stale.jsonl --level eventual --dump split.jsonl", 1, "n1 holds 2, n2 holds 1"),
        ("ok.jsonl --dump split.jsonl --conflicts siblings", 1, "the final replica state is incorrect"),
        ("ok.jsonl --dump broken.jsonl", 2, "broken.jsonl: line 1"),
        ("ok.jsonl --dump nowhere.jsonl", 74, "nowhere.jsonl"),
        ("-", 1, "FAIL  -: 1 of 1 keys"),
        ("- -", 2, "stdin (-) can be given only once"),
        ("ok.jsonl stale.jsonl", 1, "OK  ok.jsonl"),
        ("ok.jsonl broken.jsonl", 2, "broken.jsonl: line 1"),
        ("ok.jsonl nowhere.jsonl", 74, "nowhere.jsonl"),
        ("stale.jsonl --level perfect", 2, "unknown level 'perfect'"),
        ("ok.jsonl --conflicts lww", 2, "--dump"),
        ("ok.jsonl stale.jsonl --dump dump.jsonl", 2, "require exactly one history"),
        ("events.jsonl --stream", 0, "OK  events.jsonl"),
        ("stale-events.jsonl --stream", 1, "began on line 3"),
        ("ok.jsonl --stream", 2, "must consist of events"),
        ("events.jsonl --stream --verify", 2, "--verify"),
        ("ok.jsonl --export-edn no/such/folder/x.edn", 74, "x.edn"),
        ("ok.jsonl --from csv", 2, "line 1"),
        ("header.jsonl", 4, "nothing was checked"),
        ("ok.jsonl header.jsonl", 4, "OK  ok.jsonl"),
        ("header.jsonl broken.jsonl", 2, "broken.jsonl: line 1"),
        ("test", 0, "1 nil read treated as any value (with nil as absent the verdict is violation; use --nil absent)"),
        ("test", 0, "history.edn from the directory"),
        ("test --nil absent", 1, "1 processes have names"),
        ("test --nil absent --order times", 0, "linearizable"),
        ("test --keys tuples", 2, "line 3: the value is not a [k v] tuple"),
        ("ok.jsonl --init -1", 0, "linearizable"),
        ("ok.jsonl --init-edn :empty", 0, "linearizable"),
        ("ok.jsonl --init-edn [1", 2, "']' is missing"),
        ("ok.jsonl --mem 0", 3, "the verdict is unknown"),
        ("ok.jsonl --time 0s", 3, "the verdict is unknown"),
        ("ok.jsonl --mem 18446744073709551615", 0, "linearizable"),
        ("ok.jsonl --mem 18446744073709551616", 2, "--mem"),
        ("events.jsonl --stream --time 1s", 0, "--time has no effect"),
        ("test --nil perhaps", 2, "perhaps"),
        ("events.jsonl --stream --order times", 2, "--order"),
    ] {
        let (exit_code, stdout, stderr) = check(folder.path(), line);
        assert_eq!(exit_code, code, "quorate check {line}\n{stdout}\n{stderr}");
        assert!(
            stdout.contains(expected_text) || stderr.contains(expected_text),
            "quorate check {line}: {expected_text}\n{stdout}\n{stderr}"
        );
    }
}

#[test]
fn json_output_has_the_fields_needed_for_visualization() {
    let folder = folder();
    let (_, stdout, _) = check(folder.path(), "stale.jsonl ok.jsonl --level strongest --verify --format json");
    let document: Value = serde_json::from_str(&stdout).unwrap();
    assert_eq!((&document["schema"], &document["exit"]), (&"quorate.check/1".into(), &1.into()));
    let (stale, ok) = (&document["files"][0], &document["files"][1]);
    assert_eq!(stale["violations"][0]["operations"].as_array().unwrap().len(), 3);
    assert_eq!(stale["levels"]["strongest"], "sequential");
    assert_eq!(stale["levels"]["staleness"]["delta"], 10);
    assert_eq!(stale["each_key"][0]["verdict"], "violation");
    assert_eq!(stale["history"].as_array().unwrap().len(), 3);
    assert_eq!(ok["each_key"][0]["witness"], serde_json::json!([0, 1, 2]));
    let (_, stdout, _) = check(folder.path(), "stale.jsonl broken.jsonl --dump dump.jsonl --format jsonl");
    assert_eq!(stdout, "", "--dump with more than one history must produce no output");
    let (_, stdout, _) = check(folder.path(), "stale.jsonl --dump split.jsonl --format jsonl");
    let object: Value = serde_json::from_str(&stdout).unwrap();
    assert_eq!(object["end"]["verdict"], "violation");
    assert_eq!(object["end"]["ledger"]["must_survive"], serde_json::json!([1]));
    let (_, stdout, _) = check(folder.path(), "broken.jsonl events.jsonl --format jsonl");
    let exits: Vec<Value> =
        stdout.lines().map(|line| serde_json::from_str::<Value>(line).unwrap()["exit"].clone()).collect();
    assert_eq!(exits, [2, 0]);
}

#[test]
fn exported_edn_history_has_the_same_verdict() {
    let folder = folder();
    for (file, code) in [("ok.jsonl", 0), ("stale.jsonl", 1)] {
        let (exit_code, ..) = check(folder.path(), &format!("{file} --export-edn out.edn"));
        assert_eq!(exit_code, code);
        let (exit_code, stdout, stderr) = check(folder.path(), "out.edn");
        assert_eq!(exit_code, code, "{stdout}{stderr}");
        assert!(stdout.contains("jepsen-edn"), "{stdout}");
    }
}

#[test]
fn unusual_input_is_read_correctly_or_rejected() {
    let table = |rows: &str| format!("op;key;value;start;end;error\n{rows}");
    let events = |rest: &str| ["invoke", "ok"].map(|phase| format!("{{:process 0 :type :{phase} {rest}}}\n")).concat();
    let folder = folder();
    for (text, code, says) in [
        (table("put;k;1;1;2;\nput;k;2;3;4;Timed out\nget;k;1;5;6;"), 0, "linearizable"),
        (table("put;k;1;1;2;denied"), 2, "line 2: the row has an error"),
        (STALE.replace(r#"30,"r":"ok""#, r#"30,"error":"denied""#), 2, "line 3"),
        (table("put;k;01;1;2;\nput;k;1;3;4;\nget;k;01;5;6;"), 1, "FAIL"),
        (table("put;k;1;900;1,200;"), 2, "ambiguous"),
        (table("put;k;1;1e-3;2e-3;\nget;k;;0.25;0.75;"), 1, "0.25 – 0.75"),
        (table("get;k;NULL;1;2;"), 0, "guessed"),
        (table("put;k;null;1;2;\nget;k;null;3;4;"), 0, "linearizable"),
        (table("put;k;1;1;2;\nput;;2;3;4;\nget;k;1;5;6;"), 2, "line 3: the operation has no key"),
        (table("put;k;1;1;2;\nput;;2;3;4;\nget;;2;5;6;"), 0, "without a key (first on line 3)"),
        (table("enqueue;q;1;1;2;\ndequeue;q;;3;4;timeout\ndrain;q;;5;6;"), 1, "never dequeued"),
        (table("get;k;5;1;2;"), 1, "with --init 5 the verdict is ok"),
        (events(":f :write :valeu 1"), 2, "line 1: the write has no value"),
        (events(":value [[:append 1 1]]"), 0, "strict-serializable"),
        (events(":f :read :value [[:r 1 nil]]"), 0, "strict-serializable"),
        (STALE.replace(r#":"k""#, r#":"k\nOK\u001b\u202e""#), 1, r"key k\nOK\u{1b}\u{202e}"),
        (STALE.replace("c2", "::error::"), 1, r"\u{3a}:error::"),
    ] {
        std::fs::write(folder.path().join("input"), &text).unwrap();
        let (exit, out, err) = check(folder.path(), "input");
        assert!(exit == code && (out.contains(says) || err.contains(says)), "{text}\n{out}{err}");
    }
    assert!(check(folder.path(), "ok.jsonl --failed-cas never").1.contains("--failed-cas has no effect"));
}

#[test]
fn dump_may_be_compressed_and_have_control_characters_in_keys() {
    let folder = folder();
    let rename = |text: &str| text.replace(r#""k":"k""#, r#""k":"k\n""#);
    std::fs::write(folder.path().join("history"), rename(&STALE.replace(r#""1","inv":40"#, r#""2","inv":40"#)))
        .unwrap();
    for (dump, code, says) in [(DUMP.to_owned(), 0, "converged"), (DUMP.replace(r#""2""#, r#""9""#), 1, r"key k\n: ")] {
        let file = std::fs::File::create(folder.path().join("dump")).unwrap();
        let mut encoder = flate2::write::GzEncoder::new(file, flate2::Compression::fast());
        write!(encoder, "\u{feff}{}", rename(&dump)).unwrap();
        encoder.finish().unwrap();
        let (exit, out, err) = check(folder.path(), "history --dump dump");
        assert!(exit == code && out.contains(says), "{out}{err}");
    }
}

#[cfg(target_os = "linux")]
#[test]
#[ignore = "slow"]
fn running_out_of_memory_below_the_flag_is_unknown() {
    let folder = TempDir::new().unwrap();
    let items = "1,".repeat(3_000_000);
    for (text, says) in [
        (format!("{{:process 0 :type :invoke :f :write :value [{items}]}}"), "--mem was lowered"),
        (format!(r#"{{"p":0,"f":"put","inv":0,"v":[{items}]}}"#), "--mem was lowered"),
        (format!("0\t:invoke\t:write\t[{items}]"), "memory"),
    ] {
        std::fs::write(folder.path().join("input"), text).unwrap();
        let mut shell = binary::command_for("sh");
        shell.args(["-c", r#"ulimit -d 80000 && exec "$0" check input"#]).arg(binary::path());
        let output =
            shell.env("RAYON_NUM_THREADS", "1").env("RUST_BACKTRACE", "0").current_dir(&folder).output().unwrap();
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.code() == Some(3) && stderr.contains(says), "{}: {stderr}", output.status);
    }
}

#[cfg(unix)]
#[test]
fn file_name_cannot_forge_a_line() {
    let (folder, name) = (TempDir::new().unwrap(), "OK \nOK \x1b[1m");
    std::fs::write(folder.path().join(name), STALE).unwrap();
    for (flags, code) in [(&[][..], 1), (&["-o", name], 2), (&["--from", "csv"], 2)] {
        let mut command = binary::command();
        let output = command.current_dir(&folder).args(["check", name]).args(flags).output().unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert_eq!(output.status.code(), Some(code), "{text}");
        assert!(!text.lines().any(|line| line.starts_with("OK") || line.contains('\x1b')), "{text}");
    }
}

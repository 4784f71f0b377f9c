//! End-to-end tests of `quorate demo`: it prints a verdict when interrupted, and cleans up however it exits.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdout, Command, Stdio};

use crate::support::{binary, wait_until};

struct Demo {
    process: Child,
    output: BufReader<ChildStdout>,
    /// Client address of the first node.
    client: String,
    folder: PathBuf,
    /// The line that describes the first node.
    introduction: String,
}

impl Demo {
    fn start(flags: &[&str]) -> Self {
        let mut process = binary::command()
            .args(["demo", "-n", "3"])
            .args(flags)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        let mut output = BufReader::new(process.stdout.take().unwrap());
        // The title, one line per node, and a line for the whole cluster.
        let lines: Vec<String> = (0..5).map(|_| read_output_line(&mut output)).collect();
        let fields: Vec<&str> = lines[1].split_whitespace().collect();
        let folder = Path::new(fields.last().unwrap()).parent().unwrap().to_owned();
        let value_of = |flag: &str| fields[fields.iter().position(|field| *field == flag).unwrap() + 1];
        let client = format!("{}:{}", value_of("-h"), value_of("-p"));
        assert!(folder.exists() && TcpStream::connect(&client).is_ok(), "{lines:?}");
        for line in &lines[1..4] {
            let grpc = line.split_whitespace().skip_while(|field| *field != "grpc").nth(1);
            assert!(grpc.is_some_and(|address| TcpStream::connect(address).is_ok()), "{line}");
        }
        Self { process, output, client, folder, introduction: lines[1].clone() }
    }

    fn send_command(&mut self, command: &str) -> String {
        writeln!(self.process.stdin.as_mut().unwrap(), "{command}").unwrap();
        read_output_line(&mut self.output)
    }

    /// Sends `signal` to the demo and waits for its cleanup. Returns the exit code (`None` if it was killed) and the
    /// remaining output.
    fn stop_with_signal(mut self, signal: &str) -> (Option<i32>, String) {
        let sent = Command::new("kill").args([signal, &self.process.id().to_string()]).status();
        assert!(sent.unwrap().success());
        // `wait` closes stdin, and end of input would also end the demo. Keep it open so that only the signal does.
        let input = self.process.stdin.take();
        let code = self.process.wait().unwrap().code();
        drop(input);
        wait_until("the demo has cleaned up", || !self.folder.exists() && TcpStream::connect(&self.client).is_err());
        let mut rest = String::new();
        self.output.read_to_string(&mut rest).unwrap();
        (code, rest)
    }
}

fn read_output_line(output: &mut BufReader<ChildStdout>) -> String {
    let mut text = String::new();
    output.read_line(&mut text).unwrap();
    text.trim_end().to_owned()
}

#[test]
fn ctrl_c_prints_the_verdict() {
    let mut demo = Demo::start(&[]);
    assert_eq!(demo.send_command("put cart apple on n1"), "stored");
    assert_eq!(demo.send_command("get cart on n3"), "apple");
    let (code, rest) = demo.stop_with_signal("-INT");
    assert_eq!(code, Some(130));
    assert!(rest.starts_with("OK  "), "{rest}");
}

#[test]
fn first_status_has_no_warning() {
    let mut demo = Demo::start(&[]);
    let mut line = demo.send_command("status");
    while !line.starts_with("64 partitions, seen by") {
        line.clear();
        assert!(demo.output.read_line(&mut line).unwrap() > 0, "the demo has ended");
    }
    // Warnings stand between that line and the demo's own.
    let next = read_output_line(&mut demo.output);
    assert!(next.starts_with("clients:"), "{next}");
    demo.stop_with_signal("-INT");
}

#[test]
fn killed_demo_leaves_no_processes_or_files() {
    let mut demo = Demo::start(&[]);
    // Even a stopped (SIGSTOP) node must be cleaned up.
    assert_eq!(demo.send_command("stop n1"), "n1 is paused");
    assert_eq!(demo.stop_with_signal("-KILL").0, None);
}

#[test]
fn tls_demo_serves_only_clients_that_trust_its_ca() {
    let mut demo = Demo::start(&["--tls"]);
    let hint = format!("--tls --cacert {}    https://", demo.folder.join("tls/ca.crt").display());
    assert!(demo.introduction.contains(&hint), "{}", demo.introduction);
    for key in ["tls/ca.key", "tls/node-n1.key"] {
        assert_eq!(demo.folder.join(key).metadata().unwrap().permissions().mode() & 0o777, 0o600, "{key}");
    }
    assert_eq!(demo.send_command("put cart apple on n2"), "stored");
    let get = ["get", "cart", "--addr", &demo.client, "--tls-ca", "tls/ca.crt"];
    let (code, output) = binary::run(&demo.folder, &get);
    assert!(code == 0 && output.contains("apple"), "{output}");
    assert_ne!(binary::run(&demo.folder, &get[..4]).0, 0);
    let bench = format!("bench --addr {} --tls-ca tls/ca.crt --keys 50 --clients 2 --time 2s --warmup 0s", demo.client);
    let (code, output) = binary::run(&demo.folder, &bench.split(' ').collect::<Vec<_>>());
    assert_eq!(code, 0, "{output}");
    let (_, rest) = demo.stop_with_signal("-INT");
    assert!(rest.starts_with("OK  "), "{rest}");
}

#[test]
fn chaos_over_tls_checks_one_history_of_all_protocols() {
    let command = "demo --chaos --tls --faults kill --time 8s --rate 100 --yes --format json";
    let output = binary::command().args(command.split(' ')).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    let report: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    for protocol in ["resp", "http", "grpc"] {
        assert!(report["completed_by_protocol"][protocol].as_u64() > Some(0), "{report}");
    }
    assert!(report["nodes"][2]["grpc"].is_string(), "{report}");
}

#[test]
fn chaos_checks_locks_and_every_mode_when_chain_is_the_default() {
    let command = "demo --default-mode chain --chaos --faults kill,pause --time 5s --rate 50 --yes --format json";
    let output = binary::command().args(command.split(' ')).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    let report: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    assert!(report["linearizable_keys"] == 24 && report["lww_keys"] == 12, "{report}");
    for count in ["acquisitions", "fencing_tokens", "expired"] {
        assert!(report["locks"][count].as_u64() >= Some(2), "{report}");
    }
}

#[test]
fn chaos_reports_the_cost_of_killing_the_leader_and_another_node() {
    let command =
        ["demo", "-n", "3", "--chaos", "--faults", "leader,kill", "--kills", "1", "--yes", "--format", "json"];
    let output = binary::command().args(command).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    let report: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    let costs = &report["chaos"]["costs"];
    for kind in ["leader", "kill"] {
        assert_eq!(costs[kind]["count"], 1, "{report}");
        for keys in ["chains", "others"] {
            assert!(costs[kind][keys]["write_gap_us"]["max"].as_u64() > Some(0), "{report}");
        }
    }
    // No node starts an election before its election timeout expires.
    let next_change_us = |kind: &str| costs[kind]["next_change_us"]["max"].as_u64().unwrap();
    assert!(next_change_us("leader") > 100_000 && next_change_us("kill") > 0, "{report}");
}

#[test]
fn isolated_region_serves_local_levels() {
    let command = "demo --regions 3 --chaos --faults region --time 8s --rate 50 --yes --format json";
    let output = binary::command().args(command.split(' ')).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    let report: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    let count = |field: &str| report["in_cut_off_regions"][field].as_u64().unwrap();
    // If local levels depended on another region, no request would be served. Require only half, because requests may
    // time out on a slow machine.
    assert!(report["chaos"]["region_cuts"].as_u64() > Some(0) && 2 * count("served") > count("asked"), "{report}");
}

#[test]
fn chaos_in_regions_reports_every_region_and_level() {
    let command =
        "demo --regions eu=2,us=1,ap=1 --delay 40ms --chaos --faults region-restart --time 4s --rate 20 --yes";
    let mut demo = binary::command();
    let output = demo.args(command.split(' ')).args(["--format", "json"]).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    let report: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    assert!(report["chaos"]["region_restarts"] == 1 && report["nodes"][2]["region"] == "us", "{report}");
    for level in ["one", "local_quorum", "quorum", "each_quorum", "chain"].map(|name| &report["levels"][name]) {
        assert_eq!(level["verdict"], "ok", "{report}");
        for region in ["eu", "us", "ap"] {
            assert!(level["regions"][region]["requests"].as_u64() > Some(0), "{report}");
        }
    }
    // An `each_quorum` request needs a round trip to the other regions, and all regions to be up.
    let each_quorum = &report["levels"]["each_quorum"];
    assert!(each_quorum["median_us"].as_u64().is_none_or(|median| median >= 40_000), "{report}");
    assert!(each_quorum["regions"]["us"]["share"].as_f64().unwrap() < 1.0, "{report}");
}

#[test]
fn region_isolated_at_the_prompt_serves_only_local_keys() {
    let mut demo = Demo::start(&["--regions", "eu=1,us=2"]);
    assert!(read_output_line(&mut demo.output).ends_with("between them; replicas: 1 in eu, 2 in us"));
    assert!(read_output_line(&mut demo.output).contains("`isolate eu`"));
    assert!(demo.send_command("isolate eu").starts_with("eu (n1) is cut off"));
    assert_ne!(demo.send_command("put cart apple on n1"), "stored");
    assert_eq!(demo.send_command("put local:cart apple on n1"), "stored");
    assert_eq!(demo.send_command("heal"), "all links are open");
    wait_until("the write reaches the other region", || demo.send_command("get local:cart on n2") == "apple");
    let (_, rest) = demo.stop_with_signal("-INT");
    assert!(rest.starts_with("OK  "), "{rest}");
}

#[test]
fn region_flags_that_do_not_fit_together_are_rejected() {
    for (flags, expected) in [
        ("--delay 80ms", "--delay applies between regions"),
        ("--regions 3 --delay 2s", "can be at most 500 ms"),
        ("--regions eu=2,us=2 -n 3", "--regions lists 4 nodes"),
        ("--chaos --faults region", "region faults need more than one region: --regions 2 or more"),
        ("--regions 2 --chaos --faults region-link", "--regions 3 or more"),
    ] {
        let command: Vec<&str> = ["demo", "--yes"].into_iter().chain(flags.split(' ')).collect();
        let (code, output) = binary::run(&std::env::temp_dir(), &command);
        assert!(code == 2 && output.contains(expected) && !output.contains("files kept"), "{flags}: {output}");
    }
}

#[test]
fn demo_changes_only_the_size_of_the_memtable() {
    let demo = Demo::start(&[]);
    let changed = super::defaults::changed_keys_under(&demo.folder);
    demo.stop_with_signal("-INT");
    assert_eq!(changed, ["storage.memtable"]);
}

//! End-to-end tests of `quorate demo`: it prints a verdict when interrupted, and cleans up however it exits.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdout, Command, Stdio};
use std::time::Instant;

use crate::harness::PATIENCE;

struct Demo {
    process: Child,
    output: BufReader<ChildStdout>,
    /// Client address of the first node.
    client: String,
    folder: PathBuf,
}

impl Demo {
    fn start() -> Self {
        let mut process = Command::new(env!("CARGO_BIN_EXE_quorate"))
            .args(["demo", "-n", "3"])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        let mut output = BufReader::new(process.stdout.take().unwrap());
        // The title, one line per node, and a line for the whole cluster.
        let lines: Vec<String> = (0..5).map(|_| line(&mut output)).collect();
        let words: Vec<&str> = lines[1].split_whitespace().collect();
        let folder = Path::new(words.last().unwrap()).parent().unwrap().to_owned();
        let client = format!("{}:{}", words[3], words[5]);
        assert!(folder.exists() && TcpStream::connect(&client).is_ok(), "{lines:?}");
        Self { process, output, client, folder }
    }

    fn say(&mut self, words: &str) -> String {
        writeln!(self.process.stdin.as_mut().unwrap(), "{words}").unwrap();
        line(&mut self.output)
    }

    /// Sends `signal` to the demo and waits for its cleanup. Returns the exit code (`None` if it was killed) and the
    /// remaining output.
    fn end(mut self, signal: &str) -> (Option<i32>, String) {
        let sent = Command::new("kill").args([signal, &self.process.id().to_string()]).status();
        assert!(sent.unwrap().success());
        // `wait` closes stdin, and end of input would also end the demo. Keep it open so that only the signal does.
        let input = self.process.stdin.take();
        let code = self.process.wait().unwrap().code();
        drop(input);
        let until = Instant::now() + PATIENCE;
        while self.folder.exists() || TcpStream::connect(&self.client).is_ok() {
            assert!(Instant::now() < until, "{} or the demo's nodes were not cleaned up", self.folder.display());
            std::thread::sleep(std::time::Duration::from_millis(20));
        }
        let mut rest = String::new();
        self.output.read_to_string(&mut rest).unwrap();
        (code, rest)
    }
}

fn line(output: &mut BufReader<ChildStdout>) -> String {
    let mut line = String::new();
    output.read_line(&mut line).unwrap();
    line.trim_end().to_owned()
}

#[test]
fn ctrl_c_asks_for_the_verdict() {
    let mut demo = Demo::start();
    assert_eq!(demo.say("put cart apple on n1"), "stored");
    assert_eq!(demo.say("get cart on n3"), "apple");
    let (code, rest) = demo.end("-INT");
    assert_eq!(code, Some(130));
    assert!(rest.starts_with("OK  "), "{rest}");
}

#[test]
fn a_demo_that_is_killed_leaves_neither_processes_nor_files() {
    let mut demo = Demo::start();
    // Even a stopped (SIGSTOP) node must be cleaned up.
    assert_eq!(demo.say("stop n1"), "n1 is stopped");
    assert_eq!(demo.end("-KILL").0, None);
}

#[test]
fn what_it_costs_to_lose_the_leader_and_another_node_is_measured() {
    let command =
        ["demo", "-n", "3", "--chaos", "--faults", "leader,kill", "--kills", "1", "--yes", "--format", "json"];
    let ended = Command::new(env!("CARGO_BIN_EXE_quorate")).args(command).output().unwrap();
    assert!(ended.status.success(), "{ended:?}");
    let told: serde_json::Value = serde_json::from_slice(&ended.stdout).unwrap();
    let costs = &told["chaos"]["costs"];
    for kind in ["leader", "kill"] {
        assert_eq!(costs[kind]["count"], 1, "{told}");
        for keys in ["chains", "others"] {
            assert!(costs[kind][keys]["write_gap_us"]["max"].as_u64() > Some(0), "{told}");
        }
    }
    // No node starts an election before its election timeout expires.
    let after = |kind: &str| costs[kind]["next_change_us"]["max"].as_u64().unwrap();
    assert!(after("leader") > 100_000 && after("kill") > 0, "{told}");
}

#[test]
fn a_region_that_is_cut_off_serves_local_levels() {
    let command = "demo --regions 3 --chaos --faults region --time 8s --rate 50 --yes --format json";
    let ended = Command::new(env!("CARGO_BIN_EXE_quorate")).args(command.split(' ')).output().unwrap();
    assert!(ended.status.success(), "{ended:?}");
    let told: serde_json::Value = serde_json::from_slice(&ended.stdout).unwrap();
    let count = |what: &str| told["in_cut_off_regions"][what].as_u64().unwrap();
    // If local levels depended on another region, no request would be served. Require only half, because requests may
    // time out on a slow machine.
    assert!(told["chaos"]["region_cuts"].as_u64() > Some(0) && 2 * count("served") > count("asked"), "{told}");
}

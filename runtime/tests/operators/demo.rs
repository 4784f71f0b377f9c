//! `quorate demo` ends with a verdict when somebody has had enough, and leaves nothing behind however it ends.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdout, Command, Stdio};
use std::time::Instant;

use crate::harness::PATIENCE;

struct Demo {
    process: Child,
    output: BufReader<ChildStdout>,
    /// Where its first node takes clients.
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
        // The title, the nodes, and a line for all of them.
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

    /// Ends it by a signal; returns its code, if it had time for one, and what it still said.
    fn end(mut self, signal: &str) -> (Option<i32>, String) {
        let sent = Command::new("kill").args([signal, &self.process.id().to_string()]).status();
        assert!(sent.unwrap().success());
        // To wait closes its input, and the end of that would be one more reason to end.
        let input = self.process.stdin.take();
        let code = self.process.wait().unwrap().code();
        drop(input);
        let until = Instant::now() + PATIENCE;
        while self.folder.exists() || TcpStream::connect(&self.client).is_ok() {
            assert!(Instant::now() < until, "{} or its nodes are still there", self.folder.display());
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
    // Not even a node that cannot hear anything.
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
    // Nobody stands for election before its patience is over.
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
    // Whoever needed another region would serve none. That it is all of them takes a machine on which no request times out.
    assert!(told["chaos"]["region_cuts"].as_u64() > Some(0) && 2 * count("served") > count("asked"), "{told}");
}

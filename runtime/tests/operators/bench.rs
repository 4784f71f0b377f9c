//! End-to-end tests of `quorate bench`: reads find the preloaded keys, and password authentication works.

use std::fs::{self, Permissions};
use std::io::{BufRead, BufReader};
use std::os::unix::fs::PermissionsExt;
use std::process::{Command, Stdio};
use std::time::Duration;

use crate::harness::{Machines, quorate};

#[test]
fn every_workload_reads_what_was_written_before() {
    let folder = tempfile::tempdir().unwrap();
    let password = folder.path().join("password");
    fs::write(&password, "secret\n").unwrap();
    fs::set_permissions(&password, Permissions::from_mode(0o600)).unwrap();
    let machines = Machines::start_with(&["n1"], |file| format!("{file}\n[auth]\npassword_file = {password:?}\n"));
    let bench = |more: &[&str]| {
        let all = ["bench", "--addr", &machines.clients[0], "--keys", "500", "--time", "300ms", "--warmup", "0s", "-q"];
        quorate(folder.path(), &[&all, more].concat())
    };
    let (code, said) = bench(&[]);
    assert!(code == 77 && said.contains("NOAUTH"), "{said}");
    for workload in ["a", "b", "c", "d", "f"] {
        let (code, said) =
            bench(&["--password-file", password.to_str().unwrap(), "--ycsb", workload, "--format", "json"]);
        assert_eq!(code, 0, "{said}");
        let measured: serde_json::Value = serde_json::from_str(&said).unwrap();
        assert!(measured["reads"]["count"].as_u64() > Some(0), "{workload}: {said}");
        assert_eq!(measured["writes"]["count"].as_u64() > Some(0), workload != "c", "{workload}: {said}");
        for wrong in ["missing", "errors", "wrong_values"] {
            assert_eq!(measured[wrong], 0, "{workload}: {said}");
        }
    }
}

#[test]
fn whoever_ends_a_bench_before_its_time_has_the_figures_so_far() {
    let machines = Machines::start(&["n1"]);
    let mut bench = Command::new(env!("CARGO_BIN_EXE_quorate"))
        .args([
            "bench",
            "--addr",
            &machines.clients[0],
            "--keys",
            "100",
            "--time",
            "1h",
            "--warmup",
            "0s",
            "--rate",
            "200",
        ])
        .args(["--format", "json"])
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut said = BufReader::new(bench.stderr.take().unwrap()).lines();
    assert!(said.next().unwrap().unwrap().contains("keys written"));
    std::thread::sleep(Duration::from_secs(1));
    assert!(Command::new("kill").args(["-INT", &bench.id().to_string()]).status().unwrap().success());
    let ended = bench.wait_with_output().unwrap();
    assert_eq!(ended.status.code(), Some(130));
    let measured: serde_json::Value = serde_json::from_slice(&ended.stdout).unwrap();
    let elapsed = measured["elapsed_us"].as_u64().unwrap();
    assert!(measured["answered"].as_u64() > Some(0) && (500_000..60_000_000).contains(&elapsed), "{measured}");
}

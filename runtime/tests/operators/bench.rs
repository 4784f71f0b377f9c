//! End-to-end tests of `quorate bench`: reads find the preloaded keys, and password authentication works.

use std::fs::{self, Permissions};
use std::io::{BufRead, BufReader};
use std::os::unix::fs::PermissionsExt;
use std::process::{Command, Stdio};

use super::harness::{ProcessCluster, quorate, wait_until};

#[test]
fn every_workload_reads_preloaded_keys() {
    let folder = tempfile::tempdir().unwrap();
    let password = folder.path().join("password");
    fs::write(&password, "secret\n").unwrap();
    fs::set_permissions(&password, Permissions::from_mode(0o600)).unwrap();
    let machines =
        ProcessCluster::start_with(&["n1"], |file| format!("{file}\n[auth]\npassword_file = {password:?}\n"));
    let bench = |extra_args: &[&str]| {
        let all = ["bench", "--addr", &machines.clients[0], "--keys", "500", "--time", "300ms", "--warmup", "0s", "-q"];
        quorate(folder.path(), &[&all, extra_args].concat())
    };
    let (code, output) = bench(&[]);
    assert!(code == 77 && output.contains("NOAUTH"), "{output}");
    for workload in ["a", "b", "c", "d", "f"] {
        let (code, output) =
            bench(&["--password-file", password.to_str().unwrap(), "--ycsb", workload, "--format", "json"]);
        assert_eq!(code, 0, "{output}");
        let measured: serde_json::Value = serde_json::from_str(&output).unwrap();
        assert!(measured["reads"]["count"].as_u64() > Some(0), "{workload}: {output}");
        assert_eq!(measured["writes"]["count"].as_u64() > Some(0), workload != "c", "{workload}: {output}");
        for error_counter in ["missing", "errors", "wrong_values"] {
            assert_eq!(measured[error_counter], 0, "{workload}: {output}");
        }
    }
}

#[test]
fn interrupted_bench_prints_partial_stats() {
    let machines = ProcessCluster::start(&["n1"]);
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
    let mut stderr_lines = BufReader::new(bench.stderr.take().unwrap()).lines();
    assert!(stderr_lines.next().unwrap().unwrap().contains("keys written"));
    let served = || -> u64 {
        let metrics = machines.http_get(0, "/metrics");
        let series = metrics.lines().filter(|line| line.starts_with("quorate_requests_total{"));
        series.map(|line| line.rsplit_once(' ').unwrap().1.parse::<u64>().unwrap()).sum()
    };
    let before = served();
    // The metric may not have counted the 100 keys yet.
    wait_until("the node has served a second of the load", || served() >= before + 300);
    assert!(Command::new("kill").args(["-INT", &bench.id().to_string()]).status().unwrap().success());
    let output = bench.wait_with_output().unwrap();
    assert_eq!(output.status.code(), Some(130));
    let measured: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    let elapsed = measured["elapsed_us"].as_u64().unwrap();
    assert!(measured["answered"].as_u64() > Some(0) && (500_000..60_000_000).contains(&elapsed), "{measured}");
}

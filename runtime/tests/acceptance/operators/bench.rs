//! End-to-end tests of `quorate bench`: reads find the preloaded keys, and password authentication works.

use std::io::{BufRead, BufReader, Lines};
use std::process::{Child, ChildStderr, Command, Stdio};

use super::{configure, start};
use crate::support::{Node, binary, wait_until};

#[test]
fn every_workload_reads_preloaded_keys() {
    let cluster = configure(1).each(|node| node.set_file("auth.password_file", "secret\n")).start();
    let bench =
        |flags: &str| cluster[0].client_command(&format!("bench --keys 500 --time 300ms --warmup 0s -q{flags}"));
    let (code, output) = bench("");
    assert!(code == 77 && output.contains("NOAUTH"), "{output}");
    for workload in ["a", "b", "c", "d", "f"] {
        let (code, output) = bench(&format!(" --password-file auth.password_file --ycsb {workload} --format json"));
        assert_eq!(code, 0, "{output}");
        let measured: serde_json::Value = serde_json::from_str(&output).unwrap();
        assert!(measured["reads"]["count"].as_u64() > Some(0), "{workload}: {output}");
        assert_eq!(measured["writes"]["count"].as_u64() > Some(0), workload != "c", "{workload}: {output}");
        for error_counter in ["missing", "errors", "wrong_values"] {
            assert_eq!(measured[error_counter], 0, "{workload}: {output}");
        }
    }
}

/// Starts `bench`, and waits until it has written its keys. Also returns the rest of its standard error.
fn start_endless_bench(node: &Node, flags: &str) -> (Child, Lines<BufReader<ChildStderr>>) {
    let line = format!("bench --time 1h --warmup 0s --rate 200 --addr {} {flags}", node.addresses.client);
    let mut command = binary::command();
    let mut bench = command.args(line.split(' ')).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let mut stderr_lines = BufReader::new(bench.stderr.take().unwrap()).lines();
    assert!(stderr_lines.next().unwrap().unwrap().contains("keys written"));
    (bench, stderr_lines)
}

#[test]
fn interrupted_bench_prints_partial_stats() {
    let cluster = start(1);
    let (bench, _stderr_lines) = start_endless_bench(&cluster[0], "--keys 100 --format json");
    let served = || cluster[0].metric("quorate_requests_total");
    let before = served();
    // The metric may not have counted the 100 keys yet.
    wait_until("the node has served a second of the load", || served() >= before + 300.0);
    assert!(Command::new("kill").args(["-INT", &bench.id().to_string()]).status().unwrap().success());
    let output = bench.wait_with_output().unwrap();
    assert_eq!(output.status.code(), Some(130));
    let measured: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    let elapsed = measured["elapsed_us"].as_u64().unwrap();
    assert!(measured["answered"].as_u64() > Some(0) && (500_000..60_000_000).contains(&elapsed), "{measured}");
}

#[test]
fn value_that_no_client_has_written_fails_the_benchmark() {
    let cluster = start(1);
    let (bench, _stderr_lines) = start_endless_bench(&cluster[0], "--keys 1 --clients 1 --mix 1:0");

    let key = cluster[0].client_command("keys").1;
    assert_eq!(cluster[0].client_command(&format!("put {} foreign", key.trim_end())).0, 0);
    let served = || cluster[0].metric("quorate_requests_total");
    let before = served();
    wait_until("the benchmark has read that value", || served() >= before + 100.0);
    assert!(Command::new("kill").args(["-INT", &bench.id().to_string()]).status().unwrap().success());
    let output = bench.wait_with_output().unwrap();
    assert_eq!(output.status.code(), Some(1), "{output:?}");
}

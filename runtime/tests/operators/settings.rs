//! Tests that settings which differ between members are reported.

use std::fs;

use super::harness::{ProcessCluster, wait_until};

#[test]
fn differing_settings_are_reported_and_a_changed_lease_delays_the_start() {
    let mut machines = ProcessCluster::start_small(&["n1", "n2", "n3"]);
    let folder = machines.folder.path().to_owned();
    let log = |name: &str| fs::read_to_string(folder.join(format!("{name}.log"))).unwrap();
    machines.kill(2);
    machines.serve_with(2, "n3", &["--set", "timeouts.lease=2s", "--set", "storage.max_value=1KiB"]);
    let output = machines.wait_for_status("the status names the differing setting", |_, output| {
        output.contains("timeouts.lease differs")
    });
    assert!(output.contains("250ms on n1, n2") && output.contains("2s on n3"), "{output}");
    assert!(output.contains("storage.max_value differs") && !output.contains("timeouts.election differs"), "{output}");
    wait_until("n1 logs the difference", || log("n1").contains("or on release 0.1.0: n3"));

    machines.kill(2);
    machines.serve_with(2, "n3", &[]);
    machines.wait_for_status("the settings are equal on all members", |_, output| {
        output.starts_with("OK") && !output.contains("differs")
    });
    assert!(log("n3").contains("this node starts in 2.3 s"), "{}", log("n3"));

    machines.kill(2);
    machines.serve_with(2, "n3", &[]);
    wait_until("n3 serves requests", || log("n3").contains("serving"));
    assert!(!log("n3").contains("lease.wait"), "unchanged settings must not delay the start");
}

#[test]
fn reload_reports_as_changed_only_what_it_applies() {
    let machines = ProcessCluster::start_small(&["n1"]);
    let path = machines.folder.path().join("n1.toml");
    let changes = "[limits]\nhints = '1KiB'\nrefill = '5%'\nmax_batch = 7\n[timeouts]\nidle_client = '1h'\n";
    fs::write(&path, fs::read_to_string(&path).unwrap() + changes).unwrap();
    machines.signal(0, "HUP");
    wait_until("the file is reloaded", || machines.log("n1").contains("need a restart"));
    let log = machines.log("n1");
    assert!(log.contains("changed: timeouts.idle_client, limits.max_batch\""), "{log}");
    assert!(log.contains("need a restart: limits.hints, limits.refill\""), "{log}");
}

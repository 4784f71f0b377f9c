//! Checks the shipped Grafana dashboard and alert rules against the metrics that a running node exports.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use super::harness::{ProcessCluster, TIMEOUT, quorate};

const DASHBOARD: &str = include_str!("../../deploy/grafana.json");
const ALERTS: &str = include_str!("../../deploy/alerts.yml");

/// Returns every metric name that appears in `text`.
fn metric_names(text: &str) -> BTreeSet<&str> {
    let words = text.split(|character: char| !character.is_ascii_alphanumeric() && character != '_');
    words.filter(|word| word.starts_with("quorate_") || word.starts_with("process_")).collect()
}

#[test]
fn every_dashboard_and_alert_metric_is_exported() {
    let machines = ProcessCluster::start(&["n1", "n2"]);
    for line in [&["put", "k", "v"][..], &["get", "k"]] {
        let (code, output) = quorate(machines.folder.path(), &[line, &["--addr", &machines.clients[0]]].concat());
        assert_eq!(code, 0, "{output}");
    }
    for (file, text) in [("grafana.json", DASHBOARD), ("alerts.yml", ALERTS)] {
        let mut referenced = metric_names(text);
        // Only a node with TLS exports this one; `tests/security` checks it.
        referenced.remove("quorate_tls_certificate_expiry_timestamp_seconds");
        assert!(referenced.len() > 8, "{file} must refer to more metrics");
        // Per-peer metrics appear only after the first heartbeats.
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let served = machines.http_get(0, "/metrics");
            let series: BTreeSet<&str> = served.lines().filter_map(|line| line.split(['{', ' ']).next()).collect();
            let missing: Vec<_> = referenced.difference(&series).collect();
            if missing.is_empty() {
                break;
            }
            assert!(Instant::now() < deadline, "{file} refers to {missing:?}, which the node does not export");
            std::thread::sleep(Duration::from_millis(100));
        }
    }
    serde_json::from_str::<serde_json::Value>(DASHBOARD).unwrap();
}

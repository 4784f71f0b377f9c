//! Checks the shipped Grafana dashboard and alert rules against the metrics that a running node exports.

use std::collections::BTreeSet;

use super::start;
use crate::support::poll;

const DASHBOARD: &str = include_str!("../../../deploy/grafana.json");
const ALERTS: &str = include_str!("../../../deploy/alerts.yml");

/// Returns every metric name that appears in `text`.
fn metric_names(text: &str) -> BTreeSet<&str> {
    let words = text.split(|character: char| !character.is_ascii_alphanumeric() && character != '_');
    words.filter(|word| word.starts_with("quorate_") || word.starts_with("process_")).collect()
}

#[test]
fn every_dashboard_and_alert_metric_is_exported() {
    let cluster = start(2);
    for line in ["put k v", "get k"] {
        let (code, output) = cluster[0].client_command(line);
        assert_eq!(code, 0, "{output}");
    }
    for (file, text) in [("grafana.json", DASHBOARD), ("alerts.yml", ALERTS)] {
        let mut referenced = metric_names(text);
        // Only a node with TLS exports this one; `security::reload` checks it.
        referenced.remove("quorate_tls_certificate_expiry_timestamp_seconds");
        assert!(referenced.len() > 8, "{file} must refer to more metrics");
        // Per-peer metrics appear only after the first heartbeats.
        poll(|| {
            let served = cluster[0].get("/metrics");
            let series: BTreeSet<&str> = served.lines().filter_map(|line| line.split(['{', ' ']).next()).collect();
            let missing: Vec<_> = referenced.difference(&series).collect();
            if missing.is_empty() {
                Ok(())
            } else {
                Err(format!("{file} refers to {missing:?}, which are not exported"))
            }
        });
    }
    serde_json::from_str::<serde_json::Value>(DASHBOARD).unwrap();
}

//! What is shipped for those who watch a cluster, compared with what a live node tells.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use crate::harness::{Machines, PATIENCE, quorate};

const DASHBOARD: &str = include_str!("../../deploy/grafana.json");
const ALERTS: &str = include_str!("../../deploy/alerts.yml");

/// Every metric that a text names.
fn named(text: &str) -> BTreeSet<&str> {
    let words = text.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_');
    words.filter(|word| word.starts_with("quorate_") || word.starts_with("process_")).collect()
}

#[test]
fn every_metric_of_dashboard_and_alerts_is_served() {
    let machines = Machines::start(&["n1", "n2"]);
    for line in [&["put", "k", "v"][..], &["get", "k"]] {
        let (code, said) = quorate(machines.folder.path(), &[line, &["--addr", &machines.clients[0]]].concat());
        assert_eq!(code, 0, "{said}");
    }
    for (file, text) in [("grafana.json", DASHBOARD), ("alerts.yml", ALERTS)] {
        let named = named(text);
        assert!(named.len() > 8, "{file} names metrics");
        // Figures of peers come with the first heartbeats.
        let until = Instant::now() + PATIENCE;
        loop {
            let served = machines.ask(0, "/metrics");
            let series: BTreeSet<&str> = served.lines().filter_map(|line| line.split(['{', ' ']).next()).collect();
            let missing: Vec<_> = named.difference(&series).collect();
            if missing.is_empty() {
                break;
            }
            assert!(Instant::now() < until, "{file} names {missing:?}, which no node serves");
            std::thread::sleep(Duration::from_millis(100));
        }
    }
    serde_json::from_str::<serde_json::Value>(DASHBOARD).unwrap();
}

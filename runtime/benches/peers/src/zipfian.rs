//! Loads one node of Quorate and one of Kvrocks with 1 kB values, and prepares both for a workload from cold caches.

use crate::load::{Access, Load, Target};
use crate::resp::TIMED_OUT_PIPELINES;
use crate::servers::Cluster;
use crate::workload::{Kind, LARGE_VALUE_BYTES};
use anyhow::{Context, Result};
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_secs(5);
const START_TIMEOUT: Duration = Duration::from_secs(600);

/// Returns the number of keys for the size in the variable `GIGABYTES`.
pub fn keys() -> Result<u64> {
    let gigabytes: f64 = std::env::var("GIGABYTES").map_or(Ok(20.0), |text| text.parse()).context("GIGABYTES")?;
    Ok(((gigabytes * 1e9) as u64 / LARGE_VALUE_BYTES as u64).max(1))
}

pub fn target(cluster: &Cluster, keys: u64) -> Target<'_> {
    Target { cluster, access: Access::Large, nodes: 1, keys }
}

/// Writes every key in order, waits for the compactions, and prints what that cost.
pub async fn load(name: &str, cluster: &Cluster, keys: u64) -> Result<()> {
    eprintln!("loading {keys} keys into {name}");
    let (began, stored) = (Instant::now(), (keys * LARGE_VALUE_BYTES as u64) as f64);
    target(cluster, keys).fill().await?;
    let (rate, mut written) = (stored / 1e6 / began.elapsed().as_secs_f64(), 0);
    while cluster.processes.figure("io", "wchar")? > written + 1_000_000 {
        written = cluster.processes.figure("io", "wchar")?;
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    eprintln!(
        "{name}: {rate:.0} MB/s, {:.0} CPU seconds, {:.1} bytes written per byte, {:.1} GB on disk, peak memory {} MiB",
        cluster.processes.cpu_seconds()?[0],
        written as f64 / stored,
        cluster.disk_bytes()? as f64 / 1e9,
        cluster.processes.figure("status", "VmHWM")? / 1_024
    );
    print_timeouts();
    Ok(())
}

/// Prints the number of timeouts since the last call.
pub fn print_timeouts() {
    eprintln!("{} pipelines timed out and were repeated", TIMED_OUT_PIPELINES.swap(0, Relaxed));
}

/// Restarts the node with cold caches, and waits until it serves.
pub async fn restart(cluster: &mut Cluster, arguments: &[&str]) -> Result<()> {
    cluster.restart_cold(arguments)?;
    let (deadline, probe) =
        (Instant::now() + START_TIMEOUT, Load { kind: Kind::Put, clients: 1, pipeline: 1, rate: None });
    loop {
        match target(cluster, 1).run(probe, Duration::ZERO).await {
            Err(_) if Instant::now() < deadline => tokio::time::sleep(Duration::from_millis(100)).await,
            result => return result.map(drop),
        }
    }
}

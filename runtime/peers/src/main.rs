//! Benchmarks chain replication against etcd. Both run three nodes on this machine and sync every write on all replicas
//! that it requires. They are measured in alternating rounds.
//!
//! ```text
//! cargo run --release --manifest-path runtime/peers/Cargo.toml -- QUORATE ETCD [ROUNDS] [SECONDS]
//! ```
//!
//! etcd 3.5 or later is available from conda-forge or Debian. Building this benchmark requires protoc.
//!
//! There are three request types, with 20-byte keys and 100-byte values: put, linearizable read, and compare-and-set (a
//! transaction in etcd). Clients are spread over all three nodes. The first run is closed-loop: each client sends its
//! next request as soon as the previous one completes. The second is open-loop, at half the rate that the slower store
//! reached, with latency measured from each request's scheduled time.
//!
//! Finally, reads are sent to one, two and three Quorate members. They share this machine's cores with the clients, so
//! scaling on separate machines is estimated from the CPU time of the busiest member.

mod etcd;
mod ours;

use anyhow::{Context, Result};
use hdrhistogram::Histogram;
use std::future::Future;
use std::process::Child;
use std::rc::Rc;
use std::time::{Duration, Instant};
use tokio::task::{LocalSet, spawn_local};

const KEYS: u64 = 10_000;
pub const VALUE_BYTES: usize = 100;
const WARM_UP: Duration = Duration::from_millis(300);

/// The request type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Put,
    Get,
    /// Compare-and-set on keys private to the client, so that the expected value always matches.
    Swap,
}

/// One connection to one node.
pub trait Client: Sized + 'static {
    fn connect(node: usize) -> impl Future<Output = Result<Self>>;
    /// Sends one request. `sequence` counts this client's requests.
    fn send_request(&mut self, kind: Kind, key: &str, sequence: u64) -> impl Future<Output = Result<()>>;
}

/// Child processes that are killed on drop.
pub struct Cluster(pub Vec<Child>);

impl Cluster {
    /// Returns each process's CPU time in seconds, summed over its threads.
    fn cpu_seconds(&self) -> Result<Vec<f64>> {
        let of = |child: &Child| {
            let mut nanoseconds = 0.0;
            for thread in std::fs::read_dir(format!("/proc/{}/task", child.id()))? {
                let text = std::fs::read_to_string(thread?.path().join("schedstat"))?;
                nanoseconds += text.split(' ').next().unwrap_or_default().parse::<f64>()?;
            }
            Ok(nanoseconds / 1e9)
        };
        self.0.iter().map(of).collect()
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for child in &mut self.0 {
            // The process may have exited already.
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

struct Measurement {
    rate: f64,
    /// Latencies in microseconds.
    times: Histogram<u64>,
}

/// Runs `clients` clients against `nodes` nodes for `time`: at a total of `rate` requests per second, or closed-loop if
/// it is `None`.
async fn run<C: Client>(
    kind: Kind,
    [clients, nodes]: [usize; 2],
    rate: Option<f64>,
    time: Duration,
) -> Result<Measurement> {
    let mut connections = Vec::new();
    for number in 0..clients {
        connections.push(C::connect(number % nodes).await?);
    }
    let begin = Instant::now();
    let tasks = connections.into_iter().enumerate().map(|(number, mut client)| {
        spawn_local(async move {
            let mut histogram = Histogram::<u64>::new(3)?;
            let interval = rate.map(|rate| Duration::from_secs_f64(clients as f64 / rate));
            let mut random = 0x2545_f491_4f6c_dd1d_u64 ^ (number as u64 + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
            for sequence in 0.. {
                random ^= random << 13;
                random ^= random >> 7;
                random ^= random << 17;
                let due =
                    interval.map(|interval| begin + interval.mul_f64(sequence as f64 + number as f64 / clients as f64));
                if let Some(due) = due {
                    tokio::time::sleep_until(due.into()).await;
                }
                let since = due.unwrap_or_else(Instant::now);
                if since >= begin + WARM_UP + time {
                    break;
                }
                let key = match kind {
                    Kind::Put | Kind::Get => format!("key:{:012}", random % KEYS),
                    Kind::Swap => format!("own:{number:06}:{:05}", sequence % 64),
                };
                client.send_request(kind, &key, sequence).await?;
                if since >= begin + WARM_UP {
                    histogram.record(since.elapsed().as_micros() as u64)?;
                }
            }
            anyhow::Ok(histogram)
        })
    });
    let mut times = Histogram::<u64>::new(3)?;
    for task in tasks.collect::<Vec<_>>() {
        times.add(task.await??)?;
    }
    Ok(Measurement { rate: times.len() as f64 / time.as_secs_f64(), times })
}

/// Returns the medians of rate, p50 and p99 over the rounds.
fn median(rounds: &[Measurement]) -> [f64; 3] {
    let of = |value: fn(&Measurement) -> f64| {
        let mut values: Vec<f64> = rounds.iter().map(value).collect();
        values.sort_by(f64::total_cmp);
        values[values.len() / 2]
    };
    [
        of(|measured| measured.rate),
        of(|measured| measured.times.value_at_quantile(0.5) as f64 / 1_000.0),
        of(|measured| measured.times.value_at_quantile(0.99) as f64 / 1_000.0),
    ]
}

async fn compare(kind: Kind, clients: usize, rate: Option<f64>, (rounds, time): (usize, Duration)) -> Result<[f64; 2]> {
    let (mut ours, mut theirs) = (Vec::new(), Vec::new());
    for _ in 0..rounds {
        ours.push(run::<ours::Node>(kind, [clients, 3], rate, time).await.context("quorate")?);
        theirs.push(run::<etcd::Node>(kind, [clients, 3], rate, time).await.context("etcd")?);
    }
    let ([ours, p50, p99], [theirs, their_p50, their_p99]) = (median(&ours), median(&theirs));
    let mode = if rate.is_some() { "open loop" } else { "" };
    println!(
        "{:<5}{clients:>4} {mode:<10}{ours:>9.0}/s {p50:>7.2} {p99:>8.2} ms{theirs:>11.0}/s {their_p50:>7.2} {their_p99:>8.2} ms{:>8.1}",
        format!("{kind:?}").to_lowercase(),
        ours / theirs
    );
    Ok([ours, theirs])
}

/// Measures reads spread over `members` members, with 16 clients each.
async fn measure_read_scaling(cluster: &Cluster, members: usize, (rounds, time): (usize, Duration)) -> Result<()> {
    let mut all = Vec::new();
    for _ in 0..rounds {
        let before = cluster.cpu_seconds()?;
        let rate = run::<ours::Node>(Kind::Get, [16 * members, members], None, time).await?.rate;
        let share = |(after, before): (f64, f64)| (after - before) / (WARM_UP + time).as_secs_f64();
        let shares: Vec<f64> = cluster.cpu_seconds()?.into_iter().zip(before).map(share).collect();
        all.push((rate / shares.iter().copied().fold(0.0, f64::max), rate, shares));
    }
    all.sort_by(|a, b| a.0.total_cmp(&b.0));
    let (by_busiest, rate, shares) = &all[rounds / 2];
    println!(
        "get at {members} of 3 {rate:>14.0}/s, cores {shares:.2?}: {by_busiest:.0} per CPU second of the busiest \
         member"
    );
    Ok(())
}

async fn run_benchmark() -> Result<()> {
    let mut arguments = std::env::args().skip(1);
    let (quorate, etcd) =
        arguments.next().zip(arguments.next()).context("usage: peers QUORATE ETCD [ROUNDS] [SECONDS]")?;
    let rounds = arguments.next().map_or(Ok(5), |text| text.parse())?;
    let time = Duration::from_secs_f64(arguments.next().map_or(Ok(1.0), |text| text.parse())?);
    let folder = std::env::temp_dir().join(format!("quorate-peers-{}", std::process::id()));
    std::fs::create_dir_all(&folder)?;
    let clusters = (ours::start(&quorate, &folder)?, etcd::start(&etcd, &folder)?);
    tokio::time::sleep(Duration::from_secs(4)).await;
    println!(
        "{:<20}{:<12}{:>7} {:>8}   {:>13} {:>7} {:>8}   {:>8}",
        "", "quorate", "p50", "p99", "etcd", "p50", "p99", "ratio"
    );
    for kind in [Kind::Put, Kind::Get, Kind::Swap] {
        for clients in [1, 50, 200] {
            let [ours, theirs] = compare(kind, clients, None, (rounds, time)).await?;
            if clients == 50 {
                compare(kind, clients, Some(ours.min(theirs) / 2.0), (rounds, time)).await?;
            }
        }
    }
    for members in 1..=3 {
        measure_read_scaling(&clusters.0, members, (rounds, time)).await?;
    }
    drop(clusters);
    std::fs::remove_dir_all(folder)?;
    Ok(())
}

fn main() -> Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let local = Rc::new(LocalSet::new());
    local.block_on(&runtime, run_benchmark())
}

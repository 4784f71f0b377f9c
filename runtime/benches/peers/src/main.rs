//! Benchmarks Quorate against Redis, etcd and Kvrocks on this machine, in alternating rounds.
//!
//! ```text
//! cargo run --release --manifest-path runtime/benches/peers/Cargo.toml -- QUORATE ETCD [ROUNDS] [SECONDS] [SUITE...]
//! ```
//!
//! It needs Linux, `redis-server`, etcd 3.4 or later and, to build, `protoc`. Keys have 14 bytes and values 100,
//! and clusters three nodes. The last four suites run only if they are named, and the last three need `kvrocks` in the `PATH`.
//! `QUORATE` may list several binaries, separated by commas. `writes` and `sustained` run all of them in the same rounds, and
//! the other suites the first.
//!
//! | suite | compares |
//! |---|---|
//! | `memory`, `durable` | quorum keys with Redis, which has two replicas and a `WAIT` after each pipeline of writes; durable chain keys with quorum keys |
//! | `slow` | quorum reads in an open loop with one slow replica, and with none |
//! | `etcd` | durable quorum and chain keys with etcd, at 50 clients |
//! | `chains` | chain keys with etcd at 1 and 200 clients and in an open loop; reads through one to three members |
//! | `writes` | only the writes of `memory` and `durable` |
//! | `sustained` | durable, pipelined writes of 10 million keys with Redis, and with Kvrocks, which also has two replicas and syncs; give it 60 seconds |
//! | `kvrocks` | pipelined reads on one node with Kvrocks |
//! | `zipfian` | one node with Kvrocks, both syncing every write: `GIGABYTES` (20) of 1 kB values, from a cold page cache |
//!
//! Members share this machine's cores, so read scaling on separate machines is estimated from the busiest one's CPU time.

mod etcd;
mod load;
mod resp;
mod servers;
mod workload;
mod zipfian;

use anyhow::{Context, Result, bail, ensure};
use load::{Access, Load, Measurement, Target};
use servers::{Cluster, Processes};
use std::time::Duration;
use workload::Kind;

const SUITES: [&str; 9] = ["memory", "durable", "slow", "etcd", "chains", "writes", "sustained", "kvrocks", "zipfian"];
const DEFAULT_SUITES: usize = 5;
const CHAIN_KINDS: [Kind; 3] = [Kind::Put, Kind::Get, Kind::Swap];
const SUSTAINED_KEYS: u64 = 10_000_000;

struct Bench {
    builds: Vec<String>,
    etcd: String,
    rounds: usize,
    time: Duration,
}

impl Bench {
    async fn against_redis(&self, is_durable: bool) -> Result<()> {
        let quorate = Cluster::quorate(&self.builds[0], if is_durable { "lsm" } else { "memory" }, 3)?;
        let redis = Cluster::redis(is_durable)?;
        let target = |cluster, access| Target { cluster, access, nodes: 1, keys: 100_000 };
        let sides = [target(&quorate, Access::Quorum), target(&redis, Access::Redis)];
        for side in sides {
            side.fill().await?;
        }
        let level_one = Target { access: Access::One, ..sides[0] };
        let mut loads = vec![(sides[0], Kind::Put)];
        if !is_durable {
            level_one.fill().await?;
            loads.extend([(level_one, Kind::Get), (sides[0], Kind::Get)]);
        }

        // The clients of Redis stay on its primary.
        for (ours, kind) in loads {
            for (pipeline, nodes) in [(1, 1), (1, 3), (16, 1), (16, 3)] {
                self.compare([Target { nodes, ..ours }, sides[1]], Load { pipeline, ..closed_loop(kind, 50) }).await?;
            }
        }
        self.compare(sides, closed_loop(Kind::Put, 1)).await?;
        for clients in [50, 1].into_iter().filter(|_| is_durable) {
            self.compare([Target { access: Access::Chain, ..sides[0] }, sides[0]], closed_loop(Kind::Put, clients))
                .await?;
        }
        Ok(())
    }

    async fn writes_of_builds(&self) -> Result<()> {
        for engine in ["memory", "lsm"] {
            let (ours, redis) = (self.start_builds(engine)?, Cluster::redis(engine == "lsm")?);
            let sides = filled_sides(&ours, [&redis], 100_000).await?;
            for pipeline in [1, 16] {
                self.compare_all(&sides, Load { pipeline, ..closed_loop(Kind::Put, 50) }).await?;
            }
        }
        Ok(())
    }

    async fn sustained_writes(&self) -> Result<()> {
        let (ours, kvrocks, redis) = (self.start_builds("lsm")?, Cluster::kvrocks(3)?, Cluster::redis(true)?);
        let sides = filled_sides(&ours, [&kvrocks, &redis], SUSTAINED_KEYS).await?;
        self.compare_all(&sides, Load { pipeline: 16, ..closed_loop(Kind::Put, 50) }).await.map(drop)
    }

    fn start_builds(&self, engine: &str) -> Result<Vec<Cluster>> {
        self.builds.iter().map(|build| Cluster::quorate(build, engine, 3)).collect()
    }

    async fn with_slow_replica(&self) -> Result<()> {
        let slow = Cluster::quorate(&self.builds[0], "memory", 3)?;
        let target = |cluster| Target { cluster, access: Access::Quorum, nodes: 1, keys: 10_000 };
        target(&slow).fill().await?;
        let healthy = Cluster::quorate(&self.builds[0], "memory", 3)?;
        target(&healthy).fill().await?;

        let _throttle = slow.processes.slow_down_last()?;
        let load = Load { rate: Some(3_000.0), ..closed_loop(Kind::Get, 50) };
        self.compare([target(&slow), target(&healthy)], load).await.map(drop)
    }

    async fn against_kvrocks(&self) -> Result<()> {
        let clusters = [Cluster::quorate(&self.builds[0], "lsm", 1)?, Cluster::kvrocks(1)?];
        let sides =
            clusters.each_ref().map(|cluster| Target { cluster, access: Access::Plain, nodes: 1, keys: 100_000 });
        for side in sides {
            side.fill().await?;
        }
        self.compare(sides, Load { pipeline: 16, ..closed_loop(Kind::Get, 50) }).await.map(drop)
    }

    async fn run_zipfian(&self) -> Result<()> {
        let (mut quorate, mut kvrocks, keys) =
            (Cluster::quorate(&self.builds[0], "lsm", 1)?, Cluster::kvrocks(1)?, zipfian::keys()?);
        zipfian::load("Quorate", &quorate, keys).await?;
        zipfian::load("Kvrocks", &kvrocks, keys).await?;
        zipfian::restart(&mut quorate, &[]).await?;
        zipfian::restart(&mut kvrocks, &["--rocksdb.write_options.sync", "yes"]).await?;
        let sides = [&quorate, &kvrocks].map(|cluster| zipfian::target(cluster, keys));
        let slower = self.compare(sides, closed_loop(Kind::Zipfian, 50)).await?;
        self.compare(sides, Load { rate: Some(slower / 2.0), ..closed_loop(Kind::Zipfian, 50) }).await?;
        zipfian::print_timeouts();
        for (name, Cluster { processes, .. }) in [("Quorate", &quorate), ("Kvrocks", &kvrocks)] {
            eprintln!("{name}: peak memory {} MiB since the restart", processes.figure("status", "VmHWM")? / 1_024);
        }
        Ok(())
    }

    async fn against_etcd(&self, in_detail: bool) -> Result<()> {
        let (quorate, etcd) = (Cluster::quorate(&self.builds[0], "lsm", 3)?, Cluster::etcd(&self.etcd)?);
        let target = |cluster, access| Target { cluster, access, nodes: 3, keys: 10_000 };
        let sides @ [chain, other] = [target(&quorate, Access::Chain), target(&etcd, Access::Etcd)];
        for side in sides {
            side.fill().await?;
        }
        if !in_detail {
            let quorum = Target { access: Access::Quorum, nodes: 1, ..chain };
            self.compare([quorum, other], closed_loop(Kind::Put, 50)).await?;
        }
        for kind in CHAIN_KINDS {
            let slower = self.compare(sides, closed_loop(kind, 50)).await?;
            let open_loop = Load { rate: Some(slower / 2.0), ..closed_loop(kind, 50) };
            for load in [open_loop, closed_loop(kind, 1), closed_loop(kind, 200)].into_iter().filter(|_| in_detail) {
                self.compare(sides, load).await?;
            }
        }
        if in_detail { self.measure_read_scaling(chain).await } else { Ok(()) }
    }

    async fn compare(&self, sides: [Target<'_>; 2], load: Load) -> Result<f64> {
        self.compare_all(&sides, load).await
    }

    /// Prints a row for each side against the last, and returns the rate of the slowest.
    async fn compare_all(&self, sides: &[Target<'_>], load: Load) -> Result<f64> {
        let _spinners = (load.clients == 1).then(Processes::spinners).transpose()?;
        let mut rounds: Vec<Vec<Measurement>> = sides.iter().map(|_| Vec::new()).collect();
        for round in 0..self.rounds {
            for side in (0..sides.len()).map(|turn| (round + turn) % sides.len()) {
                rounds[side].push(sides[side].run(load, self.time).await?);
                if sides[side].keys == SUSTAINED_KEYS {
                    sides[side].cluster.processes.wait_until_idle().await?;
                }
            }
        }

        let (other, compared) = rounds.split_last().context("there is no side")?;
        for (side, ours) in sides.iter().zip(compared) {
            print_row(side, load, [ours, other]);
        }
        Ok(spread(rounds.iter().map(|side| spread(side.iter().map(|round| round.rate))[1]))[0])
    }

    async fn measure_read_scaling(&self, chain: Target<'_>) -> Result<()> {
        for nodes in 1..=3 {
            let mut rounds = Vec::new();
            for _ in 0..self.rounds {
                rounds.push(Target { nodes, ..chain }.run(closed_loop(Kind::Get, 16 * nodes), self.time).await?);
            }
            let [_, rate, _] = spread(rounds.iter().map(|round| round.rate));
            let [_, per_core, _] = spread(rounds.iter().map(|round| 1e6 / spread(round.cpu.iter().copied())[2]));
            println!("get at {nodes} of 3: {rate:.0}/s, {per_core:.0} per CPU second of the busiest member");
        }
        Ok(())
    }
}

/// Returns clusters of Quorate and their peers as sides, once they have all keys.
async fn filled_sides<'a>(
    ours: &'a [Cluster],
    peers: impl IntoIterator<Item = &'a Cluster>,
    keys: u64,
) -> Result<Vec<Target<'a>>> {
    let ours = ours.iter().map(|cluster| (cluster, Access::Quorum));
    let mut sides = Vec::new();
    for (cluster, access) in ours.chain(peers.into_iter().map(|cluster| (cluster, Access::Redis))) {
        eprintln!("loading {keys} keys into {}", cluster.name);
        let side = Target { cluster, access, nodes: 1, keys };
        side.fill().await?;
        cluster.processes.wait_until_idle().await?;
        sides.push(side);
    }
    Ok(sides)
}

fn print_row(side: &Target<'_>, load: Load, rounds: [&[Measurement]; 2]) {
    let medians = |figure: &dyn Fn(&Measurement) -> f64| rounds.map(|side| spread(side.iter().map(figure))[1]);
    let [p50, p99] = [0.5, 0.99].map(|share| medians(&|round| round.latencies.value_at_quantile(share) as f64));
    let (rates, [our_cpu, other_cpu]) = (medians(&|round| round.rate), medians(&|round| round.cpu.iter().sum()));
    let [least, ratio, most] = spread(rounds[0].iter().zip(rounds[1]).map(|(ours, other)| ours.rate / other.rate));

    let Load { kind, clients, pipeline, rate } = load;
    let Target { access, nodes, cluster, .. } = side;
    let name = format!("{access:?} {kind:?}, {clients} x {pipeline} on {nodes}{}", rate.map_or("", |_| ", open loop"));
    let cells = [rates, p50, p99].map(|[ours, other]| format!("{ours:.0} / {other:.0}")).join(" | ");
    println!(
        "| {}, {} | {ratio:.2}x ({least:.2}-{most:.2}) | {cells} | {our_cpu:.1} / {other_cpu:.1} |",
        name.to_lowercase(),
        cluster.name
    );
}

fn closed_loop(kind: Kind, clients: usize) -> Load {
    Load { kind, clients, pipeline: 1, rate: None }
}

/// Returns the minimum, the median and the maximum.
fn spread(values: impl Iterator<Item = f64>) -> [f64; 3] {
    let mut values: Vec<f64> = values.collect();
    values.sort_by(f64::total_cmp);
    [0, values.len() / 2, values.len() - 1].map(|at| values[at])
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let mut arguments = std::env::args().skip(1);
    let (quorate, etcd) =
        arguments.next().zip(arguments.next()).context("usage: peers QUORATE ETCD [ROUNDS] [SECONDS] [SUITE...]")?;
    let rounds = arguments.next().map_or(Ok(5), |text| text.parse()).context("ROUNDS")?;
    let time = Duration::try_from_secs_f64(arguments.next().map_or(Ok(1.0), |text| text.parse()).context("SECONDS")?)?;
    ensure!(rounds > 0 && !time.is_zero(), "ROUNDS and SECONDS must be above 0");
    let builds = quorate.split(',').map(str::to_owned).collect();
    let (bench, suites) = (Bench { builds, etcd, rounds, time }, arguments.collect::<Vec<_>>());
    if let Some(unknown) = suites.iter().find(|suite| !SUITES.contains(&suite.as_str())) {
        bail!("unknown suite {unknown:?}; choose from {}", SUITES.join(", "));
    }
    let is_default = |suite| suites.is_empty() && SUITES[..DEFAULT_SUITES].contains(&suite);
    for suite in SUITES.into_iter().filter(|suite| is_default(*suite) || suites.iter().any(|wanted| wanted == suite)) {
        println!(
            "\n| {suite}: clients x pipeline on nodes | Quorate / other | requests/s | p50, µs | p99, µs | server CPU, µs |"
        );
        println!("|---|--:|--:|--:|--:|--:|");
        match suite {
            "memory" | "durable" => bench.against_redis(suite == "durable").await?,
            "slow" => bench.with_slow_replica().await?,
            "writes" => bench.writes_of_builds().await?,
            "sustained" => bench.sustained_writes().await?,
            "kvrocks" => bench.against_kvrocks().await?,
            "zipfian" => bench.run_zipfian().await?,
            _ => bench.against_etcd(suite == "chains").await?,
        }
    }
    Ok(())
}

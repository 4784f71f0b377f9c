//! `quorate demo`: runs a local cluster for experiments and fault injection.
//!
//! The nodes are real processes with real disks: `quorate serve` children of this executable. Their connections pass
//! through relays ([`proxy`]), so that the network can be partitioned, and delayed between regions. Every client
//! operation is recorded, and at the end the history is checked by the same checker that checks simulated runs. With
//! `--chaos`, a seed determines when each node is killed, paused or partitioned.

mod availability;
mod carts;
mod certificates;
mod chaos;
mod cleanup;
mod cluster;
mod counters;
mod introduction;
mod keyspaces;
mod levels;
mod library;
mod load;
mod local_quorum;
mod locks;
mod log;
mod partition_probe;
mod plan;
mod prompt;
mod proxy;
mod regions;
mod repl;
mod report;
mod transport;
mod verify;

use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::{Duration, Instant};

use clap::{Args, ValueEnum};
use quorate_core::types::keyspace::Mode;
use tokio::sync::watch;

use super::history_writer::Recorder;
use super::interrupt::interrupted;
use crate::shared::console::{self, Console, Format, ResultFile, print_stderr};
use crate::shared::exit::{CommandResult, Exit, Failure, OrExit};
use crate::shared::files::{Files, resolve};
use crate::shared::units::{self, format_duration};
use carts::CartWorkload;
use chaos::{ActiveFaults, Chaos, Kind, Kinds, Until};
use cleanup::CleanupProcess;
use cluster::Cluster;
use counters::CounterWorkload;
use introduction::print_introduction;
use levels::LevelWorkload;
use library::LibraryWorkload;
use load::{Client, Load};
use local_quorum::LocalQuorumWorkload;
use locks::LockWorkload;
use plan::Plan;
use proxy::Flow;
use quorate_server::client::{Answer, Verb};
use regions::{NODES_MAX, RegionsFlag};
use repl::run_prompt;
use report::{Outcome, RunStats};
use transport::Protocol;
use verify::LwwKeyModel;

/// Run a local cluster, inject faults, and check the history of its clients
///
/// Ctrl-C stops the demo and checks the history so far; a second Ctrl-C exits immediately. The processes are stopped on
/// exit, and the temporary files are removed unless a problem was found.
#[derive(Args, Debug)]
pub(crate) struct Demo {
    /// Number of nodes; defaults to 3, or to as many as --regions needs
    #[arg(short = 'n', long, value_parser = clap::value_parser!(u8).range(1..=i64::from(NODES_MAX)), value_name = "N")]
    nodes: Option<u8>,
    /// Regions and their numbers of nodes, such as eu=3,us=2,ap=2; or a number of regions, to which the nodes are
    /// assigned round-robin
    #[arg(long, default_value = "1", value_name = "LIST|N")]
    regions: RegionsFlag,
    /// Round-trip time between any two regions, at most 500ms; defaults to 80ms, and 0s turns it off
    #[arg(long, value_parser = units::duration, value_name = "TIME")]
    delay: Option<Duration>,
    /// Replication factor; defaults to 3 per region, and is at most the number of nodes
    #[arg(long, value_parser = clap::value_parser!(u8).range(1..=9), value_name = "N")]
    rf: Option<u8>,
    /// Mode of keys without a known prefix; with chain, Redis libraries can use locks and counters on any key
    #[arg(long, default_value = "lww", value_parser = units::mode(), conflicts_with = "scenario", value_name = "MODE")]
    default_mode: Mode,
    /// Let MULTI span several keys; its commands then run in order, but not atomically
    #[arg(long)]
    non_atomic_multi: bool,
    /// Inject faults under load: kill, pause and partition nodes, and damage their disks. With several regions, also
    /// report the share of successful requests per region and consistency level
    #[arg(long)]
    chaos: bool,
    /// Duration of the fault injection
    #[arg(long, default_value = "30s", value_parser = units::duration, requires = "chaos", conflicts_with = "kills", value_name = "TIME")]
    time: Duration,
    /// Stop after this number of kills instead of after --time; if faults come one at a time, after this number of each
    /// kind
    #[arg(long, requires = "chaos", value_name = "N")]
    kills: Option<u32>,
    /// Kinds of faults: kill, pause, cut, log, full, flip, clock, region (isolates one of several regions), region-link
    /// (cuts the link between two of three or more regions), region-restart (restarts one or all nodes of an isolated
    /// region); or all, for those available on this machine. The kinds leader, leader-pause and leader-cut target the
    /// Raft leader; these, and any kill, pause or cut listed with them, come one at a time, and the impact of each is
    /// measured
    #[arg(long, default_value = "all", requires = "chaos", value_name = "LIST")]
    faults: Kinds,
    /// Seed for the faults and the load; random by default, and printed
    #[arg(long, value_name = "SEED")]
    seed: Option<u64>,
    /// Client operations per second during fault injection
    #[arg(long, default_value = "500", value_parser = units::count, requires = "chaos", value_name = "N")]
    rate: u64,
    /// Number of clients
    #[arg(long, default_value_t = 16, value_parser = clap::value_parser!(u32).range(1..=1_000), value_name = "N")]
    clients: u32,
    /// Require TLS on all ports, with a new CA; clients need only its certificate, DIR/tls/ca.crt
    #[arg(long)]
    tls: bool,
    /// Comma-separated protocols over which the clients are spread; all three by default with --tls, otherwise resp
    #[arg(long, value_enum, value_delimiter = ',', conflicts_with = "scenario", value_name = "LIST")]
    protocols: Vec<Protocol>,
    /// Do not show the interactive prompt; finish with the verdict
    #[arg(long)]
    yes: bool,
    /// Run a predefined scenario instead
    #[arg(long, value_enum, conflicts_with_all = ["chaos", "kills", "time", "rate", "faults", "clients"], value_name = "NAME")]
    scenario: Option<Scenario>,
    /// Directory for the configuration, data, logs and history; a temporary directory by default
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// Keep the directory on exit
    #[arg(long)]
    keep: bool,
    /// Write the history to FILE, for `quorate check`; by default it goes into the demo's directory
    #[arg(long, value_name = "FILE")]
    record: Option<PathBuf>,
    /// Remove DIR when the parent process exits
    #[arg(long, hide = true, value_name = "DIR")]
    cleanup_dir: Option<PathBuf>,
    #[command(flatten)]
    file: ResultFile,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Scenario {
    /// R=1 and W=1, checked for linearizability; always produces a violation
    UnsafeQuorum,
}

/// Time limit for the nodes to become ready.
const READY_TIMEOUT: Duration = Duration::from_secs(30);
/// The name of the client that reads every key at the end.
const FINAL_READER: &str = "last";

impl Demo {
    pub(crate) fn run(&self, console: &Console) -> CommandResult {
        if let Some(folder) = &self.cleanup_dir {
            return cleanup::run_cleanup(folder);
        }
        let seed = self.seed.unwrap_or_else(rand_seed);
        let folder = self
            .dir
            .clone()
            .unwrap_or_else(|| std::env::temp_dir().join(format!("quorate-demo-{}-{seed:x}", std::process::id())));
        if folder.join("n1").exists() {
            return Err(Failure::usage(format!(
                "{} contains data from an earlier demo; remove it or choose another --dir",
                folder.display()
            )));
        }
        let tls_folder = folder.join(certificates::FOLDER);
        if self.tls && tls_folder.exists() {
            return Err(Failure::usage(format!(
                "{} already exists, and --tls creates new certificates there; remove it or choose another --dir",
                tls_folder.display()
            )));
        }
        let plan = self.plan(console)?;
        self.check_outputs(&folder, plan.layout.nodes)?;
        std::fs::create_dir_all(&folder).or_exit(Exit::Io)?;
        // Use an absolute path, so that the child processes do not depend on their working directory.
        let folder = folder.canonicalize().or_exit(Exit::Io)?;
        let is_temporary = self.dir.is_none() && !self.keep;
        let cleaner = is_temporary.then(|| CleanupProcess::start(&folder)).transpose().or_exit(Exit::Io)?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().or_exit(Exit::Io)?;
        let tasks = tokio::task::LocalSet::new();
        let (stopped, stop) = watch::channel(None);
        let demo_result = tasks.block_on(&runtime, async {
            let second_signal = async {
                let exit = interrupted().await;
                stopped.send_replace(Some(exit));
                console.note("\nstopping and checking the history; press Ctrl-C again to exit immediately");
                interrupted().await
            };
            tokio::select! {
                demo_result = self.run_demo(console, plan, &folder, seed, Stop(stop)) => demo_result,
                exit = second_signal => Ok((None, exit)),
            }
        });
        let failed = !matches!(demo_result, Ok((_, Exit::Ok | Exit::Interrupted | Exit::Terminated)));
        let is_expected = self.scenario.is_some() && matches!(demo_result, Ok((_, Exit::Violation)));
        if self.keep || (failed && !is_expected) {
            cleaner.map_or(Ok(()), CleanupProcess::keep_directory).or_exit(Exit::Io)?;
            console.note(format!("files kept in {}", folder.display()));
        } else if self.dir.is_none() {
            std::fs::remove_dir_all(&folder).or_exit(Exit::Io)?;
        }
        let (outcome, exit) = demo_result?;
        if let Some(outcome) = outcome {
            self.print(console, &outcome)?;
        }
        Ok(exit)
    }

    fn history_file(&self, folder: &Path) -> PathBuf {
        self.record.clone().unwrap_or_else(|| folder.join("history.jsonl"))
    }

    /// Rejects outputs that would overwrite each other, or a node's configuration, log, data or certificates.
    fn check_outputs(&self, folder: &Path, nodes: usize) -> Result<(), Failure> {
        let nodes = (1..=nodes).map(|node| ("node", format!("n{node}")));
        for (kind, name) in nodes.chain(self.tls.then(|| ("TLS", certificates::FOLDER.to_owned()))) {
            let reserved = resolve(&folder.join(name));
            let mut outputs = self.record.iter().chain(&self.file.output);
            if let Some(output) = outputs.find(|output| resolve(output).starts_with(&reserved)) {
                return Err(Failure::usage(format!(
                    "the output {} is inside the {kind} directory {}; nothing was written; choose another path",
                    output.display(),
                    reserved.display()
                )));
            }
        }
        Files::default().writes("--record", [self.history_file(folder)]).writes("--output", &self.file.output).check()
    }

    fn print(&self, console: &Console, outcome: &Outcome) -> Result<(), Failure> {
        let Outcome { result, headline, table, object } = outcome;
        let text = match console.format {
            Format::Json | Format::Jsonl => format!("{object}\n"),
            Format::Text => {
                let mut text: String = result.findings.iter().map(|finding| format!("{finding}\n")).collect();
                text += table;
                text += &console.color_verdict(headline);
                text + "\n"
            }
        };
        console.print(&self.file, &text)
    }

    async fn run_demo(
        &self,
        console: &Console,
        Plan { layout, kinds, protocols }: Plan,
        folder: &Path,
        seed: u64,
        mut stop: Stop,
    ) -> Result<(Option<Outcome>, Exit), Failure> {
        let keyspaces = layout.keyspaces;
        let mut cluster = Cluster::prepare(&layout, folder).await.or_exit(Exit::Io)?;
        cluster.nodes.iter_mut().try_for_each(cluster::Node::start).or_exit(Exit::Io)?;
        tokio::select! {
            ready = cluster.wait_until_bootstrapped(READY_TIMEOUT) => ready.or_exit(Exit::Unreachable)?,
            exit = stop.wait() => return Ok((None, exit)),
        }
        let history = self.history_file(folder);
        let recorder = Recorder::new(console::create(&history)?);
        let load = Load::new(recorder, cluster.endpoints(), keyspaces, protocols.clone());
        let mut stats = RunStats {
            seed,
            started: Instant::now(),
            endpoints: cluster.endpoints(),
            layout: layout.clone(),
            chaos: None,
            carts: None,
            locals: None,
            locks: None,
            counter: None,
            rust_client_operations: None,
            levels: None,
        };
        print_introduction(console, &cluster, &layout);
        if self.scenario == Some(Scenario::UnsafeQuorum) {
            unsafe_quorum(console, &cluster, &load).await?;
            let outcome = stats.check(&load, &history, LwwKeyModel::Linearizable, None)?;
            return Ok((Some(outcome.0), outcome.1));
        }
        load.start(self.clients, kinds.is_sequential(), seed);
        let [siblings, chain, lww] = [Mode::Siblings, Mode::Chain, Mode::Lww].map(|mode| keyspaces.prefix_of(mode));
        let carts = self.chaos.then(|| CartWorkload::start(cluster.endpoints(), siblings, &protocols, layout.w, seed));
        let locks = self.chaos.then(|| LockWorkload::start(cluster.endpoints(), chain, seed));
        let counter = self.chaos.then(|| CounterWorkload::start(cluster.endpoints(), chain));
        if self.chaos {
            let has_regions = layout.regions.len() > 1;
            stats.levels =
                has_regions.then(|| LevelWorkload::start(Rc::clone(&load), cluster.endpoints(), &layout, seed));
            let locals = keyspaces.has_local.then(|| LocalQuorumWorkload::start(cluster.endpoints(), lww));
            let trackers =
                carts.iter().map(|carts| &carts.availability).chain(locals.iter().map(|locals| &locals.availability));
            let observe = |cluster: &Cluster, faults: ActiveFaults| {
                trackers.clone().for_each(|tracker| tracker.observe(cluster, faults));
                locks.iter().for_each(|locks| locks.observe_clocks(faults.has(Kind::Clock)));
            };
            let library = LibraryWorkload::start(Rc::clone(&load), &stats.endpoints, seed).await.or_exit(Exit::Bug)?;
            load.set_rate(self.rate.max(1));
            stats.chaos = Some(
                self.inject_faults(console, &mut cluster, (&load, &observe), (kinds, seed), &stop)
                    .await
                    .or_exit(Exit::Bug)?,
            );
            load.set_rate(0);
            stats.rust_client_operations = Some(library.stop().await);
            if let Some(levels) = &stats.levels {
                levels.stop().await;
            }
            if let Some(locals) = &locals {
                stats.locals = Some(locals.stop().await);
            }
        }
        if let Some(locks) = &locks {
            locks.stop().await;
        }
        if let Some(counter) = &counter {
            counter.stop().await;
        }
        if !self.yes && stop.exit().is_none() {
            tokio::select! {
                prompt_result = run_prompt(console, &mut cluster, &load, &history) => prompt_result?,
                _ = stop.wait() => {}
            }
        }
        load.stop().await;
        if let Some(carts) = &carts {
            carts.stop().await;
        }
        let exit = stop.exit().unwrap_or(Exit::Ok);
        if load.stats().operations == 0 {
            console.note("no verdict: no operation was sent from the prompt or by `load`");
            return Ok((None, exit));
        }
        cluster.heal().or_exit(Exit::Bug)?;
        cluster.wait_until_ready(READY_TIMEOUT).await.or_exit(Exit::Bug)?;
        // A node may reject reads of data that a flipped bit has corrupted. The other replicas have that data and form
        // a quorum.
        let has_corruption = stats.chaos.as_ref().is_some_and(|chaos| chaos.count(Kind::Flip) > 0);
        let level = if has_corruption { "quorum" } else { "all" };
        let keys = load.keys().into_iter().chain(stats.levels.iter().flat_map(|levels| levels.keys()));
        read_all_keys(&load, keys, layout.nodes, level).await;
        if let Some(carts) = &carts {
            stats.carts = Some(carts.check(level, READY_TIMEOUT).await);
        }
        if let Some(locks) = &locks {
            stats.locks = Some(locks.check(READY_TIMEOUT).await);
        }
        if let Some(counter) = &counter {
            stats.counter = Some(counter.check(READY_TIMEOUT).await);
        }
        let (outcome, check_exit) = stats.check(&load, &history, LwwKeyModel::Lww, Some(FINAL_READER))?;
        Ok((Some(outcome), if check_exit == Exit::Ok { exit } else { check_exit }))
    }

    async fn inject_faults(
        &self,
        console: &Console,
        cluster: &mut Cluster,
        (load, observe): (&Rc<Load>, &impl Fn(&Cluster, ActiveFaults)),
        (kinds, seed): (Kinds, u64),
        stop: &Stop,
    ) -> anyhow::Result<chaos::ChaosResults> {
        let until = self.kills.map_or(Until::Time(self.time), Until::Kills);
        let length = self.kills.map_or(self.time.as_secs().max(1), u64::from);
        let mut progress = console.progress(length, "chaos");
        let counted_kinds = kinds.clone();
        let started = Instant::now();
        let log_event = |line: &str| {
            if console.verbose > 0 {
                print_stderr(format_args!("{:>8}  {line}\n", format_duration(started.elapsed())));
            }
        };
        let observed_load = Rc::clone(load);
        let done = Chaos::new(cluster, &load.witness, (kinds, seed), &log_event)
            .run(
                until,
                || stop.exit().is_some(),
                |done, cluster, faults| {
                    observed_load.expect_writes(cluster.has_quorum(), faults);
                    observe(cluster, faults);
                    let kills = u64::from(done.kills(&counted_kinds));
                    let at = if self.kills.is_some() { kills } else { started.elapsed().as_secs() };
                    progress.update(at.min(length), || {
                        let load = observed_load.stats();
                        format!("{}; {} operations, {} unknown", done.describe(), load.operations, load.unknown)
                    });
                },
            )
            .await;
        progress.end();
        done
    }
}

fn rand_seed() -> u64 {
    use std::hash::{BuildHasher, RandomState};
    RandomState::new().hash_one(std::process::id()) >> 32
}

/// Signals that the user has asked to stop, with the resulting exit code.
struct Stop(watch::Receiver<Option<Exit>>);

impl Stop {
    fn exit(&self) -> Option<Exit> {
        *self.0.borrow()
    }

    async fn wait(&mut self) -> Exit {
        let exit = self.0.wait_for(Option::is_some).await.expect("the signal handler outlives the demo");
        exit.expect("the wait ends only when an exit code is set")
    }
}

/// Runs the `unsafe-quorum` scenario: both sides of a network partition accept writes and serve stale reads.
async fn unsafe_quorum(console: &Console, cluster: &Cluster, load: &Rc<Load>) -> Result<(), Failure> {
    let no_reply = |what: &str| Failure { exit: Exit::Bug, error: anyhow::anyhow!("{what} got no reply") };
    let nodes = cluster.nodes.len();
    if nodes < 2 {
        return Err(Failure::usage("a network partition needs at least two nodes: -n 2 or more"));
    }
    let mut one = Client::named(Rc::clone(load), "one");
    let mut other = Client::named(Rc::clone(load), "other");
    let others: Vec<usize> = (1..nodes).collect();
    for key in ["cart", "stock"] {
        one.operation(Verb::Put, key, 0, Some("all")).await.ok_or_else(|| no_reply("the first write"))?;
    }
    cluster.links.cut(&[0], &others, Flow::Stalled);
    console.note("partitioned n1 from all other nodes");
    other
        .operation(Verb::Put, "cart", 1, None)
        .await
        .ok_or_else(|| no_reply("a write on the other side of the partition"))?;
    one.operation(Verb::Get, "cart", 0, None).await.ok_or_else(|| no_reply("a read on n1"))?;
    one.operation(Verb::Put, "stock", 0, None).await.ok_or_else(|| no_reply("a write on n1"))?;
    other
        .operation(Verb::Get, "stock", 1, None)
        .await
        .ok_or_else(|| no_reply("a read on the other side of the partition"))?;
    cluster.links.heal();
    Ok(())
}

/// Performs the final read of every key, at `level` for keys whose level can be chosen.
async fn read_all_keys(load: &Rc<Load>, keys: impl Iterator<Item = String>, nodes: usize, level: &str) {
    let mut reader = Client::named(Rc::clone(load), FINAL_READER);
    let deadline = Instant::now() + READY_TIMEOUT;
    for (at, key) in keys.enumerate() {
        let level = (!load.keyspaces.is_linearizable(&key)).then_some(level);
        loop {
            let response = reader.operation(Verb::Get, &key, at % nodes, level).await;
            if response.is_some_and(|response| !matches!(response.answer, Answer::Failed(_)))
                || Instant::now() > deadline
            {
                break;
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }
}

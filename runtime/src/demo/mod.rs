//! `quorate demo`: runs a local cluster for experiments and fault injection.
//!
//! The nodes are real processes with real disks: `quorate serve` children of this executable. Their connections pass
//! through relays ([`proxy`]), so that the network can be partitioned. Every client operation is recorded, and at the
//! end the history is checked by the same checker that checks simulated runs. With `--chaos`, a seed determines when
//! each node is killed, paused or partitioned.

mod availability;
mod carts;
mod chaos;
mod cleanup;
mod cluster;
mod load;
mod local_quorum;
mod log;
mod partition_probe;
mod prompt;
mod proxy;
mod repl;
mod verify;

use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::{Duration, Instant};

use clap::{Args, ValueEnum};
use quorate_checker::Verdict;
use serde_json::json;
use tokio::sync::watch;

use crate::cli::console::{self, Console, Format, ResultFile, print_line, print_stderr};
use crate::cli::exit::{CommandResult, Exit, Failure, OrExit};
use crate::cli::files::{Files, resolve};
use crate::cli::history_writer::Recorder;
use crate::cli::interrupt::interrupted;
use crate::cli::units::{self, format_duration, grouped};
use carts::{CartResults, CartWorkload};
use chaos::{Chaos, Kind, Kinds, Until, find_libfaketime};
use cleanup::CleanupProcess;
use cluster::{Cluster, Layout};
use load::{Client, Load};
use local_quorum::LocalQuorumWorkload;
use partition_probe::{AvailabilityCounts, AvailabilityTracker};
use proxy::Flow;
use quorate_server::client::{Answer, Verb};
use repl::run_prompt;
use verify::{DefaultKeyModel, Verification};

/// Run a local cluster, inject faults, and check the history of its clients
///
/// Ctrl-C stops the demo and checks the history so far; a second Ctrl-C exits immediately. The processes are stopped on
/// exit, and the temporary files are removed unless a problem was found.
#[derive(Args, Debug)]
pub(crate) struct Demo {
    /// Number of nodes
    #[arg(short = 'n', long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..=9), value_name = "N")]
    nodes: u8,
    /// Number of regions, assigned to the nodes round-robin; used by levels such as local_quorum
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..=9), value_name = "N")]
    regions: u8,
    /// Replication factor; defaults to 3 per region, and is at most the number of nodes
    #[arg(long, value_parser = clap::value_parser!(u8).range(1..=9), value_name = "N")]
    rf: Option<u8>,
    /// Inject faults under load: kill, pause and partition nodes, and damage their disks
    #[arg(long)]
    chaos: bool,
    /// Duration of the fault injection
    #[arg(long, default_value = "30s", value_parser = units::duration, value_name = "TIME")]
    time: Duration,
    /// Stop after this number of kills instead of after --time; if faults come one at a time, after this number of each
    /// kind
    #[arg(long, requires = "chaos", value_name = "N")]
    kills: Option<u32>,
    /// Kinds of faults: kill, pause, cut, log, full, flip, clock, region (isolates one of several regions); or all, for
    /// those available on this machine. The kinds leader, leader-pause and leader-cut target the Raft leader; these,
    /// and any kill, pause or cut listed with them, come one at a time, and the impact of each is measured
    #[arg(long, default_value = "all", value_name = "LIST")]
    faults: Kinds,
    /// Seed for the faults and the load; random by default, and printed
    #[arg(long, value_name = "SEED")]
    seed: Option<u64>,
    /// Client operations per second during fault injection
    #[arg(long, default_value = "500", value_parser = units::count, value_name = "N")]
    rate: u64,
    /// Number of clients
    #[arg(long, default_value_t = 16, value_parser = clap::value_parser!(u32).range(1..=1_000), value_name = "N")]
    clients: u32,
    /// Do not show the interactive prompt; finish with the verdict
    #[arg(long)]
    yes: bool,
    /// Run a predefined scenario instead
    #[arg(long, value_enum, conflicts_with_all = ["chaos", "kills"], value_name = "NAME")]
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

/// The result of a demo.
struct Outcome {
    result: Verification,
    headline: String,
    /// The measured impact of individual faults, if any.
    table: String,
    object: serde_json::Value,
}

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
        self.check_outputs(&folder)?;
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
                demo_result = self.run_demo(console, &folder, seed, Stop(stop)) => demo_result,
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

    /// Rejects outputs that would overwrite each other, or a node's configuration, log or data.
    fn check_outputs(&self, folder: &Path) -> Result<(), Failure> {
        for node_folder in (1..=self.nodes).map(|node| resolve(&folder.join(format!("n{node}")))) {
            let mut outputs = self.record.iter().chain(&self.file.output);
            if let Some(output) = outputs.find(|output| resolve(output).starts_with(&node_folder)) {
                return Err(Failure::usage(format!(
                    "the output {} is inside the node directory {}; nothing was written; choose another path",
                    output.display(),
                    node_folder.display()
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
        folder: &Path,
        seed: u64,
        mut stop: Stop,
    ) -> Result<(Option<Outcome>, Exit), Failure> {
        let (layout, kinds) = self.plan(console)?;
        let Layout { nodes, regions, rf, .. } = layout;
        let mut cluster = Cluster::prepare(&layout, folder).await.or_exit(Exit::Io)?;
        cluster.nodes.iter_mut().try_for_each(cluster::Node::start).or_exit(Exit::Io)?;
        tokio::select! {
            ready = cluster.wait_until_ready(READY_TIMEOUT) => ready.or_exit(Exit::Unreachable)?,
            exit = stop.wait() => return Ok((None, exit)),
        }
        let history = self.history_file(folder);
        let recorder = Recorder::new(console::create(&history)?);
        let load = Load::new(recorder, cluster.addresses());
        let mut stats = RunStats { seed, started: Instant::now(), chaos: None, carts: None, locals: None };
        print_introduction(console, &cluster, &layout);
        if self.scenario == Some(Scenario::UnsafeQuorum) {
            unsafe_quorum(console, &cluster, &load).await?;
            let outcome = stats.check(&load, &history, DefaultKeyModel::Linearizable, None)?;
            return Ok((Some(outcome.0), outcome.1));
        }
        load.start(self.clients, kinds.is_sequential(), seed);
        let carts = self.chaos.then(|| CartWorkload::start(cluster.addresses(), layout.w, seed));
        if self.chaos {
            // With fewer replicas than regions, some region has no replica of a key.
            let locals = (regions > 1 && rf >= regions).then(|| LocalQuorumWorkload::start(cluster.addresses()));
            let trackers =
                carts.iter().map(|carts| &carts.availability).chain(locals.iter().map(|locals| &locals.availability));
            let trackers: Vec<&AvailabilityTracker> = trackers.collect();
            load.set_rate(self.rate.max(1));
            stats.chaos = Some(
                self.inject_faults(console, &mut cluster, (&load, &trackers), (kinds, seed), &stop)
                    .await
                    .or_exit(Exit::Bug)?,
            );
            load.set_rate(0);
            if let Some(locals) = &locals {
                stats.locals = Some(locals.stop().await);
            }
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
        read_all_keys(&load, nodes, level).await;
        if let Some(carts) = &carts {
            stats.carts = Some(carts.check(level, READY_TIMEOUT).await);
        }
        let (outcome, check_exit) = stats.check(&load, &history, DefaultKeyModel::Lww, Some(FINAL_READER))?;
        Ok((Some(outcome), if check_exit == Exit::Ok { exit } else { check_exit }))
    }

    /// Derives the cluster layout and the fault kinds from the flags.
    fn plan(&self, console: &Console) -> Result<(Layout, Kinds), Failure> {
        let nodes = usize::from(self.nodes);
        let regions = usize::from(self.regions);
        if !(1..=nodes).contains(&regions) {
            return Err(Failure::usage(format!("{nodes} nodes can form 1 to {nodes} regions, not {regions}")));
        }
        let rf = self.rf.map_or(3 * regions, usize::from).min(nodes);
        let (r, w) = if self.scenario.is_some() { (1, 1) } else { (rf / 2 + 1, rf / 2 + 1) };
        let rf = if self.scenario.is_some() { nodes } else { rf };
        let mut kinds = self.faults.clone();
        let unavailable = if self.chaos { kinds.remove_unsupported() } else { Vec::new() };
        for (kind, reason) in unavailable {
            console.note(format!("skipping {} ({reason})", kind.plural_label()));
        }
        if kinds.is_sequential() && (!self.chaos || nodes < 3) {
            return Err(Failure::usage(
                "leader faults need --chaos and enough nodes to elect another leader: -n 3 or more",
            ));
        }
        if regions == 1 && kinds.iter().eq([Kind::Region]) {
            return Err(Failure::usage("region faults need more than one region: --regions 2 or more"));
        }
        let clock = find_libfaketime().filter(|_| self.chaos && kinds.has(Kind::Clock));
        Ok((Layout { nodes, regions, rf, r, w, clock }, kinds))
    }

    async fn inject_faults(
        &self,
        console: &Console,
        cluster: &mut Cluster,
        (load, trackers): (&Rc<Load>, &[&AvailabilityTracker]),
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
                    trackers.iter().for_each(|trackers| trackers.observe(cluster, faults));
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

/// Prints the cluster's addresses and example commands to copy.
fn print_introduction(console: &Console, cluster: &Cluster, layout: &Layout) {
    if console.quiet || console.format != Format::Text {
        return;
    }
    print_line(format_args!(
        "{} nodes, {} replicas of each key; keys that start with lin: or cas: are linearizable",
        layout.nodes, layout.rf
    ));
    for (at, node) in cluster.nodes.iter().enumerate() {
        let (host, port) = node.client.rsplit_once(':').expect("an address has a port");
        let region = if layout.regions > 1 { format!("  {}", layout.region(at)) } else { String::new() };
        print_line(format_args!(
            "{}{region}  redis-cli -h {host} -p {port}    http://{}/ui/    {}",
            node.name,
            node.admin,
            node.folder.display()
        ));
    }
    print_line(format_args!("all  quorate put lin:greeting hello --addr {}", cluster.addresses().join(",")));
    if layout.regions > 1 {
        let side = |is_first: bool| {
            let inside = (0..layout.nodes).filter(|&node| (node % layout.regions == 0) == is_first);
            inside.map(|node| format!("n{}", node + 1)).collect::<Vec<_>>().join(",")
        };
        print_line(format_args!("to isolate {}: partition {} / {}", layout.region(0), side(true), side(false)));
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
async fn read_all_keys(load: &Rc<Load>, nodes: usize, level: &str) {
    let mut reader = Client::named(Rc::clone(load), FINAL_READER);
    let deadline = Instant::now() + READY_TIMEOUT;
    for (at, key) in load.keys().into_iter().enumerate() {
        let level = (!verify::is_linearizable(&key)).then_some(level);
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

/// The run statistics that accompany the verdict.
struct RunStats {
    seed: u64,
    started: Instant,
    chaos: Option<chaos::ChaosResults>,
    carts: Option<CartResults>,
    /// The requests at a local consistency level in isolated regions.
    locals: Option<AvailabilityCounts>,
}

impl RunStats {
    fn check(
        &self,
        load: &Load,
        file: &Path,
        default_model: DefaultKeyModel,
        reader: Option<&str>,
    ) -> Result<(Outcome, Exit), Failure> {
        load.recorder.borrow_mut().flush().or_exit(Exit::Io)?;
        let mut result = verify::verify_file(file, default_model, reader).or_exit(Exit::Io)?;
        result.add(self.chaos.iter().flat_map(|chaos| chaos.findings.iter().cloned()));
        result.add(self.carts.iter().flat_map(|carts| carts.findings.iter().cloned()));
        let (done, took) = (load.stats(), self.started.elapsed());
        let (label, exit) = match result.verdict {
            Verdict::Ok => ("OK", Exit::Ok),
            Verdict::Violation => ("FAIL", Exit::Violation),
            Verdict::Unknown => ("UNKNOWN", Exit::Unknown),
        };
        let mut headline =
            format!("{label}  {} operations in {}", grouped(result.operations as u64), format_duration(took));
        if let Some(chaos) = &self.chaos {
            let faults = done.longest_gap_faults.names().join(", ");
            headline += &format!(
                " with {} (seed {}), {} unknown{}; longest time without an acknowledged write {} (during: {})",
                chaos.describe(),
                self.seed,
                done.unknown,
                chaos
                    .slowest_restart()
                    .map(|took| format!("; slowest restart {}", format_duration(took)))
                    .unwrap_or_default(),
                format_duration(done.longest_gap),
                if faults.is_empty() { "no fault" } else { &faults },
            );
        }
        let linearizable_label = match result.verdict {
            Verdict::Ok => "linearizable",
            Verdict::Violation | Verdict::Unknown => "checked for linearizability",
        };
        headline += &format!("; {} keys {linearizable_label}", result.linearizable_keys);
        if result.lww_keys > 0 {
            let (keys, writes) = (result.lww_keys, grouped(result.writes_checked as u64));
            headline += &format!(", {keys} lww keys: {writes} acknowledged writes verified");
        }
        if let Some(carts) = &self.carts {
            headline += &format!(", {} items in sibling carts", grouped(carts.items as u64));
            headline.extend(carts.availability.describe("requests during partitions").map(|text| format!(" ({text})")));
        }
        let locals = self.locals.and_then(|locals| locals.describe("local_quorum requests in isolated regions"));
        headline.extend(locals.map(|text| format!(", {text}")));
        if result.lww_keys > 0 {
            headline += &format!(", {} findings", result.findings.len());
        }
        let object = json!({
            "schema": "quorate.demo/1", "verdict": result.verdict.name(), "findings": result.findings,
            "operations": result.operations, "acknowledged_writes": done.acknowledged_writes,
            "failed": done.failed, "unknown": done.unknown, "retried": done.retried,
            "linearizable_keys": result.linearizable_keys, "lww_keys": result.lww_keys,
            "things_in_carts": self.carts.as_ref().map(|carts| carts.items),
            "behind_cuts": self.carts.as_ref().map(|carts| carts.availability.to_json()),
            "in_cut_off_regions": self.locals.map(AvailabilityCounts::to_json),
            "ledger_writes": result.writes_checked, "us": took.as_micros() as u64,
            "longest_gap_us": done.longest_gap.as_micros() as u64,
            "longest_gap_faults": done.longest_gap_faults.names(),
            "chaos": self.chaos.as_ref().map(|chaos| json!({
                "seed": self.seed, "kills": chaos.count(Kind::Kill), "pauses": chaos.count(Kind::Pause),
                "cuts": chaos.count(Kind::Cut), "lost_logs": chaos.count(Kind::Log),
                "full_disks": chaos.count(Kind::Full), "flipped_bits": chaos.count(Kind::Flip),
                "clock_jumps": chaos.count(Kind::Clock), "region_cuts": chaos.count(Kind::Region),
                "memory_early_bytes": chaos.memory.warm_up_peaks, "memory_end_bytes": chaos.memory.final_bytes(),
                "slowest_restart_us": chaos.slowest_restart().unwrap_or_default().as_micros() as u64,
                "restarts": chaos.restarts.len(), "costs": chaos.costs.to_json(),
            })),
        });
        let table = self.chaos.as_ref().map(|chaos| chaos.costs.table()).unwrap_or_default();
        Ok((Outcome { result, headline, table, object }, exit))
    }
}

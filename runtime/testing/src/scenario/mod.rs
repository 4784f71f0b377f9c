//! The scenario `resp`: clients that speak RESP, and oracles that see only their commands and replies.
//!
//! A seed chooses a cluster and some of the workloads. Each workload has keys of its own, and is its own oracle.
//!
//! | file | contents |
//! |---|---|
//! | `context`, `connection` | the clients' schedule and findings; pipelines, and the property `command-service` |
//! | `order` | the property `command-order` |
//! | `log` | appends to one chain key: plain, in `MULTI`, after `WATCH`, by scripts and by the Rust client |
//! | `registers` | pipelined reads and writes of several linearizable keys |
//! | `pipelines` | pipelines on several keys, which must show nothing that single commands could not |
//! | `session` | a session at level `one` that moves between nodes |
//! | `siblings` | reads of one value from a key that has two |
//! | `expiry` | every way to set an expiry time |
//! | `listing` | commands on many keys, and scans |
//! | `records` | `MSET`s of the same keys, at once and in turn |
//! | `single_winner` | deletes and conditions that compete for one value |
//! | `ranges` | ordered reads of the keys with one hash tag |
//! | `additions` | additions that are retried |
//! | `updates` | concurrent calls of the Rust client's `update`, in every mode |
//! | `scripts` | scripts without a key |
//! | `client_ids` | several Rust clients whose ids evict each other |
//! | `sizes` | values that exceed the `storage.max_value` of some nodes |

mod additions;
mod client_ids;
mod connection;
mod context;
mod expiry;
mod listing;
mod log;
mod order;
mod pipelines;
mod ranges;
mod records;
mod registers;
mod scripts;
mod session;
mod siblings;
mod single_winner;
mod sizes;
mod updates;

use futures::FutureExt;
use futures::future::try_join_all;
use quorate_core::types::id::NodeId;
use quorate_server::config::{Config, MemberEntry, Sections, Size};
use quorate_server::internal::FrontendLimits;
use quorate_sim::internal::{Findings, Recording, add_cluster_changes, choose_limits};
use quorate_sim::shrink::Shrunk;
use quorate_sim::{GenerateOptions, Report, Stopwatch};
use quorate_traces::Plan;

use crate::config::{ClusterConfig, member};
use crate::random::{Purpose, Random};
use crate::run::Run;
use crate::sim::Sim;
use context::{Context, SPAN};

/// Generates the cluster and the faults of a seed.
pub fn generate(seed: u64, options: &GenerateOptions) -> Plan {
    let mut plan = cluster(seed, options.nodes).deployment.frontend_plan(seed, options, SPAN);
    add_cluster_changes(SPAN, options, &mut plan);
    let mut random = Random::new(seed, Purpose::Limits);
    if random.below(2) == 0 {
        plan.chain_clients_max = Some(1 + random.below(3) as u16);
    }
    for n in (1..=plan.shape.cluster.nodes).map(NodeId).filter(|_| random.below(3) == 0) {
        plan.value_limits.push((n, sizes::LOW_LIMIT));
    }
    Plan { scenario: "resp".to_owned(), ..plan }
}

/// Runs the clients of a plan's seed under its faults.
///
/// # Errors
/// Describes why the plan is invalid.
pub fn run(plan: &Plan) -> Result<(Recording, Report), String> {
    run_clients(plan).map(|run| (run.recording, run.report))
}

/// Removes the faults that a failure does not need, for at most `budget_ms`. Returns `None` unless the plan fails.
pub fn shrink(plan: &Plan, stopwatch: &dyn Stopwatch, budget_ms: u64) -> Option<Shrunk> {
    let failed = run_clients(plan).ok().filter(|run| run.cause.is_some())?;
    let deadline = stopwatch.elapsed_ms().saturating_add(budget_ms);

    let mut runs = 1;
    let mut out_of_time = false;
    let smallest = crate::shrink::shrink(failed, |plan| {
        out_of_time = stopwatch.elapsed_ms() >= deadline;
        runs += u64::from(!out_of_time);
        if out_of_time { None } else { run_clients(plan).ok() }
    });
    Some(Shrunk { plan: smallest.recording.to_plan(), report: smallest.report, runs, out_of_time })
}

fn cluster(seed: u64, nodes: Option<u32>) -> ClusterConfig {
    let mut random = Random::new(seed, Purpose::Settings);
    let mut config = Config::default();
    config.sections.redis.ordered_pipelines = random.below(4) != 0;
    config.sections.redis.non_atomic_multi = random.below(2) == 0;
    config.sections.cluster.chain_members_min = 1 + random.below(2) as u8;
    if random.below(4) == 0 {
        config.sections.limits.max_inflight = 1 + random.below(8) as usize;
    }

    let regions = if random.below(8) == 0 { 2 } else { 1 };
    let nodes = nodes.unwrap_or(3 + random.below(3) as u32);
    config.members = (1..=nodes).map(|id| MemberEntry { region: format!("r{}", id % regions), ..member(id) }).collect();
    ClusterConfig::of(config).expect("the settings are valid")
}

fn run_clients(plan: &Plan) -> Result<Run, String> {
    let limits = FrontendLimits::with(&choose_limits(plan.shape.seed));
    crate::run::run(plan, (&node_sections(plan), &limits), None, &|sim| run_workloads(sim, plan.clone()).boxed_local())
}

/// Returns the settings of each front end. Some differ from the cluster's, as during a rolling change.
fn node_sections(plan: &Plan) -> Vec<Sections> {
    let common = cluster(plan.shape.seed, None).sections;
    let mut random = Random::new(plan.shape.seed, Purpose::NodeSettings);
    let of_node = |node| {
        let mut sections = common.clone();
        sections.redis.ordered_pipelines ^= random.below(8) == 0;
        sections.redis.non_atomic_multi ^= random.below(4) == 0;
        if let Some(bytes) = plan.value_limit(NodeId(node)) {
            sections.storage.max_value = Size(bytes as u64);
        }
        sections
    };
    (1..=plan.shape.cluster.machines()).map(of_node).collect()
}

async fn run_workloads(sim: Sim, plan: Plan) -> Findings {
    let sections = node_sections(&plan);
    let cx = Context::new(sim, plan, sections);
    let mut workloads = vec![
        log::run(&cx).boxed_local(),
        registers::run(&cx).boxed_local(),
        session::run(&cx).boxed_local(),
        expiry::run(&cx).boxed_local(),
        listing::run(&cx).boxed_local(),
        scripts::run(&cx).boxed_local(),
        client_ids::run(&cx).boxed_local(),
        sizes::run(&cx).boxed_local(),
        ranges::run(&cx).boxed_local(),
        additions::run(&cx).boxed_local(),
        pipelines::run(&cx).boxed_local(),
        siblings::run(&cx).boxed_local(),
        updates::run(&cx).boxed_local(),
        single_winner::run(&cx).boxed_local(),
        records::run(&cx).boxed_local(),
    ];
    let chosen = (0..=cx.below(3)).map(|_| workloads.swap_remove(cx.below(workloads.len())));

    let mut result = try_join_all(chosen).await.map(drop);
    if result.is_ok() {
        result = connection::check_final_service(&cx).await;
    }
    Findings { violation: result.err(), ..cx.findings.take() }
}

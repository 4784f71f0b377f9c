//! The scenario `resp`, which runs the server's front end. A build without the server can only replay its traces.

use quorate_sim::internal::Recording;
use quorate_sim::shrink::Shrunk;
use quorate_sim::{GenerateOptions, Plan, Report, Stopwatch};

pub(super) const NAME: &str = "resp";
pub(super) const ABOUT: &str = "pipelines, sessions, transactions, scripts and scans through the server's request path";

/// Shrinks a failing plan within a number of milliseconds.
pub(super) type Shrinker = fn(&Plan, &dyn Stopwatch, u64) -> Option<Shrunk>;

/// The functions of `quorate_testing::internal`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RespScenario {
    pub(super) generate: fn(u64, &GenerateOptions) -> Plan,
    pub(super) run: fn(&Plan) -> (Recording, Report),
    pub(super) shrink: Shrinker,
}

#[cfg(feature = "store")]
pub(super) fn scenario() -> Result<RespScenario, String> {
    use quorate_testing::internal::{generate, run, shrink};
    Ok(RespScenario { generate, run: |plan| run(plan).expect("a generated plan is valid"), shrink })
}

#[cfg(not(feature = "store"))]
pub(super) fn scenario() -> Result<RespScenario, String> {
    Err(format!("this build has no server, which the scenario {NAME} needs; use a build with the feature store"))
}

//! Runs an application's async test against a simulated Quorate cluster, under seeded faults.
//!
//! ```no_run
//! use quorate_testing::Simulation;
//!
//! Simulation::new().seeds(0..200).run(|sim| async move {
//!     let client = sim.connect().await;
//!     let is_saved = client.put("lin:greeting", "hello").await.is_ok();
//!
//!     sim.healed().await;
//!     let entry = client.get("lin:greeting").await.unwrap();
//!     assert!(!is_saved || entry.value() == Some(b"hello"));
//! });
//! ```
//!
//! The client, the server's front end and the nodes are the real ones. Each seed has one thread and one Tokio runtime,
//! whose clock advances only while all tasks wait. Each row of the table uses only the rows above it.
//!
//! | file | contents |
//! |---|---|
//! | `random`, `panics`, `config` | seeded numbers, the capture of panics, and the simulated cluster's settings |
//! | `watchdog` | the thread that notices a clock that stands still |
//! | `traffic`, `journal/` | the bytes on the clients' connections, and the application's calls |
//! | `network`, `process`, `socket` | those connections, their faults, and the pause or end of their task |
//! | `host` | the front end of each simulated process |
//! | `sim` | the handle that a test gets |
//! | `supervision`, `run` | the limits of a run, and one run of a test |
//! | `exposure`, `shrink` | the calls that faults can meet, and the removal of faults that a failure does not need |
//! | `failure`, `subject`, `simulation` | the report of a failure, the runs of one seed, and those of many |
//! | `scenario/` | the workloads and oracles of `quorate sim --scenario resp` |

mod config;
mod exposure;
mod failure;
mod host;
mod journal;
mod network;
mod panics;
mod process;
mod random;
mod run;
mod scenario;
mod shrink;
mod sim;
mod simulation;
mod socket;
mod subject;
mod supervision;
mod traffic;
mod watchdog;

pub use failure::Failure;
pub use quorate_traces::FaultKind;
pub use sim::Sim;
pub use simulation::Simulation;

/// Items for the `quorate` binary. They are not part of the stable API.
#[doc(hidden)]
pub mod internal {
    pub use crate::scenario::{generate, run, shrink};
}

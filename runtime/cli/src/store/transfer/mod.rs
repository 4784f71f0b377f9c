//! Identity, resumption and accounting for the commands that copy keys in bulk: backup, restore and import.
//!
//! Such a command succeeds only if all its attempts used one cluster, its target still has what they wrote, and every
//! key that it listed has an outcome.
//!
//! | module | contents |
//! |---|---|
//! | `identity` | which cluster an attempt used, and whether the next one may resume it |
//! | `layout`, `cluster` | the discovery of a cluster and its identity |
//! | `sentinel` | a temporary key that shows whether the target has lost its keys |
//! | `tally` | the counts of copied, skipped and vanished keys |

pub(crate) mod cluster;
pub(crate) mod identity;
pub(crate) mod layout;
pub(crate) mod sentinel;
pub(crate) mod tally;

use std::fmt::Display;

use crate::shared::exit::{Exit, Failure};

pub(crate) fn failure(exit: Exit, message: impl Display) -> Failure {
    Failure { exit, error: anyhow::anyhow!("{message}") }
}

/// Adds a line to a failure, with the state of the data and the next step.
pub(crate) fn advise(cause: Failure, advice: impl Display) -> Failure {
    failure(cause.exit, format!("{}\n{advice}", cause.error))
}

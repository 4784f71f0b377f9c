//! `quorate cluster upgrade`: finalizes a rolling upgrade.

use clap::Args;
use quorate_node::cluster::{Amendment, ClusterVersion};

use super::change::{ChangeArgs, Plan};
use crate::cli::console::Console;
use crate::cli::exit::CommandResult;

/// Finalize a rolling upgrade by raising the cluster version
///
/// Run this once every member runs the new release. It enables that release's features, and cannot be undone: older
/// releases can no longer open the data directories or join the cluster.
///
/// It is refused unless every member responds and supports the version. Exits with 0 when all members have applied it.
/// It is safe to run again.
#[derive(Args, Debug)]
pub(crate) struct Upgrade {
    #[command(flatten)]
    change: ChangeArgs,
}

impl Upgrade {
    pub(crate) fn run(&self, console: &Console) -> CommandResult {
        let version = ClusterVersion::LATEST;
        let plan = Plan::new(Amendment::Finalize { version }, format!("raise the cluster version to {version}"));
        self.change.run(console, |_, _| Ok(plan))
    }
}

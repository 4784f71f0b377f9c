//! `quorate cluster upgrade`: finalizes a rolling upgrade.

use clap::Args;
use quorate_core::cluster::{Amendment, ClusterVersion};

use super::change::{ChangeArgs, Plan};
use crate::shared::console::Console;
use crate::shared::exit::CommandResult;

/// Finalize a rolling upgrade by raising the cluster version
///
/// Run this once every member runs the new release. It enables that release's features, and cannot be undone: older
/// releases can no longer open the data directories or join the cluster.
///
/// It chooses the highest version that every member supports, and is refused unless all respond. Exits with 0 when all
/// members have applied it. It is safe to run again.
#[derive(Args, Debug)]
pub(crate) struct Upgrade {
    #[command(flatten)]
    change: ChangeArgs,
}

impl Upgrade {
    pub(crate) fn run(&self, console: &Console) -> CommandResult {
        self.change.run(console, |survey, state| {
            let supported = survey.members.iter().flat_map(|member| &member.node).map(|node| node.supported_version);
            // If no step is possible, the refusal names the member that prevents the newest version.
            let common = supported.min().filter(|common| *common > state.version());
            let version = common.unwrap_or(ClusterVersion::LATEST).min(ClusterVersion::LATEST);
            Ok(Plan::new(Amendment::Finalize { version }, format!("raise the cluster version to {version}")))
        })
    }
}

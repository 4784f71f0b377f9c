//! `quorate cluster`: operator commands for a running cluster.
//!
//! | file | contents |
//! |---|---|
//! | `query` | queries every node's admin endpoint |
//! | `report` | merges the nodes' reports and renders the status screen |
//! | `settings` | finds the settings that differ between members |
//! | `status` | `quorate cluster status` |
//! | `replica_status` | extracts the hint and anti-entropy state from the reports |
//! | `replication` | `quorate cluster hints` and `merkle`: shows which replicas are behind |
//! | `repair` | `quorate cluster repair`: runs anti-entropy until all replicas are equal |
//! | `replace` | `quorate cluster replace` and `add`: admits a node that asks to join |
//! | `recover` | `quorate cluster recover`: disaster recovery after losing a majority |
//! | `remove` | `quorate cluster remove`: moves a member's data away and removes it |
//! | `waiting` | shows the progress of a membership change, and what blocks it |
//! | `lists` | `quorate cluster members`, `ring` and `events` |

mod lists;
mod query;
mod recover;
mod remove;
mod repair;
mod replace;
mod replica_status;
mod replication;
mod report;
mod settings;
mod status;
mod waiting;

pub(crate) use status::status_screen;

use clap::{Args, Subcommand};

use crate::cli::console::Console;
use crate::cli::exit::CommandResult;

/// Inspect and manage a running cluster
#[derive(Args, Debug)]
pub(crate) struct Cluster {
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand, Debug)]
enum Action {
    Status(status::Status),
    Repair(repair::Repair),
    Replace(replace::Replace),
    Add(replace::Add),
    Remove(remove::Remove),
    Recover(recover::Recover),
    Members(lists::Members),
    Ring(lists::Ring),
    Events(lists::Events),
    Merkle(replication::Merkle),
    Hints(replication::Hints),
}

impl Cluster {
    pub(crate) fn run(&self, console: &Console) -> CommandResult {
        match &self.action {
            Action::Status(status) => status.run(console),
            Action::Repair(repair) => repair.run(console),
            Action::Replace(replace) => replace.run(console),
            Action::Add(add) => add.run(console),
            Action::Remove(remove) => remove.run(console),
            Action::Recover(recover) => recover.run(console),
            Action::Members(members) => members.run(console),
            Action::Ring(ring) => ring.run(console),
            Action::Events(events) => events.run(console),
            Action::Merkle(merkle) => merkle.run(console),
            Action::Hints(hints) => hints.run(console),
        }
    }
}

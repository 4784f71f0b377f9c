//! `quorate cluster`: operator commands for a running cluster.
//!
//! | file | contents |
//! |---|---|
//! | `query` | queries every node's admin endpoint |
//! | `report` | merges the nodes' reports and renders the status screen |
//! | `received` | keeps a report as it was sent, for the JSON output |
//! | `survey` | converts the reports into the types of `quorate_core::operator` |
//! | `layout` | describes the keyspaces, weights and versions |
//! | `table` | formats tables |
//! | `settings` | finds the settings that differ between members |
//! | `status` | `quorate cluster status` |
//! | `can_stop` | `quorate cluster can-stop`: asks one node whether stopping it is safe |
//! | `replica_status` | extracts the hint and anti-entropy state from the reports |
//! | `replication` | `quorate cluster hints` and `merkle`: shows which replicas are behind |
//! | `repair` | `quorate cluster repair`: runs anti-entropy until all replicas are equal |
//! | `replace` | `quorate cluster replace` and `add`: admits a node that asks to join |
//! | `recover` | `quorate cluster recover`: disaster recovery after losing a majority |
//! | `remove` | `quorate cluster remove`: moves a member's data away and removes it |
//! | `host` | `add` and `remove` for all members of a host |
//! | `upgrade`, `keyspace`, `rebalance` | the online changes, including `weight` and `drain` |
//! | `change` | plans, previews and applies an online change |
//! | `procedure` | runs a procedure of the core, which makes all decisions |
//! | `waiting` | shows the progress of a change, and what blocks it |
//! | `lists` | `quorate cluster members`, `ring` and `events` |

mod can_stop;
mod change;
mod host;
mod keyspace;
mod layout;
mod lists;
mod procedure;
mod query;
mod rebalance;
mod received;
mod recover;
mod remove;
mod repair;
mod replace;
mod replica_status;
mod replication;
mod report;
mod settings;
mod status;
mod survey;
mod table;
mod upgrade;
mod waiting;

pub(crate) use status::status_screen;

use clap::{Args, Subcommand};

use crate::shared::console::Console;
use crate::shared::exit::CommandResult;

/// Inspect and manage a running cluster
#[derive(Args, Debug)]
pub(crate) struct Cluster {
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand, Debug)]
enum Action {
    Status(status::Status),
    CanStop(can_stop::CanStop),
    Repair(repair::Repair),
    Replace(replace::Replace),
    Add(replace::Add),
    Remove(remove::Remove),
    Recover(recover::Recover),
    Upgrade(upgrade::Upgrade),
    Keyspace(keyspace::Keyspaces),
    Weight(rebalance::Weight),
    Drain(rebalance::Drain),
    Rebalance(rebalance::Rebalance),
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
            Action::CanStop(can_stop) => can_stop.run(console),
            Action::Repair(repair) => repair.run(console),
            Action::Replace(replace) => replace.run(console),
            Action::Add(add) => add.run(console),
            Action::Remove(remove) => remove.run(console),
            Action::Recover(recover) => recover.run(console),
            Action::Upgrade(upgrade) => upgrade.run(console),
            Action::Keyspace(keyspace) => keyspace.run(console),
            Action::Weight(weight) => weight.run(console),
            Action::Drain(drain) => drain.run(console),
            Action::Rebalance(rebalance) => rebalance.run(console),
            Action::Members(members) => members.run(console),
            Action::Ring(ring) => ring.run(console),
            Action::Events(events) => events.run(console),
            Action::Merkle(merkle) => merkle.run(console),
            Action::Hints(hints) => hints.run(console),
        }
    }
}

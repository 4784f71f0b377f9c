//! `quorate cluster`: what an operator asks of a running cluster.
//!
//! | file     | what it does                                                     |
//! |----------|------------------------------------------------------------------|
//! | `ask`    | one question to each node                                        |
//! | `report` | what they answer, put together and shown on one screen           |
//! | `status` | `quorate cluster status`                                         |
//! | `copies` | what they report of their copies                                 |
//! | `shown`  | `quorate cluster hints` and `merkle`: who lacks what             |
//! | `repair` | `quorate cluster repair`: until all copies are the same          |
//! | `replace`| `quorate cluster replace` and `add`: who asks for a place has it  |
//! | `recover`| `quorate cluster recover`: after too much was lost               |
//! | `remove` | `quorate cluster remove`: who leaves has nothing left to keep    |
//! | `listed` | `quorate cluster members`, `ring` and `events`                   |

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

pub(crate) use status::screen;

use clap::{Args, Subcommand};

use crate::cli::console::Console;
use crate::cli::exit::Ended;

/// Ask how a running cluster fares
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
    pub(crate) fn run(&self, console: &Console) -> Ended {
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

//! `quorate cluster weight`, `drain` and `rebalance`: controls where replicas are placed, and when they move.

use clap::{Args, Subcommand};
use quorate_core::cluster::Amendment;

use super::change::{ChangeArgs, Plan};
use super::procedure::refused;
use crate::shared::console::Console;
use crate::shared::exit::CommandResult;

/// Set a member's share of the replicas, and wait until the data has moved
///
/// Members hold replicas in proportion to their weights, as far as the replica counts and failure domains allow.
#[derive(Args, Debug)]
pub(crate) struct Weight {
    /// The member, as named by `quorate cluster status`
    #[arg(value_name = "NAME")]
    name: String,
    /// The new weight, from 0 to 10000; every member starts with 100
    #[arg(value_name = "WEIGHT", value_parser = clap::value_parser!(u16).range(..=10_000))]
    weight: u16,
    #[command(flatten)]
    change: ChangeArgs,
}

/// Move all replicas off a member, without removing it
///
/// This sets its weight to 0. It stays a member and serves clients; `quorate cluster weight NAME 100` moves data back.
#[derive(Args, Debug)]
pub(crate) struct Drain {
    /// The member, as named by `quorate cluster status`
    #[arg(value_name = "NAME")]
    name: String,
    #[command(flatten)]
    change: ChangeArgs,
}

/// Pause, resume or abort the movement of partitions
#[derive(Args, Debug)]
pub(crate) struct Rebalance {
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand, Debug)]
enum Action {
    /// Start no further moves; those in progress finish
    Pause(ChangeArgs),
    /// Continue rebalancing, and wait until the data has moved
    Resume(ChangeArgs),
    /// Pause, and abort the moves in progress; finished moves are not undone
    Abort(ChangeArgs),
}

impl Weight {
    pub(crate) fn run(&self, console: &Console) -> CommandResult {
        let Self { name, weight, change } = self;
        set_weight(console, change, name, *weight, format!("set the weight of {name} to {weight}"))
    }
}

impl Drain {
    pub(crate) fn run(&self, console: &Console) -> CommandResult {
        set_weight(console, &self.change, &self.name, 0, format!("drain {}", self.name))
    }
}

impl Rebalance {
    pub(crate) fn run(&self, console: &Console) -> CommandResult {
        let (change, amendment, summary) = match &self.action {
            Action::Pause(change) => (change, Amendment::Pause, "pause rebalancing"),
            Action::Resume(change) => (change, Amendment::Resume, "resume rebalancing"),
            Action::Abort(change) => (change, Amendment::Abort, "abort the moves in progress and pause rebalancing"),
        };
        change.run(console, |_, _| Ok(Plan::new(amendment, summary.to_owned())))
    }
}

fn set_weight(console: &Console, change: &ChangeArgs, name: &str, weight: u16, summary: String) -> CommandResult {
    change.run(console, |survey, _| {
        let node = survey.require_member(name).map_err(|refusal| refused(&refusal))?.id;
        Ok(Plan::new(Amendment::SetWeight { node, weight }, summary))
    })
}

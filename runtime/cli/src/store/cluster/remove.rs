//! `quorate cluster remove`: moves a member's partitions to the other members, then removes it.

use std::time::Duration;

use clap::Args;
use quorate_console::format::{format_duration, format_elapsed};
use quorate_core::operator::Command;
use serde_json::json;

use super::host::{HostChange, parse_host};
use super::procedure::{self, Ending};
use super::query::ControlArgs;
use super::waiting::{Waiting, render};
use crate::shared::console::{Console, Format};
use crate::shared::exit::{CommandResult, Exit, Failure};
use crate::shared::units;

/// Remove a member after moving its data to the others
///
/// No requests are rejected during the move, and the member keeps serving until its last partition has moved; after
/// that it can be stopped. Enough members must remain for every replica. Hints that it holds for unreachable members
/// are delivered first. Use --lost for a member that will never return: the cluster then does not wait for its data.
///
/// Exits with 0 when the member has been removed, and with 75 on timeout. The removal continues even if this command
/// stops.
#[derive(Args, Debug)]
pub(crate) struct Remove {
    /// The member to remove, as named by `quorate cluster status`
    #[arg(value_name = "NAME", required_unless_present = "host")]
    name: Option<String>,
    /// Remove all members with this host in their peer address; if interrupted, run the command again
    #[arg(long, conflicts_with = "name", value_parser = parse_host, value_name = "HOST")]
    host: Option<String>,
    /// The member will never return; rejected while it is running
    #[arg(long)]
    lost: bool,
    /// Time to wait for the removal
    #[arg(long, default_value = "1h", value_parser = units::duration, value_name = "TIME")]
    within: Duration,
    #[command(flatten)]
    orders: ControlArgs,
}

impl Remove {
    pub(crate) fn run(&self, console: &Console) -> CommandResult {
        if let Some(host) = &self.host {
            let change = HostChange { host, within: self.within, orders: &self.orders };
            return self.orders.execute(console, change.remove(console, self.lost));
        }
        let name = self.name.as_deref().expect("NAME is required without --host");
        self.orders.execute(console, self.remove(console, name))
    }

    async fn remove(&self, console: &Console, name: &str) -> Result<(String, Exit), Failure> {
        let report = self.orders.survey().await?;
        let held = report.survey.member(name).map_or(0, |member| member.partitions);
        let command = if self.lost { Command::RemoveLost(name.to_owned()) } else { Command::Remove(name.to_owned()) };
        let waiting = Waiting::new(console, held, "partitions");
        let ending = procedure::run(&self.orders, command, report, self.within, waiting).await?;
        Ok((self.render(console, name, &ending, ending.remaining.unwrap_or(held)), ending.exit()))
    }

    fn render(
        &self,
        console: &Console,
        name: &str,
        Ending { is_done, obstacle, took, .. }: &Ending,
        held: u64,
    ) -> String {
        let within = format_elapsed(self.within);
        match console.format {
            Format::Text if *is_done => {
                let headline =
                    format!("GONE  {name} is no longer a member and can be stopped; {}", format_duration(*took));
                render(console, &headline, None)
            }
            Format::Text if held == 0 => {
                let headline =
                    format!("NOT YET  {name} has not confirmed within {within} that it has handed over all its data");
                let advice = "It may hold hints for unreachable members. If it will not come back, use --lost";
                render(console, &headline, obstacle.as_deref().or(Some(advice)))
            }
            Format::Text => {
                let headline = format!("NOT YET  {name} still holds {held} partitions after {within}");
                render(console, &headline, obstacle.as_deref())
            }
            Format::Json | Format::Jsonl => {
                let document = json!({
                    "schema": "quorate.remove/1", "member": name, "gone": is_done, "partitions": held,
                    "took_us": took.as_micros() as u64, "blocked_by": obstacle,
                });
                format!("{document}\n")
            }
        }
    }
}

//! `quorate cluster remove`: moves a member's partitions to the other members, then removes it.

use std::time::{Duration, Instant};

use clap::Args;
use quorate_console::format::{format_duration, format_elapsed};
use quorate_server::peer::SILENT_AFTER;
use serde_json::{Value, json};

use super::query::{ControlArgs, POLL_INTERVAL};
use super::replica_status::{str_field, u64_field};
use super::report::Report;
use super::waiting::{Waiting, obstacle, render};
use crate::cli::console::{Console, Format};
use crate::cli::exit::{CommandResult, Exit, Failure};
use crate::cli::units;

/// Time within which the members detect that another member has stopped responding.
const DETECTED_WITHIN: Duration = Duration::from_secs(SILENT_AFTER as u64 + 2);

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
    #[arg(value_name = "NAME")]
    name: String,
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
        self.orders.execute(console, self.remove(console))
    }

    async fn remove(&self, console: &Console) -> Result<(String, Exit), Failure> {
        let started = Instant::now();
        let mut report = self.orders.report().await?;
        let Some(all) = self.remaining_partitions(&report) else {
            let names: Vec<&str> = report.members().iter().map(|member| str_field(member, "name")).collect();
            let error = anyhow::anyhow!("no member is named {:?}; the members are {}", self.name, names.join(", "));
            return Err(Failure { exit: Exit::Usage, error });
        };
        if self.lost {
            report = self.wait_until_down(report).await?;
        }
        let mut waiting = Waiting::new(console, all, "partitions");
        // A member that is already leaving can still be declared lost, so `--lost` is always sent once.
        let mut is_requested = false;
        let remaining = loop {
            let Some(remaining) = self.remaining_partitions(&report) else { break None };
            waiting.update(remaining, obstacle(&report, None));
            if started.elapsed() >= self.within {
                break Some(remaining);
            }
            if !self.is_leaving(&report) || self.lost && !is_requested {
                self.request_removal(&report).await?;
                is_requested = true;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
            report = self.orders.report().await?;
        };
        let obstacle = waiting.end().filter(|_| remaining.is_some());
        let name = &self.name;
        let output = match (console.format, remaining) {
            (Format::Text, None) => {
                let headline = format!(
                    "GONE  {name} is no longer a member and can be stopped; {}",
                    format_duration(started.elapsed())
                );
                render(console, &headline, None)
            }
            (Format::Text, Some(0)) => {
                let headline = format!(
                    "NOT YET  {name} has not confirmed within {} that it has handed over all its data",
                    format_elapsed(self.within)
                );
                let advice = "It may hold hints for unreachable members. If it will not come back, use --lost";
                render(console, &headline, obstacle.as_deref().or(Some(advice)))
            }
            (Format::Text, Some(remaining)) => {
                let headline =
                    format!("NOT YET  {name} still holds {remaining} partitions after {}", format_elapsed(self.within));
                render(console, &headline, obstacle.as_deref())
            }
            (Format::Json | Format::Jsonl, remaining) => {
                let took = started.elapsed().as_micros() as u64;
                let document = json!({
                    "schema": "quorate.remove/1", "member": name, "gone": remaining.is_none(), "partitions": remaining.unwrap_or(0),
                    "took_us": took, "blocked_by": obstacle,
                });
                format!("{document}\n")
            }
        };
        Ok((output, if remaining.is_none() { Exit::Ok } else { Exit::Temporary }))
    }

    /// Waits until the member is seen as down, and rejects `--lost` if it is running, because all its replicas would go
    /// out of sync at once. A machine that has just failed still shows as up for a few seconds.
    async fn wait_until_down(&self, mut report: Report) -> Result<Report, Failure> {
        let (started, name) = (Instant::now(), &self.name);
        loop {
            let member =
                report.members().iter().find(|member| str_field(member, "name") == name).unwrap_or(&Value::Null);
            let responds = matches!(str_field(&member["node"], "state"), "ready" | "starting");
            let looks_up = member["state"] == "up" && member["node"]["state"] != "blank";
            if member["lost"] == true || !responds && !looks_up {
                return Ok(report);
            }
            if responds || started.elapsed() >= DETECTED_WITHIN {
                let error = anyhow::anyhow!(
                    "{name} is still running and cannot be removed as lost; nothing was changed. To move its data \
                     to the other members first: quorate cluster remove {name}. To discard its data, stop it and \
                     run this again"
                );
                return Err(Failure { exit: Exit::Usage, error });
            }
            tokio::time::sleep(POLL_INTERVAL).await;
            report = self.orders.report().await?;
        }
    }

    /// Returns the number of partitions that the member holds, or `None` once it has been removed.
    fn remaining_partitions(&self, report: &Report) -> Option<u64> {
        let member = report.members().iter().find(|member| str_field(member, "name") == self.name);
        member.map(|member| u64_field(member, "partitions"))
    }

    fn is_leaving(&self, report: &Report) -> bool {
        report.members().iter().any(|member| str_field(member, "name") == self.name && member["leaving"] == true)
    }

    /// Sends `Q.REMOVE` to the other members until one accepts it.
    async fn request_removal(&self, report: &Report) -> Result<(), Failure> {
        let mut command: Vec<&[u8]> = vec![b"Q.REMOVE", self.name.as_bytes()];
        if self.lost {
            command.push(b"LOST");
        }
        let mut last = Err(Failure { exit: Exit::Unreachable, error: anyhow::anyhow!("no other member is reachable") });
        for member in report.members().iter().filter(|member| str_field(member, "name") != self.name) {
            last = self.orders.send_command(member, &command).await;
            if last.is_ok() {
                break;
            }
        }
        last
    }
}

//! `quorate cluster recover`: disaster recovery after more data was lost than the cluster can tolerate.

use std::time::{Duration, Instant};

use clap::Args;
use quorate_console::format::{format_duration, format_elapsed};
use serde_json::{Value, json};

use super::query::{ControlArgs, POLL_INTERVAL};
use super::replica_status::{str_field, u64_field};
use super::report::{Report, can_recover};
use super::waiting::{Waiting, render, unavailable_member};
use crate::cli::console::{Console, Format};
use crate::cli::exit::{CommandResult, Exit, Failure};
use crate::cli::units;

/// If rebuilds make no progress for this long, no source is assumed to have the remaining data.
const REBUILD_STALLED_AFTER: Duration = Duration::from_secs(5);
/// Time without a leader after which the majority is assumed lost. A majority could have held several elections by
/// then.
const MAJORITY_LOST_AFTER: Duration = Duration::from_secs(4);

/// Recover after most members have permanently lost their data, giving up the writes that only they held
///
/// Use this when the configuration can no longer be changed because a majority of the voters will not return. First
/// start the lost members, or their replacements, on empty data directories. Then name a surviving member: it becomes
/// the only voter, admits every node that asks to join, and streams its data to them.
///
/// A member that has no replacement must be removed with `quorate cluster remove NAME --lost`, before or while this
/// command runs. Its replicas then move to the survivors.
///
/// Never do this while the other members may still be running somewhere: that would split the cluster in two.
///
/// Exits with 0 when every replica is in sync, and with 75 on timeout. It is safe to run again.
#[derive(Args, Debug)]
pub(crate) struct Recover {
    /// The surviving member with the most recent data, as named by `quorate cluster status`
    #[arg(value_name = "NAME")]
    name: String,
    /// Confirm that acknowledged writes may be lost
    #[arg(long, required = true)]
    accept_loss: bool,
    /// Time to wait for all replicas to be in sync
    #[arg(long, default_value = "10m", value_parser = units::duration, value_name = "TIME")]
    within: Duration,
    #[command(flatten)]
    orders: ControlArgs,
}

impl Recover {
    pub(crate) fn run(&self, console: &Console) -> CommandResult {
        self.orders.execute(console, self.recover(console))
    }

    async fn recover(&self, console: &Console) -> Result<(String, Exit), Failure> {
        let started = Instant::now();
        let mut report = self.orders.report().await?;
        let survivor = self.survivor(&report)?.clone();
        let (mut out_of_sync, mut last_progress) = (u64::MAX, Instant::now());
        let mut leader_last_seen = Some(started);
        let mut waiting = Waiting::new(console, replica_count(&report), "replicas");
        let is_recovered = loop {
            // A node on an empty directory also shows as starting at first.
            if report
                .members()
                .iter()
                .any(|member| str_field(member, "name") == self.name && member["node"]["state"] == "blank")
            {
                self.survivor(&report)?;
            }
            // Send this only once, and not during an election: a member that becomes the only voter while a majority
            // exists splits the cluster.
            if !self.has_no_leader(&report) {
                leader_last_seen = leader_last_seen.map(|_| Instant::now());
            } else if leader_last_seen
                .take_if(|leader_last_seen| leader_last_seen.elapsed() >= MAJORITY_LOST_AFTER)
                .is_some()
            {
                self.orders.send_command(&survivor, &[b"Q.RECOVER", b"ALONE"]).await?;
            }
            let is_not_ready = |member: &&Value| str_field(&member["node"], "state") != "ready";
            let not_ready: Vec<&Value> = report.members().iter().filter(is_not_ready).collect();
            let newcomers = report.value["newcomers"].as_array().into_iter().flatten();
            for name in not_ready.iter().copied().chain(newcomers).map(|member| str_field(member, "name")) {
                // Ignore errors: a node that has not asked to join yet will do so later, or is gone.
                let _ = self.orders.send_command(&survivor, &[b"Q.ADMIT", name.as_bytes()]).await;
            }
            let rebuilding: u64 = report.members().iter().map(|member| u64_field(&member["node"], "refilling")).sum();
            if rebuilding != out_of_sync {
                (out_of_sync, last_progress) = (rebuilding, Instant::now());
            }
            waiting.update(rebuilding, unavailable_member(&report, None).filter(|_| rebuilding == 0));
            if not_ready.is_empty() && rebuilding == 0 {
                break true;
            }
            if started.elapsed() >= self.within {
                break false;
            }
            if rebuilding > 0 && last_progress.elapsed() >= REBUILD_STALLED_AFTER {
                // Everything available has been streamed, and no node has the rest. If the command fails, the next
                // iteration retries it. If it succeeds, the moves that start next get their own time to stream.
                if self.orders.send_command(&survivor, &[b"Q.RECOVER", b"COPIES"]).await.is_ok() {
                    last_progress = Instant::now();
                }
            }
            tokio::time::sleep(POLL_INTERVAL).await;
            report = self.orders.report().await?;
        };
        waiting.end();
        let obstacle = unavailable_member(&report, None).filter(|_| !is_recovered);
        let output = self.render(console, is_recovered, (out_of_sync, obstacle), started.elapsed());
        Ok((output, if is_recovered { Exit::Ok } else { Exit::Temporary }))
    }

    fn render(
        &self,
        console: &Console,
        is_recovered: bool,
        (out_of_sync, obstacle): (u64, Option<String>),
        took: Duration,
    ) -> String {
        match console.format {
            Format::Text => {
                let headline = match is_recovered {
                    true => {
                        format!("RECOVERED  every replica has the data of {}; {}", self.name, format_duration(took))
                    }
                    false if out_of_sync == 0 => {
                        format!("NOT YET  some members are still not serving after {}", format_elapsed(self.within))
                    }
                    false => format!(
                        "NOT YET  {out_of_sync} replicas are still not in sync after {}",
                        format_elapsed(self.within)
                    ),
                };
                render(console, &headline, obstacle.as_deref())
            }
            Format::Json | Format::Jsonl => {
                let took = took.as_micros() as u64;
                let document = json!({
                    "schema": "quorate.recover/1", "by": self.name, "whole": is_recovered, "lacking": out_of_sync, "took_us": took,
                    "blocked_by": obstacle,
                });
                format!("{document}\n")
            }
        }
    }

    /// Returns whether the surviving member responds and knows no leader, and no other member reports that it is the
    /// leader.
    fn has_no_leader(&self, report: &Report) -> bool {
        let is_leader = |member: &Value| member["node"]["leader"] == member["name"];
        self.survivor(report).is_ok_and(|survivor| str_field(&survivor["node"], "leader").is_empty())
            && !report.members().iter().any(is_leader)
    }

    /// Returns the surviving member's entry in the report.
    fn survivor<'a>(&self, report: &'a Report) -> Result<&'a Value, Failure> {
        let is_survivor = |member: &&Value| str_field(member, "name") == self.name && can_recover(member);
        report.members().iter().find(is_survivor).ok_or_else(|| {
            let error = anyhow::anyhow!(
                "{} is not a member that is running with its own data and reachable at its admin address; use \
                 `quorate cluster status` to find one that is",
                self.name
            );
            Failure { exit: Exit::Usage, error }
        })
    }
}

/// Returns the number of replicas that all members hold together.
fn replica_count(report: &Report) -> u64 {
    report.members().iter().map(|member| u64_field(member, "partitions")).sum()
}

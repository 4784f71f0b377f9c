//! `quorate cluster recover`: disaster recovery after more data was lost than the cluster can tolerate.

use std::time::{Duration, Instant};

use clap::Args;
use quorate_console::format::{lasted, show};
use serde_json::{Value, json};

use super::query::{LOOK, Orders};
use super::replica_status::{number, word};
use super::report::{Report, can_recover};
use crate::cli::console::{Console, Format};
use crate::cli::exit::{Ended, Exit, Failure};
use crate::cli::units;

/// If rebuilds make no progress for this long, no source is assumed to have the remaining data.
const QUIET: Duration = Duration::from_secs(5);
/// Time without a leader after which the majority is assumed lost. A majority could have held several elections by
/// then.
const LEADERLESS: Duration = Duration::from_secs(4);

/// Recover after most members have permanently lost their data, giving up the writes that only they held
///
/// Use this when the configuration can no longer be changed because a majority of the voters will not return. First
/// start the lost members, or their replacements, on empty data directories. Then name a surviving member: it becomes
/// the only voter, admits every node that asks to join, and streams its data to them.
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
    orders: Orders,
}

impl Recover {
    pub(crate) fn run(&self, console: &Console) -> Ended {
        self.orders.carry_out(console, self.recover(console))
    }

    async fn recover(&self, console: &Console) -> Result<(String, Exit), Failure> {
        let began = Instant::now();
        let mut report = self.orders.report().await?;
        let left = self.left(&report)?.clone();
        let (mut lacking, mut since) = (u64::MAX, Instant::now());
        let mut led = Some(began);
        let is_whole = loop {
            // A node on an empty directory also shows as starting at first.
            if report
                .members()
                .iter()
                .any(|member| word(member, "name") == self.name && member["node"]["state"] == "blank")
            {
                self.left(&report)?;
            }
            // Send this only once, and not during an election: a member that becomes the only voter while a majority
            // exists splits the cluster.
            if !self.has_no_leader(&report) {
                led = led.map(|_| Instant::now());
            } else if led.take_if(|led| led.elapsed() >= LEADERLESS).is_some() {
                self.orders.tell(&left, &[b"Q.RECOVER", b"ALONE"]).await?;
            }
            let out = |member: &&Value| word(&member["node"], "state") != "ready";
            let asking: Vec<&Value> = report.members().iter().filter(out).collect();
            let newcomers = report.value["newcomers"].as_array().into_iter().flatten();
            for name in asking.iter().copied().chain(newcomers).map(|member| word(member, "name")) {
                // Ignore errors: a node that has not asked to join yet will do so later, or is gone.
                let _ = self.orders.tell(&left, &[b"Q.ADMIT", name.as_bytes()]).await;
            }
            let now: u64 = report.members().iter().map(|member| number(&member["node"], "refilling")).sum();
            if now != lacking {
                (lacking, since) = (now, Instant::now());
            }
            if asking.is_empty() && now == 0 {
                break true;
            }
            if began.elapsed() >= self.within {
                break false;
            }
            if now > 0 && since.elapsed() >= QUIET {
                // Everything available has been streamed, and no node has the rest. If the command fails, the next
                // iteration retries it.
                let _ = self.orders.tell(&left, &[b"Q.RECOVER", b"COPIES"]).await;
            }
            tokio::time::sleep(LOOK).await;
            report = self.orders.report().await?;
        };
        let shown = self.shown(console, is_whole, lacking, began.elapsed());
        Ok((shown, if is_whole { Exit::Ok } else { Exit::Temporary }))
    }

    fn shown(&self, console: &Console, is_whole: bool, lacking: u64, took: Duration) -> String {
        match console.format {
            Format::Text => {
                let headline = match is_whole {
                    true => format!("RECOVERED  every replica has the data of {}; {}", self.name, show(took)),
                    false => format!("NOT YET  {lacking} replicas are still not in sync after {}", lasted(self.within)),
                };
                format!("{}\n", console.verdict(&headline))
            }
            Format::Json | Format::Jsonl => {
                let took = took.as_micros() as u64;
                let document = json!({
                    "schema": "quorate.recover/1", "by": self.name, "whole": is_whole, "lacking": lacking, "took_us": took,
                });
                format!("{document}\n")
            }
        }
    }

    /// Returns whether the surviving member responds and knows no leader, and no other member reports that it is the
    /// leader.
    fn has_no_leader(&self, report: &Report) -> bool {
        let leads = |member: &Value| member["node"]["leader"] == member["name"];
        self.left(report).is_ok_and(|left| word(&left["node"], "leader").is_empty())
            && !report.members().iter().any(leads)
    }

    /// Returns the surviving member's entry in the report.
    fn left<'a>(&self, report: &'a Report) -> Result<&'a Value, Failure> {
        let is_it = |member: &&Value| word(member, "name") == self.name && can_recover(member);
        report.members().iter().find(is_it).ok_or_else(|| {
            let error = anyhow::anyhow!(
                "{} is not a member that is running with its own data and reachable at its admin address; use \
                 `quorate cluster status` to find one that is",
                self.name
            );
            Failure { exit: Exit::Usage, error }
        })
    }
}

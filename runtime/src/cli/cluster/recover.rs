//! `quorate cluster recover`: going on after more was lost than any promise covers.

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

/// Nothing was brought for so long: there is nobody who could.
const QUIET: Duration = Duration::from_secs(5);
/// Nobody has led for so long: a majority would have elected somebody several times over.
const LEADERLESS: Duration = Duration::from_secs(4);

/// Go on after most members have lost their data for good: what they alone had acknowledged is given up
///
/// For when the members can decide nothing any more, since most of those who vote will not come back. Start the lost ones on empty
/// data directories first, or others in their places; then name a member that is left. It decides alone, lets in whoever asks, and
/// gives them all that it has. Never do this while the others may be running somewhere: there would be two clusters. Ends with 0 when
/// every copy counts, and with 75 when some do not in time; it can be run again.
#[derive(Args, Debug)]
pub(crate) struct Recover {
    /// A member that is left, as `quorate cluster status` calls it; the one that knows most
    #[arg(value_name = "NAME")]
    name: String,
    /// Said by somebody who knows that acknowledged writes may be gone
    #[arg(long, required = true)]
    accept_loss: bool,
    /// Wait so long for all copies to count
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
            // Once, and not for an election that is under way: a member that decides alone beside a majority splits the cluster.
            if !self.has_no_leader(&report) {
                led = led.map(|_| Instant::now());
            } else if led.take_if(|led| led.elapsed() >= LEADERLESS).is_some() {
                self.orders.tell(&left, &[b"Q.RECOVER", b"ALONE"]).await?;
            }
            let out = |member: &&Value| word(&member["node"], "state") != "ready";
            let asking: Vec<&Value> = report.members().iter().filter(out).collect();
            let newcomers = report.value["newcomers"].as_array().into_iter().flatten();
            for name in asking.iter().copied().chain(newcomers).map(|member| word(member, "name")) {
                // Whoever does not ask yet will, or is gone.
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
                // What could be brought was: the rest is what nobody has any more.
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
                    true => format!("RECOVERED  every copy holds what {} had; {}", self.name, show(took)),
                    false => format!("NOT YET  {lacking} copies do not count after {}", lasted(self.within)),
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

    /// Whether the surviving member answers and knows no leader, and no other member reports that it leads.
    fn has_no_leader(&self, report: &Report) -> bool {
        let leads = |member: &Value| member["node"]["leader"] == member["name"];
        self.left(report).is_ok_and(|left| word(&left["node"], "leader").is_empty())
            && !report.members().iter().any(leads)
    }

    /// The member that is left, as it tells of itself.
    fn left<'a>(&self, report: &'a Report) -> Result<&'a Value, Failure> {
        let is_it = |member: &&Value| word(member, "name") == self.name && can_recover(member);
        report.members().iter().find(is_it).ok_or_else(|| {
            let error = anyhow::anyhow!(
                "{} is not a member that runs on its own data and answers at its admin port; `quorate cluster status` names \
                 one that does",
                self.name
            );
            Failure { exit: Exit::Usage, error }
        })
    }
}

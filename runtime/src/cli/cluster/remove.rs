//! `quorate cluster remove`: others take over all that a member keeps, and then it goes.

use std::time::{Duration, Instant};

use clap::Args;
use quorate_console::format::{lasted, show};
use quorate_server::peer::SILENT_AFTER;
use serde_json::{Value, json};

use super::query::{LOOK, Orders};
use super::replica_status::{number, word};
use super::report::Report;
use crate::cli::console::{Console, Format};
use crate::cli::exit::{Ended, Exit, Failure};
use crate::cli::units;

/// The members notice within this time that another one has stopped answering.
const DETECTED_WITHIN: Duration = Duration::from_secs(SILENT_AFTER as u64 + 2);

/// Let a member go once others keep all that it keeps
///
/// Nothing is refused meanwhile, and the member goes on serving until the last partition has moved; then it can be stopped. There
/// must be enough others for every copy. What it keeps for members that are away is brought to them first. With --lost nobody waits
/// for what the member could give: for one that will not come back.
/// Ends with 0 when it has gone, and with 75 when it has not in time: the cluster goes on by itself, whoever watches.
#[derive(Args, Debug)]
pub(crate) struct Remove {
    /// The member, as `quorate cluster status` calls it
    #[arg(value_name = "NAME")]
    name: String,
    /// It will not come back; refused while it is running
    #[arg(long)]
    lost: bool,
    /// Wait so long for it to go
    #[arg(long, default_value = "1h", value_parser = units::duration, value_name = "TIME")]
    within: Duration,
    #[command(flatten)]
    orders: Orders,
}

impl Remove {
    pub(crate) fn run(&self, console: &Console) -> Ended {
        self.orders.carry_out(console, self.remove(console))
    }

    async fn remove(&self, console: &Console) -> Result<(String, Exit), Failure> {
        let began = Instant::now();
        let mut report = self.orders.report().await?;
        let Some(all) = self.left(&report) else {
            let names: Vec<&str> = report.members().iter().map(|member| word(member, "name")).collect();
            let error = anyhow::anyhow!("no member is called {:?}; there are {}", self.name, names.join(", "));
            return Err(Failure { exit: Exit::Usage, error });
        };
        if self.lost {
            report = self.wait_until_down(report).await?;
        }
        let mut progress = console.progress(all, "partitions");
        // Whoever leaves already may turn out to be lost.
        let mut has_told = false;
        let left = loop {
            let Some(left) = self.left(&report) else { break None };
            progress.at(all.saturating_sub(left), String::new);
            if began.elapsed() >= self.within {
                break Some(left);
            }
            if !self.is_leaving(&report) || self.lost && !has_told {
                self.tell(&report).await?;
                has_told = true;
            }
            tokio::time::sleep(LOOK).await;
            report = self.orders.report().await?;
        };
        progress.end();
        let name = &self.name;
        let shown = match (console.format, left) {
            (Format::Text, None) => {
                let headline =
                    format!("GONE  {name} is no member any more, and can be stopped; {}", show(began.elapsed()));
                format!("{}\n", console.verdict(&headline))
            }
            (Format::Text, Some(0)) => {
                let headline =
                    format!("NOT YET  {name} has not said within {} that nothing is left with it", lasted(self.within));
                let advice = "It may keep writes for members that are away. If it does not come back itself: --lost";
                format!("{}\n{advice}\n", console.verdict(&headline))
            }
            (Format::Text, Some(left)) => {
                let headline = format!("NOT YET  {name} still keeps {left} partitions after {}", lasted(self.within));
                format!("{}\n", console.verdict(&headline))
            }
            (Format::Json | Format::Jsonl, left) => {
                let took = began.elapsed().as_micros() as u64;
                let document = json!({
                    "schema": "quorate.remove/1", "member": name, "gone": left.is_none(), "partitions": left.unwrap_or(0),
                    "took_us": took,
                });
                format!("{document}\n")
            }
        };
        Ok((shown, if left.is_none() { Exit::Ok } else { Exit::Temporary }))
    }

    /// Refuses `--lost` for a member that runs: all its replicas would stop counting at once. A machine that has just
    /// failed still shows as up for a few seconds.
    async fn wait_until_down(&self, mut report: Report) -> Result<Report, Failure> {
        let (began, name) = (Instant::now(), &self.name);
        loop {
            let member = report.members().iter().find(|member| word(member, "name") == name).unwrap_or(&Value::Null);
            let answers = matches!(word(&member["node"], "state"), "ready" | "starting");
            let looks_up = member["state"] == "up" && member["node"]["state"] != "blank";
            if member["lost"] == true || !answers && !looks_up {
                return Ok(report);
            }
            if answers || began.elapsed() >= DETECTED_WITHIN {
                let error = anyhow::anyhow!(
                    "{name} is running, so it is not lost; nothing was changed. To move its data to the other members first: \
                     quorate cluster remove {name}. To give its data up, stop it and run this again"
                );
                return Err(Failure { exit: Exit::Usage, error });
            }
            tokio::time::sleep(LOOK).await;
            report = self.orders.report().await?;
        }
    }

    /// How many partitions it keeps; nothing once it is no member.
    fn left(&self, report: &Report) -> Option<u64> {
        let member = report.members().iter().find(|member| word(member, "name") == self.name);
        member.map(|member| number(member, "partitions"))
    }

    fn is_leaving(&self, report: &Report) -> bool {
        report.members().iter().any(|member| word(member, "name") == self.name && member["leaving"] == true)
    }

    /// One other member that knows the cluster is enough.
    async fn tell(&self, report: &Report) -> Result<(), Failure> {
        let mut command: Vec<&[u8]> = vec![b"Q.REMOVE", self.name.as_bytes()];
        if self.lost {
            command.push(b"LOST");
        }
        let mut last = Err(Failure { exit: Exit::Unreachable, error: anyhow::anyhow!("no other member answers") });
        for member in report.members().iter().filter(|member| word(member, "name") != self.name) {
            last = self.orders.tell(member, &command).await;
            if last.is_ok() {
                break;
            }
        }
        last
    }
}

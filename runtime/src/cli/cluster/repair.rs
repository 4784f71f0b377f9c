//! `quorate cluster repair`: triggers anti-entropy on all members and waits until all replicas are equal.

use std::time::{Duration, Instant};

use clap::Args;
use futures::future::join_all;
use quorate_console::format::{grouped, lasted, show, size};
use serde_json::json;

use super::query::{LOOK, Orders};
use super::replica_status::{equal_but_for, pairs, repaired, silent, some};
use super::report::Report;
use crate::cli::console::{Console, Format};
use crate::cli::exit::{Ended, Exit, Failure};
use crate::cli::units;

/// Interval at which the repair is requested again. By then, the differences found have been sent and can be compared
/// again.
const AGAIN: Duration = Duration::from_secs(3);

/// Run anti-entropy now, and wait until all replicas are equal
///
/// Nodes repair automatically, one pair at a time (`timeouts.repair`). This command asks every reachable member to
/// start immediately, and waits. Exits with 0 when all replicas are equal, and with 75 on timeout. Interrupting it is
/// harmless: the nodes continue on their own.
#[derive(Args, Debug)]
pub(crate) struct Repair {
    /// Time to wait for all replicas to be equal
    #[arg(long, default_value = "60s", value_parser = units::duration, value_name = "TIME")]
    within: Duration,
    #[command(flatten)]
    orders: Orders,
}

impl Repair {
    pub(crate) fn run(&self, console: &Console) -> Ended {
        self.orders.carry_out(console, self.compare(console))
    }

    async fn compare(&self, console: &Console) -> Result<(String, Exit), Failure> {
        let began = Instant::now();
        let mut report = self.orders.report().await?;
        let before = repaired(report.members());
        let mut progress = console.progress(pairs(report.members()).len() as u64, "pairs");
        let mut asked = None;
        let differ = loop {
            // A pair is done only if it was found equal after this command started.
            let open =
                pairs(report.members()).into_iter().filter(|(_, ago)| ago.is_none_or(|ago| ago >= began.elapsed()));
            let open: Vec<String> = open.map(|([one, other], _)| format!("{one} and {other}")).collect();
            progress.at((pairs(report.members()).len() - open.len()) as u64, String::new);
            if open.is_empty() || began.elapsed() >= self.within {
                break open;
            }
            if asked.is_none_or(|asked: Instant| asked.elapsed() >= AGAIN) {
                self.ask(&report).await?;
                asked = Some(Instant::now());
            }
            tokio::time::sleep(LOOK).await;
            report = self.orders.report().await?;
        };
        progress.end();
        let now = repaired(report.members());
        let [bytes, keys] = [0, 1].map(|at| now[at].saturating_sub(before[at]));
        let silent = silent(report.members());
        let shown = match console.format {
            Format::Text => {
                let took =
                    format!("{}, {} transferred, {} keys repaired", show(began.elapsed()), size(bytes), grouped(keys));
                let headline = match (&silent[..], &differ[..]) {
                    (_, [_, ..]) => {
                        format!("NOT YET  replicas on {} still differ after {}", some(&differ), lasted(self.within))
                    }
                    ([_, ..], _) => equal_but_for(&silent),
                    ([], []) => "EQUAL  all replicas are identical".to_owned(),
                };
                format!("{}\n{took}\n", console.verdict(&headline))
            }
            Format::Json | Format::Jsonl => {
                let took = began.elapsed().as_micros() as u64;
                let document = json!({
                    "schema": "quorate.repair/1", "differ": differ, "silent": silent, "bytes": bytes, "keys": keys,
                    "took_us": took,
                });
                format!("{document}\n")
            }
        };
        Ok((shown, if differ.is_empty() && silent.is_empty() { Exit::Ok } else { Exit::Temporary }))
    }

    /// Asks every responding member to start anti-entropy.
    async fn ask(&self, report: &Report) -> Result<(), Failure> {
        let known = report.members().iter().filter(|member| member["node"].is_object());
        let asked = known.map(|member| self.orders.tell(member, &[b"Q.REPAIR"]));
        join_all(asked).await.into_iter().collect()
    }
}

//! `quorate cluster repair`: triggers anti-entropy on all members and waits until all replicas are equal.

use std::time::{Duration, Instant};

use clap::Args;
use futures::future::join_all;
use quorate_console::format::{format_duration, format_elapsed, grouped, size};
use serde_json::json;

use super::query::{ControlArgs, POLL_INTERVAL};
use super::replica_status::{abbreviate_list, equal_except_unresponsive, pairs, repair_totals, unresponsive_members};
use super::report::Report;
use crate::shared::console::{Console, Format};
use crate::shared::exit::{CommandResult, Exit, Failure};
use crate::shared::units;

/// Interval at which the repair is requested again. By then, the differences found have been sent and can be compared
/// again.
const REQUEST_INTERVAL: Duration = Duration::from_secs(3);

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
    orders: ControlArgs,
}

impl Repair {
    pub(crate) fn run(&self, console: &Console) -> CommandResult {
        self.orders.execute(console, self.compare(console))
    }

    async fn compare(&self, console: &Console) -> Result<(String, Exit), Failure> {
        let started = Instant::now();
        let mut report = self.orders.report().await?;
        let before = repair_totals(report.members());
        let differ = until_equal(&self.orders, console, &mut report, self.within).await?;
        let now = repair_totals(report.members());
        let [bytes, keys] = [0, 1].map(|at| now[at].saturating_sub(before[at]));
        let unresponsive = unresponsive_members(report.members());
        let output = match console.format {
            Format::Text => {
                let took = format!(
                    "{}, {} transferred, {} keys repaired",
                    format_duration(started.elapsed()),
                    size(bytes),
                    grouped(keys)
                );
                let headline = match (&unresponsive[..], &differ[..]) {
                    (_, [_, ..]) => {
                        format!(
                            "NOT YET  replicas on {} still differ after {}",
                            abbreviate_list(&differ),
                            format_elapsed(self.within)
                        )
                    }
                    ([_, ..], _) => equal_except_unresponsive(&unresponsive),
                    ([], []) => "EQUAL  all replicas are identical".to_owned(),
                };
                format!("{}\n{took}\n", console.color_verdict(&headline))
            }
            Format::Json | Format::Jsonl => {
                let took = started.elapsed().as_micros() as u64;
                let document = json!({
                    "schema": "quorate.repair/1", "differ": differ, "silent": unresponsive, "bytes": bytes, "keys": keys,
                    "took_us": took,
                });
                format!("{document}\n")
            }
        };
        Ok((output, if differ.is_empty() && unresponsive.is_empty() { Exit::Ok } else { Exit::Temporary }))
    }
}

/// Runs anti-entropy for at most `within`, and keeps `report` current. Returns the pairs that were not found equal.
pub(super) async fn until_equal(
    orders: &ControlArgs,
    console: &Console,
    report: &mut Report,
    within: Duration,
) -> Result<Vec<String>, Failure> {
    let started = Instant::now();
    let mut progress = console.progress(pairs(report.members()).len() as u64, "pairs");
    let mut last_request = None;
    let differ = loop {
        // A pair is done only if it was found equal after this command started.
        let unequal =
            pairs(report.members()).into_iter().filter(|(_, ago)| ago.is_none_or(|ago| ago >= started.elapsed()));
        let unequal: Vec<String> = unequal.map(|([one, other], _)| format!("{one} and {other}")).collect();
        progress.update((pairs(report.members()).len() - unequal.len()) as u64, String::new);
        if unequal.is_empty() || started.elapsed() >= within {
            break unequal;
        }
        if last_request.is_none_or(|last_request: Instant| last_request.elapsed() >= REQUEST_INTERVAL) {
            request_repair(orders, report).await?;
            last_request = Some(Instant::now());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        *report = orders.report().await?;
    };
    progress.end();
    Ok(differ)
}

/// Asks every responding member to start anti-entropy.
async fn request_repair(orders: &ControlArgs, report: &Report) -> Result<(), Failure> {
    let responding = report.members().iter().filter(|member| member.node.is_some());
    let requests = responding.map(|member| orders.send_command(member, &[b"Q.REPAIR"]));
    join_all(requests).await.into_iter().collect()
}

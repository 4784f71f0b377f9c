//! `quorate cluster recover`: disaster recovery after more data was lost than the cluster can tolerate.

use std::time::Duration;

use clap::Args;
use quorate_console::format::{format_duration, format_elapsed};
use quorate_core::operator::{Command, Instruction};
use serde_json::json;

use super::procedure::{self, Ending};
use super::query::ControlArgs;
use super::repair::until_equal;
use super::waiting::{Waiting, render};
use crate::shared::console::{Console, Format};
use crate::shared::exit::{CommandResult, Exit, Failure};
use crate::shared::units;

/// Maximum time to wait for anti-entropy after data loss was accepted. Under load, replicas may never compare as equal.
const REPAIR_WITHIN: Duration = Duration::from_secs(30);

/// Recover after most members have permanently lost their data, giving up the writes that only they held
///
/// Use this when the configuration can no longer be changed because a majority of the voters will not return. First
/// start the lost members, or their replacements, on empty data directories. Then name a surviving member: it becomes
/// the only voter, admits every node that asks to join, and streams its data to them. A fenced member first sets its
/// own data aside, as with `quorate cluster replace`.
///
/// A member that has no replacement must be removed with `quorate cluster remove NAME --lost`, before or while this
/// command runs. Its replicas then move to the survivors. A partition whose newest copy is on a member that is down
/// stays unavailable until that member has returned or was removed in this way.
///
/// Never do this while the other members may still be running somewhere: that would split the cluster in two.
///
/// It also gives up the keys that are damaged on every replica, which `quorate cluster status` names. If nothing else
/// is wrong, it changes nothing else.
///
/// Exits with 0 when every replica is in sync, and with 75 if they are not in time. It is safe to run again.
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
        let report = self.orders.survey().await?;
        let replicas = report.survey.members.iter().map(|member| member.partitions).sum();
        let (command, waiting) = (Command::Recover(self.name.clone()), Waiting::new(console, replicas, "replicas"));
        let mut ending = procedure::run(&self.orders, command, report, self.within, waiting).await?;
        let is_serving = ending.is_done;
        // Every quorum has the surviving data now, but a replica that was forced into sync may lack some of it.
        if is_serving && ending.accepted.contains(&Instruction::AcceptDataLoss) {
            let within = REPAIR_WITHIN.min(self.within.saturating_sub(ending.took));
            let differ = until_equal(&self.orders, console, &mut ending.report.clone(), within).await;
            if !differ.is_ok_and(|pairs| pairs.is_empty()) {
                let text = "reads below a quorum may miss keys until anti-entropy ends; run: quorate cluster repair";
                (ending.is_done, ending.obstacle) = (false, Some(text.to_owned()));
            }
        }
        Ok((self.render(console, &ending, is_serving), ending.exit()))
    }

    fn render(
        &self,
        console: &Console,
        Ending { is_done, remaining, obstacle, took, .. }: &Ending,
        is_serving: bool,
    ) -> String {
        let (name, within, out_of_sync) = (&self.name, format_elapsed(self.within), remaining.unwrap_or(0));
        match console.format {
            Format::Text => {
                let headline = match out_of_sync {
                    _ if *is_done => {
                        format!("RECOVERED  every replica has the data of {name}; {}", format_duration(*took))
                    }
                    _ if is_serving => "NOT YET  the cluster serves, but its replicas were not found equal".to_owned(),
                    0 => format!("NOT YET  some members are still not serving after {within}"),
                    _ => format!("NOT YET  {out_of_sync} replicas are still not in sync after {within}"),
                };
                render(console, &headline, obstacle.as_deref())
            }
            Format::Json | Format::Jsonl => {
                let document = json!({
                    "schema": "quorate.recover/1", "by": name, "whole": is_done, "lacking": out_of_sync,
                    "took_us": took.as_micros() as u64, "blocked_by": obstacle,
                });
                format!("{document}\n")
            }
        }
    }
}

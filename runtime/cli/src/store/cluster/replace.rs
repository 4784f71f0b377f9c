//! `quorate cluster replace` and `add`: admits a node that asks to join, and waits until its replicas are rebuilt.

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
use crate::store::error_reply::printable;

/// Readmit a member that lost its data, and wait until its replicas are rebuilt
///
/// Start the node first. With an empty data directory and without cluster.bootstrap, it asks to rejoin automatically. A
/// node that was refused because of stale data or a damaged log is told to move its data to a subdirectory aside-N of
/// its data directory, and then asks to rejoin.
///
/// The other members must have all of its data: the cluster needs a majority of its voters, and another replica of
/// every value. Each replica counts toward quorums again as soon as it is rebuilt.
///
/// Exits with 0 when all replicas are in sync, and with 75 on timeout. Once the member is admitted, interrupting this
/// command is harmless: the rebuild continues.
#[derive(Args, Debug)]
pub(crate) struct Replace {
    /// Name of the node, as in its configuration and in `quorate cluster status`
    #[arg(value_name = "NAME")]
    name: String,
    #[command(flatten)]
    place: AdmitArgs,
}

/// Admit a new node, and wait until it holds its share of the data
///
/// Start the node first, with an empty data directory and the file from `quorate config join`; it then asks to be
/// admitted. As a member it serves clients, and partitions move to it until it holds its share; `quorate cluster
/// members` shows the progress. In a cluster that began with fewer than three members and no `cluster.rf`, the replica
/// count rises with each new member, up to three.
///
/// Exits with 0 when it has its share. Exits with 75 on timeout, or as soon as the remaining moves need an operator, for
/// example because another member is down. It is safe to run again. It never gives the place of a member to another
/// node: that takes `quorate cluster replace`.
#[derive(Args, Debug)]
pub(crate) struct Add {
    /// Name of the node, as in its configuration and in `quorate cluster status`
    #[arg(value_name = "NAME", required_unless_present = "host")]
    name: Option<String>,
    /// Admit all nodes with this host in their peer address, until no further one has asked for 5 s
    #[arg(long, conflicts_with = "name", value_parser = parse_host, value_name = "HOST")]
    host: Option<String>,
    #[command(flatten)]
    place: AdmitArgs,
}

/// The arguments shared by `replace` and `add`.
#[derive(Args, Debug)]
struct AdmitArgs {
    /// Time to wait for its replicas to be in sync
    #[arg(long, default_value = "10m", value_parser = units::duration, value_name = "TIME")]
    within: Duration,
    #[command(flatten)]
    orders: ControlArgs,
}

impl Replace {
    pub(crate) fn run(&self, console: &Console) -> CommandResult {
        self.place.orders.execute(console, self.place.admit(console, &self.name, Command::Replace(self.name.clone())))
    }
}

impl Add {
    pub(crate) fn run(&self, console: &Console) -> CommandResult {
        let orders = &self.place.orders;
        if let Some(host) = &self.host {
            return orders.execute(console, HostChange { host, within: self.place.within, orders }.add(console));
        }
        let name = self.name.as_deref().expect("NAME is required without --host");
        orders.execute(console, self.place.admit(console, name, Command::Add(name.to_owned())))
    }
}

impl AdmitArgs {
    async fn admit(&self, console: &Console, name: &str, command: Command) -> Result<(String, Exit), Failure> {
        let report = self.orders.survey().await?;
        let was_member = report.survey.member(name).is_some();
        let waiting = Waiting::new(console, report.status.partitions.all, "replicas");
        let ending = procedure::run(&self.orders, command, report, self.within, waiting).await?;
        let shown = printable(name);
        if was_member && ending.is_done && ending.accepted.is_empty() {
            console.note(format!("{shown} was a member already; nothing was changed"));
        }
        if let Some(note) = ending.report.member(name).and_then(|member| member.note.as_deref()) {
            console.print_diagnostic("warning", format_args!("{shown} {}", printable(note)));
        }
        Ok((self.render(console, name, &ending), ending.exit()))
    }

    fn render(
        &self,
        console: &Console,
        name: &str,
        Ending { is_done, lacks_share, remaining, obstacle, took, .. }: &Ending,
    ) -> String {
        let within = format_elapsed(self.within);
        match console.format {
            Format::Text => {
                let headline = match remaining {
                    _ if *is_done => format!(
                        "WHOLE  {name} is a member and all its replicas are in sync; {}",
                        format_duration(*took)
                    ),
                    _ if *lacks_share => format!("NOT YET  {name} is a member, but lacks its share of the replicas"),
                    Some(count) => format!("NOT YET  {count} replicas on {name} are still not in sync after {within}"),
                    None => format!("NOT YET  {name} has not been admitted after {within}"),
                };
                render(console, &headline, obstacle.as_deref())
            }
            Format::Json | Format::Jsonl => {
                let document = json!({
                    "schema": "quorate.replace/1", "member": name, "has_its_place": remaining.is_some(),
                    "refilling": remaining.unwrap_or(0), "took_us": took.as_micros() as u64, "blocked_by": obstacle,
                });
                format!("{document}\n")
            }
        }
    }
}

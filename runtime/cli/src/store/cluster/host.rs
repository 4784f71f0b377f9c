//! `quorate cluster add --host` and `remove --host`: changes all members of a host.

use std::time::Duration;

use quorate_console::format::{format_duration, format_elapsed};
use quorate_core::operator::{Command, MemberReport, Survey, host_of};
use serde_json::json;

use super::procedure::{self, Ending};
use super::query::ControlArgs;
use super::waiting::{Waiting, render};
use crate::shared::console::{Console, Format};
use crate::shared::exit::{Exit, Failure};
use crate::store::error_reply::printable;

/// A command on a host.
pub(super) struct HostChange<'a> {
    pub(super) host: &'a str,
    pub(super) within: Duration,
    pub(super) orders: &'a ControlArgs,
}

/// Parses the value of `--host`.
pub(super) fn parse_host(text: &str) -> Result<String, &'static str> {
    let host = text.strip_circumfix('[', ']').unwrap_or(text);
    let is_name = !host.is_empty() && host.chars().all(|it| it.is_ascii_alphanumeric() || ".-_".contains(it));
    if is_name || host.parse::<std::net::Ipv6Addr>().is_ok() {
        return Ok(host.to_owned());
    }
    Err("expected an IP address or a host name, without a port")
}

impl HostChange<'_> {
    pub(super) async fn add(&self, console: &Console) -> Result<(String, Exit), Failure> {
        let host = self.host;
        let report = self.orders.survey().await?;
        let waiting = Waiting::new(console, report.status.partitions.all, "replicas");
        let ending = procedure::run(self.orders, Command::AddHost(host.into()), report, self.within, waiting).await?;

        let names = self.names(&ending.report.survey);
        for name in &names {
            if let Some(note) = ending.report.member(name).and_then(|member| member.note.as_deref()) {
                console.print_diagnostic("warning", printable(&format!("{name} {note}")));
            }
        }

        let verdict = match ending.remaining {
            _ if ending.is_done => format!("WHOLE  the members on {host} are in sync: {}", names.join(", ")),
            _ if ending.lacks_share => format!("NOT YET  the members on {host} lack their share of the replicas"),
            Some(count) => format!("NOT YET  {count} replicas on {host} are still not in sync"),
            None => format!("NOT YET  nodes on {host} may still be waiting for admission"),
        };
        Ok(self.render(console, &verdict, &names, &ending))
    }

    pub(super) async fn remove(&self, console: &Console, is_lost: bool) -> Result<(String, Exit), Failure> {
        let host = self.host;
        let report = self.orders.survey().await?;
        let names = self.names(&report.survey);
        let held = self.members(&report.survey).map(|member| member.partitions).sum();

        let command = if is_lost { Command::RemoveLostHost(host.into()) } else { Command::RemoveHost(host.into()) };
        let waiting = Waiting::new(console, held, "partitions");
        let ending = procedure::run(self.orders, command, report, self.within, waiting).await?;

        let verdict = match ending.remaining.unwrap_or(held) {
            _ if ending.is_done => {
                format!("GONE  the members on {host} have left and can be stopped: {}", names.join(", "))
            }
            0 => format!("NOT YET  the members on {host} have not confirmed that they have handed over all their data"),
            count => format!("NOT YET  the members on {host} still hold {count} partitions"),
        };
        Ok(self.render(console, &verdict, &names, &ending))
    }

    fn members<'a>(&self, survey: &'a Survey) -> impl Iterator<Item = &'a MemberReport> {
        survey.members.iter().filter(|member| host_of(&member.address) == self.host)
    }

    fn names(&self, survey: &Survey) -> Vec<String> {
        let mut names: Vec<String> = self.members(survey).map(|member| member.name.clone()).collect();
        names.sort();
        names
    }

    fn render(&self, console: &Console, verdict: &str, names: &[String], ending: &Ending) -> (String, Exit) {
        let Ending { is_done, lacks_share, remaining, obstacle, took, .. } = ending;
        let output = match console.format {
            Format::Text if *is_done => render(console, &format!("{verdict}; {}", format_duration(*took)), None),
            Format::Text if *lacks_share => render(console, verdict, obstacle.as_deref()),
            Format::Text => {
                render(console, &format!("{verdict} after {}", format_elapsed(self.within)), obstacle.as_deref())
            }
            Format::Json | Format::Jsonl => {
                let document = json!({
                    "schema": "quorate.host/1", "host": self.host, "members": names, "done": is_done,
                    "remaining": remaining, "took_us": took.as_micros() as u64, "blocked_by": obstacle,
                });
                format!("{document}\n")
            }
        };
        (output, ending.exit())
    }
}

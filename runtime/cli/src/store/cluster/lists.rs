//! `quorate cluster members`, `ring` and `events`: lists the members, the partition placement and recent log events.

use clap::Args;
use quorate_server::internal::status::{LogEntry, NewcomerStatus};
use serde_json::{Value, json};

use super::query::AdminArgs;
use super::replica_status::check_all_responded;
use super::report::merge;
use super::table::table;
use crate::shared::console::{Console, Format, ResultFile};
use crate::shared::exit::{CommandResult, Exit, OrExit};

/// List the members with their addresses and partition counts
///
/// Voters decide on membership changes, which need a majority of them; one voter is the leader. Nodes that are waiting
/// to be admitted are listed last.
#[derive(Args, Debug)]
pub(crate) struct Members {
    #[command(flatten)]
    admins: AdminArgs,
    #[command(flatten)]
    file: ResultFile,
}

/// Show the replicas of each partition
///
/// Replicas are listed in preference order. Consecutive partitions with the same replicas in the same order share a
/// line.
#[derive(Args, Debug)]
pub(crate) struct Ring {
    #[command(flatten)]
    admins: AdminArgs,
    #[command(flatten)]
    file: ResultFile,
}

/// Show recent events: the latest log lines of all nodes, merged by time
///
/// Each node keeps 100 lines and evicts frequent events before rare ones. Keys and values are never logged. Exits with
/// 75 if a member does not respond.
#[derive(Args, Debug)]
pub(crate) struct Events {
    /// Show only events whose name starts with NAME, such as cluster or peer.down
    #[arg(long, value_name = "NAME")]
    of: Option<String>,
    #[command(flatten)]
    admins: AdminArgs,
    #[command(flatten)]
    file: ResultFile,
}

impl Members {
    pub(crate) fn run(&self, console: &Console) -> CommandResult {
        let report = self.admins.report()?;
        let output = match console.format {
            Format::Text => {
                let headers = ["NODE", "STATE", "PEER ADDRESS", "CLIENT ADDRESS", "REGION", "PARTITIONS", "ROLE"];
                let mut rows = vec![headers.map(str::to_owned).to_vec()];
                let nodes = || report.members().iter().filter_map(|member| member.node.as_ref());
                for member in report.members() {
                    let state = if member.is_leaving { "leaving" } else { &member.state };
                    let role = match member.is_voter {
                        true if nodes().any(|node| node.leader.as_ref() == Some(&member.name)) => "leader",
                        true => "voter",
                        false => "",
                    };
                    let partitions = member.partitions.to_string();
                    let cells = [&member.name, state, &member.peer, &member.client, &member.region, &partitions, role];
                    rows.push(cells.map(str::to_owned).to_vec());
                }
                for NewcomerStatus { name, peer, client, .. } in &report.status.newcomers {
                    rows.push([name, "awaiting admission", peer, client, "", "-", ""].map(str::to_owned).to_vec());
                }
                table(&rows)
            }
            Format::Json | Format::Jsonl => format!("{}\n", report.received.membership()),
        };
        console.print(&self.file, &output)?;
        Ok(Exit::Ok)
    }
}

impl Ring {
    pub(crate) fn run(&self, console: &Console) -> CommandResult {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().or_exit(Exit::Io)?;
        let ring: Value = runtime.block_on(self.admins.client()?.fetch_document("/v1/ring"))?;
        let output = match console.format {
            Format::Text => {
                let replicas: Vec<String> = ring["homes"].as_array().into_iter().flatten().map(names).collect();
                let mut rows = vec![vec!["PARTITIONS".to_owned(), "REPLICAS".to_owned()]];
                let mut first = 0;
                for at in 1..=replicas.len() {
                    if replicas.get(at) != replicas.get(first) {
                        let range = if at - first == 1 { first.to_string() } else { format!("{first}-{}", at - 1) };
                        rows.push(vec![range, replicas[first].clone()]);
                        first = at;
                    }
                }
                format!("{}epoch {}\n", table(&rows), ring["epoch"].as_u64().unwrap_or_default())
            }
            Format::Json | Format::Jsonl => format!("{ring}\n"),
        };
        console.print(&self.file, &output)?;
        Ok(Exit::Ok)
    }
}

fn names(replicas: &Value) -> String {
    replicas.as_array().into_iter().flatten().filter_map(Value::as_str).collect::<Vec<_>>().join(" ")
}

impl Events {
    pub(crate) fn run(&self, console: &Console) -> CommandResult {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().or_exit(Exit::Io)?;
        let reports = runtime.block_on(self.admins.fetch_reports())?;
        let mut events: Vec<(&String, &LogEntry, Value)> = Vec::new();
        for report in &reports {
            for (line, received) in report.status.log.iter().zip(report.received.events()) {
                if self.of.as_ref().is_none_or(|of| line.event.starts_with(of)) {
                    events.push((&report.status.seen_by, line, received));
                }
            }
        }
        events.sort_by_key(|(_, line, _)| &line.time);
        let received: Vec<&Value> = events.iter().map(|(_, _, received)| received).collect();
        let output: String = match console.format {
            Format::Text => {
                let rows = events
                    .iter()
                    .map(|&(node, line, _)| [&line.time, node, &line.event, &line.text].map(String::clone).to_vec());
                table(&rows.collect::<Vec<_>>())
            }
            Format::Json => format!("{}\n", json!({ "schema": "quorate.events/1", "events": received })),
            Format::Jsonl => received.iter().map(|line| format!("{line}\n")).collect(),
        };
        console.print(&self.file, &output)?;
        Ok(check_all_responded(console, merge(reports).members(), "events"))
    }
}

//! `quorate cluster members`, `ring` and `events`: lists the members, the partition placement and recent log events.

use clap::Args;
use serde_json::{Value, json};

use super::query::AdminArgs;
use super::replica_status::{str_field, u64_field};
use super::table::table;
use crate::cli::console::{Console, Format, ResultFile};
use crate::cli::exit::{CommandResult, Exit, OrExit};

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
/// Each node keeps 100 lines and evicts frequent events before rare ones. Keys and values are never logged.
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
        let newcomers = report.value["newcomers"].as_array().cloned().unwrap_or_default();
        let output = match console.format {
            Format::Text => {
                let headers = ["NODE", "STATE", "PEER ADDRESS", "CLIENT ADDRESS", "REGION", "PARTITIONS", "ROLE"];
                let mut rows = vec![headers.map(str::to_owned).to_vec()];
                let is_leader = |name: &str| report.members().iter().any(|member| member["node"]["leader"] == name);
                let row = |member: &Value, state: &str, partitions: String| {
                    let text = |key: &str| str_field(member, key).to_owned();
                    let role = match member["votes"] == true {
                        true if is_leader(str_field(member, "name")) => "leader",
                        true => "voter",
                        false => "",
                    };
                    let (name, peer, client, region) = (text("name"), text("peer"), text("client"), text("region"));
                    vec![name, state.to_owned(), peer, client, region, partitions, role.to_owned()]
                };
                rows.extend(report.members().iter().map(|member| {
                    let state = if member["leaving"] == true { "leaving" } else { str_field(member, "state") };
                    row(member, state, u64_field(member, "partitions").to_string())
                }));
                rows.extend(newcomers.iter().map(|request| row(request, "awaiting admission", "-".to_owned())));
                table(&rows)
            }
            Format::Json | Format::Jsonl => {
                let members = report.members().iter().map(|member| {
                    let mut member = member.clone();
                    member.as_object_mut().map(|member| member.remove("node"));
                    member
                });
                let document = json!({
                    "schema": "quorate.members/1", "epoch": report.value["epoch"], "members": members.collect::<Vec<_>>(),
                    "newcomers": newcomers,
                });
                format!("{document}\n")
            }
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
                format!("{}epoch {}\n", table(&rows), u64_field(&ring, "epoch"))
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
        let mut events: Vec<Value> = Vec::new();
        for report in &reports {
            for line in report.value["log"].as_array().into_iter().flatten() {
                if self.of.as_ref().is_none_or(|of| str_field(line, "event").starts_with(of)) {
                    let mut line = line.clone();
                    line["node"] = report.text("seen_by").into();
                    events.push(line);
                }
            }
        }
        events.sort_by(|a, b| str_field(a, "time").cmp(str_field(b, "time")));
        let output: String = match console.format {
            Format::Text => {
                let row = |line: &Value| {
                    ["time", "node", "event", "text"].map(|key| str_field(line, key).to_owned()).to_vec()
                };
                table(&events.iter().map(row).collect::<Vec<_>>())
            }
            Format::Json => format!("{}\n", json!({ "schema": "quorate.events/1", "events": events })),
            Format::Jsonl => events.iter().map(|line| format!("{line}\n")).collect(),
        };
        console.print(&self.file, &output)?;
        Ok(Exit::Ok)
    }
}

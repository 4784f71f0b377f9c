//! `quorate cluster can-stop`: asks one node whether the cluster keeps its quorums without it, or without a host.

use std::time::{Duration, Instant};

use clap::Args;
use quorate_node::operator::{Survey, failures_across_cut_links, host_of};
use quorate_node::types::id::NodeId;
use quorate_server::internal::status::MemberStatus;
use quorate_server::observe::metrics::NodeState;
use serde_json::json;

use super::host::parse_host;
use super::query::{AdminClient, ControlArgs, POLL_INTERVAL};
use crate::shared::console::{Console, Format};
use crate::shared::exit::{CommandResult, Exit, Failure};
use crate::shared::units;

/// Check whether one node or host can be stopped without losing a quorum
///
/// Asks the node in --admin or --config whether, without it, every keyspace can be read and written at its own levels,
/// and a majority of the Raft voters remains. It needs no admin right; with that right, it also notices a cut link
/// between the other members. It reserves nothing, so stop one node or host at a time.
///
/// Exits with 0 if stopping is safe, with 75 if it is not, and with 69 if the node does not respond.
#[derive(Args, Debug)]
#[command(mut_arg("admin", |admin| admin.help("Admin address of the node (`listen.admin` in its configuration)")))]
pub(crate) struct CanStop {
    /// Ask about all members with this host in their peer address; any member that serves can answer
    #[arg(long, value_parser = parse_host, value_name = "HOST")]
    host: Option<String>,
    /// Time to wait until stopping is safe; by default, the node is asked once
    #[arg(long, value_parser = units::duration, value_name = "TIME")]
    within: Option<Duration>,
    #[command(flatten)]
    control: ControlArgs,
}

impl CanStop {
    pub(crate) fn run(&self, console: &Console) -> CommandResult {
        self.control.execute(console, self.wait(console))
    }

    async fn wait(&self, console: &Console) -> Result<(String, Exit), Failure> {
        let (client, began, mut has_waited) = (self.control.admins.client()?, Instant::now(), false);
        loop {
            let (is_safe, reason) = client.ask_to_stop(self.host.as_deref()).await?;
            let objection = if is_safe { self.objection_of_others(client).await } else { None };
            let (is_safe, reason) = objection.map_or((is_safe, reason), |reason| (false, reason));
            if is_safe || began.elapsed() >= self.within.unwrap_or_default() {
                let output = match console.format {
                    Format::Text => format!("{}  {reason}\n", if is_safe { "SAFE" } else { "NOT SAFE" }),
                    Format::Json | Format::Jsonl => {
                        format!("{}\n", json!({ "schema": "quorate.can-stop/1", "safe": is_safe, "reason": reason }))
                    }
                };
                return Ok((output, if is_safe { Exit::Ok } else { Exit::Temporary }));
            }
            if !std::mem::replace(&mut has_waited, true) {
                console.note(format!("waiting: {reason}"));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns what would fail across a cut link between other members, as far as their reports can be read.
    async fn objection_of_others(&self, client: &AdminClient) -> Option<String> {
        let mut reports = client.fetch_reports().await.ok()?;
        reports.sort_by_key(|report| !client.admin.contains(&report.source));
        let asked = reports.first()?;
        let details = asked.status.own_details().filter(|node| node.node_state() == Some(NodeState::Ready))?;
        let minimum = details.settings.get("cluster.chain_members_min").and_then(|it| it.parse().ok()).unwrap_or(1);

        let is_stopping = |member: &&MemberStatus| match &self.host {
            Some(host) => host_of(&member.peer) == host,
            None => member.name == asked.status.seen_by,
        };
        let stopping: Vec<NodeId> = asked.members().iter().filter(is_stopping).map(|it| NodeId(it.id)).collect();
        let state = client.fetch_metadata(&asked.source).await?;
        let surveys: Vec<Survey> = reports.iter().map(|report| report.survey.clone()).collect();
        failures_across_cut_links(&state, &stopping, &surveys, minimum)
    }
}

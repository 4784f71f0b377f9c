//! `quorate cluster can-stop`: asks one node whether the cluster keeps its quorums without it, or without a host.

use std::time::{Duration, Instant};

use clap::Args;
use quorate_core::cluster::chain_members_min;
use quorate_core::operator::{Survey, failures_across_cut_links, host_of};
use quorate_core::types::id::NodeId;
use quorate_server::internal::status::MemberStatus;
use quorate_server::observe::metrics::NodeState;
use serde_json::json;

use super::host::parse_host;
use super::query::{AdminClient, ControlArgs, POLL_INTERVAL};
use crate::shared::console::{Console, Format};
use crate::shared::exit::{CommandResult, Exit, Failure};
use crate::shared::units;
use crate::store::error_reply::printable;
use crate::store::transfer::{advise, failure};

/// Check whether one node or host can be stopped without losing a quorum
///
/// Asks the node in --admin or --config whether, without it, every keyspace can be read and written at its own levels,
/// and a majority of the Raft voters remains. It also asks the other members about cut links between them, which
/// needs the admin right. It reserves nothing, so stop one node or host at a time.
///
/// Exits with 0 if stopping is safe, with 75 if it is not or may not be, and with 69 if the node does not respond.
#[derive(Args, Debug)]
#[command(mut_arg("admin", |admin| admin.help("Admin address of the node (`listen.admin` in its configuration)")))]
pub(crate) struct CanStop {
    /// Ask about all members with this host in their peer address; any member that serves can answer
    #[arg(long, value_parser = parse_host, value_name = "HOST")]
    host: Option<String>,
    /// Time to wait until stopping is safe; by default, the node is asked once
    #[arg(long, value_parser = units::duration, value_name = "TIME")]
    within: Option<Duration>,
    /// Rely on the node's own view if the other members cannot be asked, for example without the admin right
    #[arg(long)]
    accept_unchecked: bool,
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
            let (is_safe, reason) = match if is_safe { self.objection_of_others(client).await } else { Ok(None) } {
                Ok(Some(objection)) => (false, objection),
                Ok(None) => (is_safe, reason),
                Err(cause) if cause.exit == Exit::Permission && !self.accept_unchecked => {
                    return Err(advise(
                        cause,
                        "The other members must be asked too, unless you pass --accept-unchecked",
                    ));
                }
                Err(cause) => {
                    let gap = printable(cause.error.to_string().lines().next().unwrap_or_default());
                    let gap = format!("the links between the other members were not checked ({gap})");
                    match self.accept_unchecked {
                        true => (true, format!("{reason}; {gap}")),
                        false => (false, format!("{gap}; --accept-unchecked relies on this node's view")),
                    }
                }
            };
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

    /// Returns what would fail across a cut link between other members, or the reason why that is unknown.
    async fn objection_of_others(&self, client: &AdminClient) -> Result<Option<String>, Failure> {
        let lacks = |what| failure(Exit::Temporary, format!("the node has not returned {what}"));
        let mut reports = client.fetch_reports().await?;
        reports.sort_by_key(|report| !client.admin.contains(&report.source));
        let asked = &reports[0];
        // A node that does not serve can be stopped whatever the others can reach.
        let details = asked.status.own_details().ok_or_else(|| lacks("its own state"))?;
        if details.node_state() != Some(NodeState::Ready) {
            return Ok(None);
        }
        // A release without this setting acknowledges a write on one member.
        let minimum = details.settings.get("cluster.chain_members_min").and_then(|it| it.parse().ok()).unwrap_or(1);

        let is_stopping = |member: &&MemberStatus| match &self.host {
            Some(host) => host_of(&member.peer) == host,
            None => member.name == asked.status.seen_by,
        };
        let stopping: Vec<NodeId> = asked.members().iter().filter(is_stopping).map(|it| NodeId(it.id)).collect();
        let state = client.fetch_metadata(&asked.source).await.ok_or_else(|| lacks("the cluster metadata"))?;

        let mut surveys: Vec<Survey> = reports.iter().map(|report| report.survey.clone()).collect();
        for member in asked.members().iter().filter(|member| member.is_up() && !is_stopping(member)) {
            // The first query has dropped the reason why a member did not answer.
            if surveys.iter().all(|survey| survey.seen_by != member.name) {
                surveys.push(client.fetch_report_of(member).await?.survey);
            }
        }
        Ok(failures_across_cut_links(&state, &stopping, &surveys, chain_members_min(&state, minimum)))
    }
}

//! `quorate cluster replace` and `add`: admits a node that asks to join, and waits until its replicas are rebuilt.

use std::time::{Duration, Instant};

use clap::Args;
use futures::future::join_all;
use quorate_console::format::{format_duration, format_elapsed};
use serde_json::{Value, json};

use super::query::{ControlArgs, POLL_INTERVAL};
use super::replica_status::{str_field, u64_field};
use super::report::{Report, voter_majority_warning};
use super::waiting::{Waiting, obstacle, render};
use crate::cli::console::{Console, Format};
use crate::cli::exit::{CommandResult, Exit, Failure};
use crate::cli::units;

/// Interval at which the admit command is repeated, in case it went to a member that was partitioned away.
const ADMIT_RETRY_INTERVAL: Duration = Duration::from_secs(3);
/// Time after its start within which an unadmitted node sends its join request.
const JOIN_REQUEST_WITHIN: Duration = Duration::from_secs(5);
/// The same for a new node, which may first have to restart because another one took its id.
const NEW_NODE_ASKS_WITHIN: Duration = Duration::from_secs(30);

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
    #[command(flatten)]
    place: AdmitArgs,
}

/// Admit a new node, and wait until it is a member
///
/// Start the node first, with an empty data directory and the file from `quorate config join`; it then asks to be
/// admitted. As a member it serves clients, and partitions move to it until it holds its share; `quorate cluster
/// members` shows the progress.
///
/// Exits with 0 when it is a member, and with 75 on timeout. It is safe to run again. It never gives the place of a
/// member to another node: that takes `quorate cluster replace`.
#[derive(Args, Debug)]
pub(crate) struct Add {
    #[command(flatten)]
    place: AdmitArgs,
}

/// The arguments shared by `replace` and `add`.
#[derive(Args, Debug)]
struct AdmitArgs {
    /// Name of the node, as in its configuration and in `quorate cluster status`
    #[arg(value_name = "NAME")]
    name: String,
    /// Time to wait for its replicas to be in sync
    #[arg(long, default_value = "10m", value_parser = units::duration, value_name = "TIME")]
    within: Duration,
    #[command(flatten)]
    orders: ControlArgs,
}

/// The progress of an admission.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Stage {
    /// The node has not been admitted, or does not respond.
    NotAdmitted,
    /// The node has been admitted, and this many of its replicas are not in sync yet.
    Rebuilding(u64),
    InSync,
}

impl Replace {
    pub(crate) fn run(&self, console: &Console) -> CommandResult {
        let AdmitArgs { name, orders, .. } = &self.place;
        let report = orders.admins.report()?;
        if !report.members().iter().any(|member| str_field(member, "name") == name) {
            let names: Vec<&str> = report.members().iter().map(|member| str_field(member, "name")).collect();
            let error = anyhow::anyhow!("no member is named {name:?}; the members are {}", names.join(", "));
            return Err(Failure { exit: Exit::Usage, error });
        }
        orders.execute(console, self.place.admit(console, true))
    }
}

impl Add {
    pub(crate) fn run(&self, console: &Console) -> CommandResult {
        self.place.orders.execute(console, self.place.admit(console, false))
    }
}

impl AdmitArgs {
    async fn admit(&self, console: &Console, may_replace: bool) -> Result<(String, Exit), Failure> {
        let started = Instant::now();
        let mut report = self.orders.report().await?;
        let is_name_taken = !may_replace && !self.member(&report).is_null();
        let (mut last_admit_sent, mut is_rejoining): (Option<Instant>, _) = (None, false);
        let replica_count = u64_field(&report.value["partitions"], "all");
        let mut waiting = Waiting::new(console, replica_count, "replicas");
        let stage = loop {
            let stage = self.stage(&report);
            let member = self.member(&report);
            // An earlier `add` may have admitted the node a moment ago, so give it time to start serving.
            let is_overdue = started.elapsed() >= JOIN_REQUEST_WITHIN.min(self.within);
            if is_name_taken && stage == Stage::NotAdmitted && is_overdue && !is_up(member) {
                return Err(self.name_taken_error());
            }
            let remaining = if let Stage::Rebuilding(remaining) = stage { remaining } else { replica_count };
            waiting.update(remaining, self.obstacle(&report, stage));
            if stage == Stage::InSync || started.elapsed() >= self.within {
                break stage;
            }
            if !may_replace && !member.is_null() {
                // It has been admitted. Another `Q.ADMIT` would admit whichever node asks under this name next.
            } else if member["node"]["refused"] == true && !is_rejoining {
                is_rejoining = self.request_rejoin(console, &report, started).await?;
            } else if stage == Stage::NotAdmitted
                && last_admit_sent.is_none_or(|last_admit_sent| last_admit_sent.elapsed() >= ADMIT_RETRY_INTERVAL)
            {
                let asks_within = if may_replace { JOIN_REQUEST_WITHIN } else { NEW_NODE_ASKS_WITHIN };
                let will_ask = is_rejoining || member["node"]["state"] == "starting" || started.elapsed() < asks_within;
                match self.send_admit(&report).await {
                    Ok(()) => last_admit_sent = Some(Instant::now()),
                    // The node may not have asked yet, or an earlier command may already have admitted it.
                    Err(failure) if failure.exit != Exit::Permission && (will_ask || last_admit_sent.is_some()) => {}
                    Err(failure) => return Err(failure),
                }
            }
            tokio::time::sleep(POLL_INTERVAL).await;
            match self.orders.report().await {
                Ok(latest) => report = latest,
                // The only address in `--admin` may be that of the node that is restarting.
                Err(_) if is_rejoining => {}
                Err(failure) => return Err(failure),
            }
        };
        let obstacle = waiting.end().filter(|_| stage != Stage::InSync);
        if is_name_taken && stage == Stage::InSync {
            console.note(format!("{} was a member already; nothing was changed", self.name));
        }
        if let Some(note) = self.member(&report)["note"].as_str() {
            console.print_diagnostic("warning", format_args!("{} {note}", self.name));
        }
        let output = self.render(console, stage, obstacle, started.elapsed());
        Ok((output, if stage == Stage::InSync { Exit::Ok } else { Exit::Temporary }))
    }

    fn name_taken_error(&self) -> Failure {
        let name = &self.name;
        Failure::usage(format!(
            "{name} is already the name of a member, which is not serving; nothing was changed. Give a new node \
             another name. If that member has lost its data, or another machine is to take its place: quorate cluster \
             replace {name}"
        ))
    }

    fn obstacle(&self, report: &Report, stage: Stage) -> Option<String> {
        let (name, member) = (&self.name, self.member(report));
        match stage {
            Stage::NotAdmitted => voter_majority_warning(report.members()).or_else(|| {
                let mut newcomers = report.value["newcomers"].as_array().into_iter().flatten();
                if member.is_null() && newcomers.all(|newcomer| newcomer["name"] != **name) {
                    return Some(format!("no node named {name} asks to join; check that it runs, and read its log"));
                }
                let is_down = member["state"] == "down";
                is_down.then(|| format!("the members cannot reach {name} at {}", str_field(member, "peer")))
            }),
            Stage::Rebuilding(_) | Stage::InSync => obstacle(report, Some(name)),
        }
    }

    /// Tells a refused member to set its data aside and rejoin, once the others see it as unavailable. Returns `false`
    /// while still waiting for that.
    async fn request_rejoin(&self, console: &Console, report: &Report, started: Instant) -> Result<bool, Failure> {
        let (name, member) = (&self.name, self.member(report));
        if member["state"] != "up" {
            self.orders.send_command(member, &[b"Q.REJOIN", name.as_bytes()]).await?;
            console.note(format!(
                "{name} was refused because of its data; it is moving that data to a subdirectory aside-N of its \
                 data directory and restarting empty"
            ));
            return Ok(true);
        }
        if started.elapsed() < JOIN_REQUEST_WITHIN {
            return Ok(false);
        }
        let error = match report.text("seen_by") == name {
            true => anyhow::anyhow!(
                "no other member is reachable, so {name} could not be rebuilt; start the other members first"
            ),
            false => anyhow::anyhow!(
                "{name} was refused, and the members are connected to another process with that name; stop one of \
                 the two"
            ),
        };
        Err(Failure { exit: Exit::Temporary, error })
    }

    fn render(&self, console: &Console, stage: Stage, obstacle: Option<String>, took: Duration) -> String {
        let Self { name, within, .. } = self;
        let remaining = if let Stage::Rebuilding(remaining) = stage { remaining } else { 0 };
        match console.format {
            Format::Text => {
                let headline = match stage {
                    Stage::InSync => {
                        format!("WHOLE  {name} is a member and all its replicas are in sync; {}", format_duration(took))
                    }
                    Stage::Rebuilding(remaining) => {
                        format!(
                            "NOT YET  {remaining} replicas on {name} are still not in sync after {}",
                            format_elapsed(*within)
                        )
                    }
                    Stage::NotAdmitted => {
                        format!("NOT YET  {name} has not been admitted after {}", format_elapsed(*within))
                    }
                };
                render(console, &headline, obstacle.as_deref())
            }
            Format::Json | Format::Jsonl => {
                let document = json!({
                    "schema": "quorate.replace/1", "member": name, "has_its_place": stage != Stage::NotAdmitted, "refilling": remaining,
                    "took_us": took.as_micros() as u64, "blocked_by": obstacle,
                });
                format!("{document}\n")
            }
        }
    }

    /// Returns the node's entry in a report, or null if it is not a member yet.
    fn member<'a>(&self, report: &'a Report) -> &'a Value {
        report.members().iter().find(|member| str_field(member, "name") == self.name).unwrap_or(&Value::Null)
    }

    fn stage(&self, report: &Report) -> Stage {
        let member = self.member(report);
        let remaining = match &member["node"] {
            // The node's admin port is unreachable or denies access, so rely on what another member knows. A node that
            // has lost its data also looks up, but only until it sends its join request.
            Value::Null if is_up(member) && u64_field(member, "for_us") >= JOIN_REQUEST_WITHIN.as_micros() as u64 => {
                member["rebuilding"].as_u64()
            }
            node => (node["state"] == "ready").then(|| u64_field(node, "refilling")),
        };
        match remaining {
            Some(0) => Stage::InSync,
            Some(remaining) => Stage::Rebuilding(remaining),
            None => Stage::NotAdmitted,
        }
    }

    /// Sends `Q.ADMIT` to every other member. It succeeds if any of them has received the node's join request.
    async fn send_admit(&self, report: &Report) -> Result<(), Failure> {
        let others = report
            .members()
            .iter()
            .filter(|member| str_field(member, "name") != self.name && member["node"].is_object());
        let command: [&[u8]; 2] = [b"Q.ADMIT", self.name.as_bytes()];
        let results = others.map(|member| self.orders.send_command(member, &command));
        let results = join_all(results).await;
        if results.iter().any(Result::is_ok) {
            return Ok(());
        }
        let no_member_error =
            || Failure { exit: Exit::Unreachable, error: anyhow::anyhow!("no other member is reachable") };
        results.into_iter().next().unwrap_or_else(|| Err(no_member_error()))
    }
}

/// Returns whether the other members reach a member, and it does not itself report that it is not serving.
fn is_up(member: &Value) -> bool {
    member["state"] == "up" && member["node"]["state"] != "blank"
}

//! `quorate cluster replace` and `add`: admits a node that asks to join, and waits until its replicas are rebuilt.

use std::time::{Duration, Instant};

use clap::Args;
use futures::future::join_all;
use quorate_console::format::{lasted, show};
use serde_json::{Value, json};

use super::query::{LOOK, Orders};
use super::replica_status::{number, word};
use super::report::Report;
use crate::cli::console::{Console, Format};
use crate::cli::exit::{Ended, Exit, Failure};
use crate::cli::units;

/// Interval at which the admit command is repeated, in case it went to a member that was partitioned away.
const AGAIN: Duration = Duration::from_secs(3);
/// Time after its start within which an unadmitted node sends its join request.
const ASKS_WITHIN: Duration = Duration::from_secs(5);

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
    place: Place,
}

/// Admit a new node, and wait until it is a member
///
/// Start the node first, with an empty data directory and `--join`; it then asks to be admitted. As a member it serves
/// clients, and partitions move to it until it holds its share; `quorate cluster members` shows the progress. Exits
/// with 0 when it is a member, and with 75 on timeout.
#[derive(Args, Debug)]
pub(crate) struct Add {
    #[command(flatten)]
    place: Place,
}

/// The arguments shared by `replace` and `add`.
#[derive(Args, Debug)]
struct Place {
    /// Name of the node, as in its configuration and in `quorate cluster status`
    #[arg(value_name = "NAME")]
    name: String,
    /// Time to wait for its replicas to be in sync
    #[arg(long, default_value = "10m", value_parser = units::duration, value_name = "TIME")]
    within: Duration,
    #[command(flatten)]
    orders: Orders,
}

/// The progress of an admission.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Stage {
    /// The node has not been admitted, or does not respond.
    Out,
    /// The node has been admitted, and this many of its replicas are not in sync yet.
    Refilling(u64),
    Whole,
}

impl Replace {
    pub(crate) fn run(&self, console: &Console) -> Ended {
        let Place { name, orders, .. } = &self.place;
        let report = orders.admins.report()?;
        if !report.members().iter().any(|member| word(member, "name") == name) {
            let names: Vec<&str> = report.members().iter().map(|member| word(member, "name")).collect();
            let error = anyhow::anyhow!("no member is named {name:?}; the members are {}", names.join(", "));
            return Err(Failure { exit: Exit::Usage, error });
        }
        self.place.run(console)
    }
}

impl Add {
    pub(crate) fn run(&self, console: &Console) -> Ended {
        self.place.run(console)
    }
}

impl Place {
    fn run(&self, console: &Console) -> Ended {
        self.orders.carry_out(console, self.give(console))
    }

    async fn give(&self, console: &Console) -> Result<(String, Exit), Failure> {
        let began = Instant::now();
        let mut report = self.orders.report().await?;
        let (mut told, mut rejoins): (Option<Instant>, _) = (None, false);
        let copies = number(&report.value["partitions"], "all");
        let mut progress = console.progress(copies, "replicas");
        let stage = loop {
            let stage = self.stage(&report);
            if let Stage::Refilling(left) = stage {
                progress.at(copies.saturating_sub(left), String::new);
            }
            if stage == Stage::Whole || began.elapsed() >= self.within {
                break stage;
            }
            let member = self.member(&report);
            if member["node"]["refused"] == true && !rejoins {
                rejoins = self.have_rejoin(console, &report, began).await?;
            } else if stage == Stage::Out && told.is_none_or(|told| told.elapsed() >= AGAIN) {
                let will_ask = rejoins || member["node"]["state"] == "starting" || began.elapsed() < ASKS_WITHIN;
                match self.tell_all(&report).await {
                    Ok(()) => told = Some(Instant::now()),
                    // The node may not have asked yet, or an earlier command may already have admitted it.
                    Err(_) if will_ask || told.is_some() => {}
                    Err(failure) => return Err(failure),
                }
            }
            tokio::time::sleep(LOOK).await;
            match self.orders.report().await {
                Ok(now) => report = now,
                // The only address in `--admin` may be that of the node that is restarting.
                Err(_) if rejoins => {}
                Err(failure) => return Err(failure),
            }
        };
        progress.end();
        let shown = self.shown(console, stage, began.elapsed());
        Ok((shown, if stage == Stage::Whole { Exit::Ok } else { Exit::Temporary }))
    }

    /// Tells a refused member to set its data aside and rejoin, once the others see it as unavailable. Returns `false`
    /// while still waiting for that.
    async fn have_rejoin(&self, console: &Console, report: &Report, began: Instant) -> Result<bool, Failure> {
        let (name, member) = (&self.name, self.member(report));
        if member["state"] != "up" {
            self.orders.tell(member, &[b"Q.REJOIN", name.as_bytes()]).await?;
            console.note(format!(
                "{name} was refused because of its data; it is moving that data to a subdirectory aside-N of its \
                 data directory and restarting empty"
            ));
            return Ok(true);
        }
        if began.elapsed() < ASKS_WITHIN {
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

    fn shown(&self, console: &Console, stage: Stage, took: Duration) -> String {
        let Self { name, within, .. } = self;
        let left = if let Stage::Refilling(left) = stage { left } else { 0 };
        match console.format {
            Format::Text => {
                let headline = match stage {
                    Stage::Whole => {
                        format!("WHOLE  {name} is a member and all its replicas are in sync; {}", show(took))
                    }
                    Stage::Refilling(left) => {
                        format!("NOT YET  {left} replicas on {name} are still not in sync after {}", lasted(*within))
                    }
                    Stage::Out => format!("NOT YET  {name} has not been admitted after {}", lasted(*within)),
                };
                format!("{}\n", console.verdict(&headline))
            }
            Format::Json | Format::Jsonl => {
                let document = json!({
                    "schema": "quorate.replace/1", "member": name, "has_its_place": stage != Stage::Out, "refilling": left,
                    "took_us": took.as_micros() as u64,
                });
                format!("{document}\n")
            }
        }
    }

    /// Returns the node's entry in a report, or null if it is not a member yet.
    fn member<'a>(&self, report: &'a Report) -> &'a Value {
        report.members().iter().find(|member| word(member, "name") == self.name).unwrap_or(&Value::Null)
    }

    fn stage(&self, report: &Report) -> Stage {
        let node = &self.member(report)["node"];
        match (word(node, "state"), number(node, "refilling")) {
            ("ready", 0) => Stage::Whole,
            ("ready", left) => Stage::Refilling(left),
            _ => Stage::Out,
        }
    }

    /// Sends `Q.ADMIT` to every other member. It succeeds if any of them has received the node's join request.
    async fn tell_all(&self, report: &Report) -> Result<(), Failure> {
        let others =
            report.members().iter().filter(|member| word(member, "name") != self.name && member["node"].is_object());
        let command: [&[u8]; 2] = [b"Q.ADMIT", self.name.as_bytes()];
        let told = others.map(|member| self.orders.tell(member, &command));
        let told = join_all(told).await;
        if told.iter().any(Result::is_ok) {
            return Ok(());
        }
        let nobody = || Failure { exit: Exit::Unreachable, error: anyhow::anyhow!("no other member is reachable") };
        told.into_iter().next().unwrap_or_else(|| Err(nobody()))
    }
}

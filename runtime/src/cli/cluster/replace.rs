//! `quorate cluster replace` and `add`: whoever asks for a place gets it, and what belongs there from the others.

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

/// The members are told again after so long: the word may have gone to one that was cut off.
const AGAIN: Duration = Duration::from_secs(3);
/// A node that has no place asks for it soon after its start.
const ASKS_WITHIN: Duration = Duration::from_secs(5);

/// Give a member that lost its data its place again, and wait until its copies are whole
///
/// Start the node first. On an empty data directory and without cluster.bootstrap it asks for its place by itself. One that is
/// refused, for an old copy of its data or a damaged log, is told to move that to a folder aside-N of its data directory, and asks
/// then. The others must hold what it knew: the cluster needs a majority of its voters, and every value another copy.
/// The copies count again one by one, as each is whole. Ends with 0 when all are, and with 75 when some were not in time.
/// Stopping this changes nothing once the member has its place: the nodes go on by themselves.
#[derive(Args, Debug)]
pub(crate) struct Replace {
    #[command(flatten)]
    place: Place,
}

/// Let a new node in, and wait until it is a member
///
/// Start the node first, on an empty data directory and with `--join`: it then asks to be let in. Once it is a member it serves
/// clients, and partitions move to it until it keeps its share; `quorate cluster members` shows how far that is. Ends with 0 when it
/// is a member, and with 75 when it was not in time.
#[derive(Args, Debug)]
pub(crate) struct Add {
    #[command(flatten)]
    place: Place,
}

/// A place in the cluster, and whom to ask for it.
#[derive(Args, Debug)]
struct Place {
    /// The node, as its configuration and `quorate cluster status` call it
    #[arg(value_name = "NAME")]
    name: String,
    /// Wait so long for its copies to be whole
    #[arg(long, default_value = "10m", value_parser = units::duration, value_name = "TIME")]
    within: Duration,
    #[command(flatten)]
    orders: Orders,
}

/// How far a member is.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Stage {
    /// It has no place, or does not tell.
    Out,
    /// It has its place, and so many of its copies do not count yet.
    Refilling(u64),
    Whole,
}

impl Replace {
    pub(crate) fn run(&self, console: &Console) -> Ended {
        let Place { name, orders, .. } = &self.place;
        let report = orders.admins.report()?;
        if !report.members().iter().any(|member| word(member, "name") == name) {
            let names: Vec<&str> = report.members().iter().map(|member| word(member, "name")).collect();
            let error = anyhow::anyhow!("no member is called {name:?}; there are {}", names.join(", "));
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
        let mut progress = console.progress(copies, "copies");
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
                    // One that was told of may have its place already.
                    Err(_) if will_ask || told.is_some() => {}
                    Err(failure) => return Err(failure),
                }
            }
            tokio::time::sleep(LOOK).await;
            match self.orders.report().await {
                Ok(now) => report = now,
                // The only one that was named may be the one that starts again.
                Err(_) if rejoins => {}
                Err(failure) => return Err(failure),
            }
        };
        progress.end();
        let shown = self.shown(console, stage, began.elapsed());
        Ok((shown, if stage == Stage::Whole { Exit::Ok } else { Exit::Temporary }))
    }

    /// Has a refused member set its data aside, once the others have missed it; false until then.
    async fn have_rejoin(&self, console: &Console, report: &Report, began: Instant) -> Result<bool, Failure> {
        let (name, member) = (&self.name, self.member(report));
        if member["state"] != "up" {
            self.orders.tell(member, &[b"Q.REJOIN", name.as_bytes()]).await?;
            console.note(format!(
                "{name} was refused: it moves its data to a folder aside-N of its data directory, and begins anew"
            ));
            return Ok(true);
        }
        if began.elapsed() < ASKS_WITHIN {
            return Ok(false);
        }
        let error = match report.text("seen_by") == name {
            true => anyhow::anyhow!("no other member answers, so nobody could bring {name} anything: start them first"),
            false => anyhow::anyhow!(
                "{name} is refused, and the members reach another process of that name: stop one of the two"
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
                    Stage::Whole => format!("WHOLE  {name} has its place, and all its copies count; {}", show(took)),
                    Stage::Refilling(left) => {
                        format!("NOT YET  {left} copies of {name} are not whole after {}", lasted(*within))
                    }
                    Stage::Out => format!("NOT YET  {name} has no place after {}", lasted(*within)),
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

    /// What a report says of it; nothing before it is a member.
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

    /// Tells every other member; one that knows who asks for the place is enough.
    async fn tell_all(&self, report: &Report) -> Result<(), Failure> {
        let others =
            report.members().iter().filter(|member| word(member, "name") != self.name && member["node"].is_object());
        let command: [&[u8]; 2] = [b"Q.ADMIT", self.name.as_bytes()];
        let told = others.map(|member| self.orders.tell(member, &command));
        let told = join_all(told).await;
        if told.iter().any(Result::is_ok) {
            return Ok(());
        }
        let nobody = || Failure { exit: Exit::Unreachable, error: anyhow::anyhow!("no other member answers") };
        told.into_iter().next().unwrap_or_else(|| Err(nobody()))
    }
}

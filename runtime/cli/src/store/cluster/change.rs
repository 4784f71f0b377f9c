//! The flags and the flow that all online changes share: plan, preview, apply and wait.

use quorate_core::cluster::Change;
use std::collections::BTreeMap;
use std::time::Duration;

use clap::Args;
use quorate_console::format::{format_duration, format_elapsed};
use quorate_core::cluster::{Amendment, AmendmentError, ClusterState};
use quorate_core::operator::{Command, Outcome, Procedure, Refusal, Survey, Timeouts};
use quorate_core::types::id::{EntryId, Epoch, NodeId};
use quorate_core::types::time::Instant;
use serde_json::{Value, json};

use super::procedure::{self, Ending, refused};
use super::query::ControlArgs;
use super::report::Report;
use super::table::table_lines;
use super::waiting::{Waiting, render};
use crate::shared::console::{Console, Format};
use crate::shared::exit::{CommandResult, Exit, Failure};
use crate::shared::units;
use crate::store::error_reply::printable;

/// The flags of an online change.
#[derive(Args, Debug)]
pub(super) struct ChangeArgs {
    /// Show what would change and move, and the epoch of that plan; change nothing
    #[arg(long)]
    dry_run: bool,
    /// Apply the change only if members and layout are unchanged since this epoch, as printed by --dry-run
    #[arg(long, value_name = "EPOCH")]
    planned_at: Option<u64>,
    /// Time to wait for the change to take full effect; after that, exit with 75 while the cluster continues
    #[arg(long, default_value = "1h", value_parser = units::duration, value_name = "TIME")]
    within: Duration,
    #[command(flatten)]
    orders: ControlArgs,
}

/// A change, as derived from the command line and the current metadata.
pub(super) struct Plan {
    pub(super) amendments: Vec<Amendment>,
    /// The change as an imperative phrase.
    pub(super) summary: String,
    pub(super) warnings: Vec<String>,
}

/// The data movement that follows from a plan.
#[derive(Default)]
struct Moves {
    copied: usize,
    dropped: usize,
    aborted: usize,
    /// Each member's number of replicas before and after.
    members: BTreeMap<NodeId, (usize, usize)>,
}

impl Plan {
    pub(super) fn new(amendment: Amendment, summary: String) -> Self {
        Self { amendments: vec![amendment], summary, warnings: Vec::new() }
    }

    fn command(&self, planned_at: Epoch) -> Command {
        match self.amendments[..] {
            [Amendment::Finalize { version }] => Command::Upgrade(version),
            _ => Command::Amend { amendments: self.amendments.clone(), planned_at: Some(planned_at) },
        }
    }

    /// Checks every amendment, so that none is committed if a later one is invalid, and computes what would move.
    fn preview(&self, state: &ClusterState, planned_at: Epoch) -> Result<Moves, AmendmentError> {
        let pending: Vec<&Amendment> = self.amendments.iter().filter(|it| !is_committed(state, it)).collect();
        pending.iter().try_for_each(|amendment| state.check_amendment(amendment, planned_at))?;
        let preview = match pending.split_last() {
            Some((last, earlier)) => {
                earlier.iter().fold(state.clone(), |state, next| amended(state, next)).preview(last)?
            }
            None if self.amendments.iter().any(Amendment::moves_data) => state.remaining_moves(),
            None => return Ok(Moves::default()),
        };
        Ok(Moves {
            copied: preview.copied,
            dropped: preview.dropped,
            aborted: preview.aborted,
            members: preview.members,
        })
    }
}

impl ChangeArgs {
    /// Runs the change that `plan` derives from the cluster's current state.
    pub(super) fn run(
        &self,
        console: &Console,
        plan: impl FnOnce(&Survey, &ClusterState) -> Result<Plan, Failure>,
    ) -> CommandResult {
        self.orders.execute(console, async {
            let report = self.orders.survey().await?;
            let state = report.survey.state.as_ref().ok_or_else(no_metadata_error)?;
            let planned_at = self.planned_at.map_or(state.epoch(), Epoch);
            if planned_at > state.epoch() {
                let (given, current) = (planned_at.0, state.epoch().0);
                return Err(Failure::usage(format!("--planned-at {given} is after the current epoch, {current}")));
            }
            let plan = plan(&report.survey, state)?;
            let moves = plan.preview(state, planned_at).map_err(|error| refused(&Refusal::Amendment(error)))?;
            // The first poll has no side effects, and refuses a dry run for the same reasons as the real one.
            let command = plan.command(planned_at);
            let mut rehearsal = Procedure::new(command.clone(), Timeouts::default());
            if let Outcome::Refused(refusal) = rehearsal.poll(Instant::ZERO, &report.survey) {
                return Err(refused(&refusal));
            }
            plan.warnings.iter().for_each(|warning| console.print_diagnostic("warning", printable(warning)));
            let was_in_effect = plan.amendments.iter().all(|amendment| state.is_in_effect(amendment));
            if was_in_effect {
                console.note("this change was made before; nothing new is proposed");
            }
            let mut document = json!({
                "schema": "quorate.change/1", "change": plan.summary, "dry_run": self.dry_run,
                "planned_at": planned_at.0, "already_in_effect": was_in_effect, "warnings": plan.warnings,
                "moves": moves.to_json(&report.survey),
            });
            let (text, exit) = if self.dry_run {
                (moves.to_text(&plan, &report.survey, planned_at), Exit::Ok)
            } else {
                let ending = self.apply(console, &plan, command, &moves, report).await?;
                document["done"] = ending.is_done.into();
                document["committed"] = ending.remaining.is_some().into();
                document["blocked_by"] = ending.obstacle.clone().into();
                document["took_us"] = (ending.took.as_micros() as u64).into();
                (render(console, &self.headline(&plan, &ending), ending.obstacle.as_deref()), ending.exit())
            };
            Ok(match console.format {
                Format::Text => (text, exit),
                Format::Json | Format::Jsonl => (format!("{document}\n"), exit),
            })
        })
    }

    async fn apply(
        &self,
        console: &Console,
        plan: &Plan,
        command: Command,
        moves: &Moves,
        report: Report,
    ) -> Result<Ending, Failure> {
        if !plan.amendments.iter().any(Amendment::moves_data) {
            let waiting = Waiting::new(console, report.members().len() as u64, "members");
            return procedure::run(&self.orders, command, report, self.within, waiting).await;
        }
        let waiting = Waiting::new(console, moves.copied.max(moves.dropped) as u64, "replicas");
        // Planning all remaining moves is slow, so do it once per epoch.
        let mut measured = (Epoch(0), 0);
        let measure = |survey: &Survey, _| {
            if let Some(state) = survey.state.as_ref().filter(|state| state.epoch() > measured.0) {
                let left = state.remaining_moves();
                measured = (state.epoch(), left.copied.max(left.dropped) as u64);
            }
            measured.1
        };
        procedure::run_measured(&self.orders, command, report, self.within, waiting, measure).await
    }

    fn headline(&self, Plan { summary, .. }: &Plan, ending: &Ending) -> String {
        let within = format_elapsed(self.within);
        match ending.remaining {
            _ if ending.is_done => format!("DONE  {summary}; {}", format_duration(ending.took)),
            Some(_) => format!("NOT YET  {summary}: committed, but not finished after {within}; the cluster continues"),
            None => format!("NOT YET  {summary}: not fully committed after {within}; run the command again"),
        }
    }
}

impl Moves {
    fn by_name<'a>(&'a self, survey: &'a Survey) -> impl Iterator<Item = (String, usize, usize)> + 'a {
        self.members.iter().map(move |(&id, &(before, after))| (survey.name_of(id), before, after))
    }

    fn to_json(&self, survey: &Survey) -> Value {
        let member = |(name, before, after)| json!({ "name": name, "before": before, "after": after });
        let members: Vec<Value> = self.by_name(survey).map(member).collect();
        json!({ "copied": self.copied, "dropped": self.dropped, "aborted": self.aborted, "members": members })
    }

    fn to_text(&self, plan: &Plan, survey: &Survey, Epoch(epoch): Epoch) -> String {
        let mut lines = vec![printable(&format!("DRY RUN  {}", plan.summary))];
        if self.aborted > 0 {
            lines.push(format!("{} moves in progress would be aborted", self.aborted));
        }
        if self.copied + self.dropped == 0 {
            lines.push("no data would move".to_owned());
        } else {
            lines.push(format!("{} replicas would be copied and {} dropped", self.copied, self.dropped));
            let mut rows = vec![["NODE", "REPLICAS", "AFTER"].map(str::to_owned).to_vec()];
            rows.extend(self.by_name(survey).map(|(name, now, after)| vec![name, now.to_string(), after.to_string()]));
            lines.extend(table_lines(&rows, 1));
        }
        lines.push(format!("planned at epoch {epoch}; to apply it only to this layout, use --planned-at {epoch}"));
        lines.join("\n") + "\n"
    }
}

/// Returns the metadata as it would be after an amendment. An invalid one changes only the epoch.
pub(super) fn amended(mut state: ClusterState, amendment: &Amendment) -> ClusterState {
    let next = EntryId { epoch: state.epoch().next(), ..state.last_applied() };
    let (rows, _) = state.rows_for(next, state.epoch(), &Change::amend(amendment.clone(), state.epoch()));
    rows.into_iter().for_each(|row| state.merge_row(row));
    state
}

/// Returns whether an amendment is in effect, or is a new keyspace whose prefix an earlier command has reserved.
fn is_committed(state: &ClusterState, amendment: &Amendment) -> bool {
    let reserved = state.reservation().map(|reservation| Amendment::AddKeyspace(reservation.keyspace().clone()));
    state.is_in_effect(amendment) || reserved.as_ref() == Some(amendment)
}

fn no_metadata_error() -> Failure {
    let error =
        anyhow::anyhow!("no member returned the cluster's metadata; nothing was changed. See: quorate cluster status");
    Failure { exit: Exit::Temporary, error }
}

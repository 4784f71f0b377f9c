//! Runs one of the core's operator procedures against real nodes.

use std::time::{Duration, Instant};

use quorate_node::cluster::{AmendmentError, ClusterVersion, Metadata};
use quorate_node::operator::{
    Command, Instruction, Obstacle, Order, Outcome, Procedure, Refusal, Reply, Survey, Timeouts,
};
use quorate_node::types::time;

use super::query::ControlArgs;
use super::report::Report;
use super::waiting::Waiting;
use crate::cli::error_reply::printable;
use crate::cli::exit::{Exit, Failure};

/// The state in which a procedure succeeded or timed out.
pub(super) struct Ending {
    pub(super) is_done: bool,
    /// The work that is left, or `None` if the change has not been committed.
    pub(super) remaining: Option<u64>,
    pub(super) obstacle: Option<String>,
    /// The distinct instructions that members have accepted.
    pub(super) accepted: Vec<Instruction>,
    pub(super) report: Report,
    pub(super) took: Duration,
}

impl Ending {
    pub(super) fn exit(&self) -> Exit {
        if self.is_done { Exit::Ok } else { Exit::Temporary }
    }
}

/// Runs `command`, starting from `report`, until it ends or `within` has passed.
pub(super) async fn run(
    orders: &ControlArgs,
    command: Command,
    report: Report,
    within: Duration,
    waiting: Waiting<'_>,
) -> Result<Ending, Failure> {
    run_measured(orders, command, report, within, waiting, |_, remaining| remaining).await
}

/// Like [`run`], but `measure` converts the procedure's remaining work into the unit of `waiting`.
pub(super) async fn run_measured(
    orders: &ControlArgs,
    command: Command,
    mut report: Report,
    within: Duration,
    mut waiting: Waiting<'_>,
    mut measure: impl FnMut(&Survey, u64) -> u64,
) -> Result<Ending, Failure> {
    let (started, timeouts) = (Instant::now(), Timeouts::default());
    let mut procedure = Procedure::new(command, timeouts);
    let mut accepted = Vec::new();
    let (is_done, remaining) = loop {
        let now = time::Instant::from_micros(started.elapsed().as_micros() as u64);
        let progress = match procedure.poll(now, &report.survey) {
            Outcome::Waiting(progress) => progress,
            Outcome::Done => break (true, Some(0)),
            Outcome::Refused(refusal) => return Err(refused(&refusal)),
            other => unreachable!("the core of this build has no outcome {other:?}"),
        };
        let remaining = progress.remaining.map(|remaining| measure(&report.survey, remaining));
        waiting.update(remaining, progress.obstacle.map(|obstacle| describe(&obstacle, &report.survey)));
        if started.elapsed() >= within {
            break (false, remaining);
        }
        for order in progress.orders {
            let reply = send(orders, &report, &order).await?;
            if reply == Reply::Accepted && !accepted.contains(&order.instruction) {
                if let Instruction::Rejoin(name) = &order.instruction {
                    waiting.note(&format!(
                        "{name} was refused because of its data; it is moving that data to a subdirectory aside-N of \
                         its data directory and restarting empty"
                    ));
                }
                accepted.push(order.instruction.clone());
            }
            procedure.on_reply(&order, reply);
        }
        tokio::time::sleep(Duration::from_micros(timeouts.poll.as_micros())).await;
        report = orders.admins.client()?.survey(Some(&report)).await?;
    };
    let obstacle = waiting.end().filter(|_| !is_done);
    Ok(Ending { is_done, remaining, obstacle, accepted, report, took: started.elapsed() })
}

/// Describes an obstacle, and names the members whose new replicas already serve their region despite it.
fn describe(obstacle: &Obstacle, survey: &Survey) -> String {
    let mut text = obstacle.to_string();
    if let Some(state) = &survey.state {
        for member in &survey.members {
            if state.each_changed_partition().any(|partition| state.is_in_sync_for_region(partition, member.id)) {
                text += &format!(
                    "; {} has replicas that are restored for its region and wait only for another region",
                    member.name
                );
            }
        }
    }
    printable(&text)
}

/// Returns the failure for a refusal. It is temporary if the same command line may succeed later.
pub(super) fn refused(refusal: &Refusal) -> Failure {
    let exit = match refusal {
        Refusal::Unreachable => Exit::Unreachable,
        Refusal::Rejected { .. }
        | Refusal::TooFewMembers(_)
        | Refusal::Change(_)
        | Refusal::NoSource(_)
        | Refusal::Duplicate(_)
        | Refusal::MemberUnavailable(_)
        | Refusal::Unsupported { .. }
        | Refusal::Superseded
        | Refusal::Amendment(AmendmentError::Stale) => Exit::Temporary,
        _ => Exit::Usage,
    };
    Failure { exit, error: anyhow::anyhow!(printable(&refusal.to_string())) }
}

/// Sends an order. Only denied access is an error, because repeating the order cannot help.
async fn send(orders: &ControlArgs, report: &Report, order: &Order) -> Result<Reply, Failure> {
    let Some(member) = report.member(&order.to) else { return Ok(Reply::Unreachable) };
    let words = encode(&order.instruction, report.supported_version(&order.to));
    match orders.try_command(member, &words.iter().map(String::as_bytes).collect::<Vec<_>>()).await {
        Ok(None) => Ok(Reply::Accepted),
        Ok(Some(reason)) => Ok(Reply::Refused(reason)),
        Err(failure) if failure.exit == Exit::Permission => Err(failure),
        Err(_) => Ok(Reply::Unreachable),
    }
}

/// Returns the RESP command for a member that supports the cluster version `supported`.
fn encode(instruction: &Instruction, supported: ClusterVersion) -> Vec<String> {
    let words = |words: &[&str]| words.iter().map(|word| (*word).to_owned()).collect();
    match instruction {
        Instruction::AdmitNew(name) if supported > ClusterVersion::INITIAL => words(&["Q.ADMIT", name, "NEW"]),
        Instruction::Admit(name) | Instruction::AdmitNew(name) => words(&["Q.ADMIT", name]),
        Instruction::Rejoin(name) => words(&["Q.REJOIN", name]),
        Instruction::Remove(name) => words(&["Q.REMOVE", name]),
        Instruction::RemoveLost(name) => words(&["Q.REMOVE", name, "LOST"]),
        Instruction::VoteAlone => words(&["Q.RECOVER", "ALONE"]),
        Instruction::AcceptDataLoss => words(&["Q.RECOVER", "COPIES"]),
        Instruction::RaiseDiskVersion(version) => words(&["Q.UPGRADE", &version.0.to_string()]),
        Instruction::Amend(amendment, planned_at) => {
            words(&["Q.AMEND", &planned_at.0.to_string(), &serde_json::json!(amendment).to_string()])
        }
        other => unreachable!("the core of this build has no instruction {other:?}"),
    }
}

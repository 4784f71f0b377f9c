//! Runs one of the core's operator procedures against real nodes.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use quorate_core::cluster::AmendmentError;
use quorate_core::operator::{
    Command, Condition, Instruction, Link, MemberReport, Obstacle, Outcome, Procedure, Refusal, Reply, Survey, Timeouts,
};
use quorate_core::types::time;

use super::query::ControlArgs;
use super::report::Report;
use super::waiting::Waiting;
use crate::shared::exit::{Exit, Failure};
use crate::store::error_reply::printable;

/// The state in which a procedure succeeded or gave up.
pub(super) struct Ending {
    pub(super) is_done: bool,
    /// Whether all that is left is to give new members their share of the replicas, which `obstacle` prevents.
    pub(super) lacks_share: bool,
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
    let survivor = if let Command::Recover(survivor) = &command { Some(survivor.clone()) } else { None };
    let mut procedure = Procedure::new(command, timeouts);
    let (mut accepted, mut warned) = (Vec::new(), BTreeSet::new());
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
        for warning in progress.orders.iter().flat_map(|order| admission_warnings(&report, &order.instruction)) {
            if warned.insert(warning.clone()) {
                waiting.warn(&warning);
            }
        }
        let mut submit = async |to: &str, instruction: &Instruction| {
            let reply = send(orders, &report, to, instruction).await?;
            if reply == Reply::Accepted && !accepted.contains(instruction) {
                if let Instruction::Rejoin(name) = instruction {
                    waiting.note(&format!(
                        "{name} was refused because of its data; it is moving that data to a subdirectory aside-N of \
                         its data directory and restarting empty"
                    ));
                }
                accepted.push(instruction.clone());
            }
            Ok::<_, Failure>(reply)
        };
        for order in progress.orders {
            procedure.on_reply(&order, submit(&order.to, &order.instruction).await?);
        }
        for name in survivor.iter().flat_map(|survivor| fenced_members(&report.survey, survivor)) {
            // After any other reply than `Accepted`, the member is still fenced in the next survey and is told again.
            submit(&name, &Instruction::Rejoin(name.clone())).await?;
        }
        tokio::time::sleep(Duration::from_micros(timeouts.poll.as_micros())).await;
        report = orders.admins.client()?.survey(Some(&report)).await?;
    };
    let obstacle = waiting.end().filter(|_| !is_done);

    // `add` does not wait for moves that need an operator.
    let blocked_share = procedure.share_blocked_by().map(|obstacle| describe(obstacle, &report.survey));
    let lacks_share = is_done && blocked_share.is_some();
    let (is_done, obstacle) = (is_done && !lacks_share, obstacle.or(blocked_share));
    Ok(Ending { is_done, lacks_share, remaining, obstacle, accepted, report, took: started.elapsed() })
}

/// Returns the warnings about the failure domains of the node that an instruction admits.
fn admission_warnings(report: &Report, instruction: &Instruction) -> Vec<String> {
    let Instruction::AdmitNew(name) = instruction else { return Vec::new() };
    let newcomers = report.status.newcomers.iter().filter(|newcomer| newcomer.name == *name);
    newcomers.flat_map(|newcomer| &newcomer.warnings).map(|warning| format!("{name} {warning}")).collect()
}

/// Returns the members that must set their data aside before a recovery can admit them: a fenced node does not ask.
/// There are none until the survivor serves under a leader, because the command may still be refused.
fn fenced_members(survey: &Survey, survivor: &str) -> Vec<String> {
    let has_leader =
        |member: &MemberReport| is_in(member, Condition::Serving) && member.node.iter().any(|it| it.leader.is_some());
    if !survey.member(survivor).is_some_and(has_leader) {
        return Vec::new();
    }
    // If the member is up, the fenced node is a second process with its name.
    let is_fenced =
        |member: &&MemberReport| is_in(member, Condition::Refused) && member.link != Link::Up && !member.is_lost;
    survey.members.iter().filter(is_fenced).map(|member| member.name.clone()).collect()
}

/// Returns whether a member asks to rejoin, and is the only one left of those in the bootstrap `[[member]]` list.
fn may_know_no_member(survey: &Survey, name: &str) -> bool {
    let (Some(member), Some(state)) = (survey.member(name), &survey.state) else { return false };
    let remaining = state.bootstrap().members().iter().map(|it| it.id).filter(|id| state.is_member(*id));
    is_in(member, Condition::Joining) && remaining.eq([member.id])
}

fn is_in(member: &MemberReport, condition: Condition) -> bool {
    member.node.as_ref().is_some_and(|node| node.condition == condition)
}

/// Describes an obstacle, and names the members whose new replicas already serve their region despite it.
fn describe(obstacle: &Obstacle, survey: &Survey) -> String {
    let mut text = obstacle.to_string();
    if let Obstacle::Unreachable { name, .. } = obstacle
        && may_know_no_member(survey, name)
    {
        text += &format!(
            "; the bootstrap [[member]] list names no other current member, so start {name} with one in cluster.seeds \
             instead of that list: `quorate config join` writes such a file"
        );
    }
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
        | Refusal::TooFewHosts { .. }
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
async fn send(orders: &ControlArgs, report: &Report, to: &str, instruction: &Instruction) -> Result<Reply, Failure> {
    let Some(member) = report.member(to) else { return Ok(Reply::Unreachable) };
    let words = encode(instruction);
    match orders.try_command(member, &words.iter().map(String::as_bytes).collect::<Vec<_>>()).await {
        Ok(None) => Ok(Reply::Accepted),
        Ok(Some(reason)) => Ok(Reply::Refused(reason)),
        Err(failure) if failure.exit == Exit::Permission => Err(failure),
        Err(_) => Ok(Reply::Unreachable),
    }
}

/// Returns the RESP command for an instruction.
fn encode(instruction: &Instruction) -> Vec<String> {
    let words = |words: &[&str]| words.iter().map(|word| (*word).to_owned()).collect();
    match instruction {
        Instruction::AdmitNew(name) => words(&["Q.ADMIT", name, "NEW"]),
        Instruction::Admit(name) => words(&["Q.ADMIT", name]),
        Instruction::Rejoin(name) => words(&["Q.REJOIN", name]),
        Instruction::Remove(name) => words(&["Q.REMOVE", name]),
        Instruction::RemoveLost(name) => words(&["Q.REMOVE", name, "LOST"]),
        Instruction::VoteAlone => words(&["Q.RECOVER", "ALONE"]),
        Instruction::AcceptDataLoss => words(&["Q.RECOVER", "COPIES"]),
        Instruction::GiveUpLostKeys => words(&["Q.RECOVER", "KEYS"]),
        Instruction::RaiseDiskVersion(version) => words(&["Q.UPGRADE", &version.0.to_string()]),
        Instruction::Amend(amendment, planned_at) => {
            words(&["Q.AMEND", &planned_at.0.to_string(), &serde_json::json!(amendment).to_string()])
        }
        other => unreachable!("the core of this build has no instruction {other:?}"),
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::cluster::ClusterState;
    use quorate_core::operator::NodeReport;
    use quorate_core::types::config::{BootstrapConfig, Member};
    use quorate_core::types::id::{ClusterId, Epoch, NodeId};
    use quorate_core::types::keyspace::{Keyspace, Mode};

    use super::*;

    fn survey(nodes: &[(Link, Condition)]) -> Survey {
        let mut survey = Survey::default();
        for (id, &(link, condition)) in (1..).zip(nodes) {
            let mut member = MemberReport::new(NodeId(id), format!("n{id}"), format!("h:{id}"), link);
            member.node = Some(NodeReport::new(condition, Epoch(1)));
            survey.members.push(member);
        }
        survey
    }

    #[test]
    fn recovery_resets_fenced_members_only_under_a_leader_and_spares_namesakes() {
        let mut survey =
            survey(&[(Link::Up, Condition::Serving), (Link::Down, Condition::Refused), (Link::Up, Condition::Refused)]);
        assert!(fenced_members(&survey, "n1").is_empty());
        survey.members[0].node.as_mut().unwrap().leader = Some("n1".to_owned());
        assert_eq!(fenced_members(&survey, "n1"), ["n2"]);
    }

    #[test]
    fn empty_node_that_knows_no_member_is_told_to_use_a_seed() {
        for (bootstrap_members, is_advised) in [(1, true), (2, false)] {
            let members = (1..=bootstrap_members).map(|id| Member::new(NodeId(id), "z", "r")).collect();
            let keyspaces = vec![Keyspace::new("".into(), Mode::Lww, [1, 1, 1])];
            let bootstrap = BootstrapConfig::checked(ClusterId(1), members, 16, 1, keyspaces).unwrap();
            let mut survey = survey(&[(Link::Down, Condition::Joining), (Link::Up, Condition::Serving)]);
            survey.state = Some(ClusterState::bootstrapped(bootstrap));
            let text = describe(&Obstacle::Unreachable { name: "n1".to_owned(), address: "h:1".to_owned() }, &survey);
            assert_eq!(text.contains("cluster.seeds"), is_advised, "{text}");
        }
    }
}

//! Tests of the procedures against a model cluster, in which a test decides which proposals are committed.

use super::*;
use crate::cluster::{Amendment, AmendmentError, Change, ClusterState, ClusterVersion};
use crate::protocol::identity::IdentityStatus;
use crate::state::history::EPOCHS_PER_HISTORY;
use crate::types::config::{BootstrapConfig, Member};
use crate::types::id::{ClusterId, EntryId, Epoch, Incarnation, NodeId};
use crate::types::keyspace::{Keyspace, Mode};
use crate::types::time::{Duration, Instant};
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use alloc::{format, vec};
use core::assert_matches;

fn member(id: u32) -> Member {
    Member::new(NodeId(id), "z", format!("r{id}"))
}

fn initial_cluster(size: u32) -> ClusterState {
    let keyspaces =
        vec![Keyspace::new("".into(), Mode::Lww, [3, 2, 2]), Keyspace::new("lin:".into(), Mode::Register, [3, 2, 2])];
    ClusterState::bootstrapped(
        BootstrapConfig::checked(ClusterId(1), (1..=size).map(member).collect(), 16, 3, keyspaces).unwrap(),
    )
}

fn oldest_served_cluster(size: u32) -> ClusterState {
    amend(&initial_cluster(size), Amendment::Finalize { version: ClusterVersion::OLDEST_SERVED })
}

fn cluster(size: u32) -> ClusterState {
    amend(&initial_cluster(size), Amendment::Finalize { version: ClusterVersion::LATEST })
}

fn commit(state: &ClusterState, change: Change) -> ClusterState {
    let (rows, error) =
        state.rows_for(EntryId { epoch: state.epoch().next(), ..state.last_applied() }, state.epoch(), &change);
    assert_eq!(error, None);
    let mut state = state.clone();
    rows.into_iter().for_each(|row| state.merge_row(row));
    state
}

fn amend(state: &ClusterState, amendment: Amendment) -> ClusterState {
    commit(state, Change::amend(amendment, state.epoch()))
}

fn admit(state: &ClusterState, id: u32) -> ClusterState {
    commit(state, Change::Admit { member: member(id), address: String::new(), incarnation: Incarnation(7) })
}

/// Returns the view of n1, in which all members but those `down` serve, and none knows a leader.
fn survey(state: &ClusterState, down: &[u32]) -> Survey {
    let report = |&Member { id, .. }: &Member| {
        let silent = MemberReport::new(id, id.to_string(), format!("{id}:1"), Link::Down);
        let node = NodeReport {
            supported_version: ClusterVersion::LATEST,
            ..NodeReport::new(Condition::Serving, state.epoch())
        };
        if down.contains(&id.0) { silent } else { MemberReport { link: Link::Up, node: Some(node), ..silent } }
    };
    let mut survey =
        Survey { seen_by: "n1".into(), members: state.members().map(report).collect(), ..Survey::default() };
    survey.set_state(state.clone());
    survey
}

fn node(survey: &mut Survey, at: usize) -> &mut NodeReport {
    survey.members[at].node.as_mut().unwrap()
}

/// A procedure that is polled every ten seconds.
struct Run(Procedure, Instant);

impl Run {
    fn new(command: Command) -> Self {
        Self(Procedure::new(command, Timeouts::default()), Instant::ZERO)
    }

    fn amending(amendment: &Amendment) -> Self {
        Self::new(Command::Amend { amendments: vec![amendment.clone()], planned_at: None })
    }

    fn poll(&mut self, survey: &Survey) -> Outcome {
        self.1 = self.1 + Duration::from_secs(10);
        self.0.poll(self.1, survey)
    }

    fn progress(&mut self, survey: &Survey) -> Progress {
        match self.poll(survey) {
            Outcome::Waiting(progress) => progress,
            other => panic!("the command has ended: {other:?}"),
        }
    }

    fn instructions(&mut self, survey: &Survey) -> Vec<Instruction> {
        self.progress(survey).orders.into_iter().map(|order| order.instruction).collect()
    }
}

#[test]
fn lost_proposal_is_repeated_through_other_members_until_it_shows() {
    let leaving = commit(&cluster(4), Change::Leave { node: NodeId(4), is_lost: false });
    let mut run = Run::new(Command::RemoveLost("n4".into()));
    for to in ["n1", "n2", "n3", "n1"] {
        let order = Order { to: to.into(), instruction: Instruction::RemoveLost("n4".into()) };
        assert_eq!(run.progress(&survey(&leaving, &[4])).orders.first(), Some(&order));
        run.0.on_reply(&order, Reply::Accepted);
    }
    assert_eq!(
        run.instructions(&survey(&commit(&leaving, Change::Leave { node: NodeId(4), is_lost: true }), &[4])),
        []
    );
}

#[test]
fn refusal_is_final_only_after_every_member_was_asked() {
    let (mut run, survey) = (Run::new(Command::Remove("n4".into())), survey(&cluster(4), &[]));
    for _ in 0..4 {
        let order = run.progress(&survey).orders.remove(0);
        run.0.on_reply(&order, Reply::Refused("no".into()));
    }
    assert_eq!(run.poll(&survey), Outcome::Refused(Refusal::Rejected { by: "n4".into(), reason: "no".into() }));
}

#[test]
fn report_from_before_an_admission_is_not_taken_for_a_removal() {
    let (mut old, new) = (survey(&cluster(3), &[]), survey(&admit(&cluster(3), 4), &[]));
    node(&mut old, 0).uptime = Duration::from_secs(9);
    assert_eq!(Survey::best(&[new.clone(), old.clone()]), Some(0));
    let mut run = Run::new(Command::Remove("n4".into()));
    run.progress(&new);
    assert_eq!(run.progress(&old).obstacle, Some(Obstacle::StaleSurvey));
}

#[test]
fn view_from_the_end_of_a_cut_link_is_not_preferred_for_its_uptime() {
    let (whole, mut cut) = (survey(&cluster(3), &[]), survey(&cluster(3), &[3]));
    node(&mut cut, 0).uptime = Duration::from_secs(9_000);
    assert_eq!(Survey::best(&[cut.clone(), whole.clone(), cut]), Some(1));
}

#[test]
fn serving_member_is_not_replaced_by_a_namesake() {
    let (mut run, mut survey) = (Run::new(Command::Replace("n3".into())), survey(&cluster(3), &[]));
    survey.members[2].link = Link::Rejoining;
    assert_eq!(run.instructions(&survey), []);
    assert_eq!(run.poll(&survey), Outcome::Refused(Refusal::Namesake("n3".into())));
}

#[test]
fn joiner_is_refused_for_a_taken_name_or_address_or_an_old_version() {
    let mut view = NodeView::new(NodeId(1), IdentityStatus::Member, cluster(3));
    view.members = (1..=3).map(|id| Peer::new(NodeId(id), format!("n{id}"), format!("n{id}:1"), id != 3)).collect();
    for (id, name, address, version, expected) in [
        (4, "n4", "n4:1", 4, "accepted"),
        (3, "n3", "n3:1", 4, "accepted"),
        (2, "n2", "n4:1", 4, "a node asks to join as n2, but another node is the member"),
        (4, "n3", "n4:1", 4, "a node asks to join as n3, but another node is the member"),
        (3, "n4", "n4:1", 4, "no node named 'n4'"),
        (4, "n4", "n3:1", 4, "n4 has the peer address n3:1, which belongs to the member n3"),
        (4, "n4", "n4:1", 2, "n4 supports only cluster version 2"),
    ] {
        let joiner = Joiner::new(member(id), Incarnation(7), name.into(), ClusterVersion(version));
        view.joiners = vec![Joiner { address: address.into(), ..joiner }];
        let answer =
            view.decide(&Instruction::Admit(name.into())).map_or_else(|it| it.to_string(), |_| "accepted".into());
        assert!(answer.starts_with(expected), "{answer}");
    }
}

#[test]
fn recovery_forces_nothing_that_can_finish_by_itself() {
    let one_lost = admit(&cluster(5), 5);
    let mut run = Run::new(Command::Recover("n1".into()));
    (0..3).for_each(|_| assert_eq!(run.instructions(&survey(&one_lost, &[])), []));
    assert_eq!(run.instructions(&survey(&admit(&one_lost, 4), &[])), [Instruction::AcceptDataLoss]);
}

#[test]
fn uncommitted_voter_change_can_cost_the_majority() {
    for (pending, is_lost) in [(&[][..], false), (&[1, 2, 3, 4], true), (&[1, 3], true), (&[1, 2], false)] {
        let mut survey = survey(&cluster(4), &[3, 4]);
        node(&mut survey, 1).pending_voters = pending.iter().copied().map(NodeId).collect();
        let command = Command::Recover("n1".into());
        assert_eq!(
            advice(&survey).iter().any(|step| step.command().as_ref() == Some(&command)),
            is_lost,
            "{pending:?}"
        );
        let mut run = Run::new(command);
        assert_eq!((0..2).any(|_| run.instructions(&survey) == [Instruction::VoteAlone]), is_lost, "{pending:?}");
    }
}

#[test]
fn recovery_needs_the_survivor_with_the_newest_metadata() {
    let mut survey = survey(&cluster(5), &[3, 4, 5]);
    node(&mut survey, 1).epoch = Epoch(1);
    let [mut newest, mut behind] = ["n1", "n2"].map(|name| Run::new(Command::Recover(name.into())));
    assert_eq!([newest.instructions(&survey), behind.instructions(&survey)], [[], []]);
    assert_eq!(newest.instructions(&survey), [Instruction::VoteAlone]);
    assert_eq!(behind.poll(&survey), Outcome::Refused(Refusal::NewerSurvivor("n1".into())));
}

#[test]
fn member_of_another_history_is_reported_as_a_separate_cluster() {
    let state = cluster(3);
    let separate = Advice::SeparateCluster("n2".into());
    for (ahead, is_separate) in [(1_000_000, false), (EPOCHS_PER_HISTORY, true)] {
        let mut other = Survey { seen_by: "n2".into(), ..survey(&state, &[]) };
        node(&mut other, 1).epoch = Epoch(state.epoch().0 + ahead);
        let merged = Survey::merge(&[other, survey(&state, &[])]).unwrap();
        assert_eq!(advice(&merged).contains(&separate), is_separate);
        assert_eq!(merged.members[1].is_up(), !is_separate);
    }
}

#[test]
fn upgrade_finalizes_only_after_every_disk_is_raised() {
    let (state, version) = (oldest_served_cluster(3), ClusterVersion::LATEST);
    let start = || Run::new(Command::Upgrade(version));
    assert_eq!(start().poll(&survey(&state, &[3])), Outcome::Refused(Refusal::MemberUnavailable("n3".into())));
    let (mut run, mut all_up) = (start(), survey(&state, &[]));
    assert_eq!(advice(&all_up), [Advice::Upgrade(version)]);
    for at in 0..3 {
        assert_eq!(run.instructions(&all_up), vec![Instruction::RaiseDiskVersion(version); 3 - at]);
        node(&mut all_up, at).disk_version = version;
    }
    assert_eq!(run.instructions(&all_up), [Instruction::Amend(Amendment::Finalize { version }, state.epoch())]);
    assert_eq!(run.progress(&survey(&cluster(3), &[3])).obstacle, Some(Obstacle::Down("n3".into())));
    assert_eq!(run.poll(&survey(&cluster(3), &[])), Outcome::Done);
}

#[test]
fn add_waits_briefly_for_a_new_cluster_to_finalize_its_version() {
    let mut new_cluster = survey(&oldest_served_cluster(3), &[]);
    (0..3).for_each(|at| node(&mut new_cluster, at).disk_version = ClusterVersion::LATEST);
    let admission = [Instruction::AdmitNew("n4".into())];

    for next in [survey(&cluster(3), &[]), new_cluster.clone()] {
        let mut run = Run::new(Command::Add("n4".into()));
        assert_eq!(run.instructions(&new_cluster), []);
        assert_eq!(run.instructions(&next), admission);
    }
    assert_eq!(Run::new(Command::Add("n4".into())).instructions(&survey(&oldest_served_cluster(3), &[])), admission);
}

#[test]
fn levels_need_every_member_and_an_unchanged_layout() {
    let (state, levels) = (cluster(3), Amendment::SetLevels { prefix: "".into(), r: 1, w: 3, level: None });
    let [mut run, mut overtaken] = [(); 2].map(|()| Run::amending(&levels));
    assert_eq!(run.instructions(&survey(&state, &[])), overtaken.instructions(&survey(&state, &[])));
    assert_eq!(
        overtaken.poll(&survey(&admit(&state, 4), &[])),
        Outcome::Refused(Refusal::Amendment(AmendmentError::Stale))
    );
    let changed = amend(&state, levels);
    assert_eq!(run.progress(&survey(&changed, &[3])).obstacle, Some(Obstacle::Down("n3".into())));
    assert_eq!(run.poll(&survey(&changed, &[])), Outcome::Done);
}

#[test]
fn drain_waits_while_paused_and_fails_if_it_is_undone() {
    let weight = |weight| Amendment::SetWeight { node: NodeId(4), weight };
    let paused = amend(&amend(&cluster(4), Amendment::Pause), weight(0));
    let mut run = Run::amending(&weight(0));
    assert_eq!(run.progress(&survey(&paused, &[])).obstacle, Some(Obstacle::Paused));
    assert_eq!(run.poll(&survey(&amend(&paused, weight(100)), &[])), Outcome::Refused(Refusal::Superseded));
}

#[test]
fn ids_of_former_members_and_waiting_nodes_are_not_offered() {
    let first = first_unused_id(&commit(&admit(&cluster(3), 4), Change::Remove { node: NodeId(4) }));
    assert_eq!(["a", "b"].map(|name| id_to_offer(name, first, &[(NodeId(5), "a")]).0), [5, 6]);
}

#[test]
fn levels_wait_for_the_replicas_that_they_need() {
    let rebuilding = survey(&admit(&cluster(3), 3), &[]);
    let poll =
        |w| Run::amending(&Amendment::SetLevels { prefix: "".into(), r: 1, w, level: None }).progress(&rebuilding);
    assert_eq!((poll(3).orders, poll(3).obstacle), (vec![], Some(Obstacle::Rebuilding("n3".into()))));
    assert_eq!(poll(2).orders.len(), 1);
}

#[test]
fn advice_makes_a_lost_member_removable() {
    let large = Amendment::AddKeyspace(Keyspace::new("it's".into(), Mode::Lww, [4, 3, 3]));
    for (state, command) in [
        (cluster(3), "keyspace replicas --all --n 2"),
        (amend(&cluster(4), Amendment::SetWeight { node: NodeId(4), weight: 0 }), "weight n4 100"),
        (amend(&cluster(4), large), r"keyspace cancel $'it\'s'"),
    ] {
        let step = advice(&survey(&state, &[3])).pop().unwrap();
        assert!(step.to_string().ends_with(&format!(": quorate cluster {command}")), "{step}");
        let Some(Command::Amend { amendments, .. }) = step.command() else { panic!("{step}") };
        let state = amendments.into_iter().fold(state, |state, amendment| amend(&state, amendment));
        assert_eq!(advice(&survey(&state, &[3])).pop(), Some(Advice::RemoveLost("n3".into())));
    }
}

#[test]
fn node_without_a_report_is_not_presumed_to_serve_while_a_member_cannot_reach_it() {
    let merged = |link_from_n2: Link| {
        let reports = [("n2", link_from_n2), ("n1", Link::Up)].map(|(author, link)| {
            let mut report = Survey { seen_by: author.into(), ..survey(&cluster(4), &[4]) };
            report.members[3].link = link;
            node(&mut report, 0).serving_peers = vec![NodeId(4)];
            report
        });
        Survey::merge(&reports).unwrap()
    };
    for command in [Command::Add("n4".into()), Command::Replace("n4".into())] {
        let mut run = Run::new(command);
        for _ in 0..3 {
            assert_matches!(run.progress(&merged(Link::Down)).obstacle, Some(Obstacle::Unreachable { .. }));
        }
        run.progress(&merged(Link::Up));
        assert_eq!(run.poll(&merged(Link::Up)), Outcome::Done);
    }
}

#[test]
fn view_of_a_minority_completes_no_command_that_the_majority_can_undo() {
    let weight = Amendment::SetWeight { node: NodeId(1), weight: 200 };
    let state = amend(&cluster(3), weight.clone());
    let admissions = [Command::Add("n1".into()), Command::Replace("n1".into())].map(Run::new);

    for mut run in admissions.into_iter().chain([Run::amending(&weight)]) {
        assert_matches!(run.progress(&survey(&state, &[2, 3])).obstacle, Some(Obstacle::NoMajority { .. }));
        assert_eq!(run.poll(&survey(&state, &[])), Outcome::Done);
    }
}

#[test]
fn node_without_a_report_serves_only_on_the_evidence_of_a_current_member() {
    for command in [Command::Add("n4".into()), Command::Replace("n4".into())] {
        let (mut run, mut survey) = (Run::new(command), survey(&admit(&cluster(3), 4), &[4]));
        survey.members[3].link = Link::Up;
        run.progress(&survey);
        let no_report = Some(Obstacle::NoReport("n4".into()));
        assert_eq!(run.progress(&survey).obstacle, no_report, "a connection is no evidence");
        node(&mut survey, 1).serving_peers = vec![NodeId(4)];
        node(&mut survey, 1).epoch = Epoch(survey.epoch.0 - 1);
        assert_eq!(run.progress(&survey).obstacle, no_report, "n2 does not know of the admission");
        node(&mut survey, 1).epoch = survey.epoch;
        assert_eq!(run.poll(&survey), Outcome::Done);
    }
}

/// Like [`survey`], with n1 and n2 on the host h1, n3 and n4 on h2, and so on.
fn survey_of_hosts(state: &ClusterState, down: &[u32]) -> Survey {
    let mut survey = survey(state, down);
    for member in &mut survey.members {
        member.address = format!("h{}:{}", member.id.0.div_ceil(2), member.id.0);
    }
    survey
}

#[test]
fn host_admission_takes_late_nodes_and_none_of_another_host() {
    let asking = |state: &ClusterState, name: &str, address: &str| Survey {
        newcomers: vec![Newcomer::new("a".into(), "h40:1".into()), Newcomer::new(name.into(), address.into())],
        ..survey_of_hosts(state, &[])
    };
    let mut run = Run::new(Command::AddHost("h4".into()));
    assert_eq!(run.instructions(&asking(&cluster(6), "n7", "h4:7")), [Instruction::AdmitNew("n7".into())]);

    let state = admit(&cluster(6), 7);
    assert_eq!(run.instructions(&survey_of_hosts(&state, &[])), []);
    assert_eq!(run.instructions(&asking(&state, "n8", "h4:8")), [Instruction::AdmitNew("n8".into())]);

    let complete = survey_of_hosts(&admit(&state, 8), &[]);
    run.progress(&complete);
    assert_eq!(run.poll(&complete), Outcome::Done);

    let mut run = Run::new(Command::AddHost("h5".into()));
    run.progress(&complete);
    assert_matches!(run.poll(&complete), Outcome::Refused(Refusal::NoSuchHost { .. }));
}

#[test]
fn all_members_of_a_host_start_to_leave_before_any_has_left() {
    let mut run = Run::new(Command::RemoveHost("h4".into()));
    let mut state = cluster(8);
    for node in [7, 8].map(NodeId) {
        assert_eq!(run.instructions(&survey_of_hosts(&state, &[])), [Instruction::Remove(node.to_string())]);
        state = commit(&state, Change::Leave { node, is_lost: false });
    }
    assert_eq!(run.instructions(&survey_of_hosts(&state, &[])), []);
}

#[test]
fn host_removal_starts_only_if_all_of_it_is_possible() {
    let refusal = |command, size, down: &[u32]| match Run::new(command).poll(&survey_of_hosts(&cluster(size), down)) {
        Outcome::Refused(refusal) => refusal,
        other => panic!("not refused: {other:?}"),
    };
    assert_matches!(refusal(Command::RemoveHost("h2".into()), 4, &[]), Refusal::TooFewMembers(_));
    assert_matches!(refusal(Command::RemoveHost("h".into()), 8, &[]), Refusal::NoSuchHost { .. });
    assert_eq!(refusal(Command::RemoveHost("h2".into()), 6, &[]), Refusal::TooFewHosts { replicas: 3 });
    assert_eq!(refusal(Command::RemoveLostHost("h4".into()), 8, &[7]), Refusal::StillRunning("n8".into()));
}

#[test]
fn host_cannot_stop_if_its_members_can_only_one_at_a_time() {
    let can_stop =
        |members: &[NodeId]| failures_without_host(&cluster(3), members, |_| true, &Default::default()).is_empty();
    assert!(can_stop(&[NodeId(1)]) && can_stop(&[NodeId(2)]));
    assert!(!can_stop(&[NodeId(1), NodeId(2)]));
}

#[test]
fn add_waits_for_the_share_unless_only_an_operator_can_unblock_it() {
    let state = admit(&cluster(3), 4);
    let rebalancing = |down: &[u32]| {
        let mut survey = survey(&state, down);
        survey.members.iter_mut().flat_map(|member| &mut member.node).for_each(|node| node.rebalances = true);
        survey
    };
    let mut run = Run::new(Command::Add("n4".into()));
    for _ in 0..3 {
        assert_eq!(run.progress(&rebalancing(&[])).remaining, Some(12));
    }

    let mut slow = rebalancing(&[]);
    node(&mut slow, 3).is_slow = true;
    assert_eq!(run.progress(&slow).obstacle, Some(Obstacle::Slow("n4".into())));
    assert_eq!(run.poll(&slow), Outcome::Done);
    assert_eq!(run.0.share_blocked_by(), Some(&Obstacle::Slow("n4".into())));
}

#[test]
fn member_cannot_stop_while_the_link_between_the_others_is_cut() {
    let state = cluster(3);
    let objection = |unreached_by_n2: &[u32]| {
        let reports = [survey(&state, &[]), Survey { seen_by: "n2".into(), ..survey(&state, unreached_by_n2) }];
        failures_across_cut_links(&state, &[NodeId(1)], &reports, 1)
    };
    assert_eq!([objection(&[]), objection(&[1])], [None, None]);
    assert!(objection(&[3]).unwrap().starts_with("n2 does not reach n3; on n2, in keyspace"));
}

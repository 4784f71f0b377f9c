//! Raft tests for the configuration log: committed changes survive leader crashes and network partitions.

use crate::harness::{Cluster, value};
use quorate_core::cluster::{Change, ClusterRow, ClusterState, Entry};
use quorate_core::io::message::{Body, ConfigLogMessage};
use quorate_core::types::config::Member;
use quorate_core::types::id::{EntryId, Epoch, Incarnation, NodeId, Term};
use quorate_core::types::time::Duration;
use quorate_core::{Input, Standing};

const SECOND: Duration = Duration::from_secs(1);

/// Returns a distinguishable change: the admission of node `id`.
fn admitting(id: u32, address: &str) -> Change {
    let member = Member::new(NodeId(id), "z", format!("r{id}"));
    Change::Admit { member, address: address.to_owned(), incarnation: Incarnation(u64::from(id)) }
}

fn state(cluster: &Cluster, id: u32) -> &ClusterState {
    cluster.hosts[&id].node.cluster().unwrap()
}

/// Returns the leader that all of `ids` agree on.
fn leader(cluster: &Cluster, ids: &[u32]) -> u32 {
    let said: Vec<_> = ids.iter().map(|id| cluster.hosts[id].node.leader()).collect();
    assert!(said.iter().all(|leader| *leader == said[0]), "{said:?}");
    said[0].1.expect("there is a leader").0
}

/// Admits and removes node `id`, which leaves a recognizable row in the cluster state.
fn visit(cluster: &mut Cluster, on: u32, id: u32, address: &str) {
    for change in [admitting(id, address), Change::Remove { node: NodeId(id) }] {
        cluster.propose(on, &change);
        cluster.run_for(Duration::from_millis(150));
    }
}

fn others(all: &[u32], but: u32) -> Vec<u32> {
    all.iter().copied().filter(|&id| id != but).collect()
}

#[test]
fn one_leads_and_everybody_acts_by_what_is_decided() {
    for nodes in [1, 3, 5, 7] {
        let mut cluster = Cluster::deciding(nodes);
        let all = cluster.ids();
        cluster.run_for(SECOND + SECOND);
        leader(&cluster, &all[..all.len().min(3)]);
        // Any node forwards a proposal to the leader. Non-voters learn of the change when a peer contacts them.
        for (at, &on) in all[..all.len().min(3)].iter().enumerate() {
            cluster.propose(on, &admitting(20 + at as u32, "a"));
            cluster.run_for(SECOND);
        }
        for &id in &all {
            for &peer in all.iter().filter(|&&peer| peer != id) {
                cluster.compare(peer);
            }
            cluster.run_for(SECOND);
            assert_eq!(state(&cluster, id), state(&cluster, 1), "{nodes} nodes");
            assert!(state(&cluster, id).names(NodeId(20)), "n{id} of {nodes}");
        }
    }
}

#[test]
fn a_leader_that_dies_is_followed_by_another_and_nothing_decided_is_lost() {
    let mut cluster = Cluster::deciding(3);
    cluster.run_for(SECOND);
    for round in 0..6 {
        let all = [1, 2, 3];
        let first = leader(&cluster, &all);
        visit(&mut cluster, first, 10 + round, "a");
        cluster.crash(first);
        cluster.run_for(SECOND);
        let rest = others(&all, first);
        assert_ne!(leader(&cluster, &rest), first);
        visit(&mut cluster, rest[0], 30 + round, "b");
        cluster.restart(first);
        cluster.run_for(SECOND);
        for id in all {
            let state = state(&cluster, id);
            let came = (0..=round).flat_map(|round| [10 + round, 30 + round]);
            assert!(came.into_iter().all(|id| state.member_row(NodeId(id)).is_some()), "n{id}");
        }
    }
}

#[test]
fn who_is_about_to_stop_has_somebody_else_lead_before_anybody_misses_it() {
    let mut cluster = Cluster::deciding(3);
    cluster.run_for(SECOND);
    let all = cluster.ids();
    for round in 20..24 {
        let first = leader(&cluster, &all);
        cluster.handle(first, Input::HandOver);
        cluster.run_for(Duration::from_millis(50));
        let second = leader(&cluster, &all);
        assert_ne!(second, first);
        cluster.crash(first);
        visit(&mut cluster, second, round, "a");
        assert!(state(&cluster, second).member_row(NodeId(round)).is_some(), "the remaining nodes commit changes");
        cluster.restart(first);
        cluster.run_for(SECOND);
    }
    // With no other node up, the leader keeps its role.
    let last = leader(&cluster, &all);
    others(&all, last).into_iter().for_each(|id| cluster.crash(id));
    cluster.handle(last, Input::HandOver);
    cluster.run_for(Duration::from_millis(50));
    assert_eq!(cluster.hosts[&last].node.leader().1, Some(NodeId(last)));
}

#[test]
fn what_a_leader_writes_while_it_is_cut_off_was_never_decided() {
    let mut cluster = Cluster::deciding(5);
    cluster.run_for(SECOND);
    let all = cluster.ids();
    let old = leader(&cluster, &all);
    let rest = others(&all, old);
    let before = state(&cluster, old).epoch();
    cluster.cut(&[old], &rest);
    cluster.propose(old, &admitting(20, "uncommitted"));
    cluster.run_for(SECOND + SECOND);
    assert_eq!(state(&cluster, old).epoch(), before);
    assert_eq!(cluster.hosts[&old].node.leader().1, None, "a leader without a majority steps down");
    cluster.propose(leader(&cluster, &rest), &admitting(21, "committed"));
    cluster.run_for(SECOND);
    let term = cluster.hosts[&rest[0]].node.leader().0;
    cluster.heal();
    cluster.run_for(SECOND);
    assert_eq!(cluster.hosts[&old].node.leader().0, term, "the old leader rejoins without raising the term");
    for id in all {
        assert_eq!((state(&cluster, id).names(NodeId(20)), state(&cluster, id).names(NodeId(21))), (false, true));
    }
}

#[test]
fn who_was_away_for_longer_than_entries_are_kept_learns_what_they_have_made_of_the_cluster() {
    // Cases: a voter, a former leader with an unreplicated entry, and a non-voter.
    for (nodes, away_votes, has_led) in [(3, true, false), (3, true, true), (4, false, false)] {
        let mut cluster = Cluster::deciding(nodes);
        cluster.run_for(SECOND);
        let voters: Vec<u32> = state(&cluster, 1).voters().iter().map(|voter| voter.node.0).collect();
        let all = cluster.ids();
        let mut first = leader(&cluster, &voters);
        let follows = |id: &u32| *id != first && voters.contains(id) == away_votes;
        let away = if has_led { first } else { all.iter().copied().find(follows).unwrap() };
        if has_led {
            cluster.cut(&[away], &others(&all, away));
            cluster.propose(away, &admitting(99, "uncommitted"));
            cluster.run_for(Duration::from_millis(20));
        }
        cluster.crash(away);
        cluster.heal();
        if has_led {
            cluster.run_for(SECOND + SECOND);
            first = leader(&cluster, &others(&all, away));
        }
        for id in 20..26 {
            visit(&mut cluster, first, id, &"x".repeat(300_000));
        }
        cluster.restart(away);
        cluster.run_for(SECOND + SECOND);
        cluster.compare(first);
        cluster.run_for(SECOND);
        assert_eq!(state(&cluster, away), state(&cluster, first));
        assert!(!state(&cluster, away).names(NodeId(99)));
        // It continues to follow the log after the snapshot.
        visit(&mut cluster, first, 30, "a");
        cluster.run_for(SECOND);
        cluster.compare(first);
        cluster.run_for(SECOND);
        cluster.crash(away);
        cluster.restart(away);
        cluster.settle();
        assert_eq!(state(&cluster, away), state(&cluster, first));
    }
}

/// Section 7 of the Raft paper.
#[test]
fn what_stands_behind_a_snapshot_goes_where_it_is_of_another_leader() {
    let mut cluster = Cluster::deciding(3);
    cluster.run_for(SECOND);
    let deposed = leader(&cluster, &[1, 2, 3]);
    let rest = others(&[1, 2, 3], deposed);
    cluster.cut(&[deposed], &rest);
    (20..30).for_each(|id| cluster.propose(deposed, &admitting(id, "uncommitted")));
    cluster.run_for(SECOND + SECOND);
    let decided = state(&cluster, rest[0]).clone();
    let behind = |cluster: &Cluster| {
        let facts = quorate_core::storage::store::facts(&cluster.hosts[&deposed].disk).unwrap();
        facts.entries.range(decided.epoch().next()..).count()
    };
    assert!(behind(&cluster) > 0, "the deposed leader has entries beyond the committed index");
    let (read, rows) = (decided.last_read(), decided.rows().all().collect());
    cluster.say(rest[0], deposed, Body::ConfigLog(ConfigLogMessage::State { read, rows }));
    assert_eq!((state(&cluster, deposed), behind(&cluster)), (&decided, 0));
}

#[test]
fn a_vote_and_what_was_acknowledged_survive_any_crash() {
    // Delay one voter's writes. It must acknowledge nothing that is not on its disk.
    let mut cluster = Cluster::deciding(3);
    cluster.run_for(SECOND);
    let first = leader(&cluster, &[1, 2, 3]);
    let [slow, dies] = others(&[1, 2, 3], first)[..] else { panic!() };
    cluster.hosts.get_mut(&slow).unwrap().holds_back = true;
    cluster.crash(dies);
    let before = state(&cluster, first).epoch();
    cluster.propose(first, &admitting(20, "a"));
    cluster.run_for(Duration::from_millis(200));
    assert_eq!(state(&cluster, first).epoch(), before, "the entry is on two of three voters, but durable on only one");
    cluster.hosts.get_mut(&slow).unwrap().holds_back = false;
    cluster.release_storage(slow);
    cluster.run_for(SECOND);
    assert!(state(&cluster, first).names(NodeId(20)));
    cluster.crash(first);
    cluster.restart(dies);
    cluster.run_for(SECOND + SECOND);
    assert!(state(&cluster, dies).names(NodeId(20)), "the new leader has the committed entry");
}

#[test]
fn a_node_that_lost_its_disk_votes_again_once_it_was_let_in_and_chosen() {
    let mut cluster = Cluster::deciding(3);
    cluster.run_for(SECOND);
    let wiped = others(&[1, 2, 3], leader(&cluster, &[1, 2, 3]))[0];
    let rest = others(&[1, 2, 3], wiped);
    cluster.crash(wiped);
    cluster.come_back_blank(wiped, 777);
    cluster.run_for(SECOND);
    assert_eq!(cluster.hosts[&wiped].node.standing(), Standing::Joining);
    let incarnation = cluster.hosts[&wiped].node.sender().unwrap().incarnation;
    let member = Member::new(NodeId(wiped), "z", format!("r{wiped}"));
    cluster.propose(rest[0], &Change::Admit { member, address: String::new(), incarnation });
    cluster.run_for(Duration::from_secs(12));
    assert_eq!(cluster.hosts[&wiped].node.standing(), Standing::Member);
    let voters = state(&cluster, rest[0]).voters();
    let its = voters.iter().find(|voter| voter.node.0 == wiped).expect("the node is a voter again");
    assert!(its.life > Epoch(1));
    // The cluster now tolerates the failure of another voter.
    cluster.crash(rest[0]);
    cluster.run_for(SECOND);
    leader(&cluster, &[wiped, rest[1]]);
}

#[test]
fn a_lost_disk_is_filled_again_and_then_counts() {
    for k in ["plain", "reg/x", "sib/x"] {
        let mut cluster = Cluster::deciding(5);
        cluster.run_for(SECOND);
        let homes = cluster.homes(k);
        let wiped = homes[2];
        // One replica misses the write, and the replica that will be wiped has it.
        cluster.cut(&[homes[1]], &[homes[0], wiped]);
        cluster.put(homes[0], k, "a");
        cluster.drop_waiting();
        cluster.crash(wiped);
        cluster.heal();
        cluster.come_back_blank(wiped, 777);
        cluster.run_for(SECOND);
        let incarnation = cluster.hosts[&wiped].node.sender().unwrap().incarnation;
        let member = Member::new(NodeId(wiped), "z", format!("r{wiped}"));
        cluster.propose(homes[0], &Change::Admit { member, address: String::new(), incarnation });
        cluster.run_for(Duration::from_secs(30));
        assert_eq!(cluster.hosts[&wiped].node.refilling(), 0, "{k}");
        assert!(cluster.held(wiped, k).is_some(), "{k}");
        // The rebuilt replica has the write, so it forms a correct quorum with the replica that may have missed it.
        cluster.crash(homes[0]);
        cluster.run_for(SECOND);
        assert_eq!(value(&cluster.get(wiped, k)), "a", "{k}");
    }
}

#[test]
fn copies_that_too_few_others_have_are_not_taken_for_whole() {
    let mut cluster = Cluster::deciding(5);
    cluster.run_for(SECOND);
    let homes = cluster.homes("reg/x");
    cluster.put(homes[0], "reg/x", "a");
    homes[1..].iter().for_each(|&wiped| cluster.crash(wiped));
    for (&wiped, lineage) in homes[1..].iter().zip(777..) {
        cluster.come_back_blank(wiped, lineage);
        cluster.run_for(SECOND);
        let incarnation = cluster.hosts[&wiped].node.sender().unwrap().incarnation;
        let member = Member::new(NodeId(wiped), "z", format!("r{wiped}"));
        cluster.propose(homes[0], &Change::Admit { member, address: String::new(), incarnation });
        cluster.run_for(Duration::from_millis(100));
    }
    cluster.run_for(Duration::from_secs(30));
    // Only one of three replicas is left, and it may have missed writes.
    homes[1..].iter().for_each(|home| assert!(cluster.hosts[home].node.refilling() > 0));
}

#[test]
fn a_leader_that_has_no_vote_any_more_leads_nobody() {
    let mut cluster = Cluster::deciding(5);
    cluster.run_for(SECOND);
    let all = cluster.ids();
    let old = leader(&cluster, &all);
    let rest: Vec<_> = state(&cluster, old).voters().iter().filter(|voter| voter.node.0 != old).copied().collect();
    cluster.propose(old, &Change::Voters(rest));
    cluster.run_for(Duration::from_millis(100));
    assert_eq!(cluster.hosts[&old].node.leader().1, None);
    cluster.run_for(SECOND + SECOND);
    // It is added to the voter set again, as a follower.
    assert_ne!(leader(&cluster, &all), old);
    assert!(state(&cluster, old).voters().iter().any(|voter| voter.node.0 == old));
}

#[test]
fn a_leader_that_leaves_gives_its_place_to_another_and_takes_no_majority_with_it() {
    for nodes in [4, 5, 6] {
        let mut cluster = Cluster::deciding(nodes);
        cluster.run_for(SECOND);
        let voter = state(&cluster, 1).voters()[0].node.0;
        let old = leader(&cluster, &[voter]);
        cluster.heard.clear();
        cluster.propose(old, &Change::Leave { node: NodeId(old), is_lost: false });
        let has_gone = |_: &u32| {
            cluster.run_for(Duration::from_millis(10));
            !state(&cluster, old).names(NodeId(old))
        };
        (0..3_000).find(has_gone).expect("the node leaves the cluster");
        assert!(cluster.heard.iter().any(|kind| kind.name() == "TimeoutNow"));
        // Crash the next leader at that very moment.
        let rest: Vec<u32> = others(&cluster.ids(), old);
        let (term, next) = cluster.hosts[&rest[0]].node.leader();
        assert!(term > Term(0) && next != Some(NodeId(old)));
        cluster.crash(old);
        let lost = next.map_or(rest[0], |next| next.0);
        cluster.crash(lost);
        cluster.run_for(SECOND + SECOND);
        let on = others(&rest, lost)[0];
        cluster.propose(on, &admitting(20, "a"));
        cluster.run_for(SECOND);
        assert!(state(&cluster, on).names(NodeId(20)), "{nodes} nodes");
    }
}

#[test]
fn nobody_leads_who_lacks_what_was_decided() {
    let mut cluster = Cluster::deciding(3);
    cluster.run_for(SECOND);
    let all = cluster.ids();
    for id in 20..30 {
        let old = leader(&cluster, &all);
        let rest = others(&all, old);
        cluster.cut(&[rest[0]], &[old, rest[1]]);
        cluster.propose(old, &admitting(id, "a"));
        cluster.run_for(Duration::from_millis(100));
        cluster.crash(old);
        cluster.heal();
        cluster.run_for(SECOND + SECOND);
        rest.iter()
            .for_each(|&on| assert!(state(&cluster, on).names(NodeId(id)), "n{on} must know that n{id} was admitted"));
        cluster.propose(leader(&cluster, &rest), &Change::Remove { node: NodeId(id) });
        cluster.run_for(SECOND);
        cluster.restart(old);
        cluster.run_for(SECOND + SECOND);
    }
}

#[test]
fn what_nobody_can_decide_does_not_go_round() {
    let mut cluster = Cluster::deciding(5);
    cluster.run_for(SECOND);
    let all = cluster.ids();
    all[..3].iter().for_each(|&id| cluster.crash(id));
    cluster.run_for(SECOND + SECOND);
    cluster.heard.clear();
    (0..20).for_each(|_| cluster.propose(5, &Change::Nothing));
    let proposals = cluster.heard.iter().filter(|kind| kind.name() == "Propose").count();
    assert!((1..=20).contains(&proposals), "each proposal is forwarded at most once, got {proposals} messages");
}

#[test]
fn an_answer_that_comes_again_is_not_answered_again() {
    let mut cluster = Cluster::deciding(3);
    cluster.run_for(SECOND);
    let first = leader(&cluster, &[1, 2, 3]);
    let [late, other] = others(&[1, 2, 3], first)[..] else { panic!() };
    cluster.propose(first, &Change::Nothing);
    cluster.cut(&[late], &[other]);
    // The ack for one entry is duplicated many times while the next entry is being sent.
    cluster.hosts.get_mut(&late).unwrap().holds_back = true;
    cluster.propose(first, &admitting(20, "a"));
    let up_to = Epoch(state(&cluster, first).epoch().0 - 1);
    let term = cluster.hosts[&first].node.leader().0;
    let again = Body::ConfigLog(ConfigLogMessage::Appended { term, is_fitting: true, up_to });
    cluster.heard.clear();
    (0..100).for_each(|_| cluster.say(late, first, again.clone()));
    let brought = cluster.heard.iter().filter(|kind| kind.name() == "Append").count();
    assert!(brought <= 1, "{brought}");
}

#[test]
fn what_an_earlier_leader_wrote_is_decided_with_an_entry_of_the_next() {
    let mut cluster = Cluster::deciding(5);
    cluster.run_for(SECOND);
    let all = cluster.ids();
    let first = leader(&cluster, &all);
    let rest = others(&all, first);
    let before = state(&cluster, first).epoch();
    // One voter gets an uncommitted entry and is the only one that can be elected next.
    cluster.cut(&[first], &rest[1..]);
    cluster.propose(first, &admitting(20, "a"));
    cluster.crash(first);
    cluster.heal();
    cluster.lost_kind = Some("Append");
    while cluster.hosts[&rest[0]].node.leader().1 != Some(NodeId(rest[0])) {
        cluster.run_for(Duration::from_millis(10));
    }
    let term = cluster.hosts[&rest[0]].node.leader().0;
    let up_to = before.next();
    for &voter in &rest[1..] {
        let has = ConfigLogMessage::Appended { term, is_fitting: true, up_to };
        cluster.say(voter, rest[0], Body::ConfigLog(has));
    }
    assert_eq!(state(&cluster, rest[0]).epoch(), before, "a node with a later entry could still be elected");
}

#[test]
fn a_refusal_tells_the_term_in_which_a_vote_was_given() {
    let mut cluster = Cluster::deciding(3);
    cluster.run_for(SECOND);
    let first = leader(&cluster, &[1, 2, 3]);
    let [behind, gone] = others(&[1, 2, 3], first)[..] else { panic!() };
    // The node with the longest log is in an old term and cannot replicate its entry.
    cluster.cut(&[first], &[behind, gone]);
    cluster.propose(first, &admitting(20, "a"));
    cluster.crash(gone);
    cluster.run_for(SECOND);
    // A candidate gets the other node's vote in a later term, and crashes.
    let term = Term(cluster.hosts[&behind].node.leader().0.0 + 1);
    let last = EntryId { term, epoch: Epoch(100) };
    cluster.say(
        gone,
        behind,
        Body::ConfigLog(ConfigLogMessage::RequestVote { term, last, is_trial: false, is_called: false }),
    );
    cluster.run_for(SECOND);
    cluster.heal();
    cluster.run_for(SECOND + SECOND);
    assert_eq!(leader(&cluster, &[first, behind]), first, "only the node with the longer log can be elected");
}

#[test]
fn who_is_behind_learns_it_from_a_life_that_it_does_not_know_yet() {
    let mut cluster = Cluster::deciding(5);
    cluster.run_for(SECOND);
    let all = cluster.ids();
    let first = leader(&cluster, &all);
    let [wiped, behind, ..] = others(&all, first)[..] else { panic!() };
    cluster.cut(&[behind], &others(&all, behind));
    cluster.crash(wiped);
    cluster.come_back_blank(wiped, 777);
    cluster.run_for(SECOND);
    let incarnation = cluster.hosts[&wiped].node.sender().unwrap().incarnation;
    let member = Member::new(NodeId(wiped), "z", format!("r{wiped}"));
    cluster.propose(first, &Change::Admit { member, address: String::new(), incarnation });
    cluster.run_for(SECOND + SECOND);
    // Only the readmitted node is reachable.
    cluster.heal();
    cluster.cut(&[behind], &others(&others(&all, behind), wiped));
    cluster.run_for(Duration::from_secs(20));
    assert_eq!(state(&cluster, behind).life(NodeId(wiped)), state(&cluster, first).life(NodeId(wiped)));
}

#[test]
fn a_snapshot_is_taken_however_many_changes_wait_for_the_disk() {
    let mut cluster = Cluster::deciding(3);
    cluster.run_for(Duration::from_secs(2));
    let last_read = |cluster: &Cluster| cluster.hosts[&3].node.cluster().unwrap().last_read();
    let EntryId { term, epoch: after } = last_read(&cluster);
    let term = Term(term.0 + 1);
    cluster.hosts.get_mut(&3).unwrap().holds_back = true;
    let entries = vec![Entry { term, known: after, change: Change::Nothing }; 1_100];
    cluster.say(1, 3, Body::ConfigLog(ConfigLogMessage::Entries { after, entries }));
    let read = EntryId { term, epoch: Epoch(2_000) };
    cluster.say(1, 3, Body::ConfigLog(ConfigLogMessage::State { read, rows: vec![ClusterRow::Read(read)] }));
    cluster.release_storage(3);
    assert_eq!(last_read(&cluster), read);
}

//! Tests of reachability and partition health as members fail, join and leave.

use super::*;
use crate::observe::health::Verdict;
use quorate_core::cluster::{Amendment, Change};
use quorate_core::types::config::{BootstrapConfig, Member};
use quorate_core::types::id::{ClusterId, EntryId, Epoch, Incarnation, Term};
use quorate_core::types::keyspace::{Keyspace, Mode, Regional};

fn member(id: u32) -> MemberView {
    let (name, host, peer) = (format!("n{id}"), "127.0.0.1".to_owned(), format!("127.0.0.1:{}", 8000 + id));
    MemberView {
        id: NodeId(id),
        name,
        host,
        port: 7000 + id as u16,
        peer,
        peer_port: 8000 + id as u16,
        admin: String::new(),
    }
}

fn cluster() -> Cluster {
    let domain = |id: u32| Member::new(NodeId(id), "z", format!("r{id}"));
    let keyspace = Keyspace::new("".into(), Mode::Lww, [3, 2, 2]);
    let bootstrap =
        BootstrapConfig::checked(ClusterId(1), [1, 2, 3].map(domain).to_vec(), 16, 3, vec![keyspace]).unwrap();
    let view = ClusterView::new("test".to_owned(), NodeId(1), bootstrap, [3, 1, 2].map(member).to_vec());
    Cluster::new(view, Arc::new(Metrics::new("0", "0", "0")))
}

fn report_peers(cluster: &Cluster, peer_stats: &[(u32, PeerState)]) {
    let stats = |&(id, state)| (NodeId(id), PeerLinkStats { state, ..PeerLinkStats::default() });
    cluster.set_peers(peer_stats.iter().map(stats));
}

fn health_metrics(cluster: &Cluster) -> (String, String) {
    let text = cluster.metrics.encode();
    let value = |name: &str| text.lines().find(|line| line.starts_with(name)).unwrap().to_owned();
    (value("quorate_cluster_members{state=\"down\"}"), value("quorate_cluster_failures_tolerated "))
}

#[test]
fn membership_changes_apply_and_new_members_start_unreachable() {
    let cluster = cluster();
    assert!([1, 2, 3].iter().all(|&id| cluster.is_reachable(NodeId(id))));
    report_peers(&cluster, &[(2, PeerState::Up), (3, PeerState::Silent)]);
    cluster.set_members([1, 2, 3, 9].map(member).to_vec());
    assert!(cluster.is_reachable(NodeId(2)) && !cluster.is_reachable(NodeId(3)));
    assert!(!cluster.is_reachable(NodeId(9)));
    assert_eq!(health_metrics(&cluster).0, "quorate_cluster_members{state=\"down\"} 2");
    report_peers(&cluster, &[(2, PeerState::Up), (3, PeerState::Down), (9, PeerState::Up)]);
    assert_eq!(cluster.view().members()[3].port, 7009);
    cluster.set_members([1, 2, 3].map(member).to_vec());
    report_peers(&cluster, &[(2, PeerState::Up), (3, PeerState::Down), (9, PeerState::Down)]);
    assert_eq!(
        health_metrics(&cluster).0,
        "quorate_cluster_members{state=\"down\"} 1",
        "an unknown peer is not counted"
    );
    assert_eq!(health_metrics(&cluster).1, "quorate_cluster_failures_tolerated 0");
}

#[test]
fn partition_health_is_that_of_its_worst_keyspace() {
    let cluster = cluster();
    let lost = |cluster: &Cluster| cluster.metrics.health().partitions.lost;
    report_peers(&cluster, &[(2, PeerState::Up), (3, PeerState::Silent)]);
    assert_eq!((lost(&cluster), health_metrics(&cluster).0.ends_with(" 1")), (0, true));
    report_peers(&cluster, &[(2, PeerState::Down), (3, PeerState::Silent)]);
    assert_eq!(lost(&cluster), 16);
    assert_eq!(cluster.metrics.health().unreachable(), "n2 (down), n3 (silent)");
    report_peers(&cluster, &[(2, PeerState::Up), (3, PeerState::Up)]);
    assert_eq!((lost(&cluster), cluster.metrics.health().describe_problems()), (0, None));
}

#[test]
fn unreachable_member_lowers_failure_tolerance_of_its_partitions() {
    let members = (1..=5).map(|id| Member::new(NodeId(id), "z", format!("r{id}"))).collect();
    let keyspace = Keyspace::new("".into(), Mode::Lww, [3, 2, 2]);
    let bootstrap = BootstrapConfig::checked(ClusterId(1), members, 16, 3, vec![keyspace]).unwrap();
    let view = ClusterView::new("test".to_owned(), NodeId(1), bootstrap, (1..=5).map(member).collect());
    let tolerance = |health: PartitionHealth| (health.failures_tolerated, health.weakest);
    assert_eq!(tolerance(view.health(|_| true)), (1, 16));
    let on_n5 = view.replicas().iter().filter(|replicas| replicas.contains(&"n5")).count() as u64;
    assert!(on_n5 < 16);
    assert_eq!(tolerance(view.health(|node| node != NodeId(5))), (0, on_n5));
}

#[test]
fn rebuilding_replica_does_not_count_toward_quorum() {
    let cluster = cluster();
    report_peers(&cluster, &[(2, PeerState::Up), (3, PeerState::Up)]);
    assert_eq!(cluster.metrics.health().partitions.ok, 16);
    let mut state = cluster.view().state.clone();
    let member = Member::new(NodeId(3), "z", "r3".to_owned());
    let change = Change::Admit { member, address: String::new(), incarnation: Incarnation(77) };
    let entry = EntryId { term: Term(1), epoch: Epoch(state.epoch().0 + 1) };
    let (rows, error) = state.rows_for(entry, state.epoch(), &change);
    assert_eq!(error, None);
    rows.into_iter().for_each(|row| state.merge_row(row));
    cluster.set_state(state);
    let PartitionHealth { ok, quorum, failures_tolerated, .. } = cluster.metrics.health().partitions;
    assert_eq!((ok, quorum, failures_tolerated), (0, 16, 0));
}

#[test]
fn member_address_is_parsed_or_rejected() {
    let view = MemberView::from_address(NodeId(4), "n4 10.0.0.4:7000 cache.example:6379").unwrap();
    assert_eq!((view.name.as_str(), view.host.as_str(), view.port), ("n4", "cache.example", 6379));
    assert_eq!((view.peer.as_str(), view.peer_port), ("10.0.0.4:7000", 7000));
    for malformed in
        ["", "n4", "n4 10.0.0.4:7000", "n4 10.0.0.4 h:1", "n4 a:1 b:2 c:3 d:4", "n4 a:1 :2", "n4 a:1 b:99999"]
    {
        assert_eq!(MemberView::from_address(NodeId(4), malformed), None, "{malformed}");
    }
}

#[test]
fn rejoin_request_is_dropped_when_its_connection_closes() {
    let cluster = cluster();
    cluster.record_join_request(NodeId(3), Incarnation(77), "");
    report_peers(&cluster, &[(2, PeerState::Up), (3, PeerState::Up)]);
    assert_eq!(cluster.metrics.health().unreachable(), "n3 (blank)");
    cluster.clear_join_request(NodeId(3));
    report_peers(&cluster, &[(2, PeerState::Up), (3, PeerState::Up)]);
    assert!(
        cluster.is_reachable(NodeId(3))
            && cluster.change_for(&quorate_core::operator::Instruction::Admit("n3".to_owned())).is_err()
    );
}

#[test]
fn node_counts_itself_reachable_unless_fenced() {
    let cluster = cluster();
    report_peers(&cluster, &[(1, PeerState::Down)]);
    assert!(cluster.is_reachable(NodeId(1)));
    cluster.set_standing(IdentityStatus::Joining);
    assert!(!cluster.is_reachable(NodeId(1)));
    assert_eq!(health_metrics(&cluster).1, "quorate_cluster_failures_tolerated 0");
}

#[test]
fn local_quorum_is_reported_only_for_regions_that_have_their_majority() {
    let in_region = |id: u32| {
        let region = if id <= 2 { "eu" } else { "us" }.to_owned();
        Member { region, ..Member::new(NodeId(id), "z", format!("r{id}")) }
    };
    let regions = [("eu".to_owned(), 2), ("us".to_owned(), 2)].into();
    let keyspace = Keyspace { regions, ..Keyspace::new("".into(), Mode::Lww, [4, 3, 3]) };
    let bootstrap = BootstrapConfig::checked(ClusterId(1), [1, 2, 3, 4].map(in_region).to_vec(), 16, 4, vec![keyspace]);
    let view = ClusterView::new("test".to_owned(), NodeId(1), bootstrap.unwrap(), [1, 2, 3, 4].map(member).to_vec());
    let serving = |up: &[u32]| Vec::from_iter(view.regions_with_local_quorum(|node| up.contains(&node.0)));
    assert_eq!(serving(&[1, 2, 3, 4]), ["eu", "us"]);
    assert_eq!(serving(&[1, 2]), ["eu"]);
    assert_eq!(serving(&[1, 3, 4]), ["us"]);
    assert!(serving(&[1, 3]).is_empty());
    assert!(cluster().view().regions_with_local_quorum(|_| true).is_empty(), "there is only one region");
}

#[test]
fn drained_member_is_master_of_no_slots_while_it_still_has_replicas() {
    let cluster = cluster();
    let mut state = cluster.view().state().clone();
    for amendment in [
        Amendment::Finalize { version: ClusterVersion::LATEST },
        Amendment::SetReplicas { prefix: "".into(), n: 2, regions: BTreeMap::new() },
        Amendment::SetWeight { node: NodeId(2), weight: 0 },
    ] {
        let entry = EntryId { term: Term(1), epoch: state.epoch().next() };
        let (rows, _) = state.rows_for(entry, state.epoch(), &Change::amend(amendment, state.epoch()));
        rows.into_iter().for_each(|row| state.merge_row(row));
    }
    cluster.set_state(state);
    let mut slots = [0; 3];
    for (first, last, replicas) in cluster.view().slot_ranges() {
        slots[replicas[0]] += last - first + 1;
        assert_eq!(replicas.len(), 3);
    }
    assert_eq!(slots, [8_192, 0, 8_192]);
}

/// Returns the view of member `me`. Members 2 and 4 are in `eu`, 1 and 3 in `us`, and 5 is in a region without replicas.
fn in_regions(me: u32, level: Regional, down: &[u32]) -> Cluster {
    let region = |id: u32| if id == 5 { "ap" } else { ["eu", "us"][id as usize % 2] };
    let domain = |id: u32| Member { region: region(id).to_owned(), ..Member::new(NodeId(id), "z", "r") };
    let regions = [("eu".to_owned(), 2), ("us".to_owned(), 2)].into();
    let keyspace = Keyspace { regions, level: Some(level), ..Keyspace::new("".into(), Mode::Lww, [4, 3, 3]) };
    let bootstrap = BootstrapConfig::checked(ClusterId(1), (1..=5).map(domain).collect(), 16, 4, vec![keyspace]);
    let view = ClusterView::new("test".to_owned(), NodeId(me), bootstrap.unwrap(), (1..=5).map(member).collect());
    let cluster = Cluster::new(view, Arc::new(Metrics::new("0", "0", "0")));
    let state = |id| (id, if down.contains(&id) { PeerState::Down } else { PeerState::Up });
    report_peers(&cluster, &(1..=5).filter(|&id| id != me).map(state).collect::<Vec<_>>());
    cluster
}

#[test]
fn masters_are_in_the_own_region_if_the_default_level_is_local() {
    let masters = |me, level, down: &[u32]| {
        let mut slots = [0; 4];
        for (first, last, master) in in_regions(me, level, down).master_ranges() {
            slots[master] += last - first + 1;
        }
        slots
    };
    assert_eq!(masters(1, Regional::LocalQuorum, &[]), [8_192, 0, 8_192, 0]);
    assert_eq!(masters(4, Regional::LocalOne, &[]), [0, 8_192, 0, 8_192]);
    assert_eq!(masters(5, Regional::LocalOne, &[]), [0, 8_192, 0, 8_192]);
    assert_eq!(masters(1, Regional::LocalQuorum, &[3]), [16_384, 0, 0, 0]);
    assert!(masters(1, Regional::EachQuorum, &[]).iter().all(|&slots| slots > 0));
}

#[test]
fn every_master_lists_the_slots_that_a_map_gives_it() {
    for (asked, down) in [(1, &[][..]), (5, &[]), (1, &[3]), (5, &[2, 4])] {
        for (first, last, master) in in_regions(asked, Regional::LocalQuorum, down).master_ranges() {
            let own = in_regions(master as u32 + 1, Regional::LocalQuorum, down).own_ranges();
            let is_listed = |slot| own.iter().any(|&(from, to)| (from..=to).contains(&slot));
            assert!((first..=last).all(is_listed), "n{asked} without {down:?}: {first}-{last}");
        }
    }
    let listed = |me| in_regions(me, Regional::LocalQuorum, &[]).own_ranges().into_iter();
    assert_eq!(listed(1).chain(listed(3)).map(|(first, last)| last - first + 1).sum::<u16>(), 16_384);
}

/// Returns the verdict and the summary of n1 in a serving cluster with one keyspace. Odd members are in `us`.
fn status_of(keyspace: Keyspace, members: u32, down: &[u32], full: &[u32]) -> (Verdict, String) {
    let region = |id: u32| if keyspace.regions.is_empty() { Member::REGION } else { ["eu", "us"][id as usize % 2] };
    let domain = |id: u32| Member { region: region(id).to_owned(), ..Member::new(NodeId(id), "z", format!("r{id}")) };
    let domains = (1..=members).map(domain).collect();
    let bootstrap = BootstrapConfig::checked(ClusterId(1), domains, 16, keyspace.n, vec![keyspace]).unwrap();
    let view = ClusterView::new("test".to_owned(), NodeId(1), bootstrap, (1..=members).map(member).collect());
    let cluster = Cluster::new(view, Arc::new(Metrics::new("0", "0", "0")));
    let state = |id| (id, if down.contains(&id) { PeerState::Down } else { PeerState::Up });
    report_peers(&cluster, &(2..=members).map(state).collect::<Vec<_>>());
    cluster.set_write_limits(WriteLimits {
        full_disks: full.iter().copied().map(NodeId).collect(),
        ..WriteLimits::default()
    });
    cluster.metrics.health().summary_with(&cluster.metrics.keyspace_health(), std::time::Instant::now())
}

#[test]
fn status_fails_if_full_disks_stop_the_writes_of_a_keyspace() {
    for (mode, full, fails) in [
        (Mode::Lww, &[3][..], false),
        (Mode::Lww, &[2, 3], true),
        (Mode::Chain, &[2, 3], false),
        (Mode::Chain, &[1, 2, 3], true),
    ] {
        let (verdict, summary) = status_of(Keyspace::new("k:".into(), mode, [3, 2, 2]), 3, &[], full);
        assert_eq!(
            (verdict == Verdict::Fail, summary.ends_with("\"k:\" writes fail in all 16 partitions")),
            (fails, fails),
            "{summary}"
        );
    }
}

#[test]
fn status_rates_each_keyspace_at_its_own_levels() {
    use Verdict::{Degraded, Fail, Ok};
    let counts = |counts| Keyspace::new("k:".into(), Mode::Lww, counts);
    let regional = |level, replicas: u8| {
        let regions = [("eu".to_owned(), replicas), ("us".to_owned(), replicas)].into();
        Keyspace { regions, level: Some(level), ..counts([2 * replicas, replicas + 1, replicas + 1]) }
    };
    let chain = Keyspace::new("k:".into(), Mode::Chain, [3, 2, 2]);
    let both_fail = "; in keyspace \"k:\" reads and writes fail in all 16 partitions";
    for (keyspace, members, down, verdict, end) in [
        (counts([3, 2, 2]), 3, &[][..], Ok, "partitions any one member may fail"),
        (counts([3, 1, 3]), 3, &[], Ok, ", but at the levels of keyspace \"k:\" no member may fail"),
        (counts([3, 1, 3]), 3, &[3], Fail, "; in keyspace \"k:\" writes fail in all 16 partitions"),
        (counts([3, 3, 1]), 3, &[3], Fail, "; in keyspace \"k:\" reads fail in all 16 partitions"),
        (Keyspace { sloppy: true, ..counts([3, 1, 3]) }, 4, &[3], Degraded, "partitions no other member may fail"),
        (regional(Regional::EachQuorum, 2), 4, &[2], Fail, both_fail),
        (regional(Regional::LocalQuorum, 2), 4, &[2], Fail, both_fail),
        (regional(Regional::LocalOne, 2), 4, &[2], Degraded, "partitions no other member may fail"),
        (regional(Regional::LocalQuorum, 3), 6, &[2], Degraded, "keyspace \"k:\" no other member may fail"),
        (chain.clone(), 3, &[3], Degraded, "keyspace \"k:\" no other member may fail"),
        (chain, 3, &[2, 3], Fail, both_fail),
    ] {
        let (found, summary) = status_of(keyspace.clone(), members, down, &[]);
        assert!(found == verdict && summary.ends_with(end), "{keyspace:?} without {down:?}: {found:?} {summary}");
        assert!(found != Fail || !summary.contains("every key"), "{summary}");
    }
}

#[test]
fn claims_count_neither_on_faulty_disks_nor_on_chains_below_their_minimum() {
    use quorate_core::cluster::availability::failures_without;
    let members = (1..=5).map(|id| Member::new(NodeId(id), "z", format!("r{id}"))).collect();
    let chain = Keyspace::new("".into(), Mode::Chain, [3, 2, 2]);
    let state =
        ClusterState::bootstrapped(BootstrapConfig::checked(ClusterId(1), members, 16, 3, vec![chain]).unwrap());
    for (faulty, chain_members_min, is_safe) in
        [(&[][..], 2, true), (&[2], 1, true), (&[2], 2, false), (&[2, 3], 1, false), (&[1, 2], 2, true)]
    {
        let limits = WriteLimits {
            broken_disks: faulty.iter().copied().map(NodeId).collect(),
            chain_members_min,
            ..WriteLimits::default()
        };
        let failures = failures_without(&state, NodeId(1), |_| true, &limits);
        assert_eq!(failures.is_empty(), is_safe, "{limits:?}: {failures:?}");
    }

    // A slow disk still stores writes, and a full one still votes.
    let slow = WriteLimits { faulty_disks: vec![NodeId(1), NodeId(2)], chain_members_min: 2, ..WriteLimits::default() };
    let full =
        WriteLimits { full_disks: vec![NodeId(1)], faulty_disks: vec![NodeId(2), NodeId(3)], ..WriteLimits::default() };
    for limits in [slow, full] {
        assert!(!failures_without(&state, NodeId(1), |_| true, &limits).is_empty(), "{limits:?}");
    }
}

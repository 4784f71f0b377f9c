//! Tests that the messages of a real node prove that it serves, and only then.

use super::harness::TestCluster;
use quorate_core::IdentityStatus;
use quorate_core::operator::ServingEvidence;
use quorate_core::types::time::Duration;

/// Delivers the messages between n2 and n1, and shows those of n2 to `evidence`.
fn exchange(cluster: &mut TestCluster, evidence: &mut ServingEvidence) {
    for _ in 0..4 {
        for message in cluster.take_in_flight(2, 1) {
            evidence.on_message(&message);
            cluster.receive(1, 2, message);
        }
        cluster.deliver_between(1, 2);
    }
}

#[test]
fn restarted_node_gives_no_evidence_until_it_has_a_majority() {
    let (mut cluster, mut evidence) = (TestCluster::new(5), ServingEvidence::default());
    for _ in 0..2 {
        cluster.crash(2);
        cluster.restart(2);
        exchange(&mut cluster, &mut evidence);
        assert_eq!(cluster.hosts[&2].node.standing(), IdentityStatus::Returning);
        assert_eq!(evidence.serving_incarnation(), None);

        cluster.run_for(Duration::from_secs(1));
        // This makes n2 store something, and send to n1.
        cluster.crash(1);
        cluster.restart(1);
        exchange(&mut cluster, &mut evidence);
        assert_eq!(evidence.serving_incarnation(), Some(cluster.hosts[&2].node.sender().unwrap().incarnation));
        cluster.run_for(Duration::from_secs(1));
    }
    evidence.on_connected();
    assert_eq!(evidence.serving_incarnation(), None);
}

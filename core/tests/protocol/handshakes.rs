//! Tests that identity introductions from peers use bounded resources.

use super::harness::{TestCluster, value};
use quorate_core::types::time::Duration;

#[test]
fn pending_introductions_are_bounded_while_disk_is_stalled() {
    let mut cluster = TestCluster::new(3);
    cluster.put(1, "k", "v");
    cluster.hosts.get_mut(&1).unwrap().is_storage_stalled = true;
    cluster.crash(2);
    cluster.crash(3);
    cluster.restart(2);
    let introduction = cluster.take_in_flight(2, 1).remove(0);
    (0..2_000).for_each(|_| cluster.receive(1, 2, introduction.clone()));
    // An introduction with new information is still accepted.
    cluster.restart(3);
    cluster.deliver_between(3, 1);
    cluster.drop_in_flight();

    cluster.release_storage(1);
    cluster.hosts.get_mut(&1).unwrap().is_storage_stalled = false;
    let mut answers = |to| {
        let messages = cluster.take_in_flight(1, to);
        messages.iter().filter(|message| message.body.kind().name() == "Known").count()
    };
    assert_eq!((answers(2), answers(3)), (256, 1));
    cluster.run_for(Duration::from_secs(2));
    assert_eq!(value(&cluster.get(2, "k")), "v");
}

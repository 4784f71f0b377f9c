//! Tests that identity introductions from peers use bounded resources.

use crate::harness::{Cluster, value};
use quorate_core::types::time::Duration;

#[test]
fn introductions_do_not_pile_up_behind_a_disk_that_stands_still() {
    let mut cluster = Cluster::new(3);
    cluster.put(1, "k", "v");
    cluster.hosts.get_mut(&1).unwrap().holds_back = true;
    cluster.crash(2);
    cluster.crash(3);
    cluster.restart(2);
    let introduction = cluster.take_waiting(2, 1).remove(0);
    (0..2_000).for_each(|_| cluster.hear(1, 2, introduction.clone()));
    // An introduction with new information is still accepted.
    cluster.restart(3);
    cluster.deliver_between(3, 1);
    cluster.drop_waiting();

    cluster.release_storage(1);
    cluster.hosts.get_mut(&1).unwrap().holds_back = false;
    let mut answers = |to| {
        let said = cluster.take_waiting(1, to);
        said.iter().filter(|message| message.body.kind().name() == "Known").count()
    };
    assert_eq!((answers(2), answers(3)), (256, 1));
    cluster.run_for(Duration::from_secs(2));
    assert_eq!(value(&cluster.get(2, "k")), "v");
}

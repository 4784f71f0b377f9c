//! Replica rebuild and bulk replay tests: a replica gets its missing data without starving client requests.

use crate::harness::{Cluster, key, told_of_changes};
use quorate_core::cluster::Change;
use quorate_core::io::effect::Outcome;
use quorate_core::types::config::{Config, Member};
use quorate_core::types::id::NodeId;
use quorate_core::types::time::Duration;

const SECOND: Duration = Duration::from_secs(1);

fn write(cluster: &mut Cluster, count: usize) -> Vec<String> {
    let keys: Vec<String> = (0..count).map(|number| format!("k{number}")).collect();
    keys.iter().for_each(|k| assert_eq!(cluster.put(1, k, "v").outcome, Outcome::Stored));
    keys
}

fn has_all(cluster: &Cluster, id: u32, keys: &[String]) -> bool {
    keys.iter().all(|k| cluster.held(id, k).is_some())
}

#[test]
fn a_disk_that_is_brought_much_is_free_for_others_most_of_the_time() {
    for share in [25, 100] {
        let config = Config { repair_interval: Duration::ZERO, refill_share: share, ..told_of_changes() };
        let mut cluster = Cluster::with(3, config);
        cluster.cut(&[3], &[1, 2]);
        let keys = write(&mut cluster, 500);
        cluster.run_for(SECOND);
        // Every disk operation takes one tick.
        let host = cluster.hosts.get_mut(&3).unwrap();
        (host.holds_back, host.is_slow) = (true, true);
        cluster.heal();
        let (mut turns, mut busy) = (0, 0);
        while !has_all(&cluster, 3, &keys) {
            assert!(turns < 1_000, "the replay must finish");
            let before = cluster.hosts[&3].disk.applied();
            cluster.run_for(Duration::from_millis(10));
            busy += usize::from(cluster.hosts[&3].disk.applied() > before);
            turns += usize::from(busy > 0);
        }
        assert_eq!(3 * busy < turns, share == 25, "disk busy in {busy} of {turns} ticks");
    }
}

/// Restarts node 3 on an empty disk and proposes its admission.
fn replace(cluster: &mut Cluster) {
    cluster.crash(3);
    cluster.come_back_blank(3, 777);
    cluster.run_for(SECOND);
    cluster.heard.clear();
    let incarnation = cluster.hosts[&3].node.sender().unwrap().incarnation;
    let member = Member::new(NodeId(3), "z", "r3".to_owned());
    cluster.propose(1, &Change::Admit { member, address: String::new(), incarnation });
}

#[test]
fn what_several_hold_of_a_lost_disk_is_brought_once() {
    let mut cluster = Cluster::deciding(3);
    cluster.run_for(SECOND);
    let keys = write(&mut cluster, 400);
    replace(&mut cluster);
    cluster.run_for(Duration::from_secs(10));
    assert_eq!(cluster.hosts[&3].node.refilling(), 0);
    assert!(has_all(&cluster, 3, &keys));
    let brought = cluster.heard.iter().filter(|kind| kind.name() == "Hint").count();
    assert!(brought < keys.len() + keys.len() / 4, "{brought} records were streamed for {} keys", keys.len());
}

#[test]
fn a_partition_that_cannot_be_filled_is_in_no_others_way() {
    for cannot in ["k0", "k1", "k2", "k3"] {
        let mut cluster = Cluster::deciding(3);
        cluster.run_for(SECOND);
        write(&mut cluster, 100);
        cluster.cannot_be_brought = Some(key(cannot));
        replace(&mut cluster);
        cluster.run_for(Duration::from_secs(30));
        assert_eq!(cluster.hosts[&3].node.refilling(), 1, "only the partition of {cannot} is still rebuilding");
        cluster.cannot_be_brought = None;
        cluster.run_for(Duration::from_secs(10));
        assert_eq!(cluster.hosts[&3].node.refilling(), 0);
    }
}

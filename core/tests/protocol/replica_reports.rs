//! Tests the replica information in replies, and reads of a node's own replica.

use crate::harness::{Cluster, get, value};
use quorate_core::io::effect::{ClientResponse, Outcome, RequestRefusal, Unavailable};
use quorate_core::io::input::ClientRequest;
use quorate_core::types::id::NodeId;
use quorate_core::types::keyspace::Consistency;
use quorate_core::types::time::Duration;

fn of_own_copy(k: &str) -> ClientRequest {
    ClientRequest { consistency: Consistency::Own, ..get(k) }
}

#[test]
fn a_read_names_the_homes_that_stand_behind_it() {
    let mut cluster = Cluster::new(3);
    cluster.put(1, "k", "v");
    cluster.cut(&[2], &[1, 3]);
    let ClientResponse { acks, mut via, .. } = cluster.get(1, "k");
    via.sort();
    assert_eq!((acks, via), (2, vec![NodeId(1), NodeId(3)]));
}

#[test]
fn each_copy_tells_of_itself_whatever_is_promised_of_its_key() {
    for k in ["reg/k", "k"] {
        let mut cluster = Cluster::new(3);
        cluster.put(1, k, "old");
        cluster.settle();
        cluster.cut(&[3], &[1, 2]);
        let written = cluster.put(1, k, "new").version;
        let behind = cluster.answer(3, of_own_copy(k)).unwrap();
        assert_eq!(value(&behind), "old");
        assert!(behind.version < written && behind.via == [NodeId(3)]);
        let current = cluster.answer(2, of_own_copy(k)).unwrap();
        assert_eq!((value(&current), current.version), ("new".to_owned(), written));
        // Reading a single replica triggers no repair.
        cluster.heal();
        assert_eq!(value(&cluster.answer(3, of_own_copy(k)).unwrap()), "old");
    }
}

#[test]
fn no_other_copy_speaks_for_one_that_is_silent() {
    let mut cluster = Cluster::new(3);
    cluster.put(1, "k", "v");
    cluster.hosts.get_mut(&2).unwrap().holds_back = true;
    let call = cluster.ask(2, of_own_copy("k"));
    cluster.run_for(Duration::from_secs(2));
    let outcome = &cluster.answers[&call].outcome;
    assert!(matches!(outcome, Outcome::Unavailable(Unavailable::TimedOut { have: 0, need: 1 })), "{outcome:?}");
}

#[test]
fn nothing_is_written_to_one_copy_alone() {
    let mut cluster = Cluster::new(3);
    let write = ClientRequest { consistency: Consistency::Own, ..crate::harness::put("k", "v") };
    assert_eq!(cluster.answer(1, write).unwrap().outcome, Outcome::Refused(RequestRefusal::LevelFixed));
}

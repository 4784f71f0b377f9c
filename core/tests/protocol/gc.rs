//! Tombstone GC tests.

use super::harness::{TestCluster, delete, expire, get, key, put, value, with_context, with_ttl, with_version};
use super::one_partition::BATCH_BYTES;
use super::online_changes::{addition, amend, restart_all};
use quorate_core::cluster::{Change, PartitionChange, Step as Move};
use quorate_core::io::effect::{ClientResponse, Outcome};
use quorate_core::io::input::{Command, KeyRequest, Lifetime};
use quorate_core::io::message::gc::{Action, GcMessage, Request};
use quorate_core::io::message::{Body, ConfigLogMessage, HintMessage, ReplicaRequest, Round, Route, TimestampRule};
use quorate_core::io::storage_op::{Step, StoreError, StoreOp};
use quorate_core::types::chain_update::{Condition, Edit};
use quorate_core::types::id::{NodeId, PartitionRef, RequestId};
use quorate_core::types::keyspace::Mode;
use quorate_core::types::operation::{Operation, Ttl};
use quorate_core::types::row::{Row, RowKind};
use quorate_core::types::time::Duration;
use quorate_core::types::transaction::Transaction;
use quorate_core::types::version::{Content, Hlc, Put, Record, Siblings, Summary};
use std::assert_matches;
use std::cell::Cell;
use std::rc::Rc;

const NO_NODES: [u32; 0] = [];
const SECOND: Duration = Duration::from_secs(1);
const DELAY: Duration = Duration::from_secs(2);

fn enable_gc(cluster: &mut TestCluster) {
    cluster.hosts.values_mut().for_each(|host| host.node.set_gc_delay(DELAY));
}

fn collect(cluster: &mut TestCluster) {
    enable_gc(cluster);
    cluster.run_for(Duration::from_secs(8));
}

pub(super) fn call(cluster: &mut TestCluster, on: u32, request: KeyRequest) -> ClientResponse {
    let call = cluster.submit(on, request);
    cluster.deliver();
    cluster.run_until(|cluster| cluster.responses.contains_key(&call));
    cluster.responses[&call].clone()
}

fn holders(cluster: &TestCluster, k: &str) -> Vec<u32> {
    cluster.ids().into_iter().filter(|id| cluster.stored_record(*id, k).is_some()).collect()
}

fn floor(cluster: &TestCluster, on: u32, k: &str) -> Hlc {
    let state = cluster.hosts[&on].node.cluster().unwrap();
    let place = state.locate(&key(k)).unwrap();
    state.gc_floor(place.group, place.partition)
}

/// Delivers a slow write of the key `k` to the fallback, under the epoch that the fallback knows.
fn write_late_to_fallback(cluster: &mut TestCluster, record: Record) {
    let [a, b, _, d] = cluster.roles();
    let sender = cluster.hosts[&a].node.sender().unwrap();
    let request = RequestId { incarnation: sender.incarnation, boot: sender.boot, counter: u64::MAX, slot: 0 };
    let epoch = cluster.hosts[&d].node.cluster().unwrap().partition_epoch(Default::default(), Default::default());
    let (round, stamp, keep_for) = (Round { request, phase: 1, epoch }, TimestampRule::Existing, vec![NodeId(b)]);
    let store = ReplicaRequest::Store {
        round,
        within: SECOND,
        key: key("{p64}k"),
        record,
        stamp,
        keep_for: keep_for.into(),
        route: Route::Direct,
    };
    cluster.inject(a, d, Body::Replica(store));
}

/// Returns a sloppy cluster with a tombstone that is old enough to collect, and the value that it covers.
fn sloppy_with_tombstone(k: &str) -> (TestCluster, Record) {
    let mut cluster = TestCluster::one_partition(Mode::Lww, true);
    let [a, .., d] = cluster.roles();
    if cluster.hosts[&d].node.leader().1 == Some(NodeId(d)) {
        cluster.handle(d, quorate_core::Input::HandOver);
    }
    call(&mut cluster, a, put(k, "v"));
    let record = cluster.stored_record(a, k).unwrap().clone();
    call(&mut cluster, a, delete(k));
    cluster.run_for(DELAY + SECOND);
    (cluster, record)
}

#[test]
fn tombstones_and_expired_values_are_purged_after_the_delay_in_every_mode() {
    let mut cluster = TestCluster::with_leader(4);
    let prefixes = ["", "reg/", "sib/", "any/", "anysib/", "cas/"];
    enable_gc(&mut cluster);
    for round in 1..=2 {
        for prefix in prefixes {
            call(&mut cluster, 1, put(&format!("{prefix}{{a}}live{round}"), "v"));
            call(&mut cluster, 1, put(&format!("{prefix}{{a}}deleted"), "v"));
            call(&mut cluster, 2, delete(&format!("{prefix}{{a}}deleted")));
            call(&mut cluster, 3, with_ttl(put(&format!("{prefix}{{a}}expired"), "v"), Lifetime::For(SECOND)));
        }
        cluster.run_for(SECOND);
        prefixes.iter().for_each(|prefix| assert_eq!(holders(&cluster, &format!("{prefix}{{a}}deleted")).len(), 3));
        collect(&mut cluster);
        for prefix in prefixes {
            assert_eq!(holders(&cluster, &format!("{prefix}{{a}}deleted")), NO_NODES, "{prefix}");
            assert_eq!(holders(&cluster, &format!("{prefix}{{a}}expired")), NO_NODES, "{prefix}");
            assert_eq!(value(&call(&mut cluster, 4, get(&format!("{prefix}{{a}}live1")))), "v");
        }
        let statuses = cluster.hosts.values().map(|host| host.node.gc_status());
        let totals = statuses.fold((0, 0), |(left, purged), status| (left + status.tombstones, purged + status.purged));
        // A register takes no TTL.
        assert_eq!(totals, (0, round * 3 * 11));
    }
}

#[test]
fn member_that_is_down_is_named_and_blocks_the_purge() {
    for mode in [Mode::Lww, Mode::Siblings, Mode::Register, Mode::Chain] {
        let mut cluster = TestCluster::one_partition(mode, false);
        let [a, b, c, _] = cluster.roles();
        call(&mut cluster, a, put("{p64}k", "v"));
        cluster.crash(c);
        cluster.run_for(Duration::from_secs(10));
        call(&mut cluster, a, delete("{p64}k"));
        collect(&mut cluster);
        for id in [a, b] {
            let status = cluster.hosts[&id].node.gc_status();
            assert_eq!((status.tombstones, status.blocked_by), (1, vec![NodeId(c)]), "{mode:?}");
        }
        cluster.restart(c);
        collect(&mut cluster);
        assert_eq!(
            (holders(&cluster, "{p64}k"), cluster.hosts[&a].node.gc_status().blocked_by),
            (vec![], vec![]),
            "{mode:?}"
        );
    }
}

#[test]
fn former_replica_that_returns_after_two_rounds_brings_no_value_back() {
    for mode in [Mode::Lww, Mode::Siblings, Mode::Register, Mode::Chain] {
        let mut cluster = TestCluster::one_partition(mode, false);
        let [a, b, c, d] = cluster.roles();
        ["{p64}first", "{p64}second", "{p64}live"].into_iter().for_each(|k| drop(call(&mut cluster, a, put(k, "v"))));
        cluster.run_for(SECOND);
        cluster.move_to([a, b, d]);
        cluster.run_until(|cluster| cluster.is_settled(a));
        cluster.crash(c);
        cluster.run_for(DELAY);
        for k in ["{p64}first", "{p64}second"] {
            call(&mut cluster, a, delete(k));
            collect(&mut cluster);
            assert_eq!(holders(&cluster, k), [c], "{mode:?}");
        }
        // The partition must be back before its old copy is dropped.
        cluster.hosts.get_mut(&c).unwrap().fails_cleanup = true;
        cluster.restart(c);
        cluster.run_for(DELAY);
        cluster.move_to([a, b, c]);
        cluster.run_until(|cluster| cluster.is_settled(a));
        assert_eq!(
            ["{p64}first", "{p64}second", "{p64}live"].map(|k| cluster.stored_record(c, k).is_some()),
            [false, false, true],
            "{mode:?}"
        );
    }
}

#[test]
fn former_replica_does_not_replay_a_deleted_value() {
    let mut cluster = TestCluster::one_partition(Mode::Lww, false);
    let [a, b, c, d] = cluster.roles();
    call(&mut cluster, a, put("{p64}k", "v"));
    cluster.blocked_replay_key = Some(key("{p64}k"));
    cluster.request_hint(c, b, "{p64}k");
    cluster.move_to([a, b, d]);
    cluster.run_until(|cluster| cluster.is_settled(a));
    call(&mut cluster, a, delete("{p64}k"));
    collect(&mut cluster);
    cluster.blocked_replay_key = None;
    cluster.run_for(Duration::from_secs(5));
    assert_eq!(holders(&cluster, "{p64}k"), NO_NODES);
}

#[test]
fn new_generation_drops_a_salvaged_value_whose_tombstone_is_purged() {
    let mut cluster = TestCluster::one_partition(Mode::Lww, false);
    let [a, _, c, _] = cluster.roles();
    call(&mut cluster, a, put("{p64}k", "v"));
    let record = cluster.stored_record(c, "{p64}k").unwrap().clone();
    call(&mut cluster, a, delete("{p64}k"));
    collect(&mut cluster);
    let row = Row::data(Default::default(), Default::default(), key("{p64}k"));
    cluster.hosts.get_mut(&c).unwrap().disk.execute(StoreOp::step(Step::Merge { row, record }));
    cluster.change_partition(a, Move::Out { node: NodeId(c) });
    cluster.run_until(|cluster| cluster.is_settled(a));
    assert_eq!(holders(&cluster, "{p64}k"), NO_NODES);
}

#[test]
fn retry_below_the_floor_succeeds_only_if_its_value_is_still_stored() {
    for mode in [Mode::Lww, Mode::Siblings, Mode::Register] {
        let mut cluster = TestCluster::one_partition(mode, false);
        let [live, deleted] = ["{p64}live", "{p64}deleted"].map(|k| call(&mut cluster, 1, put(k, "v")).version);
        call(&mut cluster, 1, delete("{p64}deleted"));
        collect(&mut cluster);
        assert_eq!(
            call(&mut cluster, 2, with_version(put("{p64}live", "v"), live)).outcome,
            Outcome::Stored,
            "{mode:?}"
        );
        let retry = call(&mut cluster, 2, with_version(put("{p64}deleted", "v"), deleted));
        assert_eq!(
            (retry.outcome, retry.version, holders(&cluster, "{p64}deleted")),
            (Outcome::Unknown, deleted, vec![])
        );
    }
}

#[test]
fn shared_version_below_the_floor_is_not_stored() {
    let mut cluster = TestCluster::one_partition(Mode::Lww, false);
    let version = call(&mut cluster, 1, put("{p64}first", "v")).version;
    call(&mut cluster, 1, delete("{p64}deleted"));
    collect(&mut cluster);

    let command = Command::PutAt { value: "v".into(), version, context: None };
    let response = call(&mut cluster, 2, KeyRequest { command, ..get("{p64}deleted") });
    assert_eq!((response.outcome, holders(&cluster, "{p64}deleted")), (Outcome::Unmet { held: None }, vec![]));
    assert_eq!(response.version.hlc, floor(&cluster, 2, "{p64}deleted"));
}

#[test]
fn ttl_change_of_an_old_value_survives_a_fence() {
    let mut cluster = TestCluster::one_partition(Mode::Lww, false);
    let [a, ..] = cluster.roles();
    call(&mut cluster, a, put("{p64}k", "v"));
    call(&mut cluster, a, delete("{p64}other"));
    cluster.run_for(Duration::from_secs(3));
    cluster.dropped_kind = Some("Store");
    let change = cluster.submit(a, expire("{p64}k", Some(Duration::from_secs(100))));
    cluster.deliver();
    enable_gc(&mut cluster);
    cluster.run_until(|cluster| floor(cluster, a, "{p64}k") > Hlc::ZERO);
    assert!(!cluster.responses.contains_key(&change));
    cluster.dropped_kind = None;
    cluster.run_for(SECOND);
    assert_eq!(cluster.responses[&change].outcome, Outcome::Stored);
}

#[test]
fn session_read_is_answered_after_its_deletion_is_purged() {
    for mode in [Mode::Lww, Mode::Siblings] {
        let mut cluster = TestCluster::one_partition(mode, false);
        call(&mut cluster, 1, put("{p64}k", "v"));
        let context = call(&mut cluster, 1, delete("{p64}k")).context;
        collect(&mut cluster);
        let read = call(&mut cluster, 2, with_context(get("{p64}k"), context));
        assert_eq!((read.outcome, read.version.is_absent()), (Outcome::Missing, true));
    }
}

#[test]
fn session_read_does_not_take_a_value_for_purged_while_its_replica_refuses() {
    let mut cluster = TestCluster::one_partition(Mode::Lww, false);
    let [a, b, c, _] = cluster.roles();
    let context = call(&mut cluster, a, put("{p64}k", "v")).context;
    call(&mut cluster, a, delete("{p64}other"));
    collect(&mut cluster);
    for id in [a, b] {
        let row = Row::data(Default::default(), Default::default(), key("{p64}k"));
        cluster.hosts.get_mut(&id).unwrap().disk.execute(StoreOp::step(Step::Delete { row }));
    }

    cluster.hosts.get_mut(&c).unwrap().failing_reads = Some((RowKind::Data, StoreError::Io));
    let read = with_context(get("{p64}k"), context);
    assert_ne!(call(&mut cluster, a, read.clone()).outcome, Outcome::Missing);
    cluster.hosts.get_mut(&c).unwrap().failing_reads = None;
    assert_eq!(value(&call(&mut cluster, a, read)), "v");
}

#[test]
fn keys_stay_writable_when_wrong_clocks_have_put_the_floor_in_the_future() {
    for mode in [Mode::Lww, Mode::Siblings, Mode::Register] {
        let mut cluster = TestCluster::one_partition(mode, false);
        cluster.set_wall_clock_offsets(&[1, 2, 3, 4], 3_600_000_000);
        call(&mut cluster, 1, put("{p64}k", "v"));
        call(&mut cluster, 1, delete("{p64}k"));
        collect(&mut cluster);
        cluster.set_wall_clock_offsets(&[1, 2, 3, 4], 0);
        assert_eq!(holders(&cluster, "{p64}k"), NO_NODES);
        for (on, text) in [(4, "a"), (3, "b"), (2, "c"), (1, "d")] {
            let context = call(&mut cluster, on, get("{p64}k")).context;
            let written = call(&mut cluster, on, with_context(put("{p64}k", text), context));
            assert_eq!(written.outcome, Outcome::Stored, "{mode:?}");
            assert!(written.version.hlc > floor(&cluster, on, "{p64}k"));
            assert_eq!(value(&call(&mut cluster, 1, get("{p64}k"))), text, "{mode:?}");
        }
    }
}

#[test]
fn purge_waits_for_a_fallback_that_holds_the_deleted_value() {
    let mut cluster = TestCluster::one_partition(Mode::Lww, true);
    let [a, b, c, d] = cluster.roles();
    cluster.partition(&[a, d], &[b, c]);
    assert_eq!(call(&mut cluster, a, put("{p64}k", "v")).hints, 1);
    cluster.blocked_replay_key = Some(key("{p64}k"));
    cluster.heal();
    cluster.run_for(DELAY);
    call(&mut cluster, a, delete("{p64}k"));
    collect(&mut cluster);
    assert_eq!(holders(&cluster, "{p64}k").len(), 3);
    assert!(cluster.hosts[&a].node.gc_status().blocked_by.contains(&NodeId(d)));
    cluster.blocked_replay_key = None;
    collect(&mut cluster);
    assert_eq!(holders(&cluster, "{p64}k"), NO_NODES);
}

#[test]
fn late_write_to_a_fallback_does_not_outlive_the_purge() {
    let (mut cluster, record) = sloppy_with_tombstone("{p64}k");
    let [a, .., d] = cluster.roles();
    // The fallback learns of the fence late, and takes the write just before.
    cluster.hold(move |to, body| {
        to == d && matches!(body, Body::ConfigLog(ConfigLogMessage::Append { .. } | ConfigLogMessage::Entries { .. }))
    });
    enable_gc(&mut cluster);
    cluster.run_until(|cluster| floor(cluster, a, "{p64}k") > Hlc::ZERO);
    cluster.run_for(Duration::from_millis(100));
    write_late_to_fallback(&mut cluster, record);
    cluster.hold(|_, body| matches!(body, Body::Hint(HintMessage::Bring { .. })));
    cluster.run_until(TestCluster::is_holding);
    let handoffs = cluster.hold(|_, _| false);
    collect(&mut cluster);
    for (from, to, duplicate) in handoffs {
        cluster.inject(from, to, Body::Hint(HintMessage::Offer));
        cluster.receive(to, from, duplicate);
    }
    assert_eq!(holders(&cluster, "{p64}k"), NO_NODES);
}

#[test]
fn old_value_on_a_fallback_is_handed_off_but_not_written_back() {
    let (mut cluster, record) = sloppy_with_tombstone("{p64}other");
    let [a, b, c, d] = cluster.roles();
    collect(&mut cluster);
    write_late_to_fallback(&mut cluster, record);
    cluster.partition(&[a, d], &[b, c]);
    assert_eq!((value(&call(&mut cluster, a, get("{p64}k"))), holders(&cluster, "{p64}k")), ("v".to_owned(), vec![]));
    cluster.heal();
    cluster.run_until(|cluster| holders(cluster, "{p64}k").contains(&b));
}

#[test]
fn hint_that_was_read_before_a_fence_is_read_again() {
    let mut cluster = TestCluster::one_partition(Mode::Lww, false);
    let [a, b, c, _] = cluster.roles();
    // The first record fills the window, so the second one is read and waits.
    for k in ["{p64}first", "{p64}second"] {
        call(&mut cluster, a, put(k, &"v".repeat(BATCH_BYTES as usize)));
        cluster.request_hint(c, b, k);
    }
    cluster.hold(|_, body| matches!(body, Body::Hint(HintMessage::Taken { .. })));
    cluster.run_until(TestCluster::is_holding);
    call(&mut cluster, a, delete("{p64}second"));
    cluster.hosts.get_mut(&a).unwrap().node.set_gc_delay(Duration::from_micros(1));
    cluster.run_until(|cluster| holders(cluster, "{p64}second").is_empty());
    cluster.hold(|_, _| false);
    cluster.run_for(Duration::from_secs(5));
    assert_eq!(holders(&cluster, "{p64}second"), NO_NODES);
}

#[test]
fn replay_that_a_fence_ends_starts_again_at_once() {
    for mode in [Mode::Lww, Mode::Siblings, Mode::Register] {
        let mut cluster = TestCluster::one_partition(mode, false);
        let [a, b, c, _] = cluster.roles();
        call(&mut cluster, a, put("{p64}hinted", "v"));
        cluster.request_hint(c, b, "{p64}hinted");

        let offers = Rc::new(Cell::new(0));
        let counter = Rc::clone(&offers);
        cluster.hold(move |_, body| {
            counter.set(counter.get() + u32::from(*body == Body::Hint(HintMessage::Offer)));
            matches!(body, Body::Hint(HintMessage::Taken { .. }))
        });
        cluster.run_until(TestCluster::is_holding);

        call(&mut cluster, a, put("{p64}deleted", "v"));
        call(&mut cluster, a, delete("{p64}deleted"));
        cluster.hosts.get_mut(&a).unwrap().node.set_gc_delay(Duration::from_micros(1));
        let offers_before_fence = Cell::new(0);
        cluster.run_until(|cluster| {
            let is_fenced = [a, b, c].iter().any(|&id| floor(cluster, id, "{p64}hinted") > Hlc::ZERO);
            if !is_fenced {
                offers_before_fence.set(offers.get());
            }
            is_fenced
        });

        cluster.run_for(Duration::from_millis(30));
        assert!(offers.get() > offers_before_fence.get(), "{mode:?}");
    }
}

#[test]
fn deletion_reaches_every_replica_before_its_purge_and_a_later_write_survives() {
    let mut cluster = TestCluster::one_partition(Mode::Lww, false);
    let [a, _, c, _] = cluster.roles();
    call(&mut cluster, a, put("{p64}missed", "v"));
    cluster.blocked_replay_key = Some(key("{p64}missed"));
    let is_missed = move |to, body: &Body| {
        to == c && matches!(body, Body::Replica(request) if *request.key() == key("{p64}missed"))
    };
    cluster.hold(is_missed);
    ["{p64}missed", "{p64}rewritten"].into_iter().for_each(|k| drop(call(&mut cluster, a, delete(k))));
    cluster.run_for(DELAY + SECOND);
    enable_gc(&mut cluster);
    cluster.run_until(|cluster| floor(cluster, a, "{p64}missed") > Hlc::ZERO);
    call(&mut cluster, a, put("{p64}rewritten", "v"));
    collect(&mut cluster);
    assert_eq!((holders(&cluster, "{p64}missed"), holders(&cluster, "{p64}rewritten").len()), (vec![], 3));
}

#[test]
fn context_of_a_write_is_as_new_as_every_event_in_it() {
    let put_at = |version: &str, content| {
        let (version, seen) = (version.parse().unwrap(), Summary::ABSENT);
        Put { version, content, ends: None, seen, values_max: 9, bytes_max: 999, is_alone: false }
    };
    let (newer, older) = (put_at("90.n1.i1.1", Content::Tombstone), put_at("20.n2.i2.1", Content::Value("v".into())));
    let stored = Siblings::apply_put(None, &newer).unwrap().record;
    let context = Siblings::apply_put(Some(stored), &older).unwrap().seen.unwrap();
    assert!(context.covers(&Summary::of_event(newer.version)));
    assert_eq!(context.newest(), newer.version);
}

#[test]
fn change_of_the_replicas_is_not_taken_for_a_fence() {
    let mut cluster = TestCluster::one_partition(Mode::Lww, false);
    let [a, _, c, _] = cluster.roles();
    cluster.handle(a, quorate_core::Input::HandOver);
    call(&mut cluster, a, delete("{p64}k"));
    cluster.hold(|_, body| matches!(body, Body::ConfigLog(ConfigLogMessage::Propose { .. })));
    enable_gc(&mut cluster);
    cluster.run_until(TestCluster::is_holding);
    let leader = cluster.hosts.values().find_map(|host| host.node.leader().1).unwrap();
    cluster.change_partition(leader.0, Move::Out { node: NodeId(c) });
    cluster.run_for(DELAY);
    assert_eq!((holders(&cluster, "{p64}k").len(), floor(&cluster, a, "{p64}k")), (3, Hlc::ZERO));
}

#[test]
fn live_value_below_the_floor_is_still_repaired() {
    let mut cluster = TestCluster::one_partition(Mode::Lww, false);
    let [a, _, c, _] = cluster.roles();
    call(&mut cluster, a, put("{p64}k", "v"));
    call(&mut cluster, a, delete("{p64}other"));
    collect(&mut cluster);
    let row = Row::data(Default::default(), Default::default(), key("{p64}k"));
    cluster.hosts.get_mut(&c).unwrap().disk.execute(StoreOp::step(Step::Delete { row }));
    cluster.request_hint(a, c, "{p64}k");
    cluster.run_until(|cluster| holders(cluster, "{p64}k").contains(&c));
}

#[test]
fn coordinator_that_learns_an_epoch_from_a_replica_learns_its_floor() {
    let mut cluster = TestCluster::one_partition(Mode::Lww, false);
    let [a, .., d] = cluster.roles();
    cluster.hold(move |to, body| to == d && matches!(body, Body::ConfigLog(_)));
    let version = call(&mut cluster, a, put("{p64}k", "v")).version;
    call(&mut cluster, a, delete("{p64}k"));
    collect(&mut cluster);
    assert_eq!(floor(&cluster, d, "{p64}k"), Hlc::ZERO);
    let retry = call(&mut cluster, d, with_version(put("{p64}k", "v"), version));
    assert_eq!((retry.outcome, holders(&cluster, "{p64}k")), (Outcome::Unknown, vec![]));
}

#[test]
fn tombstone_that_replaces_a_confirmed_one_is_not_purged_with_it() {
    let mut cluster = TestCluster::one_partition(Mode::Lww, false);
    let [a, ..] = cluster.roles();
    ["{p64}k", "{p64}other"].into_iter().for_each(|k| drop(call(&mut cluster, a, delete(k))));
    enable_gc(&mut cluster);
    cluster.run_until(|cluster| floor(cluster, a, "{p64}k") > Hlc::ZERO);
    call(&mut cluster, a, delete("{p64}k"));
    cluster.run_for(SECOND);
    assert_eq!(["{p64}k", "{p64}other"].map(|k| holders(&cluster, k).len()), [3, 0]);
}

#[test]
fn change_of_the_replicas_is_not_taken_for_the_second_fence() {
    let (mut cluster, _) = sloppy_with_tombstone("{p64}k");
    let [a, _, c, _] = cluster.roles();
    cluster.handle(a, quorate_core::Input::HandOver);
    cluster.run_for(SECOND);
    enable_gc(&mut cluster);
    cluster.run_until(|cluster| floor(cluster, a, "{p64}k") > Hlc::ZERO);
    cluster.hold(|_, body| matches!(body, Body::ConfigLog(ConfigLogMessage::Propose { .. })));
    cluster.run_until(TestCluster::is_holding);
    let leader = cluster.hosts.values().find_map(|host| host.node.leader().1).unwrap();
    cluster.change_partition(leader.0, Move::Out { node: NodeId(c) });
    cluster.run_for(DELAY);
    assert_eq!(holders(&cluster, "{p64}k").len(), 3);
}

#[test]
fn read_forgets_the_replies_from_before_a_fence() {
    let mut cluster = TestCluster::one_partition(Mode::Lww, false);
    let [a, .., d] = cluster.roles();
    call(&mut cluster, a, put("{p64}k", "v"));
    let read = cluster.submit(d, get("{p64}k"));
    cluster.deliver_between(d, a);
    cluster.deliver_between(a, d);
    cluster.drop_in_flight();
    cluster.dropped_kind = Some("Query");
    call(&mut cluster, a, delete("{p64}k"));
    cluster.hosts.get_mut(&a).unwrap().node.set_gc_delay(Duration::from_micros(1));
    cluster.run_until(|cluster| holders(cluster, "{p64}k").is_empty());
    cluster.dropped_kind = None;
    cluster.run_for(SECOND);
    assert_eq!((&cluster.responses[&read].outcome, holders(&cluster, "{p64}k")), (&Outcome::Missing, vec![]));
}

#[test]
fn versions_of_a_purged_key_keep_rising_in_new_keyspaces() {
    for (prefix, mode) in [("cas/", Mode::Chain), ("reg/", Mode::Register), ("", Mode::Lww)] {
        let (mut cluster, k) = (TestCluster::with_leader(4), format!("{prefix}a/b/k"));
        call(&mut cluster, 1, put(&k, "v"));
        for nested in ["a/", "a/b/"] {
            let deleted = call(&mut cluster, 1, delete(&k)).version;
            collect(&mut cluster);
            amend(&mut cluster, addition(&format!("{prefix}{nested}"), mode));
            assert!(floor(&cluster, 2, &k) >= deleted.hlc, "{mode:?}");
            assert!(call(&mut cluster, 2, put(&k, nested)).version.hlc > deleted.hlc, "{mode:?}");
            // A chain has no checkpoint yet.
            restart_all(&mut cluster);
            assert_eq!(value(&call(&mut cluster, 3, get(&k))), nested);
        }
        assert_eq!(
            cluster.hosts[&1].node.cluster().unwrap().locate(&key(&k)).unwrap().keyspace.prefix,
            k[..k.len() - 1]
        );
    }
}

#[test]
fn backlog_is_purged_with_pauses_that_follow_the_slowest_replica() {
    let mut cluster = TestCluster::one_partition(Mode::Lww, false);
    let [a, b, ..] = cluster.roles();
    (0..300).for_each(|number| drop(call(&mut cluster, a, delete(&format!("{{p64}}{number}")))));
    cluster.run_for(DELAY + SECOND);
    enable_gc(&mut cluster);
    cluster.run_until(|cluster| floor(cluster, a, "{p64}0") > Hlc::ZERO);
    cluster.pause(b);
    cluster.run_for(Duration::from_millis(100));
    cluster.resume(b);
    cluster.run_for(Duration::from_millis(100));
    let purged = |cluster: &TestCluster| [a, b].map(|id| cluster.hosts[&id].node.gc_status().purged);
    assert_matches!(purged(&cluster), [0, 1..300], "{:?}", purged(&cluster));
    collect(&mut cluster);
    assert_eq!(purged(&cluster), [300; 2]);
}

#[test]
fn expiry_of_a_sibling_does_not_keep_a_salvaged_value() {
    // The expiry must fall between two storage operations of the screening.
    for wait_millis in (1_300..1_500).step_by(10) {
        let mut cluster = TestCluster::one_partition(Mode::Siblings, false);
        let [a, b, c, _] = cluster.roles();
        call(&mut cluster, a, put("{p64}k", "deleted"));
        let record = cluster.stored_record(c, "{p64}k").unwrap().clone();
        call(&mut cluster, a, delete("{p64}k"));
        collect(&mut cluster);
        call(&mut cluster, b, with_ttl(put("{p64}k", "expiring"), Lifetime::For(SECOND)));
        cluster.run_for(Duration::from_millis(wait_millis));
        let (row, host) =
            (Row::data(Default::default(), Default::default(), key("{p64}k")), cluster.hosts.get_mut(&c).unwrap());
        host.disk.execute(StoreOp::step(Step::Merge { row, record }));
        host.is_storage_stalled = true;
        let change = PartitionChange {
            group: Default::default(),
            partition: Default::default(),
            step: Move::Out { node: NodeId(c) },
        };
        cluster.propose(a, &Change::Partitions(vec![change]));
        for _ in 0..100 {
            cluster.run_for(Duration::from_millis(10));
            (0..cluster.hosts[&c].pending_storage.len()).for_each(|_| cluster.complete_next_storage_op(c));
        }
        assert!(cluster.stored_record(c, "{p64}k").is_none_or(Record::is_deleted), "{wait_millis} ms");
    }
}

/// A collector skips a partition while a replica is rebuilt, but the replica must not rely on that.
#[test]
fn replica_confirms_no_tombstone_while_it_is_screened() {
    let mut cluster = TestCluster::one_partition(Mode::Siblings, false);
    let [a, b, c, _] = cluster.roles();
    call(&mut cluster, a, put("{p64}k", "deleted"));
    let record = cluster.stored_record(c, "{p64}k").unwrap().clone();
    call(&mut cluster, a, delete("{p64}k"));
    collect(&mut cluster);
    call(&mut cluster, b, put("{p64}k", "later"));
    call(&mut cluster, b, delete("{p64}k"));
    let page = vec![(key("{p64}k"), cluster.stored_record(b, "{p64}k").unwrap().encode())];

    // The third replica is left with only the old value.
    let row = Row::data(Default::default(), Default::default(), key("{p64}k"));
    let partition = PartitionRef::new(row.range.group, row.range.partition);
    let host = cluster.hosts.get_mut(&c).unwrap();
    host.disk.execute(StoreOp::step(Step::Delete { row: row.clone() }));
    host.disk.execute(StoreOp::step(Step::Merge { row, record }));
    host.is_storage_stalled = true;
    let step = Move::Out { node: NodeId(c) };
    let change = PartitionChange { group: partition.group, partition: partition.id, step };
    cluster.propose(a, &Change::Partitions(vec![change]));

    // Its screening has scanned the row, and the purge waits for the disk.
    let is_purge = |op: &StoreOp| matches!(op, StoreOp::Apply { steps } if matches!(steps.first, Step::Purge { .. }));
    let is_purging = (0..100).any(|_| {
        cluster.run_for(Duration::from_millis(10));
        while cluster.hosts[&c].pending_storage.front().is_some_and(|(_, op)| !is_purge(op)) {
            cluster.complete_next_storage_op(c);
        }
        !cluster.hosts[&c].pending_storage.is_empty()
    });
    assert!(is_purging);

    let sender = cluster.hosts[&a].node.sender().unwrap();
    let id = RequestId { incarnation: sender.incarnation, boot: sender.boot, counter: u64::MAX, slot: 0 };
    let epoch = cluster.hosts[&c].node.cluster().unwrap().partition_epoch(partition.group, partition.id);
    let request = Request { partition, epoch, action: Action::Confirm(page) };
    let pending = cluster.hosts[&c].pending_storage.len();
    cluster.inject(a, c, Body::Gc(GcMessage::Request(id, request)));
    // A merge ahead of the purge would change the row, and the purge would then leave the old value in it.
    assert_eq!(cluster.hosts[&c].pending_storage.len(), pending);
}

/// Reads a missing key through node `on`, and returns a transaction that watches it.
fn watch(cluster: &mut TestCluster, on: u32, k: &str) -> Transaction {
    let read = call(cluster, on, get(k));
    assert_eq!(read.outcome, Outcome::Missing);
    let position = cluster.hosts[&on].node.chain_position(&key(k)).unwrap();
    let write = Operation::Write { when: Condition::Always, then: Edit::Put("exec".into()), ttl: Ttl::Clear };
    Transaction::new(vec![write]).with_results().watching_missing(read.version, position)
}

/// Returns whether a transaction is applied, and checks that its results and the key agree.
fn exec(cluster: &mut TestCluster, on: u32, k: &str, transaction: &Transaction) -> bool {
    let request = KeyRequest { command: Command::from(transaction.clone()), ..get(k) };
    let outcome = call(cluster, on, request).outcome;
    let Outcome::Evaluated { is_applied, .. } = outcome else { panic!("{outcome:?}") };
    assert_eq!(outcome.results(transaction).is_some(), is_applied);
    assert_eq!(value(&call(cluster, on, get(k))) == "exec", is_applied);
    is_applied
}

#[test]
fn watch_of_a_missing_key_notices_a_write_that_was_purged() {
    let mut cluster = TestCluster::one_partition(Mode::Chain, false);
    for on in cluster.roles() {
        let keys = ["deleted", "expired", "deleted twice"].map(|name| format!("{{p64}}{name} {on}"));
        call(&mut cluster, on, delete(&keys[2]));
        let watches = keys.each_ref().map(|k| watch(&mut cluster, on, k));
        call(&mut cluster, 1, with_ttl(put(&keys[1], "v"), Lifetime::For(SECOND)));
        for k in [&keys[0], &keys[2]] {
            call(&mut cluster, 1, put(k, "v"));
            call(&mut cluster, 1, delete(k));
        }
        cluster.run_for(DELAY);
        collect(&mut cluster);
        for (k, transaction) in keys.iter().zip(&watches) {
            assert!(holders(&cluster, k).is_empty() && !exec(&mut cluster, on, k, transaction), "{k}");
            let again = watch(&mut cluster, on, k);
            assert!(exec(&mut cluster, on, k, &again), "{k}");
        }
    }
}

#[test]
fn watch_of_a_missing_key_survives_the_purge_of_earlier_deletes() {
    let mut cluster = TestCluster::one_partition(Mode::Chain, false);
    let [_, member, ..] = cluster.roles();
    let keys = ["{p64}deleted", "{p64}never written"];
    for k in [keys[0], "{p64}neighbour"] {
        call(&mut cluster, member, delete(k));
    }
    let watches = keys.map(|k| watch(&mut cluster, member, k));
    call(&mut cluster, member, put("{p64}other", "v"));
    collect(&mut cluster);
    assert!(floor(&cluster, member, keys[0]) > Hlc::ZERO && holders(&cluster, keys[0]).is_empty());
    for (k, transaction) in keys.into_iter().zip(&watches) {
        assert!(exec(&mut cluster, member, k, transaction), "{k}");
    }
}

#[test]
fn watch_of_a_missing_key_is_not_compared_with_the_chain_of_a_new_keyspace() {
    let mut cluster = TestCluster::with_leader(3);
    let k = "cas/new/{p}k";
    (0..20).for_each(|_| drop(call(&mut cluster, 1, put("cas/{p}other", "v"))));
    let transaction = watch(&mut cluster, 1, k);
    amend(&mut cluster, addition("cas/new/", Mode::Chain));
    cluster.run_for(Duration::from_secs(5));
    assert!(call(&mut cluster, 1, put(k, "v")).version.hlc.as_ticks() < 20, "the key has a new chain");
    call(&mut cluster, 1, delete(k));
    collect(&mut cluster);
    assert!(call(&mut cluster, 1, get(k)).version.is_absent());
    assert!(!exec(&mut cluster, 1, k, &transaction));
}

#[test]
fn lag_rises_while_a_replica_is_down_and_returns_to_zero() {
    for mode in [Mode::Lww, Mode::Chain] {
        let mut cluster = TestCluster::one_partition(mode, false);
        let [a, _, c, _] = cluster.roles();
        let lag = |cluster: &TestCluster| cluster.hosts[&a].node.gc_status().lag;
        enable_gc(&mut cluster);
        for number in 0..5 {
            call(&mut cluster, a, delete(&format!("{{p64}}{number}")));
            cluster.run_for(SECOND);
            assert_eq!(lag(&cluster), Duration::ZERO, "{mode:?}");
        }

        cluster.crash(c);
        call(&mut cluster, a, delete("{p64}k"));
        cluster.run_until(|cluster| lag(cluster) > Duration::from_secs(10));

        cluster.restart(c);
        cluster.run_until(|cluster| lag(cluster) == Duration::ZERO && cluster.stored_record(a, "{p64}k").is_none());
    }
}

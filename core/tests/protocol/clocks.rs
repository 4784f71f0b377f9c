//! Clock fault tests: no acknowledged write stays invisible, and writes resume automatically once the clocks are
//! corrected.

use super::harness::{TestCluster, get, put, scripted_config, value, with_context, with_version};
use quorate_core::io::effect::{ClockNotice, Notice, Outcome, RequestRefusal, Unavailable};
use quorate_core::io::input::{Input, KeyRequest};
use quorate_core::io::message::{Body, ReplicaRequest, Round, Route, TimestampRule};
use quorate_core::types::config::Config;
use quorate_core::types::id::NodeId;
use quorate_core::types::keyspace::Consistency;
use quorate_core::types::time::Duration;
use quorate_core::types::version::{CausalContext, Content, Hlc, Record, Version};

const SECOND: Duration = Duration::from_secs(1);
const HOUR: i64 = 3_600_000_000;

fn at_consistency_one(request: KeyRequest) -> KeyRequest {
    KeyRequest { consistency: Consistency::One, ..request }
}

/// Returns a version that is `ahead` microseconds ahead of the true time.
fn version(cluster: &TestCluster, ahead: u64, template: &Version) -> Version {
    Version { hlc: Hlc::of_wall_clock(cluster.wall_clock(2)).later_by(Duration::from_micros(ahead)), ..*template }
}

/// Stores an existing version on node `to`, as a repair would.
pub(crate) fn store_as_repair(cluster: &mut TestCluster, to: u32, k: &str, version: Version, value: &'static str) {
    store_for(cluster, (to, Vec::new()), k, version, value);
}

/// Like [`store_as_repair`]. If there are `targets`, node `to` stores the value as their fallback.
pub(crate) fn store_for(
    cluster: &mut TestCluster,
    (to, targets): (u32, Vec<NodeId>),
    k: &str,
    version: Version,
    value: &'static str,
) {
    let from = if to == 1 { 2 } else { 1 };
    let request = quorate_core::types::id::RequestId {
        incarnation: Default::default(),
        boot: Default::default(),
        counter: 1,
        slot: 0,
    };
    let round = Round { request, phase: 0, epoch: quorate_core::types::id::Epoch(1) };
    let record = Record::versioned(version, Content::Value(value.into()));
    let (within, timestamp) = (SECOND, TimestampRule::Existing);
    cluster.inject(
        from,
        to,
        Body::Replica(ReplicaRequest::Store {
            round,
            within,
            key: super::harness::key(k),
            record,
            stamp: timestamp,
            keep_for: targets.into(),
            route: Route::Direct,
        }),
    );
}

#[test]
fn node_with_skewed_clock_forwards_writes_or_reports_its_offset() {
    for offset in [HOUR, -HOUR, 2_000_000, -2_000_000] {
        let mut cluster = TestCluster::new(3);
        cluster.hosts.get_mut(&1).unwrap().wall_clock_offset_micros = offset;
        // Detected immediately, because the wall clock jumped relative to the monotonic clock.
        let before = cluster.put(1, "k", "before");
        assert_eq!(before.outcome, Outcome::Stored);
        assert_ne!(before.version.dot.actor.node, NodeId(1), "another replica assigns the version");

        let peers = [NodeId(2), NodeId(3)];
        peers.into_iter().for_each(|peer| cluster.handle(1, Input::PeerLost { peer }));
        let refused = cluster.execute(1, at_consistency_one(put("k", "never"))).unwrap();
        peers.into_iter().for_each(|peer| cluster.handle(1, Input::PeerBack { peer }));
        let Outcome::Unavailable(Unavailable::ClockDoubted { ahead_micros: Some(ahead) }) = refused.outcome else {
            panic!("{offset}: {:?}", refused.outcome)
        };
        assert!((ahead - offset).abs() < 10_000, "reported offset {ahead}, expected {offset}");
        cluster.run_for(SECOND);
        for id in [1, 2, 3] {
            assert_eq!(
                cluster.stored_record(id, "k").map(Record::summary),
                Some(before.version.into()),
                "the rejected write is stored on no replica"
            );
        }
        // The other nodes continue, and node 1 still replicates their writes. It also serves requests that need no
        // clock.
        let written = cluster.put(2, "k", "after");
        assert_eq!((written.outcome, value(&cluster.get(1, "k"))), (Outcome::Stored, "after".into()));
        assert_eq!(cluster.put(1, "reg/x", "a").outcome, Outcome::Stored);
        // Once the clock is corrected, writes resume without intervention.
        cluster.set_wall_clock_offsets(&[1], 0);
        assert_eq!(cluster.put(1, "k", "again").outcome, Outcome::Stored);
        assert_eq!(value(&cluster.get(3, "k")), "again", "{offset}");
    }
}

#[test]
fn isolated_node_keeps_trusting_clock_but_does_not_write_after_restart() {
    let mut cluster = TestCluster::new(3);
    cluster.put(1, "k", "before");
    cluster.partition(&[1], &[2, 3]);
    cluster.run_for(Duration::from_secs(60));
    assert_eq!(cluster.execute(1, at_consistency_one(put("k", "alone"))).unwrap().outcome, Outcome::Stored);
    cluster.crash(1);
    cluster.restart(1);
    cluster.run_for(Duration::from_secs(60));
    // No peer has confirmed yet that the node lost no state.
    for request in [at_consistency_one(put("k", "late")), get("k")] {
        assert_eq!(cluster.execute(1, request).unwrap().outcome, Outcome::Unavailable(Unavailable::Starting));
    }
    cluster.heal();
    cluster.run_for(Duration::from_secs(10));
    assert_eq!(value(&cluster.execute(1, at_consistency_one(get("k"))).unwrap()), "alone");
    assert_eq!(cluster.put(1, "k", "together").outcome, Outcome::Stored);
}

/// A majority of clocks was wrong by the same amount, so its writes were acknowledged. The clocks are then corrected.
#[test]
fn value_written_an_hour_ahead_can_be_overwritten() {
    for (writer, reader) in [(1, 3), (2, 1), (3, 2)] {
        let mut cluster = TestCluster::new(3);
        cluster.set_wall_clock_offsets(&[1, 2], HOUR);
        let future = cluster.put(1, "k", "from the future");
        assert_eq!(future.outcome, Outcome::Stored);
        cluster.set_wall_clock_offsets(&[1, 2], 0);
        let first = cluster.put(writer, "k", "first");
        let second = cluster.put(writer, "k", "second");
        assert_eq!(second.outcome, Outcome::Stored, "{writer}");
        assert!(second.version > future.version);
        assert_eq!(value(&cluster.get(reader, "k")), "second", "{writer}");
        assert!(first.outcome == Outcome::Stored && first.version > future.version, "{first:?}");
        // Writes to another key still take one round trip and are ordered normally.
        assert_eq!(cluster.put(writer, "other", "a").outcome, Outcome::Stored);
        assert_eq!(value(&cluster.get(reader, "other")), "a");
    }
}

#[test]
fn runaway_clock_is_reset_durably_and_reported() {
    let mut cluster = TestCluster::new(3);
    cluster.set_wall_clock_offsets(&[1, 2], HOUR);
    let future = cluster.put(1, "k", "a").version.hlc;
    let is_set_back = |notice: &Notice| matches!(notice, Notice::Clock(ClockNotice::SetBack { .. }));
    assert!(!cluster.hosts[&1].notices.iter().any(is_set_back));
    cluster.set_wall_clock_offsets(&[1, 2], 0);
    assert!(cluster.hosts[&1].notices.iter().any(is_set_back));
    assert!(cluster.hosts[&1].node.clock().unwrap() < future);
    cluster.crash(1);
    cluster.restart(1);
    cluster.run_for(SECOND);
    assert!(cluster.hosts[&1].node.clock().unwrap() < future, "the clock reset survives a restart");
    assert_eq!(cluster.put(1, "other", "b").outcome, Outcome::Stored);
}

/// One replica holds a value from an hour in the future, which the others have never seen.
#[test]
fn future_value_on_one_replica_is_read_consistently_and_can_be_overwritten() {
    let mut cluster = TestCluster::new(3);
    let before = cluster.put(2, "k", "before").version;
    let future = version(&cluster, HOUR as u64, &before);
    store_as_repair(&mut cluster, 1, "k", future, "from the future");
    cluster.partition(&[1], &[3]);
    assert_eq!(cluster.put(2, "k", "y").outcome, Outcome::Stored);
    cluster.heal();
    // Every pair of replicas gives the same answer, whatever repair has propagated so far.
    let seen = value(&cluster.get(1, "k"));
    for id in [2, 3, 1] {
        assert_eq!(value(&cluster.get(id, "k")), seen);
    }
    assert!(cluster.hosts[&3].node.clock().unwrap() < future.hlc, "a future version must not advance the clock");
    assert_eq!(cluster.put(2, "k", "z").outcome, Outcome::Stored);
    assert_eq!(value(&cluster.get(3, "k")), "z");
}

#[test]
fn known_future_version_is_replaced_by_the_first_store_phase() {
    let mut cluster = TestCluster::new(3);
    let before = cluster.put(2, "k", "before").version;
    let future = version(&cluster, HOUR as u64, &before);
    store_as_repair(&mut cluster, 1, "k", future, "from the future");
    assert_eq!(value(&cluster.execute(1, at_consistency_one(get("k"))).unwrap()), "from the future");

    // The write gets its version in its only store phase.
    cluster.hold(
        |_, body| matches!(body, Body::Replica(ReplicaRequest::Store { record, .. }) if record.value_bytes() > 0),
    );
    cluster.submit(1, put("k", "after"));
    cluster.deliver();
    let stores = cluster.hold(|_, _| false);
    let is_above = |body: &Body| matches!(body, Body::Replica(ReplicaRequest::Store { record, .. }) if record.summary().newest() > future);
    assert!(!stores.is_empty() && stores.iter().all(|(_, _, message)| is_above(&message.body)));
}

#[test]
fn future_context_is_accepted_only_if_quorum_has_its_version() {
    let mut cluster = TestCluster::new(3);
    let before = cluster.put(2, "k", "before").version;
    let future = version(&cluster, HOUR as u64, &before);
    for (request, outcome) in [
        (with_context(put("k", "a"), CausalContext::of(future.into())), None),
        (with_version(put("k", "a"), future), Some(Outcome::Unknown)),
    ] {
        let forged = cluster.execute(3, request).unwrap().outcome;
        let is_refused = matches!(forged, Outcome::Refused(RequestRefusal::VersionAhead { .. }));
        assert!(is_refused && outcome.is_none() || Some(&forged) == outcome.as_ref(), "{forged:?}");
    }
    assert_eq!(value(&cluster.get(1, "k")), "before");
    for id in [1, 2] {
        store_as_repair(&mut cluster, id, "k", future, "from the future");
    }
    let read = cluster.get(3, "k");
    assert_eq!(value(&read), "from the future");
    let written = cluster.execute(3, with_context(put("k", "after it"), read.context)).unwrap();
    assert_eq!((written.outcome, value(&cluster.get(1, "k"))), (Outcome::Stored, "after it".into()));
}

#[test]
fn write_at_consistency_one_replaces_a_future_value_on_its_replica() {
    let mut cluster = TestCluster::new(3);
    let before = cluster.put(2, "k", "before").version;
    let future = version(&cluster, HOUR as u64, &before);
    store_as_repair(&mut cluster, 2, "k", future, "from the future");
    cluster.partition(&[2], &[1]);
    let call = cluster.submit(2, at_consistency_one(put("k", "hidden")));
    cluster.deliver();
    let answer = &cluster.responses[&call];
    assert!(answer.outcome == Outcome::Stored && answer.version > future && answer.superseded.is_none(), "{answer:?}");
}

#[test]
fn write_that_waits_for_a_slow_lease_gets_the_timestamp_of_its_arrival() {
    // A disk that stalls for a whole request timeout would be reported as broken, and the write forwarded.
    let mut cluster = TestCluster::with(3, Config { request_timeout: Duration::from_secs(20), ..scripted_config() });
    cluster.run_for(SECOND);
    cluster.hosts.get_mut(&1).unwrap().is_storage_stalled = true;
    let arrival = Hlc::of_wall_clock(cluster.wall_clock(1));
    let call = cluster.submit(1, put("k", "first"));
    cluster.run_for(Duration::from_secs(3));
    // This moves the clock of node 1 beyond the bound too.
    assert_eq!(cluster.put(2, "other", "second").outcome, Outcome::Stored);
    cluster.complete_next_storage_op(1);
    cluster.deliver();
    assert_eq!((&cluster.responses[&call].outcome, cluster.responses[&call].version.hlc), (&Outcome::Stored, arrival));
}

#[test]
fn write_is_forwarded_when_its_lease_takes_half_of_the_timeout() {
    let mut cluster = TestCluster::new(3);
    cluster.run_for(SECOND);
    cluster.hosts.get_mut(&1).unwrap().is_storage_stalled = true;
    let call = cluster.submit(1, put("k", "v"));
    cluster.run_for(Duration::from_millis(400));
    assert!(!cluster.responses.contains_key(&call));
    cluster.run_for(Duration::from_millis(200));
    assert_eq!(cluster.responses[&call].outcome, Outcome::Stored);
    cluster.hosts.get_mut(&1).unwrap().is_storage_stalled = false;
    cluster.release_storage(1);
    cluster.deliver();
    assert_eq!(cluster.get(1, "k").version, cluster.responses[&call].version, "the write has only one version");
}

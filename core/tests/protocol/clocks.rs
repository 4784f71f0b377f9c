//! Clock fault tests: no acknowledged write stays invisible, and writes resume automatically once the clocks are
//! corrected.

use crate::harness::{Cluster, get, presenting, put, value, with_context};
use quorate_core::io::effect::{ClockNotice, Notice, Outcome, RequestRefusal, Unavailable};
use quorate_core::io::input::ClientRequest;
use quorate_core::io::message::{Body, ReplicaRequest, Round, Route, StampRule};
use quorate_core::types::keyspace::Consistency;
use quorate_core::types::time::Duration;
use quorate_core::types::version::{CausalContext, Content, Hlc, Record, Version};

const SECOND: Duration = Duration::from_secs(1);
const HOUR: i64 = 3_600_000_000;

fn at_one(request: ClientRequest) -> ClientRequest {
    ClientRequest { consistency: Consistency::One, ..request }
}

/// Returns a version that is `ahead` microseconds ahead of the true time.
fn version(cluster: &Cluster, ahead: u64, by: &Version) -> Version {
    Version { hlc: Hlc::of_wall(cluster.wall(2)).later_by(Duration::from_micros(ahead)), ..*by }
}

/// Stores an existing version on node `to`, as a repair would.
pub(crate) fn repair(cluster: &mut Cluster, to: u32, k: &str, version: Version, value: &'static str) {
    let from = if to == 1 { 2 } else { 1 };
    let request = quorate_core::types::id::RequestId {
        incarnation: Default::default(),
        boot: Default::default(),
        counter: 1,
        slot: 0,
    };
    let round = Round { request, phase: 0, epoch: quorate_core::types::id::Epoch(1) };
    let record = Record::stamped(version, Content::Value(value.into()));
    let (within, stamp) = (SECOND, StampRule::Existing);
    cluster.say(
        from,
        to,
        Body::Replica(ReplicaRequest::Store {
            round,
            within,
            key: crate::harness::key(k),
            record,
            stamp,
            keep_for: vec![],
            route: Route::Direct,
        }),
    );
}

#[test]
fn a_node_whose_clock_is_wrong_stamps_nothing_and_says_so() {
    for off in [HOUR, -HOUR, 2_000_000, -2_000_000] {
        let mut cluster = Cluster::new(3);
        let before = cluster.put(2, "k", "before");
        cluster.hosts.get_mut(&1).unwrap().wall_ahead = off;
        // Detected immediately, because the wall clock jumped relative to the monotonic clock.
        let refused = cluster.put(1, "k", "never");
        let Outcome::Unavailable(Unavailable::ClockDoubted { ahead_micros: Some(ahead) }) = refused.outcome else {
            panic!("{off}: {:?}", refused.outcome)
        };
        assert!((ahead - off).abs() < 10_000, "reported offset {ahead}, expected {off}");
        cluster.run_for(SECOND);
        for id in [1, 2, 3] {
            assert_eq!(
                cluster.held(id, "k").map(Record::summary),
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
        cluster.set_walls(&[1], 0);
        assert_eq!(cluster.put(1, "k", "again").outcome, Outcome::Stored);
        assert_eq!(value(&cluster.get(3, "k")), "again", "{off}");
    }
}

#[test]
fn silence_takes_no_trust_away_and_who_starts_alone_counts_for_nothing() {
    let mut cluster = Cluster::new(3);
    cluster.put(1, "k", "before");
    cluster.cut(&[1], &[2, 3]);
    cluster.run_for(Duration::from_secs(60));
    assert_eq!(cluster.answer(1, at_one(put("k", "alone"))).unwrap().outcome, Outcome::Stored);
    cluster.crash(1);
    cluster.restart(1);
    cluster.run_for(Duration::from_secs(60));
    // No peer has confirmed yet that the node lost no state.
    for request in [at_one(put("k", "late")), at_one(get("k"))] {
        assert_eq!(cluster.answer(1, request).unwrap().outcome, Outcome::Unavailable(Unavailable::Starting));
    }
    cluster.heal();
    cluster.run_for(Duration::from_secs(10));
    assert_eq!(value(&cluster.answer(1, at_one(get("k"))).unwrap()), "alone");
    assert_eq!(cluster.put(1, "k", "together").outcome, Outcome::Stored);
}

/// A majority of clocks was wrong by the same amount, so its writes were acknowledged. The clocks are then corrected.
#[test]
fn what_was_written_an_hour_ahead_can_be_replaced() {
    for (writer, reader) in [(1, 3), (2, 1), (3, 2)] {
        let mut cluster = Cluster::new(3);
        cluster.set_walls(&[1, 2], HOUR);
        let far = cluster.put(1, "k", "from the future");
        assert_eq!(far.outcome, Outcome::Stored);
        cluster.set_walls(&[1, 2], 0);
        let first = cluster.put(writer, "k", "first");
        let second = cluster.put(writer, "k", "second");
        assert_eq!(second.outcome, Outcome::Stored, "{writer}");
        assert!(second.version > far.version);
        assert_eq!(value(&cluster.get(reader, "k")), "second", "{writer}");
        // The first write may or may not know of the future version in advance. It must never be acknowledged and then
        // lost.
        match first.outcome {
            Outcome::Stored => assert!(first.version > far.version),
            Outcome::Unknown => assert!(first.superseded.is_some_and(|ahead| ahead.by_micros > 3_500_000_000)),
            other => panic!("{other:?}"),
        }
        // Writes to another key still take one round trip and are ordered normally.
        assert_eq!(cluster.put(writer, "other", "a").outcome, Outcome::Stored);
        assert_eq!(value(&cluster.get(reader, "other")), "a");
    }
}

#[test]
fn a_clock_that_had_run_away_goes_back_durably_and_tells() {
    let mut cluster = Cluster::new(3);
    cluster.set_walls(&[1, 2], HOUR);
    let far = cluster.put(1, "k", "a").version.hlc;
    let is_set_back = |notice: &Notice| matches!(notice, Notice::Clock(ClockNotice::SetBack { .. }));
    assert!(!cluster.hosts[&1].notices.iter().any(is_set_back));
    cluster.set_walls(&[1, 2], 0);
    assert!(cluster.hosts[&1].notices.iter().any(is_set_back));
    assert!(cluster.hosts[&1].node.clock().unwrap() < far);
    cluster.crash(1);
    cluster.restart(1);
    cluster.run_for(SECOND);
    assert!(cluster.hosts[&1].node.clock().unwrap() < far, "the clock reset survives a restart");
    assert_eq!(cluster.put(1, "other", "b").outcome, Outcome::Stored);
}

/// One replica holds a value from an hour in the future, which the others have never seen.
#[test]
fn a_value_from_the_future_on_one_home_passes_every_door_and_is_replaced() {
    let mut cluster = Cluster::new(3);
    let before = cluster.put(2, "k", "before").version;
    let far = version(&cluster, HOUR as u64, &before);
    repair(&mut cluster, 1, "k", far, "from the future");
    // Two valid acknowledgements suffice. On the third replica the future value shadows the write, and that is
    // recorded.
    cluster.cut(&[1], &[3]);
    let hidden = cluster.put(2, "k", "y");
    assert!(matches!(hidden.outcome, Outcome::Stored | Outcome::Unknown));
    cluster.heal();
    // Every pair of replicas gives the same answer, whatever repair has propagated so far.
    let seen = value(&cluster.get(1, "k"));
    for id in [2, 3, 1] {
        assert_eq!(value(&cluster.get(id, "k")), seen);
    }
    assert!(cluster.hosts[&3].node.clock().unwrap() < far.hlc, "a future version must not advance the clock");
    assert_eq!(cluster.put(2, "k", "z").outcome, Outcome::Stored);
    assert_eq!(value(&cluster.get(3, "k")), "z");
}

#[test]
fn a_context_from_the_future_is_followed_if_a_quorum_knows_it() {
    let mut cluster = Cluster::new(3);
    let before = cluster.put(2, "k", "before").version;
    let far = version(&cluster, HOUR as u64, &before);
    for (request, outcome) in [
        (with_context(put("k", "a"), CausalContext::of(far.into())), None),
        (presenting(put("k", "a"), far), Some(Outcome::Unknown)),
    ] {
        let forged = cluster.answer(3, request).unwrap().outcome;
        let is_refused = matches!(forged, Outcome::Refused(RequestRefusal::VersionAhead { .. }));
        assert!(is_refused && outcome.is_none() || Some(&forged) == outcome.as_ref(), "{forged:?}");
    }
    assert_eq!(value(&cluster.get(1, "k")), "before");
    for id in [1, 2] {
        repair(&mut cluster, id, "k", far, "from the future");
    }
    let read = cluster.get(3, "k");
    assert_eq!(value(&read), "from the future");
    let written = cluster.answer(3, with_context(put("k", "after it"), read.context)).unwrap();
    assert_eq!((written.outcome, value(&cluster.get(1, "k"))), (Outcome::Stored, "after it".into()));
}

#[test]
fn a_write_at_one_home_says_that_it_is_hidden() {
    let mut cluster = Cluster::new(3);
    let before = cluster.put(2, "k", "before").version;
    let far = version(&cluster, HOUR as u64, &before);
    repair(&mut cluster, 2, "k", far, "from the future");
    cluster.cut(&[2], &[1]);
    let call = cluster.ask(2, at_one(put("k", "hidden")));
    cluster.deliver();
    let answer = &cluster.answers[&call];
    assert_eq!(answer.outcome, Outcome::Stored, "replica 3 has the write");
    assert!(answer.superseded.is_some());
}

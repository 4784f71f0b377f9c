//! Clocks go wrong and are mended: no write is acknowledged and never seen, and writes work again by themselves.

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

/// A version so many microseconds ahead of the true time.
fn version(cluster: &Cluster, ahead: u64, by: &Version) -> Version {
    Version { hlc: Hlc::of_wall(cluster.wall(2)).later_by(Duration::from_micros(ahead)), ..*by }
}

/// `to` comes to hold a value that exists already, as by a repair.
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
        // At once: its wall has stepped against its other clock.
        let refused = cluster.put(1, "k", "never");
        let Outcome::Unavailable(Unavailable::ClockDoubted { ahead_micros: Some(ahead) }) = refused.outcome else {
            panic!("{off}: {:?}", refused.outcome)
        };
        assert!((ahead - off).abs() < 10_000, "{ahead} instead of {off}");
        cluster.run_for(SECOND);
        for id in [1, 2, 3] {
            assert_eq!(cluster.held(id, "k").map(Record::summary), Some(before.version.into()), "not even at home");
        }
        // Others go on, and it takes part in their writes; what needs no clock is served by it.
        let written = cluster.put(2, "k", "after");
        assert_eq!((written.outcome, value(&cluster.get(1, "k"))), (Outcome::Stored, "after".into()));
        assert_eq!(cluster.put(1, "reg/x", "a").outcome, Outcome::Stored);
        // The clock is mended, and nobody has to do anything.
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
    // Nobody has said yet that it has lost nothing.
    for request in [at_one(put("k", "late")), at_one(get("k"))] {
        assert_eq!(cluster.answer(1, request).unwrap().outcome, Outcome::Unavailable(Unavailable::Starting));
    }
    cluster.heal();
    cluster.run_for(Duration::from_secs(10));
    assert_eq!(value(&cluster.answer(1, at_one(get("k"))).unwrap()), "alone");
    assert_eq!(cluster.put(1, "k", "together").outcome, Outcome::Stored);
}

/// A majority of clocks was wrong together, so its writes were acknowledged. All are right again.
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
        // The first one may have found out, or its node knew. It was never called done and lost.
        match first.outcome {
            Outcome::Stored => assert!(first.version > far.version),
            Outcome::Unknown => assert!(first.superseded.is_some_and(|ahead| ahead.by_micros > 3_500_000_000)),
            other => panic!("{other:?}"),
        }
        // Another key is written in one round trip, in order.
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
    assert!(cluster.hosts[&1].node.clock().unwrap() < far, "it stays there");
    assert_eq!(cluster.put(1, "other", "b").outcome, Outcome::Stored);
}

/// One home holds a value from an hour ahead, which the others have never seen.
#[test]
fn a_value_from_the_future_on_one_home_passes_every_door_and_is_replaced() {
    let mut cluster = Cluster::new(3);
    let before = cluster.put(2, "k", "before").version;
    let far = version(&cluster, HOUR as u64, &before);
    repair(&mut cluster, 1, "k", far, "from the future");
    // Two true acknowledgements are enough; the third home hides it, and that is remembered.
    cluster.cut(&[1], &[3]);
    let hidden = cluster.put(2, "k", "y");
    assert!(matches!(hidden.outcome, Outcome::Stored | Outcome::Unknown));
    cluster.heal();
    // The same answer from every pair of homes, whatever repair has carried where.
    let seen = value(&cluster.get(1, "k"));
    for id in [2, 3, 1] {
        assert_eq!(value(&cluster.get(id, "k")), seen);
    }
    assert!(cluster.hosts[&3].node.clock().unwrap() < far.hlc, "it moves no clock");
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
    assert_eq!(answer.outcome, Outcome::Stored, "home 3 has it");
    assert!(answer.superseded.is_some());
}

//! Tests that faults meet the calls of a test, and that a sweep fails if they do not.

use std::assert_matches;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use quorate_client::Level;
use quorate_testing::{FaultKind, Sim, Simulation};
use tokio::time::{Instant, sleep};

use crate::support::assert_says;

/// Fails if its one write is held up.
async fn write_between_sleeps(sim: Sim, before: Duration, after: Duration) {
    let client = sim.connect().await;
    sleep(before).await;
    let write = tokio::time::timeout(Duration::from_millis(500), client.put("cas:k", "v")).await;
    assert_matches!(write, Ok(Ok(_)));
    sleep(after).await;
}

#[test]
fn faults_meet_the_only_call_wherever_the_test_sleeps() {
    let minute = Duration::from_secs(60);
    let simulation = || Simulation::new().seeds(0..5);
    assert!(simulation().try_run(|sim| write_between_sleeps(sim, Duration::ZERO, minute)).is_err());
    let at_a_random_time =
        |sim: Sim| write_between_sleeps(sim.clone(), minute * (sim.random() % 100) as u32 / 100, Duration::ZERO);
    assert!(simulation().try_run(at_a_random_time).is_err());
}

#[test]
fn sweep_without_a_call_during_a_fault_fails() {
    let late = Simulation::new().seeds(0..8).try_run(|sim| async move {
        sim.healed().await;
        sim.connect().await.put("k", "v").await.unwrap();
    });
    assert_says(&late.unwrap_err(), "0 of 8 calls met a fault, in 0 of 8 seeds");

    // One region cannot be cut off.
    let impossible = Simulation::new().seeds(0..8).faults([FaultKind::RegionCut]);
    let failure = impossible.try_run(|sim| write_between_sleeps(sim, Duration::ZERO, Duration::ZERO)).unwrap_err();
    assert_says(&failure, "hardly any call met a fault");
}

#[test]
fn healed_waits_in_every_run_and_at_every_call() {
    Simulation::new().seeds(0..2).run(|sim| async move {
        let _ = sim.connect().await.put("k", "v").await;
        for _ in 0..2 {
            let start = Instant::now();
            sim.healed().await;
            assert!(start.elapsed() >= Duration::from_secs(15));
        }
    });
}

#[test]
fn disk_is_lost_only_if_no_write_relies_on_one_replica() {
    let write_at = |level| {
        Simulation::new().seeds(0..8).faults([FaultKind::Wipe]).try_run(move |sim| async move {
            let client = sim.connect().await.with_level(level);
            for key in ["k", "sib:k", "lin:k", "cas:k"] {
                while client.put(key, "v").await.is_err() {}
            }
            sim.healed().await;
            for key in ["k", "sib:k", "lin:k", "cas:k"] {
                assert_eq!(client.get(key).await.unwrap().value(), Some(&b"v"[..]));
            }
        })
    };
    write_at(Level::Quorum).unwrap();
    assert_says(&write_at(Level::One).unwrap_err(), "in 0 of 8 seeds");
}

#[test]
#[ignore = "slow"]
fn member_joins_but_none_leaves_a_test_that_names_nodes() {
    use quorate_client::internal::connection::{Connection, Reply};
    static JOINS: AtomicU32 = AtomicU32::new(0);
    Simulation::new().seeds(0..60).run(|sim| async move {
        let _ = sim.connect().await.put("k", "v").await;
        sim.healed().await;
        for node in 1..=3 {
            let mut stream = Connection::over(sim.stream(node));
            let mut call = async |words: &[&[u8]]| stream.call(words, Duration::from_secs(5)).await.unwrap();
            assert_eq!(call(&[b"SET", b"k", b"v"]).await, Reply::SimpleString("OK".into()));
            let Reply::BulkString(nodes) = call(&[b"CLUSTER", b"NODES"]).await else { panic!() };
            JOINS.fetch_add(u32::from(String::from_utf8_lossy(&nodes).contains("n4:")), Ordering::Relaxed);
        }
    });
    assert!(JOINS.load(Ordering::Relaxed) > 0);
}

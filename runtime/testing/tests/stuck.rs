//! Tests that a stuck test ends, and that one which only sleeps does not.

use std::time::Duration;

use quorate_testing::{FaultKind, Sim, Simulation};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::sleep;

use crate::support::{assert_says, failure_of, output_of_own_process};

#[test]
fn loop_on_a_refused_request_is_reported_with_its_error() {
    // Only chain keys can count.
    let of_client = failure_of(|sim| async move {
        let client = sim.connect().await;
        while client.increment("sales", 1).await.is_err() {}
    });
    assert_says(&of_client, "2000 times so far: client 1: INCRBY sales 1 → not applied: ERR");

    let of_stream = failure_of(|sim| async move {
        let mut stream = sim.stream(1);
        while stream.write_all(b"NOSUCH\r\n").await.is_ok() && stream.read(&mut [0; 999]).await.is_ok() {}
    });
    assert_says(&of_stream, "stream to n1: NOSUCH → ERR unknown command");
}

async fn wait_for_ever_after_an_error(sim: Sim) {
    let client = sim.client().timeout(Duration::from_millis(300)).connect().await;
    if let Ok(client) = client
        && client.put("cas:k", "v").await.is_err()
    {
        std::future::pending::<()>().await;
    }
}

#[test]
fn overdue_seed_is_reported_with_its_last_error() {
    let simulation = Simulation::new().time_limit(Duration::from_secs(20));
    let failure = simulation.try_run(wait_for_ever_after_an_error).unwrap_err();
    assert!(failure.seed().is_some());
    ["has not finished 20 simulated seconds", "Its last error was at"]
        .into_iter()
        .for_each(|it| assert_says(&failure, it));
}

#[test]
#[ignore = "slow"]
fn seed_that_polls_for_ever_is_stopped_by_its_calls() {
    let failure = Simulation::new().faults([FaultKind::ClientGone]).try_run(|sim| async move {
        let client = sim.connect().await;
        let _ = client.put("k", "v").await;
        while !client.get("k").await.is_ok_and(|entry| entry.value().is_some()) {}
    });
    assert_says(&failure.unwrap_err(), "calls since its faults ended");
}

#[test]
#[ignore = "slow"]
fn test_that_waits_for_nothing_fails() {
    assert_says(&failure_of(|_| std::future::pending()), "has not finished 3600 simulated seconds");
}

#[test]
#[ignore = "slow"]
fn test_may_sleep_beyond_the_default_limit_but_not_beyond_its_own() {
    let test = |sim: Sim| async move {
        let client = sim.connect().await;
        client.put("session", "v").ttl(Duration::from_secs(3_700)).await.unwrap();
        sleep(Duration::from_secs(3_701)).await;
        assert_eq!(client.get("session").await.unwrap().value(), None);
    };
    let simulation = Simulation::new().seeds(1..2).faults([]);
    simulation.clone().run(test);
    assert_says(&simulation.time_limit(Duration::from_secs(1_000)).try_run(test).unwrap_err(), "raise `time_limit`");
}

#[test]
#[ignore = "slow"]
fn task_that_only_yields_is_reported() {
    let failure = failure_of(|_| async {
        let spin = async {
            loop {
                tokio::task::yield_now().await;
            }
        };
        tokio::spawn(spin).await.unwrap()
    });
    assert_says(&failure, "the simulated clock stands still");
}

#[test]
#[ignore = "slow"]
fn task_that_never_yields_ends_the_process_with_its_seed() {
    match output_of_own_process(&[]) {
        Some(output) => {
            assert!(output.contains("FAIL  seed 0x0 of stuck::") && output.contains("without an `await`"), "{output}")
        }
        None => Simulation::new().run(|_| async { std::thread::sleep(Duration::MAX) }),
    }
}

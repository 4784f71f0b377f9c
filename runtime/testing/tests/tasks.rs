//! Tests of the tasks that the simulator may pause and kill.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use quorate_testing::{FaultKind, Sim, Simulation};
use tokio::time::{Instant, sleep};

use crate::support::assert_says;

const STEP: Duration = Duration::from_millis(100);

fn only(kind: FaultKind) -> Simulation {
    Simulation::new().seeds(0..20).faults([kind])
}

#[test]
fn task_is_paused_between_its_calls() {
    let failure = only(FaultKind::Pause).try_run(|sim| async move {
        let worker = sim.spawn("worker", |sim| async move {
            let client = sim.connect().await;
            for _ in 0..3 {
                let _ = client.put("k", "v").await;
                let start = Instant::now();
                sleep(STEP).await;
                assert!(start.elapsed() < 2 * STEP);
            }
        });
        worker.await.unwrap();
    });
    assert_says(&failure.unwrap_err(), "worker is paused until");
}

#[test]
fn killed_task_starts_again_and_returns_the_result_of_its_last_attempt() {
    let failure = only(FaultKind::Crash).try_run(|sim| async move {
        let starts = Arc::new(AtomicU32::new(0));
        let start = move |sim: Sim| {
            let attempt = starts.fetch_add(1, Ordering::Relaxed) + 1;
            async move { (sim.connect().await.put("k", "v").await, attempt).1 }
        };
        // Tasks with one name are told apart.
        let _first = sim.spawn("worker", |_| std::future::pending::<()>());
        let attempt = sim.spawn("worker", start).await.unwrap();
        assert!(attempt == 1, "attempt {attempt} has finished");
    });
    let failure = failure.unwrap_err();
    ["attempt 2 has finished", "worker 2 is killed"].into_iter().for_each(|words| assert_says(&failure, words));
}

/// Writes a key from a background task, which Tokio keeps polling, and notes when the task itself last ran.
async fn write_in_the_background(sim: Sim, key: String, ran_at: Arc<std::sync::Mutex<Vec<Instant>>>) {
    let client = sim.connect().await;
    tokio::spawn(async move {
        loop {
            let _ = client.increment(&key, 1).await;
            sleep(STEP).await;
        }
    });
    for _ in 0..10 {
        ran_at.lock().unwrap().push(Instant::now());
        sleep(STEP).await;
    }
}

#[test]
fn connections_of_a_task_stop_with_it() {
    for kind in [FaultKind::Pause, FaultKind::Crash] {
        static STOPS: AtomicU32 = AtomicU32::new(0);
        only(kind).seeds(0..8).run(|sim| async move {
            let ran_at = Arc::<std::sync::Mutex<Vec<Instant>>>::default();
            let shared = Arc::clone(&ran_at);
            let worker =
                sim.spawn("worker", move |sim| write_in_the_background(sim, "cas:k".into(), Arc::clone(&shared)));

            // A write that was in flight may still arrive, but no other.
            let observer = sim.connect().await;
            let mut counts_while_stopped = Vec::new();
            while !worker.is_finished() {
                sleep(5 * STEP).await;
                let last_run = ran_at.lock().unwrap().last().copied();
                let count = observer.increment("cas:k", 0).await;
                let is_stopped =
                    last_run.is_some_and(|at| at.elapsed() > 2 * STEP && Some(&at) == ran_at.lock().unwrap().last());
                counts_while_stopped
                    .extend(count.ok().filter(|_| is_stopped && !worker.is_finished()).map(|count| (last_run, count)));
            }
            for stop in counts_while_stopped.chunk_by(|one, next| one.0 == next.0).filter(|stop| stop.len() > 2) {
                STOPS.fetch_add(1, Ordering::Relaxed);
                assert!(stop[stop.len() - 1].1 <= stop[0].1 + 1, "{stop:?}");
            }
        });
        assert!(STOPS.swap(0, Ordering::Relaxed) > 0, "{kind:?}");
    }
}

//! Tests of the client's `lock`, which need a simulated clock.

use std::time::Duration;

use quorate_client::{Cause, Error};
use quorate_testing::Simulation;
use quorate_traces::PlanTrace;
use tokio::time::Instant;

const SECOND: Duration = Duration::from_secs(1);

fn without_faults() -> Simulation {
    Simulation::new().seeds(0..1).faults([])
}

#[test]
fn wait_ends_on_time_and_the_ttl_starts_after_it() {
    without_faults().run(|sim| async move {
        let client = sim.connect().await;
        let first = client.lock("cas:job", 4 * SECOND, Duration::ZERO).await.unwrap().unwrap();

        let start = Instant::now();
        assert!(client.lock("cas:job", SECOND, SECOND).await.unwrap().is_none());
        assert!((SECOND..SECOND * 11 / 10).contains(&start.elapsed()), "{:?}", start.elapsed());

        let second = client.lock("cas:job", SECOND, Duration::MAX).await.unwrap().unwrap();
        assert!(first.remaining().is_zero() && second.remaining() > SECOND * 9 / 10);
        assert!(second.fencing_token() > first.fencing_token());
    });
}

#[test]
fn request_that_cannot_succeed_is_not_waited_for() {
    without_faults().run(|sim| async move {
        let client = sim.connect().await;
        client.put("job", "v").await.unwrap();
        let start = Instant::now();
        let result = client.lock("job", SECOND, 60 * SECOND).await;
        assert!(matches!(result, Err(Error::NotApplied { cause: Cause::Invalid, .. })) && start.elapsed() < SECOND);
    });
}

#[test]
fn waiter_only_reads_while_the_lock_is_held() {
    let failure = without_faults().try_run(|sim| async move {
        let client = sim.connect().await;
        let _first = client.try_lock("cas:job", 4 * SECOND).await;
        let _second = client.lock("cas:job", SECOND, 10 * SECOND).await;
        panic!("only a failure has a trace");
    });
    let plan = PlanTrace::load(failure.unwrap_err().trace().unwrap()).unwrap().plan;
    let events = plan.application;
    let count = |name| events.iter().filter_map(|it| it.call()).filter(|call| call.command.starts_with(name)).count();
    assert!(count("Q.CAS") == 3 && (10..40).contains(&count("Q.GET")), "{events:#?}");
}

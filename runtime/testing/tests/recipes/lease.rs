//! A lease with renewal: one of two schedulers at a time runs a series of jobs that takes longer than the TTL.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_client::Lock;
use quorate_testing::{Sim, Simulation};
use tokio::time::sleep;

const TTL: Duration = Duration::from_secs(1);
const JOBS: usize = 20;

/// Stands for the system that the jobs change. It refuses a former holder.
#[derive(Default)]
struct Target {
    finished: Vec<usize>,
    highest_token: u64,
}

impl Target {
    fn open(&mut self, token: u64) -> Option<&mut Vec<usize>> {
        self.highest_token = self.highest_token.max(token);
        (token == self.highest_token).then_some(&mut self.finished)
    }
}

/// Returns when the lease is lost.
async fn keep(lease: &mut Lock) {
    while !lease.remaining().is_zero() {
        sleep(lease.remaining() / 3).await;
        // After an error the lease may still have time left, so try again. Do not wait for a reply beyond its end.
        let _ = tokio::time::timeout(lease.remaining(), lease.renew(TTL)).await;
    }
}

/// Returns `None` if a later holder has taken over.
async fn run_jobs(target: &Mutex<Target>, token: u64) -> Option<()> {
    let first = target.lock().unwrap().open(token)?.len();
    for job in first..JOBS {
        sleep(Duration::from_millis(100)).await;
        target.lock().unwrap().open(token)?.push(job);
    }
    Some(())
}

async fn schedule(sim: Sim, target: Arc<Mutex<Target>>) {
    let client = sim.connect().await;
    loop {
        let Ok(Some(mut lease)) = client.lock("cas:scheduler", TTL, Duration::from_secs(60)).await else { continue };
        let token = lease.fencing_token();
        let finished = tokio::select! {
            biased;
            () = keep(&mut lease) => None,
            finished = run_jobs(&target, token) => finished,
        };
        // If this fails, the lease ends with its TTL.
        let _ = lease.release().await;
        if finished.is_some() {
            return;
        }
    }
}

#[test]
#[ignore = "slow"]
fn each_job_runs_once_and_in_order() {
    Simulation::new().run(|sim| async move {
        let target = Arc::<Mutex<Target>>::default();
        let schedulers = ["ann", "bob"].map(|name| {
            let target = Arc::clone(&target);
            sim.spawn(name, move |sim| schedule(sim, Arc::clone(&target)))
        });
        for scheduler in schedulers {
            scheduler.await.unwrap();
        }
        assert_eq!(target.lock().unwrap().finished, Vec::from_iter(0..JOBS));
    });
}

//! Workers number invoices in a file that a lock protects. The bug: they trust the lock, although it can expire.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_client::Client;
use quorate_testing::{Sim, Simulation};

/// Stands for a file server or another database.
#[derive(Default)]
struct Ledger {
    invoices: Vec<usize>,
    highest_token: u64,
    checks_tokens: bool,
}

impl Ledger {
    /// Returns the invoices, unless a later holder of the lock has been here.
    fn open(&mut self, token: u64) -> Option<&mut Vec<usize>> {
        self.highest_token = self.highest_token.max(token);
        (!self.checks_tokens || token == self.highest_token).then_some(&mut self.invoices)
    }
}

async fn add_invoice(sim: &Sim, client: &Client, ledger: &Mutex<Ledger>) -> Option<()> {
    let lock = client.lock("cas:ledger", Duration::from_secs(1), Duration::from_secs(5)).await.ok()??;
    let number = ledger.lock().unwrap().open(lock.fencing_token())?.len();
    sim.log(format!("takes number {number}"));

    // The work takes a tenth of the TTL, unless the worker is paused.
    if lock.remaining() > Duration::from_millis(500) {
        tokio::time::sleep(Duration::from_millis(100)).await;
        let mut ledger = ledger.lock().unwrap();
        let invoices = ledger.open(lock.fencing_token())?;
        sim.log(format!("writes invoice {number}"));
        assert!(!invoices.contains(&number), "number {number} was used twice");
        invoices.push(number);
    }
    lock.release().await.ok()
}

async fn no_number_is_used_twice(sim: Sim, checks_tokens: bool) {
    let ledger = Arc::new(Mutex::new(Ledger { checks_tokens, ..Ledger::default() }));
    let workers = ["ann", "bob"].map(|name| {
        let ledger = Arc::clone(&ledger);
        sim.spawn(name, move |sim| work(sim, Arc::clone(&ledger)))
    });
    for worker in workers {
        worker.await.unwrap();
    }
}

async fn work(sim: Sim, ledger: Arc<Mutex<Ledger>>) {
    let client = sim.connect().await;
    for _ in 0..3 {
        add_invoice(&sim, &client, &ledger).await;
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

#[test]
#[ignore = "slow"]
fn lock_alone_lets_a_paused_worker_reuse_a_number() {
    let failure = Simulation::new().try_run(|sim| no_number_is_used_twice(sim, false)).unwrap_err();
    println!("{failure}");
    assert!(failure.seed().is_some() && failure.to_string().contains("was used twice"));
}

#[test]
#[ignore = "slow"]
fn fencing_token_keeps_a_paused_worker_out() {
    Simulation::new().run(|sim| no_number_is_used_twice(sim, true));
}

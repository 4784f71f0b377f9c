//! A transfer between two keys: the debit records what is owed, and any process can complete the credit.

use std::time::Duration;

use quorate_client::Client;
use quorate_testing::{Sim, Simulation};

use super::update::{field, modify};

const PAYER: &str = "cas:ann";
const PAYEE: &str = "cas:bob";

async fn transfer(client: &Client, number: i64, amount: i64) {
    // The payer has room for one open transfer.
    complete(client).await;
    modify(client, PAYER, |payer| {
        if *field(payer, "sent") < number {
            *field(payer, "sent") = number;
            *field(payer, "balance") -= amount;
            *field(payer, "owed") = amount;
        }
    })
    .await;
    complete(client).await;
}

/// Credits the open transfer, if there is one, and then closes it.
async fn complete(client: &Client) {
    let mut payer = modify(client, PAYER, |_| {}).await;
    let (number, owed) = (*field(&mut payer, "sent"), *field(&mut payer, "owed"));
    if owed == 0 {
        return;
    }
    modify(client, PAYEE, |payee| {
        if *field(payee, "received") < number {
            *field(payee, "received") = number;
            *field(payee, "balance") += owed;
        }
    })
    .await;
    modify(client, PAYER, |payer| {
        if *field(payer, "sent") == number {
            *field(payer, "owed") = 0;
        }
    })
    .await;
}

async fn pay(sim: Sim) {
    let client = sim.connect().await;
    for number in 1..=4 {
        transfer(&client, number, 10 * number).await;
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// Completes what a payer that has stopped leaves open.
async fn sweep(sim: Sim) {
    let client = sim.connect().await;
    for _ in 0..6 {
        complete(&client).await;
        tokio::time::sleep(Duration::from_millis(70)).await;
    }
}

#[test]
#[ignore = "slow"]
fn each_transfer_is_debited_and_credited_once() {
    Simulation::new().run(|sim| async move {
        for task in [sim.spawn("payer", pay), sim.spawn("sweeper", sweep)] {
            task.await.unwrap();
        }
        let client = sim.connect().await;
        let (payer, payee) = (modify(&client, PAYER, |_| {}).await, modify(&client, PAYEE, |_| {}).await);
        assert_eq!((payer["balance"], payer["owed"], payee["balance"]), (-100, 0, 100));
    });
}

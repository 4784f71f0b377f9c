//! An idempotent update: tills add deposits to a balance, which also records the last deposit of each till.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_client::{Cause, Client, Error};
use quorate_testing::{Sim, Simulation};

/// A value of the form `ann=3 balance=30`.
pub(crate) type Fields = BTreeMap<String, i64>;

/// Applies `change` to a chain key until that has succeeded, and returns the new value. It may be applied several
/// times, so it must recognize its own effect.
pub(crate) async fn modify(client: &Client, key: &str, change: impl Fn(&mut Fields)) -> Fields {
    loop {
        let mut fields = Fields::new();
        let merge = |values: &[Vec<u8>]| {
            fields = values.first().map_or_else(Fields::new, |value| decode(value));
            change(&mut fields);
            encode(&fields)
        };
        match client.update(key, merge).await {
            Ok(_) => return fields,
            Err(
                Error::NotApplied { cause: Cause::Conflict | Cause::Unavailable, .. } | Error::Indeterminate { .. },
            ) => {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
            Err(error) => panic!("{error}"),
        }
    }
}

pub(crate) fn field<'a>(fields: &'a mut Fields, name: &str) -> &'a mut i64 {
    fields.entry(name.to_owned()).or_default()
}

fn encode(fields: &Fields) -> Vec<u8> {
    fields.iter().map(|(name, number)| format!("{name}={number}")).collect::<Vec<_>>().join(" ").into_bytes()
}

fn decode(value: &[u8]) -> Fields {
    let pairs = str::from_utf8(value).unwrap().split_whitespace().map(|pair| pair.split_once('=').unwrap());
    pairs.map(|(name, number)| (name.to_owned(), number.parse().unwrap())).collect()
}

async fn deposit(client: &Client, till: &str, number: i64, amount: i64) {
    modify(client, "cas:account", |account| {
        if *field(account, till) < number {
            *field(account, till) = number;
            *field(account, "balance") += amount;
        }
    })
    .await;
}

/// After a restart, a till sends all its deposits again.
async fn run_till(sim: Sim, till: &str) {
    let client = sim.connect().await;
    for number in 1..=8 {
        deposit(&client, till, number, 10).await;
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

#[test]
#[ignore = "slow"]
fn each_deposit_counts_once() {
    Simulation::new().run(|sim| async move {
        for till in ["ann", "bob"].map(|till| sim.spawn(till, move |sim| run_till(sim, till))) {
            till.await.unwrap();
        }
        assert_eq!(modify(&sim.connect().await, "cas:account", |_| {}).await["balance"], 160);
    });
}

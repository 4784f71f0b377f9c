//! A list per user: each order is a key under the user's hash tag, numbered so that the newest comes first.

use std::time::Duration;

use quorate_client::{Client, Error};
use quorate_testing::{Sim, Simulation};

fn key(user: &str, number: u32) -> String {
    format!("order:{{{user}}}:{:010}", u32::MAX - number)
}

/// Writing the same key and value again is harmless, so any error may be retried.
async fn add_order(client: &Client, user: &str, number: u32) {
    while client.put(key(user, number), format!("order {number}")).await.is_err() {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Returns up to `count` orders, newest first, that are older than the order `before`.
async fn orders(client: &Client, user: &str, before: u32, count: u32) -> Result<Vec<String>, Error> {
    let mut range = client.range(format!("order:{{{user}}}:")).after(key(user, before)).page_size(count);
    let mut orders = Vec::new();
    while orders.len() < count as usize {
        let Some(page) = range.next_page_with_values().await? else { break };
        orders.extend(page.iter().map(|entry| String::from_utf8_lossy(&entry.values[0]).into_owned()));
    }
    orders.truncate(count as usize);
    Ok(orders)
}

async fn shop(sim: Sim, user: &str) {
    let client = sim.connect().await;
    for number in 1..=8 {
        add_order(&client, user, number).await;
        if let Ok(newest) = orders(&client, user, number + 1, 3).await {
            assert_eq!(newest, Vec::from_iter((1..=number).rev().take(3).map(|number| format!("order {number}"))));
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

#[test]
#[ignore = "slow"]
fn each_user_sees_the_newest_orders() {
    Simulation::new().run(|sim| async move {
        for shopper in ["ann", "bob"].map(|user| sim.spawn(user, move |sim| shop(sim, user))) {
            shopper.await.unwrap();
        }
        sim.healed().await;
        assert_eq!(orders(&sim.connect().await, "ann", u32::MAX, 100).await.unwrap().len(), 8);
    });
}

//! A phone and a laptop add items to one cart, at level `one`. The bug: they keep only the newest of its siblings.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_client::Level;
use quorate_testing::{Sim, Simulation};

/// An item is one letter.
type Cart = BTreeSet<u8>;

fn newest(siblings: &[Vec<u8>]) -> Cart {
    siblings.first().into_iter().flatten().copied().collect()
}

fn merged(siblings: &[Vec<u8>]) -> Cart {
    siblings.iter().flatten().copied().collect()
}

async fn no_item_is_lost(sim: Sim, read_cart: fn(&[Vec<u8>]) -> Cart) {
    let devices = [sim.connect().await, sim.connect().await];
    let mut added = Cart::new();
    for (item, device) in (b'a'..=b't').zip(devices.iter().cycle()) {
        let add = |siblings: &[Vec<u8>]| read_cart(siblings).into_iter().chain([item]).collect();
        if device.with_level(Level::One).update("sib:cart", add).await.is_ok() {
            added.insert(item);
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }

    sim.healed().await;
    let entry = devices[0].with_level(Level::All).get("sib:cart").await.unwrap();
    let lost: String = added.difference(&read_cart(&entry.values)).map(|item| char::from(*item)).collect();
    assert!(lost.is_empty(), "the cart has lost {lost}");
}

#[test]
#[ignore = "slow"]
fn cart_that_ignores_siblings_loses_items() {
    let failure = Simulation::new().try_run(|sim| no_item_is_lost(sim, newest)).unwrap_err();
    println!("{failure}");
    assert!(failure.seed().is_some() && failure.to_string().contains("the cart has lost"));
}

#[test]
#[ignore = "slow"]
fn cart_that_merges_siblings_keeps_all_items() {
    Simulation::new().run(|sim| no_item_is_lost(sim, merged));
}

//! The shopping cart of the Dynamo paper: two devices change a cart at once, and no item is lost.
//!
//! Usage: `cart [HOST:PORT]`, with the client port of any node, such as one of `quorate demo`.

use std::collections::BTreeSet;

use quorate_client::{Client, Error};

/// Keys that start with `sib:` keep concurrent writes as siblings.
const CART: &str = "sib:cart";

/// Returns the union of the siblings and of `added`, with one item per line.
fn merge(siblings: &[Vec<u8>], added: &str) -> Vec<u8> {
    let items = siblings.iter().flat_map(|cart| cart.split(|byte| *byte == b'\n'));
    let items: BTreeSet<&[u8]> = items.chain([added.as_bytes()]).collect();
    Vec::from_iter(items).join(&b'\n')
}

async fn show(client: &Client, heading: &str) -> Result<(), Error> {
    let siblings = client.get(CART).await?.values;
    let carts: BTreeSet<String> =
        siblings.iter().map(|cart| String::from_utf8_lossy(cart).replace('\n', ", ")).collect();
    println!("{heading}: {}", Vec::from_iter(carts).join(" | "));
    Ok(())
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Error> {
    let address = std::env::args().nth(1).unwrap_or_else(|| "127.0.0.1:6379".to_owned());
    let client = Client::builder([address]).connect().await?;
    client.update(CART, |_| b"bread".to_vec()).await?;

    // Both devices read the same cart, and each adds an item.
    let (phone, laptop) = (client.get(CART).await?, client.get(CART).await?);
    client.put(CART, merge(&phone.values, "milk")).replacing(&phone).await?;
    client.put(CART, merge(&laptop.values, "eggs")).replacing(&laptop).await?;
    show(&client, "siblings").await?;

    client.update(CART, |siblings| merge(siblings, "tea")).await?;
    show(&client, "merged").await
}

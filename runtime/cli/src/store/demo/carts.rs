//! Shopping cart workload: clients concurrently add items to keys that keep siblings.
//!
//! A cart is a text with one item per line. To add an item, a client reads the cart, merges all siblings and writes the
//! result with the context of that read. Occasionally a client writes without reading first, which creates a sibling. A
//! full cart is deleted, together with the items that were read from it.
//!
//! The only property checked is that every acknowledged item that was not deleted is in some sibling at the end. The
//! check does not rely on clocks or on anything that the nodes report.
//!
//! See the shopping cart in DeCandia et al., *Dynamo* (SOSP 2007), section 4.4. As described there, a deleted item can
//! reappear, here through a write with an unknown outcome.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::{Duration, Instant};

use futures::future::join_all;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use tokio::task::{JoinHandle, spawn_local};

use super::partition_probe::{AvailabilityCounts, AvailabilityTracker, Guarantee};
use super::transport::{Endpoint, Protocol, Transport};
use quorate_server::client::{Answer, KeyRequest, KeyResponse, Verb};

const CARTS: u32 = 4;
/// Number of clients. It is small, so that this workload takes little capacity from the main one.
const SHOPPERS: u32 = 3;
const THINK_TIME: Duration = Duration::from_millis(50);
/// Number of items at which a cart is deleted, so that carts do not grow without bound.
const CART_ITEMS_MAX: usize = 200;
const CONNECT_TIMEOUT: Duration = Duration::from_millis(2_500);

/// The cart workload: its clients and the expected contents of each cart.
pub(super) struct CartWorkload {
    endpoints: Vec<Endpoint>,
    prefix: &'static str,
    pub(super) availability: AvailabilityTracker,
    /// The items that must be in each cart.
    expected: RefCell<BTreeMap<String, ExpectedItems>>,
    stopped: Cell<bool>,
    running: RefCell<Vec<JoinHandle<()>>>,
}

/// The items that must be in one cart.
#[derive(Debug, Default)]
struct ExpectedItems {
    acknowledged: BTreeSet<String>,
    /// Items that were read and deleted before their writer received its acknowledgement.
    deleted_early: BTreeSet<String>,
}

impl ExpectedItems {
    fn on_acknowledged(&mut self, item: String) {
        if !self.deleted_early.remove(&item) {
            self.acknowledged.insert(item);
        }
    }

    fn on_deleted(&mut self, seen: &BTreeSet<String>) {
        self.deleted_early.extend(seen.difference(&self.acknowledged).cloned());
        self.acknowledged.retain(|item| !seen.contains(item));
    }
}

/// The result of checking the carts.
pub(super) struct CartResults {
    /// The number of items checked.
    pub(super) items: usize,
    /// The violations found.
    pub(super) findings: Vec<String>,
    /// The requests served during partitions.
    pub(super) availability: AvailabilityCounts,
}

impl CartWorkload {
    /// Starts the clients, spread over `protocols`. `prefix` selects a siblings keyspace, and `w` is its write quorum.
    pub(super) fn start(
        endpoints: Vec<Endpoint>,
        prefix: &'static str,
        protocols: &[Protocol],
        w: usize,
        seed: u64,
    ) -> Rc<Self> {
        let (expected, stopped, running) = Default::default();
        let carts = Rc::new(CartWorkload {
            endpoints,
            prefix,
            availability: AvailabilityTracker::new(Guarantee::Sloppy { w }),
            expected,
            stopped,
            running,
        });
        for number in 0..SHOPPERS {
            let shopper = Shopper::new(Rc::clone(&carts), number, Protocol::of_client(protocols, number), seed);
            carts.running.borrow_mut().push(spawn_local(shopper.run()));
        }
        carts
    }

    /// Stops the clients after their current operations.
    pub(super) async fn stop(&self) {
        self.stopped.set(true);
        let running = self.running.take();
        for joined in join_all(running).await {
            joined.expect("a cart client does not panic");
        }
    }

    /// Checks every cart, once all nodes are available again. Retries until `timeout`, because hints must be handed off
    /// without outside help.
    pub(super) async fn check(self: &Rc<Self>, level: &str, timeout: Duration) -> CartResults {
        let mut reader = Shopper::new(Rc::clone(self), SHOPPERS, Protocol::Resp, 0);
        let deadline = Instant::now() + timeout;
        let mut results = CartResults { items: 0, findings: Vec::new(), availability: self.availability.counts() };
        for (cart, ExpectedItems { acknowledged: expected, .. }) in self.expected.take() {
            let seen = loop {
                let seen = reader.read_cart(&cart, Some(level)).await.map(|(seen, _)| seen);
                if seen.as_ref().is_some_and(|seen| seen.is_superset(&expected)) || Instant::now() > deadline {
                    break seen;
                }
                tokio::time::sleep(THINK_TIME).await;
            };
            results.items += expected.len();
            match seen {
                None => results.findings.push(format!("{cart} could not be read at the end")),
                Some(seen) => results.findings.extend(describe_missing(&cart, &expected, &seen)),
            }
        }
        results
    }
}

/// Describes the expected items that are missing from `seen`, if any.
fn describe_missing(cart: &str, expected: &BTreeSet<String>, seen: &BTreeSet<String>) -> Option<String> {
    let mut lost = expected.difference(seen);
    let first = lost.next()?;
    Some(format!("{cart} lost {} acknowledged items, including {first}", 1 + lost.count()))
}

struct Shopper {
    carts: Rc<CartWorkload>,
    name: String,
    added: u64,
    rng: ChaCha8Rng,
    protocol: Protocol,
    transports: Vec<Transport>,
}

impl Shopper {
    fn new(carts: Rc<CartWorkload>, number: u32, protocol: Protocol, seed: u64) -> Self {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        rng.set_stream(u64::MAX - u64::from(number));
        let transports = carts.endpoints.iter().map(|endpoint| Transport::new(endpoint, CONNECT_TIMEOUT)).collect();
        Shopper { carts, name: format!("s{number}"), added: 0, rng, protocol, transports }
    }

    async fn run(mut self) {
        while !self.carts.stopped.get() {
            let cart = format!("{}cart{}", self.carts.prefix, self.rng.random_range(0..CARTS));
            if self.rng.random_range(0..5) == 0 {
                self.write(&cart, BTreeSet::new(), None).await;
            } else if let Some((seen, context)) = self.read_cart(&cart, None).await {
                if seen.len() < CART_ITEMS_MAX {
                    self.write(&cart, seen, context).await;
                } else {
                    self.delete_cart(&cart, &seen, context).await;
                }
            }
            tokio::time::sleep(THINK_TIME).await;
        }
    }

    /// Reads a cart. Returns the items of all its siblings, and the context of the read.
    async fn read_cart(&mut self, cart: &str, level: Option<&str>) -> Option<(BTreeSet<String>, Option<String>)> {
        let request = KeyRequest { key: cart.as_bytes(), level, ..KeyRequest::default() };
        let KeyResponse { answer, siblings, context, .. } = self.send(Verb::Get, &request).await?;
        let first = match answer {
            Answer::Value(value) => Some(value),
            Answer::Missing => None,
            Answer::Stored | Answer::Unmet | Answer::Failed(_) | Answer::Unknown(_) => return None,
        };
        let texts = first.into_iter().chain(siblings).map(|value| String::from_utf8_lossy(&value).into_owned());
        let items = texts.flat_map(|text| text.lines().map(str::to_owned).collect::<Vec<_>>());
        Some((items.collect(), context))
    }

    /// Writes `items` plus one new item to the cart.
    async fn write(&mut self, cart: &str, mut items: BTreeSet<String>, context: Option<String>) {
        self.added += 1;
        let item = format!("{}-{}", self.name, self.added);
        items.insert(item.clone());
        let value = items.into_iter().collect::<Vec<_>>().join("\n");
        let (key, context) = (cart.as_bytes(), context.as_deref());
        let request = KeyRequest { key, value: value.as_bytes(), context, ..KeyRequest::default() };
        let response = self.send(Verb::Put, &request).await;
        if response.is_some_and(|response| response.answer == Answer::Stored) {
            self.carts.expected.borrow_mut().entry(cart.to_owned()).or_default().on_acknowledged(item);
        }
    }

    async fn delete_cart(&mut self, cart: &str, seen: &BTreeSet<String>, context: Option<String>) {
        // Stop expecting these items whatever the reply is, because the delete may take effect from now on.
        self.carts.expected.borrow_mut().entry(cart.to_owned()).or_default().on_deleted(seen);
        let request = KeyRequest { key: cart.as_bytes(), context: context.as_deref(), ..KeyRequest::default() };
        self.send(Verb::Delete, &request).await;
    }

    /// Sends a request to a random node. Returns `None` if there was no reply.
    async fn send(&mut self, verb: Verb, request: &KeyRequest<'_>) -> Option<KeyResponse> {
        let via = self.rng.random_range(0..self.transports.len());
        let tracked = self.carts.availability.begin(via);
        let response = self.transports[via].send(self.protocol, verb, request).await.ok();
        if let Some(tracked) = tracked {
            self.carts.availability.end(tracked, response.as_ref().is_some_and(KeyResponse::is_served));
        }
        response
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn item_deleted_before_acknowledgement_is_not_expected() {
        let mut expected = ExpectedItems::default();
        expected.on_acknowledged("a".to_owned());
        expected.on_deleted(&BTreeSet::from(["a", "b"].map(str::to_owned)));
        ["b", "c"].into_iter().for_each(|item| expected.on_acknowledged(item.to_owned()));
        assert_eq!(expected.acknowledged, BTreeSet::from(["c".to_owned()]));
    }

    #[test]
    fn missing_acknowledged_items_are_reported() {
        let set = |items: &[&str]| items.iter().map(|item| (*item).to_owned()).collect::<BTreeSet<_>>();
        assert_eq!(describe_missing("c", &set(&["a", "b"]), &set(&["a", "b", "x"])), None);
        let lost = describe_missing("c", &set(&["a", "b", "d"]), &set(&["d"])).unwrap();
        assert_eq!(lost, "c lost 2 acknowledged items, including a");
    }
}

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

use super::partition_probe::{Behind, Promise, Served};
use quorate_server::client::{Answer, Answered, Asked, Connection, Verb, ask};

const CARTS: u32 = 4;
/// Number of clients. It is small, so that this workload takes little capacity from the main one.
const SHOPPERS: u32 = 3;
const PAUSE: Duration = Duration::from_millis(50);
/// Number of items at which a cart is deleted, so that carts do not grow without bound.
const FULL: usize = 200;
const PATIENCE: Duration = Duration::from_millis(2_500);

/// The cart workload: its clients and the expected contents of each cart.
pub(super) struct Carts {
    addresses: Vec<String>,
    pub(super) behind: Behind,
    /// The items that must be in each cart.
    wanted: RefCell<BTreeMap<String, Wanted>>,
    stopped: Cell<bool>,
    running: RefCell<Vec<JoinHandle<()>>>,
}

/// The items that must be in one cart.
#[derive(Debug, Default)]
struct Wanted {
    acknowledged: BTreeSet<String>,
    /// Items that were read and deleted before their writer received its acknowledgement.
    gone: BTreeSet<String>,
}

impl Wanted {
    fn put_in(&mut self, thing: String) {
        if !self.gone.remove(&thing) {
            self.acknowledged.insert(thing);
        }
    }

    fn take_away(&mut self, seen: &BTreeSet<String>) {
        self.gone.extend(seen.difference(&self.acknowledged).cloned());
        self.acknowledged.retain(|thing| !seen.contains(thing));
    }
}

/// The result of checking the carts.
pub(super) struct Counted {
    /// The number of items checked.
    pub(super) things: usize,
    /// The violations found.
    pub(super) findings: Vec<String>,
    /// The requests served during partitions.
    pub(super) behind: Served,
}

impl Carts {
    /// Starts the clients. `w` is the write quorum.
    pub(super) fn open(addresses: Vec<String>, w: usize, seed: u64) -> Rc<Self> {
        let (wanted, stopped, running) = Default::default();
        let carts = Rc::new(Carts { addresses, behind: Behind::new(Promise::Sloppy { w }), wanted, stopped, running });
        for number in 0..SHOPPERS {
            let shopper = Shopper::new(Rc::clone(&carts), number, seed);
            carts.running.borrow_mut().push(spawn_local(shopper.run()));
        }
        carts
    }

    /// Stops the clients after their current operations.
    pub(super) async fn close(&self) {
        self.stopped.set(true);
        let running = self.running.take();
        for ended in join_all(running).await {
            ended.expect("a cart client does not panic");
        }
    }

    /// Checks every cart, once all nodes are available again. Retries until `timeout`, because hints must be handed off
    /// without outside help.
    pub(super) async fn count(self: &Rc<Self>, level: &str, patience: Duration) -> Counted {
        let mut reader = Shopper::new(Rc::clone(self), SHOPPERS, 0);
        let until = Instant::now() + patience;
        let mut counted = Counted { things: 0, findings: Vec::new(), behind: self.behind.counted() };
        for (cart, Wanted { acknowledged: wanted, .. }) in self.wanted.take() {
            let seen = loop {
                let seen = reader.look(&cart, Some(level)).await.map(|(seen, _)| seen);
                if seen.as_ref().is_some_and(|seen| seen.is_superset(&wanted)) || Instant::now() > until {
                    break seen;
                }
                tokio::time::sleep(PAUSE).await;
            };
            counted.things += wanted.len();
            match seen {
                None => counted.findings.push(format!("{cart} could not be read at the end")),
                Some(seen) => counted.findings.extend(missing(&cart, &wanted, &seen)),
            }
        }
        counted
    }
}

/// Describes the expected items that are missing from `seen`, if any.
fn missing(cart: &str, wanted: &BTreeSet<String>, seen: &BTreeSet<String>) -> Option<String> {
    let mut lost = wanted.difference(seen);
    let first = lost.next()?;
    Some(format!("{cart} lost {} acknowledged items, including {first}", 1 + lost.count()))
}

struct Shopper {
    carts: Rc<Carts>,
    name: String,
    put: u64,
    rng: ChaCha8Rng,
    connections: Vec<Option<Connection>>,
}

impl Shopper {
    fn new(carts: Rc<Carts>, number: u32, seed: u64) -> Self {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        rng.set_stream(u64::MAX - u64::from(number));
        let connections = carts.addresses.iter().map(|_| None).collect();
        Shopper { carts, name: format!("s{number}"), put: 0, rng, connections }
    }

    async fn run(mut self) {
        while !self.carts.stopped.get() {
            let cart = format!("sib:cart{}", self.rng.random_range(0..CARTS));
            if self.rng.random_range(0..5) == 0 {
                self.write(&cart, BTreeSet::new(), None).await;
            } else if let Some((seen, context)) = self.look(&cart, None).await {
                if seen.len() < FULL {
                    self.write(&cart, seen, context).await;
                } else {
                    self.take_away(&cart, &seen, context).await;
                }
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Reads a cart. Returns the items of all its siblings, and the context of the read.
    async fn look(&mut self, cart: &str, level: Option<&str>) -> Option<(BTreeSet<String>, Option<String>)> {
        let asked = Asked { key: cart.as_bytes(), level, ..Asked::default() };
        let Answered { answer, siblings, context, .. } = self.ask(Verb::Get, &asked).await?;
        let first = match answer {
            Answer::Value(value) => Some(value),
            Answer::Missing => None,
            Answer::Stored | Answer::Unmet | Answer::Failed(_) | Answer::Unknown(_) => return None,
        };
        let texts = first.into_iter().chain(siblings).map(|value| String::from_utf8_lossy(&value).into_owned());
        let things = texts.flat_map(|text| text.lines().map(str::to_owned).collect::<Vec<_>>());
        Some((things.collect(), context))
    }

    /// Writes `items` plus one new item to the cart.
    async fn write(&mut self, cart: &str, mut things: BTreeSet<String>, context: Option<String>) {
        self.put += 1;
        let thing = format!("{}-{}", self.name, self.put);
        things.insert(thing.clone());
        let value = things.into_iter().collect::<Vec<_>>().join("\n");
        let (key, context) = (cart.as_bytes(), context.as_deref());
        let asked = Asked { key, value: value.as_bytes(), context, ..Asked::default() };
        let answered = self.ask(Verb::Put, &asked).await;
        if answered.is_some_and(|answered| answered.answer == Answer::Stored) {
            self.carts.wanted.borrow_mut().entry(cart.to_owned()).or_default().put_in(thing);
        }
    }

    async fn take_away(&mut self, cart: &str, seen: &BTreeSet<String>, context: Option<String>) {
        // Stop expecting these items whatever the reply is, because the delete may take effect from now on.
        self.carts.wanted.borrow_mut().entry(cart.to_owned()).or_default().take_away(seen);
        let asked = Asked { key: cart.as_bytes(), context: context.as_deref(), ..Asked::default() };
        self.ask(Verb::Delete, &asked).await;
    }

    /// Sends a request to a random node. Returns `None` if there was no reply.
    async fn ask(&mut self, verb: Verb, asked: &Asked<'_>) -> Option<Answered> {
        let via = self.rng.random_range(0..self.connections.len());
        let begun = self.carts.behind.begin(via);
        let answered = self.ask_node(via, verb, asked).await;
        if let Some(begun) = begun {
            self.carts.behind.end(begun, answered.as_ref().is_some_and(Answered::is_served));
        }
        answered
    }

    async fn ask_node(&mut self, via: usize, verb: Verb, asked: &Asked<'_>) -> Option<Answered> {
        if self.connections[via].is_none() {
            self.connections[via] = Connection::open(&self.carts.addresses[via], PATIENCE).await.ok();
        }
        let answered = ask(self.connections[via].as_mut()?, verb, asked, PATIENCE).await.ok();
        if answered.is_none() {
            self.connections[via] = None;
        }
        answered
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_taken_away_before_its_writer_heard_of_it_is_not_missed() {
        let mut wanted = Wanted::default();
        wanted.put_in("a".to_owned());
        wanted.take_away(&BTreeSet::from(["a", "b"].map(str::to_owned)));
        ["b", "c"].into_iter().for_each(|thing| wanted.put_in(thing.to_owned()));
        assert_eq!(wanted.acknowledged, BTreeSet::from(["c".to_owned()]));
    }

    #[test]
    fn what_was_acknowledged_and_is_not_there_is_told() {
        let set = |things: &[&str]| things.iter().map(|thing| (*thing).to_owned()).collect::<BTreeSet<_>>();
        assert_eq!(missing("c", &set(&["a", "b"]), &set(&["a", "b", "x"])), None);
        let lost = missing("c", &set(&["a", "b", "d"]), &set(&["d"])).unwrap();
        assert_eq!(lost, "c lost 2 acknowledged items, including a");
    }
}

//! Clients that fill carts together, in keys that keep siblings.
//!
//! A cart is a text with a thing a line. Whoever puts one in reads the cart, joins all values that it has, and writes the
//! whole with the context of that read; now and then somebody does not look first, and leaves a value of its own. A full
//! cart is taken away, with what was seen in it. So whatever was acknowledged and not taken away must be there in the end,
//! in one value or another: that is all that is judged, and nothing that clocks or nodes say is believed.
//!
//! Source: the shopping cart of DeCandia et al., *Dynamo* (SOSP 2007), section 4.4. As there, a thing may come back after
//! the cart was taken away, by a write that nobody had heard the end of.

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
/// So many clients; few, so that what they do takes little of what the others have.
const SHOPPERS: u32 = 3;
const PAUSE: Duration = Duration::from_millis(50);
/// A cart with so many things is taken away, so that carts do not grow for ever.
const FULL: usize = 200;
const PATIENCE: Duration = Duration::from_millis(2_500);

/// See the module's page.
pub(super) struct Carts {
    addresses: Vec<String>,
    pub(super) behind: Behind,
    /// What must be in each cart.
    wanted: RefCell<BTreeMap<String, Wanted>>,
    stopped: Cell<bool>,
    running: RefCell<Vec<JoinHandle<()>>>,
}

/// What must be in a cart.
#[derive(Debug, Default)]
struct Wanted {
    acknowledged: BTreeSet<String>,
    /// Things that somebody saw and took away before whoever had put them in heard that they were there.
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

/// What the carts came to.
pub(super) struct Counted {
    /// Things that were looked for.
    pub(super) things: usize,
    /// What was wrong.
    pub(super) findings: Vec<String>,
    /// How many requests were served behind cuts.
    pub(super) behind: Served,
}

impl Carts {
    /// Sends the shoppers off; so many nodes make a write.
    pub(super) fn open(addresses: Vec<String>, w: usize, seed: u64) -> Rc<Self> {
        let (wanted, stopped, running) = Default::default();
        let carts = Rc::new(Carts { addresses, behind: Behind::new(Promise::Sloppy { w }), wanted, stopped, running });
        for number in 0..SHOPPERS {
            let shopper = Shopper::new(Rc::clone(&carts), number, seed);
            carts.running.borrow_mut().push(spawn_local(shopper.run()));
        }
        carts
    }

    /// Lets every shopper finish what it is at.
    pub(super) async fn close(&self) {
        self.stopped.set(true);
        let running = self.running.take();
        for ended in join_all(running).await {
            ended.expect("a shopper does not panic");
        }
    }

    /// Looks into every cart, once all nodes are there again. What others have kept for homes has to come to them by itself.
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

/// What is wrong with a cart in which that was seen.
fn missing(cart: &str, wanted: &BTreeSet<String>, seen: &BTreeSet<String>) -> Option<String> {
    let mut lost = wanted.difference(seen);
    let first = lost.next()?;
    Some(format!("{cart} lost {} acknowledged things, {first} among them", 1 + lost.count()))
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

    /// All that is in a cart, and the context of that.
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

    /// Puts one more thing into a cart that holds these.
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
        // Whatever becomes of that: it may happen from now on.
        self.carts.wanted.borrow_mut().entry(cart.to_owned()).or_default().take_away(seen);
        let asked = Asked { key: cart.as_bytes(), context: context.as_deref(), ..Asked::default() };
        self.ask(Verb::Delete, &asked).await;
    }

    /// Asks some node; `None` where no answer came.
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
        assert_eq!(lost, "c lost 2 acknowledged things, a among them");
    }
}

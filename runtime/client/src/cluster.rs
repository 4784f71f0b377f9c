//! Chooses the nodes for a request, and follows changes of the cluster.
//!
//! A background task reads the topology once per second. The replicas of a range of keys are asked for with
//! `Q.EXPLAIN` at its first use, and remembered until the epoch changes. Any node serves any key, so stale knowledge
//! costs a hop but is never wrong. The addresses that the user gave come last; they also serve if the advertised ones
//! cannot be reached.

use std::collections::HashMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use tokio::time::Instant;

use crate::error::{Cause, Error};
use crate::pool::{Pool, lock};
use crate::reply::{field, items, text_field};
use crate::topology::{Mode, Range, Topology};

const REFRESH_INTERVAL: Duration = Duration::from_secs(1);
/// The timeout of a request that a node answers from its memory.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);

pub(crate) struct Cluster {
    pub(crate) pool: Pool,
    seeds: Vec<String>,
    region: String,
    state: Mutex<State>,
    /// Spreads requests over equally good nodes.
    turn: AtomicUsize,
}

struct State {
    topology: Topology,
    /// The names of each range's replicas. Empty if the user may not ask for them.
    replicas: HashMap<Range, Vec<String>>,
}

impl Cluster {
    /// Asks the seeds for the topology. Without a `region`, that of the first seed that answers is used.
    pub(crate) async fn discover(pool: Pool, seeds: Vec<String>, region: Option<String>) -> Result<Arc<Self>, Error> {
        let topology = read_topology(&pool, &seeds).await?;
        let region = region.unwrap_or_else(|| topology.region.clone());
        if topology.members.iter().all(|member| member.region != region) {
            return Err(Error::not_applied(Cause::Invalid, format!("the cluster has no member in region {region:?}")));
        }
        let state = Mutex::new(State { topology, replicas: HashMap::new() });
        let cluster = Arc::new(Self { pool, seeds, region, state, turn: AtomicUsize::new(0) });
        tokio::spawn(Self::follow(Arc::downgrade(&cluster)));
        Ok(cluster)
    }

    /// Refreshes the topology until the last client is dropped.
    async fn follow(cluster: Weak<Self>) {
        loop {
            tokio::time::sleep(REFRESH_INTERVAL).await;
            let Some(cluster) = cluster.upgrade() else { return };
            // Requests report the failure, and go on with the last topology.
            let Ok(topology) = read_topology(&cluster.pool, &cluster.ranked(&[])).await else { continue };
            let state = &mut *lock(&cluster.state);
            if topology.epoch > state.topology.epoch {
                state.replicas.clear();
                let is_member = |address: &str| topology.members.iter().any(|member| member.address == address);
                cluster.pool.retain(|address| is_member(address) || cluster.seeds.iter().any(|seed| seed == address));
            }
            if topology.epoch >= state.topology.epoch {
                state.topology = topology;
            }
        }
    }

    pub(crate) fn mode(&self, key: &[u8]) -> Option<Mode> {
        lock(&self.state).topology.mode(key)
    }

    /// Returns all addresses, with the best for `key` first.
    pub(crate) async fn route(&self, key: Option<&[u8]>) -> Vec<String> {
        let range = key.and_then(|key| lock(&self.state).topology.range(key));
        let (Some(key), Some(range)) = (key, range) else { return self.ranked(&[]) };
        let known = lock(&self.state).replicas.get(&range).cloned();
        match known {
            Some(replicas) => self.ranked(&replicas),
            None => self.ranked(&self.learn_replicas(key, range).await),
        }
    }

    async fn learn_replicas(&self, key: &[u8], range: Range) -> Vec<String> {
        let address = self.ranked(&[]).swap_remove(0);
        let replicas = match self.pool.send(&address, &[b"Q.EXPLAIN", key], Instant::now() + LOOKUP_TIMEOUT).await {
            Ok(reply) => {
                let replicas = field(&reply, "homes").and_then(items).unwrap_or_default();
                replicas.iter().filter_map(|replica| text_field(replica, "name")).collect()
            }
            Err(error) if error.has_cause(Cause::Denied) => Vec::new(),
            // The request works without them, and the next one asks again.
            Err(_) => return Vec::new(),
        };
        lock(&self.state).replicas.insert(range, replicas.clone());
        replicas
    }

    fn ranked(&self, replicas: &[String]) -> Vec<String> {
        let (state, turn) = (lock(&self.state), self.turn.fetch_add(1, Ordering::Relaxed));
        let members = state.topology.members.iter().map(|member| {
            let rank = [member.region != self.region, !member.is_available, !replicas.contains(&member.name)];
            ((self.pool.has_failed_recently(&member.address), false, rank), &member.address)
        });
        let is_advertised = |seed: &String| state.topology.members.iter().any(|member| member.address == *seed);
        let seeds = self.seeds.iter().filter(|seed| !is_advertised(seed));
        let seeds = seeds.map(|seed| ((self.pool.has_failed_recently(seed), true, [false; 3]), seed));
        let mut ranked: Vec<_> = members.chain(seeds).collect();
        ranked.sort();
        let best = ranked.iter().take_while(|(rank, _)| *rank == ranked[0].0).count();
        ranked[..best].rotate_left(turn % best);
        ranked.into_iter().map(|(_, address)| address.clone()).collect()
    }
}

/// Returns the topology from the first address that reports one.
async fn read_topology(pool: &Pool, addresses: &[String]) -> Result<Topology, Error> {
    let (mut cause, mut messages) = (Cause::Unavailable, Vec::new());
    for address in addresses {
        match pool.send(address, &[b"Q.CLUSTER"], Instant::now() + 2 * LOOKUP_TIMEOUT).await {
            Ok(reply) => match Topology::parse(&reply) {
                Some(topology) => return Ok(topology),
                None => messages.push(format!("{address} is not a member of its cluster")),
            },
            Err(Error::NotApplied { cause: own, message }) => {
                cause = if own == Cause::Unavailable { cause } else { own };
                messages.push(message);
            }
            Err(Error::Indeterminate { message }) => messages.push(message),
        }
    }
    Err(Error::not_applied(cause, format!("no node could be used; {}", messages.join("; "))))
}

//! Chooses the nodes for a request, and follows changes of the cluster.
//!
//! A background task reads the topology once per second. The replicas of a range of keys are asked for with
//! `Q.EXPLAIN` at its first use, and remembered until the epoch changes. Any node serves any key, so stale knowledge
//! costs a hop but is never wrong. The addresses that the user gave come last; they also serve if the advertised ones
//! cannot be reached.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::discovery::read_topology;
use crate::error::{Cause, Error};
use crate::mutex::lock;
use crate::pool::{Call, Connector, Pool, Status};
use crate::reply::{field, items, text_field};
use crate::request::{Access, Lane};
use crate::timers::Timers;
use crate::topology::{Member, Mode, Range, Topology};

const REFRESH_INTERVAL: Duration = Duration::from_secs(1);
/// Equally good nodes take turns after this many requests, so that concurrent ones are sent and replicated in batches.
const REQUESTS_PER_TURN: usize = 128;

pub(crate) struct Cluster {
    pub(crate) timers: Timers,
    pub(crate) connector: Arc<Connector>,
    seeds: Vec<Arc<Pool>>,
    region: String,
    state: Mutex<State>,
}

struct State {
    topology: Topology,
    routes: Vec<Route>,
    /// The names of each range's replicas. Empty if the user may not ask for them.
    replicas: BTreeMap<Range, Vec<String>>,
    /// The route that wins a tie, and the number of choices since it has changed.
    turn: usize,
    choices: usize,
}

struct Route {
    pool: Arc<Pool>,
    /// `None` for a given address that no member advertises.
    member: Option<Member>,
}

impl Cluster {
    /// Asks the seeds for the topology. Without a `region`, that of the first seed that answers is used.
    pub(crate) async fn discover(
        connector: Connector,
        seeds: &[String],
        region: Option<String>,
        timers: Timers,
    ) -> Result<Arc<Self>, Error> {
        let connector = Arc::new(connector);
        let seeds: Vec<_> = seeds.iter().map(|address| Pool::new(address, &connector)).collect();
        let topology = read_topology(&seeds, timers).await?;
        let region = region.unwrap_or_else(|| topology.region.clone());
        if topology.members.iter().all(|member| member.region != region) {
            return Err(Error::not_applied(Cause::Invalid, format!("the cluster has no member in region {region:?}")));
        }

        let state =
            State { topology: topology.clone(), routes: Vec::new(), replicas: BTreeMap::new(), turn: 0, choices: 0 };
        let cluster = Arc::new(Self { timers, connector, seeds, region, state: Mutex::new(state) });
        cluster.on_topology(topology);
        tokio::spawn(Self::follow(Arc::downgrade(&cluster)));
        Ok(cluster)
    }

    /// Refreshes the topology and maintains the connections, until the last client is dropped.
    async fn follow(cluster: Weak<Self>) {
        loop {
            sleep(REFRESH_INTERVAL).await;
            let Some(cluster) = cluster.upgrade() else { return };
            cluster.pools().iter().for_each(|pool| pool.maintain());

            let mut ranked = Vec::new();
            while let Some(pool) = cluster.choose(None, &ranked) {
                ranked.push(pool);
            }
            // Requests report a failure, and go on with the last topology.
            if let Ok(topology) = read_topology(&ranked, cluster.timers).await {
                cluster.on_topology(topology);
            }
        }
    }

    fn on_topology(&self, topology: Topology) {
        let state = &mut *lock(&self.state);
        if topology.epoch < state.topology.epoch {
            // The reporting node is behind.
            return;
        }
        if topology.epoch > state.topology.epoch {
            state.replicas.clear();
        }

        let advertised = topology.members.iter().map(|member| {
            let mut known = state.routes.iter().map(|route| &route.pool).chain(&self.seeds);
            let pool = known.find(|pool| *pool.address == *member.address).cloned();
            let pool = pool.unwrap_or_else(|| Pool::new(&member.address, &self.connector));
            // The reporting node may be the one that is cut off, so the client must have met the silence too.
            if member.is_down && pool.health().status == Status::Silent {
                pool.close_all("the cluster has declared the node down");
            }
            Route { pool, member: Some(member.clone()) }
        });
        let given = self.seeds.iter().filter(|seed| topology.members.iter().all(|it| *it.address != *seed.address));
        state.routes = advertised.chain(given.map(|seed| Route { pool: Arc::clone(seed), member: None })).collect();
        state.topology = topology;
    }

    pub(crate) fn mode(&self, key: &[u8]) -> Option<Mode> {
        lock(&self.state).topology.mode(key)
    }

    pub(crate) fn partition(&self, key: &[u8]) -> u64 {
        lock(&self.state).topology.partition(key)
    }

    /// Returns the range of a key, after an attempt to learn its replicas if they are unknown.
    pub(crate) async fn locate(self: &Arc<Self>, key: &[u8], deadline: Instant) -> Option<Range> {
        let range = lock(&self.state).topology.range(key)?;
        if !lock(&self.state).replicas.contains_key(&range) {
            let pool = self.choose(None, &[])?;
            let call = pool.call(&[b"Q.EXPLAIN", key], Lane::default(), Access::Keyless);
            // A reply that is too late for this request still serves the next.
            let lookup = tokio::spawn(Arc::clone(self).learn_replicas(call, range));
            if timeout_at(deadline.min(Instant::now() + self.timers.attempt), lookup).await.is_err() {
                self.on_silence(&pool);
            }
        }
        Some(range)
    }

    async fn learn_replicas(self: Arc<Self>, call: Call, range: Range) {
        let epoch = lock(&self.state).topology.epoch;
        let replicas = match timeout(self.timers.connect, call).await {
            Ok(Ok(reply)) => {
                let replicas = field(&reply, "homes").and_then(items).unwrap_or_default();
                replicas.iter().filter_map(|replica| text_field(replica, "name")).collect()
            }
            Ok(Err(error)) if error.has_cause(Cause::Denied) => Vec::new(),
            // The request works without them, and the next one asks again.
            Ok(Err(_)) | Err(_) => return,
        };
        let mut state = lock(&self.state);
        if state.topology.epoch == epoch {
            state.replicas.insert(range, replicas);
        }
    }

    /// Returns the best address for a range, apart from those that were tried.
    pub(crate) fn choose(&self, range: Option<Range>, tried: &[Arc<Pool>]) -> Option<Arc<Pool>> {
        let State { routes, replicas, turn, choices, .. } = &mut *lock(&self.state);
        let replicas = range.and_then(|range| replicas.get(&range)).map_or(&[][..], Vec::as_slice);
        let rank = |Route { pool, member }: &Route| {
            let health = pool.health();
            // An address that may be unreachable by design is left to the probes, as long as another one answers.
            let is_skipped = health.is_avoided() && !health.has_ever_answered() && any_answers(routes);
            if is_skipped || tried.iter().any(|tried| Arc::ptr_eq(tried, pool)) {
                return None;
            }
            let place = member
                .as_ref()
                .map(|member| [member.region != self.region, !member.is_available, !replicas.contains(&member.name)]);
            Some((health.is_avoided(), health.has_failed_recently(), member.is_none(), place))
        };

        let in_turn = (0..routes.len()).map(|offset| (*turn + offset) % routes.len());
        let (best, _) = in_turn.filter_map(|at| Some((at, rank(&routes[at])?))).min_by_key(|(_, rank)| *rank)?;
        *choices += 1;
        // The topology must not always come from one node, which could be cut off.
        if *choices == REQUESTS_PER_TURN || range.is_none() && tried.is_empty() {
            (*turn, *choices) = (best + 1, 0);
        }
        Some(Arc::clone(&routes[best].pool))
    }

    /// Records that an address has not answered in time.
    pub(crate) fn on_silence(&self, pool: &Pool) {
        pool.mark_silent();
        if pool.health().has_ever_answered() {
            return;
        }
        // The client may be outside the members' network. Probe them all at once, so that requests do not wait for each.
        for unknown in self.pools().iter().filter(|pool| pool.health().status == Status::Unknown) {
            unknown.mark_silent();
            unknown.maintain();
        }
    }

    /// Returns the error for a client whose own cluster does not answer, if another has taken one of its addresses.
    pub(crate) fn replacement_error(&self) -> Option<Error> {
        let routes = &lock(&self.state).routes;
        let address = &routes.iter().find(|route| route.pool.health().status == Status::OtherCluster)?.pool.address;
        let message = format!(
            "{address} belongs to another cluster, and no node of this client's cluster answers; if the cluster was \
             created again, connect a new client"
        );
        (!any_answers(routes)).then(|| Error::not_applied(Cause::ClusterReplaced, message))
    }

    /// Returns whether every address leads to another cluster.
    pub(crate) fn is_fully_replaced(&self) -> bool {
        lock(&self.state).routes.iter().all(|route| route.pool.health().status == Status::OtherCluster)
    }

    fn pools(&self) -> Vec<Arc<Pool>> {
        lock(&self.state).routes.iter().map(|route| Arc::clone(&route.pool)).collect()
    }
}

fn any_answers(routes: &[Route]) -> bool {
    routes.iter().any(|route| route.pool.health().status == Status::Answering)
}

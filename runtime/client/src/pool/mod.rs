//! The connections to one address. A request takes the first that would not hold it up, or else opens another.
//!
//! | file | contents |
//! |---|---|
//! | `connector` | opens a connection: TLS, the login, and the check of the cluster |
//! | `pipeline` | the requests of one connection, and the matching of replies |
//! | `link` | the task that moves a connection's bytes |
//! | `health` | what the connections have shown about the address |

mod connector;
mod health;
mod link;
mod pipeline;

pub(crate) use connector::{Connector, Login};
pub(crate) use health::{Health, Status};

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};

use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::error::{Cause, Error};
use crate::internal::connection::{Reply, encode};
use crate::mutex::lock;
use crate::request::{Access, Lane};
use crate::topology::Topology;
use link::Link;
use pipeline::{Outgoing, Pipeline};

/// From this number of connections on, the unused ones are closed before another is opened.
const LINKS_KEPT: usize = 256;

pub(crate) struct Pool {
    pub(crate) address: Arc<str>,
    connector: Arc<Connector>,
    health: Arc<Mutex<Health>>,
    links: Mutex<Vec<Link>>,
}

/// A request that is sent at most once. Its error is indeterminate if it was sent and got no reply.
pub(crate) struct Call {
    pub(crate) pool: Arc<Pool>,
    pipeline: Arc<Mutex<Pipeline>>,
    number: u64,
    reply: oneshot::Receiver<Result<Reply, Error>>,
}

impl Pool {
    pub(crate) fn new(address: &str, connector: &Arc<Connector>) -> Arc<Self> {
        let connector = Arc::clone(connector);
        Arc::new(Self { address: address.into(), connector, health: Arc::default(), links: Mutex::default() })
    }

    /// Queues a request.
    pub(crate) fn call(self: &Arc<Self>, words: &[&[u8]], lane: Lane, access: Access) -> Call {
        let orders_pipelines = self.health().orders_pipelines.unwrap_or_else(|| self.connector.orders_pipelines());
        let access = if orders_pipelines { Access::Exclusive } else { access };
        let mut bytes = Vec::new();
        encode(&mut bytes, words);
        let (sender, reply) = oneshot::channel();
        let request = Outgoing { bytes, access, queued_at: Instant::now(), reply: sender };

        let mut links = lock(&self.links);
        for link in links.iter().filter(|link| link.lane == lane) {
            let mut pipeline = lock(&link.pipeline);
            if pipeline.accepts(&request) {
                let number = pipeline.push(request);
                return Call { pool: Arc::clone(self), pipeline: Arc::clone(&link.pipeline), number, reply };
            }
        }

        if links.len() >= LINKS_KEPT {
            links.retain(|link| lock(&link.pipeline).has_caller());
        }
        let mut pipeline = Pipeline::new(&self.address);
        let number = pipeline.push(request);
        let link = Link::open(pipeline, lane, &self.connector, &self.health);
        let pipeline = Arc::clone(&link.pipeline);
        links.push(link);
        Call { pool: Arc::clone(self), pipeline, number, reply }
    }

    pub(crate) fn health(&self) -> Health {
        *lock(&self.health)
    }

    /// Makes requests avoid the address until it answers.
    pub(crate) fn mark_silent(&self) {
        lock(&self.health).status = Status::Silent;
    }

    pub(crate) fn on_report(&self, report: &Topology) {
        lock(&self.health).on_report(report);
    }

    /// Fails the requests on all connections. One that is being opened is the probe of the address, and stays.
    pub(crate) fn close_all(&self, reason: &str) {
        lock(&self.links).retain(|link| {
            let mut pipeline = lock(&link.pipeline);
            if !pipeline.is_connecting() {
                pipeline.on_closed(reason);
            }
            pipeline.is_connecting()
        });
    }

    /// Drops the connections that are of no more use, and probes an avoided address with a new one.
    pub(crate) fn maintain(&self) {
        let mut links = lock(&self.links);
        links.retain(|link| !lock(&link.pipeline).is_obsolete());
        if self.health().is_avoided() && !links.iter().any(|link| lock(&link.pipeline).is_connecting()) {
            links.iter().for_each(|link| lock(&link.pipeline).retire());
            links.push(Link::open(Pipeline::new(&self.address), Lane::default(), &self.connector, &self.health));
        }
    }
}

impl Call {
    /// Takes the request back if it still waits to be sent. Returns whether it has; the call must then be dropped.
    pub(crate) fn withdraw(&self) -> bool {
        lock(&self.pipeline).withdraw(self.number)
    }
}

impl Future for Call {
    type Output = Result<Reply, Error>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let result = ready!(Pin::new(&mut self.reply).poll(cx)).expect("a pipeline answers each of its requests");
        if let Err(Error::Indeterminate { .. } | Error::NotApplied { cause: Cause::Unavailable, .. }) = result {
            lock(&self.pool.health).on_failure();
        }
        Poll::Ready(result)
    }
}

/// Removes the first call that finishes, and returns its pool and result. Without a call, it waits for ever.
pub(crate) async fn first_finished(calls: &mut Vec<Call>) -> (Arc<Pool>, Result<Reply, Error>) {
    poll_fn(|cx| {
        for at in 0..calls.len() {
            if let Poll::Ready(result) = Pin::new(&mut calls[at]).poll(cx) {
                return Poll::Ready((calls.remove(at).pool, result));
            }
        }
        Poll::Pending
    })
    .await
}

//! The handle through which other threads send requests to the node.
//!
//! Requests wait in a queue that is bounded in number; their bytes are reserved before they are read. The event loop
//! takes them as its admission control allows. A request that does not fit is refused and has no effect.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Instant;

use quorate_core::io::effect::ClientResponse;
use quorate_core::io::input::Request;
use quorate_core::types::id::ClientId;
use quorate_core::types::time::Duration;
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{Notify, mpsc, oneshot, watch};

use super::error::{ErrorKind, ServiceError};
use super::memory::MemoryBudget;
use super::slots::{ClientSlot, ClientSlots};
use super::token::Tokens;
use crate::observe::metrics::Metrics;
use crate::observe::progress::LoopProgress;
use crate::security::Security;
use crate::view::{Cluster, ClusterView};

const QUEUED_MAX: usize = 8_192;

/// A call on its way to the event loop.
#[derive(Debug)]
#[allow(clippy::large_enum_variant, reason = "nearly all calls are requests")]
pub(crate) enum Call {
    /// A request for the node. `deadline` is when the client needs the response.
    Request { request: Request, deadline: Option<Instant>, reply: oneshot::Sender<ClientResponse> },
    /// Takes the next client id, from the counter that `Q.REGISTER` uses.
    Register { reply: oneshot::Sender<Option<ClientId>> },
}

/// A node's request path, for use from any thread.
#[derive(Debug)]
pub(crate) struct Service {
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) security: Arc<Security>,
    pub(crate) slots: Arc<ClientSlots>,
    pub(crate) loop_progress: Arc<LoopProgress>,
    pub(super) tokens: Tokens,
    pub(super) view: watch::Receiver<Arc<ClusterView>>,
    pub(super) batch_max: AtomicUsize,
    pub(crate) memory: Arc<MemoryBudget>,
    /// `timeouts.idle_client` in microseconds; 0 means no limit.
    idle_micros: AtomicU64,
    calls: mpsc::Sender<Call>,
    wakeup: Arc<Notify>,
}

/// Wakes the event loop when it is dropped, so that a cancelled call wakes it too.
struct DeferredWakeup<'a>(&'a Notify);

impl Drop for DeferredWakeup<'_> {
    fn drop(&mut self) {
        self.0.notify_one();
    }
}

impl Service {
    /// Creates the service, and the queue that the event loop must read whenever `wakeup` is notified.
    pub(crate) fn new(
        cluster: &Cluster,
        tokens: Tokens,
        security: Arc<Security>,
        memory: Arc<MemoryBudget>,
        wakeup: Arc<Notify>,
    ) -> (Arc<Self>, mpsc::Receiver<Call>) {
        let (calls, queue) = mpsc::channel(QUEUED_MAX);
        let service = Self {
            metrics: Arc::clone(&cluster.metrics),
            security,
            slots: ClientSlots::unlimited(),
            loop_progress: Arc::default(),
            tokens,
            view: cluster.watch(),
            batch_max: AtomicUsize::new(usize::MAX),
            memory,
            idle_micros: AtomicU64::new(0),
            calls,
            wakeup,
        };
        (Arc::new(service), queue)
    }

    /// Sets the maximum number of keys in a batch, the memory budget, and the idle timeout.
    pub(crate) fn set_limits(&self, batch_max: usize, bytes_max: usize, idle: Duration) {
        self.batch_max.store(batch_max, Ordering::Relaxed);
        self.memory.limit.store(bytes_max, Ordering::Relaxed);
        self.idle_micros.store(idle.as_micros(), Ordering::Relaxed);
    }

    /// Returns whether a connection that has been idle since `since` must be closed.
    pub(crate) fn is_idle_too_long(&self, since: Instant) -> bool {
        (1..since.elapsed().as_micros()).contains(&self.idle_micros.load(Ordering::Relaxed).into())
    }

    /// Takes a slot for a new client.
    pub(crate) fn admit(&self) -> Result<ClientSlot, ServiceError> {
        if self.slots.is_draining() {
            return Err(stopping());
        }
        self.slots.take().ok_or_else(|| {
            self.metrics.connections_refused.inc();
            ServiceError::too_many_clients()
        })
    }

    /// Sends a request to the node, and waits for the response.
    pub(super) async fn call(
        &self,
        request: Request,
        deadline: Option<Instant>,
    ) -> Result<ClientResponse, ServiceError> {
        let is_read = request.as_key().is_none_or(|request| request.command.is_read());
        let (reply, response) = oneshot::channel();
        self.enqueue(Call::Request { request, deadline, reply }).await?;
        response.await.map_err(|_| match is_read {
            true => stopping(),
            false => ServiceError::new(
                ErrorKind::Indeterminate,
                "ERR",
                "this node stopped before it answered (indeterminate)",
            ),
        })
    }

    /// Returns a client id that is not signed yet.
    pub(super) async fn next_client_id(&self) -> Result<ClientId, ServiceError> {
        let (reply, response) = oneshot::channel();
        self.enqueue(Call::Register { reply }).await?;
        response.await.map_err(|_| stopping())?.ok_or_else(ServiceError::no_identity)
    }

    async fn enqueue(&self, call: Call) -> Result<(), ServiceError> {
        self.calls.try_send(call).map_err(|error| match error {
            TrySendError::Full(_) => {
                ServiceError::new(ErrorKind::Overloaded, "TRYAGAIN", "overloaded, nothing was done")
            }
            TrySendError::Closed(_) => stopping(),
        })?;
        // The other requests that have arrived are queued first, so that the node sends them in one batch.
        let _wakeup = DeferredWakeup(&self.wakeup);
        tokio::task::yield_now().await;
        Ok(())
    }
}

fn stopping() -> ServiceError {
    ServiceError::new(ErrorKind::Unavailable, "TRYAGAIN", "this node is stopping; nothing was done, use another node")
}

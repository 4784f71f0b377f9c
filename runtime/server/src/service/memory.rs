//! The memory budget of clients (`limits.client_buffers`): requests, reads in flight and unread replies of all protocols.
//!
//! Work reserves its bytes before it allocates them. Large work waits while the budget is exhausted, whatever its size,
//! so the limit is exceeded by at most one reservation and no size starves. Small work never waits. Beyond half of the
//! limit, connections stop working ahead of their clients. While the budget is exhausted, a client that holds memory and
//! has stopped reading or sending is cut off, which is what ends the wait of the others.
//!
//! The size of a reply is unknown until it has been read from the store, so it is estimated from the connection's
//! earlier replies and corrected afterwards.
//!
//! RESP sessions count their bytes on the event loop, and publish the sum. A gRPC or HTTP call holds a [`Reservation`].

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use bytes::Bytes;

use super::error::{ErrorKind, ServiceError};

/// Work of up to this size never waits for memory.
pub(crate) const SMALL_BYTES: usize = 64 << 10;
/// What one connection may have in flight, however little of the budget is left.
pub(crate) const CONNECTION_BYTES_MIN: usize = 256 << 10;
/// The lowest estimate of a reply. It bounds the number of reads that can all turn out to be large.
pub(crate) const REPLY_BYTES_MIN: usize = 32 << 10;
/// How long a client that holds memory may make no progress while the budget is exhausted.
pub(crate) const STALL_TIME_MAX: Duration = Duration::from_secs(1);
/// Minimum transfer rate. Once its timeout has passed, a slower sender is considered stuck.
pub(crate) const SLOWEST_BYTES_PER_SECOND: u64 = 64 << 10;
/// How often the first waiter looks for memory that another thread has freed.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(2);
/// How long a call waits for memory.
const WAIT_MAX: Duration = Duration::from_secs(10);
/// How long the next part of a request's body may take. Any rate is accepted while memory is not short.
const BODY_TIMEOUT: Duration = Duration::from_secs(10);

/// The use of the budget, as seen by the RESP sessions or by the other calls.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Usage {
    pub(crate) own: usize,
    pub(crate) others: usize,
    pub(crate) limit: usize,
}

impl Usage {
    pub(crate) fn is_exhausted(self) -> bool {
        self.own + self.others >= self.limit
    }

    /// Returns whether large work may start. Each side has a share that the other cannot take by being quicker.
    pub(crate) fn has_room(self) -> bool {
        !self.is_exhausted() || self.own < self.limit / 16
    }

    /// Returns whether connections may work ahead of their clients.
    pub(crate) fn has_spare(self) -> bool {
        self.own + self.others <= self.limit / 2
    }
}

/// The budget of one node, shared by its threads.
#[derive(Debug, Default)]
pub(crate) struct MemoryBudget {
    pub(super) limit: AtomicUsize,
    session_bytes: AtomicUsize,
    call_bytes: AtomicUsize,
    /// Makes waiting calls proceed in order.
    queue: tokio::sync::Mutex<()>,
}

impl MemoryBudget {
    pub(crate) fn with_limit(bytes: usize) -> Self {
        Self { limit: bytes.into(), ..Self::default() }
    }

    pub(crate) fn set_session_bytes(&self, bytes: usize) {
        self.session_bytes.store(bytes, Relaxed);
    }

    pub(crate) fn call_bytes(&self) -> usize {
        self.call_bytes.load(Relaxed)
    }

    pub(crate) fn usage(&self) -> Usage {
        Usage { own: self.call_bytes(), others: self.session_bytes.load(Relaxed), limit: self.limit.load(Relaxed) }
    }
}

/// The share of one gRPC or HTTP connection.
#[derive(Debug, Default)]
pub(crate) struct Account {
    /// Empty until the first reservation: the admin port opens before the node runs.
    budget: OnceLock<Arc<MemoryBudget>>,
    state: Mutex<AccountState>,
    /// Lets one call of the connection into the budget's queue at a time, so that connections take turns.
    queue: tokio::sync::Mutex<()>,
}

#[derive(Debug, Default)]
struct AccountState {
    reserved: usize,
    /// The part of `reserved` that is in large replies which the client has not read.
    unread: usize,
    /// When the client last finished reading one of those, or the first of them was ready.
    read_at: Option<Instant>,
    reply_estimate: Option<usize>,
}

impl Account {
    fn state(&self) -> MutexGuard<'_, AccountState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Reserves memory for a request of `request_bytes` and a reply of at most `reply_bytes_max`, and waits if necessary.
    pub(crate) async fn reserve(
        self: &Arc<Self>,
        budget: &Arc<MemoryBudget>,
        (request_bytes, reply_bytes_max): (usize, usize),
        deadline: Option<Instant>,
    ) -> Result<Reservation, ServiceError> {
        let try_reserve = |has_turn: bool| self.try_reserve(budget, (request_bytes, reply_bytes_max), has_turn);
        if let Some(reservation) = try_reserve(budget.queue.try_lock().is_ok()) {
            return Ok(reservation);
        }
        let wait = async {
            let _own_turn = self.queue.lock().await;
            loop {
                while self.is_ahead_of_client(budget) {
                    tokio::time::sleep(10 * POLL_INTERVAL).await;
                }
                // The replies that have arrived meanwhile may have shown that this call is small.
                if let Some(reservation) = try_reserve(false) {
                    return reservation;
                }
                let _turn = budget.queue.lock().await;
                while !self.is_ahead_of_client(budget) {
                    match try_reserve(true) {
                        Some(reservation) => return reservation,
                        None => tokio::time::sleep(POLL_INTERVAL).await,
                    }
                }
            }
        };
        let latest = Instant::now() + WAIT_MAX;
        tokio::time::timeout_at(deadline.map_or(latest, |it| it.min(latest)).into(), wait)
            .await
            .map_err(|_| no_memory())
    }

    /// Reserves memory if that needs no wait. Large work also needs `has_turn`.
    fn try_reserve(
        self: &Arc<Self>,
        budget: &Arc<MemoryBudget>,
        (request_bytes, reply_bytes_max): (usize, usize),
        has_turn: bool,
    ) -> Option<Reservation> {
        let is_allowed = has_turn && budget.usage().has_room() && !self.is_ahead_of_client(budget);
        let mut state = self.state();
        let reply_bytes =
            state.reply_estimate.map_or(reply_bytes_max, |it| it.max(REPLY_BYTES_MIN).min(reply_bytes_max));
        // A request is copied when it is decoded.
        let bytes = 2 * request_bytes + reply_bytes;
        if !is_allowed && (bytes > SMALL_BYTES || state.reserved + bytes > CONNECTION_BYTES_MIN) {
            return None;
        }
        state.reserved += bytes;
        self.budget.get_or_init(|| Arc::clone(budget)).call_bytes.fetch_add(bytes, Relaxed);
        Some(Reservation { account: Arc::clone(self), bytes, is_read: reply_bytes_max > 0, is_unread: false })
    }

    fn is_ahead_of_client(&self, budget: &MemoryBudget) -> bool {
        self.state().unread > 0 && !budget.usage().has_spare()
    }

    /// Returns whether the connection must be closed, because others wait for the memory of its unread replies.
    pub(crate) fn is_stalled(&self) -> bool {
        let state = self.state();
        state.unread > 0
            && state.read_at.is_some_and(|at| at.elapsed() > STALL_TIME_MAX)
            && self.budget.get().is_some_and(|budget| budget.usage().is_exhausted())
    }
}

/// The memory of one call. Dropping it returns the bytes to the budget.
#[derive(Debug)]
pub(crate) struct Reservation {
    account: Arc<Account>,
    bytes: usize,
    /// Whether the reply may hold values.
    is_read: bool,
    is_unread: bool,
}

impl Reservation {
    fn budget(&self) -> &MemoryBudget {
        self.account.budget.get().expect("a reservation sets its account's budget")
    }

    /// Waits for the next part of a request's body, of which `received` bytes have arrived since `began`.
    pub(crate) async fn receive<T>(
        &self,
        (began, received): (Instant, usize),
        part: impl Future<Output = T>,
    ) -> Result<T, ServiceError> {
        let (mut part, waiting_since) = (std::pin::pin!(part), Instant::now());
        let allowance = Duration::from_millis(received as u64 * 1_000 / SLOWEST_BYTES_PER_SECOND);
        loop {
            if let Ok(part) = tokio::time::timeout(STALL_TIME_MAX / 4, part.as_mut()).await {
                return Ok(part);
            }
            let delay = began.elapsed().saturating_sub(allowance);
            if delay > STALL_TIME_MAX && self.bytes > SMALL_BYTES && self.budget().usage().is_exhausted() {
                return Err(no_memory());
            }
            if waiting_since.elapsed() > BODY_TIMEOUT {
                return Err(ServiceError::invalid("the body is incomplete; nothing was done"));
            }
        }
    }

    /// Returns `reply` as bytes that count against the budget until they have been sent.
    pub(crate) fn into_reply(mut self, reply: Bytes) -> Bytes {
        let mut state = self.account.state();
        if self.is_read {
            state.reply_estimate = Some(reply.len().max(state.reply_estimate.unwrap_or(0) / 2));
        }
        if reply.len() <= REPLY_BYTES_MIN {
            drop(state);
            return reply;
        }
        if state.unread == 0 {
            state.read_at = Some(Instant::now());
        }
        (state.reserved, state.unread) = (state.reserved + reply.len() - self.bytes, state.unread + reply.len());
        drop(state);
        self.budget().call_bytes.fetch_add(reply.len(), Relaxed);
        self.budget().call_bytes.fetch_sub(self.bytes, Relaxed);
        (self.bytes, self.is_unread) = (reply.len(), true);
        Bytes::from_owner(UnreadReply { reply, _reservation: self })
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.budget().call_bytes.fetch_sub(self.bytes, Relaxed);
        let mut state = self.account.state();
        state.reserved -= self.bytes;
        if self.is_unread {
            (state.unread, state.read_at) = (state.unread - self.bytes, Some(Instant::now()));
        }
    }
}

struct UnreadReply {
    reply: Bytes,
    _reservation: Reservation,
}

impl AsRef<[u8]> for UnreadReply {
    fn as_ref(&self) -> &[u8] {
        &self.reply
    }
}

/// Returns the error for a request that found no memory.
fn no_memory() -> ServiceError {
    let message = "this node's buffers for clients are full (limits.client_buffers); nothing was done";
    ServiceError::new(ErrorKind::Overloaded, "TRYAGAIN", message)
}

/// Logs that a client was disconnected because it left its replies unread.
pub(crate) fn report_stalled(peer: Option<impl std::fmt::Display>) {
    let peer = peer.map_or_else(|| "a local client".to_owned(), |peer| peer.to_string());
    tracing::warn!(ev = "client.stalled", "closed the connection of {peer}: it does not read its replies");
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    fn budget(limit: usize) -> Arc<MemoryBudget> {
        Arc::new(MemoryBudget { limit: limit.into(), ..MemoryBudget::default() })
    }

    #[tokio::test]
    async fn large_call_waits_for_memory_and_small_call_does_not() {
        let (budget, [one, other]) = (budget(MIB), <[Arc<Account>; 2]>::default());
        let held = one.reserve(&budget, (MIB, 0), None).await.unwrap();
        let refusal = other.reserve(&budget, (MIB, 0), Some(Instant::now())).await.unwrap_err();
        assert_eq!(refusal.kind, ErrorKind::Overloaded);
        other.reserve(&budget, (100, 0), Some(Instant::now())).await.unwrap();
        let (waited, ()) = tokio::join!(biased; other.reserve(&budget, (MIB, 0), None), async { drop(held) });
        assert_eq!(budget.call_bytes(), 2 * MIB);
        drop(waited);
        assert_eq!(budget.call_bytes(), 0);
    }

    #[tokio::test]
    async fn unread_reply_counts_and_holds_back_only_its_own_connection() {
        let (budget, [one, other]) = (budget(4 * MIB), <[Arc<Account>; 2]>::default());
        let reply = one.reserve(&budget, (0, MIB), None).await.unwrap().into_reply(vec![0; 3 * MIB].into());
        assert_eq!(budget.call_bytes(), 3 * MIB);
        assert!(one.try_reserve(&budget, (0, MIB), true).is_none());
        assert!(other.try_reserve(&budget, (0, MIB), true).is_some());
        one.state().read_at = Some(Instant::now() - 2 * STALL_TIME_MAX);
        assert!(!one.is_stalled(), "nobody waits for its memory");
        budget.set_session_bytes(MIB);
        assert!(one.is_stalled());
        drop(reply);
        assert!(!one.is_stalled() && budget.call_bytes() == 0);
    }

    #[tokio::test]
    async fn stalled_body_is_given_up_only_while_memory_is_short() {
        let (budget, account) = (budget(MIB), Arc::<Account>::default());
        let reservation = account.reserve(&budget, (MIB, 0), None).await.unwrap();
        let began = Instant::now() - 2 * BODY_TIMEOUT;
        assert!(reservation.receive((began, 0), std::future::pending::<()>()).await.is_err());
        budget.limit.store(8 * MIB, Relaxed);
        assert!(reservation.receive((began, 0), tokio::time::sleep(STALL_TIME_MAX / 2)).await.is_ok());
    }
}

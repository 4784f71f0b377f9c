//! The connections of the admin port. A request in progress is never cut to make room for another connection.
//!
//! Only half of the connections may stay open between requests. The others serve one request each, so health checks get
//! through however many connections clients hold. At the limit, a new connection waits, or takes the place of one that
//! has sent no request. A connection is also closed if it is slow to send a request's head or to read a response.

use std::collections::VecDeque;
use std::io;
use std::pin::{Pin, pin};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use axum::Router;
use axum::serve::Listener;
use hyper::server::conn::http1;
use hyper::service::{Service, service_fn};
use hyper_util::rt::TokioIo;
use hyper_util::service::TowerToHyperService;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::AbortHandle;

use crate::security::{Remote, Security};
use crate::service::memory::{self, Account};
use crate::tls::{Port, Socket};

/// How long a client may take to send the head of a request, or leave a response unread.
pub(super) const CLIENT_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a new connection has for its first request while others wait.
const FIRST_REQUEST_GRACE: Duration = Duration::from_millis(500);
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum size of a request's head: enough for the longest key, percent-encoded, and a context token.
const HEAD_BYTES_MAX: usize = 128 << 10;

/// The origin of a request.
#[derive(Clone, Debug)]
pub(super) struct RequestOrigin {
    pub(super) remote: Arc<Remote>,
    pub(super) account: Arc<Account>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// No request has arrived since the connection was accepted at this time.
    New(Instant),
    /// The head of a further request has been arriving since this time.
    Head(Instant),
    Request,
    Idle,
}

/// What a connection is doing.
#[derive(Debug)]
struct Activity {
    phase: Phase,
    /// Since when the socket has accepted no output.
    blocked_since: Option<Instant>,
}

#[derive(Clone, Debug)]
struct SharedActivity(Arc<Mutex<Activity>>);

impl SharedActivity {
    fn lock(&self) -> MutexGuard<'_, Activity> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn is_overdue(&self) -> bool {
        let Activity { phase, blocked_since } = *self.lock();
        let waiting_since = if let Phase::New(since) | Phase::Head(since) = phase { Some(since) } else { None };
        waiting_since.into_iter().chain(blocked_since).any(|since| since.elapsed() > CLIENT_TIMEOUT)
    }
}

/// Serves `router` on at most `connections_max` connections at a time. Never returns.
pub(super) async fn serve(mut listener: TcpListener, router: Router, security: Arc<Security>, connections_max: usize) {
    let (open, persistent) = (Arc::new(Semaphore::new(connections_max)), Arc::new(Semaphore::new(connections_max / 2)));
    // The connections that have sent no request yet, oldest first.
    let mut silent: VecDeque<(SharedActivity, AbortHandle)> = VecDeque::new();
    loop {
        // This pauses and retries if accepting fails.
        let (socket, _) = Listener::accept(&mut listener).await;
        let permit = loop {
            silent.retain(|(activity, task)| matches!(activity.lock().phase, Phase::New(_)) && !task.is_finished());
            let is_late = |activity: &SharedActivity| matches!(activity.lock().phase, Phase::New(since) if since.elapsed() > FIRST_REQUEST_GRACE);
            if open.available_permits() == 0 && silent.front().is_some_and(|(activity, _)| is_late(activity)) {
                silent.pop_front().inspect(|(_, task)| task.abort());
            }
            if let Ok(Ok(permit)) =
                tokio::time::timeout(FIRST_REQUEST_GRACE / 10, Arc::clone(&open).acquire_owned()).await
            {
                break permit;
            }
        };
        let activity =
            SharedActivity(Arc::new(Mutex::new(Activity { phase: Phase::New(Instant::now()), blocked_since: None })));
        let permits = (permit, Arc::clone(&persistent).try_acquire_owned().ok());
        let task =
            tokio::spawn(serve_connection(socket, router.clone(), Arc::clone(&security), activity.clone(), permits));
        silent.push_back((activity, task.abort_handle()));
    }
}

async fn serve_connection(
    socket: TcpStream,
    router: Router,
    security: Arc<Security>,
    activity: SharedActivity,
    (_open, persistent): (OwnedSemaphorePermit, Option<OwnedSemaphorePermit>),
) {
    let Some((socket, remote)) = security.accept(socket, Port::Admin).await else { return };
    let origin = RequestOrigin { remote: Arc::new(remote), account: Arc::default() };
    let router = TowerToHyperService::new(router);
    let service = service_fn(|mut request: hyper::Request<hyper::body::Incoming>| {
        activity.lock().phase = Phase::Request;
        request.extensions_mut().insert(origin.clone());
        let (response, activity) = (router.call(request), activity.clone());
        async move {
            let response = response.await;
            activity.lock().phase = Phase::Idle;
            response
        }
    });
    let mut builder = http1::Builder::new();
    builder.keep_alive(persistent.is_some()).header_read_timeout(None).max_buf_size(HEAD_BYTES_MAX);
    let mut connection =
        pin!(builder.serve_connection(TokioIo::new(Watched { socket, activity: activity.clone() }), service));
    loop {
        tokio::select! {
            // An error is the client's: it sent an invalid request, or went away.
            _ = connection.as_mut() => return,
            () = tokio::time::sleep(CHECK_INTERVAL) => {}
        }
        if origin.account.is_stalled() {
            return memory::report_stalled(origin.remote.ip());
        }
        if activity.is_overdue() {
            return;
        }
        let is_idle = activity.lock().phase == Phase::Idle;
        if is_idle && security.check(&origin.remote, Port::Admin).is_err() {
            connection.as_mut().graceful_shutdown();
        }
    }
}

/// A socket that records its [`Activity`].
struct Watched {
    socket: Socket,
    activity: SharedActivity,
}

impl Watched {
    fn watch_output<T>(&self, polled: Poll<T>) -> Poll<T> {
        let mut activity = self.activity.lock();
        activity.blocked_since = polled.is_pending().then(|| activity.blocked_since.unwrap_or_else(Instant::now));
        polled
    }
}

impl AsyncRead for Watched {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let polled = Pin::new(&mut self.socket).poll_read(cx, buffer);
        let mut activity = self.activity.lock();
        if polled.is_ready() && activity.phase == Phase::Idle {
            activity.phase = Phase::Head(Instant::now());
        }
        polled
    }
}

impl AsyncWrite for Watched {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut self.socket).poll_write(cx, bytes);
        self.watch_output(polled)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let polled = Pin::new(&mut self.socket).poll_flush(cx);
        self.watch_output(polled)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let polled = Pin::new(&mut self.socket).poll_shutdown(cx);
        self.watch_output(polled)
    }
}

//! gRPC connections: the listener, the HTTP/2 limits, and the checks that run before a call's message is read.
//!
//! A connection takes one of the node's client slots. It is asked to go away when the node stops, when its certificate
//! stops being valid, and when it has had no valid login for ten seconds: it has made no authenticated call, or the
//! user of its latest one has been removed. The same happens after `timeouts.idle_client`. Calls in progress finish, but
//! get only ten more seconds unless the node stops. A connection whose unread replies hold up others is closed at once.

use std::convert::Infallible;
use std::pin::pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use axum::serve::Listener;
use hyper::body::Incoming;
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper::{HeaderMap, Request, Response, StatusCode, header};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::Service as _;
use tonic::service::Routes;

use super::messages::{self, Messages};
use crate::descriptors::Budget;
use crate::observe::metrics::Api;
use crate::security::{Credentials, Login, Remote};
use crate::service::{Client, ErrorKind, Service, ServiceError, memory};
use crate::tls::Port;

const KV_PATH: &str = "/quorate.v1.Kv/";
const STREAMS_MAX: u32 = 256;
const HEADER_BYTES_MAX: u32 = 16 << 10;
/// The flow control window of a call. A connection has twice as much; see [`Messages`].
const STREAM_WINDOW_BYTES: u32 = 512 << 10;
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How long a connection may go without a valid login, and how long an unauthenticated call may take.
const UNAUTHENTICATED_TIMEOUT: Duration = Duration::from_secs(10);
/// Bounds a call whose message arrives slowly. It is longer than any timeout of the node.
const CALL_TIMEOUT: Duration = Duration::from_secs(70);
/// The node answers this much before a deadline, at most a tenth of it, so that the client receives the status.
const DEADLINE_MARGIN: Duration = Duration::from_millis(100);

/// The state that the calls of one connection share.
struct Connection {
    service: Arc<Service>,
    routes: Routes,
    remote: Arc<Remote>,
    /// The error for all calls, if the connection got no slot.
    refusal: Option<ServiceError>,
    /// The login of the latest authenticated call.
    login: Mutex<Option<Login>>,
    calls: AtomicUsize,
    /// The number of calls so far.
    started: AtomicUsize,
    messages: Messages,
}

/// Counts a call as in progress until it is dropped.
struct CallGuard(Arc<Connection>);

impl Drop for CallGuard {
    fn drop(&mut self) {
        self.0.calls.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Accepts connections forever.
pub(super) async fn serve(mut listener: TcpListener, routes: Routes, service: Arc<Service>) {
    // A few connections beyond the limit are served briefly, so that their clients learn the reason.
    let refused = Arc::new(Semaphore::new(Budget::current().closing));
    loop {
        // This pauses and retries if accepting fails.
        let (socket, _) = Listener::accept(&mut listener).await;
        let (slot, refusal) = match service.admit() {
            Ok(slot) => (Ok(slot), None),
            Err(error) => match Arc::clone(&refused).try_acquire_owned() {
                Ok(permit) => (Err(permit), Some(error)),
                Err(_) => continue,
            },
        };
        let connection = serve_connection(socket, routes.clone(), Arc::clone(&service), refusal);
        let open = service.metrics.connections(Api::Grpc);
        tokio::spawn(async move {
            open.inc();
            connection.await;
            open.dec();
            drop(slot);
        });
    }
}

async fn serve_connection(socket: TcpStream, routes: Routes, service: Arc<Service>, refusal: Option<ServiceError>) {
    let accepted = tokio::select! {
        biased;
        accepted = service.security.accept(socket, Port::Grpc) => accepted,
        () = service.slots.until_draining() => None,
    };
    let Some((socket, remote)) = accepted else { return };
    let ((login, calls, started), messages) = (Default::default(), Messages::new());
    let shared =
        Arc::new(Connection { service, routes, remote: Arc::new(remote), refusal, login, calls, started, messages });
    let handler = service_fn(|request: Request<Incoming>| {
        shared.calls.fetch_add(1, Ordering::Relaxed);
        shared.started.fetch_add(1, Ordering::Relaxed);
        let guard = CallGuard(Arc::clone(&shared));
        async move {
            Ok::<_, Infallible>(guard.0.call(request).await.unwrap_or_else(|error| Status::from(error).into_http()))
        }
    });
    let mut builder = http2::Builder::new(TokioExecutor::new());
    builder.timer(TokioTimer::new()).max_concurrent_streams(STREAMS_MAX).max_header_list_size(HEADER_BYTES_MAX);
    builder.initial_stream_window_size(STREAM_WINDOW_BYTES).initial_connection_window_size(2 * STREAM_WINDOW_BYTES);
    builder.max_pending_accept_reset_streams(STREAMS_MAX as usize).max_local_error_reset_streams(1_024);
    let mut connection = pin!(builder.serve_connection(TokioIo::new(socket), handler));
    let (mut logged_in_at, mut active_at, mut started) = (Instant::now(), Instant::now(), 0);
    let grace = loop {
        tokio::select! {
            // An error is the client's: it broke the protocol, or went away.
            _ = connection.as_mut() => return,
            () = shared.service.slots.until_draining() => break CALL_TIMEOUT,
            () = tokio::time::sleep(CHECK_INTERVAL) => {}
        }
        if shared.has_valid_login() {
            logged_in_at = Instant::now();
        }
        if shared.messages.account.is_stalled() {
            return memory::report_stalled(shared.remote.ip());
        }
        let before = std::mem::replace(&mut started, shared.started.load(Ordering::Relaxed));
        if started != before || shared.calls.load(Ordering::Relaxed) > 0 {
            active_at = Instant::now();
        }
        if logged_in_at.elapsed() > UNAUTHENTICATED_TIMEOUT
            || shared.service.is_idle_too_long(active_at)
            || shared.check().is_err()
        {
            break UNAUTHENTICATED_TIMEOUT;
        }
    };
    connection.as_mut().graceful_shutdown();
    // A client may ignore the request to go away, or keep a health or reflection stream open.
    let (mut was_idle, give_up_at) = (false, Instant::now() + grace);
    while tokio::time::timeout(CHECK_INTERVAL / 2, connection.as_mut()).await.is_err() {
        let is_idle = shared.calls.load(Ordering::Relaxed) == 0;
        if (is_idle && was_idle) || Instant::now() > give_up_at {
            return;
        }
        was_idle = is_idle;
    }
}

impl Connection {
    fn login(&self) -> MutexGuard<'_, Option<Login>> {
        self.login.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn has_valid_login(&self) -> bool {
        self.login().as_ref().is_some_and(|login| self.service.security.confirm(login, &self.remote).is_ok())
    }

    fn check(&self) -> Result<(), ServiceError> {
        let security = &self.service.security;
        self.refusal.clone().map_or(Ok(()), Err)?;
        security.check(&self.remote, Port::Grpc).map_err(|reason| {
            security.report_refusal(Port::Grpc, self.remote.ip(), &reason);
            ServiceError::refused_connection(&reason)
        })
    }

    /// Runs a call. Health checks and reflection need no login.
    async fn call(&self, request: Request<Incoming>) -> Result<Response<Body>, ServiceError> {
        let content_type = request.headers().get(header::CONTENT_TYPE);
        if !content_type.is_some_and(|value| value.as_bytes().starts_with(b"application/grpc")) {
            let mut response =
                Response::new(Body::new("this port speaks gRPC; HTTP is served on listen.admin\n".to_owned()));
            *response.status_mut() = StatusCode::UNSUPPORTED_MEDIA_TYPE;
            return Ok(response);
        }
        self.check()?;
        if request.uri().path().starts_with(KV_PATH) {
            let late = |_| ServiceError::new(ErrorKind::Indeterminate, "ERR", "the call took too long (indeterminate)");
            return tokio::time::timeout(CALL_TIMEOUT, self.call_kv(request)).await.map_err(late)?;
        }
        if let Ok(login) = self.service.security.login_without_password(&self.remote) {
            *self.login() = Some(login);
        }
        let late = |_| ServiceError::new(ErrorKind::Unavailable, "ERR", "the request did not arrive in time");
        let Ok(response) =
            tokio::time::timeout(UNAUTHENTICATED_TIMEOUT, self.routes.clone().call(request)).await.map_err(late)?;
        Ok(response)
    }

    /// Authenticates a call to `quorate.v1.Kv` and runs it.
    async fn call_kv(&self, request: Request<Incoming>) -> Result<Response<Body>, ServiceError> {
        let (mut head, body) = request.into_parts();
        let deadline = timeout(&head.headers).map(|time| Instant::now() + time - DEADLINE_MARGIN.min(time / 10));
        let header = head.headers.get(header::AUTHORIZATION);
        let credentials = header.and_then(|value| Credentials::from_header(value.as_bytes()));
        let login = self.service.security.authenticate(&self.remote, credentials).await?;
        *self.login() = Some(login.clone());
        let (service, remote) = (Arc::clone(&self.service), Arc::clone(&self.remote));
        let client = Client { service, api: Api::Grpc, login, remote, deadline };
        let (body, reservation) = self.messages.read(&client, &head.uri.path()[KV_PATH.len()..], body).await?;
        head.extensions.insert(client);
        let Ok(response) = self.routes.clone().call(Request::from_parts(head, body)).await;
        messages::finish(response, reservation).await
    }
}

/// Parses the header `grpc-timeout`: at most eight digits and a unit.
fn timeout(headers: &HeaderMap) -> Option<Duration> {
    let text = headers.get("grpc-timeout")?.to_str().ok().filter(|text| text.len() <= 9)?;
    let (count, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    let unit = match unit {
        "H" => Duration::from_secs(3_600),
        "M" => Duration::from_secs(60),
        "S" => Duration::from_secs(1),
        "m" => Duration::from_millis(1),
        "u" => Duration::from_micros(1),
        "n" => Duration::from_nanos(1),
        _ => return None,
    };
    Some(unit * count.parse().ok()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeout_header_is_parsed_or_ignored() {
        let parse =
            |text: &str| timeout(&HeaderMap::from_iter([("grpc-timeout".parse().unwrap(), text.parse().unwrap())]));
        assert_eq!(parse("250m"), Some(Duration::from_millis(250)));
        assert_eq!(parse("99999999H"), Some(Duration::from_hours(99_999_999)));
        for invalid in ["", "S", "5", "5s", "-1S", "123456789S"] {
            assert_eq!(parse(invalid), None, "{invalid}");
        }
    }
}

//! The connections to the nodes. Each carries one request at a time, so a slow request delays no other.
//!
//! A connection asks for `Q.GOAWAY`. A node that stops then says so instead of just closing it, and a request that
//! crosses this message is known not to have been executed.

use std::collections::HashMap;
use std::io;
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use tokio::net::TcpStream;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout_at};
use tokio_rustls::client::TlsStream;
use tokio_util::either::Either;

use crate::error::{Cause, Error};
use crate::internal::connection::{Connection, Reply, dial};
use crate::internal::{Tls, handshake};
use crate::topology::Topology;

/// Maximum number of requests in flight, and so of connections to one node.
const REQUESTS_MAX: usize = 256;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a node that failed is tried only after the others.
const AVOID_FOR: Duration = Duration::from_secs(3);

type Link = Connection<Either<TcpStream, Box<TlsStream<TcpStream>>>>;

/// A user name and a password. It has no `Debug`, so that it is never printed.
#[derive(Clone)]
pub(crate) struct Login(pub(crate) String, pub(crate) Vec<u8>);

pub(crate) struct Pool {
    tls: Option<Tls>,
    login: Option<Login>,
    /// The first report, by which nodes of another cluster are recognized.
    cluster: OnceLock<Topology>,
    nodes: Mutex<HashMap<String, Node>>,
    requests: Semaphore,
}

#[derive(Default)]
struct Node {
    idle: Vec<Link>,
    failed_at: Option<Instant>,
}

impl Pool {
    pub(crate) fn new(tls: Option<Tls>, login: Option<Login>) -> Self {
        Self { tls, login, cluster: OnceLock::new(), nodes: Mutex::default(), requests: Semaphore::new(REQUESTS_MAX) }
    }

    /// Sends a request at most once. The error is indeterminate if it was sent and got no reply.
    pub(crate) async fn send(&self, address: &str, request: &[&[u8]], deadline: Instant) -> Result<Reply, Error> {
        let permit = timeout_at(deadline, self.requests.acquire()).await;
        let _permit = permit.map_err(|_| Error::not_applied(Cause::Unavailable, "too many requests are in flight"))?;
        let result = self.exchange(address, request, deadline).await;
        if result.as_ref().is_err_and(|error| !error.has_cause(Cause::Invalid) && !error.has_cause(Cause::Denied)) {
            lock(&self.nodes).entry(address.to_owned()).or_default().failed_at = Some(Instant::now());
        }
        result
    }

    async fn exchange(&self, address: &str, request: &[&[u8]], deadline: Instant) -> Result<Reply, Error> {
        let mut link = match self.take_idle(address) {
            Some(link) => link,
            None => self.open(address, deadline.min(Instant::now() + CONNECT_TIMEOUT)).await?,
        };
        let reply = link.call(request, deadline.saturating_duration_since(Instant::now())).await;
        let reply = reply.map_err(|error| Error::Indeterminate { message: format!("{address}: no reply: {error}") })?;
        // After these errors, the node may close the connection or has ended its login.
        if !matches!(&reply, Reply::Error(text) if ["TRYAGAIN", "NOAUTH", "NOPERM"].iter().any(|it| text.starts_with(it)))
        {
            lock(&self.nodes).entry(address.to_owned()).or_default().idle.push(link);
        }
        into_result(reply)
    }

    fn take_idle(&self, address: &str) -> Option<Link> {
        let mut nodes = lock(&self.nodes);
        let idle = &mut nodes.get_mut(address)?.idle;
        std::iter::from_fn(|| idle.pop()).find_map(|mut link| link.is_reusable().then_some(link))
    }

    async fn open(&self, address: &str, deadline: Instant) -> Result<Link, Error> {
        let greeted = timeout_at(deadline, self.greet(address)).await.unwrap_or(Err(io::ErrorKind::TimedOut.into()));
        let (link, report) = greeted.map_err(|error| {
            let is_tls = error.kind() == io::ErrorKind::PermissionDenied && error.raw_os_error().is_none();
            Error::not_applied(if is_tls { Cause::Denied } else { Cause::Unavailable }, format!("{address}: {error}"))
        })?;

        let unusable = |why: &str| Error::not_applied(Cause::Unavailable, format!("{address} {why}"));
        let topology = match report {
            Reply::Error(text) if !text.starts_with("ERR unknown command") => return Err(Error::of_reply(text)),
            report => Topology::parse(&report),
        };
        let topology = topology.ok_or_else(|| unusable("is not a Quorate node of release 0.2.0 or later"))?;
        match self.cluster.get_or_init(|| topology.clone()).is_other_cluster(&topology) {
            true => Err(unusable("belongs to another cluster")),
            false => Ok(link),
        }
    }

    /// Connects, and returns the reply to `Q.CLUSTER`, or the error of the login.
    async fn greet(&self, address: &str) -> io::Result<(Link, Reply)> {
        let socket = dial(address, CONNECT_TIMEOUT).await?;
        let mut link = Connection::over(match &self.tls {
            Some(tls) => Either::Right(Box::new(handshake(tls, socket, address).await?)),
            None => Either::Left(socket),
        });
        if let Some(Login(user, password)) = &self.login {
            link.push(&[b"AUTH", user.as_bytes(), password]);
        }
        link.push(&[b"Q.CLUSTER"]);
        link.push(&[b"Q.GOAWAY"]);
        link.flush().await?;
        if self.login.is_some()
            && let refusal @ Reply::Error(_) = link.read().await?
        {
            return Ok((link, refusal));
        }
        let report = link.read().await?;
        if !matches!(report, Reply::Error(_)) {
            // Release 0.2.0 answers with an error, and then closes connections without notice.
            link.read().await?;
        }
        Ok((link, report))
    }

    pub(crate) fn has_failed_recently(&self, address: &str) -> bool {
        lock(&self.nodes).get(address).and_then(|node| node.failed_at).is_some_and(|at| at.elapsed() < AVOID_FOR)
    }

    /// Closes the connections to all other addresses.
    pub(crate) fn retain(&self, is_known: impl Fn(&str) -> bool) {
        lock(&self.nodes).retain(|address, _| is_known(address));
    }
}

fn into_result(reply: Reply) -> Result<Reply, Error> {
    if let Reply::Error(message) = reply { Err(Error::of_reply(message)) } else { Ok(reply) }
}

/// Locks a mutex. No code in this crate leaves shared state inconsistent when it panics.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

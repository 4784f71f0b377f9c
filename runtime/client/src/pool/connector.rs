//! Opens connections: TLS, the login, and a check that the node belongs to the client's cluster.

use std::io;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tokio::time::timeout;

use crate::error::{Cause, Error};
use crate::internal::connection::{Connection, Reply, dial};
use crate::internal::{ByteStream, Environment, Tls, handshake};
use crate::topology::Topology;
use crate::types::Level;

const UNKNOWN_COMMAND: &str = "ERR unknown command";

pub(super) type Stream = Box<dyn ByteStream>;

/// A user name and a password. It has no `Debug`, so that it is never printed.
#[derive(Clone)]
pub(crate) struct Login(pub(crate) String, pub(crate) Vec<u8>);

pub(crate) struct Connector {
    tls: Option<Tls>,
    login: Option<Login>,
    timeout: Duration,
    pub(crate) environment: Option<Arc<dyn Environment>>,
    /// The first report, by which nodes of another cluster are recognized.
    cluster: OnceLock<Topology>,
}

impl Connector {
    pub(crate) fn new(
        tls: Option<Tls>,
        login: Option<Login>,
        timeout: Duration,
        environment: Option<Arc<dyn Environment>>,
    ) -> Self {
        Self { tls, login, timeout, environment, cluster: OnceLock::new() }
    }

    pub(crate) fn random(&self) -> Result<u64, Error> {
        match &self.environment {
            Some(environment) => Ok(environment.random()),
            None => getrandom::u64().map_err(|error| Error::not_applied(Cause::Unavailable, error.to_string())),
        }
    }

    /// Returns the setting to expect of a node that has not reported its own.
    pub(super) fn orders_pipelines(&self) -> bool {
        self.cluster.get().is_none_or(|report| report.orders_pipelines)
    }

    /// Returns a connection whose default level is `level`, and the node's report.
    pub(super) async fn open(&self, address: &str, level: Level) -> Result<(Connection<Stream>, Topology), Error> {
        let greeted = timeout(self.timeout, self.greet(address, level)).await;
        let (connection, report) = greeted.unwrap_or(Err(io::ErrorKind::TimedOut.into())).map_err(|error| {
            let is_tls = error.kind() == io::ErrorKind::PermissionDenied && error.raw_os_error().is_none();
            Error::not_applied(if is_tls { Cause::Denied } else { Cause::Unavailable }, format!("{address}: {error}"))
        })?;

        let topology = match report {
            Reply::Error(text) if !text.starts_with(UNKNOWN_COMMAND) => return Err(Error::of_reply(text)),
            report => Topology::parse(&report),
        };
        let topology = topology.ok_or_else(|| {
            Error::not_applied(Cause::Unavailable, format!("{address} is not a Quorate node of a supported release"))
        })?;
        if self.cluster.get_or_init(|| topology.clone()).is_other_cluster(&topology) {
            return Err(Error::not_applied(Cause::ClusterReplaced, format!("{address} belongs to another cluster")));
        }
        Ok((connection, topology))
    }

    /// Connects, and returns the reply to `Q.CLUSTER`, or the error of the login or a setting.
    async fn greet(&self, address: &str, level: Level) -> io::Result<(Connection<Stream>, Reply)> {
        let mut connection = Connection::<Stream>::over(match (&self.environment, &self.tls) {
            (Some(environment), _) => environment.dial(address)?,
            (None, Some(tls)) => Box::new(handshake(tls, dial(address, self.timeout).await?, address).await?),
            (None, None) => Box::new(dial(address, self.timeout).await?),
        });

        let mut settings = 1;
        // A simulated node has no users.
        if let (Some(Login(user, password)), None) = (&self.login, &self.environment) {
            connection.push(&[b"AUTH", user.as_bytes(), password]);
            settings += 1;
        }
        if let Some(level) = level.name() {
            connection.push(&[b"Q.CONSISTENCY", level.as_bytes()]);
            settings += 1;
        }
        // Requests share a connection only if they are concurrent, so they need no order. The report shows the result.
        connection.push(&[b"Q.OVERLAP"]);
        connection.push(&[b"Q.CLUSTER"]);
        connection.push(&[b"Q.GOAWAY"]);
        connection.flush().await?;

        for _ in 0..settings {
            // Releases up to 0.5.0 do not know `Q.OVERLAP`.
            if let Reply::Error(text) = connection.read().await?
                && !text.starts_with(UNKNOWN_COMMAND)
            {
                return Ok((connection, Reply::Error(text)));
            }
        }
        let report = connection.read().await?;
        if !matches!(report, Reply::Error(_)) {
            // Release 0.2.0 answers with an error, and then closes connections without notice.
            connection.read().await?;
        }
        Ok((connection, report))
    }
}

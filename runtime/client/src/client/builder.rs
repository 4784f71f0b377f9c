//! The settings of a client.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use super::Client;
use crate::cluster::Cluster;
use crate::error::{Cause, Error};
use crate::internal::{Environment, Tls, WithEnvironment};
use crate::pool::{Connector, Login};
use crate::sender::Sender;
use crate::timers::Timers;
use crate::types::Level;

/// The longest timeout. It keeps deadlines within the range of the clock.
const TIMEOUT_MAX: Duration = Duration::from_hours(24);

/// The settings of a client, from [`Client::builder`].
#[derive(Clone)]
#[must_use]
pub struct Builder {
    addresses: Vec<String>,
    region: Option<String>,
    login: Option<Login>,
    tls: Option<Tls>,
    timeout: Duration,
    environment: Option<Arc<dyn Environment>>,
}

impl WithEnvironment for Builder {
    fn environment(self, environment: Arc<dyn Environment>) -> Self {
        Self { environment: Some(environment), ..self }
    }
}

impl Builder {
    pub(super) fn new(addresses: Vec<String>) -> Self {
        Self { addresses, region: None, login: None, tls: None, timeout: Duration::from_secs(10), environment: None }
    }

    /// Sets the region whose nodes are preferred. The default is that of the first address that answers.
    pub fn region(self, region: impl Into<String>) -> Self {
        Self { region: Some(region.into()), ..self }
    }

    /// Logs in with a password. Without a users file, the user is `default`.
    pub fn login(self, user: impl Into<String>, password: impl Into<Vec<u8>>) -> Self {
        Self { login: Some(Login(user.into(), password.into())), ..self }
    }

    /// Connects with TLS.
    pub fn tls(self, tls: Tls) -> Self {
        Self { tls: Some(tls), ..self }
    }

    /// Sets the time limit of a request, including its retries. The default is 10 s. A read also goes to another
    /// node after a fifth of it, or after 1 s at most.
    pub fn timeout(self, timeout: Duration) -> Self {
        Self { timeout: timeout.min(TIMEOUT_MAX), ..self }
    }

    /// Tries each address once, and learns the other members from the first that answers.
    pub async fn connect(self) -> Result<Client, Error> {
        if self.addresses.is_empty() {
            return Err(Error::not_applied(Cause::Invalid, "a client needs the address of at least one node"));
        }
        let timers = Timers::new(self.timeout);
        let connector = Connector::new(self.tls, self.login, timers.connect, self.environment);
        let cluster = Cluster::discover(connector, &self.addresses, self.region, timers).await?;
        Ok(Client { sender: Arc::new(Sender::new(cluster)), level: Level::Keyspace, session: None })
    }
}

impl fmt::Debug for Builder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Builder").field("addresses", &self.addresses).finish_non_exhaustive()
    }
}

//! Opens client connections, with or without TLS.

use std::io;
use std::time::Duration;

use super::{Connection, dial};
use crate::tls::{ClientTls, Socket, explain};

/// The way in which a client connects to nodes. The default is without TLS.
#[derive(Clone, Debug, Default)]
pub struct Connector {
    tls: Option<ClientTls>,
}

impl Connector {
    /// Creates a connector that uses TLS.
    pub fn with_tls(tls: ClientTls) -> Self {
        Self { tls: Some(tls) }
    }

    /// Returns whether connections use TLS.
    pub fn uses_tls(&self) -> bool {
        self.tls.is_some()
    }

    /// Connects to `address` within `timeout`.
    ///
    /// # Errors
    /// Returns the connection error, or `TimedOut`. If TLS refuses the connection, the kind is `PermissionDenied` and the
    /// text names the cause. A server reports a refused client certificate only at the first read; see [`explain_error`].
    pub async fn connect(&self, address: &str, timeout: Duration) -> io::Result<Socket> {
        let socket = dial(address, timeout).await?;
        let Some(tls) = &self.tls else { return Ok(Socket::Left(socket)) };
        tokio::time::timeout(timeout, tls.handshake(socket, address)).await.map_err(|_| io::ErrorKind::TimedOut)?
    }

    /// Opens a RESP connection.
    ///
    /// # Errors
    /// The same as for [`Self::connect`].
    pub async fn open(&self, address: &str, timeout: Duration) -> io::Result<Connection<Socket>> {
        Ok(Connection::over(self.connect(address, timeout).await?))
    }

    /// Returns its TLS configuration, for `quorate-client`.
    pub fn client_tls(&self) -> Option<quorate_client::Tls> {
        self.tls.as_ref().map(ClientTls::shared)
    }

    /// Returns a connector that negotiates HTTP/2.
    pub(super) fn for_http2(&self) -> Self {
        Self { tls: self.tls.as_ref().map(|tls| tls.with_protocol(b"h2")) }
    }
}

/// If `error` from a [`Socket`] is a TLS failure, returns it with the kind `PermissionDenied` and a text that names the
/// cause. Returns any other error with its kind and text.
pub fn explain_error(error: &io::Error) -> io::Error {
    match error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>()) {
        Some(inner) => explain(io::Error::other(inner.clone())),
        None => io::Error::new(error.kind(), error.to_string()),
    }
}

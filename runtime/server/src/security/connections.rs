//! Accepts and dials connections according to `tls.mode`, and checks their certificates.
//!
//! A listener tells TLS from plaintext by the first byte. A connection that the mode or its certificate rules out is
//! still accepted here, so that each protocol can tell the other side why it is refused.

use std::io;
use std::net::IpAddr;
use std::sync::{Mutex, OnceLock};
use std::time::Duration;

use prometheus_client::metrics::gauge::Gauge;
use rustls::pki_types::UnixTime;
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout, timeout_at};
use tracing::warn;

use super::account::Ends;
use super::password::Credentials;
use super::sources::TlsMode;
use super::state::Security;
use super::users::Login;
use crate::tls::{CertificateInfo, HANDSHAKE_RECORD, Identity, Port, RemoteCertificate, Role, Socket, explain};

/// Timeout for the first byte and the TLS handshake together.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a connection stays open after a failed handshake. Closing it at once would discard the TLS alert.
const ALERT_LINGER: Duration = Duration::from_secs(1);
/// Idle time after which the kernel probes a client, to free the connection of a machine that has vanished.
pub(crate) const CLIENT_KEEPALIVE: Duration = Duration::from_secs(300);

/// What is known about the other side of a connection. The default describes a connection within this process.
#[derive(Debug, Default)]
pub(crate) struct Remote {
    ends: Option<Ends>,
    /// The result of [`Self::check_account`].
    account: OnceLock<Result<(), String>>,
    certificate: Option<RemoteCertificate>,
    /// The gauge that counts this connection, if it is a network connection without TLS.
    plaintext: Option<Gauge>,
    /// The last credentials that were right, with the generation of the policy that accepted them.
    pub(super) last_login: Mutex<Option<(Credentials, u64, Login)>>,
}

impl Remote {
    #[cfg(test)]
    pub(crate) fn of_another_account() -> Self {
        let mut remote = Self::default();
        remote.account = OnceLock::from(Err("others".to_owned()));
        remote
    }

    pub(crate) fn ip(&self) -> Option<IpAddr> {
        self.ends.map(|ends| ends.remote.ip())
    }

    /// Fails unless the other side runs on this machine, under the node's account or as root. The error completes the
    /// sentence "this node serves ...". A dialer must first read from the socket, which has no owner until it is accepted.
    pub(crate) fn check_account(&self) -> Result<(), &str> {
        let result = self.account.get_or_init(|| self.ends.map_or(Ok(()), Ends::check_account));
        result.as_ref().copied().map_err(String::as_str)
    }

    pub(crate) fn is_plaintext(&self) -> bool {
        self.plaintext.is_some()
    }

    /// Returns the holder of the certificate that the other side presented.
    pub(crate) fn identity(&self) -> Option<&Identity> {
        self.certificate.as_ref()?.info.identity.as_ref()
    }

    pub(super) fn has_certificate(&self) -> bool {
        self.certificate.is_some()
    }
}

impl Drop for Remote {
    fn drop(&mut self) {
        if let Some(gauge) = &self.plaintext {
            gauge.dec();
        }
    }
}

impl Security {
    /// Sets up an accepted socket, and performs the TLS handshake if the other side starts one. Returns `None` if that
    /// fails, which is logged and counted. The caller must then call [`Self::check`].
    pub(crate) async fn accept(&self, socket: TcpStream, port: Port) -> Option<(Socket, Remote)> {
        // Setup fails only if the other side has already disconnected.
        let ends = configure(&socket, port).ok()?;
        let policy = self.policy();
        let deadline = Instant::now() + HANDSHAKE_TIMEOUT;
        let Some(tls) = &policy.tls else { return self.describe(Socket::Left(socket), ends, port).ok() };
        let mut first = [0];
        match timeout_at(deadline, socket.peek(&mut first)).await {
            // A TCP health check.
            Ok(Ok(0) | Err(_)) => return None,
            Ok(Ok(_)) if first == [HANDSHAKE_RECORD] => {}
            // A TLS client speaks first, but a plaintext one may stay idle in a connection pool.
            Ok(Ok(_)) | Err(_) => return self.describe(Socket::Left(socket), ends, port).ok(),
        }
        let (reason, socket) = match timeout_at(deadline, tls.acceptor(port).accept(socket).into_fallible()).await {
            Ok(Ok(stream)) => match self.describe(Socket::Right(Box::new(stream.into())), ends, port) {
                Ok(accepted) => return Some(accepted),
                Err(error) => (error.to_string(), None),
            },
            Ok(Err((error, socket))) => (explain(error).to_string(), Some(socket)),
            Err(_) => (format!("the TLS handshake took more than {} s", HANDSHAKE_TIMEOUT.as_secs()), None),
        };
        self.report_refusal(port, Some(ends.remote.ip()), &reason);
        if let Some(mut socket) = socket {
            let linger = async {
                socket.shutdown().await?;
                tokio::io::copy(&mut socket.take(64 << 10), &mut tokio::io::sink()).await
            };
            // The connection is closed whatever the result.
            let _ = timeout(ALERT_LINGER, linger).await;
        }
        None
    }

    /// Returns the certificate with which peers are dialed, or `None` if they are dialed without TLS.
    pub(crate) fn dialing_certificate(&self) -> Option<CertificateInfo> {
        self.policy().dialing_tls().map(|tls| tls.own.info.clone())
    }

    /// Performs the TLS handshake with a peer if the mode says so. A failed handshake never falls back to plaintext.
    pub(crate) async fn connect_to_peer(&self, socket: TcpStream) -> io::Result<(Socket, Remote)> {
        let (policy, ends) = (self.policy(), configure(&socket, Port::Peer)?);
        let socket = match policy.dialing_tls() {
            None => Socket::Left(socket),
            Some(tls) => timeout(HANDSHAKE_TIMEOUT, tls.connect(socket))
                .await
                .map_err(|_| io::Error::new(io::ErrorKind::TimedOut, "the TLS handshake timed out"))??,
        };
        self.describe(socket, ends, Port::Peer)
    }

    fn describe(&self, socket: Socket, ends: Ends, port: Port) -> io::Result<(Socket, Remote)> {
        let (certificate, plaintext) = match &socket {
            Socket::Left(_) => {
                let gauge = self.metrics.plaintext_connections.get_or_create(&[("port", port.name())]).clone();
                gauge.inc();
                (None, Some(gauge))
            }
            Socket::Right(stream) => (RemoteCertificate::of(stream.get_ref().1).map_err(io::Error::other)?, None),
        };
        let (account, last_login) = Default::default();
        Ok((socket, Remote { ends: Some(ends), account, certificate, plaintext, last_login }))
    }

    /// Checks a connection against the current mode, CA bundle and deny list, and the holder of its certificate against
    /// the cluster and the port. The error is the reason for refusing or closing it, and may be sent to the other side.
    pub(crate) fn check(&self, remote: &Remote, port: Port) -> Result<(), String> {
        let policy = self.policy();
        if remote.is_plaintext() && policy.tls_mode() == TlsMode::Require {
            return Err(format!("the {} port of {} requires TLS", port.name(), policy.sources.node));
        }
        let Some(certificate) = &remote.certificate else { return Ok(()) };
        let Some(tls) = &policy.tls else { return Err(format!("TLS has been turned off on {}", policy.sources.node)) };
        let role = if port == Port::Peer { Role::Node } else { Role::User };
        let name = || {
            remote
                .identity()
                .map_or_else(|| "the certificate".to_owned(), |holder| format!("the certificate of {holder}"))
        };
        tls.verify(certificate, UnixTime::now()).map_err(|problem| format!("{} {problem}", name()))?;
        match remote.identity() {
            Some(holder) if holder.cluster != policy.sources.cluster => {
                Err(format!("{} is for another cluster than {:?}", name(), policy.sources.cluster))
            }
            Some(holder) if holder.role != role => {
                Err(format!("{} has the wrong role: the {} port needs that of a {}", name(), port.name(), role.name()))
            }
            None if role == Role::Node => Err("the certificate has no quorate:// URI that names a node".to_owned()),
            // A client with an anonymous certificate can still log in with a password.
            Some(_) | None => Ok(()),
        }
    }

    /// Counts a connection that was refused or closed, and logs the reason unless it was logged recently.
    pub(crate) fn report_refusal(&self, port: Port, address: Option<IpAddr>, reason: &str) {
        self.count_refusal();
        if self.should_log(reason) {
            let caller = address.map(|address| address.to_string());
            warn!(ev = "auth.refused", port = port.name(), caller, "closed a connection: {reason}");
        }
    }

    /// Counts a refused connection that the caller logs itself.
    pub(crate) fn count_refusal(&self) {
        self.metrics.refused_connections.inc();
    }
}

fn configure(socket: &TcpStream, port: Port) -> io::Result<Ends> {
    socket.set_nodelay(true)?;
    // Peer sockets have much shorter timeouts of their own.
    if port != Port::Peer {
        let keepalive = TcpKeepalive::new().with_time(CLIENT_KEEPALIVE).with_interval(CLIENT_KEEPALIVE / 3);
        SockRef::from(socket).set_tcp_keepalive(&keepalive.with_retries(3))?;
    }
    Ok(Ends { local: socket.local_addr()?, remote: socket.peer_addr()? })
}

//! TLS 1.3 with rustls: certificates, their files, and the configurations for servers and clients.
//!
//! A certificate names its holder in a URI subject alternative name: `quorate://CLUSTER/node/NAME` or
//! `quorate://CLUSTER/user/NAME`. Peers verify each other by that name, and ignore host names. Clients verify a node by
//! its host name, as for any other server.
//!
//! | file | contents |
//! |---|---|
//! | `certificate` | the identity, serial number and expiry of a certificate |
//! | `issue` | creates a CA and issues certificates |
//! | `pem` | reads certificates and keys from PEM text |
//! | `deny` | the list of revoked certificates and names |
//! | `authorities` | the trusted CAs, and the verification of chains |
//! | `node` | a node's configurations, for its listeners and for dialing peers |
//! | `client` | the configuration of a client |
//! | `errors` | the error type |

mod authorities;
mod certificate;
pub(crate) mod client;
mod deny;
mod errors;
mod issue;
mod node;
mod pem;

pub(crate) use authorities::Authorities;
pub(crate) use certificate::RemoteCertificate;
pub use certificate::{CertificateInfo, Identity, Role};
pub use client::ClientTls;
pub use deny::DenyList;
pub use errors::TlsError;
pub(crate) use errors::explain;
pub use issue::{Authority, Issued};
pub(crate) use node::{NodeFiles, NodeTls, OwnCertificate, Port};

use std::sync::Arc;

use rustls::crypto::{CryptoProvider, ring};
use tokio::net::TcpStream;
use tokio_rustls::TlsStream;
use tokio_util::either::Either;

/// A TCP connection, with or without TLS.
pub type Socket = Either<TcpStream, Box<TlsStream<TcpStream>>>;

/// The first byte of a TLS handshake. No message of any protocol that a node speaks starts with it.
pub(crate) const HANDSHAKE_RECORD: u8 = 0x16;

// rustls prefers aws-lc-rs for its post-quantum key exchange, but that takes minutes longer to build.
#[allow(deprecated)]
fn provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}

#[cfg(test)]
pub(crate) mod tests;

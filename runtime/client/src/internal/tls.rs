//! The TLS configuration of a client, and its handshake.

use std::io;
use std::sync::Arc;

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::error::{Cause, Error};

/// The CAs that a client trusts, and its own certificate if it has one. Any `Arc<rustls::ClientConfig>` converts to it.
#[derive(Clone, Debug)]
pub struct Tls(Arc<ClientConfig>);

impl Tls {
    /// Reads PEM text: a bundle of CAs, and optionally a certificate chain and its key, which log a user in.
    pub fn from_pem(ca: &[u8], certificate_and_key: Option<(&[u8], &[u8])>) -> Result<Self, Error> {
        let invalid =
            |what: &str| Error::not_applied(Cause::Invalid, format!("{what} is not valid PEM text of its kind"));
        let certificates = |pem, what| {
            let all = CertificateDer::pem_slice_iter(pem).collect::<Result<Vec<_>, _>>();
            all.ok().filter(|all| !all.is_empty()).ok_or_else(|| invalid(what))
        };
        let mut roots = RootCertStore::empty();
        for authority in certificates(ca, "the CA bundle")? {
            roots.add(authority).map_err(|_| invalid("the CA bundle"))?;
        }
        #[allow(deprecated, reason = "rustls prefers aws-lc-rs, which takes minutes longer to build")]
        let builder = ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()))
            .with_protocol_versions(&[&rustls::version::TLS13])
            .expect("the provider supports TLS 1.3")
            .with_root_certificates(roots);
        let Some((certificate, key)) = certificate_and_key else {
            return Ok(Self(Arc::new(builder.with_no_client_auth())));
        };
        let key = PrivateKeyDer::from_pem_slice(key).map_err(|_| invalid("the key"))?;
        let config = builder.with_client_auth_cert(certificates(certificate, "the certificate")?, key);
        config.map(|config| Self(Arc::new(config))).map_err(|error| {
            Error::not_applied(Cause::Invalid, format!("the key cannot be used with the certificate: {error}"))
        })
    }
}

impl From<Arc<ClientConfig>> for Tls {
    fn from(config: Arc<ClientConfig>) -> Self {
        Self(config)
    }
}

/// Performs the handshake with the server at `address`, whose certificate must be valid for its host.
pub async fn handshake(tls: &Tls, socket: TcpStream, address: &str) -> io::Result<TlsStream<TcpStream>> {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']']);
    let name = ServerName::try_from(host.to_owned())
        .map_err(|_| io::Error::new(io::ErrorKind::InvalidInput, format!("{host:?} is not a valid host name")))?;
    TlsConnector::from(Arc::clone(&tls.0)).connect(name, socket).await.map_err(super::tls_errors::explain_connect)
}

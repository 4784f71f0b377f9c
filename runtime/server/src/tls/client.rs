//! The TLS configuration of a client.

use std::io;
use std::sync::Arc;

use rustls::pki_types::UnixTime;
use rustls::sign::SingleCertAndKey;
use rustls::version::{TLS12, TLS13};
use rustls::{ClientConfig, SupportedProtocolVersion};
use tokio::net::TcpStream;

use super::authorities::Authorities;
use super::errors::TlsError;
use super::{Socket, pem, provider};

/// The CAs that a client trusts, and its own certificate if it has one.
#[derive(Clone, Debug)]
pub struct ClientTls(Arc<ClientConfig>);

impl ClientTls {
    /// Creates the configuration from PEM text: a CA bundle, and optionally a certificate chain with its key.
    /// A CA that is not valid at this time is not trusted.
    ///
    /// # Errors
    /// Names the file that is invalid.
    pub fn new(ca: &[u8], certificate_and_key: Option<(&[u8], &[u8])>) -> Result<Self, TlsError> {
        Self::with_versions(ca, certificate_and_key, &[&TLS13])
    }

    fn with_versions(
        ca: &[u8],
        certificate_and_key: Option<(&[u8], &[u8])>,
        versions: &[&'static SupportedProtocolVersion],
    ) -> Result<Self, TlsError> {
        let authorities = Authorities::parse(ca).map_err(|error| error.of("the CA file"))?;
        let roots = authorities.roots(|ca| ca.is_valid_at(UnixTime::now()));
        if roots.is_empty() {
            return Err(TlsError("every certificate in the CA file has expired or is not yet valid".to_owned()));
        }
        let builder = ClientConfig::builder_with_provider(provider())
            .with_protocol_versions(versions)
            .expect("the provider supports TLS 1.2 and 1.3")
            .with_root_certificates(roots);
        let Some((certificate, key)) = certificate_and_key else {
            return Ok(Self(Arc::new(builder.with_no_client_auth())));
        };
        let chain = pem::certificates(certificate).map_err(|error| error.of("the certificate file"))?;
        let key = pem::certified_key(chain, key).map_err(|error| error.of("the key file"))?;
        Ok(Self(Arc::new(builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(key))))))
    }

    /// Returns a configuration that offers this application protocol, such as `h2`.
    pub(crate) fn with_protocol(&self, protocol: &[u8]) -> Self {
        let mut config = ClientConfig::clone(&self.0);
        config.alpn_protocols = vec![protocol.to_vec()];
        Self(Arc::new(config))
    }

    /// Performs the handshake with the server at `address`, whose certificate must be valid for its host.
    pub(crate) async fn handshake(&self, socket: TcpStream, address: &str) -> io::Result<Socket> {
        Ok(Socket::Right(Box::new(quorate_client::internal::handshake(&self.shared(), socket, address).await?.into())))
    }

    pub(crate) fn shared(&self) -> quorate_client::Tls {
        Arc::clone(&self.0).into()
    }
}

/// Like [`ClientTls::new`], for a server other than Quorate, which may have only TLS 1.2.
///
/// # Errors
/// Names the file that is invalid.
pub fn foreign_client_tls(ca: &[u8], certificate_and_key: Option<(&[u8], &[u8])>) -> Result<ClientTls, TlsError> {
    ClientTls::with_versions(ca, certificate_and_key, &[&TLS13, &TLS12])
}

//! A node's TLS configurations: one for each listener, and one for dialing peers.
//!
//! Sessions are never resumed, so every connection is verified against the current CA bundle, and there is no early
//! data. The handshake verifies only that a chain leads to the bundle. The caller checks the holder and calls
//! [`NodeTls::verify`], which also applies the deny list and the dates of the bundle.

use std::collections::HashMap;
use std::io;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{Resumption, verify_server_cert_signed_by_trust_anchor};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoServerSessionStorage, ParsedCertificate, WebPkiClientVerifier};
use rustls::sign::SingleCertAndKey;
use rustls::version::TLS13;
use rustls::{ClientConfig, DigitallySignedStruct, Error, RootCertStore, ServerConfig, SignatureScheme};
use tokio::net::TcpStream;
use tokio_rustls::{TlsAcceptor, TlsConnector};

use super::authorities::Authorities;
use super::certificate::{CertificateInfo, Identity, Issuance, RemoteCertificate};
use super::deny::DenyList;
use super::errors::{TlsError, describe_chain_error, explain_connect};
use super::{Socket, pem, provider};

/// How long the result of verifying a chain is kept at most.
const VERIFIED_FOR: Duration = Duration::from_secs(30);

/// A kind of listener.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Port {
    Client,
    Peer,
    Admin,
    Grpc,
}

impl Port {
    pub(crate) const ALL: [Self; 4] = [Self::Client, Self::Peer, Self::Admin, Self::Grpc];

    /// Returns the port's key in `[listen]`.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Client => "client",
            Self::Peer => "peer",
            Self::Admin => "admin",
            Self::Grpc => "grpc",
        }
    }
}

/// One `T` for each file of `[tls]`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct NodeFiles<T> {
    pub(crate) certificate: T,
    pub(crate) key: T,
    pub(crate) ca: T,
    pub(crate) deny: T,
}

/// The result for each chain, with the time from which it may be another, in seconds since the Unix epoch.
type ChainResults = HashMap<blake3::Hash, (Result<(), String>, i64)>;

/// This node's certificate chain and key.
#[derive(Debug)]
pub(crate) struct OwnCertificate {
    pub(crate) info: CertificateInfo,
    /// The earliest expiry in the chain, in seconds since the Unix epoch.
    pub(crate) expires_at: i64,
    chain: Vec<CertificateDer<'static>>,
    key: Arc<SingleCertAndKey>,
}

/// The configurations that result from one version of the files.
#[derive(Debug)]
pub(crate) struct NodeTls {
    pub(crate) own: Arc<OwnCertificate>,
    pub(crate) authorities: Arc<Authorities>,
    pub(crate) deny: Arc<DenyList>,
    servers: [Arc<ServerConfig>; Port::ALL.len()],
    dialer: Arc<ClientConfig>,
    /// Recent results by chain. Many connections share one certificate, and each is checked every second.
    verified: Mutex<(Instant, ChainResults)>,
}

impl OwnCertificate {
    /// Parses the chain and the key of the node `identity`. Each comes with the name that errors use for it.
    pub(crate) fn parse(
        (certificate, certificate_name): (&[u8], &str),
        (key, key_name): (&[u8], &str),
        identity: &Identity,
    ) -> Result<Self, TlsError> {
        let chain = pem::certificates(certificate).map_err(|error| error.of(certificate_name))?;
        let info = CertificateInfo::from_der(&chain[0]).map_err(|error| error.of(certificate_name))?;
        let key = pem::certified_key(chain.clone(), key).map_err(|error| error.of(key_name))?;
        check_holder(&info, identity).map_err(|problem| TlsError(problem).of(certificate_name))?;
        let expires_at = issuances(&chain).map(|issuance| issuance.expires_at).fold(info.expires_at, i64::min);
        Ok(Self { info, expires_at, chain, key: Arc::new(SingleCertAndKey::from(key)) })
    }

    /// Checks that peers with these CAs accept the certificate on both ends of a connection. The error completes the
    /// sentence "the certificate ...".
    pub(crate) fn check(&self, authorities: &Authorities) -> Result<(), String> {
        let now = UnixTime::now();
        // All nodes share one deny list, so a list that names this node must still load.
        authorities.verify(&self.chain, &DenyList::default(), now)?;
        PeerVerifier::new(authorities).verify(&self.chain[0], &self.chain[1..], now).map_err(describe_chain_error)
    }
}

impl NodeTls {
    pub(crate) fn new(own: Arc<OwnCertificate>, authorities: Arc<Authorities>, deny: Arc<DenyList>) -> Self {
        let peer_verifier = PeerVerifier::new(&authorities);
        let verifier = |is_optional: bool| {
            let builder = WebPkiClientVerifier::builder_with_provider(Arc::clone(&peer_verifier.roots), provider());
            if is_optional { builder.allow_unauthenticated() } else { builder }
                .build()
                .expect("there is a trust anchor")
        };
        let key = Arc::clone(&own.key);
        let servers = Port::ALL.map(|port| server_config(port, verifier(port != Port::Peer), Arc::clone(&key)));
        let mut dialer = ClientConfig::builder_with_provider(provider())
            .with_protocol_versions(&[&TLS13])
            .expect("the provider supports TLS 1.3")
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(peer_verifier))
            .with_client_cert_resolver(key);
        dialer.resumption = Resumption::disabled();
        let verified = Mutex::new((Instant::now(), HashMap::new()));
        Self { own, authorities, deny, servers, dialer: Arc::new(dialer), verified }
    }

    pub(crate) fn acceptor(&self, port: Port) -> TlsAcceptor {
        TlsAcceptor::from(Arc::clone(&self.servers[port as usize]))
    }

    /// Performs the handshake with a peer.
    pub(crate) async fn connect(&self, socket: TcpStream) -> io::Result<Socket> {
        let name = ServerName::from(socket.peer_addr()?.ip());
        let stream = TlsConnector::from(Arc::clone(&self.dialer)).connect(name, socket).await;
        Ok(Socket::Right(Box::new(stream.map_err(explain_connect)?.into())))
    }

    /// Checks a certificate and its CAs against the time, the CA bundle and the deny list. The error
    /// completes the sentence "the certificate ...".
    pub(crate) fn verify(&self, certificate: &RemoteCertificate, now: UnixTime) -> Result<(), String> {
        if self.deny.contains(&certificate.info) {
            return Err("is on the deny list (tls.deny_file)".to_owned());
        }
        let seconds = now.as_secs() as i64;
        let (since, results) = &mut *self.verified.lock().unwrap_or_else(PoisonError::into_inner);
        if since.elapsed() > VERIFIED_FOR {
            (*since, *results) = (Instant::now(), HashMap::new());
        }
        if let Some((result, _)) = results.get(&certificate.digest).filter(|(_, changes_at)| seconds < *changes_at) {
            return result.clone();
        }
        let result = self.authorities.verify(&certificate.chain, &self.deny, now);
        let presented: Vec<_> = issuances(&certificate.chain).collect();
        let times =
            presented.iter().chain(self.authorities.issuances()).flat_map(|of| [of.starts_at, of.expires_at + 1]);
        let changes_at = times.filter(|time| *time > seconds).min().unwrap_or(i64::MAX);
        results.insert(certificate.digest, (result.clone(), changes_at));
        result
    }
}

fn check_holder(own: &CertificateInfo, identity: &Identity) -> Result<(), String> {
    match &own.identity {
        Some(holder) if holder == identity => Ok(()),
        Some(holder) => Err(format!("is for {holder}, but this node is {identity}")),
        None => Err(format!("lacks the subject alternative name URI:{identity}")),
    }
}

/// Skips the certificates that cannot be parsed, which are on no accepted path.
fn issuances(chain: &[CertificateDer<'_>]) -> impl Iterator<Item = Issuance> {
    chain.iter().filter_map(|der| Issuance::from_der(der).ok())
}

fn server_config(port: Port, verifier: Arc<dyn ClientCertVerifier>, key: Arc<SingleCertAndKey>) -> Arc<ServerConfig> {
    let mut config = ServerConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&TLS13])
        .expect("the provider supports TLS 1.3")
        .with_client_cert_verifier(verifier)
        .with_cert_resolver(key);
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    config.alpn_protocols = match port {
        Port::Client | Port::Peer => Vec::new(),
        Port::Admin => vec![b"http/1.1".to_vec(), b"http/1.0".to_vec()],
        Port::Grpc => vec![b"h2".to_vec()],
    };
    Arc::new(config)
}

/// Verifies a peer's chain of trust, but not its host name: a peer is identified by the URI in its certificate.
#[derive(Debug)]
struct PeerVerifier {
    roots: Arc<RootCertStore>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl PeerVerifier {
    fn new(authorities: &Authorities) -> Self {
        Self { roots: Arc::new(authorities.roots(|_| true)), algorithms: provider().signature_verification_algorithms }
    }

    fn verify(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), Error> {
        let leaf = ParsedCertificate::try_from(leaf)?;
        verify_server_cert_signed_by_trust_anchor(&leaf, &self.roots, intermediates, now, self.algorithms.all)
    }
}

impl ServerCertVerifier for PeerVerifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.verify(leaf, intermediates, now).map(|()| ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(Error::General("TLS 1.2 is disabled".to_owned()))
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

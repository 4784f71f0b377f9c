//! A node's TLS configurations: one for each listener, and one for dialing peers.
//!
//! Sessions are never resumed, so every connection is verified against the current CA bundle, and there is no early
//! data. The handshake verifies the chain of trust. The caller checks the holder and calls [`NodeTls::verify`].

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

use super::certificate::{CertificateInfo, Identity, RemoteCertificate};
use super::deny::DenyList;
use super::errors::{TlsError, describe_certificate, explain_connect};
use super::{Socket, pem, provider};

/// How long the result of verifying a chain is reused. Only the expiry of an intermediate CA can change it.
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

type ChainResults = HashMap<blake3::Hash, Result<(), String>>;

/// The configurations that result from one version of the files.
#[derive(Debug)]
pub(crate) struct NodeTls {
    /// This node's certificate.
    pub(crate) own: CertificateInfo,
    /// The earliest expiry in the CA bundle, in seconds since the Unix epoch.
    pub(crate) ca_expires_at: i64,
    servers: [Arc<ServerConfig>; Port::ALL.len()],
    dialer: Arc<ClientConfig>,
    verifier: Arc<dyn ClientCertVerifier>,
    deny: DenyList,
    /// Recent results by chain. Many connections share one certificate, and each is checked every second.
    verified: Mutex<(Instant, ChainResults)>,
}

impl NodeTls {
    /// Builds the configurations, and checks that peers will accept the certificate as that of `identity`. `names` are
    /// used in errors.
    pub(crate) fn new(
        files: NodeFiles<&[u8]>,
        names: &NodeFiles<String>,
        identity: &Identity,
    ) -> Result<Self, TlsError> {
        let chain = pem::certificates(files.certificate).map_err(|error| error.of(&names.certificate))?;
        let own = CertificateInfo::from_der(&chain[0]).map_err(|error| error.of(&names.certificate))?;
        let key = pem::certified_key(chain.clone(), files.key).map_err(|error| error.of(&names.key))?;
        let roots = Arc::new(pem::roots(files.ca).map_err(|error| error.of(&names.ca))?);
        let ca_expires_at = earliest_expiry(files.ca).map_err(|error| error.of(&names.ca))?;
        let deny = DenyList::parse(files.deny).map_err(|error| error.of(&names.deny))?;
        let verifier = |is_optional: bool| {
            let builder = WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), provider());
            if is_optional { builder.allow_unauthenticated() } else { builder }
                .build()
                .expect("there is a trust anchor")
        };
        let algorithms = provider().signature_verification_algorithms;
        let peer_verifier = PeerVerifier { roots: Arc::clone(&roots), algorithms };
        check_holder(&own, identity)
            .and_then(|()| verify_chain(&*verifier(false), &chain))
            .and_then(|()| peer_verifier.verify(&chain[0], &chain[1..], UnixTime::now()).map_err(describe))
            .map_err(|problem| TlsError(format!("{} {problem}", names.certificate)))?;
        let key = Arc::new(SingleCertAndKey::from(key));
        let servers = Port::ALL.map(|port| server_config(port, verifier(port != Port::Peer), Arc::clone(&key)));
        let mut dialer = ClientConfig::builder_with_provider(provider())
            .with_protocol_versions(&[&TLS13])
            .expect("the provider supports TLS 1.3")
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(peer_verifier))
            .with_client_cert_resolver(key);
        dialer.resumption = Resumption::disabled();
        let verified = Mutex::new((Instant::now(), HashMap::new()));
        Ok(Self { own, ca_expires_at, servers, dialer: Arc::new(dialer), verifier: verifier(false), deny, verified })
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

    /// Checks a certificate against the clock, the CA bundle and the deny list. The error completes the sentence "the
    /// certificate ...".
    pub(crate) fn verify(&self, certificate: &RemoteCertificate) -> Result<(), String> {
        if self.deny.contains(&certificate.info) {
            return Err("is on the deny list (tls.deny_file)".to_owned());
        }
        if i64::try_from(UnixTime::now().as_secs()).is_ok_and(|now| now > certificate.info.expires_at) {
            return Err("has expired".to_owned());
        }
        let (since, results) = &mut *self.verified.lock().unwrap_or_else(PoisonError::into_inner);
        if since.elapsed() > VERIFIED_FOR {
            (*since, *results) = (Instant::now(), HashMap::new());
        }
        results.entry(certificate.digest).or_insert_with(|| verify_chain(&*self.verifier, &certificate.chain)).clone()
    }
}

fn check_holder(own: &CertificateInfo, identity: &Identity) -> Result<(), String> {
    match &own.identity {
        Some(holder) if holder == identity => Ok(()),
        Some(holder) => Err(format!("is for {holder}, but this node is {identity}")),
        None => Err(format!("lacks the subject alternative name URI:{identity}")),
    }
}

fn verify_chain(verifier: &dyn ClientCertVerifier, chain: &[CertificateDer<'_>]) -> Result<(), String> {
    verifier.verify_client_cert(&chain[0], &chain[1..], UnixTime::now()).map(drop).map_err(describe)
}

fn describe(error: Error) -> String {
    match error {
        Error::InvalidCertificate(problem) => describe_certificate(&problem),
        other => format!("is invalid: {other}"),
    }
}

fn earliest_expiry(bundle: &[u8]) -> Result<i64, TlsError> {
    let mut certificates = pem::certificates(bundle)?.into_iter();
    certificates.try_fold(i64::MAX, |earliest, der| Ok(earliest.min(CertificateInfo::from_der(&der)?.expires_at)))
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

//! The handshake between peers: hellos, then a challenge-response proof of the cluster secret.
//!
//! ```text
//! dialer   -> hello with offer     acceptor -> hello with offer
//! dialer   -> proof, or refusal    acceptor -> proof, or refusal    dialer -> acceptance, or refusal
//! ```
//!
//! An offer has a random nonce. A proof is a keyed hash of the sender's role and both hellos, so it cannot be replayed
//! or reflected. The acceptor proves the secret only after the dialer has, so a stranger gets no hash to guess against.
//! A refusal carries its reason, which both sides log.
//!
//! The proof authenticates the start of a connection. Only TLS protects the messages that follow.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use prost::Message;
use quorate_core::cluster::ClusterVersion;
use quorate_core::wire::{FrameError, Hello, Names};
use tokio::time::{Instant, timeout_at};

use super::announcement::Announcement;
use super::dns_name::DnsNameHash;
use super::trust::{PeerCredentials, Proof};
use crate::cluster_identity::ClusterIdentity;
use crate::security::{Remote, Security};
use crate::stream::Stream;
use crate::tls::{HANDSHAKE_RECORD, Socket};

/// Timeout for the whole handshake, after that of TLS.
const TIMEOUT: Duration = Duration::from_secs(5);
/// Read size; larger than a typical hello.
const READ_BYTES: usize = 512;
const STEP_BYTES_MAX: usize = 2_048;
const REFUSAL_CHARS_MAX: usize = 400;
const WITHOUT_OFFER: &str =
    "runs release 0.1.0, which has no rolling upgrade; stop all nodes, then start all of them with this release";

/// The extension of a hello.
#[derive(Clone, PartialEq, Message)]
struct Offer {
    #[prost(bytes = "vec", tag = "1")]
    nonce: Vec<u8>,
    #[prost(bool, tag = "2")]
    has_secret: bool,
    #[prost(bool, tag = "3")]
    is_open_to_clients: bool,
    /// The dialer has a working connection, and is only replacing it.
    #[prost(bool, tag = "4")]
    is_renewal: bool,
    /// This field and the following ones hold the [`Announcement`].
    #[prost(uint32, tag = "5")]
    supported_version: u32,
    #[prost(uint32, tag = "6")]
    disk_version: u32,
    #[prost(string, optional, tag = "7")]
    moved_to: Option<String>,
    #[prost(uint32, optional, tag = "8")]
    cluster_port: Option<u32>,
    #[prost(string, tag = "9")]
    cluster_identity: String,
    #[prost(fixed64, optional, tag = "10")]
    dns_name: Option<u64>,
}

/// A message after the hellos. On the wire, it follows its length as two little-endian bytes.
#[derive(Clone, PartialEq, Message)]
struct Step {
    #[prost(bytes = "vec", tag = "1")]
    proof: Vec<u8>,
    #[prost(string, optional, tag = "2")]
    refusal: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Side {
    Dialer,
    Acceptor,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum HandshakeError {
    #[error("{0}")]
    Io(#[from] io::Error),
    #[error("the handshake did not finish within {} s", TIMEOUT.as_secs())]
    Timeout,
    #[error("received an invalid hello: {0}")]
    Malformed(FrameError),
    #[error("received an invalid handshake message")]
    MalformedStep,
    #[error("the peer uses TLS, which is not enabled on this node")]
    UnexpectedTls,
    /// This node refuses the peer.
    #[error("{0}")]
    Refused(String),
    #[error("refused by the peer: {0}")]
    RefusedByPeer(String),
}

/// The other side's hello.
#[derive(Debug)]
pub(super) struct Greeting {
    pub(super) hello: Hello,
    pub(super) names: Names,
    offer: Offer,
    frame: Bytes,
}

/// A connection whose handshake has succeeded.
#[derive(Debug)]
pub(super) struct Established {
    pub(super) stream: Stream,
    /// The bytes received after the handshake.
    pub(super) buffer: BytesMut,
    pub(super) credentials: PeerCredentials,
    pub(super) is_renewal: bool,
}

/// A handshake in progress.
#[derive(Debug)]
pub(super) struct Handshake {
    side: Side,
    security: Arc<Security>,
    connection: Established,
    announcement: Announcement,
    sent_hello: Bytes,
    deadline: Instant,
}

impl Greeting {
    pub(super) fn is_renewal(&self) -> bool {
        self.offer.is_renewal
    }

    pub(super) fn announcement(&self) -> Announcement {
        let offer = &self.offer;
        Announcement {
            supported_version: ClusterVersion(offer.supported_version),
            disk_version: ClusterVersion(offer.disk_version),
            moved_to: offer.moved_to.clone(),
            cluster_port: offer.cluster_port.and_then(|port| port.try_into().ok()),
            // An identity in a later format proves nothing to this release.
            cluster_identity: ClusterIdentity::parse(&offer.cluster_identity).unwrap_or_default(),
            dns_name: offer.dns_name.map(DnsNameHash),
        }
    }
}

impl Handshake {
    pub(super) fn new(side: Side, security: Arc<Security>, (socket, remote): (Socket, Remote)) -> Self {
        let credentials = PeerCredentials {
            remote,
            proof: Proof::NotChecked,
            is_open_to_clients: false,
            is_joining: false,
            requested_name: None,
            name: String::new(),
            announcement: Announcement::EMPTY_NODE,
        };
        let connection = Established {
            stream: Stream::from_socket(socket),
            buffer: BytesMut::new(),
            credentials,
            is_renewal: false,
        };
        Self {
            side,
            security,
            connection,
            announcement: Announcement::EMPTY_NODE,
            sent_hello: Bytes::new(),
            deadline: Instant::now() + TIMEOUT,
        }
    }

    /// Sets the announcement in this node's hello.
    pub(super) fn with_announcement(self, announcement: Announcement) -> Self {
        Self { announcement, ..self }
    }

    /// Marks the connection as the replacement of one that still works.
    pub(super) fn set_renewal(&mut self) {
        self.connection.is_renewal = true;
    }

    pub(super) async fn send_hello(&mut self, hello: Hello, names: &Names) -> Result<(), HandshakeError> {
        let mut nonce = vec![0; 16];
        getrandom::fill(&mut nonce).map_err(io::Error::from)?;
        let offer = Offer {
            nonce,
            has_secret: self.security.cluster_secret().is_some(),
            is_open_to_clients: !self.security.requires_client_authentication(),
            is_renewal: self.connection.is_renewal,
            supported_version: self.announcement.supported_version.0,
            disk_version: self.announcement.disk_version.0,
            moved_to: self.announcement.moved_to.clone(),
            cluster_port: self.announcement.cluster_port.map(u32::from),
            cluster_identity: self.announcement.cluster_identity.to_string(),
            dns_name: self.announcement.dns_name.map(|DnsNameHash(hash)| hash),
        };
        self.sent_hello = hello.encode_with_extension(names, offer.encode_to_vec());
        self.write(&self.sent_hello).await
    }

    pub(super) async fn read_hello(&mut self) -> Result<Greeting, HandshakeError> {
        loop {
            let buffer = &mut self.connection.buffer;
            if buffer.first() == Some(&HANDSHAKE_RECORD) {
                return Err(HandshakeError::UnexpectedTls);
            }
            let received = Bytes::copy_from_slice(buffer);
            if let Some((hello, names, extension)) =
                Hello::take_with_extension(buffer).map_err(HandshakeError::Malformed)?
            {
                let offer = Offer::decode(&extension[..]).map_err(|_| HandshakeError::MalformedStep)?;
                return Ok(Greeting { hello, names, offer, frame: received.slice(..received.len() - buffer.len()) });
            }
            self.read().await?;
        }
    }

    /// Exchanges proofs and verdicts. `refusal` is this node's objection to the hello, if it has one. Otherwise `check`
    /// decides once the peer's credentials are known.
    pub(super) async fn finish(
        mut self,
        greeting: &Greeting,
        refusal: Option<String>,
        check: impl FnOnce(&PeerCredentials) -> Result<(), String>,
    ) -> Result<Established, HandshakeError> {
        let Greeting { hello, names, offer, .. } = greeting;
        // A peer that sends no offer cannot read a refusal either.
        if *offer == Offer::default() {
            return Err(HandshakeError::Refused(refusal.unwrap_or_else(|| format!("{names} {WITHOUT_OFFER}"))));
        }

        let credentials = &mut self.connection.credentials;
        credentials.requested_name =
            names.applicant.split(' ').next().filter(|_| !names.applicant.is_empty()).map(String::from);
        credentials.is_joining = hello.is_anonymous() || credentials.requested_name.is_some();
        credentials.is_open_to_clients = offer.is_open_to_clients;
        (credentials.name, credentials.announcement) = (names.node.clone(), greeting.announcement());
        if let Some(reason) = refusal {
            // The reason is this node's own, so it stands whether or not it reaches the peer.
            let _ = self.refuse(&reason).await;
            return Err(HandshakeError::Refused(reason));
        }
        self.connection.is_renewal |= offer.is_renewal;
        let other_side = if self.side == Side::Dialer { Side::Acceptor } else { Side::Dialer };
        let own_proof = self.proof(self.side, greeting).map_or_default(|proof| proof.as_bytes().to_vec());
        if self.side == Side::Dialer {
            self.send_step(own_proof.clone(), None).await?;
        }
        let received = self.read_step().await?;
        let proof = match self.proof(other_side, greeting) {
            None => Proof::NotChecked,
            Some(_) if !offer.has_secret => Proof::Absent,
            // `blake3::Hash` compares in constant time.
            Some(expected) if expected == received[..] => Proof::Valid,
            Some(_) => Proof::Invalid,
        };
        self.connection.credentials.proof = proof;
        let verdict = check(&self.connection.credentials).inspect_err(|_| self.security.count_refusal());
        let answer = if self.side == Side::Acceptor && proof == Proof::Valid { own_proof } else { Vec::new() };
        let sent = self.send_step(answer, verdict.as_ref().err()).await;
        verdict.map_err(HandshakeError::Refused).and(sent)?;
        if self.side == Side::Acceptor {
            self.read_step().await?;
        }
        Ok(self.connection)
    }

    async fn refuse(&mut self, reason: &String) -> Result<(), HandshakeError> {
        self.send_step(Vec::new(), Some(reason)).await?;
        // Closing with the peer's message unread would reset the connection and discard the refusal.
        self.read_step().await.map(drop)
    }

    /// Returns the proof that `prover` must send, if this node has a secret.
    fn proof(&self, prover: Side, greeting: &Greeting) -> Option<blake3::Hash> {
        let key = blake3::derive_key("quorate 2026-12 peer handshake", self.security.cluster_secret()?.bytes());
        let hellos = match self.side {
            Side::Dialer => [&self.sent_hello, &greeting.frame],
            Side::Acceptor => [&greeting.frame, &self.sent_hello],
        };
        // Each frame includes its length, so the concatenation is unambiguous.
        Some(blake3::Hasher::new_keyed(&key).update(&[prover as u8]).update(hellos[0]).update(hellos[1]).finalize())
    }

    async fn send_step(&self, proof: Vec<u8>, refusal: Option<&String>) -> Result<(), HandshakeError> {
        let refusal = refusal.map(|reason| reason.chars().take(REFUSAL_CHARS_MAX).collect());
        let step = Step { proof, refusal }.encode_to_vec();
        let length = u16::try_from(step.len()).expect("the refusal was shortened");
        self.write(&[&length.to_le_bytes()[..], &step].concat()).await
    }

    /// Returns the proof in the peer's next message, or its refusal as an error.
    async fn read_step(&mut self) -> Result<Vec<u8>, HandshakeError> {
        loop {
            let buffer = &mut self.connection.buffer;
            match buffer.first_chunk().map(|length| usize::from(u16::from_le_bytes(*length))) {
                Some(length) if length > STEP_BYTES_MAX => return Err(HandshakeError::MalformedStep),
                Some(length) if buffer.len() >= 2 + length => {
                    buffer.advance(2);
                    let step = Step::decode(buffer.split_to(length)).map_err(|_| HandshakeError::MalformedStep)?;
                    let printable = |reason: String| reason.replace(char::is_control, " ");
                    return step
                        .refusal
                        .map_or(Ok(step.proof), |reason| Err(HandshakeError::RefusedByPeer(printable(reason))));
                }
                Some(_) | None => self.read().await?,
            }
        }
    }

    async fn read(&mut self) -> Result<(), HandshakeError> {
        let Established { stream, buffer, .. } = &mut self.connection;
        buffer.reserve(READ_BYTES);
        match timeout_at(self.deadline, stream.read(buffer)).await.map_err(|_| HandshakeError::Timeout)?? {
            0 => Err(io::Error::from(io::ErrorKind::UnexpectedEof).into()),
            _ => Ok(()),
        }
    }

    async fn write(&self, bytes: &[u8]) -> Result<(), HandshakeError> {
        Ok(timeout_at(self.deadline, self.connection.stream.write_all(bytes))
            .await
            .map_err(|_| HandshakeError::Timeout)??)
    }
}

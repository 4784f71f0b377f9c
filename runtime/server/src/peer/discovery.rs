//! Seed discovery: lets a node that knows one member's address fetch the cluster's bootstrap configuration and member
//! list.
//!
//! The joining node sends an anonymous hello. The seed replies with its own hello and an *invitation*, then closes the
//! connection. An invitation admits no one: the node must connect again and send a join request.
//!
//! A seed's name may have several addresses, as a headless service does. They can include this node and others that
//! have not joined yet, so all are tried.
//!
//! On the wire, an invitation is a four-byte little-endian length followed by that many bytes of JSON.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, BytesMut};
use futures::future::join_all;
use futures::stream::{FuturesUnordered, StreamExt};
use quorate_core::operator::id_to_offer;
use quorate_core::types::config::BootstrapConfig;
use quorate_core::types::id::{ClusterId, NodeId};
use quorate_core::wire::{Hello, HelloError, Names};
use serde_json::{Value, json};

use super::announcement::Announcement;
use super::dns_name::DnsNameHash;
use super::handshake::{Established, Handshake, HandshakeError, Side};
use super::socket;
use crate::security::Security;

/// Maximum size of an invitation; enough for 4,096 members with long names.
const BYTES_MAX: usize = 4 << 20;
const TIMEOUT: Duration = Duration::from_secs(5);
/// The delay between the attempts at two addresses of one seed.
const ATTEMPT_DELAY: Duration = Duration::from_millis(100);

/// The cluster description that a seed sends to a joining node. See the module documentation.
#[derive(Clone, Debug, PartialEq)]
pub struct Invitation {
    /// The cluster's bootstrap configuration: initial members and keyspaces.
    pub bootstrap: BootstrapConfig,
    /// The current members, each as its id and its address in the format that `MemberView::from_address` parses.
    pub members: Vec<(u32, String)>,
    /// A node id that has never been used.
    pub free: u32,
}

/// One node's response to a request for an invitation.
#[derive(Debug)]
pub(crate) struct SeedReply {
    pub(crate) name: String,
    /// Whether it announced a cluster identity, which it has from its first moment as a member.
    pub(crate) was_member: bool,
    pub(crate) invitation: Invitation,
}

/// A failure to fetch an invitation. It has no side effects.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum InvitationError {
    /// The seed did not respond in time.
    #[error("no response within {} s", TIMEOUT.as_secs())]
    Timeout,
    /// The connection or the handshake failed.
    #[error("{0}")]
    Greeting(String),
    /// The seed belongs to a different cluster.
    #[error("{who} responded, but this node is configured to join cluster {wanted:?}")]
    OtherCluster {
        /// The names of the responding node and its cluster.
        who: Names,
        /// The cluster name in this node's configuration.
        wanted: String,
    },
    /// The response could not be parsed.
    #[error("received an invalid invitation: {0}")]
    Malformed(String),
}

impl From<HandshakeError> for InvitationError {
    fn from(error: HandshakeError) -> Self {
        Self::Greeting(error.to_string())
    }
}

impl From<std::io::Error> for InvitationError {
    fn from(error: std::io::Error) -> Self {
        Self::Greeting(error.to_string())
    }
}

impl Invitation {
    /// Encodes the invitation in its wire format.
    pub fn encode(&self) -> Vec<u8> {
        let Self { bootstrap, members, free } = self;
        let text = json!({ "founding": bootstrap, "members": members, "free": free }).to_string();
        let length = u32::try_from(text.len()).expect("a bootstrap configuration is at most a few hundred kilobytes");
        [&length.to_le_bytes()[..], text.as_bytes()].concat()
    }

    fn decode(buffer: &mut BytesMut) -> Result<Option<Self>, InvitationError> {
        let Some(length) = buffer.first_chunk().map(|bytes| u32::from_le_bytes(*bytes) as usize) else {
            return Ok(None);
        };
        if length > BYTES_MAX {
            return Err(InvitationError::Malformed(format!("length of {length} bytes exceeds the limit")));
        }
        if buffer.len() < 4 + length {
            return Ok(None);
        }
        buffer.advance(4);
        let malformed = |error: serde_json::Error| InvitationError::Malformed(error.to_string());
        let mut fields: Value = serde_json::from_slice(&buffer.split_to(length)).map_err(malformed)?;
        let bootstrap: BootstrapConfig = serde_json::from_value(fields["founding"].take()).map_err(malformed)?;
        let members = serde_json::from_value(fields["members"].take()).map_err(malformed)?;
        let free = serde_json::from_value(fields["free"].take()).map_err(malformed)?;
        // Deserialization bypasses validation, so check the bootstrap configuration again.
        let (cluster, initial_members, keyspaces) =
            (bootstrap.cluster(), bootstrap.members().to_vec(), bootstrap.keyspaces().to_vec());
        let bootstrap =
            BootstrapConfig::checked(cluster, initial_members, bootstrap.partitions(), bootstrap.rf(), keyspaces)
                .map_err(|error| InvitationError::Malformed(error.to_string()))?;
        Ok(Some(Self { bootstrap, members, free }))
    }

    /// Fetches an invitation from the node at `address`.
    ///
    /// # Errors
    /// Returns [`InvitationError`] if the node is unreachable, belongs to a different cluster or sends invalid data.
    pub async fn ask(address: &str, cluster: ClusterId, names: &Names) -> Result<Self, InvitationError> {
        Self::ask_with(&Security::with_password(None), address, cluster, (names, None)).await
    }

    /// Like [`Self::ask`], with this node's certificate, cluster secret and DNS name.
    pub(crate) async fn ask_with(
        security: &Arc<Security>,
        address: &str,
        cluster: ClusterId,
        (names, dns_name): (&Names, Option<DnsNameHash>),
    ) -> Result<Self, InvitationError> {
        let attempts = (0..).zip(socket::resolve(address).await?).map(|(number, address)| async move {
            tokio::time::sleep(ATTEMPT_DELAY * number).await;
            Self::ask_at(security, address, cluster, (names, dns_name))
                .await
                .map(|reply| (reply.name, reply.invitation))
        });
        first_from_other_node(attempts, &names.node).await
    }

    async fn ask_at(
        security: &Arc<Security>,
        address: SocketAddr,
        cluster: ClusterId,
        (names, dns_name): (&Names, Option<DnsNameHash>),
    ) -> Result<SeedReply, InvitationError> {
        let socket = socket::connect_to(address, TIMEOUT).await?;
        let fetch = async {
            let mut handshake =
                Handshake::new(Side::Dialer, Arc::clone(security), security.connect_to_peer(socket).await?)
                    .with_announcement(Announcement { dns_name, ..Announcement::EMPTY_NODE });
            handshake.send_hello(Hello::anonymous(cluster), names).await?;
            let greeting = handshake.read_hello().await?;
            if greeting.hello.cluster != cluster {
                return Err(InvitationError::OtherCluster { who: greeting.names, wanted: names.cluster.clone() });
            }
            let (members, seed) = (BTreeMap::new(), (None, greeting.names.node.as_str()));
            let finished = handshake.finish(&greeting, None, |credentials| credentials.check(security, &members, seed));
            let Established { mut stream, mut buffer, .. } = finished.await?;
            loop {
                if let Some(invitation) = Self::decode(&mut buffer)? {
                    let was_member = !greeting.announcement().cluster_identity.is_empty();
                    return Ok(SeedReply { name: greeting.names.node.clone(), was_member, invitation });
                }
                buffer.reserve(64 << 10);
                if stream.read(&mut buffer).await? == 0 {
                    return Err(InvitationError::Malformed("the connection closed before it was complete".to_owned()));
                }
            }
        };
        tokio::time::timeout(TIMEOUT, fetch).await.unwrap_or(Err(InvitationError::Timeout))
    }
}

impl SeedReply {
    /// Asks the node at each address of a name. The result is never empty.
    pub(crate) async fn ask_all(
        security: &Arc<Security>,
        name: &str,
        cluster: ClusterId,
        names: (&Names, Option<DnsNameHash>),
    ) -> Vec<Result<Self, String>> {
        let ask = async |address: SocketAddr| {
            let reply = Invitation::ask_at(security, address, cluster, names).await;
            reply.map_err(|error| format!("{error} (at {})", address.ip()))
        };
        match socket::resolve(name).await {
            Ok(addresses) => join_all(addresses.into_iter().map(ask)).await,
            Err(error) => vec![Err(error.to_string())],
        }
    }
}

/// Runs the attempts at once, and returns the first invitation. One from a node with this node's own name counts only
/// if all others fail, because this node tells itself nothing new.
async fn first_from_other_node<T>(
    attempts: impl Iterator<Item = impl Future<Output = Result<(String, T), InvitationError>>>,
    own_name: &str,
) -> Result<T, InvitationError> {
    let (mut attempts, mut fallback) = (attempts.collect::<FuturesUnordered<_>>(), Err(InvitationError::Timeout));
    while let Some(result) = attempts.next().await {
        match result {
            Ok((name, invitation)) if name != own_name => return Ok(invitation),
            Ok((_, invitation)) => fallback = Ok(invitation),
            // A node that waits for a seed does not respond, so any other error says more.
            Err(InvitationError::Timeout) => {}
            Err(error) => fallback = fallback.or(Err(error)),
        }
    }
    fallback
}

/// Returns the encoded invitation for the node named `name`. A node that is already waiting for admission keeps its id,
/// and is never offered the id of another node in `newcomers`.
pub(super) fn addressed_to(name: &str, invitation: &[u8], newcomers: &BTreeMap<u32, &str>) -> Vec<u8> {
    let Ok(Some(generic)) = Invitation::decode(&mut BytesMut::from(invitation)) else { return invitation.to_vec() };
    let waiting: Vec<(NodeId, &str)> = newcomers.iter().map(|(id, name)| (NodeId(*id), *name)).collect();
    Invitation { free: id_to_offer(name, NodeId(generic.free), &waiting).0, ..generic }.encode()
}

/// Returns whether a hello only requests an invitation, or an error if it requests one for a different cluster.
pub(super) fn is_invitation_request(hello: &Hello, bootstrap: &BootstrapConfig) -> Result<bool, HelloError> {
    match hello.is_anonymous() {
        true if hello.cluster != bootstrap.cluster() => {
            Err(HelloError::OtherCluster { ours: bootstrap.cluster(), theirs: hello.cluster })
        }
        is_request => Ok(is_request),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use quorate_core::types::config::Member;
    use quorate_core::types::keyspace::{Keyspace, Mode};

    #[test]
    fn invitation_decodes_only_when_complete_and_valid() {
        let members = vec![Member::new(NodeId(1), "z", "r")];
        let keyspace = Keyspace::new(Bytes::from_static(&[0, 255]), Mode::Lww, [1, 1, 1]);
        let bootstrap = BootstrapConfig::checked(ClusterId(7), members, 16, 1, vec![keyspace]).unwrap();
        let invitation = Invitation { bootstrap, members: vec![(1, "n1 a:1 b:2 -".to_owned())], free: 2 };
        let bytes = invitation.encode();
        let mut buffer = BytesMut::new();
        for byte in &bytes[..bytes.len() - 1] {
            buffer.extend_from_slice(&[*byte]);
            assert!(Invitation::decode(&mut buffer).unwrap().is_none());
        }
        buffer.extend_from_slice(&bytes[bytes.len() - 1..]);
        assert_eq!(Invitation::decode(&mut buffer).unwrap(), Some(invitation));
        let text = String::from_utf8(bytes[4..].to_vec()).unwrap().replace("\"partitions\":16", "\"partitions\":17");
        let wrong = [&(text.len() as u32).to_le_bytes()[..], text.as_bytes()].concat();
        for wrong in [wrong, u32::MAX.to_le_bytes().to_vec(), [&4u32.to_le_bytes()[..], b"nope"].concat()] {
            assert!(Invitation::decode(&mut BytesMut::from(&wrong[..])).is_err());
        }
    }

    #[test]
    fn seed_name_may_include_this_node_and_silent_ones() {
        let ask = |nodes: &[&'static str]| {
            let attempt = async |node: &'static str| match node {
                "silent" => std::future::pending().await,
                "down" => Err(InvitationError::Greeting("refused".to_owned())),
                name => Ok((name.to_owned(), name)),
            };
            let first = first_from_other_node(nodes.iter().copied().map(attempt), "n2");
            futures::FutureExt::now_or_never(first).unwrap().map_err(|error| error.to_string())
        };
        assert_eq!(ask(&["silent", "n2", "down", "n1"]), Ok("n1"));
        assert_eq!(ask(&["n2", "down"]), Ok("n2"));
        assert_eq!(ask(&["down"]), Err("refused".to_owned()));
    }
}

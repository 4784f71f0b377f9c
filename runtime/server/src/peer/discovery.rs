//! How somebody who knows one address of a cluster comes to know the cluster: who founded it, and where its members are.
//!
//! A stranger at the door who is given the guest list. It says the hello of nobody; the other side answers with its own and with
//! an *invitation*, and hangs up. That lets nobody in: whoever has read it calls again, and asks.
//!
//! On the wire an invitation is a length of four bytes, little-endian, and so many bytes of JSON.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::{Buf, BytesMut};
use quorate_core::io::wire::{Hello, HelloError, Names};
use quorate_core::types::config::Founding;
use quorate_core::types::id::ClusterId;
use serde_json::{Value, json};
use tokio::net::TcpStream;

use super::{GreetingError, prepare, read_hello};
use crate::stream::Stream;

/// A cluster of 4,096 members with long names takes less.
const BYTES_MAX: usize = 4 << 20;
const PATIENCE: Duration = Duration::from_secs(5);

/// See the module's page.
#[derive(Clone, Debug, PartialEq)]
pub struct Invitation {
    /// Who founded the cluster, and its keyspaces.
    pub founding: Founding,
    /// The members of now, each with its address as [`crate::cluster::MemberView::from_address`] reads it.
    pub members: Vec<(u32, String)>,
    /// A number that no node ever had.
    pub free: u32,
}

/// Why there is none. Nothing was changed anywhere.
#[derive(Debug, thiserror::Error)]
pub enum InvitationError {
    /// Nobody has answered.
    #[error("no answer within {} s", PATIENCE.as_secs())]
    Timeout,
    /// The connection did not come about.
    #[error("{0}")]
    Greeting(String),
    /// Somebody else has answered.
    #[error("{who} answered, and the cluster that this node is to join is called {wanted:?}")]
    OtherCluster {
        /// Who.
        who: Names,
        /// The name in the configuration.
        wanted: String,
    },
    /// What came cannot be read.
    #[error("what it sent is no invitation: {0}")]
    Malformed(String),
}

impl From<GreetingError> for InvitationError {
    fn from(error: GreetingError) -> Self {
        Self::Greeting(error.to_string())
    }
}

impl From<std::io::Error> for InvitationError {
    fn from(error: std::io::Error) -> Self {
        Self::Greeting(error.to_string())
    }
}

impl Invitation {
    /// As it travels.
    pub fn encode(&self) -> Vec<u8> {
        let Self { founding, members, free } = self;
        let text = json!({ "founding": founding, "members": members, "free": free }).to_string();
        let length = u32::try_from(text.len()).expect("a founding record has a few hundred kilobytes at most");
        [&length.to_le_bytes()[..], text.as_bytes()].concat()
    }

    fn take(buffer: &mut BytesMut) -> Result<Option<Self>, InvitationError> {
        let Some(length) = buffer.first_chunk().map(|bytes| u32::from_le_bytes(*bytes) as usize) else {
            return Ok(None);
        };
        if length > BYTES_MAX {
            return Err(InvitationError::Malformed(format!("{length} bytes are too many")));
        }
        if buffer.len() < 4 + length {
            return Ok(None);
        }
        buffer.advance(4);
        let malformed = |error: serde_json::Error| InvitationError::Malformed(error.to_string());
        let mut read: Value = serde_json::from_slice(&buffer.split_to(length)).map_err(malformed)?;
        let founding: Founding = serde_json::from_value(read["founding"].take()).map_err(malformed)?;
        let members = serde_json::from_value(read["members"].take()).map_err(malformed)?;
        let free = serde_json::from_value(read["free"].take()).map_err(malformed)?;
        // What a founding record says of itself has to hold here, too.
        let (cluster, all, keyspaces) =
            (founding.cluster(), founding.members().to_vec(), founding.keyspaces().to_vec());
        let founding = Founding::checked(cluster, all, founding.partitions(), founding.rf(), keyspaces)
            .map_err(|error| InvitationError::Malformed(error.to_string()))?;
        Ok(Some(Self { founding, members, free }))
    }

    /// Asks the node at an address.
    ///
    /// # Errors
    /// [`InvitationError`]: nobody is there, or not who is wanted.
    pub async fn ask(address: &str, cluster: ClusterId, names: &Names) -> Result<Self, InvitationError> {
        let asking = async {
            let socket = TcpStream::connect(address).await?;
            prepare(&socket)?;
            let mut stream = Stream::plain(socket)?;
            stream.write_all(&Hello::of_nobody(cluster).encode_with(names)).await?;
            let mut buffer = BytesMut::new();
            let (theirs, who) = read_hello(&mut stream, &mut buffer).await?;
            if theirs.cluster != cluster {
                return Err(InvitationError::OtherCluster { who, wanted: names.cluster.clone() });
            }
            loop {
                if let Some(invitation) = Self::take(&mut buffer)? {
                    return Ok(invitation);
                }
                buffer.reserve(64 << 10);
                if stream.read(&mut buffer).await? == 0 {
                    return Err(InvitationError::Malformed("it hung up".to_owned()));
                }
            }
        };
        tokio::time::timeout(PATIENCE, asking).await.unwrap_or(Err(InvitationError::Timeout))
    }
}

/// An encoded invitation for the node called `name`. It keeps the id that it is already waiting with, and is never
/// offered the id of another of the waiting `newcomers`.
pub(super) fn addressed_to(name: &str, invitation: &[u8], newcomers: &BTreeMap<u32, &str>) -> Vec<u8> {
    let Ok(Some(general)) = Invitation::take(&mut BytesMut::from(invitation)) else { return invitation.to_vec() };
    let own = newcomers.iter().find(|(_, waiting)| **waiting == name).map(|(id, _)| *id);
    let unused = (general.free..).find(|id| !newcomers.contains_key(id));
    Invitation { free: own.or(unused).expect("there are more ids than nodes"), ..general }.encode()
}

/// Whether a hello means this cluster, and asks for nothing but an invitation to it.
pub(super) fn is_wanted(theirs: &Hello, founding: &Founding) -> Result<bool, HelloError> {
    match theirs.is_of_nobody() {
        true if theirs.cluster != founding.cluster() => {
            Err(HelloError::OtherCluster { ours: founding.cluster(), theirs: theirs.cluster })
        }
        is_wanted => Ok(is_wanted),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use quorate_core::types::config::Member;
    use quorate_core::types::id::NodeId;
    use quorate_core::types::keyspace::{Keyspace, Mode};

    #[test]
    fn an_invitation_is_read_once_it_is_whole_and_refused_if_it_cannot_be() {
        let members = vec![Member::new(NodeId(1), "z", "r")];
        let keyspace = Keyspace::new(Bytes::from_static(&[0, 255]), Mode::Lww, [1, 1, 1]);
        let founding = Founding::checked(ClusterId(7), members, 16, 1, vec![keyspace]).unwrap();
        let invitation = Invitation { founding, members: vec![(1, "n1 a:1 b:2 -".to_owned())], free: 2 };
        let bytes = invitation.encode();
        let mut buffer = BytesMut::new();
        for byte in &bytes[..bytes.len() - 1] {
            buffer.extend_from_slice(&[*byte]);
            assert!(Invitation::take(&mut buffer).unwrap().is_none());
        }
        buffer.extend_from_slice(&bytes[bytes.len() - 1..]);
        assert_eq!(Invitation::take(&mut buffer).unwrap(), Some(invitation));
        let text = String::from_utf8(bytes[4..].to_vec()).unwrap().replace("\"partitions\":16", "\"partitions\":17");
        let wrong = [&(text.len() as u32).to_le_bytes()[..], text.as_bytes()].concat();
        for wrong in [wrong, u32::MAX.to_le_bytes().to_vec(), [&4u32.to_le_bytes()[..], b"nope"].concat()] {
            assert!(Invitation::take(&mut BytesMut::from(&wrong[..])).is_err());
        }
    }
}

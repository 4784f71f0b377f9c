//! The connection handshake: a hello is the first frame in each direction. Only the TCP runtime uses it.
//!
//! Each side states its cluster, its own node ID, the node ID it expects, and the fingerprint of the bootstrap
//! configuration. Each side validates the other's hello independently ([`Hello::accept`]). The accepting side sends its
//! own hello *before* it closes the connection, so that both nodes can log the mismatch.
//!
//! The hello does not authenticate. The host does that, with a certificate or with further messages that it announces
//! in the hello's extension. Incarnation and boot are deliberately omitted, since every message carries them.
//!
//! State: none. A hello is at most [`HELLO_BYTES_MAX`] bytes, which bounds the cost of an unknown peer.

use super::error::FrameError;
use super::fields::Payload;
use super::format::HEADER_BYTES;
use super::frame::{FrameKind, Header, split_into_frames};
use crate::types::config::BootstrapConfig;
use crate::types::id::{ClusterId, NodeId};
use alloc::borrow::ToOwned;
use alloc::string::String;
use alloc::vec::Vec;
use bytes::{Buf, Bytes, BytesMut};
use core::fmt;

/// Maximum size of a hello without its header. A member's hello takes 19 to 160 bytes; the rest is for a join request
/// and for future fields.
const HELLO_BYTES_MAX: usize = 1_024;

/// Maximum length of a name in a hello. Names are only used in logs, so longer ones are truncated.
const NAME_BYTES_MAX: usize = 64;

/// The protobuf form of a hello.
#[derive(Clone, PartialEq, prost::Message)]
struct Meta {
    /// Encoded even if it is 0. An anonymous hello could otherwise be empty, and a frame must have a payload.
    #[prost(uint32, required, tag = "1")]
    from: u32,
    #[prost(uint32, tag = "2")]
    to: u32,
    #[prost(fixed64, tag = "3")]
    bootstrap: u64,
    #[prost(string, tag = "4")]
    cluster_name: String,
    #[prost(string, tag = "5")]
    node_name: String,
    #[prost(string, tag = "6")]
    join_request: String,
    #[prost(bytes = "vec", tag = "7")]
    extension: Vec<u8>,
}

/// The operator-assigned names of one side of a connection. Informational only.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Names {
    /// The cluster name, or empty if not given.
    pub cluster: String,
    /// The node name, or empty if not given.
    pub node: String,
    /// The join request of a node that asks to be admitted, in a format defined by the host. Empty for a member.
    pub applicant: String,
}

/// The first frame that each side of a new connection sends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Hello {
    /// The sender's cluster.
    pub cluster: ClusterId,
    /// The sender.
    pub from: NodeId,
    /// The node that the sender expects at the other end.
    pub to: NodeId,
    /// The [`BootstrapConfig::fingerprint`] of the sender's bootstrap configuration, whose members and keyspaces must be the
    /// same on all nodes.
    pub bootstrap: u64,
}

/// The peer's hello is incompatible with this node. The connection must be closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum HelloError {
    /// The peer belongs to another cluster.
    OtherCluster {
        /// This node's cluster.
        ours: ClusterId,
        /// The peer's value.
        theirs: ClusterId,
    },
    /// The cluster ID matches, but the bootstrap members or keyspaces differ.
    OtherBootstrap {
        /// This node's fingerprint.
        ours: u64,
        /// The peer's value.
        theirs: u64,
    },
    /// The peer expected another node: a configured address is wrong.
    NotForUs {
        /// This node's ID.
        ours: NodeId,
        /// The node that the peer expected.
        wanted: NodeId,
    },
    /// The peer is not the node that was dialed: a configured address is wrong.
    WrongNode {
        /// The node that was dialed.
        called: NodeId,
        /// The node that answered.
        answered: NodeId,
    },
    /// The peer's node ID does not belong to any other member of the cluster.
    NotAMember {
        /// The ID that the peer claims.
        theirs: NodeId,
    },
}

impl Hello {
    /// Returns the hello of a peer that has no node ID yet and wants to discover the cluster's members.
    pub fn anonymous(cluster: ClusterId) -> Self {
        Self { cluster, from: NodeId(0), to: NodeId(0), bootstrap: 0 }
    }

    /// Returns whether this hello was created by [`Self::anonymous`].
    pub fn is_anonymous(&self) -> bool {
        *self == Self::anonymous(self.cluster)
    }

    /// Creates the hello that node `from` sends to node `to`.
    pub fn new(bootstrap: &BootstrapConfig, from: NodeId, to: NodeId) -> Self {
        Self { cluster: bootstrap.cluster(), from, to, bootstrap: bootstrap.fingerprint() }
    }

    /// Encodes the hello as one frame.
    pub fn encode(&self) -> Bytes {
        self.encode_with(&Names::default())
    }

    /// Encodes the hello as one frame, including the sender's names.
    pub fn encode_with(&self, names: &Names) -> Bytes {
        self.encode_with_extension(names, Vec::new())
    }

    /// Like [`Self::encode_with`], with an extension in a format that the host defines.
    pub fn encode_with_extension(&self, names: &Names, extension: Vec<u8>) -> Bytes {
        let Self { from, to, bootstrap, .. } = *self;
        let (cluster_name, node_name) = (truncate_name(&names.cluster), truncate_name(&names.node));
        let join_request = names.applicant.clone();
        let meta = Meta { from: from.0, to: to.0, bootstrap, cluster_name, node_name, join_request, extension };
        split_into_frames(self.cluster, 0, FrameKind::Hello, &meta, Bytes::new()).into_bytes()
    }

    /// Decodes a hello from the front of `input`. Returns `None` if more bytes are needed. The remaining input is left
    /// for a [`super::Decoder`].
    ///
    /// # Errors
    /// Returns [`FrameError`] if the first frame is not a valid hello. The connection must be closed.
    pub fn take(input: &mut BytesMut) -> Result<Option<Self>, FrameError> {
        Ok(Self::take_with_names(input)?.map(|(hello, _)| hello))
    }

    /// Like [`Self::take`], but also returns the sender's names.
    ///
    /// # Errors
    /// As for [`Self::take`].
    pub fn take_with_names(input: &mut BytesMut) -> Result<Option<(Self, Names)>, FrameError> {
        Ok(Self::take_with_extension(input)?.map(|(hello, names, _)| (hello, names)))
    }

    /// Like [`Self::take_with_names`], but also returns the extension, which is empty if the sender set none.
    ///
    /// # Errors
    /// As for [`Self::take`].
    pub fn take_with_extension(input: &mut BytesMut) -> Result<Option<(Self, Names, Vec<u8>)>, FrameError> {
        let Some(header) = Header::read(input, HELLO_BYTES_MAX)? else { return Ok(None) };
        let Some(frame) = input.get(..header.frame_bytes()) else { return Ok(None) };
        let kind = header.verify(frame)?;
        if kind != FrameKind::Hello {
            return Err(FrameError::UnexpectedKind { theirs: kind.number() });
        }
        let mut payload = input.split_to(header.frame_bytes()).freeze();
        payload.advance(HEADER_BYTES);
        let meta: Meta = Payload { meta_bytes: header.meta_bytes, bytes: payload }.read_without_tail()?;
        let Meta { from, to, bootstrap, cluster_name, node_name, join_request, extension } = meta;
        let hello = Self { cluster: header.cluster(), from: NodeId(from), to: NodeId(to), bootstrap };
        Ok(Some((hello, Names { cluster: cluster_name, node: node_name, applicant: join_request }, extension)))
    }

    /// Validates the peer's hello and returns its node ID.
    ///
    /// `is_peer` identifies the current members, which may differ from the bootstrap members. `dialed` is the node that
    /// was dialed, or `None` for an incoming connection.
    ///
    /// # Errors
    /// Returns a [`HelloError`] that describes the mismatch. The connection must be closed.
    pub fn accept(
        &self,
        bootstrap: &BootstrapConfig,
        me: NodeId,
        is_peer: impl FnOnce(NodeId) -> bool,
        dialed: Option<NodeId>,
    ) -> Result<NodeId, HelloError> {
        if self.cluster != bootstrap.cluster() {
            return Err(HelloError::OtherCluster { ours: bootstrap.cluster(), theirs: self.cluster });
        }
        if self.bootstrap != bootstrap.fingerprint() {
            return Err(HelloError::OtherBootstrap { ours: bootstrap.fingerprint(), theirs: self.bootstrap });
        }
        if self.to != me {
            return Err(HelloError::NotForUs { ours: me, wanted: self.to });
        }
        if let Some(dialed) = dialed
            && self.from != dialed
        {
            return Err(HelloError::WrongNode { called: dialed, answered: self.from });
        }
        if self.from == me || !is_peer(self.from) {
            return Err(HelloError::NotAMember { theirs: self.from });
        }
        Ok(self.from)
    }
}

fn truncate_name(name: &str) -> String {
    name[..name.floor_char_boundary(NAME_BYTES_MAX)].to_owned()
}

impl fmt::Display for Names {
    /// Formats the names for a log. They are untrusted, so they are escaped.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { cluster, node, applicant: _ } = self;
        if cluster.is_empty() && node.is_empty() {
            return f.write_str("an unnamed peer");
        }
        write!(f, "{} of cluster {cluster:?}", node.escape_debug())
    }
}

impl fmt::Display for HelloError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::OtherCluster { ours, theirs } => {
                write!(f, "the peer belongs to {theirs}, but this node belongs to {ours}")
            }
            Self::OtherBootstrap { .. } => write!(
                f,
                "the peer has a different bootstrap configuration: its members, partitions or keyspaces differ from \
                 this node's"
            ),
            Self::NotForUs { ours, wanted } => {
                write!(f, "the peer expected node {wanted}, but this node is {ours}; check the configured addresses")
            }
            Self::WrongNode { called, answered } => {
                write!(f, "dialed node {called}, but node {answered} answered; check the configured addresses")
            }
            Self::NotAMember { theirs } => {
                write!(f, "the peer claims to be node {theirs}, which is not another member of this cluster")
            }
        }
    }
}
impl core::error::Error for HelloError {}

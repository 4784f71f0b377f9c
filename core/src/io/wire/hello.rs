//! The hello: the first frame of a connection, in both directions. Only the TCP runtime uses it.
//!
//! Two strangers meet on a line and each says: which cluster, who I am, whom I take you for, and how that cluster was
//! founded. Each judges what the other said by itself ([`Hello::accept`]). The side that was called answers with its
//! own hello *before* it hangs up, so that both logs can name what does not fit.
//!
//! The hello proves nothing: where that matters, TLS does, and the runtime compares the certificate with
//! [`Hello::from`]. Life and boot are absent on purpose, since every message carries them.
//!
//! State: none. A hello takes at most [`HELLO_BYTES_MAX`] bytes, so a caller that nobody knows yet costs no more.

use super::error::FrameError;
use super::fields::Payload;
use super::format::HEADER_BYTES;
use super::frame::{FrameKind, Header, cut};
use crate::types::config::Founding;
use crate::types::id::{ClusterId, NodeId};
use alloc::borrow::ToOwned;
use alloc::string::String;
use bytes::{Buf, Bytes, BytesMut};
use core::fmt;

/// The longest hello without its header; that of a member takes 19 to 160 bytes, the rest is room for what somebody says of
/// himself who wants to be one, and for fields of later versions.
const HELLO_BYTES_MAX: usize = 1_024;

/// The most bytes of a name in a hello; a longer one is cut, since it only helps whoever reads a log.
const NAME_BYTES_MAX: usize = 64;

/// As prost reads and writes it.
#[derive(Clone, PartialEq, prost::Message)]
struct Meta {
    #[prost(uint32, tag = "1")]
    from: u32,
    #[prost(uint32, tag = "2")]
    to: u32,
    #[prost(fixed64, tag = "3")]
    founding: u64,
    #[prost(string, tag = "4")]
    cluster_name: String,
    #[prost(string, tag = "5")]
    node_name: String,
    #[prost(string, tag = "6")]
    applicant: String,
}

/// What the two sides of a connection are called by the people who run them. Nothing is decided by it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Names {
    /// The cluster's; empty when the speaker does not say.
    pub cluster: String,
    /// The node's; empty when the speaker does not say.
    pub node: String,
    /// What a node says of itself that asks to be let in, as its host writes it; empty for a member.
    pub applicant: String,
}

/// What each side of a new connection says first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Hello {
    /// The speaker's cluster.
    pub cluster: ClusterId,
    /// The speaker.
    pub from: NodeId,
    /// Whom the speaker takes the other side for.
    pub to: NodeId,
    /// [`Founding::fingerprint`] of the speaker's founding record: members and keyspaces must be equal on all nodes.
    pub founding: u64,
}

/// The other side said a hello, and we cannot work with it. The connection must be closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HelloError {
    /// It belongs to another cluster.
    OtherCluster {
        /// Ours.
        ours: ClusterId,
        /// Theirs.
        theirs: ClusterId,
    },
    /// Same cluster id, but members or keyspaces differ from ours.
    OtherFounding {
        /// Our fingerprint.
        ours: u64,
        /// Theirs.
        theirs: u64,
    },
    /// It takes us for somebody else: an address in the configuration is wrong.
    NotForUs {
        /// Us.
        ours: NodeId,
        /// Whom it wanted.
        wanted: NodeId,
    },
    /// It is not the node that we called: an address in the configuration is wrong.
    WrongNode {
        /// Whom we called.
        called: NodeId,
        /// Who answered.
        answered: NodeId,
    },
    /// It claims a number that no other member of the cluster has.
    NotAMember {
        /// Which.
        theirs: NodeId,
    },
}

impl Hello {
    /// What somebody says first who wants to know who is in a cluster, and is nobody yet.
    pub fn of_nobody(cluster: ClusterId) -> Self {
        Self { cluster, from: NodeId(0), to: NodeId(0), founding: 0 }
    }

    /// Whether it is that.
    pub fn is_of_nobody(&self) -> bool {
        *self == Self::of_nobody(self.cluster)
    }

    /// What `from` says first to whom it takes for `to`.
    pub fn new(founding: &Founding, from: NodeId, to: NodeId) -> Self {
        Self { cluster: founding.cluster(), from, to, founding: founding.fingerprint() }
    }

    /// The hello as bytes: one frame.
    pub fn encode(&self) -> Bytes {
        self.encode_with(&Names::default())
    }

    /// The same, with what the speaker is called.
    pub fn encode_with(&self, names: &Names) -> Bytes {
        let Self { from, to, founding, .. } = *self;
        let (cluster_name, node_name) = (cut_name(&names.cluster), cut_name(&names.node));
        let applicant = names.applicant.clone();
        let meta = Meta { from: from.0, to: to.0, founding, cluster_name, node_name, applicant };
        cut(self.cluster, 0, FrameKind::Hello, &meta, Bytes::new()).into_bytes()
    }

    /// Takes a hello from the front of `input`; `None` when more bytes are needed. What follows it is left for a
    /// [`super::Decoder`].
    ///
    /// # Errors
    /// [`FrameError`]: what came first is no hello. The connection must be closed.
    pub fn take(input: &mut BytesMut) -> Result<Option<Self>, FrameError> {
        Ok(Self::take_with_names(input)?.map(|(hello, _)| hello))
    }

    /// The same, with what the speaker is called.
    ///
    /// # Errors
    /// As [`Self::take`].
    pub fn take_with_names(input: &mut BytesMut) -> Result<Option<(Self, Names)>, FrameError> {
        let Some(header) = Header::read(input, HELLO_BYTES_MAX)? else { return Ok(None) };
        let Some(frame) = input.get(..header.frame_bytes()) else { return Ok(None) };
        let kind = header.verify(frame)?;
        if kind != FrameKind::Hello {
            return Err(FrameError::UnexpectedKind { theirs: kind.number() });
        }
        let mut payload = input.split_to(header.frame_bytes()).freeze();
        payload.advance(HEADER_BYTES);
        let meta: Meta = Payload { meta_bytes: header.meta_bytes, bytes: payload }.read_alone()?;
        let Meta { from, to, founding, cluster_name, node_name, applicant } = meta;
        let hello = Self { cluster: header.cluster(), from: NodeId(from), to: NodeId(to), founding };
        Ok(Some((hello, Names { cluster: cluster_name, node: node_name, applicant })))
    }

    /// Judges what the other side said, and returns who it is. `is_peer` tells the other members, who may be others than
    /// at the founding. `called` is whom we called, or `None` where the other side called us.
    ///
    /// # Errors
    /// [`HelloError`] names what does not fit; the connection must be closed.
    pub fn accept(
        &self,
        founding: &Founding,
        me: NodeId,
        is_peer: impl FnOnce(NodeId) -> bool,
        called: Option<NodeId>,
    ) -> Result<NodeId, HelloError> {
        if self.cluster != founding.cluster() {
            return Err(HelloError::OtherCluster { ours: founding.cluster(), theirs: self.cluster });
        }
        if self.founding != founding.fingerprint() {
            return Err(HelloError::OtherFounding { ours: founding.fingerprint(), theirs: self.founding });
        }
        if self.to != me {
            return Err(HelloError::NotForUs { ours: me, wanted: self.to });
        }
        if let Some(called) = called
            && self.from != called
        {
            return Err(HelloError::WrongNode { called, answered: self.from });
        }
        if self.from == me || !is_peer(self.from) {
            return Err(HelloError::NotAMember { theirs: self.from });
        }
        Ok(self.from)
    }
}

fn cut_name(name: &str) -> String {
    let end = (0..=NAME_BYTES_MAX.min(name.len())).rev().find(|&end| name.is_char_boundary(end));
    name[..end.unwrap_or(0)].to_owned()
}

impl fmt::Display for Names {
    /// As somebody who reads a log knows the speaker; escaped, since anybody may have said it.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { cluster, node, applicant: _ } = self;
        if cluster.is_empty() && node.is_empty() {
            return f.write_str("somebody without a name");
        }
        write!(f, "{} of cluster {cluster:?}", node.escape_debug())
    }
}

impl fmt::Display for HelloError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::OtherCluster { ours, theirs } => write!(f, "the peer belongs to {theirs}, this node to {ours}"),
            Self::OtherFounding { .. } => write!(
                f,
                "the peer was founded otherwise than this node: their members, partitions or keyspaces differ"
            ),
            Self::NotForUs { ours, wanted } => {
                write!(f, "the peer takes this node for {wanted}, but it is {ours}: check the addresses")
            }
            Self::WrongNode { called, answered } => {
                write!(f, "{answered} answered where {called} was called: check the addresses")
            }
            Self::NotAMember { theirs } => write!(f, "the peer says it is {theirs}, which no other member is"),
        }
    }
}
impl core::error::Error for HelloError {}

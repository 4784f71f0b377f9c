//! Errors from decoding a peer's bytes.
//!
//! After any error, no part of the frame has been accepted and the start of the next frame is unknown. The connection
//! must be closed, and a new connection needs a new decoder.

use crate::types::id::ClusterId;
use core::fmt;

/// The input is not valid for this cluster and version. The connection must be closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum FrameError {
    /// The input is not a Quorate frame: it is another protocol, or the reader is out of sync.
    BadMagic {
        /// The first bytes received, padded with zeros.
        theirs: [u8; 4],
    },
    /// The frame has a different header version.
    Version {
        /// The value in the received frame.
        theirs: u8,
    },
    /// The frame is well formed but addressed to another cluster.
    OtherCluster {
        /// The value in the received frame.
        theirs: ClusterId,
    },
    /// The frame is well formed, but its kind is unknown to this build or not allowed here.
    UnexpectedKind {
        /// The kind's number.
        theirs: u8,
    },
    /// A declared length exceeds its limit. Nothing was allocated for it.
    TooLong {
        /// The declared length in bytes.
        declared: u32,
        /// The limit in bytes.
        max: u32,
    },
    /// The checksum does not match: the frame was corrupted in transit.
    Checksum,
    /// A header or message field is invalid.
    Malformed {
        /// The field's name.
        field: &'static str,
        /// The reason it is invalid.
        fault: Fault,
    },
    /// The frame does not continue its stream: a part is missing, duplicated or from another message.
    BrokenStream {
        /// The stream number.
        stream: u32,
    },
    /// The peer has too many multi-frame messages in progress.
    TooManyStreams {
        /// The limit.
        max: u32,
    },
    /// The input ends before the message does ([`super::decode_whole`] only).
    Truncated {
        /// A lower bound on the number of missing bytes.
        missing: usize,
    },
    /// The input continues after the message ([`super::decode_whole`] only).
    Trailing {
        /// The number of extra bytes.
        bytes: usize,
    },
}

/// The reason a field is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// A required field is missing.
    Absent,
    /// The field is present but not allowed.
    Unexpected,
    /// The value is out of range.
    OutOfRange,
    /// The enum value is unknown to this build.
    UnknownNumber,
    /// The length is not allowed, or differs from the declared length.
    Length,
    /// The field cannot be decoded.
    Unreadable,
}

impl fmt::Display for FrameError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::BadMagic { theirs } => {
                write!(f, "not a Quorate frame: it begins with \"{}\"", theirs.escape_ascii())
            }
            Self::Version { theirs: 1 } => write!(
                f,
                "the frame has version 1, but this build uses version {}: the peer runs release 303aaef, which does \
                 not support rolling upgrades; stop all nodes, then start all of them with the new release",
                super::format::VERSION
            ),
            Self::Version { theirs } => {
                write!(f, "the frame has version {theirs}, but this build uses version {}", super::format::VERSION)
            }
            Self::OtherCluster { theirs } => write!(f, "the frame belongs to {theirs}, another cluster"),
            Self::UnexpectedKind { theirs } => write!(f, "unexpected message kind {theirs}"),
            Self::TooLong { declared, max } => {
                write!(f, "declared length of {declared} bytes exceeds the limit of {max} bytes")
            }
            Self::Checksum => f.write_str("checksum mismatch: the frame was corrupted in transit"),
            Self::Malformed { field, fault } => write!(f, "the field `{field}` {fault}"),
            Self::BrokenStream { stream } => {
                write!(f, "a frame of stream {stream} is missing, duplicated or out of order")
            }
            Self::TooManyStreams { max } => write!(f, "more than {max} multi-frame messages are in progress at once"),
            Self::Truncated { missing } => write!(f, "the message is truncated: at least {missing} bytes are missing"),
            Self::Trailing { bytes } => write!(f, "{bytes} trailing bytes after the end of the message"),
        }
    }
}
impl core::error::Error for FrameError {}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Absent => "is missing",
            Self::Unexpected => "is not allowed here",
            Self::OutOfRange => "is out of range",
            Self::UnknownNumber => "has an unknown enum value",
            Self::Length => "has an invalid length",
            Self::Unreadable => "cannot be decoded",
        })
    }
}

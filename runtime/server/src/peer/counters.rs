//! Counters for the traffic between nodes.

use super::handshake::HandshakeError;

/// Totals since the process started, for metrics and tests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct PeerCounters {
    /// Messages queued in an outbox.
    pub sent: u64,
    /// Messages received.
    pub received: u64,
    /// Bytes of queued frames that compare replicas (anti-entropy).
    pub repair_bytes: u64,
    /// Bytes of queued frames that carry records which a replica is missing.
    pub brought_bytes: u64,
    /// Messages dropped because there was no connection.
    pub unreachable: u64,
    /// Messages dropped because the outbox was full.
    pub dropped: u64,
    /// Connections established.
    pub connected: u64,
    /// Established connections that were later lost.
    pub lost: u64,
    /// Connections closed because of invalid data: an unknown frame, a wrong checksum or a corrupt stream.
    pub malformed: u64,
    /// Connections closed because of the peer's identity: a different cluster or bootstrap configuration, a non-member,
    /// the wrong node at an address, or failed authentication.
    pub refused: u64,
    /// Connections closed because no hello arrived in time, or because too many were waiting for their handshake.
    pub silent: u64,
}

impl PeerCounters {
    /// Counts a failed handshake. An I/O error is not counted, because it usually means that the peer is down.
    pub(super) fn count_failed_handshake(&mut self, error: &HandshakeError) {
        match error {
            HandshakeError::Refused(_) | HandshakeError::RefusedByPeer(_) => self.refused += 1,
            HandshakeError::Malformed(_) | HandshakeError::MalformedStep | HandshakeError::UnexpectedTls => {
                self.malformed += 1
            }
            HandshakeError::Timeout => self.silent += 1,
            HandshakeError::Io(_) => {}
        }
    }
}

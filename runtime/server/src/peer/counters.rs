//! Counters for the traffic between nodes.

/// Totals since the process started, for metrics and tests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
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
    /// or the wrong node at an address.
    pub refused: u64,
    /// Connections closed because no hello arrived in time, or because too many were waiting for their handshake.
    pub silent: u64,
}

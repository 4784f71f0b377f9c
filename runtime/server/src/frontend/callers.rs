//! Reply routing: encodes the originating client connection in each `CallId`.
//!
//! The node treats a call id as opaque and returns it with the response. This module decodes it into the kind of client
//! and the connection.

use quorate_core::types::id::CallId;

/// The origin of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CallOrigin {
    /// A RESP connection.
    Resp(ConnectionId),
    /// An HTTP or gRPC request, through the service's queue.
    Service,
    /// A read or commit on behalf of scripts.
    Scripts,
}

/// Identifies a connection among those of its kind: its slot in their table, plus a generation that makes it unique
/// over time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ConnectionId(u64);

/// Bits for the slot. `limits.max_clients` is at most 1,000,000.
const SLOT_BITS: u32 = 20;
/// Bits for slot and generation together. Generations wrap after 6.9e10 connections, while a call lives for a minute at
/// most.
const CONNECTION_BITS: u32 = 56;

const RESP: u64 = 0;
const SERVICE: u64 = 1;
const SCRIPTS: u64 = 2;

impl ConnectionId {
    /// Creates the id of the `generation`th connection, which occupies `slot`.
    pub(crate) fn new(generation: u64, slot: usize) -> Self {
        assert!(slot < 1 << SLOT_BITS, "there are at most limits.max_clients connections");
        let generation = generation & ((1 << (CONNECTION_BITS - SLOT_BITS)) - 1);
        Self(generation << SLOT_BITS | slot as u64)
    }

    /// Returns the connection's slot in the table.
    pub(crate) fn slot(self) -> usize {
        (self.0 & ((1 << SLOT_BITS) - 1)) as usize
    }

    /// Returns the connection number that is shown to clients.
    pub(crate) fn number(self) -> u64 {
        self.0
    }
}

impl CallOrigin {
    /// Returns the id of one of this client's calls. `sequence` is the client's own counter and is never reused.
    pub(crate) fn call_id(self, sequence: u64) -> CallId {
        let connection = match self {
            Self::Resp(ConnectionId(connection)) => RESP << CONNECTION_BITS | connection,
            Self::Service => SERVICE << CONNECTION_BITS,
            Self::Scripts => SCRIPTS << CONNECTION_BITS,
        };
        CallId { connection, sequence }
    }

    /// Decodes the origin of a call.
    ///
    /// # Panics
    /// Panics if this module did not create the id. The node answers only calls that it was given.
    pub(crate) fn from_call_id(call: CallId) -> Self {
        let connection = ConnectionId(call.connection & ((1 << CONNECTION_BITS) - 1));
        match call.connection >> CONNECTION_BITS {
            RESP => Self::Resp(connection),
            SERVICE => Self::Service,
            SCRIPTS => Self::Scripts,
            other => unreachable!("unknown client kind {other} in call id"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn call_id_round_trips_to_its_connection() {
        for (generation, slot) in [(0, 0), (1, 999_999), (1 << 36, 5), (u64::MAX, (1 << 20) - 1)] {
            let connection = ConnectionId::new(generation, slot);
            assert_eq!(connection.slot(), slot);
            let call = CallOrigin::Resp(connection).call_id(77);
            assert_eq!((CallOrigin::from_call_id(call), call.sequence), (CallOrigin::Resp(connection), 77));
        }
        assert_eq!(CallOrigin::from_call_id(CallOrigin::Service.call_id(77)), CallOrigin::Service);
        assert_ne!(ConnectionId::new(1, 5), ConnectionId::new(2, 5), "a reused slot gets a new id");
    }

    #[test]
    #[should_panic(expected = "unknown client kind 200 in call id")]
    fn unknown_client_kind_panics() {
        CallOrigin::from_call_id(CallId { connection: 200 << CONNECTION_BITS, sequence: 1 });
    }
}

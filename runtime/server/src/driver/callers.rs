//! Who asks the node, and so whom an answer is for.
//!
//! The node knows a call by a number that it gives back with the answer. Here the number is read again: which kind of
//! caller, and which of them. A further kind (a gRPC stream, say) is a further variant, and the compiler points at each
//! place that must deliver to it.

use quorate_core::types::id::CallId;

/// One caller.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Caller {
    /// A connection that speaks RESP.
    Resp(ConnectionId),
}

/// The number of one connection among all of its kind: its place in their table, made unique over time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ConnectionId(u64);

/// Room for the place: `limits.max_clients` is at most 1,000,000.
const PLACE_BITS: u32 = 20;
/// Room for place and generation. Generations begin again after 6.9e10 connections; a call lives for a minute.
const CONNECTION_BITS: u32 = 56;

const RESP: u64 = 0;

impl ConnectionId {
    /// The `generation`th connection, at `place`.
    pub(super) fn new(generation: u64, place: usize) -> Self {
        assert!(place < 1 << PLACE_BITS, "there are at most limits.max_clients connections");
        let generation = generation & ((1 << (CONNECTION_BITS - PLACE_BITS)) - 1);
        Self(generation << PLACE_BITS | place as u64)
    }

    /// Its place in the table.
    pub(super) fn place(self) -> usize {
        (self.0 & ((1 << PLACE_BITS) - 1)) as usize
    }

    /// As clients are told it.
    pub(super) fn number(self) -> u64 {
        self.0
    }
}

impl Caller {
    /// The name of one of its calls. `sequence` is the caller's own count, never reused.
    pub(super) fn call(self, sequence: u64) -> CallId {
        let Self::Resp(ConnectionId(connection)) = self;
        CallId { connection: RESP << CONNECTION_BITS | connection, sequence }
    }

    /// Who made a call.
    ///
    /// # Panics
    /// When no caller of ours did: the node answers nothing else.
    pub(super) fn of(call: CallId) -> Self {
        let connection = ConnectionId(call.connection & ((1 << CONNECTION_BITS) - 1));
        match call.connection >> CONNECTION_BITS {
            RESP => Self::Resp(connection),
            other => unreachable!("callers of kind {other} ask nothing"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_finds_its_caller() {
        for (generation, place) in [(0, 0), (1, 999_999), (1 << 36, 5), (u64::MAX, (1 << 20) - 1)] {
            let connection = ConnectionId::new(generation, place);
            assert_eq!(connection.place(), place);
            let call = Caller::Resp(connection).call(77);
            assert_eq!((Caller::of(call), call.sequence), (Caller::Resp(connection), 77));
        }
        assert_ne!(ConnectionId::new(1, 5), ConnectionId::new(2, 5), "a place that is taken again");
    }

    #[test]
    #[should_panic(expected = "callers of kind 200 ask nothing")]
    fn an_answer_to_a_call_that_nobody_made_is_a_bug() {
        Caller::of(CallId { connection: 200 << CONNECTION_BITS, sequence: 1 });
    }
}

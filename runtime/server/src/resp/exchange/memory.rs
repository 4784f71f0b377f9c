//! The memory of one connection: decides which work fits its own limits and the node's budget (`service/memory.rs`).
//!
//! A connection that has work in flight is retried when that finishes. One that has none and finds no memory *waits*,
//! and the host retries it.

use super::Exchange;
use crate::resp::endpoint::Endpoint;
use crate::service::memory::{CONNECTION_BYTES_MIN, REPLY_BYTES_MIN, SMALL_BYTES, Usage};

/// Returns the use of the node's budget.
pub(crate) fn usage(endpoint: &Endpoint) -> Usage {
    Usage {
        own: endpoint.occupied.get(),
        others: endpoint.memory.call_bytes(),
        limit: endpoint.limits.get().all_bytes_max,
    }
}

impl Drop for Exchange {
    fn drop(&mut self) {
        self.set_occupied(0);
    }
}

impl Exchange {
    pub(in crate::resp) fn usage(&self) -> Usage {
        usage(&self.endpoint)
    }

    /// Updates this connection's contribution to the use of the budget.
    pub(in crate::resp) fn update_buffer_usage(&mut self) {
        let replies = self.held_bytes + self.output.len();
        self.set_occupied(self.input_bytes + self.in_flight_bytes + replies + self.client.transaction.bytes());
    }

    fn set_occupied(&mut self, bytes: usize) {
        let all = self.endpoint.occupied.get() - self.occupied + bytes;
        self.endpoint.occupied.set(all);
        self.endpoint.memory.set_session_bytes(all);
        self.occupied = bytes;
        if self.endpoint.overdraft.get() == Some(self.connection.id) && (bytes == 0 || !self.holds_large_request()) {
            self.endpoint.overdraft.set(None);
        }
    }

    /// Returns whether the connection has memory that it can free only by finishing a request.
    pub(in crate::resp) fn holds_large_request(&self) -> bool {
        self.input_bytes > 0 || self.unsent_join().is_some_and(|join| join.request_bytes() > SMALL_BYTES)
    }

    /// Returns the bytes to reserve for the reply to a read.
    pub(super) fn read_charge(&self) -> usize {
        self.read_bytes_estimate.max(REPLY_BYTES_MIN)
    }

    /// Returns whether `unread` bytes of replies are too many to accept more work.
    pub(in crate::resp) fn is_backlog(&self, unread: usize) -> bool {
        unread > self.limits().output_bytes_max / 2 || unread > SMALL_BYTES && !self.usage().has_spare()
    }

    /// Returns whether the connection may allocate `bytes` that no work in flight will free. If not, it waits.
    pub(in crate::resp) fn can_allocate(&mut self, bytes: usize) -> bool {
        if bytes <= SMALL_BYTES || self.usage().has_room() {
            return true;
        }
        let overdraft = &self.endpoint.overdraft;
        if overdraft.get().is_none() && self.holds_large_request() {
            overdraft.set(Some(self.connection.id));
        }
        self.waits_for_memory = overdraft.get() != Some(self.connection.id);
        !self.waits_for_memory
    }

    /// Returns whether `bytes` may be added to the work in flight.
    pub(super) fn can_work_ahead(&self, bytes: usize) -> bool {
        let total = self.in_flight_bytes + self.held_bytes + bytes;
        let unsent = self.unsent_join().map_or(0, |join| join.request_bytes());
        self.endpoint.room.get() > 0
            && total - unsent <= self.limits().in_flight_bytes_max
            && (total - unsent <= CONNECTION_BYTES_MIN || self.usage().has_spare())
    }

    /// Returns whether the next key of a multi-key request may be sent.
    pub(super) fn can_send_part(&mut self, bytes: usize) -> bool {
        self.update_buffer_usage();
        !self.is_backlog(self.output.len())
            && if self.calls_in_flight == 0 { self.can_allocate(bytes) } else { self.can_work_ahead(bytes) }
    }
}

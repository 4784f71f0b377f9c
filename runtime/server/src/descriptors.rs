//! The budget of file descriptors. Each kind of connection has a share, so that none can take the descriptors that
//! storage, peers and health checks need.

use quorate_storage::descriptors::open_tables_max;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Descriptors for the WAL, flushes, listeners, event queues and standard streams.
const FIXED: usize = 48;
/// The soft limit to ask for if the hard limit is unlimited, as on macOS, which may refuse a higher one.
const OPEN_MAX: u64 = 10_240;

/// The maximum number of connections of each kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Budget {
    /// Connections to the admin port.
    pub(crate) admin: usize,
    /// Connections to the peer port that have not completed the handshake.
    pub(crate) peer_handshakes: usize,
    /// Refused or finished RESP connections that are being closed; the same number again for gRPC.
    pub(crate) closing: usize,
    /// Connections of clients and members together.
    pub(crate) remainder: usize,
}

impl Budget {
    /// Divides this process's current limit.
    pub(crate) fn current() -> Self {
        let limit = getrlimit(Resource::Nofile).current.and_then(|limit| usize::try_from(limit).ok());
        Self::divide(limit.unwrap_or(usize::MAX), open_tables_max())
    }

    /// Returns the connections that are left for clients. A member has two while one replaces the other.
    pub(crate) fn clients(self, members: usize) -> usize {
        self.remainder.saturating_sub(2 * members).max(1)
    }

    fn divide(limit: usize, tables: usize) -> Self {
        let admin = (limit / 16).clamp(8, 1_024);
        let peer_handshakes = (limit / 32).clamp(4, 256);
        let closing = (limit / 64).clamp(2, 256);
        let remainder = limit.saturating_sub(FIXED + tables + admin + peer_handshakes + 2 * closing);
        Self { admin, peer_handshakes, closing, remainder }
    }
}

/// Raises the soft limit on open files to the hard limit.
pub(crate) fn raise_limit() {
    let limit = getrlimit(Resource::Nofile);
    let raised = limit.maximum.unwrap_or(OPEN_MAX);
    if limit.current.is_some_and(|current| current < raised) {
        // If this fails, the budget divides the lower limit.
        let _ = setrlimit(Resource::Nofile, Rlimit { current: Some(raised), ..limit });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shares_fit_the_limit_and_leave_half_for_clients() {
        for limit in [256, 1_024, 4_096, 65_536] {
            let tables = (limit / 8).min(256);
            let Budget { admin, peer_handshakes, closing, remainder } = Budget::divide(limit, tables);
            assert!(FIXED + tables + admin + peer_handshakes + 2 * closing + remainder <= limit);
            assert!(remainder >= limit / 2, "{remainder} of {limit}");
        }
    }
}

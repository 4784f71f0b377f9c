//! Peer transport: one TCP connection per pair of nodes, dialed by the member with the lower id.
//!
//! One connection serves both directions, so TCP acknowledgements piggyback on replies. The dialing side is fixed, so
//! that two members do not connect to each other simultaneously. Only a node that awaits admission, was removed or has
//! changed its address may dial a lower id. Each side first sends a [`quorate_core::wire::Hello`]. A peer that
//! fails this handshake is logged by name, counted and disconnected.
//!
//! | file           | contents                                                               |
//! |----------------|------------------------------------------------------------------------|
//! | `outbox`       | the bounded send queue of one peer; urgent frames go before large ones |
//! | `queue_budget` | the limit on all send queues together                                  |
//! | `link`         | per-peer state: socket, outbox, and which connection is current        |
//! | `socket`       | name resolution, connecting, and socket options                        |
//! | `handshake`    | the hellos, and the proof of the cluster secret                        |
//! | `announcement` | the versions, the changed address and the cluster identity in a hello  |
//! | `dns_name`     | the hash of `cluster.dns_name` in a hello                              |
//! | `trust`        | whether a peer's certificate and proof allow it to connect             |
//! | `dial`         | outgoing connections: backoff with jitter, and renewal                 |
//! | `accept`       | incoming connections: listener, and the limit on unknown peers         |
//! | `discovery`    | the member list, for a joining node that knows only a seed address     |
//! | `liveness`     | peer liveness: heartbeats, silence detection, round-trip time          |
//! | `counters`     | traffic statistics                                                     |
//!
//! Both sides send a heartbeat every second, so that an idle connection can be told apart from a dead one. A peer is
//! *silent* once nothing has arrived from it for `SILENT_AFTER` heartbeats. The kernel closes half-open connections
//! within about `HALF_OPEN_AFTER`, through keepalive probes (when idle) and the TCP user timeout (with unacknowledged
//! data). A newer connection from a peer replaces the older one, because a partitioned peer may reconnect before this
//! node has noticed the loss. A connection that stays silent is closed, and each dial resolves the name again.
//!
//! The transport does not decide who is a member or which messages are valid. The node does that, by incarnation and
//! boot.

mod accept;
mod announcement;
mod counters;
mod dial;
mod discovery;
mod dns_name;
mod handshake;
mod link;
mod liveness;
mod outbox;
mod queue_budget;
mod socket;
mod trust;

pub use accept::listen;
pub use counters::PeerCounters;
pub use dial::call;
pub(crate) use discovery::SeedReply;
pub use discovery::{Invitation, InvitationError};
pub(crate) use dns_name::DnsNameHash;
pub use link::{PeerHost, Peers};
pub(crate) use liveness::SILENT_AFTER;
pub use liveness::{PeerLinkStats, PeerState};
use outbox::Outbox;

use std::time::Duration;

/// Approximate time until a peer that vanished without closing its connection is detected.
pub(crate) const HALF_OPEN_AFTER: Duration = Duration::from_secs(5);

#[cfg(test)]
mod tests;

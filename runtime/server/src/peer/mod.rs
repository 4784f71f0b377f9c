//! Peer transport: one TCP connection per pair of nodes, dialed by the member with the lower id.
//!
//! One connection serves both directions, so TCP acknowledgements piggyback on replies. The dialing side is fixed, so
//! two nodes never dial each other simultaneously. Each side first sends a [`quorate_core::io::wire::Hello`]. A peer
//! that fails this handshake is logged by name, counted and disconnected.
//!
//! | file         | contents                                                               |
//! |--------------|------------------------------------------------------------------------|
//! | `outbox`     | the bounded send queue of one peer; urgent frames go before large ones |
//! | `link`       | per-peer state: socket, outbox, and which connection is current        |
//! | `dial`       | outgoing connections: timeouts, backoff with jitter, handshake         |
//! | `accept`     | incoming connections: listener, limit on unknown peers, handshake      |
//! | `discovery`  | the member list, for a joining node that knows only a seed address     |
//! | `liveness`   | peer liveness: heartbeats, silence detection, round-trip time          |
//! | `counters`   | traffic statistics                                                     |
//!
//! Both sides send a heartbeat every second, so that an idle connection can be told apart from a dead one. A peer is
//! *silent* once nothing has arrived from it for [`SILENT_AFTER`] heartbeats. The kernel closes half-open connections
//! within about [`HALF_OPEN_AFTER`], through keepalive probes (when idle) and the TCP user timeout (with unacknowledged
//! data). A newer connection from a peer replaces the older one, because a partitioned peer may reconnect before this
//! node has noticed the loss.
//!
//! The transport does not decide who is a member or which messages are valid. The node does that, by incarnation and
//! boot.

mod accept;
mod counters;
mod dial;
mod discovery;
mod link;
mod liveness;
mod outbox;

pub use accept::listen;
pub use counters::PeerCounters;
pub use dial::call;
pub use discovery::{Invitation, InvitationError};
pub use link::{PeerHost, Peers};
pub use liveness::{PeerLinkStats, PeerState, SILENT_AFTER};
use outbox::Outbox;

use std::io;
use std::time::Duration;

use bytes::BytesMut;
use quorate_core::io::wire::{FrameError, Hello, Names};
use socket2::{SockRef, TcpKeepalive};
use tokio::net::TcpStream;

use crate::stream::Stream;

/// Approximate time until a peer that vanished without closing its connection is detected.
pub const HALF_OPEN_AFTER: Duration = Duration::from_secs(5);
/// Timeout for receiving the peer's hello.
const HELLO_TIMEOUT: Duration = Duration::from_secs(5);
/// Read size during the handshake; larger than a hello.
const HELLO_READ_BYTES: usize = 512;
/// Maximum unsent bytes in the kernel's socket buffer. This bounds how much an urgent frame may have to queue behind.
const UNSENT_BYTES_MAX: u32 = 128 << 10;

/// Applies the socket options for peer connections.
fn configure_socket(socket: &TcpStream) -> io::Result<()> {
    let socket = SockRef::from(socket);
    let keepalive =
        TcpKeepalive::new().with_time(Duration::from_secs(2)).with_interval(Duration::from_secs(1)).with_retries(3);
    socket.set_tcp_keepalive(&keepalive)?;
    #[cfg(target_os = "linux")]
    {
        socket.set_tcp_user_timeout(Some(HALF_OPEN_AFTER))?;
        socket.set_tcp_notsent_lowat(UNSENT_BYTES_MAX)?;
    }
    Ok(())
}

/// A handshake failure.
#[derive(Debug, thiserror::Error)]
enum HandshakeError {
    #[error("{0}")]
    Io(#[from] io::Error),
    #[error("no hello received within {} s", HELLO_TIMEOUT.as_secs())]
    Timeout,
    #[error("received an invalid hello: {0}")]
    Malformed(FrameError),
}

/// Reads the peer's hello. Any bytes that follow it remain in `buffer`.
async fn read_hello(stream: &mut Stream, buffer: &mut BytesMut) -> Result<(Hello, Names), HandshakeError> {
    let handshake = async {
        loop {
            if let Some(hello) = Hello::take_with_names(buffer).map_err(HandshakeError::Malformed)? {
                return Ok(hello);
            }
            buffer.reserve(HELLO_READ_BYTES);
            if stream.read(buffer).await? == 0 {
                return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
            }
        }
    };
    tokio::time::timeout(HELLO_TIMEOUT, handshake).await.unwrap_or(Err(HandshakeError::Timeout))
}

#[cfg(test)]
mod tests;

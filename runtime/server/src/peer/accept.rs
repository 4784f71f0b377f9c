//! Incoming peer connections: accepts a bounded number of unidentified connections and performs the handshake.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io;
use std::rc::Rc;
use std::time::{Duration, Instant};

use bytes::BytesMut;
use quorate_console::{debug, info, warn};
use quorate_core::io::wire::{Hello, HelloError, Names};
use quorate_core::types::id::NodeId;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::spawn_local;

use super::discovery::{addressed_to, is_invitation_request};
use super::link::{PeerHost, serve};
use super::{HandshakeError, configure_socket, read_hello};
use crate::stream::Stream;

/// Maximum number of connections that have not sent a hello yet. Further ones are closed; if a cluster of 4,096 members
/// starts at once, the rejected members retry.
const UNIDENTIFIED_MAX: usize = 256;
/// Pause after a failed accept. The usual cause is a lack of file descriptors, so retrying at once would only waste
/// CPU.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// The reason why an incoming connection is rejected.
#[derive(Debug, thiserror::Error)]
enum AcceptError {
    #[error(transparent)]
    Handshake(#[from] HandshakeError),
    #[error("rejected {names}: {error}")]
    Refused { names: Names, error: HelloError },
    #[error("{names} connected as {remote}, but {remote} must not dial this node: the member with the lower id dials")]
    WrongDirection { names: Names, remote: NodeId },
    #[error("{names} asks to replace {remote}, which is still connected")]
    IdInUse { names: Names, remote: NodeId },
}

impl From<io::Error> for AcceptError {
    fn from(error: io::Error) -> Self {
        Self::Handshake(error.into())
    }
}

/// Accepts peer connections forever, and serves each one that passes the handshake.
pub async fn listen<H: PeerHost>(host: Rc<H>, listener: TcpListener) {
    let unidentified = Rc::new(Cell::new(0));
    let log_limiter = Rc::new(RefCell::new(LogLimiter::default()));
    loop {
        let socket = match listener.accept().await {
            Ok((socket, _)) => socket,
            Err(error) => {
                warn!(ev = "peer.accept", "cannot accept a peer connection: {error}");
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        if unidentified.get() >= UNIDENTIFIED_MAX {
            host.peers(|peers| peers.count(|counters| counters.silent += 1));
            continue;
        }
        unidentified.set(unidentified.get() + 1);
        let (host, unidentified, log_limiter) = (Rc::clone(&host), Rc::clone(&unidentified), Rc::clone(&log_limiter));
        spawn_local(async move {
            let caller = socket.peer_addr().map_or_else(|_| "unknown".to_owned(), |address| address.to_string());
            let handshake_result = handshake(&*host, socket).await;
            unidentified.set(unidentified.get() - 1);
            match handshake_result {
                Ok(Some((peer, stream, buffer))) => serve(&*host, peer, stream, buffer).await,
                // A joining node asks every second until it is admitted.
                Ok(None) if !log_limiter.borrow_mut().should_log("invited", Instant::now()) => {
                    debug!(caller, "sent the member list")
                }
                Ok(None) => info!(ev = "peer.invited", caller, "sent the member list to a joining node"),
                Err(error) => {
                    count_error(&*host, &error);
                    let reason = error.to_string();
                    if log_limiter.borrow_mut().should_log(&reason, Instant::now()) {
                        warn!(ev = "peer.refused", caller, "closed a connection: {reason}");
                    } else {
                        debug!(caller, "closed another connection: {reason}");
                    }
                }
            }
        });
    }
}

/// Rate limiter for log lines about incoming connections, so that a peer that retries all day does not flood the log.
#[derive(Debug, Default)]
struct LogLimiter(BTreeMap<String, Instant>);

impl LogLimiter {
    /// Minimum interval between two log lines with the same reason.
    const REPEAT_INTERVAL: Duration = Duration::from_secs(600);
    /// Maximum number of remembered reasons. Beyond it the oldest is forgotten and may be logged again.
    const REASONS_MAX: usize = 64;

    fn should_log(&mut self, reason: &str, now: Instant) -> bool {
        if self.0.get(reason).is_some_and(|&logged_at| now.duration_since(logged_at) < Self::REPEAT_INTERVAL) {
            return false;
        }
        if self.0.len() >= Self::REASONS_MAX {
            let oldest = self.0.iter().min_by_key(|(_, logged_at)| **logged_at).map(|(reason, _)| reason.clone());
            oldest.and_then(|oldest| self.0.remove(&oldest));
        }
        self.0.insert(reason.to_owned(), now);
        true
    }
}

fn count_error<H: PeerHost>(host: &H, error: &AcceptError) {
    host.peers(|peers| {
        peers.count(|counters| match error {
            AcceptError::Refused { .. } | AcceptError::WrongDirection { .. } | AcceptError::IdInUse { .. } => {
                counters.refused += 1;
            }
            AcceptError::Handshake(HandshakeError::Malformed(_)) => counters.malformed += 1,
            AcceptError::Handshake(HandshakeError::Timeout | HandshakeError::Io(_)) => counters.silent += 1,
        });
    });
}

/// Performs the handshake and returns the peer. Returns `None` if the other side only requested the member list.
async fn handshake<H: PeerHost>(
    host: &H,
    socket: TcpStream,
) -> Result<Option<(NodeId, Stream, BytesMut)>, AcceptError> {
    configure_socket(&socket)?;
    let mut stream = Stream::plain(socket)?;
    let mut buffer = BytesMut::new();
    let (remote, names) = read_hello(&mut stream, &mut buffer).await?;
    let is_joining = !names.applicant.is_empty();
    let (local_hello, wants_invitation, accepted) = host.peers(|peers| {
        let local_hello = Hello::new(peers.bootstrap(), peers.me(), remote.from);
        let is_peer = |id| is_joining || peers.is_known_member(id);
        let accepted = remote.accept(peers.bootstrap(), peers.me(), is_peer, None);
        (local_hello, is_invitation_request(&remote, peers.bootstrap()), accepted)
    });
    // Send our hello even to a peer that we will reject, so that both logs can name the mismatch.
    stream.write_all(&host.peers(|peers| local_hello.encode_with(peers.names()))).await?;
    if matches!(wants_invitation, Ok(true)) {
        let invitation = host.peers(|peers| addressed_to(&names.node, peers.invitation(), &peers.newcomers()));
        stream.write_all(&invitation).await?;
        return Ok(None);
    }
    match wants_invitation.and(accepted) {
        Ok(remote) if is_joining && !host.peers(|peers| peers.register_join_request(remote, &names.applicant)) => {
            Err(AcceptError::IdInUse { names, remote })
        }
        Ok(peer) if peer > local_hello.from && !is_joining => Err(AcceptError::WrongDirection { names, remote: peer }),
        Ok(peer) => Ok(Some((peer, stream, buffer))),
        Err(error) => Err(AcceptError::Refused { names, error }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_reason_is_logged_once_per_interval() {
        let (mut log_limiter, begun) = (LogLimiter::default(), Instant::now());
        assert!(log_limiter.should_log("a", begun) && log_limiter.should_log("b", begun));
        assert!(!log_limiter.should_log("a", begun + Duration::from_secs(599)));
        assert!(log_limiter.should_log("a", begun + Duration::from_secs(600)));
        (0..1_000)
            .for_each(|at| assert!(log_limiter.should_log(&format!("noise {at}"), begun + Duration::from_secs(601))));
        assert!(log_limiter.0.len() <= LogLimiter::REASONS_MAX);
    }
}

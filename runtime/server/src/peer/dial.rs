//! Outgoing peer connections: dials each peer with exponential backoff until the handshake succeeds.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::io;
use std::rc::Rc;
use std::time::Duration;

use bytes::BytesMut;
use quorate_console::{debug, warn};
use quorate_core::io::wire::{Hello, HelloError, Names};
use quorate_core::types::id::NodeId;
use tokio::net::TcpStream;
use tokio::task::JoinSet;

use super::link::{PeerHost, serve};
use super::{HandshakeError, configure_socket, read_hello};
use crate::stream::Stream;

/// Backoff before the second attempt. It doubles with each further attempt.
const BACKOFF_MIN: Duration = Duration::from_millis(20);
/// Maximum backoff, and so the longest that a returning peer waits to be dialed.
const BACKOFF_MAX: Duration = Duration::from_millis(250);

/// The reason why a connection attempt failed.
#[derive(Debug, thiserror::Error)]
enum DialError {
    #[error("timed out after {0:?}")]
    Timeout(Duration),
    #[error(transparent)]
    Handshake(#[from] HandshakeError),
    /// Release 303aaef closes the connection, without sending its own hello, when it receives one with a later frame
    /// version.
    #[error(
        "the peer closed the connection without a hello; if it runs release 303aaef, which has no rolling upgrade, \
         stop all nodes, then start all of them with the new release"
    )]
    ClosedWithoutHello,
    #[error("handshake with {names} failed: {error}")]
    Refused { names: Names, error: HelloError },
}

impl From<io::Error> for DialError {
    fn from(error: io::Error) -> Self {
        Self::Handshake(error.into())
    }
}

/// Keeps one dial task running for every peer that this node must dial, including peers added later. Never returns.
pub async fn call<H: PeerHost>(host: Rc<H>, connect_timeout: Duration) {
    let changed = host.peers(|peers| peers.changed());
    let mut tasks = JoinSet::new();
    let mut running = BTreeMap::new();
    loop {
        let wanted = host.peers(|peers| peers.dial_targets());
        running.retain(|peer, (number, task): &mut (u64, tokio::task::AbortHandle)| {
            let is_still_wanted = wanted.get(peer) == Some(number);
            if !is_still_wanted {
                task.abort();
            }
            is_still_wanted
        });
        for (peer, number) in wanted {
            running
                .entry(peer)
                .or_insert_with(|| (number, tasks.spawn_local(dial(Rc::clone(&host), peer, connect_timeout))));
        }
        // Reap the aborted tasks. Those that have not ended yet are reaped next time.
        while tasks.try_join_next().is_some() {}
        changed.notified().await;
    }
}

/// Dials `peer` for as long as it remains a peer, and serves each established connection.
async fn dial<H: PeerHost>(host: Rc<H>, peer: NodeId, connect_timeout: Duration) {
    let jitter = RandomState::new();
    let mut attempts = 0u32;
    let mut last_reason = String::new();
    while let Some(address) = host.peers(|peers| peers.address(peer)) {
        if host.peers(|peers| peer < peers.me()) && is_dialed_by_peer(&*host, peer).await {
            continue;
        }
        match attempt(&*host, peer, &address, connect_timeout).await {
            // The peer's address changed during the attempt, so this connection goes to the wrong place.
            Ok(_) if host.peers(|peers| peers.address(peer)) != Some(address.clone()) => continue,
            Ok((stream, buffer)) => {
                attempts = 0;
                last_reason.clear();
                serve(&*host, peer, stream, buffer).await;
            }
            Err(error) => {
                count_error(&*host, &error);
                // Warn only when the reason changes, so that a peer that is down all day does not flood the log.
                let reason = error.to_string();
                if reason == last_reason {
                    debug!(peer = %peer, address, "still cannot connect: {reason}");
                } else {
                    warn!(ev = "peer.unreachable", peer = %peer, address, "cannot connect: {reason}");
                    last_reason = reason;
                }
            }
        }
        tokio::time::sleep(backoff(attempts, jitter.hash_one(attempts))).await;
        attempts = attempts.saturating_add(1);
    }
}

/// Waits for a peer with a lower id to dial this node, and returns whether it did. This node dials such a peer only if
/// it does not, for example because it does not know this node's address.
async fn is_dialed_by_peer<H: PeerHost>(host: &H, peer: NodeId) -> bool {
    tokio::time::sleep(2 * BACKOFF_MAX).await;
    host.peers(|peers| peers.has_dialed_in(peer))
}

fn count_error<H: PeerHost>(host: &H, error: &DialError) {
    host.peers(|peers| {
        peers.count(|counters| match error {
            DialError::Refused { .. } => counters.refused += 1,
            DialError::Handshake(HandshakeError::Malformed(_)) => counters.malformed += 1,
            DialError::Handshake(HandshakeError::Timeout) => counters.silent += 1,
            DialError::Handshake(HandshakeError::Io(_)) | DialError::Timeout(_) | DialError::ClosedWithoutHello => {}
        });
    });
}

async fn attempt<H: PeerHost>(
    host: &H,
    peer: NodeId,
    address: &str,
    connect_timeout: Duration,
) -> Result<(Stream, BytesMut), DialError> {
    let connecting = tokio::time::timeout(connect_timeout, TcpStream::connect(address));
    let socket = connecting.await.map_err(|_| DialError::Timeout(connect_timeout))??;
    configure_socket(&socket)?;
    let mut stream = Stream::plain(socket)?;
    let local_hello = host.peers(|peers| Hello::new(peers.bootstrap(), peers.me(), peer));
    stream.write_all(&host.peers(|peers| local_hello.encode_with(peers.names()))).await?;
    let mut buffer = BytesMut::new();
    let (remote_hello, names) = read_hello(&mut stream, &mut buffer).await.map_err(|error| match error {
        HandshakeError::Io(error)
            if matches!(error.kind(), io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset) =>
        {
            DialError::ClosedWithoutHello
        }
        other => other.into(),
    })?;
    let accepted = host
        .peers(|peers| remote_hello.accept(peers.bootstrap(), peers.me(), |id| peers.is_known_member(id), Some(peer)));
    accepted.map_err(|error| DialError::Refused { names, error })?;
    Ok((stream, buffer))
}

/// Returns the backoff, which doubles with each attempt. Half of it is random jitter, so that a peer's dialers do not
/// all retry at once.
fn backoff(attempts: u32, random: u64) -> Duration {
    let ceiling = BACKOFF_MIN.saturating_mul(1 << attempts.min(16)).min(BACKOFF_MAX);
    let micros = ceiling.as_micros() as u64;
    Duration::from_micros(micros / 2 + random % (micros / 2 + 1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backoff_doubles_up_to_maximum_with_jitter() {
        assert_eq!(backoff(0, 0), Duration::from_millis(10));
        assert_eq!(backoff(0, 10_000), Duration::from_millis(20));
        assert_eq!(backoff(1, 0), Duration::from_millis(20));
        for attempts in [6, 30, u32::MAX] {
            for random in [0, 1, u64::MAX / 3, u64::MAX] {
                let backoff = backoff(attempts, random);
                assert!((BACKOFF_MAX / 2..=BACKOFF_MAX).contains(&backoff), "{attempts} {random} {backoff:?}");
            }
        }
    }
}

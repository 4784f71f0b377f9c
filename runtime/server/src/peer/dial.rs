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
use super::{GreetingError, prepare, read_hello};
use crate::stream::Stream;

/// Backoff before the second attempt. It doubles with each further attempt.
const PAUSE_MIN: Duration = Duration::from_millis(20);
/// Maximum backoff, and so the longest that a returning peer waits to be dialed.
const PAUSE_MAX: Duration = Duration::from_millis(250);

/// The reason why a connection attempt failed.
#[derive(Debug, thiserror::Error)]
enum DialError {
    #[error("timed out after {0:?}")]
    Timeout(Duration),
    #[error(transparent)]
    Greeting(#[from] GreetingError),
    /// Release 303aaef closes the connection, without sending its own hello, when it receives one with a later frame
    /// version.
    #[error(
        "the peer closed the connection without a hello; if it runs release 303aaef, which has no rolling upgrade, \
         stop all nodes, then start all of them with the new release"
    )]
    HungUp,
    #[error("handshake with {who} failed: {error}")]
    Refused { who: Names, error: HelloError },
}

impl From<io::Error> for DialError {
    fn from(error: io::Error) -> Self {
        Self::Greeting(error.into())
    }
}

/// Keeps one dial task running for every peer that this node must dial, including peers added later. Never returns.
pub async fn call<H: PeerHost>(host: Rc<H>, connect_timeout: Duration) {
    let changed = host.peers(|peers| peers.changed());
    let mut calls = JoinSet::new();
    let mut underway = BTreeMap::new();
    loop {
        let wanted = host.peers(|peers| peers.called());
        underway.retain(|peer, (number, call): &mut (u64, tokio::task::AbortHandle)| {
            let stays = wanted.get(peer) == Some(number);
            if !stays {
                call.abort();
            }
            stays
        });
        for (peer, number) in wanted {
            underway
                .entry(peer)
                .or_insert_with(|| (number, calls.spawn_local(dial(Rc::clone(&host), peer, connect_timeout))));
        }
        // Reap the aborted tasks. Those that have not ended yet are reaped next time.
        while calls.try_join_next().is_some() {}
        changed.notified().await;
    }
}

/// Dials `peer` for as long as it remains a peer, and serves each established connection.
async fn dial<H: PeerHost>(host: Rc<H>, peer: NodeId, connect_timeout: Duration) {
    let jitter = RandomState::new();
    let mut attempts = 0u32;
    let mut told = String::new();
    while let Some(address) = host.peers(|peers| peers.address(peer)) {
        if host.peers(|peers| peer < peers.me()) && is_called_back(&*host, peer).await {
            continue;
        }
        match attempt(&*host, peer, &address, connect_timeout).await {
            // The peer's address changed during the attempt, so this connection goes to the wrong place.
            Ok(_) if host.peers(|peers| peers.address(peer)) != Some(address.clone()) => continue,
            Ok((stream, buffer)) => {
                attempts = 0;
                told.clear();
                serve(&*host, peer, stream, buffer).await;
            }
            Err(error) => {
                note(&*host, &error);
                // Warn only when the reason changes, so that a peer that is down all day does not flood the log.
                let reason = error.to_string();
                if reason == told {
                    debug!(peer = %peer, address, "still cannot connect: {reason}");
                } else {
                    warn!(ev = "peer.unreachable", peer = %peer, address, "cannot connect: {reason}");
                    told = reason;
                }
            }
        }
        tokio::time::sleep(pause(attempts, jitter.hash_one(attempts))).await;
        attempts = attempts.saturating_add(1);
    }
}

/// Waits for a peer with a lower id to dial this node, and returns whether it did. This node dials such a peer only if
/// it does not, for example because it does not know this node's address.
async fn is_called_back<H: PeerHost>(host: &H, peer: NodeId) -> bool {
    tokio::time::sleep(2 * PAUSE_MAX).await;
    host.peers(|peers| peers.has_called(peer))
}

fn note<H: PeerHost>(host: &H, error: &DialError) {
    host.peers(|peers| {
        peers.count(|counters| match error {
            DialError::Refused { .. } => counters.refused += 1,
            DialError::Greeting(GreetingError::Malformed(_)) => counters.malformed += 1,
            DialError::Greeting(GreetingError::Silent) => counters.silent += 1,
            DialError::Greeting(GreetingError::Io(_)) | DialError::Timeout(_) | DialError::HungUp => {}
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
    prepare(&socket)?;
    let mut stream = Stream::plain(socket)?;
    let ours = host.peers(|peers| Hello::new(peers.founding(), peers.me(), peer));
    stream.write_all(&host.peers(|peers| ours.encode_with(peers.names()))).await?;
    let mut buffer = BytesMut::new();
    let (theirs, who) = read_hello(&mut stream, &mut buffer).await.map_err(|error| match error {
        GreetingError::Io(error)
            if matches!(error.kind(), io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset) =>
        {
            DialError::HungUp
        }
        other => other.into(),
    })?;
    let judged = host.peers(|peers| theirs.accept(peers.founding(), peers.me(), |id| peers.knows(id), Some(peer)));
    judged.map_err(|error| DialError::Refused { who, error })?;
    Ok((stream, buffer))
}

/// Returns the backoff, which doubles with each attempt. Half of it is random jitter, so that a peer's dialers do not
/// all retry at once.
fn pause(attempts: u32, chance: u64) -> Duration {
    let whole = PAUSE_MIN.saturating_mul(1 << attempts.min(16)).min(PAUSE_MAX);
    let micros = whole.as_micros() as u64;
    Duration::from_micros(micros / 2 + chance % (micros / 2 + 1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_grow_to_a_quarter_of_a_second_and_differ() {
        assert_eq!(pause(0, 0), Duration::from_millis(10));
        assert_eq!(pause(0, 10_000), Duration::from_millis(20));
        assert_eq!(pause(1, 0), Duration::from_millis(20));
        for attempts in [6, 30, u32::MAX] {
            for chance in [0, 1, u64::MAX / 3, u64::MAX] {
                let pause = pause(attempts, chance);
                assert!((PAUSE_MAX / 2..=PAUSE_MAX).contains(&pause), "{attempts} {chance} {pause:?}");
            }
        }
    }
}

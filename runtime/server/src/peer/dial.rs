//! Calling a peer: again and again, with growing pauses, until it answers and fits.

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

/// The pause before the second attempt; each further one doubles.
const PAUSE_MIN: Duration = Duration::from_millis(20);
/// The longest pause: what a returning peer waits for at most before it is called.
const PAUSE_MAX: Duration = Duration::from_millis(250);

/// Why an attempt failed.
#[derive(Debug, thiserror::Error)]
enum DialError {
    #[error("no answer within {0:?}")]
    Timeout(Duration),
    #[error(transparent)]
    Greeting(#[from] GreetingError),
    /// Release 303aaef hangs up on a hello of a later frame version without sending its own.
    #[error(
        "the peer closed the connection without a hello; if it runs release 303aaef, which has no rolling upgrade, \
         stop all nodes, then start all of them with the new release"
    )]
    HungUp,
    #[error("{who} answered: {error}")]
    Refused { who: Names, error: HelloError },
}

impl From<io::Error> for DialError {
    fn from(error: io::Error) -> Self {
        Self::Greeting(error.into())
    }
}

/// Calls every peer that this node has to call, for ever: those of now, and those that become peers later.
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
        // Those that were aborted have ended by now, or will be seen the next time.
        while calls.try_join_next().is_some() {}
        changed.notified().await;
    }
}

/// Calls `peer` as long as it is one, and serves each connection that comes about.
async fn dial<H: PeerHost>(host: Rc<H>, peer: NodeId, connect_timeout: Duration) {
    let jitter = RandomState::new();
    let mut attempts = 0u32;
    let mut told = String::new();
    while let Some(address) = host.peers(|peers| peers.address(peer)) {
        if host.peers(|peers| peer < peers.me()) && is_called_back(&*host, peer).await {
            continue;
        }
        match attempt(&*host, peer, &address, connect_timeout).await {
            // It has moved while it was called: this is not where its messages must go any more.
            Ok(_) if host.peers(|peers| peers.address(peer)) != Some(address.clone()) => continue,
            Ok((stream, buffer)) => {
                attempts = 0;
                told.clear();
                serve(&*host, peer, stream, buffer).await;
            }
            Err(error) => {
                note(&*host, &error);
                // Once for each new reason: a peer that is down for a day is one line, not a hundred thousand.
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

/// A peer that calls this node has the first word. Only where it does not, since it does not know where, this node has to call.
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

/// Doubles from attempt to attempt; half of it is chance, so that the callers of one peer do not come all at once.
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

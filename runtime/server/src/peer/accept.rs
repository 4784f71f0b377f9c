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

use super::discovery::{addressed_to, is_wanted};
use super::link::{PeerHost, serve};
use super::{GreetingError, prepare, read_hello};
use crate::stream::Stream;

/// Maximum number of connections that have not sent a hello yet. Further ones are closed; if a cluster of 4,096 members
/// starts at once, the rejected members retry.
const STRANGERS_MAX: usize = 256;
/// Pause after a failed accept. The usual cause is a lack of file descriptors, so retrying at once would only waste
/// CPU.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// The reason why an incoming connection is rejected.
#[derive(Debug, thiserror::Error)]
enum AnswerError {
    #[error(transparent)]
    Greeting(#[from] GreetingError),
    #[error("rejected {who}: {error}")]
    Refused { who: Names, error: HelloError },
    #[error("{who} connected as {theirs}, but {theirs} must not dial this node: the member with the lower id dials")]
    NotItsTurn { who: Names, theirs: NodeId },
    #[error("{who} asks to replace {theirs}, which is still connected")]
    TakenPlace { who: Names, theirs: NodeId },
}

impl From<io::Error> for AnswerError {
    fn from(error: io::Error) -> Self {
        Self::Greeting(error.into())
    }
}

/// Accepts peer connections forever, and serves each one that passes the handshake.
pub async fn listen<H: PeerHost>(host: Rc<H>, listener: TcpListener) {
    let strangers = Rc::new(Cell::new(0));
    let told = Rc::new(RefCell::new(Told::default()));
    loop {
        let socket = match listener.accept().await {
            Ok((socket, _)) => socket,
            Err(error) => {
                warn!(ev = "peer.accept", "cannot accept a peer connection: {error}");
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        if strangers.get() >= STRANGERS_MAX {
            host.peers(|peers| peers.count(|counters| counters.silent += 1));
            continue;
        }
        strangers.set(strangers.get() + 1);
        let (host, strangers, told) = (Rc::clone(&host), Rc::clone(&strangers), Rc::clone(&told));
        spawn_local(async move {
            let caller = socket.peer_addr().map_or_else(|_| "unknown".to_owned(), |address| address.to_string());
            let greeted = greet(&*host, socket).await;
            strangers.set(strangers.get() - 1);
            match greeted {
                Ok(Some((peer, stream, buffer))) => serve(&*host, peer, stream, buffer).await,
                // A joining node asks every second until it is admitted.
                Ok(None) if !told.borrow_mut().is_news("invited", Instant::now()) => {
                    debug!(caller, "sent the member list")
                }
                Ok(None) => info!(ev = "peer.invited", caller, "sent the member list to a joining node"),
                Err(error) => {
                    note(&*host, &error);
                    let reason = error.to_string();
                    if told.borrow_mut().is_news(&reason, Instant::now()) {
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
struct Told(BTreeMap<String, Instant>);

impl Told {
    /// Minimum interval between two log lines with the same reason.
    const AGAIN_AFTER: Duration = Duration::from_secs(600);
    /// Maximum number of remembered reasons. Beyond it the oldest is forgotten and may be logged again.
    const REASONS_MAX: usize = 64;

    fn is_news(&mut self, reason: &str, now: Instant) -> bool {
        if self.0.get(reason).is_some_and(|&told| now.duration_since(told) < Self::AGAIN_AFTER) {
            return false;
        }
        if self.0.len() >= Self::REASONS_MAX {
            let oldest = self.0.iter().min_by_key(|(_, told)| **told).map(|(reason, _)| reason.clone());
            oldest.and_then(|oldest| self.0.remove(&oldest));
        }
        self.0.insert(reason.to_owned(), now);
        true
    }
}

fn note<H: PeerHost>(host: &H, error: &AnswerError) {
    host.peers(|peers| {
        peers.count(|counters| match error {
            AnswerError::Refused { .. } | AnswerError::NotItsTurn { .. } | AnswerError::TakenPlace { .. } => {
                counters.refused += 1;
            }
            AnswerError::Greeting(GreetingError::Malformed(_)) => counters.malformed += 1,
            AnswerError::Greeting(GreetingError::Silent | GreetingError::Io(_)) => counters.silent += 1,
        });
    });
}

/// Performs the handshake and returns the peer. Returns `None` if the other side only requested the member list.
async fn greet<H: PeerHost>(host: &H, socket: TcpStream) -> Result<Option<(NodeId, Stream, BytesMut)>, AnswerError> {
    prepare(&socket)?;
    let mut stream = Stream::plain(socket)?;
    let mut buffer = BytesMut::new();
    let (theirs, who) = read_hello(&mut stream, &mut buffer).await?;
    let is_applicant = !who.applicant.is_empty();
    let (ours, invited, judged) = host.peers(|peers| {
        let ours = Hello::new(peers.founding(), peers.me(), theirs.from);
        let is_peer = |id| is_applicant || peers.knows(id);
        let judged = theirs.accept(peers.founding(), peers.me(), is_peer, None);
        (ours, is_wanted(&theirs, peers.founding()), judged)
    });
    // Send our hello even to a peer that we will reject, so that both logs can name the mismatch.
    stream.write_all(&host.peers(|peers| ours.encode_with(peers.names()))).await?;
    if matches!(invited, Ok(true)) {
        let invitation = host.peers(|peers| addressed_to(&who.node, peers.invitation(), &peers.newcomers()));
        stream.write_all(&invitation).await?;
        return Ok(None);
    }
    match invited.and(judged) {
        Ok(theirs) if is_applicant && !host.peers(|peers| peers.let_apply(theirs, &who.applicant)) => {
            Err(AnswerError::TakenPlace { who, theirs })
        }
        Ok(peer) if peer > ours.from && !is_applicant => Err(AnswerError::NotItsTurn { who, theirs: peer }),
        Ok(peer) => Ok(Some((peer, stream, buffer))),
        Err(error) => Err(AnswerError::Refused { who, error }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reason_is_told_once_in_a_while() {
        let (mut told, begun) = (Told::default(), Instant::now());
        assert!(told.is_news("a", begun) && told.is_news("b", begun));
        assert!(!told.is_news("a", begun + Duration::from_secs(599)));
        assert!(told.is_news("a", begun + Duration::from_secs(600)));
        (0..1_000).for_each(|at| assert!(told.is_news(&format!("noise {at}"), begun + Duration::from_secs(601))));
        assert!(told.0.len() <= Told::REASONS_MAX);
    }
}

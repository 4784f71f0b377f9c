//! Outgoing peer connections: dials each peer with exponential backoff until the handshake succeeds.
//!
//! When this node's certificate or TLS mode changes, or the peer's certificate stops being valid, the connection is
//! renewed: a new one is established before the old one is closed, so the peer never appears to be down.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::io::{self, ErrorKind};
use std::rc::Rc;
use std::time::Duration;

use quorate_core::types::id::NodeId;
use quorate_core::wire::Hello;
use tokio::task::JoinSet;
use tracing::{debug, warn};

use super::handshake::{Established, Handshake, HandshakeError, Side};
use super::link::{PeerHost, serve};
use super::socket;
use crate::tls::CertificateInfo;

/// Backoff before the second attempt. It doubles with each further attempt.
const BACKOFF_MIN: Duration = Duration::from_millis(20);
/// Maximum backoff, and so the longest that a returning peer waits to be dialed.
const BACKOFF_MAX: Duration = Duration::from_millis(250);

/// How often a connection is checked for renewal.
const RENEWAL_INTERVAL: Duration = Duration::from_millis(500);

/// Release 303aaef closes the connection, without sending its own hello, when it receives one with a later frame version.
const CLOSED_WITHOUT_HELLO: &str = "the peer closed the connection without a hello; if it runs release 303aaef, which has \
    no rolling upgrade, stop all nodes, then start all of them with the new release";

/// A connection, with the certificate that this node dialed it with.
type Dialed = (Established, Option<CertificateInfo>);

/// Keeps one dial task running for every member, including peers added later. Never returns.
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
        // In each pair, the node with the lower id normally dials.
        let is_lower = host.peers(|peers| peer < peers.me());
        if is_lower {
            tokio::time::sleep(2 * BACKOFF_MAX).await;
            if !host.peers(|peers| peers.should_dial_lower(peer)) {
                continue;
            }
        }
        if host.peers(|peers| peers.is_connected_after_move(peer)) {
            tokio::time::sleep(BACKOFF_MAX).await;
            continue;
        }
        match find(&*host, (peer, &address), connect_timeout).await {
            // Both sides dialed at once, and the lower id's connection wins.
            Ok(_) if is_lower && host.peers(|peers| peers.is_connected_after_move(peer)) => continue,
            // The peer's address changed during the attempt, so this connection goes to the wrong place.
            Ok(_) if host.peers(|peers| peers.address(peer)) != Some(address.clone()) => continue,
            Ok((address, dialed)) => {
                attempts = 0;
                last_reason.clear();
                serve_and_renew(&*host, (peer, &address), connect_timeout, dialed).await;
            }
            // A node that has not been removed is refused for dialing a lower id, which says nothing about the link.
            Err(error)
                if is_lower && host.peers(|peers| peers.names().applicant.is_empty() && !peers.is_move_pending()) =>
            {
                debug!(peer = %peer, address, "cannot connect: {error}");
            }
            Err(error) => {
                host.peers(|peers| peers.on_dial_failed(peer, &error));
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

/// Connects to `peer` at its known address, or else at an alternative one. Returns the address that worked, or the
/// error at the known one.
async fn find<H: PeerHost>(
    host: &H,
    (peer, known): (NodeId, &str),
    connect_timeout: Duration,
) -> Result<(String, Dialed), HandshakeError> {
    let error = match attempt(host, (peer, known), connect_timeout, false).await {
        Ok(dialed) => return Ok((known.to_owned(), dialed)),
        Err(error) => error,
    };
    for address in host.peers(|peers| peers.alternative_addresses(peer)) {
        match attempt(host, (peer, &address), connect_timeout, false).await {
            Ok(dialed) => return Ok((address, dialed)),
            Err(error) => debug!(peer = %peer, address, "cannot connect at a configured address either: {error}"),
        }
    }
    Err(error)
}

/// Serves a connection and its renewals until one of them ends.
async fn serve_and_renew<H: PeerHost>(host: &H, target: (NodeId, &str), connect_timeout: Duration, mut dialed: Dialed) {
    loop {
        let (connection, certificate) = dialed;
        tokio::select! {
            biased;
            () = serve(host, target.0, connection) => return,
            renewed = renew(host, target, connect_timeout, certificate) => dialed = renewed,
        }
    }
}

/// Waits until the connection that was dialed with `certificate` needs renewal, and returns its replacement.
async fn renew<H: PeerHost>(
    host: &H,
    (peer, address): (NodeId, &str),
    connect_timeout: Duration,
    certificate: Option<CertificateInfo>,
) -> Dialed {
    let (security, mut last_reason) = (host.peers(|peers| peers.security()), String::new());
    loop {
        tokio::time::sleep(RENEWAL_INTERVAL).await;
        if security.dialing_certificate() == certificate && !host.peers(|peers| peers.is_distrusted(peer)) {
            continue;
        }
        match attempt(host, (peer, address), connect_timeout, true).await.map_err(|error| error.to_string()) {
            Ok(dialed) => return dialed,
            Err(reason) if reason == last_reason => {}
            Err(reason) => {
                warn!(ev = "peer.renew", peer = %peer, address, "cannot reconnect with the new TLS settings: {reason}");
                last_reason = reason;
            }
        }
    }
}

async fn attempt<H: PeerHost>(
    host: &H,
    (peer, address): (NodeId, &str),
    connect_timeout: Duration,
    is_renewal: bool,
) -> Result<Dialed, HandshakeError> {
    let socket = socket::connect(address, connect_timeout).await?;
    let security = host.peers(|peers| peers.security());
    let certificate = security.dialing_certificate();
    let connection = security.connect_to_peer(socket).await?;
    let announcement = host.peers(|peers| peers.announcement());
    let mut handshake = Handshake::new(Side::Dialer, security, connection).with_announcement(announcement);
    if is_renewal {
        handshake.set_renewal();
    }
    let (hello, names) = host.peers(|peers| (Hello::new(peers.bootstrap(), peers.me(), peer), peers.names().clone()));
    handshake.send_hello(hello, &names).await?;
    let greeting = handshake.read_hello().await.map_err(|error| match error {
        HandshakeError::Io(error) if matches!(error.kind(), ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset) => {
            io::Error::other(CLOSED_WITHOUT_HELLO).into()
        }
        other => other,
    })?;
    let accepted = host.peers(|peers| {
        greeting.hello.accept(peers.bootstrap(), peers.me(), |id| peers.is_known_member(id), Some(peer))
    });
    let refusal = accepted.err().map(|error| format!("handshake with {} failed: {error}", greeting.names));
    let check =
        |credentials: &_| host.peers(|peers| peers.check_credentials(credentials, Some(peer), &greeting.names.node));
    Ok((handshake.finish(&greeting, refusal, check).await?, certificate))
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

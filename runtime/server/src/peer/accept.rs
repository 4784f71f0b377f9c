//! Incoming peer connections: accepts a bounded number of unidentified connections and performs the handshake.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::Rc;
use std::time::{Duration, Instant};

use quorate_core::cluster::ClusterVersion;
use quorate_core::types::id::NodeId;
use quorate_core::wire::Hello;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::oneshot;
use tokio::task::spawn_local;
use tracing::{debug, info, warn};

use super::discovery::{addressed_to, is_invitation_request};
use super::handshake::{Established, Greeting, Handshake, HandshakeError, Side};
use super::link::{PeerHost, Peers, serve};
use super::socket;
use crate::descriptors::Budget;
use crate::log_limiter::LogLimiter;
use crate::tls::Port;

/// Pause after a failed accept. The usual cause is a lack of file descriptors, so retrying at once would only waste
/// CPU.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// How long a handshake is safe from being ended to make room for another.
const HANDSHAKE_GRACE: Duration = Duration::from_secs(1);
/// Minimum interval between two log lines with the same reason.
const LOG_INTERVAL: Duration = Duration::from_secs(600);

/// The result of an incoming handshake.
enum Accepted {
    Peer(NodeId, Box<Established>),
    /// The other side only requested the member list.
    Invited,
    /// The connection was refused, and that needs no further report.
    Nothing,
}

/// Accepts peer connections forever, and serves each one that passes the handshake.
pub async fn listen<H: PeerHost>(host: Rc<H>, listener: TcpListener) {
    // The handshakes in progress, oldest first. Dropping a sender ends its handshake.
    let mut handshakes: VecDeque<(Instant, oneshot::Sender<()>)> = VecDeque::new();
    let handshakes_max = Budget::current().peer_handshakes;
    let log_limiter = Rc::new(RefCell::new(LogLimiter::new(LOG_INTERVAL)));
    loop {
        let (socket, caller) = match listener.accept().await {
            Ok((socket, caller)) => (socket, caller.to_string()),
            Err(error) => {
                warn!(ev = "peer.accept", "cannot accept a peer connection: {error}");
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        handshakes.retain(|(_, cancel)| !cancel.is_closed());
        if handshakes.len() >= handshakes_max {
            host.peers(|peers| peers.count(|counters| counters.silent += 1));
            // Slow connections must not keep members out. If a large cluster starts at once, the rejected members retry.
            if handshakes[0].0.elapsed() < HANDSHAKE_GRACE {
                continue;
            }
            handshakes.pop_front();
        }
        let (cancel, cancelled) = oneshot::channel();
        handshakes.push_back((Instant::now(), cancel));
        let (host, log_limiter) = (Rc::clone(&host), Rc::clone(&log_limiter));
        spawn_local(async move {
            let handshake_result = tokio::select! {
                result = handshake(&*host, socket) => result,
                _ = cancelled => return,
            };
            match handshake_result {
                Ok(Accepted::Peer(peer, connection)) => serve(&*host, peer, *connection).await,
                Ok(Accepted::Nothing) => {}
                // A joining node asks every second until it is admitted.
                Ok(Accepted::Invited) if !log_limiter.borrow_mut().should_log("invited", Instant::now()) => {
                    debug!(caller, "sent the member list")
                }
                Ok(Accepted::Invited) => info!(ev = "peer.invited", caller, "sent the member list to a joining node"),
                Err(error) => {
                    host.peers(|peers| {
                        peers.count(|counters| match error {
                            HandshakeError::Io(_) => counters.silent += 1,
                            _ => counters.count_failed_handshake(&error),
                        });
                    });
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

async fn handshake<H: PeerHost>(host: &H, socket: TcpStream) -> Result<Accepted, HandshakeError> {
    socket::configure(&socket)?;
    let security = host.peers(|peers| peers.security());
    let Some(connection) = security.accept(socket, Port::Peer).await else { return Ok(Accepted::Nothing) };
    let announcement = host.peers(|peers| peers.announcement());
    let mut handshake = Handshake::new(Side::Acceptor, security, connection).with_announcement(announcement);
    let greeting = handshake.read_hello().await?;
    let Greeting { hello, names, .. } = &greeting;
    let (own_hello, own_names) =
        host.peers(|peers| (Hello::new(peers.bootstrap(), peers.me(), hello.from), peers.names().clone()));
    // Send our hello even to a peer that we will reject, so that both logs can name the mismatch.
    handshake.send_hello(own_hello, &own_names).await?;
    let peer = (!hello.is_anonymous()).then_some(hello.from);
    let refusal = host.peers(|peers| check_hello(peers, &greeting)).err();
    // A member that suspects its removal dials out of turn, which shows a fault only if this node cannot dial it.
    // A release that is too old is always a fault.
    let is_harmless = greeting.announcement().supported_version >= ClusterVersion::OLDEST_SERVED
        && host.peers(|peers| match suspected_copy(peers, &greeting) {
            // A member that restarts quickly at a new address only has to try again.
            Some(_) => !peers.is_connected(hello.from),
            None => is_out_of_turn(peers, &greeting) && !peers.is_out_of_reach(hello.from),
        });
    let check = |credentials: &_| {
        host.peers(|peers| {
            peers.check_credentials(credentials, peer, &names.node)?;
            peers.check_dialer(credentials)
        })
    };
    let connection = match handshake.finish(&greeting, refusal, check).await {
        Err(_) if is_harmless => return Ok(Accepted::Nothing),
        finished => finished?,
    };
    let Some(peer) = peer else {
        let invitation = host.peers(|peers| addressed_to(&names.node, peers.invitation(), &peers.newcomers()));
        connection.stream.write_all(&invitation).await?;
        return Ok(Accepted::Invited);
    };
    // The members and their connections may have changed during the handshake.
    host.peers(|peers| check_hello(peers, &greeting)).map_err(HandshakeError::Refused)?;
    if !names.applicant.is_empty() || host.peers(|peers| peers.is_former_member(peer)) {
        host.peers(|peers| peers.register_outsider(peer, &names.applicant));
    }
    Ok(Accepted::Peer(peer, Box::new(connection)))
}

/// Returns the reason for refusing a hello, whoever has sent it.
fn check_hello(peers: &Peers, greeting: &Greeting) -> Result<(), String> {
    let Greeting { hello, names, .. } = greeting;
    let rejected = |error| format!("rejected {names}: {error}");
    if is_invitation_request(hello, peers.bootstrap()).map_err(rejected)? {
        return Ok(());
    }
    let is_joining = !names.applicant.is_empty();
    let is_peer = |id| is_joining || peers.is_known_member(id) || peers.is_former_member(id);
    let peer = hello.accept(peers.bootstrap(), peers.me(), is_peer, None).map_err(rejected)?;
    if let Some(address) = suspected_copy(peers, greeting) {
        return Err(format!(
            "{names} connected from the new address {}, but was just running at {}; if it still is, stop the copy",
            address.escape_debug(),
            peers.address(peer).unwrap_or_default()
        ));
    }
    match peer {
        peer if is_joining && peers.is_connected(peer) => {
            Err(format!("{names} asks to replace {peer}, which is still connected"))
        }
        peer if is_out_of_turn(peers, greeting) => Err(format!(
            "{names} connected as {peer}, but {peer} must not dial this node: the member with the lower id dials, and \
             this node knows {peer} at {}",
            peers.address(peer).unwrap_or_default()
        )),
        _ => Ok(()),
    }
}

/// Returns whether the hello comes from a member of this cluster that should wait to be dialed.
fn is_out_of_turn(peers: &Peers, greeting: &Greeting) -> bool {
    let Greeting { hello, names, .. } = greeting;
    if greeting.announcement().moved_to.is_some() && (greeting.is_renewal() || !peers.is_connected(hello.from)) {
        return false;
    }
    let sender = hello.accept(peers.bootstrap(), peers.me(), |id| peers.is_known_member(id), None);
    names.applicant.is_empty() && sender.is_ok_and(|sender| sender > peers.me())
}

/// Returns the new address in a hello, if the member may still be running at its old one.
fn suspected_copy(peers: &Peers, greeting: &Greeting) -> Option<String> {
    let moved_to = greeting.announcement().moved_to;
    moved_to.filter(|address| !greeting.is_renewal() && peers.may_be_copy(greeting.hello.from, address))
}
